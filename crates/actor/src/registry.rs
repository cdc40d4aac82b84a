//! `Registry`: the mailbox meters of a node by path, and the counters, gauges and histograms of its crates.
//!
//! Reading resets nothing. All rates are measured from the last mark, a copy of the counters that the observer makes
//! every `limits::MEASURE_EVERY`. The registry's size is bounded by the number of actors, and by the names and labels
//! in the code. So a key or a client must never become a label.

use crate::{
    limits,
    metrics::Metrics,
    report::ActorReport,
    stats::{Counts, Stats},
};
use kula_resources::{AccountReport, Memory, Pacer, PartitionLimits, Turns};
use kula_types::TableId;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge, histogram::Histogram};
use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};
use tokio::time::Instant;

/// All meters and metrics of one node. Clones share them.
#[derive(Clone)]
pub struct Registry {
    shared: Arc<Shared>,
}

struct Shared {
    actors: Mutex<BTreeMap<Arc<str>, Metered>>,
    metrics: Mutex<Metrics>,
    usage: Arc<kula_usage::Usage>,
    rates: Arc<crate::Rates>,
    tunables: Arc<crate::Tunables>,
    memory: OnceLock<Memory>,
    pacer: Pacer,
    turns: Turns,
    partition_limits: PartitionLimits,
    table_names: OnceLock<TableNames>,
}

type TableNames = Box<dyn Fn(TableId) -> Option<String> + Send + Sync>;

/// A meter with the marks that rates are taken from.
struct Metered {
    stats: Arc<Stats>,
    last: Mark,
    /// The mark before `last`, used while `last` is too young for rates.
    before: Option<Mark>,
    /// Start of the current window of the mailbox log.
    logged: Mark,
}

#[derive(Clone)]
struct Mark {
    at: Instant,
    counts: Counts,
}

impl Registry {
    pub fn new() -> Self {
        Registry {
            shared: Arc::new(Shared {
                actors: Mutex::default(),
                metrics: Mutex::default(),
                usage: Arc::default(),
                rates: Arc::default(),
                tunables: Arc::default(),
                memory: OnceLock::new(),
                pacer: Pacer::default(),
                turns: Turns::default(),
                partition_limits: PartitionLimits::default(),
                table_names: OnceLock::new(),
            }),
        }
    }

    /// The meters of tables and statements, which come and go and so are no labels here.
    pub fn usage(&self) -> &Arc<kula_usage::Usage> {
        &self.shared.usage
    }

    /// The rates of the node's background work.
    pub fn rates(&self) -> &Arc<crate::Rates> {
        &self.shared.rates
    }

    /// The settings that an operator has replaced since the start.
    pub fn tunables(&self) -> &Arc<crate::Tunables> {
        &self.shared.tunables
    }

    /// Lets the layers that know tables only by their ids name them in the log. Only the first call counts.
    pub fn name_tables_with(&self, names: impl Fn(TableId) -> Option<String> + Send + Sync + 'static) {
        self.shared.table_names.get_or_init(|| Box::new(names));
    }

    /// `KEYSPACE.TABLE`; None for a table that the schema lacks, such as one of votes or guests.
    pub fn table_name(&self, table: TableId) -> Option<String> {
        self.shared.table_names.get()?(table)
    }

    /// The pacer of the node's background work.
    pub fn pacer(&self) -> &Pacer {
        &self.shared.pacer
    }

    /// The turns of the node's clients.
    #[inline]
    pub fn turns(&self) -> &Turns {
        &self.shared.turns
    }

    #[inline]
    pub fn partition_limits(&self) -> &PartitionLimits {
        &self.shared.partition_limits
    }

    /// Sets the node's memory accounts. It has no effect once `memory` was called.
    pub fn set_memory(&self, memory: Memory) {
        self.shared.memory.get_or_init(|| memory);
    }

    /// The node's memory accounts. Without any that were set, they have only their fixed limits.
    pub fn memory(&self) -> &Memory {
        self.shared.memory.get_or_init(Memory::default)
    }

    /// As `set_memory`, with so many bytes for the large messages of each account.
    pub fn set_buffer_bytes(&self, bytes: usize) {
        self.set_memory(Memory::with_each(bytes));
    }

    /// The bytes of large messages that one account may hold.
    pub fn buffer_bytes(&self) -> usize {
        self.memory().cql_requests.large_max()
    }

    /// A report on every actor since the last mark, or since the one before if the last is too young. Ordered by path.
    pub fn snapshot(&self) -> Vec<ActorReport> {
        let now = Instant::now();
        self.actors().values().map(|metered| metered.report(now)).collect()
    }

