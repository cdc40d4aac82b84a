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
        for write in writes_of(&later).into_iter().filter(|write| !write.reaches_below(sealed)) {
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
