//! `testdata/writes.txt`: statements and the changes that they make. And stories: what a reader sees after them.

use super::{ListOf, Lists, PartitionWrite};
use crate::{
    cells::{self, Element},
    definitions::{ColumnLocation, Definitions, Table},
    fixture::{self, delta, planned},
    markers::Datum,
    protocol::{BoundValue, Values},
    refusal::Refusal,
    syntax::{Statement, parse},
    term::Context,
};
use bytes::Bytes;
use kula_coordinator::{CellChange, RowAction, RowChange};
use kula_lattice::{CellId, Join, Partition, RowView};
use kula_types::{Actor, ClusteringKey, ColumnId, Dot, Key, Timestamp};
use kula_values::{
    Type,
    key::{clustering_values, element_value, partition_key_values},
    to_literal,
};
use proptest::{collection::vec, prelude::*, sample::select};
use std::{fmt::Write, ops::Bound};

/// Without markers.
fn writes(text: &str, lists: &Lists) -> Result<Vec<PartitionWrite>, Refusal> {
    planned(text)?.writes(Context { bound: &[], inputs: &[], moment: &fixture::moment() }, lists)
}

fn table_of(write: &PartitionWrite) -> &'static Table {
    let shop = fixture::shop().definitions.keyspace("shop").unwrap();
    let is_source = |table: &&std::sync::Arc<Table>| matches!(&table.source, crate::definitions::Source::Rows(stored) if stored.id == write.table.id);
    shop.tables.values().find(is_source).unwrap()
}

/// Values side by side, as literals.
fn literals<'a, V: AsRef<[u8]>>(types: impl IntoIterator<Item = &'a Type>, values: &[V]) -> String {
    let literals = types.into_iter().zip(values).map(|(ty, value)| to_literal(ty, value.as_ref()).unwrap());
    literals.collect::<Vec<_>>().join(", ")
}

fn key_literals(write: &PartitionWrite) -> String {
    let columns = table_of(write).partition_key();
    literals(columns.iter().map(|column| &column.ty), &partition_key_values(columns.len(), &write.key).unwrap())
}

fn row_literals(table: &Table, key: &ClusteringKey) -> String {
    let values = clustering_values(&table.clustering, key).unwrap();
    literals(table.clustering.iter().map(|column| &column.ty), &values)
}

fn column_of(table: &Table, id: ColumnId) -> &crate::definitions::Column {
    let has_id = |location| matches!(location, ColumnLocation::Static(of) | ColumnLocation::Regular(of) if of == id);
    table.columns.iter().find(|column| has_id(column.location)).unwrap()
}

/// The element that a cell holds, as `tags['a']`.
fn cell_name(table: &Table, id: &CellId) -> String {
    let column = column_of(table, id.column);
    let key = |ty: &Type| to_literal(ty, &element_value(ty, &id.path).unwrap()).unwrap();
    match &column.ty {
        _ if id.path.is_empty() => column.name.to_string(),
        Type::Set(ty) | Type::Map(ty, _) => format!("{}[{}]", column.name, key(ty)),
        Type::User(user) => format!("{}.{}", column.name, user.fields[usize::from(id.path[1])].name),
        _ => format!("{}[new]", column.name),
    }
}

fn cell_text(table: &Table, change: &CellChange) -> String {
    match change {
        CellChange::Put { id, value } => {
            let ty = match &column_of(table, id.column).ty {
                ty if id.path.is_empty() => ty,
                Type::Map(_, ty) | Type::List(ty) => ty,
                Type::User(user) => &user.fields[usize::from(id.path[1])].ty,
                _ => return cell_name(table, id),
            };
            format!("{} = {}", cell_name(table, id), to_literal(ty, value).unwrap())
        }
        CellChange::Delete { id } => format!("delete {}", cell_name(table, id)),
        CellChange::DeleteElements { column } => format!("delete {}", column_of(table, *column).name),
        CellChange::ReplaceElements { column } => format!("replace {}", column_of(table, *column).name),
    }
}

