//! Moves encoded rows into streams of like fields, which compress far better, and back (`docs/format/sstable-dense.md`).
//!
//! The grammar stands once, in `Transposer`. A `Splitter` runs it from the rows to the streams and a `Joiner` the other way,
//! so the two cannot disagree. Neither validates the rows: a `Joiner` only stays within its bounds.

use super::{cursor::Reader, parts::*, put_varint};
use std::ops::Range;

/// Cells of a row that have streams of their own. Later ones share those of the last.
const CELL_STREAMS: usize = 16;
const STREAMS: usize = Stream::Cells as usize + 2 * CELL_STREAMS;

/// The streams before those of the cells.
#[derive(Clone, Copy)]
pub enum Stream {
    /// Flags, counts and column ids, which repeat from row to row.
    Layout,
    Lengths,
    KeyLengths,
    Keys,
    Actors,
    Times,
    /// Tokens, and everything that the grammar does not know.
    Opaque,
    /// For each cell of a row, one stream of lengths and one of bytes.
    Cells,
}

/// The values that later fields are differences to.
#[derive(Default)]
pub struct History {
    timestamp: u64,
    expiry: u64,
    /// The actors in the order of their first use, each with its last sequence number.
    actors: Vec<(u64, u64)>,
    /// Whether a key of this row was seen, from which the row's other keys hardly differ.
    is_in_row: bool,
}

/// One direction between plain bytes and streams. Each method moves one field, and fails at invalid bytes.
pub trait Transposer {
    /// Number of plain bytes so far.
    fn position(&self) -> usize;
    fn history(&mut self) -> &mut History;
    fn byte(&mut self, stream: usize) -> Option<u8>;
    fn copy(&mut self, stream: usize, len: usize) -> Option<()>;
    /// Eight bytes, as their difference to `last`.
    fn word(&mut self, stream: usize, last: u64) -> Option<u64>;
    /// A varint, as its difference to `last`.
    fn number(&mut self, stream: usize, last: u64) -> Option<u64>;
    /// An actor, as its index in the history.
    fn actor(&mut self, stream: usize) -> Option<usize>;
    /// A key of `len` bytes, without the prefix that it shares with the plain bytes at `last`.
    fn suffix(&mut self, len: usize, last: Range<usize>) -> Option<()>;

    #[inline]
    fn varint(&mut self, stream: usize) -> Option<usize> {
        usize::try_from(super::read_varint(|| self.byte(stream).ok_or(()), ()).ok()?).ok()
    }

    /// A length and that many bytes, like the key at `last`, which becomes this one.
    #[inline]
    fn key(&mut self, last: &mut Range<usize>) -> Option<()> {
        let len = self.varint(Stream::KeyLengths as usize)?;
        self.suffix(len, last.clone())?;
        *last = self.position() - len..self.position();
        Some(())
    }

    /// A row's length and the row.
    fn row(&mut self) -> Option<()> {
        const LAYOUT: usize = Stream::Layout as usize;
        let len = self.varint(Stream::Lengths as usize)?;
        let end = self.position().checked_add(len)?;
        self.history().is_in_row = false;
        let flags = self.byte(LAYOUT)?;
        if flags & ROW_FLOOR != 0 {
            tagged_key(self)?;
        }
        if flags & ROW_MARKER != 0 {
            value(self, LAYOUT, Stream::Opaque as usize)?;
        }
        for _ in 0..if flags & ROW_COLLECTIONS != 0 { self.varint(LAYOUT)? } else { 0 } {
            self.copy(LAYOUT, 8)?;
            tagged_key(self)?;
        }
        for cell in 0..if flags & ROW_CELLS != 0 { self.varint(LAYOUT)? } else { 0 } {
            let (flags, lengths) = (self.byte(LAYOUT)?, Stream::Cells as usize + 2 * cell.min(CELL_STREAMS - 1));
            if flags & CELL_SAME_COLUMN == 0 {
                self.copy(LAYOUT, 8)?;
            }
            if flags & CELL_PATH != 0 {
                let len = self.varint(lengths)?;
                self.copy(lengths + 1, len)?;
            }
            if flags & CELL_VALUE != 0 {
                value(self, lengths, lengths + 1)?;
            }
            if flags & CELL_FLOOR != 0 {
                tagged_key(self)?;
            }
            if flags & CELL_DOTS != 0 {
                break;
            }
        }
        self.copy(Stream::Opaque as usize, end.checked_sub(self.position())?)
    }
}

