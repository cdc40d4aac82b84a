//! Tells this node's shards which data they may drop, because other nodes own it now. Pure.
//!
//! A later ring may make this node an owner of the same range again, and the writes that it takes then must stay. So
//! each shard is first asked for its newest SSTable. If the replicas' ring is still the same after the answer, that
//! SSTable and older ones contain no write of a later ring. The shard drops data from those SSTables only.

use crate::machine::Effect;
use kula_placement::Ring;
use kula_schema::Schema;
use kula_storage::engine::{OwnedTokens, TokenSet, sstable::TokenSpan};
use kula_types::{NodeId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

type ByTable = Arc<BTreeMap<TableId, Arc<TokenSet>>>;

pub struct CleanUp {
    shards: u16,
    /// Shards that have not learnt yet which ranges this node gave up.
    due: BTreeSet<u16>,
    asked: Option<Asked>,
    /// As in `OwnedTokens`.
    is_exact: bool,
}

struct Asked {
    ring_version: u64,
    owned: ByTable,
    /// Shards that have not answered yet.
    left: BTreeSet<u16>,
}

/// The answer of a shard.
#[derive(Clone, Copy, Debug)]
pub struct Flushed {
    pub shard: u16,
    /// The ring under which the shard was asked.
    pub ring_version: u64,
    /// Generation of the shard's newest SSTable; None if it could not flush.
    pub generation: Option<u64>,
}

impl CleanUp {
    /// Earlier clean-ups leave no record on disk, so one is due after each start.
    pub fn new(shards: u16) -> CleanUp {
        CleanUp { shards, due: (0..shards).collect(), asked: None, is_exact: false }
    }

    /// Begins anew, and from now on leaves no single key behind. A merge or a scrub that was under way at the last question
    /// may have copied such keys into a newer SSTable.
    pub fn repeat_exactly(&mut self) {
        self.due = (0..self.shards).collect();
        self.is_exact = true;
    }

    pub fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Handles a new ring in force.
    pub fn take_ring(&mut self, before: &Ring, ring: &Ring) {
        if ring.transfer.is_some() || before.datacentres != ring.datacentres {
            self.due = (0..self.shards).collect();
        }
    }

    /// Asks the shards, unless data is being moved.
    pub fn tick(&mut self, me: NodeId, ring: &Ring, schema: &Schema, effects: &mut Vec<Effect>) {
        if !self.is_due() || self.asked.is_some() || ring.transfer.is_some() {
            return;
        }
        let owned = owned(me, ring, schema);
        if owned.values().all(|tokens| tokens.covers(TokenSpan::ALL)) {
            return self.due.clear();
        }
        let ring_version = ring.version;
        effects.extend(self.due.iter().map(|&shard| Effect::Flush { shard, ring_version }));
        self.asked = Some(Asked { ring_version, owned: Arc::new(owned), left: self.due.clone() });
    }

    /// `published` is the version of the ring by which replicas accept requests now.
    pub fn flushed(&mut self, flushed: Flushed, published: u64, effects: &mut Vec<Effect>) {
        let Flushed { shard, ring_version, generation } = flushed;
        let Some(asked) = self.asked.as_mut().filter(|asked| asked.ring_version == ring_version) else { return };
        asked.left.remove(&shard);
        if let Some(through) = generation
            && published == ring_version
        {
            self.due.remove(&shard);
            let owned = OwnedTokens { through, by_table: Arc::clone(&asked.owned), is_exact: self.is_exact };
            effects.push(Effect::CleanUp { shard, owned });
        }
        self.asked.take_if(|asked| asked.left.is_empty());
    }
}

/// The tokens that a member owns, for each table whose keyspace is in the ring. Empty for a node that is no member:
/// only an operator may decide to drop its data. A stranded keyspace is left out, because no other node has its data.
pub fn owned(me: NodeId, ring: &Ring, schema: &Schema) -> BTreeMap<TableId, Arc<TokenSet>> {
    let Some(index) = ring.nodes.iter().position(|node| node.id == me) else { return BTreeMap::new() };
    let Some(ordinal) = ring.datacentres.iter().position(|dc| dc.name == ring.nodes[index].dc) else {
        return BTreeMap::new();
    };
    let is_mine = |owners: &Vec<u16>| owners.iter().any(|owner| usize::from(*owner) == index);
    let by_keyspace: BTreeMap<_, _> = ring
        .keyspaces
        .iter()
        .filter(|(_, settings)| !ring.is_stranded(settings))
        .map(|(keyspace, settings)| {
            let owners = ring.owners_in(ordinal, settings);
            let partitions = (0u32..).zip(&owners).filter(|(_, owners)| is_mine(owners));
            let spans = partitions.flat_map(|(partition, _)| ring.range_in(ordinal, partition).spans());
            let tokens = spans.map(|span| TokenSpan { first: *span.start(), last: *span.end() });
            (keyspace, Arc::new(tokens.collect::<TokenSet>()))
        })
        .collect();
    let of_table = schema.tables().filter_map(|table| Some((table.id, Arc::clone(by_keyspace.get(&table.keyspace)?))));
    of_table.collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test may stop")]
mod tests {
    use super::*;
    use kula_placement::{KeyspaceSettings, Partitioner, RingContextKey, RingFacts, RingNode, Secret};
    use kula_types::{ClusterId, Token};

    const SHARDS: u16 = 2;

    fn id(number: u128) -> NodeId {
        NodeId(uuid::Uuid::from_u128(number))
    }

    /// Three nodes in each of two data centres.
    fn ring(rf: u32) -> Ring {
        let node = |number: u128| RingNode {
            id: id(number),
            name: format!("n{number}"),
            address: format!("127.0.0.{number}:7000"),
            dc: format!("dc{}", number % 2),
            rack: "r1".into(),
            weight: 1,
        };
        let key = RingContextKey { id: 1, secret: Secret::new([7; 32]), retired: None };
        let nodes = (1..=6).map(node).collect();
        let ring = Ring::first(ClusterId(id(99).0), "test".into(), Partitioner::Murmur3, 16, nodes, key).unwrap();
        let settings = KeyspaceSettings { rf, ..KeyspaceSettings::default() };
        let keyspaces = BTreeMap::from([("kv".parse().unwrap(), settings)]);
        Ring::new(RingFacts { keyspaces, ..ring.facts().clone() }).unwrap()
    }

    fn asked(clean_up: &mut CleanUp, ring: &Ring) -> usize {
        let mut effects = Vec::new();
        clean_up.tick(id(1), ring, &Schema::first(), &mut effects);
        effects.len()
    }

    /// Whether the shard learns which tokens to keep.
    fn is_told(clean_up: &mut CleanUp, shard: u16, generation: Option<u64>, published: u64) -> bool {
        let mut effects = Vec::new();
        clean_up.flushed(Flushed { shard, ring_version: 1, generation }, published, &mut effects);
        matches!(effects[..], [Effect::CleanUp { owned: OwnedTokens { through: 5, .. }, .. }])
    }

    #[test]
    fn a_node_keeps_the_tokens_for_which_it_is_in_the_preference_list() {
        let (schema, ring) = (Schema::first(), ring(2));
        let settings = ring.keyspaces.values().next().unwrap();
        let of_node: Vec<_> = (1..=6).map(|number| owned(id(number), &ring, &schema)).collect();
        // Both sides of each border between partitions, which the data centres cut a little apart.
        let borders = (0u64..16)
            .flat_map(|partition| (0..5).map(move |near| (partition << 60).wrapping_sub(2).wrapping_add(near)));
        for token in borders.map(Token::from_unsigned).chain([Token::MIN, Token::MAX]) {
            let owners = ring.preference_list(settings, token).owners;
            for (number, tables) in (1..=6).zip(&of_node) {
                let is_kept = tables.values().next().unwrap().contains(token);
                assert_eq!(is_kept, owners.contains(&id(number)), "{token} of node {number}");
            }
        }
        assert!(owned(id(7), &ring, &schema).is_empty(), "no member drops anything");
    }

    #[test]
    fn a_shard_is_told_only_if_the_ring_is_the_one_of_the_question() {
        let (mut clean_up, ring) = (CleanUp::new(SHARDS), ring(2));
        assert_eq!((asked(&mut clean_up, &ring), asked(&mut clean_up, &ring)), (2, 0));
        assert!(is_told(&mut clean_up, 0, Some(5), 1));
        assert!(!is_told(&mut clean_up, 1, Some(5), 2), "replicas take writes of the next ring already");
        assert_eq!(asked(&mut clean_up, &ring), 1);
        assert!(!is_told(&mut clean_up, 1, None, 1), "it could not flush");
        assert_eq!(asked(&mut clean_up, &ring), 1);
        assert!(is_told(&mut clean_up, 1, Some(5), 1) && !clean_up.is_due());
        clean_up.take_ring(&ring, &ring);
        assert!(!clean_up.is_due(), "nothing has moved");
    }

    #[test]
    fn a_clean_up_that_is_repeated_covers_newer_sstables_and_is_exact() {
        let (mut clean_up, ring) = (CleanUp::new(1), ring(2));
        for (generation, is_exact) in [(5, false), (8, true)] {
            assert_eq!(asked(&mut clean_up, &ring), 1);
            let mut effects = Vec::new();
            clean_up.flushed(Flushed { shard: 0, ring_version: 1, generation: Some(generation) }, 1, &mut effects);
            let [Effect::CleanUp { owned, .. }] = &effects[..] else { panic!("{effects:?}") };
            assert_eq!((owned.through, owned.is_exact, clean_up.is_due()), (generation, is_exact, false));
            clean_up.repeat_exactly();
        }
    }

    #[test]
    fn a_node_that_owns_everything_is_left_alone() {
        let mut clean_up = CleanUp::new(SHARDS);
        assert_eq!(asked(&mut clean_up, &ring(3)), 0);
        assert!(!clean_up.is_due());
    }

    #[test]
    fn data_that_no_node_owns_is_kept() {
        let mut facts = ring(2).facts().clone();
        facts.keyspaces.values_mut().for_each(|settings| settings.rf_by_dc = [("closed".into(), 2)].into());
        assert_eq!(asked(&mut CleanUp::new(SHARDS), &Ring::new(facts).unwrap()), 0);
    }
}
