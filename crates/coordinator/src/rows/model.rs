//! Reads of rows against the truth: owners that each hold some of the changes, of which they together hold all at level W;
//! pages that end early, answers that are late, lost or refused. The pages of level R, R + W > N, laid one behind the
//! other, have every row of the slices that exists exactly once, in order, and each page but the last is full.

use crate::{
    CellChange, Change, KeyRead, KeyWrite, ReadForm, RowAction, RowChange, RowSelection, RowsAnswer, RowsScan,
    ScanEntry, ScanPosition, ScanRowsAnswer,
    error::CoordinatorError,
    fixture::{Coordinator, DEADLINE, Double, Sent, answered, key, node, put, ring, wide_table},
    machine::{Effect, Event, ReplicaAnswer},
};
use bytes::Bytes;
use kula_actor::Reply;
use kula_lattice::{CellId, Columns, Join, Mutation, Partition, Slice};
use kula_placement::ReadRepair;
use kula_replica::{ReplicaError, ReplicaOp, ReplicaRead};
use kula_types::{ClusteringKey, ColumnId, Consistency, Mono, PartitionKey, Timestamp, Token};
use proptest::prelude::*;
use std::{
    collections::{BTreeMap, VecDeque},
    ops::Bound,
    time::Duration,
};

fn at(row: u8) -> ClusteringKey {
    ClusteringKey::copy_from(&[b'a' + row])
}

fn bound() -> impl Strategy<Value = Bound<ClusteringKey>> {
    let row = (0u8..16).prop_map(at);
    prop_oneof![Just(Bound::Unbounded), row.clone().prop_map(Bound::Included), row.prop_map(Bound::Excluded)]
}

fn change() -> impl Strategy<Value = RowChange> {
    let cell = |column| CellId::simple(ColumnId(column));
    let put = move |column, value: u8| CellChange::Put { id: cell(column), value: Bytes::from(vec![value; 3]) };
    let row = || (0u8..16).prop_map(at);
    let action = prop_oneof![
        5 => (row(), any::<u8>()).prop_map(move |(clustering, value)| RowAction::Insert { clustering, cells: vec![put(1, value)] }),
        2 => row().prop_map(move |clustering| RowAction::Update { clustering, cells: vec![CellChange::Delete { id: cell(1) }] }),
        1 => any::<u8>().prop_map(move |value| RowAction::UpdateStatics { cells: vec![put(2, value)] }),
        2 => row().prop_map(|clustering| RowAction::DeleteRow { clustering }),
        1 => (bound(), bound()).prop_map(|(from, to)| RowAction::DeleteRange { range: Slice { from, to } }),
    ];
    let ttl = prop::option::weighted(0.1, Just(Duration::from_millis(1)));
    (action, ttl).prop_map(|(action, ttl)| RowChange { ttl, ..RowChange::new(action) })
}

struct World {
    /// Mints writes; reads nothing.
    writer: Coordinator,
    coordinator: Coordinator,
    replicas: Vec<Double>,
    rolls: u64,
    /// The columns that reads of one partition ask for.
    columns: Option<Columns>,
    scan_level: Consistency,
    /// By replica: the writes that reach it, in this order, while a page is read.
    coming: [VecDeque<Partition>; 3],
}

impl World {
    fn new(repair: ReadRepair, seed: u64) -> Self {
        let replicas = (0..3).map(|_| Double::default()).collect();
        let coordinator = |actor| Coordinator::new(1, actor, 0, ring(1, 3, 3, repair));
        let scan_level = Consistency::Quorum;
        World {
            writer: coordinator(1),
            coordinator: coordinator(2),
            replicas,
            rolls: seed,
            columns: None,
            scan_level,
            coming: Default::default(),
        }
    }

