//! Scans against the truth: owners that each hold some of the writes, of which every key's owners together hold all at
//! level W; answers that are lost, late, refused, out of order, short; owners out of reach; rings that change; writes
//! between the pages. The pages of level R, R + W > N, laid one behind the other, show every key that stands still exactly
//! once and as it is, in the order of (token, key), and nothing that is deleted.

use super::{
    costs::Shape,
    cover::Cover,
    layout::Layout,
    page::Mark,
    window::{Density, Kind, Window},
};
use crate::{
    error::CoordinatorError,
    fixture::{Coordinator, Double, Sent, Shown, answered, delete, key, list, node, put, ring, shown, table},
    level::LevelRule,
    machine::{Effect, Event, ReplicaAnswer, Tag, View},
    messages::ScanAnswer,
};
use kula_lattice::{Join, Mutation, Partition};
use kula_placement::ReadRepair;
use kula_replica::{RangePage, ReplicaError, ReplicaOp};
use kula_types::{Consistency, DecoratedKey, Mono, Overload, PartitionKey, Timestamp, Token};
use proptest::prelude::*;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

const KEYS: usize = 40;

/// Choices, from a number that a shrinking test can make small.
struct Entropy(u64);

impl Entropy {
    fn roll(&mut self, below: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % below.max(1)
    }
}

struct World {
    table: &'static str,
    nodes: usize,
    shape: Shape,
    /// Mints writes; scans nothing.
    writer: Coordinator,
    scanner: Coordinator,
    replicas: Vec<Double>,
    entropy: Entropy,
    /// Owners that take a write.
    written_by: usize,
    read_by: u8,
    version: u64,
}

type Listed = Vec<(DecoratedKey, Shown)>;

impl World {
    fn new(table: &'static str, nodes: usize, rf: u32, read_by: u8, seed: u64) -> Self {
        World::of_shape(
            table,
            Shape { nodes, racks: nodes, datacentres: 1, partitions: 8, rf, moves: false },
            read_by,
            seed,
        )
    }

    fn of_shape(table: &'static str, shape: Shape, read_by: u8, seed: u64) -> Self {
        let (nodes, coordinator) = (shape.nodes, |me, actor| Coordinator::new(me, actor, 0, shape.ring(1)));
        let owners = usize::try_from(shape.rf).unwrap().min(nodes);
        let read_by = read_by.clamp(1, u8::try_from(owners).unwrap());
        World {
            table,
            nodes,
            shape,
            writer: coordinator(1, 1),
            scanner: coordinator(1, 2),
            replicas: (0..nodes).map(|_| Double::default()).collect(),
            entropy: Entropy(seed),
            written_by: owners + 1 - usize::from(read_by),
            read_by,
            version: 1,
        }
    }

    /// A write that W random owners have, and perhaps others.
    fn write(&mut self, key: usize) {
        self.writer.advance(Duration::from_millis(1));
        let name = format!("key-{key}");
        let is_delete = self.table == "lww" && self.entropy.roll(3) == 0;
        let write = match is_delete {
            true => delete(self.table, &name),
            false => put(self.table, &name, &format!("v{}", self.entropy.roll(1_000_000))),
        };
        let (_, effects) = self.writer.write(write);
        let mut sends: Vec<_> = (effects.into_iter())
            .filter_map(|effect| match effect {
                Effect::Send { to, op: ReplicaOp::Apply { mutation, .. }, .. } => Some((to, mutation)),
                _ => None,
            })
            .collect();
        let more = self.entropy.roll(2);
        for _ in 0..self.written_by + more {
            if sends.is_empty() {
                break;
            }
            let (to, mutation) = sends.swap_remove(self.entropy.roll(sends.len()));
            let Mutation { table, key, delta, .. } = Mutation::decode(&mutation).unwrap();
            let at = (0..self.nodes).find(|index| node(index + 1) == to).unwrap();
            self.replicas[at].partitions.entry((table, key)).or_default().join(delta);
        }
    }

