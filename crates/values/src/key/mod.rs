//! Keys from the values of their columns, and back: partition keys with Cassandra's bytes, clustering keys with bytes
//! that sort as the values do.

mod form;
mod partition;
#[cfg(test)]
mod tests;

use crate::{Type, ValueError};
use bytes::Bytes;
use kula_lattice::Slice;
use kula_types::{ClusteringKey, limits::KEY_BYTES_MAX};
use serde::{Deserialize, Serialize};
use std::ops::{Bound, Range};

pub use form::{append_element_path, append_element_value, element_path, element_value, put_sortable};
pub use partition::{is_partition_key_of, partition_key, partition_key_values};

/// The order in which the values of a clustering column are stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Order {
    Ascending,
    Descending,
}

/// The properties of a clustering column that decide its bytes in the key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyColumn {
    pub ty: Type,
    pub order: Order,
}

/// A row's clustering key from the value of each column. The key of no columns is empty.
///
/// Two keys of one table compare as their values do, column by column, each in its order. The values must have been
/// checked ([`crate::normal`]). Longer keys than `KEY_BYTES_MAX` are refused.
pub fn clustering_key<V: AsRef<[u8]>>(columns: &[KeyColumn], values: &[V]) -> Result<ClusteringKey, ValueError> {
    match columns.len() == values.len() {
        true => {
            let sent = values.iter().map(|value| value.as_ref().len()).sum();
            Ok(ClusteringKey(bounded_form(beginning(columns, values)?, sent)?.into()))
        }
        false => Err(ValueError::ColumnCount { expected: columns.len(), found: values.len() }),
    }
}

/// The value of each column from a row's clustering key. Values that compare as equal come back as one of them: 1.00 as
/// 1, each NaN as the same one.
pub fn clustering_values(columns: &[KeyColumn], key: &ClusteringKey) -> Result<Vec<Vec<u8>>, ValueError> {
    let mut values = ClusteringValues::default();
    values.read(columns, key.as_bytes())?;
    Ok((0..columns.len()).filter_map(|column| values.get(column)).map(<[u8]>::to_vec).collect())
}

/// A position among the rows of a table with the columns `from`, as that position in a table with the columns `to`. The
/// values must be valid in both. A position is a key or its first columns, perhaps with bytes that mean "after".
pub fn translate_position(from: &[KeyColumn], to: &[KeyColumn], mut position: &[u8]) -> Result<Vec<u8>, ValueError> {
    let mut translated = Vec::new();
    for (old, new) in from.iter().zip(to) {
        if matches!(position.first(), None | Some(&0 | &form::AFTER)) {
            break;
        }
        form::put_column(new, &form::take_column(old, &mut position)?, &mut translated)?;
    }
    let stored = translated.len();
    Ok([&bounded_form(translated, stored)?[..], position].concat())
}

/// The values of the first columns that a position names, and whether it lies after the rows that have them, or before.
pub fn position_values(columns: &[KeyColumn], mut position: &[u8]) -> Result<(Vec<Vec<u8>>, bool), ValueError> {
    let mut values = Vec::new();
    for column in columns {
        if matches!(position.first(), None | Some(&0 | &form::AFTER)) {
            break;
        }
        values.push(form::take_column(column, &mut position)?);
    }
    // A zero after some of the columns lies before all rows that have them, and after all columns it follows that row.
    let is_after = position.first().is_some_and(|byte| *byte != 0 || values.len() == columns.len());
    Ok((values, is_after))
}

/// As `clustering_values`, in memory that serves one key after the other.
#[derive(Default)]
pub struct ClusteringValues {
    bytes: Vec<u8>,
    columns: Vec<Range<usize>>,
}

impl ClusteringValues {
    pub fn read(&mut self, columns: &[KeyColumn], mut key: &[u8]) -> Result<(), ValueError> {
        self.bytes.clear();
        self.columns.clear();
        for column in columns {
            let start = self.bytes.len();
            form::append_column(column, &mut key, &mut self.bytes)?;
            self.columns.push(start..self.bytes.len());
        }
        match key.is_empty() {
            true => Ok(()),
            false => Err(ValueError::ColumnCount { expected: columns.len(), found: columns.len() + 1 }),
        }
    }

