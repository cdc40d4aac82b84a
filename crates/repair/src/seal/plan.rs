//! Decides whether this node leads, and which attempts it begins. Two leaders at once waste work, but are safe.

use super::{
    ClockWatch, holds,
    leader::{Job, Purpose},
    member,
    progress::Joined,
    rules,
    spent::Spent,
    without, words,
};
use crate::{limits, node::Node};
use futures::future::join_all;
use kula_types::{Horizon, Mono, NodeId, Timestamp};
use kula_wire::verbs::{
    round::{AskJoined, CanLead, Cause, Hold, Round, Scope},
    seal::Blocker,
};
use std::{collections::BTreeMap, time::Duration};

/// A leader's state, which need not outlast the process.
#[derive(Default)]
pub struct Leading {
    /// A number that no other process has.
    pub proposer: u64,
    /// The attempts under way, by their numbers, which rise.
    pub running: BTreeMap<u64, Running>,
    begun: u64,
    /// The holds that attempts have met, by the attempt's number. A later attempt for the same tokens replaces them.
    pub holds: Vec<(u64, Hold)>,
    /// The tokens for which owners have reported a loss. They wait for the next horizon.
    pub(super) spent: Spent,
    pub last_took: Option<Duration>,
    /// Whether no lower member was able to lead when this node last asked.
    pub is_leader: bool,
    /// Whether a new plan would find work, so that it should not wait for its time.
    pub has_news: bool,
    pub unfit_until: Mono,
    /// A bound of the horizons that were promised, and may be missing from the schema.
    taken: Option<Horizon>,
    clock_watch: ClockWatch,
    is_clock_steady: bool,
    /// The links at the last plan. A member that has come back may know further words.
    links: BTreeMap<NodeId, Mono>,
}

pub struct Running {
    pub scope: Scope,
    pub began: Mono,
    /// The members that the present step has waited for.
    pub waits: BTreeMap<NodeId, Blocker>,
    /// The horizon, if the attempt opens it.
    opens: Option<Horizon>,
}

impl Leading {
    pub fn new(proposer: u64) -> Leading {
        Leading { proposer, ..Leading::default() }
    }

    pub fn begin(&mut self, round: &Round, purpose: Purpose, began: Mono) -> u64 {
        let opens = matches!(purpose, Purpose::Open { .. }).then_some(round.horizon);
        self.begun += 1;
        self.running.insert(self.begun, Running { scope: round.scope.clone(), began, waits: BTreeMap::new(), opens });
        self.begun
    }

    pub fn narrow(&mut self, number: u64, scope: &Scope) {
        self.running.entry(number).and_modify(|running| running.scope = scope.clone());
    }

    /// `scope` is the one with which the attempt began.
    pub fn end(&mut self, number: u64, scope: &Scope, is_sealed: bool, now: Mono) {
        let took = self.running.remove(&number).map(|running| now.since(running.began));
        self.last_took = took.filter(|_| is_sealed).or(self.last_took);
        let earlier = self.holds.iter_mut().filter(|(of, _)| *of < number);
        earlier.for_each(|(_, hold)| hold.scope = hold.scope.without(scope));
        self.holds.retain(|(_, hold)| !hold.scope.is_empty());
    }

    pub fn note_taken(&mut self, horizon: Horizon) {
        self.taken = Some(rules::above_both(self.taken.unwrap_or(horizon), horizon));
    }
}

/// Whether a plan may find work. It is called at every tick, and so watches the clock.
pub fn has_work(node: &Node, interval: Duration) -> bool {
    let (ring, schema, mut leading) = (node.ring(), node.schema(), node.seal.leading.borrow_mut());
    leading.is_clock_steady = leading.clock_watch.is_steady(node.now.get(), node.wall.get(), interval);
    leading.is_clock_steady
        && (rules::is_due(&schema, node.wall.get(), interval)
            || !leading.holds.is_empty()
            || !rules::open_horizons(&ring, &schema).is_empty())
}

/// Whether members with higher ids should leave the rounds to this one.
pub fn can_lead(node: &Node) -> bool {
    is_able(node) && node.now.get() >= node.seal.leading.borrow().unfit_until
}

fn is_able(node: &Node) -> bool {
    node.seal.leading.borrow().is_clock_steady
        && member::check_standing(node, 0).is_ok()
        && node.is_present(node.me)
        && rules::is_majority(&node.ring(), |member| node.is_present(member))
}

/// The first of these members that is within reach and able to lead.
pub async fn first_able(node: &Node, members: impl Iterator<Item = NodeId>, wait: Duration) -> Option<NodeId> {
    for member in members.filter(|member| node.is_present(*member)) {
        let is_able = match member == node.me {
            true => can_lead(node),
            false => {
                node.within(wait, node.ask(member, &CanLead)).await.and_then(Result::ok).is_some_and(|it| it.answer)
            }
        };
        if is_able {
            return Some(member);
        }
    }
    None
}