    /// The content of every key, joined from all replicas.
    fn truth(&self) -> BTreeMap<DecoratedKey, Shown> {
        let table = table(self.table);
        let mut joined: BTreeMap<PartitionKey, Partition> = BTreeMap::new();
        for ((_, key), partition) in self.replicas.iter().flat_map(|replica| &replica.partitions) {
            joined.entry(key.clone()).or_default().join(partition.clone());
        }
        let now = Timestamp::from_micros(self.scanner.wall).unwrap();
        let shown = joined.into_iter().map(|(key, partition)| {
            let found = shown(&partition, &table, now, false);
            (DecoratedKey::new(self.scanner.ring.token(&key), key), found)
        });
        shown.filter(|(_, shown)| !shown.values.is_empty()).collect()
    }

    /// Gives nodes rows of ranges that they do not own, and lets some find a partition wide.
    fn litter(&mut self) {
        let (table, ring) = (table(self.table), &self.scanner.ring);
        let Some(row) = self.replicas.iter().find_map(|replica| replica.partitions.values().next().cloned()) else {
            return;
        };
        for _ in 0..self.entropy.roll(60) {
            let (at, key) = (self.entropy.roll(self.nodes), key(&format!("key-{}", self.entropy.roll(2 * KEYS))));
            if self.entropy.roll(4) == 0 {
                self.replicas[at].wide.insert(key.clone());
            }
            if !ring.owners(ring.settings(&table.keyspace).unwrap(), ring.token(&key)).owners.contains(&node(at + 1)) {
                self.replicas[at].partitions.insert((table.id, key), row.clone());
            }
        }
    }

    fn heal(&mut self) {
        self.scanner.unreachable.clear();
        for replica in &mut self.replicas {
            (replica.ring_version, replica.page_max) = (Some(self.version), Some(1 + self.entropy.roll(6)));
        }
        self.scanner.ring = self.shape.ring(self.version);
    }

    /// Something that may go wrong before a page.
    fn trouble(&mut self) {
        if self.entropy.roll(3) == 0 {
            self.scanner.unreachable.insert(node(1 + self.entropy.roll(self.nodes)));
        }
    }

    /// One page over a bad network, which gets better if it takes long.
    fn page(&mut self, after: Option<PartitionKey>, limit: u32) -> Result<ScanAnswer, CoordinatorError> {
        let mut scan = list(self.table, limit);
        (scan.after, scan.consistency) = (after, Consistency::Exactly(self.read_by));
        let (mut network, mut answers) = (Vec::new(), Vec::new());
        let (_, effects) = self.scanner.scan(scan);
        if let Some(answer) = take(effects, &mut network) {
            return answer;
        }
        for step in 0.. {
            assert!(step < 20_000, "the page comes to no end");
            let effects = match self.entropy.roll(if step < 100 { 23 } else { 16 }) {
                _ if step == 100 => {
                    self.heal();
                    Vec::new()
                }
                0..8 if !network.is_empty() => {
                    let Sent { to, tag, fence, op } = network.swap_remove(self.entropy.roll(network.len()));
                    let at = (0..self.nodes).find(|index| node(index + 1) == to).unwrap();
                    answers.push((tag, answered(self.replicas[at].serve(fence, &op))));
                    Vec::new()
                }
                8..15 if !answers.is_empty() => {
                    let (tag, answer) = answers.swap_remove(self.entropy.roll(answers.len()));
                    self.scanner.step(Event::Replied { tag, answer })
                }
                15 => {
                    let span = if network.is_empty() && answers.is_empty() { 100 } else { 1 + self.entropy.roll(20) };
                    self.scanner.advance(Duration::from_millis(u64::try_from(span).unwrap()));
                    self.scanner.wake()
                }
                16 if !network.is_empty() => {
                    let tag = network.swap_remove(self.entropy.roll(network.len())).tag;
                    self.scanner.step(Event::Replied { tag, answer: bad_answer(&mut self.entropy) })
                }
                // No answer ever comes.
                17 if !network.is_empty() => {
                    network.swap_remove(self.entropy.roll(network.len()));
                    Vec::new()
                }
                18 => self.scanner.step(Event::Suspected { node: node(1 + self.entropy.roll(self.nodes)) }),
                19 => self.scanner.step(Event::Replied {
                    tag: Tag { request: 0, owner: self.entropy.roll(9), attempt: 0 },
                    answer: ReplicaAnswer::Lost,
                }),
                20 if self.entropy.roll(4) == 0 => {
                    self.version += 1;
                    Vec::new()
                }
                21 => {
                    let at = self.entropy.roll(self.nodes);
                    self.replicas[at].ring_version = Some(self.version);
                    Vec::new()
                }
                22 => {
                    self.scanner.ring = self.shape.ring(self.version);
                    Vec::new()
                }
                _ => Vec::new(),
            };
            if let Some(answer) = take(effects, &mut network) {
                return answer;
            }
        }
        unreachable!("it ends or panics")
    }

