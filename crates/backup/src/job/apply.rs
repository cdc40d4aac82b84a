//! Stores restored partitions on this node: those of a large table as SSTables (`table.rs`), and the others by batches of
//! writes to its own replicas.

use super::{
    Context, Done,
    table::{TableRestore, Tally, bytes_of},
};
use crate::{Backup, BackupError, Node, Report, archive::Sorted, coverage::ranges_of, limits, merge::Merge};
use bytes::Bytes;
use kula_actor::{Pending, Reply};
use kula_clock::Clock;
use kula_lattice::{Mutation, Partition, RestoredGroup};
use kula_placement::Ring;
use kula_replica::{Origin, ReplicaError, Replicas, Response, logs_changes};
use kula_schema::Table;
use kula_storage::engine::{ChangeQuery, ChangesFrom, TokenSet, sstable::TokenSpan};
use kula_streaming::{
    bulk::{BulkWrite, by_shard},
    parts::parts,
};
use kula_types::{DecoratedKey, Name, NodeId, TableId, Token, Window};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, OnceLock},
};

pub(super) struct Applier<'a> {
    node: &'a Node,
    pub context: &'a Context,
    /// The ring by which this node chose its ranges.
    ring: Arc<Ring>,
    /// The last token of each of that ring's ranges, ascending.
    range_ends: Vec<Token>,
    /// Mutations without their ids, and the index of their range. A group ends with its range, so all replicas make the same.
    group: RestoredGroup,
    group_range: usize,
    batch: Vec<Encoded>,
    batch_bytes: usize,
    in_flight: VecDeque<Vec<Sent>>,
    /// Whether only the change log gets the mutations, because the table takes the same rows as SSTables.
    pub is_for_log: bool,
    /// As in `Report`.
    pub outran_archive: bool,
}

/// The part of a backup's table that this node restores.
pub(super) struct Share<'a> {
    pub table: &'a Table,
    pub owned: &'a TokenSet,
    /// The table that takes the data.
    pub target: &'a Table,
}

struct Encoded {
    token: Token,
    mutation: Bytes,
}

struct Sent {
    encoded: Encoded,
    answer: Pending<Result<Response, ReplicaError>>,
}

impl<'a> Applier<'a> {
    pub fn new(context: &'a Context, ring: Arc<Ring>) -> Self {
        let node = &context.node;
        let (mut range_ends, group) =
            (Vec::from_iter(ranges_of(&ring).map(|range| range.last)), RestoredGroup::default());
        range_ends.sort_unstable();
        Applier {
            node,
            context,
            ring,
            range_ends,
            group,
            group_range: 0,
            batch: Vec::new(),
            batch_bytes: 0,
            in_flight: VecDeque::new(),
            is_for_log: false,
            outran_archive: false,
        }
    }

    /// Stores these shares of a backup and of its sorted archive durably, each piece as `convert` leaves it. `members` are those that do the same.
    pub fn restore<'b>(
        mut self,
        backup: &'b Backup,
        (mut merge, sorted): (Merge<'b>, Option<Sorted>),
        shares: &[Share<'_>],
        members: &[NodeId],
        convert: impl Fn(&DecoratedKey, &mut Partition) -> Result<(), BackupError> + Sync,
    ) -> Result<Done, BackupError> {
        let (ranges, progress) = (backup.ranges(), &self.context.pacer.control.progress);
        let owned = |share: &Share<'_>| {
            let pieces = backup.pieces(share.table, &ranges);
            Vec::from_iter(pieces.into_iter().flat_map(|range| share.owned.within(range)))
        };
        let sorted_bytes = |share: &Share<'_>| sorted.as_ref().map_or(0, |sorted| sorted.bytes_of(share.table.id));
        // A share that is written as SSTables keeps the sizes of its ranges, by which it is cut into pieces.
        let (mut ways, mut all_bytes) = (Vec::new(), 0);
        for share in shares {
            let sized = |range| (range, bytes_of(&backup.sources(share.table, range), range));
            let sized = Vec::from_iter(owned(share).into_iter().map(sized));
            let bytes = sized.iter().map(|(_, bytes)| bytes).sum::<u64>() + sorted_bytes(share);
            all_bytes += bytes;
            ways.push((share, self.takes_sstables(share.target, bytes).then_some(sized)));
        }
        progress.expect(all_bytes);
        let by_rows = ways.iter().filter(|(_, sized_ranges)| sized_ranges.is_none());
        merge.expect(
            by_rows.flat_map(|(it, _)| owned(it).into_iter().flat_map(|range| backup.sources(it.table, range))),
        );
        let (mut total, mut report, mut counted) = (Tally::default(), Report::default(), BTreeMap::new());
        for (share, sized_ranges) in ways {
            let Table { keyspace, name, .. } = share.target;
            let counted = counted.entry(keyspace).or_insert_with(|| self.counted(keyspace, members));
            let archived = sorted.as_ref().map_or(Ok(Vec::new()), |sorted| sorted.open(share.table.id))?;
            let table = TableRestore { backup, share, archived, counted, convert: &convert, failure: OnceLock::new() };
            let tally = match sized_ranges {
                Some(ranges) => table.store_sstables(&mut self, &merge, &ranges)?,
                None => table.store_rows(&mut self, &mut merge, &owned(share))?,
            };
            total.add(tally);
            progress.advance(sorted_bytes(share));
            report.tables.insert(format!("{keyspace}.{name}"), tally.amount);
        }
        let Tally { partitions: stored, outlived, .. } = total;
        self.send_batch(0)?;
        self.ring_version()?;
        self.context.flush()?;
        self.settle_archive(shares)?;
        report.outran_archive = self.outran_archive;
        let left_out = if outlived > 0 {
            format!("; batch log records left out as past their grace: {outlived}")
        } else {
            String::new()
        };
        Ok(Done { note: format!("partitions restored: {stored}{left_out}"), report: Some(report) })
    }

