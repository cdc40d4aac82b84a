//! The data of a backup: the join of all copies of a range, in token order, with wide partitions in pieces.
//!
//! No piece holds a value that a tombstone of the backup hides. So the new cluster may purge a sealed tombstone while
//! the restore still runs, and an interrupted restore shows nothing that was deleted.

use crate::{
    BackupError,
    background::Pool,
    coverage::Source,
    limits::{self, PIECE_BYTES},
    stored_files::{Segments, StoredFiles},
};
use kula_schema::Table;
use kula_storage::engine::{
    Scan, ScanError, Scanned,
    sstable::{Caching, FileId, ScanLimits, Sstable, SstableError, TimestampSpan, TokenSpan},
};
use kula_types::{DecoratedKey, Horizon, Token};
use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound,
    sync::Arc,
};

/// A reader of one range after the other.
pub(crate) struct Merge<'a> {
    segments: Arc<dyn Segments>,
    pool: Pool,
    memory: kula_resources::Buffer,
    /// The SSTables of the last range, most of which the next one needs too.
    open: BTreeMap<FileId, OpenSstable>,
    /// The SSTables that later ranges need, in that order, and those among them whose first segments are requested.
    expected: VecDeque<Source<'a>>,
    requested: BTreeMap<FileId, StoredFiles>,
}

struct OpenSstable {
    sstable: Sstable,
    files: StoredFiles,
    /// The cause of the error that has ended a scan, which a `ScanError` cannot carry.
    failure: OnceCell<BackupError>,
}

