//! Conditions on clustering columns as slices of a partition.

use kula_lattice::Slice;
use kula_types::ClusteringKey;
use kula_values::{KeyColumn, ValueError, key::clustering_slice};
use std::ops::Bound;

/// The rows whose first columns have the values `equal`, and whose next columns, compared as a tuple, lie between the
/// bounds: as slices in the order of rows, of which none overlap.
///
/// There is one slice, unless a tuple has columns of different order. With `a` descending and `b` ascending, the rows of
/// `(a, b) > (1, 2)` are those of `a = 1 AND b > 2` and those of `a > 1`, which do not lie side by side.
pub fn slices<V: AsRef<[u8]> + Clone>(
    columns: &[KeyColumn],
    equal: &[V],
    from: Bound<&[V]>,
    to: Bound<&[V]>,
) -> Result<Vec<Slice>, ValueError> {
    match clustering_slice(columns, equal, from, to) {
        Err(ValueError::MixedOrder) => {}
        slice => return Ok(vec![slice?]),
    }
    let lower = column_by_column(columns, equal, from, |bound| (bound, Bound::Unbounded))?;
    let upper = column_by_column(columns, equal, to, |bound| (Bound::Unbounded, bound))?;
    let both = |one: &Slice| upper.iter().map(|other| intersection(one, other)).collect::<Vec<_>>();
    let mut slices: Vec<Slice> = lower.iter().flat_map(both).filter(|slice| !slice.is_void()).collect();
    slices.sort_by(|a, b| start(a).cmp(&start(b)));
    Ok(slices)
}

/// The rows on one side of a tuple. The first column in which a row differs from the tuple decides its side.
fn column_by_column<'v, V: AsRef<[u8]> + Clone>(
    columns: &[KeyColumn],
    equal: &[V],
    bound: Bound<&'v [V]>,
    side: impl Fn(Bound<&'v [V]>) -> (Bound<&'v [V]>, Bound<&'v [V]>),
) -> Result<Vec<Slice>, ValueError> {
    let (Bound::Included(tuple) | Bound::Excluded(tuple)) = bound else {
        return Ok(vec![clustering_slice(columns, equal, Bound::Unbounded, Bound::Unbounded)?]);
    };
    let slice = |at: usize| {
        let value = &tuple[at..=at];
        // A row that is equal in all columns is decided by the last.
        let is_included = matches!(bound, Bound::Included(_)) && at + 1 == tuple.len();
        let (from, to) = side(if is_included { Bound::Included(value) } else { Bound::Excluded(value) });
        clustering_slice(columns, &[equal, &tuple[..at]].concat(), from, to)
    };
    (0..tuple.len()).map(slice).collect()
}

/// Slices of conditions on a part of the key include their beginning and exclude their end.
fn intersection(a: &Slice, b: &Slice) -> Slice {
    let from = start(a).max(start(b)).cloned().map_or(Bound::Unbounded, Bound::Included);
    let to = match (end(a), end(b)) {
        (Some(a), Some(b)) => Bound::Excluded(a.min(b).clone()),
        (one, other) => one.or(other).cloned().map_or(Bound::Unbounded, Bound::Excluded),
    };
    Slice { from, to }
}

/// The key at the slice's start; None if the start is unbounded.
fn start(slice: &Slice) -> Option<&ClusteringKey> {
    if let Bound::Included(key) | Bound::Excluded(key) = &slice.from { Some(key) } else { None }
}

fn end(slice: &Slice) -> Option<&ClusteringKey> {
    if let Bound::Included(key) | Bound::Excluded(key) = &slice.to { Some(key) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_values::{Native, Order, key::clustering_key};
    use proptest::{collection::vec, prelude::*, sample::select};

    fn bytes(numbers: &[i32]) -> Vec<[u8; 4]> {
        numbers.iter().map(|number| number.to_be_bytes()).collect()
    }

    fn bound() -> impl Strategy<Value = Bound<Vec<i32>>> {
        let tuple = || vec(0..3, 1..=3);
        prop_oneof![Just(Bound::Unbounded), tuple().prop_map(Bound::Included), tuple().prop_map(Bound::Excluded)]
    }

    proptest! {
        #[test]
        fn a_row_is_in_one_slice_if_its_tuple_lies_between_the_bounds(
            orders in vec(select(vec![Order::Ascending, Order::Descending]), 4),
            equal in vec(0..3, 0..=1),
            from in bound(),
            to in bound(),
        ) {
            let columns: Vec<_> = orders.iter().map(|order| KeyColumn { ty: Native::Int.into(), order: *order }).collect();
            let (from_bytes, to_bytes) = (from.as_ref().map(|tuple| bytes(tuple)), to.as_ref().map(|tuple| bytes(tuple)));
            let slices = slices(
                &columns,
                &bytes(&equal),
                from_bytes.as_ref().map(Vec::as_slice),
                to_bytes.as_ref().map(Vec::as_slice),
            ).unwrap();
            prop_assert!(slices.is_sorted_by(|a, b| end(a).is_some_and(|end| Some(end) <= start(b))), "{slices:?}");
            for row in 0..81 {
                let row = [row / 27, row / 9 % 3, row / 3 % 3, row % 3];
                let rest = |tuple: &Vec<i32>| row[equal.len()..][..tuple.len()].to_vec();
                let is_after = match &from {
                    Bound::Included(tuple) => rest(tuple) >= *tuple,
                    Bound::Excluded(tuple) => rest(tuple) > *tuple,
                    Bound::Unbounded => true,
                };
                let is_before = match &to {
                    Bound::Included(tuple) => rest(tuple) <= *tuple,
                    Bound::Excluded(tuple) => rest(tuple) < *tuple,
                    Bound::Unbounded => true,
                };
                let key = clustering_key(&columns, &bytes(&row)).unwrap();
                let found = slices.iter().filter(|slice| slice.contains(&key)).count();
                let is_wanted = row.starts_with(&equal) && is_after && is_before;
                prop_assert_eq!(found, usize::from(is_wanted), "{:?}", row);
            }
        }
    }
}
