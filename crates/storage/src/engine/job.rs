//! The jobs of a shard that run on other threads: flushes, merges and changes of the manifest.

use super::{
    compaction::{Merge, MergeError, Piece},
    edit::{EditJob, Edited},
    flush::{FlushError, FlushJob, Flushed},
    link::LinkJob,
    scrub::{ScrubJob, Scrubbed},
    secondary::{self, IndexJob, Indexed},
    sstable::FileId,
    survey::{SurveyJob, Surveyed},
};
use crate::{SnapshotPart, StorageError};
use kula_disk::{Disk, DiskError};
use std::ops::ControlFlow;

pub enum Job {
    /// Writes a frozen memtable to SSTables.
    Flush(FlushJob),
    /// Writes the next piece of a merge.
    Merge(Merge),
    /// Verifies an SSTable, and rewrites it if that repairs it.
    Scrub(ScrubJob),
    /// Makes a piece live and deletes the SSTables that it replaces.
    Edit(EditJob),
    /// Adds the live SSTables to a snapshot.
    Link(LinkJob),
    /// Samples SSTables for dead data and large rows.
    Survey(SurveyJob),
    /// Builds the secondary indexes of an SSTable.
    Index(IndexJob),
}

/// Durable result of a job.
pub enum Done {
    Flushed(Flushed),
    Merged(Piece),
    Scrubbed(Scrubbed),
    Edited(Box<Edited>),
    /// An error affects only the snapshot.
    Linked(Result<SnapshotPart, StorageError>),
    Surveyed(Vec<Surveyed>),
    Indexed(Indexed),
}

/// Reason why a job did not finish. The log or the old SSTables still have all data.
#[derive(Debug, thiserror::Error)]
pub enum JobError {
    /// The disk has no space, or no more files can be opened. The job can run again later.
    #[error("no room: {0}")]
    Full(#[source] DiskError),
    /// A merge needs more disk space than it may use.
    #[error("a merge may need {needed_bytes} bytes of disk space, and {free_bytes} are free")]
    Scarce { needed_bytes: u64, free_bytes: u64 },
    /// An input of a merge is damaged and must stay.
    #[error("{error}")]
    Damaged { file: FileId, error: StorageError },
    /// The node is stopping.
    #[error("it was told to stop")]
    Stopped,
    /// The disk failed and its contents are uncertain, so the node must stop.
    #[error("{0}")]
    Failed(String),
}

impl Job {
    pub fn shard(&self) -> u16 {
        match self {
            Job::Flush(job) => job.shard(),
            Job::Merge(merge) => merge.shard,
            Job::Scrub(job) => job.shard,
            Job::Edit(job) => job.shard(),
            Job::Link(job) => job.shard(),
            Job::Survey(job) => job.shard,
            Job::Index(job) => job.shard,
        }
    }

    /// Whether no request waits for the job.
    pub fn is_background(&self) -> bool {
        matches!(self, Job::Merge(_) | Job::Scrub(_) | Job::Survey(_) | Job::Index(_))
    }

    /// The kind of work under which the pacer serves this job; None if it runs at full speed.
    pub fn work(&self) -> Option<kula_resources::Work> {
        let Job::Merge(merge) = self else { return None };
        Some(if merge.is_clean_up() { kula_resources::Work::CleanUp } else { kula_resources::Work::Compaction })
    }

    /// Runs the job. During a flush or a merge, `pace` is called with the number of bytes read; it may sleep, or end a merge.
    pub fn run(&mut self, disk: &dyn Disk, pace: &mut dyn FnMut(usize) -> ControlFlow<()>) -> Result<Done, JobError> {
        match self {
            Job::Flush(job) => Ok(Done::Flushed(job.run_paced(disk, &mut |bytes| _ = pace(bytes))?)),
            Job::Merge(merge) => {
                let mut piece = merge.next_piece(disk, pace)?;
                secondary::build_for_piece(disk, &piece, &merge.indexes, pace);
                merge.run_companions(&mut piece, disk, pace)?;
                Ok(Done::Merged(piece))
            }
            Job::Index(job) => Ok(Done::Indexed(job.run(disk, pace))),
            Job::Scrub(job) => Ok(Done::Scrubbed(job.run(disk)?)),
            Job::Edit(job) => Ok(Done::Edited(Box::new(job.run(disk)?))),
            Job::Link(job) => Ok(Done::Linked(job.run(disk))),
            Job::Survey(job) => Ok(Done::Surveyed(job.run())),
        }
    }
}

impl From<FlushError> for JobError {
    fn from(error: FlushError) -> Self {
        match error {
            FlushError::Full(error) => JobError::Full(error),
            FlushError::Failed(_) => JobError::Failed(error.to_string()),
        }
    }
}

impl From<MergeError> for JobError {
    fn from(error: MergeError) -> Self {
        match error {
            MergeError::Full(error) => JobError::Full(error),
            MergeError::Scarce { needed_bytes, free_bytes } => JobError::Scarce { needed_bytes, free_bytes },
            MergeError::Damaged { file, error } => JobError::Damaged { file, error },
            MergeError::Stopped => JobError::Stopped,
            MergeError::Failed(_) => JobError::Failed(error.to_string()),
        }
    }
}
