//! The bytes of a record of the change log.

use bytes::Bytes;
use kula_disk::log::Position;
use kula_types::{TableId, Timestamp, Token, limits::MUTATION_BYTES_MAX};
use std::ops::RangeInclusive;

pub const HEADER_BYTES: usize = 29;
/// Bytes before each mutation.
pub const LENGTH_BYTES: usize = 4;

/// The fields before a record's mutations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Whether no write was logged in this directory before this record.
    pub is_first: bool,
    /// A random number of the process that wrote the record. It tells the record from a later one at the same position.
    pub run: u64,
    /// The time of logging. None for a record that was copied at start-up, because no clock is trusted then.
    pub time: Option<Timestamp>,
    /// Position in the commit log before which all changes are in this record or in earlier ones.
    pub copied: Position,
}

/// First byte of a pointer, where a mutation has its version.
const POINTER: u8 = 0x80;

/// An entry that stands for a block of mutations in a bulk file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pointer {
    pub table: TableId,
    pub tokens: RangeInclusive<Token>,
    /// The two numbers in the file's name.
    pub file: u64,
    pub segment: u64,
    pub offset: u64,
    pub checksum: u64,
    pub bytes: u32,
}

impl Pointer {
    pub fn encode(&self) -> Bytes {
        let [first, last] = [self.tokens.start(), self.tokens.end()].map(|token| token.0.cast_unsigned());
        let words = [first, last, self.file, self.segment, self.offset, self.checksum].map(u64::to_le_bytes);
        [&[POINTER][..], &self.table.0, words.as_flattened(), &self.bytes.to_le_bytes()].concat().into()
    }

    pub fn decode(entry: &[u8]) -> Option<Pointer> {
        let (table, rest) = entry.strip_prefix(&[POINTER])?.split_first_chunk()?;
        let (words, bytes) = rest.as_chunks::<8>();
        let [first, last, file, segment, offset, checksum] =
            <[[u8; 8]; 6]>::try_from(words).ok()?.map(u64::from_le_bytes);
        let (tokens, bytes) =
            (Token(first.cast_signed())..=Token(last.cast_signed()), u32::from_le_bytes(bytes.try_into().ok()?));
        let pointer = Pointer { table: TableId(*table), tokens, file, segment, offset, checksum, bytes };
        (bytes as usize <= LENGTH_BYTES + MUTATION_BYTES_MAX).then_some(pointer)
    }
}

/// First byte of `LostRows`.
const LOST_ROWS: u8 = 0x81;

/// An entry of a page for the archive, in place of lost blocks of a restored table. No log stores one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostRows {
    pub table: TableId,
    /// The time at which the blocks were logged, if their records tell one.
    pub logged: Option<Timestamp>,
}

impl LostRows {
    pub(super) fn encode(self) -> Bytes {
        [&[LOST_ROWS][..], &self.table.0, &self.logged.map_or(0, Timestamp::micros).to_le_bytes()].concat().into()
    }

    pub fn decode(entry: &[u8]) -> Option<LostRows> {
        let (table, time) = entry.strip_prefix(&[LOST_ROWS])?.split_first_chunk()?;
        let logged = Timestamp::from_micros(i64::from_le_bytes(time.try_into().ok()?)).ok();
        Some(LostRows { table: TableId(*table), logged: logged.filter(|time| time.micros() != 0) })
    }
}

/// Divides mutations into runs of at most `room` bytes with their lengths. A larger mutation is a run of its own.
pub fn runs(mut mutations: &[Bytes], room: usize) -> Vec<&[Bytes]> {
    let mut runs = Vec::new();
    while !mutations.is_empty() {
        let mut bytes = 0;
        let fitting = mutations.iter().take_while(|mutation| {
            bytes += LENGTH_BYTES + mutation.len();
            bytes <= room
        });
        let (run, rest) = mutations.split_at(fitting.count().max(1));
        runs.push(run);
        mutations = rest;
    }
    runs
}

pub fn encode(header: Header, mutations: &[Bytes], out: &mut Vec<u8>) {
    out.push(u8::from(header.is_first));
    out.extend_from_slice(&header.run.to_le_bytes());
    out.extend_from_slice(&header.time.map_or(0, Timestamp::micros).to_le_bytes());
    out.extend_from_slice(&header.copied.segment.to_le_bytes());
    out.extend_from_slice(&header.copied.offset.to_le_bytes());
    encode_mutations(mutations, out);
}

pub fn encode_mutations(mutations: &[Bytes], out: &mut Vec<u8>) {
    for mutation in mutations {
        out.extend_from_slice(&u32::try_from(mutation.len()).unwrap_or(u32::MAX).to_le_bytes());
        out.extend_from_slice(mutation);
    }
}

/// The header and the mutations of a record; None if this release has not written it.
pub fn decode(record: &[u8]) -> Option<(Header, Vec<&[u8]>)> {
    let ([flags @ (0 | 1)], rest) = record.split_first_chunk()? else { return None };
    let (run, rest) = rest.split_first_chunk()?;
    let (time, rest) = rest.split_first_chunk()?;
    let (segment, rest) = rest.split_first_chunk()?;
    let (offset, rest) = rest.split_first_chunk()?;
    let header = Header {
        is_first: *flags == 1,
        run: u64::from_le_bytes(*run),
        time: Timestamp::from_micros(i64::from_le_bytes(*time)).ok().filter(|time| time.micros() != 0),
        copied: Position { segment: u64::from_le_bytes(*segment), offset: u32::from_le_bytes(*offset) },
    };
    Some((header, decode_mutations(rest)?))
}

pub fn decode_mutations(mut rest: &[u8]) -> Option<Vec<&[u8]>> {
    let mut mutations = Vec::new();
    while !rest.is_empty() {
        let (length, after) = rest.split_first_chunk()?;
        let (mutation, after) = after.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
        mutations.push(mutation);
        rest = after;
    }
    Some(mutations)
}
