//! A seeded model of several members and proposers. Messages are lost, duplicated and reordered, and members crash at
//! any moment, before or after a write became durable. In half of the seeds one member keeps getting older copies of its
//! files back. Then the faults end, and the members must agree again.
//!
//! Invariants: each version has one ring; each ring is the one before with one change; the last ring contains every
//! acknowledged change, and no change that was refused with "nothing has changed". At format 8 half of the changes are schema
//! statements, and the same holds for decrees.

use crate::{
    Acceptor, ClusterView, CommitId, Effect, Event, Join, LostVotes, Machine, MachineInit, NodeView, PeerMessage,
    PeerReply, RequestId, RingChange, RingError, ToStore, limits,
    scripts::{drawn, join, node},
};
use kula_disk::{DiskError, Operation};
use kula_placement::{KeyspaceSettings, Partitioner, ProposalId, Ring, RingContextKey, RingFacts};
use kula_testkit::Random;
use kula_types::{Mono, Name, NodeId};
use kula_wire::verbs::ring::{Accept, Ballot, Learn, Prepare};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

struct Member {
    machine: Option<Machine>,
    /// Number of starts. A message to an earlier process is not delivered.
    boot: u64,
    durable: (Arc<Ring>, Acceptor),
    /// An earlier state of `durable`.
    backup: (Arc<Ring>, Acceptor),
}

/// A message on its way to a member.
enum Packet {
    Prepare(NodeId, Prepare),
    Accept(NodeId, Accept),
    Pull(NodeId, u64),
    Learn(NodeId, Learn),
    PeerReply(NodeId, Option<(u64, Ballot)>, PeerReply),
    /// No answer came in time.
    Silence(Event),
    Woken,
    Tick,
}

/// The node that sent a request, and for a vote the version and ballot.
type RequestSender = Option<(NodeId, Option<(u64, Ballot)>)>;

struct World {
    random: Random,
    now: Mono,
    members: Vec<Member>,
    /// Messages by delivery time and a number, with the boot of the receiver if only that process may get it.
    mail: BTreeMap<(Mono, u64), (usize, Option<u64>, Packet)>,
    numbers: u64,
    faults: bool,
    has_restores: bool,
    rings: BTreeMap<u64, Arc<Ring>>,
    /// The keyspace that each commit creates.
    wanted: BTreeMap<CommitId, Name>,
    acknowledged: BTreeSet<Name>,
    refused: BTreeSet<Name>,
    unknown: u64,
    crashes: u64,
}

fn index(id: NodeId) -> usize {
    usize::try_from(id.0.as_u128() - 1).unwrap()
}

fn id(index: usize) -> NodeId {
    node(index as u128 + 1).id
}

fn ms(random: &mut Random, below: usize) -> Duration {
    Duration::from_millis(random.below(below) as u64)
}

fn waits_for_nothing() -> Join {
    join(2, 1, 1)
}

impl World {
    fn new(seed: u64, size: usize) -> World {
        World::in_format(seed, size, if seed % 8 < 4 { 7 } else { 8 })
    }

    fn in_format(seed: u64, size: usize, format: u8) -> World {
        let key = RingContextKey { id: 1, secret: drawn().context_secret, retired: None };
        let nodes = (1..=size as u128).map(node).collect();
        let ring = Ring::first(drawn().cluster, "test".into(), Partitioner::Murmur3, 8, nodes, key).unwrap();
        let ring = Arc::new(Ring::new(RingFacts { format, ..ring.facts().clone() }).unwrap());
        let durable = (ring.clone(), Acceptor::of(2));
        let member = |_| Member { machine: None, boot: 0, durable: durable.clone(), backup: durable.clone() };
        let mut world = World {
            random: Random::new(seed),
            now: Mono::default(),
            members: (0..size).map(member).collect(),
            mail: BTreeMap::new(),
            numbers: 0,
            faults: true,
            has_restores: seed % 2 == 1,
            rings: BTreeMap::from([(1, ring)]),
            wanted: BTreeMap::new(),
            acknowledged: BTreeSet::new(),
            refused: BTreeSet::new(),
            unknown: 0,
            crashes: 0,
        };
        (0..size).for_each(|at| world.start(at));
        world
    }

    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    fn post(&mut self, to: usize, boot: Option<u64>, after: Duration, packet: Packet) {
        let key = (self.now.after(after), self.number());
        self.mail.insert(key, (to, boot, packet));
    }

