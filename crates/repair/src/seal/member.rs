//! A member's part of a round. Every step ends soon: with a `Blocker` if it must be repeated, or with the tokens that it holds.

use super::{
    comparison,
    mutant::{Mutant, planted},
    pledges::Promise,
    progress::Joined,
    rules, without,
};
use crate::{effect::Effect, heal, limits, local::Local, node::Node};
use kula_actor::Reply;
use kula_replica::SchemaState;
use kula_types::{Horizon, Seal, TableId, TokenSet};
use kula_wire::verbs::{
    round::{Cause, Done, Hold, NotDone, Round, Scope, Step, TakeStep},
    seal::Blocker,
};
use std::collections::BTreeSet;

pub async fn take_step(node: &Node, TakeStep { round, step }: TakeStep) -> Result<Done, NotDone> {
    check_standing(node, round.ring_version)?;
    let mut part = Part { node, round, holds: Vec::new() };
    part.check_ownership();
    match step {
        Step::Propose { proposer, known_epoch } => {
            check_date(node, part.round.horizon)?;
            promise(node, Promise { horizon: part.round.horizon, proposer }, known_epoch).await?;
            part.check_data().await?;
            // A start without the file would spend the new horizon.
            node.store_progress();
            node.seal.wants_foreign_check.set(true);
            comparison::prepare(node, part.round.horizon).await;
        }
        Step::Check => {
            check_date(node, part.round.horizon)?;
            part.check_data().await?;
        }
        Step::DrainRequests => {
            check_phase(node, &part.round, |seal| seal.opened)?;
            drain_requests(node).await?;
        }
        Step::SettleVotes => {
            check_phase(node, &part.round, |seal| seal.opened)?;
            part.hold(Blocker::Votes, settle_votes(node, part.round.horizon, &part.owned()).await?);
        }
        Step::Settle { joining } => {
            check_phase(node, &part.round, |seal| seal.fenced)?;
            settle_replicas(node).await?;
            part.join(joining);
            part.check_data().await?;
            part.check_joined();
            comparison::settled(node, part.round.id, &part.owned());
        }
        Step::Compare { in_parts } => {
            part.check_joined();
            part.compare(in_parts).await?;
        }
        Step::Confirm => {
            check_phase(node, &part.round, |seal| seal.fenced)?;
            comparison::confirmed(node, part.round.id, &part.owned());
            // A read that is still under way would have to begin again after the seal.
            drain_requests(node).await?;
            if !part.owned().is_empty() {
                flush_for_seal(node).await?;
            }
            part.check_data().await?;
            part.check_joined();
        }
    }
    part.check_ownership();
    let process = node.seal.progress.borrow().loss_counter.process;
    Ok(Done { process, ring_version: node.ring().version, holds: part.holds })
}

/// One step of this member. Invariant: the tokens of `holds` have left the scope of `round`.
struct Part<'a> {
    node: &'a Node,
    round: Round,
    holds: Vec<Hold>,
}

