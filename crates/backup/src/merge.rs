//! The data of a backup: the join of all copies of a range, in token order, with wide partitions in pieces.
//!
//! No piece holds a value that a tombstone of the backup hides. So the new cluster may purge a sealed tombstone while
//! the restore still runs, and an interrupted restore shows nothing that was deleted.

use crate::{BackupError, Repository, coverage::Source, limits::PIECE_BYTES, stored_files::OpenSstable};
use kula_schema::Table;
use kula_storage::engine::{
    Scan, ScanError, Scanned,
    sstable::{Caching, FileId, ScanLimits, TokenSpan},
};
use kula_types::{DecoratedKey, Token};
use std::{
    collections::{BTreeMap, btree_map::Entry},
    ops::Bound,
};

/// A reader of one range after the other.
pub struct Merge<'a> {
    repository: &'a Repository,
    /// The SSTables of the last range, most of which the next one needs too.
    open: BTreeMap<FileId, OpenSstable>,
}

impl<'a> Merge<'a> {
    pub fn new(repository: &'a Repository) -> Self {
        Merge { repository, open: BTreeMap::new() }
    }

    /// The pieces of a range. An error ends them.
    pub fn read(
        &mut self,
        table: &Table,
        range: TokenSpan,
        sources: &[Source<'_>],
    ) -> Result<impl Iterator<Item = Result<Scanned, BackupError>>, BackupError> {
        self.open.retain(|file, _| sources.iter().any(|source| source.sstable.meta.file == *file));
        for Source { sstable, .. } in sources {
            if let Entry::Vacant(entry) = self.open.entry(sstable.meta.file) {
                entry.insert(OpenSstable::new(self.repository, sstable)?);
            }
        }
        let open = &self.open;
        let scans = sources.iter().map(|source| scan(&open[&source.sstable.meta.file], source, range));
        let (table_floor, mut last_key, mut floor) = (table.floor(), None, None);
        Ok(Scan::of_pieces(scans, PIECE_BYTES).map(move |scanned| {
            let (key, mut piece) = scanned.map_err(|ScanError { file, error }| open[&file].files.cause_of(&error))?;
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

fn scan<'a>(
    open: &'a OpenSstable,
    &Source { sstable, stale_below }: &Source<'_>,
    range: TokenSpan,
) -> impl Iterator<Item = Result<Scanned, ScanError>> + use<'a> {
    let (shard, meta) = (sstable.shard, sstable.meta);
    let past = range.last.0.checked_add(1).map(|next| DecoratedKey::before(Token(next)));
    let to = past.map_or(Bound::Unbounded, Bound::Excluded);
    let limits = ScanLimits { to, piece_bytes: PIECE_BYTES, caching: Caching::Leaves };
    open.sstable.scan(Bound::Included(DecoratedKey::before(range.first)), limits).map(move |scanned| {
        let (key, mut piece) = scanned.map_err(|error| ScanError::of_sstable(shard, &meta, error))?;
        stale_below.into_iter().for_each(|sealed| piece.forget_below(sealed));
        Ok((key, piece))
    })
}