    /// Whether a table with so many bytes in the backup is written as SSTables. A flush of rows would mix all time windows.
    fn takes_sstables(&self, table: &Table, bytes: u64) -> bool {
        let has_windows = table.settings().window != Window::NONE && bytes > 0;
        let is_large = bytes >= self.node.piece_rules.sstables_from;
        has_windows || (is_large && !self.is_logged(table))
    }

    /// Whether the table has a change feed or an archive now.
    pub fn is_logged(&self, table: &Table) -> bool {
        logs_changes(&self.node.schema.load(), table.id)
    }

    /// An applier for another thread.
    pub fn sibling(&self) -> Applier<'a> {
        Applier::new(self.context, self.ring.clone())
    }

    /// The tokens whose partitions this node reports: those of which it is the first owner among `members`.
    fn counted(&self, keyspace: &Name, members: &[NodeId]) -> TokenSet {
        let Some(settings) = self.ring.settings(keyspace) else { return TokenSet::default() };
        let first = |range: &TokenSpan| {
            self.ring.owners(settings, range.last).owners.into_iter().find(|it| members.contains(it))
        };
        ranges_of(&self.ring).filter(|range| first(range) == Some(self.node.me)).collect()
    }

    /// Writes a piece of `table`'s restore to the table `into`. Returns the bytes of its mutations.
    pub fn add(
        &mut self,
        table: &Table,
        into: TableId,
        key: &DecoratedKey,
        piece: Partition,
    ) -> Result<u64, BackupError> {
        let mut bytes = 0;
        if piece.is_empty() {
            return Ok(bytes);
        }
        let range = self.range_ends.partition_point(|last| *last < key.token);
        for part in parts(piece, limits::PIECE_BYTES) {
            if std::mem::replace(&mut self.group_range, range) != range || self.group.is_full(limits::BATCH_BYTES) {
                self.finish_group(table)?;
            }
            kula_resources::courtesy::offer();
            bytes += self.group.add(into, key.clone(), part) as u64;
        }
        Ok(bytes)
    }

    /// Waits once more after the last rows. A follower that has just died still counts, and could lose them without a warning.
    fn settle_archive(&mut self, shares: &[Share<'_>]) -> Result<(), BackupError> {
        let schema = self.node.schema.load();
        let archived = Vec::from_iter(shares.iter().map(|it| it.target).filter(|table| schema.archives(table)));
        let Some(first) = archived.first() else { return Ok(()) };
        // The change log answers only once it has all acknowledged rows.
        let (reply, page) = Reply::pair();
        self.node.storage.read_changes(ChangeQuery::new(ChangesFrom::End, first.id, Token::MIN..=Token::MAX, 0), reply);
        self.outran_archive |= self.context.waiting.until(page).is_err();
        archived.into_iter().try_for_each(|table| self.wait_for_readers(table))
    }

    fn wait_for_readers(&mut self, table: &Table) -> Result<(), BackupError> {
        while self.node.storage.holds_restore_of(table.id) {
            self.context.pacer.wait_for("waits for the archive's follower or a consumer of the table's change feed")?;
        }
        self.outran_archive |= self.node.storage.outruns_archive(table.id) && self.node.schema.load().archives(table);
        Ok(())
    }

    pub fn finish_group(&mut self, table: &Table) -> Result<(), BackupError> {
        self.wait_for_readers(table)?;
        let attempt = table.restores().map(|(_, restore)| restore.began.micros()).max().unwrap_or(0);
        for mutation in std::mem::take(&mut self.group).finish(attempt.cast_unsigned()) {
            let Some(token) = Mutation::token_of(&mutation) else { unreachable!("the group has encoded the mutation") };
            self.batch_bytes += mutation.len();
            self.batch.push(Encoded { token, mutation });
            if self.batch.len() >= limits::BATCH_MUTATIONS || self.batch_bytes >= limits::BATCH_BYTES {
                self.send_batch(limits::BATCHES_IN_FLIGHT)?;
            }
        }
        Ok(())
    }

    pub fn send_batch(&mut self, in_flight_max: usize) -> Result<(), BackupError> {
        self.context.pacer.proceed()?;
        let batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        self.in_flight.push_back(self.send(batch)?);
        while self.in_flight.len() > in_flight_max
            && let Some(oldest) = self.in_flight.pop_front()
        {
            self.settle(oldest)?;
        }
        Ok(())
    }

    fn send(&self, batch: Vec<Encoded>) -> Result<Vec<Sent>, BackupError> {
        let deadline = self.node.clock.mono().after(limits::RESTORE_WAIT_MAX);
        let write = BulkWrite { origin: Origin::Stream, ring_version: self.ring_version()?, deadline };
        let (mut requests, mut sent) = (Vec::new(), Vec::new());
        for encoded in batch {
            let (reply, answer) = Reply::pair();
            requests.push((encoded.token, write.request(encoded.mutation.clone(), reply)));
            sent.push(Sent { encoded, answer });
        }
        let batches = by_shard(requests, |token| self.node.replicas.index_of(token));
        let submit = if self.is_for_log { Replicas::submit_to_log } else { Replicas::submit };
        batches.into_iter().for_each(|(shard, requests)| submit(&self.node.replicas, shard, requests));
        Ok(sent)
    }

    /// Waits for the answers to a batch, and repeats the mutations that were refused for the moment.
    fn settle(&self, mut sent: Vec<Sent>) -> Result<(), BackupError> {
        let clock = &self.node.clock;
        let until = clock.mono().after(limits::RESTORE_WAIT_MAX);
        loop {
            let mut refused = Vec::new();
            let (batch, answers): (Vec<_>, Vec<_>) = sent.into_iter().map(|it| (it.encoded, it.answer)).unzip();
            for (encoded, answer) in batch.into_iter().zip(self.context.waiting.until(in_order(answers))) {
                match answer? {
                    Ok(_) => {}
                    Err(ReplicaError::Overloaded(_) | ReplicaError::StaleRing { .. }) if clock.mono() < until => {
                        refused.push(encoded)
                    }
                    Err(error) => return Err(BackupError::failed(format!("restored data cannot be stored: {error}"))),
                }
            }
            if refused.is_empty() {
                return Ok(());
            }
            self.context.pacer.wait_for("waits for flushes of this node")?;
            sent = self.send(refused)?;
        }
    }

    /// Fails if keys get other owners, who would fetch only what is restored so far.
    pub fn ring_version(&self) -> Result<u64, BackupError> {
        let now = self.node.ring.load();
        let is_same = |(name, settings)| now.settings(name).is_none_or(|now| now == settings);
        if now.transfer.is_some()
            || now.datacentres != self.ring.datacentres
            || !self.ring.keyspaces.iter().all(is_same)
        {
            return Err(BackupError::refused("members or keyspaces changed during the restore"));
        }
        Ok(now.version)
    }
}

/// Awaits one answer after the other, which wakes the thread less often than awaiting all at once.
async fn in_order<F: Future>(answers: Vec<F>) -> Vec<F::Output> {
    let mut all = Vec::with_capacity(answers.len());
    for answer in answers {
        all.push(answer.await);
    }
    all
}
