//! The last stage of an exchange: the rows themselves.
//!
//! A repair has whole rows with the floors above them, so that no reader sees a row that mixes two writes (promise P5).

use super::{
    Exchange,
    direction::Direction,
    walk::{check_count, replace_front},
};
use crate::{
    CompareError, limits,
    local::{Part, Rows},
};
use bytes::Bytes;
use kula_fault::{Mutant, planted};
use kula_lattice::{
    Join, Partition,
    codec::{Input, decode_partition},
};
use kula_types::{ClusteringKey, DecoratedKey};
use kula_wire::{
    Blob,
    verbs::repair::{FetchRows, FetchedRange, Push, RowRange},
};

impl Exchange<'_> {
    /// Fetches the first ranges of rows, reads them here, and gives each node what it lacks of their join.
    pub(super) async fn transfer(&mut self) -> Result<(), CompareError> {
        let (node, scope) = (self.local.node, self.local.scope);
        let floor = self.local.floor();
        let asked: Vec<Rows> = self.walk.transfers.iter().take(self.retries.batch).cloned().collect();
        let fetched =
            self.ask(&FetchRows { scope, ranges: asked.iter().map(range_of).collect(), skip_parts: 0 }).await?;
        check_count(fetched.ranges.len(), asked.len())?;
        let (mut for_me, mut for_them, mut rests) = (Vec::new(), Vec::new(), Vec::new());
        let (mut done, mut differences, mut peer_behind_count) = (0, 0, self.guesses.peer_behind_count);
        let (mut of_peer, mut covered) = (Vec::new(), Vec::new());
        for (rows, range) in asked.iter().zip(fetched.ranges) {
            let theirs = self.assemble(rows, range).await?;
            covered.push(Rows { to: theirs.rest.clone().or(rows.to.clone()), ..rows.clone() });
            let is_large = theirs.partition.heap_bytes() > limits::PART_BYTES;
            of_peer.push(theirs);
            // A peer could otherwise make this node hold many rows of `limits::SPLIT_BYTES_MAX`.
            if is_large {
                break;
            }
        }
        // Twice the peer's bound, so that fetched rows are seldom left over.
        let own = self.local.for_transfer().parts(&covered, 2 * limits::ROWS_BYTES).await?;
        for ((rows, theirs), mine) in asked.into_iter().zip(of_peer).zip(own) {
            let rest = mine.rest.or(theirs.rest);
            let (mine, theirs) = (mine.partition, theirs.partition.clip(&rows.slice_before(rest.as_ref())));
            let theirs = theirs.normal(floor);
            let mut joined = mine.clone();
            joined.join(theirs.clone());
            joined.join(self.purged_tombstones(&mine, &theirs));
            let joined = joined.normal(floor);
            let i_lack = lacking(&joined, &mine);
            let mut they_lack = lacking(&joined, &theirs).filter(|_| self.direction == Direction::Both);
            if planted(Mutant::RepairOneWay) {
                they_lack = None;
            }
            differences += u64::from(i_lack.is_some() || they_lack.is_some());
            peer_behind_count =
                if i_lack.is_some() { 0 } else { peer_behind_count.saturating_add(u32::from(they_lack.is_some())) };
            self.credit.earn(2 * u64::from(!joined.is_empty()));
            for_me.extend(i_lack.into_iter().flat_map(|delta| node.mutations(scope.table, &rows.key, delta)));
            for_them.extend(they_lack.into_iter().flat_map(|delta| node.mutations(scope.table, &rows.key, delta)));
            rests.extend(rest.map(|from| Rows { from, ..rows }));
            done += 1;
        }
        self.store(for_me, for_them).await?;
        replace_front(&mut self.walk.transfers, done, rests);
        self.findings.totals.differences += differences;
        self.guesses.peer_behind_count = peer_behind_count;
        Ok(())
    }

    /// Sends whole partitions without a fetch of the peer's versions.
    pub(super) async fn push_first(&mut self, partitions: Vec<(DecoratedKey, Partition)>) -> Result<(), CompareError> {
        let (local, count) = (self.local, partitions.len() as u64);
        let mut mutations = Vec::new();
        for (key, partition) in partitions {
            mutations.extend(local.node.mutations(local.scope.table, &key, partition.normal(local.floor())));
        }
        // A failure leaves the keys to `transfer`, which skips only the one that cannot be stored.
        self.store(Vec::new(), mutations).await.inspect_err(|_| self.guesses.peer_behind_count = 0)?;
        self.findings.totals.differences += count;
        self.credit.earn(count);
        Ok(())
    }

    /// The tombstones that this node has lost and the peer has purged.
    fn purged_tombstones(&self, mine: &Partition, theirs: &Partition) -> Partition {
        self.stale_below().map_or_else(Partition::default, |sealed| mine.tombstones_for_stale(theirs, sealed))
    }

    async fn store(&mut self, for_me: Vec<Bytes>, for_them: Vec<Bytes>) -> Result<(), CompareError> {
        let (node, scope) = (self.local.node, self.local.scope);
        node.mended_bytes.update(|sum| sum + bytes_of(&for_me) + bytes_of(&for_them));
        for batch in batches(for_me, self.retries.batch) {
            let bytes = bytes_of(&batch);
            self.local.yield_to_clients(bytes).await;
            node.paced(node.me, node.apply(scope, batch)).await?;
            self.findings.totals.fetched_bytes += bytes;
        }
        for batch in batches(for_them, self.retries.batch) {
            let (bytes, push) = (bytes_of(&batch), Push { scope, mutations: batch.into_iter().map(Blob).collect() });
            self.local.yield_to_clients(bytes).await;
            node.paced(self.peer, self.ask(&push)).await?;
            self.findings.totals.pushed_bytes += bytes;
        }
        Ok(())
    }

    /// Joins the parts of a fetched range, and asks for those that did not fit the answer.
    async fn assemble(&mut self, rows: &Rows, mut range: FetchedRange) -> Result<Part, CompareError> {
        let (split, rest) = (range.split, range.rest.take().map(|rest| ClusteringKey(rest.0)));
        if rest.as_ref().is_some_and(|rest| !rows.is_inside(rest)) {
            return Err(CompareError::Invalid);
        }
        let (mut partition, mut parts, mut bytes) = (Partition::default(), 0, 0);
        loop {
            for Blob(part) in &range.parts {
                partition.join(decode_partition(&mut Input::new(part)).map_err(|_| CompareError::Invalid)?);
                // Small parts count as large ones, which bounds the number of requests too.
                (parts, bytes) = (parts + 1, bytes + part.len().max(limits::ROWS_BYTES));
            }
            if split.is_none_or(|split| parts >= split.parts) {
                return Ok(Part { partition, rest });
            }
            if range.parts.is_empty() || bytes > limits::SPLIT_BYTES_MAX {
                return Err(CompareError::Invalid);
            }
            let request = FetchRows { scope: self.local.scope, ranges: vec![range_of(rows)], skip_parts: parts };
            range = self.ask(&request).await?.ranges.pop().ok_or(CompareError::Invalid)?;
            if range.split != split {
                // The rows were written to meanwhile, so the step begins again.
                return Err(CompareError::Storage);
            }
        }
    }
}

