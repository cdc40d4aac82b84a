//! The page that a scan is filling: keys with their values, rows, or candidates. A partition's rows may span several pages.

use super::{candidates::Candidates, window::Room};
use crate::{
    error::CoordinatorError,
    events::{Effect, Times},
    isolation::{Isolation, Snapshot},
    limits,
    messages::{Counted, RowSelection, ScanAnswer, ScanEntry, ScanPosition, ScanRowsAnswer, Tombstones},
    rows::Gathered,
    siblings::{ForeignKey, shown_siblings},
    turn::Turn,
};
use kula_actor::Reply;
use kula_fault::{Mutant, planted};
use kula_lattice::{Partition, Slice};
use kula_schema::{Table, TableKind};
use kula_types::{ClusteringKey, DecoratedKey, PartitionKey, Timestamp};
use std::{ops::Bound, sync::Arc};

pub(super) enum Listing {
    Keys(Keys),
    Rows(Rows),
    Candidates(Candidates),
}

/// Whole partitions, as key-value clients see them.
pub(super) struct Keys {
    pub reply: Reply<Result<ScanAnswer, CoordinatorError>>,
    pub resolve_lww: bool,
    /// Most entries of the page.
    pub limit: usize,
    pub entries: Vec<ScanEntry>,
    /// Approximate bytes of the entries in the response.
    pub bytes: usize,
}

/// Rows, in parts of partitions.
pub(super) struct Rows {
    pub reply: Reply<Result<Counted<ScanRowsAnswer>, CoordinatorError>>,
    /// Remaining budget of rows, and of their bytes.
    pub rows_left: usize,
    pub bytes_left: usize,
    pub rows_of_partition_max: usize,
    pub has_statics: bool,
    pub columns: Option<kula_lattice::Columns>,
    pub entries: Vec<ScanEntry>,
    /// The position within the last partition, if the page ends before that partition does.
    pub within: Option<ScanPosition>,
    pub tombstones: Tombstones,
    /// Number of tombstones so far, if they are counted.
    pub passed: usize,
    /// Remaining `Isolation::rows_wanted`.
    pub rows_wanted: usize,
    /// The snapshot of the partition in which the scan begins, and then of that in which the page ends.
    pub snapshot: Option<Arc<Snapshot>>,
}

/// The result of offering a partition to the page.
pub(super) enum OfferOutcome {
    /// The partition was added, or has nothing visible.
    Yes,
    /// The partition, or the rest of it, belongs to the next page.
    Full,
    /// The partition must be read by itself, because its values do not fit a page or its owners differ.
    Apart,
    Damaged,
}

impl Listing {
    /// Offers the next partition. `is_apart`: it is wide, or its owners hold different states and must be repaired first.
    pub fn take(
        &mut self,
        id: &DecoratedKey,
        partition: Partition,
        is_apart: bool,
        table: &Table,
        now: Timestamp,
    ) -> OfferOutcome {
        match self {
            Listing::Keys(keys) => keys.take(id, partition, is_apart, table, now),
            Listing::Candidates(candidates) if candidates.is_full() => OfferOutcome::Full,
            Listing::Candidates(candidates) => {
                candidates.add(id);
                OfferOutcome::Yes
            }
            Listing::Rows(rows) if rows.is_full() => OfferOutcome::Full,
            Listing::Rows(_) if is_apart => OfferOutcome::Apart,
            Listing::Rows(rows) => rows.take(id, partition, now),
        }
    }

    /// Whether nothing more fits the page.
    pub fn is_full(&self) -> bool {
        match self {
            Listing::Keys(keys) => keys.entries.len() >= keys.limit,
            Listing::Rows(rows) => rows.is_full(),
            Listing::Candidates(candidates) => candidates.is_full(),
        }
    }

    pub fn room(&self) -> Room {
        match self {
            Listing::Keys(keys) => Room {
                rows: keys.limit - keys.entries.len(),
                bytes: limits::SCAN_ANSWER_BYTES_MAX.saturating_sub(keys.bytes),
            },
            Listing::Rows(rows) => Room { rows: rows.rows_left, bytes: rows.bytes_left },
            Listing::Candidates(candidates) => Room { rows: candidates.wanted(), bytes: limits::SCAN_BYTES_MAX },
        }
    }