fn change_text(table: &Table, change: &RowChange) -> String {
    let cells =
        |cells: &[CellChange]| cells.iter().map(|change| format!("; {}", cell_text(table, change))).collect::<String>();
    let mut text = match &change.action {
        RowAction::Insert { clustering, cells: changes } => {
            format!("insert ({}){}", row_literals(table, clustering), cells(changes))
        }
        RowAction::Update { clustering, cells: changes } => {
            format!("update ({}){}", row_literals(table, clustering), cells(changes))
        }
        RowAction::UpdateStatics { cells: changes } => format!("statics{}", cells(changes)),
        RowAction::DeleteRow { clustering } => format!("delete ({})", row_literals(table, clustering)),
        RowAction::DeleteRange { range } => format!("delete from {} to {}", edge(&range.from), edge(&range.to)),
        RowAction::DeletePartition => "delete the partition".into(),
    };
    if let Some(timestamp) = change.timestamp {
        write!(text, " @{timestamp:?}").unwrap();
    }
    if let Some(ttl) = change.ttl {
        write!(text, " for {ttl:?}").unwrap();
    }
    text
}

fn edge(bound: &Bound<ClusteringKey>) -> String {
    match bound {
        Bound::Included(key) => format!("{:?}", key.as_bytes()),
        Bound::Excluded(key) => format!("before {:?}", key.as_bytes()),
        Bound::Unbounded => "the end".into(),
    }
}

#[test]
fn statements_make_the_changes_that_a_person_has_read() {
    let mut output = String::new();
    for line in include_str!("../../testdata/writes.txt").lines() {
        writeln!(output, "{line}").unwrap();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if let Err(error) = parse(line) {
            writeln!(output, "    {error}").unwrap();
            continue;
        }
        match writes(line, &Lists::default()) {
            Err(refusal) => writeln!(output, "    {}", refusal.message(line)).unwrap(),
            Ok(writes) => {
                for write in writes {
                    let table = table_of(&write);
                    writeln!(output, "    {} {}", table.name, key_literals(&write)).unwrap();
                    for change in &write.changes {
                        writeln!(output, "        {}", change_text(table, change)).unwrap();
                    }
                }
            }
        }
    }
    insta::assert_snapshot!("writes", output);
}

/// A partition to which statements are applied, each with a later date than the one before.
#[derive(Default)]
struct Store {
    partition: Partition,
    statements: u32,
}

impl Store {
    fn run(&mut self, text: &str) -> &mut Store {
        self.statements += 1;
        let now = Timestamp::from_micros(fixture::NOW + i64::from(self.statements) * 1_000).unwrap();
        let moment = crate::moment::Moment::new(now, self.statements.into(), kula_placement::Partitioner::Murmur3);
        let plan = planned(text).unwrap();
        let context = Context { bound: &[], inputs: &[], moment: &moment };
        let lists = plan.lists(context).unwrap().into_iter().map(|list| (list.clone(), self.list(&list))).collect();
        for write in plan.writes(context, &lists).unwrap() {
            let own = Key::of(now, Dot::new(Actor(1), 0, self.statements.into()).unwrap());
            write.changes.into_iter().for_each(|change| self.partition.join(delta(change, own)));
        }
        self
    }

    fn list(&self, list: &ListOf) -> Vec<Element> {
        let view = self.partition.view(Timestamp::from_micros(fixture::NOW).unwrap(), None);
        let row = match &list.row {
            None => Some(view.statics),
            Some(key) => view.rows.into_iter().find(|(at, _)| at == key).map(|(_, row)| row),
        };
        let cells = row.into_iter().flat_map(|row| row.cells);
        let element = |(id, cell): (CellId, kula_lattice::CellView)| {
            let value = cell.lww?.body.bytes()?.clone();
            (id.column == list.column).then_some(Element { path: id.path, value })
        };
        cells.filter_map(element).collect()
    }

    /// The rows that exist, as a `SELECT *` shows them.
    fn rows(&self, table: &str) -> Vec<String> {
        let table = &fixture::shop().definitions.keyspace("shop").unwrap().tables[table];
        let view = self.partition.view(Timestamp::from_micros(fixture::NOW).unwrap(), None);
        let row = |(key, row): &(ClusteringKey, RowView)| {
            format!("{}:{}{}", row_literals(table, key), columns(table, &view.statics), columns(table, row))
        };
        view.rows.iter().map(row).collect()
    }
}

