//! Changes of a table that exists: its columns, options and indexes, and the delete of all that is in it.

use crate::{
    ChangeError, Column, ColumnError, ColumnKind, IndexDefinition, Schema, Table, TableOptions,
    definition::{NewColumn, check_count, check_counters, check_takes_columns},
    limits,
    schema::{Keyspace, TableFact},
    table::DroppedColumn,
};
use kula_types::{Name, TableId, Timestamp};
use kula_values::Identifier;
use std::{collections::BTreeMap, sync::Arc};

/// A change of one table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TableChange {
    /// Options that are not given stay.
    Options(TableOptions),
    AddColumns(Vec<(NewColumn, ColumnKind)>),
    /// The columns' data never shows again, even if columns of the same names are added later.
    DropColumns(Vec<Identifier>),
    /// A drop that is recorded with this timestamp. The caller must make sure that the table has no later data.
    DropColumnsAt(Vec<Identifier>, Timestamp),
    /// New names of columns of the key, by the old ones.
    RenameColumns(Vec<(Identifier, Identifier)>),
    /// Deletes everything that is dated no later than the change, or than `newest` if that is later: clients' clocks date
    /// writes, and may be ahead. From format 4 on the catalog uses `Schema::truncate_table` instead.
    Truncate {
        newest: Option<Timestamp>,
    },
    CreateIndex(Identifier, IndexDefinition),
    DropIndex(Identifier),
}

impl Schema {
    /// The delta that changes a table, and the changed table. All of a change is made or nothing.
    pub fn alter_table(
        &self,
        keyspace: &Name,
        name: &Name,
        change: &TableChange,
        now: Timestamp,
    ) -> Result<(Schema, Arc<Table>), ChangeError> {
        let home = self.existing(keyspace)?;
        let mut table = Table::clone(&*self.existing_table(keyspace, &name.clone().into())?);
        match change {
            TableChange::Options(options) => table.options = table.options.changed(options, now),
            TableChange::AddColumns(columns) => {
                columns.iter().try_for_each(|(column, kind)| table.add_column(self, home, column, *kind))?;
            }
            TableChange::DropColumns(names) | TableChange::DropColumnsAt(names, _) => {
                names.iter().try_for_each(|name| table.check_not_indexed(name))?;
                names.iter().try_for_each(|name| table.check_not_in_view(name))?;
                names.iter().try_for_each(|name| table.drop_column(name))?
            }
            TableChange::RenameColumns(names) => {
                names.iter().try_for_each(|(from, _)| table.check_not_indexed(from))?;
                names.iter().try_for_each(|(from, to)| table.rename_column(from, to, now))?;
            }
            TableChange::CreateIndex(index, _) if self.table_of_index(keyspace.as_str(), index.as_str()).is_some() => {
                return crate::change::impossible(format!("keyspace {keyspace} has an index {index} already"));
            }
            TableChange::CreateIndex(index, definition) => table.create_index(index, definition, self.era(), now)?,
            TableChange::DropIndex(index) => table.drop_index(index, self.era(), now)?,
            TableChange::Truncate { .. } if table.truncation.is_some() => {
                return self.truncate_table(keyspace, name, now);
            }
            TableChange::Truncate { newest } => table.truncated = table.truncated.max(Some(now)).max(*newest),
        }
        let table = Arc::new(table);
        Ok((Schema::of_tables([table.clone()]), table))
    }

    /// The delta that makes a change to each of these tables that still exists.
    pub(crate) fn changing(&self, tables: &[TableId], change: impl Fn(&mut Table)) -> Schema {
        Schema::of_tables(tables.iter().filter_map(|id| self.table(*id)).map(|table| {
            let mut table = Table::clone(table);
            change(&mut table);
            Arc::new(table)
        }))
    }

    pub(crate) fn of_tables(tables: impl IntoIterator<Item = Arc<Table>>) -> Schema {
        let facts = tables.into_iter().map(|table| (table.identity(), TableFact::Alive(table)));
        Schema::from_facts(BTreeMap::new(), facts.collect())
    }
}

impl Table {
    fn has_column(&self, name: &Identifier) -> bool {
        let mut key = self.partition_key.iter().chain(&self.clustering);
        key.any(|column| column.name == *name) || self.shown_columns().contains_key(name)
    }

    fn add_column(
        &mut self,
        schema: &Schema,
        keyspace: &Keyspace,
        column: &NewColumn,
        kind: ColumnKind,
    ) -> Result<(), ColumnError> {
        check_takes_columns(self.kind)?;
        if self.has_column(&column.name) {
            return Err(ColumnError::Duplicate { name: column.name.clone() });
        }
        if kind == ColumnKind::Static && self.clustering.is_empty() {
            return Err(ColumnError::StaticWithoutClustering { name: column.name.clone() });
        }
        column.check_user_types(schema, keyspace)?;
        column.check_cells()?;
        check_count("columns in a table", self.columns.len() + 1, limits::COLUMNS_MAX)?;
        let known = self.column_facts(schema.era());
        check_count("columns in a table, dropped ones included", known + 1, limits::COLUMN_FACTS_MAX)?;
        let dropped = self.dropped_columns.values().filter(|dropped| dropped.name == column.name);
        let mut generation =
            crate::eras::generation_after(dropped.map(|dropped| dropped.generation).max(), schema.era());
        let new = |generation| Column::new(self.identity(), column.name.clone(), generation, kind, column.ty.clone());
        // An id with an era has only 32 bits of its hash.
        while self.knows(new(generation).id) {
            generation += 1;
        }
        self.columns.push(new(generation));
        self.columns.sort_unstable_by_key(|column| column.id);
        check_counters(self.columns.iter().map(|column| (&column.name, &column.ty)))
    }

    fn drop_column(&mut self, name: &Identifier) -> Result<(), ColumnError> {
        if self.partition_key.iter().chain(&self.clustering).any(|column| column.name == *name) {
            return Err(ColumnError::KeyColumn { name: name.clone() });
        }
        let found = self.shown_columns().get(name).map(|column| Column::clone(column));
        let column = found.ok_or_else(|| ColumnError::Unknown { name: name.clone() })?;
        if self.is_needed(column.id) {
            return Err(ColumnError::Needed { name: name.clone() });
        }
        self.columns.retain(|known| known.id != column.id);
        let dropped = DroppedColumn { name: column.name, generation: column.generation, record: None };
        self.dropped_columns.insert(column.id, dropped);
        Ok(())
    }

    fn rename_column(&mut self, from: &Identifier, to: &Identifier, now: Timestamp) -> Result<(), ColumnError> {
        if self.has_column(to) {
            return Err(ColumnError::Duplicate { name: to.clone() });
        }
        let is_known = self.has_column(from);
        let mut key = self.partition_key.iter_mut().chain(&mut self.clustering);
        match key.find(|column| column.name == *from) {
            Some(column) => {
                // Later than every rename that is known here, even if that one came from a clock that was ahead.
                column.renamed = Some(column.renamed.map_or(now, |renamed| now.max(renamed.next())));
                column.name = to.clone();
                Ok(())
            }
            None if is_known => Err(ColumnError::NotInKey { name: from.clone() }),
            None => Err(ColumnError::Unknown { name: from.clone() }),
        }
    }
}
