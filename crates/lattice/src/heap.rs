//! The memory that a value takes, for the memory budget of the memtable.
//!
//! Counted are vectors by their capacity, boxes, and the bytes of keys, paths and bodies. Those bytes are slices of the
//! message from which they were decoded, and keep the whole message in memory. So each body is counted with
//! `SLICE_OVERHEAD_BYTES` for the rest of its message. The caller adds its own copy of `Partition` and of the partition
//! key.

use crate::{Body, Cell, CellId, Dots, Live, Lww, Partition, Row, Run};
use bytes::Bytes;
use kula_types::{ClusteringKey, ColumnId, Dot, Key};
use std::mem::size_of;

/// Size of a small mutation besides its body: ids, key, token, fields, reference count and the allocator's rounding.
const SLICE_OVERHEAD_BYTES: usize = 96;

// Every row and cell costs this much before it says anything; rare parts are boxed.
const _: () = assert!(size_of::<Cell>() <= 120 && size_of::<Row>() <= 160 && size_of::<Partition>() <= 96);

impl Partition {
    /// Bytes on the heap, without `size_of::<Partition>()`. Encoded rows count as if they were decoded, which may happen any time.
    pub fn heap_bytes(&self) -> usize {
        let statics = self.statics.as_ref().map_or(0, |row| size_of::<Row>() + row.heap_bytes());
        let (step_capacity, steps) = self.ranges.heap_parts();
        let ranges =
            step_capacity * size_of::<crate::ranges::Step>() + steps.iter().map(|s| s.start.len()).sum::<usize>();
        let rows = self.rows.capacity() * size_of::<(ClusteringKey, Row)>();
        statics + ranges + rows + self.rows.page_bytes()
    }
}

impl Row {
    /// Bytes on the heap, without `size_of::<Row>()`.
    pub fn heap_bytes(&self) -> usize {
        let marker = self.marker.as_ref().map_or(0, Lww::heap_bytes);
        let collections = self.collections.capacity() * size_of::<(ColumnId, Key)>();
        let cells = self.cells.capacity() * size_of::<(CellId, Cell)>();
        let inside = self.cells.iter().map(|(id, cell)| id.path.len() + cell.heap_bytes());
        marker + collections + cells + inside.sum::<usize>()
    }
}

impl Cell {
    /// Bytes on the heap, without `size_of::<Cell>()`.
    pub fn heap_bytes(&self) -> usize {
        let lww = self.lww.as_ref().map_or(0, Lww::heap_bytes);
        lww + self.dots.as_ref().map_or(0, |dots| dots.heap_bytes())
    }
}

impl Dots {
    fn heap_bytes(&self) -> usize {
        self.capacity_bytes() + self.live.values().map(|live| body_bytes(&live.body)).sum::<usize>()
    }

    /// The bytes of boxed dots without the bodies.
    pub(crate) fn capacity_bytes(&self) -> usize {
        size_of::<Dots>() + self.live.capacity() * size_of::<(Dot, Live)>() + self.seen.capacity() * size_of::<Run>()
    }
}

impl Lww {
    fn heap_bytes(&self) -> usize {
        body_bytes(&self.body)
    }
}

pub(crate) fn body_bytes(body: &Body) -> usize {
    value_heap_bytes(body.bytes().map_or(0, Bytes::len))
}

pub(crate) const fn value_heap_bytes(len: usize) -> usize {
    if len == 0 { 0 } else { len + SLICE_OVERHEAD_BYTES }
}
