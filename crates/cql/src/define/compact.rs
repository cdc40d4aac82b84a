//! Tables `WITH COMPACT STORAGE`: their mark in the schema, and Cassandra's rules for their columns
//! (`docs/adr/0085-setup-scripts-run-to-their-end.md`). They are stored like any other table. Pure.

use super::{
    impossible,
    options::{Entries, map_literal},
    storage_options::map_entries,
};
use crate::refusal::Reason;
use kula_schema::{CqlOption, IndexedColumn, NewColumns, OptionRegisters, Table, TableChange, TableOptions};

/// The entry of the option `extensions` that marks a table. No statement sets, removes or shows it.
pub(super) const EXTENSION_COMPACT: &str = "kula.compact_storage";
const EXTENSIONS: &str = "extensions";

pub(crate) fn is_compact(table: &Table) -> bool {
    // Every plan of a write asks, and the search spares nearly all of them the parsing.
    let has_word = CqlOption::named(EXTENSIONS).and_then(|option| table.options.cql(option));
    has_word.is_some_and(|literal| literal.contains(EXTENSION_COMPACT))
        && extensions(&table.options).contains_key(EXTENSION_COMPACT)
}

fn extensions(options: &OptionRegisters) -> Entries {
    let entries = |option| Some(map_entries(option, options.cql(option)?));
    CqlOption::named(EXTENSIONS).and_then(entries).unwrap_or_default()
}

/// The options of a statement, with the mark among the entries that it gives `extensions`.
pub(super) fn marked(options: &TableOptions, given: &Entries) -> Result<TableOptions, Reason> {
    let (mut options, mut entries) = (options.clone(), given.clone());
    entries.insert(EXTENSION_COMPACT.into(), "true".into());
    options.set_cql(EXTENSIONS, &map_literal(&entries)).map_err(impossible)?;
    Ok(options)
}

fn refused(rule: &str) -> Result<(), Reason> {
    Err(impossible(format!("a table with COMPACT STORAGE {rule}")))
}

pub(super) fn check_columns(columns: &NewColumns) -> Result<(), Reason> {
    match (columns.clustering.len(), columns.regular.len()) {
        _ if !columns.statics.is_empty() => refused("has no static columns"),
        _ if columns.regular.iter().any(|column| column.ty.is_multi_cell()) => {
            refused("has only frozen collections and user types")
        }
        (0, 0) => refused("needs a clustering column, or a column outside of its key"),
        (1.., 2..) => refused("and clustering columns has at most one column outside of its key"),
        _ => Ok(()),
    }
}

/// Refuses the changes that a compact table does not take.
pub(super) fn check_change(table: &Table, change: &TableChange) -> Result<(), Reason> {
    match change {
        _ if !is_compact(table) => Ok(()),
        TableChange::AddColumns(_) => refused("takes no new columns"),
        TableChange::DropColumns(names) | TableChange::DropColumnsAt(names, _)
            if table.shown_columns().keys().all(|column| names.contains(column))
                && !table.shown_columns().is_empty() =>
        {
            refused("keeps its last column outside of the key")
        }
        TableChange::CreateIndex(_, index)
            if !table.clustering.is_empty() || !matches!(index.column, IndexedColumn::Cell(_)) =>
        {
            refused("takes an index only if it has no clustering columns, and only outside of its key")
        }
        _ => Ok(()),
    }
}
