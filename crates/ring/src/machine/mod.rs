//! The ring machine: decides the versions of the ring, one after another. Pure.
//!
//! A majority of the members of one version decides the next (single-decree Paxos, one instance for each version). In a
//! ring of one member that member decides alone. A ring is durable before it is published or sent. While `to_store`
//! returns something, the machine accepts only `Event::Stored` and new commits, so nothing is decided while the disk
//! works.
//!
//! `joining` forms the first ring, `proposing` is the Paxos proposer, `voting` the acceptor, `spreading` brings rings
//! to members that lack them, and `concluding` ends a proposal that its proposer has left. From cluster format 8 on, schema
//! statements are decided between the versions, so the instances of Paxos go by `Ring::decree`.

mod concluding;
mod joining;
mod proposing;
mod spreading;
mod voting;

use crate::{
    Acceptor, ClusterView, FoundingRandoms, Join, JoinView, NotAdopted, RingChange, RingError, limits, patch::Patches,
    state,
};
use bytes::Bytes;
use kula_gossip::{FactKey, RingFact};
use kula_placement::{Ring, RingNode};
use kula_types::{Mono, NodeId, Overload};
use kula_wire::verbs::ring::{Accept, Accepted, Ballot, Learn, Prepare, Prepared, PulledRing};
use proposing::{Proposal, Requester};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

/// Identifies a commit between the machine and the actor.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CommitId(pub u64);

/// Identifies a peer's request between the machine and the actor.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RequestId(pub u64);

#[derive(Debug)]
pub enum Event {
    Commit {
        id: CommitId,
        change: RingChange,
    },
    /// The regular update of the view of the other nodes, every `Machine::tick_after`.
    Tick {
        cluster_view: ClusterView,
    },
    /// The time of an `Effect::Wake` is over.
    Woken,
    /// A peer's request.
    Prepare {
        id: RequestId,
        from: NodeId,
        prepare: Prepare,
    },
    Accept {
        id: RequestId,
        from: NodeId,
        accept: Accept,
    },
    PullRing {
        id: RequestId,
        from: NodeId,
        have: u64,
    },
    /// A peer sends a ring that was decided.
    Learn {
        from: NodeId,
        ring: Bytes,
    },
    /// The answer to a `PeerMessage::Prepare`, or None if there was none.
    Prepared {
        from: NodeId,
        version: u64,
        ballot: Ballot,
        answer: Option<Prepared>,
    },
    /// The answer to a `PeerMessage::Accept`, or None if there was none.
    Accepted {
        from: NodeId,
        version: u64,
        ballot: Ballot,
        answer: Option<Accepted>,
    },
    /// The answer to a `PeerMessage::Pull`, or None if there was none.
    Pulled {
        from: NodeId,
        answer: Option<PulledRing>,
    },
    /// A peer has a ring of this version, or of an unknown newer one.
    HasRing {
        node: NodeId,
        version: Option<u64>,
    },
    /// Whether the state returned by `to_store` is durable now.
    Stored {
        outcome: Result<(), RingError>,
    },
}

#[derive(Debug)]
pub enum Effect {
    /// The ring is now in force.
    Publish {
        ring: Arc<Ring>,
    },
    /// Announces a fact to all nodes by gossip: the ring in force, or this node's vote for the founder of the first one.
    Announce {
        key: FactKey,
        value: Bytes,
    },
    Answer {
        id: CommitId,
        answer: Result<Arc<Ring>, RingError>,
    },
    Send {
        to: NodeId,
        message: PeerMessage,
    },
    /// Answers a peer's request.
    Reply {
        id: RequestId,
        reply: PeerReply,
    },
    /// Sends `Event::Woken` after this time.
    Wake {
        after: Duration,
    },
    View {
        view: JoinView,
    },
    Notice {
        notice: Notice,
    },
    /// The disk failed: the node must stop.
    Fence {
        cause: RingError,
    },
}

/// A state that must be durable before the machine goes on.
#[derive(Clone, Copy, Debug)]
pub enum ToStore<'a> {
    Ring(&'a Arc<Ring>),
    /// Promises and votes on the next version.
    Ballots(&'a Acceptor),
}

/// All but `Learn` are requests with a timeout of `limits::REQUEST_TIMEOUT`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerMessage {
    Prepare(Prepare),
    Accept(Accept),
    Learn(Learn),
    /// Asks for the peer's ring if it is newer than version `have`.
    Pull {
        have: u64,
    },
}

