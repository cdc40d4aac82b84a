//! The model's cluster: its rings, writes, logs and faults.

use crate::{
    machine::Ask,
    verbs::{LogPage, PageFacts, TimedPage},
};
use kula_clock::Random;
use kula_disk::log::Position;
use kula_placement::{
    KeyspaceSettings, Mode, Partitioner, Phase, PhaseStep, Replication, Ring, RingContextKey, RingFacts, RingNode,
    Secret, StagedChange,
};
use kula_storage::engine::{ChangesFrom, LogPlace};
use kula_types::{ClusterId, Name, NodeId, Timestamp, Token};
use kula_wire::Blob;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

pub fn id(number: usize) -> NodeId {
    NodeId(format!("00000000-0000-0000-0000-{number:012}").parse().unwrap())
}

pub fn member(number: usize, dc: usize, rack: usize) -> RingNode {
    let (name, address) = (format!("n{number}"), format!("n{number}:7000"));
    RingNode { id: id(number), name, address, dc: format!("dc{dc}"), rack: format!("r{rack}"), weight: 1 }
}

pub fn place(index: usize) -> LogPlace {
    LogPlace::new(Position { segment: index as u64, offset: 0 }, 0)
}

pub fn keyspace() -> Name {
    "shop".parse().unwrap()
}

pub fn at(seconds: i64) -> Timestamp {
    Timestamp::from_micros(seconds * 1_000_000).unwrap()
}

#[derive(Default)]
pub struct Log {
    /// The numbers of the writes, each with its second.
    writes: Vec<(usize, i64)>,
    /// Number of the first writes that are trimmed or lost.
    lost: usize,
    /// The writes that the node keeps as a fallback, each with its replica.
    pub guests: Vec<(usize, NodeId)>,
    pub is_away: bool,
    /// The last seconds in which the node did not answer, and in which it told of a hole.
    pub silent: Option<i64>,
    pub hole_found: Option<i64>,
}

#[derive(Debug)]
pub struct Write {
    pub number: usize,
    pub is_quorum: bool,
    /// Replicas that have yet to take it, each with the node that does so.
    waits_for: Vec<(NodeId, NodeId)>,
    token: Token,
    ring_version: u64,
    began: i64,
}

pub struct Cluster {
    pub random: Random,
    pub now: i64,
    /// All rings so far, each with its second.
    pub rings: Vec<(i64, Ring)>,
    pub logs: BTreeMap<NodeId, Log>,
    under_way: Vec<Write>,
    pub acknowledged: Vec<(Write, i64)>,
}

impl Cluster {
    pub fn new(random: Random, nodes: Vec<RingNode>, keyspaces: BTreeMap<Name, KeyspaceSettings>) -> Cluster {
        let key = RingContextKey { id: 1, secret: Secret::new([1; 32]), retired: None };
        let logs = nodes.iter().map(|node| (node.id, Log::default())).collect();
        let first = Ring::first(ClusterId(id(0).0), "test".into(), Partitioner::Murmur3, 16, nodes, key).unwrap();
        let rings = vec![(0, Ring::new(RingFacts { keyspaces, ..first.facts().clone() }).unwrap())];
        Cluster { random, now: 0, rings, logs, under_way: Vec::new(), acknowledged: Vec::new() }
    }

    pub fn ring(&self) -> &Ring {
        &self.rings.last().unwrap().1
    }

    pub fn is_sloppy(&self) -> bool {
        self.ring().keyspaces[&keyspace()].mode == Mode::Sloppy
    }

    pub fn answers(&self, node: NodeId) -> bool {
        !self.logs[&node].is_away && self.ring().node(node).is_some() && !self.ring().is_lost(node)
    }

    pub fn log(&mut self, node: NodeId) -> &mut Log {
        self.logs.entry(node).or_default()
    }

    pub fn set_away(&mut self, node: NodeId, is_away: bool) {
        self.log(node).is_away = is_away;
    }

    pub fn lose_log(&mut self, node: NodeId) {
        self.log(node).lost = self.log(node).writes.len();
    }

