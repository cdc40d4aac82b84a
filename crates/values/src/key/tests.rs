//! Keys sort as their values do, and read back.

use super::*;
use crate::{Native, compare, generate, normal};
use proptest::prelude::*;
use std::cmp::Ordering;

fn column(ty: impl Into<Type>, order: Order) -> KeyColumn {
    KeyColumn { ty: ty.into(), order }
}

fn columns() -> impl Strategy<Value = Vec<KeyColumn>> {
    let order = prop_oneof![Just(Order::Ascending), Just(Order::Descending)];
    let column = (generate::types(true), order).prop_map(|(ty, order)| column(ty.freeze(), order));
    prop::collection::vec(column, 1..4)
}

/// A row's values.
type Row = Vec<Vec<u8>>;

fn row(columns: &[KeyColumn]) -> BoxedStrategy<Row> {
    columns.iter().fold(Just(Vec::new()).boxed(), |row, column| {
        let longer = |(mut row, value): (Row, Vec<u8>)| {
            row.push(value);
            row
        };
        (row, generate::values(&column.ty)).prop_map(longer).boxed()
    })
}

/// Compares rows column by column.
fn compare_rows(columns: &[KeyColumn], a: &[Vec<u8>], b: &[Vec<u8>]) -> Ordering {
    let mut orders = columns.iter().zip(a.iter().zip(b)).map(|(column, (a, b))| match column.order {
        Order::Ascending => compare(&column.ty, a, b),
        Order::Descending => compare(&column.ty, b, a),
    });
    orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
}

fn table() -> impl Strategy<Value = (Vec<KeyColumn>, Row, Row)> {
    columns().prop_flat_map(|columns| (Just(columns.clone()), row(&columns), row(&columns)))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_500))]

    #[test]
    fn a_partition_key_is_recognised_by_its_values_alone(
        pairs in prop::collection::vec([prop::collection::vec(0..2_u8, 0..3), prop::collection::vec(0..2_u8, 0..3)], 1..3),
    ) {
        let side = |at: usize| pairs.iter().map(|pair| &pair[at][..]).collect::<Vec<_>>();
        if let Ok(key) = partition_key(&side(0)) {
            prop_assert!(is_partition_key_of(side(0).into_iter().map(Some), &key));
            prop_assert_eq!(is_partition_key_of(side(1).into_iter().map(Some), &key), side(0) == side(1));
        }
    }

    #[test]
    fn keys_compare_as_their_values((columns, a, b) in table()) {
        let (a_key, b_key) = (clustering_key(&columns, &a).unwrap(), clustering_key(&columns, &b).unwrap());
        prop_assert_eq!(a_key.cmp(&b_key), compare_rows(&columns, &a, &b), "{:?} {:?}", a_key, b_key);
    }

    #[test]
    fn a_key_reads_back_as_equal_values_of_the_same_key((columns, row, _) in table()) {
        let key = clustering_key(&columns, &row).unwrap();
        let back = clustering_values(&columns, &key).unwrap();
        prop_assert_eq!(compare_rows(&columns, &row, &back), Ordering::Equal);
        for (column, value) in columns.iter().zip(&back) {
            prop_assert_eq!(&normal(&column.ty, value).unwrap(), value);
        }
        prop_assert_eq!(clustering_key(&columns, &back).unwrap(), key);
    }

    /// A slice holds the rows whose first columns are equal and whose next one is within the bounds, and no others.
    #[test]
    fn a_slice_holds_what_its_condition_says((columns, a, b) in table(), equal in 0usize..3, from in 0..3, to in 0..3) {
        let equal = equal.min(columns.len() - 1);
        let bound = |kind, row: &Row| match kind {
            0 => Bound::Unbounded,
            1 => Bound::Included(vec![row[equal].clone()]),
            _ => Bound::Excluded(vec![row[equal].clone()]),
        };
        // The bounds are the first row's own values, which the second row's are compared with.
        let (from, to) = (bound(from, &a), bound(to, &a));
        let slice = clustering_slice(&columns, &a[..equal], from.as_ref().map(|v| &v[..]), to.as_ref().map(|v| &v[..])).unwrap();
        for row in [&a, &b] {
            let order = compare(&columns[equal].ty, &row[equal], &a[equal]);
            let after = match from { Bound::Unbounded => true, Bound::Included(_) => order.is_ge(), Bound::Excluded(_) => order.is_gt() };
            let before = match to { Bound::Unbounded => true, Bound::Included(_) => order.is_le(), Bound::Excluded(_) => order.is_lt() };
            let alike = compare_rows(&columns[..equal], row, &a).is_eq();
            let key = clustering_key(&columns, row).unwrap();
            prop_assert_eq!(slice.contains(&key), alike && after && before, "{:?} in {:?}", key, slice);
        }
    }

    /// Each key has one form: bytes that are no form of a value are refused.
    #[test]
    fn a_changed_key_is_refused_or_is_the_key_of_what_it_reads_as((columns, row, _) in table(), at: prop::sample::Index, byte: u8, len in 0usize..60) {
        let mut bytes = clustering_key(&columns, &row).unwrap().0.to_vec();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        bytes.truncate(len.max(at + 1));
        let key = ClusteringKey(bytes.into());
        if let Ok(values) = clustering_values(&columns, &key) {
            prop_assert_eq!(clustering_key(&columns, &values).unwrap(), key);
        }
    }

    #[test]
    fn partition_keys_read_back(values in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..5), 2..4)) {
        let key = partition_key(&values).unwrap();
        prop_assert_eq!(partition_key_values(values.len(), &key).unwrap(), values);
    }
}