/// The answer to a peer's request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerReply {
    Prepared(Prepared),
    Accepted(Accepted),
    Pulled(PulledRing),
}

/// A warning for the log.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Notice {
    #[error("the ring of node {from} is not adopted: {why}")]
    NotAdopted { from: NodeId, why: NotAdopted },
    /// The node keeps using the values in the ring.
    #[error("this node's configuration differs from its ring: {0}")]
    MovesData(RingError),
    #[error("this node's name and address are not in its ring yet: {0}")]
    NotUpdated(RingError),
    #[error(
        "this node has accepted a loss, and counts for no majority until its own proposal of a ring is decided: {0}. \
         If a member is gone for good, run kula plan recover at this node"
    )]
    VotesLost(RingError),
    #[error("a newer ring could not be stored: {0}")]
    NotKept(RingError),
    #[error("the first ring could not be formed: {0}")]
    NotFormed(RingError),
}

/// The initial state of a machine.
pub struct MachineInit {
    pub me: RingNode,
    pub join: Join,
    /// Used if this node forms ring 1.
    pub drawn: FoundingRandoms,
    /// A durable ring, or ring 0.
    pub ring: Arc<Ring>,
    /// The stored acceptor of the version after `ring`'s.
    pub acceptor: Acceptor,
}

pub struct Machine {
    me: RingNode,
    join: Join,
    drawn: FoundingRandoms,
    /// The cluster format of ring 1, if this node forms it.
    first_format: u8,
    /// The visible nodes that keep a first ring from being formed, because they lack a master key and others have one.
    lacking_keys: Vec<String>,
    /// The ring in force. Invariant: it is durable (or ring 0), and was the last one published.
    ring: Arc<Ring>,
    /// Invariant: it is durable, and of the version after `ring`'s.
    acceptor: Acceptor,
    /// Highest Paxos round seen for that version.
    round_highest: u64,
    /// Members that have answered with the mark of lost votes for that version.
    peers_after_loss: BTreeSet<NodeId>,
    /// Time since which that version has had a vote or a promise whose proposer may be gone.
    open_since: Option<Mono>,
    proposal: Option<Proposal>,
    waiting: VecDeque<WaitingChange>,
    storing: Option<Storing>,
    cluster_view: ClusterView,
    /// Time of the first event.
    began: Option<Mono>,
    /// The founder of the first ring that this node votes for.
    founder: Option<NodeId>,
    /// Time of this node's last vote for another node as founder.
    voted_for_other: Option<Mono>,
    /// Time at which a new node was last seen.
    newcomer: Option<Mono>,
    pulling: BTreeSet<NodeId>,
    pub(crate) patches: Patches,
    /// Rings of peers that this node cannot adopt, with their versions.
    not_adopted: BTreeMap<NodeId, (u64, NotAdopted)>,
    /// Time from which this node may next propose its own name and address.
    next_self_update: Mono,
    view: JoinView,
    /// The disk failed, or the members removed this node: it decides nothing any more and is about to stop.
    fenced: bool,
}

struct WaitingChange {
    by: Requester,
    change: RingChange,
    deadline: Mono,
}

/// The write that the disk is carrying out, and the step that follows.
enum Storing {
    Ring { ring: Arc<Ring>, why: Reason },
    Ballots { acceptor: Acceptor, then: AfterVote },
}

enum Reason {
    /// The only member changed its ring.
    Alone(CommitId),
    /// A majority accepted this node's proposal.
    Decided,
    /// A peer sent a newer ring.
    Learned,
    /// This node founded the cluster.
    Formed,
}

enum AfterVote {
    Reply(RequestId, PeerReply),
    AskToPrepare,
    AskToAccept(Arc<Ring>),
}

impl Machine {
    pub fn new(init: MachineInit) -> Machine {
        let MachineInit { me, join, drawn, ring, acceptor } = init;
        assert!(acceptor.version == ring.decree() + 1, "votes are on the next version");
        let mut patches = Patches::default();
        patches.remember(&ring);
        Machine {
            patches,
            first_format: join.format_max,
            lacking_keys: Vec::new(),
            view: JoinView { expect: join.expect.unwrap_or(1), ..JoinView::default() },
            round_highest: acceptor.round(),
            me,
            join,
            drawn,
            ring,
            acceptor,
            peers_after_loss: BTreeSet::new(),
            open_since: None,
            proposal: None,
            waiting: VecDeque::new(),
            storing: None,
            cluster_view: ClusterView::default(),
            began: None,
            founder: None,
            voted_for_other: None,
            newcomer: None,
            pulling: BTreeSet::new(),
            not_adopted: BTreeMap::new(),
            next_self_update: Mono::default(),
            fenced: false,
        }
    }

