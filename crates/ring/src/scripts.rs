//! Runs the scripts in `testdata/*.txt`. Each line is an event for the machine of node n1, and the snapshot beside
//! shows all effects.
//!
//! A line is one of
//! - `at MS`: sets the time in milliseconds
//! - `commit ID set|create KEYSPACE [rf=N] [mode=M] [over=N]`, `commit ID drop KEYSPACE [at=VERSION]`
//! - `see nN up|silent|down [ring=V] [for=nM]`, `link nN up|away|refused`: the view of the other nodes for the next
//!   `tick`; `for` is the founder that nN votes for
//! - `tick`, `woken`
//! - `stored ok|full|files|unsynced|broken`
//! - `prepare nN ROUND vV`, `accept nN ROUND vV RING`, `learn nN RING`, `pull nN have=V`, `seen nN [ring=V]`: a peer's
//!   messages
//! - `promised nN [RING by nM ROUND]`, `accepted nN`, `objects nN higher=ROUND|behind|stranger|full|decided RING`,
//!   `silent nN`, `pulled nN nothing|stranger|RING`: a peer's answer to the last request to it
//!
//! RING is `vV:KEYSPACE=RF,...`: the members' ring of that version, with these keyspaces.

use crate::{
    Acceptor, ClusterView, CommitId, Effect, Event, Join, Link, LinkStatus, Machine, MachineInit, NodeView,
    PeerMessage, PeerReply, RequestId, RingChange, RingError, ToStore, state,
};
use bytes::Bytes;
use kula_disk::{DiskError, Operation};
use kula_gossip::{FactKey, GossipEvent, RingFact};
use kula_placement::{KeyspaceSettings, Partitioner, Phase, Ring, RingFacts, RingNode, Secret, StagedChange};
use kula_transport::SeedState;
use kula_types::{ClusterId, Mono, NodeId};
use kula_wire::verbs::ring::{Accept, Accepted, Ballot, Learn, Prepare, Prepared, PulledRing, Rejection, Vote};
use std::{collections::BTreeMap, fmt::Write, sync::Arc};

pub(crate) fn node(number: u128) -> RingNode {
    RingNode {
        id: NodeId(uuid::Uuid::from_u128(number)),
        name: format!("n{number}"),
        address: format!("127.0.0.{number}:7000"),
        dc: "dc1".into(),
        rack: "a".into(),
        weight: 1,
    }
}

pub(crate) fn drawn() -> state::FoundingRandoms {
    state::FoundingRandoms {
        cluster: ClusterId(uuid::Uuid::from_u128(0xc)),
        context_secret: Secret::new(*b"0123456789abcdef0123456789abcdef"),
    }
}

pub(crate) fn options(number: u128) -> state::OpenOptions {
    state::OpenOptions {
        me: node(number),
        cluster_name: "test".into(),
        partitioner: Partitioner::Murmur3,
        bound: None,
        seeds: false,
        drawn: drawn(),
        partitions: 256,
    }
}

/// Ring 1 of nodes 1 to `members`.
pub(crate) fn ring_of(members: u128) -> Ring {
    state::first(&none(), drawn(), (1..=members).map(node).collect(), 256, kula_placement::form::FORMAT_NEWEST).unwrap()
}

pub(crate) fn none() -> Ring {
    Ring::none("test".into(), Partitioner::Murmur3)
}

/// With the seeds n`first`, n`first + 1` and so on.
pub(crate) fn join(first: u128, expect: u32, seeds: u128) -> Join {
    Join {
        format_max: kula_placement::form::FORMAT_NEWEST,
        seeds: (first..first + seeds).map(|number| node(number).address).collect(),
        expect: Some(expect),
        partitions: 256,
        is_bound: false,
    }
}

pub(crate) fn machine(number: u128, ring: Ring, join: Join) -> Machine {
    let (acceptor, ring) = (Acceptor::of(ring.version + 1), Arc::new(ring));
    Machine::new(MachineInit { me: node(number), join, drawn: drawn(), ring, acceptor })
}

struct Script {
    machine: Machine,
    /// The members of every RING.
    members: Ring,
    now: Mono,
    seen: BTreeMap<NodeId, NodeView>,
    links: BTreeMap<NodeId, Link>,
    /// The last request to each peer.
    asked: BTreeMap<NodeId, (u64, Ballot)>,
    asks: u64,
}