    fn any_member(&mut self) -> RingNode {
        self.random.pick(&self.rings.last().unwrap().1.nodes).clone()
    }

    pub fn tick(&mut self) {
        self.now += 1;
        for node in Vec::from_iter(self.logs.keys().copied().filter(|node| !self.answers(*node))) {
            self.log(node).silent = Some(self.now);
        }
    }

    /// Begins a write to these tokens at `ONE`, `QUORUM` or their local forms. With `dc` it is local to that data centre.
    pub fn begin_write(&mut self, dc: Option<&str>, tokens: &RangeInclusive<Token>) {
        let dc = dc.map(str::to_owned).or(Some(self.any_member().dc).filter(|_| self.random.percent(50)));
        let (ring, is_sloppy) = (&self.rings.last().unwrap().1, self.is_sloppy());
        let (token, is_quorum) =
            (Token::from_unsigned(self.random.next() % tokens.end().to_unsigned()), self.random.percent(80));
        let is_local = |node: &NodeId| dc.as_ref().is_none_or(|dc| ring.node(*node).unwrap().dc == *dc);
        let (list, mut replicas) = (ring.preference_list(&ring.keyspaces[&keyspace()], token), BTreeSet::new());
        for mut set in list.sets.map_or(vec![list.owners], |sets| vec![sets.before, sets.after]) {
            set.retain(is_local);
            if set.is_empty() {
                return;
            }
            for _ in 0..if is_quorum { set.len() / 2 + 1 } else { 1 } {
                replicas.insert(set.swap_remove(self.random.below(set.len())));
            }
        }
        let uses_fallbacks = is_sloppy && self.random.percent(20);
        let mut fallbacks = list.fallbacks.into_iter().filter(|node| uses_fallbacks && is_local(node));
        let waits_for = replicas.into_iter().map(|replica| (replica, fallbacks.next().unwrap_or(replica))).collect();
        let (number, ring_version, began) = (self.now.try_into().unwrap(), ring.version, self.now);
        self.under_way.push(Write { number, is_quorum, waits_for, token, ring_version, began });
    }

    /// Lets nodes take writes, unless their deadline has passed or their key has other owners now.
    pub fn deliver_writes(&mut self) {
        let (ring, now) = (&self.rings.last().unwrap().1, self.now);
        self.under_way.retain(|write| now - write.began < 60 && ring.owned_since(write.token) <= write.ring_version);
        for write in &mut self.under_way {
            let chance = if write.number.is_multiple_of(4) { 5 } else { 70 };
            while let Some((replica, node)) =
                write.waits_for.pop_if(|it| !ring.is_lost(it.1) && self.random.percent(chance))
            {
                let log = self.logs.get_mut(&node).unwrap();
                if node == replica {
                    log.writes.push((write.number, now))
                } else {
                    log.guests.push((write.number, replica))
                }
            }
        }
        self.acknowledged.extend(self.under_way.extract_if(.., |it| it.waits_for.is_empty()).map(|it| (it, now)));
    }

    /// The answer of a node that has held the request for some seconds; None if it is away.
    pub fn page(&mut self, Ask { node, from, .. }: Ask, waited: i64) -> Option<TimedPage> {
        let now = self.now;
        // A fallback may deliver just after its replica has answered, and just before it does so itself.
        if !self.logs[&node].guests.is_empty() && self.random.percent(40) {
            for (number, replica) in std::mem::take(&mut self.log(node).guests) {
                self.log(replica).writes.push((number, now));
            }
        }
        self.answers(node).then_some(())?;
        let (ring, log) = (&self.rings.last().unwrap().1, self.logs.get_mut(&node).unwrap());
        let start = match from {
            ChangesFrom::After(after) => (0..=log.writes.len()).rfind(|index| after == place(*index)).unwrap(),
            ChangesFrom::Since { time, .. } => log.writes.partition_point(|(_, logged)| at(logged + 65) < time),
            ChangesFrom::End => log.writes.len(),
            _ => 0,
        };
        let first = start.max(log.lost);
        let end = log.writes.len().min(first + if now % 2 == 0 { 1_000 } else { 1 + self.random.below(5) });
        log.hole_found = Some(now).filter(|_| start < first).or(log.hole_found);
        let about = PageFacts {
            last: place(end),
            head: place(log.writes.len()),
            time: None,
            has_hole: start < first,
            ring_version: ring.version,
            has_guests: !log.guests.is_empty(),
            handed_over: ring.transfer.as_ref().filter(|_| ring.has_handed_over(node)).map(|transfer| transfer.begun),
        };
        let changes =
            log.writes[first..end].iter().map(|(number, _)| Blob(number.to_le_bytes().to_vec().into())).collect();
        Some(TimedPage {
            page: LogPage { about, changes },
            settled: ring.version,
            waited_ms: (waited * 1_000).try_into().unwrap(),
            past: None,
        })
    }