    fn roll(&mut self, below: usize) -> usize {
        self.rolls = self.rolls.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.rolls >> 33).unwrap() % below.max(1)
    }

    /// A write that two of three owners have. Returns its delta.
    fn write(&mut self, name: &str, changes: Vec<RowChange>) -> Partition {
        self.writer.advance(Duration::from_millis(1));
        self.coordinator.advance(Duration::from_millis(1));
        let write = KeyWrite { table: wide_table(), change: Change::Rows(changes), ..put("lww", name, "") };
        let (_, effects) = self.writer.write(write);
        let (without, mut written) = (node(1 + self.roll(3)), Partition::default());
        for effect in effects {
            if let Effect::Send { to, op: ReplicaOp::Apply { mutation, .. }, .. } = effect
                && to != without
            {
                let Mutation { table, key, delta, .. } = Mutation::decode(&mutation).unwrap();
                let index = (0..3).find(|index| node(index + 1) == to).unwrap();
                self.replicas[index].partitions.entry((table, key)).or_default().join(delta.clone());
                written = delta;
            }
        }
        written
    }

    fn truth(&self, name: &str) -> Partition {
        let key: PartitionKey = key(name);
        let held = self.replicas.iter().flat_map(|replica| &replica.partitions);
        let mut whole = Partition::default();
        held.filter(|((_, of), _)| *of == key).for_each(|(_, partition)| whole.join(partition.clone()));
        whole
    }

    /// One page over a network that delivers in any order, and loses or refuses an answer now and then.
    fn page(&mut self, selection: RowSelection) -> Result<RowsAnswer, CoordinatorError> {
        let form = ReadForm::Rows(selection, Reply::ignored());
        let read =
            KeyRead::new(wide_table(), key("k"), form, Consistency::Quorum, self.coordinator.now.after(DEADLINE));
        let submitted = self.coordinator.now;
        let take =
            |effect| if let Effect::AnswerRows { answer, .. } = effect { Ok(answer) } else { Err(Box::new(effect)) };
        let read = KeyRead { columns: self.columns.clone(), ..read };
        self.serve(Event::Read { read: Box::new(read), submitted }, take).map(|it| it.page)
    }

    /// As `page`, but over all partitions.
    fn page_of_table(&mut self, from: ScanPosition, rows_max: usize) -> Result<ScanRowsAnswer, CoordinatorError> {
        let scan = RowsScan {
            table: wide_table(),
            from,
            through: Token::MAX,
            is_of_own_copy: false,
            isolation: Default::default(),
            columns: None,
            cancellation: Default::default(),
            rows_max,
            rows_of_partition_max: usize::MAX,
            bytes_max: 1 << 20,
            has_statics: true,
            tombstones: Default::default(),
            consistency: self.scan_level,
            deadline: self.coordinator.now.after(DEADLINE),
            reply: Reply::ignored(),
        };
        let submitted = self.coordinator.now;
        let take = |effect| {
            if let Effect::AnswerScanRows { answer, .. } = effect { Ok(answer) } else { Err(Box::new(effect)) }
        };
        self.serve(Event::ScanRows { scan, submitted }, take).map(|it| it.page)
    }

    /// Delivers messages until `take` finds the answer.
    fn serve<T>(&mut self, event: Event, take: impl Fn(Effect) -> Result<T, Box<Effect>>) -> T {
        let mut effects = self.coordinator.step(event);
        let (mut network, mut troubles) = (Vec::new(), 0);
        for _ in 0..2_000 {
            for effect in effects {
                let other = match take(effect) {
                    Ok(answer) => return answer,
                    Err(other) => other,
                };
                if let Effect::Send { to, tag, fence, op, .. } = *other {
                    network.push(Sent { to, tag, fence, op });
                }
            }
            if network.is_empty() {
                self.coordinator.advance(Duration::from_millis(50));
                effects = self.coordinator.wake();
                continue;
            }
            let pick = self.roll(network.len());
            let Sent { to, tag, fence, mut op } = network.swap_remove(pick);
            let is_trouble = troubles == 0 && self.roll(8) == 0;
            troubles += usize::from(is_trouble);
            let index = (0..3).find(|index| node(index + 1) == to).unwrap();
            if !self.coming[index].is_empty() {
                let count = self.roll(3).min(self.coming[index].len());
                let held = self.replicas[index].partitions.entry((wide_table().id, key("k"))).or_default();
                self.coming[index].drain(..count).for_each(|delta| held.join(delta));
            }
            self.replicas[index].page_max = Some(1 + self.roll(6));
            // A replica may send whole rows, as one of an earlier release does.
            if let ReplicaOp::Read(read) = &mut op {
                read.columns.take_if(|_| self.roll(8) == 0);
            }
            let answer = match is_trouble {
                true if self.roll(2) == 0 => ReplicaAnswer::Lost,
                true => ReplicaAnswer::Refused(ReplicaError::Damaged),
                false => answered(self.replicas[index].serve(fence, &op)),
            };
            effects = self.coordinator.step(Event::Replied { tag, answer });
        }
        panic!("the page comes to no end");
    }
}

