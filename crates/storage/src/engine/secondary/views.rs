//! A segment of a view: blocks of sorted terms, which are bisected and read in either direction. A term names its row, so
//! there are no postings.

use super::{
    IndexError,
    admission::{Admission, Offered},
    file::{Blocks, IndexFile, IndexWriter, Segment, count},
    stale::{Origin, fresh},
    terms::block_numbers,
};
use crate::{engine::sstable::Sstable, limits};
use bytes::{Buf, BufMut, Bytes};
use kula_index::{Leading, TermRange, view::base_token};
use kula_types::Token;
use std::ops::RangeInclusive;

fn shared_bytes(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// Writes terms that ascend strictly. Returns each block with as much of its first term as tells it from the block before.
pub(super) fn write<'a>(terms: impl Iterator<Item = &'a [u8]>, writer: &mut IndexWriter) -> Result<Blocks, IndexError> {
    let (mut terms, mut blocks) = (terms.peekable(), Vec::new());
    let (mut own, mut head, mut rests, mut before) = (Vec::new(), Vec::new(), Vec::new(), &[][..]);
    while let Some(first) = terms.peek().copied() {
        let (mut bytes, mut last, separator) = (0, first, &first[..=shared_bytes(first, before)]);
        let bytes_max = limits::INDEX_BLOCK_BYTES.max(limits::VIEW_BLOCK_PER_SEPARATOR * separator.len());
        while let Some(term) = terms.next_if(|_| bytes < bytes_max) {
            (bytes, last) = (bytes + term.len(), term);
            own.push(term);
        }
        let common = &first[..shared_bytes(first, last)];
        head.put_u32_le(count(common.len()));
        head.put_u32_le(count(own.len()));
        for term in own.drain(..) {
            rests.extend_from_slice(&term[common.len()..]);
            head.put_u32_le(count(rests.len()));
        }
        blocks.push((separator.into(), writer.block(&[&head, common, &rests])?));
        before = last;
        head.clear();
        rests.clear();
    }
    Ok(blocks)
}

struct Block<'a> {
    /// The bytes with which all terms begin.
    common: &'a [u8],
    /// The end of each term's rest in `rests`.
    ends: &'a [[u8; 4]],
    rests: &'a [u8],
}

impl<'a> Block<'a> {
    fn open(mut block: &'a [u8]) -> Result<Block<'a>, IndexError> {
        let (common, terms) = (block.try_get_u32_le()? as usize, block.try_get_u32_le()? as usize);
        let (ends, common) = block.split_off(..4 * terms).zip(block.split_off(..common)).ok_or(IndexError::Damaged)?;
        Ok(Block { common, ends: ends.as_chunks().0, rests: block })
    }

    fn term<'b>(&self, number: usize, buffer: &'b mut Vec<u8>) -> Result<&'b [u8], IndexError> {
        let end = |number: usize| u32::from_le_bytes(self.ends[number]) as usize;
        let rest = self.rests.get(number.checked_sub(1).map_or(0, end)..end(number)).ok_or(IndexError::Damaged)?;
        buffer.clear();
        buffer.extend_from_slice(self.common);
        buffer.extend_from_slice(rest);
        Ok(buffer)
    }

    /// The number of terms below a bound.
    fn below(&self, bound: &[u8], buffer: &mut Vec<u8>) -> Result<usize, IndexError> {
        let (mut low, mut high) = (0, self.ends.len());
        while low < high {
            let middle = low.midpoint(high);
            (low, high) = if self.term(middle, buffer)? < bound { (middle + 1, high) } else { (low, middle) };
        }
        Ok(low)
    }
}

/// Adds a term that is taken.
pub(super) fn offer(term: &[u8], origin: Origin, admission: &Admission, leading: &mut Leading) {
    admission.note(Offered { key: Bytes::copy_from_slice(term), score: None, origin }, |it| leading.has(&it.key));
    leading.add(term);
}

/// Offers the terms of a segment that lie in a range and name rows with these tokens, as far as they are taken.
pub(super) fn lead(
    (sstable, file): (&Sstable, &IndexFile),
    segment: &Segment,
    (range, tokens): (&TermRange, &RangeInclusive<Token>),
    admission: &Admission,
    leading: &mut Leading,
    is_late: &dyn Fn() -> bool,
) -> Result<(), IndexError> {
    let (mut blocks, is_reverse, mut buffer) = (block_numbers(segment, range), leading.is_reverse(), Vec::new());
    let stale = admission.stale(&segment.id);
    while let Some(number) = if is_reverse { blocks.next_back() } else { blocks.next() } {
        // The terms of a block are numbered from its offset in the segment. Each takes several bytes, so no two share a number.
        let (first, at) = &segment.blocks[number];
        let base = at.bytes_after(segment.blocks[0].1) + 1;
        if stale.contains(base - 1) {
            continue;
        }
        if is_late() || !(is_reverse || leading.takes(first)) {
            break;
        }
        let block = file.cached(sstable, *at)?;
        let block = Block::open(&block)?;
        let (start, end) = (block.below(&range.start, &mut buffer)?, block.below(&range.end, &mut buffer)?);
        let mut numbers = fresh(base + count(start)..base + count(end.max(start)), stale);
        while let Some(number) = if is_reverse { numbers.next_back() } else { numbers.next() } {
            let term = block.term((number - base) as usize, &mut buffer)?;
            if !leading.takes(term) {
                return Ok(());
            }
            if tokens.contains(&base_token(term)) {
                let block = Some(base..base + count(block.ends.len()));
                offer(term, Origin { block, ..Origin::new(&segment.id, number) }, admission, leading);
            }
        }
    }
    Ok(())
}
