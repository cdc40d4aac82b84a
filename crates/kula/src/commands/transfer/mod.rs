//! `kula import` and `kula export`: their arguments, what they print, and what ends them. The records move in `kula-records`.

mod advice;
mod export;
mod import;
mod interrupt;
mod progress;
mod summary;
mod table;

pub use advice::{code, next, verdict, why};
pub use export::run as export;
pub use import::run as import;
pub use progress::{grouped, many};

use crate::{
    cli::{Global, Import},
    client::{Failure, HttpClients},
};
use kula_records::{Dialect, Format, Nodes, TableName};
use kula_types::Consistency;
use std::path::Path;

/// The format of a file, by what was said or by its name.
fn format_of(Import { file, format, .. }: &Import) -> Result<(Format, Dialect), Failure> {
    let found = match (format.map(Into::into), Format::of_input(file)) {
        (Some((Format::Csv, Dialect::Plain)), of_name @ Some((Format::Csv, _))) => of_name,
        (given, of_name) => given.or(of_name),
    };
    found.ok_or_else(|| {
        let file = if is_standard(file) { "standard input".to_string() } else { file.display().to_string() };
        Failure::UnknownFormat { file }
    })
}

fn nodes<'a>(http: &'a HttpClients, at: &str, cql: Option<&str>, global: &Global) -> Result<Nodes<'a>, Failure> {
    Ok(Nodes::find_with_cql(http, at, cql.map(super::cql::address::parse).transpose()?, global.timeout)?)
}

/// Whether this stands for standard input or output.
fn is_standard(file: &Path) -> bool {
    file.as_os_str() == "-"
}

fn level(text: &str) -> Result<Consistency, Failure> {
    text.parse().map_err(|error: kula_types::ConsistencyError| Failure::Usage(error.to_string()))
}

fn table_name(text: &str) -> Result<TableName, Failure> {
    let (keyspace, table) = super::admin::split(text)?;
    let name = |text: &str| text.parse().map_err(|error: kula_types::NameError| Failure::Usage(error.to_string()));
    Ok(TableName { keyspace: name(keyspace)?, table: name(table)? })
}
