//! A shard's part in moving SSTables: it offers its own to other nodes, and adopts those that this node has staged.

use super::{Effect, ShardMachine, WaitingRead};
use crate::{
    MoveRequest, StorageError,
    engine::{Edited, Job, Offer, OfferRead, OfferedSstable, Staged, StagingTerms, sstable::Component},
    limits,
};
use bytes::Bytes;
use kula_actor::Reply;
use kula_disk::Disk;
use kula_types::{Overload, TableId, Timestamp};
use std::{collections::VecDeque, mem, ops::Range, sync::Arc, time::Duration};

/// The staged SSTables that the shard has accepted and not made live yet.
#[derive(Default)]
pub(super) struct Adoptions {
    /// Oldest first. Bounded by their senders, each of which waits for its answer.
    waiting: VecDeque<(Staged, Reply<Result<(), StorageError>>)>,
    /// Whether the edit of the first one is running.
    pub is_editing: bool,
    /// Replies to `Settle`, which covers adoptions as it does writes.
    pub settling: Vec<Reply<()>>,
}

/// The work for a node that copies SSTables, on its way to a thread that may wait for the device.
pub enum WaitingMove {
    Offer {
        read: OfferRead,
        healings: u64,
        disk: Arc<dyn Disk>,
        reply: Reply<Offer>,
    },
    Read {
        sstable: Arc<OfferedSstable>,
        component: Component,
        extent: Range<u64>,
        reply: Reply<Option<Bytes>>,
    },
    /// The last close of a deleted file frees its blocks.
    Release(Vec<Arc<OfferedSstable>>),
}

impl Adoptions {
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

impl WaitingMove {
    pub(super) fn run(self) -> Result<(), StorageError> {
        match self {
            WaitingMove::Offer { read, healings, disk, reply } => {
                let (offer, failure) = read.run(&*disk);
                reply.send(Offer { healings, ..offer });
                failure.map_or(Ok(()), Err)
            }
            WaitingMove::Read { sstable, component, extent, reply } => {
                let read = sstable.read(component, extent);
                reply.send(read.clone().ok().flatten());
                read.map(drop)
            }
            WaitingMove::Release(sstables) => {
                drop(sstables);
                Ok(())
            }
        }
    }
}

impl ShardMachine {
    /// Serves a request of a move. Returns the work that must wait for the device.
    pub fn serve_move(
        &mut self,
        request: MoveRequest,
        lowest_clock: Option<Timestamp>,
        effects: &mut Vec<Effect>,
    ) -> Option<WaitingRead> {
        let waiting = match request {
            MoveRequest::List { reply } => {
                reply.send(self.shard.live().to_vec());
                return None;
            }
            MoveRequest::Offer { table, spans, disk, reply } => {
                WaitingMove::Offer { read: self.shard.begin_offer(table, spans), healings: self.healings, disk, reply }
            }
            MoveRequest::Read { sstable, component, extent, reply } => {
                WaitingMove::Read { sstable, component, extent, reply }
            }
            MoveRequest::Release { sstables, damaged } => {
                self.misread.extend(damaged.filter(|file| self.shard.is_live(*file)));
                WaitingMove::Release(sstables)
            }
            MoveRequest::GetTerms { table, reply } => {
                reply.send(self.staging_terms(table));
                return None;
            }
            MoveRequest::Adopt { reply, .. } if self.is_stopping => {
                reply.send(Err(StorageError::ShuttingDown));
                return None;
            }
            MoveRequest::Adopt { staged, reply } => {
                assert_eq!(staged.shard, self.shard.index(), "SSTables go to the shard that they were written for");
                self.adoptions.waiting.push_back((staged, reply));
                self.next_job(lowest_clock, effects);
                return None;
            }
        };
        Some(WaitingRead::Move(Box::new(waiting)))
    }

    /// Refused while more SSTables would slow clients' writes down, or use the disk's reserve.
    fn staging_terms(&self, table: TableId) -> Result<StagingTerms, StorageError> {
        if self.space.is_scarce {
            return Err(StorageError::DiskFull { wrote: false });
        }
        let counts = [(self.shard.overlap(), limits::OVERLAP_SLOWS), (self.shard.live().len(), limits::SSTABLES_WARNS)];
        if let Some((count, max)) = counts.into_iter().find(|(count, max)| count >= max) {
            return Err(StorageError::Overloaded(Overload::count(&"storage/compaction".into(), count, max)));
        }
        Ok(self.shard.staging_terms(table, self.piece_bytes(), self.space.reserve_bytes))
    }

    /// Begins the edit of the oldest adoption, unless another job holds the manifest.
    pub(super) fn begin_adoption(&mut self, effects: &mut Vec<Effect>) {
        let Some((staged, _)) = self.adoptions.waiting.front().filter(|_| !self.adoptions.is_editing) else { return };
        if let Some(job) = self.shard.adopt(&staged.sstables) {
            self.adoptions.is_editing = true;
            effects.push(Effect::Run { job: Job::Edit(job), after: Duration::ZERO });
        }
    }

    pub(super) fn adopted(&mut self, edited: Edited, effects: &mut Vec<Effect>) {
        let Some((staged, reply)) = self.adoptions.waiting.pop_front() else { unreachable!("an adoption was begun") };
        self.adoptions.is_editing = false;
        (self.jobs.retry, self.jobs.flush_waits) = (limits::FLUSH_RETRY_MIN, None);
        self.shard.install_adopted(edited);
        if self.jobs.is_dropped.as_ref().is_some_and(|is_dropped| is_dropped(staged.table)) {
            self.jobs.dropped.insert(staged.table);
        }
        effects.push(Effect::Adopted { bytes: staged.sstables.iter().map(|meta| meta.bytes()).sum() });
        reply.send(Ok(()));
        mem::take(&mut self.adoptions.settling).into_iter().for_each(|reply| self.settle(reply));
    }
}