/// The columns of a row that have a value.
fn columns(table: &Table, row: &RowView) -> String {
    let mut text = String::new();
    for column in &table.columns {
        let (ColumnLocation::Static(id) | ColumnLocation::Regular(id)) = column.location else { continue };
        let cells: Vec<(Bytes, Bytes)> = row
            .cells
            .iter()
            .filter(|(cell, _)| cell.column == id)
            .filter_map(|(cell, view)| Some((cell.path.clone(), view.lww.as_ref()?.body.bytes()?.clone())))
            .collect();
        let value = match column.ty.is_multi_cell() {
            true => cells::value(&column.ty, cells.iter().map(|(path, value)| (path, value))).unwrap(),
            false => cells.first().map(|(_, value)| value.to_vec()),
        };
        if let Some(value) = value {
            write!(text, " {}={}", column.name, to_literal(&column.ty, &value).unwrap()).unwrap();
        }
    }
    text
}

#[test]
fn an_inserted_row_outlives_its_columns_and_an_updated_one_does_not() {
    let mut store = Store::default();
    store.run("INSERT INTO orders (customer, at, item, note) VALUES ('ada', 1000, 1, 'x')");
    store.run("UPDATE orders SET note = 'y' WHERE customer = 'ada' AND at = 1000 AND item = 2");
    store.run("UPDATE orders SET owner = 'bob' WHERE customer = 'ada'");
    let at = "'1970-01-01T00:00:01.000Z'";
    assert_eq!(
        store.rows("orders"),
        [format!("{at}, 1: owner='bob' note='x'"), format!("{at}, 2: owner='bob' note='y'")]
    );
    store.run("DELETE note FROM orders WHERE customer = 'ada' AND at = 1000 AND item IN (1, 2)");
    assert_eq!(store.rows("orders"), [format!("{at}, 1: owner='bob'")]);
}

#[test]
fn collections_are_changed_by_element_and_replaced_whole() {
    let mut store = Store::default();
    store.run("INSERT INTO people (id, scores) VALUES (1, {'a': 1, 'b': 2})");
    store.run("UPDATE people SET scores['c'] = 3, scores['a'] = null, home.zip = 8000 WHERE id = 1");
    assert_eq!(store.rows("people"), [": home={street: null, zip: 8000, phones: null} scores={'b': 2, 'c': 3}"]);
    store.run("UPDATE people SET scores = {'d': 4}, home = {street: 'Main'} WHERE id = 1");
    assert_eq!(store.rows("people"), [": home={street: 'Main', zip: null, phones: null} scores={'d': 4}"]);
    store.run("UPDATE people SET scores = scores - {'d'}, home = null WHERE id = 1");
    assert_eq!(store.rows("people"), [":"]);
}

#[test]
fn lists_keep_the_order_in_which_they_were_written() {
    let mut store = Store::default();
    let visits = |store: &Store| {
        let row = store.rows("people").pop().unwrap();
        row.chars().filter(|c| c.is_ascii_digit() || *c == ',').collect::<String>().replace("1970010100000", "")
    };
    store.run("INSERT INTO people (id, visits) VALUES (1, [3, 4])");
    store.run("UPDATE people SET visits = visits + [5, 6] WHERE id = 1");
    store.run("UPDATE people SET visits = [1, 2] + visits WHERE id = 1");
    store.run("UPDATE people SET visits = [0] + visits WHERE id = 1");
    assert_eq!(visits(&store), "0000,0001,0002,0003,0004,0005,0006");
    store.run("UPDATE people SET visits[1] = 9 WHERE id = 1");
    store.run("DELETE visits[0] FROM people WHERE id = 1");
    store.run("UPDATE people SET visits = visits - [3, 5, 7] WHERE id = 1");
    assert_eq!(visits(&store), "0009,0002,0004,0006");
}

#[test]
fn a_key_that_is_named_twice_is_changed_once() {
    let mut store = Store::default();
    store.run("UPDATE people SET visits = visits + [1] WHERE id IN (1, 1)");
    assert_eq!(store.rows("people"), [": visits=['1970-01-01T00:00:00.001Z']"]);
}

#[test]
fn a_statement_that_names_no_row_leaves_static_columns_alone() {
    let update = "UPDATE orders SET owner = 'bob', note = 'x' WHERE customer = 'ada' AND at = 1 AND item IN ()";
    assert!(writes(update, &Lists::default()).unwrap().is_empty());
}

