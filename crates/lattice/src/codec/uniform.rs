//! Reads a row as one `INSERT` of single values leaves it, with fewer checks than `RowCursor` needs.
//!
//! In such a row the marker and all cells have one key and one expiry, and there is no floor. So nothing hides anything, and
//! each cell only repeats two bytes of flags. The reader accepts only bytes that `decode_row` accepts.

use super::{cursor::Reader, parts::*};
use kula_types::{ColumnId, Key, Timestamp};

#[derive(Clone, Copy, Debug)]
pub(crate) struct UniformRow {
    pub key: Key,
    pub exp: Option<Timestamp>,
    pub cells: usize,
    /// Bytes of the encoded row.
    pub len: usize,
}

impl UniformRow {
    /// The row at the start of `bytes`, if it is uniform and its marker has no body. `visit` gets each cell, perhaps
    /// also of a row that then turns out to be of another kind.
    #[inline]
    pub fn read(bytes: &[u8], mut visit: impl FnMut(ColumnId, &[u8])) -> Option<UniformRow> {
        let mut reader = Reader::new(bytes);
        reader.byte().filter(|flags| *flags == ROW_MARKER | ROW_CELLS)?;
        let marker = reader.value().filter(|marker| marker.body.is_some_and(<[u8]>::is_empty))?;
        let cells = reader.count(ROW_CELLS)?;
        let value_flags = KEY_SAME | if marker.exp.is_some() { VALUE_EXPIRES } else { 0 };
        let mut last_column = None;
        for _ in 0..cells {
            reader.byte().filter(|flags| *flags == CELL_VALUE)?;
            let column = reader.word().filter(|column| Some(*column) > last_column)?;
            last_column = Some(column);
            reader.byte().filter(|flags| *flags == value_flags)?;
            if let Some(exp) = marker.exp {
                reader.word().filter(|micros| micros.cast_signed() == exp.micros())?;
            }
            visit(ColumnId(column), reader.bytes()?);
        }
        Some(UniformRow { key: marker.key, exp: marker.exp, cells, len: bytes.len() - reader.rest.len() })
    }

    /// Lists the column and the bytes of each cell, and returns the bytes before the first. None unless all cells of the valid
    /// `row` repeat its marker's key. Only then do their bytes not depend on their order.
    #[inline]
    pub fn split<'a>(row: &'a [u8], cells: &mut Vec<(ColumnId, &'a [u8])>) -> Option<&'a [u8]> {
        let mut reader = Reader::new(row);
        reader.byte().filter(|flags| *flags == ROW_MARKER | ROW_CELLS)?;
        reader.value()?;
        let count = reader.count(ROW_CELLS)?;
        let head = &row[..row.len() - reader.rest.len()];
        cells.clear();
        for _ in 0..count {
            let cell = reader.rest;
            reader.byte().filter(|flags| *flags == CELL_VALUE)?;
            let column = ColumnId(reader.word()?);
            if reader.byte().filter(|flags| flags & !VALUE_EXPIRES == KEY_SAME)? & VALUE_EXPIRES != 0 {
                reader.word()?;
            }
            reader.bytes()?;
            cells.push((column, &cell[..cell.len() - reader.rest.len()]));
        }
        Some(head)
    }

    /// Appends a cell of `split` under another column.
    #[inline]
    pub fn put_cell(cell: &[u8], column: ColumnId, out: &mut Vec<u8>) {
        let id_at = out.len() + size_of_val(&CELL_VALUE);
        out.extend_from_slice(cell);
        out[id_at..id_at + size_of::<u64>()].copy_from_slice(&column.0.to_le_bytes());
    }

    /// Whether two valid rows each have one key for their marker and for values of the same columns, and `new` has the later.
    pub fn overwrites(new: &[u8], old: &[u8]) -> bool {
        #[inline(always)]
        fn open(row: &mut Reader<'_>) -> Option<(Key, usize)> {
            row.byte().filter(|flags| *flags == ROW_MARKER | ROW_CELLS)?;
            Some((row.value()?.key, row.count(ROW_CELLS)?))
        }
        #[inline(always)]
        fn next_column(row: &mut Reader<'_>) -> Option<u64> {
            row.byte().filter(|flags| *flags == CELL_VALUE)?;
            let column = row.word()?;
            if row.byte().filter(|flags| flags & !VALUE_EXPIRES == KEY_SAME)? & VALUE_EXPIRES != 0 {
                row.word()?;
            }
            row.bytes().map(|_| column)
        }
        let (mut new, mut old) = (Reader::new(new), Reader::new(old));
        let (Some((key, cells)), Some((old_key, old_cells))) = (open(&mut new), open(&mut old)) else { return false };
        key.beats(old_key)
            && cells == old_cells
            && (0..cells).all(|_| next_column(&mut new).is_some_and(|column| Some(column) == next_column(&mut old)))
    }
}
