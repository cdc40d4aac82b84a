//! The time of the newest backup to which this node has sent all of its data, as a metric that survives restarts.

use crate::Node;
use kula_actor::Gauge;
use kula_disk::atomic::{self, Format};
use kula_types::Timestamp;

const FILE: &str = "backup.state";
const FORMAT: Format = Format { magic: *b"KULANEWB", version: 1 };

#[derive(Clone)]
pub(crate) struct NewestBackup(pub Gauge);

impl NewestBackup {
    pub fn load(node: &Node) -> NewestBackup {
        let help = "Start of the newest backup to which this node has sent all of its data, in seconds since 1970; 0 if there is none.";
        let gauge = node.registry.gauge("kula_backup_newest_timestamp_seconds", help, &[]);
        let stored = atomic::read_atomic(&*node.disk, FILE, FORMAT).ok().flatten();
        gauge.set(stored.and_then(|bytes| bytes.try_into().ok()).map_or(0, i64::from_le_bytes));
        NewestBackup(gauge)
    }

    pub fn record(&self, node: &Node, began: Timestamp) {
        let seconds = began.micros() / 1_000_000;
        self.0.set(seconds);
        // After a failure a restarted node shows an older time, so the alert comes too early at worst.
        drop(atomic::write_atomic(&*node.disk, FILE, FORMAT, &seconds.to_le_bytes()));
    }
}
