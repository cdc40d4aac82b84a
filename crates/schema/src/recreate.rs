//! The table that takes restored data: a copy of an earlier definition, or an existing table with the same columns.
//!
//! Keys and set elements store the fields that a user type has gained in a form of their own. So a copy keeps each type
//! as it was declared, and an existing table must have declared it alike.

use crate::{
    ChangeError, Column, IndexedColumn, Keyspace, Schema, Table,
    change::impossible,
    ids::column_id,
    limits,
    type_changes::with_types,
    user_types::{TypeDefinition, TypeFact},
};
use kula_lattice::Join;
use kula_types::{ColumnId, Name, Seal, Timestamp};
use kula_values::{Identifier, Type};
use std::{collections::BTreeMap, sync::Arc};

impl Table {
    /// The columns of `target` by the ids of this table's columns. Fails if `target` cannot hold this table's data.
    pub fn columns_in(&self, target: &Table) -> Result<BTreeMap<ColumnId, ColumnId>, ChangeError> {
        let differs = |what: String| ChangeError::Impossible {
            problem: format!("table {}.{} has {what}", target.keyspace, target.name),
        };
        let same_key = |own: &[crate::KeyColumn], theirs: &[crate::KeyColumn]| {
            own.len() == theirs.len()
                && own.iter().zip(theirs).all(|(own, theirs)| own.order == theirs.order && fits(&own.ty, &theirs.ty))
        };
        if self.kind != target.kind {
            return Err(differs(format!("the kind {}, not {}", target.kind, self.kind)));
        }
        if !same_key(&self.partition_key, &target.partition_key) || !same_key(&self.clustering, &target.clustering) {
            return Err(differs("another primary key".into()));
        }
        let pair = |own: &Column| {
            let is_same = |it: &&Column| it.name == own.name && it.kind == own.kind && fits(&own.ty, &it.ty);
            let found = target.columns.iter().find(is_same);
            found.map(|it| (own.id, it.id)).ok_or_else(|| differs(format!("no column {} {}", own.name, own.ty)))
        };
        self.columns.iter().map(pair).collect()
    }

    /// Whether a drop or a truncate keeps a snapshot of the table.
    pub fn allows_auto_snapshot(&self) -> bool {
        crate::CqlOption::named("allow_auto_snapshot").and_then(|option| self.options.cql(option)) != Some("false")
    }
}

/// Whether the stored values of `old` are the same values of `new`.
fn fits(old: &Type, new: &Type) -> bool {
    match (old, new) {
        (Type::List(old), Type::List(new))
        | (Type::Set(old), Type::Set(new))
        | (Type::Frozen(old), Type::Frozen(new)) => fits(old, new),
        (Type::Map(old_key, old), Type::Map(new_key, new)) => fits(old_key, new_key) && fits(old, new),
        (Type::Vector(old, old_size), Type::Vector(new, new_size)) => old_size == new_size && fits(old, new),
        (Type::Tuple(old), Type::Tuple(new)) => {
            old.len() == new.len() && old.iter().zip(new.iter()).all(|(old, new)| fits(old, new))
        }
        (Type::User(old), Type::User(new)) => {
            old.fields.len() <= new.fields.len()
                && old.as_declared().fields.len() == new.as_declared().fields.len()
                && old.fields.iter().zip(&new.fields).all(|(old, new)| fits(&old.ty, &new.ty))
        }
        _ => old == new,
    }
}

impl Schema {
    /// The delta that creates an empty copy of `table`, a table of the schema `earlier`, with its options, its indexes and
    /// the user types that are missing. An index whose name is taken gets the table's name in front.
    pub fn recreate_table(
        &self,
        earlier: &Schema,
        table: &Arc<Table>,
        name: &Name,
        now: Timestamp,
    ) -> Result<Schema, ChangeError> {
        let home = self.existing(&table.keyspace)?;
        self.check_count("tables", self.tables().count(), limits::TABLES_MAX)?;
        let declared = with_types(table.clone(), &|ty, _| ty.as_declared());
        let mut copy = Table {
            name: name.clone(),
            keyspace_generation: home.generation,
            generation: self.next_generation(home, name),
            created: now,
            truncated: None,
            // Restored dots and watermarks have the old table's epochs, and new writes must lie above them.
            seal: Seal { opened: table.seal.opened, ..Seal::default() },
            dropped_columns: BTreeMap::new(),
            truncation: None,
            retention: None,
            indexes: BTreeMap::new(),
            ..Table::clone(&declared)
        };
        copy.id = copy.expected_id();
        for column in &mut copy.columns {
            column.id = column_id(copy.id, column.name.as_str(), column.generation, &column.ty, column.kind);
        }
        copy.columns.sort_unstable_by_key(|column| column.id);
        let columns = declared.columns_in(&copy)?;
        for (index, definition) in table.indexes() {
            let mut definition = definition.clone();
            if let IndexedColumn::Cell(id) = &mut definition.column {
                *id = columns[&ColumnId(*id)].0;
            }
            copy.create_index(&self.free_index_name(&copy, index)?, &definition, now)?;
        }
        let mut delta = Schema::of_tables([Arc::new(copy)]);
        for used in table.types().flat_map(Type::user_types) {
            delta.join(self.recreate_type(earlier, home, &used.name, now)?);
        }
        let mut next = self.clone();
        next.join(delta.clone());
        table.columns_in(&*next.existing_table(&table.keyspace, &name.clone().into())?)?;
        Ok(delta)
    }

    /// The delta is empty if the keyspace has the type, and another type of its name is an error.
    fn recreate_type(
        &self,
        earlier: &Schema,
        home: &Keyspace,
        name: &Identifier,
        now: Timestamp,
    ) -> Result<Schema, ChangeError> {
        let definition = |schema: &Schema| schema.type_definition(home.name.as_str(), name.as_str()).cloned();
        let old = match (definition(self), definition(earlier)) {
            (None, Some(old)) => old,
            (Some(now), Some(old)) if now.ty.fields != old.ty.fields => {
                return impossible(format!("keyspace {} has another type {name} now; drop that first", home.name));
            }
            _ => return Ok(Schema::default()),
        };
        let generation = self.next_type_generation(home, name);
        let new = TypeDefinition::new((*old.ty).clone(), home.generation, generation, now);
        Ok(Schema::of_type(new.id, TypeFact::Alive(TypeDefinition { alterations: old.alterations, ..new })))
    }

    fn free_index_name(&self, table: &Table, index: &Identifier) -> Result<Identifier, ChangeError> {
        let prefixed = format!("{}_{}", table.name, index.as_str()).parse().ok();
        let mut names = [index.clone()].into_iter().chain(prefixed);
        let free = names.find(|name| self.table_of_index(table.keyspace.as_str(), name.as_str()).is_none());
        free.map_or_else(|| impossible(format!("keyspace {} has an index {index} already", table.keyspace)), Ok)
    }
}
