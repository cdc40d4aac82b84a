//! Changes of the owners (`docs/mechanism/streaming.md`), of which each node learns when it will.
//!
//! A partition in `New` is a range that does not move. An abort after that phase is the scenario's next move.

use super::{
    requests::LateState,
    scenario::{Move, Rule, Setup},
    world::{Node, World},
};
use crate::{
    cell::Cell,
    node::{NODES, NodeId, NodeSet},
    search::require,
};

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Ring {
    pub version: u8,
    /// The version since which requests go to the same nodes. The beginning of a transfer does not change it.
    pub since: u8,
    pub owners: NodeSet,
    /// The new owners, in the phases `Old` and `Both`.
    pub next: Option<NodeSet>,
    pub is_both: bool,
    pub lost: NodeSet,
    pub voters: NodeSet,
    /// The voters after a transfer that has moved all its data.
    pub next_voters: Option<NodeSet>,
}

impl Ring {
    pub fn first(setup: &Setup) -> Ring {
        let owners = setup.scenario.owners.iter().copied().collect();
        let voters = NODES.into_iter().filter(|node| *node != NodeId::N || !setup.scenario.has_new_voter).collect();
        Ring { owners, voters, ..Ring::default() }
    }

    /// The sets of owners in each of which a request needs its level.
    pub fn sets(self) -> [NodeSet; 2] {
        [self.owners, self.next.filter(|_| self.is_both).unwrap_or(self.owners)]
    }

    pub fn serves(self, node: NodeId) -> bool {
        self.sets().iter().any(|set| set.contains(node))
    }

    pub fn is_quorum(self, counts: impl Fn(NodeId) -> bool) -> bool {
        self.sets().iter().all(|set| 2 * set.iter().filter(|node| counts(*node)).count() > set.iter().count())
    }

    /// The owners whose data is not lost.
    pub fn sources(self) -> NodeSet {
        self.owners.iter().filter(|owner| !self.lost.contains(*owner)).collect()
    }

    /// Whether every majority of the owners has one of these nodes.
    pub fn meets_quorums(self, nodes: NodeSet) -> bool {
        2 * nodes.count() >= self.owners.count()
    }
}

impl World {
    pub(super) fn decide(&mut self, ring: Ring) {
        let version = self.ring.version + 1;
        let since = if ring.is_both || self.ring.is_both { version } else { self.ring.since };
        (self.ring, self.copied) = (Ring { version, since, ..ring }, NodeSet::default());
    }

    pub(super) fn is_stranger(&self, node: NodeId) -> bool {
        !self.ring.serves(node) && !self[node].ring.serves(node)
    }

    pub(super) fn has_made_all_moves(&self, setup: &Setup) -> bool {
        usize::from(self.moves_begun) == setup.scenario.moves.len() && self.ring.next.is_none()
    }

    fn running_move(&self, setup: &Setup) -> Option<Move> {
        self.ring.next.map(|_| setup.scenario.moves[usize::from(self.moves_begun) - 1])
    }

    /// A member that was given up ends when it learns of that, so only one that never does can do harm.
    pub(super) fn learn_ring(&mut self, setup: &Setup, node: NodeId) -> Option<()> {
        require(!self.ring.lost.contains(node))?;
        self[node].ring = self.ring;
        // The state of a node that never serves again has no future, and would only multiply the states.
        if self.is_stranger(node) && self.has_made_all_moves(setup) && !setup.relies_on_voters() {
            self[node] = Node { ring: self.ring, ..Node::default() };
        }
        Some(())
    }

    pub(super) fn begin_move(&mut self, setup: &Setup) -> Option<()> {
        let Move { from, to } = *setup.scenario.moves.get(usize::from(self.moves_begun))?;
        let owners = self.ring.owners;
        require(self.ring.next.is_none() && from.is_none_or(|from| owners.contains(from)))?;
        require(to.is_none_or(|to| !owners.contains(to) && !self.ring.lost.contains(to)))?;
        self.moves_begun += 1;
        let next = owners.iter().filter(|owner| Some(*owner) != from).chain(to).collect();
        self.decide(Ring { next: Some(next), ..self.ring });
        Some(())
    }

