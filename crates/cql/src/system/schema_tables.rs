//! `system_schema` and `system_virtual_schema`: keyspaces, tables, columns and types, as drivers learn them.
//!
//! The tables of users are in the former. The system tables themselves are computed, so they are in the latter, as
//! Cassandra's virtual tables are.

use super::{
    definitions::{ColumnRole, SystemTable, system_tables},
    named::{Named, texts_or},
    row::{RowBuilder, SystemRow},
    view::ClusterView,
};
use crate::{
    define::{is_compact, shown_option, shown_replication},
    definitions::ColumnMask,
};
use bytes::Bytes;
use kula_schema::{CQL_OPTIONS, ColumnKind, CqlOption, Keyspace, Table, View};
use kula_types::Name;
use kula_values::{Native, Order, Type, UserType, from_literal, to_text};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

const SCHEMA: &str = "system_schema";
const VIRTUAL_SCHEMA: &str = "system_virtual_schema";

/// A column as `system_schema.columns` shows it.
struct ShownColumn {
    kind: &'static str,
    /// Position in its part of the key; −1 for a column outside of the key.
    position: i32,
    order: &'static str,
    ty: String,
}

impl ClusterView<'_> {
    pub(super) fn keyspaces(&self, named: &Named) -> Vec<SystemRow> {
        let row = |(name, keyspace): (&str, &Keyspace)| {
            // A keyspace whose replication this node does not know yet is not there yet.
            let settings = self.ring.settings(&keyspace.name)?;
            let row = RowBuilder::new(SCHEMA, "keyspaces")
                .text("keyspace_name", name)
                .boolean("durable_writes", !settings.waives_durability)
                .texts("replication", shown_replication(settings, self.ring).into_iter().flat_map(<[String; 2]>::from));
            Some(row.finish())
        };
        self.named_keyspaces(named).filter_map(row).collect()
    }

    pub(super) fn tables(&self, named: &Named) -> Vec<SystemRow> {
        self.named_tables(named).map(|(keyspace, name, table)| table_row(keyspace, name, table)).collect()
    }

    pub(super) fn columns(&self, named: &Named) -> Vec<SystemRow> {
        let rows = |(keyspace, name, table)| {
            let columns = shown_columns(table).into_iter();
            columns.map(move |(column, shown)| column_row(SCHEMA, keyspace, name, &column, &shown))
        };
        let shapes = Vec::from_iter(
            self.named_views(named).map(|(keyspace, name, table, view)| (keyspace, table.shape_of_view(name, view))),
        );
        let views = shapes.iter().map(|(keyspace, shape)| (*keyspace, shape.name.as_str(), shape));
        let mut all = Vec::from_iter(self.named_tables(named).chain(views));
        all.sort_by_key(|(keyspace, name, _)| (*keyspace, *name));
        all.into_iter().flat_map(rows).collect()
    }

    pub(super) fn column_masks(&self, named: &Named) -> Vec<SystemRow> {
        let shapes = Vec::from_iter(
            self.named_views(named).map(|(keyspace, name, table, view)| (keyspace, table.shape_of_view(name, view))),
        );
        let views = shapes.iter().map(|(keyspace, shape)| (*keyspace, shape.name.as_str(), shape));
        let mut rows = BTreeMap::new();
        for (keyspace, name, table) in self.named_tables(named).chain(views) {
            for ((column, ty), mask) in
                table.masks().filter_map(|(column, mask)| Some((table.name_and_type(column)?, mask)))
            {
                let ColumnMask { function, types, arguments } = ColumnMask::of(mask, ty);
                let text = |(ty, value): (&Type, &Option<Bytes>)| {
                    let is_hexadecimal = matches!(
                        ty.thawed(),
                        Type::Native(Native::Blob) | Type::List(_) | Type::Set(_) | Type::Map(..)
                    );
                    let text =
                        value.as_ref().and_then(|it| to_text(if is_hexadecimal { &Type::BLOB } else { ty }, it).ok());
                    text.unwrap_or_default()
                        .chars()
                        .skip(if is_hexadecimal { "0x".len() } else { 0 })
                        .collect::<String>()
                };
                let row = RowBuilder::new(SCHEMA, "column_masks")
                    .text("keyspace_name", keyspace)
                    .text("table_name", name)
                    .text("column_name", column.as_str())
                    .text("function_keyspace", "system")
                    .text("function_name", function.name())
                    // A boolean has the bytes of these texts.
                    .texts(
                        "function_argument_nulls",
                        arguments.iter().map(|it| if it.is_none() { "\x01" } else { "\0" }),
                    )
                    .texts("function_argument_types", types.iter().map(ToString::to_string))
                    .texts("function_argument_values", types.iter().zip(&arguments).map(text));
                rows.insert((keyspace, name, column.as_str()), row.finish());
            }
        }
        rows.into_values().collect()
    }

    pub(super) fn views(&self, named: &Named) -> Vec<SystemRow> {
        let row = |(keyspace, name, table, view): (&str, &Name, &Table, &View)| {
            let row = RowBuilder::new(SCHEMA, "views")
                .text("keyspace_name", keyspace)
                .text("view_name", name.as_str())
                .uuid("base_table_id", Uuid::from_bytes(table.identity().0))
                .text("base_table_name", table.name.as_str())
                .boolean("include_all_columns", view.definition.selected.is_none())
                .text("where_clause", &table.where_clause(view));
            with_options(row, &table.shape_of_view(name, view))
        };
        self.named_views(named).map(row).collect()
    }

    /// The views with the names of their keyspaces and their own, and with their tables.
    fn named_views<'a>(&'a self, named: &'a Named) -> impl Iterator<Item = (&'a str, &'a Name, &'a Table, &'a View)> {
        let rows = named.rows.as_ref();
        // No view has the name of a table, and the search for views passes over all tables of the keyspace.
        let may_have_views = move |keyspace: &str| {
            let is_table = |name: &str| self.schema.resolve(keyspace, name).is_ok();
            rows.is_none() || !texts_or(rows, std::iter::empty()).into_iter().all(is_table)
        };
        self.named_keyspaces(named).filter(move |(keyspace, _)| may_have_views(keyspace)).flat_map(
            move |(keyspace, _)| {
                let is_named = move |name: &Name| rows.is_none_or(|rows| rows.contains(name.as_str().as_bytes()));
                let views = self.schema.views_of(keyspace).into_iter().filter(move |(name, _)| is_named(name));
                views.map(move |(name, (table, view))| (keyspace, name, &**table, view))
            },
        )
    }

    pub(super) fn dropped_columns(&self, named: &Named) -> Vec<SystemRow> {
        let mut rows = Vec::new();
        for (keyspace, name, table) in self.named_tables(named) {
            rows.extend(table.column_drops().into_iter().map(|(column, dropped)| {
                RowBuilder::new(SCHEMA, "dropped_columns")
                    .text("keyspace_name", keyspace)
                    .text("table_name", name)
                    .text("column_name", column.as_str())
                    .bytes("dropped_time", &(dropped.at.micros() / 1_000).to_be_bytes())
                    .text("kind", if dropped.kind == ColumnKind::Static { "static" } else { "regular" })
                    .text("type", &dropped.ty)
                    .finish()
            }));
        }
        rows
    }

    pub(super) fn indexes(&self, named: &Named) -> Vec<SystemRow> {
        let mut rows = Vec::new();
        for (keyspace, name, table) in self.named_tables(named) {
            rows.extend(table.indexes().map(|(index, definition)| {
                let mut options = definition.shown_options();
                options.insert("target".into(), table.index_target(definition));
                options.extend(definition.class.clone().map(|class| ("class_name".into(), class)));
                RowBuilder::new(SCHEMA, "indexes")
                    .text("keyspace_name", keyspace)
                    .text("table_name", name)
                    .text("index_name", index.as_str())
                    .text("kind", if definition.class.is_some() { "CUSTOM" } else { "COMPOSITES" })
                    .texts("options", options.into_iter().flat_map(<[String; 2]>::from))
                    .finish()
            }));
        }
        rows
    }

    pub(super) fn types(&self, named: &Named) -> Vec<SystemRow> {
        let types = self.named_keyspaces(named).flat_map(|(keyspace, _)| {
            let types = self.schema.types_of(keyspace).map(move |ty| ((keyspace, ty.name.as_str()), ty));
            types.collect::<BTreeMap<_, _>>()
        });
        let row = |((keyspace, name), ty): ((&str, &str), &Arc<UserType>)| {
            RowBuilder::new(SCHEMA, "types")
                .text("keyspace_name", keyspace)
                .text("type_name", name)
                .texts("field_names", ty.fields.iter().map(|field| field.name.as_str()))
                .texts("field_types", ty.fields.iter().map(|field| field.ty.to_string()))
                .finish()
        };
        types.map(row).collect()
    }

    fn named_keyspaces<'a>(&'a self, named: &'a Named) -> impl Iterator<Item = (&'a str, &'a Keyspace)> {
        let names = texts_or(named.partitions.as_ref(), self.schema.keyspaces().map(|(name, _)| name));
        names.into_iter().filter_map(move |name| Some((name, self.schema.keyspace(name)?)))
    }

    /// The tables with the names of their keyspaces and their own.
    fn named_tables<'a>(&'a self, named: &'a Named) -> impl Iterator<Item = (&'a str, &'a str, &'a Table)> {
        self.named_keyspaces(named).flat_map(move |(keyspace, _)| {
            let all = named.rows.is_none().then(|| self.schema.tables_of(keyspace)).into_iter().flatten();
            let names = texts_or(named.rows.as_ref(), std::iter::empty()).into_iter();
            let found = names
                .filter_map(move |name| Some((name, self.schema.table(self.schema.resolve(keyspace, name).ok()?.id)?)));
            all.chain(found).map(move |(name, table)| (keyspace, name, &**table))
        })
    }
}