    /// The value of a column of the key that was read last.
    #[inline]
    pub fn get(&self, column: usize) -> Option<&[u8]> {
        self.columns.get(column).map(|range| &self.bytes[range.clone()])
    }
}

/// The rows whose first columns have the values `equal`, and whose next columns lie between `from` and `to` in the order
/// of values, whatever the order in which they are stored. A bound has the values of one column or of several, which are
/// then compared as a tuple, `(a, b) > (1, 2)`, and must be stored in the same order ([`ValueError::MixedOrder`]).
///
/// `clustering_slice(columns, &[], Unbounded, Unbounded)` is the whole partition, and with a value for each column in
/// `equal` it is one row.
pub fn clustering_slice<V: AsRef<[u8]>>(
    columns: &[KeyColumn],
    equal: &[V],
    from: Bound<&[V]>,
    to: Bound<&[V]>,
) -> Result<Slice, ValueError> {
    let prefix = beginning(columns, equal)?;
    let next = &columns[equal.len()..];
    if next.is_empty() && !columns.is_empty() && matches!((from, to), (Bound::Unbounded, Bound::Unbounded)) {
        return Ok(Slice::row(ClusteringKey(bounded(prefix)?)));
    }
    let compared = width(from).max(width(to));
    if next.iter().take(compared).any(|column| column.order != next[0].order) {
        return Err(ValueError::MixedOrder);
    }
    let (start, end) = match next.first().map(|column| column.order) {
        Some(Order::Descending) => (to, from),
        Some(Order::Ascending) | None => (from, to),
    };
    let (start_goes_after, end_goes_after) = (matches!(start, Bound::Excluded(_)), !matches!(end, Bound::Excluded(_)));
    let edge = |bound: Bound<&[V]>, goes_after: bool| -> Result<_, ValueError> {
        let mut edge = prefix.clone();
        if let Bound::Included(values) | Bound::Excluded(values) = bound {
            edge.extend_from_slice(&beginning(next, values)?);
        }
        match edge.is_empty() {
            true => Ok(None),
            false => {
                edge.extend(goes_after.then_some(form::AFTER));
                Ok(Some(ClusteringKey(bounded(edge)?)))
            }
        }
    };
    Ok(Slice {
        from: edge(start, start_goes_after)?.map_or(Bound::Unbounded, Bound::Included),
        to: edge(end, end_goes_after)?.map_or(Bound::Unbounded, Bound::Excluded),
    })
}

fn width<V>(bound: Bound<&[V]>) -> usize {
    match bound {
        Bound::Included(values) | Bound::Excluded(values) => values.len(),
        Bound::Unbounded => 0,
    }
}

/// The common prefix of the keys of all rows that have these values in their first columns.
fn beginning<V: AsRef<[u8]>>(columns: &[KeyColumn], values: &[V]) -> Result<Vec<u8>, ValueError> {
    if values.len() > columns.len() {
        return Err(ValueError::ColumnCount { expected: columns.len(), found: values.len() });
    }
    let lengths = columns.iter().zip(values).map(|(column, value)| form::expected_len(&column.ty, value.as_ref()));
    let mut key = Vec::with_capacity(lengths.sum());
    columns.iter().zip(values).try_for_each(|(column, value)| form::put_column(column, value.as_ref(), &mut key))?;
    Ok(key)
}

/// As `bounded`, with an error that counts the bytes which the user has `sent`.
fn bounded_form(form: Vec<u8>, sent: usize) -> Result<Vec<u8>, ValueError> {
    check_form(form.len(), sent).map(|()| form)
}

fn check_form(stored: usize, sent: usize) -> Result<(), ValueError> {
    match stored {
        ..=KEY_BYTES_MAX => Ok(()),
        stored => Err(ValueError::StoredLength { sent, stored, max: KEY_BYTES_MAX }),
    }
}

fn bounded(key: Vec<u8>) -> Result<Bytes, ValueError> {
    match key.len() {
        ..=KEY_BYTES_MAX => Ok(Bytes::from(key)),
        found => Err(ValueError::KeyLength { max: KEY_BYTES_MAX, found }),
    }
}
