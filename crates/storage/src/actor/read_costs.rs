//! Measures the SSTables and tombstones of sampled reads, by table.

use crate::{
    RangePage, ReadRange, ShardRead,
    engine::{Shard, sstable::TokenSpan},
};
use kula_types::Mono;
use kula_usage::TableMeters;

pub(super) fn watch_read(meters: &mut TableMeters, shard: &Shard, mut op: ShardRead, now: Mono) -> ShardRead {
    let meter = meters.of(op.table, now);
    if let Some(weight) = meter.reading(now) {
        let (meter, sstables) = (meter.clone(), shard.sstables_with(op.table, &op.key).len() as u64);
        op.reply = op.reply.inspect(move |page| {
            page.iter().for_each(|page| meter.read(sstables, page.partition.tombstones() as u64, weight, now));
        });
    }
    op
}

pub(super) fn watch_range(meters: &mut TableMeters, shard: &Shard, mut read: ReadRange, now: Mono) -> ReadRange {
    let meter = meters.of(read.table, now);
    if let Some(weight) = meter.reading(now) {
        let (meter, sstables) =
            (meter.clone(), shard.sstables_over(read.table, TokenSpan { first: read.after.token, last: read.through }));
        let sum = |page: &RangePage| page.rows.iter().map(|(_, partition)| partition.tombstones() as u64).sum();
        read.reply =
            read.reply.inspect(move |page| page.iter().for_each(|page| meter.read(sstables, sum(page), weight, now)));
    }
    read
}
