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
    buffer_bytes: OnceLock<usize>,
}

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
                buffer_bytes: OnceLock::new(),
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

    /// Sets `buffer_bytes`, before the actors are created. Only the first call counts.
    pub fn set_buffer_bytes(&self, bytes: usize) {
        self.shared.buffer_bytes.get_or_init(|| bytes);
    }

    /// The size for each of the node's `Budget`s. Without one that is set, they have only their fixed limits.
    pub fn buffer_bytes(&self) -> usize {
        self.shared.buffer_bytes.get().copied().unwrap_or(usize::MAX)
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

    /// Everything, as OpenMetrics text; serve it as `METRICS_CONTENT_TYPE`.
    pub fn render_metrics(&self) -> String {
        let now = Instant::now();
        let actors = self.actors().values().map(|metered| (metered.stats.counts(), metered.report(now))).collect();
        self.metrics().render(actors)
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
