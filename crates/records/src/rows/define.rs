//! The columns of a table as a node describes them, and those that `--columns` makes of a file's fields.

use super::{
    Columns,
    columns::{Column, Kind, column_name},
};
use crate::{
    Format, Nodes, ReadError, Reader, RequestError, Source, Table, TableName, TransferError,
    format::{no_key_column, shortened, walk},
    http::strange,
    import::Input,
    limits::{DEFINE_TIMEOUT, FIELDS_MAX},
};
use kula_values::{Identifier, Quoted, Type};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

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
        let ttl = format!(
            "SELECT default_time_to_live FROM system_schema.tables WHERE keyspace_name = '{}' AND table_name = '{}'",
            name.keyspace, name.table
        );
        let ask = |cql: &kula_cql_protocol::client::Blocking| Ok((cql.prepare(&select)?.columns(), cql.rows(&ttl)?));
        let (typed, ttl) = nodes.link(0, DEFINE_TIMEOUT).ask_any(ask)?;
        if typed.len() != listed.len() {
            return Err(strange(nodes.seed(), format!("{name} has other columns in CQL")));
        }
        let column = |((listed, kind), typed): ((&Value, Kind), &kula_cql_protocol::protocol::Column)| {
            let is_frozen = text(listed, "type").starts_with("frozen<");
            let ty = if is_frozen { typed.ty.clone().freeze() } else { typed.ty.clone() };
            Column { name: text(listed, "name"), ty, kind }
        };
        let mut columns = Columns::new(listed.into_iter().zip(typed.iter()).map(column).collect());
        columns.needs_value = described["cql_options"]["compact_storage"] == "true" && list("columns").next().is_some();
        columns.default_ttl = ttl.concat().concat().parse().ok().filter(|_| !columns.has_counters()).unwrap_or(0);
        Ok(columns)
    }
}

/// Reads the whole source, and gives the table a text column for each field that has none. A table that does not exist
/// is created, with the field `key` as its primary key; its keyspace must exist. A source that is a pipe is copied to a
/// temporary file, so that it can be imported afterwards. The schema stays as it is if the start of the file is refused.
pub fn define_columns(
    nodes: &Nodes<'_>,
    name: TableName,
    source: &mut Source,
    format: Format,
    key: Option<&str>,
    left_out_max: u64,
) -> Result<Defined, TransferError> {
    // A missing keyspace is reported after the file's faults, so that a caller creates none for a refused file.
    let mut keyspace = Ok(());
    let found = match Table::find(nodes, name.clone()) {
        Err(RequestError::Problem(problem)) if problem["code"] == "K0401" => {
            keyspace = Err(RequestError::Problem(problem));
            None
        }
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
    let known = found.as_ref().and_then(|table| table.columns.as_ref());
    // A file of cqlsh for a new table must have a header.
    let of_new_table = || Vec::from_iter(key.filter(|_| source.dialect != crate::Dialect::Cqlsh).map(String::from));
    let names = known.map_or_else(of_new_table, Columns::names);
    // A first line of cqlsh in which half of the cells name columns is a header only if the table cannot store it.
    let starts_with_row = match found.as_ref().filter(|_| source.dialect == crate::Dialect::Cqlsh) {
        Some(table) => Input::new(&source.anew(), format, None, table, 0)?.next(None).is_ok(),
        None => false,
    };
    source.adds_columns = !starts_with_row;
    let mut first_pass = source.anew().reader(format, None, Some(names))?;
    let fields = fields(&mut first_pass, left_out_max).map_err(|error| unreadable(source, error))?;
    let unknown = fields
        .iter()
        .filter(|field| *field != super::stamps::MEMBER && source.conventions.skipping(field).is_none())
        .filter(|field| known.is_none_or(|columns| columns.position(field).is_none()));
    let mut added = new_columns(unknown).map_err(|error| unreadable(source, error))?;
    let key_column = key.map(|key| column_name(key.trim()));
    let statement = if found.is_some() {
        format!("ALTER TABLE {} ADD IF NOT EXISTS ({})", name.quoted(), declared(&added))
    } else {
        let column = key_column.as_ref().and_then(|key| key.parse::<Identifier>().ok());
        let column = column.filter(|column| fields.is_empty() || added.contains(column));
        let column = column
            .ok_or_else(|| unreadable(source, no_key_column(1, key, &fields, first_pass.header().map(|it| it.1))))?;
        added.insert(column.clone());
        format!("CREATE TABLE IF NOT EXISTS {} ({}, PRIMARY KEY ({column}))", name.quoted(), declared(&added))
    };
    if !added.is_empty() {
        let mut planned = known.map_or_else(Vec::new, |columns| columns.all.clone());
        planned.extend(added.iter().map(|name| {
            let kind = if Some(name.as_str()) == key_column.as_deref() { Kind::PartitionKey } else { Kind::Regular };
            Column { name: name.as_str().into(), ty: Type::TEXT, kind }
        }));
        planned.sort_by_key(|column| column.kind);
        source.check_start(format, None, &Table::planned(name.clone(), Some(Columns::new(planned))), left_out_max)?;
        keyspace?;
        nodes.link(0, DEFINE_TIMEOUT).ask_any(|cql| cql.query(&statement))?;
    }
    let added = added.into_iter().map(String::from).collect();
    Ok(Defined { table: Table::find(nodes, name)?, is_new: found.is_none(), added })
}

/// A column for each field. Fields that differ in more than letter case and outer spaces must not share one.
fn new_columns<'a>(fields: impl Iterator<Item = &'a String>) -> Result<BTreeSet<Identifier>, ReadError> {
    let mut columns: BTreeMap<Identifier, &str> = BTreeMap::new();
    for field in fields.map(|field| field.trim()) {
        // A record with a field whose name no column can have is refused when it is imported.
        let Ok(column) = column_name(field).parse() else { continue };
        if let Some(other) = columns.insert(column, field).filter(|other| other.to_lowercase() != field.to_lowercase())
        {
            let what =
                format!("the fields {} and {} would share a column; rename one", shortened(other), shortened(field));
            return Err(ReadError::Header { line: 1, what });
        }
    }
    Ok(columns.into_keys().collect())
}

fn declared(columns: &BTreeSet<Identifier>) -> String {
    columns.iter().map(|name| format!("{name} text")).collect::<Vec<_>>().join(", ")
}

/// The names of all fields, in the order in which they are first seen. Records that cannot be read are the import's to
/// report, and the search ends where the import will.
fn fields(reader: &mut Reader<impl std::io::BufRead>, mut skips: u64) -> Result<Vec<String>, ReadError> {
    let (mut fields, mut seen) = (Vec::new(), BTreeSet::new());
    loop {
        let record = match reader.next_record() {
            Ok(Some(record)) => record,
            Ok(None) => return Ok(fields),
            Err(error) if error.is_of_one_record() && skips > 0 => {
                skips -= 1;
                continue;
            }
            Err(error) if error.is_of_one_record() => return Ok(fields),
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
