//! Splits a state whose siblings are too large for one message.
//!
//! An **outline** is the whole state without the bodies of some siblings. Its digest, its view and its context are
//! those of the whole state. A **part** has only some of the siblings, with their bodies. The other siblings are
//! missing from both `live` and `seen`, so joining a part deletes none of them. Parts that together have all siblings
//! join to the whole state (`docs/mechanism/cell.md`, property 7).

use crate::{Absent, Body, Cell, CellId, Dots, Live, Lww, Partition, Row, SortedMap, entry::EntryCell};
use kula_types::{ClusteringKey, Dot};

impl Dots {
    /// Removes siblings and their dots, as if they had never been received.
    pub fn forget(&mut self, mut is_forgotten: impl FnMut(Dot, &Live) -> bool) {
        let seen = &mut self.seen;
        self.live.retain(|dot, live| {
            let is_forgotten = is_forgotten(*dot, live);
            if is_forgotten {
                seen.remove(*dot, live.prev);
            }
            !is_forgotten
        });
        // The loop changes nothing if the chains are valid. Otherwise it restores live ⊆ seen.
        self.live.iter().for_each(|(dot, live)| seen.insert(*dot, live.prev));
    }
}

impl Partition {
    /// Makes an outline. Siblings keep their bodies, in dot order, as long as these fit `bytes_max` together with the
    /// values of the registers, which always stay.
    pub fn outline(&mut self, bytes_max: usize) {
        if self.rows_with_dots().all(|row| row.cells.values().all(|cell| cell.dots.is_none())) {
            return;
        }
        let value = |lww: &Lww| lww.body.len();
        let of_row = |row: &Row| {
            row.marker.iter().map(value).sum::<usize>()
                + row.cells.values().flat_map(|cell| &cell.lww).map(value).sum::<usize>()
        };
        let registers =
            self.statics.iter().map(|row| of_row(row)).sum::<usize>() + self.rows.values().map(of_row).sum::<usize>();
        let mut left = bytes_max.saturating_sub(registers);
        for row in self.statics.iter_mut().map(AsMut::as_mut).chain(self.rows.iter_mut().map(|(_, row)| row)) {
            // Entries are short, and a fold must never arrive without the total of the additions that it replaces.
            let siblings = row.cells.iter_mut().filter(|(id, _)| EntryCell::of(id).is_none());
            for dots in siblings.filter_map(|(_, cell)| cell.dots.as_mut()) {
                for (_, live) in dots.live.iter_mut().filter(|(_, live)| !live.body.is_omitted()) {
                    let bytes = live.body.len();
                    if bytes > left {
                        // Later bodies are dropped too, even if they would fit, so that the kept ones are a prefix.
                        left = 0;
                        live.body = Body::Absent(Absent::Omitted { bytes: u32::try_from(bytes).unwrap_or(u32::MAX) });
                    }
                    left -= bytes.min(left);
                }
            }
        }
    }

    /// Makes a part of the siblings in `named` that exist here: as many as fit `bytes_max`, in dot order, but at least
    /// one.
    pub fn part(&self, named: &[Dot], bytes_max: usize) -> Partition {
        let (mut left, mut is_any) = (bytes_max, false);
        let mut of_row = |row: &Row| {
            let cells = row.cells.iter().filter_map(|(id, cell)| {
                let mut dots = Dots::default();
                for (dot, live) in cell
                    .dots
                    .iter()
                    .flat_map(|dots| dots.live.iter())
                    .filter(|(dot, _)| named.binary_search(dot).is_ok())
                {
                    let bytes = live.body.len();
                    if bytes > left && is_any {
                        left = 0;
                        continue;
                    }
                    (left, is_any) = (left.saturating_sub(bytes), true);
                    dots.seen.insert(*dot, live.prev);
                    dots.live.insert(*dot, live.clone());
                }
                (!dots.is_empty()).then(|| (id.clone(), Cell { dots: Some(Box::new(dots)), ..Cell::default() }))
            });
            let cells: SortedMap<CellId, Cell> = cells.collect();
            Row { cells, ..Row::default() }
        };
        let statics = self.statics.as_ref().map(|row| Box::new(of_row(row))).filter(|row| !row.is_bottom());
        let rows: SortedMap<ClusteringKey, Row> = self.rows.iter().map(|(at, row)| (at.clone(), of_row(row))).collect();
        Partition { statics, rows, ..Partition::default() }.pruned()
    }
}
