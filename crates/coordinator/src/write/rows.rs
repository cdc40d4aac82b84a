//! Makes the delta of a write's row changes, and checks them before anything is sent.

use super::{
    date::check_date,
    ties::{Ties, ValueKeys},
};
use crate::{
    error::CoordinatorError,
    row_change::{CellChange, RowAction, RowChange},
};
use kula_fault::{Mutant, planted};
use kula_lattice::{Body, Cell, CellId, Join, Lww, OpId, Partition, RangeFloors, Row, Slice, SortedMap, idempotency};
use kula_schema::Table;
use kula_types::{
    ClusteringKey, Dot, Key, PartitionKey, Timestamp,
    limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX},
};
use smallvec::SmallVec;
use std::ops::Bound;

/// The date and lifetime of changes that have none of their own.
#[derive(Clone, Copy)]
pub(crate) struct Defaults<'a> {
    pub date: Timestamp,
    pub expires: Option<Timestamp>,
    /// The cluster's time, from which lifetimes count.
    pub wall: Timestamp,
    /// The id of the mutation.
    pub mid: Dot,
    pub ties: Ties,
    pub table: &'a Table,
}

/// Refuses timestamps far ahead of `wall`, the cluster's time. `date` is that of the changes which have none of their own.
pub(super) fn check_dates(
    changes: &[RowChange],
    date: Option<Timestamp>,
    wall: Timestamp,
) -> Result<(), CoordinatorError> {
    changes
        .iter()
        .filter_map(|change| change.timestamp.or(date))
        .try_for_each(|given| check_date(given, wall).map(drop))
}

/// Checks sizes.
pub(super) fn check(changes: &[RowChange]) -> Result<(), CoordinatorError> {
    for RowChange { action, .. } in changes {
        match action {
            RowAction::Insert { clustering, cells } | RowAction::Update { clustering, cells } => {
                check_position(clustering)?;
                cells.iter().try_for_each(check_cell)?;
            }
            RowAction::UpdateStatics { cells } => cells.iter().try_for_each(check_cell)?,
            RowAction::DeleteRow { clustering } => check_position(clustering)?,
            RowAction::DeleteRange { range: Slice { from, to } } => {
                for bound in [from, to] {
                    match bound {
                        Bound::Included(position) | Bound::Excluded(position) => check_position(position)?,
                        Bound::Unbounded => {}
                    }
                }
            }
            RowAction::DeletePartition => {}
        }
    }
    Ok(())
}

/// Checks the dates and sizes of a write as its coordinator will, so that a front end can refuse several writes before it
/// sends the first. `date` is the client's date of the request, `wall` the cluster's time.
pub fn check_rows(
    key: &PartitionKey,
    changes: &[RowChange],
    date: Option<Timestamp>,
    wall: Timestamp,
) -> Result<(), CoordinatorError> {
    check_dates(changes, date, wall)?;
    check_sizes(key, changes)
}

/// As `check_rows`, for a table that takes any timestamp.
pub fn check_sizes(key: &PartitionKey, changes: &[RowChange]) -> Result<(), CoordinatorError> {
    check_key(key.as_bytes().len())?;
    check(changes)
}

fn check_position(clustering: &ClusteringKey) -> Result<(), CoordinatorError> {
    check_key(clustering.as_bytes().len())
}

fn check_cell(change: &CellChange) -> Result<(), CoordinatorError> {
    match change {
        CellChange::Put { value, .. } if value.len() > VALUE_BYTES_MAX => {
            Err(CoordinatorError::ValueTooLarge { bytes: value.len(), max: VALUE_BYTES_MAX })
        }
        CellChange::Put { id, .. } | CellChange::Delete { id } => check_key(id.path.len()),
        CellChange::DeleteElements { .. } | CellChange::ReplaceElements { .. } => Ok(()),
    }
}

fn check_key(bytes: usize) -> Result<(), CoordinatorError> {
    if bytes > KEY_BYTES_MAX { Err(CoordinatorError::KeyLength { bytes, max: KEY_BYTES_MAX }) } else { Ok(()) }
}