    /// Sends a packet over the simulated network.
    fn send(&mut self, to: NodeId, again: impl Fn() -> Packet) {
        let to = index(to);
        if self.faults && self.random.percent(15) {
            return;
        }
        let copies = if self.faults && self.random.percent(10) { 2 } else { 1 };
        for _ in 0..copies {
            let most = if self.faults && self.random.percent(5) { 3_000 } else { 20 };
            let after = ms(&mut self.random, most);
            self.post(to, None, after, again());
        }
    }

    fn start(&mut self, at: usize) {
        let member = &mut self.members[at];
        member.boot += 1;
        let (ring, acceptor) = member.durable.clone();
        let (me, join, boot) = (node(at as u128 + 1), waits_for_nothing(), member.boot);
        // `ballots::load` does the same.
        let acceptor =
            if acceptor.version == ring.decree() + 1 { acceptor } else { acceptor.succeeded_by(ring.decree() + 1) };
        member.machine = Some(Machine::new(MachineInit { me, join, drawn: drawn(), ring, acceptor }));
        self.post(at, Some(boot), Duration::ZERO, Packet::Tick);
    }

    fn crash(&mut self, at: usize) {
        self.crashes += 1;
        self.members[at].machine = None;
    }

    /// Starts a member from its backup, with the loss accepted.
    fn restore(&mut self, at: usize) {
        let member = &mut self.members[at];
        member.durable = member.backup.clone();
        member.durable.1.lost_votes = Some(LostVotes::OfAnyVersion);
        self.start(at);
    }

    fn step(&mut self, at: usize, event: Event) {
        self.step_for(at, None, event);
    }

