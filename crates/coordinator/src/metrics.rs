//! The metrics of all coordinators of a node together: requests by operation and outcome, their latency, repairs, late
//! answers, keys with many siblings.

use crate::{
    error::CoordinatorError,
    events::{Effect, HintAnswer, Operation},
    messages::Timing,
};
use kula_actor::{Counter, Gauge, Histogram, Latencies, Registry};
use kula_schema::Table;
use kula_types::NodeId;
use std::time::Duration;

#[derive(Clone)]
pub(crate) struct Metrics {
    operations: [OfOperation; OPERATIONS.len()],
    latencies: Latencies,
    repaired: Counter,
    late: Counter,
    many_siblings: Counter,
    siblings_lost: Counter,
    remote_sends: Counter,
    hints_asked: Counter,
    hints_kept: Counter,
    hints_busy: Counter,
    hints_refused: Counter,
    crowded_out: Counter,
    other_rings: Counter,
    redated: Counter,
    repeated: Counter,
    hedges: Counter,
    /// Has the histograms of staleness, which are made for a table when it first needs one.
    registry: Registry,
    /// Open requests of this coordinator.
    in_flight: Gauge,
    stragglers: Gauge,
}

#[derive(Clone)]
struct OfOperation {
    outcomes: [Counter; OUTCOMES.len()],
    seconds: Histogram,
}

/// Names by `Operation`.
const OPERATIONS: [&str; 4] = ["put", "delete", "get", "scan"];
/// Names by the index that `outcome` returns.
const OUTCOMES: [&str; 6] = ["ok", "refused", "unavailable", "overloaded", "damaged", "timeout"];
const REFUSED: usize = 1;
/// Upper bounds of the latency buckets in seconds, doubling from 50 µs to 13 s.
const EDGES: [f64; 19] = [
    50e-6, 100e-6, 200e-6, 400e-6, 800e-6, 1.6e-3, 3.2e-3, 6.4e-3, 12.8e-3, 25.6e-3, 51.2e-3, 102.4e-3, 204.8e-3,
    409.6e-3, 819.2e-3, 1.6384, 3.2768, 6.5536, 13.1072,
];

/// Requests that this node's coordinators have answered since the start of the process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestCounts {
    /// Gets and pages of scans, whatever their outcome.
    pub reads: u64,
    /// Puts and deletes, whatever their outcome.
    pub writes: u64,
    /// Requests that ended as unavailable, overloaded, damaged or timed out, and those that a full mailbox shed.
    pub failed: u64,
    /// Requests that were not accepted, such as those for an unknown table.
    pub refused: u64,
}

impl RequestCounts {
    pub fn of(registry: &Registry) -> Self {
        // A request that a full mailbox sheds reaches no coordinator, so only the mailbox has counted it.
        let mailboxes = registry.snapshot().into_iter().filter(|actor| actor.path.starts_with("coordinator/"));
        let mut counts = RequestCounts { failed: mailboxes.map(|actor| actor.shed).sum(), ..RequestCounts::default() };
        for operation in OPERATIONS {
            let [ok, refused, failures @ ..] = OUTCOMES.map(|outcome| requests(registry, operation, outcome).get());
            let failed: u64 = failures.iter().sum();
            let total = if matches!(operation, "get" | "scan") { &mut counts.reads } else { &mut counts.writes };
            *total += ok + refused + failed;
            counts.failed += failed;
            counts.refused += refused;
        }
        counts
    }
}

fn requests(registry: &Registry, operation: &str, outcome: &str) -> Counter {
    let labels = [("operation", operation), ("outcome", outcome)];
    registry.counter("kula_requests", "Requests answered by this node's coordinators", &labels)
}

impl Metrics {
    pub fn new(registry: &Registry, latencies: Latencies, coordinator: &str) -> Self {
        let operations = OPERATIONS.map(|operation| OfOperation {
            outcomes: OUTCOMES.map(|outcome| requests(registry, operation, outcome)),
            seconds: registry.histogram(
                "kula_request_seconds",
                "From the front end's call to the coordinator's answer",
                &[("operation", operation)],
                &EDGES,
            ),
        });
        let hints = |outcome| {
            let help = "Hints for owners that missed an accepted write, as hand-off was asked for them and answered";
            registry.counter("kula_hints_stored", help, &[("outcome", outcome)])
        };
        Metrics {
            operations,
            latencies,
            registry: registry.clone(),
            remote_sends: registry.counter("kula_remote_sends", "Requests sent to other nodes' replicas", &[]),
            hints_asked: hints("asked"),
            hints_kept: hints("kept"),
            hints_busy: hints("busy"),
            hints_refused: hints("refused"),
            crowded_out: registry.counter(
                "kula_stragglers_crowded_out",
                "Answered writes that became hints early, because too many waited for some owner",
                &[],
            ),
            other_rings: registry.counter("kula_other_rings", "Answers of owners that know another ring", &[]),
            redated: registry.counter(
                "kula_writes_redated",
                "Writes dated anew, because an owner held something dated later that was there before",
                &[],
            ),
            repeated: registry.counter(
                "kula_writes_repeated",
                "Writes sent again under their old id, because their Idempotency-Key was known",
                &[],
            ),
            hedges: registry.counter("kula_hedges", "Reads that asked one more owner because one was slow", &[]),
            repaired: registry.counter("kula_read_repairs", "Replicas that acknowledged a blocking read repair", &[]),
            late: registry.counter("kula_late_answers", "Answers of replicas that nobody waited for any more", &[]),
            many_siblings: registry.counter("kula_many_siblings", "Reads of keys with many siblings", &[]),
            siblings_lost: registry.counter(
                "kula_siblings_lost",
                "Siblings that puts past the cap replaced unseen, in tables with lww_collapse=on",
                &[],
            ),
            in_flight: registry.gauge(
                "kula_requests_in_flight",
                "Requests that a coordinator has not answered yet",
                &[("actor", coordinator)],
            ),
            stragglers: registry.gauge(
                "kula_stragglers",
                "Answered writes that some owner has not acknowledged yet",
                &[("actor", coordinator)],
            ),
        }
    }

