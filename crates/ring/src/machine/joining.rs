//! The first ring, and differences between a member's configuration and its ring.

use super::{Effect, Machine, Notice, Reason, Requester, WaitingChange};
use crate::{
    JoinView, NotAdopted, RingChange, RingError, change,
    founding::{Decision, Founding},
    limits, state,
};
use kula_gossip::{FactKey, Membership, founder_fact};
use kula_placement::{RingNode, form::FORMAT_OLDEST};
use kula_types::{Mono, NodeId};
use std::sync::Arc;

impl Machine {
    /// Takes the newest format that each visible node knows, so that all founders can read a first ring of this node.
    pub(crate) fn see_formats(&mut self, formats: impl Iterator<Item = u8>) {
        self.first_format = formats.fold(self.join.format_max, u8::min).max(FORMAT_OLDEST);
    }

    /// Notes the visible nodes that would store the data of encrypted founders in the clear.
    pub(crate) fn see_keys(&mut self, membership: &Membership) {
        let has_encrypted = membership.up().any(|(_, view)| view.is_encrypted() == Some(true));
        let lacking = membership.up().filter(|(_, view)| has_encrypted && !view.may_join_encrypted());
        self.lacking_keys = lacking.map(|(_, view)| view.introduction.name.clone()).collect();
    }

    /// Votes for a founder. If this node is the founder and all visible nodes agree, forms the first ring.
    pub(super) fn found(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let founder = self.founding(now).choose();
        if founder != self.founder {
            self.founder = founder;
            effects.push(Effect::Announce { key: FactKey::FOUNDER, value: founder_fact(founder) });
        }
        if founder.is_some_and(|founder| founder != self.me.id) {
            self.voted_for_other = Some(now);
        }
        let is_held_by_keys =
            !self.lacking_keys.is_empty() && self.cluster_view.nodes.iter().all(|node| node.ring_version == 0);
        let sentence = match (self.not_adopted_sentence(), self.fenced) {
            (Some(sentence), _) => sentence,
            (None, true) => RingError::Fenced.to_string(),
            (None, false) => match self.founding(now).decide() {
                Decision::Wait(sentence) if !is_held_by_keys || self.join.is_bound || self.founder.is_none() => {
                    sentence
                }
                Decision::Form(nodes) if !is_held_by_keys => {
                    match state::first(&self.ring, self.drawn.clone(), nodes, self.join.partitions, self.first_format) {
                        Ok(ring) => return self.store(Arc::new(ring), Reason::Formed),
                        Err(error) => format!("no ring can be formed: {error}"),
                    }
                }
                Decision::Wait(_) | Decision::Form(_) => format!(
                    "waiting for a ring: some founders are encrypted, and these are not: {}. Stop all founders, delete the \
                     directories of these, and start them with encryption.key; or start them with encryption.allow_plain=true",
                    self.lacking_keys.join(", ")
                ),
            },
        };
        self.show(sentence, effects);
    }

    fn founding(&self, now: Mono) -> Founding<'_> {
        let waited = now.since(self.voted_for_other.or(self.began).unwrap_or(now));
        let since_newcomer = now.since(self.newcomer.or(self.began).unwrap_or(now));
        let Machine { me, join, cluster_view: view, founder, .. } = self;
        Founding {
            me,
            join,
            view,
            founder: *founder,
            waited,
            was_bound: self.voted_for_other.is_some(),
            since_newcomer,
        }
    }

    /// Reason this node cannot adopt the ring of a visible node.
    fn not_adopted_sentence(&self) -> Option<String> {
        let here = |id: &&NodeId| self.cluster_view.nodes.iter().any(|node_view| node_view.node.id == **id);
        let why = self.not_adopted.iter().find(|(id, _)| here(id)).map(|(_, (_, why))| why);
        why.map(|why| match why {
            NotAdopted::NotAMember { members } => {
                let _ = members;
                let name = &self.me.name;
                format!("{why}. To add it, run at a member: kula plan join {name}, kula plan show, kula plan commit")
            }
            why => format!("the ring of the visible nodes is not adopted: {why}"),
        })
    }

    /// Number of visible nodes, including this one.
    fn visible(&self) -> u32 {
        let visible = 1 + self.cluster_view.nodes.iter().filter(|node_view| node_view.up).count();
        u32::try_from(visible).unwrap_or(u32::MAX)
    }

    pub(super) fn show(&mut self, sentence: String, effects: &mut Vec<Effect>) {
        let view = JoinView { sentence, visible: self.visible(), after_loss: self.after_loss(), ..self.view };
        if view != self.view {
            self.view = view.clone();
            effects.push(Effect::View { view });
        }
    }

    /// Proposes what this member needs for itself: the end of its lost votes, or its new name and address.
    pub(super) fn update_myself(&mut self, now: Mono) {
        let is_busy = self.proposal.is_some() || !self.waiting.is_empty();
        if is_busy || self.ring.nodes.len() == 1 || now < self.next_self_update {
            return;
        }
        let Some(change) = self.own_change() else { return };
        self.next_self_update = now.after(limits::SELF_UPDATE_EVERY);
        let deadline = now.after(limits::COMMIT_TIMEOUT);
        self.waiting.push_back(WaitingChange { by: Requester::Myself, change, deadline });
    }

    fn own_change(&self) -> Option<RingChange> {
        let member = self.ring.node(self.me.id)?;
        // A sole voter would decide alone, and its ring may be an old copy.
        if self.acceptor.has_lost_votes() && !self.is_sole_voter() {
            return Some(RingChange::Renew);
        }
        let RingNode { id: node, name, address, .. } = self.me.clone();
        (member.name != name || member.address != address).then_some(RingChange::UpdateMember { node, name, address })
    }

    pub(super) fn compare_configuration(&self, effects: &mut Vec<Effect>) {
        if let Some(difference) = change::moving_difference(&self.ring, &self.me) {
            effects.push(Effect::Notice { notice: Notice::MovesData(difference) });
        }
    }
}
