//! The agreement of the members on the roles. Pure: it knows versions of this node's roles, and not their content.
//!
//! A node compares its roles with each other member's every few seconds, and at once after a change of its own. A
//! change is confirmed when every live member has it, and more than half of all members. A node trusts its roles for
//! `limits::LEASE` after it has had all that half of the members had. These two sets share a member, so a confirmed
//! revocation holds at every node after that time, whichever links are cut.

use crate::limits::{COMPARE_EVERY, COMPARE_EVERY_MAX, COMPARED_EACH_ROUND, LEASE, TICK};
use kula_types::{Mono, NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// A lease without an end.
pub const FOR_EVER: Mono = Mono(Duration::MAX);

/// `Waiter` is whatever takes the answer to a change.
pub struct Machine<Waiter> {
    /// Counts the changes of this node's roles, from 1.
    version: u64,
    peers: BTreeMap<NodeId, Peer>,
    waiting: Vec<Waiting<Waiter>>,
}

/// The members of the ring.
pub struct Members {
    /// Whether this node is one.
    pub has_me: bool,
    pub others: Vec<Member>,
}

pub struct Member {
    pub id: NodeId,
    pub name: String,
    pub is_live: bool,
}

/// A comparison with one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Question {
    pub to: NodeId,
    /// Whether the roles are sent, and not only their digest.
    pub has_roles: bool,
    version: u64,
    asked: Mono,
}

/// A member's answer, after its roles were joined into this node's.
#[derive(Clone, Copy, Debug)]
pub struct MemberAnswer {
    /// The member has the digest that the question had.
    pub is_as_asked: bool,
    /// The member has the digest that this node has now.
    pub is_same: bool,
}

/// A change whose wait is over.
pub struct Finished<Waiter> {
    pub waiter: Waiter,
    /// Names of the members that lack the change; empty if it is confirmed.
    pub lacking: Vec<String>,
}

#[derive(Default)]
struct Peer {
    /// The latest version that the member is known to have stored.
    stored: u64,
    /// This node has all changes that the member had at this time.
    compared: Option<Mono>,
    /// The last answer showed that the member lacks something.
    is_behind: bool,
    is_asked: bool,
    /// End of the pause after a comparison that failed.
    retry_at: Mono,
}

struct Waiting<Waiter> {
    waiter: Waiter,
    version: u64,
    deadline: Mono,
}

impl<Waiter> Machine<Waiter> {
    pub fn new() -> Self {
        Machine { version: 1, peers: BTreeMap::new(), waiting: Vec::new() }
    }

    /// Notes that this node's roles have changed.
    pub fn changed(&mut self) {
        self.version += 1;
    }

    /// Begins to wait until the others have the present version, which is stored here.
    pub fn wait(&mut self, waiter: Waiter, deadline: Mono) {
        self.waiting.push(Waiting { waiter, version: self.version, deadline });
    }

    pub fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    /// Ends the pause for a member whose link came up.
    pub fn linked(&mut self, node: NodeId) {
        self.peers.entry(node).and_modify(|peer| peer.retry_at = Mono::default());
    }

    /// The comparisons to begin now. Each must be passed to `answered`.
    pub fn questions(&mut self, now: Mono, members: &Members) -> Vec<Question> {
        let others: BTreeSet<NodeId> = members.others.iter().map(|member| member.id).collect();
        self.peers.retain(|id, _| others.contains(id));
        let round = COMPARE_EVERY * u32::try_from(others.len()).unwrap_or(u32::MAX) / COMPARED_EACH_ROUND;
        let interval = round.clamp(COMPARE_EVERY, COMPARE_EVERY_MAX);
        let awaited = self.waiting.last().map_or(0, |waiting| waiting.version);
        let mut questions = Vec::new();
        for member in &members.others {
            let peer = self.peers.entry(member.id).or_default();
            let has_roles = peer.is_behind || peer.stored < awaited;
            let is_due = peer.compared.is_none_or(|compared| now.since(compared) >= interval);
            if !peer.is_asked && now >= peer.retry_at && (has_roles || is_due) {
                peer.is_asked = true;
                questions.push(Question { to: member.id, has_roles, version: self.version, asked: now });
            }
        }
        questions
    }

    /// `answer` is `None` if the comparison failed.
    pub fn answered(&mut self, now: Mono, question: Question, answer: Option<MemberAnswer>) {
        let Some(peer) = self.peers.get_mut(&question.to) else { return };
        peer.is_asked = false;
        peer.is_behind = answer.is_some_and(|answer| !answer.is_same);
        match answer {
            Some(answer) => {
                peer.compared = Some(question.asked);
                if question.has_roles || answer.is_as_asked {
                    peer.stored = question.version;
                }
            }
            None => peer.retry_at = now.after(TICK),
        }
    }

    /// Takes the changes that are confirmed, or whose time is up.
    pub fn finished(&mut self, now: Mono, members: &Members) -> Vec<Finished<Waiter>> {
        let peers = &self.peers;
        let lacking = |version: u64| -> Vec<String> {
            let lacks = |member: &&Member| peers.get(&member.id).is_none_or(|peer| peer.stored < version);
            let all: Vec<&Member> = members.others.iter().filter(lacks).collect();
            let has_majority = 2 * all.len() < members.count();
            all.iter().filter(|member| member.is_live || !has_majority).map(|member| member.name.clone()).collect()
        };
        let over =
            self.waiting.extract_if(.., |waiting| now >= waiting.deadline || lacking(waiting.version).is_empty());
        over.map(|waiting| Finished { lacking: lacking(waiting.version), waiter: waiting.waiter }).collect()
    }

    /// The time until which this node may trust its roles.
    pub fn lease(&self, members: &Members) -> Mono {
        let compared = members.others.iter().filter_map(|member| self.peers.get(&member.id)?.compared);
        let mut leases: Vec<Mono> =
            compared.map(|at| at.after(LEASE)).chain(members.has_me.then_some(FOR_EVER)).collect();
        leases.sort_unstable_by(|one, other| other.cmp(one));
        leases.get(members.count().saturating_sub(1) / 2).copied().unwrap_or_default()
    }
}

impl Members {
    fn count(&self) -> usize {
        self.others.len() + usize::from(self.has_me)
    }
}