/// A key byte, which is returned, and its key.
#[inline]
fn tagged_key<T: Transposer + ?Sized>(fields: &mut T) -> Option<u8> {
    let flags = fields.byte(Stream::Layout as usize)?;
    if flags & KEY_TAG_MASK == KEY_SAME {
        return Some(flags);
    }
    let is_in_row = std::mem::replace(&mut fields.history().is_in_row, true);
    let [times, actors] = if is_in_row { [Stream::Layout; 2] } else { [Stream::Times, Stream::Actors] };
    let last = fields.history().timestamp;
    fields.history().timestamp = fields.word(times as usize, last)?;
    if flags & KEY_TAG_MASK != KEY_DELETE {
        let actor = fields.actor(actors as usize)?;
        if flags & KEY_TAG_MASK == KEY_DOT_WITH_EPOCH {
            fields.varint(Stream::Layout as usize)?;
        }
        let last = fields.history().actors[actor].1;
        fields.history().actors[actor].1 = fields.number(times as usize, last)?;
    }
    Some(flags)
}

#[inline]
fn value<T: Transposer + ?Sized>(fields: &mut T, lengths: usize, bodies: usize) -> Option<()> {
    let flags = tagged_key(fields)?;
    if flags & VALUE_EXPIRES != 0 {
        let last = fields.history().expiry;
        fields.history().expiry = fields.word(Stream::Times as usize, last)?;
    }
    let len = if flags & VALUE_STUB == 0 { fields.varint(lengths)? } else { 0 };
    fields.copy(bodies, len)
}

/// Turns plain bytes into streams.
pub struct Splitter<'a> {
    plain: &'a [u8],
    reader: Reader<'a>,
    streams: &'a mut Vec<Vec<u8>>,
    history: History,
}

impl<'a> Splitter<'a> {
    /// `buffers` keep their memory from one use to the next.
    pub fn new(plain: &'a [u8], buffers: &'a mut Vec<Vec<u8>>) -> Self {
        buffers.resize_with(STREAMS, Vec::new);
        buffers.iter_mut().for_each(Vec::clear);
        Splitter { plain, reader: Reader::new(plain), streams: buffers, history: History::default() }
    }

    /// Adds a number that is not among the plain bytes.
    pub fn put(&mut self, stream: Stream, number: u64) {
        put_varint(number, &mut self.streams[stream as usize]);
    }

    /// Appends the number of streams, their lengths and their bytes.
    pub fn finish(self, out: &mut Vec<u8>) {
        let used = &self.streams[..self.streams.iter().rposition(|stream| !stream.is_empty()).map_or(0, |at| at + 1)];
        put_varint(used.len() as u64, out);
        used.iter().for_each(|stream| put_varint(stream.len() as u64, out));
        used.iter().for_each(|stream| out.extend_from_slice(stream));
    }

    #[inline]
    fn put_difference(&mut self, stream: usize, value: u64, last: u64) -> u64 {
        let difference = value.wrapping_sub(last).cast_signed();
        put_varint(((difference << 1) ^ (difference >> 63)).cast_unsigned(), &mut self.streams[stream]);
        value
    }
}

impl Transposer for Splitter<'_> {
    #[inline]
    fn position(&self) -> usize {
        self.plain.len() - self.reader.rest.len()
    }

    #[inline]
    fn history(&mut self) -> &mut History {
        &mut self.history
    }

    #[inline]
    fn byte(&mut self, stream: usize) -> Option<u8> {
        self.reader.byte().inspect(|byte| self.streams[stream].push(*byte))
    }

    #[inline(always)]
    fn copy(&mut self, stream: usize, len: usize) -> Option<()> {
        self.reader.take(len).map(|bytes| self.streams[stream].extend_from_slice(bytes))
    }

    #[inline]
    fn word(&mut self, stream: usize, last: u64) -> Option<u64> {
        self.reader.word().map(|word| self.put_difference(stream, word, last))
    }

    #[inline]
    fn number(&mut self, stream: usize, last: u64) -> Option<u64> {
        self.reader.varint().map(|number| self.put_difference(stream, number, last))
    }

    fn actor(&mut self, stream: usize) -> Option<usize> {
        let (actor, actors) = (self.reader.word()?, &mut self.history.actors);
        let index = actors.iter().position(|(known, _)| *known == actor).unwrap_or(actors.len());
        put_varint(index as u64, &mut self.streams[stream]);
        if index == actors.len() {
            actors.push((actor, 0));
            self.streams[Stream::Opaque as usize].extend_from_slice(&actor.to_le_bytes());
        }
        Some(index)
    }

    fn suffix(&mut self, len: usize, last: Range<usize>) -> Option<()> {
        let key = self.reader.take(len)?;
        let shared = key.iter().zip(self.plain.get(last)?).take_while(|(one, other)| one == other).count();
        self.put(Stream::KeyLengths, shared as u64);
        self.streams[Stream::Keys as usize].extend_from_slice(&key[shared..]);
        Some(())
    }
}

