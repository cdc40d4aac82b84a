//! A shard's part in anti-entropy: it answers repair's requests, verifies each SSTable once in `limits::SCRUB_EVERY`, and
//! isolates damaged blocks so that other owners' data can take their place.

use super::{ShardMachine, command::Step, effect::Effect, merge_state::MergeState, waiting_read::WaitingRead};
use crate::{
    ClosedRequest, Inspect, Inspected, ReadRange, RepairRequest, StorageError, UnsealedRequest,
    engine::{
        BlockId, ComparedRange, ComparedRead, Counted, DamageChange, Done, IncompleteReads, Job, JobError, Recent,
        ScrubJob, Scrubbed,
        compaction::Piece,
        sstable::{FileId, SstableMeta},
    },
    limits,
};
use kula_actor::Reply;
use kula_disk::{Disk, DiskError};
use kula_lattice::Slice;
use kula_types::{TableId, Timestamp, span::micros};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

/// The state of the scrubs that no operator asked for.
#[derive(Default)]
pub(super) struct Scrubber {
    /// As in `Inspect`.
    replicated: Arc<BTreeSet<TableId>>,
    /// Time of the last `Inspect`.
    inspected: Option<Timestamp>,
    /// SSTables whose turn has come.
    due: BTreeSet<FileId>,
    /// Damaged SSTables that a scrub could not rewrite, with the time of the next attempt.
    postponed: BTreeMap<FileId, Timestamp>,
    /// Damaged ranges that the next change of the manifest removes.
    restored: Vec<BlockId>,
    pub is_running: bool,
}

impl ShardMachine {
    /// Serves a request of repair. Returns the read if it must wait for the device.
    pub fn repair(
        &mut self,
        request: RepairRequest,
        lowest_clock: Option<Timestamp>,
        effects: &mut Vec<Effect>,
    ) -> Option<WaitingRead> {
        match request {
            RepairRequest::Read { read, incomplete } => return self.begin_read_range(read, incomplete),
            RepairRequest::ReadUnpurged { read, incomplete } => {
                let has_met_one = self.future.flag_of(read.table);
                let read = self.begin_read_range(read, incomplete)?;
                return Some(read.with_purge(|purge| Some(purge.only_future(has_met_one))));
            }
            // SSTables that are about to become live may be leftovers too.
            RepairRequest::ReadStored(read) if !self.adoptions.is_empty() => {
                read.reply.send(Err(StorageError::Overloaded(kula_types::Overload::count(&self.path, 1, 1))));
            }
            RepairRequest::ReadStored(read) => {
                return self.begin_read_range(read, IncompleteReads::Served).map(WaitingRead::without_purge);
            }
            RepairRequest::ReadTree { read, reply } => reply.send(self.shard.read_tree(read)),
            RepairRequest::KeepLeaves { claim, leaves } => self.shard.keep_leaves(claim, &leaves),
            RepairRequest::Unsealed(request) => return self.serve_unsealed(request, lowest_clock, effects),
            RepairRequest::SetIncomplete(incomplete) => {
                self.healings += 1;
                self.shard.set_incomplete(incomplete);
            }
            RepairRequest::Flush(flush) => self.flush(flush.reply, effects),
            RepairRequest::Inspect { inspect, reply } => {
                self.shard.unpin_unused(self.space.is_tight);
                reply.send(self.inspect(inspect));
                if self.next_to_verify().is_some() {
                    self.next_job(lowest_clock, effects);
                }
            }
            RepairRequest::Restored { blocks } => {
                self.healings += 1;
                self.scrubber.restored.retain(|block| !blocks.contains(block));
                self.scrubber.restored.extend(blocks);
                self.next_job(lowest_clock, effects);
            }
        }
        None
    }

    fn serve_unsealed(
        &mut self,
        request: UnsealedRequest,
        lowest_clock: Option<Timestamp>,
        effects: &mut Vec<Effect>,
    ) -> Option<WaitingRead> {
        match request {
            UnsealedRequest::Read { read, sealed } => return self.closed(unsealed_read(read, sealed)),
            UnsealedRequest::ReadTree { read, reply } => reply.send(self.shard.read_unsealed_tree(read)),
            UnsealedRequest::KeepLeaves { .. } => {}
            UnsealedRequest::FindTablesWithoutEpochs { reply } => reply.send(self.shard.tables_without_epochs()),
            UnsealedRequest::SetSeals(seals) => {
                self.shard.set_agreed_seals(seals);
                self.next_job(lowest_clock, effects);
            }
        }
        None
    }

