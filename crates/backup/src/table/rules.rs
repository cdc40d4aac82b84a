//! The rules that a table has for written rows, and that the source of its restore did not have. Pure.
//!
//! Only those are checked: a row that is older than an index of its own table was legal there, and a restore must bring it back.

use crate::BackupError;
use kula_index::{
    Form, Index, Part, Source, ViewKey,
    limits::{INDEXED_BYTES_MAX, SAI_INDEXED_BYTES_MAX},
};
use kula_lattice::{Partition, RowView};
use kula_placement::Partitioner;
use kula_schema::{CqlOption, IndexDefinition, Table, View};
use kula_types::{ClusteringKey, ColumnId, DecoratedKey, Name, Timestamp};

/// The word with which the option `extensions` records `COMPACT STORAGE`.
const COMPACT: &str = "kula.compact_storage";

pub(crate) struct Rules {
    /// As `keyspace.table`.
    table: String,
    /// Each index with its name, and the longest value that it takes.
    indexes: Vec<(String, Index, usize)>,
    views: Vec<(Name, ViewKey)>,
    /// Whether a row exists only through its values, so that none has a marker.
    is_compact: bool,
}

impl Rules {
    pub fn new(source: &Table, target: &Table) -> Rules {
        let of_index = |table: &Table, definition: &IndexDefinition| {
            let form = table.index(definition).ok().map(|index| index.form);
            (table.index_target(definition), definition.class.is_some(), form)
        };
        let known = Vec::from_iter(source.indexes().map(|(_, it)| of_index(source, it)));
        let indexes = target.indexes().filter(|(_, it)| !known.contains(&of_index(target, it)));
        let indexes = indexes.filter_map(|(name, definition)| {
            let max = if definition.class.is_some() { SAI_INDEXED_BYTES_MAX } else { INDEXED_BYTES_MAX };
            let index = target.index(definition).ok().filter(|index| index.part != Part::Keys)?;
            matches!(index.source, Source::Static(_) | Source::Regular(_)).then(|| (name.to_string(), index, max))
        });
        let of_view = |table: &Table, name: &Name, view: &View| {
            let shape = table.shape_of_view(name, view);
            [shape.partition_key, shape.clustering].map(|key| Vec::from_iter(key.into_iter().map(|it| it.name)))
        };
        let known = Vec::from_iter(source.views().map(|(name, view)| of_view(source, name, view)));
        let views = target.views().filter(|(name, view)| !known.contains(&of_view(target, name, view)));
        let views = views.map(|(name, view)| (name.clone(), target.view_key(view, Partitioner::function_of)));
        Rules {
            table: format!("{}.{}", target.keyspace, target.name),
            indexes: indexes.collect(),
            views: views.collect(),
            is_compact: is_compact(target) && !is_compact(source) && !target.columns.is_empty(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.indexes.is_empty() && self.views.is_empty() && !self.is_compact
    }

    /// Fails if a write could not have stored what is alive of this piece. It must be in the target's terms.
    pub fn check(&self, key: &DecoratedKey, piece: &Partition, now: Timestamp) -> Result<(), BackupError> {
        if self.is_empty() {
            return Ok(());
        }
        let view = piece.view(now, None);
        let of_rows = || view.rows.iter().find_map(|(at, row)| self.fault_of_row(key, at, row));
        // The token finds the row, and shows no value that a mask may hide.
        self.fault_for_indexes(&view.statics).or_else(of_rows).map_or(Ok(()), |fault| {
            let why = format!("{} does not take a restored row with the token {}: {fault}", self.table, key.token.0);
            Err(BackupError::RowRefused { why })
        })
    }

    fn fault_of_row(&self, key: &DecoratedKey, at: &ClusteringKey, row: &RowView) -> Option<String> {
        if self.is_compact && row.marker.is_some() {
            return Some("it exists without its values too, which no row with COMPACT STORAGE does".into());
        }
        let is_too_long = |view: &ViewKey| {
            let cell = view.cell().map_or(Some(&[][..]), |column| values(row, column).next());
            cell.is_some_and(|cell| view.is_too_long(&key.key, at.as_bytes(), cell))
        };
        let of_view = self.views.iter().find(|(_, view)| is_too_long(view));
        of_view
            .map(|(name, _)| format!("its key in the view {name} is too long"))
            .or_else(|| self.fault_for_indexes(row))
    }

    fn fault_for_indexes(&self, row: &RowView) -> Option<String> {
        self.indexes.iter().find_map(|(name, index, max)| {
            let (Source::Static(column) | Source::Regular(column)) = index.source else { return None };
            values(row, column).find_map(|value| match index.form {
                _ if value.len() > *max => {
                    Some(format!("a value has {} bytes, and the index {name} takes at most {max}", value.len()))
                }
                Form::Vectors(similarity) if !value.is_empty() => {
                    similarity.fault(value).map(|rule| format!("the vector for the index {name} {rule}"))
                }
                Form::Vectors(_) | Form::Terms(_) => None,
            })
        })
    }
}

fn values(row: &RowView, column: ColumnId) -> impl Iterator<Item = &[u8]> {
    let cells = row.cells.iter().filter(move |(id, _)| id.column == column);
    cells.filter_map(|(_, cell)| Some(&cell.lww.as_ref()?.body.bytes()?[..]))
}

fn is_compact(table: &Table) -> bool {
    CqlOption::named("extensions").and_then(|option| table.options.cql(option)).is_some_and(|it| it.contains(COMPACT))
}
