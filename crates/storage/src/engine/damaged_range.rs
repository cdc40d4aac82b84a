//! Token ranges of lost blocks: their SSTable had to be rewritten without them.
//!
//! As long as an SSTable contains its damaged block, each read of the block reports the damage. If its index or
//! statistics are damaged too, the SSTable is unreadable and must be rebuilt from its readable blocks. The new SSTable
//! shows no trace of the others, so the manifest remembers their token ranges until other owners have sent
//! their data, or an operator gives them up.

use super::{
    scrub::BlockId,
    sstable::{FileId, SstableError, TokenSpan},
};
use crate::StorageError;
use kula_types::{Cursor, Horizon, TableId, Timestamp, Token, Truncated};

/// The tokens of a block that is lost. This node's data for them is unknown, not absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DamagedRange {
    /// The lost block. Its file is no longer live.
    pub block: BlockId,
    pub table: TableId,
    pub tokens: TokenSpan,
    /// Highest timestamp in the old file, which is an upper bound for the block. None if it could not be read.
    pub highest: Option<Timestamp>,
}

/// A change of a manifest's damaged ranges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageChange {
    /// An SSTable is replaced by one without this block, and its files are set aside.
    Isolated(DamagedRange),
    /// Other owners have sent the block's data.
    Restored(BlockId),
    /// An operator has accepted the block's loss, or its table is dropped.
    GivenUp(BlockId),
}

/// Stands for an unknown timestamp. It is not a valid one.
const UNKNOWN: i64 = i64::MIN;

impl DamagedRange {
    pub const ENCODED_BYTES: usize = 64;

    /// Returns None if the error names no block of a table's data.
    pub fn of(table: TableId, highest: Option<Timestamp>, error: &SstableError) -> Option<Self> {
        let SstableError::Damaged { tokens, .. } = error else { return None };
        Some(DamagedRange { block: BlockId::of(error)?, table, tokens: *tokens, highest })
    }

    /// A horizon that has all data of the lost block below it; None if the old files do not tell.
    pub fn ceiling(&self, disk: &dyn kula_disk::Disk, shard: u16) -> Option<Horizon> {
        super::sstable::ceiling_of_set_aside(disk, &super::layout::shard_dir(shard), self.block.file)
    }

    /// The answer to a read of these tokens.
    pub fn error(&self, shard: u16) -> StorageError {
        StorageError::Damaged { shard, table: self.table, file: Some(self.block.file), what: self.to_string().into() }
    }

    pub fn to_bytes(self) -> [u8; Self::ENCODED_BYTES] {
        let mut out = [0; Self::ENCODED_BYTES];
        out[..16].copy_from_slice(&self.block.file.0);
        out[16..24].copy_from_slice(&self.block.offset.to_le_bytes());
        out[24..40].copy_from_slice(&self.table.0);
        out[40..48].copy_from_slice(&self.tokens.first.to_ordered_bytes());
        out[48..56].copy_from_slice(&self.tokens.last.to_ordered_bytes());
        out[56..].copy_from_slice(&self.highest.map_or(UNKNOWN, Timestamp::micros).to_le_bytes());
        out
    }

    /// Reads the bytes of `to_bytes`. None if the tokens are out of order.
    pub(crate) fn read(fields: &mut Cursor<'_>) -> Result<Option<Self>, Truncated> {
        let block = BlockId { file: FileId(fields.array()?), offset: fields.u64()? };
        let table = TableId(fields.array()?);
        let first = Token::from_ordered_bytes(fields.array()?);
        let tokens = TokenSpan { first, last: Token::from_ordered_bytes(fields.array()?) };
        let highest = Timestamp::from_micros(fields.i64()?).ok();
        Ok((tokens.first <= tokens.last).then_some(DamagedRange { block, table, tokens, highest }))
    }
}

impl std::fmt::Display for DamagedRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let BlockId { file, offset } = self.block;
        write!(f, "the block at byte {offset} of sstable {file} was damaged; its tokens {} are unknown", self.tokens)
    }
}
