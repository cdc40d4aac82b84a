//! A merge of several SSTables, written piece by piece.
//!
//! A merge is plain data and runs on any thread. It reads its inputs in token order and writes SSTables of bounded
//! size, the *pieces*. Once a piece is durable, the shard's manifest lists it and drops the inputs that are merged
//! completely. An input that is merged in part stays, so some of its data exists twice. The manifest notes up to which
//! token it is merged, so that reads and later merges, also after a restart, use only the rest.

use super::{
    extra::{InputSize, extra_bytes},
    piece_end::ends_between,
    purge::{Purge, count_parts},
};
use crate::{
    StorageError,
    engine::{
        DamageChange,
        flush::draw_file_id,
        layout,
        owned::{OwnedTokens, TokenSet},
        scan::{Scan, ScanError, ScanOptions, Scanned},
        sstable::{
            self, Compression, FileId, ScanLimits, Sstable, SstableError, SstableMeta, SstableWriter, WriteOptions,
        },
    },
    limits, votes,
};
use kula_disk::{Disk, DiskError};
use kula_fault::{Mutant, planted};
use kula_lattice::{ColumnSet, Partition, idempotency};
use kula_types::{DecoratedKey, Horizon, Horizons, Key, TableId, Timestamp, Token};
use std::{
    cell::OnceCell,
    ops::{Bound, ControlFlow},
};

/// A merge and its progress.
#[derive(Clone, Debug)]
pub struct Merge {
    pub shard: u16,
    pub table: TableId,
    /// SSTables with tokens above `merged_through`.
    inputs: Vec<MergeInput>,
    /// Last token whose partitions are all in finished pieces. None before the first piece.
    merged_through: Option<Token>,
    compression: Compression,
    /// Size from which a piece ends at the next slot boundary, as it does from `limits::SLOT_PIECE_BYTES`. From twice this
    /// size on, it ends at the next token.
    piece_bytes: u64,
    /// Disk space that the merge must leave free.
    keep_free_bytes: u64,
    /// Generation of the next piece.
    generation: u64,
    lowest_clock: Option<Timestamp>,
    /// Floor of the table's latest truncate.
    table_floor: Option<Key>,
    /// The fences of a table of votes, which raise `table_floor` token by token.
    vote_fences: Horizons,
    dropped_columns: ColumnSet,
    /// The secondary indexes of the next piece.
    pub(in crate::engine) indexes: Vec<kula_index::Secondary>,
    owned: OwnedTokens,
    /// The merge only serves to drop what this node gave up. Without enough of that it writes nothing.
    is_clean_up: bool,
    /// Set if the merge only serves to purge this input, with the horizons of its start. If other SSTables or held ranges
    /// prevent that, it writes nothing.
    purge_cause: Option<(FileId, Horizons)>,
    /// Valid for the next piece alone, because the other SSTables change between pieces.
    purge: Option<Purge>,
    /// Small merges of other tables. They join the first piece, so that all share one change of the manifest.
    pub(crate) companions: Vec<Merge>,
}

/// The result of `Merge::write`.
struct Written {
    /// The new SSTable; None if it would be empty.
    added: Option<SstableMeta>,
    /// The last token of the piece; None if the merge is complete.
    end: Option<Token>,
    purged: u64,
    is_obstructed: bool,
}

/// The partition that is being merged. A wide one is scanned in parts.
struct OpenPartition {
    key: DecoratedKey,
    /// Only the first part carries the partition's tombstone, which may hide values in all of them.
    floor: Option<Key>,
    /// The seal under which all parts are purged; None if the tombstones must stay. It asks the filters of other SSTables,
    /// so it is found only for a partition with tombstones.
    sealed: OnceCell<Option<Horizon>>,
}

/// An SSTable that a merge reads.
#[derive(Clone, Copy, Debug)]
pub struct MergeInput {
    meta: SstableMeta,
    /// Estimated size of the part that no earlier merge has used up.
    bytes: u64,
}

impl From<&Sstable> for MergeInput {
    fn from(sstable: &Sstable) -> Self {
        let meta = *sstable.meta();
        MergeInput { meta, bytes: sstable.unmerged(meta.bytes()) }
    }
}

