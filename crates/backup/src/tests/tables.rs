//! The snapshots of dropped tables that go first, and a counter on its way into a table that has counted on.

use super::*;
use crate::{
    dropped::{
        members::{under_ring_of_drop, with_keyspace},
        retention::{Candidate, Circumstances, next_to_go},
    },
    limits::{AUTO_SNAPSHOTS_MAX, RESERVED_FOR},
    table::{
        Conversion,
        admission::{Admission, admit},
        reservation::{Hold, Reserved},
    },
};
use kula_disk::{
    Disk, Survivors,
    sim::{Fault, Target},
};
use kula_lattice::{
    Body, Dots, Join, Live, OpId, Seen, Tally,
    entry::{Effect, Entry, EntryCell, Total},
};
use kula_schema::TableKind;
use kula_storage::{SnapshotId, snapshot};
use kula_types::TableId;
use kula_wire::verbs::backup::{TableRestoreId, TableRestoreState};

#[test]
fn the_oldest_snapshot_goes_by_age_or_for_room_and_a_busy_table_pushes_out_only_its_own() {
    let candidate = |id: u32| Candidate {
        id: SnapshotId(id),
        name: if id == 0 { "shop.orders" } else { "shop.staging" },
        at: at(i64::from(id) * 1_000_000),
        lived: Duration::from_secs(60),
        is_empty: false,
        is_wanted: false,
    };
    let all = Vec::from_iter((0..).map(candidate).take(AUTO_SNAPSHOTS_MAX + 1));
    let goes = |all: &[Candidate<'_>], lifetime: Option<u64>, is_disk_tight| {
        let given = Circumstances {
            now: at(1_000_000_000),
            lifetime: lifetime.map(Duration::from_secs),
            is_disk_tight,
            has_heard_majority: true,
        };
        next_to_go(all, &given).map(|(id, _)| id.0)
    };
    assert_eq!([Some(1_001), Some(1_000), None].map(|it| goes(&all[..3], it, false)), [None, Some(0), Some(0)]);
    assert_eq!([2, 3].map(|count| goes(&all[..count], Some(1_001), true)), [Some(0), Some(1)]);
    assert_eq!(goes(&all, Some(1_001), false), Some(1));
}

/// The snapshots that are left after `count` drops, one every two seconds. The table of the mistake is the hundredth.
fn left_after(count: u32, mistake: (&str, u64), scratch: (impl Fn(u32) -> String, u64), room: usize) -> Vec<u32> {
    let (names, mut kept) = (Vec::from_iter((0..count).map(scratch.0)), Vec::new());
    for (id, name) in (0..).zip(&names) {
        let (name, lived) = if id == 100 { mistake } else { (name.as_str(), scratch.1) };
        let (now, lived) = (at(i64::from(id) * 2_000_000), Duration::from_secs(lived));
        kept.push(Candidate { id: SnapshotId(id), name, at: now, lived, is_empty: false, is_wanted: false });
        let (lifetime, is_disk_tight) = (Some(Duration::from_secs(86_400)), kept.len() > room);
        let goes = next_to_go(&kept, &Circumstances { now, lifetime, is_disk_tight, has_heard_majority: true });
        kept.retain(|it| goes.is_none_or(|(id, _)| id != it.id));
    }
    kept.iter().map(|it| it.id.0).collect()
}

#[test]
fn an_hour_of_scratch_tables_does_not_push_out_a_mistake() {
    let hash = |id: u32| blake3::hash(&id.to_le_bytes()).to_hex()[..12].to_owned();
    let letters = |id| hash(id).replace(|letter: char| letter.is_ascii_digit(), "x") + &"z".repeat(id as usize % 7);
    let (count, day) = (1_900, 86_400);
    for (left, bound) in [
        // A series gives itself away, even if its tables lived longer.
        (left_after(count, ("shop.orders", 5), (|id| format!("shop.scratch{id}"), 60), usize::MAX), AUTO_SNAPSHOTS_MAX),
        (left_after(count, ("shop.orders", 60), (|id| format!("job_{}.t", hash(id)), 60), 50), 50),
        // So does a short life, whatever the names are.
        (left_after(count, ("shop.orders", day), (|id| format!("shop.{}", letters(id)), 60), 50), 50),
        (left_after(count, ("shop.events_2026", day), (|id| format!("shop.events_{id}"), 60), 50), 50),
    ] {
        assert_eq!((left.len(), left[0], left.last()), (bound, 100, Some(&(count - 1))), "{left:?}");
    }
    // Tables that nothing tells apart go in the order of their drops.
    let alike = left_after(600, ("shop.t100", 60), (|id| format!("shop.t{id}"), 60), usize::MAX);
    assert_eq!(alike, Vec::from_iter(88..600));
}

