//! Seeded stories of members that die during transfers. Each partition has a write for every majority of its owners, and
//! data moves only as the ring's arrivals say.

use crate::{
    KeyspaceSettings, Partitioner, Phase, PhaseStep, Replication, Ring, RingContextKey, RingFacts, RingNode, Secret,
    StagedChange, TransferError, form::RingForm,
};
use kula_clock::Random;
use kula_types::{ClusterId, NodeId};
use std::collections::BTreeSet;

type Nodes = BTreeSet<NodeId>;

fn id(number: usize) -> NodeId {
    // Successors sort between the members, as random ids do.
    NodeId(uuid::Uuid::from_u128(number as u128 * 37 % 1_009))
}

fn node(number: usize, dc: usize, rack: usize) -> RingNode {
    let (name, address) = (format!("n{number}"), format!("n{number}:7000"));
    RingNode { id: id(number), name, address, dc: format!("dc{dc}"), rack: format!("r{rack}"), weight: 1 }
}

fn ring_of(nodes: Vec<RingNode>, partitions: u32, rf: u32) -> Ring {
    let key = RingContextKey { id: 1, secret: Secret::new([0xab; 32]), retired: None };
    let ring = Ring::first(ClusterId(id(1).0), "test".into(), Partitioner::Murmur3, partitions, nodes, key).unwrap();
    let keyspaces = [("kv".parse().unwrap(), KeyspaceSettings { rf, ..KeyspaceSettings::default() })].into();
    Ring::new(RingFacts { keyspaces, ..ring.facts().clone() }).unwrap()
}

fn commit(ring: &Ring, change: StagedChange) -> Result<Ring, TransferError> {
    ring.with_staged(change)?.begin_transfer(false)
}

fn replace(old: &RingNode, number: usize) -> StagedChange {
    StagedChange::Replace { old: old.id, new: RingNode { id: id(number), ..old.clone() } }
}

fn holders(ring: &Ring, partition: u32) -> Nodes {
    let token = ring.range_in(0, partition).through;
    ring.replicas_with_data(ring.keyspaces.values().next().unwrap(), token).into_iter().collect()
}

fn stepped(ring: &Ring, mut is_chosen: impl FnMut() -> bool) -> Ring {
    let phases = (0u32..).zip(&ring.transfer.as_ref().unwrap().phases).filter(|_| is_chosen());
    let steps = Vec::from_iter(phases.map(|(partition, from)| PhaseStep { partition, from: *from, is_back: false }));
    ring.with_steps(&steps).unwrap().unwrap_or_else(|| ring.clone())
}

/// The names of each partition's owners at the end of the transfer.
fn final_owners(ring: &Ring) -> Vec<BTreeSet<String>> {
    let end = ring.with_transfer_ended(ring.version).unwrap();
    (0..end.partitions).map(|at| holders(&end, at).into_iter().map(|node| end.name_of(node)).collect()).collect()
}

struct Story {
    ring: Ring,
    random: Random,
    /// The partition of each write, and the nodes that have it.
    writes: BTreeSet<(u32, Nodes)>,
    dead: Nodes,
    replaced: u64,
}

impl Story {
    fn new(seed: u64) -> Story {
        let mut random = Random::new(seed);
        let (dcs, racks) = (1 + usize::from(random.percent(30)), 1 + random.below(4));
        let nodes = (1..=4 + random.below(5)).map(|number| node(number, number % dcs, random.below(racks))).collect();
        let ring = ring_of(nodes, 16, [1, 2, 3, 3, 3, 5][random.below(6)]);
        Story { ring, random, writes: BTreeSet::new(), dead: Nodes::new(), replaced: 0 }
    }

    fn write(&mut self) {
        for partition in 0..self.ring.partitions {
            let owners = Vec::from_iter(holders(&self.ring, partition));
            for mask in (0u32..1 << owners.len()).filter(|mask| mask.count_ones() as usize == owners.len() / 2 + 1) {
                let have: Nodes = (0..owners.len()).filter(|at| mask >> at & 1 == 1).map(|at| owners[at]).collect();
                self.writes.extend(have.is_disjoint(&self.dead).then_some((partition, have)));
            }
        }
    }

    fn step(&mut self, percent: u64) {
        let next = stepped(&self.ring, || (self.random.below(100) as u64) < percent);
        let mut arrived = self.ring.arrivals();
        arrived.retain(|it| {
            next.phase_of(it.partition) == Phase::New && it.range.contains(next.range_in(0, it.partition).through)
        });
        let moved = |(partition, had): &(u32, Nodes)| {
            let copies = arrived.iter().filter(|arrival| arrival.partition == *partition).filter(|arrival| {
                arrival.choose(|node| !self.dead.contains(&node)).unwrap().iter().any(|node| had.contains(node))
            });
            let have: Nodes = copies.map(|arrival| arrival.node).chain(had.iter().copied()).collect();
            (*partition, &have & &holders(&next, *partition))
        };
        self.writes = self.writes.iter().map(moved).collect();
        self.take(next);
    }

