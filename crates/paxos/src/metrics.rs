//! The counters of conditional writes and serial reads, by table.

use crate::machine::host::Count;
use kula_actor::{Counter, Gauge, Registry};
use kula_schema::Table;
use kula_types::{Map, TableId};

pub(crate) struct Metrics {
    registry: Registry,
    counters: Map<(TableId, Count), Counter>,
}

impl Metrics {
    pub fn new(registry: Registry) -> Metrics {
        Metrics { registry, counters: Map::default() }
    }

    pub fn count(&mut self, table: &Table, count: Count) {
        if self.counters.len() >= crate::limits::COUNTERS_CACHED_MAX {
            self.counters.clear();
        }
        self.counters.entry((table.identity(), count)).or_insert_with(|| counter(&self.registry, table, count)).inc();
    }
}

fn counter(registry: &Registry, table: &Table, count: Count) -> Counter {
    let name = format!("{}.{}", table.keyspace, table.name);
    let table = ("table", name.as_str());
    match count {
        Count::Outcome(outcome) => registry.counter(
            "kula_paxos_requests",
            "Conditional writes and serial reads",
            &[table, ("outcome", outcome)],
        ),
        Count::Contention => registry.counter("kula_paxos_contentions", "Rounds that another proposer ended", &[table]),
        Count::Phase(phase) => {
            registry.counter("kula_paxos_phases", "Round trips of proposers", &[table, ("phase", phase)])
        }
    }
}

pub(crate) fn votes_lost(registry: &Registry) -> Gauge {
    registry.gauge("kula_paxos_votes_lost", "1 while this node counts for no conditional write", &[])
}
