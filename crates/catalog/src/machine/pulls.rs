//! The asking half of a pull. A node names versions that its schema includes, and gets the
//! changes since one of them. It asks one peer for each version, and none for a version that it includes.

use super::{Effect, Machine, Notice, Origin, PeerMessage, StepContext};
use crate::{CatalogError, limits};
use kula_lattice::Join;
use kula_schema::{
    Schema, SchemaDigest, form,
    limits::{FACTS_JOINED_MAX, FORM_BYTES_MAX},
};
use kula_types::{Mono, NodeId};
use kula_wire::verbs::catalog::{ChangesPlace, PullChanges, PulledChanges};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Pulls {
    /// The peers that may have changes, each with its digest if that is known.
    wanted: BTreeMap<NodeId, Option<SchemaDigest>>,
    /// A recent version of each peer's schema that this node's includes.
    pub included: BTreeMap<NodeId, SchemaDigest>,
    running: BTreeMap<NodeId, Running>,
    /// The peers that announce another digest, with both digests and the time since which neither has changed.
    apart: BTreeMap<NodeId, ([SchemaDigest; 2], Mono)>,
}

struct Running {
    digest: Option<SchemaDigest>,
    request: PullChanges,
    asked: Mono,
    pages: Vec<u8>,
}

impl Machine {
    /// Notes a peer's version. Gossip may bring an outdated one, which must not cancel the pull of a later one.
    pub(super) fn want(&mut self, from: NodeId, digest: Option<SchemaDigest>) {
        match digest {
            Some(digest) if digest == self.digest => self.pulls.included.extend([(from, digest)]),
            Some(digest) if self.includes(digest) => {}
            _ => self.pulls.wanted.extend([(from, digest)]),
        }
    }

    /// Starts the pulls that are wanted.
    pub(super) fn pull_changes(&mut self, context: &StepContext, effects: &mut Vec<Effect>) {
        if self.storing.is_some() || self.fenced {
            return;
        }
        for (from, digest) in std::mem::take(&mut self.pulls.wanted) {
            let is_coming = |it: &Running| it.digest == digest && context.now.since(it.asked) < limits::PULL_ELSEWHERE;
            if let Some(digest) = digest.filter(|digest| self.includes(*digest)) {
                self.pulls.included.insert(from, digest);
            } else if !self.may_ask(from) || self.pulls.running.values().any(is_coming) {
                self.pulls.wanted.insert(from, digest);
            } else {
                let own = [self.digest].into_iter().chain(self.history.digests());
                let included = self.pulls.included.get(&from).copied().into_iter().chain(own);
                let included = included.take(limits::DIGESTS_PER_PULL).map(|it| it.0).collect();
                self.ask(from, Running::new(digest, included, context.now), effects);
            }
        }
    }

    /// Pulls the whole schema of a peer that stays apart although neither schema changes. Patches cannot tell a node to
    /// forget what their sender has never known, which happens only after a directory went back.
    pub(super) fn pull_from_apart(&mut self, context: &StepContext, effects: &mut Vec<Effect>) {
        self.pulls.included.retain(|node, _| context.ring.node(*node).is_some());
        let earlier = std::mem::take(&mut self.pulls.apart);
        for (from, peer) in context.live {
            let Some(both) = peer.digest.filter(|it| *it != self.digest).map(|it| [it, self.digest]) else { continue };
            let since = earlier.get(from).filter(|(known, _)| *known == both).map_or(context.now, |(_, since)| *since);
            if context.now.since(since) >= limits::APART_MAX && self.pulls.running.is_empty() && !self.fenced {
                self.ask(*from, Running::new(peer.digest, vec![self.digest.0], context.now), effects);
            } else {
                self.pulls.apart.insert(*from, (both, since));
            }
        }
    }

    pub(super) fn pulled_changes(
        &mut self,
        context: &StepContext,
        from: NodeId,
        answer: Option<PulledChanges>,
        effects: &mut Vec<Effect>,
    ) {
        let Some((mut pull, answer)) = self.pulls.running.remove(&from).zip(answer) else { return };
        let (place, bytes, is_last) = match answer {
            PulledChanges::Included { digest } => return self.pulls.included.extend([(from, SchemaDigest(digest))]),
            PulledChanges::Page { place, bytes, is_last } => (place, bytes.0, is_last),
        };
        if place.offset == 0 {
            pull.pages.clear();
        }
        let is_asked_for = (place.offset == 0 || pull.request.resume == Some(place))
            && place.since.is_none_or(|since| pull.request.included.contains(&since));
        if !is_asked_for || pull.pages.len() > FORM_BYTES_MAX || self.fenced {
            return;
        }
        pull.pages.extend_from_slice(&bytes);
        if !is_last {
            pull.request.resume = Some(ChangesPlace { offset: pull.pages.len() as u64, ..place });
            return self.ask(from, Running { asked: context.now, ..pull }, effects);
        }
        let theirs = SchemaDigest(place.digest);
        match self.with_changes(&pull.pages, place.since.is_some()) {
            Ok(next) if next == *self.schema => self.pulls.included.extend([(from, theirs)]),
            // The era of a proposed delta must stay open, and no member closes it before this node reports the next one.
            Ok(next) if self.statements.proposal.is_some() && next.era() != self.schema.era() => {}
            Ok(next) => self.store(Origin::Peer { from, digest: theirs }, next),
            Err(why) => effects.push(Effect::Notice { notice: Notice::NotJoined { from, why } }),
        }
    }

    fn with_changes(&self, bytes: &[u8], is_patch: bool) -> Result<Schema, CatalogError> {
        let mut next = Schema::clone(&self.schema);
        if is_patch {
            next.apply([form::decode_patch(bytes)?])
        } else {
            next.join(form::decode(bytes)?)
        }
        // The join of two valid schemas may exceed the bounds, and could then not be read at the next start.
        super::check_size(&next, limits::JOINED_BYTES_MAX)?;
        if next.definitions() > FACTS_JOINED_MAX {
            return Err(CatalogError::Limit { what: "definitions, dropped ones included", max: FACTS_JOINED_MAX });
        }
        form::decode_patch(&form::encode_patch(&next.patch([&next.touched_since(&self.schema)]))?)?;
        Ok(next)
    }

    fn includes(&self, digest: SchemaDigest) -> bool {
        digest == self.digest
            || self.history.digests().chain(self.pulls.included.values().copied()).any(|it| it == digest)
    }

    fn may_ask(&self, from: NodeId) -> bool {
        self.pulls.running.len() < limits::PULLS_MAX && !self.pulls.running.contains_key(&from)
    }

    fn ask(&mut self, from: NodeId, pull: Running, effects: &mut Vec<Effect>) {
        effects.push(Effect::Send { to: from, message: PeerMessage::PullChanges(pull.request.clone()) });
        self.pulls.running.insert(from, pull);
    }
}

impl Running {
    fn new(digest: Option<SchemaDigest>, included: Vec<u128>, asked: Mono) -> Running {
        Running { digest, request: PullChanges { included, resume: None }, asked, pages: Vec::new() }
    }
}
