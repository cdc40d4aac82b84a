//! The reads that a `SELECT` needs from the cluster.

use crate::{
    definitions,
    system::{Named, SystemRow},
};
use kula_coordinator::{
    Counted, Isolation, ReadAnswer, RowSelection, RowsAnswer, ScanAnswer, ScanPosition, ScanRowsAnswer, SearchAnswer,
};
use kula_index::IndexQuery;
use kula_schema::Table;
use kula_types::{DecoratedKey, Mono, PartitionKey, Token};
use std::{ops::RangeInclusive, sync::Arc};

/// A range of rows of a table. The fields are those of `kula_coordinator::RowsScan`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RowScan {
    pub from: ScanPosition,
    pub through: Token,
    pub rows_max: usize,
    pub rows_of_partition_max: usize,
    pub bytes_max: usize,
    pub has_statics: bool,
}

/// A search of an index. The fields are those of `kula_coordinator::IndexSearch`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RowSearch {
    pub search: IndexQuery,
    pub after: DecoratedKey,
    pub through: Token,
    pub count_max: usize,
}

impl RowSearch {
    pub(super) fn of_tokens(search: IndexQuery, tokens: &RangeInclusive<Token>, count_max: usize) -> RowSearch {
        RowSearch { search, after: DecoratedKey::before(*tokens.start()), through: *tokens.end(), count_max }
    }
}

/// The reads of one request. Each call is one request to a coordinator, at the client's consistency level and with a
/// deadline of its own, so that a page may take any number of them.
pub trait Reader {
    type Error;

    /// Whether the level is `SERIAL` or `LOCAL_SERIAL`.
    fn is_serial(&self) -> bool {
        false
    }

    /// Whether a page may end at `limits::PAGE_BYTES`, or once it has taken long, even without a row.
    /// Cassandra's drivers do not expect that.
    fn takes_short_pages(&self) -> bool {
        false
    }

    /// Bytes of a page's rows, above which it is refused unless it has one very large row.
    fn page_bytes_max(&self) -> usize {
        crate::limits::RESULT_BYTES_MAX
    }

    /// Refuses a page of stored rows that breaks a guardrail, before its first read.
    fn check_extent(&self, _extent: crate::guardrails::PageExtent) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Notes the memory that the page holds while it waits for the next read, and refuses it if there is too little.
    fn hold(&self, _bytes: usize) -> Result<(), Self::Error> {
        Ok(())
    }

    /// Notes whether the next reads are sent together. Those must not wait for memory, because all their rows would then be kept.
    fn set_together(&self, _are_together: bool) {}

    /// Whether reads that were sent together may have failed only because of each other's memory. If so, it returns once
    /// the replicas have had time to finish them.
    fn has_crowded_itself(&self, _error: &Self::Error) -> impl Future<Output = bool> {
        std::future::ready(false)
    }

    /// The time against which `Counted::last_write` is compared; None before cluster format 8.
    fn isolation_clock(&self) -> Option<Mono>;

    /// Whether a page whose snapshot has failed with this error may be served by other replicas.
    fn may_begin_again(&self, _error: &Self::Error) -> bool {
        false
    }

    /// Whether a guardrail refuses a page for its tombstones.
    fn limits_tombstones(&self) -> bool {
        false
    }

    /// Begins the count of tombstones anew.
    fn forget_tombstones(&self) {}

    /// A page of rows, which may lack all but these columns. None stands for all.
    fn read_rows(
        &self,
        table: &Arc<Table>,
        key: PartitionKey,
        selection: RowSelection,
        columns: Option<&kula_lattice::Columns>,
        isolation: Isolation,
    ) -> impl Future<Output = Result<Counted<RowsAnswer>, Self::Error>>;

    /// A page of partitions, with `columns` as in `read_rows`.
    fn scan_rows(
        &self,
        table: &Arc<Table>,
        scan: RowScan,
        columns: Option<&kula_lattice::Columns>,
        isolation: Isolation,
    ) -> impl Future<Output = Result<Counted<ScanRowsAnswer>, Self::Error>>;

    /// Whether other nodes may stand in for the replicas of a table's partition. They keep no indexes.
    fn has_fallbacks(&self, _table: &definitions::Table) -> bool {
        false
    }

    /// Whether a search has failed because its index is being built or is damaged.
    fn lacks_index(&self, _error: &Self::Error) -> bool {
        false
    }

    /// The candidates of an index; None if the table has no such index any more.
    fn search_rows(
        &self,
        _table: &Arc<Table>,
        _search: RowSearch,
    ) -> impl Future<Output = Result<Option<SearchAnswer>, Self::Error>> {
        async { Ok(None) }
    }

    /// One key of a bucket, read with `resolve_lww`.
    fn read_bucket(
        &self,
        table: &Arc<Table>,
        key: PartitionKey,
    ) -> impl Future<Output = Result<ReadAnswer, Self::Error>>;

    /// Keys of a bucket, listed with `resolve_lww`.
    fn scan_bucket(
        &self,
        table: &Arc<Table>,
        after: Option<PartitionKey>,
        limit: u32,
    ) -> impl Future<Output = Result<ScanAnswer, Self::Error>>;

    /// The rows of a virtual table in any order, each with its values in the order of `Table::columns`.
    fn virtual_rows(
        &self,
        table: &definitions::Table,
        named: &Named,
    ) -> impl Future<Output = Result<Vec<SystemRow>, Self::Error>>;
}
