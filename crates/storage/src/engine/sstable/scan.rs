//! Reads a table in order, one block at a time. Used by range reads, compaction and repair.

use super::{
    block::{Block, Segment},
    cache::Caching,
    component::ReadAhead,
    error::{DamageKind, SstableError},
    large::BlockTerms,
    limits::BLOCK_BYTES_ZSTD,
    meter::BlockShare,
    position::{put_partition, put_row, scan_start},
    reader::{Sstable, copy_rows, read_header},
    walk::Walk,
};
use crate::limits::cells_are_wide;
use bytes::Bytes;
use kula_lattice::{
    Join, Partition, RowsBuilder,
    codec::{RowCursor, RowIndex},
};
use kula_types::{DecoratedKey, PartitionKey, Token};
use std::{mem, ops::Bound};

/// The end of a scan and the size of its pieces.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScanLimits {
    pub to: Bound<DecoratedKey>,
    /// A partition with more encoded bytes than this is returned in pieces, which have the same token and key. Rows and
    /// range deletes ascend from piece to piece, and only the first has the floor and the static row. This bounds the
    /// memory of a scan for wide partitions. `SstableWriter::add` accepts such pieces. With `usize::MAX` each partition
    /// is returned whole.
    pub piece_bytes: usize,
    pub caching: Caching,
}

impl ScanLimits {
    /// Scans to the end of the table and returns whole partitions.
    pub const fn all() -> Self {
        ScanLimits { to: Bound::Unbounded, piece_bytes: usize::MAX, caching: Caching::Leaves }
    }
}

/// Iterates over partitions in the order of tokens and keys. Their values are slices of whole blocks and keep them in
/// memory, so the caller should drop them soon.
///
/// An error ends the scan. A new scan may start after the tokens that the error names.
pub struct Scan<'a> {
    table: &'a Sstable,
    from: Bound<DecoratedKey>,
    limits: ScanLimits,
    state: ScanState<'a>,
    /// As `ScanLimits::piece_bytes`, for the memory that the rows would take if they were decoded.
    piece_heap_bytes: usize,
    ahead: ReadAhead,
    share: BlockShare,
    /// The partition that may go on in the next segment.
    open: Option<Open>,
    /// Whether the last piece lacks its segment, which has a row of too many cells for `piece_heap_bytes`.
    has_left_out: bool,
}

/// The first partition of a scan, before its rows are read.
pub(in crate::engine) struct Glance {
    pub key: DecoratedKey,
    /// An estimate of `Partition::heap_bytes`; 0 if the partition lies in one block, and so may be a single row.
    pub heap_bytes: usize,
}

enum ScanState<'a> {
    Before,
    /// In `block`, of whose `count` segments `next` comes next.
    In {
        walk: Box<Walk<'a>>,
        block: Bytes,
        count: usize,
        next: usize,
    },
    After,
}

struct Open {
    key: DecoratedKey,
    partition: Partition,
    rows: RowsBuilder,
    bytes: usize,
}

impl Open {
    fn new(key: DecoratedKey) -> Self {
        Open { key, partition: Partition::default(), rows: RowsBuilder::default(), bytes: 0 }
    }
}

impl Sstable {
    /// Scans partitions from `from` on, but not those that a merge has used up.
    pub fn scan(&self, mut from: Bound<DecoratedKey>, limits: ScanLimits) -> Scan<'_> {
        let is_used_up = match &from {
            Bound::Included(key) | Bound::Excluded(key) => key.token < self.meta.first,
            Bound::Unbounded => self.statistics.first.token < self.meta.first,
        };
        if is_used_up {
            from = Bound::Included(DecoratedKey::before(self.meta.first));
        }
        let (state, ahead) = (ScanState::Before, ReadAhead::default());
        Scan {
            table: self,
            from,
            limits,
            state,
            piece_heap_bytes: usize::MAX,
            ahead,
            share: BlockShare::default(),
            open: None,
            has_left_out: false,
        }
    }
}

