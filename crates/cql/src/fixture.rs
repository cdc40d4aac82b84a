//! Tables for tests, from the text of `CREATE TABLE`.

use crate::{
    definitions::Definitions,
    modify::{Plan, prepare, prepare_batch},
    moment::Moment,
    refusal::Refusal,
    scope::Scope,
    syntax::{self, ColumnDefinition, CreateTable, FieldDefinition, Name, Offset, OptionValue, Statement, parse},
};
use bytes::Bytes;
use kula_coordinator::{CellChange, RowAction, RowChange};
use kula_lattice::{Cell, Join, Partition, RangeFloors, Row, Slice, SortedMap};
use kula_placement::Partitioner;
use kula_schema::{
    IndexDefinition, IndexPart, NewColumn, NewColumns, Schema, TableDefinition, TableKind, TableOptions,
};
use kula_types::{Key, Timestamp};
use kula_values::{Field, Order};
use std::sync::LazyLock;

/// 2026-12-24T12:00:00Z in microseconds.
pub(crate) const NOW: i64 = 1_798_113_600_000_000;

pub(crate) const SHOP: &[&str] = &[
    "CREATE TYPE address (street text, zip int, phones frozen<set<text>>)",
    "CREATE TABLE orders (customer text, at timestamp, item int, note text, owner text static, tags set<text>,
        PRIMARY KEY (customer, at, item)) WITH CLUSTERING ORDER BY (at DESC, item ASC)",
    "CREATE TABLE people (id int PRIMARY KEY, name text, home address, work frozen<address>, scores map<text, int>,
        visits list<timestamp>, place tuple<int, text>, weights vector<float, 2>, photo blob, born date, seen timeuuid,
        total decimal)",
    "CREATE TABLE events (tenant int, day date, id uuid, kind text, body blob, PRIMARY KEY ((tenant, day), id))
        WITH default_time_to_live = 3600",
    "CREATE TABLE hits (page text PRIMARY KEY, count counter)",
];

/// The keyspace `shop` with the tables of `SHOP`, a simple table `blobs`, and a bucket `bucket`.
pub(crate) fn shop() -> Scope<'static> {
    static DEFINITIONS: LazyLock<Definitions> = LazyLock::new(|| Definitions::of(&schema(SHOP)));
    scope(&DEFINITIONS)
}

pub(crate) fn scope(definitions: &Definitions) -> Scope<'_> {
    Scope { definitions, keyspace: Some("shop") }
}

pub(crate) fn moment() -> Moment {
    Moment::new(Timestamp::from_micros(NOW).unwrap(), 0, Partitioner::Murmur3)
}

/// The keyspace `shop` with these types and tables, a simple table `blobs`, and a bucket `bucket`.
pub(crate) fn schema(statements: &[&str]) -> Schema {
    let (shop, created) = ("shop".parse().unwrap(), Timestamp::from_micros(NOW).unwrap());
    let (mut schema, _) = Schema::default().create_keyspace(&shop, created).unwrap();
    for text in statements {
        let statement = parse(text).unwrap().statement;
        let definitions = Definitions::of(&schema);
        let column = |name: &Name, ty: &syntax::Type| NewColumn {
            name: name.text.parse().unwrap(),
            ty: scope(&definitions).ty(ty, Offset(0)).unwrap(),
        };
        let delta = match &statement {
            Statement::CreateType(create) => {
                let field = |field: &FieldDefinition| {
                    let NewColumn { name, ty } = column(&field.name, &field.ty);
                    Field::new(name, ty)
                };
                let name = create.name.name.text.parse().unwrap();
                schema.create_type(&shop, &name, create.fields.iter().map(field).collect(), created).unwrap().0
            }
            Statement::CreateTable(create) => {
                let definition = definition(create, &|definition| column(&definition.name, &definition.ty));
                schema.create_table(&shop, &definition, created).unwrap().0
            }
            Statement::AlterTable(syntax::AlterTable {
                name,
                change: syntax::TableChange::Drop { columns, .. },
                ..
            }) => {
                let names = columns.iter().map(|column| column.text.parse().unwrap()).collect();
                let change = kula_schema::TableChange::DropColumns(names);
                schema.alter_table(&shop, &name.name.text.parse().unwrap(), &change, created).unwrap().0
            }
            Statement::CreateIndex(create) => {
                let (name, target) = (create.table.name.text.parse().unwrap(), &create.targets[0]);
                let table = schema.resolve("shop", &create.table.name.text).unwrap();
                let (column, _) = table.column_to_index(&target.column.text.parse().unwrap()).unwrap();
                let part = match target.part {
                    Some(syntax::IndexPart::Keys) => IndexPart::Keys,
                    Some(syntax::IndexPart::Values) => IndexPart::Values,
                    Some(syntax::IndexPart::Entries) => IndexPart::Entries,
                    Some(syntax::IndexPart::Full) => IndexPart::Full,
                    None => IndexPart::Whole,
                };
                let entries = create.options.iter().flat_map(|option| match &option.value {
                    OptionValue::Map(entries, _) => entries,
                    OptionValue::Constant(..) => panic!("{option}"),
                });
                let options = entries.map(|entry| (entry.key.text.to_string(), entry.value.text.to_string())).collect();
                let definition =
                    IndexDefinition { column, part, class: create.class.as_deref().map(Into::into), options };
                let change = kula_schema::TableChange::CreateIndex(
                    create.name.as_ref().unwrap().text.parse().unwrap(),
                    definition,
                );
                schema.alter_table(&shop, &name, &change, created).unwrap().0
            }
            Statement::CreateView(create) => {
                let table = schema.resolve("shop", &create.table.name.text).unwrap();
                let definition = crate::define::views::define(&schema, &table, text, Partitioner::Murmur3).unwrap();
                let name = create.view.name.name.text.parse().unwrap();
                schema.create_view(&table, &name, definition, &TableOptions::default()).unwrap()
            }
            other => panic!("{other}"),
        };
        schema.join(delta);
    }
    for (name, kind) in [("blobs", TableKind::Lww), ("bucket", TableKind::Causal)] {
        let definition = TableDefinition::simple(name.parse().unwrap(), kind, TableOptions::default());
        schema.join(schema.create_table(&shop, &definition, created).unwrap().0);
    }
    schema
}

