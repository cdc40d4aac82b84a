//! Figures that only higher crates know: those of the process, of CQL clients and of backups. Their owners start after the
//! operator, so the node's wiring connects each figure later. It is unknown until then.

use crate::{Operator, clients::ClientGroup};
use kula_actor::Gauge;
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

/// The resources that the node's process uses.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ProcessUse {
    /// Processor time of all threads since the start.
    pub cpu: Duration,
    /// Cores that the process may use.
    pub cores: usize,
    pub resident_bytes: Option<u64>,
}

impl ProcessUse {
    pub fn new(cpu: Duration, cores: usize, resident_bytes: Option<u64>) -> ProcessUse {
        ProcessUse { cpu, cores, resident_bytes }
    }
}

/// The connections of the CQL front end.
pub trait CqlClients: Send + Sync {
    fn count(&self) -> u64;
    /// One group for each connection.
    fn list(&self) -> Vec<ClientGroup>;
}

#[derive(Default)]
pub(crate) struct Sources {
    process: OnceLock<fn() -> ProcessUse>,
    clients: OnceLock<Arc<dyn CqlClients>>,
    backup_seconds: OnceLock<Gauge>,
    /// Held while the series of all members are gathered, so that many open pages do not multiply their memory.
    pub series_turn: tokio::sync::Mutex<()>,
}

impl Sources {
    pub fn process(&self) -> Option<ProcessUse> {
        self.process.get().map(|read| read())
    }

    pub fn cql_connections(&self) -> Option<u64> {
        self.clients.get().map(|clients| clients.count())
    }

    pub fn cql_clients(&self) -> Vec<ClientGroup> {
        self.clients.get().map(|clients| clients.list()).unwrap_or_default()
    }

    pub fn backup_ms(&self) -> Option<i64> {
        self.backup_seconds.get().map(|seconds| seconds.get().saturating_mul(1_000)).filter(|ms| *ms > 0)
    }
}

// These are no methods of `Operator`, whose methods belong to the Rust API of added actors.

pub fn watch_process(operator: &Operator, read: fn() -> ProcessUse) {
    operator.sources.process.get_or_init(|| read);
}

pub fn watch_clients(operator: &Operator, clients: Arc<dyn CqlClients>) {
    operator.sources.clients.get_or_init(|| clients);
}

/// `seconds` holds the start of this node's newest backup, in seconds since 1970, or 0.
pub fn watch_backups(operator: &Operator, seconds: Gauge) {
    operator.sources.backup_seconds.get_or_init(|| seconds);
}