fn table_row(keyspace: &str, name: &str, table: &Table) -> SystemRow {
    let has_counters = table.columns.iter().any(|column| column.ty.is_counter());
    let (is_compact, clustering) = (is_compact(table), table.clustering.len());
    let flags = [
        ("compound", !is_compact || clustering > 1),
        ("counter", has_counters),
        ("dense", is_compact && clustering > 0),
    ];
    let row = RowBuilder::new(SCHEMA, "tables")
        .text("keyspace_name", keyspace)
        .text("table_name", name)
        .texts("flags", flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)));
    with_options(row, table)
}

/// Ends the row of a table or a view.
fn with_options(row: RowBuilder, table: &Table) -> SystemRow {
    let time_to_live = i32::try_from(crate::definitions::default_ttl_seconds(table)).unwrap_or(i32::MAX);
    let row = row
        .uuid("id", Uuid::from_bytes(table.identity().0))
        .text("comment", table.options.comment())
        .int("default_time_to_live", time_to_live);
    let with_option = |row: RowBuilder, option: &CqlOption| {
        // The schema holds valid literals only.
        let value = shown_option(table, option).and_then(|literal| from_literal(&option.ty(), &literal).ok());
        value.into_iter().fold(row, |row, value| row.bytes(option.name, &value))
    };
    CQL_OPTIONS.iter().fold(row, with_option).finish()
}