    /// All pages; keys that changed meanwhile are noted.
    fn walk(&mut self, limit: u32, changes: usize) -> (Listed, BTreeSet<PartitionKey>) {
        let table = table(self.table);
        let (mut listed, mut changed, mut after) = (Vec::new(), BTreeSet::new(), None);
        for _ in 0..40 * KEYS {
            self.trouble();
            let page = match self.page(after.clone(), limit) {
                Ok(page) => page,
                Err(error) => {
                    assert!(!matches!(error, CoordinatorError::UnknownTable { .. }), "{error}");
                    self.heal();
                    continue;
                }
            };
            assert!(page.entries.len() <= usize::try_from(limit).unwrap());
            let of = |partition: &Partition| shown(partition, &table, page.visible_at, false);
            listed.extend(
                page.entries.into_iter().map(|entry| (DecoratedKey::new(entry.token, entry.key), of(&entry.partition))),
            );
            let Some(next) = page.next else { return (listed, changed) };
            assert_ne!(Some(&next), after.as_ref(), "a page goes on");
            after = Some(next);
            for _ in 0..self.entropy.roll(changes + 1) {
                let key = self.entropy.roll(KEYS + 5);
                changed.insert(PartitionKey::copy_from(format!("key-{key}").as_bytes()));
                self.write(key);
            }
        }
        panic!("the pages come to no end");
    }
}

/// An owner's answer when it does not serve, or when the answer does not arrive.
fn bad_answer(entropy: &mut Entropy) -> ReplicaAnswer {
    match entropy.roll(4) {
        0 => ReplicaAnswer::Refused(ReplicaError::Damaged),
        1 => ReplicaAnswer::Refused(ReplicaError::Overloaded(Overload::count(&"replica/0".into(), 1, 1))),
        2 => ReplicaAnswer::Refused(ReplicaError::Unreachable),
        _ => ReplicaAnswer::Lost,
    }
}

fn take(effects: Vec<Effect>, network: &mut Vec<Sent>) -> Option<Result<ScanAnswer, CoordinatorError>> {
    let mut answer = None;
    for effect in effects {
        match effect {
            Effect::Send { to, tag, fence, op, .. } => network.push(Sent { to, tag, fence, op }),
            Effect::AnswerScan { answer: given, .. } => answer = Some(given),
            _ => {}
        }
    }
    answer
}

fn check(mut world: World, writes: usize, limit: u32, changes: usize) -> Result<(), TestCaseError> {
    for _ in 0..writes {
        let key = world.entropy.roll(KEYS);
        world.write(key);
    }
    let truth = world.truth();
    world.litter();
    world.heal();
    let (shown, changed) = world.walk(limit, changes);
    let in_order = shown.is_sorted_by(|(left, _), (right, _)| left < right);
    prop_assert!(in_order, "not in order, or a key twice: {:?}", shown);
    let stands_still = |key: &PartitionKey| !changed.contains(key);
    let found: Vec<_> = shown.into_iter().filter(|(key, _)| stands_still(&key.key)).collect();
    let wanted: Vec<_> = truth.into_iter().filter(|(key, _)| stands_still(&key.key)).collect();
    prop_assert_eq!(found, wanted);
    prop_assert_eq!(world.scanner.machine.in_flight(), 0);
    Ok(())
}

