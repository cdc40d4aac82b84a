//! The cell: register, floor and dots (L × F × C), which are joined separately, and the deltas of clients' operations.

use crate::{Body, Context, Dots, Join, Live, Lww, OpId, Seen, codec::compare_paths};
use bytes::Bytes;
use kula_types::{ColumnId, Dot, Key, Timestamp};
use std::cmp::Ordering;

/// The id of a cell within its row.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct CellId {
    pub column: ColumnId,
    /// Empty for a simple column, otherwise the element of a collection.
    pub path: Bytes,
}

/// Bottom is the default; an absent part costs no byte in the codec.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Cell {
    pub lww: Option<Lww>,
    pub floor: Option<Key>,
    pub dots: Option<Box<Dots>>,
}

/// The value of a causal put.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewSibling {
    pub hlc: Timestamp,
    /// The hash of the client's Idempotency-Key, if it gave one.
    pub op_id: Option<OpId>,
    pub exp: Option<Timestamp>,
    pub body: Bytes,
}

impl Ord for CellId {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.column.cmp(&other.column).then_with(|| compare_paths(&self.path, &other.path))
    }
}

impl PartialOrd for CellId {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl CellId {
    /// A column that is not a collection.
    pub const fn simple(column: ColumnId) -> Self {
        CellId { column, path: Bytes::new() }
    }

    pub const fn element(column: ColumnId, path: Bytes) -> Self {
        CellId { column, path }
    }
}

impl Cell {
    /// A last-writer-wins put: a register.
    pub fn put(key: Key, exp: Option<Timestamp>, body: Bytes) -> Self {
        Cell { lww: Some(Lww { key, exp, body: Body::Full(body) }), ..Cell::default() }
    }

    /// A delete at `ts`: a floor above every write at `ts`. It does not affect siblings.
    pub fn delete(ts: Timestamp) -> Self {
        Cell { floor: Some(Key::delete_at(ts)), ..Cell::default() }
    }

    /// A causal put: a live dot, the dots of the context and its own as seen, and a floor at the register value that
    /// the context showed.
    ///
    /// `prev` is the last sequence that the dot's actor minted for this key, or seq − 1 if it does not remember.
    pub fn causal_put(context: &Context, dot: Dot, prev: u64, value: NewSibling) -> Self {
        let NewSibling { hlc, op_id, exp, body } = value;
        let mut dots = Dots::one(dot, Live { hlc, op_id, exp, body: Body::Full(body), prev });
        // Only a write from below a seal can meet such a watermark, and the fence refuses that write.
        for (seen, seen_prev) in context.dots.iter().filter(|(seen, _)| !Seen::is_watermark_over(*seen, dot)) {
            dots.seen.insert(*seen, *seen_prev);
        }
        Cell { floor: context.lww, dots: Some(Box::new(dots)), lww: None }
    }

    /// A causal delete: a causal put without a live dot.
    pub fn causal_delete(context: &Context, dot: Dot, prev: u64) -> Self {
        let mut dots = Dots::default();
        dots.seen.insert(dot, prev);
        for (seen, seen_prev) in &context.dots {
            dots.seen.insert(*seen, *seen_prev);
        }
        Cell { floor: context.lww, dots: Some(Box::new(dots)), lww: None }
    }

    /// Nothing at all.
    pub fn is_bottom(&self) -> bool {
        self.lww.is_none() && self.floor.is_none() && self.dots.as_ref().is_none_or(|dots| dots.is_empty())
    }
}

impl Join for Cell {
    fn join(&mut self, other: Self) {
        self.lww.join(other.lww);
        self.floor.join(other.floor);
        self.dots.join(other.dots);
    }
}
