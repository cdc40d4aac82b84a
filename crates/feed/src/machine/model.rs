//! A model of a cluster under one consumer. Every mark is checked against the writes that were acknowledged.
//!
//! The model is harsher than a cluster: a write reaches only the replicas that acknowledge it, over as much as a minute, and
//! no hint or repair follows. The rings are real ones.

use super::{Members, Places, Progress};
use crate::verbs::PageFacts;
use kula_clock::Random;
use kula_disk::log::Position;
use kula_placement::{
    KeyspaceSettings, Partitioner, Phase, PhaseStep, Replication, Ring, RingContextKey, RingFacts, RingNode, Secret,
    StagedChange,
};
use kula_storage::engine::{ChangesFrom, LogPlace};
use kula_types::{ClusterId, Name, NodeId, Timestamp, Token};
use std::collections::{BTreeMap, BTreeSet};

fn id(number: usize) -> NodeId {
    serde_json::from_value(format!("00000000-0000-0000-0000-{number:012}").into()).unwrap()
}

fn member(number: usize) -> RingNode {
    let (name, address) = (format!("n{number}"), format!("n{number}:7000"));
    RingNode { id: id(number), name, address, dc: "dc1".into(), rack: "r1".into(), weight: 1 }
}

fn place(index: usize) -> LogPlace {
    LogPlace::new(Position { segment: index as u64, offset: 0 }, 0)
}

fn keyspace() -> Name {
    "kv".parse().unwrap()
}

#[derive(Default)]
struct Log {
    writes: Vec<usize>,
    /// Number of the first writes that are trimmed or lost.
    lost: usize,
    is_away: bool,
}

struct Write {
    /// Replicas that have yet to take it.
    waits_for: Vec<NodeId>,
    token: Token,
    ring_version: u64,
    began: i64,
    acknowledged: Option<i64>,
    is_quorum: bool,
}

#[derive(Debug, Default)]
struct Counts {
    marks_of_all: u32,
    marks_of_quorum: u32,
    gaps: u32,
    departures: u32,
    forgiven: u32,
}

struct World {
    random: Random,
    now: i64,
    /// All rings so far, and the one that the consumer's node knows.
    rings: Vec<Ring>,
    known: usize,
    logs: BTreeMap<NodeId, Log>,
    writes: Vec<Write>,
    progress: Progress,
    /// Pages that are asked for and not sent: the node, the time of the request, the writes.
    pages: BTreeMap<NodeId, (PageFacts, i64, Vec<usize>)>,
    sent: BTreeSet<usize>,
    /// The last mark's cursor, and the writes before it.
    saved: (Places, BTreeSet<usize>),
    away_until: i64,
    has_lost_log: bool,
}

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_micros(seconds * 1_000_000).unwrap()
}

fn members<'a>(ring: &'a Ring, keyspace: &'a Name) -> Members<'a> {
    Members { ring, keyspaces: std::slice::from_ref(keyspace), dc: None }
}

impl World {
    fn new(seed: u64) -> World {
        let mut random = Random::new(seed);
        let nodes: Vec<RingNode> = (1..=3 + random.below(3)).map(member).collect();
        let key = RingContextKey { id: 1, secret: Secret::new([1; 32]), retired: None };
        let first = Ring::first(ClusterId(id(0).0), "test".into(), Partitioner::Murmur3, 16, nodes, key).unwrap();
        let settings = KeyspaceSettings { rf: *random.pick(&[1, 2, 3, 3, 3, 5]), ..KeyspaceSettings::default() };
        let facts = RingFacts { format: 5, keyspaces: [(keyspace(), settings)].into(), ..first.facts().clone() };
        let ring = Ring::new(facts).unwrap();
        let mut progress = Progress::new(members(&ring, &keyspace()));
        ring.nodes.iter().for_each(|node| progress.begin_at(node.id, place(0)));
        let (logs, saved) = (
            ring.nodes.iter().map(|node| (node.id, Log::default())).collect(),
            (progress.places().clone(), BTreeSet::new()),
        );
        let (writes, pages, sent) = (Vec::new(), BTreeMap::new(), BTreeSet::new());
        World {
            random,
            now: 1,
            rings: vec![ring],
            known: 0,
            logs,
            writes,
            progress,
            pages,
            sent,
            saved,
            away_until: 0,
            has_lost_log: false,
        }
    }

    fn ring(&self) -> &Ring {
        self.rings.last().unwrap()
    }

    fn any_member(&mut self) -> NodeId {
        let index = self.random.below(self.rings.last().unwrap().nodes.len());
        self.ring().nodes[index].id
    }