    /// As `repair`, for the reads of comparisons.
    pub fn closed(&mut self, request: ClosedRequest) -> Option<WaitingRead> {
        match request {
            ClosedRequest::Pin(tables) => self.shard.pin(&tables),
            ClosedRequest::Read { range, reply } => match self.begin_compared(range) {
                Ok(read) => return Some(WaitingRead::Compared { read, reply }),
                Err(error) => reply.send(Err(error)),
            },
            ClosedRequest::Hash { range, terms, reply } => {
                match self.begin_compared(ComparedRange { rows: None, ..range }) {
                    Ok(read) => return Some(WaitingRead::Hash { read, terms, reply }),
                    Err(error) => reply.send(Err(error)),
                }
            }
            ClosedRequest::ReadTree { read, recent, reply } => reply.send(self.shard.read_tree_of(read, recent)),
            ClosedRequest::ForgetLeaves(tokens) => self.shard.forget_leaves(tokens),
        }
        None
    }

    fn begin_compared(&mut self, range: ComparedRange) -> Result<Box<ComparedRead>, StorageError> {
        let has_met_one = range.is_unpurged.then(|| self.future.flag_of(range.table));
        let mut read = self.shard.begin_compared(range)?;
        has_met_one.into_iter().for_each(|flag| read.change_purge(|purge| purge.only_future(flag)));
        Ok(Box::new(read))
    }

    /// Stores the hash trees of a shard that has stopped.
    pub fn store_trees(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.shard.store_trees(disk)
    }

    fn inspect(&mut self, Inspect { replicated, now }: Inspect) -> Inspected {
        let (scrubber, live) = (&mut self.scrubber, self.shard.live());
        if let Some(before) = scrubber.inspected.replace(now) {
            scrubber.due.extend(live.iter().map(|meta| meta.file).filter(|file| is_due(*file, before, now)));
        }
        let met_by_merges = self.damaged.iter().filter(|(_, error)| matches!(error, StorageError::Damaged { .. }));
        let met_by_merges = met_by_merges.map(|(file, _)| file);
        // A read may fail only once. Without this check a table with one copy would count as damaged until its turn.
        scrubber.due.extend(self.misread.iter().chain(met_by_merges).filter(|file| {
            let has_one_copy = live.iter().any(|meta| meta.file == **file && !replicated.contains(&meta.table));
            has_one_copy && !scrubber.is_running && !scrubber.postponed.contains_key(file)
        }));
        scrubber.due.retain(|file| self.shard.is_live(*file));
        scrubber.postponed.retain(|_, until| now < *until);
        scrubber.replicated = replicated;
        let statistics = self.shard.statistics();
        let is_editing = matches!(self.jobs.merge, MergeState::Written { .. } | MergeState::Editing { .. });
        let of_sstables = self.damaged_sstables().map(|meta| meta.table);
        Inspected {
            damaged_tables: self.shard.damaged_ranges().iter().map(|range| range.table).chain(of_sstables).collect(),
            damaged: self.shard.damaged_ranges().to_vec(),
            is_changing: self.next_to_isolate().is_some()
                || !self.scrubber.restored.is_empty()
                || (is_editing && !self.shard.damaged_ranges().is_empty()),
            data_bytes: statistics.memtable_bytes + statistics.frozen_bytes + statistics.sstable_bytes,
            tree_leaves: self.shard.tree_leaves(),
        }
    }

    /// Whether a read, a merge or a scrub has met damage in an SSTable.
    pub(super) fn is_damaged(&self, file: FileId) -> bool {
        self.misread.contains(&file)
            || matches!(self.damaged.get(&file), Some(StorageError::Damaged { .. }))
            || self.jobs.known_damage.iter().any(|block| block.file == file)
    }

    /// The live SSTables for which `is_damaged` holds.
    pub(super) fn damaged_sstables(&self) -> impl Iterator<Item = &SstableMeta> {
        let has_none = self.misread.is_empty() && self.damaged.is_empty() && self.jobs.known_damage.is_empty();
        self.shard.live().iter().take_while(move |_| !has_none).filter(|meta| self.is_damaged(meta.file))
    }

    fn next_to_isolate(&self) -> Option<&SstableMeta> {
        let Scrubber { replicated, postponed, .. } = &self.scrubber;
        // The new SSTable needs as much room as the old one, which stays until its blocks are restored.
        let has_room = |meta: &SstableMeta| !self.space.is_tight || meta.bytes() < self.space.free_bytes / 4;
        self.damaged_sstables().find(|meta| {
            let may_try = replicated.contains(&meta.table) && !postponed.contains_key(&meta.file);
            may_try && has_room(meta)
        })
    }

    fn next_to_verify(&self) -> Option<FileId> {
        self.next_to_isolate().map(|meta| meta.file).or_else(|| self.scrubber.due.first().copied())
    }

