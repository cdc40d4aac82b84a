//! Agreement: brings all nodes to the same schema, and makes each change wait for that.
//!
//! A node whose schema changed sends its digest to all others. A node with another digest pulls the schema and joins
//! it; if that changes its own schema, it sends its digest in turn. Joins are commutative and idempotent, so nodes that
//! can reach each other end with the same schema. Equal digests mean equal schemas. So a change has reached a node once
//! that node reports a digest that this node has had since. No change waits for a node that is down or suspected; such a node pulls the
//! schema when it is back.

use super::{Changed, Effect, Machine, OperationId, PeerMessage, StepContext};
use crate::{CatalogError, limits};
use kula_schema::{ChangeError, SchemaDigest};
use kula_types::{Mono, NodeId};
use kula_wire::verbs::catalog::SchemaStatus;
use std::collections::{BTreeMap, BTreeSet};

/// A change that is durable on this node, and waits until the others have it.
pub(super) struct Agreement {
    id: OperationId,
    done: Changed,
    /// The first schema of this node that has the change.
    digest: SchemaDigest,
    /// Decree of the ring that has the change's keyspace settings.
    ring_version: u64,
    lacking: BTreeSet<NodeId>,
    deadline: Mono,
}

/// The other members' schemas, as far as this node knows them.
#[derive(Default)]
pub(super) struct Known {
    /// Last status that each member sent.
    pub statuses: BTreeMap<NodeId, SchemaStatus>,
    /// Time at which nodes that lack a change are notified again.
    notify_at: Option<Mono>,
}

impl Machine {
    /// Makes a change wait until every live node has it. Answers at once if they all do.
    pub(super) fn agree(&mut self, context: &StepContext, id: OperationId, done: Changed, effects: &mut Vec<Effect>) {
        let lacking = context.live.keys().copied().collect();
        let (ring_version, deadline) = (context.ring.decree(), context.now.after(limits::AGREE_TIMEOUT));
        self.agreeing.push(Agreement { id, done, digest: self.digest, ring_version, lacking, deadline });
        self.check_agreements(context, effects);
        if !self.agreeing.is_empty() && self.known.notify_at.is_none() {
            self.wake(context, effects);
        }
    }

    fn wake(&mut self, context: &StepContext, effects: &mut Vec<Effect>) {
        self.known.notify_at = Some(context.now.after(limits::NOTIFY_AGAIN));
        effects.push(Effect::Wake { after: limits::NOTIFY_AGAIN });
    }

    /// Answers the changes that all live nodes have, and those whose time is over.
    pub(super) fn check_agreements(&mut self, context: &StepContext, effects: &mut Vec<Effect>) {
        if self.agreeing.is_empty() {
            return;
        }
        for mut agreement in std::mem::take(&mut self.agreeing) {
            // A slow node may never have this node's latest schema while further changes follow.
            let later =
                [self.digest].into_iter().chain(self.history.digests()).take_while(|it| *it != agreement.digest);
            let digests = Vec::from_iter(later.chain([agreement.digest]).map(|it| it.0));
            let has_it = |node: &NodeId| {
                let said = self.known.statuses.get(node);
                said.is_some_and(|status| {
                    digests.contains(&status.digest) && status.ring_version >= agreement.ring_version
                })
            };
            agreement.lacking.retain(|node| context.live.contains_key(node) && !has_it(node));
            let answer = if agreement.lacking.is_empty() {
                if context.ring.orders_schema_changes() { Ok(agreement.done) } else { self.still_so(agreement.done) }
            } else if context.now >= agreement.deadline {
                let name = |node: &NodeId| context.live.get(node).map(|peer| peer.name.clone());
                Err(CatalogError::NotEverywhere { lacking: agreement.lacking.iter().filter_map(name).collect() })
            } else {
                self.agreeing.push(agreement);
                continue;
            };
            effects.push(Effect::Answer { id: agreement.id, answer });
        }
    }

    /// Before cluster format 8, two tables or types can be created at once under one name. The later one wins, and the other
    /// creation gets an error.
    fn still_so(&self, done: Changed) -> Result<Changed, CatalogError> {
        let table = match &done {
            Changed::Table(table) => table,
            Changed::Type(ty) => {
                let existing = self.schema.user_type(ty.keyspace.as_str(), ty.name.as_str());
                let other = existing.filter(|existing| *existing != ty).cloned();
                return other.map_or(Ok(done), |existing| Err(ChangeError::TypeExists { existing }.into()));
            }
            Changed::Keyspace(_) | Changed::Altered | Changed::Dropped | Changed::Seals | Changed::Restored => {
                return Ok(done);
            }
        };
        match self.schema.resolve(table.keyspace.as_str(), table.name.as_str()) {
            Ok(existing) if existing.identity() != table.identity() => Err(CatalogError::TableConflict { existing }),
            Ok(_) | Err(_) => Ok(done),
        }
    }

    /// Whether a node has reported the version that this node has just reached, or a change of this node waits for it.
    pub(super) fn awaits_status(&self, node: NodeId) -> bool {
        self.known.statuses.get(&node).is_some_and(|status| status.digest == self.digest.0)
            || self.agreeing.iter().any(|it| it.lacking.contains(&node))
    }

    pub(super) fn mine(&self, context: &StepContext) -> SchemaStatus {
        SchemaStatus { digest: self.digest.0, ring_version: context.ring.decree() }
    }

    pub(super) fn send_status(
        &self,
        context: &StepContext,
        to: impl Iterator<Item = NodeId>,
        effects: &mut Vec<Effect>,
    ) {
        let status = self.mine(context);
        effects.extend(to.map(|to| Effect::Send { to, message: PeerMessage::Status(status) }));
    }

    pub(super) fn notify_again(&mut self, context: &StepContext, effects: &mut Vec<Effect>) {
        if self.known.notify_at.is_none_or(|at| context.now < at) {
            return;
        }
        self.known.notify_at = None;
        self.check_agreements(context, effects);
        let lacking: BTreeSet<NodeId> =
            self.agreeing.iter().flat_map(|agreement| &agreement.lacking).copied().collect();
        if !self.agreeing.is_empty() {
            self.send_status(context, lacking.into_iter(), effects);
            self.wake(context, effects);
        }
    }

    /// Pulls the schema of live nodes that announce another digest.
    pub(super) fn compare(&mut self, context: &StepContext, effects: &mut Vec<Effect>) {
        self.known.statuses.retain(|node, _| context.ring.node(*node).is_some());
        let mine = self.digest;
        let others = context.live.iter().filter(|(_, peer)| peer.digest.is_some_and(|digest| digest != mine));
        for (from, peer) in others {
            self.pull(context, *from, peer.digest);
        }
        self.pull_from_apart(context, effects);
    }

    pub(super) fn status_received(
        &mut self,
        context: &StepContext,
        from: NodeId,
        status: SchemaStatus,
        effects: &mut Vec<Effect>,
    ) {
        if context.ring.node(from).is_none() {
            return;
        }
        self.known.statuses.insert(from, status);
        self.statements.hear(from);
        if status.ring_version > context.ring.decree() {
            effects.push(Effect::PullRing { from });
        }
        self.pull(context, from, Some(SchemaDigest(status.digest)));
    }

    /// Pulls the schema of a member, which has this digest if that is known.
    pub(super) fn pull(&mut self, context: &StepContext, from: NodeId, digest: Option<SchemaDigest>) {
        if context.ring.node(from).is_some() {
            self.want(from, digest);
        }
    }
}
