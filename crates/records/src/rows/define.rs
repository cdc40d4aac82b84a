//! The columns of a table as a node describes them, and those that `--columns` makes of a file's fields.

use super::{
    Columns,
    columns::{Column, Kind, column_name},
};
use crate::{
    Format, Nodes, ReadError, Reader, RequestError, Source, Table, TableName, TransferError,
    format::{no_key_column, walk},
    http::strange,
    limits::{DEFINE_TIMEOUT, FIELDS_MAX},
};
use kula_values::{Identifier, Quoted};
use serde_json::Value;
use std::collections::BTreeSet;

/// A table that has a column for each field of a file.
pub struct Defined {
    pub table: Table,
    /// Whether the table did not exist before.
    pub is_new: bool,
    /// Names of the columns that were made.
    pub added: Vec<String>,
}

impl Columns {
    /// The columns of a table from its description over HTTP. The types come from CQL, which spells out user types.
    pub(crate) fn find(nodes: &Nodes<'_>, name: &TableName, described: &Value) -> Result<Self, RequestError> {
        let list = |member: &str| described[member].as_array().into_iter().flatten();
        let of_kind = |kind| move |column| (column, kind);
        let others = |word: &'static str| list("columns").filter(move |column| column["kind"] == word);
        let listed: Vec<(&Value, Kind)> = (list("partition_key").map(of_kind(Kind::PartitionKey)))
            .chain(list("clustering").map(of_kind(Kind::Clustering)))
            .chain(others("static").map(of_kind(Kind::Static)))
            .chain(others("regular").map(of_kind(Kind::Regular)))
            .collect();
        let text = |column: &Value, member: &str| column[member].as_str().unwrap_or_default().to_string();
        let names: Vec<String> = listed.iter().map(|(column, _)| Quoted(&text(column, "name")).to_string()).collect();
        let select = format!("SELECT {} FROM {}", names.join(", "), name.quoted());
        let typed = nodes.link(0, DEFINE_TIMEOUT)?.ask_any(|cql| Ok(cql.prepare(&select)?.columns()))?;
        if typed.len() != listed.len() {
            return Err(strange(nodes.seed(), format!("{name} has other columns in CQL")));
        }
        let column = |((listed, kind), typed): ((&Value, Kind), &kula_cql_protocol::protocol::Column)| {
            let is_frozen = text(listed, "type").starts_with("frozen<");
            let ty = if is_frozen { typed.ty.clone().freeze() } else { typed.ty.clone() };
            Column { name: text(listed, "name"), ty, kind }
        };
        Ok(Columns::new(listed.into_iter().zip(typed.iter()).map(column).collect()))
    }
}

/// Reads the whole source, and gives the table a text column for each field that has none. A table that does not exist
/// is created, with the field `key` as its primary key; its keyspace must exist. A source that is a pipe is copied to a
/// temporary file, so that it can be imported afterwards.
pub fn define_columns(
    nodes: &Nodes<'_>,
    name: TableName,
    source: &mut Source,
    format: Format,
    key: Option<&str>,
) -> Result<Defined, TransferError> {
    let found = match Table::find(nodes, name.clone()) {
        Err(RequestError::Problem(problem)) if problem["code"] == "K0402" => None,
        found => Some(found?),
    };
    if let Some(table) = &found {
        table.check_key(key)?;
        if table.columns.is_none() {
            return Err(TransferError::NoColumns { table: name.to_string() });
        }
    }
    let unreadable = |source: &Source, error| TransferError::Record { file: source.name().into(), error, skipped: 0 };
    source.keep()?;
    let fields = fields(Reader::of_rows(source.read()?, format)).map_err(|error| unreadable(source, error))?;
    let known = found.as_ref().and_then(|table| table.columns.as_ref());
    let unknown = fields.iter().filter(|field| known.is_none_or(|columns| columns.position(field).is_none()));
    // A record with a field whose name no column can have is refused when it is imported.
    let mut added: BTreeSet<Identifier> = unknown.filter_map(|field| column_name(field).parse().ok()).collect();
    let statement = if found.is_some() {
        format!("ALTER TABLE {} ADD IF NOT EXISTS ({})", name.quoted(), declared(&added))
    } else {
        let column = key.and_then(|key| column_name(key).parse::<Identifier>().ok());
        let column = column.filter(|column| fields.is_empty() || added.contains(column));
        let column = column.ok_or_else(|| unreadable(source, no_key_column(1, key, &fields)))?;
        added.insert(column.clone());
        format!("CREATE TABLE IF NOT EXISTS {} ({}, PRIMARY KEY ({column}))", name.quoted(), declared(&added))
    };
    if !added.is_empty() {
        nodes.link(0, DEFINE_TIMEOUT)?.ask_any(|cql| cql.query(&statement))?;
    }
    let added = added.into_iter().map(String::from).collect();
    Ok(Defined { table: Table::find(nodes, name)?, is_new: found.is_none(), added })
}

fn declared(columns: &BTreeSet<Identifier>) -> String {
    columns.iter().map(|name| format!("{name} text")).collect::<Vec<_>>().join(", ")
}

/// The names of all fields, in the order in which they are first seen. Records that cannot be read are the import's to
/// report.
fn fields(mut reader: Reader<impl std::io::BufRead>) -> Result<Vec<String>, ReadError> {
    let (mut fields, mut seen) = (Vec::new(), BTreeSet::new());
    loop {
        let record = match reader.next_record() {
            Ok(Some(record)) => record,
            Ok(None) => return Ok(fields),
            Err(error) if error.is_of_one_record() => continue,
            Err(error) => return Err(error),
        };
        let walked = walk(std::str::from_utf8(&record.value).unwrap_or_default(), |name, _| {
            if fields.len() <= FIELDS_MAX && !seen.contains(&*name) {
                seen.insert(name.to_string());
                fields.push(name.into_owned());
            }
        });
        if walked.is_ok() && fields.len() > FIELDS_MAX {
            let what = format!("the records have more than {FIELDS_MAX} different fields");
            return Err(ReadError::Header { line: record.line, what });
        }
    }
}