impl Part<'_> {
    fn hold(&mut self, cause: impl Into<Cause>, scope: Scope) {
        let scope = scope.intersection(&self.round.scope);
        if !scope.is_empty() {
            self.round.scope = self.round.scope.without(&scope);
            self.holds.push(Hold { member: self.node.me, cause: cause.into(), scope });
        }
    }

    fn owned(&self) -> Scope {
        self.node.layout().owned(&self.node.schema(), &self.round.scope, self.node.me)
    }

    /// The member judges by its own ring and schema, because the leader's may be older.
    fn check_ownership(&mut self) {
        let (layout, schema) = (self.node.layout(), self.node.schema());
        let awaiting = rules::awaiting(&schema, &self.round.scope, self.round.horizon, |seal| seal.sealed);
        self.hold(Blocker::OtherRound, self.round.scope.without(&awaiting));
        let owned = self.owned();
        self.hold(Cause::Moving, owned.without(&without(&owned, &layout.moving(&schema, &owned))));
        self.hold(Cause::Moving, layout.changed_since(&schema, &self.round.scope, self.round.ring_version));
        if self.node.config.seal_every.is_none() {
            self.hold(Blocker::RoundsOff, owned);
        }
    }

    async fn check_data(&mut self) -> Result<(), Blocker> {
        let node = self.node;
        let (damage, restoring) = (heal::inspect(node).await, restoring_tables(node).await?);
        let schema = node.schema();
        // A restore writes below every fence, so it could bring back a value whose tombstone the round has purged.
        let is_restored = |table| restoring.as_ref().is_none_or(|tables| tables.contains(&table));
        self.hold(Cause::Restoring, self.round.scope.tables_where(is_restored));
        let lacking = |table| match schema.table(table).is_some_and(|it| it.has_restore_missed_by(node.me)) {
            true => TokenSet::all(),
            false => damage.tokens(node, table),
        };
        self.hold(Blocker::Incomplete, self.owned().map_by(lacking, |lacking, tokens| lacking.intersection(tokens)));
        let spent = node.seal.progress.borrow().spent.under(self.round.horizon);
        self.hold(Blocker::MayHaveLostData, self.owned().intersection(&spent));
        Ok(())
    }

    /// Only the process that was checked for a new id may join. A later one would vouch for comparisons with lost data.
    fn join(&self, mut process: Option<u64>) {
        let own = Some(self.node.seal.progress.borrow().loss_counter.process);
        if planted(Mutant::ResumedRoundJoined) {
            process = own;
        }
        if process == own {
            self.node.join_round(Joined { round: self.round.clone(), intact: self.owned() });
        }
    }

    /// A healthy member may have no record of some tokens: it was too slow to join, or another leader has sealed them.
    fn check_joined(&mut self) {
        let joined = self.node.seal.progress.borrow().joined.iter().find(|it| it.round.id == self.round.id).cloned();
        let (recorded, intact) = joined.map(|joined| (joined.round.scope, joined.intact)).unwrap_or_default();
        let void = self.owned().without(&intact);
        self.hold(Blocker::MayHaveLostData, void.intersection(&recorded));
        self.hold(Blocker::OtherRound, void);
    }

    /// The step waits for a short comparison, which saves the leader from asking again.
    async fn compare(&mut self, in_parts: bool) -> Result<(), Blocker> {
        let (owned, mut wait) = (self.owned(), limits::RETRY);
        loop {
            let left = left_to_compare(self.node, self.round.id, &owned);
            if in_parts || left.iter().all(|(by, _)| *by != Blocker::Comparing) {
                left.into_iter().for_each(|(by, scope)| self.hold(by, scope));
                return Ok(());
            }
            if wait > limits::TICK {
                return Err(Blocker::Comparing);
            }
            self.node.sleep(wait).await;
            wait *= 2;
        }
    }
}

/// The tokens that this node has yet to compare with some peer. The call starts those comparisons.
fn left_to_compare(node: &Node, id: u64, scope: &Scope) -> Vec<(Blocker, Scope)> {
    if kula_fault::planted(kula_fault::Mutant::SealWithoutComparison) {
        return Vec::new();
    }
    let mut left = comparison::left(node, id, scope);
    if kula_fault::planted(kula_fault::Mutant::AbsentOwnerSealed) {
        left.retain(|left| node.reaches(left.peer));
    }
    let why = |left: &comparison::Left| match left.has_failed {
        true => Blocker::ComparisonFailed { peer: left.peer },
        false => Blocker::Comparing,
    };
    left.into_iter().map(|left| (why(&left), left.scope)).collect()
}

/// A member counts only with the leader's ring or a later one, and with a schema that has every fence.
pub fn check_standing(node: &Node, ring_version: u64) -> Result<(), Blocker> {
    let ring = node.ring();
    if ring.is_none() || ring.version < ring_version {
        return Err(Blocker::OtherRing);
    }
    if node.schema_state.get() == SchemaState::Confirmed { Ok(()) } else { Err(Blocker::Incomplete) }
}

/// A horizon that is ahead of the clocks would drag the dates of all later writes along.
fn check_date(node: &Node, horizon: Horizon) -> Result<(), Blocker> {
    if horizon.date > node.wall.get() { Err(Blocker::DateAhead) } else { Ok(()) }
}

