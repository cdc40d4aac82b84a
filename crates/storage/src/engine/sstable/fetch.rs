//! The data blocks that a client's read fetches from the device while its thread serves other requests (ADR 0094).
//!
//! A read that lacks a block names it here and stops. Once the block has arrived, the read asks that SSTable again. It keeps
//! the blocks itself, because the cache may evict them meanwhile.

use super::{
    error::{SstableError, TokenSpan},
    frame::Extent,
    large::BlockTerms,
    limits::{FETCHED_BYTES_MAX, FETCHES_PER_SSTABLE},
    name::FileId,
    reader::Sstable,
};
use bytes::Bytes;
use kula_disk::{DiskError, LaterRead};
use std::{cell::Cell, sync::Arc};

/// The outcome of a `LaterRead`.
pub type Fetched = Result<Option<Vec<u8>>, DiskError>;

#[derive(Clone, Default)]
pub(super) struct Fetches {
    is_on: bool,
    wanted: Cell<Option<(FileId, Extent)>>,
    /// Blocks as they are on disk, with their offsets.
    arrived: Vec<(FileId, u64, Bytes)>,
}

impl BlockTerms {
    /// Lets a read stop at a block that the cache lacks, even if the page cache has it.
    #[must_use]
    pub fn fetching(mut self, is_on: bool) -> Self {
        self.fetches.is_on = is_on;
        self
    }

    /// Whether the read has stopped at a block that `fetch` can ask for.
    pub(in crate::engine) fn wants_block(&self) -> bool {
        self.fetches.wanted.get().is_some()
    }

    pub(in crate::engine) fn fetch(&self, sstables: &[Arc<Sstable>]) -> Option<LaterRead> {
        let (file, extent) = self.fetches.wanted.get()?;
        sstables.iter().find(|sstable| sstable.meta.file == file)?.data.stored_later(extent)
    }

    /// Whether the newest block that has arrived is of this SSTable.
    pub(in crate::engine) fn has_stopped_at(&self, sstable: &Sstable) -> bool {
        self.fetches.arrived.last().is_some_and(|(file, ..)| *file == sstable.meta.file)
    }

    /// Frees the blocks of the SSTables that the read has joined.
    pub(in crate::engine) fn keep_blocks_of(&mut self, left: &[Arc<Sstable>]) {
        self.fetches.arrived.retain(|(file, ..)| left.iter().any(|sstable| sstable.meta.file == *file));
    }

    /// Takes the outcome of `fetch`. Without the block, the read fetches nothing more.
    pub(in crate::engine) fn arrived(&mut self, fetched: Fetched) -> Result<(), SstableError> {
        match self.fetches.wanted.take().zip(fetched?) {
            Some(((file, extent), stored)) => self.fetches.arrived.push((file, extent.offset, stored.into())),
            None => self.fetches.is_on = false,
        }
        Ok(())
    }
}

impl Sstable {
    /// A data block as it is on disk. Unless it `may_wait`, fails with `WouldWait` rather than wait for the device.
    pub(super) fn stored_block(
        &self,
        extent: Extent,
        tokens: TokenSpan,
        may_wait: bool,
        terms: &BlockTerms,
    ) -> Result<Bytes, SstableError> {
        let Fetches { is_on, wanted, arrived } = &terms.fetches;
        let own = || arrived.iter().filter(|(file, ..)| *file == self.meta.file);
        if let Some((.., stored)) = own().find(|(_, offset, _)| *offset == extent.offset) {
            return Ok(stored.clone());
        }
        if *is_on && !may_wait && extent.bytes <= FETCHED_BYTES_MAX && own().count() < FETCHES_PER_SSTABLE {
            wanted.set(Some((self.meta.file, extent)));
            return Err(SstableError::WouldWait);
        }
        self.data.stored(extent, tokens, may_wait)
    }
}