    pub fn ring(&self) -> &Arc<Ring> {
        &self.ring
    }

    /// Handles one event. `roll` is a random number from 0 to 1, which spreads the retries of competing proposers.
    pub fn step(&mut self, now: Mono, roll: f64, event: Event, effects: &mut Vec<Effect>) {
        let awaited = matches!(event, Event::Stored { .. } | Event::Commit { .. });
        assert!(awaited || self.storing.is_none(), "the disk's outcome comes before other events");
        if self.began.is_none() {
            self.began = Some(now);
            self.compare_configuration(effects);
        }
        match event {
            Event::Commit { id, change } => self.enqueue(now, id, change, effects),
            Event::Tick { cluster_view } => self.tick(now, cluster_view, effects),
            Event::Woken => (),
            Event::Prepare { id, from, prepare } => self.asked_to_prepare(id, from, &prepare, effects),
            Event::Accept { id, from, accept } => self.asked_to_accept(id, from, accept, effects),
            Event::PullRing { id, from, have } => self.asked_for_ring(id, from, have, effects),
            Event::Learn { from, ring } => self.received(from, &ring, effects),
            Event::Prepared { from, version, ballot, answer } => {
                self.prepared(now, roll, proposing::AnswerHeader { from, version, ballot }, answer, effects);
            }
            Event::Accepted { from, version, ballot, answer } => {
                self.accepted(now, roll, proposing::AnswerHeader { from, version, ballot }, answer, effects);
            }
            Event::Pulled { from, answer } => self.pulled(from, answer, effects),
            Event::HasRing { node, version } => self.pull_if_newer(node, version, effects),
            Event::Stored { outcome } => self.stored(now, roll, outcome, effects),
        }
        if self.storing.is_none() {
            self.go_on(now, roll, effects);
        }
    }

    /// The time until the next `Event::Tick`: less while there is no ring.
    pub fn tick_after(&self) -> Duration {
        if self.ring.is_none() { limits::TICK_WAITING } else { limits::TICK }
    }

