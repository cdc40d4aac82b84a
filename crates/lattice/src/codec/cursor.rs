//! Reads an encoded row in place, without allocating.
//!
//! The cursor knows rows without dots. It accepts only bytes that `decode_row` accepts, and leaves the naming of errors to it.

use super::{parts::*, read_varint};
use crate::{Body, Cell, CellId, Lww, Row};
use bytes::Bytes;
use kula_types::{Actor, ColumnId, Key, Timestamp, limits::KEY_BYTES_MAX};

/// A register or a marker.
#[derive(Clone, Copy, Debug)]
pub struct ValueRef<'a> {
    pub key: Key,
    pub exp: Option<Timestamp>,
    /// The value's bytes; None for a stub, whose bytes were dropped after they expired.
    pub body: Option<&'a [u8]>,
}

#[derive(Clone, Copy, Debug)]
pub struct CellRef<'a> {
    pub column: ColumnId,
    pub path: &'a [u8],
    pub value: Option<ValueRef<'a>>,
    pub floor: Option<Key>,
}

/// The head of a row, and an iterator over its cells. The iteration ends early at invalid bytes, which `rest` reports.
#[derive(Clone)]
pub struct RowCursor<'a> {
    pub floor: Option<Key>,
    pub marker: Option<ValueRef<'a>>,
    collections: Collections<'a>,
    reader: Reader<'a>,
    cells_left: usize,
    column: Option<ColumnId>,
}

/// The floors of a row's collections, by ascending column.
#[derive(Clone)]
pub struct Collections<'a> {
    reader: Reader<'a>,
    left: usize,
}

#[derive(Clone)]
pub(super) struct Reader<'a> {
    pub rest: &'a [u8],
    last: Option<Key>,
}

/// The preceding timestamp and column, to which the encoding of a cell refers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Context {
    last: Option<Key>,
    column: Option<ColumnId>,
}

impl ValueRef<'_> {
    fn decode(self, keep: impl FnOnce(&[u8]) -> Bytes) -> Lww {
        Lww { key: self.key, exp: self.exp, body: self.body.map_or(Body::STUB, |body| Body::Full(keep(body))) }
    }
}

impl CellRef<'_> {
    /// The structs of the cell. `keep` gets its path and its value.
    pub(crate) fn decode(&self, keep: impl Fn(&[u8]) -> Bytes) -> (CellId, Cell) {
        let lww = self.value.map(|value| value.decode(&keep));
        (CellId::element(self.column, keep(self.path)), Cell { lww, floor: self.floor, dots: None })
    }

    #[inline]
    pub(crate) fn highest(&self) -> Option<Timestamp> {
        self.floor.map(Key::ts).max(self.value.map(|value| value.key.ts()))
    }

    /// The cell's part of `Row::whole_bytes`.
    #[inline]
    pub(crate) fn whole_bytes(&self) -> usize {
        self.path.len() + self.value.and_then(|value| value.body).map_or(0, <[u8]>::len)
    }
}

