//! Metrics of all replicas of the node together: served and refused requests.

use crate::{ReplicaError, machine::Effects};
use kula_actor::{Counter, Registry};

#[derive(Clone)]
pub(crate) struct Metrics {
    applies: Counter,
    reads: Counter,
    ranges: Counter,
    refused: [Counter; REASONS.len()],
    /// Requests of peers that were refused before they were decoded.
    pub inbound_expired: Counter,
    pub inbound_malformed: Counter,
    pub forwarded: Counter,
}

/// Labels in the order of the indices that `reason` returns.
const REASONS: [&str; 7] = ["ring", "expired", "unknown_table", "invalid", "overloaded", "seal", "storage"];

impl Metrics {
    pub fn new(registry: &Registry) -> Self {
        let served = |kind| registry.counter("kula_replica_served", "Requests handed to storage", &[("kind", kind)]);
        let refused = |reason| {
            registry.counter(
                "kula_replica_refused",
                "Requests refused before they touched storage",
                &[("reason", reason)],
            )
        };
        let unread = |reason| {
            let help = "Requests of other nodes that were refused unread";
            registry.counter("kula_replica_unread", help, &[("reason", reason)])
        };
        Metrics {
            applies: served("apply"),
            reads: served("read"),
            ranges: served("range"),
            refused: REASONS.map(refused),
            inbound_expired: unread("expired"),
            inbound_malformed: unread("malformed"),
            forwarded: registry.counter(
                "kula_replica_forwarded",
                "Writes of other data centres passed on to owners",
                &[],
            ),
        }
    }

    pub fn count(&self, effects: &Effects) {
        let reads = effects.read.len();
        let counts = [(&self.applies, effects.apply.len()), (&self.reads, reads), (&self.ranges, effects.ranges.len())];
        // All threads share these counters, and adding zero would still take their cache line.
        for (counter, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
            counter.inc_by(count as u64);
        }
        for (_, refusal) in &effects.refused {
            self.refused[reason(refusal)].inc();
        }
    }
}

/// An index into `REASONS`.
fn reason(refusal: &ReplicaError) -> usize {
    match refusal {
        ReplicaError::StaleRing { .. } | ReplicaError::Behind => 0,
        ReplicaError::Expired => 1,
        ReplicaError::UnknownTable { .. } => 2,
        ReplicaError::InvalidMutation(_) | ReplicaError::Malformed | ReplicaError::Misplaced => 3,
        ReplicaError::Overloaded { .. } => 4,
        ReplicaError::StaleSeal => 5,
        // Storage returns these errors, so they are not among the refusals counted here.
        ReplicaError::DiskFull { .. }
        | ReplicaError::TooLarge { .. }
        | ReplicaError::Outranked { .. }
        | ReplicaError::TriedBefore
        | ReplicaError::SiblingCap { .. }
        | ReplicaError::Damaged
        | ReplicaError::IndexBuilding { .. }
        | ReplicaError::Unreachable
        | ReplicaError::Closed
        | ReplicaError::Fenced => 6,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_below_the_fence_is_no_fault_of_storage() {
        let (registry, mut effects) = (Registry::new(), Effects::default());
        effects.refused.push((kula_actor::Reply::ignored(), ReplicaError::StaleSeal));
        Metrics::new(&registry).count(&effects);
        let text = registry.render_metrics();
        assert!(text.contains(r#"{reason="seal"} 1"#) && text.contains(r#"{reason="storage"} 0"#), "{text}");
    }
}
