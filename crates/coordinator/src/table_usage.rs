//! Counts requests by table, and measures the sampled ones on their way back.

use kula_actor::{Registry, Reply};
use kula_clock::Clock;
use kula_types::{Mono, TableId};
use kula_usage::{Access, TableMeters};
use std::sync::Arc;

pub struct TableUsage {
    meters: TableMeters,
    clock: Arc<dyn Clock>,
}

impl TableUsage {
    pub fn new(registry: &Registry, clock: Arc<dyn Clock>) -> TableUsage {
        TableUsage { meters: TableMeters::new(registry.usage().clone()), clock }
    }

    /// The reply for a request that was submitted `at`.
    pub fn watch<T: Send + 'static>(
        &mut self,
        table: TableId,
        access: Access,
        key: Option<&[u8]>,
        at: Mono,
        reply: Reply<T>,
    ) -> Reply<T> {
        let meter = self.meters.of(table, at);
        let Some(weight) = meter.submitted(access, key, at) else { return reply };
        let (meter, clock) = (meter.clone(), self.clock.clone());
        reply.inspect(move |_| {
            let now = clock.mono();
            meter.answered(access, now.since(at), weight, now);
        })
    }
}