impl<'a> RowCursor<'a> {
    /// Opens the row at the start of `bytes`. None if its head is invalid.
    #[inline]
    pub fn open(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes);
        let flags = reader.byte().filter(|flags| flags & !ROW_ALL == 0)?;
        let floor = if flags & ROW_FLOOR != 0 { Some(reader.floor()?) } else { None };
        let marker = if flags & ROW_MARKER != 0 { Some(reader.value()?) } else { None };
        let left = reader.count(flags & ROW_COLLECTIONS)?;
        let collections = Collections { reader: reader.clone(), left };
        for _ in 0..left {
            reader.collection()?;
        }
        let cells_left = reader.count(flags & ROW_CELLS)?;
        Some(RowCursor { floor, marker, collections, reader, cells_left, column: None })
    }

    /// A cursor over `count` cells from the middle of a row.
    pub(super) fn resume(cells: &'a [u8], Context { last, column }: Context, count: usize) -> Self {
        let collections = Collections { reader: Reader::new(&[]), left: 0 };
        RowCursor {
            floor: None,
            marker: None,
            collections,
            reader: Reader { rest: cells, last },
            cells_left: count,
            column,
        }
    }

    /// The context of the next cell.
    #[inline]
    pub(super) fn context(&self) -> Context {
        Context { last: self.reader.last, column: self.column }
    }

    /// The number of cells from the next one on.
    #[inline]
    pub fn cells_left(&self) -> usize {
        self.cells_left
    }

    /// The number of bytes from the next cell on.
    #[inline]
    pub(super) fn unread(&self) -> usize {
        self.reader.rest.len()
    }

    /// Takes the next cell if it is an element with the column and the key of the cell before, and has neither a TTL nor a
    /// tombstone. Returns its path and its value.
    #[inline(always)]
    pub(crate) fn next_of_same_write(&mut self) -> Option<(&'a [u8], &'a [u8])> {
        let (left, mut reader) = (self.cells_left.checked_sub(1)?, Reader::new(self.reader.rest));
        reader.byte().filter(|flags| *flags == CELL_SAME_COLUMN | CELL_PATH | CELL_VALUE)?;
        let path = reader.bytes().filter(|path| (1..=KEY_BYTES_MAX).contains(&path.len()))?;
        reader.byte().filter(|flags| *flags == KEY_SAME)?;
        let body = reader.bytes()?;
        (self.cells_left, self.reader.rest) = (left, reader.rest);
        Some((path, body))
    }

    /// Takes the next cell of a plain row if it is a value with the key before it and this expiry, and has no tombstone.
    /// Returns its column and its path.
    #[inline(always)]
    pub(crate) fn next_with_same_key(&mut self, exp: Option<Timestamp>) -> Option<(ColumnId, &'a [u8])> {
        let (left, mut reader) = (self.cells_left.checked_sub(1)?, Reader::new(self.reader.rest));
        let flags = reader.byte().filter(|flags| flags & !(CELL_SAME_COLUMN | CELL_PATH) == CELL_VALUE)?;
        let column = if flags & CELL_SAME_COLUMN == 0 { ColumnId(reader.word()?) } else { self.column? };
        let path = if flags & CELL_PATH == 0 { &[] } else { reader.bytes()? };
        reader.byte().filter(|flags| *flags == KEY_SAME | exp.map_or(0, |_| VALUE_EXPIRES))?;
        if let Some(exp) = exp {
            reader.word().filter(|micros| micros.cast_signed() == exp.micros())?;
        }
        reader.bytes()?;
        (self.cells_left, self.column, self.reader.rest) = (left, Some(column), reader.rest);
        Some((column, path))
    }

    /// Passes over the other cells of the last cell's column, in a plain row. Returns their part of `Row::whole_bytes`.
    pub(crate) fn skip_column(&mut self) -> Option<usize> {
        let (mut reader, mut whole_bytes, mut last_key) = (Reader::new(self.reader.rest), 0, None);
        // Later cells may refer to the last key, so that one alone is decoded.
        let mut skip_key = |reader: &mut Reader<'a>| {
            let key = reader.rest;
            reader.skip_key().inspect(|flags| last_key = (flags & KEY_TAG_MASK != KEY_SAME).then_some(key).or(last_key))
        };
        while self.cells_left > 0 && reader.rest.first()? & CELL_SAME_COLUMN != 0 {
            let flags = reader.byte()?;
            if flags & CELL_PATH != 0 {
                whole_bytes += reader.bytes()?.len();
            }
            if flags & CELL_VALUE != 0 {
                let flags = skip_key(&mut reader)?;
                if flags & VALUE_EXPIRES != 0 {
                    reader.word()?;
                }
                if flags & VALUE_STUB == 0 {
                    whole_bytes += reader.bytes()?.len();
                }
            }
            if flags & CELL_FLOOR != 0 {
                skip_key(&mut reader)?;
            }
            self.cells_left -= 1;
        }
        if let Some((tag, key)) = last_key.and_then(<[u8]>::split_first) {
            self.reader.last = Reader::new(key).key(*tag);
        }
        self.reader.rest = reader.rest;
        Some(whole_bytes)
    }

    /// The row without its cells. `keep` gets the marker's body.
    pub(crate) fn head(&self, keep: impl FnOnce(&[u8]) -> Bytes) -> Row {
        let marker = self.marker.map(|marker| marker.decode(keep));
        Row { floor: self.floor, marker, collections: self.collections().collect(), ..Row::default() }
    }

    #[inline]
    pub fn collections(&self) -> Collections<'a> {
        self.collections.clone()
    }

    /// The bytes after the row; None unless all its cells were read.
    #[inline]
    pub fn rest(&self) -> Option<&'a [u8]> {
        (self.cells_left == 0).then_some(self.reader.rest)
    }

    /// The highest floor of the row and of a column's collection. The columns of successive calls must not descend.
    #[inline]
    pub(crate) fn floor_over(&mut self, column: ColumnId) -> Option<Key> {
        while self.collections.left > 0 {
            let mut next = self.collections.clone();
            match next.next() {
                Some((found, _)) if found < column => self.collections = next,
                Some((found, floor)) if found == column => return self.floor.max(Some(floor)),
                Some(_) | None => break,
            }
        }
        self.floor
    }

    /// Whether the join with `old` has the same normal form as this row, which must be in normal form.
    pub fn supersedes(mut self, mut old: RowCursor<'_>) -> bool {
        let is_replaced = |old: Option<ValueRef>, new: Option<ValueRef>, floor: Option<Key>| {
            old.is_none_or(|old| Some(old.key) <= floor || new.is_some_and(|new| new.key.beats(old.key)))
        };
        let mut floors = self.clone();
        if old.floor > self.floor
            || !is_replaced(old.marker, self.marker, self.floor)
            || old.collections().any(|(column, floor)| Some(floor) > floors.floor_over(column))
        {
            return false;
        }
        let mut new = self.next();
        let is_superseded = old.all(|old| {
            let order = |new: &CellRef| new.column.cmp(&old.column).then_with(|| compare_paths(new.path, old.path));
            while new.as_ref().is_some_and(|new| order(new).is_lt()) {
                new = self.next();
            }
            let same = new.as_ref().filter(|new| order(new).is_eq());
            let floor = self.floor_over(old.column).max(same.and_then(|new| new.floor));
            old.floor <= floor && is_replaced(old.value, same.and_then(|new| new.value), floor)
        });
        // The cursor stops before a cell with dots, which no register replaces.
        is_superseded && old.rest().is_some()
    }
}

