//! The cost of a read as its answer shows it, by which front ends weigh their clients' turns. Pure.

use crate::{Counted, ReadAnswer, RowsAnswer, ScanAnswer, ScanEntry, ScanRowsAnswer, SearchAnswer};
use kula_lattice::Partition;
use kula_resources::cost::{self, Extent};

pub trait AnswerCost {
    fn cost(&self) -> u64;
}

/// Encoded rows must stay so, and of others the last stands for all, because a pass over them would cost a part of the read.
fn extent(partition: &Partition) -> Extent {
    let rows = partition.rows.len();
    if let Some(encoded) = partition.rows.encoded() {
        return Extent { partitions: 1, rows, cells: 0, bytes: encoded.bytes().len() };
    }
    let row = partition.rows.unless_encoded().last().map(|(_, row)| row).or(partition.statics.as_deref());
    let (cells, bytes) = row.map_or((0, 0), |row| (row.cells.len(), value_bytes(row)));
    Extent { partitions: 1, rows, cells: cells * rows.max(1), bytes: bytes * rows.max(1) }
}

fn value_bytes(row: &kula_lattice::Row) -> usize {
    let of_cell = |cell: &kula_lattice::Cell| cell.lww.as_ref().map(|lww| lww.body.len());
    row.cells.iter().map(|(_, cell)| of_cell(cell)).sum::<Option<usize>>().unwrap_or_else(|| row.value_bytes())
}

fn of_entries(entries: &[ScanEntry]) -> u64 {
    let rows: usize = entries.iter().map(|entry| entry.partition.rows.len()).sum();
    let last = entries.last().map(|entry| extent(&entry.partition)).unwrap_or_default();
    let [cells, bytes] = [last.cells, last.bytes].map(|sum| sum / last.rows.max(1) * rows);
    cost::RANGES + cost::of_read(Extent { partitions: entries.len(), rows, cells, bytes })
}

impl AnswerCost for ReadAnswer {
    fn cost(&self) -> u64 {
        cost::of_read(extent(&self.partition))
    }
}

impl AnswerCost for RowsAnswer {
    fn cost(&self) -> u64 {
        cost::of_read(extent(&self.partition))
    }
}

impl AnswerCost for ScanAnswer {
    fn cost(&self) -> u64 {
        of_entries(&self.entries)
    }
}

impl AnswerCost for ScanRowsAnswer {
    fn cost(&self) -> u64 {
        of_entries(&self.entries)
    }
}

impl AnswerCost for SearchAnswer {
    fn cost(&self) -> u64 {
        cost::RANGES + cost::of_read(Extent { partitions: self.candidates.len(), ..Extent::default() })
    }
}

impl<T: AnswerCost> AnswerCost for Counted<T> {
    fn cost(&self) -> u64 {
        self.page.cost() + cost::of_read(Extent { rows: self.tombstones, ..Extent::default() }) - 1
    }
}
