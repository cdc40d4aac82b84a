//! The bytes of a record of the change log.

use bytes::Bytes;
use kula_disk::log::Position;
use kula_types::Timestamp;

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

pub fn encode(header: Header, mutations: &[Bytes], out: &mut Vec<u8>) {
    out.push(u8::from(header.is_first));
    out.extend_from_slice(&header.run.to_le_bytes());
    out.extend_from_slice(&header.time.map_or(0, Timestamp::micros).to_le_bytes());
    out.extend_from_slice(&header.copied.segment.to_le_bytes());
    out.extend_from_slice(&header.copied.offset.to_le_bytes());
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
    let (offset, mut rest) = rest.split_first_chunk()?;
    let header = Header {
        is_first: *flags == 1,
        run: u64::from_le_bytes(*run),
        time: Timestamp::from_micros(i64::from_le_bytes(*time)).ok().filter(|time| time.micros() != 0),
        copied: Position { segment: u64::from_le_bytes(*segment), offset: u32::from_le_bytes(*offset) },
    };
    let mut mutations = Vec::new();
    while !rest.is_empty() {
        let (length, after) = rest.split_first_chunk()?;
        let (mutation, after) = after.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)?;
        mutations.push(mutation);
        rest = after;
    }
    Some((header, mutations))
}
