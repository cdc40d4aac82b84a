//! The answers to all forms of `DESCRIBE`, and that a described schema is made again by its own statements.

use super::prepare;
use crate::{
    define::tests::{Model, SHOP},
    definitions::Definitions,
    refusal::Refusal,
    scope::Scope,
    syntax::{Statement, parse},
};
use kula_catalog::Command;
use kula_schema::{TableChange, TableDefinition, TableKind, TableOptions};
use kula_values::to_text;

/// The rows as text.
fn described(model: &Model, keyspace: Option<&str>, text: &str) -> Result<Vec<Vec<String>>, Refusal> {
    let Statement::Describe(describe) = parse(text).unwrap().statement else { panic!("{text}") };
    let plan = prepare(&describe, Scope { definitions: &Definitions::default(), keyspace })?;
    let rows = plan.rows(&model.cluster.view())?.into_iter().map(|row| {
        assert_eq!(row.0.len(), plan.columns.len());
        let values = plan.columns.iter().zip(row.0);
        values.map(|(column, value)| to_text(&column.ty, &value.unwrap()).unwrap()).collect()
    });
    Ok(rows.collect())
}

#[test]
fn all_forms() {
    let mut model = Model::after(&[
        SHOP,
        "CREATE TYPE \"Zip\" (code int)",
        "CREATE TYPE address (street text, zip frozen<\"Zip\">)",
        "CREATE TABLE orders (note text, customer text, at timestamp, item int, home frozen<address> static,
            PRIMARY KEY (customer, at, item)) WITH CLUSTERING ORDER BY (at DESC)",
    ]);
    let definition = TableDefinition::simple("carts".parse().unwrap(), TableKind::Causal, TableOptions::default());
    model.apply(Command::CreateTable { keyspace: "shop".parse().unwrap(), definition, masks: Vec::new() });
    let without = ["CLUSTER", "KEYSPACES", "TYPES", "FUNCTIONS", "SCHEMA", "system_virtual_schema.tables"];
    let refused = ["KEYSPACE", "TABLE orders", "shopp", "shop.ordrs", "TYPE shop.orders", "INDEX shop.i"];
    let within = ["CLUSTER", "TABLES", "ONLY KEYSPACE", "TYPE address", "nothing"];
    let mut out = String::new();
    for (keyspace, forms) in [(None, &without[..]), (None, &refused), (Some("shop"), &within)] {
        for form in forms {
            let text = format!("DESCRIBE {form}");
            let answer = match described(&model, keyspace, &text) {
                Ok(rows) => rows.iter().map(|row| row.join(" | ") + "\n").collect(),
                Err(refusal) => refusal.message(&text) + "\n",
            };
            out += &format!("{}> {text}\n{answer}\n", keyspace.unwrap_or_default());
        }
    }
    insta::assert_snapshot!(out);
    let rows = |text| described(&model, Some("shop"), text).unwrap();
    assert_eq!(rows("DESCRIBE shop"), rows("DESCRIBE SCHEMA"));
    assert_eq!(rows("DESCRIBE KEYSPACE"), rows("DESCRIBE SCHEMA"));
    assert_eq!(rows("DESCRIBE orders"), rows("DESCRIBE TABLE shop.orders"));
    assert_eq!(rows("DESCRIBE FULL SCHEMA").len(), 5 + 6 + crate::system::system_tables().len());
}

/// A cluster that has carried out the statements which describe the schema of this one.
fn made_again(model: &Model, describe: &str) -> Model {
    let rows = described(model, None, describe).unwrap();
    let statements: Vec<&str> = rows.iter().map(|row| row[3].as_str()).filter(|text| !text.starts_with("--")).collect();
    let again = Model::after(&statements);
    assert_eq!(described(&again, None, describe).unwrap(), rows);
    again
}

