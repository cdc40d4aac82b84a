//! A segment of terms: blocks that each hold a dictionary (crate `fst`) and its posting lists (crate `roaring`).

use super::{
    IndexError,
    file::{BlockAt, IndexFile, IndexWriter, Segment, count},
};
use crate::{engine::sstable::Sstable, limits};
use bytes::{Buf, BufMut};
use fst::{IntoStreamer, Streamer};
use kula_index::{Leading, TermRange, view::base_token};
use kula_types::Token;
use roaring::RoaringBitmap;
use std::ops::RangeInclusive;

/// Entries up to which a posting list is a plain array, which is smaller than the header of a bitmap.
const PLAIN_ENTRIES_MAX: u8 = 16;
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
    /// Whether the directory has only as much of a block's first term as tells it from the block before. A view's are long.
    shortens: bool,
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
        TermsBuilder { shortens: true, ..TermsBuilder::default() }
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
        let mut segment = Segment { entries: first.entry..last.entry + 1, blocks: Vec::new() };
        let term = |posting: &Posting| &self.terms[posting.start as usize..posting.end as usize];
        let order = |a: &Posting, b: &Posting| a.prefix.cmp(&b.prefix).then_with(|| term(a).cmp(term(b)));
        self.postings.sort_unstable_by(|a, b| order(a, b).then(a.entry.cmp(&b.entry)));
        self.postings.dedup_by(|a, b| a.entry == b.entry && order(a, b).is_eq());

        let mut lists = self.postings.chunk_by(|a, b| order(a, b).is_eq()).peekable();
        let mut before: &[u8] = &[];
        while let Some(first) = lists.peek().map(|list| term(&list[0])) {
            let shared = first.iter().zip(before).take_while(|(own, other)| own == other).count();
            let first = if self.shortens { &first[..=shared] } else { first };
            let (mut dictionary, mut postings) = (fst::MapBuilder::memory(), Vec::new());
            while let Some(list) =
                lists.next_if(|_| dictionary.get_ref().len() + postings.len() < limits::INDEX_BLOCK_BYTES)
            {
                let value = if let [only] = list {
                    u64::from(only.entry) << 1 | ONLY_ENTRY
                } else {
                    (postings.len() as u64) << 1
                };
                before = term(&list[0]);
                let inserted = dictionary.insert(before, value);
                inserted.unwrap_or_else(|error| unreachable!("the terms ascend: {error}"));
                if list.len() > 1 {
                    put_list(list, &mut postings);
                }
            }
            let dictionary = dictionary.into_inner().unwrap_or_else(|error| unreachable!("memory takes all: {error}"));
            let at = writer.block(&[&count(dictionary.len()).to_le_bytes(), &dictionary, &postings])?;
            segment.blocks.push((first.into(), at));
        }
        self.terms.clear();
        self.postings.clear();
        Ok(Some(segment))
    }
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
    let mut found = RoaringBitmap::new();
    for range in ranges {
        for (_, at) in blocks_of(segment, range) {
            let block = file.cached(sstable, *at)?;
            let (dictionary, postings) = opened(&block)?;
            let mut terms = dictionary.range().ge(&range.start).lt(&range.end).into_stream();
            while let Some((_, value)) = terms.next() {
                if value & ONLY_ENTRY != 0 {
                    found.insert(u32::try_from(value >> 1).map_err(|_| IndexError::Damaged)?);
                    continue;
                }
                let list = usize::try_from(value >> 1).ok().and_then(|offset| postings.get(offset..));
                add_list(list.ok_or(IndexError::Damaged)?, &mut found)?;
            }
        }
    }
    Ok(found)
}

/// Offers the terms of a view's segment that lie in a range and name rows with these tokens, as far as they are taken.
pub(super) fn lead(
    (sstable, file): (&Sstable, &IndexFile),
    segment: &Segment,
    (range, tokens): (&TermRange, &RangeInclusive<Token>),
    leading: &mut Leading,
    is_late: &dyn Fn() -> bool,
) -> Result<(), IndexError> {
    let (mut blocks, is_reverse) = (blocks_of(segment, range).iter(), leading.is_reverse());
    while let Some((first, at)) = if is_reverse { blocks.next_back() } else { blocks.next() } {
        if is_late() || !(is_reverse || leading.takes(first)) {
            break;
        }
        let block = file.cached(sstable, *at)?;
        let (dictionary, _) = opened(&block)?;
        let mut terms = dictionary.range().ge(&range.start).lt(&range.end).into_stream();
        // A dictionary is read in ascending order only, so a reverse search keeps a block's terms until its end.
        let (mut kept, mut starts) = (Vec::new(), Vec::new());
        while let Some((term, _)) = terms.next().filter(|(term, _)| is_reverse || leading.takes(term)) {
            match tokens.contains(&base_token(term)) {
                true if is_reverse => {
                    starts.push(kept.len());
                    kept.extend_from_slice(term);
                }
                true => leading.add(term),
                false => {}
            }
        }
        while let Some(start) = starts.pop().filter(|start| leading.takes(&kept[*start..])) {
            leading.add(&kept[start..]);
            kept.truncate(start);
        }
        if is_reverse && !leading.takes(first) {
            break;
        }
    }
    Ok(())
}

/// The blocks that may have terms of a range.
fn blocks_of<'a>(segment: &'a Segment, range: &TermRange) -> &'a [(Box<[u8]>, BlockAt)] {
    let begun = segment.blocks.partition_point(|(first, _)| **first <= *range.start);
    let blocks = &segment.blocks[begun.saturating_sub(1)..];
    &blocks[..blocks.partition_point(|(first, _)| **first < *range.end)]
}

/// The dictionary of a block, and its posting lists.
fn opened(mut block: &[u8]) -> Result<(fst::Map<&[u8]>, &[u8]), IndexError> {
    let length = block.try_get_u32_le()? as usize;
    let (dictionary, postings) = block.split_at_checked(length).ok_or(IndexError::Damaged)?;
    Ok((fst::Map::new(dictionary).map_err(|_| IndexError::Damaged)?, postings))
}

fn add_list(mut list: &[u8], found: &mut RoaringBitmap) -> Result<(), IndexError> {
    match list.try_get_u8()? {
        BITMAP => *found |= RoaringBitmap::deserialize_from(list).map_err(|_| IndexError::Damaged)?,
        length => {
            for _ in 0..length {
                found.insert(list.try_get_u32_le()?);
            }
        }
    }
    Ok(())
}
