//! The ranges in which a backup may lack a write, and the SSTables that a restore reads for each range. Pure.
//!
//! A write that a quorum acknowledged before the backup began is in the snapshot of every whole node of that quorum. So
//! it can be missing only if the nodes without a whole snapshot could form a quorum by themselves (ADR 0022).

use crate::{Backup, backup::NodeSnapshot, format::StoredSstable};
use kula_placement::{KeyspaceSettings, Mode, Ring};
use kula_schema::Table;
use kula_storage::engine::{TokenSet, sstable::TokenSpan};
use kula_types::{Horizon, NodeId, Seal, Token};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The name that stands among the nodes of a gap if the archive lacks the table's writes.
const ARCHIVE: &str = "the archive";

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
    /// Empty if the backup has every write that was acknowledged at QUORUM or LOCAL_QUORUM before it began.
    pub fn gaps(&self) -> Vec<Gap> {
        self.gaps_of(self.schema.tables().map(|table| &**table))
    }

    pub(crate) fn gaps_of<'a>(&self, tables: impl IntoIterator<Item = &'a Table>) -> Vec<Gap> {
        let (ranges, mut gaps) = (self.ranges(), Vec::new());
        for table in tables {
            let mut by_nodes: BTreeMap<BTreeSet<String>, Vec<TokenSpan>> = BTreeMap::new();
            for range in &self.cut_at_lacks(table, &ranges) {
                if let Some(nodes) = self.missing_quorum(table, *range) {
                    by_nodes
                        .entry(nodes.into_iter().map(|node| self.ring.name_of(node)).collect())
                        .or_default()
                        .push(*range);
                }
            }
            if self.archive_lacks(table) {
                by_nodes.insert([ARCHIVE.into()].into(), vec![TokenSpan::ALL]);
            }
            let table = format!("{}.{}", table.keyspace, table.name);
            for (nodes, ranges) in by_nodes {
                let gap = |&TokenSpan { first, last }| Gap { table: table.clone(), first, last, nodes: nodes.clone() };
                gaps.extend(TokenSet::from_iter(ranges).spans().iter().map(gap));
            }
        }
        gaps
    }

    pub(crate) fn ranges(&self) -> Vec<TokenSpan> {
        ranges_of(&self.ring).collect()
    }

    /// The ranges in pieces of which each node has all or nothing. Two nodes that lack different ends of a range leave no gap.
    pub(crate) fn cut_at_lacks(&self, table: &Table, ranges: &[TokenSpan]) -> Vec<TokenSpan> {
        let lacks = self.nodes.iter().flat_map(|snapshot| &snapshot.part.lacking).filter(|lack| lack.table == table.id);
        let starts: BTreeSet<i64> =
            lacks.flat_map(|lack| [Some(lack.first.0), lack.last.0.checked_add(1)]).flatten().collect();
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

    /// The nodes without a whole snapshot of a range, if they are a quorum of the cluster or of a data centre.
    fn missing_quorum(&self, table: &Table, range: TokenSpan) -> Option<Vec<NodeId>> {
        // A keyspace that no ring has was created after the backup began.
        let settings = self.ring.settings(&table.keyspace)?;
        let owners = owners_with_data(&self.ring, settings, range.last);
        let is_missing = |id: &NodeId| {
            let snapshot = self.nodes.iter().find(|snapshot| snapshot.node == *id);
            if owners.contains(id) {
                !snapshot.is_some_and(|snapshot| snapshot.is_whole(table, range))
            } else {
                settings.mode == Mode::Sloppy && !snapshot.is_some_and(|snapshot| snapshot.part.has_all_guests)
            }
        };
        let missing: Vec<NodeId> = self.ring.nodes.iter().map(|node| node.id).filter(is_missing).collect();
        let is_quorum =
            counts_by_datacentre(&self.ring, &missing, &owners).any(|(missing, owners)| missing > owners / 2);
        is_quorum.then_some(missing)
    }

    /// The SSTables of the owners of a range, and all guests. `range` lies within a piece of `cut_at_lacks`. Data that a former
    /// owner has not cleaned up is left out, because its tombstones may be gone.
    pub(crate) fn sources(&self, table: &Table, range: TokenSpan) -> Vec<Source<'_>> {
        let of_parts =
            self.replay.as_ref().and_then(|replay| replay.base_schema.table(table.id)).map_or(table.seal, |it| it.seal);
        let newest = self.agreed_seal(table, range, of_parts);
        let mut sources = Vec::new();
        for snapshot in &self.nodes {
            let (is_owner, is_current) =
                (snapshot.takes_writes(table, range), snapshot.sealed_at(table, range) == newest);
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
        Seal { sealed: self.nodes.iter().filter_map(|snapshot| snapshot.sealed_at(table, range)).max(), ..seal }
            .agreed()
    }
}

impl NodeSnapshot {
    fn sealed_at(&self, table: &Table, range: TokenSpan) -> Option<Horizon> {
        self.schema.table(table.id)?.seal.sealed.filter(|_| self.is_whole(table, range))
    }

    fn takes_writes(&self, table: &Table, range: TokenSpan) -> bool {
        let Some(settings) = self.ring.settings(&table.keyspace) else { return false };
        self.ring.owners(settings, range.last).owners.contains(&self.node)
    }

    /// Whether the node counted for reads of the range, by the ring that it had itself.
    fn is_whole(&self, table: &Table, range: TokenSpan) -> bool {
        // A node that did not know the keyspace yet has acknowledged no write to it.
        let settings = self.ring.settings(&table.keyspace);
        let mut lacking = self.part.lacking.iter().filter(|lack| lack.table == table.id);
        settings.is_none_or(|settings| owners_with_data(&self.ring, settings, range.last).contains(&self.node))
            && !lacking.any(|lack| range.overlaps(TokenSpan { first: lack.first, last: lack.last }))
    }
}

/// The numbers of `nodes` and of `owners` in each data centre that has owners, and in the whole cluster.
pub(crate) fn counts_by_datacentre(
    ring: &Ring,
    nodes: &[NodeId],
    owners: &[NodeId],
) -> impl Iterator<Item = (usize, usize)> {
    let count_in = move |dc: Option<&String>, nodes: &[NodeId]| {
        nodes.iter().filter_map(|id| ring.node(*id)).filter(|node| dc.is_none_or(|dc| node.dc == *dc)).count()
    };
    let all = ring.datacentres.iter().map(|dc| Some(&dc.name)).chain([None]);
    all.map(move |dc| (count_in(dc, nodes), count_in(dc, owners))).filter(|(_, owners)| *owners > 0)
}

/// All tokens, in ranges whose keys have the same owners.
pub(crate) fn ranges_of(ring: &Ring) -> impl Iterator<Item = TokenSpan> {
    let segments = (0..ring.facts().partitions).flat_map(|partition| ring.segments(partition));
    segments.flat_map(|segment| segment.spans()).map(|span| TokenSpan { first: *span.start(), last: *span.end() })
}

/// The owners of a token, without those that are still fetching its data.
fn owners_with_data(ring: &Ring, settings: &KeyspaceSettings, token: Token) -> Vec<NodeId> {
    let list = ring.owners(settings, token);
    list.sets.map_or(list.owners, |sets| sets.before)
}
