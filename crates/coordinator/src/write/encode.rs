//! Encodes a mutation straight from its row changes, if each names another row, and no cell twice.
//!
//! Nothing is joined then, so the structs of `rows::delta` are not needed. The bytes are the same.

use super::rows::{ChangeKeys, Defaults};
use crate::row_change::{CellChange, RowAction, RowChange};
use bytes::Bytes;
use kula_fault::{Mutant, planted};
use kula_lattice::{
    CellId, Mutation,
    codec::{CellRef, RowHead, ValueRef, put_bytes},
};
use kula_types::{ColumnId, Key};
use smallvec::SmallVec;

/// Estimated bytes of a row beside its key and its cells, of a value beside its path and its body, and of a floor.
const ROW_BYTES: usize = 40;
const VALUE_BYTES: usize = 21;
const FLOOR_BYTES: usize = 56;

/// The bytes of `empty` with the changes as its delta; None if they need `rows::delta`.
pub(super) fn mutation(empty: &Mutation, changes: &[RowChange], defaults: &Defaults<'_>) -> Option<Bytes> {
    let (mut rows, mut bytes) = (SmallVec::<[_; 32]>::with_capacity(changes.len()), 0);
    for change in changes {
        let (clustering, cells) = match &change.action {
            RowAction::Update { cells, .. } if cells.is_empty() => return None,
            RowAction::Insert { clustering, cells } | RowAction::Update { clustering, cells } => {
                (clustering, &cells[..])
            }
            RowAction::DeleteRow { clustering } => (clustering, &[][..]),
            RowAction::UpdateStatics { .. } | RowAction::DeleteRange { .. } | RowAction::DeletePartition => {
                return None;
            }
        };
        bytes += ROW_BYTES + clustering.as_bytes().len() + cells.iter().map(estimate).sum::<usize>();
        rows.push((clustering.as_bytes(), cells, change));
    }
    if planted(Mutant::LastChangeLost) && rows.len() > 1 {
        rows.pop();
    }
    sort_distinct(&mut rows, |row| row.0)?;
    let mut out = empty.encode_before_rows(rows.len(), bytes);
    let mut cells = SmallVec::<[(&CellId, Option<&Bytes>); 32]>::new();
    let mut collections = SmallVec::<[(ColumnId, Key); 4]>::new();
    for &(clustering, changed, change) in &rows {
        let ChangeKeys { values, delete, expires } = defaults.keys_of(change);
        cells.clear();
        collections.clear();
        for cell in changed {
            match cell {
                CellChange::Put { id, value } => cells.push((id, Some(value))),
                CellChange::Delete { id } => cells.push((id, None)),
                CellChange::DeleteElements { column } => collections.push((*column, delete)),
                CellChange::ReplaceElements { column } => collections.push((*column, values.floor_of(*column))),
            }
        }
        sort_distinct(&mut cells, |cell| cell.0)?;
        sort_distinct(&mut collections, |collection| collection.0)?;
        let value = |key, body| ValueRef { key, exp: expires, body: Some(body) };
        let head = RowHead {
            floor: change.action.is_delete().then_some(delete),
            marker: matches!(change.action, RowAction::Insert { .. }).then(|| value(values.usual, &[][..])),
            collections: &collections,
        };
        let cells = cells.iter().map(|&(id, body)| CellRef {
            column: id.column,
            path: &id.path,
            value: body.map(|body| value(values.of(id.column), &body[..])),
            floor: body.is_none().then_some(delete),
        });
        put_bytes(clustering, &mut out);
        head.encode_with(cells, &mut out);
    }
    Some(out.into())
}

/// Sorts the items. None if two have one key.
#[inline]
fn sort_distinct<T, K: Ord>(items: &mut [T], key: impl Fn(&T) -> K) -> Option<()> {
    let ascend = |items: &[T]| items.is_sorted_by(|one, other| key(one) < key(other));
    if ascend(items) {
        return Some(());
    }
    items.sort_unstable_by_key(&key);
    ascend(items).then_some(())
}

fn estimate(change: &CellChange) -> usize {
    match change {
        CellChange::Put { id, value } => VALUE_BYTES + id.path.len() + value.len(),
        CellChange::Delete { id } => FLOOR_BYTES + id.path.len(),
        CellChange::DeleteElements { .. } | CellChange::ReplaceElements { .. } => FLOOR_BYTES,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::{Actor, ClusteringKey, Dot, Horizon, PartitionKey, TableId, Timestamp, Token};
    use proptest::{collection::vec, option, prelude::*};
    use std::time::Duration;

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    fn change() -> impl Strategy<Value = RowChange> {
        let bytes = || vec(0..3_u8, 0..3).prop_map(Bytes::from);
        let cell =
            (0..6, (0..4_u64).prop_map(ColumnId), bytes(), bytes()).prop_map(
                |(kind, column, path, value)| match kind {
                    0 => CellChange::DeleteElements { column },
                    1 => CellChange::ReplaceElements { column },
                    2 => CellChange::Delete { id: CellId::element(column, path) },
                    _ => CellChange::Put { id: CellId::element(column, path), value },
                },
            );
        let action =
            (0..12, bytes().prop_map(ClusteringKey), vec(cell, 0..5)).prop_map(
                |(kind, clustering, cells)| match kind {
                    0 => RowAction::UpdateStatics { cells },
                    1 | 2 => RowAction::DeleteRow { clustering },
                    3..7 => RowAction::Update { clustering, cells },
                    _ => RowAction::Insert { clustering, cells },
                },
            );
        (option::of((1..4_i64).prop_map(at)), option::of(Just(Duration::from_secs(1))), action)
            .prop_map(|(timestamp, ttl, action)| RowChange { timestamp, ttl, action })
    }

    proptest! {
        #[test]
        fn the_bytes_are_those_of_the_delta(changes in vec(change(), 0..4), epoch in 0..3_u32, expires in option::of(Just(at(9))), except in option::of(Just(at(2)))) {
            let mid = Dot::new(Actor(1), epoch, 1).unwrap();
            let (ties, table) = (crate::write::ties::Ties::ByValue { except }, &*crate::fixture::UNNAMED);
            let (defaults, key) = (Defaults { date: at(2), expires, wall: at(5), mid, ties, table }, PartitionKey::copy_from(b"k"));
            let empty = Mutation { table: TableId([1; 16]), token: Token(1), key, mid, previous: 0, delta: Default::default() };
            match mutation(&empty, &changes, &defaults) {
                Some(found) => {
                    let horizon = Horizon { date: at(1), epoch: 2 };
                    let is_below = changes.iter().any(|change| defaults.keys_of(change).delete.is_below(horizon));
                    let delta = crate::write::rows::delta(changes, None, defaults);
                    prop_assert_eq!(is_below, delta.reaches_below(horizon));
                    prop_assert_eq!(found, Mutation { delta, ..empty }.encode());
                }
                None => {
                    let is_simple = matches!(&changes[0].action, RowAction::Insert { cells, .. } if cells.len() < 2);
                    prop_assert!(changes.len() > 1 || !is_simple);
                }
            }
        }
    }
}
