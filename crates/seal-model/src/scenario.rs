//! The bounds of one search: which writes, faults and ring changes may happen. Their order is the search's choice.

use crate::{action::Action, disk::Fault, node::NodeId, seal::Epoch};

#[derive(Clone, Default)]
pub struct Scenario {
    /// At most four. Each begins at most once, at any time.
    pub writes: Vec<WritePlan>,
    /// Actions that have happened when the search begins. Their messages can still arrive, and backups hold their result.
    pub prelude: Vec<Action>,
    /// At most three. With more than one, the leader may die at any step.
    pub rounds: Epoch,
    /// The coordinator of one quorum read, whose replies come at different times and whose repair is late.
    pub slow_read_at: Option<NodeId>,
    /// Whether one owner sends its state in a comparison outside the round.
    pub has_late_state: bool,
    /// Whether a message that a replica has admitted can wait on its way to storage.
    pub has_slow_storage: bool,
    /// One of these faults happens at most, on one of `faulty_nodes`.
    pub faults: Vec<Fault>,
    pub faulty_nodes: Vec<NodeId>,
    /// Nodes that may be killed and started at any time, any number of times, without a new loss counter.
    pub restarting_nodes: Vec<NodeId>,
    /// Number of transfers. The first is from C to N, the second back again unless the first was aborted.
    pub transfers: u8,
    /// Whether N becomes a member only with the first transfer.
    pub is_n_joining: bool,
}

#[derive(Clone, Copy)]
pub struct WritePlan {
    pub change: Change,
    pub coordinator: NodeId,
    pub level: Level,
    /// The owner for which the coordinator may keep a hint; at `Level::Any` also a guest.
    pub hint_for: Option<NodeId>,
    /// Whether the client sends the write again with its Idempotency-Key, at any time after it was acknowledged.
    pub is_retried: bool,
}

/// A context names earlier writes by their place in `Scenario::writes`.
#[derive(Clone, Copy)]
pub enum Change {
    Put,
    Delete,
    CausalPut { context: &'static [u8] },
    CausalDelete { context: &'static [u8] },
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Level {
    /// Two owners acknowledge.
    Quorum,
    /// One owner or one guest is enough.
    Any,
}
