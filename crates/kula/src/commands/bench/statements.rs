//! Measures the rate at which one core parses statements and checks them against a table, without a node.

use super::report::count;
use anyhow::{Context, bail};
use kula_clock::stopwatch::now;
use kula_cql::{
    definitions::Definitions,
    modify,
    scope::Scope,
    select,
    syntax::{Statement, parse},
};
use kula_lattice::Join;
use kula_schema::{Schema, TableDefinition, TableKind, TableOptions};
use kula_types::Timestamp;
use std::{hint::black_box, time::Duration};

/// Taken in turn: with markers and with constants.
const STATEMENTS: [&str; 4] = [
    "SELECT value, content_type FROM kv.files WHERE key = ?",
    "INSERT INTO kv.files (key, value, content_type) VALUES (?, ?, ?)",
    "SELECT * FROM kv.files WHERE key = 0x6b6579 LIMIT 10",
    "UPDATE kv.files USING TTL 60 SET content_type = 'text/plain' WHERE key = 0x6b6579",
];
/// Statements between two looks at the clock.
const ROUND: usize = 1_000;

pub fn per_second(span: Duration) -> anyhow::Result<f64> {
    let mut schema = Schema::first();
    let files = TableDefinition::simple("files".parse()?, TableKind::Lww, TableOptions::default());
    let (created, _) = schema.create_table(&"kv".parse()?, &files, Timestamp::from_micros(1)?)?;
    schema.join(created);
    let scope = Scope { definitions: &Definitions::of(&schema), keyspace: None };
    let (began, mut checked) = (now(), 0);
    while began.elapsed() < span {
        for text in STATEMENTS.into_iter().cycle().take(ROUND) {
            check(black_box(text), scope).context(text)?;
            checked += 1;
        }
    }
    Ok(count(checked) / began.elapsed().as_secs_f64())
}

fn check(text: &str, scope: Scope<'_>) -> anyhow::Result<()> {
    match &parse(text)?.statement {
        Statement::Select(statement) => drop(black_box(select::prepare(statement, scope)?)),
        Statement::Modification(statement) => drop(black_box(modify::prepare(statement, scope)?)),
        _ => bail!("the bench checks reads and writes"),
    }
    Ok(())
}