/// The keys that are settled when each owner of the whole ring has sent one page.
fn join_pages(pages: Vec<RangePage>) -> RangePage {
    let (ring, schema, me) = (&ring(1, pages.len(), 3, ReadRepair::Off), &crate::fixture::schema(), node(1));
    let rule = LevelRule { ring, me, settings: ring.keyspaces.values().next().unwrap(), consistency: Consistency::All };
    let view = View { now: Mono::default(), wall: Timestamp::MIN, me, ring, schema, reaches: &|_| true };
    let window = Window { from: Mark::before(Token::MIN), through: Token::MAX, kind: Kind::ByNode };
    let mut cover = Cover::new(Arc::new(Layout::new(rule).unwrap()), window.from.key(), Token::MAX, Duration::ZERO);
    let mut ready = VecDeque::new();
    for (ask, page) in cover.plan(&view, &window).into_iter().zip(pages) {
        let question = cover.open(Tag { request: 0, owner: ask.number, attempt: 0 }).unwrap();
        cover.told(question, page.into(), &mut Density::default());
        cover.settle(false, &mut ready);
    }
    let resume = (!cover.is_settled_through(Token::MAX)).then(|| cover.settled.key());
    RangePage { rows: ready.into_iter().map(|entry| (entry.id, entry.partition)).collect(), resume, rest: None }
}

proptest! {
    // Promise: P3, R26
    #[test]
    fn pages_show_each_key_once_as_its_owners_together_know_it(
        nodes in prop_oneof![1usize..7, 7usize..17],
        racks in 1usize..5,
        partitions in prop_oneof![Just(16), Just(64)],
        rf in 1u32..4,
        read_by in 1u8..4,
        causal in any::<bool>(),
        writes in 0usize..120,
        limit in prop_oneof![1u32..6, Just(1_000)],
        changes in 0usize..3,
        seed in any::<u64>(),
    ) {
        let table = if causal { "default" } else { "lww" };
        let shape = Shape { nodes, racks, datacentres: 1, partitions, rf, moves: false };
        check(World::of_shape(table, shape, read_by, seed), writes, limit, changes)?;
    }

    /// However rows are spread over pages of owners, what is joined is their join up to where all of them looked.
    #[test]
    fn joined_pages_are_the_join_of_what_lies_before_the_least_of_their_ends(
        rows in prop::collection::vec((0i64..20, 0u8..2, 0usize..3), 0..40),
        ends in prop::collection::vec(prop::option::of(0i64..20), 1..4),
    ) {
        let key_of = |token: i64, key: u8| DecoratedKey::new(Token(token), PartitionKey::copy_from(&[key]));
        let part = |number: usize| {
            let at = Timestamp::from_micros(i64::try_from(number).unwrap()).unwrap();
            Partition { floor: Some(kula_types::Key::delete_at(at)), ..Partition::default() }
        };
        let mut pages = vec![RangePage::default(); ends.len()];
        let least = ends.iter().flatten().min().map(|token| key_of(*token, 1));
        let mut wanted: BTreeMap<DecoratedKey, Partition> = BTreeMap::new();
        let sorted: BTreeMap<(i64, u8, usize), usize> =
            rows.into_iter().enumerate().map(|(number, (token, key, owner))| ((token, key, owner % ends.len()), number)).collect();
        for ((token, key, owner), number) in sorted {
            let key = key_of(token, key);
            let is_read = ends[owner].is_none_or(|end| key.token <= Token(end));
            if is_read {
                pages[owner].rows.push((key.clone(), part(number)));
            }
            if is_read && least.as_ref().is_none_or(|least| key <= *least) {
                wanted.entry(key).or_default().join(part(number));
            }
        }
        for (page, end) in pages.iter_mut().zip(&ends) {
            page.resume = end.map(|token| key_of(token, 1));
        }
        let joined = join_pages(pages);
        prop_assert_eq!(joined.resume, least);
        prop_assert_eq!(joined.rows, wanted.into_iter().collect::<Vec<_>>());
    }
}

#[test]
fn a_listing_at_all_repairs_each_owner_and_spreads_no_leftover() {
    for seed in 0..10 {
        let shape = Shape { nodes: 9, racks: 2, datacentres: 1, partitions: 64, rf: 3, moves: false };
        let mut world = World::of_shape("lww", shape, 3, seed);
        (0..2 * KEYS).for_each(|key| world.write(key % KEYS));
        let (truth, table) = (world.truth(), table("lww"));
        world.litter();
        let scan = crate::KeysScan { consistency: Consistency::All, ..list("lww", 1_000) };
        let (mut effects, mut network) = (world.scanner.scan(scan).1, Vec::new());
        while take(effects, &mut network).map(|page| assert_eq!(page.unwrap().entries.len(), truth.len())).is_none() {
            let Sent { to, tag, fence, op } = network.swap_remove(world.entropy.roll(network.len()));
            let at = (0..shape.nodes).find(|index| node(index + 1) == to).unwrap();
            effects =
                world.scanner.step(Event::Replied { tag, answer: answered(world.replicas[at].serve(fence, &op)) });
        }
        let (ring, now) = (&world.scanner.ring, Timestamp::from_micros(world.scanner.wall).unwrap());
        for (id, wanted) in truth {
            let owners = ring.owners(ring.settings(&table.keyspace).unwrap(), id.token).owners;
            for at in (0..shape.nodes).filter(|at| owners.contains(&node(at + 1))) {
                assert_eq!(
                    shown(&world.replicas[at].partitions[&(table.id, id.key.clone())], &table, now, false),
                    wanted
                );
            }
        }
    }
}

