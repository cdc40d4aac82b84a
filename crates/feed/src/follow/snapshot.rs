//! The snapshot of a feed: the table's keys in the order of their tokens, each read like a changed one.
//!
//! The places in the logs were taken before, so a write is either found here or follows there.

use super::{
    Done, Feed,
    events::Halt,
    listing::{Listed, Listing},
    rows::{Answer, Failure},
};
use crate::{
    FeedError, Form, limits,
    machine::{Part, Span, Target, first_position, partition_hash},
    render::Object,
};
use futures::FutureExt;
use kula_coordinator::{ScanPosition, ScanRowsAnswer};
use kula_resources::Work;
use kula_types::{ClusteringKey, Mono, PartitionKey, Token};
use kula_wire::Blob;
use std::{collections::VecDeque, ops::Bound};

pub(super) struct Snapshot {
    /// Invariant: the partitions before this token were sent.
    token: Token,
    /// As `Trail::snapshot`.
    within: Option<(u128, Blob)>,
    /// The listed targets that are not sent yet, and the start of the next listing.
    listed: VecDeque<(Token, Target)>,
    next: Option<ScanPosition>,
    not_before: Mono,
    trouble: Option<String>,
}

impl Snapshot {
    pub fn resume(token: Token, within: Option<(u128, Blob)>) -> Snapshot {
        let (listed, next) = (VecDeque::new(), Some(ScanPosition::From(token)));
        Snapshot { token, within, listed, next, not_before: Mono::default(), trouble: None }
    }

    /// The token at which a resumed snapshot goes on. A key could be too long for a cursor.
    pub fn token(&self) -> Token {
        self.token
    }

    pub fn within(&self) -> Option<(u128, Blob)> {
        self.within.clone()
    }

