//! A segment of terms: blocks that each hold a dictionary (crate `fst`) and its posting lists (crate `roaring`).

use super::{
    IndexError,
    file::{Blocks, IndexFile, IndexWriter, Segment, count},
    views,
};
use crate::{engine::sstable::Sstable, limits};
use bytes::{Buf, BufMut};
use fst::{IntoStreamer, Streamer};
use kula_index::TermRange;
use roaring::RoaringBitmap;

/// Entries up to which a posting list is a plain array, which is smaller than the header of a bitmap.
const PLAIN_ENTRIES_MAX: u8 = 16;
/// Entries up to which sorting a list in costs less than a union of bitmaps.
const SHORT_LIST_ENTRIES: u64 = 1_024;
/// First byte of a posting list that is a bitmap. A plain one has its length there.
const BITMAP: u8 = 0;
/// Lowest bit of a value in the dictionary whose other bits are the term's only entry. Otherwise they are the offset of a list.
const ONLY_ENTRY: u64 = 1;

/// The terms of the segment that is being built.
#[derive(Default)]
pub(super) struct TermsBuilder {
    terms: Vec<u8>,
    /// In the order of entries.
    postings: Vec<Posting>,
    /// Whether the segment has the blocks of `views`.
    is_of_view: bool,
}

struct Posting {
    /// `prefix` of the term, which decides most comparisons.
    prefix: u64,
    start: u32,
    end: u32,
    entry: u32,
}

/// The first eight bytes of a term, in its order.
pub(super) fn prefix(term: &[u8]) -> u64 {
    let (mut bytes, length) = ([0; 8], term.len().min(8));
    bytes[..length].copy_from_slice(&term[..length]);
    u64::from_be_bytes(bytes)
}

impl TermsBuilder {
    pub fn of_view() -> TermsBuilder {
        TermsBuilder { is_of_view: true, ..TermsBuilder::default() }
    }

    pub fn add(&mut self, term: &[u8], entry: u32) {
        let start = count(self.terms.len());
        self.terms.extend_from_slice(term);
        self.postings.push(Posting { prefix: prefix(term), start, end: count(self.terms.len()), entry });
    }

    pub fn bytes(&self) -> usize {
        self.terms.len() + size_of_val(&self.postings[..])
    }

    /// Writes the segment and begins the next. None if it has no term.
    pub fn finish(&mut self, writer: &mut IndexWriter) -> Result<Option<Segment>, IndexError> {
        let Some((first, last)) = self.postings.first().zip(self.postings.last()) else { return Ok(None) };
        let entries = first.entry..last.entry + 1;
        let term = |posting: &Posting| &self.terms[posting.start as usize..posting.end as usize];
        let order = |a: &Posting, b: &Posting| a.prefix.cmp(&b.prefix).then_with(|| term(a).cmp(term(b)));
        self.postings.sort_unstable_by(|a, b| order(a, b).then(a.entry.cmp(&b.entry)));
        self.postings.dedup_by(|a, b| a.entry == b.entry && order(a, b).is_eq());

        let lists = self.postings.chunk_by(|a, b| order(a, b).is_eq());
        let blocks = if self.is_of_view {
            views::write(lists.map(|list| term(&list[0])), writer)?
        } else {
            write(lists.map(|list| (term(&list[0]), list)), writer)?
        };
        self.terms.clear();
        self.postings.clear();
        Ok(Some(Segment::new(entries, blocks)))
    }
}