    /// Handles an event. Replies go to `asker`.
    fn step_for(&mut self, at: usize, sender: RequestSender, event: Event) {
        let roll = self.random.below(1_000_000) as f64 / 1e6;
        let Some(machine) = &mut self.members[at].machine else { return };
        let mut effects = Vec::new();
        machine.step(self.now, roll, event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Reply { reply, .. } => {
                    let (from, asked) = sender.expect("a reply to a question");
                    self.send(from, || Packet::PeerReply(id(at), asked, reply.clone()));
                }
                other => self.obey(at, other),
            }
        }
        let outcome = match self.members[at].machine.as_ref().and_then(Machine::to_store) {
            None => return,
            Some(ToStore::Ring(ring)) => {
                let ring = ring.clone();
                let outcome = self.write(at, |durable| durable.0 = ring.clone());
                outcome.inspect(|_| self.decided(&ring))
            }
            Some(ToStore::Ballots(acceptor)) => {
                let acceptor = acceptor.clone();
                self.write(at, |durable| durable.1 = acceptor)
            }
        };
        if let Some(outcome) = outcome {
            self.step_for(at, sender, Event::Stored { outcome });
        }
    }

    /// Returns None if the member crashed during the write, which then may be durable or not.
    fn write(&mut self, at: usize, write: impl FnOnce(&mut (Arc<Ring>, Acceptor))) -> Option<Result<(), RingError>> {
        match (self.faults, self.random.below(100)) {
            (true, 0) => {
                self.crash(at);
                None
            }
            (true, 1) => {
                write(&mut self.members[at].durable);
                let ring = self.members[at].durable.0.clone();
                self.decided(&ring);
                self.crash(at);
                None
            }
            (true, 2) => Some(Err(RingError::DiskFull)),
            (true, 3) => {
                write(&mut self.members[at].durable);
                let name = "ring".into();
                let error = DiskError::TooManyFiles { operation: Operation::SyncDir, name, errno: 24 };
                Some(Err(error.into()))
            }
            _ => {
                write(&mut self.members[at].durable);
                Some(Ok(()))
            }
        }
    }

    /// Checks a ring that a member puts into force: it must be the only ring of its version, and one change away from
    /// the version before.
    fn decided(&mut self, ring: &Arc<Ring>) {
        let known = self.rings.entry(ring.decree()).or_insert_with(|| ring.clone()).clone();
        assert_eq!((&known, known.statements()), (ring, ring.statements()), "two rings of decree {}", ring.decree());
        if let Some(before) = ring.decree().checked_sub(1).filter(|decree| *decree > 0) {
            let before = self.rings.get(&before).expect("the version before was in force somewhere");
            let new = ring.keyspaces.iter().filter(|(name, _)| !before.keyspaces.contains_key(*name)).count();
            assert_eq!(ring.keyspaces.len(), before.keyspaces.len() + new, "a keyspace is gone");
            assert!(
                new == 1 || (new == 0 && (self.has_restores || ring.version == before.version)),
                "one change a version"
            );
        }
    }

    /// Whether a ring has a keyspace, or follows the statement of that name.
    fn has_made(&self, ring: &Ring, name: &Name) -> bool {
        ring.keyspaces.contains_key(name)
            || ring.statements().delta() == name.as_str()
            || self.rings.range(..ring.decree()).any(|(_, it)| it.statements().delta() == name.as_str())
    }

    fn obey(&mut self, at: usize, effect: Effect) {
        let (from, boot) = (id(at), self.members[at].boot);
        let late = limits::REQUEST_TIMEOUT;
        match effect {
            Effect::Send { to, message: PeerMessage::Prepare(prepare) } => {
                self.send(to, || Packet::Prepare(from, prepare.clone()));
                let (version, ballot) = (prepare.version, prepare.ballot);
                let silence = Event::Prepared { from: to, version, ballot, answer: None };
                self.post(at, Some(boot), late, Packet::Silence(silence));
            }
            Effect::Send { to, message: PeerMessage::Accept(accept) } => {
                self.send(to, || Packet::Accept(from, accept.clone()));
                let (version, ballot) = (accept.version, accept.ballot);
                let silence = Event::Accepted { from: to, version, ballot, answer: None };
                self.post(at, Some(boot), late, Packet::Silence(silence));
            }
            Effect::Send { to, message: PeerMessage::Pull { have } } => {
                self.send(to, || Packet::Pull(from, have));
                self.post(at, Some(boot), late, Packet::Silence(Event::Pulled { from: to, answer: None }));
            }
            Effect::Send { to, message: PeerMessage::Learn(learn) } => {
                self.send(to, || Packet::Learn(from, learn.clone()));
            }
            Effect::Wake { after } => self.post(at, Some(boot), after, Packet::Woken),
            Effect::Answer { id, answer } => {
                let name = self.wanted.remove(&id).expect("a commit is answered once");
                match answer {
                    Ok(ring) => {
                        assert!(self.has_made(&ring, &name), "acknowledged and not in it");
                        self.acknowledged.insert(name);
                    }
                    Err(error) if error.may_have_changed() => self.unknown += 1,
                    Err(_) => drop(self.refused.insert(name)),
                }
            }
            Effect::Publish { .. } | Effect::Announce { .. } | Effect::View { .. } | Effect::Notice { .. } => (),
            Effect::Reply { .. } => panic!("done in `step_for`"),
            Effect::Fence { cause } => panic!("{cause}"),
        }
    }

    fn deliver(&mut self, at: usize, packet: Packet) {
        let ask = RequestId(self.number());
        match packet {
            Packet::Prepare(from, prepare) => {
                let asked = Some((prepare.version, prepare.ballot));
                self.step_for(at, Some((from, asked)), Event::Prepare { id: ask, from, prepare });
            }
            Packet::Accept(from, accept) => {
                let asked = Some((accept.version, accept.ballot));
                self.step_for(at, Some((from, asked)), Event::Accept { id: ask, from, accept });
            }
            Packet::Pull(from, have) => self.step_for(at, Some((from, None)), Event::PullRing { id: ask, from, have }),
            Packet::Learn(from, learn) => self.step(at, Event::Learn { from, ring: learn.ring.0 }),
            Packet::PeerReply(from, Some((version, ballot)), PeerReply::Prepared(answer)) => {
                self.step(at, Event::Prepared { from, version, ballot, answer: Some(answer) });
            }
            Packet::PeerReply(from, Some((version, ballot)), PeerReply::Accepted(answer)) => {
                self.step(at, Event::Accepted { from, version, ballot, answer: Some(answer) });
            }
            Packet::PeerReply(from, _, PeerReply::Pulled(answer)) => {
                self.step(at, Event::Pulled { from, answer: Some(answer) })
            }
            Packet::PeerReply(_, None, _) => panic!("a vote is on a version"),
            Packet::Silence(event) => self.step(at, event),
            Packet::Woken => self.step(at, Event::Woken),
            Packet::Tick => {
                let cluster_view = self.cluster_view(at);
                let boot = self.members[at].boot;
                self.post(at, Some(boot), limits::TICK, Packet::Tick);
                self.step(at, Event::Tick { cluster_view });
            }
        }
    }

    /// The view of the other nodes that gossip would give. While there are faults, random nodes are missing.
    fn cluster_view(&mut self, at: usize) -> ClusterView {
        let mut nodes = Vec::new();
        for other in (0..self.members.len()).filter(|other| *other != at) {
            let silent = self.faults && self.random.percent(50);
            if let (Some(machine), false) = (&self.members[other].machine, silent) {
                let ring_version = machine.ring().version;
                let node = node(other as u128 + 1);
                nodes.push(NodeView { node, up: true, down: false, ring_version, founder: None });
            }
        }
        ClusterView { nodes, ..ClusterView::default() }
    }

    fn state(&mut self, at: usize) {
        let number = self.number();
        let Some(machine) = &self.members[at].machine else { return };
        let (after, delta) = (machine.ring().statements().last(), format!("s{number}"));
        self.wanted.insert(CommitId(number), delta.parse().unwrap());
        let id = ProposalId { node: id(at), micros: number.cast_signed() };
        let change = RingChange::Statements { id, after, delta, keyspaces: BTreeMap::new() };
        self.step(at, Event::Commit { id: CommitId(number), change });
    }

    fn commit(&mut self, at: usize) {
        if self.faults && self.rings[&1].orders_schema_changes() && self.random.percent(50) {
            return self.state(at);
        }
        let id = CommitId(self.number());
        let name: Name = format!("k{}", id.0).parse().unwrap();
        if self.members[at].machine.is_some() {
            self.wanted.insert(id, name.clone());
            let settings = KeyspaceSettings::default();
            self.step(
                at,
                Event::Commit { id, change: RingChange::CreateKeyspace { name, settings, instead_of: None } },
            );
        }
    }

    /// Lets time pass.
    fn run_until(&mut self, end: Mono) {
        while let Some(entry) = self.mail.first_entry()
            && entry.key().0 <= end
        {
            let ((at_time, _), (at, boot, packet)) = entry.remove_entry();
            self.now = at_time.max(self.now);
            if boot.is_none_or(|boot| boot == self.members[at].boot) {
                self.deliver(at, packet);
            }
        }
        self.now = end;
    }

    fn fault_phase(&mut self) {
        for _ in 0..40 {
            let until = self.now.after(ms(&mut self.random, 800));
            self.run_until(until);
            if self.has_restores {
                match self.random.below(8) {
                    0 => self.members[0].backup = self.members[0].durable.clone(),
                    1 | 2 => self.restore(0),
                    _ => {}
                }
            }
            let at = self.random.below(self.members.len());
            match self.random.below(10) {
                0 => self.crash(at),
                1..=4 if self.members[at].machine.is_none() => self.start(at),
                1..=7 => self.commit(at),
                // Two members propose at once.
                _ => {
                    self.commit(at);
                    self.commit((at + 1) % self.members.len());
                }
            }
        }
    }

    fn heal(&mut self) {
        self.faults = false;
        for at in 0..self.members.len() {
            if self.members[at].machine.is_none() {
                self.start(at);
            }
        }
        self.run_until(self.now.after(Duration::from_secs(20)));
    }

    fn in_force(&self) -> Vec<Arc<Ring>> {
        self.members.iter().filter_map(|member| Some(member.machine.as_ref()?.ring().clone())).collect()
    }

    /// All members propose at once, and all changes are made.
    fn all_commit(&mut self) {
        let before = self.acknowledged.len();
        (0..self.members.len()).for_each(|at| self.commit(at));
        self.run_until(self.now.after(limits::COMMIT_TIMEOUT));
        assert_eq!(self.acknowledged.len(), before + self.members.len(), "refused: {:?}", self.refused);
    }
}