impl<'a> Iterator for RowCursor<'a> {
    type Item = CellRef<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<CellRef<'a>> {
        let left = self.cells_left.checked_sub(1)?;
        let reader = &mut self.reader;
        let flags = reader.byte().filter(|flags| flags & (CELL_DOTS | !CELL_ALL) == 0 && flags & CELL_PARTS != 0)?;
        let column = match flags & CELL_SAME_COLUMN {
            0 => Some(ColumnId(reader.word()?)).filter(|column| Some(*column) > self.column)?,
            _ => self.column?,
        };
        let path = match flags & CELL_PATH {
            0 => &[][..],
            _ => reader.bytes().filter(|path| (1..=KEY_BYTES_MAX).contains(&path.len()))?,
        };
        let value = if flags & CELL_VALUE != 0 { Some(reader.value()?) } else { None };
        let floor = if flags & CELL_FLOOR != 0 { Some(reader.floor()?) } else { None };
        (self.cells_left, self.column) = (left, Some(column));
        Some(CellRef { column, path, value, floor })
    }
}

impl Iterator for Collections<'_> {
    type Item = (ColumnId, Key);

    #[inline]
    fn next(&mut self) -> Option<(ColumnId, Key)> {
        self.left = self.left.checked_sub(1)?;
        self.reader.collection()
    }
}

