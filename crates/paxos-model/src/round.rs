//! A round: each step delivers one message and its answer.

use crate::{Ballot, ERA, Model, ROUNDS, ROUNDS_MAX, Register, Rule, SWEEPER, Set, State, event::Stage};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Round {
    ballot: Ballot,
    phase: Phase,
    answered: Set,
    /// The value of the highest vote, and then that of the proposal.
    value: Set,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    /// `current` have committed the highest vote.
    Prepare {
        highest: Ballot,
        current: Set,
        has_row: bool,
    },
    Accept,
    Commit,
}

impl State {
    /// Begins a proposer's next round, and abandons its last.
    pub(crate) fn begin(mut self, proposer: usize, era: u8) -> Option<State> {
        self.begun[proposer] += 1;
        let (ballot, phase) =
            (era * ERA + self.begun.iter().sum::<u8>(), Phase::Prepare { highest: 0, current: 0, has_row: false });
        self.rounds[proposer] = Some(Round { ballot, phase, answered: 0, value: 0 });
        (self.begun[proposer] <= ROUNDS[proposer] && ballot % ERA <= ROUNDS_MAX).then_some(self)
    }
}

impl Model {
    /// Whether the remaining rounds can let both writers win. No other state leads to a violation.
    pub(crate) fn may_both_win(self, state: &State) -> bool {
        let (mut proposed, mut undecided) = (state.won, ROUNDS_MAX - state.begun.iter().sum::<u8>());
        for round in state.rounds.iter().flatten().filter(|round| self.may_succeed(state, round)) {
            match round.phase {
                Phase::Prepare { .. } => undecided += 1,
                Phase::Accept | Phase::Commit => proposed |= round.value,
            }
        }
        let has_turn = |writer: usize| state.begun[writer] > 0 || state.begin(writer, 0).is_some();
        proposed.count_ones() + u32::from(undecided) >= 2 && (0..SWEEPER).all(has_turn)
    }

    /// Whether a quorum can still accept the round's proposal. Only a seal or a restore takes a promise back.
    fn may_succeed(self, state: &State, round: &Round) -> bool {
        let willing = (0..4).filter(|at| state.replicas[*at].register.promised <= round.ballot);
        let accepted = if round.phase == Phase::Accept { round.answered } else { 0 };
        !self.moves()
            || !self.has(Rule::Promise)
            || self.is_quorum(round.ballot / ERA, willing.fold(accepted, |set, at| set | 1 << at))
    }

    /// `None` if the replica refuses the message, or does not count.
    pub(crate) fn deliver(self, mut state: State, proposer: usize, to: usize) -> Option<State> {
        let mut round = state.rounds[proposer].filter(|round| round.answered & (1 << to) == 0)?;
        let era = round.ballot / ERA;
        let is_stale = era < state.replicas[to].era
            && self.has(Rule::RefuseOldEra)
            && (round.phase != Phase::Commit || self.moves());
        if is_stale || self.owners(era).iter().all(|set| set & (1 << to) == 0) || !self.counts(&state, to) {
            return None;
        }
        self.serve(&mut state, &mut round, to)?;
        round.answered |= 1 << to;
        state.rounds[proposer] = if self.is_quorum(era, round.answered) {
            self.next_phase(&mut state, round, proposer)
        } else {
            Some(round)
        };
        Some(state)
    }

    fn serve(self, state: &mut State, round: &mut Round, to: usize) -> Option<()> {
        let fenced = if self.seals() && state.stage == Stage::Done { state.old } else { 0 };
        let (replica, Round { ballot, value, .. }) = (&mut state.replicas[to], *round);
        let register = &mut replica.register;
        if round.phase != Phase::Commit && ballot < register.promised && self.has(Rule::Promise) {
            return None;
        }
        (replica.era, register.promised) = (replica.era.max(ballot / ERA), register.promised.max(ballot));
        if let Phase::Prepare { highest, current, has_row } = &mut round.phase {
            if register.voted > *highest {
                (*highest, *current, round.value) = (register.voted, 0, register.value);
            }
            *current |= Set::from(register.committed == *highest) << to;
            *has_row |= replica.has_row;
        } else if ballot > register.voted {
            *register = Register { voted: ballot, value, ..*register };
        }
        if round.phase == Phase::Commit {
            register.committed = register.committed.max(ballot);
            replica.has_row |= value & !fenced != 0;
        }
        Some(())
    }

    fn next_phase(self, state: &mut State, round: Round, proposer: usize) -> Option<Round> {
        let (era, mut value) = (round.ballot / ERA, round.value);
        let phase = match round.phase {
            Phase::Prepare { current, has_row, .. } => {
                let is_settled = self.is_quorum(era, current) || (current != 0 && !self.has(Rule::CommitAtQuorum));
                if proposer != SWEEPER && (is_settled || !self.has(Rule::FinishFirst)) {
                    value = Set::from(!has_row) << proposer;
                    let is_kept = state.begun[proposer] > 1 && !self.has(Rule::RenewMutation);
                    state.old =
                        if (era == 0 || is_kept) && self.seals() { state.old | value } else { state.old & !value };
                }
                Phase::Accept
            }
            Phase::Accept => {
                state.won |= value;
                Phase::Commit
            }
            Phase::Commit => return None,
        };
        Some(Round { phase, answered: 0, value, ..round })
    }

    fn is_quorum(self, era: u8, replicas: Set) -> bool {
        self.owners(era).iter().all(|set| (set & replicas).count_ones() >= 2)
    }
}