/// The examples of `docs/format/clustering-key.md`: such keys are on disk, and must never change.
#[test]
fn the_bytes_are_those_of_the_format() {
    use Native::*;
    use Order::*;
    let hex = |columns: &[KeyColumn], values: &[&[u8]]| {
        let key = clustering_key(columns, values).unwrap();
        key.as_bytes().iter().map(|byte| format!("{byte:02x} ")).collect::<String>().trim_end().to_string()
    };
    let examples = [
        hex(&[column(Text, Ascending), column(Int, Ascending)], &[b"a", &[0, 0, 0, 1]]),
        hex(&[column(Int, Descending)], &[&[0xFF; 4]]),
        hex(&[column(Varint, Ascending)], &[&[1, 0]]),
        hex(&[column(Decimal, Ascending)], &[&[0, 0, 0, 2, 0xFF, 0x6A]]),
        hex(&[column(Type::set(Int.into()).unwrap().freeze(), Ascending)], &[&[0, 0, 0, 1, 0, 0, 0, 4, 0, 0, 0, 1]]),
    ];
    let page = include_str!("../../../../docs/format/clustering-key.md");
    for example in examples {
        assert!(page.contains(&format!("| `{example}` |")), "{example}");
    }
    assert_eq!(hex(&[], &[]), "", "the key of the only row of a partition");
}

#[test]
fn a_row_and_a_partition_are_slices_too() {
    let columns = [column(Native::Int, Order::Ascending), column(Native::Int, Order::Descending)];
    let value = [0u8, 0, 0, 7];
    let none: Bound<&[[u8; 4]]> = Bound::Unbounded;
    assert!(clustering_slice(&columns, &[], none, none).unwrap().is_all());
    let key = clustering_key(&columns, &[value, value]).unwrap();
    assert_eq!(clustering_slice(&columns, &[value, value], none, none).unwrap(), Slice::row(key));
    let both = Bound::Excluded(&[value, value][..]);
    assert_eq!(clustering_slice(&columns, &[], both, none), Err(ValueError::MixedOrder));
}

#[test]
fn keys_that_are_empty_or_too_long_are_refused() {
    assert_eq!(partition_key(&[[0u8; 0]]), Err(ValueError::EmptyKey));
    let long = vec![1u8; KEY_BYTES_MAX + 1];
    assert!(matches!(partition_key(&[&long]), Err(ValueError::KeyLength { .. })));
    assert!(matches!(partition_key(&[&long, &long]), Err(ValueError::KeyLength { .. })));
    let columns = [column(Native::Blob, Order::Ascending)];
    assert!(matches!(clustering_key(&columns, &[&long]), Err(ValueError::StoredLength { sent: 65_537, .. })));
    // Two columns: as Cassandra has them, from which drivers compute the token.
    assert_eq!(partition_key(&[&b"a"[..], b""]).unwrap().as_bytes(), [0, 1, b'a', 0, 0, 0, 0]);
}

/// Fuzzing found a key of 11 bytes that took 200 KB to read.
#[test]
fn a_decimal_whose_key_would_read_back_as_many_zeros_is_refused_both_ways() {
    let columns = [column(Native::Decimal, Order::Ascending)];
    let of_fuzzing = ClusteringKey::copy_from(b"\x40\x01\x7f\x7f\xff\xd3\xbf\xcd\xaa\x65\x7f");
    assert!(clustering_values(&columns, &of_fuzzing).is_err());
    let with_zeros =
        |zeros| crate::number::Decimal { unscaled: num_bigint::BigInt::from(10).pow(zeros), scale: i32::MIN };
    let key = clustering_key(&columns, &[with_zeros(64).to_bytes()]).unwrap();
    assert_eq!(clustering_values(&columns, &key).unwrap(), [with_zeros(64).to_bytes()]);
    assert!(clustering_key(&columns, &[with_zeros(65).to_bytes()]).is_err());
}
