//! Tables with columns of their own, and user types: what nodes agree on however they change them, and what is refused.

use crate::{
    ChangeError, ColumnError, ColumnKind, CqlOption, NewColumn, NewColumns, Schema, Table, TableChange,
    TableDefinition, TableKind, TableOptions, form,
};
use kula_lattice::Join;
use kula_types::{ColumnId, Key, Name, Timestamp};
use kula_values::{Field, Identifier, Order, Type, UserType};
use proptest::prelude::*;
use std::sync::Arc;

fn at(micros: i64) -> Timestamp {
    Timestamp::from_micros(micros).unwrap()
}

fn kv() -> Name {
    "kv".parse().unwrap()
}

fn ident(text: &str) -> Identifier {
    text.parse().unwrap()
}

fn joined(mut a: Schema, b: &Schema) -> Schema {
    a.join(b.clone());
    a
}

/// `name type`, where the type may be a user type of `kv`.
fn column(schema: &Schema, text: &str) -> NewColumn {
    let (name, ty) = text.split_once(' ').unwrap();
    let find = |_: Option<&str>, name: &str| schema.user_type("kv", name).cloned();
    NewColumn { name: ident(name), ty: Type::parse(ty, &find).unwrap() }
}

/// A table from the columns of its partition key, its clustering columns, and the others; `static` stands in front.
fn definition(schema: &Schema, partition: &[&str], clustering: &[&str], others: &[&str]) -> TableDefinition {
    let columns = |texts: &[&str]| texts.iter().map(|text| column(schema, text)).collect::<Vec<_>>();
    let (statics, regular): (Vec<&str>, Vec<_>) = others.iter().partition(|text| text.starts_with("static "));
    let statics: Vec<_> = statics.iter().map(|text| text.trim_start_matches("static ")).collect();
    let columns = NewColumns {
        partition_key: columns(partition),
        clustering: columns(clustering).into_iter().map(|column| (column, Order::Descending)).collect(),
        statics: columns(&statics),
        regular: columns(&regular),
    };
    let name = "orders".parse().unwrap();
    TableDefinition { name, kind: TableKind::Lww, columns: Some(columns), options: TableOptions::default() }
}

fn created(schema: &Schema, definition: &TableDefinition) -> Result<Schema, ChangeError> {
    schema.create_table(&kv(), definition, at(10)).map(|(delta, _)| joined(schema.clone(), &delta))
}

fn altered(schema: &Schema, change: &TableChange, now: i64) -> Result<Schema, ChangeError> {
    let altered = schema.alter_table(&kv(), &"orders".parse().unwrap(), change, at(now));
    altered.map(|(delta, _)| joined(schema.clone(), &delta))
}

fn table(schema: &Schema) -> Arc<Table> {
    schema.resolve("kv", "orders").unwrap()
}

fn add(schema: &Schema, text: &str) -> TableChange {
    TableChange::AddColumns(vec![(column(schema, text), ColumnKind::Regular)])
}

fn drop_of(name: &str) -> TableChange {
    TableChange::DropColumns(vec![ident(name)])
}

/// A schema with a user type, and a table that uses it.
fn shop() -> Schema {
    let first = Schema::first();
    let fields = vec![Field::new(ident("Zip"), Type::TEXT)];
    let (delta, _) = first.create_type(&kv(), &ident("address"), fields, at(5)).unwrap();
    let schema = joined(first, &delta);
    let others = ["static owner text", "home frozen<address>", "tags set<text>"];
    created(&schema, &definition(&schema, &["customer text", "day date"], &["at timestamp"], &others)).unwrap()
}

mod fit;
mod indexes_and_types;

