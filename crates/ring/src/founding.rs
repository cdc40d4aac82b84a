//! Decides which node forms ring 1, and when; and says what a node without a ring waits for (ADR 0014,
//! `docs/mechanism/ring.md`). Pure.
//!
//! A cluster must not get two rings. So every node without a ring votes for one founder, and a node forms the ring only
//! when all nodes that it sees have voted for it. A node has one vote, and changes it only if its candidate votes for
//! another node or is down. So of two nodes that see each other, at most one forms a ring. A candidate must have asked
//! all seeds whether there is a ring. Without `expect` a node does not even vote while one of its seeds is silent,
//! because an empty directory looks the same at a first start and after a lost volume. With `expect`, a node that is
//! itself the first seed of its list may ignore silent seeds. If `expect` does not give the number of nodes, the founder
//! waits for nodes that start a little later, and a node does not vote while its first seed does not answer.

use crate::limits;
use kula_placement::RingNode;
use kula_transport::SeedState;
use kula_types::NodeId;
use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

/// The configuration of joining.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Join {
    /// Addresses, as `host:port`. This node's own may be among them.
    pub seeds: Vec<String>,
    /// Nodes that must be visible, this one included, before the first ring is formed. None if the operator has not
    /// said it; then all seeds must answer.
    pub expect: Option<u32>,
    /// The number of ring partitions, if this node forms the first ring.
    pub partitions: u32,
    /// The data directory belongs to a cluster already. If its ring was lost, this node gets the ring from the others
    /// and never forms one.
    pub is_bound: bool,
    /// The newest cluster format that this node gives a first ring. Simulations lower it, to begin as the last release does.
    pub format_max: u8,
}

/// The other nodes, as this node sees them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ClusterView {
    /// Nodes that gossip knows.
    pub nodes: Vec<NodeView>,
    /// Links that transport keeps.
    pub links: Vec<Link>,
    /// Seeds that were dialled.
    pub seeds: Vec<SeedState>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeView {
    /// The node's own description.
    pub node: RingNode,
    /// The node is neither suspected nor down.
    pub up: bool,
    /// Gossip declared the node down, or it left.
    pub down: bool,
    /// Version of the ring that the node has; 0 if it has none.
    pub ring_version: u64,
    /// The founder that the node votes for.
    pub founder: Option<NodeId>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Link {
    /// Name and address of the peer, or the address alone.
    pub name: String,
    pub status: LinkStatus,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LinkStatus {
    Up,
    /// The peer cannot be reached, or not yet.
    Away,
    /// One side refuses the other, for this reason.
    Refused(String),
}

/// The operators' view of a node without a ring.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct JoinView {
    /// The reason why the node waits; empty once it has a ring.
    pub sentence: String,
    /// Nodes that are visible, this one included.
    pub visible: u32,
    pub expect: u32,
    /// Set once the members have removed this node from the ring.
    pub removed: Option<Removed>,
    /// The members that are known to count for no majority, because they may have lost votes.
    pub after_loss: BTreeSet<NodeId>,
}

/// The end of this node's membership. The node must stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Removed {
    /// The ring that this node is not in.
    pub version: u64,
    /// Whether all its data had moved away before. If not, another node took its place because it was taken for lost.
    pub has_left: bool,
}

/// The next step of a node without a ring.
#[derive(Debug)]
pub(crate) enum Decision {
    Wait(String),
    /// Form ring 1 with these members.
    Form(Vec<RingNode>),
}

/// A node without a ring, and what it knows.
pub(crate) struct Founding<'a> {
    pub me: &'a RingNode,
    pub join: &'a Join,
    pub view: &'a ClusterView,
    /// The founder that this node voted for last.
    pub founder: Option<NodeId>,
    /// Time since the start, or since this node last voted for another one.
    pub waited: Duration,
    /// This node has voted for another founder before, which may have formed a ring without this node knowing it yet.
    pub was_bound: bool,
    /// Time since the last new node became visible, or since the start.
    pub since_newcomer: Duration,
}

