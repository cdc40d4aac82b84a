//! The words that a fence waits for where any node may keep the last copy of a write as a guest.
//!
//! A member that knows an open horizon takes no guest below it, so once it has none, that stays true. Words are therefore
//! collected one by one, and every member within reach keeps them for whoever leads next.

use super::{
    guests, member,
    mutant::{Mutant, planted},
    pledges::Pledges,
    rules,
};
use crate::{limits, node::Node};
use futures::future::join_all;
use kula_types::{Horizon, NodeId};
use kula_wire::verbs::{
    round::{AskWords, Hold, Scope, Word, Words},
    seal::Blocker,
};

/// The tokens of the scope whose fence needs the word of every member.
pub fn needed(node: &Node, horizon: Horizon, scope: &Scope) -> Scope {
    if planted(Mutant::WordsNotAwaited) {
        return Scope::default();
    }
    let (ring, schema) = (node.ring(), node.schema());
    let needs = |table| schema.table(table).map(|table| guests::needs_words(&ring, &schema, table)).unwrap_or_default();
    rules::awaiting(&schema, scope, horizon, |seal| seal.fenced)
        .map_by(needs, |needs, tokens| needs.intersection(tokens))
}

pub fn missing(node: &Node, horizon: Horizon, scope: &Scope) -> Vec<Hold> {
    node.seal.pledges.borrow().missing(&node.ring(), horizon, scope)
}

/// Asks these members for their words and for those that they keep. Returns the reasons that they give for withholding one.
pub async fn collect(node: &Node, members: &[NodeId], horizon: Horizon, scope: &Scope) -> Vec<Hold> {
    let request = AskWords { horizon, scope: scope.clone(), known: Vec::new() };
    let answers = join_all(members.iter().map(|member| ask(node, *member, &request))).await;
    let (mut reasons, mut pledges) = (Vec::new(), node.seal.pledges.borrow_mut());
    for (member, answer) in members.iter().zip(answers) {
        let Some(Words { ring_version, holds, others }) = answer else { continue };
        let own = Word { horizon, scope: super::without(scope, &holds), ring_version, members: vec![*member] };
        others.into_iter().chain([own]).for_each(|word| pledges.add(word));
        reasons.extend(holds);
    }
    reasons
}

/// Has these members store the words that this node has.
pub async fn share(node: &Node, members: &[NodeId], horizon: Horizon) {
    if planted(Mutant::WordsNotShared) {
        return;
    }
    let known = node.seal.pledges.borrow().words_of(horizon).cloned().collect();
    let request = AskWords { horizon, scope: Scope::default(), known };
    join_all(members.iter().map(|member| ask(node, *member, &request))).await;
    node.store_pledges().await;
}

async fn ask(node: &Node, member: NodeId, request: &AskWords) -> Option<Words> {
    let asked = async {
        if member == node.me {
            return answer(node, request.clone()).await.ok();
        }
        node.ask(member, request).await.ok()?.answer.ok()
    };
    node.within(rules::patience(node.config.seal_every?).min(limits::SEAL_STEP_MAX), asked).await?
}

pub async fn answer(node: &Node, AskWords { horizon, scope, known }: AskWords) -> Result<Words, Blocker> {
    member::check_standing(node, 0)?;
    let kept: Vec<Word> = node.seal.pledges.borrow().words_of(horizon).cloned().collect();
    let others = kept.iter().filter(|word| !Pledges::is_among(word, &known)).cloned().collect();
    if !known.iter().all(|word| Pledges::is_among(word, &kept)) {
        known.into_iter().for_each(|word| node.seal.pledges.borrow_mut().add(word));
        node.store_pledges().await;
    }
    let hold = |by: Blocker, scope| Hold { member: node.me, cause: by.into(), scope };
    // A member that has opened a later horizon may have done so with a lower prior seal (ADR 0047).
    let known_open = rules::where_seal(&node.schema(), &scope, |seal| seal.opened == Some(horizon));
    let mut holds = vec![hold(Blocker::SchemaBehind, scope.without(&known_open))];
    if !known_open.is_empty() {
        // Replicas pass guests on to hand-off, so they come first.
        member::settle_replicas(node).await?;
        let guests = guests::held(node, &known_open).await?;
        holds.extend(guests.into_iter().map(|(target, scope)| hold(Blocker::Hints { target }, scope)));
    }
    holds.retain(|hold| !hold.scope.is_empty());
    Ok(Words { ring_version: node.ring().version, holds, others })
}
