//! The plan of a `SELECT`: its steps in the order in which a row passes them. `execute` carries it out.

use super::{
    filter::Filter, inputs::RowInputs, projection::Projection, restrictions::Restrictions, selectors::Selection,
    sink::SortColumn,
};
use crate::{
    definitions::{Table, TableIndex},
    markers::Markers,
    protocol,
    term::Term,
};
use kula_index::Similarity;
use std::sync::Arc;

/// A statement, ready to be carried out any number of times.
#[derive(Clone, Debug)]
pub struct Plan {
    pub markers: Markers,
    pub table: Arc<Table>,
    /// The columns of the result.
    pub columns: Arc<[protocol::Column]>,
    pub(super) access: Access,
    /// The keys and slices that bound the access, and the filters.
    pub(super) restrictions: Restrictions,
    /// Whether only the first row of each partition goes on.
    pub(super) is_distinct: bool,
    pub(super) grouping: Grouping,
    pub(super) order: Order,
    pub(super) per_partition_limit: Option<Box<Term>>,
    pub(super) limit: Option<Box<Term>>,
    /// The duration of `USING TIMEOUT`.
    pub timeout: Option<Box<Term>>,
    pub(super) bypasses_cache: bool,
    pub allows_filtering: bool,
    pub(super) selection: Selection,
    pub(super) inputs: RowInputs,
    /// The inputs of a row that its filters test, and the others, which only rows that pass need.
    pub(super) tested_inputs: RowInputs,
    pub(super) untested_inputs: RowInputs,
    pub(super) projection: Option<Projection>,
    /// The stored cells that the inputs come from; None if those are all.
    pub(super) needed: Option<super::needed::Needed>,
    /// Whether static cells are read: to be shown or tested, or because a partition that has nothing else is a row.
    pub(super) has_statics: bool,
    /// The plan for a role without `UNMASK`; None if the table has no masks.
    pub masked: Option<Box<Plan>>,
    /// Whether the rows of the result, or their order, tell something about the clear value of a masked column.
    pub tests_masked: bool,
}

/// The way to the rows that may belong to the result. No path decides the result: every row passes all filters.
#[derive(Clone, Debug)]
pub(super) enum Access {
    /// The partitions that the statement names.
    Keys,
    /// All partitions of a range of tokens.
    Scan,
    /// The candidates of one or more indexes, in a range of tokens or in the one partition that is named.
    Index(Vec<Lookup>),
}

/// A search of an index.
#[derive(Clone, Debug)]
pub(super) struct Lookup {
    pub of: TableIndex,
    /// One condition, or a lower and an upper bound.
    pub conditions: Vec<Filter>,
}

#[derive(Clone, Debug)]
pub(super) enum Grouping {
    /// Each row is shown by itself.
    None,
    /// All rows make one, also if there are none.
    All,
    /// Successive rows with equal values of these terms make one.
    By(Vec<Term>),
}

#[derive(Clone, Debug)]
pub(super) enum Order {
    /// The order of reading. With `is_reverse` the rows of a partition are read from last to first.
    Stored {
        is_reverse: bool,
    },
    /// `ORDER BY`, where `IN` may name several partitions.
    Merged {
        is_reverse: bool,
        by: Vec<SortColumn>,
    },
    Nearest(Box<Ranking>),
}

/// `ORDER BY .. ANN OF`.
#[derive(Clone, Debug)]
pub(super) struct Ranking {
    pub of: TableIndex,
    pub similarity: Similarity,
    pub vector: Term,
    /// Position of the row's vector among the inputs.
    pub input: usize,
    /// The input that takes the row's score.
    pub score: SortColumn,
}

impl Order {
    pub fn is_reverse(&self) -> bool {
        match self {
            Order::Stored { is_reverse } | Order::Merged { is_reverse, .. } => *is_reverse,
            Order::Nearest(_) => false,
        }
    }

    /// The inputs by which rows are sorted after they were read.
    pub fn columns(&self) -> &[SortColumn] {
        match self {
            Order::Stored { .. } => &[],
            Order::Merged { by, .. } => by,
            Order::Nearest(ranking) => std::slice::from_ref(&ranking.score),
        }
    }
}

impl Plan {
    /// Whether rows may be sorted after they were read. Such a result must fit one page.
    pub(crate) fn may_sort(&self) -> bool {
        !matches!(self.order, Order::Stored { .. })
    }

    /// The access path in words, for traces and warnings.
    pub fn access_path(&self) -> String {
        let within = if self.restrictions.is_scan() { "" } else { ", within one partition" };
        let path = match &self.access {
            Access::Keys => "partitions by key".into(),
            Access::Scan => "scan of the table".into(),
            Access::Index(lookups) => {
                format!("index {}{within}", Vec::from_iter(lookups.iter().map(|it| &*it.of.name)).join(" and "))
            }
        };
        match &self.order {
            Order::Nearest(ranking) if self.restrictions.is_scan() => {
                format!("nearest vectors by index {}; if few of them pass the filters, {path}", ranking.of.name)
            }
            Order::Stored { .. } | Order::Merged { .. } | Order::Nearest(_) => path,
        }
    }
}
