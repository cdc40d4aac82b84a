//! Secondary indexes of memtables and SSTables (`docs/mechanism/indexes.md`).
//!
//! `memory` indexes the writes of a memtable. `build` reads an SSTable and writes its `file`, with the blocks of `terms`,
//! `views` and `vectors`. `search` finds candidates in both, and `nearest` ranks them by their vectors. A file only repeats its
//! SSTable, so it is never synced: a missing or damaged one is built again.
//!
//! `admission` keeps a search from rows that a filter has ruled out by their `fingerprints`, and from entries that are known to be
//! `stale`. A search learns of those in `rounds`, by `checks` of its candidates, and a write by the `latest` terms of a view.

mod admission;
mod build;
mod candidates;
mod checks;
mod file;
mod fingerprints;
mod job;
mod latest;
mod memory;
mod nearest;
mod rounds;
mod search;
mod stale;
mod terms;
mod vectors;
mod views;

pub(super) use build::{build, build_for_piece};
pub(super) use candidates::CandidateMemory;
pub(super) use checks::Suspect;
pub(super) use file::{IndexFile, file_name, parse_file_name};
pub(super) use fingerprints::with_fingerprints;
pub use job::{IndexJob, Indexed};
pub(super) use memory::MemoryIndexes;
pub(crate) use rounds::{Rounds, SearchStep};
pub use search::{IndexRead, SearchSpan};
pub(super) use stale::StaleEntries;

use super::sstable::SstableError;
use kula_disk::DiskError;
use kula_index::Secondary;
use kula_types::TableId;
use std::{collections::BTreeMap, sync::Arc};

/// The indexes and views of each table that has any, sorted by id.
pub type SecondariesByTable = BTreeMap<TableId, Arc<[Secondary]>>;

/// Errors of building or reading the indexes of an SSTable. No data is affected by them.
#[derive(Debug, thiserror::Error)]
pub(super) enum IndexError {
    /// The SSTable itself cannot be read.
    #[error(transparent)]
    Data(#[from] SstableError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("its index file is damaged")]
    Damaged,
    #[error("the node is stopping")]
    Stopped,
}

impl From<bytes::TryGetError> for IndexError {
    fn from(_: bytes::TryGetError) -> Self {
        IndexError::Damaged
    }
}