proptest! {
    #[test]
    fn a_page_has_the_only_row_once_while_batches_move_it(
        places in prop::collection::vec(0u8..16, 30..60),
        rows_max in prop::sample::select(vec![1, 5, 5_000]),
        is_reverse in any::<bool>(),
        seed in any::<u64>(),
    ) {
        let (mut world, mut last) = (World::new(ReadRepair::Off, seed), None);
        let mut batches = VecDeque::from_iter(places.into_iter().map(|place| {
            let delete = last.replace(place).filter(|last| *last != place).map(|last| RowAction::DeleteRow { clustering: at(last) });
            let insert = RowAction::Insert { clustering: at(place), cells: Vec::new() };
            world.write("k", delete.into_iter().chain([insert]).map(RowChange::new).collect())
        }));
        let mut before = Partition::default();
        batches.drain(..10).for_each(|delta| before.join(delta));
        world.replicas.iter_mut().for_each(|it| it.partitions = [((wide_table().id, key("k")), before.clone())].into());
        world.coming = [(); 3].map(|()| batches.clone());
        let slices = vec![Slice::all()];
        let page = world.page(RowSelection { slices, is_reverse, from: None, rows_max, bytes_max: 1 << 20, has_statics: false });
        prop_assert_eq!(page.unwrap().partition.rows.len(), 1);
    }

    // Promise: P3, R26
    #[test]
    fn pages_have_each_row_that_exists_once(
        writes in prop::collection::vec(prop::collection::vec(change(), 1..5), 0..30),
        cuts in prop::collection::btree_set(0u8..16, 0..4),
        rows_max in 1usize..8,
        is_reverse in any::<bool>(),
        repair in prop::sample::select(vec![ReadRepair::Blocking, ReadRepair::Background, ReadRepair::Off]),
        seed in any::<u64>(),
    ) {
        let mut world = World::new(repair, seed);
        writes.into_iter().for_each(|changes| drop(world.write("k", changes)));
        // Every other stretch between the cuts, or all.
        let ends: Vec<_> = cuts.into_iter().map(at).collect();
        let between = |pair: &[ClusteringKey]| Slice { from: Bound::Excluded(pair[0].clone()), to: Bound::Included(pair[1].clone()) };
        let slices: Vec<Slice> = if ends.len() < 2 { vec![Slice::all()] } else { ends.chunks_exact(2).map(between).collect() };
        let mut selection =
            RowSelection { slices: slices.clone(), is_reverse, from: None, rows_max, bytes_max: 1 << 20, has_statics: true };
        let (truth, mut found) = (world.truth("k"), Vec::new());
        for _ in 0..100 {
            let page = world.page(selection.clone()).unwrap();
            let wanted = truth.view(page.visible_at, None);
            let view = page.partition.view(page.visible_at, None);
            prop_assert_eq!(&view.statics.cells, &wanted.statics.cells);
            prop_assert!(view.rows.len() == rows_max || page.next.is_none(), "{} rows", view.rows.len());
            let mut rows = view.rows;
            if is_reverse {
                rows.reverse();
            }
            found.extend(rows);
            selection.from = page.next;
            if selection.from.is_none() {
                break;
            }
        }
        let now = Timestamp::from_micros(world.coordinator.wall).unwrap();
        let is_wanted = |(clustering, _): &(ClusteringKey, _)| slices.iter().any(|slice| slice.contains(clustering));
        let mut wanted: Vec<_> = truth.view(now, None).rows.into_iter().filter(is_wanted).collect();
        if is_reverse {
            wanted.reverse();
        }
        prop_assert_eq!(found, wanted);
        prop_assert_eq!(world.coordinator.machine.in_flight(), 0);
    }
}

