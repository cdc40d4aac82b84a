//! The last stage of an exchange: the rows themselves.
//!
//! A repair has whole rows with the floors above them, so that no reader sees a row that mixes two writes (promise P5).
//! Owners have the same sealed data, so under a seal the unsealed parts of a row make it whole, and no sealed SSTable is read.

use super::{
    Exchange,
    direction::Direction,
    walk::{check_count, replace_front},
};
use crate::{
    CompareError, limits,
    local::{Data, Part, Rows},
};
use bytes::Bytes;
use kula_fault::{Mutant, planted};
use kula_lattice::{
    Join, Partition,
    codec::{Input, decode_partition},
};
use kula_types::{ClusteringKey, DecoratedKey, NodeId};
use kula_wire::{
    Blob,
    verbs::repair::{FetchRows, FetchedRange, FetchedRanges, Push, Recent, RowRange},
};

/// The beginning of a range of rows at this node and at the peer, both in normal form.
pub(super) struct Pair {
    pub rows: Rows,
    /// Start of the rows that are left for a later step.
    pub rest: Option<ClusteringKey>,
    pub mine: Partition,
    pub theirs: Partition,
    /// The rows of the other owners, if they were asked, and tombstones for this node's sealed values that all owners lack.
    pub of_other_owners: Partition,
}

