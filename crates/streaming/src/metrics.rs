//! Metrics of streaming.

use kula_actor::{Counter, Registry};
use kula_wire::verbs::streaming::FetchedRow;

pub(crate) struct Metrics {
    rows: Counter,
    bytes: Counter,
    whole_bytes: Counter,
    merged_bytes: Counter,
}

impl Metrics {
    pub fn new(registry: &Registry) -> Self {
        let counter = |name, help| registry.counter(name, help, &[]);
        let of_sstables = |how| {
            let help = "Bytes of other nodes' SSTables that this node has adopted: copied whole, or merged.";
            registry.counter("kula_streaming_sstable_bytes", help, &[("how", how)])
        };
        Metrics {
            whole_bytes: of_sstables("whole"),
            merged_bytes: of_sstables("merged"),
            rows: counter("kula_streaming_rows", "Partitions that were fetched from other owners and stored here."),
            bytes: counter("kula_streaming_bytes", "Bytes of the partitions that were fetched from other owners."),
        }
    }

    pub fn copied(&self, copied: &crate::sstables::Copied) {
        self.rows.inc_by(copied.partitions);
        self.bytes.inc_by(copied.whole_bytes + copied.merged_bytes);
        self.whole_bytes.inc_by(copied.whole_bytes);
        self.merged_bytes.inc_by(copied.merged_bytes);
    }

    /// Returns the bytes of the rows.
    pub fn fetched(&self, rows: &[FetchedRow]) -> u64 {
        let bytes = rows.iter().map(|row| row.partition.0.len() as u64).sum();
        self.rows.inc_by(rows.len() as u64);
        self.bytes.inc_by(bytes);
        bytes
    }
}