pub async fn plan(node: &Node, interval: Duration) -> Vec<Job> {
    let lower = node.peers().into_iter().filter(|peer| *peer < node.me);
    let is_leader = first_able(node, lower, limits::LEADER_SILENCE_MAX).await.is_none();
    node.seal.leading.borrow_mut().is_leader = is_leader;
    if !is_leader {
        let mut leading = node.seal.leading.borrow_mut();
        (leading.holds, leading.links) = Default::default();
        return Vec::new();
    }
    if has_other_links(node) && !rules::open_horizons(&node.ring(), &node.schema()).is_empty() {
        adopt_rounds(node).await;
    }
    let (ring, schema) = (node.ring(), node.schema());
    let all = rules::everything(&ring, &schema);
    let standing = holds::renew_standing(node, &all);
    if !is_able(node) {
        return Vec::new();
    }
    let idle = all.without(&node.seal.leading.borrow().running.values().map(|running| &running.scope).collect());
    let mut planner = Planner { node, ready: without(&idle, &standing), jobs: Vec::new() };
    let mut taken_up = Scope::default();
    for horizon in rules::open_horizons(&ring, &schema) {
        let open = rules::open_under(&schema, &idle, horizon).without(&node.seal.leading.borrow().spent.under(horizon));
        planner.take_up(horizon, &open);
        taken_up = taken_up.union(&open);
    }
    if rules::is_due(&schema, node.wall.get(), interval) {
        planner.open(interval, &taken_up);
    } else {
        planner.check_again();
    }
    node.seal.leading.borrow_mut().links = node.links.borrow().clone();
    planner.jobs
}

fn has_other_links(node: &Node) -> bool {
    node.seal.leading.borrow().links != *node.links.borrow()
}

/// Learns the rounds that began without this node. It can resume them for all tokens but its own.
async fn adopt_rounds(node: &Node) {
    let request =
        AskJoined { known: node.seal.progress.borrow().joined.iter().map(|joined| joined.round.id).collect() };
    let peers = node.peers().into_iter().filter(|peer| node.reaches(*peer));
    let answers = join_all(peers.map(|peer| node.within(limits::TICK, node.ask(peer, &request)))).await;
    for round in answers.into_iter().flatten().flatten().flat_map(|received| received.answer.rounds) {
        let scope = round.scope.without(&node.layout().owned(&node.schema(), &round.scope, node.me));
        node.join_round(Joined { round: Round { scope, ..round }, intact: Scope::default() });
    }
}

struct Planner<'a> {
    node: &'a Node,
    /// The tokens that are in no attempt, do not move, and have all their owners within reach.
    ready: Scope,
    jobs: Vec<Job>,
}

impl Planner<'_> {
    fn take_up(&mut self, horizon: Horizon, open: &Scope) {
        let node = self.node;
        let missing = words::missing(node, horizon, &words::needed(node, horizon, open));
        let heard = without(open, &missing);
        if missing.iter().any(|it| node.is_present(it.member)) || has_other_links(node) {
            self.add(self.new_round(horizon, open.without(&heard)), Purpose::CollectWords);
        }
        let mut rest = heard.intersection(&self.ready);
        let progress = node.seal.progress.borrow();
        for round in progress.joined.iter().rev().map(|joined| &joined.round).filter(|round| round.horizon == horizon) {
            let changed = node.layout().changed_since(&node.schema(), &rest, round.ring_version);
            let scope = rest.intersection(&round.scope).without(&changed);
            rest = rest.without(&scope);
            self.add(Round { scope, ..*round }, Purpose::Resume);
        }
        self.add(self.new_round(horizon, rest), Purpose::TakeUp);
    }

    /// Members promise an epoch to the process, so it proposes one horizon at a time.
    fn open(&mut self, interval: Duration, taken_up: &Scope) {
        let (schema, leading) = (self.node.schema(), self.node.seal.leading.borrow());
        let known_epoch = rules::highest_epoch(&schema);
        let is_opening = leading.running.values().filter_map(|it| it.opens).any(|horizon| horizon.epoch > known_epoch);
        let date = self.node.wall.get().saturating_sub(interval);
        let horizon = rules::next_horizon(&schema, leading.taken, date);
        drop(leading);
        if let Some(horizon) = horizon.filter(|_| !is_opening) {
            self.add(self.new_round(horizon, self.ready.without(taken_up)), Purpose::Open { known_epoch });
        }
    }

    fn check_again(&mut self) {
        let (schema, leading) = (self.node.schema(), self.node.seal.leading.borrow());
        let holds = leading.holds.iter().map(|(_, hold)| hold).filter(|hold| hold.cause != Cause::BatchLog);
        let held = self.ready.intersection(&holds.map(|hold| &hold.scope).collect());
        drop(leading);
        if let Some(horizon) = rules::next_horizon(&schema, None, Timestamp::MIN) {
            let scope = rules::where_seal(&schema, &held, |seal| rules::open_horizon(seal).is_none());
            self.add(self.new_round(horizon, scope), Purpose::CheckAgain);
        }
    }

    fn new_round(&self, horizon: Horizon, scope: Scope) -> Round {
        let leading = self.node.seal.leading.borrow();
        let id = xxhash_rust::xxh3::xxh3_64_with_seed(&leading.begun.to_le_bytes(), leading.proposer);
        Round { id, ring_version: self.node.ring().version, horizon, scope }
    }

    fn add(&mut self, round: Round, purpose: Purpose) {
        if !round.scope.is_empty() {
            self.jobs.push(Job::new(self.node, round, purpose));
        }
    }
}
