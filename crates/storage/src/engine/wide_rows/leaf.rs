//! Neighbouring rows of a wide partition: in one buffer while all are small and plain, and else each in its own.

use crate::{
    engine::{encoded_row::StoredRow, leaves},
    limits::LEAF_ROWS_MAX,
};
use kula_lattice::{Columns, PackedRows, PlainRow, RowsBuilder};
use std::{
    cmp::Ordering,
    mem,
    ops::{Bound, Range},
    sync::Arc,
};

/// Bytes of a row's place in a list that is half full.
const PLACE_BYTES: usize = 2 * size_of::<StoredRow>();
/// Allowance for the allocator's rounding of a leaf's buffers.
const ROUNDING_BYTES: usize = 256;

/// The position of the row with a key, or as `Err` that which it would get.
pub(super) type Found = Result<usize, usize>;

/// Invariant: the keys strictly ascend.
pub(super) enum Leaf {
    Packed(PackedRows),
    Loose { rows: Vec<StoredRow>, heap_bytes: usize },
}

/// The end of a write in its leaf.
#[derive(Default)]
pub(super) struct Cursor {
    /// The position after the last row that was written.
    pub end: usize,
    pub is_in_last_leaf: bool,
}

impl Default for Leaf {
    fn default() -> Leaf {
        Leaf::Packed(PackedRows::default())
    }
}

/// The rows are measured again, because their copies have less spare room.
impl Clone for Leaf {
    fn clone(&self) -> Leaf {
        match self {
            Leaf::Packed(rows) => Leaf::Packed(rows.clone()),
            Leaf::Loose { rows, .. } => Leaf::loose(rows.clone()),
        }
    }
}

impl leaves::Leaf for Leaf {
    type Key = [u8];
    type Bound = Arc<[u8]>;
    type Weight = usize;
    type Cursor = Cursor;

    fn bound_bytes(bound: &Arc<[u8]>) -> usize {
        bound.len()
    }

    #[inline]
    fn heap_bytes(&self) -> usize {
        match self {
            Leaf::Packed(rows) => ROUNDING_BYTES + rows.heap_bytes(),
            Leaf::Loose { heap_bytes, .. } => ROUNDING_BYTES + heap_bytes,
        }
    }

    #[inline]
    fn weight(&self) -> usize {
        self.count()
    }

    /// A full leaf has at least two rows.
    #[inline]
    fn is_full(&self) -> bool {
        match self {
            Leaf::Packed(rows) => rows.is_full(),
            Leaf::Loose { rows, .. } => rows.len() > LEAF_ROWS_MAX,
        }
    }

    /// The spare room stays on the side of the write, so rows that come in either order leave full buffers behind.
    fn split(&mut self, Cursor { end, is_in_last_leaf }: Cursor) -> leaves::Lower<Leaf> {
        let count = self.count();
        let lower = if is_in_last_leaf && end == count {
            self.take(0..count)
        } else if end > count / 2 {
            self.take(0..count / 2)
        } else {
            let upper = self.take(count / 2..count);
            mem::replace(self, upper)
        };
        // A zero byte after a key makes the least key above it.
        let bound = lower.clustering(lower.count() - 1).iter().copied().chain([0]).collect();
        [(bound, lower)].into()
    }
}

impl Leaf {
    fn loose(rows: Vec<StoredRow>) -> Leaf {
        Leaf::Loose { heap_bytes: rows.iter().map(bytes_of).sum(), rows }
    }

    #[inline]
    pub fn count(&self) -> usize {
        match self {
            Leaf::Packed(rows) => rows.len(),
            Leaf::Loose { rows, .. } => rows.len(),
        }
    }

    #[inline]
    pub fn clustering(&self, at: usize) -> &[u8] {
        match self {
            Leaf::Packed(rows) => rows.clustering(at),
            Leaf::Loose { rows, .. } => rows[at].clustering(),
        }
    }

    #[inline]
    pub fn page_bytes(&self, at: usize) -> usize {
        match self {
            Leaf::Packed(rows) => rows.page_bytes(at),
            Leaf::Loose { rows, .. } => rows[at].page_bytes(),
        }
    }