#[test]
fn a_collection_that_is_set_to_null_keeps_the_elements_of_its_own_date_and_a_deleted_one_does_not() {
    let after = |removal: &str| {
        let batch = format!("BEGIN BATCH UPDATE people SET scores['a'] = 1 WHERE id = 1; {removal} APPLY BATCH");
        Store::default().run("INSERT INTO people (id, scores) VALUES (1, {'old': 0})").run(&batch).rows("people")
    };
    assert_eq!(after("UPDATE people SET scores = null WHERE id = 1"), [": scores={'a': 1}"]);
    assert_eq!(after("DELETE scores FROM people WHERE id = 1"), [":"]);
}

#[test]
fn a_user_type_is_read_with_all_its_fields() {
    let home = &fixture::shop().definitions.keyspace("shop").unwrap().tables["people"].column("home").unwrap().ty;
    let value = cells::value(home, [(&cells::field_path(0), &Bytes::from("a"))]).unwrap().unwrap();
    assert_eq!(value, b"\0\0\0\x01a\xff\xff\xff\xff\xff\xff\xff\xff");
}

#[test]
fn deletes_reach_as_far_as_they_say() {
    let rows = |delete: &str| {
        let mut store = Store::default();
        for (at, item) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
            store.run(&format!("INSERT INTO orders (customer, at, item) VALUES ('ada', {at}, {item})"));
        }
        store.run("UPDATE orders SET owner = 'bob' WHERE customer = 'ada'").run(delete);
        let short =
            |row: &String| row.replace("'1970-01-01T00:00:00.00", "").replace("Z'", "").replace(" owner='bob'", "*");
        store.rows("orders").iter().map(short).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(rows("DELETE FROM orders WHERE customer = 'ada' AND at = 1 AND item = 1"), "2, 1:* 2, 2:* 1, 2:*");
    assert_eq!(rows("DELETE FROM orders WHERE customer = 'ada' AND at = 1"), "2, 1:* 2, 2:*");
    assert_eq!(rows("DELETE FROM orders WHERE customer = 'ada' AND at > 1"), "1, 1:* 1, 2:*");
    assert_eq!(rows("DELETE FROM orders WHERE customer = 'ada' AND at = 2 AND item >= 2"), "2, 1:* 1, 1:* 1, 2:*");
    assert_eq!(rows("DELETE FROM orders WHERE customer = 'ada'"), "");
    assert_eq!(rows("DELETE owner FROM orders WHERE customer = 'ada'"), "2, 1: 2, 2: 1, 1: 1, 2:");
}

fn bound(text: &str, values: &[BoundValue]) -> Result<Vec<String>, Refusal> {
    let plan = planned(text)?;
    let values: Vec<Datum> = plan.markers.bind(&Values::of(values.iter().copied()))?;
    let writes = plan.writes(Context { bound: &values, inputs: &[], moment: &fixture::moment() }, &Lists::default())?;
    Ok(writes
        .iter()
        .flat_map(|write| write.changes.iter().map(|change| change_text(table_of(write), change)))
        .collect())
}

#[test]
fn an_unset_value_changes_nothing_and_null_deletes() {
    use BoundValue::{Bytes, Null, Unset};
    let insert = "INSERT INTO people (id, name, photo) VALUES (?, ?, ?) USING TTL ?";
    let one = 1i32.to_be_bytes();
    assert_eq!(
        bound(insert, &[Bytes(&one), Bytes(b"x"), Null, Unset]).unwrap(),
        ["insert (); name = 'x'; delete photo"]
    );
    assert_eq!(bound(insert, &[Bytes(&one), Unset, Unset, Bytes(&one)]).unwrap(), ["insert () for 1s"]);
    let update = "UPDATE people SET name = ?, scores = scores + ? WHERE id = ?";
    assert_eq!(bound(update, &[Unset, Null, Bytes(&one)]).unwrap(), [] as [&str; 0]);
    let refused = |text, values: &[BoundValue]| bound(text, values).unwrap_err().to_string();
    assert_eq!(refused(update, &[Unset, Unset, Null]), "id is a part of the key and cannot be null");
    assert_eq!(refused(update, &[Unset, Unset, Unset]), "id is a part of the key and cannot be unset");
}