/// The part of `joined` that a replica with the state `held` lacks; None if it lacks nothing. Both are in normal form.
fn lacking(joined: &Partition, held: &Partition) -> Option<Partition> {
    if joined.digest(None) == held.digest(None) {
        return None;
    }
    let mut delta = joined.clone();
    delta.rows.retain(|clustering, row| held.rows.get(clustering) != Some(&*row));
    delta.statics.take_if(|_| joined.statics == held.statics);
    if joined.ranges == held.ranges {
        delta.ranges = kula_lattice::RangeFloors::new();
    }
    Some(delta)
}

pub(super) fn range_of(Rows { key, from, to }: &Rows) -> RowRange {
    RowRange { key: Blob(key.key.0.clone()), from: Blob(from.0.clone()), to: to.clone().map(|to| Blob(to.0)) }
}

fn bytes_of(mutations: &[Bytes]) -> u64 {
    mutations.iter().map(|mutation| mutation.len() as u64).sum()
}

/// Groups mutations into batches of at most `count_max` and `limits::ROWS_BYTES`, or of a single larger one.
fn batches(mutations: Vec<Bytes>, count_max: usize) -> Vec<Vec<Bytes>> {
    let mut batches: Vec<Vec<Bytes>> = Vec::new();
    for mutation in mutations {
        let has_room = |batch: &Vec<Bytes>| {
            batch.len() < count_max && bytes_of(batch) + mutation.len() as u64 <= limits::ROWS_BYTES as u64
        };
        match batches.last_mut().filter(|batch| has_room(batch)) {
            Some(batch) => batch.push(mutation),
            None => batches.push(vec![mutation]),
        }
    }
    batches
}