/// The columns of a table in the order of their names.
fn shown_columns(table: &Table) -> BTreeMap<String, ShownColumn> {
    let mut shown = BTreeMap::new();
    for (position, column) in (0..).zip(&table.partition_key) {
        let column_shown = ShownColumn { kind: "partition_key", position, order: "none", ty: column.ty.to_string() };
        shown.insert(column.name.as_str().to_owned(), column_shown);
    }
    for (position, column) in (0..).zip(&table.clustering) {
        let order = match column.order {
            Order::Ascending => "asc",
            Order::Descending => "desc",
        };
        let column_shown = ShownColumn { kind: "clustering", position, order, ty: column.ty.to_string() };
        shown.insert(column.name.as_str().to_owned(), column_shown);
    }
    for (name, column) in table.shown_columns() {
        let kind = match column.kind {
            ColumnKind::Regular => "regular",
            ColumnKind::Static => "static",
        };
        let column_shown = ShownColumn { kind, position: -1, order: "none", ty: column.ty.to_string() };
        shown.insert(name.as_str().to_owned(), column_shown);
    }
    if is_compact(table) {
        add_hidden_columns(table, &mut shown);
    }
    shown
}

/// Cassandra gives every compact table a clustering column and one regular column, and drivers count on that. Statements
/// cannot name those that it adds, and the columns of a table without clustering are static beside them.
fn add_hidden_columns(table: &Table, shown: &mut BTreeMap<String, ShownColumn>) {
    let add = |shown: &mut BTreeMap<String, ShownColumn>, stem: &str, first: &str, column| {
        let mut names =
            [first.to_owned()].into_iter().chain((1..=shown.len() + 1).map(|number| format!("{stem}{number}")));
        let name = names.find(|name| !shown.contains_key(name));
        shown.extend(name.map(|name| (name, column)));
    };
    let value = |ty: &str| ShownColumn { kind: "regular", position: -1, order: "none", ty: ty.into() };
    if table.clustering.is_empty() {
        shown.values_mut().filter(|column| column.kind == "regular").for_each(|column| column.kind = "static");
        let has_counters = table.columns.iter().any(|column| column.ty.is_counter());
        add(
            shown,
            "column",
            "column1",
            ShownColumn { kind: "clustering", position: 0, order: "asc", ty: "text".into() },
        );
        add(shown, "value", "value", value(if has_counters { "counter" } else { "blob" }));
    } else if table.shown_columns().is_empty() {
        add(shown, "value", "value", value("empty"));
    }
}

