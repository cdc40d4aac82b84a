//! The schema statements that the members have decided, from cluster format 8 on (ADR 0086).
//!
//! Statements are decided by the ring's Paxos, and so stored with the ring. They change no owner and make no new version, so plans,
//! conditional writes and feeds do not notice them. Paxos counts *decrees* instead: the versions, and the decisions between them.

use crate::{Ring, limits::PROPOSALS_KEPT};
use kula_types::NodeId;
use serde::{Deserialize, Serialize};

/// Identifies the statements that one node proposes together.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProposalId {
    pub node: NodeId,
    /// The timestamp of the first statement, which the node gives to no other.
    pub micros: i64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Statements {
    /// Number of decrees that have made no version.
    decrees: u64,
    /// The latest proposals that were decided, oldest first.
    decided: Vec<ProposalId>,
    /// The change of the last one, as a stored schema. Invariant: a majority has stored those of all earlier ones.
    delta: String,
}

impl Statements {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Statements::default()
    }

    pub fn last(&self) -> Option<ProposalId> {
        self.decided.last().copied()
    }

    pub fn delta(&self) -> &str {
        &self.delta
    }

    /// Whether a proposal that was to follow `after` has been decided; None if too many have come since.
    pub fn has_decided(&self, id: ProposalId, after: Option<ProposalId>) -> Option<bool> {
        let is_decided = self.decided.contains(&id);
        let reaches_back = self.decided.len() < PROPOSALS_KEPT || after.is_some_and(|it| self.decided.contains(&it));
        (is_decided || reaches_back).then_some(is_decided)
    }
}

impl Ring {
    /// The number of the instance of Paxos that has decided this ring. Before cluster format 8 it is the version.
    pub fn decree(&self) -> u64 {
        self.version + self.statements.decrees
    }

    pub fn statements(&self) -> &Statements {
        &self.statements
    }

    /// The same version as the next decree.
    #[must_use]
    pub fn with_next_decree(&self) -> Ring {
        let mut next = self.clone();
        next.statements.decrees += 1;
        next
    }

    /// This ring with a further proposal as its last.
    #[must_use]
    pub fn with_decided(mut self, id: ProposalId, delta: String) -> Ring {
        let decided = &mut self.statements.decided;
        decided.drain(..decided.len().saturating_sub(PROPOSALS_KEPT - 1));
        decided.push(id);
        self.statements.delta = delta;
        self
    }

    #[must_use]
    pub fn with_statements_of(mut self, before: &Ring) -> Ring {
        self.statements = before.statements.clone();
        self
    }
}