/// Counts of events over all seeds, which show that the model reaches the situations it was written for.
#[derive(Default, Debug)]
struct Coverage {
    versions: usize,
    crashes: u64,
    unknown: u64,
    refused: usize,
}

fn run(seed: u64, met: &mut Coverage) {
    let mut world = World::new(seed, 3 + usize::try_from(seed % 3).unwrap());
    world.fault_phase();
    world.heal();
    world.all_commit();
    // A restored member counts again: the others need it now.
    let minority = (world.members.len() - 1) / 2;
    (1..=minority).for_each(|at| world.crash(at));
    let acknowledged = world.acknowledged.len();
    world.commit(0);
    world.run_until(world.now.after(limits::COMMIT_TIMEOUT));
    assert_eq!(world.acknowledged.len(), acknowledged + 1, "the smallest majority decides");
    world.heal();
    world.run_until(world.now.after(Duration::from_secs(3)));
    let rings = world.in_force();
    let last = world.rings.values().next_back().unwrap();
    assert!(rings.iter().all(|ring| ring == last), "everybody has the last ring");
    let lost: Vec<&Name> = world.acknowledged.iter().filter(|name| !world.has_made(last, name)).collect();
    assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");
    let risen: Vec<&Name> = world.refused.iter().filter(|name| world.has_made(last, name)).collect();
    assert!(risen.is_empty(), "refused and made: {risen:?}");
    met.versions += world.rings.len();
    met.crashes += world.crashes;
    met.unknown += world.unknown;
    met.refused += world.refused.len();
}

