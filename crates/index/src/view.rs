//! The key of a materialized view, as terms that sort in the view's order (`docs/mechanism/views.md`).
//!
//! A term has the view's token, partition key and clustering key, and then the key and the token of the table's row. So a
//! search needs no data block to name a row, or to tell whether its range has it.

use crate::{
    Entry, IndexId, IndexQuery, Place, Sought, TermRange,
    place::{AFTER, AT, BEFORE, WITHIN, put, put_place, take},
};
use kula_types::{ClusteringKey, ColumnId, DecoratedKey, PartitionKey, Token};
use kula_values::{
    KeyColumn, Order, Type, ValueError,
    key::{ClusteringValues, clustering_key, partition_key, partition_key_values, put_sortable},
};
use std::ops::{Bound, Range};

/// First bytes of terms. No term of an index begins with either, which `encoded_ranges` relies on.
pub(crate) const UNORDERED: u8 = 0xfd;
pub(crate) const ORDERED: u8 = 0xfe;

/// Bytes up to which a key is surely within the limits of length.
const SHORT_BYTES: usize = 1_024;

/// The way from a row of a table to its key in one view.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ViewKey {
    pub id: IndexId,
    pub base: BaseKey,
    pub partition_key: Vec<KeyPart>,
    pub clustering: Vec<KeyPart>,
    pub clustering_columns: Vec<KeyColumn>,
    pub filters: Vec<KeyFilter>,
}

/// The primary key of a view's table.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BaseKey {
    pub partition_columns: usize,
    pub clustering: Vec<KeyColumn>,
    pub token_of: fn(&PartitionKey) -> Token,
}

/// The place in the table of a column of a view's key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum KeyPart {
    PartitionKey(usize),
    Clustering(usize),
    Cell(ColumnId),
}

/// A condition on columns of the table's key. Every replica decides it alike, because a row's key never changes.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct KeyFilter {
    pub parts: Vec<KeyPart>,
    pub columns: Vec<KeyColumn>,
    /// The clustering keys of these columns that pass.
    pub passing: Vec<Range<Vec<u8>>>,
}

/// The key of a row in a view. These sort as the terms do.
pub type ViewPlace = (DecoratedKey, ClusteringKey);

/// A term, taken apart.
#[non_exhaustive]
pub struct Candidate {
    /// The row's key in the view; None if the node that made the term could not form that key.
    pub place: Option<ViewPlace>,
    /// The key of the table's row.
    pub row: (PartitionKey, ClusteringKey),
}

impl BaseKey {
    pub fn new(partition_columns: usize, clustering: Vec<KeyColumn>, token_of: fn(&PartitionKey) -> Token) -> BaseKey {
        BaseKey { partition_columns, clustering, token_of }
    }
}

impl KeyFilter {
    pub fn new(parts: Vec<(KeyPart, Type)>, passing: Vec<Range<Vec<u8>>>) -> KeyFilter {
        let (parts, columns) =
            parts.into_iter().map(|(part, ty)| (part, KeyColumn { ty, order: Order::Ascending })).unzip();
        KeyFilter { parts, columns, passing }
    }
}

/// The id covers all but the types, which `ALTER TYPE` changes.
impl PartialEq for ViewKey {
    fn eq(&self, other: &ViewKey) -> bool {
        (self.id, &self.base.clustering, &self.clustering_columns, &self.filters)
            == (other.id, &other.base.clustering, &other.clustering_columns, &other.filters)
    }
}

impl ViewKey {
    pub fn new(
        id: IndexId,
        base: BaseKey,
        partition_key: Vec<KeyPart>,
        clustering: Vec<(KeyPart, KeyColumn)>,
        filters: Vec<KeyFilter>,
    ) -> ViewKey {
        let (clustering, clustering_columns) = clustering.into_iter().unzip();
        ViewKey { id, base, partition_key, clustering, clustering_columns, filters }
    }

    /// The column of the key that is outside the table's key. There is at most one.
    pub fn cell(&self) -> Option<ColumnId> {
        let mut parts = self.partition_key.iter().chain(&self.clustering);
        parts.find_map(|part| if let KeyPart::Cell(column) = part { Some(*column) } else { None })
    }

    /// Whether a partition of the view has the rows of one partition of the table.
    pub fn keeps_partitions(&self) -> bool {
        self.partition_key.iter().copied().eq((0..self.base.partition_columns).map(KeyPart::PartitionKey))
    }

    /// Whether a node can meet a value that it cannot order, such as one with a field of which it has not heard yet.
    pub fn may_lack_order(&self) -> bool {
        let mut columns = self.base.clustering.iter().chain(&self.clustering_columns);
        columns.any(|column| !column.ty.user_types().is_empty())
    }

