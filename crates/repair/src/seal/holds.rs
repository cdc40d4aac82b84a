//! The leader's account of who holds which ranges, for the log and for operators.

use super::{plan, rules};
use crate::{effect::Note, limits, node::Node};
use kula_fault::{Mutant, planted};
use kula_schema::Schema;
use kula_types::{NodeId, TableId, Token, TokenSet, span::millis};
use kula_wire::verbs::{
    round::{AskHolds, Cause, Held, Hold, Holds, Scope},
    seal::{Blocked, Blocker},
};
use std::collections::{BTreeMap, BTreeSet};

/// The number under which a plan records its holds. No attempt has it.
const OF_PLAN: u64 = u64::MAX;

pub fn of_owner(node: &Node, scope: &Scope, member: NodeId, by: Blocker) -> Hold {
    Hold { member, cause: by.into(), scope: node.layout().owned(&node.schema(), scope, member) }
}

/// The holds that the leader knows without asking: those of absent owners, and of a transfer.
pub fn standing(node: &Node, scope: &Scope, is_present: impl Fn(NodeId) -> bool) -> Vec<Hold> {
    let (ring, mut holds) = (node.ring(), node.layout().moving(&node.schema(), scope));
    let is_absent = |member: &NodeId| !is_present(*member) && !ring.is_lost(*member);
    let absent = ring.nodes.iter().map(|member| member.id).filter(is_absent);
    holds.extend(absent.map(|member| of_owner(node, scope, member, Blocker::Unreachable)));
    if planted(Mutant::AbsentOwnerSealed) {
        holds.retain(|hold| hold.cause == Cause::Moving);
    }
    holds.retain(|hold| !hold.scope.is_empty());
    holds
}

fn standing_now(node: &Node, all: &Scope) -> Vec<Hold> {
    let mut holds = standing(node, all, |member| node.is_present(member));
    if !rules::is_majority(&node.ring(), |member| node.is_present(member)) {
        holds.push(Hold { member: node.me, cause: Cause::NoMajority, scope: all.clone() });
    }
    holds
}

fn is_standing(hold: &Hold) -> bool {
    matches!(hold.cause, Cause::Moving | Cause::Step(Blocker::Unreachable))
}

/// Finds the standing holds for a plan, and logs the new ones.
pub fn renew_standing(node: &Node, all: &Scope) -> Vec<Hold> {
    let (holds, ring) = (standing_now(node, all), node.ring());
    holds.iter().for_each(|hold| note_if_new(node, hold.member, hold.cause));
    let (known, attempted) = (&mut node.seal.leading.borrow_mut().holds, super::without(all, &holds));
    known.retain_mut(|(of, hold)| {
        // Only words are asked for while an owner is away, so no attempt would replace any other hold there.
        let is_word = matches!(hold.cause, Cause::NoWord | Cause::Step(Blocker::Hints { .. }));
        hold.scope = hold.scope.intersection(if is_word { all } else { &attempted });
        *of != OF_PLAN && !is_standing(hold) && ring.node(hold.member).is_some() && !hold.scope.is_empty()
    });
    known.extend(holds.iter().map(|hold| (OF_PLAN, hold.clone())));
    holds
}

pub fn record(node: &Node, attempt: u64, hold: Hold) {
    if !hold.scope.is_empty() {
        note_if_new(node, hold.member, hold.cause);
        node.seal.leading.borrow_mut().holds.push((attempt, hold));
    }
}

/// Sets the members that an attempt waits for, and logs the first one.
pub fn note_waits(node: &Node, attempt: u64, waits: &BTreeMap<NodeId, Blocker>) {
    waits.iter().take(1).for_each(|(member, by)| note_if_new(node, *member, Cause::Step(*by)));
    node.seal.leading.borrow_mut().running.entry(attempt).and_modify(|running| running.waits = waits.clone());
}

fn note_if_new(node: &Node, member: NodeId, cause: Cause) {
    let leading = node.seal.leading.borrow();
    let waits =
        leading.running.values().filter_map(|it| it.waits.first_key_value()).map(|(it, by)| (*it, Cause::Step(*by)));
    if leading.holds.iter().map(|(_, hold)| (hold.member, hold.cause)).chain(waits).all(|it| it != (member, cause)) {
        node.note(if let Cause::Step(by) = cause {
            Note::SealBlocked(Blocked { member, by })
        } else {
            Note::Held { member, cause }
        });
    }
}