impl<'a> Scan<'a> {
    /// Ends a piece also at the first block after which its rows take this much memory. A row whose cells alone would do that
    /// is not decoded, and its partition stays incomplete.
    pub(in crate::engine) fn in_pieces_within(self, piece_heap_bytes: usize) -> Self {
        Scan { piece_heap_bytes, ..self }
    }

    /// Whether the last piece that was returned is followed by more of its partition.
    pub fn is_within_partition(&self) -> bool {
        self.open.is_some()
    }

    /// Whether the last piece that was returned is less than its partition.
    pub(in crate::engine) fn is_incomplete(&self) -> bool {
        self.is_within_partition() || self.has_left_out
    }

    /// The first partition, unless it lies past `through`. Its size is counted up to `enough_bytes`. Reads at most two data
    /// blocks, and fails with `WouldWait` if one needs the device.
    pub(in crate::engine) fn glance(self, through: Token, enough_bytes: usize) -> Result<Option<Glance>, SstableError> {
        let mut walk = Walk::seek(self.table, &scan_start(&self.from).unwrap_or_default(), false)?;
        loop {
            let block = walk.block(&BlockTerms::default())?;
            let is_passed = |it: &Segment| is_before((it.token, it.key), &self.from);
            let first = Block::parse(&block)
                .and_then(|block| block.segments().find(|it| !it.as_ref().is_ok_and(is_passed)).transpose());
            match first.map_err(|why| walk.damaged(why))? {
                Some(segment) if segment.token > through => return Ok(None),
                Some(segment) => {
                    let key = DecoratedKey::new(segment.token, PartitionKey::copy_from(segment.key));
                    return Ok(Some(Glance { key, heap_bytes: estimate(walk, &block, &segment, enough_bytes)? }));
                }
                None if walk.advance()? => {}
                None => return Ok(None),
            }
        }
    }

    fn step(&mut self) -> Result<Option<(DecoratedKey, Partition)>, SstableError> {
        loop {
            match &mut self.state {
                ScanState::After => return Ok(None),
                ScanState::Before => {
                    let walk = match scan_start(&self.from) {
                        Some(position) => Walk::seek(self.table, &position, true)?,
                        None => Walk::first(self.table)?,
                    };
                    self.enter(Box::new(walk))?;
                }
                ScanState::In { walk, count, next, .. } if next == count => {
                    if walk.advance()? {
                        let ScanState::In { walk, .. } = mem::replace(&mut self.state, ScanState::After) else {
                            return Ok(None);
                        };
                        self.enter(walk)?;
                    } else if self.open.is_some() {
                        return Err(walk.damaged(DamageKind::Truncated));
                    } else {
                        self.state = ScanState::After;
                    }
                }
                ScanState::In { .. } => {
                    if let Some(found) = self.segment()? {
                        return Ok(Some(found));
                    }
                }
            }
        }
    }

    /// Reads the current block of `walk`.
    fn enter(&mut self, walk: Box<Walk<'a>>) -> Result<(), SstableError> {
        let block = walk.block_ahead(&mut self.ahead, self.limits.caching)?;
        let count = Block::parse(&block).map_err(|why| walk.damaged(why))?.count();
        self.share = BlockShare::new(walk.extent().bytes, block.len());
        self.state = ScanState::In { walk, block, count, next: 0 };
        Ok(())
    }

