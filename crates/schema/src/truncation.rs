//! A truncate starts a new storage generation of its table (ADR 0027).
//!
//! The generation is a part of the id under which data is stored and sent. Earlier generations count as dropped tables, so
//! their files, hints and batches go whatever their timestamps are. The definition stays under the first id, its *identity*.

use crate::{ChangeError, Schema, Table, limits, schema::TableFact};
use kula_types::{Name, TableId, Timestamp};
use serde::{Deserialize, Serialize};
use std::{cmp::Reverse, sync::Arc};

/// The latest truncate of a table.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Truncation {
    /// Number of truncates so far, which is the generation.
    pub count: u32,
    /// The cluster's time at the start of the generation. Of two nodes that start the same one, the earlier counts.
    pub at: Timestamp,
}

/// The id of a generation from the identity, and the identity from that id.
pub(crate) const fn in_generation(id: TableId, generation: u32) -> TableId {
    TableId((u128::from_be_bytes(id.0) ^ generation as u128).to_be_bytes())
}

impl Table {
    /// The id that stays the same across truncates.
    pub fn identity(&self) -> TableId {
        in_generation(self.id, self.truncations())
    }

    pub fn truncations(&self) -> u32 {
        self.truncation.map_or(0, |truncation| truncation.count)
    }

    /// The start of the present generation; None in the first. Coordinators give later timestamps.
    pub fn emptied_at(&self) -> Option<Timestamp> {
        self.truncation.map(|truncation| truncation.at)
    }

    pub(crate) fn join_truncation(&mut self, other: Option<Truncation>) {
        let identity = self.identity();
        self.truncation = self.truncation.into_iter().chain(other).max_by_key(|it| (it.count, Reverse(it.at)));
        self.id = in_generation(identity, self.truncations());
        self.truncated.take_if(|_| self.truncation.is_some());
    }
}

impl TableFact {
    pub(crate) fn truncations(&self) -> u32 {
        match self {
            TableFact::Alive(table) => table.truncations(),
            TableFact::Dropped(dropped) => dropped.truncations,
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
        if table.truncations() >= limits::TRUNCATIONS_MAX {
            return Err(ChangeError::Limit { what: "truncates of one table", max: limits::TRUNCATIONS_MAX as usize });
        }
        table.join_truncation(Some(Truncation { count: table.truncations() + 1, at: now }));
        let table = Arc::new(table);
        Ok((Schema::of_tables([table.clone()]), table))
    }

    /// The present generation of the table that has or had this id; None if it is unknown or dropped.
    pub fn current(&self, id: TableId) -> Option<&Arc<Table>> {
        self.table(id).or_else(|| match self.fact_of(id)? {
            (TableFact::Alive(table), generation) if generation < table.truncations() => self.table(table.id),
            _ => None,
        })
    }

    /// The present generation of a table, if `table` is an earlier one.
    pub fn successor(&self, table: &Table) -> Option<&Arc<Table>> {
        self.current(table.id).filter(|current| current.id != table.id)
    }

    /// The definition to which an id belongs, and the id's generation. The first 96 bits of a hash tell definitions apart.
    pub(crate) fn fact_of(&self, id: TableId) -> Option<(&TableFact, u32)> {
        let number = u128::from_be_bytes(id.0);
        let last = TableId((number | u128::from(u32::MAX)).to_be_bytes());
        let (identity, fact) = self.tables.range(..=last).next_back()?;
        Some((fact, u32::try_from(u128::from_be_bytes(identity.0) ^ number).ok()?))
    }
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

        let dropped = joined(&after, &before.drop_table(&kv, &name.into()).unwrap());
        assert_eq!(Vec::from_iter(dropped.dropped_tables()), [first.id, second.id]);
        assert!(dropped.current(first.id).is_none());
    }
}
