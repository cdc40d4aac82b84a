//! The leader's part of a round. A leader that dies leaves nothing to undo: it repeats the steps, or begins a round with a higher horizon.

use super::{do_step, is_in_rounds, last_sealed, leader, progress::Led};
use crate::{effect::Note, limits, node::Node};
use futures::future::join_all;
use kula_fault::{Mutant, planted};
use kula_types::{NodeId, Seal, TableId, Timestamp};
use kula_wire::verbs::seal::{Blocked, Blocker, DoStep, LossCounter, SealRound, Step};
use std::{collections::BTreeMap, time::Duration};

/// Whether this node leads, and the last sealed round began an interval ago. The dates in the schema decide, so a restart
/// of the leader does not begin the interval anew. A seal in the future makes a round due too, whose check reports it.
pub fn is_due(node: &Node, interval: Duration) -> bool {
    let leads = leader(&node.ring()) == Some(node.me);
    let last = last_sealed(&node.schema());
    let now = node.wall.get();
    // The horizon must reach the end of the last round, or that round's tombstones would wait for one more.
    let is_recent = |ended: Timestamp| ended <= now && now < ended.saturating_add(interval);
    let has_paused = || !node.schema().tables().filter_map(|table| table.round_ended()).any(is_recent);
    leads && has_paused() && last.is_none_or(|last| last.date.saturating_add(2 * interval) <= now || last.date > now)
}

/// The round that this node led before it restarted, if that round is still open.
pub fn unfinished(node: &Node) -> Option<Led> {
    let led = node.progress.borrow().led.clone()?;
    let (schema, horizon) = (node.schema(), Some(led.round.horizon));
    let is_open = |table: &&TableId| {
        schema.table(**table).is_some_and(|it| it.seal.opened == horizon && it.seal.sealed < horizon)
    };
    led.round.tables.iter().find(is_open)?;
    Some(led)
}

/// Runs one round: the unfinished one, or a new one whose horizon lies `interval` in the past.
pub async fn lead(node: &Node, interval: Duration) -> Result<(), Blocked> {
    let members = node.ring().nodes.iter().map(|member| member.id).collect();
    let mut leader = if let Some(Led { round, loss_counters }) = unfinished(node) {
        Leader { node, round, members, loss_counters: loss_counters.into_iter().collect() }
    } else {
        let Some(round) = next_round(node, node.wall.get().saturating_sub(interval)) else { return Ok(()) };
        let mut leader = Leader { node, round, members, loss_counters: BTreeMap::new() };
        leader.on_all(Step::Check).await?;
        let loss_counters = leader.loss_counters.clone().into_iter().collect();
        node.progress.borrow_mut().led = Some(Led { round: leader.round.clone(), loss_counters });
        node.store_progress();
        leader
    };
    let outcome = run_steps(&mut leader).await;
    // The file may keep a round that has failed. A repetition finds the same cause, or is safe without it.
    node.progress.borrow_mut().led = None;
    outcome
}

/// The steps after the check. Each may be repeated, so a leader that restarts begins here.
async fn run_steps(leader: &mut Leader<'_>) -> Result<(), Blocked> {
    let (node, horizon) = (leader.node, Some(leader.round.horizon));
    leader.publish(Seal { opened: horizon, ..Seal::default() }).await?;
    if planted(Mutant::SealedByAge) {
        return leader.publish(Seal { sealed: horizon, ..Seal::default() }).await;
    }
    leader.on_all(Step::DrainRequests).await?;
    if node.ring().has_epochs() {
        leader.on_all(Step::SettleVotes).await?;
    }
    // A hint may hold the record of a batch, and a batch that is carried out may leave hints.
    leader.on_all(Step::DrainHints).await?;
    leader.on_all(Step::DrainBatches).await?;
    leader.on_all(Step::DrainHints).await?;
    leader.publish(Seal { fenced: horizon, ..Seal::default() }).await?;
    leader.on_all(Step::Settle).await?;
    leader.on_all(Step::Compare).await?;
    leader.on_all(Step::Confirm).await?;
    leader.publish(Seal { sealed: horizon, ..Seal::default() }).await?;
    node.note(Note::Sealed { horizon: leader.round.horizon });
    Ok(())
}