/// The rows that the changes touch, and those between them.
pub(super) fn touched(changes: &[RowChange]) -> Slice {
    let slices = changes.iter().map(|change| change.action.slice()).filter(|slice| !slice.is_void());
    slices.reduce(|one, other| one.hull(&other)).unwrap_or_else(Slice::void)
}

/// The changes as one delta. `op_id` is carried by the marker of the row if the write only inserts one, and else by that
/// of the static row.
pub(crate) fn delta(mut changes: Vec<RowChange>, op_id: Option<OpId>, defaults: Defaults<'_>) -> Partition {
    let is_insert = matches!(&changes[..], [RowChange { timestamp: None, action: RowAction::Insert { .. }, .. }]);
    let (in_row, in_statics) = if is_insert { (op_id, None) } else { (None, op_id) };
    if planted(Mutant::LastChangeLost) && changes.len() > 1 {
        changes.pop();
    }
    let (mut rows, mut deltas) = (Vec::with_capacity(changes.len()), SmallVec::<[Partition; 1]>::new());
    for change in changes {
        match delta_of(change, in_row, defaults) {
            Part::Row(clustering, row) => rows.push((clustering, row)),
            Part::Head(head) => deltas.push(head),
        }
    }
    rows.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
    if rows.is_sorted_by(|(one, _), (other, _)| one < other) {
        let rows = SortedMap::from_sorted(rows).unwrap_or_else(|| unreachable!("the rows ascend"));
        deltas.push(Partition { rows, ..Partition::default() });
    } else {
        deltas.extend(rows.into_iter().map(|(clustering, row)| Partition::of_row(clustering, row)));
    }
    // An announcement has no hint of its own, so replicas that missed it would differ until a repair.
    deltas.extend(in_row.map(|id| idempotency::announcement(Key::of(defaults.date, defaults.mid), id)));
    if in_statics.is_some() {
        let marker = idempotency::marker(Key::of(defaults.date, defaults.mid), defaults.expires, in_statics);
        deltas.push(of_statics(Row { marker: Some(marker), ..Row::default() }));
    }
    if deltas.len() > 1 { merged(deltas.into_vec(), merge) } else { deltas.pop() }.unwrap_or_default()
}

/// The delta of one change.
enum Part {
    Row(ClusteringKey, Row),
    /// A partition without rows.
    Head(Partition),
}

/// The keys and the expiry that a change gives to what it writes. All keys have one timestamp and epoch.
pub(super) struct ChangeKeys {
    pub values: ValueKeys,
    pub delete: Key,
    pub expires: Option<Timestamp>,
}

impl Defaults<'_> {
    #[inline]
    pub(super) fn keys_of(&self, change: &RowChange) -> ChangeKeys {
        let mut date = change.timestamp.unwrap_or(self.date);
        if planted(Mutant::OwnTimestampCapped) {
            date = date.min(self.date);
        }
        let expires = change.ttl.map_or(self.expires, |ttl| Some(self.wall.saturating_add(ttl)));
        let values = ValueKeys::new(self.ties, self.table, &change.action, date, self.mid);
        let delete = Key::delete_in(date, self.mid.epoch());
        ChangeKeys { values, delete, expires }
    }
}

fn delta_of(change: RowChange, op_id: Option<OpId>, defaults: Defaults<'_>) -> Part {
    let keys = defaults.keys_of(&change);
    let (delete, row_of) = (keys.delete, |cells: Vec<CellChange>| changed_row(cells, &keys));
    match change.action {
        RowAction::Insert { clustering, cells } => {
            let marker = Some(idempotency::marker(keys.values.usual, keys.expires, op_id));
            Part::Row(clustering, Row { marker, ..row_of(cells) })
        }
        RowAction::Update { clustering, cells } => Part::Row(clustering, row_of(cells)),
        RowAction::UpdateStatics { cells } => Part::Head(of_statics(row_of(cells))),
        RowAction::DeleteRow { clustering } => Part::Row(clustering, Row { floor: Some(delete), ..Row::default() }),
        RowAction::DeleteRange { range: Slice { from, to } } => {
            Part::Head(Partition { ranges: RangeFloors::one(from, to, delete), ..Partition::default() })
        }
        // One tombstone for the whole partition, which also wins over writes of the same date.
        RowAction::DeletePartition => Part::Head(Partition { floor: Some(delete), ..Partition::default() }),
    }
}

