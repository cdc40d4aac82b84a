//! The part of a copy that a replica lacks: the difference of two states of the lattice.
//!
//! The state joined with that part has the same digest as the state joined with the whole copy.

use crate::{
    Body, Join, Lww, Partition, Row,
    entry::{Entry, EntryCell},
};
use kula_types::Key;

impl Partition {
    /// This copy without the tombstones and cells that `held` has or hides. If `held` is only a part of the replica's
    /// state, the result can have more than the replica lacks, but never less.
    #[must_use]
    pub fn lacking_in(mut self, held: &Partition) -> Partition {
        self.floor.take_if(|floor| Some(*floor) <= held.floor);
        self.ranges = self.ranges.above(held.floor).exceeding(&held.ranges);
        if let Some(statics) = &mut self.statics {
            statics.keep_lacking(held.statics.as_deref(), held.floor);
        }
        for (clustering, row) in self.rows.iter_mut() {
            row.keep_lacking(held.rows.get(clustering), held.floor_over(clustering, held.floor));
        }
        self.pruned()
    }
}

impl Row {
    /// `enclosing` is the replica's highest floor over the row.
    fn keep_lacking(&mut self, held: Option<&Row>, enclosing: Option<Key>) {
        let Some(mut before) = held.cloned() else { return self.compact(None, enclosing) };
        before.compact(None, enclosing);
        let mut after = before.clone();
        after.join(self.clone());
        after.compact(None, enclosing);

        self.floor.take_if(|_| after.floor <= before.floor);
        self.marker.take_if(|_| !is_replaced(before.marker.as_ref(), after.marker.as_ref()));
        self.collections.retain(|column, _| after.collections.get(column) > before.collections.get(column));
        self.cells.retain(|id, cell| {
            let Some(after) = after.cells.get(id) else { return false };
            let Some(before) = before.cells.get(id) else { return true };
            cell.floor.take_if(|_| after.floor <= before.floor);
            cell.lww.take_if(|_| !is_replaced(before.lww.as_ref(), after.lww.as_ref()));
            cell.dots.take_if(|_| after.dots == before.dots);
            // A sibling must stay with the dead dots that it replaces. An addition to a counter replaces none.
            if let (Some(dots), Some(known), Some(EntryCell::Counter)) =
                (&mut cell.dots, &before.dots, EntryCell::of(id))
            {
                dots.forget(|dot, live| {
                    known.seen.covers(dot, live.prev) && matches!(live.entry(), Ok(Entry::Sole(_)))
                });
            }
            true
        });
    }
}

/// Whether a join has given a register another value. The stub of an expired value shows the same as that value.
fn is_replaced(before: Option<&Lww>, after: Option<&Lww>) -> bool {
    match (before, after) {
        (Some(before), Some(after)) if after.body == Body::STUB && after.exp.is_some() => {
            (before.key, before.exp) != (after.key, after.exp)
        }
        _ => after.is_some() && after != before,
    }
}