    /// The next job that restores or isolates damage, or verifies an SSTable whose turn has come.
    pub(super) fn next_repair_step(&mut self) -> Option<Step> {
        let restored = std::mem::take(&mut self.scrubber.restored);
        if !restored.is_empty() {
            let damage = restored.into_iter().map(DamageChange::Restored).collect();
            return Some(Step::Edit(Piece { damage, ..Piece::of_nothing(self.shard.index()) }));
        }
        // An operator's command reports what it finds, so the SSTables stay as they are until it is over.
        if self.jobs.command.as_ref().is_some_and(|command| command.is_scrubbing()) {
            return None;
        }
        let file = self.next_to_verify()?;
        self.scrubber.due.remove(&file);
        let job = self.shard.scrub(file, BTreeSet::new())?;
        self.scrubber.is_running = true;
        Some(Step::Scrub(ScrubJob { isolates: self.scrubber.replicated.contains(&job.meta.table), ..job }))
    }

    /// Takes the result of the scrub that `next_repair_step` began.
    pub(super) fn verified(&mut self, job: &Job, outcome: Result<Done, JobError>, effects: &mut Vec<Effect>) {
        let Job::Scrub(ScrubJob { meta, .. }) = job else { unreachable!("only scrubs verify") };
        let file = meta.file;
        (self.scrubber.is_running, self.jobs.merge) = (false, MergeState::Idle);
        let room = limits::MANIFEST_DAMAGED_MAX - self.shard.damaged_ranges().len();
        match outcome {
            Ok(Done::Scrubbed(Scrubbed::Whole)) => self.forget_damage(file),
            Ok(Done::Scrubbed(Scrubbed::Anew { piece, lost })) if piece.damage.len() <= room => {
                let found = match lost.first() {
                    None => format!("sstable {file} was damaged and is written anew from its data, nothing is lost"),
                    Some(first) => format!(
                        "sstable {file} is written anew, and other owners are asked for the data of its damaged blocks: {}; \
                         {first}",
                        lost.len()
                    ),
                };
                effects.push(Effect::Scrubbed { found });
                self.jobs.merge = MergeState::Written { piece, merge: None };
                return;
            }
            Ok(Done::Scrubbed(Scrubbed::Anew { lost: blocks, .. } | Scrubbed::Damaged { blocks })) => {
                effects.extend(blocks.first().map(|block| Effect::Scrubbed { found: block.to_string() }));
                self.misread.insert(file);
                self.postpone(file, limits::SCRUB_EVERY);
            }
            Err(JobError::Failed(why)) => effects.push(Effect::Fence { why }),
            Ok(_) | Err(_) => self.postpone(file, limits::FLUSH_RETRY_MAX),
        }
        if let Some(command) = &mut self.jobs.command {
            command.took_other(None, true);
        }
    }

    fn forget_damage(&mut self, file: FileId) {
        self.misread.remove(&file);
        self.jobs.known_damage.retain(|block| block.file != file);
        // A merge that meets the damage again, on a disk that fails only at times, must not begin a loop.
        if self.damaged.remove(&file).is_some() {
            self.postpone(file, limits::FLUSH_RETRY_MAX);
        }
    }

    fn postpone(&mut self, file: FileId, wait: std::time::Duration) {
        let until = self.scrubber.inspected.map_or(Timestamp::MAX, |now| now.saturating_add(wait));
        self.scrubber.postponed.insert(file, until);
    }
}

/// The request that serves an `UnsealedRequest::Read`.
fn unsealed_read(read: ReadRange, sealed: kula_types::Horizon) -> ClosedRequest {
    let ReadRange { table, after, within, through, partitions_max, bytes_max, reply } = read;
    let range = ComparedRange {
        table,
        after,
        bytes_max: if within.is_some() { limits::WIDE_BYTES } else { bytes_max },
        rows: within.map(|from| Slice { from: Bound::Included(from), to: Bound::Unbounded }),
        through,
        partitions_max,
        incomplete: IncompleteReads::Refused,
        recent: Some(Recent { sealed, since: None }),
        closed: None,
        is_unpurged: false,
    };
    let reply = Reply::new(move |read: Result<Result<Counted<_>, _>, _>| {
        if let Ok(read) = read {
            reply.send(read.map(|page| page.answer));
        }
    });
    ClosedRequest::Read { range, reply }
}

/// Whether an SSTable's turn came after `before` and by `now`. Its random id gives it a fixed moment in each period, so the
/// reads are spread evenly and nothing must be remembered across restarts.
fn is_due(file: FileId, before: Timestamp, now: Timestamp) -> bool {
    let period = i128::from(micros(limits::SCRUB_EVERY));
    let moment = i128::from_le_bytes(file.0).rem_euclid(period);
    let periods = |time: Timestamp| (i128::from(time.micros()) - moment).div_euclid(period);
    periods(now) > periods(before)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_sstable_is_due_once_in_a_period() {
        let hour = |hours: i64| Timestamp::from_micros(1_700_000_000_000_000 + hours * 3_600_000_000).unwrap();
        for file in [[0; 16], [0x5a; 16], [0xff; 16]].map(FileId) {
            assert_eq!((0..14 * 24).filter(|at| is_due(file, hour(*at), hour(at + 1))).count(), 1);
        }
    }
}
