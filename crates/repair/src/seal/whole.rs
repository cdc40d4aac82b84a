//! The adapter for rounds before cluster format 6, which cover whole tables and need every member. Release 0.3.0 may
//! lead them or take part, so they keep its verb and its loss counters.

use super::{
    batches, comparison,
    leader::{Job, Purpose},
    member,
    progress::Led,
    rules,
};
use crate::{effect::Effect, heal, limits, node::Node};
use kula_types::{Horizon, NodeId, TableId, TokenSet};
use kula_wire::verbs::{
    round::{self, Done, Hold, NotDone, Round, Scope},
    seal::{Blocker, DoStep, LossCounter, SealRound, Step},
};
use std::time::Duration;

/// Before cluster format 6 a horizon is never used twice, so it can serve as the round's id.
pub fn id_of(horizon: Horizon) -> u64 {
    horizon.date.micros().cast_unsigned() ^ u64::from(horizon.epoch).reverse_bits()
}

fn converted(SealRound { ring_version, horizon, tables }: SealRound) -> Round {
    Round { id: id_of(horizon), ring_version, horizon, scope: Scope::new(tables, TokenSet::all()) }
}

pub fn step_for(step: round::Step) -> Step {
    match step {
        round::Step::Propose { .. } | round::Step::Check => Step::Check,
        round::Step::DrainRequests => Step::DrainRequests,
        round::Step::SettleVotes => Step::SettleVotes,
        round::Step::Settle { .. } => Step::Settle,
        round::Step::Compare { .. } => Step::Compare,
        round::Step::Confirm => Step::Confirm,
    }
}

/// The round that this node has opened and can go on with.
pub fn unfinished(node: &Node) -> Option<SealRound> {
    let (Led { round, loss_counters }, schema) = (node.progress.borrow().led.clone()?, node.schema());
    let is_open = |id: &TableId| schema.table(*id).and_then(|it| rules::open_horizon(&it.seal)) == Some(round.horizon);
    // The file may be from before the end of the check.
    (loss_counters.len() == node.ring().nodes.len() && round.tables.iter().any(is_open)).then_some(round)
}

/// The unfinished round, or a new one.
pub fn plan(node: &Node, interval: Duration) -> Option<Job> {
    if let Some(round) = unfinished(node) {
        return Some(Job::new(node, converted(round), Purpose::Resume));
    }
    let (ring, schema) = (node.ring(), node.schema());
    let tables: Vec<TableId> = rules::everything(&ring, &schema).iter().map(|(table, _)| table).collect();
    let horizon = rules::next_horizon(&ring, &schema, None, node.wall.get().saturating_sub(interval));
    let round = SealRound { ring_version: ring.version, horizon: horizon.filter(|_| !tables.is_empty())?, tables };
    node.progress.borrow_mut().led = Some(Led { round: round.clone(), loss_counters: Vec::new() });
    Some(Job::new(node, converted(round), Purpose::Open { known_epoch: rules::highest_epoch(&schema) }))
}

/// Has a member do a step of the round that this node leads. An answer that ends the round holds all its tokens.
pub async fn ask(node: &Node, member: NodeId, step: Step) -> Result<Done, NotDone> {
    let round = node.progress.borrow().led.as_ref().ok_or(Blocker::Busy)?.round.clone();
    let request = DoStep { round: round.clone(), step };
    let answer = if node.ring().version != round.ring_version {
        Err(Blocker::OtherRing)
    } else if member == node.me {
        do_step(node, request).await
    } else {
        node.ask(member, &request).await.map_or(Err(Blocker::Unreachable), |received| received.answer)
    };
    let led = &mut node.progress.borrow_mut().led;
    match answer.and_then(|counter| led.as_mut().ok_or(Blocker::Busy)?.check(member, counter)) {
        Ok(()) => Ok(Done::default()),
        Err(by) if step == Step::Check || ends_round(by) => Ok(Done {
            holds: vec![Hold { member, cause: by.into(), scope: converted(round).scope }],
            ..Done::default()
        }),
        Err(by) => Err(by.into()),
    }
}