    pub fn push(&mut self, next: Option<Ring>) {
        let Some(next) = next.map(|next| next.succeeding(self.ring())) else { return };
        next.nodes.iter().for_each(|node| _ = self.log(node.id));
        self.rings.push((self.now, next));
    }

    /// Commits a plan, unless it is refused.
    pub fn commit(&mut self, staged: Vec<StagedChange>) {
        let staged = staged.into_iter().try_fold(self.ring().clone(), |ring, change| ring.with_staged(change));
        let next = staged.and_then(|staged| staged.begin_transfer(true)).ok();
        self.push(next.filter(|next| {
            next.nodes.iter().any(|node| node.dc == "dc1" && !next.is_leaving(node.id) && !next.is_lost(node.id))
        }));
    }

    /// Moves most partitions a phase on, or ends the transfer.
    pub fn step_transfer(&mut self) {
        let ring = &self.rings.last().unwrap().1;
        let Some(transfer) = &ring.transfer else { return };
        let step = |(partition, from): (u32, &Phase)| PhaseStep { partition, from: *from, is_back: false };
        let steps = Vec::from_iter((0..).zip(&transfer.phases).filter(|_| self.random.percent(90)).map(step));
        self.push(ring.with_end_of(transfer.begun).unwrap().or(ring.with_steps(&steps).unwrap()));
    }

    fn change_ring(&mut self) {
        let (old, other, choice) = (self.any_member(), self.any_member(), self.random.below(28));
        let new = RingNode { dc: old.dc, rack: old.rack, ..member(self.logs.len() + 1, 1, 1) };
        let replication = Replication::parse(self.random.pick::<&str>(&["1", "3", "5", "dc1=3"])).unwrap();
        let ring = self.ring();
        match (choice, &ring.transfer) {
            (0 | 1, _) => self.commit(vec![StagedChange::Replace { old: old.id, new }]),
            (2, Some(_)) => self.push(ring.with_abort().ok()),
            (_, Some(_)) => (0..=choice % 3).for_each(|_| self.step_transfer()),
            (2, None) => self.commit(vec![StagedChange::Join { node: new }]),
            (3, None) => self.commit(vec![StagedChange::Leave { node: old.id }]),
            (4, None) => self.commit([old.id, other.id].map(|node| StagedChange::Leave { node }).into()),
            (5, None) => self.commit(vec![StagedChange::Replicate { keyspace: keyspace(), replication }]),
            (_, None) => {}
        }
    }

    pub fn draw_fault(&mut self) {
        let node = self.any_member();
        match self.random.below(200) {
            0 | 1 => self.lose_log(node.id),
            2..=4 => self.set_away(node.id, true),
            5 => {
                let rack = self.ring().nodes.iter().filter(|other| (&other.dc, &other.rack) == (&node.dc, &node.rack));
                Vec::from_iter(rack.map(|other| other.id)).into_iter().for_each(|other| self.set_away(other, true));
            }
            6..=40 => self.set_away(node.id, false),
            // The model's fallbacks cannot follow a key to other replicas.
            41..=70 if !self.is_sloppy() => self.change_ring(),
            _ => {}
        }
    }
}