fn id(word: &str) -> NodeId {
    node(word.strip_prefix('n').unwrap().parse().unwrap()).id
}

fn number<'a>(words: &[&'a str], key: &str) -> Option<&'a str> {
    words.iter().find_map(|word| word.strip_prefix(key))
}

fn settings(words: &[&str]) -> KeyspaceSettings {
    let mut settings = KeyspaceSettings::default();
    if let Some(rf) = number(words, "rf=") {
        settings.rf = rf.parse().unwrap();
    }
    if let Some(mode) = number(words, "mode=") {
        settings.mode = mode.parse().unwrap();
    }
    settings
}

fn change(words: &[&str]) -> RingChange {
    let name = words[1].parse().unwrap();
    match words[0] {
        "set" => RingChange::SetKeyspace { name, settings: settings(words) },
        "create" => {
            let over = |rf: &str| KeyspaceSettings { rf: rf.parse().unwrap(), ..KeyspaceSettings::default() };
            RingChange::CreateKeyspace { name, settings: settings(words), instead_of: number(words, "over=").map(over) }
        }
        "drop" => {
            let version = number(words, "at=").map_or(u64::MAX, |version| version.parse().unwrap());
            RingChange::DropKeyspace { name, version }
        }
        other => panic!("no such change: {other}"),
    }
}

fn failed(operation: Operation, what: &str) -> RingError {
    let name = "ring.state".into();
    RingError::from(match what {
        "full" => DiskError::Full { operation, name, errno: 28 },
        "files" => DiskError::TooManyFiles { operation, name, errno: 24 },
        _ => DiskError::Io { operation, name, errno: 5 },
    })
}

impl Script {
    fn ring(&self, word: &str) -> Bytes {
        let (version, keyspaces) = word.strip_prefix('v').unwrap().split_once(':').unwrap();
        let mut facts = RingFacts { version: version.parse().unwrap(), ..self.members.facts().clone() };
        for keyspace in keyspaces.split(',').filter(|keyspace| !keyspace.is_empty()) {
            let (name, rf) = keyspace.split_once('=').unwrap();
            let settings = KeyspaceSettings { rf: rf.parse().unwrap(), ..KeyspaceSettings::default() };
            facts.keyspaces.insert(name.parse().unwrap(), settings);
        }
        state::to_bytes(&Ring::new(facts).unwrap()).unwrap()
    }

