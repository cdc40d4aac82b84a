//! Reads one table's ranges of a backup and stores them: as rows, or as SSTables on several threads
//! (`docs/mechanism/moving-sstables.md`).

use super::{
    apply::{Applier, Share},
    stage::{self, Unadopted},
    windows::Runs,
};
use crate::{
    Amount, Backup, BackupError,
    coverage::Source,
    limits,
    merge::{Merge, timestamps_of},
};
use kula_clock::Clock;
use kula_lattice::{Partition, RowPart, idempotency};
use kula_replica::AdoptionTerms;
use kula_resources::courtesy;
use kula_storage::engine::{
    Staging, StagingError, TokenSet,
    sstable::{ScanLimits, Sstable, TokenSpan},
};
use kula_streaming::{
    bulk::records_of,
    limits::{OVERLAP_MAX, RUNS_MAX},
    sstables::divide,
};
use kula_types::{DecoratedKey, Window};
use std::{collections::BTreeMap, ops::Bound, panic::resume_unwind, sync::OnceLock, thread};

pub(super) struct TableRestore<'a> {
    pub backup: &'a Backup,
    pub share: &'a Share<'a>,
    /// The archive's sorted writes to the table.
    pub archived: Vec<Sstable>,
    /// The tokens whose partitions this node reports.
    pub counted: &'a TokenSet,
    pub convert: &'a (dyn Fn(&DecoratedKey, &mut Partition) -> Result<(), BackupError> + Sync),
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

/// The way in which a table's pieces are written as SSTables.
struct Layout {
    /// The runs of a table with time windows.
    runs: Option<Runs>,
    /// Whether the change log has the rows already.
    is_logged: bool,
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
        let (mut rules, runs) = (applier.context.node.piece_rules, self.runs(applier, merge, sized_ranges)?);
        let (is_followed, bytes) = (self.is_followed(applier), sized_ranges.iter().map(|(_, it)| it).sum::<u64>());
        if let Some(runs) = &runs {
            let threads = bytes / (limits::WINDOW_BYTES_OF_THREAD * runs.count() as u64 * u64::from(rules.shards));
            let threads_max = if is_followed { 1 } else { rules.threads.min(limits::WINDOW_THREADS_MAX) };
            rules.threads = usize::try_from(threads).unwrap_or(usize::MAX).clamp(1, threads_max);
        }
        let layout = &Layout { runs, is_logged: applier.is_logged(self.share.target) && !is_followed };
        if layout.is_logged {
            applier.context.pacer.control.progress.expect(bytes);
            self.log_rows(applier, merge, &Vec::from_iter(sized_ranges.iter().map(|(range, _)| *range)))?;
        }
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
                    let stored = own.into_iter().try_for_each(|it| {
                        self.store_piece(&mut applier, &mut merge, it, layout).map(|it| tally.add(it))
                    });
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

    /// The runs for the target's time windows; None if it has none.
    fn runs(
        &self,
        applier: &Applier<'_>,
        merge: &Merge<'_>,
        sized_ranges: &[(TokenSpan, u64)],
    ) -> Result<Option<Runs>, BackupError> {
        let (target, window) = (self.share.target, self.share.target.settings().window);
        if window == Window::NONE {
            return Ok(None);
        }
        // The ids are random, so the first ones are a fair sample.
        let sources = sized_ranges.iter().flat_map(|(range, _)| self.sources(*range));
        let sources = BTreeMap::from_iter(sources.map(|source| (source.sstable.meta.file, source))).into_values();
        let mut spans = merge.sibling().timestamps(&Vec::from_iter(sources.take(limits::WINDOW_SAMPLES_MAX)))?;
        spans.extend(self.archived.iter().filter_map(timestamps_of));
        // The new SSTables must not take a shard to the overlap at which it refuses writes.
        let overlap = stage::await_terms(applier.context, target.id)?.iter().map(|it| it.overlap).max().unwrap_or(0);
        Ok(Some(Runs::new(window, &spans, OVERLAP_MAX.saturating_sub(overlap).clamp(1, RUNS_MAX))))
    }

    /// Whether the target has a change feed now. That reads the rows which the log names, so both must get them together.
    fn is_followed(&self, applier: &Applier<'_>) -> bool {
        let schema = applier.context.node.schema.load();
        schema.table(self.share.target.id).is_some_and(|table| table.options.cdc_since().is_some())
    }

