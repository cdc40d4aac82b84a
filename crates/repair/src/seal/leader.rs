//! The steps of a round, in the order in which its leader has them done. A leader that dies leaves nothing to undo: the next
//! one finds the open ranges in the schema, and repeats the steps.

use super::{
    attempt::{Attempt, Ended},
    batches, rules, without, words,
};
use crate::{effect::Note, limits, node::Node};
use kula_catalog::Command;
use kula_fault::{Mutant, planted};
use kula_types::{NodeId, Seal};
use kula_wire::verbs::{
    round::{Cause, Hold, Round, Scope, Step},
    seal::Blocker,
};
use std::{pin::pin, time::Duration};

/// An attempt that is planned. Its tokens are in no other attempt of this node.
pub struct Job {
    pub number: u64,
    pub round: Round,
    pub purpose: Purpose,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A new horizon, and the highest epoch of the schema by which its scope was chosen.
    Open { known_epoch: u32 },
    /// An open horizon under a new id.
    TakeUp,
    /// An open horizon under its earlier id, so that what members have compared still counts.
    Resume,
    /// The attempt only collects words for an open horizon, for which the tokens' owners need not be up.
    CollectWords,
    /// The attempt only repeats the check for held tokens, so that operators see a cause end before the next round.
    CheckAgain,
}

impl Job {
    pub fn new(node: &Node, round: Round, purpose: Purpose) -> Job {
        let number = node.seal.leading.borrow_mut().begin(&round, purpose, node.now.get());
        Job { number, round, purpose }
    }

    pub async fn run(self, node: &Node, interval: Duration) {
        let (number, scope) = (self.number, self.round.scope.clone());
        let mut attempt = Attempt::new(node, self, interval);
        let is_sealed = match attempt.purpose {
            Purpose::CollectWords => {
                collect_words(&mut attempt).await;
                false
            }
            Purpose::CheckAgain => {
                attempt.on_all(Step::Check).await.unwrap_or_default();
                false
            }
            Purpose::Open { .. } | Purpose::TakeUp | Purpose::Resume => run_steps(&mut attempt).await.is_ok(),
        };
        node.seal.leading.borrow_mut().end(number, &scope, is_sealed, node.now.get());
    }
}

async fn run_steps(attempt: &mut Attempt<'_>) -> Result<(), Ended> {
    open(attempt).await?;
    if planted(Mutant::SealedByAge) {
        return seal(attempt).await;
    }
    attempt.on_all(Step::DrainRequests).await?;
    attempt.on_all(Step::SettleVotes).await?;
    await_guests(attempt).await?;
    fence(attempt).await?;
    settle(attempt).await?;
    list_batches(attempt).await?;
    attempt.on_all(Step::Compare { in_parts: false }).await?;
    attempt.on_all(Step::Confirm).await?;
    seal(attempt).await
}

async fn open(attempt: &mut Attempt<'_>) -> Result<(), Ended> {
    let (node, horizon) = (attempt.node, attempt.round.horizon);
    let Purpose::Open { known_epoch } = attempt.purpose else {
        return attempt.on_all(Step::Check).await;
    };
    let proposer = node.seal.leading.borrow().proposer;
    attempt.on_all(Step::Propose { proposer, known_epoch }).await?;
    // The epoch is used up even if the outcome of its publication stays unknown.
    node.seal.leading.borrow_mut().note_taken(horizon);
    // The ranges of a member that is always slow are opened too, so that an attempt of their own takes them up.
    let scope = attempt.round.scope.union(&attempt.left_behind);
    publish(attempt, &scope, Seal { opened: Some(horizon), ..Seal::default() }, None, false).await
}

/// Gives the present members a while to deliver their guests, and holds the tokens whose fence still lacks a needed word.
async fn await_guests(attempt: &mut Attempt<'_>) -> Result<(), Ended> {
    let (node, horizon, scope) = (attempt.node, attempt.round.horizon, unfenced(attempt));
    let until = node.now.get().after((attempt.interval / 4).clamp(limits::TICK, limits::SEAL_STEP_MAX));
    let lacking = || -> Vec<NodeId> {
        let members = words::missing(node, horizon, &scope).into_iter().map(|hold| hold.member);
        members.filter(|member| attempt.members.contains(member)).collect()
    };
    let (mut reasons, mut wait) = (words::collect(node, &lacking(), horizon, &scope).await, limits::RETRY);
    while !lacking().is_empty() && node.now.get().after(wait) < until {
        node.sleep(wait).await;
        (reasons, wait) = (words::collect(node, &lacking(), horizon, &scope).await, 2 * wait);
    }
    if !words::missing(node, horizon, &words::needed(node, horizon, &scope)).is_empty() {
        words::share(node, &attempt.members, horizon).await;
    }
    hold_for_words(attempt, &reasons);
    attempt.review()
}

