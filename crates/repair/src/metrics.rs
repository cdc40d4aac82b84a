//! Metrics of anti-entropy.

use crate::Totals;
use kula_actor::{Counter, Gauge, Registry};

pub(crate) struct Metrics {
    pub passes: Counter,
    pub unfinished: Counter,
    pub rounds: Counter,
    pub incomplete: Gauge,
    pub leaves: Gauge,
    pub unsealed_read_bytes: Counter,
    pub other_read_bytes: Counter,
    keys: Counter,
    differences: Counter,
    fetched_bytes: Counter,
    pushed_bytes: Counter,
    traffic_bytes: Counter,
}

impl Metrics {
    pub fn new(registry: &Registry) -> Self {
        let passes = |outcome| {
            let help = "Comparisons of all tables with one peer, led by this node.";
            registry.counter("kula_repair_passes", help, &[("outcome", outcome)])
        };
        let bytes = |kind| {
            let help = "Bytes of rows that repair stored here or at a peer, and of all its messages.";
            registry.counter("kula_repair_bytes", help, &[("kind", kind)])
        };
        let read = |data| {
            let help = "Bytes that comparisons read here, as in memory: of seal rounds that leave out sealed data, and others.";
            registry.counter("kula_repair_read_bytes", help, &[("data", data)])
        };
        Metrics {
            unsealed_read_bytes: read("unsealed"),
            other_read_bytes: read("all"),
            passes: passes("complete"),
            unfinished: passes("unfinished"),
            rounds: registry.counter(
                "kula_repair_seal_rounds",
                "Rounds of the seal that this node led to their end.",
                &[],
            ),
            incomplete: registry.gauge(
                "kula_repair_incomplete_ranges",
                "Ring partitions that count for no read here.",
                &[],
            ),
            leaves: registry.gauge("kula_repair_tree_leaves", "Leaves of hash trees that no write has marked.", &[]),
            keys: registry.counter("kula_repair_keys", "Partitions that this node compared with a peer.", &[]),
            differences: registry.counter("kula_repair_differences", "Differences that repair found and mended.", &[]),
            fetched_bytes: bytes("fetched"),
            pushed_bytes: bytes("pushed"),
            traffic_bytes: bytes("traffic"),
        }
    }

    pub fn count(&self, totals: Totals) {
        self.keys.inc_by(totals.keys);
        self.differences.inc_by(totals.differences);
        self.fetched_bytes.inc_by(totals.fetched_bytes);
        self.pushed_bytes.inc_by(totals.pushed_bytes);
        self.traffic_bytes.inc_by(totals.traffic_bytes);
    }
}