    pub fn in_hand(&self, requests: usize, stragglers: usize) {
        self.in_flight.set(i64::try_from(requests).unwrap_or(i64::MAX));
        self.stragglers.set(i64::try_from(stragglers).unwrap_or(i64::MAX));
    }

    pub fn count(&self, effect: &Effect, me: NodeId) {
        match effect {
            Effect::AnswerWrite { operation, timing, answer, .. } => {
                self.answered(*operation, timing, answer.as_ref().err())
            }
            Effect::AnswerRead { timing, answer, .. } => self.answered(Operation::Get, timing, answer.as_ref().err()),
            Effect::AnswerRows { timing, answer, .. } => self.answered(Operation::Get, timing, answer.as_ref().err()),
            Effect::AnswerScan { timing, answer, .. } => self.answered(Operation::Scan, timing, answer.as_ref().err()),
            Effect::AnswerScanRows { timing, answer, .. } => {
                self.answered(Operation::Scan, timing, answer.as_ref().err())
            }
            Effect::AnswerSearch { timing, answer, .. } => {
                self.answered(Operation::Scan, timing, answer.as_ref().err())
            }
            Effect::ManySiblings { .. } => drop(self.many_siblings.inc()),
            Effect::SiblingsGivenUp { siblings } => drop(self.siblings_lost.inc_by(*siblings)),
            Effect::OwnerBehind { table, age } => self.owner_behind(table, *age),
            Effect::Repaired => drop(self.repaired.inc()),
            Effect::Late => drop(self.late.inc()),
            Effect::Send { to, .. } if *to != me => drop(self.remote_sends.inc()),
            Effect::Send { .. }
            | Effect::PullRing { .. }
            | Effect::PullSchema { .. }
            | Effect::BarrierPassed { .. } => {}
            Effect::StoreHint { .. } => drop(self.hints_asked.inc()),
            Effect::Hinted(HintAnswer::Kept) => drop(self.hints_kept.inc()),
            Effect::Hinted(HintAnswer::Busy) => drop(self.hints_busy.inc()),
            Effect::Hinted(HintAnswer::NotKept) => drop(self.hints_refused.inc()),
            Effect::CrowdedOut => drop(self.crowded_out.inc()),
            Effect::OtherRing => drop(self.other_rings.inc()),
            Effect::Redated => drop(self.redated.inc()),
            Effect::Repeated => drop(self.repeated.inc()),
            Effect::Hedged => drop(self.hedges.inc()),
        }
    }

    fn owner_behind(&self, table: &Table, age: Duration) {
        let help = "Reads that found an owner behind, by the age of the newest write that it lacked";
        let name = format!("{}.{}", table.keyspace, table.name);
        // From a millisecond to some six days.
        let edges: Vec<f64> = (0..30).map(|doublings| 1e-3 * f64::from(1 << doublings)).collect();
        self.registry.histogram("kula_staleness_seconds", help, &[("table", &name)], &edges).observe(age.as_secs_f64());
    }

    /// Counts a request that was refused before anything was sent.
    pub fn count_refused(&self, operation: Operation) {
        self.count_outcome(operation, REFUSED, Duration::ZERO);
    }

    fn answered(&self, operation: Operation, timing: &Timing, error: Option<&CoordinatorError>) {
        self.count_outcome(operation, outcome(error), timing.total);
        // The time of a scan depends on its size more than on other work.
        if !matches!(operation, Operation::Scan) {
            self.latencies.record(timing.total);
        }
    }

    fn count_outcome(&self, operation: Operation, outcome: usize, took: Duration) {
        let of = &self.operations[match operation {
            Operation::Put => 0,
            Operation::Delete => 1,
            Operation::Get => 2,
            Operation::Scan => 3,
        }];
        of.outcomes[outcome].inc();
        of.seconds.observe(took.as_secs_f64());
    }
}

/// An index into `OUTCOMES`.
fn outcome(error: Option<&CoordinatorError>) -> usize {
    match error {
        None => 0,
        Some(
            CoordinatorError::UnknownKeyspace { .. }
            | CoordinatorError::UnknownTable { .. }
            | CoordinatorError::KeyLength { .. }
            | CoordinatorError::ValueTooLarge { .. }
            | CoordinatorError::ChangeTooLarge { .. }
            | CoordinatorError::RowTooLarge { .. }
            | CoordinatorError::TimestampNotAllowed
            | CoordinatorError::TimestampUnit(_)
            | CoordinatorError::LevelNotAllowed { .. }
            | CoordinatorError::IdempotencyKeyNotKept { .. }
            | CoordinatorError::ReadAtAny
            | CoordinatorError::SiblingCap { .. }
            | CoordinatorError::BelowSeal { .. }
            | CoordinatorError::NoHigherTimestamp
            | CoordinatorError::ClockAhead { .. },
        ) => REFUSED,
        Some(
            CoordinatorError::Unavailable { .. }
            | CoordinatorError::ClockLease
            | CoordinatorError::DiskFull { .. }
            | CoordinatorError::IndexBuilding { .. }
            | CoordinatorError::Stopping,
        ) => 2,
        Some(CoordinatorError::Overloaded { .. }) => 3,
        Some(CoordinatorError::Damaged { .. }) => 4,
        Some(CoordinatorError::Timeout { .. } | CoordinatorError::ContextNotMet { .. }) => 5,
    }
}
