//! Finds the tokens of a table that this node shares with each other owner. Pure.

use kula_placement::{Phase, Ring};
use kula_schema::Table;
use kula_storage::engine::{TokenSet, sstable::TokenSpan};
use kula_types::{Name, NodeId, Token};
use std::{
    collections::BTreeMap,
    rc::Rc,
    sync::{Arc, Weak},
};

/// Groups the tokens of a table whose writes this node gets. The key of a group is the sorted list of the nodes that
/// have all its data. This node is in the list unless the data is still on its way here.
pub fn by_owners(ring: &Ring, table: &Table, me: NodeId) -> BTreeMap<Vec<NodeId>, TokenSet> {
    let Some(settings) = ring.settings(&table.keyspace) else { return BTreeMap::new() };
    let mut spans: BTreeMap<Vec<NodeId>, Vec<TokenSpan>> = BTreeMap::new();
    for tokens in segments(ring) {
        let list = ring.owners(settings, tokens.last);
        if list.owners.contains(&me) {
            let mut owners = list.sets.map_or(list.owners, |sets| sets.before);
            owners.sort_unstable();
            spans.entry(owners).or_default().push(tokens);
        }
    }
    spans.into_iter().map(|(owners, spans)| (owners, spans.into_iter().collect())).collect()
}

fn segments(ring: &Ring) -> impl Iterator<Item = TokenSpan> {
    let segments = (0..ring.partitions).flat_map(|partition| ring.segments(partition));
    segments.map(|segment| TokenSpan { first: Token(segment.after.0.wrapping_add(1)), last: segment.through })
}

/// The tokens of a table that the ring's transfer has yet to bring to a new owner for which `is_meant` holds.
pub fn arriving(ring: &Ring, table: &Table, is_meant: impl Fn(NodeId) -> bool) -> TokenSet {
    let Some(settings) = ring.settings(&table.keyspace).filter(|_| ring.transfer.is_some()) else {
        return TokenSet::default();
    };
    let arrives = |tokens: &TokenSpan| {
        let sets = ring.owner_sets(settings, tokens.last);
        ring.phase(tokens.last) != Phase::New && sets.after.iter().any(|it| is_meant(*it) && !sets.before.contains(it))
    };
    segments(ring).filter(arrives).collect()
}

/// Remembers the tokens that one node shares with each other owner, because finding them walks the whole ring.
#[derive(Default)]
pub struct Sharing {
    ring: Weak<Ring>,
    by_keyspace: BTreeMap<Name, BTreeMap<NodeId, Rc<TokenSet>>>,
}

impl Sharing {
    pub fn between(&mut self, ring: &Arc<Ring>, table: &Table, me: NodeId, peer: NodeId) -> Rc<TokenSet> {
        if self.ring.as_ptr() != Arc::as_ptr(ring) {
            *self = Sharing { ring: Arc::downgrade(ring), by_keyspace: BTreeMap::new() };
        }
        let by_peer = self.by_keyspace.entry(table.keyspace.clone()).or_insert_with(|| {
            let mut spans = BTreeMap::<NodeId, Vec<TokenSpan>>::new();
            for (owners, tokens) in by_owners(ring, table, me).iter().filter(|(owners, _)| owners.contains(&me)) {
                owners.iter().for_each(|owner| spans.entry(*owner).or_default().extend(tokens.spans()));
            }
            spans.into_iter().map(|(owner, spans)| (owner, Rc::new(spans.into_iter().collect()))).collect()
        });
        by_peer.get(&peer).cloned().unwrap_or_default()
    }
}

/// The tokens of a table whose writes this node gets.
pub fn owned(ring: &Ring, table: &Table, me: NodeId) -> TokenSet {
    by_owners(ring, table, me).values().flat_map(TokenSet::spans).copied().collect()
}

/// Whether the table's keys have more than one owner.
pub fn is_replicated(ring: &Ring, table: &Table) -> bool {
    ring.settings(&table.keyspace).is_some_and(|settings| ring.rf_effective(settings) > 1)
}

/// N − W + 1 with a majority as W. Any choice of this many of `nodes` includes a node of each majority.
pub const fn meets_every_majority(nodes: usize) -> usize {
    nodes - nodes / 2
}

/// The ring partitions that have some of these tokens, ascending and perhaps repeated.
pub fn partitions(ring: &Ring, tokens: &TokenSet) -> impl Iterator<Item = u32> {
    tokens.spans().iter().flat_map(|span| ring.partition(span.first)..=ring.partition(span.last))
}
