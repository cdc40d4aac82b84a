//! A round among the owners of the range.
//!
//! An owner answers a step as soon as it may, so an answer is no action of its own. This hides no behaviour, because all
//! that follows from an answer can still be put off for any time. A range that leaves a round's scope is a round that
//! goes no further, and so is a leader that dies. Leaders have no other state, so two rounds stand for two leaders.

use super::{
    scenario::{Rule, Setup},
    transfer::Ring,
    world::World,
};
use crate::{
    cell::Cell,
    cell::Epoch,
    node::{NODE_COUNT, NodeId, NodeSet},
    search::require,
};

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Step {
    Settle,
    Compare,
    Confirm,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Round {
    horizon: Epoch,
    /// The leader's ring at the check, with the owners that take part.
    ring: Ring,
    step: Step,
    answered: NodeSet,
    /// For each node, the nodes after it that it has compared with.
    compared: [NodeSet; NODE_COUNT],
    settled: NodeSet,
    /// Owners that have lost data on which the round relies.
    void: NodeSet,
}

impl World {
    /// The check under the ring that `leader` has, and the fence. The horizon is a new one, or one that was opened before.
    pub(super) fn begin_round(&mut self, setup: &Setup, leader: NodeId, horizon: Epoch) -> Option<()> {
        require(self.rounds_begun < setup.scenario.rounds && horizon <= self.published.fenced + 1)?;
        require(horizon > self.published.sealed && (!setup.scenario.has_drain || self.is_drained(setup, horizon)))?;
        let (mut ring, none) = (self[leader].ring, NodeSet::default());
        if !setup.obeys(Rule::AwaitAllOwners) || (!setup.obeys(Rule::HoldIncomplete) && !self.is_whole(NodeId::C)) {
            ring.owners = ring.owners.without(NodeId::C);
        }
        require(setup.allows(Rule::HoldMoving, ring.next.is_none()))?;
        require(ring.owners.iter().all(|owner| self.passes_check(setup, ring, owner)))?;
        let earlier = self.rounds.iter().flatten().find(|round| round.horizon == horizon);
        let inherited = earlier.filter(|_| !setup.obeys(Rule::CompareForEachRound));
        let compared = inherited.map(|round| round.compared).unwrap_or_default();
        self.rounds[usize::from(self.rounds_begun % 2)] =
            Some(Round { horizon, ring, step: Step::Settle, answered: none, compared, settled: none, void: none });
        self.rounds_begun += 1;
        ring.owners.iter().for_each(|owner| self[owner].opened = self[owner].opened.max(horizon));
        self.published.fenced = self.published.fenced.max(horizon);
        if !setup.obeys(Rule::SnapshotAfterSettle) {
            ring.owners.iter().for_each(|owner| self.take_snapshot(setup, owner));
        }
        Some(())
    }

    /// A leader repeats the steps. Its check may lie any time back, so it rules nothing out.
    pub(super) fn resume_round(&mut self, setup: &Setup, place: usize) -> Option<()> {
        let round = self.rounds[place].as_mut()?;
        (round.step, round.answered) = (Step::Settle, NodeSet::default());
        if !setup.obeys(Rule::VoidStaysVoid) {
            round.void = NodeSet::default();
        }
        Some(())
    }

    fn passes_check(&self, setup: &Setup, ring: Ring, owner: NodeId) -> bool {
        let own = self[owner].ring;
        self.is_whole(owner)
            && setup.allows(Rule::HoldMoving, own.next.is_none())
            && setup.allows(Rule::SameOwners, own.since == ring.since)
    }

    /// Collects the answers that owners can give now, and publishes the seal of each round that has all.
    pub(super) fn advance_rounds(&mut self, setup: &Setup) {
        for place in 0..self.rounds.len() {
            self.rounds[place] = self.rounds[place].and_then(|round| self.advanced(setup, round));
        }
        // A second seal under the same horizon changes nothing.
        self.rounds = self.rounds.map(|round| round.filter(|round| round.horizon > self.published.sealed));
    }

    fn advanced(&mut self, setup: &Setup, mut round: Round) -> Option<Round> {
        // Before the last step, an owner with a later ring has yet to confirm, and never will.
        let is_overtaken =
            round.step != Step::Confirm && round.ring.owners.iter().any(|it| self[it].ring.since > round.ring.since);
        require(!is_overtaken || !setup.obeys(Rule::SameOwners) || !setup.obeys(Rule::ConfirmAgain))?;
        loop {
            for owner in round.ring.owners.iter() {
                if !round.answered.contains(owner) && self.can_answer(setup, &round, owner) {
                    (round.answered, round.settled) = (round.answered.with(owner), round.settled.with(owner));
                    if round.step == Step::Settle && setup.obeys(Rule::SnapshotAfterSettle) {
                        self.take_snapshot(setup, owner);
                    }
                }
            }
            if round.answered != round.ring.owners || self.waits_for_strangers(setup, &round) {
                return Some(round);
            }
            round.step = match round.step {
                Step::Settle => Step::Compare,
                Step::Compare => Step::Confirm,
                Step::Confirm => {
                    self.published.sealed = self.published.sealed.max(round.horizon);
                    return None;
                }
            };
            round.answered = NodeSet::default();
        }
    }

    fn can_answer(&self, setup: &Setup, round: &Round, owner: NodeId) -> bool {
        let is_fit = || {
            self.passes_check(setup, round.ring, owner)
                && !round.void.contains(owner)
                && (owner != NodeId::C || round.horizon > self.spent)
                && setup.allows(Rule::NoEarlierRound, self[owner].opened.max(self[owner].seal.fenced) <= round.horizon)
        };
        match round.step {
            Step::Settle => {
                setup.allows(Rule::AwaitFenced, self[owner].seal.fenced >= round.horizon)
                    && setup.allows(Rule::Settle, !self.has_queued(owner))
                    && is_fit()
            }
            Step::Compare => {
                let missing =
                    round.ring.owners.pairs().filter(|[one, other]| !round.compared[*one as usize].contains(*other));
                missing.count() <= usize::from(!setup.obeys(Rule::CompareAllPairs))
            }
            Step::Confirm => setup.allows(Rule::ConfirmAgain, is_fit()),
        }
    }

    /// Whether the step waits for a majority to know the fence.
    fn waits_for_strangers(&self, setup: &Setup, round: &Round) -> bool {
        let lacks_majority = || !setup.allows(Rule::MajorityKnowsFence, self.has_majority(setup, round.horizon));
        let counted_at = if setup.obeys(Rule::MajorityBeforeConfirm) { Step::Compare } else { Step::Confirm };
        round.step == counted_at && setup.relies_on_voters() && lacks_majority()
    }

    pub(super) fn take_snapshot(&mut self, setup: &Setup, node: NodeId) {
        self[node].snapshot = setup.scenario.has_snapshots.then_some(self[node].stored);
    }

    /// The comparison of one pair: if their hashes differ, each of the two gets the whole state of the other.
    pub(super) fn compare(&mut self, setup: &Setup, place: usize, [one, other]: [NodeId; 2]) -> Option<()> {
        let mut round = self.rounds[place].filter(|round| round.step == Step::Compare)?;
        require([one, other].into_iter().all(|node| round.ring.owners.contains(node) && self.is_whole(node)))?;
        require(!round.compared[one as usize].contains(other) && self.have_same_scope(one, other))?;
        let seal = self[one].seal;
        let left_out = if setup.obeys(Rule::CompareAllUnsealed) { seal.sealed } else { seal.fenced };
        let hashed = |cell: Cell| {
            let Cell { puts, floors, .. } = cell;
            let below = Cell { puts: puts.below(round.horizon), floors: floors.below(round.horizon), ..cell };
            if setup.obeys(Rule::HashLaterWrites) { cell } else { below }.unsealed(left_out)
        };
        let snapshot = |node: NodeId| hashed(self[node].snapshot.unwrap_or(self[node].stored));
        if snapshot(one) != snapshot(other) && hashed(self[one].stored) != hashed(self[other].stored) {
            let joined = self[one].stored.join(self[other].stored);
            [one, other].into_iter().for_each(|node| self.store(setup, node, joined));
        }
        round.compared[one as usize] = round.compared[one as usize].with(other);
        self.rounds[place] = Some(round);
        Some(())
    }

    /// Whether the node has flushed for a round, so that a restart loses nothing that was compared.
    pub(super) fn has_confirmed(&self, node: NodeId) -> bool {
        let has_answered = |round: &Round| round.step == Step::Confirm && round.answered.contains(node);
        self.published.sealed > 0 || self.rounds.iter().flatten().any(has_answered)
    }

    pub(super) fn void_rounds(&mut self, setup: &Setup, node: NodeId) {
        let relies = |round: &&mut Round| round.settled.contains(node) && setup.obeys(Rule::LossVoidsRound);
        self.rounds.iter_mut().flatten().filter(relies).for_each(|round| round.void = round.void.with(node));
    }
}
