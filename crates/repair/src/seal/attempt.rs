//! One step of a leader's attempt: whom it asks, how long it waits, and which tokens leave the scope.
//!
//! Members and tokens only leave. So each token that is still there has had every step done by all its owners, one step
//! after the other, and by a majority of the voters.

use super::{
    holds,
    leader::{Job, Purpose},
    member, rules, without,
};
use crate::{CompareError, limits, node::Node};
use futures::{
    StreamExt,
    future::{Either, select},
    stream::FuturesUnordered,
};
use kula_types::{Mono, NodeId};
use kula_wire::verbs::{
    round::{Cause, Done, Hold, NotDone, Round, Scope, Step, TakeStep},
    seal::Blocker,
};
use std::{collections::BTreeMap, time::Duration};

pub struct Attempt<'a> {
    pub node: &'a Node,
    pub round: Round,
    pub purpose: Purpose,
    /// The members that have done all steps so far.
    pub members: Vec<NodeId>,
    /// The tokens that have left only because an owner was slow.
    pub left_behind: Scope,
    /// The links at the beginning.
    links: BTreeMap<NodeId, Mono>,
    number: u64,
    pub interval: Duration,
    /// By member: its process at the check.
    processes: BTreeMap<NodeId, u64>,
}

/// The attempt seals nothing. The causes are reported already.
pub struct Ended;

impl<'a> Attempt<'a> {
    pub fn new(node: &'a Node, Job { number, round, purpose }: Job, interval: Duration) -> Attempt<'a> {
        let mut members: Vec<NodeId> = node.ring().nodes.iter().map(|member| member.id).collect();
        members.retain(|member| node.is_present(*member));
        Attempt {
            node,
            round,
            purpose,
            members,
            left_behind: Scope::default(),
            links: node.links.borrow().clone(),
            number,
            interval,
            processes: BTreeMap::new(),
        }
    }

    /// Asks each member until it has done the step or has left.
    pub async fn on_all(&mut self, step: Step) -> Result<(), Ended> {
        let (node, began, poll) = (self.node, self.node.now.get(), limits::TICK);
        // Comparisons take long in a healthy cluster too, and members name the tokens that they have finished.
        let is_comparison = matches!(step, Step::Compare { .. });
        let patience = rules::patience(self.interval)
            + if is_comparison { self.interval.max(limits::PATIENCE_MIN) + 2 * poll } else { Duration::ZERO };
        let mut pending: BTreeMap<NodeId, Blocker> = self.members.iter().map(|it| (*it, Blocker::Busy)).collect();
        if matches!(step, Step::SettleVotes | Step::Compare { .. }) {
            // Only owners have a part in these steps.
            pending.retain(|member, _| !node.layout().owned(&node.schema(), &self.round.scope, *member).is_empty());
        }
        let mut asked: FuturesUnordered<_> = pending.keys().map(|it| self.ask(*it, step, None)).collect();
        let mut timer = Box::pin(node.sleep(poll));
        while !pending.is_empty() && !self.round.scope.is_empty() {
            match select(asked.next(), timer.as_mut()).await {
                Either::Left((Some((member, _)), _)) if !pending.contains_key(&member) => {}
                Either::Left((Some((member, answer)), _)) => match self.take(member, answer)? {
                    Some(blocker) => {
                        pending.insert(member, blocker);
                        asked.push(self.ask(member, step, Some(node.now.get().since(began))));
                    }
                    None => drop(pending.remove(&member)),
                },
                Either::Left((None, _)) => return Err(Ended),
                Either::Right(_) => {
                    timer.set(node.sleep(poll));
                    if node.now.get().since(began) >= patience {
                        self.leave_behind(&pending)?;
                    }
                    self.review()?;
                    pending.retain(|member, _| self.members.contains(member));
                    if node.now.get().since(began) >= limits::SEAL_POLL_MAX {
                        holds::note_waits(node, self.number, &pending);
                    }
                }
            }
        }
        holds::note_waits(node, self.number, &BTreeMap::new());
        self.review()
    }

    /// `waited` is the age of the step, if the member was asked before.
    fn ask(
        &self,
        member: NodeId,
        mut step: Step,
        waited: Option<Duration>,
    ) -> impl Future<Output = (NodeId, Result<Done, NotDone>)> + use<'a> {
        let (node, round) = (self.node, self.round.clone());

        let pause = waited.map_or(Duration::ZERO, |waited| (waited / 4).clamp(limits::RETRY, limits::SEAL_POLL_MAX));
        if let Step::Settle { joining } = &mut step {
            *joining = self.processes.get(&member).copied().filter(|_| self.purpose != Purpose::Resume);
        }
        if let Step::Compare { in_parts } = &mut step {
            *in_parts = waited >= Some(self.interval.max(limits::PATIENCE_MIN));
        }
        async move {
            node.sleep(pause).await;
            let answer = match member == node.me {
                true => member::take_step(node, TakeStep { round, step }).await,
                false => match node.ask(member, &TakeStep { round, step }).await {
                    Ok(received) => received.answer,
                    Err(CompareError::Unreachable) => Err(Blocker::Unreachable.into()),
                    Err(_) => Err(Blocker::Busy.into()),
                },
            };
            (member, answer)
        }
    }

