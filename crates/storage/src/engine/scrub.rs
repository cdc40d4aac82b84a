//! Reads every byte of an SSTable, and rewrites the SSTable if that repairs it.
//!
//! All other files can be rebuilt from the data. A damaged block of the data may have held the only copy of something,
//! so its SSTable stays as it is until an operator accepts the loss. Where other owners can send the block's data, the
//! block is *isolated* instead: the SSTable is rewritten without it, and the manifest remembers its tokens.

use super::{
    compaction::{MergeError, Piece},
    damaged_range::{DamageChange, DamagedRange},
    flush::draw_file_id,
    layout,
    sstable::{
        self, Component, Compression, FileId, Rebuild, Rebuilt, Sstable, SstableError, SstableMeta, WriteOptions,
    },
};
use kula_disk::Disk;
use std::{collections::BTreeSet, fmt};

/// A block of `Data.db`, identified by its offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BlockId {
    pub file: FileId,
    pub offset: u64,
}

impl BlockId {
    /// Returns None if the error names no block of a table's data.
    pub fn of(error: &SstableError) -> Option<BlockId> {
        match error {
            SstableError::Damaged { file, component: Component::Data, block, .. } => {
                Some(BlockId { file: *file, offset: *block })
            }
            _ => None,
        }
    }
}

/// A block that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedBlock {
    /// The damaged block; None if the damage is not in a block. Such damage cannot be given up.
    pub id: Option<BlockId>,
    pub what: String,
}

pub struct ScrubJob {
    pub shard: u16,
    pub meta: SstableMeta,
    /// Generation of the new SSTable, if one is written.
    pub generation: u64,
    pub compression: Compression,
    /// Damaged blocks whose loss the operator accepted.
    pub given_up: BTreeSet<BlockId>,
    /// Whether damaged blocks become damaged ranges of the manifest.
    pub isolates: bool,
}

/// Result of scrubbing one SSTable.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a shard has one at a time")]
pub enum Scrubbed {
    Whole,
    /// The table was written anew, without the blocks in `lost`.
    Anew {
        piece: Piece,
        lost: Vec<DamagedBlock>,
    },
    Damaged {
        blocks: Vec<DamagedBlock>,
    },
}

impl ScrubJob {
    pub fn run(&self, disk: &dyn Disk) -> Result<Scrubbed, MergeError> {
        let directory = layout::shard_dir(self.shard);
        match Sstable::open(disk, &directory, &self.meta).and_then(|table| table.verify(disk, &directory)) {
            Ok(()) => return Ok(Scrubbed::Whole),
            Err(error) if error.is_damage() => {}
            Err(error) => return Err(error.into()),
        }
        let file = draw_file_id(disk).map_err(SstableError::Disk)?;
        let written = self.write_anew(disk, &directory, file);
        if !matches!(written, Ok(Scrubbed::Anew { .. })) {
            // The next start deletes files that remain.
            drop(sstable::remove(disk, &directory, file));
        }
        Ok(written?)
    }

    /// Writes the readable data to a new SSTable and makes it durable. Fails if that loses a block that was not given
    /// up.
    fn write_anew(&self, disk: &dyn Disk, directory: &str, file: FileId) -> Result<Scrubbed, SstableError> {
        let options = WriteOptions::new(self.meta.table, self.compression);
        let rebuild = Rebuild { disk, prefix: directory, file, generation: self.generation, options };
        let Rebuilt { table: added, damage, .. } = rebuild.run(&self.meta)?;
        let lost: Vec<DamagedBlock> = damage.iter().map(DamagedBlock::of).collect();
        if !lost.iter().all(|block| block.id.is_some_and(|id| self.isolates || self.given_up.contains(&id))) {
            return Ok(Scrubbed::Damaged { blocks: lost });
        }
        disk.sync_dir(directory)?;
        let mut piece = Piece { added, used_up: vec![self.meta.file], ..Piece::of_nothing(self.shard) };
        if self.isolates {
            let highest = Sstable::highest_timestamp_of(disk, directory, &self.meta);
            let ranges = damage.iter().filter_map(|error| DamagedRange::of(self.meta.table, highest, error));
            piece.damage.extend(ranges.map(DamageChange::Isolated));
        } else {
            piece.damage.extend(lost.iter().filter_map(|block| block.id).map(DamageChange::GivenUp));
        }
        Ok(Scrubbed::Anew { piece, lost })
    }
}

impl DamagedBlock {
    fn of(error: &SstableError) -> DamagedBlock {
        DamagedBlock { id: BlockId::of(error), what: error.to_string() }
    }
}

impl From<&DamagedRange> for DamagedBlock {
    fn from(range: &DamagedRange) -> DamagedBlock {
        DamagedBlock { id: Some(range.block), what: range.to_string() }
    }
}

impl fmt::Display for DamagedBlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)
    }
}
