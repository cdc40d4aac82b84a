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
            self.skip_key()?;
        }
        self.has_marker = flags & ROW_MARKER != 0 && self.value().is_some();
        if flags & ROW_COLLECTIONS != 0 {
            for _ in 0..self.reader.varint()? {
                self.reader.word()?;
                self.skip_key()?;
            }
        }
        if flags & ROW_CELLS == 0 { None } else { self.reader.varint() }
    }

    /// Passes over a key, and returns the byte with its tag.
    #[inline(always)]
    fn skip_key(&mut self) -> Option<u8> {
        let flags = self.reader.byte()?;
        let (bytes, varints) = match flags & KEY_TAG_MASK {
            KEY_SAME => return Some(flags),
            KEY_DELETE => (8, 0),
            KEY_DOT => (16, 1),
            _ => (16, 2),
        };
        self.reader.take(bytes)?;
        for _ in 0..varints {
            while self.reader.byte()? >= 0x80 {}
        }
        Some(flags)
    }

    /// Reads a value, and returns its body if it is shown.
    #[inline(always)]
    fn value(&mut self) -> Option<&'a [u8]> {
        let flags = self.skip_key()?;
        let has_expired = flags & VALUE_EXPIRES != 0 && self.reader.word()?.cast_signed() <= self.now.micros();
        if flags & VALUE_STUB != 0 { None } else { self.reader.bytes().filter(|_| !has_expired) }
    }
}

impl<'a> Iterator for ShownCells<'a> {
    type Item = ShownCell<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<ShownCell<'a>> {
        loop {
            self.left = self.left.checked_sub(1)?;
            let flags = self.reader.byte()?;
            if flags & CELL_SAME_COLUMN == 0 {
                self.column = ColumnId(self.reader.word()?);
            }
            let path = if flags & CELL_PATH == 0 { &[] } else { self.reader.bytes()? };
            let body = if flags & CELL_VALUE == 0 { None } else { self.value() };
            if flags & CELL_FLOOR != 0 {
                self.skip_key()?;
            }
            if let Some(body) = body {
                return Some(ShownCell { column: self.column, path, body });
            }
        }
    }
}
