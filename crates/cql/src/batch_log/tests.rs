//! Batches over partitions in memory, with writes that are lost and processes that die.

use super::{
    BatchError, Cluster, Durability, Fixed, Record, RecordedWrite, Slots, carry_out, carry_out_again, clear_leftover,
    record_in,
};
use crate::{
    fixture::{NOW, delta, moment, planned},
    modify::{Lists, PartitionWrite},
    term::Context,
};
use bytes::Bytes;
use futures::FutureExt;
use kula_coordinator::RowChange;
use kula_lattice::{Join, Partition};
use kula_schema::{BatchOutline, Table, TableKind};
use kula_types::{Actor, Dot, Key, PartitionKey, TableId, Timestamp};
use proptest::{collection::vec, prelude::*};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
};

/// The outcome of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WriteOutcome {
    Done,
    Lost,
    /// The write is done, and its answer is lost.
    Unheard,
    /// The write reaches too few owners. Only the next finder sees it.
    Minority,
    /// The process dies: neither this write nor any later one of it is done.
    Death,
    /// The write is done, and a round passes before its process goes on.
    DoneBeforeRound,
}

/// Partitions of the log.
type Found = Vec<(PartitionKey, Partition)>;

#[derive(Default)]
struct Memory {
    partitions: RefCell<BTreeMap<(TableId, PartitionKey), Partition>>,
    /// Records that too few owners have.
    minority: RefCell<Found>,
    /// The outcomes of the coming writes, the next one last. All later writes succeed.
    fates: RefCell<Vec<WriteOutcome>>,
    is_dead: Cell<bool>,
    writes: Cell<u64>,
    /// The epoch of all keys, below which writes are fenced.
    epoch: Cell<u32>,
    /// Number of requests after which the process pauses for as long as `outlive` takes.
    pauses_after: Cell<Option<usize>>,
}

impl Cluster for Memory {
    type Error = ();

    fn epoch_at(&self, _: &Table, _: &PartitionKey) -> u32 {
        self.epoch.get()
    }

    async fn read_slot(&self, log: &Arc<Table>, slot: &PartitionKey) -> Result<Option<Timestamp>, ()> {
        let mut joined = self.partitions.borrow().get(&(log.id, slot.clone())).cloned().unwrap_or_default();
        self.minority.borrow_mut().extract_if(.., |(key, _)| key == slot).for_each(|(_, copy)| joined.join(copy));
        self.answered();
        Ok(BatchOutline::in_slot(log, &joined).map(|record| record.date))
    }

    async fn write(&self, write: PartitionWrite, _: Durability, Fixed { epoch, .. }: Fixed) -> Result<(), ()> {
        if epoch.is_some_and(|epoch| epoch < self.epoch.get()) {
            return Err(());
        }
        let fate = self.fates.borrow_mut().pop().unwrap_or(WriteOutcome::Done);
        self.is_dead.set(self.is_dead.get() || fate == WriteOutcome::Death);
        if self.is_dead.get() || fate == WriteOutcome::Lost {
            return Err(());
        }
        self.writes.set(self.writes.get() + 1);
        let dot = Dot::new(Actor(1), 0, self.writes.get()).unwrap();
        let mut written = Partition::default();
        for change in write.changes {
            let date = change.timestamp.expect("each change of a logged batch has a date");
            written.join(delta(change, Key::of(date, dot)));
        }
        if fate == WriteOutcome::Minority {
            self.minority.borrow_mut().extend((write.table.id == log().id).then_some((write.key, written)));
            return Err(());
        }
        self.partitions.borrow_mut().entry((write.table.id, write.key)).or_default().join(written);
        self.epoch.update(|epoch| epoch + u32::from(fate == WriteOutcome::DoneBeforeRound));
        self.answered();
        if fate == WriteOutcome::Unheard { Err(()) } else { Ok(()) }
    }
}

fn log() -> Arc<Table> {
    Arc::new(Table::unnamed(TableId([9; 16]), TableKind::Lww))
}

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_micros(NOW + seconds * 1_000_000).unwrap()
}

/// Marks three partitions with the number of the batch.
fn writes(batch: usize) -> Vec<PartitionWrite> {
    let update = |id| format!("UPDATE people SET scores['{batch}'] = 1 WHERE id = {id};");
    let plan = planned(&format!("BEGIN BATCH {} {} {} APPLY BATCH", update(1), update(2), update(3))).unwrap();
    plan.writes(Context { bound: &[], inputs: &[], moment: &moment() }, &Lists::default()).unwrap()
}

