//! The fingerprint of each entry of an SSTable with vectors, and the search that lists those of the rows that pass a filter.
//!
//! An index names rows by their numbers in one SSTable. Fingerprints name them in all SSTables and replicas, without a data block.

use super::{
    IndexError, IndexRead, SecondariesByTable,
    file::{IndexWriter, Segment, count},
    search::Source,
    terms,
};
use crate::StorageError;
use bytes::Bytes;
use kula_index::{Place, RowList, Secondary, TermRange};
use kula_types::{DecoratedKey, PartitionKey};
use roaring::RoaringBitmap;

/// Entries in each segment but the last.
const SEGMENT_ENTRIES: usize = 4_096;

/// The same indexes, with fingerprints for each table that has vectors.
pub(in crate::engine) fn with_fingerprints(all: &SecondariesByTable) -> SecondariesByTable {
    let completed = |indexes: &[Secondary]| {
        let lacks = indexes.iter().any(|it| it.vector_bytes().is_some()) && !indexes.contains(&Secondary::Fingerprints);
        indexes.iter().cloned().chain(lacks.then_some(Secondary::Fingerprints)).collect()
    };
    all.iter().map(|(table, indexes)| (*table, completed(indexes))).collect()
}

#[derive(Default)]
pub(super) struct FingerprintsBuilder {
    open: Vec<[u8; 8]>,
    pub segments: Vec<Segment>,
}

impl FingerprintsBuilder {
    pub fn add(&mut self, print: u64) {
        self.open.push(print.to_le_bytes());
    }

    /// Writes the full segments, and at the end of the SSTable the rest.
    pub fn write(&mut self, writer: &mut IndexWriter, is_end: bool) -> Result<(), IndexError> {
        while self.open.len() >= if is_end { 1 } else { SEGMENT_ENTRIES } {
            let (first, length) = (self.segments.len() * SEGMENT_ENTRIES, self.open.len().min(SEGMENT_ENTRIES));
            let at = writer.block(&[self.open.drain(..length).as_slice().as_flattened()])?;
            self.segments.push(Segment::new(count(first)..count(first + length), vec![(Box::default(), at)]));
        }
        Ok(())
    }
}

/// A reader of an SSTable's fingerprints, which is quick for entries in ascending order.
pub(super) struct Fingerprints<'a> {
    source: Source<'a>,
    segments: &'a [Segment],
    /// The number and the block of the last segment that was read.
    open: (usize, Bytes),
}

impl<'a> Fingerprints<'a> {
    /// The fingerprints of a source. A file from before cluster format 6 has none until it is rebuilt.
    pub fn of(source: Source<'a>) -> Option<Self> {
        Some(Fingerprints {
            source,
            segments: source.file.segments(Secondary::Fingerprints.id())?,
            open: (usize::MAX, Bytes::new()),
        })
    }

    #[inline]
    pub fn at(&mut self, entry: u32) -> Result<u64, IndexError> {
        let (segment, position) = (entry as usize / SEGMENT_ENTRIES, entry as usize % SEGMENT_ENTRIES);
        if self.open.0 != segment {
            self.read(segment)?;
        }
        let Some(bytes) = self.open.1.as_chunks().0.get(position) else { return Err(IndexError::Damaged) };
        Ok(u64::from_le_bytes(*bytes))
    }

    #[cold]
    fn read(&mut self, segment: usize) -> Result<(), IndexError> {
        let (_, at) = self.segments.get(segment).and_then(|it| it.blocks.first()).ok_or(IndexError::Damaged)?;
        self.open = (segment, self.source.file.cached(self.source.sstable, *at)?);
        Ok(())
    }
}

/// The rows that a search lists.
pub(super) enum Listing {
    Terms(Vec<TermRange>),
    /// The rows between keys of places, in the partition of the span's first token.
    Places(Vec<TermRange>),
}

impl IndexRead {
    pub(super) fn list(&self, listing: &Listing) -> Result<DecoratedKey, StorageError> {
        let mut list = RowList::new(self.span.count_max);
        self.in_open_runs.iter().for_each(|key| list.add_key(key));
        self.full_runs.iter().for_each(|run| run.list(listing, &self.admission, &mut list));
        for source in self.sources() {
            let Some(mut prints) = Fingerprints::of(source) else {
                list.give_up();
                break;
            };
            let mut is_beyond = false;
            self.for_each_segment(source, |segment, of_span| {
                let own = segment.entries.start.max(of_span.start)..segment.entries.end.min(of_span.end);
                let mut entries = match listing {
                    _ if is_beyond || own.is_empty() => return Ok(()),
                    Listing::Terms(ranges) => terms::matches((source.sstable, source.file), segment, ranges)?,
                    Listing::Places(ranges) => self.entries_around(source, ranges)?,
                };
                entries -= self.admission.stale(&segment.id);
                for entry in entries.range(own) {
                    is_beyond = !list.add(prints.at(entry)?);
                    if is_beyond {
                        break;
                    }
                }
                Ok(())
            })?;
        }
        Ok(list.into_key(self.span.through))
    }

    /// The entries of the data blocks that have the rows between these places.
    fn entries_around(&self, source: Source, ranges: &[TermRange]) -> Result<RoaringBitmap, IndexError> {
        let (token, mut entries) = (self.span.after.token, RoaringBitmap::new());
        let block = |key: &[u8]| {
            let place = Place::of(&DecoratedKey::new(token, PartitionKey::copy_from(key)));
            source.block_at(token, &place.unwrap_or(Place::Token))
        };
        for range in ranges {
            entries.insert_range(block(&range.start)?.entries.start..block(&range.end)?.entries.end);
        }
        // The partition's own entry would stand for all its rows.
        entries.remove(source.entries_between(token, token)?.start);
        Ok(entries)
    }
}
