//! The records of the batch log that a restore to a time leaves out.
//!
//! The archive lacks the log, so a record of the backup stays although its batch was finished. Its replay is harmless while
//! the tombstones of all later deletes are there. An unfinished batch holds the purge horizon if rounds can see its record,
//! so one that the horizon has passed has its changes in the archive, or was out of sight for longer than the grace.

use crate::Backup;
use kula_lattice::Partition;
use kula_placement::Ring;
use kula_schema::{BatchOutline, Schema, Table};

impl Backup {
    /// Returns a predicate that is true for the partitions which the restore leaves out.
    pub(crate) fn outlived_records<'a>(&'a self, table: &'a Table) -> impl Fn(&Partition) -> bool + 'a {
        let is_log = self.replay.is_some() && self.schema.batch_log().is_some_and(|log| log.id == table.id);
        move |slot| {
            is_log && BatchOutline::in_slot(table, slot).is_some_and(|it| is_outlived(&it, &self.ring, &self.schema))
        }
    }
}

/// Whether the purge horizon of some partition has passed the record.
fn is_outlived(record: &BatchOutline, ring: &Ring, schema: &Schema) -> bool {
    let mut horizons = record.partitions.iter().filter_map(|(id, key)| schema.current(*id)?.purged_at(ring.token(key)));
    horizons.any(|purged| record.date <= purged.date)
}