#[test]
fn a_snapshot_that_somebody_tried_to_restore_has_no_age_and_is_the_last_to_go_for_room() {
    let candidate = |id: u32| Candidate {
        id: SnapshotId(id),
        name: "a.t",
        at: at(id.into()),
        lived: Duration::from_secs(60),
        is_empty: false,
        is_wanted: id == 0,
    };
    let goes = |count: u32, is_disk_tight| {
        let given = Circumstances {
            now: at(1_000_000_000),
            lifetime: Some(Duration::from_secs(1)),
            is_disk_tight,
            has_heard_majority: true,
        };
        next_to_go(&Vec::from_iter((0..count).map(candidate)), &given).map(|(id, _)| id.0)
    };
    assert_eq!([goes(1, false), goes(2, false), goes(2, true), goes(1, true)], [None, Some(1), Some(1), Some(0)]);
}

#[test]
fn a_member_is_reserved_for_one_task_until_that_releases_it_or_its_time_is_over() {
    let (mut reserved, start) = (Reserved::default(), kula_types::Mono::default());
    let mut hold = |task, is_held, now| reserved.change(Hold { task: TaskId(task), is_held }, now).is_ok();
    assert_eq!(
        [hold(1, true, start), hold(2, true, start), hold(2, false, start), hold(2, true, start)],
        [true, false, false, false]
    );
    assert!(hold(1, false, start) && hold(2, true, start) && hold(3, true, start.after(RESERVED_FOR)));
}

#[test]
fn a_counter_table_takes_any_source_while_it_is_empty_and_no_source_twice() {
    let target = Table::unnamed(TableId([2; 16]), TableKind::Counter);
    let verdict = |backup, state, has_data| {
        admit(TableRestoreId { source: TableId([1; 16]), backup, target: target.id }, &target, &[state], has_data)
    };
    let not_begun = |target_was_restored| TableRestoreState::NotBegun { target_has_data: false, target_was_restored };
    for state in [not_begun(false), not_begun(true), TableRestoreState::Done] {
        assert_eq!([verdict(0, state, false), verdict(1, state, false)], [Admission::New; 2]);
    }
    assert_eq!(verdict(0, not_begun(false), true), Admission::New);
    assert_eq!(verdict(0, TableRestoreState::Unfinished, true), Admission::Continued);
    for (backup, state) in [(1, not_begun(false)), (0, not_begun(true)), (0, TableRestoreState::Done)] {
        assert!(matches!(verdict(backup, state, true), Admission::Refused(_)), "{backup} {state:?}");
    }
}

#[test]
fn a_restored_counter_adds_to_a_folded_one_once() {
    let [source, mut target] = [1, 2].map(|id| Table::unnamed(TableId([id; 16]), TableKind::Counter));
    target.columns[0].id = ColumnId(7);
    let folded = |column, actor, sum| {
        let body = Body::Full(Entry::Folded(Total { count: 3, sum }).encode());
        let live = Live { hlc: at(actor), op_id: None, exp: None, body, prev: 0 };
        let dots = Dots::one(Dot::new(Actor(actor.cast_unsigned()), 0, 1).unwrap(), live);
        let cell = Cell { dots: Some(Box::new(dots)), ..Cell::default() };
        Partition::of_cell(ClusteringKey::default(), EntryCell::Counter.id(column), cell)
    };
    let restore = TableRestoreId { source: source.id, backup: 0, target: target.id };
    for sum in [10, 0, i128::from(i64::MIN) - 2] {
        let (mut restored, mut live) = (folded(source.columns[0].id, 1, sum), folded(ColumnId(7), 2, 5));
        Conversion::new((&Schema::first(), &source), (&Schema::first(), &target), restore)
            .unwrap()
            .apply(&mut restored)
            .unwrap();
        live.join(restored.clone());
        live.join(restored);
        let cell = live.cell(&ClusteringKey::default(), &EntryCell::Counter.id(ColumnId(7))).unwrap();
        assert_eq!(Tally::of(cell.dots.as_ref().unwrap()).unwrap().sum(), Some(sum + 5));
    }
}

