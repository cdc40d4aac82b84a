//! Rows that stay encoded give what their structs give (ADR 0030).

use bytes::Bytes;
use kula_lattice::{
    Cell, CellId, CellRange, EncodedRow, Join, NamedCells, Partition, Row, RowDigests, RowPart, RowsBuilder, Slice,
    SliceLimit, SlicePage, Slot,
    codec::{Input, ShownCell, ShownCells, decode_partition, encode_partition},
    idempotency,
};
use kula_testkit::{lattice, property};
use kula_types::{ClusteringKey, ColumnId, Horizon, Key, Timestamp};
use proptest::{prelude::*, sample::Index};
use std::collections::BTreeSet;

fn bytes_of(partition: &Partition) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_partition(partition, &mut bytes);
    bytes
}

/// The same partition with encoded rows, if they are plain, and with structs.
fn forms(partition: &Partition) -> (Partition, Partition) {
    let bytes = Bytes::from(bytes_of(partition));
    let decode = |mut input| decode_partition(&mut input).unwrap();
    (decode(Input::new(&bytes).lazily()), decode(Input::new(&bytes)))
}

/// A row whose floors hide nothing in it.
fn plain(mut row: Row) -> Row {
    row.cells.iter_mut().for_each(|(_, cell)| cell.dots = None);
    row.compact(None, None);
    row
}

fn with_plain_rows(mut partition: Partition) -> Partition {
    partition.rows.iter_mut().for_each(|(_, row)| *row = plain(row.clone()));
    partition.pruned()
}

fn rows_alone(partition: Partition) -> Partition {
    Partition { rows: partition.rows, ..Partition::default() }
}

/// A row as one `INSERT` leaves it, or one that differs from that in the expiry of a cell.
fn inserted_row() -> impl Strategy<Value = Row> {
    let values = prop::collection::btree_map(1..6_u64, prop::collection::vec(any::<u8>(), 0..4), 1..4);
    let odd = prop::option::weighted(0.3, lattice::expiry());
    (lattice::timestamp(), lattice::dot(), lattice::expiry(), values, odd).prop_map(
        |(at, dot, exp, values, mut odd)| {
            let key = Key::of(at, dot);
            let cell = |(column, value): (u64, Vec<u8>)| {
                (CellId::simple(ColumnId(column)), Cell::put(key, odd.take().unwrap_or(exp), value.into()))
            };
            let cells = values.into_iter().rev().map(cell).collect();
            Row { marker: Some(idempotency::marker(key, exp, None)), cells, ..Row::default() }
        },
    )
}

/// A row with collections whose neighbouring elements mostly come from one write, some of them past 16 KiB.
fn row_of_collections() -> impl Strategy<Value = Row> {
    let write = (1..4_u64, 0..60_u8, 1..40_u8, lattice::timestamp(), prop::option::weighted(0.2, lattice::expiry()));
    let writes = prop::collection::vec((write, prop_oneof![0..3_usize, Just(300)], 0..8_u8), 1..5);
    (writes, lattice::dot()).prop_map(|(writes, dot)| {
        let mut row = Row::default();
        for ((column, first, count, at, exp), bytes, kind) in writes {
            for path in first..first + count {
                let put = || Cell::put(Key::of(at, dot), exp.flatten(), vec![path; bytes].into());
                let cell = if kind == 0 { Cell::delete(at) } else { put() };
                row.cells.insert(CellId::element(ColumnId(column), vec![path].into()), cell);
            }
            if kind == 1 {
                row.collections.insert(ColumnId(column), Key::delete_at(Timestamp::MIN));
            }
        }
        plain(row)
    })
}

fn partition() -> impl Strategy<Value = Partition> {
    let inserted = prop::collection::vec((lattice::clustering(), inserted_row()), 1..4);
    prop_oneof![
        3 => inserted.prop_map(|rows| Partition { rows: rows.into_iter().collect(), ..Partition::default() }),
        1 => lattice::partition(),
        2 => (lattice::clustering(), row_of_collections()).prop_map(|(at, row)| Partition::of_row(at, row).pruned()),
        3 => lattice::partition().prop_map(with_plain_rows),
        3 => lattice::partition().prop_map(with_plain_rows).prop_map(rows_alone),
    ]
}

