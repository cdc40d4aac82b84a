//! The records of the batch log that a restore to a time leaves out of the restored log.
//!
//! The archive lacks the log's clears, so a record of the backup stays although its batch was finished. Its replay is harmless while
//! the tombstones of all later deletes are there. An unfinished batch holds the purge horizon if rounds can see its record,
//! so one that the horizon has passed has its changes in the archive, or was out of sight for longer than the grace.

use crate::{Backup, batches::is_outlived};
use kula_lattice::Partition;
use kula_schema::{BatchOutline, Table};

impl Backup {
    /// Returns a predicate that is true for the partitions which the restore leaves out.
    pub(crate) fn outlived_records<'a>(&'a self, table: &'a Table) -> impl Fn(&Partition) -> bool + 'a {
        let is_log = self.replay.is_some() && self.schema.batch_log().is_some_and(|log| log.id == table.id);
        let is_outlived = |BatchOutline { date, partitions }| {
            is_outlived(date, partitions.iter().map(|(table, key)| (*table, key)), &self.ring, &self.schema)
        };
        move |slot| is_log && BatchOutline::in_slot(table, slot).is_some_and(is_outlived)
    }
}