/// Turns streams into plain bytes.
pub struct Joiner<'a> {
    streams: [&'a [u8]; STREAMS],
    plain: Vec<u8>,
    plain_bytes: usize,
    history: History,
}

impl<'a> Joiner<'a> {
    /// Reads what `Splitter::finish` wrote. No more than `plain_bytes` and one field are ever produced.
    pub fn new(bytes: &'a [u8], plain_bytes: usize) -> Option<Self> {
        let (mut reader, mut lengths, mut streams) = (Reader::new(bytes), [0; STREAMS], [&[][..]; STREAMS]);
        for length in lengths.get_mut(..usize::try_from(reader.varint()?).ok()?)? {
            *length = usize::try_from(reader.varint()?).ok()?;
        }
        for (stream, length) in streams.iter_mut().zip(lengths) {
            *stream = reader.take(length)?;
        }
        let plain = reader.rest.is_empty().then(|| Vec::with_capacity(plain_bytes))?;
        Some(Joiner { streams, plain, plain_bytes, history: History::default() })
    }

    /// Reads a number of `Splitter::put`.
    #[inline]
    pub fn take(&mut self, stream: usize) -> Option<u64> {
        let mut reader = Reader::new(self.streams[stream]);
        let number = reader.varint().filter(|_| self.plain.len() <= self.plain_bytes)?;
        self.streams[stream] = reader.rest;
        Some(number)
    }

    /// The plain bytes; None unless all streams are used up.
    pub fn finish(self) -> Option<Vec<u8>> {
        self.streams.iter().all(|stream| stream.is_empty()).then_some(self.plain)
    }

    #[inline]
    fn take_difference(&mut self, stream: usize, last: u64) -> Option<u64> {
        self.take(stream).map(|zigzag| last.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg()))
    }
}

impl Transposer for Joiner<'_> {
    #[inline]
    fn position(&self) -> usize {
        self.plain.len()
    }

    #[inline]
    fn history(&mut self) -> &mut History {
        &mut self.history
    }

    #[inline]
    fn byte(&mut self, stream: usize) -> Option<u8> {
        self.streams[stream].split_off_first().copied().inspect(|byte| self.plain.push(*byte))
    }

    #[inline(always)]
    fn copy(&mut self, stream: usize, len: usize) -> Option<()> {
        self.streams[stream].split_off(..len).map(|bytes| self.plain.extend_from_slice(bytes))
    }

    #[inline]
    fn word(&mut self, stream: usize, last: u64) -> Option<u64> {
        self.take_difference(stream, last).inspect(|word| self.plain.extend_from_slice(&word.to_le_bytes()))
    }

    #[inline]
    fn number(&mut self, stream: usize, last: u64) -> Option<u64> {
        self.take_difference(stream, last).inspect(|number| put_varint(*number, &mut self.plain))
    }

    fn actor(&mut self, stream: usize) -> Option<usize> {
        let index = usize::try_from(self.take(stream)?).ok()?;
        if index == self.history.actors.len() {
            let actor = self.streams[Stream::Opaque as usize].split_off(..8)?.try_into().ok()?;
            self.history.actors.push((u64::from_le_bytes(actor), 0));
        }
        self.plain.extend_from_slice(&self.history.actors.get(index)?.0.to_le_bytes());
        Some(index)
    }

    fn suffix(&mut self, len: usize, last: Range<usize>) -> Option<()> {
        let shared = usize::try_from(self.take(Stream::KeyLengths as usize)?).ok().filter(|it| *it <= last.len())?;
        self.plain.extend_from_within(last.start..last.start + shared);
        self.copy(Stream::Keys as usize, len.checked_sub(shared)?)
    }
}
