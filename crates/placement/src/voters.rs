//! The change of the voters at the end of a transfer.
//!
//! A restored node asks a majority for the fences of seal rounds, so a majority must know them at all times. Around the
//! change, both the old and the next voters count, as in Raft's joint consensus.

use crate::Ring;
use kula_types::NodeId;

pub(crate) fn is_majority(voters: &[NodeId], counts: &dyn Fn(NodeId) -> bool) -> bool {
    2 * voters.iter().filter(|voter| counts(**voter)).count() > voters.len()
}

impl Ring {
    /// The voters after the transfer; None unless it changes the members.
    pub fn next_voters(&self) -> Option<Vec<NodeId>> {
        let changes = |it: &&crate::Transfer| !it.joining.is_empty() || !it.leaving.is_empty();
        self.transfer.as_ref().filter(changes)?;
        let members = self.nodes.iter().map(|node| node.id);
        let staying = Vec::from_iter(members.filter(|node| !self.is_leaving(*node) && !self.is_lost(*node)));
        (!staying.is_empty()).then_some(staying)
    }

    /// Whether these members are a majority of the voters and, once all partitions have moved, of the next voters too.
    pub fn is_joint_majority(&self, counts: &dyn Fn(NodeId) -> bool) -> bool {
        let next = self.next_voters().filter(|_| self.transfer.as_ref().is_some_and(|it| it.is_moved()));
        is_majority(&self.voters(), counts) && next.is_none_or(|next| is_majority(&next, counts))
    }
}