    /// The event of a line; None if the line only sets up the next events.
    fn event(&mut self, line: &str) -> Option<Event> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let version = |word: &str| word.strip_prefix('v').unwrap().parse().unwrap();
        let ballot = |node: &str, round: &str| Ballot { round: round.parse().unwrap(), node: id(node) };
        let cluster = self.members.cluster;
        self.asks += 1;
        let ask = RequestId(self.asks);
        Some(match words[..] {
            ["at", ms] => {
                self.now = Mono::from_millis(ms.parse().unwrap());
                return None;
            }
            ["see", who, how, ..] => {
                let ring_version = number(&words, "ring=").map_or(0, |version| version.parse().unwrap());
                let (node, founder) = (node(who[1..].parse().unwrap()), number(&words, "for=").map(id));
                let (up, down) = (how == "up", how == "down");
                self.seen.insert(id(who), NodeView { node, up, down, ring_version, founder });
                return None;
            }
            ["link", who, how] => {
                let status = match how {
                    "up" => LinkStatus::Up,
                    "away" => LinkStatus::Away,
                    _ => LinkStatus::Refused("node n1 is known with another life: its data is not what it was".into()),
                };
                self.links.insert(id(who), Link { name: who.into(), status });
                return None;
            }
            ["commit", number, ..] => {
                Event::Commit { id: CommitId(number.parse().unwrap()), change: change(&words[2..]) }
            }
            ["tick"] => {
                let (nodes, links) = (self.seen.values().cloned().collect(), self.links.values().cloned().collect());
                Event::Tick { cluster_view: ClusterView { nodes, links, seeds: self.seeds() } }
            }
            ["woken"] => Event::Woken,
            ["stored", "ok"] => Event::Stored { outcome: Ok(()) },
            ["stored", "unsynced"] => Event::Stored { outcome: Err(failed(Operation::SyncDir, "files")) },
            ["stored", what] => Event::Stored { outcome: Err(failed(Operation::Create, what)) },
            ["prepare", from, round, of] => {
                let prepare = Prepare { cluster, version: version(of), ballot: ballot(from, round) };
                Event::Prepare { id: ask, from: id(from), prepare }
            }
            ["accept", from, round, of, ring] => {
                let ring = self.ring(ring).into();
                let accept = Accept { cluster, version: version(of), ballot: ballot(from, round), ring };
                Event::Accept { id: ask, from: id(from), accept }
            }
            ["learn", from, ring] => Event::Learn { from: id(from), ring: self.ring(ring) },
            ["pull", from, have] => {
                Event::PullRing { id: ask, from: id(from), have: number(&[have], "have=").unwrap().parse().unwrap() }
            }
            ["seen", node, ..] => {
                let version = number(&words, "ring=").map(|version| version.parse().unwrap());
                Event::HasRing { node: id(node), version }
            }
            ["pulled", from, what] => {
                let answer = match what {
                    "nothing" => PulledRing::Nothing,
                    "stranger" => PulledRing::NotAMember { cluster, version: 4, members: 3 },
                    ring => PulledRing::Newer { ring: self.ring(ring).into() },
                };
                Event::Pulled { from: id(from), answer: Some(answer) }
            }
            ["promised", from] => self.prepared(from, Prepared::Promised { vote: None }),
            ["promised", from, ring, "by", who, round] => {
                let vote = Vote { ballot: ballot(who, round), ring: self.ring(ring).into() };
                self.prepared(from, Prepared::Promised { vote: Some(vote) })
            }
            ["accepted", from] => {
                let (version, ballot) = self.asked[&id(from)];
                Event::Accepted { from: id(from), version, ballot, answer: Some(Accepted::Yes) }
            }
            ["objects", from, ref what @ ..] => {
                let objection = match what {
                    ["behind"] => Rejection::Behind { have: 0 },
                    ["stranger"] => Rejection::Stranger,
                    ["full"] => Rejection::NotKept,
                    ["decided", ring] => Rejection::Decided { ring: self.ring(ring).into() },
                    [higher] => Rejection::Promised { ballot: ballot("n9", number(&[higher], "higher=").unwrap()) },
                    _ => panic!("no such objection: {line}"),
                };
                self.prepared(from, Prepared::No(objection))
            }
            ["silent", from] => {
                let (version, ballot) = self.asked[&id(from)];
                Event::Prepared { from: id(from), version, ballot, answer: None }
            }
            _ => panic!("no such line: {line}"),
        })
    }

    /// The nodes that answer are those with a link that is up.
    fn seeds(&self) -> Vec<SeedState> {
        let is_up = |node: &NodeId| self.links.get(node).is_some_and(|link| link.status == LinkStatus::Up);
        let state = |number: u128| {
            let RingNode { id, address, .. } = node(number);
            SeedState { seed: address.clone(), answers: BTreeMap::from([(address, Some(id).filter(is_up))]) }
        };
        (2..=3).map(state).collect()
    }

    fn prepared(&self, from: &str, answer: Prepared) -> Event {
        let (version, ballot) = self.asked[&id(from)];
        Event::Prepared { from: id(from), version, ballot, answer: Some(answer) }
    }

    /// Puts the whole ring in the place of a patch.
    fn unpack(&self, effect: &mut Effect) {
        if let Effect::Send {
            message: PeerMessage::Accept(Accept { ring, .. }) | PeerMessage::Learn(Learn { ring }),
            ..
        }
        | Effect::Reply {
            reply:
                PeerReply::Pulled(PulledRing::Newer { ring })
                | PeerReply::Prepared(Prepared::Promised { vote: Some(Vote { ring, .. }) })
                | PeerReply::Prepared(Prepared::No(Rejection::Decided { ring }))
                | PeerReply::Accepted(Accepted::No(Rejection::Decided { ring })),
            ..
        } = effect
        {
            ring.0 = self.machine.patches.unpack(&ring.0).unwrap();
        }
    }

    fn run(&mut self, script: &str) -> String {
        let mut out = String::new();
        for line in script.lines() {
            writeln!(out, "{line}").unwrap();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let Some(event) = self.event(line) else { continue };
            let mut effects = Vec::new();
            let is_new = matches!(event, Event::Stored { .. }) || self.machine.to_store().is_none();
            self.machine.step(self.now, 0.5, event, &mut effects);
            effects.iter_mut().for_each(|effect| self.unpack(effect));
            for effect in &effects {
                match effect {
                    Effect::Send { to, message: PeerMessage::Prepare(Prepare { version, ballot, .. }) }
                    | Effect::Send { to, message: PeerMessage::Accept(Accept { version, ballot, .. }) } => {
                        self.asked.insert(*to, (*version, *ballot));
                    }
                    _ => (),
                }
                writeln!(out, "    {}", effect_line(effect)).unwrap();
            }
            if let Some(state) = self.machine.to_store().filter(|_| is_new) {
                writeln!(out, "    {}", state_line(state)).unwrap();
            }
        }
        out
    }
}