#[derive(Clone, Debug)]
enum Step {
    Alter(usize, TableChange),
    CreateType(usize, Identifier, bool),
    DropType(usize, Identifier),
    Meet(usize, usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let node = 0usize..3;
    let name = || prop::sample::select(vec!["a", "b", "customer", "tags"]).prop_map(ident);
    let ty = prop::sample::select(vec![Type::TEXT, Type::BLOB]);
    let kind = prop::sample::select(vec![ColumnKind::Regular, ColumnKind::Static]);
    let new_column = (name(), ty, kind).prop_map(|(name, ty, kind)| (NewColumn { name, ty }, kind));
    let option =
        prop::sample::select(vec![("comment", "'x'"), ("comment", "'y'"), ("gc_grace_seconds", "1"), ("cdc", "true")]);
    let options = option.prop_map(|(name, literal)| {
        let mut options = TableOptions::default();
        options.set_cql(name, literal).unwrap();
        TableChange::Options(options)
    });
    let change = prop_oneof![
        new_column.prop_map(|column| TableChange::AddColumns(vec![column])),
        name().prop_map(|name| TableChange::DropColumns(vec![name])),
        (name(), name()).prop_map(|names| TableChange::RenameColumns(vec![names])),
        options,
        Just(TableChange::Truncate { newest: None }),
    ];
    let step = prop_oneof![
        3 => (node.clone(), change).prop_map(|(node, change)| Step::Alter(node, change)),
        1 => (node.clone(), name(), any::<bool>()).prop_map(|(node, name, wide)| Step::CreateType(node, name, wide)),
        1 => (node.clone(), name()).prop_map(|(node, name)| Step::DropType(node, name)),
        2 => (node.clone(), node).prop_map(|(from, to)| Step::Meet(from, to)),
    ];
    prop::collection::vec(step, 0..40)
}

proptest! {
    /// Three nodes change one table and the user types, and sometimes meet. In the end all agree, in whatever order they
    /// learn of each other's changes; no dropped column returns; and what they have is stored and read back.
    #[test]
    fn nodes_that_change_a_table_apart_agree_and_dropped_columns_never_return(steps in steps()) {
        let mut nodes = [shop(), shop(), shop()];
        let mut dropped: Vec<ColumnId> = Vec::new();
        let mut last_truncate = None;
        for (now, step) in (20i64..).zip(steps) {
            let delta = match step {
                Step::Alter(node, change) => {
                    let before = table(&nodes[node]);
                    altered(&nodes[node], &change, now).map(|after| {
                        let gone = |id: &ColumnId| table(&after).columns.iter().all(|column| column.id != *id);
                        dropped.extend(before.columns.iter().map(|column| column.id).filter(gone));
                        if change == (TableChange::Truncate { newest: None }) {
                            last_truncate = Some(Key::delete_at(at(now)));
                        }
                        (node, after)
                    })
                }
                Step::CreateType(node, name, wide) => {
                    let fields = ["x", "y"][..if wide { 2 } else { 1 }].iter();
                    let fields = fields.map(|name| Field::new(ident(name), Type::TEXT)).collect();
                    nodes[node].create_type(&kv(), &name, fields, at(now)).map(|(delta, _)| (node, delta))
                }
                Step::DropType(node, name) => nodes[node].drop_type(&kv(), &name).map(|delta| (node, delta)),
                Step::Meet(from, to) => Ok((to, nodes[from].clone())),
            };
            if let Ok((node, delta)) = delta {
                nodes[node].join(delta);
            }
        }
        let [a, b, c] = nodes;
        let all = joined(joined(a.clone(), &b), &c);
        let other_way = joined(joined(c, &b), &a);
        prop_assert_eq!(&other_way, &all);
        prop_assert_eq!(other_way.digest(), all.digest());
        prop_assert_eq!(&form::decode(&form::encode(&all).unwrap()).unwrap(), &all);
        let table = table(&all);
        prop_assert!(table.columns.iter().all(|column| !dropped.contains(&column.id)));
        prop_assert_eq!(table.shown_columns().len(), table.columns.len());
        prop_assert_eq!(table.floor(), last_truncate);
        prop_assert_eq!(all.digest() == a.digest(), all == a);
    }
}

#[test]
fn a_column_that_comes_back_by_name_is_another_column() {
    let schema = shop();
    let id = |schema: &Schema| table(schema).shown_columns()[&ident("tags")].id;
    let without = altered(&schema, &drop_of("tags"), 20).unwrap();
    assert!(!table(&without).shown_columns().contains_key(&ident("tags")));
    let again = altered(&without, &add(&without, "tags set<text>"), 21).unwrap();
    assert_ne!(id(&again), id(&schema));
    // A node that missed the drop sends the old definition again.
    assert_eq!(joined(again.clone(), &schema), again);
}

#[test]
fn two_columns_of_one_name_are_both_kept() {
    let schema = shop();
    let here = altered(&schema, &add(&schema, "note text"), 20).unwrap();
    let there = altered(&schema, &add(&schema, "note blob"), 20).unwrap();
    let both = joined(here, &there);
    let table_of_both = table(&both);
    let shown = table_of_both.shown_columns();
    let twin = shown.keys().find(|name| name.as_str().starts_with("note@")).unwrap();
    assert_ne!(shown[&ident("note")].ty, shown[twin].ty);
    assert_eq!(table(&altered(&both, &drop_of(twin.as_str()), 21).unwrap()).shown_columns().len(), shown.len() - 1);
}

#[test]
fn the_latest_name_of_a_key_column_wins() {
    let schema = shop();
    let rename = |schema: &Schema, from: &str, to: &str, now| {
        altered(schema, &TableChange::RenameColumns(vec![(ident(from), ident(to))]), now)
    };
    let here = rename(&schema, "customer", "Buyer", 30).unwrap();
    let there = rename(&schema, "customer", "client", 20).unwrap();
    let both = joined(here, &there);
    assert_eq!(table(&both).partition_key[0].name, ident("Buyer"));
    // The clock of the next node is behind.
    let later = rename(&both, "Buyer", "who", 1).unwrap();
    assert_eq!(table(&joined(later, &both)).partition_key[0].name, ident("who"));
    let error = |from, to| rename(&schema, from, to, 40).unwrap_err().to_string();
    assert_eq!(error("tags", "x"), "column tags is no part of the key; only the columns of the key can be renamed");
    assert_eq!(error("at", "tags"), "there are two columns tags");
}

/// `CREATE TABLE` with the columns of a simple table makes one, and `kula table create` makes what CQL describes so.
#[test]
fn a_simple_table_is_the_same_however_it_is_made() {
    let first = Schema::first();
    let by_cql = definition(&first, &["key blob"], &[], &["value blob", "content_type text"]);
    let by_name = TableDefinition::simple(by_cql.name.clone(), TableKind::Lww, TableOptions::default());
    let schema = created(&first, &by_cql).unwrap();
    assert_eq!(created(&first, &by_name).unwrap(), schema);
    assert!(table(&schema).is_simple());
    assert!(matches!(created(&schema, &by_name), Err(ChangeError::TableExists { .. })));
    let other = definition(&first, &["key blob"], &[], &["value blob"]);
    assert!(matches!(created(&schema, &other), Err(ChangeError::TableDiffers { .. })));
    assert!(!table(&created(&first, &other).unwrap()).is_simple());
    assert!(altered(&schema, &drop_of("value"), 20).is_err(), "HTTP serves it");
}

#[test]
fn columns_that_cannot_be_are_refused_by_their_reason() {
    let schema = shop();
    let empty = joined(Schema::first(), &schema.drop_table(&kv(), &"orders".parse().unwrap()).unwrap());
    let empty = joined(schema.clone(), &empty);
    let refused = |partition: &[&str], clustering: &[&str], others: &[&str]| match created(
        &empty,
        &definition(&schema, partition, clustering, others),
    ) {
        Err(ChangeError::Column(error)) => error.to_string(),
        other => panic!("{other:?}"),
    };
    assert_eq!(refused(&[], &[], &[]), "a table has a partition key");
    assert_eq!(refused(&["k int"], &["k int"], &[]), "there are two columns k");
    assert_eq!(
        refused(&["k set<int>"], &[], &[]),
        "column k is in the key, so its type must be frozen: write frozen<set<int>>"
    );
    assert_eq!(
        refused(&["k duration"], &[], &[]),
        "column k cannot be in the key: values of type duration have no order"
    );
    assert_eq!(
        refused(&["k int"], &[], &["n counter", "v int"]),
        "column n is a counter, and the others are not; a table has only counters beside its key, or none"
    );
    assert!(refused(&["k int"], &[], &["static s int"]).contains("no clustering column"));
    let foreign = UserType { keyspace: kv(), name: ident("other"), fields: vec![Field::new(ident("x"), Type::TEXT)] };
    let column = NewColumn { name: ident("v"), ty: Type::user(foreign).unwrap() };
    let change = TableChange::AddColumns(vec![(column, ColumnKind::Regular)]);
    assert!(matches!(altered(&schema, &change, 9), Err(ChangeError::Column(ColumnError::UnknownType { .. }))));
    let many = (0..crate::limits::COLUMNS_MAX).map(|number| format!("c{number} int")).collect::<Vec<_>>();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    assert_eq!(refused(&["k int"], &[], &many), "there are at most 1024 columns in a table");
}

#[test]
fn a_type_in_use_is_not_dropped() {
    let schema = shop();
    let refused = |schema: &Schema, name| schema.drop_type(&kv(), &ident(name)).map(|_| ()).unwrap_err().to_string();
    assert_eq!(refused(&schema, "address"), "type address is used by table orders");
    assert_eq!(refused(&schema, "x"), "keyspace kv has no type x");
    let unused = altered(&schema, &drop_of("home"), 20).unwrap();
    let dropped = joined(unused.clone(), &unused.drop_type(&kv(), &ident("address")).unwrap());
    assert_eq!(dropped.types_of("kv").count(), 0);
    let native = schema.create_type(&kv(), &ident("int"), vec![], at(1)).unwrap_err();
    assert_eq!(native.to_string(), "int is a type of CQL; give yours another name");
}

#[test]
fn options_of_cql_are_shown_as_they_were_given() {
    let mut options = TableOptions::default();
    let given = [
        ("comment", "'it''s'"),
        ("default_time_to_live", "3600"),
        ("compression", "{'enabled':'false'}"),
        ("cdc", "true"),
    ];
    given.iter().for_each(|(name, literal)| options.set_cql(name, literal).unwrap());
    let schema = altered(&shop(), &TableChange::Options(options), 20).unwrap();
    let options = &table(&schema).options;
    assert_eq!((options.comment(), options.default_time_to_live()), ("it's", 3600));
    let shown = |name| options.cql(CqlOption::named(name).unwrap());
    assert_eq!(
        ["compression", "cdc", "memtable", "gc_grace_seconds"].map(shown),
        [Some("{'enabled': 'false'}"), Some("true"), None, Some("0")]
    );
    let refused = |name, literal| TableOptions::default().set_cql(name, literal).unwrap_err().to_string();
    assert_eq!(refused("default_time_to_live", "630720001"), "default_time_to_live is 0 to 630720000 seconds");
    assert!(
        refused("gc_grace_seconds", "'soon'")
            .starts_with("the option gc_grace_seconds: \"soon\" is no value of type int")
    );
    assert!(refused("colour", "1").starts_with("there is no table option \"colour\""));
    // Each default is a value of its option's type.
    for option in crate::CQL_OPTIONS {
        assert!(
            option.default.is_none_or(|default| option.checked(default).as_deref() == Ok(default)),
            "{}",
            option.name
        );
    }
}

/// Pinned: this form is in data directories and is sent to peers, and the ids are in stored data.
#[test]
fn a_table_with_columns_has_this_form_and_these_ids() {
    let truncated = altered(&shop(), &TableChange::Truncate { newest: None }, 30).unwrap();
    let dropped = altered(&truncated, &drop_of("tags"), 31).unwrap();
    let stored = String::from_utf8(form::encode(&dropped).unwrap()).unwrap();
    assert_eq!(stored, include_str!("../testdata/columns_schema.json").trim_end());
    assert_eq!(form::decode(stored.as_bytes()).unwrap(), dropped);
    for (text, other) in [
        ("\"text\":\"", "\"text\":\"x"),
        ("order\":\"desc", "order\":\"asc"),
        ("shape", "shade"),
        ("user_types", "types"),
    ] {
        assert!(form::decode(stored.replace(text, other).as_bytes()).is_err(), "{other}");
    }
}

#[test]
fn a_truncate_lies_over_values_that_are_dated_ahead_and_reaches_storage() {
    for (newest, floor) in [(20, 30), (40, 40)] {
        let truncated = altered(&shop(), &TableChange::Truncate { newest: Some(at(newest)) }, 30).unwrap();
        assert_eq!(truncated.table_settings()[&table(&truncated).id].truncated, Some(at(floor)));
    }
}
