//! Events and effects of the delivery machine.

use crate::{record::Hint, target_log::Chunk};
use kula_disk::log::Position;
use kula_types::Timestamp;
use std::time::Duration;

/// Identifies a hint that was read for delivery. Tickets are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

#[derive(Debug)]
pub enum Event {
    /// Number of hints that were appended to the log.
    Kept { count: u64 },
    /// Whether the target's link is up and this node does not suspect the target of being down.
    Reachable(bool),
    /// Answer to `Effect::Begin`: the position where the run begins and the number of its hints. None if this node's
    /// disk has no room.
    Begun(Option<(Position, u64)>),
    /// Answer to `Effect::Read`. None if no file can be opened now.
    Read(Option<Chunk>),
    /// Answer to `Effect::Send`.
    Answered { ticket: Ticket, outcome: Outcome },
    /// Answer to `Effect::Requeue`. `is_kept` says that the hint is durable at the end of the log.
    Requeued { ticket: Ticket, is_kept: bool },
    /// The time that `wake_at` named has come.
    Wake,
}

/// Consequence of a target's answer for the delivery of its hints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Applied,
    /// The target accepts no hints at the moment, or did not say whether it applied this one. All its hints wait.
    NotNow(&'static str),
    /// The target cannot apply this hint yet. Delivery of the others goes on.
    NotThis(&'static str),
    /// The target can never apply this hint.
    Never(&'static str),
}

#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    /// Begins a run over what the log holds now. Answered by `Begun`.
    Begin,
    /// Reads hints of the run. Answered by `Read`.
    Read {
        from: Position,
        count_max: usize,
        bytes_max: usize,
    },
    /// Sends a hint. Answered by `Answered`, or never if the delivery is interrupted first.
    Send {
        ticket: Ticket,
        hint: Hint,
    },
    /// Copies the hint to the end of the log. Answered by `Requeued`.
    Requeue {
        ticket: Ticket,
        hint: Hint,
    },
    /// Drops a hint that its target can never apply.
    GiveUp {
        hint: Hint,
        why: &'static str,
    },
    /// All hints before `before` are done. `count` and `bytes` are those since the last `Passed`.
    Passed {
        before: Position,
        count: u64,
        bytes: u64,
        newest: Timestamp,
    },
    /// All readable hints of the run are done.
    Finish,
    /// The run is interrupted. All hints before this position are done.
    Pause {
        before: Position,
    },
    Log(DeliveryEvent),
}

/// An event of a delivery, for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryEvent {
    Begins {
        count: u64,
    },
    Progress(Progress),
    /// All hints are delivered.
    Drained(Progress),
    /// The target was lost.
    Interrupted(Progress),
    /// The target keeps refusing.
    BacksOff {
        why: &'static str,
        wait: Duration,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    pub count: u64,
    pub bytes: u64,
    pub left: u64,
    pub took: Duration,
}
