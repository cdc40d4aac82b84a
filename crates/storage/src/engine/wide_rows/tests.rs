//! The leaves against a map of structs.

use super::*;
use kula_lattice::{Cell, CellId, EncodedRow, Join, Partition, Row, idempotency};
use kula_types::{Actor, ColumnId, Dot, Timestamp};
use proptest::{collection::vec, prelude::*, sample::select};

fn key(number: u16) -> ClusteringKey {
    ClusteringKey::copy_from(&number.to_be_bytes())
}

fn at(micros: i64) -> Timestamp {
    Timestamp::from_micros(micros).unwrap()
}

fn slice() -> impl Strategy<Value = Slice> {
    let keys = || (0..200_u16).prop_map(key);
    let bound =
        || prop_oneof![Just(Bound::Unbounded), keys().prop_map(Bound::Included), keys().prop_map(Bound::Excluded)];
    (bound(), bound()).prop_map(|(from, to)| Slice { from, to }).prop_filter("void", |slice| !slice.is_void())
}

fn row() -> impl Strategy<Value = Row> {
    let bytes = prop_oneof![30 => 0..200_usize, 1 => select(vec![470, 600, 9_000])];
    let put = (1..30_i64, 1..99_u64, 0..2_u64, bytes, prop::option::of(0..9_i64)).prop_map(
        |(micros, sequence, column, bytes, exp)| {
            let (key, exp) = (Key::of(at(micros), Dot::new(Actor(1), 0, sequence).unwrap()), exp.map(at));
            let row = Row::of_cell(CellId::simple(ColumnId(column)), Cell::put(key, exp, vec![7; bytes].into()));
            Row { marker: (column == 0).then(|| idempotency::marker(key, exp, None)), ..row }
        },
    );
    let delete = (1..30_i64).prop_map(|micros| Row { floor: Some(Key::delete_at(at(micros))), ..Row::default() });
    prop_oneof![9 => put, 1 => delete]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..kula_testkit::property() })]

    #[test]
    fn pages_are_those_of_the_joined_rows_and_the_counts_stay_exact(
        first in row(),
        steps in vec((row(), 0..150_u16, 1..40_u16, 1..4_u16, slice(), prop::option::weighted(0.15, 1..40_i64)), 1..24),
    ) {
        let mut rows = WideRows::of(StoredRow::joined(None, NewRow::Decoded(key(0), first.clone())).0, 1);
        let mut model = Partition::of_row(key(0), first);
        for (row, from, count, gap, slice, deleted) in steps {
            let keys = || (0..count).map(|number| key(from + number * gap));
            let encoded: Vec<_> = keys().map(|key| EncodedRow::of(key.as_bytes(), &row)).collect();
            rows.join(encoded.iter().map(|row| NewRow::Plain(row.plain().unwrap())), |held, new| StoredRow::joined(held, new).0);
            model.rows.join(keys().map(|key| (key, row.clone())).collect());
            if let Some(floor) = deleted.map(|micros| Key::delete_at(at(micros))) {
                rows.drop_below(bounds_of(&slice), Some(floor));
                model.rows.iter_mut().filter(|(key, _)| slice.contains(key)).for_each(|(_, row)| row.compact(None, Some(floor)));
            }
            model = model.normal(None);
            let page = Partition { rows: rows.range(&slice, None).finish().unwrap(), ..Partition::default() };
            let limit = SliceLimit { rows: count.into(), is_reverse: gap == 2, ..SliceLimit::NONE };
            prop_assert_eq!(rows.covered(&slice, limit), limit.covered_by(&slice, page.rows.sizes()));
            let (page, expected) = (page.normal(None), model.clone().clip(&slice));
            prop_assert_eq!(page.tombstones(), expected.tombstones());
            prop_assert_eq!(page.clone().visible(at(4)), expected.clone().visible(at(4)));
            prop_assert_eq!(page, expected);
            prop_assert_eq!(rows.count(), model.rows.len());
            prop_assert!(rows.0.is_exact());
        }
    }
}