fn shown(ring: &Ring) -> String {
    let keyspaces = ring.keyspaces.iter().map(|(name, settings)| format!("{name} rf={}", settings.rf));
    format!("ring {} [{}]", ring.version, keyspaces.collect::<Vec<_>>().join(", "))
}

fn shown_bytes(bytes: &[u8]) -> String {
    shown(&state::from_bytes(bytes).unwrap())
}

fn name(id: &NodeId) -> String {
    format!("n{}", id.0.as_u128())
}

fn shown_ballot(ballot: &Ballot) -> String {
    format!("{}.{}", ballot.round, name(&ballot.node))
}

fn shown_vote(vote: Option<&Vote>) -> String {
    vote.map_or("nothing accepted".into(), |vote| {
        format!("accepted {} by {}", shown_bytes(&vote.ring.0), shown_ballot(&vote.ballot))
    })
}

fn objection(objection: &Rejection) -> String {
    match objection {
        Rejection::Promised { ballot } => format!("no, promised {}", shown_ballot(ballot)),
        Rejection::Decided { ring } => format!("no, decided: {}", shown_bytes(&ring.0)),
        Rejection::Behind { have } => format!("no, have only ring {have}"),
        Rejection::Stranger => "no, a stranger".into(),
        Rejection::NotKept => "no, not kept".into(),
    }
}

fn reply_line(answer: &PeerReply) -> String {
    match answer {
        PeerReply::Prepared(Prepared::Promised { vote }) => format!("promised, {}", shown_vote(vote.as_ref())),
        PeerReply::Prepared(Prepared::No(no)) | PeerReply::Accepted(Accepted::No(no)) => objection(no),
        PeerReply::Accepted(Accepted::Yes) => "accepted".into(),
        PeerReply::Prepared(Prepared::PromisedAfterLoss { .. }) => "promised after a loss".into(),
        PeerReply::Accepted(Accepted::YesAfterLoss) => "accepted after a loss".into(),
        PeerReply::Pulled(PulledRing::Nothing) => "nothing newer".into(),
        PeerReply::Pulled(PulledRing::Newer { ring }) => shown_bytes(&ring.0),
        PeerReply::Pulled(PulledRing::NotAMember { version, members, .. }) => {
            format!("no member of ring {version} of {members}")
        }
    }
}

fn message_line(message: &PeerMessage) -> String {
    match message {
        PeerMessage::Prepare(Prepare { version, ballot, .. }) => {
            format!("prepare {} for {version}", shown_ballot(ballot))
        }
        PeerMessage::Accept(Accept { ballot, ring, .. }) => {
            format!("accept {} {}", shown_ballot(ballot), shown_bytes(&ring.0))
        }
        PeerMessage::Learn(Learn { ring }) => format!("learn {}", shown_bytes(&ring.0)),
        PeerMessage::Pull { have } => format!("pull, have {have}"),
    }
}

fn state_line(state: ToStore) -> String {
    match state {
        ToStore::Ring(ring) => format!("store {}", shown(ring)),
        ToStore::Ballots(acceptor) => {
            let promised = acceptor.promised.as_ref().map_or("nothing".into(), shown_ballot);
            format!(
                "store ballots for {}: promised {promised}, {}",
                acceptor.version,
                shown_vote(acceptor.vote.as_ref())
            )
        }
    }
}

fn fact_line(key: FactKey, value: &Bytes) -> String {
    match key {
        FactKey::RING => format!("announce ring {}", RingFact::from_bytes(value).unwrap().version),
        FactKey::FOUNDER => {
            let founder = uuid::Uuid::from_slice(value).ok().map(NodeId);
            format!("founder: {}", founder.as_ref().map_or("nobody".into(), name))
        }
        other => panic!("not the ring's: {other:?}"),
    }
}

