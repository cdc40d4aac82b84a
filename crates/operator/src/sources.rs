//! Figures that only higher crates know: those of the process, its log, CQL, feeds and backups. Their owners start after the
//! operator, so the node's wiring connects each figure later. It is unknown until then.

use crate::{CqlOutline, FeedReport, Operator, clients::ClientGroup, followers::NodeFollowers, queries::CqlQueries};
use kula_actor::{Gauge, LiveLog};
use kula_schema::Table;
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
    /// The connections that have sent a password without TLS.
    fn plain_logins(&self) -> u64 {
        0
    }
}

type ListFeeds = Box<dyn Fn() -> Vec<FeedReport> + Send + Sync>;

#[derive(Default)]
pub(crate) struct Sources {
    process: OnceLock<fn() -> ProcessUse>,
    clients: OnceLock<Arc<dyn CqlClients>>,
    backup_seconds: OnceLock<Gauge>,
    restorable_seconds: OnceLock<Gauge>,
    all_restorable_seconds: OnceLock<Gauge>,
    feeds: OnceLock<ListFeeds>,
    log: OnceLock<Arc<LiveLog>>,
    outline: OnceLock<fn(&Table) -> CqlOutline>,
    pub queries: OnceLock<Arc<dyn CqlQueries>>,
    pub settings: OnceLock<kula_settings::Settings>,
    /// The last comparison of the members' settings, and its start. The lock is held during the next one.
    pub compared_settings: tokio::sync::Mutex<Option<(kula_types::Mono, Arc<crate::ClusterSettings>)>>,
    pub audit: OnceLock<kula_access_log::AccessLog>,
    pub build: OnceLock<crate::Build>,
    pub diagnostics: crate::diagnostics::Places,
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

    pub fn plain_logins(&self) -> u64 {
        self.clients.get().map_or(0, |clients| clients.plain_logins())
    }

    pub fn backup_ms(&self) -> Option<i64> {
        time_ms(&self.backup_seconds)
    }

    pub fn followers(&self) -> NodeFollowers {
        NodeFollowers {
            restorable_ms: time_ms(&self.restorable_seconds),
            all_restorable_ms: time_ms(&self.all_restorable_seconds),
            feeds: self.feeds.get().map(|list| list()).unwrap_or_default(),
        }
    }

    pub fn log(&self) -> Option<&Arc<LiveLog>> {
        self.log.get()
    }

    pub fn outline(&self, table: &Table) -> Option<CqlOutline> {
        self.outline.get().map(|outline| outline(table))
    }
}

fn time_ms(seconds: &OnceLock<Gauge>) -> Option<i64> {
    seconds.get().map(|seconds| seconds.get().saturating_mul(1_000)).filter(|ms| *ms > 0)
}

// These are no methods of `Operator`, whose methods belong to the Rust API of added actors.

pub fn watch_process(operator: &Operator, read: fn() -> ProcessUse) {
    operator.sources.process.get_or_init(|| read);
}

pub fn watch_clients(operator: &Operator, clients: Arc<dyn CqlClients>) {
    operator.sources.clients.get_or_init(|| clients);
}

pub fn watch_queries(operator: &Operator, queries: Arc<dyn CqlQueries>) {
    operator.sources.queries.get_or_init(|| queries);
}

pub fn watch_settings(operator: &Operator, settings: kula_settings::Settings) {
    operator.sources.settings.get_or_init(|| settings);
}

/// `seconds` holds the start of this node's newest backup, in seconds since 1970, or 0.
pub fn watch_backups(operator: &Operator, seconds: Gauge) {
    operator.sources.backup_seconds.get_or_init(|| seconds);
}

/// The gauges hold the newest restorable time of any keyspace and of all, in seconds since 1970, or 0.
pub fn watch_archive(operator: &Operator, of_any: Gauge, of_all: Gauge) {
    operator.sources.restorable_seconds.get_or_init(|| of_any);
    operator.sources.all_restorable_seconds.get_or_init(|| of_all);
}

pub fn watch_feeds(operator: &Operator, list: ListFeeds) {
    operator.sources.feeds.get_or_init(|| list);
}

pub fn watch_log(operator: &Operator, log: Arc<LiveLog>) {
    operator.sources.log.get_or_init(|| log);
}

/// The actor that answers other nodes has its handle from before `Operator::with_build`.
pub fn note_build(operator: &Operator, build: crate::Build) {
    operator.sources.build.get_or_init(|| build);
}

pub fn outline_tables_with(operator: &Operator, outline: fn(&Table) -> CqlOutline) {
    operator.sources.outline.get_or_init(|| outline);
}