    /// The state that must become durable before the machine goes on. The caller carries out the effects of the step
    /// first, and then calls `make_durable`.
    pub fn to_store(&self) -> Option<ToStore<'_>> {
        self.storing.as_ref().map(|storing| match storing {
            Storing::Ring { ring, .. } => ToStore::Ring(ring),
            Storing::Ballots { acceptor, .. } => ToStore::Ballots(acceptor),
        })
    }

    /// Whether this node decides alone.
    fn is_sole_voter(&self) -> bool {
        self.ring.voters() == [self.me.id]
    }

    fn is_voter(&self) -> bool {
        self.ring.voters().contains(&self.me.id)
    }

    fn is_up(&self, other: NodeId) -> bool {
        self.cluster_view.nodes.iter().any(|known| known.node.id == other && known.up)
    }

    /// The fact that tells the other nodes which ring this one has.
    pub fn announcement(&self) -> (FactKey, Bytes) {
        let fact = RingFact { version: self.ring.version, cluster: self.ring.cluster };
        (FactKey::RING, fact.to_bytes())
    }

    /// Number of members that make a majority.
    fn majority(&self) -> usize {
        self.ring.voters().len() / 2 + 1
    }

    /// The members that are known to count for no majority, because they may have lost votes.
    fn after_loss(&self) -> BTreeSet<NodeId> {
        self.peers_after_loss.iter().copied().chain(self.acceptor.has_lost_votes().then_some(self.me.id)).collect()
    }

    /// The other voting members.
    fn others(&self) -> Vec<NodeId> {
        self.ring.voters().into_iter().filter(|id| *id != self.me.id).collect()
    }

    /// The ring in force, as it is sent to a peer that has the version `have`.
    fn ring_for(&mut self, have: u64) -> Bytes {
        match state::to_bytes(&self.ring) {
            Ok(bytes) => self.patches.pack(bytes, have),
            Err(error) => panic!("a ring in force has a stored form: {error}"),
        }
    }

    fn tick(&mut self, now: Mono, cluster_view: ClusterView, effects: &mut Vec<Effect>) {
        let is_known = |id: NodeId| self.cluster_view.nodes.iter().any(|known| known.node.id == id);
        if self.ring.is_none() && cluster_view.nodes.iter().any(|node_view| !is_known(node_view.node.id)) {
            self.newcomer = Some(now);
        }
        self.cluster_view = cluster_view;
        self.look_for_newer(effects);
        if self.ring.is_none() {
            self.found(now, effects);
        } else {
            self.update_myself(now);
            self.conclude(now);
            if self.view.after_loss != self.after_loss() {
                self.show(String::new(), effects);
            }
        }
    }

    fn store(&mut self, ring: Arc<Ring>, why: Reason) {
        assert!(self.storing.is_none(), "one file at a time");
        assert!(ring.decree() > self.ring.decree(), "decrees only grow");
        self.storing = Some(Storing::Ring { ring, why });
    }

    fn store_ballots(&mut self, acceptor: Acceptor, then: AfterVote) {
        assert!(self.storing.is_none(), "one file at a time");
        assert!(acceptor.version == self.ring.decree() + 1, "votes are on the next version");
        self.storing = Some(Storing::Ballots { acceptor, then });
    }

    fn stored(&mut self, now: Mono, roll: f64, outcome: Result<(), RingError>, effects: &mut Vec<Effect>) {
        if let Err(cause) = &outcome
            && cause.fences()
        {
            self.fenced = true;
            effects.push(Effect::Fence { cause: cause.clone() });
        }
        match (self.storing.take(), outcome) {
            (None, _) => panic!("only what was to be stored is reported as stored"),
            (Some(Storing::Ring { ring, why }), Ok(())) => self.adopt(now, ring, why, effects),
            (Some(Storing::Ring { ring, why }), Err(error)) => self.not_stored(now, &ring, why, error, effects),
            (Some(Storing::Ballots { acceptor, then }), Ok(())) => {
                self.round_highest = self.round_highest.max(acceptor.round());
                self.acceptor = acceptor;
                match then {
                    AfterVote::Reply(id, reply) => effects.push(Effect::Reply { id, reply }),
                    AfterVote::AskToPrepare => self.ask_to_prepare(now, roll, effects),
                    AfterVote::AskToAccept(ring) => self.ask_to_accept(now, roll, ring, effects),
                }
            }
            (Some(Storing::Ballots { then, .. }), Err(error)) => match then {
                AfterVote::Reply(id, answer) => effects.push(Effect::Reply { id, reply: voting::not_kept(&answer) }),
                AfterVote::AskToPrepare | AfterVote::AskToAccept(_) => self.own_vote_failed(now, roll, error, effects),
            },
        }
    }

    /// Puts a durable ring into force.
    fn adopt(&mut self, now: Mono, ring: Arc<Ring>, why: Reason, effects: &mut Vec<Effect>) {
        assert!(ring.decree() > self.ring.decree(), "decrees only grow");
        let first = self.ring.is_none();
        let before = std::mem::replace(&mut self.ring, ring.clone());
        self.patches.remember(&ring);
        self.acceptor = self.acceptor.succeeded_by(ring.decree() + 1);
        self.open_since = None;
        self.peers_after_loss.clear();
        self.round_highest = 0;
        effects.push(Effect::Publish { ring: ring.clone() });
        let is_new_version = ring.version > before.version;
        let (key, value) = self.announcement();
        effects.extend(is_new_version.then_some(Effect::Announce { key, value }));
        if first {
            self.show(String::new(), effects);
            self.compare_configuration(effects);
        }
        match why {
            Reason::Alone(id) => {
                effects.push(Effect::Answer { id, answer: Ok(ring.clone()) });
                self.send_to_all(&before, &ring, effects);
            }
            Reason::Decided | Reason::Formed => self.send_to_all(&before, &ring, effects),
            Reason::Learned => (),
        }
        self.ring_changed(now, is_new_version, effects);
    }

    fn not_stored(&mut self, now: Mono, ring: &Ring, why: Reason, error: RingError, effects: &mut Vec<Effect>) {
        match why {
            Reason::Alone(id) => effects.push(Effect::Answer { id, answer: Err(error) }),
            Reason::Formed => {
                effects.push(Effect::Notice { notice: Notice::NotFormed(error.clone()) });
                self.show(format!("the first ring could not be formed: {error}"), effects);
            }
            Reason::Learned => effects.push(Effect::Notice { notice: Notice::NotKept(error) }),
            // The ring is decided even though this node cannot store it. The other members get it, and this node pulls
            // it from them once its disk has room.
            Reason::Decided => {
                self.send_to_all(&self.ring.clone(), ring, effects);
                let fallback = RingError::NotKept { version: ring.version };
                let error = if error.fences() { error } else { fallback };
                self.finish(now, Err(error), effects);
            }
        }
    }

    fn enqueue(&mut self, now: Mono, id: CommitId, change: RingChange, effects: &mut Vec<Effect>) {
        if self.waiting.len() >= limits::COMMITS_WAITING_MAX {
            let full = Overload::count(&"ring".into(), self.waiting.len(), limits::COMMITS_WAITING_MAX);
            effects.push(Effect::Answer { id, answer: Err(RingError::Overloaded(full)) });
            return;
        }
        let is_recovery = matches!(&change, RingChange::Recover { lost } if self.recovered(lost).is_ok());
        let waiting = WaitingChange { by: Requester::Commit(id), change, deadline: now.after(limits::COMMIT_TIMEOUT) };
        if !is_recovery {
            return self.waiting.push_back(waiting);
        }
        // Without a majority every other change only waits for its deadline.
        self.waiting.push_front(waiting);
        self.expire_proposal(now);
    }

    /// Continues the current change, then begins waiting ones until one needs the disk or the other members.
    fn go_on(&mut self, now: Mono, roll: f64, effects: &mut Vec<Effect>) {
        self.go_on_with_proposal(now, roll, effects);
        while self.storing.is_none()
            && self.proposal.is_none()
            && let Some(next) = self.waiting.pop_front()
        {
            let by = next.by;
            if let Some(answer) = self.begin(now, roll, next, effects) {
                self.answer(by, now, answer, effects);
            }
        }
    }

    /// Begins a change. Returns its answer if that is known at once.
    fn begin(
        &mut self,
        now: Mono,
        roll: f64,
        WaitingChange { by, change, deadline }: WaitingChange,
        effects: &mut Vec<Effect>,
    ) -> Option<Result<Arc<Ring>, RingError>> {
        if self.fenced {
            return Some(Err(RingError::Fenced));
        }
        if self.ring.is_none() {
            return Some(Err(RingError::NoRing));
        }
        if let (RingChange::Recover { lost }, Requester::Commit(id)) = (&change, by) {
            return match self.recovered(lost) {
                Ok(next) => {
                    self.store(Arc::new(next), Reason::Alone(id));
                    None
                }
                Err(error) => Some(Err(error)),
            };
        }
        let next = match change.apply(&self.ring) {
            Ok(next) => next,
            Err(error) => return Some(Err(error)),
        };
        match (self.is_sole_voter(), by, next) {
            (true, _, None) => Some(Ok(self.ring.clone())),
            (true, Requester::Commit(id), Some(next)) => {
                self.store(Arc::new(next), Reason::Alone(id));
                None
            }
            // Even a change that makes no difference to this node's ring is proposed, because that ring may be out of
            // date.
            (_, by, _) => self.propose(now, roll, WaitingChange { by, change, deadline }, effects),
        }
    }

    /// The ring without these members, if no majority can decide on it any more.
    fn recovered(&self, lost: &BTreeSet<NodeId>) -> Result<Ring, RingError> {
        let voters = self.ring.voters();
        let after_loss = self.after_loss();
        let counts = |id: &&NodeId| !lost.contains(id) && !after_loss.contains(id);
        let has_majority = voters.iter().filter(counts).count() >= self.majority();
        let is_lost =
            !has_majority && !lost.is_empty() && !lost.contains(&self.me.id) && !lost.iter().any(|id| self.is_up(*id));
        if !is_lost {
            return Err(RingError::MajorityLeft);
        }
        Ok(self.ring.without_majority(lost, self.me.id)?.succeeding(&self.ring))
    }

    fn answer(&mut self, by: Requester, now: Mono, answer: Result<Arc<Ring>, RingError>, effects: &mut Vec<Effect>) {
        match (by, answer) {
            (Requester::Commit(id), answer) => effects.push(Effect::Answer { id, answer }),
            (Requester::Myself, Ok(_)) | (Requester::Conclusion, _) => (),
            (Requester::Myself, Err(error)) if self.acceptor.has_lost_votes() => {
                effects.push(Effect::Notice { notice: Notice::VotesLost(error) });
            }
            (Requester::Myself, Err(error)) => {
                if matches!(error, RingError::Refused(_)) {
                    self.next_self_update = now.after(limits::SELF_UPDATE_REFUSED);
                }
                effects.push(Effect::Notice { notice: Notice::NotUpdated(error) });
            }
        }
    }
}