impl Founding<'_> {
    /// The founder that this node votes for now.
    pub fn choose(&self) -> Option<NodeId> {
        if self.join.is_bound {
            return None;
        }
        let vote = self.founder.filter(|founder| *founder != self.me.id);
        let candidate = vote.and_then(|vote| self.view.nodes.iter().find(|node_view| node_view.node.id == vote));
        match candidate {
            // The vote stays even if the candidate does not answer, because it may have formed the ring already.
            Some(candidate) if !candidate.down && candidate.founder == vote => return vote,
            Some(candidate) if self.is_candidate(candidate.founder) => return candidate.founder,
            _ => {}
        }
        let may_vote = match self.join.expect {
            None => self.silent().is_empty(),
            Some(_) => self.is_counted() || self.first_seed_answers(),
        };
        if !may_vote {
            return None;
        }
        let others = self.visible().filter(|node_view| node_view.founder == Some(node_view.node.id));
        let me = self.may_be_candidate().then_some(self.me);
        let first = others.map(|node_view| &node_view.node).chain(me).min_by_key(|node| (&node.name, node.id));
        first.map(|node| node.id)
    }

    /// Whether `founder` is another visible node that votes for itself.
    fn is_candidate(&self, founder: Option<NodeId>) -> bool {
        self.visible().any(|node_view| founder == Some(node_view.node.id) && node_view.founder == founder)
    }

    fn may_be_candidate(&self) -> bool {
        let is_settled = self.waited >= limits::SETTLE;
        let first_is_me = self.join.seeds.first().is_some_and(|seed| self.is_me(seed));
        let was_asked = match self.silent().is_empty() {
            true => is_settled || !self.was_bound,
            false => is_settled && first_is_me,
        };
        was_asked && self.refused().is_none() && self.with_ring().is_none()
    }

    /// Whether the configuration says how many nodes form the first ring.
    fn is_counted(&self) -> bool {
        self.join.expect.is_some_and(|nodes| nodes > 1)
    }

    /// Whether the first seed has answered. If it has not, other nodes may be forming a ring with it.
    fn first_seed_answers(&self) -> bool {
        let is_heard = |seed: &String| self.is_me(seed) || self.answers(seed).any(|answer| self.is_heard(answer));
        self.join.seeds.first().is_none_or(is_heard)
    }

    fn visible(&self) -> impl Iterator<Item = &NodeView> {
        self.view.nodes.iter().filter(|node_view| node_view.up)
    }

    /// A node that has a ring, whether it is up or not.
    fn with_ring(&self) -> Option<&NodeView> {
        self.view.nodes.iter().find(|node_view| node_view.ring_version > 0)
    }

    fn refused(&self) -> Option<(&str, &str)> {
        self.view.links.iter().find_map(|link| match &link.status {
            LinkStatus::Refused(why) => Some((link.name.as_str(), why.as_str())),
            LinkStatus::Up | LinkStatus::Away => None,
        })
    }

    fn state_of(&self, seed: &str) -> Option<&SeedState> {
        self.view.seeds.iter().find(|state| state.seed == seed)
    }

    fn answers(&self, seed: &str) -> impl Iterator<Item = Option<NodeId>> {
        self.state_of(seed).into_iter().flat_map(|state| state.answers.values().copied())
    }

    fn is_me(&self, seed: &str) -> bool {
        seed == self.me.address || self.answers(seed).any(|answer| answer == Some(self.me.id))
    }

    fn is_heard(&self, answer: Option<NodeId>) -> bool {
        let is_visible = |node| self.visible().any(|node_view| node_view.node.id == node);
        answer.is_some_and(|node| node == self.me.id || is_visible(node))
    }

    /// Seeds that have not answered whether they have a ring.
    fn silent(&self) -> Vec<&str> {
        let was_asked = |seed: &str| {
            let has_answered = |state| has_answered(state, |answer| self.is_heard(answer));
            seed == self.me.address || self.state_of(seed).is_some_and(has_answered)
        };
        let seeds = BTreeSet::from_iter(self.join.seeds.iter().map(String::as_str));
        seeds.into_iter().filter(|seed| !was_asked(seed)).collect()
    }

    /// This node's next step after it has voted.
    pub fn decide(&self) -> Decision {
        if let Some(NodeView { node, up, ring_version, .. }) = self.with_ring() {
            let away = if *up { "" } else { "; it does not answer" };
            return Decision::Wait(format!("waiting for ring {ring_version}, which {} has{away}", node.name));
        }
        if let Some((name, why)) = self.refused() {
            return Decision::Wait(format!("waiting for a ring: this node forms none while {name} is refused: {why}"));
        }
        if self.join.is_bound {
            return Decision::Wait("waiting for the ring of this node's cluster: nobody who is visible has it".into());
        }
        let visible: Vec<&NodeView> = self.visible().collect();
        let (count, expect) = (visible.len() + 1, self.join.expect.unwrap_or(1) as usize);
        let condition = || {
            let names = names(visible.iter().map(|node_view| &node_view.node).chain([self.me]));
            match self.is_counted() {
                true => format!("when {expect} nodes are visible; {count} {}: {names}", is_or_are(count)),
                false => format!("of {names} when no other node has come for {} s", limits::NEWCOMER_TIMEOUT.as_secs()),
            }
        };
        let silent = self.silent();
        let Some(founder) = self.founder else {
            let silent = shortened(silent);
            return Decision::Wait(match count < expect {
                true => format!("waiting for a ring: it is formed {}; no answer from {silent}", condition()),
                false if self.join.expect.is_none() && !silent.is_empty() => format!(
                    "waiting for a ring: no answer yet from {silent}, where one may be; unless join.expect is set, a new \
                     cluster needs all its seeds"
                ),
                false => format!("waiting for a ring: no answer yet from {silent}, where one may be"),
            });
        };
        if founder != self.me.id {
            let founder = self.view.nodes.iter().find(|node_view| node_view.node.id == founder);
            let founder = founder.map_or("a node that is gone".into(), |founder| {
                let away = if founder.up { "" } else { ", which does not answer," };
                format!("{} at {}{away}", founder.node.name, founder.node.address)
            });
            return Decision::Wait(format!("waiting for a ring: {founder} forms it {}", condition()));
        }
        if count < expect {
            return Decision::Wait(format!("waiting for a ring: this node forms it {}", condition()));
        }
        let undecided = visible.iter().filter(|node_view| node_view.founder != Some(self.me.id));
        let undecided: Vec<&RingNode> = undecided.map(|node_view| &node_view.node).collect();
        if !undecided.is_empty() {
            let names = names(undecided.into_iter());
            return Decision::Wait(format!("waiting for a ring: this node forms it when these agree: {names}"));
        }
        if !self.is_counted() && self.since_newcomer < limits::NEWCOMER_TIMEOUT {
            return Decision::Wait(format!("waiting for a ring: this node forms it {}", condition()));
        }
        let others = visible.into_iter().map(|node_view| node_view.node.clone());
        Decision::Form(std::iter::once(self.me.clone()).chain(others).collect())
    }
}