/// The account of the leader, or this node's own if no member is able to lead. None if the leader gives none.
pub async fn of_leader(node: &Node, about: Option<(TableId, Token)>) -> Option<Holds> {
    let ring = node.ring();
    match plan::first_able(node, ring.nodes.iter().map(|member| member.id), limits::TICK)
        .await
        .filter(|leader| *leader != node.me)
    {
        Some(leader) => {
            Some(node.within(limits::SEAL_POLL_MAX, node.ask(leader, &AskHolds { about })).await?.ok()?.answer)
        }
        None => Some(own(node, about)),
    }
}

pub fn own(node: &Node, about: Option<(TableId, Token)>) -> Holds {
    let (ring, schema, leading) = (node.ring(), node.schema(), node.seal.leading.borrow());
    let all = rules::everything(&ring, &schema);
    let mut holds = standing_now(node, &all);
    let recorded = leading.holds.iter().filter(|(of, hold)| *of != OF_PLAN && !is_standing(hold));
    holds.extend(recorded.map(|(_, hold)| hold.clone()));
    for running in leading.running.values() {
        let hold = |(member, by): (&NodeId, &Blocker)| {
            let own = of_owner(node, &running.scope, *member, *by);
            if own.scope.is_empty() { Hold { scope: running.scope.clone(), ..own } } else { own }
        };
        holds.extend(running.waits.iter().map(hold));
    }
    if about.is_none() {
        // An absent member's missing word has no remedy of its own, and would split its share in two.
        let of_absent = holds.iter_mut().filter(|hold| hold.cause == Cause::NoWord && !node.is_present(hold.member));
        of_absent.for_each(|hold| hold.cause = Blocker::Unreachable.into());
    }
    let mut held = Vec::new();
    while let Some(&Hold { member, cause, .. }) = holds.first() {
        let alike = Vec::from_iter(holds.extract_if(.., |hold| (hold.member, hold.cause) == (member, cause)));
        let scope = all.intersection(&alike.iter().map(|hold| &hold.scope).collect());
        if about.map_or(!scope.is_empty(), |(table, token)| scope.of(table).is_some_and(|it| it.contains(token))) {
            held.push(summary(&schema, &Hold { member, cause, scope }));
        }
    }
    held.sort_by_key(|held| std::cmp::Reverse(held.millionths));
    Holds {
        leader: node.me,
        interval_ms: node.config.seal_every.map(millis),
        held,
        running_ms: leading.running.values().map(|running| millis(node.now.get().since(running.began))).max(),
        last_ms: leading.last_took.map(millis),
    }
}

fn summary(schema: &Schema, Hold { member, cause, scope }: &Hold) -> Held {
    let (mut keyspaces, mut dates) = (BTreeSet::new(), BTreeSet::new());
    for (tables, tokens) in scope.groups() {
        let mut seen = Vec::new();
        for table in tables.iter().filter_map(|table| schema.table(*table)) {
            keyspaces.insert(&table.keyspace);
            if !seen.contains(&table.seals()) {
                seen.push(table.seals());
                dates.extend(tokens.spans().iter().map(|span| Some(table.lowest_seal_over(*span).sealed?.date)));
            }
        }
    }
    Held {
        member: *member,
        cause: *cause,
        keyspaces: keyspaces.iter().map(ToString::to_string).collect(),
        millionths: scope.groups().map(|(_, tokens)| millionths(tokens)).max().unwrap_or(0),
        sealed: dates.first().copied().flatten(),
    }
}

/// The share is rounded up, so that a single token counts.
fn millionths(tokens: &TokenSet) -> u32 {
    let count: u128 = tokens.spans().iter().map(|span| u128::from(span.last.0.abs_diff(span.first.0)) + 1).sum();
    u32::try_from((count * 1_000_000).div_ceil(1 << 64)).unwrap_or(u32::MAX)
}