fn effect_line(effect: &Effect) -> String {
    match effect {
        Effect::Publish { ring } => format!("publish {}", shown(ring)),
        Effect::Announce { key, value } => fact_line(*key, value),
        Effect::Answer { id, answer: Ok(ring) } => format!("answer {}: {}", id.0, shown(ring)),
        Effect::Answer { id, answer: Err(error) } => format!("answer {}: error: {error}", id.0),
        Effect::Send { to, message } => format!("{} <- {}", name(to), message_line(message)),
        Effect::Reply { reply, .. } => format!("reply: {}", reply_line(reply)),
        Effect::Wake { after } => format!("wake after {} ms", after.as_millis()),
        Effect::View { view } => format!("view: {} of {}: {:?}", view.visible, view.expect, view.sentence),
        Effect::Notice { notice } => format!("notice: {notice}"),
        Effect::Fence { cause } => format!("fence: {cause}"),
    }
}

fn run(script: &str, ring: Ring, join: Join, members: u128) -> String {
    let mut script_run = Script {
        machine: machine(1, ring, join),
        members: ring_of(members),
        now: Mono::default(),
        seen: BTreeMap::new(),
        links: BTreeMap::new(),
        asked: BTreeMap::new(),
        asks: 0,
    };
    script_run.run(script)
}

fn alone(script: &str) -> String {
    run(script, ring_of(1), join(1, 1, 0), 1)
}

fn of_three(script: &str) -> String {
    run(script, ring_of(3), join(1, 3, 3), 3)
}

#[test]
fn changes_become_durable_then_public_one_by_one() {
    insta::assert_snapshot!("changes_one_by_one", alone(include_str!("../testdata/changes_one_by_one.txt")));
}

#[test]
fn a_disk_that_fails_fences_and_a_full_one_refuses() {
    insta::assert_snapshot!("disk_trouble", alone(include_str!("../testdata/disk_trouble.txt")));
}

#[test]
fn a_ring_is_formed_when_enough_are_visible_agree_and_have_none() {
    let script = include_str!("../testdata/founding.txt");
    insta::assert_snapshot!("founding", run(script, none(), join(1, 3, 3), 3));
    let script = include_str!("../testdata/founding_refused.txt");
    insta::assert_snapshot!("founding_refused", run(script, none(), join(1, 1, 2), 3));
}

#[test]
fn a_word_for_a_founder_is_kept_while_it_may_have_formed_the_ring() {
    let script = include_str!("../testdata/founding_word.txt");
    insta::assert_snapshot!("founding_word", run(script, none(), join(1, 1, 2), 3));
}

#[test]
fn another_node_waits_for_the_ring_and_takes_it_up_if_it_is_a_member() {
    let script = include_str!("../testdata/adoption.txt");
    insta::assert_snapshot!("adoption", run(script, none(), join(2, 3, 2), 3));
    let script = include_str!("../testdata/not_a_member.txt");
    insta::assert_snapshot!("not_a_member", run(script, none(), join(2, 3, 2), 3));
}

#[test]
fn news_on_which_the_first_ring_may_depend_are_looked_at_at_once() {
    let node = node(2).id;
    let waits = machine(1, none(), join(2, 3, 2));
    assert!(waits.is_urgent(&GossipEvent::PeerUp { node }));
    assert!(waits.is_urgent(&GossipEvent::FactChanged { node, key: FactKey::FOUNDER }));
    assert!(!waits.is_urgent(&GossipEvent::PeerDown { node }), "a tick is early enough");
    assert!(!machine(1, ring_of(3), join(2, 3, 2)).is_urgent(&GossipEvent::PeerUp { node }), "there is a ring");
}

#[test]
fn a_majority_decides() {
    insta::assert_snapshot!("majority", of_three(include_str!("../testdata/majority.txt")));
}

#[test]
fn what_others_accepted_goes_first() {
    insta::assert_snapshot!("contention", of_three(include_str!("../testdata/contention.txt")));
}

#[test]
fn a_minority_commits_nothing_and_says_what_is_known() {
    insta::assert_snapshot!("minority", of_three(include_str!("../testdata/minority.txt")));
}