impl MergeInput {
    fn size(&self) -> InputSize {
        InputSize { tokens: self.meta.tokens(), bytes: self.bytes }
    }
}

/// A durable piece of the output that no manifest lists yet.
#[derive(Clone, Debug, PartialEq)]
pub struct Piece {
    pub shard: u16,
    /// The new SSTable; None if all data of this token range was dropped.
    pub added: Option<SstableMeta>,
    /// The new SSTables of small merges in other tables.
    pub also_added: Vec<SstableMeta>,
    /// Inputs that are merged completely.
    pub used_up: Vec<FileId>,
    /// The other inputs are merged up to this token.
    pub partly_merged: Option<PartlyMerged>,
    /// Changes of the manifest's damaged ranges.
    pub damage: Vec<DamageChange>,
    /// Number of tombstones that were dropped under a seal.
    pub purged: u64,
    /// Whether a merge for tombstones has kept many sealed ones, because older data of their keys may be elsewhere.
    pub is_obstructed: bool,
    /// Whether this is the last piece of the merge.
    pub is_last: bool,
}

impl Piece {
    /// The last piece of a change that adds and removes no SSTable.
    pub fn of_nothing(shard: u16) -> Piece {
        Piece {
            shard,
            added: None,
            also_added: Vec::new(),
            used_up: Vec::new(),
            partly_merged: None,
            damage: Vec::new(),
            purged: 0,
            is_obstructed: false,
            is_last: true,
        }
    }

    /// Whether the manifest can stay as it is.
    pub fn is_nothing(&self) -> bool {
        *self == Piece::of_nothing(self.shard)
    }
}

/// Inputs of which a merge has used up the beginning.
#[derive(Clone, Debug, PartialEq)]
pub struct PartlyMerged {
    pub files: Vec<FileId>,
    pub through: Token,
}