fn of_statics(row: Row) -> Partition {
    Partition { statics: Some(Box::new(row)), ..Partition::default() }
}

fn changed_row(mut changes: Vec<CellChange>, keys: &ChangeKeys) -> Row {
    fn id_of(change: &CellChange) -> Option<&CellId> {
        match change {
            CellChange::Put { id, .. } | CellChange::Delete { id } => Some(id),
            CellChange::DeleteElements { .. } | CellChange::ReplaceElements { .. } => None,
        }
    }
    changes.sort_unstable_by(|one, other| id_of(one).cmp(&id_of(other)));
    let (mut row, &ChangeKeys { ref values, delete, expires }) = (Row::default(), keys);
    let mut cells: Vec<(CellId, Cell)> = Vec::with_capacity(changes.len());
    let mut add = |id: CellId, cell: Cell| match cells.last_mut() {
        Some((last, held)) if CellId::cmp(last, &id).is_eq() => merge_cells(held, cell),
        _ => cells.push((id, cell)),
    };
    for change in changes {
        match change {
            CellChange::Put { id, value } => {
                let key = values.of(id.column);
                add(id, Cell::put(key, expires, value));
            }
            CellChange::Delete { id } => add(id, Cell { floor: Some(delete), ..Cell::default() }),
            CellChange::DeleteElements { column } => row.collections.join(SortedMap::one(column, delete)),
            CellChange::ReplaceElements { column } => {
                row.collections.join(SortedMap::one(column, values.floor_of(column)))
            }
        }
    }
    Row { cells: SortedMap::from_sorted(cells).unwrap_or_else(|| unreachable!("the changes were sorted")), ..row }
}

/// Merges neighbours until one part is left. So each part is moved log n times, however the changes are ordered.
fn merged<T>(mut parts: Vec<T>, merge: impl Fn(&mut T, T)) -> Option<T> {
    while parts.len() > 1 {
        let mut pairs = Vec::with_capacity(parts.len().div_ceil(2));
        let mut rest = parts.into_iter();
        while let Some(mut first) = rest.next() {
            if let Some(second) = rest.next() {
                merge(&mut first, second);
            }
            pairs.push(first);
        }
        parts = pairs;
    }
    parts.pop()
}

/// Like `Join::join`, but Cassandra's rule also decides between two values with the same key.
fn merge(partition: &mut Partition, other: Partition) {
    partition.floor.join(other.floor);
    partition.ranges.join(other.ranges);
    match (&mut partition.statics, other.statics) {
        (Some(statics), Some(other)) => merge_rows(statics, *other),
        (statics, other) => *statics = statics.take().or(other),
    }
    partition.rows.merge_with(other.rows, merge_rows);
}

fn merge_rows(row: &mut Row, other: Row) {
    row.floor.join(other.floor);
    row.collections.join(other.collections);
    merge_values(&mut row.marker, other.marker);
    row.cells.merge_with(other.cells, merge_cells);
}

fn merge_cells(cell: &mut Cell, other: Cell) {
    cell.floor.join(other.floor);
    merge_values(&mut cell.lww, other.lww);
}

