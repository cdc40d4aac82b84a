//! The wait of a node that is new or has accepted a loss. Its schema may be in an era that the others have closed, where
//! a new definition would count as dropped (ADR 0045). So it changes nothing until members have confirmed that schema.

use super::{Effect, Machine, StepContext};
use crate::limits;
use kula_placement::Ring;
use kula_schema::ChangeError;

/// Whether this node's schema is sure to have every fence that a round counts on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum SchemaState {
    /// The schema has been on this disk since, or members have confirmed it. A node without rounds is always in this state.
    #[default]
    Confirmed,
    /// The node has started outside of the ring, or as a joining member.
    New,
    /// The node has accepted a loss, so its schema may have gone back.
    Restored,
}

impl Machine {
    /// Waiting changes go on at the next step after a confirmation.
    pub fn set_state(&mut self, state: SchemaState) {
        self.state = state;
    }

    pub(super) fn knows_open_era(&self, ring: &Ring) -> bool {
        match self.state {
            _ if ring.is_none() => true,
            SchemaState::Confirmed => true,
            // No era has closed without the members of the first ring, and a later node has its eras from a member.
            SchemaState::New => ring.version == 1 || self.schema.eras().is_some(),
            SchemaState::Restored => false,
        }
    }

    /// Refuses the changes that have waited for `limits::CONFIRM_TIMEOUT`.
    pub(super) fn refuse_unconfirmed(&mut self, context: &StepContext, effects: &mut Vec<Effect>) {
        let overdue =
            self.waiting.iter().take_while(|it| context.now.since(it.asked) >= limits::CONFIRM_TIMEOUT).count();
        let problem = "this node is new or has accepted a loss, and too few members have confirmed its schema; \
            send the change to another node, or start the members that are down";
        for waiting in self.waiting.drain(..overdue) {
            let refusal = ChangeError::Impossible { problem: problem.into() };
            effects.push(Effect::Answer { id: waiting.id, answer: Err(refusal.into()) });
        }
    }
}