proptest! {
    // Promise: P3, R26
    #[test]
    fn pages_of_a_table_have_each_row_that_exists_once(
        writes in prop::collection::vec((0u8..6, prop::collection::vec(change(), 1..5)), 0..40),
        rows_max in 1usize..12,
        seed in any::<u64>(),
    ) {
        let mut world = World::new(ReadRepair::Blocking, seed);
        let name = |key: u8| format!("key-{key}");
        writes.into_iter().for_each(|(key, changes)| drop(world.write(&name(key), changes)));
        let (mut from, mut found) = (Some(ScanPosition::From(Token::MIN)), BTreeMap::new());
        for _ in 0..200 {
            let Some(begin) = from else { break };
            let page = world.page_of_table(begin, rows_max).unwrap();
            prop_assert!(page.entries.iter().map(|entry| entry.partition.rows.len()).sum::<usize>() <= rows_max);
            for ScanEntry { key, partition, token: _ } in page.entries {
                let rows: &mut Vec<_> = found.entry(key).or_default();
                rows.extend(partition.view(page.visible_at, None).rows);
            }
            from = page.next;
        }
        prop_assert_eq!(from, None);
        let now = Timestamp::from_micros(world.coordinator.wall).unwrap();
        for name in (0..6).map(name) {
            let wanted = world.truth(&name).view(now, None).rows;
            prop_assert_eq!(found.remove(&key(&name)).unwrap_or_default(), wanted, "{}", name);
        }
        prop_assert_eq!(found.len(), 0);
    }

    #[test]
    fn a_scan_at_all_repairs_the_rows_of_every_page(
        writes in prop::collection::vec((0u8..2, prop::collection::vec(change(), 1..5)), 0..12),
        rows_max in 1usize..6,
        seed in any::<u64>(),
    ) {
        let mut world = World { scan_level: Consistency::All, ..World::new(ReadRepair::Blocking, seed) };
        let name = |key: u8| format!("key-{key}");
        writes.into_iter().for_each(|(key, changes)| drop(world.write(&name(key), changes)));
        let mut from = Some(ScanPosition::From(Token::MIN));
        for _ in 0..400 {
            let Some(begin) = from.clone() else { break };
            // A page at ALL fails if one answer is lost.
            from = world.page_of_table(begin, rows_max).map_or(from, |page| page.next);
        }
        prop_assert_eq!(from, None);
        let now = Timestamp::from_micros(world.coordinator.wall).unwrap();
        for (name, replica) in (0..2).map(name).flat_map(|name| world.replicas.iter().map(move |it| (name.clone(), it))) {
            let held = replica.partitions.get(&(wide_table().id, key(&name))).cloned().unwrap_or_default();
            prop_assert_eq!(held.view(now, None).rows, world.truth(&name).view(now, None).rows, "{}", name);
        }
    }
}

/// A change of one of few rows, in one of three columns or in a collection, with a value of either side of the size that is narrowed.
fn change_of_a_column() -> impl Strategy<Value = RowChange> {
    let id = || {
        let element = (0u8..3).prop_map(|path| CellId { column: ColumnId(4), path: Bytes::from(vec![path]) });
        prop_oneof![3 => (1u64..4).prop_map(|column| CellId::simple(ColumnId(column))), 1 => element]
    };
    let put = (id(), any::<u8>(), prop_oneof![Just(1), Just(20)]);
    let cell = prop_oneof![
        6 => put.prop_map(|(id, byte, length)| CellChange::Put { id, value: Bytes::from(vec![byte; length]) }),
        2 => id().prop_map(|id| CellChange::Delete { id }),
        1 => Just(CellChange::DeleteElements { column: ColumnId(4) }),
    ];
    let action = (0u8..12, (0u8..3).prop_map(at), cell).prop_map(|(kind, clustering, cell)| match kind {
        0 => RowAction::DeleteRow { clustering },
        1 => RowAction::Insert { clustering, cells: vec![cell] },
        2..5 => RowAction::UpdateStatics { cells: vec![cell] },
        _ => RowAction::Update { clustering, cells: vec![cell] },
    });
    let ttl = prop::option::weighted(0.1, Just(Duration::from_millis(1)));
    (action, ttl).prop_map(|(action, ttl)| RowChange { ttl, ..RowChange::new(action) })
}

