//! A table that is created to take restored data: a copy of an earlier definition, declared with the types of today.

use crate::{
    ChangeError, IndexedColumn, Schema, Table,
    change::impossible,
    fit::{Fit, Growth},
    ids::column_id,
    limits,
    type_changes::with_types,
};
use kula_lattice::Join;
use kula_types::{ColumnId, Name, Seal, Timestamp};
use kula_values::{Field, Identifier, Type, UserType};
use std::{collections::BTreeMap, sync::Arc};

/// The user types of the copy, by those of the earlier table.
type Replacements = BTreeMap<UserType, UserType>;

impl Table {
    /// Whether a drop or a truncate keeps a snapshot of the table.
    pub fn allows_auto_snapshot(&self) -> bool {
        crate::CqlOption::named("allow_auto_snapshot").and_then(|option| self.options.cql(option)) != Some("false")
    }
}

impl Schema {
    /// The delta that creates an empty copy of `table`, a table of the schema `earlier`, with its options, indexes, views, masks and
    /// the user types that are missing. An index whose name is taken gets the table's name in front. So does a type whose
    /// name another type has now, if the copy has a new name.
    pub fn recreate_table(
        &self,
        earlier: &Schema,
        table: &Arc<Table>,
        name: &Name,
        now: Timestamp,
    ) -> Result<Schema, ChangeError> {
        let home = self.existing(&table.keyspace)?;
        self.check_no_view_named(&table.keyspace, name)?;
        self.check_count("tables", self.tables().count(), limits::TABLES_MAX)?;
        let (mut delta, types) = self.recreate_types(earlier, table, name, now)?;
        let mut copy = Table {
            name: name.clone(),
            keyspace_generation: home.generation,
            generation: self.next_generation(home, name),
            created: now,
            truncated: None,
            // Restored dots and watermarks have the old table's epochs, and new writes must lie above them.
            seal: Seal { opened: table.highest_seal().opened, ..Seal::default() },
            dropped_columns: BTreeMap::new(),
            truncation: None,
            retention: None,
            prior_seal: None,
            divided_seal: None,
            guest_epochs: Default::default(),
            indexes: BTreeMap::new(),
            views: BTreeMap::new(),
            restores: BTreeMap::new(),
            forgotten: Default::default(),
            ..Table::clone(&with_types(table.clone(), &|ty, _| replaced(ty, &types)))
        };
        copy.id = copy.expected_id();
        let mut columns = BTreeMap::new();
        for column in &mut copy.columns {
            // The eras of the earlier table may be another cluster's.
            let is_earlier = |it: &&crate::Column| it.name == column.name && it.generation < column.generation;
            column.generation = table.columns.iter().filter(is_earlier).count() as u64;
            let id = column_id(copy.id, column.name.as_str(), column.generation, &column.ty, column.kind);
            columns.insert(std::mem::replace(&mut column.id, id), id);
        }
        copy.columns.sort_unstable_by_key(|column| column.id);
        for (index, definition) in table.indexes() {
            let mut definition = definition.clone();
            if let IndexedColumn::Cell(id) = &mut definition.column {
                *id = columns[&ColumnId(*id)].0;
            }
            copy.create_index(&self.free_index_name(&copy, index)?, &definition, self.era(), now)?;
        }
        copy.masks = table.masks_at(|column| match column {
            IndexedColumn::Cell(id) => Some(IndexedColumn::Cell(columns.get(&ColumnId(id))?.0)),
            key => Some(key),
        });
        self.copy_views(table, &mut copy, &columns)?;
        delta.join(Schema::of_tables([Arc::new(copy)]));
        let mut next = self.clone();
        next.join(delta.clone());
        next.columns_for(earlier, table, &*next.existing_table(&table.keyspace, &name.clone().into())?)?;
        Ok(delta)
    }

    /// The delta that creates the missing user types of a copy called `name`, and the types that the copy uses.
    fn recreate_types(
        &self,
        earlier: &Schema,
        table: &Table,
        name: &Name,
        now: Timestamp,
    ) -> Result<(Schema, Replacements), ChangeError> {
        let (mut next, mut delta, mut types) = (self.clone(), Schema::default(), Replacements::new());
        let in_partition_key = Vec::from_iter(table.partition_key.iter().flat_map(|column| column.ty.user_types()));
        for old in table.types().flat_map(Type::user_types) {
            if types.contains_key(old) {
                continue;
            }
            let growth = if in_partition_key.contains(&old) { Growth::Forbidden } else { Growth::Allowed };
            let present = |name: &Identifier| next.user_type(table.keyspace.as_str(), name.as_str()).cloned();
            let difference =
                |name: &Identifier| Fit { earlier, present: &next }.user_types(old, &*present(name)?, growth).err();
            let prefixed = format!("{name}_{}", old.name.as_str()).parse().ok().filter(|_| *name != table.name);
            let Some(chosen) = [old.name.clone()].into_iter().chain(prefixed).find(|it| difference(it).is_none())
            else {
                let why = difference(&old.name).unwrap_or_default();
                return impossible(format!("keyspace {} has another type {} now: {why}", table.keyspace, old.name));
            };
            let new = match present(&chosen) {
                Some(new) => new,
                None => {
                    let field = |field: &Field| field.with_type(replaced(&field.ty, &types));
                    let fields = old.fields.iter().map(field).collect();
                    let (created, new) =
                        next.create_type(&table.keyspace, &chosen, without_history(old, fields), now)?;
                    next.join(created.clone());
                    delta.join(created);
                    new
                }
            };
            types.insert(UserType::clone(old), UserType::clone(&new));
        }
        Ok((delta, types))
    }

    fn free_index_name(&self, table: &Table, index: &Identifier) -> Result<Identifier, ChangeError> {
        let prefixed = format!("{}_{}", table.name, index.as_str()).parse().ok();
        let mut names = [index.clone()].into_iter().chain(prefixed);
        let free = names.find(|name| self.table_of_index(table.keyspace.as_str(), name.as_str()).is_none());
        free.map_or_else(|| impossible(format!("keyspace {} has an index {index} already", table.keyspace)), Ok)
    }
}

/// The type for a new declaration, with the user types of the copy.
fn replaced(ty: &Type, types: &Replacements) -> Type {
    ty.map_user_types(&mut |old| types.get(old).unwrap_or(old).clone()).redeclared()
}

/// The fields as a new type declares them: none counts as added or renamed.
fn without_history(old: &UserType, fields: Vec<Field>) -> Vec<Field> {
    match Type::User(Arc::new(old.with_fields(fields))).redeclared() {
        Type::User(new) => new.fields.clone(),
        other => unreachable!("a user type stays one, and is not {other}"),
    }
}