/// Most paths are empty, and `memcmp` of two empty slices takes 100 ns on some processors.
#[inline]
pub(crate) fn compare_paths(one: &[u8], other: &[u8]) -> std::cmp::Ordering {
    if one.is_empty() || other.is_empty() { one.len().cmp(&other.len()) } else { one.cmp(other) }
}

/// The clustering key at the start of a row's entry, and the bytes after it.
#[inline]
pub fn split_clustering(entry: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut reader = Reader::new(entry);
    Some((reader.bytes().filter(|key| key.len() <= KEY_BYTES_MAX)?, reader.rest))
}

impl<'a> Reader<'a> {
    #[inline]
    pub fn new(rest: &'a [u8]) -> Self {
        Reader { rest, last: None }
    }

    #[inline(always)]
    pub fn byte(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }

    #[inline(always)]
    pub fn word(&mut self) -> Option<u64> {
        let (word, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(u64::from_le_bytes(*word))
    }

    #[inline(always)]
    pub fn varint(&mut self) -> Option<u64> {
        match self.rest {
            [byte @ 0..0x80, rest @ ..] => {
                self.rest = rest;
                Some(u64::from(*byte))
            }
            _ => read_varint(|| self.byte().ok_or(()), ()).ok(),
        }
    }

    #[inline(always)]
    pub fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..len)
    }

    #[inline(always)]
    pub fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(self.varint()?).ok()?;
        self.take(len)
    }

    /// The length of a list that is present if `flag` is set.
    #[inline(always)]
    pub fn count(&mut self, flag: u8) -> Option<usize> {
        if flag == 0 { Some(0) } else { usize::try_from(self.varint()?).ok().filter(|count| *count > 0) }
    }

    #[inline(always)]
    fn timestamp(&mut self) -> Option<Timestamp> {
        Timestamp::from_micros(self.word()?.cast_signed()).ok()
    }

    /// Passes over a key, and returns the byte with its tag.
    #[inline(always)]
    pub fn skip_key(&mut self) -> Option<u8> {
        let flags = self.byte()?;
        let (bytes, varints) = match flags & KEY_TAG_MASK {
            KEY_SAME => return Some(flags),
            KEY_DELETE => (8, 0),
            KEY_DOT => (16, 1),
            _ => (16, 2),
        };
        self.take(bytes)?;
        for _ in 0..varints {
            while self.byte()? >= 0x80 {}
        }
        Some(flags)
    }

    #[inline(always)]
    fn key(&mut self, tag: u8) -> Option<Key> {
        if tag & KEY_TAG_MASK == KEY_SAME { self.last } else { self.new_key(tag & KEY_TAG_MASK) }
    }

    #[inline]
    fn new_key(&mut self, tag: u8) -> Option<Key> {
        let ts = self.timestamp()?;
        let mid = match tag {
            KEY_DELETE => None,
            KEY_DOT => Some((Actor(self.word()?), 0, self.varint()?)),
            _ => Some((Actor(self.word()?), u32::try_from(self.varint()?).ok().filter(|it| *it > 0)?, self.varint()?)),
        };
        let key = Key::from_parts(ts, mid).ok()?;
        (self.last.replace(key) != Some(key)).then_some(key)
    }

    #[inline]
    fn floor(&mut self) -> Option<Key> {
        let tag = self.byte().filter(|tag| tag & !KEY_TAG_MASK == 0)?;
        self.key(tag)
    }

    #[inline]
    fn collection(&mut self) -> Option<(ColumnId, Key)> {
        Some((ColumnId(self.word()?), self.floor()?))
    }

    #[inline(always)]
    pub fn value(&mut self) -> Option<ValueRef<'a>> {
        let flags = self.byte().filter(|flags| flags & !VALUE_ALL == 0)?;
        let key = self.key(flags)?;
        let exp = if flags & VALUE_EXPIRES != 0 { Some(self.timestamp()?) } else { None };
        let body = if flags & VALUE_STUB == 0 { Some(self.bytes()?) } else { None };
        Some(ValueRef { key, exp, body })
    }
}