proptest! {
    // Promise: P3, P5
    #[test]
    fn a_read_of_some_columns_shows_what_the_whole_read_shows_of_them(
        changes in prop::collection::vec(change_of_a_column(), 0..24),
        ids in prop::collection::vec((1u64..5).prop_map(ColumnId), 0..3),
        is_one_row in any::<bool>(),
        repair in prop::sample::select(vec![ReadRepair::Blocking, ReadRepair::Background, ReadRepair::Off]),
        seed in any::<u64>(),
    ) {
        let mut world = World::new(repair, seed);
        changes.into_iter().for_each(|change| drop(world.write("k", vec![change])));
        let (columns, truth) = (Columns::above(ids, 10), world.truth("k"));
        let slice = if is_one_row { Slice::row(at(1)) } else { Slice::all() };
        let selection = RowSelection {
            slices: vec![slice.clone()], is_reverse: false, from: None, rows_max: 9, bytes_max: 1 << 20, has_statics: true,
        };
        let seen = |partition: &Partition, now| {
            let view = partition.view(now, None);
            let is_alone = view.rows.is_empty() && !view.statics.cells.is_empty();
            let needed = |row: kula_lattice::RowView| {
                row.cells.into_iter().filter(|(id, _)| columns.contains(id.column)).collect::<Vec<_>>()
            };
            (is_alone, needed(view.statics), view.rows.into_iter().map(|(key, row)| (key, needed(row))).collect::<Vec<_>>())
        };
        world.columns = Some(columns.clone());
        // The later reads meet replicas that the earlier ones have repaired, and that therefore agree.
        for _ in 0..4 {
            let page = world.page(selection.clone()).unwrap();
            prop_assert!(!page.partition.is_narrowed() && page.next.is_none());
            prop_assert_eq!(seen(&page.partition, page.visible_at), seen(&truth.clone().clip(&slice), page.visible_at));
        }
        let mut held = world.replicas.iter().flat_map(|replica| replica.partitions.values());
        prop_assert!(!held.any(Partition::is_narrowed), "a repair has stored a narrowed row");
        prop_assert_eq!(world.truth("k").normal(None), truth.normal(None));
    }

    // Promise: P5
    #[test]
    fn a_repair_after_a_read_of_some_columns_brings_whole_writes(
        writes in prop::collection::vec(prop::collection::vec(change_of_a_column(), 1..4), 0..16),
        column in (1u64..5).prop_map(ColumnId),
        seed in any::<u64>(),
    ) {
        let (mut world, mut deltas) = (World::new(ReadRepair::Blocking, seed), Vec::new());
        for changes in writes {
            // Some writes lie before the time from which a second read fetches all columns, and some after it.
            let pause = Duration::from_millis(15 * world.roll(3) as u64);
            [&mut world.writer, &mut world.coordinator].into_iter().for_each(|it| it.advance(pause));
            deltas.push(world.write("k", changes));
        }
        world.columns = Some(Columns::above(vec![column], 10));
        let slices = vec![Slice::all()];
        let selection = RowSelection { slices, is_reverse: false, from: None, rows_max: 9, bytes_max: 1 << 20, has_statics: true };
        world.page(selection).unwrap();
        let truth = world.truth("k").normal(None);
        for held in world.replicas.iter().flat_map(|replica| replica.partitions.values()) {
            for (row, delta) in deltas.iter().flat_map(|delta| delta.rows.keys().map(move |row| (row, delta))) {
                // Parts that later writes have replaced need not arrive.
                let mut current = delta.clone().normal(None).clip(&Slice::row(row.clone()));
                current.statics = None;
                let is_current = |id: &CellId, cell: &kula_lattice::Cell| truth.cell(row, id) == Some(cell);
                current.rows.iter_mut().for_each(|(_, row)| row.cells.retain(|id, cell| is_current(id, cell)));
                let cells = || current.rows.values().flat_map(|row| row.cells.iter());
                let found = cells().filter(|(id, cell)| held.cell(row, id).is_some_and(|it| it.extent().highest == cell.extent().highest));
                prop_assert!([0, cells().count()].contains(&found.count()), "a replica has a part of {current:?}");
            }
        }
    }
}

/// One row is read like a key with one value: data from one owner, a digest from the next.
#[test]
fn one_row_and_the_static_cells_alone_take_one_answer_and_a_digest() {
    let mut world = World::new(ReadRepair::Blocking, 1);
    world.write("k", vec![RowChange::new(RowAction::Insert { clustering: at(1), cells: Vec::new() })]);
    for slices in [vec![Slice::row(at(1))], Vec::new()] {
        let selection =
            RowSelection { slices, is_reverse: false, from: None, rows_max: 9, bytes_max: 9, has_statics: true };
        let form = ReadForm::Rows(selection, Reply::ignored());
        let read = KeyRead::new(wide_table(), key("k"), form, Consistency::Quorum, Mono::from_millis(9_000));
        let effects = world.coordinator.step(Event::Read { read: Box::new(read), submitted: Mono::default() });
        let wanted = effects.iter().filter_map(|effect| match effect {
            Effect::Send { op: ReplicaOp::Read(ReplicaRead { wanted, .. }), .. } => Some(format!("{wanted:?}")),
            _ => None,
        });
        assert_eq!(wanted.collect::<Vec<_>>(), ["Data", "Digest"]);
    }
}

#[test]
fn a_page_ends_after_a_wide_partition_that_took_over_half_of_its_room() {
    let mut world = World::new(ReadRepair::Off, 1);
    for name in ["a", "b"] {
        for row in 0..6 {
            let cells = vec![CellChange::Put { id: CellId::simple(ColumnId(1)), value: Bytes::from(vec![7; 100_000]) }];
            world.write(name, vec![RowChange::new(RowAction::Insert { clustering: at(row), cells })]);
        }
        world.replicas.iter_mut().for_each(|replica| replica.wide.extend([key(name)]));
    }
    let page = world.page_of_table(ScanPosition::From(Token::MIN), 100).unwrap();
    assert_eq!(Vec::from_iter(page.entries.iter().map(|entry| entry.partition.rows.len())), [6]);
}
