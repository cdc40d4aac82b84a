//! Conditions on clustering columns as slices of a partition.

use crate::{
    condition::{Condition, check_bytes, check_count, edge, excluded, in_key},
    refusal::Refusal,
    term::Context,
};
use bytes::Bytes;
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

/// The values of the conditions on the clustering columns after those with `=` or `IN`.
pub(crate) struct Bounds {
    pub from: Bound<Vec<Bytes>>,
    pub to: Bound<Vec<Bytes>>,
    /// The values of `!=` and `NOT IN`.
    pub excluded: Vec<Vec<Bytes>>,
}

impl Bounds {
    pub fn of(
        from: &Bound<Box<Condition>>,
        to: &Bound<Box<Condition>>,
        negations: &[Condition],
        context: Context,
    ) -> Result<Bounds, Refusal> {
        Ok(Bounds { from: edge(from, context)?, to: edge(to, context)?, excluded: excluded(negations, context)? })
    }

    /// The slices for each combination of values of the first columns.
    pub fn slices(&self, columns: &[KeyColumn], combinations: &[Vec<Bytes>]) -> Result<Vec<Slice>, Refusal> {
        let (from, to) = (self.from.as_ref().map(Vec::as_slice), self.to.as_ref().map(Vec::as_slice));
        if !self.excluded.is_empty() {
            // Each excluded value makes a slice with a copy of the first columns.
            let bytes = |all: &[Vec<Bytes>]| all.iter().flatten().map(Bytes::len).sum::<usize>();
            check_count(combinations.len().saturating_mul(self.excluded.len()))?;
            check_bytes(bytes(combinations) * self.excluded.len() + bytes(&self.excluded) * combinations.len())?;
        }
        let mut all = Vec::new();
        for equal in combinations {
            let between = slices(columns, equal, from, to).map_err(in_key)?;
            all.extend(without(between, columns, equal, &self.excluded).map_err(in_key)?);
        }
        Ok(all)
    }
}

/// The slices without the rows whose columns after `equal` have one of the `excluded` values. They stay in the order of rows.
fn without<V: AsRef<[u8]> + Clone>(
    slices: Vec<Slice>,
    columns: &[KeyColumn],
    equal: &[V],
    excluded: &[Vec<V>],
) -> Result<Vec<Slice>, ValueError> {
    if excluded.is_empty() {
        return Ok(slices);
    }
    let hole = |values: &Vec<V>| {
        let (first, last) = values.split_at(values.len() - 1);
        clustering_slice(columns, &[equal, first].concat(), Bound::Included(last), Bound::Included(last))
    };
    let mut holes = excluded.iter().map(hole).collect::<Result<Vec<_>, _>>()?;
    holes.sort_by(|a, b| start(a).cmp(&start(b)));
    // Holes may lie within each other, as those of `a != 1 AND (a, b) != (1, 2)`.
    let (mut gaps, mut rest) = (Vec::with_capacity(holes.len() + 1), Some(Slice::all()));
    for hole in &holes {
        let Some(open) = rest else { break };
        let before = |key: &ClusteringKey| Slice { from: Bound::Unbounded, to: Bound::Excluded(key.clone()) };
        let after = |key: &ClusteringKey| Slice { from: Bound::Included(key.clone()), to: Bound::Unbounded };
        gaps.extend(start(hole).map(|key| intersection(&open, &before(key))));
        rest = end(hole).map(|key| intersection(&open, &after(key)));
    }
    gaps.extend(rest);
    let left = slices.iter().flat_map(|slice| gaps.iter().map(move |gap| intersection(slice, gap)));
    Ok(left.filter(|slice| !slice.is_void()).collect())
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
        fn a_row_is_in_one_slice_if_its_tuple_lies_between_the_bounds_and_is_not_excluded(
            orders in vec(select(vec![Order::Ascending, Order::Descending]), 4),
            equal in vec(0..3, 0..=1),
            from in bound(),
            to in bound(),
            excluded in vec(vec(0..3, 1..=3), 0..4),
        ) {
            let columns: Vec<_> = orders.iter().map(|order| KeyColumn { ty: Native::Int.into(), order: *order }).collect();
            let (from_bytes, to_bytes) = (from.as_ref().map(|tuple| bytes(tuple)), to.as_ref().map(|tuple| bytes(tuple)));
            let slices = slices(
                &columns,
                &bytes(&equal),
                from_bytes.as_ref().map(Vec::as_slice),
                to_bytes.as_ref().map(Vec::as_slice),
            ).unwrap();
            let holes = Vec::from_iter(excluded.iter().map(|tuple| bytes(tuple)));
            let slices = without(slices, &columns, &bytes(&equal), &holes).unwrap();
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
                let is_wanted = row.starts_with(&equal) && is_after && is_before && excluded.iter().all(|tuple| rest(tuple) != *tuple);
                prop_assert_eq!(found, usize::from(is_wanted), "{:?}", row);
            }
        }
    }
}
