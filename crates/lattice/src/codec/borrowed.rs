//! Writes a row without dots from borrowed parts. The bytes are those that `encode_row` makes of its structs.

use super::{CellRef, ValueRef, parts::*, put_bytes, put_varint};
use kula_types::{ColumnId, Key};

/// The parts of a row that stand before its cells.
#[derive(Clone, Copy, Default)]
pub struct RowHead<'a> {
    pub floor: Option<Key>,
    pub marker: Option<ValueRef<'a>>,
    /// Invariant: the columns strictly ascend.
    pub collections: &'a [(ColumnId, Key)],
}

impl RowHead<'_> {
    /// Appends the row. The cells must strictly ascend, and each must have a value or a floor.
    #[inline]
    pub fn encode_with<'c>(&self, cells: impl ExactSizeIterator<Item = CellRef<'c>>, out: &mut Vec<u8>) {
        let mut keys = Keys::default();
        out.push(
            flag(ROW_FLOOR, self.floor.is_some())
                | flag(ROW_MARKER, self.marker.is_some())
                | flag(ROW_COLLECTIONS, !self.collections.is_empty())
                | flag(ROW_CELLS, cells.len() > 0),
        );
        if let Some(floor) = self.floor {
            keys.put(floor, 0, out);
        }
        if let Some(marker) = self.marker {
            put_value(&mut keys, marker, out);
        }
        if !self.collections.is_empty() {
            put_varint(self.collections.len() as u64, out);
        }
        for (column, floor) in self.collections {
            out.extend_from_slice(&column.0.to_le_bytes());
            keys.put(*floor, 0, out);
        }
        if cells.len() > 0 {
            put_varint(cells.len() as u64, out);
        }
        let mut last = None;
        for CellRef { column, path, value, floor } in cells {
            let is_same = last.replace(column) == Some(column);
            out.push(
                flag(CELL_VALUE, value.is_some())
                    | flag(CELL_FLOOR, floor.is_some())
                    | flag(CELL_PATH, !path.is_empty())
                    | flag(CELL_SAME_COLUMN, is_same),
            );
            if !is_same {
                out.extend_from_slice(&column.0.to_le_bytes());
            }
            if !path.is_empty() {
                put_bytes(path, out);
            }
            if let Some(value) = value {
                put_value(&mut keys, value, out);
            }
            if let Some(floor) = floor {
                keys.put(floor, 0, out);
            }
        }
    }
}

#[inline]
const fn flag(flag: u8, is_set: bool) -> u8 {
    if is_set { flag } else { 0 }
}

#[inline(always)]
fn put_value(keys: &mut Keys, ValueRef { key, exp, body }: ValueRef<'_>, out: &mut Vec<u8>) {
    keys.put(key, flag(VALUE_STUB, body.is_none()) | flag(VALUE_EXPIRES, exp.is_some()), out);
    if let Some(exp) = exp {
        out.extend_from_slice(&exp.micros().to_le_bytes());
    }
    match body {
        Some([]) => out.push(0),
        Some(body) => put_bytes(body, out),
        None => {}
    }
}
