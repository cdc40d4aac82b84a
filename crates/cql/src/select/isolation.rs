//! The reads of a page of one partition see each write whole or not at all (`docs/mechanism/read.md`).
//!
//! Reads that follow each other through a partition share a snapshot. A search of an index or a view is in no snapshot, so
//! its candidates hold only if the partition has not been written since the search began.

use super::{execute::SelectError, reader::Reader, rows::Rows};
use crate::limits::{PAGE_TRIES_MAX, SEARCHING_TRIES_MAX};
use kula_coordinator::{Counted, Isolation, RowSelection, RowsAnswer, Snapshot};
use kula_schema::Table;
use kula_types::{Mono, PartitionKey};
use std::{
    cell::{Cell, RefCell},
    sync::Arc,
};

/// One try to fill a page.
#[derive(Default)]
pub(super) struct Attempt {
    /// Number of tries before this one.
    earlier: usize,
    /// The time before its latest search; None if replicas do not tell of their writes.
    searched_at: Cell<Option<Mono>>,
    /// The last partition that its searches have reached, with the time before the first of those.
    open: RefCell<Option<(PartitionKey, Option<Mono>)>>,
}

impl Attempt {
    pub fn next(&self) -> Attempt {
        Attempt { earlier: self.earlier + 1, ..Attempt::default() }
    }

    /// Whether writes have voided earlier tries, so that this one reads partitions without their candidates.
    pub fn avoids_candidates(&self) -> bool {
        self.earlier >= SEARCHING_TRIES_MAX
    }

    pub fn open(&self) -> Option<PartitionKey> {
        self.open.borrow().as_ref().map(|(key, _)| key.clone())
    }

    /// Notes the partition in which the next search may go on.
    pub fn set_open(&self, key: Option<&PartitionKey>) {
        self.open.replace(key.map(|key| (key.clone(), self.searched_at(key))));
    }

    fn searched_at(&self, key: &PartitionKey) -> Option<Mono> {
        self.open.borrow().as_ref().filter(|(open, _)| open == key).map_or(self.searched_at.get(), |(_, at)| *at)
    }

    /// Whether a partition may have been written since its first search began.
    pub fn is_changed(&self, key: &PartitionKey, last_write: Option<Mono>) -> bool {
        self.searched_at(key).is_some_and(|searched_at| last_write >= Some(searched_at))
    }
}

/// The terms of a read of candidates.
pub(super) fn of_candidates(table: &Table) -> Isolation {
    Isolation { wants_last_write: !table.clustering.is_empty(), ..Isolation::default() }
}

impl<R: Reader> Rows<'_, R> {
    pub fn begin_search(&self) {
        self.attempt.searched_at.set(self.reader.isolation_clock());
    }

    /// The terms of a read that may go on in a snapshot.
    pub fn isolation(&self, rows_wanted: usize, snapshot: Option<Arc<Snapshot>>) -> Isolation {
        Isolation { rows_wanted, snapshot, is_patient: self.attempt.earlier > 0, ..Isolation::default() }
    }

    /// The error of a read, which lets the page begin again if the read needed certain replicas.
    pub fn failed(&self, error: R::Error, is_of_snapshot: bool) -> SelectError<R::Error> {
        let has_tries = is_of_snapshot && self.attempt.earlier + 1 < PAGE_TRIES_MAX;
        if has_tries && self.reader.may_begin_again(&error) { SelectError::Changed } else { SelectError::Read(error) }
    }

    /// Whole rows of a table that is not the request's own.
    pub async fn read_whole_rows(
        &self,
        table: &Arc<Table>,
        key: &PartitionKey,
        selection: RowSelection,
        isolation: Isolation,
    ) -> Result<Counted<RowsAnswer>, SelectError<R::Error>> {
        let is_of_snapshot = isolation.snapshot.is_some();
        let answer = self.reader.read_rows(table, key.clone(), selection, None, isolation).await;
        answer.map_err(|error| self.failed(error, is_of_snapshot))
    }

    /// Asks the replicas whether a partition has been written since a search, by a read of no rows.
    pub async fn has_changed(&self, table: &Arc<Table>, key: &PartitionKey) -> Result<bool, SelectError<R::Error>> {
        if self.attempt.searched_at(key).is_none() || table.clustering.is_empty() {
            return Ok(false);
        }
        let no_rows = RowSelection { slices: Vec::new(), ..super::by_index::one_row(None, true) };
        let answer = self.read_whole_rows(table, key, no_rows, of_candidates(table)).await?;
        Ok(self.attempt.is_changed(key, answer.last_write))
    }
}