    /// Partitions that may still be needed, and one more that shows whether others follow.
    pub fn partitions_wanted(&self) -> usize {
        match self {
            Listing::Keys(keys) => keys.limit - keys.entries.len() + 1,
            Listing::Rows(rows) => rows.rows_left.saturating_add(1).min(limits::SCAN_PARTITIONS_MAX),
            Listing::Candidates(candidates) => candidates.wanted(),
        }
    }

    /// Answers the client. If more may follow, `last` is the last key that was read, and `reached` the end of the page.
    pub fn answer(
        self,
        turn: &mut Turn<'_, '_>,
        times: Times,
        visible_at: Timestamp,
        last: Option<PartitionKey>,
        reached: Option<DecoratedKey>,
    ) {
        let timing = times.timing(turn.view.now);
        turn.effects.push(match self {
            Listing::Candidates(candidates) => candidates.answer(timing, reached),
            Listing::Keys(Keys { reply, entries, .. }) => {
                let answer = Ok(ScanAnswer { entries, visible_at, next: last, timing });
                Effect::AnswerScan { timing, reply, answer }
            }
            Listing::Rows(Rows { reply, entries, within, passed, snapshot, .. }) => {
                let mut next = within.or(last.map(ScanPosition::After));
                if planted(Mutant::ScanSkipsRestOfPartition)
                    && let Some(ScanPosition::Within { key, .. }) = &next
                {
                    next = Some(ScanPosition::After(key.clone()));
                }
                let page = ScanRowsAnswer { entries, visible_at, next, timing };
                Effect::AnswerScanRows { timing, reply, answer: Ok(Counted { snapshot, ..Counted::new(page, passed) }) }
            }
        });
    }

    pub fn refuse(self, turn: &mut Turn<'_, '_>, times: Times, error: CoordinatorError) {
        let timing = times.timing(turn.view.now);
        turn.effects.push(match self {
            Listing::Keys(Keys { reply, .. }) => Effect::AnswerScan { timing, reply, answer: Err(error) },
            Listing::Candidates(Candidates { reply, .. }) => Effect::AnswerSearch { timing, reply, answer: Err(error) },
            Listing::Rows(Rows { reply, .. }) => Effect::AnswerScanRows { timing, reply, answer: Err(error) },
        });
    }
}

impl Keys {
    fn take(
        &mut self,
        id: &DecoratedKey,
        partition: Partition,
        is_apart: bool,
        table: &Table,
        now: Timestamp,
    ) -> OfferOutcome {
        let Ok(extent) = Extent::of(&partition, table, now, self.resolve_lww) else { return OfferOutcome::Damaged };
        if extent.is_lacking {
            return if self.entries.is_empty() { OfferOutcome::Apart } else { OfferOutcome::Full };
        }
        if extent.exists {
            let bytes = extent.bytes + id.key.as_bytes().len();
            let is_full = self.entries.len() >= self.limit || self.bytes + bytes > limits::SCAN_ANSWER_BYTES_MAX;
            if is_full && !self.entries.is_empty() {
                return OfferOutcome::Full;
            }
            if is_apart {
                return OfferOutcome::Apart;
            }
            self.bytes += bytes;
            self.entries.push(ScanEntry { key: id.key.clone(), token: id.token, partition });
        } else if is_apart {
            // A separate read may find a value after all.
            return if self.entries.len() >= self.limit { OfferOutcome::Full } else { OfferOutcome::Apart };
        }
        OfferOutcome::Yes
    }

    /// Adds a partition that was read by itself, if it shows anything.
    pub fn add(
        &mut self,
        id: DecoratedKey,
        partition: Partition,
        table: &Table,
        now: Timestamp,
    ) -> Result<(), ForeignKey> {
        let extent = Extent::of(&partition, table, now, self.resolve_lww)?;
        if extent.exists {
            self.bytes += extent.bytes;
            self.entries.push(ScanEntry { key: id.key, token: id.token, partition });
        }
        Ok(())
    }
}