fn next_round(node: &Node, date: Timestamp) -> Option<SealRound> {
    let (ring, schema) = (node.ring(), node.schema());
    let tables: Vec<TableId> = schema.tables().filter(|it| is_in_rounds(&ring, &schema, it)).map(|it| it.id).collect();
    let mut highest = Seal::default();
    schema.tables().for_each(|table| highest.join(table.seal));
    let horizon = highest.next_horizon(date).filter(|_| !tables.is_empty())?;
    Some(SealRound { ring_version: ring.version, horizon, tables })
}

struct Leader<'a> {
    node: &'a Node,
    round: SealRound,
    members: Vec<NodeId>,
    /// By member: its answer to the first step.
    loss_counters: BTreeMap<NodeId, LossCounter>,
}

impl Leader<'_> {
    async fn publish(&self, seal: Seal) -> Result<(), Blocked> {
        let is_stored = self.node.advance_seals(&self.round.tables, seal).await;
        if is_stored { Ok(()) } else { Err(Blocked { member: self.node.me, by: Blocker::Busy }) }
    }

    /// Has every member do a step. Members that are not ready or not reachable are asked again, for as long as it
    /// takes. Before a round is open they get only a few tries.
    async fn on_all(&mut self, step: Step) -> Result<(), Blocked> {
        let (mut left, mut wait, mut silent_tries) = (self.members.clone(), limits::RETRY, 0);
        let began = self.node.now.get();
        loop {
            let answers = join_all(left.iter().map(|member| self.ask(*member, step))).await;
            silent_tries = if answers.contains(&Err(Blocker::Unreachable)) { silent_tries + 1 } else { 0 };
            let is_fatal = |by| ends_round(by, step, silent_tries);
            let mut first_blocked = None;
            for (member, answer) in std::mem::take(&mut left).into_iter().zip(answers) {
                match answer {
                    Ok(loss_counter) if *self.loss_counters.entry(member).or_insert(loss_counter) == loss_counter => {}
                    Ok(_) => return Err(Blocked { member, by: Blocker::MayHaveLostData }),
                    Err(by) if is_fatal(by) => return Err(Blocked { member, by }),
                    Err(by) => {
                        first_blocked.get_or_insert(Blocked { member, by });
                        left.push(member);
                    }
                }
            }
            let Some(blocked) = first_blocked else { return Ok(()) };
            // A member that is away may have been replaced.
            if self.node.ring().version != self.round.ring_version {
                return Err(Blocked { member: self.node.me, by: Blocker::OtherRing });
            }
            // A single answer may take `SEAL_STEP_MAX`, so the number of polls says little.
            if self.node.now.get().since(began) >= limits::SEAL_POLL_MAX {
                self.node.note(Note::SealBlocked(blocked));
            }
            self.node.sleep(wait).await;
            wait = (2 * wait).min(limits::SEAL_POLL_MAX);
        }
    }

    async fn ask(&self, member: NodeId, step: Step) -> Result<LossCounter, Blocker> {
        let request = DoStep { round: self.round.clone(), step };
        if member == self.node.me {
            return do_step(self.node, request).await;
        }
        self.node.ask(member, &request).await.map_or(Err(Blocker::Unreachable), |received| received.answer)
    }
}

/// Whether a member's answer to a step ends the round. Otherwise the member is asked again.
fn ends_round(blocker: Blocker, step: Step, silent_tries: u32) -> bool {
    match blocker {
        Blocker::Unreachable => step == Step::Check && silent_tries > limits::FAILURES_MAX,
        Blocker::SchemaBehind
        | Blocker::Requests
        | Blocker::Batches
        | Blocker::Votes
        | Blocker::Hints { .. }
        | Blocker::Comparing
        | Blocker::ComparisonFailed { .. }
        | Blocker::Busy => step == Step::Check,
        Blocker::OtherRing
        | Blocker::OtherRound
        | Blocker::DateAhead
        | Blocker::Incomplete
        | Blocker::ForeignData
        | Blocker::RoundsOff
        | Blocker::MayHaveLostData => true,
    }
}