#[test]
fn no_version_is_decided_twice_nothing_acknowledged_is_lost_and_it_heals() {
    let mut met = Coverage::default();
    let seeds = std::env::var("RING_SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(60);
    for seed in 0..seeds {
        let ran = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(seed, &mut met)));
        assert!(ran.is_ok(), "seed {seed}");
    }
    assert!(met.versions > 500 && met.crashes > 300 && met.unknown > 5 && met.refused > 20, "{met:?}");
}

/// n1 dies during its proposal, after each of its steps in turn. The others end that decree without any further change.
#[test]
fn the_statement_of_a_dead_proposer_is_decided_within_seconds_or_never() {
    let mut outcomes = BTreeSet::new();
    for (millis, is_accept_lost) in (1..60).flat_map(|millis| [(millis, false), (millis, true)]) {
        let mut world = World::in_format(millis, 3, 8);
        world.faults = false;
        world.state(0);
        let name = world.wanted.values().next().unwrap().clone();
        world.run_until(world.now.after(Duration::from_millis(millis)));
        world.crash(0);
        world.mail.retain(|_, (.., packet)| !(is_accept_lost && matches!(packet, Packet::Accept(..))));
        let is_made = |world: &World| world.in_force().iter().all(|ring| world.has_made(ring, &name));
        world.run_until(world.now.after(Duration::from_secs(5)));
        let was_made = is_made(&world);
        assert!(was_made || world.acknowledged.is_empty());
        outcomes.insert((world.members[0].durable.1.vote.is_some(), was_made));
        world.heal();
        world.all_commit();
        assert_eq!(is_made(&world), was_made, "after {millis} ms");
    }
    assert!(outcomes.contains(&(true, true)) && outcomes.contains(&(true, false)), "{outcomes:?}");
}

/// n1 and n2 decide a version that n3 does not hear of. Then n2 is away, and n1 comes back without its vote.
#[test]
fn a_member_that_lost_its_vote_does_not_help_to_decide_the_version_again() {
    let mut world = World::new(1, 3);
    world.faults = false;
    world.crash(2);
    world.commit(1);
    world.run_until(world.now.after(limits::COMMIT_TIMEOUT));
    assert_eq!(world.acknowledged.len(), 1);

    world.crash(1);
    world.restore(0);
    world.start(2);
    world.commit(2);
    world.run_until(world.now.after(2 * limits::COMMIT_TIMEOUT));
    assert_eq!((world.acknowledged.len(), world.refused.len()), (1, 1));

    world.heal();
    world.all_commit();
}

#[test]
fn members_that_all_lost_their_votes_decide_when_all_are_there() {
    let mut world = World::new(1, 3);
    (0..3).for_each(|at| world.restore(at));
    world.heal();
    world.crash(2);
    world.commit(0);
    world.run_until(world.now.after(limits::COMMIT_TIMEOUT));
    assert_eq!(world.acknowledged.len(), 1);
}

#[test]
fn with_two_of_five_restored_and_one_gone_a_restored_member_can_recover() {
    let mut world = World::new(1, 5);
    world.faults = false;
    world.crash(4);
    (0..2).for_each(|at| world.restore(at));
    world.run_until(world.now.after(2 * limits::COMMIT_TIMEOUT));
    assert_eq!(world.rings.len(), 1, "two members are no majority");
    let machine = world.members[0].machine.as_mut().unwrap();
    let change = RingChange::Recover { lost: [id(4)].into() };
    machine.step(world.now, 0.5, Event::Commit { id: CommitId(0), change }, &mut Vec::new());
    assert!(matches!(machine.to_store(), Some(ToStore::Ring(ring)) if ring.is_lost(id(4))));
}