fn column_row(schema: &str, keyspace: &str, table: &str, name: &str, column: &ShownColumn) -> SystemRow {
    RowBuilder::new(schema, "columns")
        .text("keyspace_name", keyspace)
        .text("table_name", table)
        .text("column_name", name)
        .text("clustering_order", column.order)
        .bytes("column_name_bytes", name.as_bytes())
        .text("kind", column.kind)
        .int("position", column.position)
        .text("type", &column.ty)
        .finish()
}

impl ClusterView<'_> {
    pub(super) fn virtual_keyspaces(&self) -> Vec<SystemRow> {
        let names = self.computed_tables().map(|table| table.keyspace).collect::<BTreeSet<_>>();
        let row = |name| RowBuilder::new(VIRTUAL_SCHEMA, "keyspaces").text("keyspace_name", name).finish();
        names.into_iter().map(row).collect()
    }

    pub(super) fn virtual_tables(&self) -> Vec<SystemRow> {
        let row = |table: &SystemTable| {
            let row = RowBuilder::new(VIRTUAL_SCHEMA, "tables").text("keyspace_name", table.keyspace);
            row.text("table_name", table.name).text("comment", "").finish()
        };
        self.computed_tables().map(row).collect()
    }

    pub(super) fn virtual_columns(&self) -> Vec<SystemRow> {
        self.computed_tables().flat_map(virtual_columns_of).collect()
    }

    /// The system tables of the keyspaces that `system_schema` does not list. Drivers put both lists into one map, and
    /// fail on a name that is in both, as `system_traces` would be once the first trace has stored it.
    fn computed_tables(&self) -> impl Iterator<Item = &'static SystemTable> {
        system_tables().iter().filter(|table| self.schema.keyspace(table.keyspace).is_none())
    }
}

/// The rows of one table's columns, in the order of their names.
fn virtual_columns_of(table: &SystemTable) -> Vec<SystemRow> {
    let mut rows = BTreeMap::new();
    for column in &table.columns {
        let (kind, order) = match column.role {
            ColumnRole::PartitionKey => ("partition_key", "none"),
            ColumnRole::Clustering => ("clustering", "asc"),
            ColumnRole::Regular => ("regular", "none"),
        };
        let position = match column.role {
            ColumnRole::Regular => -1,
            role => {
                let of_role = table.columns.iter().filter(|other| other.role == role);
                (0..).zip(of_role).find(|(_, other)| other.name == column.name).map_or(-1, |(position, _)| position)
            }
        };
        let shown = ShownColumn { kind, position, order, ty: column.ty.to_string() };
        rows.insert(column.name, column_row(VIRTUAL_SCHEMA, table.keyspace, table.name, column.name, &shown));
    }
    rows.into_values().collect()
}

#[cfg(test)]
mod tests {
    use crate::system::{
        Named,
        fixture::{Cluster, cluster, node, shown},
        system_table, system_tables,
    };
    use kula_lattice::Join;
    use kula_placement::{KeyspaceSettings, Ring, RingFacts};
    use kula_schema::{NewColumn, NewColumns, Schema, TableDefinition, TableKind, TableOptions};
    use kula_types::Timestamp;
    use kula_values::{Field, Native, Order, Type};

