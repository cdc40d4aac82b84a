//! A round of the seal, as far as a restore can meet it. Each member answers each step at a time of its own.

use super::{
    replica::others,
    scenario::{Rule, Setup},
    world::World,
};
use crate::search::require;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
enum Step {
    #[default]
    Ended,
    Check,
    Compare,
    Confirm,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Round {
    /// Number of rounds that have begun. A round gets its date when it begins, before its check.
    pub number: u8,
    step: Step,
}

impl World {
    /// A round that is under way has failed when the next one begins.
    pub(super) fn begin_round(&mut self, setup: &Setup) -> Option<()> {
        require(self.round.number < setup.scenario.rounds)?;
        self.round.number += 1;
        self.go_to(Step::Check);
        Some(())
    }

    /// The last answer also opens and fences, because no client writes here and members learn of both when they will.
    pub(super) fn check_member(&mut self, setup: &Setup, replica: usize) -> Option<()> {
        require(self.round.step == Step::Check)?;
        self.answer(setup, replica, Rule::LedgerFailsCheck)?;
        if self.is_step_done() {
            self.published.seal.fenced = self.round.number;
            self.go_to(Step::Compare);
        }
        Some(())
    }

    pub(super) fn compare(&mut self, setup: &Setup, without: usize) -> Option<()> {
        let seals = others(without).map(|replica| self.replicas[replica].schema.seal);
        require(self.round.step == Step::Compare && seals[0].fenced == self.round.number)?;
        let skips_sealed = seals.iter().any(|seal| seal.is_agreed()) || !setup.obeys(Rule::CompareAllUnlessAgreed);
        self.exchange(setup, without, skips_sealed)?;
        self.replicas[without].has_done_step = true;
        if self.is_step_done() {
            self.go_to(Step::Confirm);
        }
        Some(())
    }

    pub(super) fn confirm(&mut self, setup: &Setup, replica: usize) -> Option<()> {
        require(self.round.step == Step::Confirm)?;
        self.answer(setup, replica, Rule::LedgerFailsConfirm)
    }

    pub(super) fn seal(&mut self) -> Option<()> {
        require(self.round.step == Step::Confirm && self.is_step_done())?;
        self.published.seal.sealed = self.round.number;
        self.go_to(Step::Ended);
        Some(())
    }

    /// A new loss counter dooms the round, if this member has answered the check and has yet to confirm.
    pub(super) fn count_loss(&mut self, replica: usize) {
        let is_doomed = match self.round.step {
            Step::Ended => false,
            Step::Check => self.replicas[replica].has_done_step,
            Step::Compare => true,
            Step::Confirm => !self.replicas[replica].has_done_step,
        };
        if is_doomed {
            self.go_to(Step::Ended);
        }
    }

    fn answer(&mut self, setup: &Setup, replica: usize, ledger_rule: Rule) -> Option<()> {
        let member = &mut self.replicas[replica];
        require(member.ledger.is_none() || !setup.obeys(ledger_rule))?;
        require(member.is_whole() || !setup.obeys(Rule::IncompleteFailsRound))?;
        member.has_done_step = true;
        Some(())
    }

    fn is_step_done(&self) -> bool {
        self.replicas.iter().all(|replica| replica.has_done_step)
    }

    fn go_to(&mut self, step: Step) {
        self.round.step = step;
        self.replicas.iter_mut().for_each(|replica| replica.has_done_step = false);
    }
}
