//! The ranges in which a backup may lack a write, and the SSTables that a restore reads for each range. Pure.
//!
//! A write that a quorum acknowledged before the backup began is in the snapshot of every whole node of that quorum. So
//! it can be missing only if the nodes without a whole snapshot could form a quorum by themselves (ADR 0022).

use crate::{Backup, backup::NodeSnapshot, format::StoredSstable};
use kula_placement::{Holders, Level, Ring};
use kula_schema::Table;
use kula_storage::engine::{TokenSet, sstable::TokenSpan};
use kula_types::{Horizon, NodeId, Seal, Set, Token};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The name that stands among the nodes of a gap if the archive lacks the table's writes.
const ARCHIVE: &str = "the archive";
/// The name that stands among the nodes of a gap if the archive has read too few logs of the table's keyspace.
const LOGS: &str = "some change logs";

/// Tokens of a table for which a backup may lack acknowledged writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// As `keyspace.table`.
    pub table: String,
    /// The first and the last token, both included.
    pub first: Token,
    pub last: Token,
    /// Names of the nodes whose data is missing.
    pub nodes: BTreeSet<String>,
}

/// Ranges that lack a level, by the nodes whose data is missing there.
type Short = BTreeMap<Vec<NodeId>, Vec<TokenSpan>>;

/// An SSTable that is read for a range.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    /// The node whose snapshot has it.
    pub node: NodeId,
    pub sstable: &'a StoredSstable,
    /// The seal below which its values are left out. Another source has all that was not deleted there, and may have
    /// purged the tombstones for the rest.
    pub stale_below: Option<Horizon>,
    /// Whether it has damage at other tokens.
    pub is_damaged: bool,
}

impl Gap {
    pub fn is_of_archive(&self) -> bool {
        self.nodes.contains(ARCHIVE)
    }
}

impl Backup {
    /// The gaps of these tables. The list is empty if the backup has every write that was acknowledged at QUORUM or
    /// LOCAL_QUORUM before it began.
    pub(crate) fn gaps_of<'a>(&self, tables: impl IntoIterator<Item = &'a Table>) -> Vec<Gap> {
        // The tables of a keyspace differ only where a part lacks some of their tokens.
        let (mut known, mut gaps) = (BTreeMap::new(), Vec::new());
        let of_log = |node| format!("the batch log of {}", self.ring.name_of(node));
        let lacking_records = BTreeSet::from_iter(self.lacking_records().into_iter().map(of_log));
        for table in tables {
            let short = known.entry((&table.keyspace, self.has_lacks(table).then_some(table.id)));
            let short = short.or_insert_with(|| self.short_of(table));
            let names = |nodes: &[NodeId]| BTreeSet::from_iter(nodes.iter().map(|node| self.ring.name_of(*node)));
            let mut by_names = BTreeMap::<_, Vec<TokenSpan>>::new();
            if self.begun_in_archive(table).is_none() {
                short.iter().for_each(|(nodes, ranges)| by_names.entry(names(nodes)).or_default().extend(ranges));
            }
            let takes_batches = table.takes_timestamps() && !table.is_internal();
            if takes_batches && !lacking_records.is_empty() && self.begun_in_archive(table).is_none() {
                by_names.insert(lacking_records.clone(), vec![TokenSpan::ALL]);
            }
            if self.archive_lacks(table) {
                by_names.insert([ARCHIVE.into()].into(), vec![TokenSpan::ALL]);
            } else if self.shortfalls_of(table).next().is_some() {
                by_names.insert([LOGS.into()].into(), vec![TokenSpan::ALL]);
            }
            let table = format!("{}.{}", table.keyspace, table.name);
            for (nodes, ranges) in by_names {
                let gap = |&TokenSpan { first, last }| Gap { table: table.clone(), first, last, nodes: nodes.clone() };
                gaps.extend(TokenSet::from_iter(ranges).spans().iter().map(gap));
            }
        }
        gaps
    }

    pub(crate) fn has_lacks(&self, table: &Table) -> bool {
        self.nodes.iter().flat_map(|snapshot| &snapshot.part.lacking).any(|lack| lack.table == table.id)
    }

    pub(crate) fn ranges(&self) -> Vec<TokenSpan> {
        ranges_of(&self.ring).collect()
    }

    /// The ranges in pieces of which each node has all or nothing. Two nodes that lack different ends of a range leave no gap.
    pub(crate) fn cut_at_lacks(&self, table: &Table, ranges: &[TokenSpan]) -> Vec<TokenSpan> {
        let lacks = self.nodes.iter().flat_map(|snapshot| &snapshot.part.lacking).filter(|lack| lack.table == table.id);
        cut(ranges, &lacks.flat_map(|lack| [Some(lack.first.0), lack.last.0.checked_add(1)]).flatten().collect())
    }

    /// Cuts the ranges as `cut_at_lacks` does, and further, so that each snapshot has one seal in each piece.
    pub(crate) fn pieces(&self, table: &Table, ranges: &[TokenSpan]) -> Vec<TokenSpan> {
        let copies = self.nodes.iter().filter_map(|snapshot| snapshot.schema.table(table.id));
        let seals: Set<_> = copies.map(|table| table.seals()).collect();
        let starts = seals.iter().flat_map(|seals| seals.over(TokenSpan::ALL)).map(|(span, _)| span.first.0);
        cut(&self.cut_at_lacks(table, ranges), &starts.collect())
    }

    /// The ranges of a table in which the nodes with a whole snapshot do not meet every quorum.
    fn short_of(&self, table: &Table) -> Short {
        let mut short = Short::new();
        // A keyspace that no ring has was created after the backup began.
        let Some(settings) = self.ring.settings(&table.keyspace) else { return short };
        let snapshots = BTreeMap::from_iter(self.nodes.iter().map(|snapshot| (snapshot.node, snapshot)));
        for range in self.cut_at_lacks(table, &self.ranges()) {
            let replicas = self.ring.replicas_with_data(settings, range.last);
            let is_present = |node: NodeId| match snapshots.get(&node) {
                Some(snapshot) if replicas.contains(&node) => snapshot.is_whole(table, range),
                snapshot => snapshot.is_some_and(|snapshot| snapshot.part.has_all_guests),
            };
            let holders = Holders::new(&self.ring, &replicas, settings.mode);
            if !holders.have(Level::MeetsQuorums, None, &is_present) {
                let mut missing = Vec::from_iter(holders.nodes(None).filter(|node| !is_present(*node)));
                missing.sort_unstable();
                short.entry(missing).or_default().push(range);
            }
        }
        short
    }

    /// The SSTables of the owners of a range, and all guests. `range` lies within one of `pieces`. Data that a former
    /// owner has not cleaned up is left out, because its tombstones may be gone.
    pub(crate) fn sources(&self, table: &Table, range: TokenSpan) -> Vec<Source<'_>> {
        let of_parts =
            self.replay.as_ref().and_then(|replay| replay.base_schema.table(table.id)).map_or(table.seal, |it| it.seal);
        let newest = self.agreed_seal(table, range, of_parts);
        let mut sources = Vec::new();
        for snapshot in &self.nodes {
            let (is_owner, is_current) =
                (snapshot.takes_writes(table, range), self.sealed_at(snapshot, table, range) == newest);
            let of_range =
                snapshot.part.sstables.iter().filter(|it| it.table == table.id && it.meta.tokens().overlaps(range));
            for sstable in of_range.filter(|sstable| is_owner || sstable.is_guest()) {
                let stale_below = newest.filter(|_| sstable.is_guest() || !is_current);
                let left_out = self.left_out.get(&sstable.meta.file);
                if !left_out.is_some_and(|tokens| tokens.overlaps(range)) {
                    sources.push(Source { node: snapshot.node, sstable, stale_below, is_damaged: left_out.is_some() });
                }
            }
        }
        sources
    }

    /// The seal below which the archive's values are left out, like those of a replica without it. A later restore into the table
    /// has put rows there, and then there is none.
    pub(crate) fn archive_is_stale_below(&self, table: &Table, range: TokenSpan) -> Option<Horizon> {
        self.agreed_seal(table, range, table.seal)
    }

    /// The newest seal of a whole snapshot, unless `seal` tells of a later loss.
    fn agreed_seal(&self, table: &Table, range: TokenSpan, seal: Seal) -> Option<Horizon> {
        Seal { sealed: self.nodes.iter().filter_map(|snapshot| self.sealed_at(snapshot, table, range)).max(), ..seal }
            .agreed()
    }

    /// The seal below which a snapshot has what all owners have. A former owner may learn of a seal in which it had no part
    /// before it learns of the ring that ended its ownership, so the backup's ring must name it too.
    fn sealed_at(&self, snapshot: &NodeSnapshot, table: &Table, range: TokenSpan) -> Option<Horizon> {
        let sealed = snapshot.schema.table(table.id)?.seal_at(range.last).sealed?;
        (snapshot.is_whole(table, range) && snapshot.is_replica_in(&self.ring, table, range)).then_some(sealed)
    }
}