    /// A keyspace with a type and a table that has columns of every kind.
    fn shop() -> Cluster {
        let mut cluster = cluster(vec![node(1, 1)], 4);
        let (name, now) = ("shop".parse().unwrap(), Timestamp::from_micros(1).unwrap());
        let keyspaces = [("shop".parse().unwrap(), KeyspaceSettings::default())].into();
        cluster.ring = Ring::new(RingFacts { keyspaces, ..cluster.ring.facts().clone() }).unwrap();
        cluster.schema = cluster.schema.create_keyspace(&name, now).unwrap().0;
        let fields = vec![Field::new("Street".parse().unwrap(), Type::TEXT)];
        let (change, address) = cluster.schema.create_type(&name, &"address".parse().unwrap(), fields, now).unwrap();
        cluster.schema.join(change);
        let column = |name: &str, ty| NewColumn { name: name.parse().unwrap(), ty };
        let columns = NewColumns {
            partition_key: vec![column("customer", Type::TEXT)],
            clustering: vec![(column("at", Native::Timestamp.into()), Order::Descending)],
            statics: vec![column("home", Type::User(address).freeze())],
            regular: vec![column("tags", Type::set(Type::TEXT).unwrap())],
        };
        let mut options = TableOptions::default();
        options.set_cql("gc_grace_seconds", "60").unwrap();
        let definition =
            TableDefinition { name: "orders".parse().unwrap(), kind: TableKind::Lww, columns: Some(columns), options };
        let (change, _) = cluster.schema.create_table(&name, &definition, now).unwrap();
        cluster.schema.join(change);
        cluster
    }

    #[test]
    fn drivers_learn_keyspaces_tables_columns_and_types() {
        let cluster = shop();
        let rows_of = |name| {
            let table = system_table("system_schema", name).unwrap();
            let rows = cluster.view().rows(table, &Named::default()).unwrap();
            format!("{name}:\n{}", rows.iter().map(|row| shown(table, row)).collect::<Vec<_>>().join("\n"))
        };
        insta::assert_snapshot!(["keyspaces", "tables", "columns", "types"].map(rows_of).join("\n"));
    }

    #[test]
    fn only_the_rows_of_the_named_keyspaces_and_tables_are_computed() {
        let cluster = shop();
        let values = |names: &[&'static str]| Some(names.iter().map(|name| bytes::Bytes::from(*name)).collect());
        for name in ["tables", "columns"] {
            let table = system_table("system_schema", name).unwrap();
            let rows = |partitions, rows| cluster.view().rows(table, &super::Named { partitions, rows }).unwrap();
            let all = cluster.view().rows(table, &Named::default()).unwrap();
            assert!(!all.is_empty());
            assert_eq!(rows(values(&["shop"]), None), all);
            assert_eq!(rows(values(&["shop", "other", "shop"]), values(&["orders", "other", "orders"])), all);
            assert_eq!(rows(values(&["other"]), None), []);
            assert_eq!(rows(values(&["shop"]), values(&["other"])), []);
        }
    }

    #[test]
    fn the_system_tables_describe_themselves() {
        let cluster = cluster(vec![node(1, 1)], 4);
        let count = |name| {
            cluster.view().rows(system_table("system_virtual_schema", name).unwrap(), &Named::default()).unwrap().len()
        };
        let columns = system_tables().iter().map(|table| table.columns.len()).sum();
        assert_eq!([count("keyspaces"), count("tables"), count("columns")], [6, system_tables().len(), columns]);
        assert_eq!(cluster.schema, Schema::default(), "nothing of them is stored");
    }

    #[test]
    fn a_system_keyspace_that_is_stored_is_listed_once() {
        for stored in std::collections::BTreeSet::from_iter(system_tables().iter().map(|table| table.keyspace)) {
            let mut cluster = cluster(vec![node(1, 1)], 4);
            let keyspaces = [(stored.parse().unwrap(), KeyspaceSettings::default())].into();
            cluster.ring = Ring::new(RingFacts { keyspaces, ..cluster.ring.facts().clone() }).unwrap();
            let now = Timestamp::from_micros(1).unwrap();
            cluster.schema = cluster.schema.create_keyspace(&stored.parse().unwrap(), now).unwrap().0;
            let rows_of_it = |schema, name| {
                let rows = cluster.view().rows(system_table(schema, name).unwrap(), &Named::default()).unwrap();
                rows.iter().filter(|row| row.0[0].as_deref() == Some(stored.as_bytes())).count()
            };
            assert_eq!(rows_of_it("system_schema", "keyspaces"), 1, "{stored}");
            let computed = ["keyspaces", "tables", "columns"].map(|name| rows_of_it("system_virtual_schema", name));
            assert_eq!(computed, [0; 3], "{stored}");
        }
    }
}