#[test]
fn restored_additions_count_once_beside_a_watermark() {
    for (kind, cell) in [(TableKind::Counter, EntryCell::Counter), (TableKind::Cart, EntryCell::Quantity)] {
        let mut schema = Schema::first();
        let definition = kula_schema::TableDefinition::simple("t".parse().unwrap(), kind, Default::default());
        let (delta, table) = schema.create_table(&"kv".parse().unwrap(), &definition, at(1)).unwrap();
        schema.join(delta);
        let (id, dot) = (cell.id(table.columns[0].id), |epoch, seq| Dot::new(Actor(1), epoch, seq).unwrap());
        let value = |dot: Dot, entry: Entry, (dead, prev): (Dot, u64)| {
            let body = Body::Full(entry.encode());
            let mut dots = Dots::one(dot, Live { hlc: at(2), op_id: None, exp: None, body, prev: dot.seq() - 1 });
            dots.seen.insert(dead, prev);
            Partition::of_cell(
                ClusteringKey::default(),
                id.clone(),
                Cell { dots: Some(Box::new(dots)), ..Cell::default() },
            )
        };
        let yielding = Entry::Retry { op_id: OpId([1; 16]), rivals: vec![dot(2, 1)], effect: Effect::Add(100) };
        let mut old = value(dot(2, 3), Entry::Sole(Effect::Add(10)), Seen::all_below(1).unwrap());
        old.join(value(dot(2, 2), yielding, (dot(2, 1), 0)));
        let mut live = value(dot(7, 9), Entry::Sole(Effect::Add(5)), Seen::all_below(6).unwrap());
        let restore = TableRestoreId { source: table.id, backup: 0, target: table.id };
        for epoch in [7, 8] {
            let (source, mut restored) = (crate::table::source_of(restore), old.clone());
            schema.join(schema.begin_restore_in(epoch, table.id, source, None, &Default::default(), at(3)));
            let target = schema.table(table.id).unwrap();
            Conversion::new((&schema, &table), (&schema, target), restore).unwrap().apply(&mut restored).unwrap();
            live.join(restored);
        }
        let dots = live.dots(Some(&ClusteringKey::default()), &id).unwrap();
        assert_eq!(Tally::of(dots).unwrap().sum(), Some(15), "{kind:?}");
    }
}

#[test]
fn a_node_that_saw_the_ring_without_the_keyspace_first_still_has_its_data() {
    let (before, repository) = (ring(2, 1, Mode::Strict), repository(&SimDisk::new(1)));
    let mut facts = before.facts().clone();
    facts.keyspaces.clear();
    facts.version += 1;
    let (after, owner) = (Ring::new(facts).unwrap(), owners(&before, TOKEN)[0]);
    let mut all = snapshots(&before);
    let late = all.iter_mut().find(|it| it.node == owner).unwrap();
    late.ring = after.clone();
    late.part.sstables.push(stored(&repository, 1, &row(1, value(10, 9))));
    let backup = Backup::new(name(), with_keyspace(all, table().id).unwrap()).unwrap();
    assert_eq!(pieces(&repository, &backup).unwrap(), [row(1, value(10, 9))]);
    assert_eq!(backup.ring.settings(&table().keyspace).unwrap().rf, 1);
    assert!(with_keyspace(snapshots(&after), table().id).is_err());
}

#[test]
fn a_late_snapshot_under_a_later_ring_makes_no_gap_and_one_under_a_stale_ring_hides_none() {
    let before = ring(5, 5, Mode::Strict);
    let after =
        Ring::new(kula_placement::RingFacts { version: 9, ..ring(9, 9, Mode::Strict).facts().clone() }).unwrap();
    for (under_the_later_ring, is_complete) in [(1, true), (2, false), (3, false)] {
        let mut four = snapshots(&before).split_off(1);
        four[..under_the_later_ring].iter_mut().for_each(|snapshot| snapshot.ring = after.clone());
        let backup = under_ring_of_drop(Backup::new(name(), four).unwrap(), table().id);
        assert_eq!(backup.gaps_of([&*table()]).is_empty(), is_complete);
    }
}

#[test]
fn a_removal_that_is_cut_off_leaves_no_empty_snapshot_and_no_data() {
    let (first, id) = (SimDisk::new(1), SnapshotId(1));
    snapshot::make_folder(&first, id).unwrap();
    first.create_dir(&id.shard_folder(0)).unwrap();
    let [record, about, data] =
        [snapshot::DROPPED, snapshot::FILE, "shard-000/data"].map(|name| format!("{}/{name}", id.folder()));
    [&record, &about, &data].into_iter().for_each(|name| drop(first.create(name).unwrap()));
    for call in 0..20 {
        let disk = first.crash(Survivors::All);
        disk.inject(Target::Any, call, Fault::Io);
        drop(snapshot::remove(&disk, id));
        let disk = disk.crash(Survivors::All);
        snapshot::finish_removals(&disk).unwrap();
        let left = [&record, &about, &data].map(|name| disk.exists(name).unwrap());
        assert!(left == [true; 3] || left == [false; 3], "call {call}: {left:?}");
    }
}
