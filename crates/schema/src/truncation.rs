//! A truncate starts a new storage generation of its table (ADR 0027).
//!
//! The generation is a part of the id under which data is stored and sent. Earlier generations count as dropped tables, so
//! their files, hints and batches go whatever their timestamps are. The definition stays under the first id, its *identity*.

use crate::{
    ChangeError, Schema, Table,
    canonical::Canonical,
    fact_map::{FactMap, Key},
    limits,
    restores::Restores,
    schema::TableFact,
};
use kula_types::{Name, TableId, Timestamp};
use serde::{Deserialize, Serialize};
use std::{cmp::Reverse, collections::BTreeSet, sync::Arc};

/// The truncates of a table.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Truncation {
    /// The latest generations; the highest is in force. Each is the second of its start, or one more than the last. So a
    /// node that has missed a truncate still starts a higher one.
    generations: BTreeSet<u32>,
    /// The cluster's time at the start of the highest. Of two nodes that start the same one, the earlier counts.
    at: Timestamp,
    /// The generation below which none is listed any more, from cluster format 6 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    listed_from: Option<u32>,
}

impl Truncation {
    pub fn generation(&self) -> u32 {
        self.generations.last().copied().unwrap_or(0)
    }

    pub fn generations(&self) -> impl Iterator<Item = u32> {
        self.generations.iter().copied()
    }

    pub fn joined(one: Option<&Truncation>, other: Option<&Truncation>) -> Option<Box<Truncation>> {
        let both = || one.into_iter().chain(other);
        let at = both().max_by_key(|it| (it.generation(), Reverse(it.at)))?.at;
        let listed_from = both().filter_map(|it| it.listed_from).max();
        let all: BTreeSet<u32> =
            both().flat_map(Truncation::generations).filter(|it| Some(*it) >= listed_from).collect();
        Some(Box::new(Truncation {
            generations: all.into_iter().rev().take(limits::GENERATIONS_KEPT).collect(),
            at,
            listed_from,
        }))
    }

    pub fn forget_ended(&mut self) {
        (self.listed_from, self.generations) = (Some(self.generation()), [self.generation()].into());
    }

    pub fn hashed(&self, hash: Canonical) -> Canonical {
        let hash =
            hash.text("truncation").number(self.at.micros().cast_unsigned()).number(self.generations.len() as u64);
        self.generations().chain(self.listed_from).fold(hash, |hash, generation| hash.number(generation.into()))
    }
}

/// The id of a generation from the identity, and the identity from that id.
pub(crate) const fn in_generation(id: TableId, generation: u32) -> TableId {
    TableId((u128::from_be_bytes(id.0) ^ generation as u128).to_be_bytes())
}

impl Table {
    /// The id that stays the same across truncates.
    pub fn identity(&self) -> TableId {
        in_generation(self.id, self.storage_generation())
    }

    pub(crate) fn storage_generation(&self) -> u32 {
        self.truncation.as_deref().map_or(0, Truncation::generation)
    }

    /// The start of the present generation; None in the first. Coordinators give later timestamps.
    pub fn emptied_at(&self) -> Option<Timestamp> {
        self.truncation.as_ref().map(|truncation| truncation.at)
    }

    pub(crate) fn join_truncation(&mut self, other: Option<&Truncation>) {
        let identity = self.identity();
        self.truncation = Truncation::joined(self.truncation.as_deref(), other);
        self.id = in_generation(identity, self.storage_generation());
        self.truncated.take_if(|_| self.truncation.is_some());
        self.join_restores(&Restores::new());
    }
}

impl TableFact {
    pub(crate) fn truncation(&self) -> Option<&Truncation> {
        match self {
            TableFact::Alive(table) => table.truncation.as_deref(),
            TableFact::Dropped(dropped) => dropped.truncation.as_deref(),
        }
    }
}

impl Schema {
    /// The delta that starts the next generation of a table, and the table in it.
    pub fn truncate_table(
        &self,
        keyspace: &Name,
        name: &Name,
        now: Timestamp,
    ) -> Result<(Schema, Arc<Table>), ChangeError> {
        self.existing(keyspace)?;
        let mut table = Table::clone(&*self.existing_table(keyspace, &name.clone().into())?);
        let Some(next) = table.storage_generation().checked_add(1) else {
            return Err(ChangeError::Limit { what: "generations of one table", max: u32::MAX as usize });
        };
        let second = u32::try_from(now.micros() / 1_000_000).unwrap_or(0);
        table.join_truncation(Some(&Truncation { generations: [next.max(second)].into(), at: now, listed_from: None }));
        let table = Arc::new(table);
        Ok((Schema::of_tables([table.clone()]), table))
    }