impl Rows {
    fn is_full(&self) -> bool {
        self.rows_left == 0 || self.bytes_left == 0 || self.within.is_some()
    }

    /// The read of the rows that may be added of a partition that is read by itself.
    pub fn apart(&mut self, from: Option<Bound<ClusteringKey>>) -> (Gathered, Isolation) {
        let rows_wanted = self.rows_wanted.min(self.rows_of_partition_max);
        let isolation = Isolation { rows_wanted, snapshot: self.snapshot.take(), ..Isolation::default() };
        (self.gathering(from, self.rows_left, self.bytes_left), isolation)
    }

    fn gathering(&self, from: Option<Bound<ClusteringKey>>, rows_max: usize, bytes_max: usize) -> Gathered {
        let selection = RowSelection {
            slices: vec![Slice::all()],
            is_reverse: false,
            from,
            rows_max: rows_max.min(self.rows_of_partition_max),
            bytes_max,
            has_statics: self.has_statics,
        };
        Gathered::new(selection, self.tombstones)
    }

    fn take(&mut self, id: &DecoratedKey, partition: Partition, now: Timestamp) -> OfferOutcome {
        let shows_tombstones = matches!(self.tombstones, Tombstones::Kept | Tombstones::OfRanges);
        if partition.rows.is_empty() && partition.statics.is_none() && !shows_tombstones {
            // A scan may pass thousands of deleted partitions for each row that it returns.
            self.passed += if self.tombstones == Tombstones::Counted { partition.tombstones() } else { 0 };
            return OfferOutcome::Yes;
        }
        // The rest of a partition that is cut here would be of a later moment.
        let bytes_max = if self.rows_wanted > 0 { usize::MAX } else { self.bytes_left };
        let mut gathered = self.gathering(None, self.rows_left.max(self.rows_wanted), bytes_max);
        gathered.add(partition, &Slice::all(), now);
        self.passed += gathered.tombstones();
        let next = gathered.resume();
        self.add(id.clone(), gathered.into_found(), next);
        if self.within.is_some() { OfferOutcome::Full } else { OfferOutcome::Yes }
    }

    /// Adds rows of a partition. `next` says where more of them begin.
    pub fn add(
        &mut self,
        DecoratedKey { token, key }: DecoratedKey,
        partition: Partition,
        next: Option<Bound<ClusteringKey>>,
    ) {
        let count = partition.rows.len();
        if let Some(from) = next.filter(|_| count < self.rows_of_partition_max) {
            self.within = Some(ScanPosition::Within { key: key.clone(), from });
        }
        if partition.is_empty() {
            return;
        }
        // A partition that has only static cells is shown like a row.
        self.rows_left = self.rows_left.saturating_sub(count.max(1));
        self.rows_wanted = self.rows_wanted.saturating_sub(count.max(1));
        self.bytes_left = self.bytes_left.saturating_sub(key.as_bytes().len() + partition.heap_bytes());
        self.entries.push(ScanEntry { key, token, partition });
    }
}

/// The facts about a partition that decide whether it fits the page.
struct Extent {
    exists: bool,
    /// Approximate bytes of the shown values in the response.
    bytes: usize,
    /// Whether bodies of siblings that must be shown are missing.
    is_lacking: bool,
}

impl Extent {
    fn of(partition: &Partition, table: &Table, now: Timestamp, resolve_lww: bool) -> Result<Extent, ForeignKey> {
        Ok(match table.kind {
            TableKind::Causal => {
                let shown = shown_siblings(partition, table, now, resolve_lww)?;
                let values: usize = shown.siblings.iter().map(|sibling| sibling.body.len()).sum();
                let bytes = values + shown.context.dots.len() * limits::CONTEXT_DOT_BYTES;
                Extent { exists: shown.total > 0, bytes, is_lacking: !shown.lacking.is_empty() }
            }
            _ => {
                let rows = partition.view(now, None).rows;
                let cells = rows.iter().flat_map(|(_, row)| &row.cells).filter_map(|(_, cell)| cell.lww.as_ref());
                let bytes = cells.map(|lww| lww.body.len()).sum();
                Extent { exists: !rows.is_empty(), bytes, is_lacking: false }
            }
        })
    }
}
