//! The bounds of counters and quantities, which an owner checks before it takes a client's addition.
//!
//! A count of a cell's entries copies them all. So the shard remembers the result for a cell that has many, and counts
//! again only after further additions.

use super::Shard;
use crate::{
    engine::Siblings,
    limits::{ADDITIONS_BETWEEN_COUNTS, COUNTED_CELLS_MAX},
};
use kula_lattice::{CellId, Dots, Join, Mutation, Partition, Slice, SliceLimit, limits::ENTRIES_MAX};
use kula_types::{ClusteringKey, DecoratedKey, Key, Map, PartitionKey, TableId, Token};

/// The last counts of cells with many entries, by the token of their partition.
#[derive(Default)]
pub(super) struct Counted {
    by_token: Map<Token, Map<Place, Count>>,
    cells: usize,
}

#[derive(PartialEq, Eq, Hash)]
struct Place {
    table: TableId,
    key: PartitionKey,
    row: Option<ClusteringKey>,
    id: CellId,
}

struct Count {
    /// The entries of a cell that is full.
    refusal: Option<Siblings>,
    /// The number of further additions for which the count holds.
    left: usize,
    /// The floor of the table's last truncate. Another one removes the entries without a write.
    floor: Option<Key>,
}

/// One cell of a write.
struct Written<'a> {
    row: Option<&'a ClusteringKey>,
    id: &'a CellId,
    dots: &'a Dots,
}

impl Counted {
    /// Forgets the refusals in a partition of which a write may have removed entries.
    #[inline]
    pub fn joined(&mut self, write: &Mutation) {
        if self.cells > 0
            && let Some(counts) = self.by_token.get_mut(&write.token)
            && (write.delta.floor.is_some() || !write.delta.ranges.is_empty() || !only_adds(&write.delta))
        {
            self.cells -= counts.extract_if(|_, count| count.refusal.is_some()).count();
            if counts.is_empty() {
                self.by_token.remove(&write.token);
            }
        }
    }

    fn remember(&mut self, token: Token, place: Place, count: Count) {
        if self.cells >= COUNTED_CELLS_MAX {
            *self = Counted::default();
        }
        self.cells += usize::from(self.by_token.entry(token).or_default().insert(place, count).is_none());
    }
}

impl Written<'_> {
    /// The keys are copied, because they would keep the whole write in memory.
    fn place(&self, write: &Mutation) -> Place {
        Place {
            table: write.table,
            key: PartitionKey::copy_from(write.key.as_bytes()),
            row: self.row.map(|row| ClusteringKey::copy_from(row.as_bytes())),
            id: CellId::element(self.id.column, self.id.path.to_vec().into()),
        }
    }

    fn slice(&self) -> Slice {
        self.row.cloned().map_or_else(Slice::void, Slice::row)
    }
}

/// Whether the dots are one small entry that replaces no other.
fn is_addition(dots: &Dots) -> bool {
    let has_seen_itself = |(dot, live): &(_, kula_lattice::Live)| dots.seen.dots().eq([(*dot, live.prev)]);
    matches!(dots.live.as_slice(), [only] if has_seen_itself(only)) && !dots.may_refuse_addition()
}

fn only_adds(delta: &Partition) -> bool {
    let mut rows = delta.statics.as_deref().into_iter().chain(delta.rows.values());
    rows.all(|row| {
        let has_no_floor = row.floor.is_none() && row.collections.is_empty();
        has_no_floor && row.cells.values().all(|cell| cell.dots.as_deref().is_some_and(is_addition))
    })
}

impl Shard {
    /// The entries of the first cell that the write would take past its bounds (`Dots::refuses_addition`). `waiting` are
    /// writes to the same partition that were accepted and are not joined yet.
    pub(super) fn full_entry_cell<'a>(
        &self,
        write: &Mutation,
        waiting: impl Iterator<Item = &'a Mutation> + Clone,
    ) -> Option<Siblings> {
        let statics = write.delta.statics.as_deref().map(|row| (None, row));
        let rows = statics.into_iter().chain(write.delta.rows.iter().map(|(clustering, row)| (Some(clustering), row)));
        let mut cells = rows.flat_map(|(row, stored)| {
            stored.cells.iter().filter_map(move |(id, cell)| Some(Written { row, id, dots: cell.dots.as_deref()? }))
        });
        cells
            .find_map(|cell| self.remembered(write, &cell).unwrap_or_else(|| self.count(write, &cell, waiting.clone())))
    }

    /// The verdict of an earlier count, if that holds for this write.
    fn remembered(&self, write: &Mutation, cell: &Written<'_>) -> Option<Option<Siblings>> {
        let mut counted = self.counted.borrow_mut();
        let count = counted.by_token.get_mut(&write.token)?.get_mut(&cell.place(write))?;
        // Any other write uses the count up, because it may bring the cell nearer to its bounds.
        let holds = is_addition(cell.dots) && count.floor == self.settings.floor(write.table);
        count.left = if holds { count.left.saturating_sub(1) } else { 0 };
        (count.left > 0).then_some(count.refusal)
    }

    fn count<'a>(
        &self,
        write: &Mutation,
        cell: &Written<'_>,
        waiting: impl Iterator<Item = &'a Mutation> + Clone,
    ) -> Option<Siblings> {
        let (key, slice) = (DecoratedKey::new(write.token, write.key.clone()), cell.slice());
        let is_near = |held: &Partition| held.dots(cell.row, cell.id).is_some_and(Dots::may_refuse_addition);
        let memtables = self.memtables().filter(|memtable| memtable.siblings_max().are_too_many());
        let in_memory = memtables.filter_map(|memtable| memtable.page(write.table, &key, &slice, SliceLimit::NONE));
        let sstables = self.sstables(write.table).iter().filter(|it| it.statistics().siblings_max().are_too_many());
        let on_disk = sstables.filter_map(|sstable| sstable.page(&key, &slice, SliceLimit::NONE, true).ok().flatten());
        // The cell that has made the shard look may be another one.
        if !(cell.dots.may_refuse_addition()
            || waiting.clone().any(|write| is_near(&write.delta))
            || in_memory.chain(on_disk).any(|page| is_near(&page.partition)))
        {
            return None;
        }
        // The bounds protect readers, not data: a write is accepted if a damaged block may hold the cell.
        let mut held = self.read(write.table, &key, &slice).ok()?;
        waiting.for_each(|write| held.join(write.delta.clone().clip(&slice)));
        held.compact(None, self.settings.floor(write.table));
        let before = held.dots(cell.row, cell.id).cloned().unwrap_or_default();
        let mut joined = before.clone();
        joined.join(cell.dots.clone());
        let bytes = before.live.values().map(|live| live.body.len()).sum();
        let refusal = before.refuses_addition(&joined).then_some(Siblings { count: before.live.len(), bytes });
        // Writes that wait for the log are not counted, so half of the room is left to them. A refusal for the sum is
        // not remembered, because an addition with the other sign is taken.
        let left = match refusal {
            None => (joined.room() / 2).min(ADDITIONS_BETWEEN_COUNTS),
            Some(_) if before.live.len() >= ENTRIES_MAX => ADDITIONS_BETWEEN_COUNTS / 4,
            Some(_) => 0,
        };
        if is_addition(cell.dots) && left > 0 {
            let count = Count { refusal, left, floor: self.settings.floor(write.table) };
            self.counted.borrow_mut().remember(write.token, cell.place(write), count);
        }
        refusal
    }
}