    /// The key in the view of a row whose `cell` has this value; None if a filter leaves the row out.
    pub fn place(&self, key: &PartitionKey, row: &[u8], cell: &[u8]) -> Result<Option<ViewPlace>, ValueError> {
        self.place_by(key, row, cell, |key, row| {
            Ok((self.partition_of(key)?, clustering_key(&self.clustering_columns, row)?))
        })
    }

    /// A place near the key of a row that `is_too_long`, so that the reads which should show the row meet its term and fail.
    /// No query can name a partition key that is too long, so such a row is put where scans begin.
    fn place_of_long(&self, key: &PartitionKey, row: &[u8], cell: &[u8]) -> Option<ViewPlace> {
        let shortened = |key: &[&[u8]], row: &[&[u8]]| {
            let mut start = Vec::new();
            for (value, column) in row.iter().zip(&self.clustering_columns) {
                put_column(column, value, &mut start)?;
            }
            start.truncate(SHORT_BYTES);
            Ok((self.partition_of(key).unwrap_or_else(|_| first_partition()), ClusteringKey(start.into())))
        };
        self.place_by(key, row, cell, shortened).unwrap_or_else(|_| Some((first_partition(), ClusteringKey::default())))
    }

    fn partition_of(&self, values: &[&[u8]]) -> Result<DecoratedKey, ValueError> {
        match partition_key(values) {
            // As in Cassandra, a scan shows such a row first, although no query can name its key.
            Err(ValueError::EmptyKey) => Ok(first_partition()),
            key => key.map(|key| DecoratedKey::new((self.base.token_of)(&key), key)),
        }
    }

    /// `place` makes the key from the values of the view's partition key and clustering columns.
    fn place_by(
        &self,
        key: &PartitionKey,
        row: &[u8],
        cell: &[u8],
        place: impl FnOnce(&[&[u8]], &[&[u8]]) -> Result<ViewPlace, ValueError>,
    ) -> Result<Option<ViewPlace>, ValueError> {
        let (of_partition, mut of_row) =
            (partition_key_values(self.base.partition_columns, key)?, ClusteringValues::default());
        of_row.read(&self.base.clustering, row)?;
        let value = |part: &KeyPart| match *part {
            KeyPart::PartitionKey(position) => of_partition.get(position).map_or(&[][..], |value| value),
            KeyPart::Clustering(position) => of_row.get(position).unwrap_or_default(),
            KeyPart::Cell(_) => cell,
        };
        let values = |parts: &[KeyPart]| Vec::from_iter(parts.iter().map(value));
        for KeyFilter { parts, columns, passing } in &self.filters {
            let tested = clustering_key(columns, &values(parts))?;
            if !passing.iter().any(|range| (&range.start[..]..&range.end[..]).contains(&tested.as_bytes())) {
                return Ok(None);
            }
        }
        place(&values(&self.partition_key), &values(&self.clustering)).map(Some)
    }

    pub fn base_token(&self, key: &PartitionKey) -> Token {
        (self.base.token_of)(key)
    }

    /// Whether the view cannot show a row because its key there passes the limits of length.
    pub fn is_too_long(&self, key: &PartitionKey, row: &[u8], cell: &[u8]) -> bool {
        key.as_bytes().len() + row.len() + cell.len() > SHORT_BYTES
            && matches!(self.place(key, row, cell), Err(ValueError::KeyLength { .. } | ValueError::StoredLength { .. }))
    }

    /// Writes the clustering key of `place` for a view that `keeps_partitions`, without an allocation. False if the row has no
    /// place, or if `may_begin` rejects the first columns of its key. `values` is scratch memory.
    pub fn put_clustering(
        &self,
        (key, row, cell): (&PartitionKey, &[u8], &[u8]),
        may_begin: impl Fn(&[u8]) -> bool,
        values: &mut ClusteringValues,
        out: &mut Vec<u8>,
    ) -> bool {
        let mut is_read = false;
        out.clear();
        for (part, column) in self.clustering.iter().zip(&self.clustering_columns) {
            let mut value = cell;
            if let KeyPart::Clustering(position) = *part {
                if !std::mem::replace(&mut is_read, true) && values.read(&self.base.clustering, row).is_err() {
                    return false;
                }
                value = values.get(position).unwrap_or_default();
            }
            if put_column(column, value, out).is_err() || !may_begin(out) {
                return false;
            }
        }
        (self.filters.is_empty() && out.len() + cell.len() <= SHORT_BYTES)
            || matches!(self.place(key, row, cell), Ok(Some(_)))
    }

