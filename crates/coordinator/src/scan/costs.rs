//! Counts the requests and rows that scans and searches cost in clusters of up to 256 nodes, and checks their results.

use crate::{
    fixture::{Coordinator, DEADLINE, key, list, name, node, put, refusal, replied, ring, table},
    limits::SCAN_HEDGE_AFTER,
    machine::{Effect, Event, ReplicaAnswer},
    messages::{IndexSearch, KeysScan, RowsScan, ScanPosition},
};
use kula_actor::Reply;
use kula_clock::Random;
use kula_index::{CandidatePage, IndexId, IndexQuery, Order, Sought};
use kula_lattice::{Mutation, Partition};
use kula_placement::{Datacentre, Phase, ReadRepair, Ring, RingNode, Transfer};
use kula_replica::{RangePage, ReplicaOp, Response};
use kula_types::{Consistency, DecoratedKey, Map, NodeId, PartitionKey, Token};
use std::collections::{BTreeSet, VecDeque};

#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub nodes: usize,
    pub racks: usize,
    pub datacentres: usize,
    pub partitions: u32,
    pub rf: u32,
    /// Whether a transfer is under way, with partitions in every phase.
    pub moves: bool,
}

const TWELVE: Shape = Shape { nodes: 12, racks: 3, datacentres: 1, partitions: 256, rf: 3, moves: false };

impl Shape {
    /// Owners are drawn, because a placement for hundreds of nodes takes seconds.
    pub fn ring(self, version: u64) -> Ring {
        let mut facts = ring(version, 1, self.rf, ReadRepair::Blocking).facts().clone();
        let member = |index: usize| RingNode {
            id: node(index + 1),
            name: format!("n{}", index + 1),
            dc: format!("dc{}", index % self.datacentres),
            rack: format!("r{}", index / self.datacentres % self.racks),
            ..facts.nodes[0].clone()
        };
        facts.nodes = (0..self.nodes).map(member).collect();
        let mut random = Random::new(1);
        let mut owners = |dc: usize| -> Vec<u16> {
            let here = Vec::from_iter((0..u16::try_from(self.nodes).unwrap()).skip(dc).step_by(self.datacentres));
            let drawn = std::iter::repeat_with(|| here[random.below(here.len())]);
            here.iter().copied().chain(drawn).take(self.partitions as usize).collect()
        };
        facts.partitions = self.partitions;
        facts.datacentres =
            (0..self.datacentres).map(|dc| Datacentre { name: format!("dc{dc}"), owners: owners(dc) }).collect();
        let phases = [Phase::Old, Phase::Both { since: 1 }, Phase::New].into_iter().cycle();
        facts.transfer = self.moves.then(|| Transfer {
            replacements: Default::default(),
            begun: 1,
            is_abort: false,
            is_paused: false,
            owners: (0..self.datacentres).map(owners).collect(),
            phases: phases.take(self.partitions as usize).collect(),
            voters: (1..=self.nodes).map(node).collect(),
            joining: Vec::new(),
            leaving: Vec::new(),
            lost: Vec::new(),
            is_loss_final: false,
            before: Vec::new(),
        });
        Ring::new(facts).unwrap()
    }
}

#[derive(Default, Debug)]
struct Cost {
    requests: usize,
    asked: BTreeSet<NodeId>,
    /// Rows or candidates that replicas have sent.
    rows: usize,
    /// The number of sequential round trips.
    trips: usize,
}

/// A coordinator on n1, and replicas whose rows are all alike and match every search.
struct Fleet {
    coordinator: Coordinator,
    level: Consistency,
    keys: Vec<DecoratedKey>,
    held: Map<NodeId, Vec<DecoratedKey>>,
    row: Partition,
    silent: Option<NodeId>,
    /// A node that refuses each request which includes the token.
    damaged: Option<(NodeId, Token)>,
    cost: Cost,
}

