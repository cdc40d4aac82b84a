//! The names that statements can use under one version of the schema: its own tables and the system tables. Pure.

use crate::{
    definitions::{Column, ColumnLocation, Definitions, Source, Table},
    system::{ColumnRole, SystemTable, system_tables, view_build_status},
};
use kula_schema::{Schema, SchemaDigest};
use kula_values::{KeyColumn, Order};
use std::sync::{Arc, LazyLock};

static VIRTUAL_TABLES: LazyLock<Vec<Arc<Table>>> = LazyLock::new(|| {
    system_tables().iter().chain([view_build_status()]).map(|table| Arc::new(virtual_table(table))).collect()
});

pub struct Names {
    pub schema: Arc<Schema>,
    /// Hashed once, because every read of a system table needs it.
    pub digest: SchemaDigest,
    pub definitions: Definitions,
    /// Counts the schemas that this process has served, from 1.
    pub generation: u64,
}

impl Names {
    /// The tables of `system_traces` are virtual and empty until the first trace creates them in the schema.
    pub fn new(schema: Arc<Schema>, generation: u64) -> Names {
        Names::with(Definitions::of(&schema), schema, generation)
    }

    /// The names of the next schema.
    pub fn renewed(&self, schema: Arc<Schema>) -> Names {
        Names::with(self.definitions.renewed(&schema), schema, self.generation + 1)
    }

    fn with(mut definitions: Definitions, schema: Arc<Schema>, generation: u64) -> Names {
        VIRTUAL_TABLES.iter().cloned().for_each(|table| definitions.add_missing(table));
        Names { digest: schema.digest(), schema, definitions, generation }
    }
}

fn virtual_table(table: &SystemTable) -> Table {
    let of_role = |role| table.columns.iter().filter(move |column| column.role == role);
    let partition_columns = of_role(ColumnRole::PartitionKey).count();
    let column = |(position, column): (usize, &crate::system::SystemColumn)| Column {
        name: column.name.into(),
        ty: column.ty.clone(),
        location: match column.role {
            ColumnRole::PartitionKey => ColumnLocation::PartitionKey(position),
            ColumnRole::Clustering => ColumnLocation::Clustering(position - partition_columns),
            ColumnRole::Regular => ColumnLocation::Regular(kula_types::ColumnId(position as u64)),
        },
    };
    let columns = table.columns.iter().enumerate().map(column).collect();
    let clustering =
        of_role(ColumnRole::Clustering).map(|column| KeyColumn { ty: column.ty.clone(), order: Order::Ascending });
    Table::new((table.keyspace, table.name), Source::Virtual, columns, clustering.collect(), None)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Computed rows are read by position.
    #[test]
    fn a_virtual_table_has_its_columns_in_the_order_of_its_rows() {
        let names = Names::new(Arc::new(Schema::first()), 1);
        for system in system_tables() {
            let table = &names.definitions.keyspace(system.keyspace).unwrap().tables[system.name];
            let expected: Vec<_> = system.columns.iter().map(|column| column.name).collect();
            assert_eq!(table.columns.iter().map(|column| &*column.name).collect::<Vec<_>>(), expected);
        }
        assert!(names.definitions.keyspace("kv").is_some());
    }
}
