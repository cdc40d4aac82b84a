//! Reads one table's ranges of a backup and stores them: as rows, or as SSTables on several threads
//! (`docs/mechanism/moving-sstables.md`).

use super::{
    apply::{Applier, Share},
    stage,
};
use crate::{Amount, Backup, BackupError, coverage::Source, merge::Merge};
use kula_clock::Clock;
use kula_lattice::{Partition, RowPart, idempotency};
use kula_replica::AdoptionTerms;
use kula_resources::courtesy;
use kula_storage::engine::{
    Staging, StagingError, TokenSet,
    sstable::{Sstable, TokenSpan},
};
use kula_streaming::{bulk::records_of, sstables::divide};
use std::{panic::resume_unwind, sync::OnceLock, thread};

pub(super) struct TableRestore<'a> {
    pub backup: &'a Backup,
    pub share: &'a Share<'a>,
    /// The archive's sorted writes to the table.
    pub archived: Vec<Sstable>,
    /// The tokens whose partitions this node reports.
    pub counted: &'a TokenSet,
    pub convert: &'a (dyn Fn(&mut Partition) -> Result<(), BackupError> + Sync),
    /// The first error of any thread, which stops the others.
    pub failure: OnceLock<BackupError>,
}

/// The counts of some restored ranges.
#[derive(Clone, Copy, Default)]
pub(super) struct Tally {
    /// The part that this node reports.
    pub amount: Amount,
    pub partitions: u64,
    /// Records of the batch log that were left out.
    pub outlived: u64,
}

enum Interruption {
    Staging(StagingError),
    Failed(BackupError),
}

impl From<BackupError> for Interruption {
    fn from(error: BackupError) -> Self {
        Interruption::Failed(error)
    }
}

impl From<StagingError> for Interruption {
    fn from(error: StagingError) -> Self {
        Interruption::Staging(error)
    }
}

impl Tally {
    pub fn add(&mut self, other: Tally) {
        self.amount.partitions += other.amount.partitions;
        self.amount.bytes += other.amount.bytes;
        self.partitions += other.partitions;
        self.outlived += other.outlived;
    }
}

impl<'a> TableRestore<'a> {
    pub fn store_rows(
        &self,
        applier: &mut Applier<'_>,
        merge: &mut Merge<'_>,
        ranges: &[TokenSpan],
    ) -> Result<Tally, BackupError> {
        let tally = self.store(applier, merge, ranges, None).map_err(|interruption| match interruption {
            Interruption::Staging(error) => error.into(),
            Interruption::Failed(error) => error,
        })?;
        applier.finish_group(self.share.target).map(|()| tally)
    }

    /// The pieces are dealt out in advance, so that each thread knows which SSTables to ask the store for next.
    pub fn store_sstables(
        &self,
        applier: &mut Applier<'_>,
        merge: &Merge<'_>,
        sized_ranges: &[(TokenSpan, u64)],
    ) -> Result<Tally, BackupError> {
        let rules = applier.context.node.piece_rules;
        let mut sized = Vec::from_iter(sized_ranges.iter().map(|&(range, bytes)| (range, bytes, ())));
        sized.sort_unstable();
        let spans = |piece: Vec<(TokenSpan, ())>| Vec::from_iter(piece.into_iter().map(|(span, ())| span));
        let pieces = Vec::from_iter(divide(sized, rules).into_iter().map(spans));
        let mut tally = Tally::default();
        thread::scope(|scope| {
            let start = |first| {
                let (mut applier, mut merge, manner) = (applier.sibling(), merge.sibling(), courtesy::manner());
                let own = pieces.iter().skip(first).step_by(rules.threads);
                let work = move || {
                    courtesy::set_manner(manner);
                    merge.expect(own.clone().flatten().flat_map(|range| self.sources(*range)));
                    let mut tally = Tally::default();
                    let stored = own
                        .into_iter()
                        .try_for_each(|it| self.store_piece(&mut applier, &mut merge, it).map(|it| tally.add(it)));
                    stored.and_then(|()| applier.send_batch(0)).unwrap_or_else(|error| _ = self.failure.set(error));
                    (tally, applier.outran_archive)
                };
                let started = thread::Builder::new().name("backup-restore".into()).spawn_scoped(scope, work);
                started.map_err(|error| self.failure.set(error.into())).ok()
            };
            for thread in Vec::from_iter((0..rules.threads.min(pieces.len())).filter_map(start)) {
                let (own, outran_archive) = thread.join().unwrap_or_else(|panic| resume_unwind(panic));
                tally.add(own);
                applier.outran_archive |= outran_archive;
            }
        });
        self.failure.get().cloned().map_or(Ok(tally), Err)
    }