impl Fleet {
    fn new(shape: Shape, rows: usize) -> Fleet {
        let mut writer = Coordinator::new(1, 1, 0, ring(1, 3, 3, ReadRepair::Blocking));
        let sent = writer.write(put("lww", "k", &"v".repeat(200))).1.remove(0);
        let Effect::Send { op: ReplicaOp::Apply { mutation, .. }, .. } = sent else { panic!("{sent:?}") };
        let ring = shape.ring(1);
        let keys = (0..rows).map(|number| key(&format!("key number {number}")));
        let mut keys = Vec::from_iter(keys.map(|key| DecoratedKey::new(ring.token(&key), key)));
        keys.sort_unstable_by_key(|key| key.token);
        let mut held = Map::from_iter(ring.nodes.iter().map(|node| (node.id, Vec::new())));
        let settings = ring.settings(&name("kv")).unwrap();
        for keys in keys.chunk_by(|one, other| ring.partition(one.token) == ring.partition(other.token)) {
            for owner in ring.owners(settings, keys[0].token).owners {
                held.get_mut(&owner).unwrap().extend_from_slice(keys);
            }
        }
        let (coordinator, row) = (Coordinator::new(1, 2, 0, ring), Mutation::decode(&mutation).unwrap().delta);
        let (level, cost) = (Consistency::Quorum, Cost::default());
        Fleet { coordinator, level, keys, held, row, silent: None, damaged: None, cost }
    }

    fn lose_a_rack(&mut self) {
        let rack = self.coordinator.ring.nodes.iter().filter(|node| node.rack == "r1");
        self.coordinator.unreachable = rack.map(|node| node.id).collect();
    }

    fn serve(&mut self, node: NodeId, op: &ReplicaOp) -> ReplicaAnswer {
        let (after, through, count) = match op {
            ReplicaOp::ReadRange { after, through, partitions_max, bytes_max, .. } => {
                (after, *through, (bytes_max / self.row.heap_bytes()).clamp(1, *partitions_max))
            }
            ReplicaOp::Search(search) => (&search.1.after, search.1.through, search.1.count_max),
            op => panic!("{op:?}"),
        };
        if self.damaged.is_some_and(|(of, token)| of == node && (after.token..=through).contains(&token)) {
            return ReplicaAnswer::Refused(refusal("damaged"));
        }
        let held = &self.held[&node];
        let keys = held[held.partition_point(|key| key <= after)..].iter().take_while(|key| key.token <= through);
        let keys = Vec::from_iter(keys.take(count).cloned());
        let resume = keys.get(count - 1).cloned();
        self.cost.rows += keys.len();
        ReplicaAnswer::Served(if let ReplicaOp::Search(_) = op {
            Response::Candidates(CandidatePage::new(keys, resume))
        } else {
            let rows = keys.into_iter().map(|key| (key, self.row.clone())).collect();
            Response::Range(RangePage { rows, resume, rest: None })
        })
    }

    /// Serves all requests in the order in which they were sent, and returns the client's answer.
    fn answer(&mut self, effects: Vec<Effect>) -> Effect {
        let (mut effects, mut last) = (VecDeque::from_iter(effects.into_iter().map(|effect| (0, effect))), 0);
        loop {
            let next = match effects.pop_front() {
                Some((trips, Effect::Send { to, tag, op, .. })) => {
                    assert!(!self.coordinator.unreachable.contains(&to));
                    self.cost.requests += 1;
                    self.cost.asked.insert(to);
                    last = trips + 1;
                    let answer = self.serve(to, &op);
                    if self.silent == Some(to) { Vec::new() } else { self.coordinator.step(replied(tag, answer)) }
                }
                Some((
                    trips,
                    answer @ (Effect::AnswerScan { .. } | Effect::AnswerScanRows { .. } | Effect::AnswerSearch { .. }),
                )) => {
                    self.cost.trips += trips;
                    return answer;
                }
                Some(_) => Vec::new(),
                None => {
                    self.coordinator.advance(SCAN_HEDGE_AFTER);
                    self.coordinator.wake()
                }
            };
            effects.extend(next.into_iter().map(|effect| (last, effect)));
        }
    }