    /// Sets a new mark, and returns the reports of the window that ended. Only the observer calls this.
    pub fn mark(&self) -> Vec<ActorReport> {
        let now = Instant::now();
        let mut actors = self.actors();
        actors.retain(|_, metered| !metered.stats.closed());
        actors.values_mut().map(|metered| metered.mark(now)).collect()
    }

    /// The reports since the last call, for the mailbox log.
    pub(crate) fn mark_logged(&self) -> Vec<ActorReport> {
        let now = Instant::now();
        self.actors().values_mut().map(|metered| metered.mark_logged(now)).collect()
    }

    /// The meter of an actor.
    pub fn actor(&self, path: &str) -> Option<Arc<Stats>> {
        self.actors().get(path).map(|metered| Arc::clone(&metered.stats))
    }

    /// The counter of this name and these labels, made on first use; the exposition adds `_total`.
    pub fn counter(&self, name: &'static str, help: &'static str, labels: &[(&'static str, &str)]) -> Counter {
        self.metrics().counter(name, help, labels)
    }

    /// The gauge of this name and these labels, made on first use.
    pub fn gauge(&self, name: &'static str, help: &'static str, labels: &[(&'static str, &str)]) -> Gauge {
        self.metrics().gauge(name, help, labels)
    }

    /// The histogram of this name and these labels, made on first use with these upper edges, in the unit of its name.
    pub fn histogram(
        &self,
        name: &'static str,
        help: &'static str,
        labels: &[(&'static str, &str)],
        edges: &[f64],
    ) -> Histogram {
        self.metrics().histogram(name, help, labels, edges)
    }

    /// Removes the series of a metric for whose value of `label` `stays` is false. No series is made meanwhile.
    pub fn retain_series(&self, name: &str, label: &str, stays: impl Fn(&str) -> bool) {
        self.metrics().retain(name, label, stays);
    }

    /// Everything, as OpenMetrics text; serve it as `METRICS_CONTENT_TYPE`.
    pub fn render_metrics(&self) -> String {
        self.shared.memory.get().into_iter().flat_map(Memory::report).for_each(|account| self.show_account(&account));
        let now = Instant::now();
        let actors = self.actors().values().map(|metered| (metered.stats.counts(), metered.report(now))).collect();
        self.metrics().render(actors)
    }

    fn show_account(&self, account: &AccountReport) {
        let labels = [("account", &*account.name)];
        let set = |name, help, bytes| self.gauge(name, help, &labels).set(i64::try_from(bytes).unwrap_or(i64::MAX));
        set("kula_memory_held_bytes", "Memory that an account holds", account.held);
        set("kula_memory_guaranteed_bytes", "Memory that an account has without borrowing", account.guaranteed);
        set("kula_memory_max_bytes", "Memory that an account may hold with what it borrows", account.bytes_max);
        let refused = self.counter("kula_memory_refused", "Messages for which an account had no room", &labels);
        refused.inner().fetch_max(account.refusals, std::sync::atomic::Ordering::Relaxed);
    }

    /// Adds a meter, replacing one with the same path.
    pub(crate) fn register(&self, stats: Arc<Stats>) {
        let last = Mark { at: Instant::now(), counts: stats.counts() };
        let logged = last.clone();
        self.actors().insert(Arc::clone(stats.path()), Metered { stats, last, before: None, logged });
    }

    fn actors(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, Metered>> {
        self.shared.actors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn metrics(&self) -> MutexGuard<'_, Metrics> {
        self.shared.metrics.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Metered {
    fn report(&self, now: Instant) -> ActorReport {
        let fresh = now - self.last.at < limits::WINDOW_MIN;
        let since = self.before.as_ref().filter(|_| fresh).unwrap_or(&self.last);
        self.between(since, &self.stats.counts(), now)
    }

    fn mark(&mut self, now: Instant) -> ActorReport {
        let counts = self.stats.counts();
        let report = self.between(&self.last, &counts, now);
        self.before = Some(std::mem::replace(&mut self.last, Mark { at: now, counts }));
        report
    }

    fn mark_logged(&mut self, now: Instant) -> ActorReport {
        let counts = self.stats.counts();
        let report = self.between(&self.logged, &counts, now);
        self.logged = Mark { at: now, counts };
        report
    }

    fn between(&self, since: &Mark, counts: &Counts, now: Instant) -> ActorReport {
        ActorReport::between(self.stats.path(), self.stats.cap(), &since.counts, counts, now - since.at)
    }
}

impl Default for Registry {
    fn default() -> Self {
        Registry::new()
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Registry({} actors)", self.actors().len())
    }
}
