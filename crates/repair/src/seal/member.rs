//! A member's part of a round. Every step ends soon, with a `Blocker` if its condition does not hold yet.

use crate::{
    effect::Effect,
    heal, limits,
    local::Local,
    node::Node,
    owners,
    pass::{InRound, Pass},
    seal::progress::{Compared, PassLeft},
};
use futures::future::{Either, join_all, select};
use kula_actor::Reply;
use kula_fault::{Mutant, planted};
use kula_schema::Table;
use kula_storage::{
    RepairRequest, UnsealedRequest,
    engine::{IncompleteReads, TokenSet, sstable::TokenSpan},
};
use kula_types::{Horizon, Mono, NodeId, Seal, TableId};
use kula_wire::verbs::seal::{Blocker, DoStep, LossCounter, SealRound, Step};
use std::{cell::Cell, collections::BTreeSet, pin::pin};

/// The comparisons of a round that this node leads. They outlast a request, so the machine runs them as a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Comparison {
    #[default]
    None,
    Wanted(SealRound),
    Running,
    Complete(Horizon),
    Failed {
        peer: NodeId,
        again_at: Mono,
    },
}

pub async fn do_step(node: &Node, DoStep { round, step }: DoStep) -> Result<LossCounter, Blocker> {
    check_ring(node, &round)?;
    if node.config.seal_every.is_none() || node.ring().format < limits::SEAL_FORMAT_MIN {
        return Err(Blocker::RoundsOff);
    }
    match step {
        Step::Check => {
            check_horizon(node, &round)?;
            check_data(node, &round).await?;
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
        }
        Step::Compare => compared(node, &round)?,
        Step::Confirm => {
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
            if local(node, table).has_keys(*tokens).await.map_err(|_| Blocker::Busy)? {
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

pub(super) fn local<'a>(node: &'a Node, table: &Table) -> Local<'a> {
    Local {
        node,
        scope: node.scope(table),
        incomplete: IncompleteReads::Refused,
        yields: false,
        is_unpurged: false,
        sealed: None,
    }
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
    let mut comparison = node.comparison.borrow_mut();
    match *comparison {
        Comparison::Complete(horizon) if horizon == round.horizon => return Ok(()),
        Comparison::Failed { peer, again_at } if node.now.get() < again_at => {
            return Err(Blocker::ComparisonFailed { peer });
        }
        Comparison::Running => {}
        Comparison::None | Comparison::Wanted(_) | Comparison::Complete(_) | Comparison::Failed { .. } => {
            *comparison = Comparison::Wanted(round.clone());
        }
    }
    Err(Blocker::Comparing)
}

impl Comparison {
    /// The round whose comparisons must begin now. They count as running from then on.
    pub fn begin(&mut self) -> Option<SealRound> {
        let Comparison::Wanted(round) = self.clone() else { return None };
        *self = Comparison::Running;
        Some(round)
    }

    /// Compares the round's tables with each peer of a higher id, or what is left of that. The passes are the round's own,
    /// because one that began before the fence may have missed a write.
    pub async fn run(node: &Node, round: SealRound) {
        let known = node.progress.borrow().compared.clone().filter(|compared| compared.horizon == round.horizon);
        let left = known.map(|compared| compared.left).unwrap_or_else(|| {
            let peers = node.peers().into_iter().filter(|peer| node.me < *peer);
            peers.map(|peer| Pass::new(peer, round.tables.clone()).rest()).collect()
        });
        node.progress.borrow_mut().compared = Some(Compared { horizon: round.horizon, left: left.clone() });
        let keep = |rest| {
            note_rest(node, rest);
            node.store_progress();
        };
        let whole_tables = &tables_without_epochs(node).await;
        let in_round = InRound { whole_tables, keep: &keep, kept_at: Cell::new(node.now.get()) };
        let mut failed = None;
        let mut put_off = node.put_off.take();
        for rest in left {
            let is_same = |(horizon, pass): &mut (Horizon, Pass)| *horizon == round.horizon && pass.rest() == rest;
            let kept = put_off.extract_if(.., is_same).next();
            let mut pass = kept.map_or_else(|| Pass::resumed(&rest, &round.tables), |(_, pass)| pass);
            let outcome = pass.run_in(node, &in_round).await;
            // After a skipped range the pass begins again where it was last kept.
            if pass.skipped.is_none() {
                note_rest(node, pass.rest());
            }
            failed = failed.or((outcome.is_err() || pass.skipped.is_some()).then_some(rest.peer));
            if outcome.is_err() && pass.skipped.is_none() {
                node.put_off.borrow_mut().push((round.horizon, pass));
            }
        }
        node.comparison.replace(match failed {
            Some(peer) => Comparison::Failed { peer, again_at: node.now.get().after(limits::HEAL_RETRY) },
            None => Comparison::Complete(round.horizon),
        });
    }
}

fn note_rest(node: &Node, rest: PassLeft) {
    if let Some(Compared { left, .. }) = &mut node.progress.borrow_mut().compared {
        left.iter_mut().filter(|known| known.peer == rest.peer).for_each(|known| *known = rest.clone());
        left.retain(|rest| rest.tables > 0);
    }
}

/// The tables for which a comparison of all data reads less than one of the unsealed data.
async fn tables_without_epochs(node: &Node) -> BTreeSet<TableId> {
    let request = |reply| RepairRequest::Unsealed(UnsealedRequest::FindTablesWithoutEpochs { reply });
    let answers = join_all((0..node.sharding.shards()).map(|shard| node.ask_shard(shard, request))).await;
    answers.into_iter().flatten().flatten().collect()
}