    /// The cost of a listing's first pages.
    fn list(&mut self, limit: u32, pages: usize) -> Cost {
        let (mut after, mut found): (_, Vec<PartitionKey>) = (None, Vec::new());
        for _ in 0..pages {
            let (_, effects) = self.coordinator.scan(KeysScan { after, consistency: self.level, ..list("lww", limit) });
            let Effect::AnswerScan { answer, .. } = self.answer(effects) else { panic!() };
            let page = answer.unwrap();
            found.extend(page.entries.into_iter().map(|entry| entry.key));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        assert!(found.iter().eq(self.keys.iter().take(limit as usize * pages).map(|key| &key.key)));
        std::mem::take(&mut self.cost)
    }

    fn begin_search(&mut self, sought: Sought, count: usize) -> Vec<Effect> {
        let (query, submitted) = (IndexQuery::new(IndexId(1), sought), self.coordinator.now);
        let deadline = submitted.after(DEADLINE);
        let search = IndexSearch::new(table("lww"), query, count, self.level, deadline, Reply::ignored());
        self.coordinator.step(Event::SearchRows { search, submitted })
    }

    fn end_search(&mut self, effects: Vec<Effect>, count: usize) -> Cost {
        let Effect::AnswerSearch { answer, .. } = self.answer(effects) else { panic!() };
        let found = BTreeSet::from_iter(answer.unwrap().candidates.into_iter().map(|key| key.key));
        assert_eq!(found, self.keys.iter().take(count).map(|key| key.key.clone()).collect());
        std::mem::take(&mut self.cost)
    }

    fn search(&mut self, sought: Sought, count: usize) -> Cost {
        let effects = self.begin_search(sought, count);
        self.end_search(effects, count)
    }

    /// Runs a query of each kind.
    #[track_caller]
    fn asks_once(&mut self, nodes_max: usize) {
        let view = Sought::View { ranges: Vec::new(), order: Order::Ascending };
        let searches = [terms(), view, Sought::Nearest(Vec::new())].map(|sought| self.search(sought, 1_000));
        for Cost { requests, asked, trips, .. } in searches.into_iter().chain([self.list(1_000, 1)]) {
            assert!(requests == asked.len() && requests <= nodes_max, "{requests} requests to {} nodes", asked.len());
            assert!(trips <= 2 + usize::from(self.silent.is_some()), "{trips} round trips");
        }
    }
}

fn terms() -> Sought {
    Sought::Terms(Vec::new())
}

#[test]
fn a_query_that_finds_little_asks_no_node_twice() {
    for (nodes, partitions) in [(3, 256), (12, 256), (12, 65_536), (100, 8_192), (256, 16_384)] {
        let (mut fleet, rack) = (Fleet::new(Shape { nodes, partitions, ..TWELVE }, 50), nodes.div_ceil(3));
        fleet.asks_once(2 * rack);
        fleet.silent = Some(node(2));
        fleet.asks_once(nodes);
        fleet.silent = None;
        fleet.lose_a_rack();
        fleet.asks_once(2 * rack);
    }
}

#[test]
fn no_node_is_asked_twice_in_two_data_centres_or_during_a_transfer_with_a_rack_down() {
    for nodes in [6, 12, 100, 256] {
        for (datacentres, moves) in [(2, false), (1, true), (2, true)] {
            let mut fleet = Fleet::new(Shape { nodes, datacentres, moves, partitions: 512, ..TWELVE }, 20);
            fleet.asks_once(nodes);
            fleet.lose_a_rack();
            let rack = (nodes / datacentres).div_ceil(3);
            for (level, racks) in
                [(Consistency::LocalOne, 1), (Consistency::LocalQuorum, 2), (Consistency::EachQuorum, 2 * datacentres)]
            {
                fleet.level = level;
                fleet.asks_once(racks * rack);
            }
        }
    }
}

#[test]
fn no_node_is_asked_twice_with_any_racks_and_copies() {
    for (racks, rf) in [1, 2, 5].into_iter().flat_map(|racks| [1, 2, 3, 5].map(|rf| (racks, rf))) {
        let mut fleet = Fleet::new(Shape { racks, rf, ..TWELVE }, 1);
        // The coordinator is one of the eleven, which leaves two of twelve requests for the row.
        fleet.asks_once(if rf < 3 { 12 } else { 11 });
        for level in [Consistency::One, Consistency::All] {
            fleet.level = level;
            fleet.asks_once(12);
        }
    }
}

#[test]
fn each_page_of_a_small_table_asks_each_node_about_once() {
    let cost = Fleet::new(Shape { partitions: 16_384, ..TWELVE }, 100).list(10, 10);
    assert!(cost.requests <= 10 * 12, "{cost:?}");
}

#[test]
fn a_damaged_node_is_asked_around_its_damage_in_few_requests() {
    let mut fleet = Fleet::new(Shape { partitions: 16_384, ..TWELVE }, 50);
    let foreign = fleet.keys[25..].iter().find(|key| !fleet.held[&node(4)].contains(key)).unwrap();
    fleet.damaged = Some((node(4), foreign.token));
    assert!(fleet.search(terms(), 100).requests <= 12);
    fleet.lose_a_rack();
    let cost = fleet.search(terms(), 100);
    assert!(cost.requests <= 100, "{cost:?}");
}

#[test]
fn a_search_for_vectors_keeps_its_requests_when_the_ring_changes() {
    let mut fleet = Fleet::new(TWELVE, 20);
    let effects = fleet.begin_search(Sought::Nearest(Vec::new()), 100);
    fleet.coordinator.ring = TWELVE.ring(2);
    assert_eq!(fleet.end_search(effects, 100).requests, 8);
}

#[test]
fn a_large_table_is_read_from_no_more_replicas_than_the_level_needs() {
    for racks in [1, 3] {
        let mut fleet = Fleet::new(Shape { racks, partitions: 64, ..TWELVE }, 30_000);
        for (level, need) in [(Consistency::One, 1), (Consistency::Quorum, 2)] {
            fleet.level = level;
            for cost in [fleet.list(10, 1), fleet.search(terms(), 11)] {
                assert_eq!((cost.requests, cost.rows, cost.trips), (need, 11 * need, 1));
            }
            for (limit, pages) in [(10, 60), (100, 20), (1_000, 6)] {
                let (cost, rows) = (fleet.list(limit, pages), limit as usize * pages);
                // A page asks for each ring partition that it touches, and one of these has about 470 rows.
                assert!(cost.requests <= need * (pages + 2 + rows / 400), "{limit}: {cost:?}");
                assert!(cost.rows <= need * rows * 5 / 4, "{limit}: {cost:?}");
            }
        }
    }
}

#[test]
fn a_scan_of_the_own_copy_asks_no_other_node() {
    let mut fleet = Fleet::new(TWELVE, 50);
    let (from, submitted) = (ScanPosition::From(Token::MIN), fleet.coordinator.now);
    let scan = RowsScan::new(table("lww"), from, Token::MAX, fleet.level, submitted.after(DEADLINE), Reply::ignored());
    let effects =
        fleet.coordinator.step(Event::ScanRows { scan: RowsScan { is_of_own_copy: true, ..scan }, submitted });
    let Effect::AnswerScanRows { answer, .. } = fleet.answer(effects) else { panic!() };
    assert_eq!(answer.unwrap().page.entries.len(), fleet.held[&node(1)].len());
    assert_eq!((fleet.cost.requests, fleet.cost.asked), (1, [node(1)].into()));
}

#[test]
fn each_of_many_nodes_gets_the_fingerprints_of_its_own_rows_and_few_others() {
    let mut fleet = Fleet::new(Shape { nodes: 30, ..TWELVE }, 6_000);
    fleet.lose_a_rack();
    let print = |key: &DecoratedKey| kula_index::fingerprint(key.token, Some(&[]));
    let query =
        IndexQuery::new(IndexId(1), Sought::Nearest(Vec::new())).among(Some(fleet.keys.iter().map(print).collect()));
    let (submitted, mut bytes) = (fleet.coordinator.now, 0);
    let search = IndexSearch::new(table("lww"), query, 10, fleet.level, submitted.after(DEADLINE), Reply::ignored());
    for effect in fleet.coordinator.step(Event::SearchRows { search, submitted }) {
        let Effect::Send { to, op: ReplicaOp::Search(search), .. } = effect else { continue };
        let among = search.0.among.unwrap();
        assert!(fleet.held[&to].iter().all(|key| among.contains(print(key))));
        bytes += among.heap_bytes();
    }
    assert_eq!(bytes, 2 * 8 * 6_000);
}