    pub fn encoded_bytes(&self, range: Range<usize>) -> usize {
        match self {
            Leaf::Packed(rows) => rows.entries(range).len(),
            Leaf::Loose { rows, .. } => rows[range].iter().map(StoredRow::encoded_bytes).sum(),
        }
    }

    /// Searches the rows from `low` on, and looks at `guess` first.
    #[inline]
    pub fn search(&self, key: &[u8], mut low: usize, mut guess: usize) -> Found {
        let mut high = self.count();
        while low < high {
            let at = guess.clamp(low, high - 1);
            match self.clustering(at).cmp(key) {
                Ordering::Less => low = at + 1,
                Ordering::Equal => return Ok(at),
                Ordering::Greater => high = at,
            }
            guess = low.midpoint(high);
        }
        Err(low)
    }

    /// The positions of the rows between two bounds.
    pub fn within(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Range<usize> {
        let position = |found: Found, is_after: bool| found.map_or_else(|at| at, |at| at + usize::from(is_after));
        let start = match from {
            Bound::Unbounded => 0,
            Bound::Included(key) => position(self.search(key, 0, 0), false),
            Bound::Excluded(key) => position(self.search(key, 0, 0), true),
        };
        start..match to {
            Bound::Unbounded => self.count(),
            Bound::Included(key) => position(self.search(key, start, usize::MAX), true),
            Bound::Excluded(key) => position(self.search(key, start, usize::MAX), false),
        }
    }

    /// Copies a row into the buffer if it is new or replaces the whole of an old one. Returns whether it did.
    #[inline]
    pub fn try_pack(&mut self, found: Found, new: &PlainRow<'_>) -> bool {
        let Leaf::Packed(rows) = self else { return false };
        found.ok().is_none_or(|at| new.supersedes(&rows.row(at))) && rows.try_put(found, new)
    }

    /// Replaces a row, or the lack of one, by what `change` makes of it.
    pub fn change(&mut self, found: Found, change: impl FnOnce(Option<StoredRow>) -> Option<StoredRow>) {
        let (Ok(at) | Err(at)) = found;
        match self {
            Leaf::Loose { rows, heap_bytes } => {
                let held = found.ok().map(|at| rows.remove(at));
                *heap_bytes -= held.as_ref().map_or(0, bytes_of);
                if let Some(row) = change(held) {
                    *heap_bytes += bytes_of(&row);
                    rows.insert(at, row);
                }
            }
            Leaf::Packed(packed) => {
                let copy = |packed: &PackedRows, at| StoredRow::Encoded(packed.row(at).copy());
                let changed = change(found.ok().map(|at| copy(packed, at)));
                if changed.as_ref().and_then(StoredRow::plain).is_some_and(|row| packed.try_put(found, &row)) {
                    return;
                }
                packed.remove(at..at + usize::from(found.is_ok()));
                if let Some(row) = changed {
                    let mut rows: Vec<_> = (0..packed.len()).map(|at| copy(packed, at)).collect();
                    rows.insert(at, row);
                    *self = Leaf::loose(rows);
                }
            }
        }
    }

    /// Moves the rows at one end to a leaf without spare room.
    fn take(&mut self, range: Range<usize>) -> Leaf {
        match self {
            Leaf::Packed(rows) => Leaf::Packed(rows.take(range)),
            // The next rows may be small again.
            Leaf::Loose { rows, .. } if range.len() == rows.len() => mem::take(self),
            Leaf::Loose { rows, heap_bytes } => {
                let taken = rows.drain(range).inspect(|row| *heap_bytes -= bytes_of(row)).collect();
                rows.shrink_to(2 * rows.len());
                Leaf::loose(taken)
            }
        }
    }

    pub fn copy_to(&self, range: Range<usize>, page: &mut RowsBuilder, columns: Option<&Columns>) {
        match self {
            Leaf::Packed(rows) => rows.copy_to(range, page),
            Leaf::Loose { rows, .. } => rows[range].iter().for_each(|row| row.copy_to(page, columns)),
        }
    }
}

fn bytes_of(row: &StoredRow) -> usize {
    PLACE_BYTES + row.heap_bytes()
}