    /// Reads the next segment of the block. Returns a partition or a piece of one if this segment completes it.
    fn segment(&mut self) -> Result<Option<(DecoratedKey, Partition)>, SstableError> {
        let ScanState::In { walk, block, next, .. } = &mut self.state else { return Ok(None) };
        let damaged = |why| walk.damaged(why);
        let segment = Block::parse(block).and_then(|block| block.segment(*next)).map_err(damaged)?;
        *next += 1;
        let here = (segment.token, segment.key);
        let mut open = match self.open.take() {
            Some(open) if (open.key.token, open.key.key.as_bytes()) == here && !segment.start => open,
            Some(_) => return Err(damaged(DamageKind::Order)),
            None if is_before(here, &self.from) => return Ok(None),
            None if is_after(here, &self.limits.to) => {
                self.state = ScanState::After;
                return Ok(None);
            }
            None if !segment.start => return Err(damaged(DamageKind::Order)),
            None => Open::new(DecoratedKey::new(segment.token, PartitionKey::copy_from(segment.key))),
        };
        self.has_left_out = has_wide_row(block, &segment, self.piece_heap_bytes);
        if self.has_left_out {
            self.open = segment.continues.then(|| Open::new(open.key.clone()));
            return Ok(Some((open.key, Partition::default())));
        }
        open.partition.join(read_header(block, &segment).map_err(damaged)?);
        open.bytes = open.bytes.saturating_add(segment.bytes);
        self.share.count(segment.bytes);
        copy_rows(block, segment.rows_extent(), Bytes::slice, &mut open.rows).map_err(damaged)?;
        if segment.continues && open.bytes < self.limits.piece_bytes && open.rows.page_bytes() <= self.piece_heap_bytes
        {
            self.open = Some(open);
            return Ok(None);
        }
        let Open { key, mut partition, rows, .. } = open;
        partition.rows = rows.finish().ok_or_else(|| damaged(DamageKind::Order))?;
        if segment.continues {
            self.open = Some(Open::new(key.clone()));
        }
        Ok(Some((key, partition)))
    }
}

impl Iterator for Scan<'_> {
    type Item = Result<(DecoratedKey, Partition), SstableError>;

    fn next(&mut self) -> Option<Self::Item> {
        let step = self.step();
        if step.is_err() {
            (self.state, self.open) = (ScanState::After, None);
        }
        step.transpose()
    }
}

/// Whether the static row or the last row, which alone can be large, makes the partition wide. Damage is left to the decoder.
fn has_wide_row(block: &Bytes, segment: &Segment, wide_bytes: usize) -> bool {
    // A cell takes at least one byte.
    cells_are_wide(segment.bytes, wide_bytes) && {
        let statics = segment
            .header
            .clone()
            .and_then(|header| Some(header.start + RowIndex::statics_in(&block.slice(header.clone()))?..header.end));
        let is_large = segment.rows_extent().len() > BLOCK_BYTES_ZSTD;
        let last = is_large.then(|| segment.rows().last()?.ok()).flatten().map(|last| last.row);
        let mut rows = statics.into_iter().chain(last).filter_map(|row| RowCursor::open(&block[row]));
        rows.any(|row| cells_are_wide(row.cells_left(), wide_bytes))
    }
}

/// The value of `Glance::heap_bytes`: the index tells how many blocks the partition fills, and its first segment what rows they have.
fn estimate(mut walk: Walk<'_>, block: &Bytes, first: &Segment, enough_bytes: usize) -> Result<usize, SstableError> {
    if !first.continues || first.rows_extent().is_empty() {
        return Ok(0);
    }
    let (mut rows, mut prefix) = (RowsBuilder::default(), Vec::new());
    copy_rows(block, first.rows_extent(), Bytes::slice, &mut rows).map_err(|why| walk.damaged(why))?;
    let mut bytes = Partition { rows: rows.finish().unwrap_or_default(), ..Partition::default() }.heap_bytes();
    let of_block = bytes * block.len() / first.rows_extent().len();
    put_partition(&mut prefix, first.token, first.key);
    put_row(&mut prefix, &[]);
    while bytes <= enough_bytes && walk.advance()? && walk.below().is_some_and(|next| next.starts_with(&prefix)) {
        bytes += of_block;
    }
    Ok(bytes)
}

fn is_before((token, key): (Token, &[u8]), from: &Bound<DecoratedKey>) -> bool {
    match from {
        Bound::Unbounded => false,
        Bound::Included(from) => (token, key) < (from.token, from.key.as_bytes()),
        Bound::Excluded(from) => (token, key) <= (from.token, from.key.as_bytes()),
    }
}

fn is_after((token, key): (Token, &[u8]), to: &Bound<DecoratedKey>) -> bool {
    match to {
        Bound::Unbounded => false,
        Bound::Included(to) => (token, key) > (to.token, to.key.as_bytes()),
        Bound::Excluded(to) => (token, key) >= (to.token, to.key.as_bytes()),
    }
}
