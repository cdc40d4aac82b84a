//! This node's view of itself and of all other nodes, which other nodes' operators ask for.
//!
//! The view consists of what other crates publish. Only the shards are asked, with a deadline.

use crate::{OperatorParts, readiness::Stage};
use futures::future::join_all;
use kula_actor::{ActorReport, MailboxState, Reply};
use kula_clock::Clock;
use kula_gossip::{Membership, PeerView, State};
use kula_storage::{ShardStatistics, Statistics};
use kula_transport::LinkState;
use kula_types::{Mono, NodeId, span::millis};
use kula_wire::verbs::status::{self, Health, HintsFor, NodeView, PeerObservation, RefusedPeer, SlowestMailbox};
use std::time::Duration;

/// Most bytes of a text in a view. Longer names, which other nodes chose, are cut.
const TEXT_BYTES_MAX: usize = 256;

impl OperatorParts {
    pub(crate) async fn view(&self, timeout: Duration) -> NodeView {
        let shards = self.shard_statistics(timeout).await;
        let actors = self.registry.snapshot();
        let stuck = actors.iter().filter(|actor| actor.state == MailboxState::Stuck);
        let membership = self.gossip.membership().load();
        let wall = self.clock.wall();
        NodeView {
            node: self.me,
            name: cut(&self.name),
            stage: match self.readiness.stage() {
                Stage::Starting => status::Stage::Starting,
                Stage::Ready => status::Stage::Ready,
                Stage::Stopping => status::Stage::Stopping,
            },
            load_bytes: load_bytes(&shards),
            shards_silent: whole(shards.iter().filter(|shard| shard.is_none()).count()),
            hints: self.hints_for(),
            schema: self.schema.load().digest().0,
            ring_version: self.ring.load().version,
            clock: wall,
            clock_ahead_ms: self.clock.own().micros().saturating_sub(wall.micros()) / 1_000,
            time_unknown: !self.clock.is_known(),
            lease_lost: self.hlc.stamp(wall).is_err(),
            free_bytes: self.disk.free_bytes().ok(),
            damaged_sstables: whole(shards.iter().flatten().map(|shard| shard.damaged_sstables).sum()),
            slowest: slowest(&actors),
            stuck: stuck.map(|actor| cut(&actor.path)).take(status::NAMED_MAX).collect(),
            cut_off: membership.cut_off,
            sees: sights(&membership, self.clock.mono()),
            refused: self.refused(),
        }
    }

    /// The statistics of each shard; None for one that did not answer in time.
    pub(crate) async fn shard_statistics(&self, timeout: Duration) -> Vec<Option<ShardStatistics>> {
        let asked = self.storage.shards.iter().map(|shard| {
            let (reply, answer) = Reply::pair();
            // Forced past the mailbox's bound, because a full mailbox is the moment when an operator asks.
            let sent = shard.tell_forced(Statistics { reply });
            async move {
                sent.ok()?;
                tokio::time::timeout(timeout, answer).await.ok()?.ok()
            }
        });
        join_all(asked).await
    }

    fn hints_for(&self) -> Vec<HintsFor> {
        let counts = self.handoff.counts().load();
        let each = counts.targets.iter().take(status::MEMBERS_MAX).map(|target| HintsFor {
            target: target.target,
            count: target.count,
            bytes: target.bytes,
            not_kept: target.not_kept,
        });
        each.collect()
    }

    /// Peers that this node refuses, or that refuse it.
    fn refused(&self) -> Vec<RefusedPeer> {
        let links = self.peers.known().into_iter().filter_map(|peer| match peer.link {
            LinkState::Refused(why) => Some((peer.name, peer.address, why)),
            LinkState::Connecting | LinkState::Up { .. } | LinkState::Down { .. } => None,
        });
        let callers = self.peers.refused().into_iter().map(|peer| {
            let address = if peer.address.is_empty() { peer.from } else { peer.address };
            (peer.name, address, peer.why)
        });
        let mut refused: Vec<RefusedPeer> = Vec::new();
        for (name, address, why) in links.chain(callers) {
            let peer = if name.is_empty() || name == address { address } else { format!("{name} ({address})") };
            let refusal = RefusedPeer { peer: cut(&peer), why: cut(&why.to_string()) };
            if !refused.contains(&refusal) && refused.len() < status::NAMED_MAX {
                refused.push(refusal);
            }
        }
        refused
    }
}

/// Bytes of data in memory and in tables; None if a shard did not answer.
pub(crate) fn load_bytes(shards: &[Option<ShardStatistics>]) -> Option<u64> {
    let bytes = |shard: &ShardStatistics| shard.memtable_bytes + shard.frozen_bytes + shard.sstable_bytes;
    shards.iter().map(|shard| shard.as_ref().map(bytes)).sum()
}

/// This node's observation of each other node.
fn sights(membership: &Membership, now: Mono) -> Vec<PeerObservation> {
    let others = membership.nodes.iter().filter(|(id, _)| **id != membership.me);
    let sight = |(id, view): (&NodeId, &PeerView)| PeerObservation {
        node: *id,
        name: cut(&view.introduction.name),
        health: health(view),
        since_ms: millis(now.since(view.since)),
    };
    others.take(status::MEMBERS_MAX).map(sight).collect()
}

/// The health of a peer. This node's own suspicion takes precedence over the state in gossip.
pub(crate) fn health(view: &PeerView) -> Health {
    match view.state {
        State::Up | State::Slow if view.suspected_here => Health::Suspect,
        State::Up => Health::Up,
        State::Slow => Health::Slow,
        State::Suspect => Health::Suspect,
        State::Down => Health::Down,
    }
}

fn slowest(actors: &[ActorReport]) -> Option<SlowestMailbox> {
    let worst = actors.iter().max_by_key(|actor| actor.wait_us.p99).filter(|actor| actor.wait_us.p99 > 0)?;
    Some(SlowestMailbox { path: cut(&worst.path), p99_us: worst.wait_us.p99 })
}

fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_string()
}

fn whole(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