    /// Takes a member's answer. Returns the reason if the member must be asked again.
    fn take(&mut self, member: NodeId, answer: Result<Done, NotDone>) -> Result<Option<Blocker>, Ended> {
        match answer {
            // A later ring may have owners and voters that this node would overlook.
            Ok(done) if done.ring_version > self.node.ring().version => return Ok(Some(Blocker::OtherRing)),
            Ok(Done { process, holds, .. }) => {
                self.processes.entry(member).or_insert(process);
                self.hold(holds);
            }
            Err(NotDone::Outbid(horizon)) if horizon.date > self.node.wall.get() => {
                self.dismiss(member, Blocker::DateAhead)
            }
            Err(NotDone::Outbid(horizon)) => {
                let mut leading = self.node.seal.leading.borrow_mut();
                leading.note_taken(horizon);
                leading.has_news = true;
                return Err(Ended);
            }
            // The leader's clock dates the end of the round, from which the grace counts.
            Err(NotDone::Blocked(by @ Blocker::DateAhead)) if member == self.node.me => {
                return Err(self.fail(by.into()));
            }
            Err(NotDone::Blocked(Blocker::OtherRound)) => return Err(self.fail(Blocker::SchemaBehind.into())),
            Err(NotDone::Blocked(by @ (Blocker::Unreachable | Blocker::Incomplete | Blocker::DateAhead))) => {
                self.dismiss(member, by);
            }
            Err(NotDone::Blocked(by)) => return Ok(Some(by)),
        }
        Ok(None)
    }

    /// Goes on without the slow members, if any range can. Otherwise the attempt waits for them, unless a member has come back
    /// with which a new one may get further.
    fn leave_behind(&mut self, slow: &BTreeMap<NodeId, Blocker>) -> Result<(), Ended> {
        let stays = |member| self.members.contains(&member) && !slow.contains_key(&member);
        let holds = Vec::from_iter(slow.iter().map(|(it, by)| holds::of_owner(self.node, &self.round.scope, *it, *by)));
        if rules::is_majority(&self.node.ring(), stays) && !without(&self.round.scope, &holds).is_empty() {
            self.members.retain(|member| !slow.contains_key(member));
            self.left_behind = holds.iter().map(|hold| &hold.scope).chain([&self.left_behind]).collect();
            self.hold(holds);
        } else if self.node.links.borrow().iter().any(|(peer, since)| self.links.get(peer) != Some(since)) {
            self.hold(holds);
            return Err(Ended);
        }
        Ok(())
    }

    fn dismiss(&mut self, member: NodeId, by: Blocker) {
        self.members.retain(|other| *other != member);
        self.hold(vec![holds::of_owner(self.node, &self.round.scope, member, by)]);
    }

    /// Applies the present ring, schema and links to the scope, and says whether the attempt can go on.
    pub fn review(&mut self) -> Result<(), Ended> {
        let (node, schema) = (self.node, self.node.schema());
        self.members.retain(|member| node.is_present(*member));
        self.round.scope = rules::awaiting(&schema, &self.round.scope, self.round.horizon, |seal| seal.sealed);
        self.hold(holds::standing(node, &self.round.scope, |member| self.members.contains(&member)));
        let scope = node.layout().changed_since(&schema, &self.round.scope, self.round.ring_version);
        self.hold(vec![Hold { member: node.me, cause: Cause::Moving, scope }]);
        if !rules::is_majority(&node.ring(), |member| self.members.contains(&member)) {
            return Err(self.fail(Cause::NoMajority));
        }
        node.seal.leading.borrow_mut().narrow(self.number, &self.round.scope);
        if self.round.scope.is_empty() { Err(Ended) } else { Ok(()) }
    }

    /// Takes tokens out of the scope. A later attempt takes them up.
    pub fn hold(&mut self, mut holds: Vec<Hold>) {
        holds.iter_mut().for_each(|hold| hold.scope = hold.scope.intersection(&self.round.scope));
        holds.retain(|hold| !hold.scope.is_empty());
        for hold in holds {
            if hold.cause == Blocker::MayHaveLostData.into() {
                let mut leading = self.node.seal.leading.borrow_mut();
                leading.has_news |= leading.spent.add(self.round.horizon, &hold.scope);
            }
            self.round.scope = self.round.scope.without(&hold.scope);
            // These tokens can never be sealed under this id.
            let is_void =
                matches!(hold.cause, Cause::Moving | Cause::Step(Blocker::MayHaveLostData | Blocker::OtherRound));
            let needs_new_id = is_void && self.node.seal.progress.borrow_mut().give_up(self.round.id, &hold.scope);
            self.node.seal.leading.borrow_mut().has_news |= needs_new_id;
            self.report(hold);
        }
    }

    pub fn report(&self, hold: Hold) {
        holds::record(self.node, self.number, hold);
    }

    /// Ends the attempt for a cause that lies with this node, so that another member should lead for a while.
    pub fn fail(&self, cause: Cause) -> Ended {
        self.node.seal.leading.borrow_mut().unfit_until = self.node.now.get().after(self.interval);
        self.report(Hold { member: self.node.me, cause, scope: self.round.scope.clone() });
        Ended
    }
}
