//! A model of conditional writes, and a search of all its states (`docs/mechanism/paxos.md`).
//!
//! Two writers insert a row if it is absent. Each message of a round arrives at any time or never. A scenario has either
//! new rings or a new epoch, and the model calls both an *era*.

mod event;
mod round;

use std::collections::{HashSet, VecDeque};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// Replica 3 takes the place of replica 0, through an era of joint quorums.
    Move,
    /// The same after replica 0 has lost its disk.
    Replace,
    /// A move in which replica 1 never sweeps. It may still serve rounds, under any era that it has not left.
    MoveBesideAbsent,
    /// The same move after replica 0 has lost its votes, so that it has to wait for replica 1.
    MoveAfterLoss,
    Seal,
    /// A seal that does not wait for writer 1. Its first round is in the old era, however late, and its second in the new one.
    SealBesideAbsent,
    /// Other ranges are sealed, while this one is held and has no sweep.
    Held,
    /// Replica 0 returns with the votes that it had at any earlier time.
    Restore,
}

/// A rule that a search can leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    Promise,
    FinishFirst,
    CommitAtQuorum,
    RefuseOldEra,
    Sweep,
    JointQuorum,
    LostVotesDoNotCount,
    /// The replicas that sweep with all their votes meet every majority of the old ones.
    SweepsMeetQuorums,
    /// A writer makes its mutation anew when its ballot gets a new epoch.
    RenewMutation,
    /// Votes are dropped by the fence of their own token.
    FenceByToken,
}

#[derive(Clone, Copy, Debug)]
pub struct Model {
    pub scenario: Scenario,
    pub without: Option<Rule>,
}

/// The era times `ERA`, plus the number of the round.
type Ballot = u8;
const ERA: u8 = 16;
/// A set of writers or of replicas, one bit each.
type Set = u8;
/// The proposer of sweeps follows the two writers.
const SWEEPER: usize = 2;
const ABSENT_WRITER: usize = 1;
/// Rounds of each proposer.
const ROUNDS: [u8; 3] = [1, 2, 2];
/// Rounds of all proposers together.
const ROUNDS_MAX: u8 = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Register {
    promised: Ballot,
    voted: Ballot,
    /// The writer whose mutation the vote has; none for an empty proposal.
    value: Set,
    committed: Ballot,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Replica {
    register: Register,
    era: u8,
    has_row: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    replicas: [Replica; 4],
    rounds: [Option<round::Round>; 3],
    begun: [u8; 3],
    stage: event::Stage,
    /// The writers whose mutations were last made in era 0, and those whose mutations a quorum has accepted.
    old: Set,
    won: Set,
}

impl Model {
    /// The number of states; `None` if both writers win in one of them.
    pub fn search(self) -> Option<usize> {
        let (mut seen, mut open) = (HashSet::from([State::default()]), VecDeque::from([State::default()]));
        while let Some(state) = open.pop_front() {
            if state.won == 0b11 {
                return None;
            }
            let starts =
                (0..SWEEPER).flat_map(|writer| self.eras_of(&state, writer).map(move |era| state.begin(writer, era)));
            let messages = (0..=SWEEPER).flat_map(|proposer| (0..4).map(move |to| self.deliver(state, proposer, to)));
            open.extend(
                starts
                    .chain(messages)
                    .chain([self.advance(state)])
                    .flatten()
                    .filter(|next| self.may_both_win(next) && seen.insert(*next)),
            );
        }
        Some(seen.len())
    }

    fn has(self, rule: Rule) -> bool {
        self.without != Some(rule)
    }
}

#[cfg(test)]
mod tests {
    use super::{Model, Rule::*, Scenario::*};

    #[test]
    fn one_writer_wins_at_most() {
        for scenario in [Move, Replace, MoveBesideAbsent, MoveAfterLoss, Seal, SealBesideAbsent, Held, Restore] {
            let states = Model { scenario, without: None }.search();
            println!("{scenario:?}: {states:?} states");
            assert!(states > Some(10_000), "{scenario:?}");
        }
    }

    #[test]
    fn each_rule_is_needed() {
        for (scenario, rules) in [
            (Move, &[Sweep, JointQuorum, RefuseOldEra][..]),
            (Replace, &[Sweep, SweepsMeetQuorums]),
            (MoveBesideAbsent, &[Sweep, RefuseOldEra]),
            (MoveAfterLoss, &[SweepsMeetQuorums]),
            (Seal, &[Promise, FinishFirst, CommitAtQuorum, Sweep, RefuseOldEra]),
            (SealBesideAbsent, &[RefuseOldEra, RenewMutation]),
            (Held, &[FenceByToken]),
            (Restore, &[Sweep, RefuseOldEra, LostVotesDoNotCount]),
        ] {
            for &rule in rules {
                assert_eq!(Model { scenario, without: Some(rule) }.search(), None, "{scenario:?} without {rule:?}");
            }
        }
    }
}
