//! The duties of this node's Paxos state towards seals, transfers and damage. `paxos` is a higher layer and implements them.

use kula_actor::Reply;
use kula_types::{Horizon, TableRanges};

pub trait Votes: Send + Sync {
    /// Answers `true` once every proposal here from before the horizon's epoch is committed or can never be.
    fn settle(&self, horizon: Horizon, reply: Reply<bool>);

    /// As `settle`, for the tokens of `scope`, where this node must have the horizon opened. Answers those that are not
    /// settled. After a dropped reply none is.
    fn settle_within(&self, horizon: Horizon, scope: Vec<TableRanges>, reply: Reply<Vec<TableRanges>>) {
        self.settle(
            horizon,
            Reply::new(move |is_done| reply.send(if is_done == Ok(true) { Vec::new() } else { scope })),
        );
    }

    /// Answers `true` once it is durable that votes were lost. The node then counts for no majority until it has caught up.
    fn mark_lost(&self, reply: Reply<bool>);

    /// The latest ring whose moving partitions no longer depend on this node's votes from before their move.
    fn moved_through(&self) -> u64;

    /// Whether this node has lost votes and not caught up yet.
    fn are_lost(&self) -> bool {
        false
    }
}

/// The votes of a node without conditional writes.
pub(crate) struct NoVotes;

impl Votes for NoVotes {
    fn settle(&self, _: Horizon, reply: Reply<bool>) {
        reply.send(true);
    }

    fn mark_lost(&self, reply: Reply<bool>) {
        reply.send(true);
    }

    fn moved_through(&self) -> u64 {
        u64::MAX
    }
}