#[test]
fn a_described_schema_makes_the_same_tables_again() {
    let model = Model::after(&[
        SHOP,
        "CREATE KEYSPACE \"Other\" WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}
            AND durable_writes = false",
        "CREATE TYPE z (\"a \"\"b\" tuple<int, list<text>>)",
        "CREATE TYPE a (\"select\" frozen<z>, v vector<float, 3>)",
        "CREATE TABLE \"Other\".\"table\" (\"K\" uuid PRIMARY KEY, m map<text, frozen<set<int>>>)",
        "CREATE TABLE blobs (key blob PRIMARY KEY, value blob, content_type text) WITH compression = {}",
        "CREATE TABLE wide (p int, q text, c frozen<a>, d date, s set<inet> static, v a, PRIMARY KEY ((q, p), d, c))
            WITH CLUSTERING ORDER BY (d ASC, c DESC) AND additional_write_policy = '50ms' AND allow_auto_snapshot = false
            AND bloom_filter_fp_chance = 0.00001 AND caching = {'rows_per_partition': 10} AND cdc = true
            AND comment = 'it''s\n; -- $$' AND crc_check_chance = 0 AND default_time_to_live = 60
            AND compaction = {'class': 'TimeWindowCompactionStrategy', 'compaction_window_unit': 'HOURS'}
            AND compression = {'class': 'ZstdCompressor', 'compression_level': 3} AND extensions = {'a': 'b'}
            AND gc_grace_seconds = '0' AND incremental_backups = false AND max_index_interval = 512 AND memtable = 'trie'
            AND memtable_flush_period_in_ms = 9 AND min_index_interval = 64 AND read_repair = 'none'
            AND read_repair_chance = 0.5 AND speculative_retry = 'ALWAYS'",
    ]);
    insta::assert_snapshot!(described(&model, None, "DESCRIBE shop.wide WITH INTERNALS").unwrap()[0][3]);
    for describe in ["DESCRIBE FULL SCHEMA", "DESCRIBE SCHEMA WITH INTERNALS"] {
        let again = made_again(&model, describe);
        let tables = |model: &Model| -> Vec<_> {
            model.cluster.schema.tables().map(|table| (table.id, table.columns.clone(), table.settings())).collect()
        };
        assert_eq!(tables(&again), tables(&model));
    }
}

#[test]
fn settings_that_were_changed_by_another_door_are_described_with_their_effect() {
    for pairs in [[("scaling", "L10"), ("window", "90s")], [("compression", "zstd"), ("window", "2d")]] {
        let mut model = Model::after(&[SHOP, "CREATE TABLE t (k int PRIMARY KEY)"]);
        let change = TableChange::Options(TableOptions::parse(pairs).unwrap());
        model.apply(Command::AlterTable {
            masks: Vec::new(),
            keyspace: "shop".parse().unwrap(),
            name: "t".parse().unwrap(),
            change,
        });
        let settings = |model: &Model| model.cluster.schema.resolve("shop", "t").unwrap().settings();
        assert_eq!(settings(&made_again(&model, "DESCRIBE SCHEMA")), settings(&model));
    }
}

/// `integration/migration` sends the same kinds of table to a real Cassandra.
#[test]
fn what_cassandra_refuses_is_not_described_and_the_table_comes_back_the_same() {
    let unified = "'class': 'UnifiedCompactionStrategy', 'scaling_parameters': 'L8'";
    for (options, refused) in [
        (&*format!("compaction = {{{unified}}}"), "_threshold"),
        (&format!("compaction = {{{unified}, 'min_threshold': 4}}"), "_threshold"),
        (&format!("compaction = {{{unified}, 'compaction_window_size': 2}}"), "compaction_window"),
        (
            "compaction = {'class': 'TimeWindowCompactionStrategy', 'compaction_window_unit': 'SECONDS', 'compaction_window_size': 90}",
            "SECONDS",
        ),
        ("compaction = {'class': 'SizeTieredCompactionStrategy', 'min_threshold': 64}", "'32'"),
        ("compaction = {'class': 'LeveledCompactionStrategy', 'sstable_size_mb': 9}", "size_mb"),
        ("compression = {'class': 'SnappyCompressor', 'compression_level': 3, 'chunk_length_in_kb': 3}", "'3'"),
        ("timestamps = 'server'", "timestamps ="),
        ("read_repair_chance = 0.5 AND dclocal_read_repair_chance = 0.1", "repair_chance"),
        ("speculative_retry = 'often' AND memtable = 'often'", "often"),
        ("min_index_interval = 4096", "4096"),
    ] {
        let model = Model::after(&[SHOP, &format!("CREATE TABLE t (k int PRIMARY KEY) WITH {options}")]);
        let statement = &described(&model, None, "DESCRIBE shop.t").unwrap()[0][3];
        assert!(!statement.contains(refused), "{statement}");
        let effects = |model: &Model| {
            let table = model.cluster.schema.resolve("shop", "t").unwrap();
            (table.settings(), table.options.ignores_request_timestamps())
        };
        assert_eq!(effects(&made_again(&model, "DESCRIBE SCHEMA")), effects(&model), "{options}");
    }
}
