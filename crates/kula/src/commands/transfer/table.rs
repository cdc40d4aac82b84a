//! The table that records go into.

use super::{many, table_name};
use crate::{
    cli::{Global, Import, Output},
    client::{Client, Failure, JSON},
};
use kula_records::{Defined, Format, Nodes, RequestError, Source, Table, TableName, TransferError, define_columns};

/// The target of an import without `-t`: a keyspace of three copies, last writer wins.
const DEFAULT: &str = "demo.packages";

/// The table of that name; without a name the default one, which is made if it is not there.
pub fn find_or_make(
    client: &Client,
    nodes: &Nodes<'_>,
    wanted: &Import,
    source: &mut Source,
    format: Format,
    global: &Global,
) -> Result<Table, Failure> {
    let table = table_name(wanted.table.as_deref().unwrap_or(DEFAULT))?;
    let found = Table::find(nodes, table.clone());
    if wanted.table.is_some() || found.is_ok() {
        return Ok(found?);
    }
    source.check_start(format, wanted.key.as_deref(), &Table::planned(table.clone(), None), wanted.skip_bad)?;
    if make(client, &table)? && global.output == Output::Human {
        errln!("created the table {DEFAULT}: last writer wins, 3 copies where there are 3 nodes");
    }
    Ok(Table::find(nodes, table)?)
}

/// The table of an import with `--columns`, which gets a column for each field of the source.
pub fn with_columns(
    client: &Client,
    nodes: &Nodes<'_>,
    wanted: &Import,
    source: &mut Source,
    format: Format,
    global: &Global,
) -> Result<Table, Failure> {
    let name = table_name(wanted.table.as_deref().unwrap_or(DEFAULT))?;
    let mut define = || define_columns(nodes, name.clone(), source, format, wanted.key.as_deref(), wanted.skip_bad);
    let Defined { table, is_new, added } = match define() {
        Err(TransferError::Request(RequestError::Problem(problem)))
            if problem["code"] == "K0401" && wanted.table.is_none() =>
        {
            make_keyspace(client, &name)?;
            define()?
        }
        defined => defined?,
    };
    if global.output == Output::Human && !added.is_empty() {
        let columns = many(added.len() as u64, "text column");
        match table.columns.as_ref().filter(|_| is_new) {
            Some(all) => errln!("created the table {}: {columns}, the key is {}", table.name, all.key().join(", ")),
            None => errln!("added {columns} to {}: {}", table.name, added.join(", ")),
        }
    }
    Ok(table)
}

/// Whether the keyspace was not there before.
fn make_keyspace(client: &Client, name: &TableName) -> Result<bool, Failure> {
    post(client, "/v1/keyspaces", &format!("{{\"name\":\"{}\",\"rf\":3}}", name.keyspace))
}

/// Creates the keyspace and the table; whether one of them was not there before.
fn make(client: &Client, name: &TableName) -> Result<bool, Failure> {
    let TableName { keyspace, table } = name;
    let has_new_keyspace = make_keyspace(client, name)?;
    let path = format!("/v1/keyspaces/{keyspace}/tables");
    Ok(post(client, &path, &format!("{{\"name\":\"{table}\",\"kind\":\"lww\"}}"))? || has_new_keyspace)
}

/// Whether it was not there before. A node that has not heard of it yet will: that is no reason to wait.
fn post(client: &Client, path: &str, body: &str) -> Result<bool, Failure> {
    let answer = client.ask("POST", path, JSON, body.as_bytes())?;
    let is_made_here = answer.status == 504 && answer.json(&client.at)?["done_here"] == true;
    match answer.status {
        409 => Ok(false),
        status if status < 300 || is_made_here => Ok(true),
        _ => Err(client.problem(&answer)),
    }
}