impl<'a> Merge<'a> {
    pub fn new(segments: &(impl Segments + Clone + 'static)) -> Self {
        Merge::sharing(Arc::new(segments.clone()), Pool::new(limits::REQUESTS_IN_FLIGHT))
    }

    /// A reader for another thread. Both together keep the bound on requests to the store.
    pub fn sibling<'b>(&self) -> Merge<'b> {
        Merge::sharing(self.segments.clone(), self.pool.clone())
    }

    fn sharing(segments: Arc<dyn Segments>, pool: Pool) -> Self {
        Merge {
            memory: segments.buffer(),
            segments,
            pool,
            open: BTreeMap::new(),
            expected: VecDeque::new(),
            requested: BTreeMap::new(),
        }
    }

    /// Names the sources of the ranges to come. All of them must then be read.
    pub fn expect(&mut self, sources: impl Iterator<Item = Source<'a>>) {
        let mut known = BTreeSet::new();
        self.expected = sources.filter(|source| known.insert(source.sstable.meta.file)).collect();
    }

    fn open_only(&mut self, sources: &[Source<'_>]) -> Result<(), BackupError> {
        self.open.retain(|file, _| sources.iter().any(|source| source.sstable.meta.file == *file));
        let request = |source: &Source<'_>| {
            StoredFiles::new(
                self.segments.clone(),
                self.pool.clone(),
                source.node,
                Arc::new(source.sstable.clone()),
                source.is_damaged,
            )
        };
        let mut new = BTreeMap::new();
        for source in sources.iter().filter(|source| !self.open.contains_key(&source.sstable.meta.file)) {
            let file = source.sstable.meta.file;
            new.entry(file).or_insert_with(|| self.requested.remove(&file).unwrap_or_else(|| request(source)));
        }
        while self.expected.pop_front_if(|source| new.contains_key(&source.sstable.meta.file)).is_some() {}
        // Both kinds of reading ahead shrink alike if the node is short of memory.
        let each = limits::SEGMENTS_AHEAD_EACH;
        let ahead_max = (limits::SEGMENTS_AHEAD / sources.len().max(1)).clamp(*each.start(), *each.end());
        let needed = sources.len() * (limits::SEGMENTS_KEPT + each.start());
        let wanted = sources.len() * (ahead_max - each.start()) + 2 * limits::SSTABLES_AHEAD;
        let spare = self.memory.fit(needed..=needed + wanted, limits::SEGMENT_BYTES) - needed;
        while self.requested.len() < (limits::SSTABLES_AHEAD * spare / wanted).max(1)
            && let Some(source) = self.expected.pop_front()
        {
            let file = source.sstable.meta.file;
            if !new.contains_key(&file) && !self.open.contains_key(&file) {
                self.requested.insert(file, request(&source));
            }
        }
        let ahead = each.start() + (ahead_max - each.start()) * spare / wanted;
        new.values().chain(self.open.values().map(|open| &open.files)).for_each(|files| files.read_ahead(ahead));
        for (file, files) in new {
            self.open.insert(file, OpenSstable { sstable: files.open_sstable()?, files, failure: OnceCell::new() });
        }
        Ok(())
    }

    /// The timestamps in each of these SSTables.
    pub fn timestamps(&mut self, sources: &[Source<'_>]) -> Result<Vec<TimestampSpan>, BackupError> {
        let mut spans = Vec::new();
        for some in sources.chunks(limits::SSTABLES_AHEAD) {
            self.open_only(some)?;
            spans.extend(self.open.values().filter_map(|open| timestamps_of(&open.sstable)));
        }
        Ok(spans)
    }

    /// The pieces of a range. An error ends them.
    pub fn read(
        &mut self,
        table: &Table,
        range: TokenSpan,
        sources: &[Source<'_>],
    ) -> Result<impl Iterator<Item = Result<Scanned, BackupError>>, BackupError> {
        self.read_with(table, range, sources, (&[], None))
    }

    /// As `read`, joined with the archive's sorted writes. Their values below the horizon are left out.
    pub fn read_with<'b>(
        &'b mut self,
        table: &Table,
        range: TokenSpan,
        sources: &[Source<'_>],
        (archived, stale_below): (&'b [Sstable], Option<Horizon>),
    ) -> Result<impl Iterator<Item = Result<Scanned, BackupError>> + use<'b>, BackupError> {
        self.open_only(sources)?;
        let open = &self.open;
        let stored = sources.iter().map(|source| {
            let OpenSstable { sstable, files, failure } = &open[&source.sstable.meta.file];
            let note = move |error: &SstableError| _ = failure.get_or_init(|| files.cause_of(error));
            scan(sstable, range, source.stale_below, source.is_damaged, note)
        });
        let archived = archived.iter().filter(|sstable| sstable.meta().tokens().overlaps(range));
        let scans = stored.chain(archived.map(|sstable| scan(sstable, range, stale_below, false, |_| ())));
        let (table_floor, mut last_key, mut floor) = (table.floor(), None, None);
        Ok(Scan::of_pieces(scans, PIECE_BYTES).map(move |scanned| {
            let (key, mut piece) = scanned.map_err(|ScanError { file, error }| {
                open.get(&file).and_then(|open| open.failure.get().cloned()).unwrap_or_else(|| error.into())
            })?;
            // Only the first piece of a partition comes with its floor.
            if last_key.as_ref() != Some(&key) {
                (last_key, floor) = (Some(key.clone()), piece.floor);
            }
            piece.floor = floor;
            piece.compact(None, table_floor);
            Ok((key, piece))
        }))
    }
}

/// The timestamps of an SSTable's values and tombstones; None if it has neither.
pub(crate) fn timestamps_of(sstable: &Sstable) -> Option<TimestampSpan> {
    let spans = [sstable.statistics().values, sstable.statistics().floors].into_iter().flatten();
    spans.reduce(|one, other| TimestampSpan {
        lowest: one.lowest.min(other.lowest),
        highest: one.highest.max(other.highest),
    })
}

/// `on_error` sees an error before it becomes a `ScanError`.
fn scan<'a>(
    sstable: &'a Sstable,
    range: TokenSpan,
    stale_below: Option<Horizon>,
    is_damaged: bool,
    on_error: impl Fn(&SstableError) + 'a,
) -> Box<dyn Iterator<Item = Result<Scanned, ScanError>> + 'a> {
    let past = range.last.0.checked_add(1).map(|next| DecoratedKey::before(Token(next)));
    let to = past.map_or(Bound::Unbounded, Bound::Excluded);
    let limits = ScanLimits { to, piece_bytes: PIECE_BYTES, caching: Caching::Leaves };
    // A scan finds its end in the block after its last key, which may be the first damaged one.
    let is_before_end = move |scanned: &Result<_, _>| !matches!(scanned, Err(SstableError::Damaged { tokens, .. }) if is_damaged && tokens.first > range.last);
    let scan = sstable.scan(Bound::Included(DecoratedKey::before(range.first)), limits);
    Box::new(scan.take_while(is_before_end).map(move |scanned| {
        let (key, mut piece) = scanned.map_err(|error| {
            on_error(&error);
            ScanError::of_sstable(0, sstable.meta(), error)
        })?;
        stale_below.into_iter().for_each(|sealed| piece.forget_below(sealed));
        Ok((key, piece))
    }))
}