impl Memory {
    fn answered(&self) {
        match self.pauses_after.take() {
            Some(1) => self.outlive(),
            left => self.pauses_after.set(left.map(|left| left - 1)),
        }
    }

    /// Other nodes finish the batch and delete its rows, and two rounds purge all tombstones, those of the log too.
    fn outlive(&self) {
        self.partitions.take();
        self.epoch.update(|epoch| epoch + 2);
    }

    /// The records that a node finds in the log.
    fn log(&self) -> Found {
        let partitions = self.partitions.borrow();
        let stored = partitions.iter().filter(|((table, _), _)| *table == log().id);
        stored
            .map(|((_, key), partition)| (key.clone(), partition.clone()))
            .chain(self.minority.borrow().clone())
            .collect()
    }

    /// Carries out the batches that a node has found in the log.
    fn finish(&self, found: &Found, seconds: i64) {
        for (key, partition) in found {
            if let Some(record) = record_in(&log(), partition, at(seconds)) {
                let table = |id| Some(Arc::new(Table::unnamed(id, TableKind::Lww)));
                let record = (key, record.unwrap());
                // After an error the record is still there.
                drop(carry_out_again(self, &log(), record, table, at(seconds)).now_or_never().unwrap());
            }
        }
    }

    fn records(&self) -> usize {
        self.log().iter().filter_map(|(_, slot)| record_in(&log(), slot, at(0))).count()
    }

    fn clear_leftovers(&self, slots: &mut Slots) {
        for leftover in slots.take_leftovers() {
            slots.give_back_cleared(clear_leftover(self, &log(), leftover).now_or_never().unwrap());
        }
    }

    /// Carries out a batch that must succeed, and returns the number of its writes.
    fn succeed(&self, slots: &mut Slots, seconds: i64, is_served: bool) -> u64 {
        let (before, slot) = (self.writes.get(), slots.take_where(at(seconds), |_| is_served));
        slots.give_back(carry_out(self, &log(), slot, writes(1)).now_or_never().unwrap().unwrap().unwrap());
        self.writes.get() - before
    }

    /// The batches that have marked each of the three partitions.
    fn marks(&self) -> Vec<Vec<usize>> {
        let paths = |write: PartitionWrite| {
            let partitions = self.partitions.borrow();
            let Some(partition) = partitions.get(&(write.table.id, write.key)) else { return Vec::new() };
            let view = partition.view(at(0), None);
            let cells = view.rows.into_iter().flat_map(|(_, row)| row.cells);
            // The path of an entry: a tag, the key's text, and its end.
            cells.map(|(id, _)| String::from_utf8_lossy(&id.path[1..id.path.len() - 2]).parse().unwrap()).collect()
        };
        writes(0).into_iter().map(paths).collect()
    }
}

fn outline(Record { date, writes }: Record) -> BatchOutline {
    BatchOutline { date, partitions: writes.into_iter().map(|write| (write.table, write.key)).collect() }
}