    /// Gives the rows to the archive before the table takes any, so that an abandoned restore leaves none that the archive lacks.
    fn log_rows(&self, applier: &mut Applier<'_>, merge: &Merge<'_>, ranges: &[TokenSpan]) -> Result<(), BackupError> {
        let (mut for_log, mut merge) = (applier.sibling(), merge.sibling());
        for_log.is_for_log = true;
        merge.expect(ranges.iter().flat_map(|range| self.sources(*range)));
        self.store_rows(&mut for_log, &mut merge, ranges)?;
        applier.outran_archive |= for_log.outran_archive;
        for_log.send_batch(0)
    }

    /// Writes staged SSTables as rows, and flushes after each time window.
    fn store_by_window(&self, applier: &mut Applier<'_>, staged: &Unadopted<'_>) -> Result<(), BackupError> {
        let (target, mut sstables) = (self.share.target, staged.open()?);
        let window =
            |it: &Sstable| it.statistics().highest_timestamp().map(|it| target.settings().window.number_of(it));
        sstables.sort_by_key(window);
        applier.context.flush()?;
        for of_window in sstables.chunk_by(|one, other| window(one) == window(other)) {
            let limits = || ScanLimits { piece_bytes: limits::PIECE_BYTES, ..ScanLimits::all() };
            for scanned in of_window.iter().flat_map(|sstable| sstable.scan(Bound::Unbounded, limits())) {
                let (key, piece) = scanned?;
                applier.add(target, target.id, &key, piece)?;
            }
            applier.finish_group(target)?;
            applier.send_batch(0)?;
            applier.context.flush()?;
        }
        Ok(())
    }

    /// Repeats the piece while the disk has no room, and as rows if a row is too large or the replicas refuse the SSTables.
    fn store_piece(
        &self,
        applier: &mut Applier<'_>,
        merge: &mut Merge<'_>,
        ranges: &[TokenSpan],
        layout: &Layout,
    ) -> Result<Tally, BackupError> {
        let (context, target) = (applier.context, self.share.target);
        let seals = context.node.schema.load().table(target.id).map_or_else(|| target.seals(), |now| now.seals());
        let (tally, staged) = loop {
            let of_shards = stage::await_terms(context, target.id)?;
            let mut staging = Staging::new(&*context.node.disk, context.node.storage.sharding(), &of_shards);
            let written = self.store(applier, merge, ranges, Some((&mut staging, layout)));
            match written.and_then(move |tally| Ok((tally, stage::finish(context, staging)?))) {
                Ok(staged) => break staged,
                Err(Interruption::Staging(StagingError::NoRoom)) => stage::await_room(context)?,
                Err(Interruption::Staging(StagingError::Unfit(_))) => return self.store_rows(applier, merge, ranges),
                Err(Interruption::Staging(error)) => return Err(error.into()),
                Err(Interruption::Failed(error)) => return Err(error),
            }
        };
        if self.is_followed(applier) {
            return self.store_by_window(applier, &staged).map(|()| tally);
        }
        let (tokens, ring_version) = (ranges.iter().copied().collect(), applier.ring_version()?);
        if stage::adopt(staged, &AdoptionTerms { tokens, ring_version, seals, is_logged: layout.is_logged })? {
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
        mut staging: Option<(&mut Staging<'_>, &Layout)>,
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
                (self.convert)(&key, &mut piece)?;
                let is_counted = self.counted.contains(key.token);
                if is_counted && !has_values && has_more_than_tombstones(&piece) {
                    (tally.amount.partitions, has_values) = (tally.amount.partitions + 1, true);
                }
                let key = last_key.insert(key);
                let bytes = if let Some((staging, layout)) = &mut staging {
                    pacer.proceed()?;
                    courtesy::offer();
                    if let Some(records) = records_of(target.id, key, &mut piece, now) {
                        applier.add(target, idempotency::TABLE, key, records)?;
                    }
                    match &layout.runs {
                        Some(runs) => {
                            let parts = runs.split(piece).into_iter();
                            parts.map(|(run, part)| staging.add_to(run, key, part, is_first)).sum::<Result<u64, _>>()?
                        }
                        None => staging.add(key, piece, is_first)?,
                    }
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
