//! The serial reads of earlier releases. Each converts the answer of `Paxos::read_page` and decides nothing.

use crate::{Paxos, Phase, Serial};
use kula_coordinator::{CoordinatorError, RowSelection, RowsAnswer, TombstoneCount};
use kula_schema::Table;
use kula_types::{Mono, PartitionKey};
use std::sync::Arc;

impl Paxos {
    /// Reads a page of rows at one point in the order of the partition's conditional writes.
    pub async fn read_rows(
        &self,
        table: &Arc<Table>,
        key: PartitionKey,
        selection: RowSelection,
        serial: Serial,
        deadline: Mono,
    ) -> Result<(RowsAnswer, Vec<Phase>), CoordinatorError> {
        self.read_rows_counting(table, key, selection, serial, deadline, &TombstoneCount::default()).await
    }

    /// As `read_rows`, which adds the tombstones that it passes to a count.
    pub async fn read_rows_counting(
        &self,
        table: &Arc<Table>,
        key: PartitionKey,
        selection: RowSelection,
        serial: Serial,
        deadline: Mono,
        tombstones: &TombstoneCount,
    ) -> Result<(RowsAnswer, Vec<Phase>), CoordinatorError> {
        let (answer, phases) = self.read_page(table, key, (selection, None), serial, deadline).await?;
        tombstones.add(answer.tombstones);
        Ok((answer.page, phases))
    }
}