fn fates() -> impl Strategy<Value = Vec<WriteOutcome>> {
    vec(
        prop_oneof![6 => Just(WriteOutcome::Done), 1 => Just(WriteOutcome::Lost), 1 => Just(WriteOutcome::Unheard), 1 => Just(WriteOutcome::Minority),
        1 => Just(WriteOutcome::Death), 2 => Just(WriteOutcome::DoneBeforeRound)],
        0..8,
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn each_batch_happens_whole_or_not_at_all(steps in vec((any::<bool>(), prop_oneof![Just(0), 0i64..200], fates()), 1..12)) {
        let (memory, log) = (Memory::default(), log());
        let (mut slots, mut seconds, mut acknowledged) = (Slots::new(0), 0, Vec::new());
        for (batch, (is_batch, pause, fates)) in steps.iter().enumerate() {
            seconds += pause;
            memory.is_dead.set(false);
            memory.fates.replace(fates.clone());
            if !is_batch {
                memory.clear_leftovers(&mut slots);
                memory.finish(&memory.log(), seconds);
                continue;
            }
            let slot = slots.take(at(seconds));
            let earlier = slot.leftover();
            match carry_out(&memory, &log, slot, writes(batch)).now_or_never().unwrap() {
                Ok(slot) => {
                    acknowledged.push(batch);
                    slot.into_iter().for_each(|slot| slots.give_back(slot));
                }
                Err(BatchError::Refused(refusal)) => panic!("{refusal}"),
                Err(BatchError::Log(()) | BatchError::Late(())) => earlier.into_iter().for_each(|it| slots.strand(it)),
            }
            if memory.is_dead.get() {
                slots = Slots::new(batch as u128 + 1);
            }
        }
        memory.is_dead.set(false);
        memory.fates.take();
        memory.finish(&memory.log(), seconds + 1_000);
        memory.finish(&memory.log(), seconds + 1_000);
        let marks = memory.marks();
        prop_assert!(marks.iter().all(|marked| *marked == marks[0]), "{:?}", marks);
        prop_assert!(acknowledged.iter().all(|batch| marks[0].contains(batch)), "{:?} {:?}", acknowledged, marks);
        let is_free = |(_, partition): &(PartitionKey, Partition)| record_in(&log, partition, at(seconds)).is_none();
        prop_assert!(memory.log().iter().all(is_free), "the log is empty in the end");
    }

    #[test]
    fn any_bytes_are_a_record_or_refused(at in 0usize..400, byte: u8, length in 0usize..400) {
        let mut bytes = record_of(self::at(0), &writes(1)).encode().to_vec();
        let position = at % bytes.len();
        bytes[position] = byte;
        bytes.truncate(length);
        prop_assert_eq!(BatchOutline::decode(&bytes), Record::decode(&Bytes::from(bytes.clone())).ok().map(outline));
        if let Ok(record) = Record::decode(&Bytes::from(bytes.clone())) {
            prop_assert_eq!(record.encode(), bytes);
        }
    }
}

/// Changes without a date of their own get that of the batch.
fn record_of(date: Timestamp, writes: &[PartitionWrite]) -> Record {
    let dated = |change: &RowChange| RowChange { timestamp: change.timestamp.or(Some(date)), ..change.clone() };
    let recorded = |write: &PartitionWrite| RecordedWrite {
        table: write.table.id,
        key: write.key.clone(),
        changes: write.changes.iter().map(dated).collect(),
    };
    Record { date, writes: writes.iter().map(recorded).collect() }
}

#[test]
fn a_part_that_fails_stops_none_of_the_others() {
    let updates: String = (0..200).map(|id| format!("UPDATE people SET scores['1'] = 1 WHERE id = {id};")).collect();
    let plan = planned(&format!("BEGIN BATCH {updates} APPLY BATCH")).unwrap();
    let writes = plan.writes(Context { bound: &[], inputs: &[], moment: &moment() }, &Lists::default()).unwrap();
    let memory = Memory { fates: vec![WriteOutcome::Lost, WriteOutcome::Done].into(), ..Memory::default() };
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let outcome = runtime.block_on(carry_out(&memory, &log(), Slots::new(0).take(at(0)), writes));
    assert!(matches!(outcome, Err(BatchError::Late(()))));
    assert_eq!((memory.writes.get(), memory.records()), (200, 1), "the record and all parts but one");
}

#[test]
fn every_change_comes_back_from_its_record() {
    let mut count = 0;
    for line in include_str!("../../testdata/writes.txt").lines().filter(|line| crate::syntax::parse(line).is_ok()) {
        let writes = planned(line)
            .and_then(|plan| plan.writes(Context { bound: &[], inputs: &[], moment: &moment() }, &Lists::default()));
        let record = record_of(at(0), &writes.unwrap_or_default());
        assert_eq!(Record::decode(&record.encode()), Ok(record.clone()), "{line}");
        assert_eq!(BatchOutline::decode(&record.encode()), Some(outline(record.clone())), "{line}");
        count += record.writes.len();
    }
    assert!(count > 30, "{count}");
}

/// The bytes are those of `docs/format/batch-record.md`.
#[test]
fn a_record_has_its_golden_bytes() {
    let plan = planned("DELETE FROM people USING TIMESTAMP 5 WHERE id = 1").unwrap();
    let writes = plan.writes(Context { bound: &[], inputs: &[], moment: &moment() }, &Lists::default()).unwrap();
    let bytes = record_of(Timestamp::from_micros(7).unwrap(), &writes).encode();
    let expected = [
        &[1, 0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 1][..],
        &writes[0].table.id.0,
        &[0, 0, 0, 4, 0, 0, 0, 1],
        &[0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 0, 5],
    ];
    assert_eq!(bytes, expected.concat());
}

#[test]
fn a_batch_that_is_carried_out_late_undoes_no_later_write() {
    let (memory, log) = (Memory::default(), log());
    memory.fates.replace(vec![WriteOutcome::Death, WriteOutcome::Done, WriteOutcome::Done]);
    let late = carry_out(&memory, &log, Slots::new(0).take(at(0)), writes(1)).now_or_never().unwrap();
    assert_eq!(late, Err(BatchError::Late(())));
    memory.is_dead.set(false);
    let delete = planned("DELETE FROM people WHERE id IN (1, 2)").unwrap();
    let context = Context { bound: &[], inputs: &[], moment: &moment() };
    for mut write in delete.writes(context, &Lists::default()).unwrap() {
        write.changes.iter_mut().for_each(|change| change.timestamp = Some(at(1)));
        memory.write(write, Durability::Quorum, Fixed { date: at(0), epoch: None }).now_or_never().unwrap().unwrap();
    }
    memory.finish(&memory.log(), 60);
    assert_eq!(memory.marks(), [[0usize; 0]; 3], "the record is not old yet");
    memory.finish(&memory.log(), 120);
    assert_eq!(memory.marks(), [vec![], vec![], vec![1]]);
}

#[test]
fn a_record_that_was_found_long_ago_does_not_take_the_next_one_with_it() {
    let (memory, log) = (Memory::default(), log());
    let run = |slot, batch| carry_out(&memory, &log, slot, writes(batch)).now_or_never().unwrap();
    // A coordinator stands still after it has stored the record, which another node finds; then it goes on.
    memory.fates.replace(vec![WriteOutcome::Death, WriteOutcome::Done]);
    assert_eq!(run(Slots::new(0).take(at(0)), 1), Err(BatchError::Late(())));
    let found = memory.log();
    memory.is_dead.set(false);
    let mut slots = Slots::new(0);
    let slot = run(slots.take(at(0)), 1).unwrap().expect("the record is cleared");
    slots.give_back(slot);
    // The process dies in the middle of its next batch, which has the same slot.
    memory.fates.replace(vec![WriteOutcome::Death, WriteOutcome::Done, WriteOutcome::Done]);
    assert_eq!(run(slots.take(at(130)), 2), Err(BatchError::Late(())));
    memory.is_dead.set(false);
    memory.finish(&found, 140);
    memory.finish(&memory.log(), 300);
    assert_eq!(memory.marks(), [[1, 2]; 3]);
}

#[test]
fn a_batch_that_a_round_overtakes_goes_on_in_the_new_epoch() {
    for done_before in 0..4 {
        let memory = Memory::default();
        memory.fates.replace([vec![WriteOutcome::DoneBeforeRound], vec![WriteOutcome::Done; done_before]].concat());
        let done = carry_out(&memory, &log(), Slots::new(0).take(at(0)), writes(1)).now_or_never().unwrap();
        assert!(done.is_ok_and(|slot| slot.is_some()) && memory.marks() == [[1]; 3], "{done_before}");
    }
}

#[test]
fn a_node_that_pauses_until_its_batch_is_deleted_and_purged_brings_back_neither_rows_nor_the_record() {
    for (is_finder, requests) in (1..=5).flat_map(|requests| [(false, requests), (true, requests)]).chain([(true, 0)]) {
        let (memory, log) = (Memory::default(), log());
        if is_finder {
            memory.fates.replace(vec![WriteOutcome::Unheard]);
        }
        memory.pauses_after.set(Some(requests + usize::from(is_finder)).filter(|_| requests > 0));
        drop(carry_out(&memory, &log, Slots::new(0).take(at(0)), writes(1)).now_or_never().unwrap());
        let found = memory.log();
        if requests == 0 {
            memory.outlive();
        }
        memory.finish(&found, 200);
        memory.finish(&memory.log(), 300);
        assert_eq!((memory.epoch.get(), memory.marks()), (2, vec![Vec::new(); 3]), "{is_finder} {requests}");
    }
}

#[test]
fn a_finder_finishes_a_batch_although_no_two_writes_in_a_row_succeed() {
    for fault in [WriteOutcome::Lost, WriteOutcome::Unheard, WriteOutcome::Minority] {
        let memory = Memory::default();
        memory.fates.replace(vec![WriteOutcome::Unheard]);
        carry_out(&memory, &log(), Slots::new(0).take(at(0)), writes(1)).now_or_never().unwrap().unwrap_err();
        memory.fates.replace([WriteOutcome::Done, fault, fault].repeat(10));
        memory.finish(&memory.log(), 200);
        assert_eq!(memory.marks(), [[1]; 3], "{fault:?}");
        assert!(record_in(&log(), &memory.log()[0].1, at(200)).is_none(), "{fault:?}");
    }
}

#[test]
fn a_record_clears_the_earlier_ones_of_its_slot() {
    let memory = Memory::default();
    memory.fates.replace(vec![WriteOutcome::Unheard]);
    carry_out(&memory, &log(), Slots::new(0).take(at(0)), writes(1)).now_or_never().unwrap().unwrap_err();
    assert_eq!(memory.log()[0].1.floor.map(|floor| floor.ts().next()), Some(at(0)));
}

#[test]
fn a_record_that_shows_up_below_a_fence_is_carried_out() {
    assert_eq!(marks_after_a_fence(Memory::default()), [[1]; 3]);
}

fn marks_after_a_fence(memory: Memory) -> Vec<Vec<usize>> {
    let log = log();
    memory.fates.replace(vec![WriteOutcome::Unheard]);
    let failed = carry_out(&memory, &log, Slots::new(0).take(at(0)), writes(1)).now_or_never().unwrap();
    assert_eq!(failed, Err(BatchError::Log(())));
    let mut fenced = Table::clone(&writes(1)[0].table);
    fenced.seal.fenced = Some(kula_types::Horizon { epoch: 1, date: at(100) });
    let (key, partition) = memory.log().pop().unwrap();
    let record = record_in(&log, &partition, at(200)).unwrap().unwrap();
    let table = |_| Some(Arc::new(fenced.clone()));
    carry_out_again(&memory, &log, (&key, record), table, at(200)).now_or_never().unwrap().unwrap();
    assert!(record_in(&log, &memory.log()[0].1, at(200)).is_none());
    memory.marks()
}

#[test]
fn a_batch_takes_a_slot_whose_replicas_are_up_and_makes_no_new_ones_in_vain() {
    let mut slots = Slots::new(1);
    let mut take = |served: u8| {
        let slot = slots.take_where(Timestamp::MIN, |key| key.as_bytes().ends_with(&[served]));
        let number = slot.key().as_bytes()[19];
        slots.give_back(slot);
        number
    };
    assert_eq!([1, 5, 1, 200, 200, 6].map(&mut take), [1, 5, 1, 1, 1, 6]);
}

#[test]
fn batches_in_quick_succession_write_to_the_log_once_each() {
    let (memory, mut slots) = (Memory::default(), Slots::new(0));
    let mut run = |seconds, is_served| (memory.succeed(&mut slots, seconds, is_served), memory.records());
    assert_eq!([0, 0, 0, 1, 1].map(|seconds| run(seconds, true)), [(5, 0), (4, 1), (4, 1), (5, 0), (4, 1)]);
    assert_eq!([false, true].map(|is_served| run(1, is_served)), [(5, 0), (4, 1)]);
    memory.clear_leftovers(&mut slots);
    assert_eq!((memory.records(), slots.take_leftovers().len()), (0, 0));
    assert_eq!((memory.succeed(&mut slots, 1, true), memory.records(), memory.log().len()), (4, 1, 1));
}

#[test]
fn the_clear_of_a_leftover_spares_the_record_of_a_failed_batch_in_its_slot() {
    use WriteOutcome::{Done, Lost, Unheard};
    for (fates, records) in [(vec![Lost], 0), (vec![Unheard], 1), (vec![Lost, Done, Done], 1)] {
        let (memory, mut slots) = (Memory::default(), Slots::new(0));
        assert_eq!([0, 0].map(|seconds| memory.succeed(&mut slots, seconds, true)), [5, 4]);
        let slot = slots.take(at(0));
        let earlier = slot.leftover().unwrap();
        memory.fates.replace(fates);
        carry_out(&memory, &log(), slot, writes(2)).now_or_never().unwrap().unwrap_err();
        slots.strand(earlier);
        memory.clear_leftovers(&mut slots);
        memory.succeed(&mut slots, 1, true);
        assert_eq!(memory.records(), records);
        memory.finish(&memory.log(), 200);
        assert_eq!(memory.marks(), [&[1, 2][..=records]; 3]);
    }
}