/// Writes terms that ascend strictly, each with its postings. Returns each block with its first term.
fn write<'a>(
    lists: impl Iterator<Item = (&'a [u8], &'a [Posting])>,
    writer: &mut IndexWriter,
) -> Result<Blocks, IndexError> {
    let (mut lists, mut blocks) = (lists.peekable(), Vec::new());
    while let Some((first, _)) = lists.peek().copied() {
        let (mut dictionary, mut postings) = (fst::MapBuilder::memory(), Vec::new());
        while let Some((term, list)) =
            lists.next_if(|_| dictionary.get_ref().len() + postings.len() < limits::INDEX_BLOCK_BYTES)
        {
            let value =
                if let [only] = list { u64::from(only.entry) << 1 | ONLY_ENTRY } else { (postings.len() as u64) << 1 };
            let inserted = dictionary.insert(term, value);
            inserted.unwrap_or_else(|error| unreachable!("the terms ascend: {error}"));
            if list.len() > 1 {
                put_list(list, &mut postings);
            }
        }
        let dictionary = dictionary.into_inner().unwrap_or_else(|error| unreachable!("memory takes all: {error}"));
        let at = writer.block(&[&count(dictionary.len()).to_le_bytes(), &dictionary, &postings])?;
        blocks.push((first.into(), at));
    }
    Ok(blocks)
}

fn put_list(list: &[Posting], out: &mut Vec<u8>) {
    let entries = list.iter().map(|posting| posting.entry);
    if let Ok(length @ ..=PLAIN_ENTRIES_MAX) = u8::try_from(list.len()) {
        out.push(length);
        entries.for_each(|entry| out.put_u32_le(entry));
    } else {
        out.push(BITMAP);
        let bitmap = RoaringBitmap::from_sorted_iter(entries).unwrap_or_else(|_| unreachable!("the entries ascend"));
        bitmap.serialize_into(out).unwrap_or_else(|error| unreachable!("memory takes all: {error}"));
    }
}

/// The entries of a segment that have a term in one of the ranges.
pub(super) fn matches(
    (sstable, file): (&Sstable, &IndexFile),
    segment: &Segment,
    ranges: &[TermRange],
) -> Result<RoaringBitmap, IndexError> {
    // Entries of short lists are sorted together, because each insertion into a bitmap may shift thousands.
    let (mut found, mut loose) = (RoaringBitmap::new(), Vec::new());
    for range in ranges {
        for (_, at) in &segment.blocks[block_numbers(segment, range)] {
            let block = file.cached(sstable, *at)?;
            let (dictionary, postings) = opened(&block)?;
            let mut terms = dictionary.range().ge(&range.start).lt(&range.end).into_stream();
            while let Some((_, value)) = terms.next() {
                if value & ONLY_ENTRY != 0 {
                    loose.push(u32::try_from(value >> 1).map_err(|_| IndexError::Damaged)?);
                    continue;
                }
                let list = usize::try_from(value >> 1).ok().and_then(|offset| postings.get(offset..));
                add_list(list.ok_or(IndexError::Damaged)?, &mut found, &mut loose)?;
            }
        }
    }
    loose.sort_unstable();
    Ok(found | RoaringBitmap::from_iter(loose))
}

/// The blocks that may have terms of a range.
pub(super) fn block_numbers(segment: &Segment, range: &TermRange) -> std::ops::Range<usize> {
    let start = segment.blocks.partition_point(|(first, _)| **first <= *range.start).saturating_sub(1);
    start..start + segment.blocks[start..].partition_point(|(first, _)| **first < *range.end)
}

/// The dictionary of a block, and its posting lists.
fn opened(mut block: &[u8]) -> Result<(fst::Map<&[u8]>, &[u8]), IndexError> {
    let length = block.try_get_u32_le()? as usize;
    let (dictionary, postings) = block.split_at_checked(length).ok_or(IndexError::Damaged)?;
    Ok((fst::Map::new(dictionary).map_err(|_| IndexError::Damaged)?, postings))
}

fn add_list(mut list: &[u8], found: &mut RoaringBitmap, loose: &mut Vec<u32>) -> Result<(), IndexError> {
    match list.try_get_u8()? {
        BITMAP => match RoaringBitmap::deserialize_from(list).map_err(|_| IndexError::Damaged)? {
            short if short.len() <= SHORT_LIST_ENTRIES => loose.extend(short),
            long => *found |= long,
        },
        length => {
            for _ in 0..length {
                loose.push(list.try_get_u32_le()?);
            }
        }
    }
    Ok(())
}
