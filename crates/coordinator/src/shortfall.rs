//! The error of a request that too few owners served: one table for writes, reads and scans.
#![doc = include_str!("../../../docs/mechanism/shortfall.md")]

use crate::{
    error::{Applied, CoordinatorError},
    report::ReplicaReport,
};
use kula_replica::ReplicaError;
use kula_schema::Table;

/// The owners' answers to a failed request.
pub(crate) struct Shortfall<'a> {
    pub table: &'a Table,
    /// Owners that the consistency level asks for.
    pub need: u32,
    /// Nodes that served the request.
    pub acked: u32,
    /// Owners that were within reach when the request was planned, as the level counts them.
    pub alive: u32,
    /// The refusals of the others. They may outnumber `alive`: fallbacks, and both sets of owners of a moving key, refuse too.
    pub refusals: Vec<&'a ReplicaError>,
    /// Whether some owner may have the write. For reads always `No`.
    pub applied: Applied,
}

impl Shortfall<'_> {
    /// The error for the client. Reports are added later (`CoordinatorError::with_reports`).
    pub fn error(&self) -> CoordinatorError {
        let damaged = self.count(|error| matches!(error, ReplicaError::Damaged));
        if damaged > 0 && self.applied == Applied::No {
            return CoordinatorError::Damaged { need: self.need, acked: self.acked, damaged, replicas: Vec::new() };
        }
        if self.alive.saturating_sub(self.count(|_| true)) >= self.need {
            return self.timeout();
        }
        let foremost = self.refusals.iter().min_by_key(|refusal| rank(refusal));
        match foremost {
            Some(refusal) if rank(refusal) < TOO_FEW => self.translate(refusal),
            _ if self.there() < self.need && self.applied == Applied::Unknown => self.timeout(),
            _ if self.there() < self.need => {
                CoordinatorError::Unavailable { need: self.need, alive: self.there(), replicas: Vec::new() }
            }
            Some(refusal) => self.translate(refusal),
            None => self.timeout(),
        }
    }

    fn timeout(&self) -> CoordinatorError {
        CoordinatorError::Timeout { need: self.need, acked: self.acked, replicas: Vec::new() }
    }

    fn translate(&self, refusal: &ReplicaError) -> CoordinatorError {
        let applied = self.applied;
        match refusal {
            ReplicaError::SiblingCap { siblings, bytes } => {
                CoordinatorError::SiblingCap { siblings: *siblings, bytes: *bytes, context: None, applied }
            }
            ReplicaError::DiskFull { .. } => CoordinatorError::DiskFull { applied },
            &ReplicaError::IndexBuilding { left_bytes, total_bytes } => {
                CoordinatorError::IndexBuilding { left_bytes, total_bytes }
            }
            ReplicaError::Overloaded(overload) => CoordinatorError::Overloaded { overload: overload.clone(), applied },
            // The errors below say that nothing was written, so they do not fit.
            _ if applied == Applied::Unknown => self.timeout(),
            // No mutation has this bound, so earlier releases need no new refusal for it.
            &ReplicaError::TooLarge { bytes, max: max @ kula_types::limits::ROW_BYTES_MAX } => {
                CoordinatorError::RowTooLarge {
                    table: format!("{}.{}", self.table.keyspace, self.table.name),
                    bytes,
                    max,
                }
            }
            ReplicaError::TooLarge { bytes, max } => CoordinatorError::ValueTooLarge { bytes: *bytes, max: *max },
            ReplicaError::UnknownTable { .. } => CoordinatorError::UnknownTable {
                keyspace: self.table.keyspace.to_string(),
                table: self.table.name.to_string(),
            },
            ReplicaError::Closed
            | ReplicaError::Unreachable
            | ReplicaError::StaleRing { .. }
            | ReplicaError::Behind
            | ReplicaError::Outranked { .. }
            | ReplicaError::StaleSeal
            | ReplicaError::TriedBefore
            | ReplicaError::Expired
            | ReplicaError::Damaged
            | ReplicaError::InvalidMutation(_)
            | ReplicaError::Malformed
            | ReplicaError::Misplaced
            | ReplicaError::Fenced => self.timeout(),
        }
    }

    /// Nodes within reach that did not turn out to be stopping or gone.
    fn there(&self) -> u32 {
        self.alive.saturating_sub(self.count(|error| matches!(error, ReplicaError::Closed | ReplicaError::Unreachable)))
    }

    fn count(&self, of: impl Fn(&ReplicaError) -> bool) -> u32 {
        u32::try_from(self.refusals.iter().filter(|error| of(error)).count()).unwrap_or(u32::MAX)
    }
}

/// Rank of "too few owners are within reach" among the refusals.
const TOO_FEW: u8 = 4;

