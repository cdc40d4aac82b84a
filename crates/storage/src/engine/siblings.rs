//! Counts the live siblings of a cell, and finds the put that would exceed the cap.
//!
//! The siblings of a cell may lie in both memtables and in several SSTables. Each of these knows the most siblings that
//! any of its cells has. Their sum is an upper bound that needs no look at the cell, and it is far below the cap unless
//! somebody writes without reading. Only when it reaches the cap does `Shard::crowded` look at the cell itself.

use kula_lattice::{Cell, CellId, Dots, Live, OpId, Partition, Row, entry::EntryCell, limits::ENTRIES_MANY};
use kula_types::{
    Set,
    limits::{SIBLING_BYTES_MAX, SIBLINGS_MAX},
};

/// Number and size of a cell's siblings, or an upper bound for both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Siblings {
    pub count: usize,
    /// Length of their values.
    pub bytes: usize,
}

impl Siblings {
    /// The siblings that have a value. Several of one operation are one: a client repeated its request.
    pub fn of(dots: &Dots) -> Siblings {
        let mut operations: Set<OpId> = Set::default();
        sum(dots.live.values().filter(|live| live.op_id.is_none_or(|op_id| operations.insert(op_id))))
    }

    /// An upper bound for every cell of the row.
    pub fn most_in_row(row: &Row) -> Siblings {
        let of_cell = |(id, cell): (&CellId, &Cell)| {
            let dots = cell.dots.as_deref()?;
            Some(if EntryCell::of(id).is_some() { Siblings::of_entries(dots) } else { sum(dots.live.values()) })
        };
        row.cells.iter().filter_map(of_cell).fold(Siblings::default(), Siblings::max)
    }

    /// An upper bound for a cell once a write is joined. For entries it holds together with the bounds of earlier writes.
    pub(super) fn after_join(id: &CellId, held: Option<&Cell>, written: &Cell) -> Siblings {
        let Some(new) = written.dots.as_deref() else { return Siblings::default() };
        let held = held.and_then(|cell| cell.dots.as_deref());
        if EntryCell::of(id).is_none() {
            let kept = held.into_iter().flat_map(|held| held.live.iter()).filter(|(dot, _)| !new.seen.contains(**dot));
            return sum(kept.map(|(_, live)| live).chain(new.live.values()));
        }
        let are_many = held.map_or(0, |held| held.live.len()) + new.live.len() >= ENTRIES_MANY;
        Siblings::of_entries(new).max(Siblings { count: if are_many { SIBLINGS_MAX } else { 0 }, bytes: 0 })
    }

    /// The weight of a cell of entries, which has bounds of its own. Near them it counts as full, so that its writes are
    /// looked at. Otherwise it has one byte, which marks a write as one that may be refused.
    pub fn of_entries(dots: &Dots) -> Siblings {
        Siblings { count: if dots.may_refuse_addition() { SIBLINGS_MAX } else { 0 }, bytes: 1 }
    }

    /// An upper bound for every cell of the partition.
    pub fn most_in(partition: &Partition) -> Siblings {
        partition.rows_with_dots().map(Siblings::most_in_row).fold(Siblings::default(), Siblings::max)
    }

    #[must_use]
    pub fn max(self, other: Siblings) -> Siblings {
        Siblings { count: self.count.max(other.count), bytes: self.bytes.max(other.bytes) }
    }

    #[must_use]
    pub fn plus(self, other: Siblings) -> Siblings {
        Siblings { count: self.count.saturating_add(other.count), bytes: self.bytes.saturating_add(other.bytes) }
    }

    #[must_use]
    pub fn times(self, factor: usize) -> Siblings {
        Siblings { count: self.count.saturating_mul(factor), bytes: self.bytes.saturating_mul(factor) }
    }

    /// Whether one more is refused.
    pub fn are_too_many(self) -> bool {
        self.count >= SIBLINGS_MAX || (self.count >= 2 && self.bytes >= SIBLING_BYTES_MAX)
    }
}

fn sum<'a>(living: impl Iterator<Item = &'a Live>) -> Siblings {
    living
        .filter_map(|live| live.body.bytes())
        .fold(Siblings::default(), |sum, body| sum.plus(Siblings { count: 1, bytes: body.len() }))
}

/// Whether a put leaves the number of siblings as it is: it replaces one of those that are held, repeats the operation
/// of one, or arrived before and was replaced since.
pub fn adds_none(put: &Dots, held: &Dots) -> bool {
    if put.live.keys().all(|dot| held.seen.contains(*dot)) {
        return true;
    }
    // A put has seen its own dot too.
    let repeats = |op_id: OpId| put.live.values().any(|live| live.op_id == Some(op_id));
    held.live.iter().any(|(dot, live)| put.seen.contains(*dot) || live.op_id.is_some_and(repeats))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use kula_lattice::{Cell, Context, Join, NewSibling};
    use kula_types::{Actor, Dot, Timestamp};

    fn put(seq: u64, over: &[u64]) -> Dots {
        let dot = |seq| Dot::new(Actor(1), 0, seq).unwrap();
        let context = Context { dots: over.iter().map(|seq| (dot(*seq), seq - 1)).collect(), lww: None };
        let value = NewSibling { hlc: Timestamp::MIN, op_id: None, exp: None, body: Bytes::from_static(b"v") };
        *Cell::causal_put(&context, dot(seq), seq - 1, value).dots.unwrap()
    }

    #[test]
    fn only_a_put_that_is_new_and_replaces_nothing_adds_a_sibling() {
        let mut held = put(1, &[]);
        held.join(put(2, &[1]));
        assert!(!adds_none(&put(3, &[]), &held));
        assert!(!adds_none(&put(3, &[1]), &held), "an old context");
        assert!(adds_none(&put(3, &[2]), &held));
        assert!(adds_none(&put(2, &[1]), &held) && adds_none(&put(1, &[]), &held), "they arrive again");
    }
}
