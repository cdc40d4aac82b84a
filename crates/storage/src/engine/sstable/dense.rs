//! Turns a data block into streams of like fields before it is compressed, and back.
#![doc = include_str!("../../../../../docs/format/sstable-dense.md")]

use super::block::{Block, HEADER, RANGES};
use kula_lattice::codec::{Joiner, Splitter, Stream, Transposer};
use std::ops::Range;

/// The places of the last partition key and of the last clustering key among the plain bytes.
#[derive(Default)]
struct LastKeys {
    partition: Range<usize>,
    clustering: Range<usize>,
}

/// Appends the streams of a block. None if `plain` is no data block.
pub(super) fn split(plain: &[u8], buffers: &mut Vec<Vec<u8>>, out: &mut Vec<u8>) -> Option<()> {
    let block = Block::parse(plain).ok()?;
    let (mut fields, mut keys, mut last_token) = (Splitter::new(plain, buffers), LastKeys::default(), 0);
    fields.put(Stream::Opaque, block.count() as u64);
    for found in block.segments() {
        let found = found.ok()?;
        let token = u64::from_be_bytes(found.token.to_ordered_bytes());
        fields.put(Stream::Opaque, token.wrapping_sub(std::mem::replace(&mut last_token, token)));
        fields.put(Stream::KeyLengths, found.rows().count() as u64);
        let end = fields.position() + found.bytes;
        segment(&mut fields, found.rows().count() as u64, &mut keys).filter(|()| fields.position() == end)?;
    }
    fields.finish(out);
    Some(())
}

/// The block of `plain_bytes` that `split` has made these streams of.
pub(super) fn join(streams: &[u8], plain_bytes: usize) -> Option<Vec<u8>> {
    let (mut fields, mut keys, mut token) = (Joiner::new(streams, plain_bytes)?, LastKeys::default(), 0_u64);
    let count = u32::try_from(fields.take(Stream::Opaque as usize)?).ok()?;
    let mut directory = Vec::with_capacity(plain_bytes / 8);
    for _ in 0..count {
        token = token.wrapping_add(fields.take(Stream::Opaque as usize)?);
        directory.extend_from_slice(&token.to_be_bytes());
        directory.extend_from_slice(&u32::try_from(fields.position()).ok()?.to_le_bytes());
        let rows = fields.take(Stream::KeyLengths as usize).filter(|_| directory.len() <= plain_bytes)?;
        segment(&mut fields, rows, &mut keys)?;
    }
    let mut plain = fields.finish()?;
    plain.extend_from_slice(&directory);
    plain.extend_from_slice(&count.to_le_bytes());
    (plain.len() == plain_bytes).then_some(plain)
}

fn segment(fields: &mut impl Transposer, rows: u64, keys: &mut LastKeys) -> Option<()> {
    let flags = fields.byte(Stream::Layout as usize)?;
    fields.key(&mut keys.partition)?;
    for _ in [HEADER, RANGES].into_iter().filter(|part| flags & part != 0) {
        let len = fields.varint(Stream::Lengths as usize)?;
        fields.copy(Stream::Opaque as usize, len)?;
    }
    (0..rows).try_for_each(|_| fields.key(&mut keys.clustering).and_then(|()| fields.row()))
}