impl Led {
    /// A member's first answer gives the loss counter that all its later ones must have.
    fn check(&mut self, member: NodeId, counter: LossCounter) -> Result<(), Blocker> {
        match self.loss_counters.iter().find(|(known, _)| *known == member) {
            Some((_, first)) if *first != counter => return Err(Blocker::MayHaveLostData),
            Some(_) => {}
            None => self.loss_counters.push((member, counter)),
        }
        Ok(())
    }
}

/// Whether a member's answer ends a round that is open. Otherwise the member is asked again.
fn ends_round(blocker: Blocker) -> bool {
    match blocker {
        Blocker::Unreachable
        | Blocker::SchemaBehind
        | Blocker::Requests
        | Blocker::Batches
        | Blocker::Votes
        | Blocker::Hints { .. }
        | Blocker::Comparing
        | Blocker::ComparisonFailed { .. }
        | Blocker::Busy => false,
        Blocker::OtherRing
        | Blocker::OtherRound
        | Blocker::DateAhead
        | Blocker::Incomplete
        | Blocker::ForeignData
        | Blocker::RoundsOff
        | Blocker::MayHaveLostData => true,
    }
}

pub async fn do_step(node: &Node, DoStep { round: whole, step }: DoStep) -> Result<LossCounter, Blocker> {
    let round = converted(whole.clone());
    check_round(node, &round)?;
    match step {
        Step::Check => {
            if rules::highest_epoch(&node.schema()) >= round.horizon.epoch {
                return Err(Blocker::OtherRound);
            }
            member::check_date(node, round.horizon)?;
            check_data(node).await?;
            comparison::prepare(node, round.horizon).await;
            if !node.is_progress_stored.get() {
                node.store_progress();
            }
        }
        Step::DrainRequests => {
            member::check_phase(node, &round, |seal| seal.opened)?;
            member::drain_requests(node).await?;
        }
        Step::SettleVotes => {
            member::check_phase(node, &round, |seal| seal.opened)?;
            if !member::settle_votes(node, round.horizon, &round.scope).await?.is_empty() {
                return Err(Blocker::Votes);
            }
        }
        Step::DrainBatches => batches::drain(node).await?,
        Step::DrainHints => {
            // Replicas pass guests on to hand-off, so they come first.
            member::settle_replicas(node).await?;
            let owed = member::answer_to(node, |reply| Effect::FindOwed { reply }).await.ok_or(Blocker::Busy)?;
            owed.map_or(Ok(()), |target| Err(Blocker::Hints { target }))?;
        }
        Step::Settle => {
            member::check_phase(node, &round, |seal| seal.fenced)?;
            member::settle_replicas(node).await?;
            comparison::retain(node, |id| id == round.id);
            comparison::settled(node, round.id, &round.scope);
        }
        Step::Compare => {
            member::check_phase(node, &round, |seal| seal.fenced)?;
            comparison::take_up_whole(node, whole);
            member::left_to_compare(node, round.id, &round.scope).first().map_or(Ok(()), |(by, _)| Err(*by))?;
        }
        Step::Confirm => {
            comparison::confirmed(node, round.id, &round.scope);
            // A read that has an owner's value from before the comparison must not get another's answer from after the purge.
            member::drain_requests(node).await?;
            member::flush(node).await?;
            check_data(node).await?;
        }
    }
    check_round(node, &round)?;
    Ok(node.progress.borrow().loss_counter)
}

fn check_round(node: &Node, round: &Round) -> Result<(), Blocker> {
    let ring = node.ring();
    if ring.version != round.ring_version || ring.transfer.is_some() || ring.forgets_history() {
        Err(Blocker::OtherRing)
    } else if heal::is_needed(node) {
        Err(Blocker::Incomplete)
    } else if node.config.seal_every.is_none() || ring.format < limits::SEAL_FORMAT_MIN {
        Err(Blocker::RoundsOff)
    } else if rules::where_seal(&node.schema(), &round.scope, |seal| seal.opened > Some(round.horizon)).is_empty() {
        Ok(())
    } else {
        Err(Blocker::OtherRound)
    }
}

async fn check_data(node: &Node) -> Result<(), Blocker> {
    let is_damaged = heal::inspect(node).await.is_in(&node.schema());
    if is_damaged || member::restoring_tables(node).await?.is_none_or(|tables| !tables.is_empty()) {
        return Err(Blocker::Incomplete);
    }
    member::check_foreign_data(node).await
}
