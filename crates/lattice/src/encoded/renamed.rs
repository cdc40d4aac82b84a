//! Gives the columns of encoded rows other ids, as the restore into another table needs, without their structs.

use super::{EncodedRows, Extent, Index};
use crate::{
    codec::{CellRef, RowHead, put_bytes},
    limits::ENCODED_ROW_BYTES_MAX,
};
use kula_types::ColumnId;

impl EncodedRows {
    /// The same rows with the column ids of `new_id`, which must give no two columns one id. None if a column has no new
    /// id, or if a row outgrows the encoded form.
    #[doc(hidden)]
    pub fn with_column_ids(&self, new_id: &dyn Fn(ColumnId) -> Option<ColumnId>) -> Option<EncodedRows> {
        let (mut bytes, mut index) = (Vec::with_capacity(self.bytes.len()), Index::with_capacity(self.len()));
        let (mut collections, mut cells, mut order) = (Vec::new(), Vec::new(), Vec::<(ColumnId, usize)>::new());
        let mut ordered_for = Vec::new();
        for ((clustering, row), extent) in self.cursors().zip(&self.index) {
            collections.clear();
            for (column, floor) in row.collections() {
                collections.push((new_id(column)?, floor));
            }
            collections.sort_unstable();
            let head = RowHead { floor: row.floor, marker: row.marker, collections: &collections };
            cells.clear();
            cells.extend(row);
            // Neighbouring rows mostly have the same columns, and so the same new order.
            if !cells.iter().map(|cell| cell.column).eq(ordered_for.iter().copied()) {
                ordered_for = cells.iter().map(|cell| cell.column).collect();
                order =
                    ordered_for.iter().zip(0..).map(|(old, at)| Some((new_id(*old)?, at))).collect::<Option<_>>()?;
                order.sort_unstable();
            }
            put_bytes(clustering, &mut bytes);
            let start = bytes.len();
            head.encode_with(order.iter().map(|&(column, at)| CellRef { column, ..cells[at] }), &mut bytes);
            // A key is written again after a cell with another key, so the new order may take more bytes.
            (bytes.len() - start <= ENCODED_ROW_BYTES_MAX).then_some(())?;
            index.push(Extent::new(bytes.len(), extent.page_bytes as usize)?);
        }
        Some(EncodedRows { bytes: bytes.into(), index, facts: self.facts })
    }
}