impl NodeSnapshot {
    fn takes_writes(&self, table: &Table, range: TokenSpan) -> bool {
        let Some(settings) = self.ring.settings(&table.keyspace) else { return false };
        self.ring.owners(settings, range.last).owners.contains(&self.node)
    }

    /// Whether the node counted for reads of the range, by the ring that it had itself.
    fn is_whole(&self, table: &Table, range: TokenSpan) -> bool {
        let mut lacking = self.part.lacking.iter().filter(|lack| lack.table == table.id);
        self.is_replica_in(&self.ring, table, range)
            && !lacking.any(|lack| range.overlaps(TokenSpan { first: lack.first, last: lack.last }))
    }

    fn is_replica_in(&self, ring: &Ring, table: &Table, range: TokenSpan) -> bool {
        // A node that did not know the keyspace yet has acknowledged no write to it.
        let settings = ring.settings(&table.keyspace);
        settings.is_none_or(|settings| ring.replicas_with_data(settings, range.last).contains(&self.node))
    }
}

/// Cuts the ranges so that a piece begins at each of these tokens.
fn cut(ranges: &[TokenSpan], starts: &BTreeSet<i64>) -> Vec<TokenSpan> {
    let mut pieces = Vec::new();
    for &TokenSpan { mut first, last } in ranges {
        for start in starts.range(first.0..=last.0).filter(move |start| **start > first.0) {
            pieces.push(TokenSpan { first, last: Token(start - 1) });
            first = Token(*start);
        }
        pieces.push(TokenSpan { first, last });
    }
    pieces
}

/// All tokens, in ranges whose keys have the same owners.
pub(crate) fn ranges_of(ring: &Ring) -> impl Iterator<Item = TokenSpan> {
    let segments = (0..ring.facts().partitions).flat_map(|partition| ring.segments(partition));
    segments.flat_map(|segment| segment.spans()).map(|span| TokenSpan { first: *span.start(), last: *span.end() })
}
