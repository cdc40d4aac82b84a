//! Property 9: a purge changes nothing that a reader is shown, now or after any later write; healing gives a stale owner the
//! state of a whole one.

use kula_lattice::{Cell, Join, Partition, PartitionView, Row, RowView};
use kula_testkit::{
    lattice::{history, partition, table_floor},
    property,
};
use kula_types::{Horizon, Key, Timestamp};
use proptest::{prelude::*, sample::select};

/// Horizons among the generated dates, and ten minutes later, where some of the values count as expired.
fn horizon() -> impl Strategy<Value = Horizon> {
    let micros = select(vec![0, 1, 2, 600_000_001, 600_000_003]);
    (1u32..3, micros).prop_map(|(epoch, micros)| Horizon { epoch, date: Timestamp::from_micros(micros).unwrap() })
}

/// The view without the dots that only a context names.
fn shown(partition: &Partition, now: Timestamp, table_floor: Option<Key>) -> PartitionView {
    let strip = |row: &mut RowView| {
        row.cells.retain_mut(|(_, cell)| {
            cell.stubs.clear();
            cell.dead.clear();
            cell.is_shown()
        });
    };
    let mut view = partition.view(now, table_floor);
    strip(&mut view.statics);
    view.rows.iter_mut().for_each(|(_, row)| strip(row));
    view
}

fn purged(mut partition: Partition, table_floor: Option<Key>, sealed: Horizon) -> Partition {
    partition.purge(table_floor, sealed);
    partition
}

/// The smallest writes that join to the state.
fn writes_of(state: &Partition) -> Vec<Partition> {
    let Partition { floor, statics, ranges, rows } = state.clone();
    let none = Partition::default;
    let mut writes =
        vec![Partition { floor, ..none() }, Partition { statics, ..none() }, Partition { ranges, ..none() }];
    for (position, Row { floor, marker, collections, cells }) in rows {
        let none = Row::default;
        let mut rows = vec![Row { floor, ..none() }, Row { marker, ..none() }, Row { collections, ..none() }];
        for (id, Cell { lww, floor, dots }) in cells {
            rows.push(Row::of_cell(id.clone(), Cell { lww, ..Cell::default() }));
            rows.push(Row::of_cell(id, Cell { lww: None, floor, dots }));
        }
        writes.extend(rows.into_iter().map(|row| Partition::of_row(position.clone(), row).pruned()));
    }
    writes
}

proptest! {
    #![proptest_config(property())]

    #[test]
    fn a_partition_that_says_it_cannot_be_purged_is_the_same_under_every_seal(state in partition(), sealed in horizon()) {
        for part in writes_of(&state).into_iter().chain([state]).filter(|part| !part.may_be_purged()) {
            prop_assert_eq!(purged(part.clone(), None, sealed).normal(None), part.normal(None));
        }
    }

    #[test]
    fn a_purge_changes_no_view_and_a_second_one_nothing(state in partition(), floor in table_floor(), sealed in horizon()) {
        let once = purged(state.clone(), floor, sealed);
        for now in [sealed.date, Timestamp::MAX] {
            prop_assert_eq!(shown(&once, now, floor), shown(&state, now, floor));
        }
        prop_assert_eq!(purged(once.clone(), floor, sealed), once);
    }

    #[test]
    fn a_write_above_the_seal_shows_the_same_with_and_without_the_tombstones(
        mut state in partition(), later in partition(), floor in table_floor(), sealed in horizon(),
    ) {
        let mut without = purged(state.clone(), floor, sealed);
        // A write below a tombstone whose grace is over may show. Without epochs the fence refuses all such writes.
        let gone = writes_of(&state).into_iter().filter(|part| purged(part.clone(), None, sealed) != part.clone().normal(None));
        let highest_gone = gone.filter_map(|part| part.highest_timestamp()).max();
        let is_late = |write: &Partition| write.date().is_some_and(|date| Some(date) <= highest_gone);
        for write in writes_of(&later).into_iter().filter(|write| !write.reaches_below(sealed) && !is_late(write)) {
            state.join(write.clone());
            without.join(write);
            prop_assert_eq!(shown(&without, sealed.date, floor), shown(&state, sealed.date, floor));
        }
    }

    /// The stale owner has lost any of the writes, the deletes among them.
    #[test]
    fn healing_gives_a_stale_owner_the_state_of_a_whole_one(history in history(12), kept in any::<u16>()) {
        let sealed = Horizon { epoch: 1, date: Timestamp::MAX };
        let whole = purged(history.whole(), None, sealed);
        let mut own = Partition::default();
        for (_, delta) in history.deltas().enumerate().filter(|(at, _)| kept >> at & 1 == 1) {
            own.join(delta.clone());
        }
        own.join(purged(own.clone(), None, sealed).tombstones_for_stale(&whole, sealed));
        own.join(whole.clone());
        prop_assert_eq!(purged(own, None, sealed), whole);
    }

    #[test]
    fn healing_deletes_nothing_above_the_seal(later in partition(), sealed in horizon()) {
        for write in writes_of(&later).into_iter().filter(|write| !write.reaches_below(sealed)) {
            prop_assert!(write.tombstones_for_stale(&Partition::default(), sealed).is_empty());
        }
    }
}

/// Six coordinators take turns, and a round passes every 10,000 writes.
#[test]
fn a_key_that_was_overwritten_a_million_times_keeps_less_than_a_kibibyte_two_rounds_later() {
    use kula_lattice::{Body, CellId, Dots, Live, codec::encode_partition};
    use kula_types::{Actor, ClusteringKey, ColumnId, Dot};
    let (mut stored, mut last_seqs) = (Dots::default(), [0; 6]);
    for write in 0..1_000_000_u32 {
        let coordinator = write as usize % last_seqs.len();
        let prev = last_seqs[coordinator];
        // Writes of other keys lie in between.
        last_seqs[coordinator] += 3;
        let dot = Dot::new(Actor(coordinator as u64), write / 10_000, last_seqs[coordinator]).unwrap();
        let body = Body::Full("value".into());
        let mut delta = Dots::one(dot, Live { hlc: Timestamp::MIN, op_id: None, exp: None, body, prev });
        stored.live.iter().for_each(|(dot, live)| delta.seen.insert(*dot, live.prev));
        stored.join(delta);
    }
    let cell = Cell { dots: Some(Box::new(stored)), ..Cell::default() };
    let state = Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(7)), cell);
    let bytes = |state: &Partition| {
        let mut encoded = Vec::new();
        encode_partition(state, &mut encoded);
        encoded.len()
    };
    let (before, after) = (bytes(&state), bytes(&purged(state, None, Horizon { epoch: 100, date: Timestamp::MIN })));
    println!("{before} bytes before the seal, {after} after it");
    assert!(before > 1_024 && after <= 1_024);
}
