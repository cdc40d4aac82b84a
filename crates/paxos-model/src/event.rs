//! The steps of the move, the seal or the loss, and the voters that follow from them.

use crate::{ABSENT_WRITER, ERA, Model, Register, Rule, SWEEPER, Scenario, Set, State};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Stage {
    #[default]
    Before,
    /// A copy of the votes of replica 0 exists.
    Copied(Register),
    /// Era 1 has begun, and this replica sweeps next.
    Sweeping(u8),
    Done,
}

impl Model {
    pub(crate) fn moves(self) -> bool {
        !self.seals() && !matches!(self.scenario, Scenario::Held | Scenario::Restore)
    }

    pub(crate) fn seals(self) -> bool {
        matches!(self.scenario, Scenario::Seal | Scenario::SealBesideAbsent)
    }

    /// The eras in which a writer may begin its next round.
    pub(crate) fn eras_of(self, state: &State, writer: usize) -> impl Iterator<Item = u8> {
        let only =
            (self.scenario == Scenario::SealBesideAbsent && writer == ABSENT_WRITER).then_some(state.begun[writer]);
        (0..=self.era(state)).filter(move |era| only.is_none_or(|only| only == *era))
    }

    /// Whether the move ends without a word from this replica.
    fn skips(self, replica: usize) -> bool {
        replica == 1 && (self.scenario == Scenario::MoveBesideAbsent || !self.has(Rule::SweepsMeetQuorums))
    }

    /// The latest era. A writer may still use an earlier one.
    pub(crate) fn era(self, state: &State) -> u8 {
        match state.stage {
            Stage::Before | Stage::Copied(_) => 0,
            Stage::Sweeping(_) => 1,
            Stage::Done if self.scenario == Scenario::Held => 0,
            Stage::Done => 1 + u8::from(self.moves()),
        }
    }

    /// The sets of which a round needs a majority each.
    pub(crate) fn owners(self, era: u8) -> &'static [Set] {
        match era {
            1 if self.moves() && self.has(Rule::JointQuorum) => &[0b0111, 0b1110],
            2 => &[0b1110],
            _ => &[0b0111],
        }
    }

    pub(crate) fn counts(self, state: &State, replica: usize) -> bool {
        match (replica, self.scenario, state.stage) {
            (0, Scenario::Replace | Scenario::MoveAfterLoss, Stage::Sweeping(_) | Stage::Done) => false,
            (0, Scenario::Restore, Stage::Sweeping(_)) => !self.has(Rule::LostVotesDoNotCount),
            _ => true,
        }
    }

    /// The next step. A sweep's round that is under way starts again.
    pub(crate) fn advance(self, mut state: State) -> Option<State> {
        if state.rounds[SWEEPER].is_some() {
            return state.begin(SWEEPER, 1);
        }
        state.stage = match (state.stage, self.scenario) {
            (Stage::Before, Scenario::Restore) => Stage::Copied(state.replicas[0].register),
            (Stage::Before, Scenario::Replace | Scenario::MoveAfterLoss) => Stage::Sweeping(1),
            (
                Stage::Before,
                Scenario::Move | Scenario::MoveBesideAbsent | Scenario::Seal | Scenario::SealBesideAbsent,
            ) => Stage::Sweeping(0),
            (Stage::Copied(register), _) => {
                state.replicas[0].register = register;
                Stage::Sweeping(1)
            }
            (Stage::Sweeping(next @ 0..3), _) => {
                return self.sweep(State { stage: Stage::Sweeping(next + 1), ..state }, next.into());
            }
            (Stage::Sweeping(_), _) | (Stage::Before, Scenario::Held) => {
                self.finish(&mut state);
                Stage::Done
            }
            (Stage::Done, _) => return None,
        };
        Some(state)
    }

    fn sweep(self, mut state: State, replica: usize) -> Option<State> {
        if self.skips(replica) {
            return Some(state);
        }
        state.replicas[replica].era = 1;
        let Register { promised, voted, value, committed } = state.replicas[replica].register;
        let is_due = match self.scenario {
            Scenario::Seal | Scenario::SealBesideAbsent | Scenario::Held => {
                voted != committed || (voted >= ERA && value & state.old != 0)
            }
            Scenario::Move
            | Scenario::MoveBesideAbsent
            | Scenario::MoveAfterLoss
            | Scenario::Replace
            | Scenario::Restore => promised > 0 && committed < ERA,
        };
        if is_due && self.has(Rule::Sweep) { state.begin(SWEEPER, 1) } else { Some(state) }
    }

    /// Streams the rows to the new owner, or drops the state below the fence.
    fn finish(self, State { replicas, .. }: &mut State) {
        match self.scenario {
            Scenario::Move | Scenario::MoveBesideAbsent | Scenario::MoveAfterLoss => {
                replicas[3].has_row |= replicas[0].has_row
            }
            Scenario::Replace => replicas[3].has_row |= replicas[1].has_row | replicas[2].has_row,
            Scenario::Restore => replicas[0].era = 1,
            Scenario::Held if self.has(Rule::FenceByToken) => {}
            Scenario::Seal | Scenario::SealBesideAbsent | Scenario::Held => {
                for Register { promised, voted, value, committed } in replicas.iter_mut().map(|it| &mut it.register) {
                    *value *= u8::from(*voted >= ERA);
                    [promised, voted, committed]
                        .into_iter()
                        .filter(|ballot| **ballot < ERA)
                        .for_each(|ballot| *ballot = 0);
                }
            }
        }
    }
}