    /// The present generation of the table that has or had this id; None if it is unknown or dropped.
    pub fn current(&self, id: TableId) -> Option<&Arc<Table>> {
        self.table(id).or_else(|| match self.fact_of(id)? {
            (TableFact::Alive(table), generation) if generation < table.storage_generation() => self.table(table.id),
            _ => None,
        })
    }

    /// The present generation of a table, if `table` is an earlier one.
    pub fn successor(&self, table: &Table) -> Option<&Arc<Table>> {
        self.current(table.id).filter(|current| current.id != table.id)
    }

    /// The definition to which an id belongs, and the id's generation. The first 96 bits of a hash tell definitions apart.
    pub(crate) fn fact_of(&self, id: TableId) -> Option<(&TableFact, u32)> {
        entry_of(&self.facts.tables, id, |it| it)
    }
}

/// The entry for the identity of a table, and the generation that `id` has.
pub(crate) fn entry_of<K: Key, V: Clone + PartialEq>(
    map: &FactMap<K, V>,
    id: TableId,
    key: fn(TableId) -> K,
) -> Option<(&V, u32)> {
    let number = u128::from_be_bytes(id.0);
    let (identity, value) = map.at_or_before(key(TableId((number | u128::from(u32::MAX)).to_be_bytes())))?;
    Some((value, u32::try_from(u128::from_be_bytes(identity.bytes()) ^ number).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{TableChange, TableDefinition, TableKind, TableOptions, form, table::built_in};
    use kula_lattice::Join;

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    /// The join, which must be the same in both orders and survive its stored form.
    fn joined(one: &Schema, other: &Schema) -> Schema {
        let (mut both, mut reversed) = (one.clone(), other.clone());
        both.join(other.clone());
        reversed.join(one.clone());
        assert_eq!((&both, both.digest()), (&reversed, reversed.digest()));
        assert_eq!(form::decode(&form::encode(&both).unwrap()).unwrap(), both);
        both
    }

    #[test]
    fn a_truncate_drops_the_generation_and_keeps_the_definition_with_changes_made_beside_it() {
        let (kv, name): (Name, Name) = (built_in("kv"), built_in("t"));
        let definition = TableDefinition::simple(name.clone(), TableKind::Lww, TableOptions::default());
        let (created, first) = Schema::first().create_table(&kv, &definition, at(1)).unwrap();
        let before = joined(&Schema::first(), &created);
        let (delta, second) = before.truncate_table(&kv, &name, at(5)).unwrap();
        let mut after = joined(&before, &delta);
        assert!(
            !before.is_dropped(second.id) && before.current(second.id).is_none() && before.digest() != after.digest()
        );

        let mut options = TableOptions::default();
        options.set_cql("comment", "'beside'").unwrap();
        for change in [TableChange::Options(options), TableChange::Truncate { newest: None }] {
            after = joined(&after, &before.alter_table(&kv, &name, &change, at(4)).unwrap().0);
        }
        after = joined(&after, &before.truncate_table(&kv, &name, at(9)).unwrap().0);
        let table = after.successor(&first).unwrap();
        assert_eq!((table.id, table.identity(), table.value_column()), (second.id, first.id, first.value_column()));
        assert_eq!((table.options.comment(), table.floor(), table.emptied_at()), ("beside", None, Some(at(5))));
        assert_eq!(Vec::from_iter(after.dropped_tables()), [first.id]);

        // A node that has missed these truncates ends their generation too.
        let (late, third) = before.truncate_table(&kv, &name, at(60_000_000)).unwrap();
        assert_eq!(joined(&after, &late).successor(&second).unwrap().id, third.id);
        assert_eq!(Vec::from_iter(joined(&after, &late).dropped_tables()), [first.id, second.id]);

        let dropped = joined(&after, &before.drop_table(&kv, &name.into()).unwrap());
        assert_eq!(Vec::from_iter(dropped.dropped_tables()), [first.id, second.id]);
        assert!(dropped.current(first.id).is_none());
    }
}
