//! Names large rows and partitions, and refuses the write that would make a row too large to read.
//!
//! The sum over memtables and SSTables costs nothing, but includes dead values. So it only decides when a row is measured.

use super::ShardMachine;
use crate::{
    StorageError,
    engine::{Item, Scope, Sizes, TableFootprint, add_sizes},
    limits,
};
use kula_lattice::{CellId, Mutation, Row};
use kula_types::{
    ColumnId, DecoratedKey, Mono, TableId, Timestamp,
    limits::{MUTATION_BYTES_MAX, ROW_BYTES_MAX},
};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct RowSizes {
    /// The sum over the SSTables at the last survey, plus what was flushed since.
    pub on_disk: Sizes,
    measured: BTreeMap<Item, Measured>,
    measured_until: Mono,
    /// Recent measurements of nearly full rows. Each tick forgets one.
    repeated: u32,
    /// The time by which a measurement judges expiry.
    lowest_clock: Option<Timestamp>,
}

/// A row whose sum has passed the bound.
struct Measured {
    live_bytes: usize,
    /// The live bytes of each column, with the writes since. Elements count as new, although they may be overwrites.
    columns: BTreeMap<ColumnId, usize>,
    /// Whether the partition was written since.
    is_stale: bool,
}

impl Measured {
    fn of(row: Row) -> Measured {
        let mut columns = BTreeMap::new();
        add_columns(&mut columns, row);
        Measured { live_bytes: columns.values().sum(), columns, is_stale: false }
    }

    /// Counts a write in. The error is the size that it would lead to.
    fn accept(&mut self, write: &Row) -> Result<(), usize> {
        let mut columns = self.columns.clone();
        columns
            .retain(|column, _| !write.collections.contains(column) && !write.cells.contains(&CellId::simple(*column)));
        add_columns(&mut columns, write.clone());
        let bytes: usize = columns.values().sum();
        if bytes > ROW_BYTES_MAX.max(self.columns.values().sum()) {
            return Err(bytes);
        }
        self.columns = columns;
        Ok(())
    }
}

fn add_columns(columns: &mut BTreeMap<ColumnId, usize>, row: Row) {
    for (id, cell) in row.cells {
        let column = columns.entry(id.column).or_default();
        *column += Row::of_cell(id, cell).value_bytes();
    }
}

impl RowSizes {
    pub fn tick(&mut self, now: Mono, lowest_clock: Option<Timestamp>) {
        (self.lowest_clock, self.repeated) = (lowest_clock, self.repeated.saturating_sub(1));
        if now >= self.measured_until {
            self.measured.clear();
            self.measured_until = now.after(limits::ROW_MEASURED_FOR);
        }
    }

    pub fn joined(&mut self, write: &Mutation) {
        for (item, held) in &mut self.measured {
            held.is_stale |= (item.table, &item.key.key) == (write.table, &write.key);
        }
    }
}

impl ShardMachine {
    /// The rows and partitions that a status names.
    pub fn large(&self) -> Sizes {
        let mut sum = self.row_sizes.on_disk.clone();
        self.shard.sizes_in_memory().for_each(|sizes| add_sizes(&mut sum, sizes));
        sum.retain(|item, bytes| match item.scope {
            Scope::Partition => *bytes >= limits::LARGE_PARTITION_BYTES,
            Scope::Row(_) => *bytes >= limits::LARGE_ROW_BYTES,
        });
        sum
    }

    /// Whether the table's SSTables may hold a row that a status would name.
    pub fn has_large_rows(&self, table: TableId) -> bool {
        let is_large = |(item, bytes): (&Item, &u64)| {
            item.table == table && matches!(item.scope, Scope::Row(_)) && *bytes >= limits::LARGE_ROW_BYTES
        };
        self.row_sizes.on_disk.iter().any(is_large)
    }

    /// The footprint of each table, with its large partitions. A large row shows the least size of its partition.
    pub fn footprints(&self) -> BTreeMap<TableId, TableFootprint> {
        let (mut all, mut sum) = (self.shard.footprints(self.merges.level_bytes), self.row_sizes.on_disk.clone());
        self.shard.sizes_in_memory().for_each(|sizes| add_sizes(&mut sum, sizes));
        for (item, bytes) in sum {
            let known = all.entry(item.table).or_default().large.entry(item.key.key).or_default();
            *known = bytes.max(*known);
        }
        all
    }

    /// Keeps the sizes of the frozen memtable until its SSTables are surveyed.
    pub(super) fn keep_flushed_sizes(&mut self) {
        self.shard.sizes_in_memory().skip(1).for_each(|frozen| add_sizes(&mut self.row_sizes.on_disk, frozen));
    }

    /// Whether one mutation could take a row of this partition past `ROW_BYTES_MAX`.
    pub(super) fn may_have_full_row(&self, table: TableId, key: &DecoratedKey) -> bool {
        let first = Item { table, key: key.clone(), scope: Scope::Row(None) };
        let mut sums = BTreeMap::<&Scope, u64>::new();
        for sizes in self.shard.sizes_in_memory().chain([&self.row_sizes.on_disk]) {
            for (item, bytes) in sizes.range(&first..).take_while(|(item, _)| (item.table, &item.key) == (table, key)) {
                *sums.entry(&item.scope).or_default() += bytes * u64::from(item.scope != Scope::Partition);
            }
        }
        sums.values().any(|bytes| *bytes > (ROW_BYTES_MAX - 2 * MUTATION_BYTES_MAX) as u64)
    }

    /// Refuses a client's write that takes a row past `ROW_BYTES_MAX`.
    pub(super) fn check_row_sizes(&mut self, write: &Mutation) -> Result<(), StorageError> {
        let RowSizes { on_disk, measured, repeated, lowest_clock, .. } = &mut self.row_sizes;
        let sources = self.shard.sizes_in_memory().chain([&*on_disk]);
        if sources.clone().all(Sizes::is_empty) || write.delta.floor.is_some() {
            return Ok(());
        }
        let statics = write.delta.statics.as_deref().map(|row| (None, row));
        let rows = statics.into_iter().chain(write.delta.rows.iter().map(|(at, row)| (Some(at), row)));
        for (clustering, row) in rows.filter(|(_, row)| may_grow(row)) {
            let key = DecoratedKey::new(write.token, write.key.clone());
            let item = Item { table: write.table, key, scope: Scope::Row(clustering.cloned()) };
            let sum: u64 = sources.clone().filter_map(|sizes| sizes.get(&item)).sum();
            if sum + row.value_bytes() as u64 <= ROW_BYTES_MAX as u64 {
                measured.remove(&item);
                continue;
            }
            let measure = || Measured::of(self.shard.live_row(&item, *lowest_clock));
            let held = measured.entry(item.clone()).or_insert_with(measure);
            let (mut verdict, is_costly) = (held.accept(row), held.live_bytes > ROW_BYTES_MAX / 2);
            if verdict.is_err() && held.is_stale && (!is_costly || *repeated < limits::ROW_MEASUREMENTS_MAX) {
                (*held, *repeated) = (measure(), *repeated + u32::from(is_costly));
                verdict = held.accept(row);
            }
            verdict.map_err(|bytes| StorageError::TooLarge { bytes, bytes_max: ROW_BYTES_MAX })?;
        }
        Ok(())
    }
}

/// Whether the write has registers, and does not replace the whole row. Siblings have a cap of their own.
fn may_grow(row: &Row) -> bool {
    row.floor.is_none() && row.cells.values().any(|cell| cell.lww.is_some())
}