#[test]
fn drivers_learn_which_markers_make_the_partition_key() {
    let markers = |text| planned(text).unwrap().markers.partition_key;
    assert_eq!(markers("INSERT INTO events (id, day, kind, tenant) VALUES (?, ?, ?, ?)"), [3, 1]);
    assert_eq!(markers("DELETE FROM events WHERE id = ? AND day = ? AND tenant = ?"), [2, 1]);
    assert_eq!(markers("DELETE FROM events WHERE day = ? AND tenant = 5"), [] as [u16; 0]);
    assert_eq!(markers("DELETE FROM people WHERE id IN (?, ?)"), [] as [u16; 0]);
}

#[test]
fn the_marker_of_a_quoted_column_has_its_name_without_quotes() {
    let schema =
        fixture::schema(&[r#"CREATE TABLE t ("Id" int, "from" int, "Note" text, PRIMARY KEY ("Id", "from"))"#]);
    let definitions = Definitions::of(&schema);
    let parsed = parse(r#"UPDATE t SET "Note" = ? WHERE "Id" = ? AND "from" IN ?"#).unwrap();
    let Statement::Modification(update) = &parsed.statement else { panic!("{parsed:?}") };
    let markers = super::prepare(update, fixture::scope(&definitions)).unwrap().markers;
    assert_eq!(markers.iter().map(|marker| &*marker.name).collect::<Vec<_>>(), ["Note", "Id", "in(from)"]);
}

#[test]
fn a_list_of_keys_may_come_as_one_value_and_products_are_bounded() {
    let list = |count: i32| {
        let elements = (0..count).map(|number| Some(number.to_be_bytes()));
        kula_values::assemble(&Type::parse_plain("list<int>").unwrap(), elements).unwrap()
    };
    let delete = "DELETE FROM people WHERE id IN ?";
    assert_eq!(bound(delete, &[BoundValue::Bytes(&list(3))]).unwrap().len(), 3);
    let update = "UPDATE orders SET note = 'x' WHERE customer IN ('ada', 'bob') AND at = 1 AND item IN ?";
    assert_eq!(bound(update, &[BoundValue::Bytes(&list(5_000))]).unwrap().len(), 10_000);
    for (text, count) in [(update, 5_001), (delete, 10_001)] {
        let refusal = bound(text, &[BoundValue::Bytes(&list(count))]).unwrap_err();
        assert_eq!(refusal.code().code, "K1205", "{refusal}");
    }
}

#[test]
fn a_removal_from_a_list_makes_one_tombstone_for_each_element_however_often_its_value_is_named() {
    let zeros = format!("[{}]", ["0"; 2_000].join(","));
    let update = |change: &str| format!("UPDATE people SET name = 'ada', visits = {change} WHERE id = 1");
    let kept = Store::default().run(&update("[1]")).rows("people");
    let both = format!("visits + {zeros}, visits = [1] + visits");
    assert_eq!(Store::default().run(&update(&both)).run(&update(&format!("visits - {zeros}"))).rows("people"), kept);
    let removals = |count| planned(&update(&vec!["visits - [0]"; count].join(", visits = ")));
    assert!(
        removals(crate::limits::LIST_CHANGES_MAX).is_ok() && removals(crate::limits::LIST_CHANGES_MAX + 1).is_err()
    );
}

#[test]
fn a_batch_has_each_partition_once_in_the_order_of_its_first_statement() {
    let ids = (0..12).flat_map(|id| [id, id]).chain((0..12).rev());
    let updates: Vec<_> = ids.map(|id| format!("UPDATE people SET name = 'a' WHERE id = {id};")).collect();
    let found = writes(&format!("BEGIN BATCH {} APPLY BATCH", updates.concat()), &Lists::default()).unwrap();
    let found = found.iter().map(|write| (*write.key.as_bytes().last().unwrap(), write.changes.len()));
    assert_eq!(found.collect::<Vec<_>>(), (0..12).map(|id| (id, 3)).collect::<Vec<_>>());
}

#[test]
fn the_keys_of_a_batch_count_towards_its_size() {
    let text = format!("DELETE FROM orders WHERE customer = '{}'", "x".repeat(60_000));
    let delete = writes(&text, &Lists::default()).unwrap();
    let mut batch = super::Writes::default();
    assert!((0..1_000).try_for_each(|_| batch.add(delete.clone())).is_err());
}

#[test]
fn one_value_in_many_columns_makes_no_write_without_bound() {
    let long = vec![b'a'; 6 << 20];
    let text =
        "BEGIN UNLOGGED BATCH UPDATE people SET name = :a WHERE id = 1; UPDATE people SET name = :a WHERE id = 2;
        UPDATE people SET name = :a WHERE id = 3; APPLY BATCH";
    let plan = planned(text).unwrap();
    let values = plan.markers.bind(&Values::named([("a", BoundValue::Bytes(&long))])).unwrap();
    let context = Context { bound: &values, inputs: &[], moment: &fixture::moment() };
    assert_eq!(plan.writes(context, &Lists::default()).unwrap_err().code().code, "K1205");
}

/// Terms, right and wrong, for any column.
const TERMS: [&str; 18] = [
    "1",
    "'a'",
    "null",
    "?",
    ":a",
    "[1, ?]",
    "{'a'}",
    "{'a': 1}",
    "{}",
    "{zip: ?}",
    "(1, 'a')",
    "0xff",
    "now()",
    "1 + ?",
    "-(?)",
    "CAST(? AS text)",
    "(int) ?",
    "token(?)",
];
const COLUMNS: [&str; 12] =
    ["customer", "at", "item", "note", "owner", "tags", "id", "name", "home", "scores", "visits", "total"];

/// Forms in which C is a column and T a term.
const ASSIGNMENTS: [&str; 6] = ["C = T", "C = C + T", "C -= T", "C = T + C", "C[T] = T", "C.zip = T"];
const CONDITIONS: [&str; 7] =
    ["C = T", "C IN (T, T)", "C IN T", "C > T", "C <= T", "(C, item) >= (T, T)", "(C, item) IN ((T, T))"];

fn filled(forms: &'static [&str]) -> impl Strategy<Value = String> {
    let fill = |(form, column, term): (&str, &str, &str)| form.replace('C', column).replace('T', term);
    (select(forms), select(&COLUMNS[..]), select(&TERMS[..])).prop_map(fill)
}

fn statement() -> impl Strategy<Value = String> {
    let table = || select(&["orders", "people", "events"][..]);
    let insert = (table(), vec((select(&COLUMNS[..]), select(&TERMS[..])), 1..6)).prop_map(|(table, values)| {
        let (columns, terms): (Vec<_>, Vec<_>) = values.into_iter().unzip();
        format!("INSERT INTO {table} ({}) VALUES ({})", columns.join(", "), terms.join(", "))
    });
    let update = (table(), vec(filled(&ASSIGNMENTS), 1..3), vec(filled(&CONDITIONS), 1..4)).prop_map(
        |(table, changes, conditions)| {
            format!("UPDATE {table} SET {} WHERE {}", changes.join(", "), conditions.join(" AND "))
        },
    );
    let delete = (table(), vec(filled(&CONDITIONS), 1..4))
        .prop_map(|(table, conditions)| format!("DELETE FROM {table} WHERE {}", conditions.join(" AND ")));
    prop_oneof![insert, update, delete]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3_000))]

    #[test]
    fn any_statement_with_any_values_is_carried_out_or_refused(
        text in statement(),
        values in vec(prop_oneof![Just(None), vec(select(&[0u8, 1, 4, 0x61, 0xff][..]), 0..9).prop_map(Some)], 16),
    ) {
        let Ok(parsed) = parse(&text) else { return Ok(()) };
        let Ok(plan) = planned(&text) else { return Ok(()) };
        prop_assert_eq!(plan.markers.iter().count(), usize::from(parsed.marker_count), "{}", text);
        let values = values.iter().take(plan.markers.len());
        let values = Values::of(values.map(|value| value.as_deref().map_or(BoundValue::Null, BoundValue::Bytes)));
        if let Ok(bound) = plan.markers.bind(&values) {
            let context = Context { bound: &bound, inputs: &[], moment: &fixture::moment() };
            let lists = plan.lists(context).unwrap_or_default();
            if let Ok(writes) = plan.writes(context, &lists.into_iter().map(|list| (list, Vec::new())).collect()) {
                prop_assert!(writes.iter().all(|write| !write.changes.is_empty()), "{}", text);
            }
        }
    }
}
