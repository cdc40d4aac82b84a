//! The sizes of large rows and partitions, which each memtable and SSTable knows for its own part of them.

use crate::limits;
use kula_types::{ClusteringKey, DecoratedKey, TableId};
use std::collections::BTreeMap;

/// A row or a partition.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Item {
    pub table: TableId,
    pub key: DecoratedKey,
    pub scope: Scope,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Scope {
    Partition,
    /// A row, or with `None` the static row.
    Row(Option<ClusteringKey>),
}

/// Uncompressed bytes by item. A sum over several sources includes the values that compaction will drop.
pub type Sizes = BTreeMap<Item, u64>;

/// Adds the sizes of one more source. The smaller half is forgotten if there are too many.
pub(crate) fn add_sizes(sum: &mut Sizes, source: &Sizes) {
    for (item, bytes) in source {
        *sum.entry(item.clone()).or_default() += bytes;
    }
    if sum.len() > limits::SIZES_MAX {
        let mut items = Vec::from_iter(std::mem::take(sum));
        items.sort_by_key(|(_, bytes)| *bytes);
        sum.extend(items.into_iter().rev().take(limits::SIZES_MAX / 2));
    }
}
