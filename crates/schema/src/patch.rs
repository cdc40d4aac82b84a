//! The difference between two versions of a schema, which nodes store and send in place of the whole.
//!
//! A patch is a delta interval (Almeida, Shoker and Baquero, "Delta State Replicated Data Types"): applied to a schema
//! that includes its earlier version, it equals the join with its later version. That holds for the versions of a
//! member, which has stored every fact before any node forgets it.

use crate::{
    Eras, Schema, Table,
    derived::live_table,
    fact_map::FactId,
    facts::{Fact, Facts},
    schema::TableFact,
    seal_state::{SealPool, SealStates},
};
use kula_types::{Map, TableId};
use std::{collections::BTreeSet, sync::Arc};

/// The facts in which two versions differ.
#[derive(Clone, Debug, Default)]
pub struct Touched {
    facts: Vec<FactId>,
    /// The tables that a seal round alone has changed.
    seals: Vec<FactId>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Patch {
    pub(crate) facts: Facts,
    pub(crate) seals: Vec<SharedSeal>,
    pub(crate) forgotten: Vec<FactId>,
}

/// The state that a seal round has given to many tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SharedSeal {
    pub states: SealStates,
    pub tables: Vec<FactId>,
}

impl Touched {
    pub fn count(&self) -> usize {
        self.facts.len() + self.seals.len()
    }
}

pub(crate) fn differ_in_seals_only(old: Option<Fact>, new: Option<Fact>) -> bool {
    live_table(old).zip(live_table(new)).is_some_and(|(old, new)| {
        **old
            == Table {
                seal: old.seal,
                retention: old.retention.clone(),
                prior_seal: old.prior_seal,
                divided_seal: old.divided_seal.clone(),
                guest_epochs: old.guest_epochs,
                ..Table::clone(new)
            }
    })
}

impl Schema {
    pub fn touched_since(&self, earlier: &Schema) -> Touched {
        let ids = self.facts.differences(&earlier.facts).into_iter();
        let (seals, facts) = ids.partition(|id| differ_in_seals_only(earlier.facts.get(*id), self.facts.get(*id)));
        Touched { facts, seals }
    }

    /// The patch for the consecutive changes that have led to this schema.
    pub fn patch<'a>(&self, changes: impl IntoIterator<Item = &'a Touched>) -> Patch {
        let (mut whole, mut seals, mut patch) = (BTreeSet::new(), BTreeSet::new(), Patch::default());
        for change in changes {
            whole.extend(change.facts.iter().copied());
            seals.extend(change.seals.iter().copied());
        }
        for id in &whole {
            match self.facts.get(*id) {
                Some(fact) => patch.facts.add(*id, fact),
                None => patch.forgotten.push(*id),
            }
        }
        let mut positions = Map::default();
        for table in seals.difference(&whole).filter_map(|id| live_table(self.facts.get(*id))) {
            let states = table.seal_states();
            let position = *positions.entry(states.clone()).or_insert_with(|| {
                patch.seals.push(SharedSeal { states, tables: Vec::new() });
                patch.seals.len() - 1
            });
            patch.seals[position].tables.push(table.identity().0);
        }
        (patch.facts.archive, patch.facts.eras) = (self.facts.archive.clone(), self.facts.eras);
        patch
    }

    /// Applies patches in order. **The schema must include the version from which each of them starts.**
    pub fn apply(&mut self, patches: impl IntoIterator<Item = Patch>) {
        self.change(|facts| patches.into_iter().for_each(|patch| patch.apply_to(facts)));
    }

    /// The tables that a later version drops or truncates, in the order of their names.
    pub fn tables_ended_by(&self, next: &Schema) -> Vec<&Arc<Table>> {
        if self.facts.keyspaces != next.facts.keyspaces {
            return self.tables().filter(|table| next.is_dropped(table.id)).collect();
        }
        let changed = self.facts.tables.differences(&next.facts.tables).into_iter();
        let mut ended = Vec::from_iter(changed.filter_map(|id| self.current(TableId(id))));
        ended.retain(|table| next.is_dropped(table.id));
        ended.sort_unstable_by_key(|table| (&table.keyspace, &table.name));
        ended
    }

    /// The part of the schema that a reader of these tables needs: they, their keyspaces, and the types of those.
    pub fn excerpt(&self, tables: &[&Arc<Table>]) -> Schema {
        let keyspaces = BTreeSet::from_iter(tables.iter().map(|table| table.keyspace_id()));
        let homes = self.derived.names.values().filter(|home| keyspaces.contains(&home.keyspace.id));
        let types = homes.flat_map(|home| home.types.values().map(|(it, _)| it.id.0));
        let mut facts = Facts { eras: self.facts.eras.map(|_| Eras::default()), ..Facts::default() };
        for id in tables.iter().map(|table| table.identity().0).chain(keyspaces.iter().map(|it| it.0)).chain(types) {
            self.facts.get(id).into_iter().for_each(|fact| facts.add(id, fact));
        }
        Schema::of(facts)
    }
}

impl Patch {
    fn apply_to(self, facts: &mut Facts) {
        facts.add_all(&self.facts);
        self.forgotten.into_iter().for_each(|id| facts.remove(id));
        let mut pool = SealPool::default();
        for SharedSeal { states, tables } in self.seals {
            for id in tables {
                let Some(mut table) = live_table(facts.get(id)).map(|table| Table::clone(table)) else { continue };
                table.join_seal_states(states.clone(), &mut pool);
                facts.tables.insert(TableId(id), TableFact::Alive(Arc::new(table)));
            }
        }
    }
}
