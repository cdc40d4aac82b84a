//! The approximate stored size of a row's values, and how much of it a later state has freed.

use crate::{Body, Cell, CellId, Lww, Row, Seen, heap::body_bytes};
use std::ops::{Add, Sub};

/// Approximate bytes of a value's timestamp, id and lengths.
const VALUE_HEADER_BYTES: usize = 16;

/// The part that some cells have in the sizes of `Row` with these names, without the capacity of its maps.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Weight {
    pub heap_bytes: usize,
    pub value_bytes: usize,
    pub whole_bytes: usize,
    pub cells: usize,
    pub cells_with_dots: usize,
}

impl Weight {
    /// The weight of a cell. With `among`, only siblings with these dots count. A join changes no others than those which
    /// the write has seen, so the change of this weight is exact, and takes no pass over a counter's entries.
    pub fn of(id: &CellId, cell: &Cell, among: Option<&Seen>) -> Weight {
        let mut weight =
            Weight { heap_bytes: id.path.len(), whole_bytes: id.path.len(), cells: 1, ..Weight::default() };
        if let Some(Lww { body, .. }) = &cell.lww {
            weight.heap_bytes += body_bytes(body);
            weight.value_bytes += VALUE_HEADER_BYTES + id.path.len() + body.len();
            weight.whole_bytes += body.len();
        }
        if let Some(dots) = &cell.dots {
            (weight.heap_bytes, weight.cells_with_dots) = (weight.heap_bytes + dots.capacity_bytes(), 1);
            dots.visit_live(among, |live| {
                weight.heap_bytes += body_bytes(&live.body);
                weight.value_bytes += VALUE_HEADER_BYTES + live.body.len();
            });
        }
        weight
    }

    fn with(self, other: Weight, combine: impl Fn(usize, usize) -> usize) -> Weight {
        Weight {
            heap_bytes: combine(self.heap_bytes, other.heap_bytes),
            value_bytes: combine(self.value_bytes, other.value_bytes),
            whole_bytes: combine(self.whole_bytes, other.whole_bytes),
            cells: combine(self.cells, other.cells),
            cells_with_dots: combine(self.cells_with_dots, other.cells_with_dots),
        }
    }
}

impl Add for Weight {
    type Output = Weight;

    fn add(self, other: Weight) -> Weight {
        self.with(other, usize::add)
    }
}

impl Sub for Weight {
    type Output = Weight;

    fn sub(self, other: Weight) -> Weight {
        self.with(other, usize::sub)
    }
}

impl Row {
    /// Bytes of the values, hidden ones included.
    pub fn value_bytes(&self) -> usize {
        self.bytes_kept_in(self)
    }

    /// Bytes that this row's values take in `later`, which may have replaced, deleted or stubbed them.
    pub fn bytes_kept_in(&self, later: &Row) -> usize {
        let weight =
            |id: Option<&CellId>, body: &Body| VALUE_HEADER_BYTES + id.map_or(0, |id| id.path.len()) + body.len();
        let register = |id, own: &Option<Lww>, later: &Option<Lww>| match (own, later) {
            (Some(own), Some(later)) if own.key == later.key => weight(id, &later.body),
            _ => 0,
        };
        let mut bytes = register(None, &self.marker, &later.marker);
        for (id, own) in self.cells.iter() {
            let Some(later) = later.cells.get(id) else { continue };
            bytes += register(Some(id), &own.lww, &later.lww);
            let siblings = own.dots.iter().flat_map(|dots| dots.live.keys());
            let kept = siblings.filter_map(|dot| later.dots.as_ref()?.live.get(dot));
            bytes += kept.map(|live| weight(None, &live.body)).sum::<usize>();
        }
        bytes
    }
}
