//! The round: its steps, each done by all members before the next begins.
//!
//! A member answers a step as soon as it may, so an answer is no action of its own. This hides no behaviour: an answer only
//! lets the leader go on, and all that follows from that can still be put off for any time. A member that is not ready just
//! does not answer.

use crate::{
    cell::Cell,
    node::{NODE_COUNT, NODES, NodeId, NodeSet},
    replica::Envelope,
    rule::Rule,
    world::{Setup, World, require},
};

/// The steps between the check, which is `begin_round`, and the seal, which is only published.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Step {
    Open,
    Requests,
    Hints,
    Fence,
    Settle,
    Compare,
    Confirm,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Round {
    pub step: Step,
    /// Members that have not yet answered `step`.
    waiting_for: NodeSet,
    /// For each node, the nodes after it that it has compared with.
    compared: [NodeSet; NODE_COUNT],
    /// The ring's version at the check.
    ring_version: u8,
    /// Members whose loss counter has changed since the check.
    pub reincarnated: NodeSet,
}

impl World {
    /// The check. The horizon of the new round is `published.opened`.
    pub(crate) fn begin_round(&mut self, setup: &Setup) -> Option<()> {
        require(self.round.is_none() && self.published.opened < setup.scenario.rounds)?;
        let members = members(setup, self.ring.version);
        require(members.iter().all(|member| self.passes_check(setup, member)))?;
        self.published.opened += 1;
        self.round = Some(Round {
            step: Step::Open,
            waiting_for: members,
            compared: Default::default(),
            ring_version: self.ring.version,
            reincarnated: NodeSet::default(),
        });
        Some(())
    }

    fn passes_check(&self, setup: &Setup, member: NodeId) -> bool {
        let has_foreign_data = !self.ring.takes_writes(member) && self[member].stored != Cell::default();
        setup.allows(Rule::CheckNoTransfer, self.ring.transfer.is_none())
            && setup.allows(Rule::CheckWhole, self[member].is_whole())
            && setup.allows(Rule::CheckNoForeignData, !has_foreign_data)
    }

    /// Collects all answers that members can give now, and goes on for as long as all have answered.
    pub(crate) fn advance_round(&mut self, setup: &Setup) {
        while let Some(mut round) = self.round.take() {
            if self.has_failed(setup, &round) {
                return;
            }
            let waiting_for = round.waiting_for.iter().filter(|member| !self.can_answer(setup, &round, *member));
            round.waiting_for = waiting_for.collect();
            if round.waiting_for.count() > 0 {
                self.round = Some(round);
                return;
            }
            let Some(step) = self.begin_step_after(round.step) else { return };
            self.round = Some(Round { step, waiting_for: members(setup, round.ring_version), ..round });
        }
    }

    /// Whether a member that has yet to answer has another ring or loss counter than at the check.
    fn has_failed(&self, setup: &Setup, round: &Round) -> bool {
        let has_lost_data = round.waiting_for.iter().any(|member| round.reincarnated.contains(member));
        !setup.allows(Rule::SameRing, self.ring.version == round.ring_version)
            || !setup.allows(Rule::SameLossCounter, !has_lost_data)
    }

    fn can_answer(&self, setup: &Setup, round: &Round, member: NodeId) -> bool {
        let horizon = self.published.opened;
        match round.step {
            Step::Open => setup.allows(Rule::AwaitOpened, self[member].seal.opened == horizon),
            Step::Requests => setup.allows(Rule::DrainRequests, !self.has_awaited_request(member)),
            Step::Hints => {
                setup.allows(Rule::DrainHints, !self.keeps_hint(member))
                    && setup.allows(Rule::DrainGuests, self.guests(member) == Cell::default())
            }
            Step::Fence => setup.allows(Rule::AwaitFenced, self[member].seal.fenced == horizon),
            Step::Settle => setup.allows(Rule::Settle, !self.has_queued(member)),
            Step::Compare => self.is_compared(setup, round),
            Step::Confirm => {
                setup.allows(Rule::ConfirmRequests, !self.has_awaited_request(member))
                    && self.passes_check(setup, member)
            }
        }
    }

    /// The step after `finished`; `None` once the round has sealed.
    fn begin_step_after(&mut self, finished: Step) -> Option<Step> {
        let next = match finished {
            Step::Open => Some(Step::Requests),
            Step::Requests => Some(Step::Hints),
            Step::Hints => Some(Step::Fence),
            Step::Fence => Some(Step::Settle),
            Step::Settle => Some(Step::Compare),
            Step::Compare => Some(Step::Confirm),
            Step::Confirm => None,
        };
        match next {
            Some(Step::Requests | Step::Confirm) => self.await_requests(),
            Some(Step::Fence) => self.published.fenced = self.published.opened,
            Some(Step::Open | Step::Hints | Step::Settle | Step::Compare) => {}
            None => self.published.sealed = self.published.opened,
        }
        next
    }

    /// Marks the requests that are in hand now. A step does not wait for later ones, or it would never end.
    fn await_requests(&mut self) {
        let writes = self.writes.iter_mut().flatten().filter_map(|write| write.request.as_mut());
        writes.for_each(|request| request.is_awaited = true);
        self.read.iter_mut().for_each(|read| read.is_awaited = true);
    }

    fn has_awaited_request(&self, member: NodeId) -> bool {
        let has_write = self.writes_of(member).any(|write| write.request.is_some_and(|request| request.is_awaited));
        has_write || self.read.is_some_and(|read| read.coordinator == member && read.is_awaited)
    }

    /// The comparison of one pair: if their unsealed parts differ, each of the two gets the whole state of the other.
    pub(crate) fn compare(&mut self, setup: &Setup, [one, other]: [NodeId; 2]) -> Option<()> {
        let mut round = self.round.filter(|round| round.step == Step::Compare)?;
        require(!round.compared[one as usize].contains(other))?;
        require(self.whole_owners().contains(one) && self.whole_owners().contains(other))?;
        let unsealed = |node: NodeId| {
            let seal = self[node].seal;
            let horizon = if setup.obeys(Rule::CompareAllUnsealed) { seal.sealed } else { seal.fenced };
            self.view(setup, node).unsealed(horizon)
        };
        let differs = unsealed(one) != unsealed(other);
        for (sender, receiver) in [(one, other), (other, one)] {
            let state = self.view(setup, sender);
            require(self.admits_state(setup, receiver, state, Envelope::of(setup, self, sender)))?;
            self.store(receiver, if differs { state } else { Cell::default() });
        }
        round.compared[one as usize] = round.compared[one as usize].with(other);
        self.round = Some(round);
        Some(())
    }

    fn is_compared(&self, setup: &Setup, round: &Round) -> bool {
        let owners = if setup.obeys(Rule::CheckWhole) { self.ring.owners } else { self.whole_owners() };
        let missing = owners.pairs().filter(|[one, other]| !round.compared[*one as usize].contains(*other)).count();
        missing <= usize::from(!setup.obeys(Rule::CompareAllPairs))
    }
}

pub fn members(setup: &Setup, ring_version: u8) -> NodeSet {
    let all = NodeSet::from_iter(NODES);
    if setup.scenario.is_n_joining && ring_version == 0 { all.without(NodeId::N) } else { all }
}
