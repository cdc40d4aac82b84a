//! One request of the caller, with its attempts.

use super::addresses::Address;
use crate::limits::ATTEMPTS_MAX;
use kula_types::Mono;
use serde::Deserialize;
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Read,
    Write,
    /// Many writes in one request, each of which is one write however often it is sent. While a slow node works on it, a
    /// second copy would only add to the load.
    Batch,
    /// A write that would become a second one if it was sent again after it was applied.
    WriteOnce,
    /// A page of a scan or the reads of a batch, which take longer than a read.
    Page,
}

/// Whether a failed write may have happened or may still happen.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Applied {
    No,
    Unknown,
}

/// The outcome of an attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The node answered, and any other node would answer the same.
    Answered,
    /// The node could not serve the request now.
    Refused { applied: Applied, retry_after: Duration },
    /// The node cannot be reached or takes no requests. The attempt had no effect and cost the cluster nothing.
    Away,
    /// The request was sent, and no answer came.
    Lost,
}

#[derive(Debug)]
pub struct Call {
    pub(super) kind: Kind,
    /// Invariant: not empty.
    candidates: Vec<Address>,
    started: usize,
    under_way: Vec<Attempt>,
    pub(super) further: Option<NextAttempt>,
    pub(super) gives_up_at: Mono,
    /// Whether some attempt that has ended may have applied the write.
    pub(super) may_be_applied: bool,
}

#[derive(Debug)]
struct Attempt {
    address: Address,
    started_at: Mono,
}

/// A further attempt, with its time and reason.
#[derive(Clone, Copy, Debug)]
pub struct NextAttempt {
    pub at: Mono,
    pub reason: Reason,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    First,
    /// The previous attempt did not reach a working node.
    Unsent,
    /// The previous attempt is slow.
    Slow,
    Failed,
}

impl Reason {
    /// Whether the attempt needs no budget. The budget protects the cluster, which the previous attempt did not reach.
    pub const fn is_free(self) -> bool {
        matches!(self, Reason::First | Reason::Unsent)
    }
}

impl Call {
    pub(super) fn new(kind: Kind, candidates: Vec<Address>, now: Mono, gives_up_at: Mono) -> Self {
        assert!(!candidates.is_empty());
        let further = Some(NextAttempt { at: now, reason: Reason::First });
        Call { kind, candidates, started: 0, under_way: Vec::new(), further, gives_up_at, may_be_applied: false }
    }

    /// Time of the next attempt. If this is None and no attempt is under way, the request has failed.
    pub fn due(&self) -> Option<Mono> {
        self.further.map(|further| further.at)
    }

    /// Whether a write may have happened although every attempt failed. Takes into account all attempts that have ended
    /// or are still under way.
    pub fn applied(&self, by_the_last: Applied) -> Applied {
        let by_another = self.may_be_applied || !self.under_way.is_empty();
        let is_write = matches!(self.kind, Kind::Write | Kind::Batch | Kind::WriteOnce);
        let is_unknown = is_write && (by_another || by_the_last == Applied::Unknown);
        if is_unknown { Applied::Unknown } else { Applied::No }
    }

    /// Number of times that every candidate has been asked.
    pub(super) fn rounds(&self) -> usize {
        self.started / self.candidates.len()
    }

    pub(super) fn start(&mut self, now: Mono, slow_after: Duration) -> Address {
        let address = self.candidates[self.started % self.candidates.len()].clone();
        self.started += 1;
        self.under_way.push(Attempt { address: address.clone(), started_at: now });
        if !matches!(self.kind, Kind::WriteOnce | Kind::Batch) {
            self.plan(NextAttempt { at: now.after(slow_after), reason: Reason::Slow });
        }
        address
    }

    /// Removes an attempt that has ended. Returns its start.
    pub(super) fn finish(&mut self, address: &Address) -> Mono {
        let index = self.under_way.iter().position(|attempt| attempt.address == *address);
        let Some(index) = index else { unreachable!("an attempt ends once") };
        self.under_way.remove(index).started_at
    }

    /// Addresses that have not answered an attempt which began before `by`.
    pub(super) fn overtaken(&self, by: Mono) -> impl Iterator<Item = &Address> {
        self.under_way.iter().filter(move |attempt| attempt.started_at < by).map(|attempt| &attempt.address)
    }

    /// Plans a retry after a failure. While another attempt is under way, the next one is made only when that one is
    /// slow.
    pub(super) fn retry(&mut self, now: Mono, reason: Reason, pause: Duration) {
        let is_harmless = self.kind != Kind::WriteOnce || !self.may_be_applied;
        if self.under_way.is_empty() && is_harmless {
            self.plan(NextAttempt { at: now.after(pause), reason });
        }
    }

    fn plan(&mut self, further: NextAttempt) {
        let is_possible = self.started < ATTEMPTS_MAX && further.at < self.gives_up_at;
        self.further = is_possible.then_some(further);
    }
}
