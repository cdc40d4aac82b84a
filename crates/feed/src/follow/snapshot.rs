//! The snapshot of a feed: the table's keys in the order of their tokens, each read like a changed one.
//!
//! The places in the logs were taken before, so a write is either found here or follows there.

use super::{Feed, rows::Batch};
use crate::{
    Form, limits,
    machine::{Part, Span, Target},
};
use kula_actor::Reply;
use kula_coordinator::{RowsScan, ScanPosition, ScanRowsAnswer, Tombstones};
use kula_resources::Work;
use kula_types::{ClusteringKey, Mono, Token};

pub(super) struct Snapshot {
    /// Start of the page that is being sent, and its token.
    from: ScanPosition,
    token: Token,
    /// The page's rows, and the start of the next page.
    page: Option<(Batch, Option<ScanPosition>)>,
    not_before: Mono,
    trouble: Option<String>,
}

impl Snapshot {
    pub fn from_token(token: Token) -> Snapshot {
        Snapshot { from: ScanPosition::From(token), token, page: None, not_before: Mono::default(), trouble: None }
    }

    /// The token at which a resumed snapshot goes on. A key could be too long for a cursor.
    pub fn token(&self) -> Token {
        self.token
    }

    pub fn is_ready(&self, now: Mono) -> bool {
        self.not_before <= now
    }

    pub fn wake_at(&self) -> Mono {
        self.not_before
    }

    pub fn has_trouble(&self) -> bool {
        self.trouble.is_some()
    }

    pub fn reason(&self) -> String {
        self.trouble
            .as_ref()
            .map_or_else(|| "the snapshot is not finished".into(), |why| format!("the snapshot waits: {why}"))
    }
}

impl Feed {
    pub(super) async fn advance_snapshot(&mut self) {
        let Some(mut snapshot) = self.snapshot.take() else { return };
        let before = self.out.len();
        let worked = match &mut snapshot.page {
            Some((batch, _)) => self.reader.advance(batch, &mut self.out).await,
            None => self.list_keys(snapshot.from.clone()).await.map(|page| snapshot.page = Some(page)),
        };
        let (parts, now) = (&self.feeds.node, self.feeds.mono());
        // A snapshot reads a whole table, so it yields to clients as a backup does.
        let pacer = parts.registry.pacer();
        pacer.spend(Work::Backup, now, (self.out.len() - before) as u64);
        snapshot.not_before =
            now.after(if worked.is_ok() { pacer.wait(Work::Backup, now) } else { limits::RETRY_AFTER });
        snapshot.trouble = worked.err();
        if let Some((_, next)) = snapshot.page.take_if(|(batch, _)| batch.is_done()) {
            let Some(next) = next else { return };
            snapshot.token = match &next {
                ScanPosition::From(token) => *token,
                ScanPosition::After(key) | ScanPosition::Within { key, .. } => parts.ring.load().token(key),
            };
            snapshot.from = next;
        }
        self.snapshot = Some(snapshot);
    }

    /// Lists the next keys. Writes merge in any order, so their form needs no second read and is sent at once.
    async fn list_keys(&mut self, from: ScanPosition) -> Result<(Batch, Option<ScanPosition>), String> {
        let table = self.reader.renderer.table.clone();
        let (reply, answer) = Reply::pair();
        let shows_writes = self.scope.form == Form::Writes;
        let deadline = self.feeds.mono().after(limits::READ_TIMEOUT);
        let mut scan = RowsScan::new(table.clone(), from, self.scope.last_token, self.reader.level, deadline, reply);
        (scan.rows_max, scan.bytes_max, scan.has_statics) = (limits::SNAPSHOT_KEYS, limits::WINDOW_BYTES, true);
        scan.rows_of_partition_max = if shows_writes { usize::MAX } else { 1 };
        // A copy without the tombstones would show later writes that have older timestamps.
        scan.tombstones = if shows_writes { Tombstones::Kept } else { Tombstones::Dropped };
        self.feeds.coordinators.list_rows(scan);
        let ScanRowsAnswer { entries, next, .. } =
            answer.await.map_err(|lost| lost.to_string())?.map_err(|error| error.to_string())?.page;
        let mut targets = Vec::new();
        for entry in entries {
            if shows_writes {
                self.reader
                    .renderer
                    .write(&entry.key, &entry.partition, &mut self.out)
                    .map_err(|error| error.to_string())?;
                continue;
            }
            let rows = if table.clustering.is_empty() {
                Part::Row(ClusteringKey::default())
            } else {
                Part::Range(Span::default())
            };
            let statics = entry.partition.statics.as_ref().map(|_| Part::Statics);
            targets.extend(statics.into_iter().chain([rows]).map(|part| Target { key: entry.key.clone(), part }));
        }
        Ok((Batch::of_snapshot(targets), next))
    }
}