fn merge_values(value: &mut Option<Lww>, other: Option<Lww>) {
    fn order(value: &Lww) -> (Key, bool, Option<Timestamp>, &Body) {
        (value.key, value.exp.is_some(), value.exp, &value.body)
    }
    if other.as_ref().map(order) > value.as_ref().map(order) {
        *value = other;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use kula_lattice::CellId;
    use kula_types::{Actor, ColumnId};
    use proptest::prelude::*;
    use std::time::Duration;

    const NOW: i64 = 1_000_000;

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    fn row(text: &str) -> ClusteringKey {
        ClusteringKey::copy_from(text.as_bytes())
    }

    fn cell(column: u64) -> CellId {
        CellId::simple(ColumnId(column))
    }

    fn element(path: &'static str) -> CellId {
        CellId::element(ColumnId(9), Bytes::from_static(path.as_bytes()))
    }

    fn put(id: CellId, value: &'static str) -> CellChange {
        CellChange::Put { id, value: Bytes::from_static(value.as_bytes()) }
    }

    fn update(clustering: &str, cells: Vec<CellChange>) -> RowChange {
        RowChange::new(RowAction::Update { clustering: row(clustering), cells })
    }

    fn insert(clustering: &str, cells: Vec<CellChange>) -> RowChange {
        RowChange::new(RowAction::Insert { clustering: row(clustering), cells })
    }

    fn defaults(seq: u64, date: i64) -> Defaults<'static> {
        let (mid, ties) = (Dot::new(Actor(1), 0, seq).unwrap(), Ties::ById);
        Defaults { date: at(date), expires: None, wall: at(NOW), mid, ties, table: &crate::fixture::UNNAMED }
    }

    /// The rows that a reader sees, as `row: column=value ..`; the static row is `static`.
    fn seen(partition: &Partition, now: i64) -> Vec<String> {
        let view = partition.view(at(now), None);
        let text = |name: &str, row: &kula_lattice::RowView| {
            let cells = row.cells.iter().filter_map(|(id, cell)| {
                let body = cell.lww.as_ref()?.body.bytes()?.clone();
                let path = String::from_utf8_lossy(&id.path);
                Some(format!(" {}{path}={}", id.column.0, String::from_utf8_lossy(&body)))
            });
            format!("{name}:{}", cells.collect::<String>())
        };
        let statics = Some(text("static", &view.statics)).filter(|_| !view.statics.cells.is_empty());
        let name = |at: &ClusteringKey| String::from_utf8_lossy(at.as_bytes()).into_owned();
        statics.into_iter().chain(view.rows.iter().map(|(at, row)| text(&name(at), row))).collect()
    }

    /// The visible rows after these writes, each with a later date than the one before.
    fn after(writes: Vec<Vec<RowChange>>) -> Vec<String> {
        let mut partition = Partition::default();
        for (seq, changes) in (1..).zip(writes) {
            partition.join(delta(changes, None, defaults(seq, NOW + i64::try_from(seq).unwrap())));
        }
        seen(&partition, NOW + 1_000)
    }

    #[test]
    fn an_inserted_row_outlives_its_cells_and_an_updated_one_does_not() {
        let null = |clustering| update(clustering, vec![CellChange::Delete { id: cell(1) }]);
        let both = vec![insert("a", vec![put(cell(1), "x")]), update("b", vec![put(cell(1), "y")])];
        assert_eq!(after(vec![both.clone()]), ["a: 1=x", "b: 1=y"]);
        assert_eq!(after(vec![both, vec![null("a"), null("b")]]), ["a:"]);
    }

    #[test]
    fn a_collection_is_replaced_whole_and_changed_by_element() {
        let first = vec![update("a", vec![put(element("x"), "1"), put(element("y"), "2")])];
        let replace = CellChange::ReplaceElements { column: ColumnId(9) };
        let other = vec![update("a", vec![replace, put(element("z"), "3")])];
        assert_eq!(after(vec![first.clone(), other]), ["a: 9z=3"]);
        let less = vec![update("a", vec![CellChange::Delete { id: element("x") }])];
        assert_eq!(after(vec![first.clone(), less]), ["a: 9y=2"]);
        let none = vec![update("a", vec![CellChange::DeleteElements { column: ColumnId(9) }])];
        assert_eq!(after(vec![first, none]), [] as [&str; 0]);
    }

    #[test]
    fn deletes_reach_as_far_as_they_say() {
        let rows = || ["a", "b", "c", "d"].map(|at| insert(at, vec![put(cell(1), "x")])).to_vec();
        let statics = RowChange::new(RowAction::UpdateStatics { cells: vec![put(cell(2), "s")] });
        let first = [rows(), vec![statics]].concat();
        let delete = |action| after(vec![first.clone(), vec![RowChange::new(action)]]);
        assert_eq!(
            delete(RowAction::DeleteRow { clustering: row("b") }),
            ["static: 2=s", "a: 1=x", "c: 1=x", "d: 1=x"]
        );
        let range = Slice { from: Bound::Excluded(row("a")), to: Bound::Included(row("c")) };
        assert_eq!(delete(RowAction::DeleteRange { range }), ["static: 2=s", "a: 1=x", "d: 1=x"]);
        assert_eq!(delete(RowAction::DeletePartition), [] as [&str; 0]);
    }

    #[test]
    fn each_change_has_its_own_lifetime() {
        let short = RowChange { ttl: Some(Duration::from_millis(1)), ..update("a", vec![put(cell(1), "x")]) };
        let partition = delta(vec![short, update("a", vec![put(cell(2), "y")])], None, defaults(1, NOW));
        assert_eq!(seen(&partition, NOW), ["a: 1=x 2=y"]);
        assert_eq!(seen(&partition, NOW + 1_000), ["a: 2=y"]);
    }

    #[test]
    fn a_batch_dated_anew_keeps_the_dates_that_its_client_gave() {
        let given = RowChange { timestamp: Some(at(5)), ..update("a", vec![put(cell(1), "old")]) };
        let range = Slice { from: Bound::Unbounded, to: Bound::Excluded(row("b")) };
        let old_range = RowChange { timestamp: Some(at(5)), ..RowChange::new(RowAction::DeleteRange { range }) };
        let later = Slice { from: Bound::Included(row("b")), to: Bound::Unbounded };
        let own = vec![update("a", vec![put(cell(2), "new")]), RowChange::new(RowAction::DeleteRange { range: later })];
        let changes = [vec![given, old_range], own].concat();
        let mutation = |delta| kula_lattice::Mutation {
            table: kula_types::TableId([1; 16]),
            token: kula_types::Token(1),
            key: kula_types::PartitionKey::copy_from(b"k"),
            mid: Dot::new(Actor(1), 0, 3).unwrap(),
            previous: 0,
            delta,
        };
        // The date goes down to that of the neighbouring range, so that the two become one.
        for date in [5, NOW, NOW + 7] {
            let written = mutation(delta(changes.clone(), None, defaults(3, NOW)));
            let redated = written.redated(at(NOW), at(date), Dot::new(Actor(1), 0, 3).unwrap(), 0);
            assert_eq!(redated, mutation(delta(changes.clone(), None, defaults(3, date))));
            assert_eq!(kula_lattice::Mutation::decode(&redated.encode()).unwrap(), redated);
        }
    }

    #[test]
    fn what_is_too_long_or_dated_too_far_ahead_is_refused() {
        let refusal = |change| check_rows(&PartitionKey::copy_from(b"k"), &[change], None, at(NOW)).unwrap_err();
        // The year 5000.
        let far = Some(at(95_617_584_000_000_000));
        let delete = vec![CellChange::Delete { id: cell(1) }];
        for change in [update("a", delete), RowChange::new(RowAction::DeletePartition)] {
            let error = refusal(RowChange { timestamp: far, ..change });
            assert!(matches!(error, CoordinatorError::ClockAhead { .. }), "{error}");
        }
        let long = ClusteringKey(vec![7; KEY_BYTES_MAX + 1].into());
        let ends = Slice { from: Bound::Unbounded, to: Bound::Included(long.clone()) };
        for action in [RowAction::DeleteRow { clustering: long.clone() }, RowAction::DeleteRange { range: ends }] {
            assert!(matches!(refusal(RowChange::new(action)), CoordinatorError::KeyLength { .. }));
        }
        let path = vec![CellChange::Delete { id: CellId::element(ColumnId(1), long.0) }];
        assert!(matches!(refusal(update("a", path)), CoordinatorError::KeyLength { .. }));
        let large = CellChange::Put { id: cell(1), value: vec![0; VALUE_BYTES_MAX + 1].into() };
        assert!(matches!(refusal(update("a", vec![large])), CoordinatorError::ValueTooLarge { .. }));
    }

    /// A batch of a change with the client's date, far below what an owner has, and of one without.
    #[test]
    fn a_batch_is_not_dated_anew_for_what_hides_only_old_dates() {
        use crate::{Change, KeyWrite, fixture, machine::Effect};
        use kula_replica::{Origin, ReplicaError, ReplicaOp};
        let old = RowChange { timestamp: Some(at(5)), ..update("a", vec![put(cell(1), "old")]) };
        let change = Change::Rows(vec![old, update("a", vec![put(cell(2), "new")])]);
        let mut coordinator = fixture::Coordinator::new(1, 1, 0, fixture::ring(1, 3, 3, Default::default()));
        let (_, sends) = coordinator.write(KeyWrite { change, ..fixture::put("lww", "k", "") });
        let Some(Effect::Send { tag, op: ReplicaOp::Apply { mutation: first, .. }, .. }) = sends.into_iter().next()
        else {
            panic!()
        };
        let mut refuse = |tag, date| {
            let answer = fixture::answered(Err(ReplicaError::Outranked { date: at(date) }));
            coordinator.step(fixture::replied(tag, answer))
        };
        let again = refuse(tag, 900);
        let [Effect::Send { tag, op: ReplicaOp::Apply { mutation, origin }, .. }] = &again[..] else {
            panic!("{again:?}")
        };
        assert_eq!((mutation, *origin), (&first, Origin::Client { began: None, basis: None }));
        let anew = refuse(*tag, fixture::WALL_START + 9);
        assert!(matches!(anew[0], Effect::Redated), "{anew:?}");
    }

    fn changes() -> impl Strategy<Value = Vec<RowChange>> {
        let value = prop::sample::select(vec!["", "a", "b"]);
        let cell = (0u64..3, value, any::<bool>()).prop_map(|(column, value, is_delete)| {
            if is_delete { CellChange::Delete { id: cell(column) } } else { put(cell(column), value) }
        });
        let clustering = prop::sample::select(vec!["a", "b"]);
        let date = prop::sample::select(vec![None, Some(at(NOW)), Some(at(NOW - 1))]);
        let ttl = prop::sample::select(vec![None, Some(Duration::from_secs(1)), Some(Duration::from_secs(2))]);
        let change = (clustering, prop::collection::vec(cell, 1..3), date, ttl);
        let change = change.prop_map(|(at, cells, timestamp, ttl)| RowChange { timestamp, ttl, ..update(at, cells) });
        prop::collection::vec(change, 1..12)
    }

    proptest! {
        /// The rule of Cassandra for equal dates, cell by cell.
        #[test]
        fn within_a_write_the_order_of_changes_does_not_matter(changes in changes()) {
            let partition = delta(changes.clone(), None, defaults(1, NOW));
            let mut winners = std::collections::BTreeMap::new();
            for RowChange { timestamp, ttl, action } in &changes {
                let RowAction::Update { clustering, cells } = action else { unreachable!() };
                for change in cells {
                    let date = timestamp.unwrap_or(at(NOW));
                    let (id, rank) = match change {
                        CellChange::Put { id, value } => (id, (date, false, *ttl, Some(value.clone()))),
                        CellChange::Delete { id } => (id, (date, true, None, None)),
                        _ => unreachable!(),
                    };
                    let winner = winners.entry((clustering.clone(), id.clone())).or_insert_with(|| rank.clone());
                    *winner = rank.max(winner.clone());
                }
            }
            let view = partition.view(at(NOW), None);
            for ((clustering, id), (_, _, _, value)) in winners {
                let row = view.rows.iter().find(|(at, _)| *at == clustering);
                let shown = row.and_then(|(_, row)| row.cell(&id)?.lww.as_ref()?.body.bytes().cloned());
                prop_assert_eq!(shown, value, "{:?} {:?}", clustering, id);
            }
        }
    }
}
