//! The approximate stored size of a row's values, and how much of it a later state has freed.

use crate::{Body, CellId, Lww, Row};

/// Approximate bytes of a value's timestamp, id and lengths.
const VALUE_HEADER_BYTES: usize = 16;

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
