//! Ends a decree whose proposer has stopped halfway, from cluster format 8 on.
//!
//! The next proposal would complete it at any later time, and a `TRUNCATE` would then remove all writes since. So a member
//! that has taken part proposes an empty decree: that completes the proposal if a majority may have accepted it, and
//! otherwise takes its place.

use super::{Machine, WaitingChange, proposing::Requester};
use crate::{RingChange, limits};
use kula_types::Mono;

impl Machine {
    pub(super) fn conclude(&mut self, now: Mono) {
        // A proposer votes before it asks for votes, so one that is up concludes for those that have only promised.
        let is_gone = |node| node != self.me.id && !self.is_up(node);
        let is_open = self.acceptor.vote.is_some() || self.acceptor.promised.is_some_and(|it| is_gone(it.node));
        let up = Vec::from_iter(self.ring.voters().into_iter().filter(|voter| !is_gone(*voter)));
        let is_busy = self.proposal.is_some() || !self.waiting.is_empty();
        if !self.ring.orders_schema_changes() || !is_open || is_busy || up.len() < self.majority() {
            self.open_since = None;
            return;
        }
        // Members take turns, or all would propose at once.
        let turn = up.iter().take_while(|voter| **voter != self.me.id).fold(limits::TICK, |it, _| it + limits::TICK);
        if now.since(*self.open_since.get_or_insert(now)) >= turn {
            let deadline = now.after(limits::COMMIT_TIMEOUT);
            self.waiting.push_back(WaitingChange { by: Requester::Conclusion, change: RingChange::Conclude, deadline });
        }
    }
}
