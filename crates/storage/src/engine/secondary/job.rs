//! The job that brings one SSTable's index file in line with the schema, and deletes the files that nothing needs.
//!
//! Each finished file stays across a restart, so a build of many SSTables resumes with the next one.

use super::{
    IndexError, IndexFile,
    build::{Pace, build},
    file::file_name,
};
use crate::{
    StorageError,
    engine::{
        layout,
        sstable::{FileId, Sstable},
    },
};
use kula_disk::Disk;
use kula_index::Secondary;
use std::sync::Arc;

pub struct IndexJob {
    pub(in crate::engine) shard: u16,
    /// SSTables whose index files are deleted, before the build.
    pub(in crate::engine) needless: Vec<FileId>,
    pub(in crate::engine) build: Option<(Arc<Sstable>, Arc<[Secondary]>)>,
}

/// The outcome of the job's build; None if it had none.
pub struct Indexed(pub(in crate::engine) Option<(FileId, Result<IndexFile, StorageError>)>);

impl IndexJob {
    pub(in crate::engine) fn run(&self, disk: &dyn Disk, pace: Pace) -> Indexed {
        let directory = layout::shard_dir(self.shard);
        // The next start deletes a file that remains.
        self.needless.iter().for_each(|file| drop(disk.unlink(&file_name(&directory, *file))));
        Indexed(self.build.as_ref().map(|(sstable, indexes)| {
            let (meta, built) = (sstable.meta(), build(disk, &directory, sstable, indexes, pace));
            let failed = |error| match error {
                IndexError::Data(error) => StorageError::of_sstable(self.shard, meta.table, error),
                IndexError::Stopped => StorageError::ShuttingDown,
                error @ (IndexError::Disk(_) | IndexError::Damaged) => error.of_file(meta.file),
            };
            (meta.file, built.map_err(failed))
        }))
    }
}

impl IndexError {
    pub(super) fn of_file(&self, file: FileId) -> StorageError {
        StorageError::IndexUnusable { file, what: self.to_string().into() }
    }
}
