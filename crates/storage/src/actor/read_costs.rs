//! Measures the SSTables and tombstones of sampled reads, by table.

use crate::{
    RangePage, ReadOp, ReadRange,
    engine::{Shard, sstable::TokenSpan},
};
use kula_lattice::{EncodedRows, Partition, Row};
use kula_types::Mono;
use kula_usage::TableMeters;

pub(super) fn watch_read(meters: &mut TableMeters, shard: &Shard, mut op: ReadOp, now: Mono) -> ReadOp {
    let meter = meters.of(op.table, now);
    if let Some(weight) = meter.reading(now) {
        let (meter, sstables) = (meter.clone(), shard.sstables_with(op.table, &op.key).len() as u64);
        op.reply = op.reply.inspect(move |page| {
            page.iter().for_each(|page| meter.read(sstables, tombstones(&page.partition), weight, now));
        });
    }
    op
}

pub(super) fn watch_range(meters: &mut TableMeters, shard: &Shard, mut read: ReadRange, now: Mono) -> ReadRange {
    let meter = meters.of(read.table, now);
    if let Some(weight) = meter.reading(now) {
        let (meter, sstables) =
            (meter.clone(), shard.sstables_over(read.table, TokenSpan { first: read.after.token, last: read.through }));
        let sum = |page: &RangePage| page.rows.iter().map(|(_, partition)| tombstones(partition)).sum();
        read.reply =
            read.reply.inspect(move |page| page.iter().for_each(|page| meter.read(sstables, sum(page), weight, now)));
    }
    read
}

/// The tombstone of a whole collection is left out, because each assignment of one writes it.
fn tombstones(partition: &Partition) -> u64 {
    let of_row = |row: &Row| {
        usize::from(row.floor.is_some()) + row.cells.iter().filter(|(_, cell)| cell.floor.is_some()).count()
    };
    let of_decoded = || partition.rows.values().map(of_row).sum();
    let of_rows = partition.rows.encoded().map_or_else(of_decoded, EncodedRows::tombstones);
    let of_ranges = partition.ranges.iter().filter(|(_, floor)| floor.is_some()).count();
    (usize::from(partition.floor.is_some()) + of_ranges + partition.statics.as_deref().map_or(0, of_row) + of_rows)
        as u64
}
