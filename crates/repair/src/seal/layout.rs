//! The tokens that each member owns under one ring, and those that move. Pure.

use super::{
    guests::ranges,
    mutant::{Mutant, planted},
};
use kula_placement::{KeyspaceSettings, OwnerSets, Phase, Ring};
use kula_schema::Schema;
use kula_types::{Name, NodeId, TableId, Token, TokenSet, TokenSpan};
use kula_wire::verbs::round::{Cause, Hold, Scope};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

type ByMember = BTreeMap<NodeId, TokenSet>;

pub struct Layout {
    pub ring: Arc<Ring>,
    /// One placement for each distinct replication, because each takes a walk of the ring.
    placements: Vec<Placement>,
    by_keyspace: BTreeMap<Name, usize>,
}

struct Placement {
    owned: ByMember,
    /// The tokens that a member has yet to get or to hand over, and those that it owns although its data is lost.
    moving: ByMember,
}

impl Placement {
    fn new(ring: &Ring, settings: &KeyspaceSettings) -> Placement {
        let [mut owned, mut moving] = <[BTreeMap<NodeId, Vec<TokenSpan>>; 2]>::default();
        for span in ranges(ring) {
            let mut members = ring.owners(settings, span.last).owners;
            members.iter().for_each(|owner| owned.entry(*owner).or_default().push(span));
            members.retain(|owner| ring.is_lost(*owner));
            if ring.transfer.is_some() && ring.phase(span.last) != Phase::New {
                let OwnerSets { before, after } = ring.owner_sets(settings, span.last);
                members.extend(before.iter().chain(&after).filter(|it| before.contains(it) != after.contains(it)));
            }
            members.iter().for_each(|member| moving.entry(*member).or_default().push(span));
        }
        if planted(Mutant::MovingRangeKept) {
            moving.clear();
        }
        let [owned, moving] = [owned, moving]
            .map(|spans| spans.into_iter().map(|(member, spans)| (member, TokenSet::from_iter(spans))).collect());
        Placement { owned, moving }
    }
}

impl Layout {
    pub fn new(ring: Arc<Ring>) -> Layout {
        let (mut placements, mut by_keyspace, mut places) = (Vec::new(), BTreeMap::new(), BTreeMap::new());
        for (name, settings) in &ring.keyspaces {
            let place = places.entry((settings.replication(), settings.next.clone())).or_insert_with(|| {
                placements.push(Placement::new(&ring, settings));
                placements.len() - 1
            });
            by_keyspace.insert(name.clone(), *place);
        }
        Layout { ring, placements, by_keyspace }
    }

    /// The tokens of the scope whose writes this member gets.
    pub fn owned(&self, schema: &Schema, scope: &Scope, member: NodeId) -> Scope {
        self.part(schema, scope, |placement| placement.owned.get(&member))
    }

    /// The tokens of the scope that a running transfer takes out of rounds.
    pub fn moving(&self, schema: &Schema, scope: &Scope) -> Vec<Hold> {
        let members: BTreeSet<NodeId> = self.placements.iter().flat_map(|it| it.moving.keys()).copied().collect();
        let of = |member| self.part(schema, scope, |placement| placement.moving.get(&member));
        members.into_iter().map(|member| Hold { member, cause: Cause::Moving, scope: of(member) }).collect()
    }

    fn part(&self, schema: &Schema, scope: &Scope, tokens_of: impl Fn(&Placement) -> Option<&TokenSet>) -> Scope {
        let place = |table: TableId| self.by_keyspace.get(&schema.table(table)?.keyspace);
        scope.map_by(place, |place, tokens| {
            let theirs = place.and_then(|place| tokens_of(&self.placements[*place]));
            theirs.map(|theirs| theirs.intersection(tokens)).unwrap_or_default()
        })
    }

    /// The tokens of the scope that may have had other owners since this version of the ring. A change of any keyspace
    /// resets `owned_since` of all tokens, so the ring's history clears the keyspaces in which nothing has moved.
    pub fn changed_since(&self, schema: &Schema, scope: &Scope, version: u64) -> Scope {
        if planted(Mutant::ChangedOwnersKept) {
            return Scope::default();
        }
        let ring = &self.ring;
        if ring.all_owned_since(Token::MIN, Token::MAX) <= version {
            return Scope::default();
        }
        let has_turnovers = ring.history().since(version).is_none_or(|mut turnovers| turnovers.next().is_some());
        let has_moved = |keyspace: &&Name| {
            has_turnovers
                || ring.former_replicas(keyspace, None, &(Token::MIN..=Token::MAX), version) != Some(Vec::new())
        };
        let moved: BTreeSet<&Name> = ring.keyspaces.keys().filter(has_moved).collect();
        let changed: TokenSet = ranges(ring).filter(|span| ring.owned_since(span.last) > version).collect();
        let tables = schema.tables().filter(|table| moved.contains(&table.keyspace)).map(|table| table.id);
        scope.intersection(&Scope::new(tables.collect(), changed))
    }
}