/// The parts of two writes of one history, in which equal keys have equal values.
fn versions() -> impl Strategy<Value = (Partition, Partition)> {
    (lattice::lww_history(12), any::<u16>(), any::<u16>()).prop_map(|(history, one, other)| {
        let part = |chosen: u16| {
            let mut joined = Partition::default();
            let deltas = history.deltas().enumerate().filter(|(at, _)| chosen >> at & 1 == 1);
            deltas.for_each(|(_, delta)| joined.join(delta.clone()));
            with_plain_rows(joined)
        };
        (part(one), part(other))
    })
}

fn horizon(date: Timestamp) -> Horizon {
    Horizon { date, epoch: 1 }
}

fn slots_of(partition: &Partition) -> Vec<Slot> {
    let mut slots = Vec::new();
    partition.rows.encoded().into_iter().for_each(|rows| rows.for_each_part(|part| slots.push(part.slot)));
    slots.sort_unstable();
    slots.dedup();
    slots
}

proptest! {
    #![proptest_config(property())]

    #[test]
    fn plain_rows_stay_encoded(partition in lattice::partition().prop_map(with_plain_rows)) {
        let (encoded, structs) = forms(&partition);
        prop_assert_eq!(encoded.rows.encoded().is_some(), !structs.rows.is_empty());
    }

    #[test]
    fn new_parts_stand_for_all_parts(rows in prop::collection::vec(prop_oneof![inserted_row(), lattice::row().prop_map(plain)], 1..40)) {
        let rows = (0_u8..).zip(rows).map(|(at, row)| (ClusteringKey::copy_from(&[at]), row)).collect();
        let (encoded, _) = forms(&Partition { rows, ..Partition::default() }.pruned());
        let (mut all, mut new) = (<(BTreeSet<_>, Vec<_>, usize)>::default(), <(BTreeSet<_>, Vec<_>, usize)>::default());
        let add = |(slots, values, cells): &mut (BTreeSet<_>, Vec<_>, usize), part: RowPart, further: usize| {
            slots.insert(part.slot);
            values.extend(vec![(part.key, part.value.map(|it| (it.exp, it.is_stub))); 1 + further]);
            *cells += usize::from(part.begins_cell) + further;
        };
        if let Some(rows) = encoded.rows.encoded() {
            rows.for_each_part(|part| add(&mut all, part, 0));
            rows.for_each_new_part(|part, further| add(&mut new, part, further));
        }
        prop_assert_eq!(new, all);
    }

    #[test]
    fn both_forms_say_the_same(partition in partition(), floor in lattice::table_floor(), slice in lattice::slice(), at in lattice::timestamp()) {
        let (encoded, structs) = forms(&partition);
        prop_assert_eq!(bytes_of(&encoded), bytes_of(&structs));
        prop_assert_eq!(encoded.digest(floor), structs.digest(floor));
        prop_assert_eq!(RowDigests::new(floor).next(&encoded, &slice), RowDigests::new(floor).next(&structs, &slice));
        prop_assert_eq!(encoded.extent(), structs.extent());
        prop_assert_eq!(encoded.highest_timestamp(), structs.highest_timestamp());
        prop_assert_eq!(encoded.date(), structs.date());
        let floors = structs.rows.values().flat_map(|row| row.cells.values().map(|cell| cell.floor).chain([row.floor]));
        prop_assert!(encoded.rows.encoded().is_none_or(|rows| rows.tombstones() == floors.flatten().count()));
        prop_assert_eq!(encoded.may_be_purged(), structs.may_be_purged());
        prop_assert_eq!(encoded.reaches_below(horizon(at)), structs.reaches_below(horizon(at)));
        prop_assert_eq!(encoded.rows.sizes().collect::<Vec<_>>(), structs.rows.sizes().collect::<Vec<_>>());
        prop_assert_eq!(encoded, structs);
    }

    #[test]
    fn both_forms_change_alike(
        partition in partition(),
        floor in lattice::table_floor(),
        slice in lattice::slice(),
        at in lattice::timestamp(),
        key in lattice::clustering(),
        id in lattice::cell_id(),
        (rows, bytes, is_reverse) in (1usize..4, 0usize..1_000, any::<bool>()),
    ) {
        let changes: [&dyn Fn(Partition) -> Partition; 9] = [
            &|it| it.clip(&slice),
            &|it| it.normal(floor),
            &|it| it.visible(at),
            &|mut it| { it.compact(Some(at), floor); it },
            &|mut it| { it.purge(floor, horizon(at)); it },
            &|mut it| { it.forget_columns(&[id.column]); it },
            &|mut it| it.split_off(&key),
            &|mut it| { drop(it.split_off(&key)); it },
            &|partition| {
                let mut page = SlicePage { partition, covers: Slice::all() };
                page.trim(SliceLimit { rows, bytes, is_reverse });
                page.partition
            },
        ];
        let (encoded, structs) = forms(&partition);
        for (number, change) in changes.iter().enumerate() {
            prop_assert_eq!(change(encoded.clone()), change(structs.clone()), "change {}", number);
        }
    }

    #[test]
    fn both_forms_join_alike((one, other) in versions()) {
        let ((mut encoded, mut structs), (other_encoded, other_structs)) = (forms(&one), forms(&other));
        encoded.join(other_encoded);
        structs.join(other_structs);
        prop_assert_eq!(encoded.digest(None), structs.digest(None));
        prop_assert_eq!(encoded.normal(None), structs.normal(None));
    }

    #[test]
    fn a_row_that_hides_or_supersedes_another_is_their_join((one, other) in versions()) {
        for (key, new) in one.rows.iter() {
            let Some(old) = other.rows.get(key) else { continue };
            let [new_alone, old_alone] = [new, old].map(|row| forms(&Partition::of_row(key.clone(), row.clone())).0);
            let highest = old_alone.highest_timestamp().unwrap();
            let hides = new_alone.rows.hides(&slots_of(&old_alone), highest);
            if hides || EncodedRow::of(key.as_bytes(), new).supersedes(&EncodedRow::of(key.as_bytes(), old)) {
                let mut joined = new.clone();
                joined.join(old.clone());
                prop_assert_eq!(&plain(joined), new);
            }
        }
    }

    #[test]
    fn plain_rows_join_as_their_structs_do(
        rows in prop::collection::vec(prop_oneof![inserted_row(), lattice::row().prop_map(plain)], 8),
    ) {
        let rows: Vec<_> = rows.iter().filter(|row| !row.is_bottom()).map(|row| (row, EncodedRow::of(b"k", row))).collect();
        for ((one, new), (other, old)) in rows.iter().flat_map(|one| rows.iter().map(move |other| (one, other))) {
            let (new, old, mut joined) = (new.plain().unwrap(), old.plain().unwrap(), Row::clone(one));
            joined.join(Row::clone(other));
            let joined = plain(joined);
            prop_assert!(!new.supersedes(&old) || joined == **one);
            match new.join(&old) {
                Some(found) => prop_assert_eq!(found.decode().1, joined),
                None => prop_assert!(one.extent().lowest <= other.extent().highest),
            }
        }
    }

    #[test]
    fn a_row_of_its_own_returns_to_a_page(partition in partition()) {
        let (_, structs) = forms(&partition);
        let mut page = RowsBuilder::default();
        for (key, row) in structs.rows.iter() {
            let encoded = EncodedRow::of(key.as_bytes(), row);
            prop_assert_eq!(encoded.page_bytes(), SliceLimit::bytes_of(key, row));
            encoded.copy_to(&mut page);
        }
        prop_assert_eq!(page.finish().unwrap(), structs.rows);
    }

    #[test]
    fn copies_of_rows_expire_as_their_structs_do(partition in partition().prop_map(rows_alone), now in lattice::timestamp()) {
        let (encoded, structs) = forms(&partition);
        let of_structs = structs.rows.iter().map(|(key, row)| EncodedRow::of(key.as_bytes(), row)).collect();
        let of_encoded = encoded.rows.encoded().map(|rows| rows.copies().collect::<Vec<_>>());
        for copies in of_encoded.into_iter().chain([of_structs]) {
            let mut page = RowsBuilder::default();
            copies.iter().for_each(|row| row.copy_to(&mut page));
            let page = Partition { rows: page.finish().unwrap(), ..Partition::default() };
            prop_assert_eq!(page.may_be_purged(), structs.may_be_purged());
            prop_assert_eq!(page.visible(now), structs.clone().visible(now));
        }
    }

    #[test]
    fn the_shown_cells_are_those_of_the_structs(row in lattice::row().prop_map(plain), now in lattice::timestamp()) {
        let (encoded, _) = forms(&Partition::of_row(ClusteringKey::default(), row.clone()));
        for (_, bytes) in encoded.rows.encoded().into_iter().flat_map(kula_lattice::EncodedRows::rows) {
            let found = ShownCells::open(bytes, now);
            prop_assert_eq!(found.has_marker, shown(row.marker.as_ref(), now).is_some());
            let cells = row.cells.iter().filter_map(|(id, cell)| {
                Some(ShownCell { column: id.column, path: &id.path, body: shown(cell.lww.as_ref(), now)? })
            });
            let mut by_column = found.clone();
            for column in row.cells.keys().map(|id| id.column).step_by(2).collect::<BTreeSet<_>>() {
                by_column.skip_to(column);
                prop_assert!(std::iter::from_fn(|| by_column.next_of(column)).eq(found.clone().filter(|cell| cell.column == column)));
            }
            prop_assert_eq!(found.collect::<Vec<_>>(), cells.collect::<Vec<_>>());
        }
    }

    #[test]
    fn both_forms_narrow_alike(
        row in row_of_collections(),
        named in prop::collection::vec(1..5_u64, 0..3),
        whole_bytes_max in prop_oneof![0..200_usize, Just(16 << 10)],
        other_cells_max in prop_oneof![0..80_usize, Just(usize::MAX)],
    ) {
        let ranges = named.into_iter().map(|id| CellRange::column(ColumnId(id))).collect();
        let columns = NamedCells { ranges, whole_bytes_max, other_cells_max, since: None }.into();
        let (mut encoded, mut structs) = forms(&Partition::of_row(ClusteringKey::default(), row.clone()).pruned());
        prop_assert_eq!(encoded.rows.encoded().is_some(), !structs.rows.is_empty());
        let alone = EncodedRow::of(&[], &row).narrowed(&columns).unwrap_or(row);
        [&mut encoded, &mut structs].into_iter().for_each(|form| form.narrow(&columns));
        prop_assert_eq!(&Partition::of_row(ClusteringKey::default(), alone).pruned(), &structs);
        prop_assert_eq!(encoded, structs);
    }

    #[test]
    fn damaged_bytes_decode_alike_or_give_the_same_error(
        partition in partition(),
        damage in prop::collection::vec((any::<Index>(), prop_oneof![0u8..16, any::<u8>()]), 1..40),
    ) {
        for (at, byte) in damage {
            let mut bytes = bytes_of(&partition);
            let at = at.index(bytes.len());
            bytes[at] = byte;
            let bytes = Bytes::from(bytes);
            prop_assert_eq!(decode_partition(&mut Input::new(&bytes).lazily()), decode_partition(&mut Input::new(&bytes)));
        }
    }

    #[test]
    fn encoded_rows_take_other_column_ids_as_their_structs_do(
        partition in partition(),
        mask: u64,
        dropped in prop::option::weighted(0.2, 1..6_u64),
    ) {
        let (encoded, mut decoded) = forms(&partition);
        let Some(rows) = encoded.rows.encoded() else { return Ok(()) };
        let new_id = |id: ColumnId| (Some(id.0) != dropped).then_some(ColumnId(id.0.reverse_bits() ^ mask));
        let Some(renamed) = rows.with_column_ids(&new_id) else {
            prop_assert!(rows.any_part(|part| part.slot.column().is_some_and(|id| new_id(id).is_none())));
            return Ok(());
        };
        for (_, row) in decoded.rows.iter_mut() {
            row.collections = row.collections.iter().map(|(id, floor)| (new_id(*id).unwrap(), *floor)).collect();
            let cell = |(id, cell): (&CellId, &Cell)| {
                (CellId::element(new_id(id.column).unwrap(), id.path.clone()), cell.clone())
            };
            row.cells = row.cells.iter().map(cell).collect();
        }
        let renamed = Partition { rows: renamed.into(), ..encoded };
        prop_assert_eq!(bytes_of(&renamed), bytes_of(&decoded));
        // The maps that were built here have spare capacity, which decoded ones lack.
        prop_assert!(renamed.rows.sizes().eq(forms(&decoded).1.rows.sizes()));
    }
}

fn shown(value: Option<&kula_lattice::Lww>, now: Timestamp) -> Option<&[u8]> {
    Some(value.filter(|value| value.exp.is_none_or(|exp| exp > now))?.body.bytes()?)
}