#[test]
fn a_member_votes_as_it_promised() {
    insta::assert_snapshot!("voting", of_three(include_str!("../testdata/voting.txt")));
}

#[test]
fn what_moves_data_is_refused() {
    insta::assert_snapshot!("moves_data", of_three(include_str!("../testdata/moves_data.txt")));
}

#[test]
fn a_member_with_another_address_asks_the_others_to_put_it_right() {
    let mut script = Script {
        machine: machine(1, ring_of(3), join(1, 3, 3)),
        members: ring_of(3),
        now: Mono::default(),
        seen: BTreeMap::new(),
        links: BTreeMap::new(),
        asked: BTreeMap::new(),
        asks: 0,
    };
    let me = RingNode { address: "10.0.0.1:7000".into(), rack: "b".into(), ..node(1) };
    let (ring, acceptor) = (Arc::new(ring_of(3)), Acceptor::of(2));
    script.machine = Machine::new(MachineInit { me, join: join(1, 3, 3), drawn: drawn(), ring, acceptor });
    let answer = script.run(include_str!("../testdata/my_facts.txt"));
    insta::assert_snapshot!("my_facts", answer);
    assert_eq!(script.machine.ring().node(id("n1")).unwrap().address, "10.0.0.1:7000");
}

#[test]
fn past_the_bound_a_commit_is_refused_and_none_is_lost() {
    let mut machine = machine(1, ring_of(1), join(1, 1, 0));
    let asked = crate::limits::COMMITS_WAITING_MAX as u64 + 3;
    let mut effects = Vec::new();
    for id in 0..asked {
        let change = RingChange::SetKeyspace { name: format!("k{id}").parse().unwrap(), settings: Default::default() };
        machine.step(Mono::default(), 0.0, Event::Commit { id: CommitId(id), change }, &mut effects);
    }
    while machine.to_store().is_some() {
        machine.step(Mono::default(), 0.0, Event::Stored { outcome: Ok(()) }, &mut effects);
    }
    let busy = |effect: &&Effect| matches!(effect, Effect::Answer { answer: Err(RingError::Overloaded(_)), .. });
    let done = |effect: &&Effect| matches!(effect, Effect::Answer { answer: Ok(_), .. });
    // One commit is being stored, as many as the bound allows wait, and two are refused.
    assert_eq!((effects.iter().filter(busy).count(), effects.iter().filter(done).count() as u64), (2, asked - 2));
    assert_eq!(machine.ring().version, 1 + asked - 2);
}

/// The ring in which n2 and n3 of three members leave, with nothing left to move, and the ring after it.
fn two_leave() -> (Ring, Ring) {
    let leave = |ring: Ring, number| ring.with_staged(StagedChange::Leave { node: node(number).id }).unwrap();
    let mut facts = leave(leave(ring_of(3), 2), 3).begin_transfer(false).unwrap().facts().clone();
    facts.transfer.as_mut().unwrap().phases.fill(Phase::New);
    let moved = Ring::new(facts).unwrap();
    let ended = moved.with_end_of(moved.version).unwrap().unwrap();
    (moved, ended)
}

/// The leaving members had refused it, so n1 never found a majority for the end of the transfer.
#[test]
fn a_member_that_leaves_votes_for_the_ring_without_it() {
    let (moved, ended) = two_leave();
    let (mut machine, mut effects) = (machine(2, moved, join(1, 1, 0)), Vec::new());
    let (from, ring) = (node(1).id, state::to_bytes(&ended).unwrap().into());
    let accept =
        Accept { cluster: ended.cluster, version: ended.version, ballot: Ballot { round: 1, node: from }, ring };
    machine.step(Mono::default(), 0.0, Event::Accept { id: RequestId(1), from, accept }, &mut effects);
    machine.step(Mono::default(), 0.0, Event::Stored { outcome: Ok(()) }, &mut effects);
    let is_yes = |effect: &Effect| matches!(effect, Effect::Reply { reply: PeerReply::Accepted(Accepted::Yes), .. });
    assert!(effects.iter().any(is_yes), "{effects:?}");
}