/// Rank of a refusal. The client is told the refusal with the lowest rank: first what the client can change, then
/// lasting conditions, then temporary ones.
fn rank(refusal: &ReplicaError) -> u8 {
    match refusal {
        ReplicaError::SiblingCap { .. } => 0,
        ReplicaError::TooLarge { .. } => 1,
        ReplicaError::UnknownTable { .. } => 2,
        ReplicaError::DiskFull { .. } | ReplicaError::IndexBuilding { .. } => 3,
        ReplicaError::Overloaded(_) => 5,
        ReplicaError::Closed
        | ReplicaError::Unreachable
        | ReplicaError::StaleRing { .. }
        | ReplicaError::Behind
        | ReplicaError::Outranked { .. }
        | ReplicaError::StaleSeal
        | ReplicaError::TriedBefore
        | ReplicaError::Expired
        | ReplicaError::Damaged
        | ReplicaError::InvalidMutation(_)
        | ReplicaError::Malformed
        | ReplicaError::Misplaced
        | ReplicaError::Fenced => 6,
    }
}

impl CoordinatorError {
    /// Adds the report of each owner, if the error has room for them.
    pub(crate) fn with_reports(mut self, reports: impl FnOnce() -> Vec<ReplicaReport>) -> Self {
        if let CoordinatorError::Timeout { replicas, .. }
        | CoordinatorError::Unavailable { replicas, .. }
        | CoordinatorError::Damaged { replicas, .. } = &mut self
        {
            *replicas = reports();
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        CoordinatorError,
        fixture::{Coordinator, Double, answered, get, list, node, put, refusal, ring},
        machine::{Effect, Event, ReplicaAnswer},
    };
    use kula_placement::ReadRepair;
    use std::{collections::VecDeque, time::Duration};

    /// The outcome of a request at QUORUM whose three owners answer so: `lost`, or a refusal by its name.
    fn outcome(owners: [&str; 3], begin: impl FnOnce(&mut Coordinator) -> Vec<Effect>) -> &'static str {
        let mut coordinator = Coordinator::new(1, 1, 0, ring(1, 3, 3, ReadRepair::Blocking));
        let mut effects: VecDeque<Effect> = begin(&mut coordinator).into();
        for _ in 0..10_000 {
            let Some(effect) = effects.pop_front() else {
                coordinator.advance(Duration::from_millis(10));
                effects.extend(coordinator.wake());
                continue;
            };
            let error = match effect {
                Effect::Send { to, tag, fence, op, .. } => {
                    let owner = (0..3).find(|index| node(index + 1) == to).unwrap();
                    let answer = match owners[owner] {
                        "lost" => ReplicaAnswer::Lost,
                        word => {
                            let mut double = Double { refuses: Some(refusal(word)), ..Double::default() };
                            answered(double.serve(fence, &op))
                        }
                    };
                    effects.extend(coordinator.step(Event::Replied { tag, answer }));
                    continue;
                }
                Effect::AnswerWrite { answer, .. } => answer.unwrap_err(),
                Effect::AnswerRead { answer, .. } => answer.unwrap_err(),
                Effect::AnswerScan { answer, .. } => answer.unwrap_err(),
                _ => continue,
            };
            return match error {
                CoordinatorError::UnknownTable { .. } => "unknown table",
                CoordinatorError::DiskFull { .. } => "disk full",
                CoordinatorError::Unavailable { need: 2, alive: 0..2, .. } => "unavailable",
                CoordinatorError::Overloaded { .. } => "overloaded",
                CoordinatorError::Damaged { .. } => "damaged",
                CoordinatorError::Timeout { .. } => "timeout",
                other => panic!("{other:?}"),
            };
        }
        panic!("no answer");
    }

    /// The difference had wrapped around, and a full disk was reported as a timeout.
    #[test]
    fn more_refusals_than_owners_name_their_cause() {
        let (table, full) = (crate::fixture::table("default"), refusal("full"));
        let (refusals, applied) = (vec![&full; 4], crate::error::Applied::No);
        let error = super::Shortfall { table: &table, need: 2, acked: 0, alive: 3, refusals, applied }.error();
        assert!(matches!(error, CoordinatorError::DiskFull { .. }), "{error:?}");
    }

    #[test]
    fn the_same_trouble_is_the_same_error_to_a_write_a_read_and_a_scan() {
        let cases = [
            (["damaged", "lost", "gone"], "damaged"),
            (["lost", "lost", "overloaded"], "timeout"),
            (["overloaded", "gone", "lost"], "overloaded"),
            (["dropped", "full", "overloaded"], "unknown table"),
            (["full", "gone", "closed"], "disk full"),
            (["gone", "closed", "overloaded"], "unavailable"),
            (["gone", "overloaded", "overloaded"], "overloaded"),
        ];
        for (owners, expected) in cases {
            let read = outcome(owners, |coordinator| coordinator.read(get("default", "k")).1);
            let scan = outcome(owners, |coordinator| coordinator.scan(list("default", 10)).1);
            assert_eq!((read, scan), (expected, expected), "{owners:?}");
            // An answer that was lost may have been an ack; no owner refuses a write for damage.
            if !owners.contains(&"lost") {
                let write = outcome(owners, |coordinator| coordinator.write(put("default", "k", "v")).1);
                assert_eq!(write, expected, "{owners:?}");
            }
        }
    }
}