    /// Puts a ring into force, under which no quorum of live owners may miss a write.
    fn take(&mut self, next: Ring) {
        let owners = Vec::from_iter((0..next.partitions).map(|partition| holders(&next, partition)));
        for (partition, have) in &self.writes {
            let owners = &owners[*partition as usize];
            let lacking = owners.iter().filter(|node| !have.contains(node) && !self.dead.contains(node));
            assert!(2 * lacking.count() <= owners.len(), "a read of partition {partition} misses a write");
        }
        let stored = serde_json::to_string(&RingForm::from(&next)).unwrap();
        self.ring = Ring::try_from(serde_json::from_str::<RingForm>(&stored).unwrap()).unwrap();
        assert_eq!(self.ring, next);
    }

    /// Takes the result of an operator's command, which by itself gives no key other owners.
    fn command(&mut self, next: Result<Ring, TransferError>) {
        let Ok(next) = next else { return };
        assert!((0..next.partitions).all(|at| holders(&next, at) == holders(&self.ring, at)));
        self.dead.extend(next.transfer.iter().flat_map(|transfer| &transfer.lost));
        self.dead.retain(|node| next.is_lost(*node) || next.node(*node).is_none());
        self.take(next);
    }

    fn member(&mut self) -> RingNode {
        let live = Vec::from_iter(self.ring.nodes.iter().filter(|node| !self.dead.contains(&node.id)));
        live[self.random.below(live.len())].clone()
    }

    fn plan(&mut self) {
        let member = self.member();
        let replication = Replication::parse(&(1 + self.random.below(4)).to_string()).unwrap();
        let change = match self.random.below(7) {
            0 | 1 => StagedChange::Join { node: node(20, 0, self.random.below(3)) },
            2 => StagedChange::Leave { node: member.id },
            3 => replace(&member, 20),
            4 => StagedChange::Weight { node: member.id, weight: [0, 3][self.random.below(2)] },
            5 => StagedChange::Move { node: member.id, dc: "dc0".into(), rack: "r1".into() },
            _ => StagedChange::Replicate { keyspace: "kv".parse().unwrap(), replication },
        };
        self.command(commit(&self.ring, change));
    }

    fn replace_in_place(&mut self, number: usize) {
        let (old, ring) = (self.member(), &self.ring);
        let next = match commit(ring, replace(&old, number)) {
            Ok(next) => next,
            Err(error) => {
                let lacks_quorum = |at: u32| {
                    let owners = holders(ring, at);
                    2 * owners.iter().filter(|it| **it == old.id || self.dead.contains(it)).count() >= owners.len()
                };
                // With two data centres a partition has further keys, and a removed member is a receiver that gets nothing.
                let is_plain = ring.datacentres.len() == 1 && ring.transfer.as_ref().unwrap().lost_staying().is_empty();
                assert!(matches!(error, TransferError::TooFewSources { .. }), "{error}");
                return assert!(!is_plain || (0..ring.partitions).any(lacks_quorum), "all quorums survive");
            }
        };
        assert_eq!(final_owners(&next), final_owners(ring), "only the successor takes the member's data");
        let had_moved = next.arrivals_left().into_iter().filter(|it| ring.phase_of(it.partition) == Phase::New);
        assert!(had_moved.into_iter().all(|it| it.node == id(number)), "no other data moves a second time");
        self.replaced += 1;
        self.command(Ok(next));
    }

    fn run(&mut self) {
        self.write();
        self.plan();
        for number in 21..33 {
            if self.ring.transfer.is_none() {
                break;
            }
            let member = self.member();
            let stranger = RingNode { dc: member.dc.clone(), ..node(number, 0, self.random.below(4)) };
            match self.random.below(16) {
                0..4 => self.replace_in_place(number),
                4 => self.command(commit(&self.ring, StagedChange::Replace { old: member.id, new: stranger })),
                5 => self.command(commit(&self.ring, StagedChange::Remove { node: member.id })),
                6 | 7 => self.command(self.ring.with_abort()),
                8 => self.write(),
                _ => self.step(70),
            }
        }
        while let Some(transfer) = &self.ring.transfer {
            match self.ring.with_end_of(transfer.begun).unwrap() {
                Some(ended) => self.take(ended),
                None => self.step(100),
            }
        }
        assert!(self.dead.iter().all(|node| self.ring.node(*node).is_none()));
    }
}