    fn begin_write(&mut self) {
        let (token, is_quorum) = (Token(self.random.next().cast_signed()), self.random.percent(80));
        let list = self.ring().owners(&self.ring().keyspaces[&keyspace()], token);
        let mut waits_for = BTreeSet::new();
        for mut set in list.sets.map_or(vec![list.owners], |sets| vec![sets.before, sets.after]) {
            for _ in 0..if is_quorum { set.len() / 2 + 1 } else { 1 } {
                waits_for.insert(set.swap_remove(self.random.below(set.len())));
            }
        }
        let (waits_for, ring_version) = (Vec::from_iter(waits_for), self.ring().version);
        self.writes.push(Write { waits_for, token, ring_version, began: self.now, acknowledged: None, is_quorum });
    }

    /// Lets replicas take writes, unless their deadline has passed or their key has other owners now.
    fn deliver_writes(&mut self) {
        let ring = self.rings.last().unwrap();
        for (number, write) in self.writes.iter_mut().enumerate().filter(|(_, write)| self.now - write.began < 60) {
            let is_fenced = ring.owned_since(write.token) > write.ring_version;
            let Some(node) = write.waits_for.last().filter(|node| !is_fenced && !ring.is_lost(**node)) else {
                continue;
            };
            if self.random.percent(if number % 4 == 0 { 5 } else { 70 }) {
                self.logs.get_mut(node).unwrap().writes.push(number);
                write.waits_for.pop();
                write.acknowledged = write.waits_for.is_empty().then_some(self.now);
            }
        }
    }

    fn change_ring(&mut self) {
        let ring = self.ring().clone();
        let next = match &ring.transfer {
            Some(_) if self.random.percent(5) => ring.with_abort().ok(),
            Some(transfer) if transfer.is_moved() => ring.with_end_of(transfer.begun).unwrap(),
            Some(transfer) => {
                let moving = (0..).zip(&transfer.phases).filter(|(_, phase)| **phase != Phase::New);
                ring.with_steps(&Vec::from_iter(moving.map(|(partition, from)| PhaseStep {
                    partition,
                    from: *from,
                    is_back: false,
                })))
                .unwrap()
            }
            None if self.random.percent(70) => None,
            None => {
                let (old, other, new) = (self.any_member(), self.any_member(), member(self.logs.len() + 1));
                self.logs.insert(new.id, Log::default());
                let changes = match self.random.below(6) {
                    0 | 1 => vec![StagedChange::Join { node: new }],
                    2 => vec![StagedChange::Leave { node: old }],
                    3 => vec![StagedChange::Leave { node: old }, StagedChange::Leave { node: other }],
                    4 => vec![StagedChange::Replace { old, new }],
                    _ => {
                        let replication = Replication::parse(["1", "3", "5"][self.random.below(3)]).unwrap();
                        vec![StagedChange::Replicate { keyspace: keyspace(), replication }]
                    }
                };
                let staged = changes.into_iter().try_fold(ring.clone(), |ring, change| ring.with_staged(change));
                staged.and_then(|staged| staged.begin_transfer(true)).ok()
            }
        };
        self.rings.extend(next.map(|next| next.succeeding(&ring)));
    }

    fn fetch_pages(&mut self) {
        let ring = self.rings.last().unwrap();
        for (node, from) in Vec::from_iter(self.progress.logs()) {
            let log = &self.logs[&node];
            if log.is_away || ring.node(node).is_none() || ring.is_lost(node) || self.pages.contains_key(&node) {
                continue;
            }
            let start = (0..=log.writes.len()).find(|index| from == ChangesFrom::After(place(*index))).unwrap_or(0);
            let first = start.max(log.lost);
            let end = log.writes.len().min(first + 1 + self.random.below(20));
            let handed_over =
                ring.transfer.as_ref().filter(|_| ring.has_handed_over(node)).map(|transfer| transfer.begun);
            let (last, head, has_hole) = (place(end), place(log.writes.len()), start < first);
            let page = PageFacts {
                last,
                head,
                time: None,
                has_hole,
                ring_version: ring.version,
                has_guests: false,
                handed_over,
            };
            self.progress.received(node, &page, at(self.now));
            self.pages.insert(node, (page, self.now, log.writes[first..end].to_vec()));
        }
    }

    /// One second of the consumer. Returns false at a gap.
    fn consume(&mut self, counts: &mut Counts) -> bool {
        if self.random.percent(60) {
            self.known = self.rings.len() - 1;
        }
        let is_known = self.progress.follow(members(&self.rings[self.known], &keyspace()), at(self.now));
        self.fetch_pages();
        self.has_lost_log |= self.progress.holes().count() > 0;
        if !is_known || self.progress.has_gap() {
            return false;
        }
        for (node, (page, asked, writes)) in self.pages.extract_if(.., |_, _| self.random.percent(80)) {
            self.sent.extend(writes);
            self.progress.sent(node, &page, at(asked));
        }
        let holes = self.progress.holes().count();
        if let Some(proven) = self.progress.prove(at(self.now)) {
            *if proven.is_of_all { &mut counts.marks_of_all } else { &mut counts.marks_of_quorum } += 1;
            for (number, write) in self.writes.iter().enumerate().filter(|(number, _)| !self.sent.contains(number)) {
                let is_covered = write.is_quorum || (proven.is_of_all && !self.has_lost_log);
                let is_due = write.acknowledged.is_some_and(|acknowledged| at(acknowledged) < proven.until);
                assert!(!(is_covered && is_due), "write {number} of {:?} is missing at {proven:?}", write.acknowledged);
            }
        }
        counts.forgiven += u32::from(self.progress.holes().count() < holes);
        self.saved = (self.progress.places().clone(), self.sent.clone());
        true
    }