/// A leader that has missed a round would open ranges that are open already, and set their comparisons back.
async fn promise(node: &Node, proposal: Promise, known_epoch: u32) -> Result<(), NotDone> {
    if rules::highest_epoch(&node.schema()) > known_epoch {
        return Err(Blocker::OtherRound.into());
    }
    let promised = node.seal.pledges.borrow().promised;
    if let Some(horizon) = promised.and_then(|promised| rules::outbids(promised, proposal, node.wall.get())) {
        return Err(NotDone::Outbid(horizon));
    }
    node.seal.pledges.borrow_mut().promised = Some(proposal);
    if node.store_pledges().await { Ok(()) } else { Err(Blocker::Busy.into()) }
}

fn check_phase(node: &Node, round: &Round, phase: fn(&Seal) -> Option<Horizon>) -> Result<(), Blocker> {
    let is_known = rules::awaiting(&node.schema(), &round.scope, round.horizon, phase).is_empty();
    if is_known { Ok(()) } else { Err(Blocker::SchemaBehind) }
}

/// Starts a clean-up if this node has keys of ranges that it does not own. They are in no comparison, so their deleted
/// values would outlast the tombstones on disk.
pub async fn check_foreign_data(node: &Node) -> Result<(), Blocker> {
    let schema = node.schema();
    let all = rules::everything(&node.ring(), &schema);
    let foreign = all.without(&node.layout().owned(&schema, &all, node.me));
    for (table, tokens) in foreign.iter().filter_map(|(id, tokens)| Some((schema.table(id)?, tokens))) {
        for span in tokens.spans() {
            if Local::new(node, table).has_keys(*span).await.map_err(|_| Blocker::Busy)? {
                node.effect(Effect::CleanUp);
                return Err(Blocker::ForeignData);
            }
        }
    }
    Ok(())
}

pub async fn restoring_tables(node: &Node) -> Result<Option<BTreeSet<TableId>>, Blocker> {
    answer_to(node, |reply| Effect::FindRestores { reply }).await.ok_or(Blocker::Busy)
}

async fn drain_requests(node: &Node) -> Result<(), Blocker> {
    let drained = node.within(limits::SEAL_STEP_MAX, answer_to(node, |reply| Effect::DrainRequests { reply }));
    if drained.await == Some(Some(true)) { Ok(()) } else { Err(Blocker::Requests) }
}

/// Returns the tokens whose conditional writes could not be decided.
async fn settle_votes(node: &Node, horizon: Horizon, scope: &Scope) -> Result<Scope, Blocker> {
    if scope.is_empty() {
        return Ok(Scope::default());
    }
    let unsettled = answer_to(node, |reply| Effect::SettleVotes { horizon, scope: scope.to_ranges(), reply });
    node.within(limits::SEAL_STEP_MAX, unsettled).await.flatten().map(Scope::from_iter).ok_or(Blocker::Votes)
}

pub async fn settle_replicas(node: &Node) -> Result<(), Blocker> {
    let is_settled = answer_to(node, |reply| Effect::SettleReplicas { reply }).await;
    if is_settled == Some(true) { Ok(()) } else { Err(Blocker::Busy) }
}

/// Flushes, and notes the ring. A transfer or a restore may bring sealed rows through the commit log, so only that note
/// proves to a later start that a damaged record had none.
async fn flush_for_seal(node: &Node) -> Result<(), Blocker> {
    let (ring, losses) = (node.ring(), node.seal.progress.borrow().loss_counter.losses);
    let is_calm = ring.transfer.is_none() && restoring_tables(node).await?.is_some_and(|it| it.is_empty());
    // A log that is synced by periods has acknowledged the compared rows before they are durable.
    if !heal::flush(node).await {
        return Err(Blocker::Busy);
    }
    let flushed = Some(ring.version).filter(|_| is_calm && node.seal.progress.borrow().loss_counter.losses == losses);
    if std::mem::replace(&mut node.seal.pledges.borrow_mut().flushed_ring, flushed) != flushed {
        node.store_pledges().await;
    }
    Ok(())
}

pub async fn answer_to<T: Send + 'static>(node: &Node, effect: impl FnOnce(Reply<T>) -> Effect) -> Option<T> {
    let (reply, answer) = Reply::pair();
    node.effect(effect(reply));
    answer.await.ok()
}