    /// Repeats the piece while the disk has no room, and as rows if a row is too large or the replicas refuse the SSTables.
    fn store_piece(
        &self,
        applier: &mut Applier<'_>,
        merge: &mut Merge<'_>,
        ranges: &[TokenSpan],
    ) -> Result<Tally, BackupError> {
        let (context, target) = (applier.context, self.share.target);
        let seals = context.node.schema.load().table(target.id).map_or_else(|| target.seals(), |now| now.seals());
        let (tally, staged) = loop {
            let of_shards = stage::await_terms(context, target.id)?;
            let mut staging = Staging::new(&*context.node.disk, context.node.storage.sharding(), &of_shards);
            let written = self.store(applier, merge, ranges, Some(&mut staging));
            match written.and_then(move |tally| Ok((tally, stage::finish(context, staging)?))) {
                Ok(staged) => break staged,
                Err(Interruption::Staging(StagingError::NoRoom)) => stage::await_room(context)?,
                Err(Interruption::Staging(StagingError::Unfit(_))) => return self.store_rows(applier, merge, ranges),
                Err(Interruption::Staging(error)) => return Err(error.into()),
                Err(Interruption::Failed(error)) => return Err(error),
            }
        };
        let (tokens, ring_version) = (ranges.iter().copied().collect(), applier.ring_version()?);
        if stage::adopt(context, &staged, &AdoptionTerms { tokens, ring_version, seals, is_logged: false })? {
            applier.finish_group(target).map(|()| tally)
        } else {
            self.store_rows(applier, merge, ranges)
        }
    }

    /// Writes ranges into `staging`, or else as rows.
    fn store(
        &self,
        applier: &mut Applier<'_>,
        merge: &mut Merge<'_>,
        ranges: &[TokenSpan],
        mut staging: Option<&mut Staging<'_>>,
    ) -> Result<Tally, Interruption> {
        let (Share { table, target, .. }, pacer) = (self.share, &applier.context.pacer);
        let (is_outlived, mut tally) = (self.backup.outlived_records(table), Tally::default());
        for &range in ranges {
            let now = applier.context.node.clock.wall();
            let (sources, mut last_key, mut has_values) = (self.sources(range), None, false);
            let archived = (&self.archived[..], self.backup.archive_is_stale_below(table, range));
            for scanned in merge.read_with(table, range, &sources, archived)? {
                let (key, mut piece) = self.failure.get().cloned().map_or(scanned, Err)?;
                if is_outlived(&piece) {
                    tally.outlived += 1;
                    continue;
                }
                let is_first = last_key.as_ref() != Some(&key);
                if is_first {
                    (tally.partitions, has_values) = (tally.partitions + 1, false);
                }
                (self.convert)(&mut piece)?;
                let is_counted = self.counted.contains(key.token);
                if is_counted && !has_values && has_more_than_tombstones(&piece) {
                    (tally.amount.partitions, has_values) = (tally.amount.partitions + 1, true);
                }
                let key = last_key.insert(key);
                let bytes = if let Some(staging) = &mut staging {
                    pacer.proceed()?;
                    courtesy::offer();
                    if let Some(records) = records_of(target.id, key, &mut piece, now) {
                        applier.add(target, idempotency::TABLE, key, records)?;
                    }
                    staging.add(key, piece, is_first)?
                } else {
                    // Each copy of the partition's tombstone would make a feed send all of its rows.
                    piece.floor.take_if(|_| !is_first);
                    applier.add(target, target.id, key, piece)?
                };
                tally.amount.bytes += if is_counted { bytes } else { 0 };
            }
            pacer.control.progress.advance(bytes_of(&sources, range));
            pacer.control.progress.wait_for(None);
        }
        Ok(tally)
    }

    fn sources(&self, range: TokenSpan) -> Vec<Source<'a>> {
        self.backup.sources(self.share.table, range)
    }
}

fn has_more_than_tombstones(piece: &Partition) -> bool {
    let is_value = |part: &RowPart| part.value.is_some_and(|value| !value.is_stub);
    // The first test spares most rows their decoding.
    piece.rows.encoded().is_some_and(|rows| rows.any_part(is_value))
        || piece.has_values()
        || piece.rows.values().any(|row| row.marker.is_some())
}

/// An estimate of the bytes that these SSTables have in a range.
pub(super) fn bytes_of(sources: &[Source<'_>], range: TokenSpan) -> u64 {
    sources.iter().map(|Source { sstable, .. }| sstable.meta.tokens().share(sstable.content.bytes(), range)).sum()
}
