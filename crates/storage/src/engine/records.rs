//! A shard's records on their way to the commit log.
//!
//! A node has one log and many shards, so the shard does the work that needs no place in the log. It computes the checksums
//! while the bytes are in its core's cache, and puts small records side by side. The log's thread then reads and frees one
//! buffer instead of many.

use super::commit_log::{HEADER_BYTES, record_header};
use crate::{limits, votes};
use bytes::Bytes;
use kula_disk::log::{Checksum, Payload};
use kula_lattice::Mutation;
use kula_types::{TableId, Token};
use std::ops::Range;

/// The records of one or more appends of a shard, in order.
#[derive(Debug, Default)]
pub struct Records {
    pub shard: u16,
    pub(crate) appends: usize,
    /// Bytes of the mutations.
    pub(crate) bytes: usize,
    pub(crate) has_votes: bool,
    /// The mutations that the change log gets too.
    pub(crate) changes: Vec<Change>,
    records: Vec<Record>,
    copies: Vec<u8>,
}

/// The share of the change log that a mutation uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    Write,
    /// Data of a restore or of anti-entropy.
    Bulk,
}

/// A mutation on its way to the change log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub(crate) mutation: Bytes,
    pub(crate) kind: ChangeKind,
    /// The mutation's address, so that the commit log's thread need not fetch its bytes from another core.
    pub(crate) table: TableId,
    pub(crate) token: Token,
}

impl Change {
    pub(crate) fn new(mutation: Bytes, kind: ChangeKind) -> Change {
        let (table, token) = Mutation::address_of(&mutation).unwrap_or((TableId([0; 16]), Token::MIN));
        Change { mutation, kind, table, token }
    }

    pub(crate) fn bytes_of(changes: &[Change]) -> usize {
        changes.iter().map(|change| change.mutation.len()).sum()
    }
}

#[derive(Debug)]
struct Record {
    header: [u8; HEADER_BYTES],
    body: Body,
    checksum: Checksum,
}

#[derive(Debug)]
enum Body {
    /// A part of `Records::copies`.
    Copied(Range<usize>),
    Shared(Bytes),
}

impl Records {
    /// One append, as in `add`.
    pub fn new(shard: u16, encoded: &[Bytes], changes: &[(usize, ChangeKind)]) -> Self {
        let mut records = Records { shard, ..Records::default() };
        records.add(encoded, changes);
        records
    }

    /// Adds an append. `changes` are the positions of the mutations that the change log gets too, ascending.
    pub fn add(&mut self, encoded: &[Bytes], changes: &[(usize, ChangeKind)]) {
        let small_bytes = encoded.iter().map(Bytes::len).filter(|bytes| *bytes <= limits::LOG_COPIED_RECORD_BYTES_MAX);
        self.copies.reserve(small_bytes.sum::<usize>().min(limits::LOG_COPIED_BYTES_MAX - self.copies.len()));
        self.records.reserve(encoded.len());
        self.appends += 1;
        self.changes.extend(changes.iter().map(|(position, kind)| Change::new(encoded[*position].clone(), *kind)));
        let mut changes = changes.iter().peekable();
        for (position, mutation) in encoded.iter().enumerate() {
            let header = record_header(self.shard, changes.next_if(|(at, _)| *at == position).map(|(_, kind)| *kind));
            let place = self.copies.len()..self.copies.len() + mutation.len();
            let body =
                if mutation.len() <= limits::LOG_COPIED_RECORD_BYTES_MAX && place.end <= limits::LOG_COPIED_BYTES_MAX {
                    self.copies.extend_from_slice(mutation);
                    Body::Copied(place)
                } else {
                    Body::Shared(mutation.clone())
                };
            self.records.push(Record { header, body, checksum: Payload::new(&header, mutation).checksum });
            self.bytes += mutation.len();
            self.has_votes |= votes::is_mutation(mutation);
        }
    }

    pub(crate) fn payloads(&self) -> impl ExactSizeIterator<Item = Payload<'_>> {
        self.records.iter().map(|Record { header, body, checksum }| {
            let body = match body {
                Body::Copied(place) => &self.copies[place.clone()],
                Body::Shared(bytes) => &bytes[..],
            };
            Payload { pieces: [header, body], checksum: *checksum }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_keep_their_order_and_only_a_bounded_part_is_copied() {
        let lengths = [100, 4_096, 4_097].into_iter().cycle();
        let encoded = Vec::from_iter((0..90).zip(lengths).map(|(byte, length)| Bytes::from(vec![byte; length])));
        let mut records = Records::new(3, &encoded[..2], &[]);
        records.add(&encoded[2..], &[(1, ChangeKind::Write), (2, ChangeKind::Bulk)]);
        let changes = Vec::from_iter(records.changes.iter().map(|change| change.mutation.clone()));
        assert_eq!((records.appends, records.payloads().len(), &changes[..]), (2, 90, &encoded[3..5]));
        for (position, payload) in records.payloads().enumerate() {
            let header = [1 + u8::from(position == 3) + 2 * u8::from(position == 4), 3, 0];
            let expected = Payload::new(&header, &encoded[position]);
            assert_eq!((payload.pieces, payload.checksum), (expected.pieces, expected.checksum));
        }
        assert_eq!([0, 1, 2, 88].map(|position| encoded[position].is_unique()), [true, true, false, false]);
    }
}