fn definition(create: &CreateTable, column: &dyn Fn(&ColumnDefinition) -> NewColumn) -> TableDefinition {
    let in_key = |name: &Name| column(create.columns.iter().find(|column| column.name == *name).unwrap());
    let order = |name: &Name| {
        let is_descending = create.clustering_order.iter().any(|order| order.descending && order.column == *name);
        if is_descending { Order::Descending } else { Order::Ascending }
    };
    let is_key = |name: &Name| create.partition_key.contains(name) || create.clustering.contains(name);
    let others = |is_static| {
        let others = create.columns.iter().filter(move |column| column.is_static == is_static && !is_key(&column.name));
        others.map(column).collect()
    };
    let mut options = TableOptions::default();
    for option in &create.options {
        let OptionValue::Constant(value, _) = &option.value else { panic!("{option}") };
        options.set_cql(&option.name.text, &value.text).unwrap();
    }
    let columns = NewColumns {
        partition_key: create.partition_key.iter().map(in_key).collect(),
        clustering: create.clustering.iter().map(|name| (in_key(name), order(name))).collect(),
        statics: others(true),
        regular: others(false),
    };
    TableDefinition {
        name: create.name.name.text.parse().unwrap(),
        kind: TableKind::Lww,
        columns: Some(columns),
        options,
    }
}

/// The plan of a statement that writes to the tables of `shop`.
pub(crate) fn planned(text: &str) -> Result<Plan, Refusal> {
    match &parse(text).unwrap_or_else(|error| panic!("{text}: {error}")).statement {
        Statement::Modification(modification) => prepare(modification, shop()),
        Statement::Batch(batch) => prepare_batch(batch, shop()),
        other => panic!("{other}"),
    }
}

/// The delta that a change adds to the state of its partition (`docs/mechanism/cell.md`, "Mutations"). `own` is the key
/// of the write.
pub(crate) fn delta(change: RowChange, own: Key) -> Partition {
    let delete = Key::delete_at(own.ts());
    let floor = |floor| Row { floor: Some(floor), ..Row::default() };
    let row = |cells: Vec<CellChange>| {
        let mut row = Row::default();
        for change in cells {
            row.join(match change {
                CellChange::Put { id, value } => Row::of_cell(id, Cell::put(own, None, value)),
                CellChange::Delete { id } => Row::of_cell(id, Cell::delete(own.ts())),
                CellChange::DeleteElements { column } => {
                    Row { collections: SortedMap::one(column, delete), ..Row::default() }
                }
                CellChange::ReplaceElements { column } => {
                    let before = Key::before(own.ts(), own.dot().unwrap());
                    Row { collections: SortedMap::one(column, before), ..Row::default() }
                }
            });
        }
        row
    };
    match change.action {
        RowAction::Insert { clustering, cells } => {
            let marker = Cell::put(own, None, Bytes::new()).lww;
            Partition::of_row(clustering, Row { marker, ..row(cells) })
        }
        RowAction::Update { clustering, cells } => Partition::of_row(clustering, row(cells)),
        RowAction::UpdateStatics { cells } => Partition { statics: Some(Box::new(row(cells))), ..Partition::default() },
        RowAction::DeleteRow { clustering } => Partition::of_row(clustering, floor(delete)),
        RowAction::DeleteRange { range: Slice { from, to } } => {
            Partition { ranges: RangeFloors::one(from, to, delete), ..Partition::default() }
        }
        RowAction::DeletePartition => Partition { floor: Some(delete), ..Partition::default() },
    }
}