#[test]
fn a_member_that_learns_that_it_was_given_up_ends_and_keeps_its_old_ring() {
    let planned = ring_of(3).with_staged(StagedChange::Remove { node: node(2).id }).unwrap();
    let ring = state::to_bytes(&planned.begin_transfer(false).unwrap()).unwrap();
    let (mut machine, mut effects) = (machine(2, planned, join(1, 1, 0)), Vec::new());
    machine.step(Mono::default(), 0.0, Event::Learn { from: node(1).id, ring }, &mut effects);
    let removed = Some(crate::Removed { version: 3, has_left: false });
    assert!(effects.iter().any(|effect| matches!(effect, Effect::View { view } if view.removed == removed)));
    assert!(machine.to_store().is_none());
}

/// The operator's request had timed out behind the proposal, and had taken effect later.
#[test]
fn a_recovery_does_not_wait_for_a_proposal_that_finds_no_majority() {
    let (mut machine, mut effects) = (machine(1, ring_of(3), join(1, 1, 0)), Vec::new());
    let doomed = RingChange::SetKeyspace { name: "k".parse().unwrap(), settings: Default::default() };
    let recovery = RingChange::Recover { lost: [node(2).id, node(3).id].into() };
    for (id, change) in [(1, doomed), (2, recovery)] {
        machine.step(Mono::default(), 0.0, Event::Commit { id: CommitId(id), change }, &mut effects);
        while machine.to_store().is_some() {
            machine.step(Mono::default(), 0.0, Event::Stored { outcome: Ok(()) }, &mut effects);
        }
    }
    assert_eq!(machine.ring().voters(), [node(1).id]);
}

/// The refusal must not wait for the 10 s deadline, or count only this node.
#[test]
fn without_a_majority_a_change_is_refused_soon_and_counts_the_members_that_are_there() {
    let attempt = "stored ok\nsilent n4\nsilent n5\nsilent n6\npromised n2\npromised n3";
    let answers = |n4: &str, at: u32| {
        let script = format!("see n4 {n4}\nsee n5 down\ntick\nat 5000\ncommit 1 set shop\n{attempt}\nat {at}\nwoken");
        run(&script, ring_of(6), join(1, 6, 3), 6).contains("needs 4 of its members, 3 took part")
    };
    assert!(answers("silent", 5_500) && !answers("silent", 5_100));
    assert!(answers("up", 15_000) && !answers("up", 5_500));
}

#[test]
fn a_patch_that_does_not_fit_is_followed_by_a_pull() {
    let second = ring_of(3).without_staged().unwrap();
    for (base, have) in [(second, 1), (ring_of(4), 0)] {
        let (bytes, version) = (state::to_bytes(&base.without_staged().unwrap()).unwrap(), base.version);
        let ring = machine(2, base, join(1, 1, 0)).patches.pack(bytes, version);
        let (mut machine, mut effects) = (machine(1, ring_of(3), join(1, 1, 0)), Vec::new());
        machine.step(Mono::default(), 0.0, Event::Learn { from: node(2).id, ring }, &mut effects);
        assert_eq!(Vec::from_iter(effects.iter().map(effect_line)), [format!("n2 <- pull, have {have}")]);
    }
}

#[test]
fn the_first_ring_has_the_founders_partitions_and_a_format_that_all_know() {
    let mut machine = machine(1, none(), Join { partitions: 512, ..join(1, 2, 1) });
    let other = NodeView { node: node(2), up: true, down: false, ring_version: 0, founder: Some(node(1).id) };
    let cluster_view = ClusterView { nodes: vec![other], ..ClusterView::default() };
    machine.see_formats([8, 7].into_iter());
    machine.step(Mono::default(), 0.0, Event::Tick { cluster_view }, &mut Vec::new());
    assert!(matches!(machine.to_store(), Some(ToStore::Ring(ring)) if (ring.partitions, ring.format) == (512, 7)));
    let counts = [1, 4, 5, 12, 36, 256].map(|nodes| kula_placement::Partitions::for_nodes(nodes).count());
    assert_eq!(counts, [256, 256, 512, 1_024, 4_096, 16_384]);
}

#[test]
fn no_ring_is_without_an_owner() {
    let disk = kula_disk::SimDisk::new(1);
    let weightless = || state::OpenOptions { me: RingNode { weight: 0, ..node(1) }, ..options(1) };
    assert!(state::open(&disk, weightless()).is_err());
    assert_eq!(state::open(&disk, options(1)).unwrap(), state::open(&disk, weightless()).unwrap());
}