    fn run(&mut self, counts: &mut Counts) {
        while self.now < 400 {
            self.now += 1;
            self.begin_write();
            self.deliver_writes();
            let node = self.any_member();
            let log = self.logs.get_mut(&node).unwrap();
            match self.random.below(200) {
                0 | 1 => log.lost = log.writes.len(),
                2..=4 => log.is_away = true,
                5..=34 => log.is_away = false,
                35..=64 => self.change_ring(),
                65..=67 => {
                    self.away_until = self.now + i64::try_from(self.random.below(60)).unwrap();
                    (self.progress, self.sent) = (Progress::resume(self.saved.0.clone()), self.saved.1.clone());
                    self.pages.clear();
                }
                _ => {}
            }
            if self.now >= self.away_until && !self.consume(counts) {
                counts.gaps += 1;
                return;
            }
        }
        counts.departures += u32::from(!self.ring().history().is_empty());
    }
}

#[test]
fn no_mark_promises_a_write_that_was_not_sent() {
    let seeds = std::env::var("KULA_FEED_SEEDS").map_or(300, |seeds| seeds.parse().unwrap());
    let mut counts = Counts::default();
    for seed in 0..seeds {
        println!("seed {seed}");
        World::new(seed).run(&mut counts);
    }
    // A feed that always stood still or gave up would pass too.
    let Counts { marks_of_all, marks_of_quorum, gaps, departures, forgiven } = counts;
    println!("{counts:?}");
    assert!(
        marks_of_all > 5_000 && marks_of_quorum > 5_000 && gaps > 20 && departures > 10 && forgiven > 20,
        "{counts:?}"
    );
}

#[test]
fn two_nodes_leave_at_once_without_a_gap_only_if_their_logs_were_finished() {
    for is_reading in [true, false] {
        let mut world = (0..)
            .map(World::new)
            .find(|world| world.logs.len() == 5 && world.ring().keyspaces[&keyspace()].rf == 3)
            .unwrap();
        let leaving = [4, 5].map(|number| StagedChange::Leave { node: id(number) });
        let staged = leaving.into_iter().fold(world.ring().clone(), |ring, change| ring.with_staged(change).unwrap());
        world.rings.push(staged.begin_transfer(false).unwrap());
        while world.ring().transfer.is_some() {
            for _ in 0..if is_reading { 10 } else { 0 } {
                assert!(world.consume(&mut Counts::default()));
            }
            world.change_ring();
            world.rings.pop_if(|ring| ring.transfer.as_ref().is_some_and(|transfer| transfer.is_abort));
        }
        world.known = world.rings.len() - 1;
        assert_eq!(world.consume(&mut Counts::default()), is_reading);
    }
}

#[test]
fn a_time_counts_only_after_the_fallbacks_have_delivered_and_the_logs_were_read_again() {
    let strict =
        (0..).map(World::new).find(|world| world.ring().keyspaces[&keyspace()].rf == 3).unwrap().ring().clone();
    let mut facts = strict.facts().clone();
    facts.keyspaces.get_mut(&keyspace()).unwrap().mode = kula_placement::Mode::Sloppy;
    let sloppy = Ring::new(facts).unwrap();
    let mut progress = Progress::new(members(&sloppy, &keyspace()));
    sloppy.nodes.iter().for_each(|node| progress.begin_at(node.id, place(0)));
    let mut second = |ring: &Ring, now: i64, has_guests: bool| {
        progress.follow(members(ring, &keyspace()), at(now));
        for node in &ring.nodes {
            let (last, head, has_guests) = (place(0), place(0), has_guests && node.id == id(1));
            let page =
                PageFacts { last, head, time: None, has_hole: false, ring_version: 1, has_guests, handed_over: None };
            progress.sent(node.id, &page, at(now));
        }
        progress.prove(at(now)).map(|proven| proven.until.micros() / 1_000_000)
    };
    assert_eq!(
        [second(&sloppy, 1, false), second(&sloppy, 2, false), second(&sloppy, 3, true)],
        [None, Some(1), Some(1)]
    );
    // The fallbacks still keep writes when the keyspace becomes strict.
    assert_eq!(
        [second(&strict, 4, true), second(&strict, 5, false), second(&strict, 6, false)],
        [Some(1), Some(2), Some(5)]
    );
    // Once all sloppy writes are read, the fallbacks of other keyspaces hold nothing up.
    assert_eq!([100, 101, 102].map(|now| second(&strict, now, now == 102)), [Some(6), Some(100), Some(102)]);
}
