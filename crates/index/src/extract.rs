//! An index, and the terms or the vector that it takes from one version of a row.

use crate::{Analyzer, Similarity, term};
use kula_lattice::{Partition, Row, codec::ShownCells};
use kula_types::{ColumnId, PartitionKey, Timestamp};
use kula_values::{
    KeyColumn, Type,
    key::{ClusteringValues, element_value, partition_key_values},
};

/// Identifies the contents of an index within its table. Two indexes that differ only in name or spelling share it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct IndexId(pub u64);

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Index {
    pub id: IndexId,
    pub source: Source,
    /// The type of the column.
    pub ty: Type,
    pub part: Part,
    pub form: Form,
}

/// The place of the indexed column.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Source {
    PartitionKey { position: usize, columns: usize },
    Clustering { position: usize, columns: Vec<KeyColumn> },
    Static(ColumnId),
    Regular(ColumnId),
}

/// The part of a column that gives terms. All but `Whole` are of a collection that is not frozen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    Whole,
    Keys,
    /// Elements of a list or set, or values of a map.
    Values,
    Entries,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    Terms(Analyzer),
    Vectors(Similarity),
}

/// One version of a row, or of a partition's key and static cells.
#[derive(Clone, Copy)]
pub struct Entry<'a> {
    pub key: &'a [u8],
    /// The clustering key; None for the partition itself.
    pub row: Option<&'a [u8]>,
    pub cells: Cells<'a>,
}

#[derive(Clone, Copy)]
pub enum Cells<'a> {
    None,
    Encoded(&'a [u8]),
    Decoded(&'a Row),
}

impl<'a> Entry<'a> {
    /// The partition itself, and then its rows.
    pub fn all_of(key: &'a [u8], partition: &'a Partition) -> impl Iterator<Item = Entry<'a>> {
        let statics = partition.statics.as_deref().map_or(Cells::None, Cells::Decoded);
        let encoded = partition.rows.encoded().into_iter().flat_map(|rows| rows.rows());
        let encoded = encoded.map(|(row, cells)| (Some(row), Cells::Encoded(cells)));
        let decoded =
            partition.rows.unless_encoded().iter().map(|(row, cells)| (Some(row.as_bytes()), Cells::Decoded(cells)));
        [(None, statics)].into_iter().chain(encoded).chain(decoded).map(move |(row, cells)| Entry { key, row, cells })
    }
}

impl Cells<'_> {
    /// Visits the path and the value of each cell of a column. Expired values count, because only the reader knows the time.
    pub(crate) fn of_column(self, column: ColumnId, mut visit: impl FnMut(&[u8], &[u8])) {
        match self {
            Cells::None => {}
            Cells::Encoded(row) => ShownCells::open(row, Timestamp::MIN)
                .skip_while(|cell| cell.column < column)
                .take_while(|cell| cell.column == column)
                .for_each(|cell| visit(cell.path, cell.body)),
            Cells::Decoded(row) => {
                let own = row.cells.iter().filter(|(id, _)| id.column == column);
                let values = own.filter_map(|(id, cell)| Some((&id.path, cell.lww.as_ref()?.body.bytes()?)));
                values.for_each(|(path, value)| visit(path, value));
            }
        }
    }

    /// Whether this version could make the row exist.
    pub(crate) fn have_value(self) -> bool {
        match self {
            Cells::None => false,
            Cells::Encoded(row) => {
                let mut cells = ShownCells::open(row, Timestamp::MIN);
                cells.has_marker || cells.next().is_some()
            }
            Cells::Decoded(row) => row.marker.is_some() || row.cells.values().any(|cell| cell.lww.is_some()),
        }
    }
}

impl Index {
    /// Whether candidates are whole partitions, and not rows.
    pub fn is_of_partitions(&self) -> bool {
        matches!(self.source, Source::PartitionKey { .. } | Source::Static(_))
    }

    /// Emits the terms of an entry, or its vector in the form of `Similarity::pack`. `buffer` is scratch memory.
    pub fn extract(&self, entry: Entry<'_>, buffer: &mut Vec<u8>, mut emit: impl FnMut(&[u8])) {
        let mut take = |path: &[u8], value: &[u8]| {
            buffer.clear();
            match self.form {
                Form::Terms(analyzer) => self.put_term(analyzer, path, value, buffer),
                Form::Vectors(similarity) => similarity.pack(value, buffer),
            }
            if !buffer.is_empty() {
                emit(buffer);
            }
        };
        match (&self.source, entry.row) {
            (Source::Static(column), None) | (Source::Regular(column), Some(_)) => entry.cells.of_column(*column, take),
            (Source::PartitionKey { position, columns }, None) => {
                let values = partition_key_values(*columns, &PartitionKey::copy_from(entry.key)).unwrap_or_default();
                values.get(*position).into_iter().for_each(|value| take(&[], value));
            }
            (Source::Clustering { position, columns }, Some(row)) if entry.cells.have_value() => {
                let mut values = ClusteringValues::default();
                match values.read(columns, row).ok().and_then(|()| values.get(*position)) {
                    Some(value) => take(&[], value),
                    None if matches!(self.form, Form::Terms(_)) => emit(term::UNSORTABLE),
                    None => {}
                }
            }
            (Source::Static(_) | Source::PartitionKey { .. }, Some(_))
            | (Source::Regular(_) | Source::Clustering { .. }, _) => {}
        }
    }

    fn put_term(&self, analyzer: Analyzer, path: &[u8], value: &[u8], out: &mut Vec<u8>) {
        let ty = self.term_type();
        let put = match (self.part, &self.ty) {
            // The path of a cell is the sortable form of its key.
            (Part::Keys, _) | (Part::Values, Type::Set(_)) if analyzer.is_identity() => {
                out.extend_from_slice(path);
                Ok(())
            }
            (Part::Keys, _) | (Part::Values, Type::Set(_)) => {
                element_value(ty, path).and_then(|key| term::put(ty, analyzer, &key, out))
            }
            (Part::Entries, _) => {
                out.extend_from_slice(path);
                term::put(ty, analyzer, value, out)
            }
            (Part::Whole | Part::Values, _) => term::put(ty, analyzer, value, out),
        };
        term::finish(put.is_ok(), out);
    }

    /// The type of the values that are terms. For entries it is that of the map's values.
    pub fn term_type(&self) -> &Type {
        match (self.part, &self.ty) {
            (Part::Keys, Type::Map(key, _)) => key,
            (Part::Values | Part::Entries, Type::List(value) | Type::Set(value) | Type::Map(_, value)) => value,
            (_, whole) => whole,
        }
    }
}
