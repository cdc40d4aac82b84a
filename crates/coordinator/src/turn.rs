//! One step of a request of any kind.

use crate::{
    events::{Effect, HintAnswer, ReplicaAnswer, Tag, View},
    limits,
    mint::Minter,
    plan::Plan,
    seal_mutant::SealMutant,
    speed::Speeds,
};
use bytes::Bytes;
use kula_clock::Hlc;
use kula_replica::{ReplicaError, ReplicaOp};
use kula_types::{Mono, NodeId, Seal, Token, limits::SIBLINGS_WARN};
use std::sync::Arc;

/// An open request: a write, a read or a scan. Each step consumes the request and returns the one that continues, which
/// may be of another kind. None ends it.
pub(crate) trait Request: Send {
    /// Time at which `woken` must be called at the latest.
    fn wake_at(&self) -> Mono;

    /// Bytes that the request holds, for the bound on all requests.
    fn bytes(&self) -> usize;

    /// Whether the request holds a page of a scan.
    fn is_of_scan(&self) -> bool {
        false
    }

    /// Whether the client has its answer.
    fn is_answered(&self) -> bool;

    /// Whether the answer of this node is awaited.
    fn waits_for(&self, node: NodeId) -> bool;

    fn replied(self: Box<Self>, turn: &mut Turn<'_, '_>, tag: Tag, answer: ReplicaAnswer) -> Option<Pending>;

    /// Handles hand-off's answer to a hint. Only writes have hints.
    fn hinted(self: Box<Self>, turn: &mut Turn<'_, '_>, target: NodeId, answer: HintAnswer) -> Option<Pending>;

    /// Handles the suspicion of an owner whose answer is awaited.
    fn suspected(self: Box<Self>, turn: &mut Turn<'_, '_>, node: NodeId) -> Option<Pending>;

    /// Handles the time of `wake_at`.
    fn woken(self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending>;

    /// Ends an answered request early, to make room.
    fn abandon(self: Box<Self>, turn: &mut Turn<'_, '_>);
}

pub(crate) type Pending = Box<dyn Request>;

/// A request that awaits no node, only its time or its turn. The methods are those of `Request`.
pub(crate) trait Idle: Send + 'static {
    fn wake_at(&self) -> Mono;

    fn bytes(&self) -> usize {
        0
    }

    fn woken(self, turn: &mut Turn<'_, '_>) -> Option<Pending>;
}

impl<T: Idle> Request for T {
    fn wake_at(&self) -> Mono {
        Idle::wake_at(self)
    }

    fn bytes(&self) -> usize {
        Idle::bytes(self)
    }

    fn is_answered(&self) -> bool {
        false
    }

    fn waits_for(&self, _: NodeId) -> bool {
        false
    }

    /// The answer belongs to an attempt that was given up.
    fn replied(self: Box<Self>, turn: &mut Turn<'_, '_>, _: Tag, _: ReplicaAnswer) -> Option<Pending> {
        turn.effects.push(Effect::Late);
        Some(self)
    }

    fn hinted(self: Box<Self>, _: &mut Turn<'_, '_>, _: NodeId, _: HintAnswer) -> Option<Pending> {
        Some(self)
    }

    fn suspected(self: Box<Self>, _: &mut Turn<'_, '_>, _: NodeId) -> Option<Pending> {
        Some(self)
    }

    fn woken(self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        Idle::woken(*self, turn)
    }

    fn abandon(self: Box<Self>, _: &mut Turn<'_, '_>) {}
}

/// The parts of the coordinator that a request uses in one step, and the effects of the step.
pub(crate) struct Turn<'a, 'v> {
    pub view: &'a View<'v>,
    pub hlc: &'a Hlc,
    pub minter: &'a mut Minter,
    pub speeds: &'a mut Speeds,
    pub nearest: &'a mut crate::nearest::Nearest,
    pub line: &'a mut crate::read::Line,
    pub layouts: &'a mut crate::scan::Layouts,
    pub request: u64,
    /// Whether the request may wait for the clock's lease. Half of the places stay free for requests that need none.
    pub has_room_to_wait: bool,
    pub effects: &'a mut Vec<Effect>,
    /// Time from which a key with many siblings may be logged again. Shared by all requests.
    pub sibling_log_at: &'a mut Mono,
    pub pulls: &'a mut Pulls,
}

/// The times from which a newer ring and a newer schema may be requested again. Shared by all requests.
#[derive(Default)]
pub(crate) struct Pulls {
    ring_at: Mono,
    schema_at: Mono,
}

impl Turn<'_, '_> {
    /// Sends one request to one owner.
    pub fn send(&mut self, plan: &mut Plan, owner: usize, deadline: Mono, op: ReplicaOp) {
        let (fence, token) = (plan.fence(), plan.token);
        let asked = &mut plan.owners[owner];
        asked.ask(self.view.now);
        let tag = Tag { request: self.request, owner, attempt: asked.attempt };
        self.effects.push(Effect::Send { to: asked.node, token, tag, fence, deadline, op });
    }

    /// Handles a refusal because of another ring or seal. If the owner's is newer, it is requested from that owner, once
    /// for all requests that meet the same change.
    pub fn learn_from(&mut self, from: NodeId, error: &ReplicaError) {
        match error {
            ReplicaError::StaleRing { have } => {
                self.effects.push(Effect::OtherRing);
                // This node's own replica reads the same ring as this coordinator, so there is nothing to fetch.
                if from != self.view.me && *have > self.view.ring.version && self.pulls.ring_at <= self.view.now {
                    self.pulls.ring_at = self.view.now.after(limits::RING_RETRY);
                    self.effects.push(Effect::PullRing { from });
                }
            }
            ReplicaError::Behind => self.effects.push(Effect::OtherRing),
            ReplicaError::StaleSeal => self.pull_schema(from),
            _ => {}
        }
    }

    pub fn pull_schema(&mut self, from: NodeId) {
        if from != self.view.me && self.pulls.schema_at <= self.view.now {
            self.pulls.schema_at = self.view.now.after(limits::RING_RETRY);
            self.effects.push(Effect::PullSchema { from });
        }
    }

    /// Time of retry number `tries`, spread by the request's number.
    pub fn retry_at(&self, tries: u32, deadline: Mono) -> Mono {
        let wait = limits::RING_RETRY * 2u32.pow(tries.min(limits::RETRY_DOUBLINGS));
        let roll = self.request.wrapping_add(u64::from(tries)).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 54;
        let spread = wait / 2_048 * u32::try_from(roll).unwrap_or(0);
        self.view.now.after(wait + spread).min(deadline)
    }

    /// The key's seal as this node knows it now. A request's own copy of the table may be older.
    pub fn seal(&self, plan: &Plan) -> Seal {
        let table = self.view.schema.table(plan.table.id).unwrap_or(&plan.table);
        if SealMutant::HighestSealUsed.is_planted() {
            return table.highest_seal();
        }
        table.seal_at(plan.token)
    }

    /// Hands a hint over.
    pub fn hint(&mut self, target: NodeId, token: Token, mutation: Bytes) {
        self.effects.push(Effect::StoreHint { request: self.request, target, token, mutation });
    }

    pub fn count_siblings(&mut self, plan: &Plan, siblings: u64) {
        if siblings >= SIBLINGS_WARN as u64 {
            let say = *self.sibling_log_at <= self.view.now;
            if say {
                *self.sibling_log_at = self.view.now.after(limits::SIBLING_WARNING_EVERY);
            }
            let (table, key) = (Arc::clone(&plan.table), plan.key.clone());
            self.effects.push(Effect::ManySiblings { table, key, values: siblings, say });
        }
    }
}