impl Exchange<'_> {
    /// Fetches the first ranges of rows, reads them here, and gives each node what it lacks of their join.
    pub(super) async fn transfer(&mut self) -> Result<(), CompareError> {
        let (node, scope) = (self.local.node, self.local.scope);
        let floor = self.local.floor();
        let data = self.data_of_transfer();
        let count = if self.walk.whole_transfers > 0 { self.walk.whole_transfers } else { usize::MAX };
        let asked: Vec<Rows> = self.walk.transfers.iter().take(self.retries.batch.min(count)).cloned().collect();
        let mut pairs = self.read_pairs(data, asked).await?;
        // A node that compares only unsealed parts has all its sealed data, and so no value whose tombstone it has lost.
        if let Some(sealed) = self.stale_below().filter(|_| data == Data::All) {
            self.judge_sealed(sealed, &mut pairs).await?;
        }
        let (mut for_me, mut for_them, mut rests, mut whole) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let (mut done, mut differences, mut peer_behind_count) = (0, 0, self.guesses.peer_behind_count);
        for Pair { rows, rest, mine, theirs, of_other_owners } in pairs {
            let mut joined = mine.clone();
            joined.join(theirs.clone());
            joined.join(of_other_owners);
            let joined = joined.normal(floor);
            let i_lack = lacking(&joined, &mine);
            let mut they_lack = lacking(&joined, &theirs).filter(|_| self.direction == Direction::Both);
            if planted(Mutant::RepairOneWay) {
                they_lack = None;
            }
            if data != Data::All && i_lack.iter().chain(&they_lack).any(|delta| self.needs_whole_rows(&rows.key, delta))
            {
                let again = differing_rows(rows.before(rest.as_ref()), &mine, &theirs);
                self.credit.earn(2 * again.len() as u64);
                whole.extend(again);
                rests.extend(rest.map(|from| Rows { from, ..rows }));
                done += 1;
                continue;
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
        self.walk.whole_transfers = match self.walk.whole_transfers {
            0 => whole.len(),
            before => before - done + rests.len(),
        };
        whole.extend(rests);
        replace_front(&mut self.walk.transfers, done, whole);
        self.findings.totals.differences += differences;
        self.guesses.peer_behind_count = peer_behind_count;
        Ok(())
    }

    /// The first of these ranges, as far as both nodes have read them.
    async fn read_pairs(&mut self, data: Data, asked: Vec<Rows>) -> Result<Vec<Pair>, CompareError> {
        let of_peer = self.fetch_parts(self.peer, data, &asked).await?;
        let covered =
            Vec::from_iter(asked.iter().zip(&of_peer).map(|(rows, theirs)| rows.before(theirs.rest.as_ref())));
        // Twice the peer's bound, so that fetched rows are seldom left over.
        let own = self.local.for_transfer(data).parts(&covered, 2 * limits::ROWS_BYTES).await?;
        let pair = |((rows, theirs), mine): ((Rows, Part), Part)| {
            let rest = mine.rest.or(theirs.rest);
            let theirs = theirs.partition.clip(&rows.slice_before(rest.as_ref())).normal(self.local.floor());
            Pair { rows, rest, mine: mine.partition, theirs, of_other_owners: Partition::default() }
        };
        Ok(asked.into_iter().zip(of_peer).zip(own).map(pair).collect())
    }

    /// The beginnings of the first of these ranges at an owner: at least one.
    pub(super) async fn fetch_parts(
        &mut self,
        owner: NodeId,
        data: Data,
        asked: &[Rows],
    ) -> Result<Vec<Part>, CompareError> {
        let request =
            FetchRows { scope: self.local.scope, ranges: asked.iter().map(range_of).collect(), skip_parts: 0 };
        let (fetched, mut parts) = (self.fetch(owner, data, request).await?, Vec::new());
        check_count(fetched.ranges.len(), asked.len())?;
        for (rows, range) in asked.iter().zip(fetched.ranges) {
            let part = self.assemble(owner, data, rows, range).await?;
            let is_large = part.partition.heap_bytes() > limits::PART_BYTES;
            parts.push(part);
            // A peer could otherwise make this node hold many rows of `limits::SPLIT_BYTES_MAX`.
            if is_large {
                break;
            }
        }
        Ok(parts)
    }

    /// The part of the first rows that is fetched. A bucket has single rows with dots, which would all be fetched twice.
    fn data_of_transfer(&self) -> Data {
        let (node, id) = (self.local.node, self.local.scope.table);
        let is_bucket =
            || node.schema().table(id).is_none_or(|table| !table.takes_timestamps() && table.clustering.is_empty());
        let is_whole = self.walk.whole_transfers > 0 || self.local.sealed().is_none();
        if is_whole || is_bucket() { Data::All } else { Data::Recent { since: None } }
    }

    /// Whether sealed data may change what these unsealed parts mean. A cell with dots may name a sibling that a sealed write
    /// has replaced, and a late write may lie below a purged tombstone that only one replica still has.
    fn needs_whole_rows(&self, key: &DecoratedKey, delta: &Partition) -> bool {
        let purged =
            self.local.node.schema().table(self.local.scope.table).and_then(|table| table.purged_at(key.token));
        let extent = delta.extent();
        extent.dots || purged.zip(extent.lowest).is_some_and(|(purged, lowest)| lowest <= purged.date)
    }

    async fn fetch(&mut self, owner: NodeId, data: Data, verb: FetchRows) -> Result<FetchedRanges, CompareError> {
        match data == Data::All {
            true => self.ask_owner(owner, &verb).await,
            false => self.ask_owner(owner, &Recent { since: None, verb }).await,
        }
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
    async fn assemble(
        &mut self,
        owner: NodeId,
        data: Data,
        rows: &Rows,
        mut range: FetchedRange,
    ) -> Result<Part, CompareError> {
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
            range = self.fetch(owner, data, request).await?.ranges.pop().ok_or(CompareError::Invalid)?;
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

/// The ranges within `part` in which two replicas differ: each row by itself if they are few, else from the first to the last.
fn differing_rows(part: Rows, mine: &Partition, theirs: &Partition) -> Vec<Rows> {
    if mine.ranges != theirs.ranges {
        return vec![part];
    }
    let all = mine.rows.keys().chain(theirs.rows.keys());
    let mut differing = Vec::from_iter(all.filter(|key| mine.rows.get(key) != theirs.rows.get(key)));
    // Every range of rows comes with the partition's tombstone and its static row.
    differing.extend(differing.is_empty().then_some(&part.from));
    differing.sort_unstable();
    differing.dedup();
    let rows = |some: &[&ClusteringKey]| {
        let to = ClusteringKey([some[some.len() - 1].as_bytes(), &[0]].concat().into());
        Rows { key: part.key.clone(), from: some[0].clone(), to: Some(to) }
    };
    differing.chunks(if differing.len() <= limits::SINGLE_ROWS_MAX { 1 } else { differing.len() }).map(rows).collect()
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