    /// The position before which the rows of a partition were sent.
    fn sent_of(&self, key: &PartitionKey) -> ClusteringKey {
        let within = self.within.as_ref().filter(|(partition, _)| *partition == partition_hash(key));
        within.map(|(_, position)| ClusteringKey(position.0.clone())).unwrap_or_default()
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
    fn running_snapshot(&mut self) -> &mut Snapshot {
        self.snapshot.as_mut().unwrap_or_else(|| unreachable!("a snapshot does not end during its turn"))
    }

    /// Begins to read the listed rows, or to list more.
    pub(super) fn begin_snapshot(&mut self) {
        let window = self.window.size(None);
        let snapshot = self.running_snapshot();
        let targets = Vec::from_iter(snapshot.listed.iter().take(window).map(|(_, target)| target.clone()));
        let from = snapshot.next.clone().filter(|_| targets.is_empty());
        let (reads, is_exhausted) = (self.reads(None, targets.first()), self.window.is_exhausted(targets.first()));
        let Some(from) = from else {
            return self.begin(None, is_exhausted, reads.of_all(targets).map(Done::SnapshotRows));
        };
        let first = self.token_of(&from);
        self.running_snapshot().token = first;
        let rows_max = if self.window.has_timed_out(None) { 1 } else { limits::SNAPSHOT_KEYS };
        let is_exhausted = is_exhausted && self.skips_unreadable;
        let listed =
            Listing { reads, form: self.scope.form, rows_max, is_exhausted }.next(from, first, self.scope.last_token);
        self.begin(None, self.window.is_listing_hopeless(), listed.map(Done::SnapshotKeys));
    }

    fn token_of(&self, position: &ScanPosition) -> Token {
        match position {
            ScanPosition::From(token) => *token,
            ScanPosition::After(key) | ScanPosition::Within { key, .. } => self.ring.token(key),
        }
    }

    /// Goes on after unreadable tokens, if the consumer has allowed that.
    fn skip_tokens(&mut self, Token(first): Token, Token(last): Token, why: String) -> Result<(), FeedError> {
        self.running_snapshot().token = Token(first);
        if !self.skips_unreadable {
            return Err(FeedError::Unreadable { key: format!("the keys with the tokens {first} to {last}"), why });
        }
        self.emit(vec![Object::event("unreadable").with("tokens", [first, last]).with("reason", why).into_line()]);
        let next = (last < self.scope.last_token.0).then(|| ScanPosition::From(Token(last + 1)));
        self.running_snapshot().next = next;
        Ok(())
    }

    /// Ends a turn of the snapshot, whose events `send` sends.
    pub(super) fn advance_snapshot(
        &mut self,
        send: impl FnOnce(&mut Feed) -> Result<(), Halt>,
    ) -> Result<(), FeedError> {
        let before = self.out.len();
        let trouble = match send(self) {
            Ok(()) => None,
            Err(Halt::Retry(why)) => Some(why),
            Err(Halt::End(error)) => return Err(error),
        };
        // A snapshot reads a whole table, so it yields to clients as a backup does.
        let (pacer, now) = (self.feeds.node.registry.pacer(), self.feeds.mono());
        pacer.spend(Work::Backup, now, (self.out.len() - before) as u64);
        let pause = if trouble.is_none() { pacer.wait(Work::Backup, now) } else { limits::RETRY_AFTER };
        let snapshot = self.running_snapshot();
        (snapshot.not_before, snapshot.trouble) = (now.after(pause), trouble);
        self.snapshot.take_if(|snapshot| snapshot.listed.is_empty() && snapshot.next.is_none());
        Ok(())
    }

    /// Takes a listing. Writes merge in any order, so their form needs no second read and is sent at once.
    pub(super) fn take_keys(&mut self, page: Result<Listed, Failure>) -> Result<(), Halt> {
        self.window.note(None, None, page.as_ref().err());
        let token = self.running_snapshot().token;
        let ScanRowsAnswer { entries, mut next, .. } = match page {
            Ok(Listed::Page(page)) => page,
            Ok(Listed::Unreadable { first, last, why }) => return Ok(self.skip_tokens(first, last, why)?),
            Err(Failure::Slow { why, .. }) if !self.skips_unreadable && self.window.is_exhausted(None) => {
                let way_on = "skip-unreadable would go on without a partition that causes this";
                return Err(Halt::Retry(format!("the keys from token {}: {why}; {way_on}", token.0)));
            }
            Err(failure) => return Err(Halt::Retry(format!("the keys from token {}: {failure}", token.0))),
        };
        let (form, has_rows) = (self.scope.form, !self.renderer.table.clustering.is_empty());
        for mut entry in entries {
            let snapshot = self.running_snapshot();
            let from = snapshot.sent_of(&entry.key);
            if form == Form::Writes {
                snapshot.token = entry.token;
                let unsent =
                    if from.as_bytes().is_empty() { entry.partition } else { entry.partition.split_off(&from) };
                self.send_write(&entry.key, &unsent)?;
                continue;
            }
            let rows =
                if has_rows { Part::Range(Span { from, to: None }) } else { Part::Row(ClusteringKey::default()) };
            let parts = entry.partition.statics.as_ref().map(|_| Part::Statics).into_iter().chain([rows]);
            snapshot.listed.extend(parts.map(|part| (entry.token, Target { key: entry.key.clone(), part }.detached())));
        }
        let token = next.as_ref().map(|next| self.token_of(next));
        let snapshot = self.running_snapshot();
        if let (Form::Writes, Some(ScanPosition::Within { key, from })) = (form, &mut next) {
            let (reached, sent) = (first_position(from.as_ref()), snapshot.sent_of(key));
            // A resumed snapshot learns the key from the partition's first page, and then leaps to its position.
            if reached < sent {
                *from = Bound::Included(sent);
            } else {
                snapshot.within = Some((partition_hash(key), Blob(reached.0)));
            }
        }
        snapshot.token = snapshot.listed.front().map(|(token, _)| *token).or(token).unwrap_or(snapshot.token);
        snapshot.next = next;
        Ok(())
    }

    /// Sends the first listed targets, up to one whose read has not reached the end of its partition.
    pub(super) fn send_listed(&mut self, answers: Vec<Answer>) -> Result<(), Halt> {
        let asked = self.window.size(None).min(self.running_snapshot().listed.len());
        self.window.adapt(None, asked, &answers);
        for answer in answers {
            let (_, target) = self.running_snapshot().listed[0].clone();
            let rest = self.send(None, &target, answer)?.rest;
            let snapshot = self.running_snapshot();
            if let Some(from) = rest {
                snapshot.within = Some((partition_hash(&target.key), Blob(from.0.clone())));
                snapshot.listed[0].1.part = Part::Range(Span { from, to: None });
                break;
            }
            snapshot.listed.pop_front();
            snapshot.token = snapshot.listed.front().map_or(snapshot.token, |(token, _)| *token);
        }
        Ok(())
    }
}