#[test]
fn the_deadline_gives_what_was_found_and_an_error_if_that_is_nothing() {
    let mut world = World::new("default", 3, 3, 2, 1);
    (0..KEYS).for_each(|key| world.write(key));
    world.heal();
    world.replicas.iter_mut().for_each(|replica| replica.page_max = Some(3));
    let (_, effects) = world.scanner.scan(list("default", 1_000));
    let mut network = Vec::new();
    assert!(take(effects, &mut network).is_none());
    // Two of two answer; the next two do not.
    for _ in 0..2 {
        let Sent { to, tag, fence, op } = network.remove(0);
        let at = (0..3).find(|index| node(index + 1) == to).unwrap();
        let answer = answered(world.replicas[at].serve(fence, &op));
        let effects = world.scanner.step(Event::Replied { tag, answer });
        assert!(take(effects, &mut network).is_none());
    }
    let until = world.scanner.machine.wake_at().unwrap();
    assert!(until < Mono::default().after(Duration::from_secs(2)), "a hedge comes first");
    world.scanner.advance(Duration::from_secs(5));
    let effects = world.scanner.wake();
    let page = take(effects, &mut network).unwrap().unwrap();
    assert!((1..=3).contains(&page.entries.len()));
    assert_eq!(page.next.as_ref(), page.entries.last().map(|entry| &entry.key));

    let (_, effects) = world.scanner.scan(list("default", 1_000));
    assert!(take(effects, &mut network).is_none());
    world.scanner.advance(Duration::from_secs(5));
    let effects = world.scanner.wake();
    let error = take(effects, &mut network).unwrap().unwrap_err();
    assert!(matches!(error, CoordinatorError::Timeout { need: 2, acked: 0, .. }), "{error}");
}

#[test]
fn scans_in_hand_are_bounded() {
    let mut world = World::new("default", 3, 3, 2, 1);
    let refusals = (0..crate::limits::SCANS_MAX + crate::limits::SCANS_QUEUED_MAX + 2).filter(|_| {
        let (_, effects) = world.scanner.scan(list("default", 10));
        matches!(take(effects, &mut Vec::new()), Some(Err(CoordinatorError::Overloaded { .. })))
    });
    assert_eq!(refusals.count(), 2);
    world.scanner.advance(Duration::from_secs(60));
    world.scanner.wake();
    let (_, effects) = world.scanner.scan(list("default", 10));
    assert!(take(effects, &mut Vec::new()).is_none(), "there is room again");
}

#[test]
fn scans_that_come_together_take_turns_and_all_get_their_page() {
    let mut world = World::new("default", 3, 3, 2, 1);
    (0..KEYS).for_each(|key| world.write(key));
    world.heal();
    let (mut network, mut pages) = (Vec::new(), Vec::new());
    for _ in 0..30 {
        let (_, effects) = world.scanner.scan(list("default", 1_000));
        assert!(take(effects, &mut network).is_none());
    }
    while !network.is_empty() {
        let open: std::collections::BTreeSet<u64> = network.iter().map(|sent| sent.tag.request).collect();
        assert!(open.len() <= crate::limits::SCANS_MAX);
        let Sent { to, tag, fence, op } = network.remove(0);
        let at = (0..3).find(|index| node(index + 1) == to).unwrap();
        let answer = answered(world.replicas[at].serve(fence, &op));
        let effects = world.scanner.step(Event::Replied { tag, answer });
        pages.extend(take(effects, &mut network).map(|page| page.unwrap().entries.len()));
    }
    assert_eq!(pages, [world.truth().len(); 30]);
}