    /// Emits the term of one version of a row, if it has one. `buffer` is scratch memory.
    pub fn extract(&self, entry: Entry<'_>, buffer: &mut Vec<u8>, mut emit: impl FnMut(&[u8])) {
        let Some(row) = entry.row else { return };
        let mut take = |_: &[u8], cell: &[u8]| {
            let key = PartitionKey::copy_from(entry.key);
            buffer.clear();
            let place = match self.place(&key, row, cell) {
                Err(ValueError::KeyLength { .. } | ValueError::StoredLength { .. }) => {
                    Ok(self.place_of_long(&key, row, cell))
                }
                place => place,
            };
            match place {
                Ok(Some(place)) => put_row(&place.0, place.1.as_bytes(), AT, buffer),
                Ok(None) => return,
                Err(_) => buffer.push(UNORDERED),
            }
            put_place(entry.key, Some(row), buffer);
            buffer.extend(token_bytes((self.base.token_of)(&key)));
            emit(buffer);
        };
        match self.cell() {
            Some(column) => entry.cells.of_column(column, take),
            None if entry.cells.have_value() => take(&[], &[]),
            None => {}
        }
    }

    /// The search for the first terms of these ranges in `order`. The ranges ascend, and are not empty.
    pub fn query(&self, ranges: &[TermRange], order: Order) -> IndexQuery {
        IndexQuery::new(self.id, Sought::View { ranges: ranges.to_vec(), order })
    }
}

fn first_partition() -> DecoratedKey {
    DecoratedKey::new(Token::MIN, PartitionKey::EMPTY)
}

#[inline]
fn put_column(column: &KeyColumn, value: &[u8], out: &mut Vec<u8>) -> Result<(), ValueError> {
    let start = out.len();
    put_sortable(&column.ty, value, out)?;
    if column.order == Order::Descending {
        out[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
    Ok(())
}

fn token_bytes(token: Token) -> [u8; 8] {
    (token.0 ^ i64::MIN).to_be_bytes()
}

fn token_of(bytes: [u8; 8]) -> Token {
    Token(i64::from_be_bytes(bytes) ^ i64::MIN)
}

fn put_row(key: &DecoratedKey, row: &[u8], tag: u8, out: &mut Vec<u8>) {
    put_partition(key, WITHIN, out);
    put(row, tag, out);
}

fn put_partition(key: &DecoratedKey, tag: u8, out: &mut Vec<u8>) {
    out.push(ORDERED);
    out.extend(token_bytes(key.token));
    put(key.key.as_bytes(), tag, out);
}

/// The terms of rows without a key in the view. A reader that can form the key puts them in their places.
pub fn unordered_terms() -> TermRange {
    vec![UNORDERED]..vec![ORDERED]
}

/// The terms of the view's partitions with these tokens, both included.
pub fn terms_of_tokens(first: Token, last: Token) -> TermRange {
    let edge = |token: Token| [&[ORDERED][..], &token_bytes(token)].concat();
    edge(first)..last.0.checked_add(1).map_or_else(|| vec![ORDERED + 1], |next| edge(Token(next)))
}

/// The terms of the rows between two bounds in a partition of the view.
pub fn terms_of_rows(key: &DecoratedKey, from: Bound<&ClusteringKey>, to: Bound<&ClusteringKey>) -> TermRange {
    let edge = |bound: Bound<&ClusteringKey>, [included, excluded]: [u8; 2]| {
        let mut edge = Vec::new();
        match bound {
            Bound::Included(row) => put_row(key, row.as_bytes(), included, &mut edge),
            Bound::Excluded(row) => put_row(key, row.as_bytes(), excluded, &mut edge),
            Bound::Unbounded => put_partition(key, included, &mut edge),
        }
        edge
    };
    edge(from, [BEFORE, AFTER])..edge(to, [AFTER, BEFORE])
}

/// The token of the table's row that a term names.
pub fn base_token(term: &[u8]) -> Token {
    term.last_chunk().map_or(Token::MIN, |bytes| token_of(*bytes))
}

impl Candidate {
    /// The candidate that a term names; None for bytes that are no term.
    pub fn of(term: &[u8]) -> Option<Candidate> {
        let (kind, mut rest) = term.split_first()?;
        let mut place = None;
        if *kind == ORDERED {
            let token = token_of(rest.split_off(..8)?.try_into().ok()?);
            let ((key, _), (row, _)) = (take(&mut rest)?, take(&mut rest)?);
            place = Some((DecoratedKey::new(token, PartitionKey(key.into())), ClusteringKey(row.into())));
        }
        match Place::of(&DecoratedKey::new(Token::MIN, PartitionKey::copy_from(rest)))? {
            Place::Row(key, row) => Some(Candidate { place, row: (key, row) }),
            _ => None,
        }
    }
}