    /// The new owner takes the schema of one old owner and drops its leftovers, and the range enters `Both`.
    pub(super) fn enter_both(&mut self, setup: &Setup, source: NodeId) -> Option<()> {
        let to = self.running_move(setup)?.to;
        require(!self.ring.is_both && self.ring.sources().contains(source))?;
        require(setup.allows(Rule::SourceKnowsTransfer, self[source].ring == self.ring))?;
        require(setup.allows(Rule::SourceIsConfirmed, !self[source].is_restored))?;
        if let Some(to) = to {
            require(!self[to].is_restored)?;
            let before = self[to].seal;
            if setup.obeys(Rule::TakeSchema) {
                self.learn(setup, to, self[source].seal);
            }
            // Only an owner that loses data needs this, and elsewhere it would multiply the states.
            if setup.obeys(Rule::TakeOpened) && to == NodeId::C && !setup.scenario.faults.is_empty() {
                self[to].opened = self[to].opened.max(self[source].opened);
            }
            let searched_under = if setup.obeys(Rule::LeftoversAfterSchema) { self[to].seal } else { before };
            if searched_under.fenced > 0 && setup.obeys(Rule::EmptyBeforeTransfer) {
                self[to].stored = Cell::default();
            }
            self[to].ring = self.ring;
        }
        self.decide(Ring { is_both: true, ..self.ring });
        Some(())
    }

    /// The owner whose data the receivers must copy; None if they read a quorum.
    fn predecessor(&self, setup: &Setup) -> Option<NodeId> {
        let from = self.running_move(setup)?.from;
        from.filter(|from| !self.ring.lost.contains(*from) && setup.obeys(Rule::AwaitHandOver))
    }

    /// The new owner copies a source, under any seal. With fewer copies, the owners that stay do.
    pub(super) fn stream(&mut self, setup: &Setup, source: NodeId) -> Option<()> {
        let receivers = self.running_move(setup)?.to.map(|to| NodeSet::default().with(to)).or(self.ring.next)?;
        require(self.ring.is_both && self.whole_owners().contains(source) && !self.copied.contains(source))?;
        require(self.predecessor(setup).is_none_or(|predecessor| predecessor == source))?;
        require(receivers.with(source).iter().all(|node| self[node].ring == self.ring))?;
        let state = self[source].stored;
        receivers.iter().for_each(|receiver| self.store(setup, receiver, state));
        let has_seal = receivers.iter().all(|receiver| self[receiver].seal.sealed >= self[source].seal.sealed);
        if setup.allows(Rule::SealArrivesWithData, has_seal) {
            self.copied = self.copied.with(source);
        }
        if setup.scenario.has_late_page {
            self.late_state.get_or_insert(LateState { state, since: self.ring.since, version: None });
        }
        Some(())
    }

    /// An owner that stays may be absent, if those that know the phase meet every quorum.
    pub(super) fn finish_move(&mut self, setup: &Setup) -> Option<()> {
        let owners = self.ring.next?;
        let knowing = self.ring.sources().iter().filter(|owner| self[*owner].ring == self.ring).collect();
        let has_arrived =
            self.predecessor(setup).map_or(self.ring.meets_quorums(self.copied), |from| self.copied.contains(from));
        require(has_arrived && self.ring.meets_quorums(knowing))?;
        self.decide(Ring { owners, next: None, is_both: false, ..self.ring });
        Some(())
    }

    pub(super) fn abort_move(&mut self) -> Option<()> {
        require(self.ring.next.is_some() && self.ring.sources() == self.ring.owners)?;
        self.decide(Ring { next: None, is_both: false, ..self.ring });
        Some(())
    }

    /// An operator removes or replaces the owner that goes. A range in `Both` begins that phase again.
    pub(super) fn give_up(&mut self, setup: &Setup) -> Option<()> {
        let from = self.running_move(setup)?.from.filter(|from| !self.ring.lost.contains(*from))?;
        self.forgive_loss(from);
        self.decide(Ring { lost: self.ring.lost.with(from), ..self.ring });
        Some(())
    }
}
