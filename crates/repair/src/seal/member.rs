//! A member's part of a round. Every step ends soon, with a `Blocker` if its condition does not hold yet.

use crate::{effect::Effect, heal, limits, local::Local, node::Node, owners, seal::comparison};
use futures::future::{Either, select};
use kula_actor::Reply;
use kula_fault::{Mutant, planted};
use kula_storage::engine::{TokenSet, sstable::TokenSpan};
use kula_types::{Horizon, Seal};
use kula_wire::verbs::round::Scope;
use kula_wire::verbs::seal::{Blocker, DoStep, LossCounter, SealRound, Step};
use std::pin::pin;

pub async fn do_step(node: &Node, DoStep { round, step }: DoStep) -> Result<LossCounter, Blocker> {
    check_ring(node, &round)?;
    if node.config.seal_every.is_none() || node.ring().format < limits::SEAL_FORMAT_MIN {
        return Err(Blocker::RoundsOff);
    }
    match step {
        Step::Check => {
            check_horizon(node, &round)?;
            check_data(node, &round).await?;
            comparison::prepare(node, round.horizon).await;
            if !node.is_progress_stored.get() {
                node.store_progress();
            }
        }
        Step::DrainRequests => {
            check_phase(node, &round, |seal| seal.opened)?;
            drain_requests(node).await?;
        }
        Step::SettleVotes => {
            check_phase(node, &round, |seal| seal.opened)?;
            wait_for(node, |reply| Effect::SettleVotes { horizon: round.horizon, reply }, Blocker::Votes).await?;
        }
        Step::DrainBatches => super::batches::drain(node).await?,
        Step::DrainHints => {
            // Replicas pass guests on to hand-off, so they come first.
            settle_replicas(node).await?;
            check_hints(node).await?;
        }
        Step::Settle => {
            check_phase(node, &round, |seal| seal.fenced)?;
            settle_replicas(node).await?;
            comparison::retain(node, |id| id == id_of(&round));
            comparison::settled(node, id_of(&round), &scope_of(&round));
        }
        Step::Compare => compared(node, &round)?,
        Step::Confirm => {
            comparison::confirmed(node, id_of(&round), &scope_of(&round));
            // A read that has an owner's value from before the comparison must not get another's answer from after the purge.
            drain_requests(node).await?;
            // A log that is synced by periods has acknowledged the compared rows before they are durable.
            if !heal::flush(node).await {
                return Err(Blocker::Busy);
            }
            check_data(node, &round).await?;
        }
    }
    check_ring(node, &round)?;
    Ok(node.progress.borrow().loss_counter)
}

fn check_ring(node: &Node, round: &SealRound) -> Result<(), Blocker> {
    let ring = node.ring();
    if ring.version != round.ring_version || ring.transfer.is_some() {
        return Err(Blocker::OtherRing);
    }
    if heal::is_needed(node) { Err(Blocker::Incomplete) } else { Ok(()) }
}

/// A horizon that is ahead of the clocks would drag the dates of all later writes along.
fn check_horizon(node: &Node, round: &SealRound) -> Result<(), Blocker> {
    if node.schema().tables().any(|table| table.seal.epoch() >= round.horizon.epoch) {
        return Err(Blocker::OtherRound);
    }
    if round.horizon.date > node.wall.get() { Err(Blocker::DateAhead) } else { Ok(()) }
}

fn check_phase(node: &Node, round: &SealRound, phase: impl Fn(&Seal) -> Option<Horizon>) -> Result<(), Blocker> {
    let schema = node.schema();
    for id in round.tables.iter().filter(|id| !schema.is_dropped(**id)) {
        let seal = schema.table(*id).ok_or(Blocker::SchemaBehind)?.seal;
        if seal.opened > Some(round.horizon) {
            return Err(Blocker::OtherRound);
        }
        if phase(&seal) < Some(round.horizon) {
            return Err(Blocker::SchemaBehind);
        }
    }
    Ok(())
}

/// Data outside the ranges of this node is in no comparison, so its deleted values would outlast their tombstones on disk.
async fn check_data(node: &Node, round: &SealRound) -> Result<(), Blocker> {
    if heal::inspect(node).await.is_in(&node.schema()) || is_restoring(node).await {
        return Err(Blocker::Incomplete);
    }
    let (ring, schema) = (node.ring(), node.schema());
    let mut foreign_by_keyspace = std::collections::BTreeMap::new();
    for table in round.tables.iter().filter_map(|id| schema.table(*id)) {
        let foreign = || TokenSet::from(TokenSpan::ALL).without(&owners::owned(&ring, table, node.me));
        for tokens in foreign_by_keyspace.entry(&table.keyspace).or_insert_with(foreign).spans() {
            if Local::new(node, table).has_keys(*tokens).await.map_err(|_| Blocker::Busy)? {
                node.effect(Effect::CleanUp);
                return Err(Blocker::ForeignData);
            }
        }
    }
    Ok(())
}

/// A restore writes below every fence, so it could bring back a value whose tombstone the round has purged.
async fn is_restoring(node: &Node) -> bool {
    let (reply, answer) = Reply::pair();
    node.effect(Effect::IsRestoring { reply });
    answer.await != Ok(false)
}

async fn drain_requests(node: &Node) -> Result<(), Blocker> {
    wait_for(node, |reply| Effect::DrainRequests { reply }, Blocker::Requests).await
}

async fn wait_for(node: &Node, effect: impl FnOnce(Reply<bool>) -> Effect, blocker: Blocker) -> Result<(), Blocker> {
    let (reply, is_done) = Reply::pair();
    node.effect(effect(reply));
    match select(is_done, pin!(node.sleep(limits::SEAL_STEP_MAX))).await {
        Either::Left((Ok(true), _)) => Ok(()),
        Either::Left(_) | Either::Right(_) => Err(blocker),
    }
}

async fn settle_replicas(node: &Node) -> Result<(), Blocker> {
    let (reply, settled) = Reply::pair();
    node.effect(Effect::SettleReplicas { reply });
    if settled.await == Ok(true) { Ok(()) } else { Err(Blocker::Busy) }
}

async fn check_hints(node: &Node) -> Result<(), Blocker> {
    let (reply, owed) = Reply::pair();
    node.effect(Effect::FindOwed { reply });
    owed.await.map_err(|_| Blocker::Busy)?.map_or(Ok(()), |target| Err(Blocker::Hints { target }))
}

/// Whether this round's comparisons are complete. Asks for them if none is running.
fn compared(node: &Node, round: &SealRound) -> Result<(), Blocker> {
    check_phase(node, round, |seal| seal.fenced)?;
    if planted(Mutant::SealWithoutComparison) {
        return Ok(());
    }
    let left = comparison::left(node, id_of(round), &scope_of(round));
    match left.iter().filter(|left| !left.scope.is_empty()).max_by_key(|left| left.has_failed) {
        Some(left) if left.has_failed => Err(Blocker::ComparisonFailed { peer: left.peer }),
        Some(_) => Err(Blocker::Comparing),
        None => Ok(()),
    }
}

fn id_of(round: &SealRound) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(&round.horizon.date.micros().to_le_bytes(), round.horizon.epoch.into())
}

fn scope_of(round: &SealRound) -> Scope {
    Scope::new(round.tables.clone(), TokenSet::all())
}