/// Whether all nodes behind a seed have answered. A name may stand for several nodes, so each of its addresses counts. But a node
/// mostly listens on IPv4 or on IPv6 alone, so one family is enough. A machine's hosts file may also give the machine's name a
/// loopback address beside the real one.
fn has_answered(seed: &SeedState, is_heard: impl Fn(Option<NodeId>) -> bool) -> bool {
    let is_loopback = |address: &str| address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback());
    let has_only_loopback = seed.answers.keys().all(|address| is_loopback(address));
    [false, true].into_iter().any(|is_ipv6| {
        let family = seed.answers.iter().filter(|(address, _)| address.starts_with('[') == is_ipv6);
        let mut counted = family.filter(|(address, _)| has_only_loopback || !is_loopback(address)).peekable();
        counted.peek().is_some() && counted.all(|(_, answer)| is_heard(*answer))
    })
}

fn names<'a>(nodes: impl Iterator<Item = &'a RingNode>) -> String {
    let mut names: Vec<&str> = nodes.map(|node| node.name.as_str()).collect();
    names.sort_unstable();
    shortened(names)
}

fn shortened(mut names: Vec<&str>) -> String {
    let more = names.len().saturating_sub(limits::NAMES_SHOWN_MAX);
    names.truncate(limits::NAMES_SHOWN_MAX);
    match more {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

fn is_or_are(count: usize) -> &'static str {
    if count == 1 { "is" } else { "are" }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scripts::node;

    /// A seed, and the number of the node that answers at each of its addresses; 0 for silence.
    type Seed<'a> = (&'a str, &'a [(&'a str, u128)]);

    const ME: Seed = ("127.0.0.1:7000", &[("127.0.0.1:7000", 1)]);
    const SILENT: Seed = ("db-3:7000", &[("10.0.0.3:7000", 0)]);

    /// The vote of n1 after a minute, beside the candidate n2.
    fn vote(expect: Option<u32>, seeds: &[Seed]) -> Option<NodeId> {
        let state = |(seed, answers): &Seed| {
            let answer =
                |(address, number): &(&str, u128)| ((*address).into(), (*number > 0).then(|| node(*number).id));
            SeedState { seed: (*seed).into(), answers: answers.iter().map(answer).collect() }
        };
        let other = NodeView { node: node(2), up: true, down: false, ring_version: 0, founder: Some(node(2).id) };
        let view = ClusterView { nodes: vec![other], links: Vec::new(), seeds: seeds.iter().map(state).collect() };
        let seeds = seeds.iter().map(|(seed, _)| (*seed).into()).collect();
        let (join, waited) = (
            Join { seeds, expect, partitions: 256, is_bound: false, format_max: kula_placement::form::FORMAT_NEWEST },
            Duration::from_secs(60),
        );
        let me = &node(1);
        Founding { me, join: &join, view: &view, founder: None, waited, was_bound: false, since_newcomer: waited }
            .choose()
    }

    #[test]
    fn without_expect_a_node_neither_founds_nor_votes_while_a_seed_is_silent() {
        for seeds in [
            &[ME, SILENT][..],
            &[ME, ME, SILENT],
            &[ME, ("unresolved:7000", &[])],
            &[("all:7000", &[("10.0.0.1:7000", 1), ("10.0.0.2:7000", 2), ("10.0.0.3:7000", 0)])],
            &[("all:7000", &[("127.0.0.1:7000", 1), ("127.0.0.3:7000", 0)])],
            &[("all:7000", &[("[::1]:7000", 1), ("10.0.0.3:7000", 0)])],
            &[("db-1:7000", &[("10.0.0.1:7000", 1), ("[fd00::1]:7000", 1)]), SILENT],
        ] {
            assert_eq!(vote(None, seeds), None, "{seeds:?}");
            assert_eq!([1, 2].map(|nodes| vote(Some(nodes), seeds)), [Some(node(1).id); 2], "{seeds:?}");
        }
    }

    #[test]
    fn a_seed_may_be_named_twice_and_have_addresses_at_which_its_node_does_not_listen() {
        for seeds in [
            &[ME][..],
            &[ME, ME],
            &[("localhost:7000", &[("127.0.0.1:7000", 1), ("[::1]:7000", 0)])],
            &[("db-1:7000", &[("10.0.0.1:7000", 1), ("127.0.1.1:7000", 0)])],
            &[ME, ("db-2:7000", &[("10.0.0.2:7000", 0), ("[fd00::2]:7000", 2)])],
            &[("all:7000", &[("10.0.0.1:7000", 1), ("10.0.0.2:7000", 2)])],
        ] {
            assert_eq!(vote(None, seeds), Some(node(1).id), "{seeds:?}");
        }
    }
}