/// Why a piece was not written. The inputs are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum MergeError {
    /// The output might need more disk space than the merge may use. A later attempt or a smaller merge may succeed.
    #[error("a merge may need {needed_bytes} bytes of disk space, and {free_bytes} are free")]
    Scarce { needed_bytes: u64, free_bytes: u64 },
    /// The disk has no space, or no more files can be opened. The job can run again later.
    #[error("no room for a merge: {0}")]
    Full(#[source] DiskError),
    /// An input has a damaged block, or a row that would become too large. The input must stay, because it may hold the
    /// only copy of some data.
    #[error("an sstable cannot be merged: {error}")]
    Damaged { file: FileId, error: StorageError },
    /// `pace` ended the merge.
    #[error("a merge was told to stop")]
    Stopped,
    /// The disk failed and its contents are uncertain, so the node must stop.
    #[error("a merge failed: {0}")]
    Failed(#[source] SstableError),
}

impl From<SstableError> for MergeError {
    fn from(error: SstableError) -> Self {
        match error {
            SstableError::Disk(error) if error.is_temporary() => MergeError::Full(error),
            error => MergeError::Failed(error),
        }
    }
}

impl Merge {
    pub fn new(shard: u16, table: TableId, inputs: Vec<MergeInput>, compression: Compression) -> Merge {
        Merge {
            shard,
            table,
            inputs,
            merged_through: None,
            compression,
            piece_bytes: limits::MERGE_PIECE_BYTES / 2,
            keep_free_bytes: 0,
            generation: 0,
            lowest_clock: None,
            table_floor: None,
            vote_fences: Horizons::default(),
            dropped_columns: ColumnSet::default(),
            indexes: Vec::new(),
            owned: OwnedTokens::default(),
            is_clean_up: false,
            purge_cause: None,
            purge: None,
            companions: Vec::new(),
        }
    }

    /// A merge that drops what lies at or below the floor of a truncate.
    #[must_use]
    pub fn above(self, table_floor: Option<Key>) -> Merge {
        Merge { table_floor, ..self }
    }

    #[must_use]
    pub fn without_votes_below(self, vote_fences: Horizons) -> Merge {
        Merge { vote_fences, ..self }
    }

    /// A merge that drops the cells of these columns, given in order.
    #[must_use]
    pub fn without_columns(self, dropped_columns: ColumnSet) -> Merge {
        Merge { dropped_columns, ..self }
    }

    /// A rewrite of the only input that drops what this node gave up.
    #[must_use]
    pub fn for_clean_up(self) -> Merge {
        Merge { is_clean_up: true, ..self }
    }

    pub fn is_clean_up(&self) -> bool {
        self.is_clean_up
    }

    /// A merge that is run for the tombstones of the input `cause`.
    #[must_use]
    pub fn for_purge_of(self, cause: FileId, under: Horizons) -> Merge {
        Merge { purge_cause: Some((cause, under)), ..self }
    }

    pub fn purge_cause(&self) -> Option<&(FileId, Horizons)> {
        self.purge_cause.as_ref()
    }

    /// Keeps `bytes` of the disk free: the merge begins only if its output fits beside its inputs. Without this call a
    /// merge writes until the disk is full.
    #[must_use]
    pub fn keeping_free(self, bytes: u64) -> Merge {
        Merge { keep_free_bytes: bytes, ..self }
    }

    /// Size of the inputs that still have data to merge, which is an upper bound for the remaining output.
    pub fn input_bytes(&self) -> u64 {
        self.inputs.iter().map(|input| input.bytes).sum()
    }

    /// Whether a piece is finished already.
    fn has_begun(&self) -> bool {
        self.merged_through.is_some()
    }

    #[must_use]
    pub fn in_pieces_of(self, piece_bytes: u64) -> Merge {
        Merge { piece_bytes, ..self }
    }

    /// Sets the generation of the next piece, and a time that all clocks of the cluster have passed. Values that
    /// expired ten minutes before `lowest_clock` lose their bodies.
    pub fn begin_piece(&mut self, generation: u64, lowest_clock: Option<Timestamp>) {
        (self.generation, self.lowest_clock) = (generation, lowest_clock);
    }

    /// Drops the data outside of these tokens from the next piece on.
    pub fn keep_owned(&mut self, owned: &OwnedTokens) {
        self.owned = owned.clone();
    }

    /// Lets the next piece drop sealed tombstones.
    pub fn purge_next_piece(&mut self, purge: Purge) {
        self.purge = Some(purge);
    }

    /// Adopts the manifest's entry of an SSTable, if that is an input, so that its used-up part is not read.
    pub fn skip_used_up(&mut self, live: &SstableMeta) {
        self.inputs.iter_mut().filter(|input| input.meta.file == live.file).for_each(|input| input.meta = *live);
    }

    /// Writes the next piece and makes it durable. `pace` is called with the number of bytes read; it may sleep to slow
    /// the merge down, or end it.
    pub fn next_piece(
        &mut self,
        disk: &dyn Disk,
        pace: &mut dyn FnMut(usize) -> ControlFlow<()>,
    ) -> Result<Piece, MergeError> {
        let purge = self.purge.take();
        if !self.has_begun() {
            self.check_space(disk, self.extra_bytes())?;
        }
        let directory = layout::shard_dir(self.shard);
        let (next, through) = self.next_inputs();
        let open = |meta: &&SstableMeta| {
            Sstable::open(disk, &directory, meta).map_err(|error| self.read_error(meta.file, error))
        };
        let inputs = next.iter().map(open).collect::<Result<Vec<_>, _>>()?;
        if !self.has_begun() && self.is_in_vain(&inputs, purge.as_ref()) {
            return Ok(Piece::of_nothing(self.shard));
        }
        let file = draw_file_id(disk).map_err(SstableError::Disk)?;
        let written = self.write(disk, &directory, (&inputs, through), file, purge.as_ref(), pace);
        let Written { added, end, purged, is_obstructed } = match written {
            Ok(written) => written,
            Err(error) => {
                // No manifest lists the file, so the next start deletes it if this fails.
                drop(sstable::remove(disk, &directory, file));
                return Err(error);
            }
        };
        let mut used_through = end;
        if planted(Mutant::HalfMergeIsWhole) {
            used_through = None;
        }
        let is_used_up = |input: &&MergeInput| used_through.is_none_or(|token| input.meta.last <= token);
        let used_up: Vec<FileId> = self.inputs.iter().filter(is_used_up).map(|input| input.meta.file).collect();
        if planted(Mutant::InputsDeletedFirst) {
            used_up.iter().for_each(|file| drop(sstable::remove(disk, &directory, *file)));
        }
        self.inputs.retain(|input| !is_used_up(&input));
        self.merged_through = end;
        let partly_merged = end.map(|through| {
            let begun = self.inputs.iter().filter(|input| input.meta.first <= through);
            PartlyMerged { files: begun.map(|input| input.meta.file).collect(), through }
        });
        let is_last = end.is_none();
        Ok(Piece { added, used_up, partly_merged, purged, is_obstructed, is_last, ..Piece::of_nothing(self.shard) })
    }

    /// Runs the companions and adds their results to `piece`. One that cannot end is left out, and planned again later.
    pub(in crate::engine) fn run_companions(
        &mut self,
        piece: &mut Piece,
        disk: &dyn Disk,
        pace: &mut dyn FnMut(usize) -> ControlFlow<()>,
    ) -> Result<(), MergeError> {
        for companion in std::mem::take(&mut self.companions) {
            let mut companion = companion.in_pieces_of(u64::MAX / 2);
            let whole = match companion.next_piece(disk, pace) {
                Ok(whole) => whole,
                Err(failed @ MergeError::Failed(_)) => return Err(failed),
                Err(MergeError::Damaged { .. }) => continue,
                Err(MergeError::Scarce { .. } | MergeError::Full(_) | MergeError::Stopped) => break,
            };
            assert!(whole.is_last, "a plan has no more inputs than a piece takes");
            crate::engine::secondary::build_for_piece(disk, &whole, &companion.indexes, pace);
            piece.also_added.extend(whole.added);
            piece.used_up.extend(whole.used_up);
            piece.purged += whole.purged;
        }
        Ok(())
    }

    /// Whether the merge has a single purpose, and would achieve too little of it.
    fn is_in_vain(&self, inputs: &[Sstable], purge: Option<&Purge>) -> bool {
        if self.is_clean_up {
            let is_worth =
                |input| if self.owned.is_exact { self.has_foreign_key(input) } else { self.has_given_up(input) };
            return !inputs.iter().any(is_worth);
        }
        let Some((file, _)) = &self.purge_cause else { return false };
        inputs.iter().find(|input| input.meta().file == *file).is_some_and(|cause| {
            let keys = sample_keys(cause);
            let free = keys.iter().filter(|key| purge.is_some_and(|purge| purge.is_promising(key, cause))).count();
            (free as u64) * limits::PURGE_SHARE < keys.len() as u64
        })
    }

    /// Whether enough of the SSTable was given up that a rewrite pays. Some of its keys are looked at, because the tokens
    /// between owned ranges may have no data.
    fn has_given_up(&self, sstable: &Sstable) -> bool {
        let Some(owned) = self.owned.of(sstable.meta()) else { return false };
        let keys = sample_keys(sstable);
        let given_up = keys.iter().filter(|key| !owned.contains(key.token)).count();
        given_up > 0 && given_up * limits::CLEAN_UP_SHARE >= keys.len()
    }

    fn has_foreign_key(&self, sstable: &Sstable) -> bool {
        let Some(owned) = self.owned.of(sstable.meta()) else { return false };
        let foreign = TokenSet::from(sstable.meta().tokens()).without(owned);
        foreign.spans().iter().any(|span| first_key(sstable, span.first).is_some_and(|key| key.token <= span.last))
    }

    /// Inputs to open for the next piece, and the last token for which these suffice. At most
    /// `limits::MERGE_INPUTS_MAX` inputs are open at once, or more if more overlap.
    fn next_inputs(&self) -> (Vec<&SstableMeta>, Token) {
        let start = self.start();
        let mut inputs: Vec<&SstableMeta> = self.inputs.iter().map(|input| &input.meta).collect();
        inputs.sort_by_key(|meta| (meta.first, meta.file));
        let later = (limits::MERGE_INPUTS_MAX..inputs.len()).find(|&index| inputs[index].first > start);
        let Some(later) = later else { return (inputs, Token::MAX) };
        let through = Token(inputs[later].first.0 - 1);
        inputs.truncate(later);
        (inputs, through)
    }

    /// First token that is in no finished piece.
    fn start(&self) -> Token {
        self.merged_through.map_or(Token::MIN, |token| Token(token.0.saturating_add(1)))
    }

    /// Whether the merge still reads this SSTable.
    pub fn needs(&self, file: FileId) -> bool {
        self.inputs.iter().any(|input| input.meta.file == file)
    }

    pub fn reads_only(&self, is_one: impl Fn(FileId) -> bool) -> bool {
        self.inputs.iter().all(|input| is_one(input.meta.file))
    }

    /// Estimated size of the data that is in no finished piece yet.
    pub fn bytes_left(&self) -> u64 {
        let merged = |size: InputSize| self.merged_through.map_or(0, |token| size.bytes_through(token));
        self.inputs.iter().map(|input| input.bytes - merged(input.size())).sum()
    }

    /// Upper bound for the disk space that the output needs beside its inputs.
    pub fn extra_bytes(&self) -> u64 {
        extra_bytes(self.inputs.iter().map(MergeInput::size))
    }

    /// Writes one piece, which ends at the token `through` at the latest.
    fn write(
        &self,
        disk: &dyn Disk,
        directory: &str,
        (inputs, through): (&[Sstable], Token),
        file: FileId,
        purge: Option<&Purge>,
        pace: &mut dyn FnMut(usize) -> ControlFlow<()>,
    ) -> Result<Written, MergeError> {
        let options = WriteOptions::new(self.table, self.compression);
        let mut writer: Option<SstableWriter> = None;
        let mut open: Option<OpenPartition> = None;
        let (mut check_space_at, mut purged, mut kept, mut obstructed, mut end) = (0, 0, 0, 0, through);
        for scanned in self.remaining(inputs, through) {
            if planted(Mutant::DamageMergedAway) && scanned.is_err() {
                break;
            }
            let (key, mut partition): Scanned = scanned.map_err(|ScanError { file, error }| match error {
                // The pool could not open an input again.
                StorageError::Disk(cause) if cause.is_temporary() => MergeError::Full((*cause).clone()),
                error => MergeError::Damaged { file, error },
            })?;
            let written = writer.as_ref().map_or(0, SstableWriter::data_bytes);
            if written >= check_space_at {
                check_space_at = written + limits::MERGE_SPACE_CHECK_BYTES;
                self.check_space(disk, 0)?;
            }
            if let Some((token, writer)) = open.as_ref().map(|open| open.key.token).zip(writer.as_ref())
                && ends_between(self.piece_bytes, writer, token, key.token)
            {
                end = token;
                break;
            }
            if pace(partition.heap_bytes()).is_break() {
                return Err(MergeError::Stopped);
            }
            let is_first_part = open.as_ref().is_none_or(|open| open.key != key);
            let open = match &mut open {
                Some(open) if !is_first_part => open,
                open => open.insert(OpenPartition {
                    key: key.clone(),
                    floor: partition.floor.filter(|floor| Some(*floor) > self.table_floor),
                    sealed: OnceCell::new(),
                }),
            };
            purged += self.reduce(&mut partition, open, is_first_part, purge);
            if planted(Mutant::EarlyPurgeAtMerge) {
                partition.floor = None;
            }
            if partition.is_empty() {
                continue;
            }
            kept += 1;
            let withheld = purge.filter(|_| open.sealed.get() == Some(&None) && self.purge_cause.is_some());
            obstructed += u64::from(withheld.is_some_and(|purge| purge.covers_some_of(&key, &partition)));
            let writer = match &mut writer {
                Some(writer) => writer,
                None => writer.insert(SstableWriter::create(disk, directory, file, self.generation, options)?),
            };
            match writer.add(&key, &partition) {
                Err(SstableError::EntryTooLarge { bytes }) => return Err(entry_too_large(inputs, &key, bytes)),
                added => added?,
            }
        }
        let (end, is_obstructed) = ((end < Token::MAX).then_some(end), obstructed * limits::PURGE_SHARE > kept);
        Ok(Written { added: finish(writer, disk, directory)?, end, purged, is_obstructed })
    }

    /// Drops what may be dropped from a part of the open partition. Returns the number of purged tombstones.
    fn reduce(&self, part: &mut Partition, open: &OpenPartition, is_first_part: bool, purge: Option<&Purge>) -> u64 {
        part.floor = open.floor;
        part.forget(&self.dropped_columns);
        let of_votes =
            self.vote_fences.at(open.key.token).and_then(|fence| votes::settings_from(fence.epoch).truncated);
        part.compact(self.lowest_clock, self.table_floor.max(of_votes.map(Key::delete_at)));
        if self.table == idempotency::TABLE {
            part.forget_expired();
        }
        part.floor = open.floor.filter(|_| is_first_part);
        let Some(purge) = purge.filter(|_| part.may_be_purged()) else { return 0 };
        let Some(sealed) = *open.sealed.get_or_init(|| purge.seal_for(&open.key)) else { return 0 };
        let before = count_parts(part);
        part.purge(self.table_floor, sealed);
        before - count_parts(part)
    }

    /// Fails if writing `bytes` more would leave too little free disk space.
    fn check_space(&self, disk: &dyn Disk, bytes: u64) -> Result<(), MergeError> {
        if self.keep_free_bytes == 0 {
            return Ok(());
        }
        let needed_bytes = self.keep_free_bytes.saturating_add(bytes);
        match disk.free_bytes() {
            Ok(free_bytes) if free_bytes < needed_bytes => Err(MergeError::Scarce { needed_bytes, free_bytes }),
            // The free space is unknown. If the disk is full, the write will fail.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    fn remaining<'a>(&'a self, inputs: &'a [Sstable], through: Token) -> Scan<'a> {
        let from = Bound::Included(DecoratedKey::before(self.start()));
        let piece_bytes = usize::try_from(self.piece_bytes).unwrap_or(usize::MAX).min(limits::MERGE_READ_BYTES);
        let options =
            ScanOptions { wide_bytes: usize::MAX, piece_bytes, owned: Some(&self.owned), ..ScanOptions::default() };
        Scan::new(options, self.shard, self.table, from, through, inputs.iter())
    }

    fn read_error(&self, file: FileId, error: SstableError) -> MergeError {
        match error {
            SstableError::Disk(error) if error.is_temporary() => MergeError::Full(error),
            // A block that the device cannot read counts as damaged.
            error => MergeError::Damaged { file, error: StorageError::of_sstable(self.shard, self.table, error) },
        }
    }
}

/// Keys that are spread evenly over the SSTable's tokens.
fn sample_keys(sstable: &Sstable) -> Vec<DecoratedKey> {
    let (first, last) = (sstable.meta().first.to_unsigned(), sstable.meta().last.to_unsigned());
    let step = (last - first) / limits::MERGE_SAMPLES;
    let mut keys: Vec<DecoratedKey> = Vec::new();
    for from in (0..limits::MERGE_SAMPLES).map(|number| Token::from_unsigned(first + number * step)) {
        if keys.last().is_some_and(|last| last.token >= from) {
            continue;
        }
        keys.extend(first_key(sstable, from));
    }
    keys
}

/// The first key from a token on. A damaged block says nothing: it keeps the SSTable from being rewritten anyway.
fn first_key(sstable: &Sstable, from: Token) -> Option<DecoratedKey> {
    let one = ScanLimits { piece_bytes: 1, ..ScanLimits::all() };
    sstable.scan(Bound::Included(DecoratedKey::before(from)), one).next()?.ok().map(|(key, _)| key)
}

/// Excludes the largest SSTable that has the key. Its siblings and those of the other inputs are too many for one row,
/// but the others can still be merged.
fn entry_too_large(inputs: &[Sstable], key: &DecoratedKey, bytes: usize) -> MergeError {
    let holds = inputs.iter().filter(|sstable| sstable.may_contain(key));
    let largest = holds.max_by_key(|sstable| sstable.meta().bytes()).unwrap_or(&inputs[0]);
    let error = StorageError::TooLarge { bytes, bytes_max: sstable::limits::ENTRY_BYTES_MAX };
    MergeError::Damaged { file: largest.meta().file, error }
}

fn finish(writer: Option<SstableWriter>, disk: &dyn Disk, directory: &str) -> Result<Option<SstableMeta>, MergeError> {
    let Some(writer) = writer else { return Ok(None) };
    let meta = writer.finish()?;
    disk.sync_dir(directory).map_err(SstableError::Disk)?;
    Ok(Some(meta))
}
