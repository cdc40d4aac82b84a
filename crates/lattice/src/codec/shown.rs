//! Reads the values that a plain row shows, and passes over its keys and floors, which hide nothing in such a row.

use super::{cursor::Reader, parts::*};
use kula_types::{ColumnId, Timestamp};

/// A cell whose value is neither a stub nor expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShownCell<'a> {
    pub column: ColumnId,
    pub path: &'a [u8],
    pub body: &'a [u8],
}

/// An iterator over the shown cells of a row of `EncodedRows`. It checks no more than it needs to stay within the bytes.
#[derive(Clone)]
pub struct ShownCells<'a> {
    /// Whether the row's marker is shown.
    pub has_marker: bool,
    reader: Reader<'a>,
    left: u64,
    column: ColumnId,
    now: Timestamp,
}

impl<'a> ShownCells<'a> {
    #[inline(always)]
    pub fn open(row: &'a [u8], now: Timestamp) -> Self {
        let mut cells = ShownCells { has_marker: false, reader: Reader::new(row), left: 0, column: ColumnId(0), now };
        cells.left = cells.head().unwrap_or(0);
        cells
    }

    /// Reads up to the cells, and returns their number.
    #[inline(always)]
    fn head(&mut self) -> Option<u64> {
        let flags = self.reader.byte()?;
        if flags & ROW_FLOOR != 0 {
            self.reader.skip_key()?;
        }
        self.has_marker = flags & ROW_MARKER != 0 && self.value().is_some();
        if flags & ROW_COLLECTIONS != 0 {
            for _ in 0..self.reader.varint()? {
                self.reader.word()?;
                self.reader.skip_key()?;
            }
        }
        if flags & ROW_CELLS == 0 { None } else { self.reader.varint() }
    }

    /// Reads a value, and returns its body if it is shown.
    #[inline(always)]
    fn value(&mut self) -> Option<&'a [u8]> {
        let flags = self.reader.skip_key()?;
        let has_expired = flags & VALUE_EXPIRES != 0 && self.reader.word()?.cast_signed() <= self.now.micros();
        if flags & VALUE_STUB != 0 { None } else { self.reader.bytes().filter(|_| !has_expired) }
    }

    /// Reads the next cell, of which there must be one. Returns it if it is shown.
    #[inline(always)]
    fn cell(&mut self) -> Option<ShownCell<'a>> {
        self.left -= 1;
        let flags = self.reader.byte()?;
        if flags & CELL_SAME_COLUMN == 0 {
            self.column = ColumnId(self.reader.word()?);
        }
        let path = if flags & CELL_PATH == 0 { &[] } else { self.reader.bytes()? };
        let body = if flags & CELL_VALUE == 0 { None } else { self.value() };
        if flags & CELL_FLOOR != 0 {
            self.reader.skip_key()?;
        }
        Some(ShownCell { column: self.column, path, body: body? })
    }

    #[inline(always)]
    fn next_column(&self) -> Option<ColumnId> {
        let (flags, rest) = self.reader.rest.split_first().filter(|_| self.left > 0)?;
        if flags & CELL_SAME_COLUMN == 0 { Reader::new(rest).word().map(ColumnId) } else { Some(self.column) }
    }

    /// Passes over the cells of lower columns.
    #[inline(always)]
    pub fn skip_to(&mut self, column: ColumnId) {
        while self.next_column().is_some_and(|next| next < column) {
            self.cell();
        }
    }

    /// The next cell if it is of this column. The first cell of another column stays unread.
    #[inline(always)]
    pub fn next_of(&mut self, column: ColumnId) -> Option<ShownCell<'a>> {
        while self.next_column()? == column {
            if let Some(cell) = self.cell() {
                return Some(cell);
            }
        }
        None
    }
}

impl<'a> Iterator for ShownCells<'a> {
    type Item = ShownCell<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<ShownCell<'a>> {
        while self.left > 0 && !self.reader.rest.is_empty() {
            if let Some(cell) = self.cell() {
                return Some(cell);
            }
        }
        None
    }
}
