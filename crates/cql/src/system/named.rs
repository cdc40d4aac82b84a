//! The part of a system table that a statement names, so that the other rows need not be computed.

use bytes::Bytes;
use std::collections::BTreeSet;

/// The values that `=` or `IN` allow in two columns of a table's key; None for any. Rows with other values may be left out.
#[derive(Clone, Debug, Default)]
pub struct Named {
    /// The values of the first column of the partition key.
    pub partitions: Option<BTreeSet<Bytes>>,
    /// The values of the first clustering column.
    pub rows: Option<BTreeSet<Bytes>>,
}

impl Named {
    /// The value of the first column, if the statement allows only one.
    pub fn only_partition(&self) -> Option<&[u8]> {
        self.partitions.as_ref().filter(|all| all.len() == 1)?.first().map(|only| &only[..])
    }
}

/// The values that are texts, or `all` if the statement names none.
pub(super) fn texts_or<'a>(named: Option<&'a BTreeSet<Bytes>>, all: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    match named {
        Some(values) => values.iter().filter_map(|value| std::str::from_utf8(value).ok()).collect(),
        None => all.collect(),
    }
}