#[test]
fn a_member_is_replaced_at_any_time_its_data_moves_once_and_no_quorum_write_is_lost() {
    let seeds = std::env::var("KULA_MODEL_SEEDS").map_or(100, |seeds| seeds.parse().unwrap());
    let mut replaced = 0;
    for seed in 0..seeds {
        let mut story = Story::new(seed);
        assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| story.run())).is_ok(), "seed {seed}");
        replaced += story.replaced;
    }
    assert!(replaced > seeds, "only {replaced} members were replaced");
}

/// A replacement must not rebalance the ring, because that could send data to other dead nodes of the rack.
#[test]
fn only_the_successor_gets_data() {
    for (nodes, racks, rf) in [(3, 1, 1), (7, 2, 3), (12, 3, 3), (14, 3, 2), (13, 4, 5)] {
        let ring = ring_of((1..=nodes).map(|number| node(number, 0, number % racks)).collect(), 64, rf);
        for old in &ring.nodes {
            let next = ring.with_staged(replace(old, 30)).unwrap().begin_transfer(true).unwrap();
            assert!(next.arrivals_left().iter().all(|arrival| arrival.node == id(30)), "{} of {nodes}", old.name);
        }
    }
}

fn joining() -> Ring {
    let ring = ring_of((1..=4).map(|number| node(number, 0, 0)).collect(), 16, 3);
    commit(&ring, StagedChange::Join { node: node(5, 0, 0) }).unwrap()
}

#[test]
fn an_abort_keeps_the_successor_of_a_member_and_drops_that_of_a_joiner() {
    for (old, expected) in [(2, [1, 3, 4, 7]), (5, [1, 2, 3, 4])] {
        let first = commit(&joining(), replace(&node(old, 0, 0), 6)).unwrap();
        let back = commit(&first, replace(first.node(id(6)).unwrap(), 7)).unwrap().with_abort().unwrap();
        assert_eq!(back.with_transfer_ended(back.version).unwrap().voters(), expected.map(id));
    }
}

#[test]
fn a_planned_replacement_stays_valid_while_the_transfer_steps_and_ends() {
    let planned = joining().with_staged(replace(&node(2, 0, 0), 6)).unwrap();
    let moved = stepped(&stepped(&planned, || true), || true);
    let ended = moved.with_end_of(moved.transfer.as_ref().unwrap().begun).unwrap().unwrap();
    assert!(moved.has_plan_of(planned.version, true) && ended.has_plan_of(planned.version + 1, false));
    assert!(!moved.has_plan_of(planned.version - 1, false) && !moved.has_plan_of(moved.version + 1, false));

    let more = moved.with_abort().unwrap().with_staged(StagedChange::Remove { node: id(3) }).unwrap();
    let later = stepped(&more, || true);
    assert!(!later.has_plan_of(planned.version, false));
    assert!(later.has_plan_of(more.version, false) && !later.has_plan_of(more.version, true));
}

#[test]
fn a_replacement_that_does_not_fit_the_transfer_is_refused() {
    let (ring, old) = (joining(), node(2, 0, 0));
    let refusal = |ring: &Ring, new| ring.with_staged(StagedChange::Replace { old: old.id, new }).unwrap_err();
    assert!(refusal(&ring, node(6, 1, 0)).to_string().contains("stands in the data centre"));
    assert_eq!(refusal(&ring, node(5, 0, 0)), TransferError::IsMember { name: "n5".into() });
    let replaced = commit(&ring, replace(&old, 6)).unwrap();
    assert_eq!(refusal(&replaced, node(7, 0, 0)), TransferError::NotAMember { node: old.id });

    let stored = serde_json::to_string(&RingForm::from(&replaced)).unwrap();
    let damaged = stored.replace(r#""replaced":0"#, r#""replaced":2"#);
    assert!(Ring::try_from(serde_json::from_str::<RingForm>(&damaged).unwrap()).is_err());
}

/// If votes did not pass on, two deaths in one transfer would leave three voters without a majority.
#[test]
fn the_vote_of_a_dead_member_passes_on_once_data_has_arrived() {
    let mut ring = ring_of((1..=3).map(|number| node(number, 0, 0)).collect(), 16, 3);
    for (old, new, voters) in [(3, 4, [1, 2, 4]), (2, 5, [1, 4, 5]), (4, 6, [1, 5, 6])] {
        ring = stepped(&commit(&ring, replace(ring.node(id(old)).unwrap(), new)).unwrap(), || true);
        assert_eq!(ring.voters().len(), 2);
        ring = stepped(&ring, || true);
        assert_eq!(ring.voters(), voters.map(id));
    }
}