async fn collect_words(attempt: &mut Attempt<'_>) {
    let (node, horizon) = (attempt.node, attempt.round.horizon);
    let reasons = words::collect(node, &attempt.members, horizon, &attempt.round.scope).await;
    words::share(node, &attempt.members, horizon).await;
    hold_for_words(attempt, &reasons);
    node.seal.leading.borrow_mut().has_news |= !attempt.round.scope.is_empty();
}

/// `reasons` say why members withhold their words, as far as they have answered.
fn hold_for_words(attempt: &mut Attempt<'_>, reasons: &[Hold]) {
    let (node, horizon) = (attempt.node, attempt.round.horizon);
    let mut missing = words::missing(node, horizon, &words::needed(node, horizon, &attempt.round.scope));
    for hold in &mut missing {
        let explains =
            |reason: &&Hold| reason.member == hold.member && !reason.scope.intersection(&hold.scope).is_empty();
        hold.cause = reasons.iter().find(explains).map_or(hold.cause, |reason| reason.cause);
    }
    attempt.hold(missing);
}

fn unfenced(attempt: &Attempt<'_>) -> Scope {
    rules::awaiting(&attempt.node.schema(), &attempt.round.scope, attempt.round.horizon, |seal| seal.fenced)
}

/// Tables that are fenced without some word are marked, so that their owners take the guests that come late.
async fn fence(attempt: &Attempt<'_>) -> Result<(), Ended> {
    let (horizon, scope) = (attempt.round.horizon, unfenced(attempt));
    let missing = words::missing(attempt.node, horizon, &scope);
    let (heard, seal) = (without(&scope, &missing), Seal { fenced: Some(horizon), ..Seal::default() });
    publish(attempt, &scope.without(&heard), seal, None, true).await?;
    publish(attempt, &heard, seal, None, false).await
}

/// Tokens that leave during the first settling of an id have an owner that may not have joined, so they need a new one.
async fn settle(attempt: &mut Attempt<'_>) -> Result<(), Ended> {
    let before = attempt.round.scope.clone();
    let outcome = attempt.on_all(Step::Settle { joining: None }).await;
    if attempt.purpose != Purpose::Resume {
        attempt.node.seal.progress.borrow_mut().give_up(attempt.round.id, &before.without(&attempt.round.scope));
    }
    outcome
}

async fn list_batches(attempt: &mut Attempt<'_>) -> Result<(), Ended> {
    let listing = batches::list(attempt.node, attempt.round.horizon, &attempt.round.scope, &attempt.members).await;
    let cause = Blocker::Batches.into();
    attempt.hold(listing.held.into_iter().map(|(member, scope)| Hold { member, cause, scope }).collect());
    let schema = attempt.node.schema();
    let unpurged =
        attempt.round.scope.tables_where(|table| schema.table(table).is_some_and(|it| it.takes_timestamps()));
    for member in listing.absent {
        attempt.report(Hold { member, cause: Cause::BatchLog, scope: unpurged.clone() });
    }
    attempt.review()
}

async fn seal(attempt: &Attempt<'_>) -> Result<(), Ended> {
    let (node, Round { horizon, scope, .. }) = (attempt.node, &attempt.round);
    for (part, remembers) in batches::remembered(node, scope) {
        publish(attempt, &part, Seal { sealed: Some(*horizon), ..Seal::default() }, remembers, false).await?;
    }
    node.note(Note::Sealed { horizon: *horizon });
    Ok(())
}

/// The catalogue answers when all live members have the change. The next step asks each of them anyway, so after a tick it
/// is enough that this node has it.
async fn publish(
    attempt: &Attempt<'_>,
    scope: &Scope,
    seal: Seal,
    remembers: Option<u32>,
    lacks_words: bool,
) -> Result<(), Ended> {
    let (node, began) = (attempt.node, attempt.node.now.get());
    let lacks = |own: &Seal| own.opened < seal.opened || own.fenced < seal.fenced || own.sealed < seal.sealed;
    let mut stored =
        pin!(node.submit(Command::AdvanceSeals { scope: scope.to_ranges(), seal, remembers, lacks_words }));
    while !rules::where_seal(&node.schema(), scope, lacks).is_empty() {
        match node.within(limits::TICK, stored.as_mut()).await {
            Some(true) => break,
            Some(false) => return Err(attempt.fail(Blocker::Busy.into())),
            // The next member leads as long as this node's catalogue hangs.
            None if node.now.get().since(began) >= limits::LEADER_SILENCE_MAX => {
                node.seal.leading.borrow_mut().unfit_until = node.now.get().after(2 * limits::TICK);
            }
            None => {}
        }
    }
    Ok(())
}
