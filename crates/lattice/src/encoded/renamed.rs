//! Gives the columns of encoded rows other ids, as the restore into another table needs, without their structs.

use super::{EncodedRows, Extent, Index, open, split};
use crate::{
    codec::{CellRef, RowHead, UniformRow},
    limits::encoded_bytes_max,
};
use kula_types::ColumnId;

/// The order of a row's cells under their new ids. It is kept, because neighbouring rows mostly have the same columns.
struct NewOrder<'a> {
    new_id: &'a dyn Fn(ColumnId) -> Option<ColumnId>,
    old_ids: Vec<ColumnId>,
    /// Each cell's new column and old position.
    cells: Vec<(ColumnId, usize)>,
}

impl NewOrder<'_> {
    #[inline]
    fn of(&mut self, old_ids: impl Iterator<Item = ColumnId> + Clone) -> Option<&[(ColumnId, usize)]> {
        if !old_ids.clone().eq(self.old_ids.iter().copied()) {
            self.cells =
                old_ids.clone().zip(0..).map(|(old, at)| Some(((self.new_id)(old)?, at))).collect::<Option<_>>()?;
            self.cells.sort_unstable();
            self.old_ids = old_ids.collect();
        }
        Some(&self.cells)
    }
}

impl EncodedRows {
    /// The same rows with the column ids of `new_id`, which must give no two columns one id. None if a column has no new
    /// id, or if a row outgrows the encoded form.
    pub fn with_column_ids(&self, new_id: &dyn Fn(ColumnId) -> Option<ColumnId>) -> Option<EncodedRows> {
        let (mut bytes, mut index) = (Vec::with_capacity(self.bytes.len()), Index::with_capacity(self.len()));
        let (mut collections, mut cells, mut uniform_cells) = (Vec::new(), Vec::new(), Vec::new());
        let mut order = NewOrder { new_id, old_ids: Vec::new(), cells: Vec::new() };
        for (entry, extent) in self.entries().zip(&self.index) {
            let row = split(entry).1;
            let key_bytes = entry.len() - row.len();
            let start = bytes.len() + key_bytes;
            if let Some(head) = UniformRow::split(row, &mut uniform_cells) {
                bytes.extend_from_slice(&entry[..key_bytes + head.len()]);
                for &(column, at) in order.of(uniform_cells.iter().map(|(column, _)| *column))? {
                    UniformRow::put_cell(uniform_cells[at].1, column, &mut bytes);
                }
            } else {
                let row = open(row);
                collections.clear();
                for (column, floor) in row.collections() {
                    collections.push((new_id(column)?, floor));
                }
                collections.sort_unstable();
                let head = RowHead { floor: row.floor, marker: row.marker, collections: &collections };
                cells.clear();
                cells.extend(row);
                let order = order.of(cells.iter().map(|cell| cell.column))?;
                bytes.extend_from_slice(&entry[..key_bytes]);
                head.encode_with(order.iter().map(|&(column, at)| CellRef { column, ..cells[at] }), &mut bytes);
            }
            // A key is written again after a cell with another key, so the new order may take more bytes.
            (bytes.len() - start <= encoded_bytes_max(open(row).cells_left())).then_some(())?;
            index.push(Extent::new(bytes.len(), extent.page_bytes as usize)?);
        }
        Some(EncodedRows { bytes: bytes.into(), index, facts: self.facts })
    }
}
