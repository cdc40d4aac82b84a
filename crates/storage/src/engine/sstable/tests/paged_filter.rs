//! Filters that have no room in memory.

use super::{FILE, Model, one_row, options, table_of};
use crate::engine::sstable::{BlockCache, Component, Compression, Sstable, SstableMeta};
use kula_disk::SimDisk;
use kula_lattice::Slice;
use kula_types::{DecoratedKey, PartitionKey, Token};
use std::sync::Arc;

fn key(number: u64) -> DecoratedKey {
    let token = Token(number.wrapping_mul(0x9e37_79b9_7f4a_7c15).cast_signed());
    DecoratedKey::new(token, PartitionKey::copy_from(&number.to_be_bytes()))
}

/// An SSTable of partitions that take about 100 bytes on disk.
fn written(partitions: u64) -> (SimDisk, SstableMeta, Sstable) {
    let model: Model = (0..partitions).map(|number| (key(number), one_row(b"", number, vec![b'v'; 70]))).collect();
    table_of(options(4 << 10, Compression::None), &model)
}

fn open(disk: &SimDisk, meta: &SstableMeta, cache: &Arc<BlockCache>) -> Sstable {
    Sstable::open_for(disk, "", meta, Some(cache)).unwrap().with_cache(cache)
}

/// The filter has two parts, and the cache has room for a tenth of it.
#[test]
fn a_paged_filter_answers_as_a_whole_one_and_2_tb_of_small_partitions_keep_under_2_gib() {
    const PARTITIONS: u64 = 300_000;
    let (disk, meta, whole) = written(PARTITIONS);
    let cache = Arc::new(BlockCache::new(40 << 10).with_filters_up_to(0));
    let paged = open(&disk, &meta, &cache);
    assert!(paged.has_paged_filter() && paged.may_contain(&key(PARTITIONS)), "unread pages let every key pass");
    for number in (0..2 * PARTITIONS).step_by(41) {
        assert_eq!(paged.may_contain_waiting(&key(number)), whole.may_contain(&key(number)), "key {number}");
    }
    let of_2_tb = |bytes: usize| bytes as u64 * (2_000_000_000_000 / 100 / PARTITIONS);
    println!(
        "{} bytes stay in memory for 2 TB, in place of {}",
        of_2_tb(cache.pinned_bytes()),
        of_2_tb(whole.heap_bytes())
    );
    assert!(of_2_tb(cache.pinned_bytes()) <= 2 << 30 && of_2_tb(whole.heap_bytes()) > 20 << 30);
    drop(paged);
    assert_eq!(cache.pinned_bytes(), 0);
}

#[test]
fn filters_past_their_bound_are_paged_and_all_keys_are_still_found() {
    let (disk, meta, whole) = written(5_000);
    let cache = Arc::new(BlockCache::new(1 << 20).with_filters_up_to(whole.heap_bytes() * 5 / 2));
    let sstables = [(); 3].map(|()| open(&disk, &meta, &cache));
    assert_eq!(sstables.each_ref().map(Sstable::has_paged_filter), [false, false, true]);
    assert!((0..5_000).all(|number| sstables[2].get(&key(number), &Slice::all()).unwrap().is_some()));
    drop(sstables);
    assert!(!open(&disk, &meta, &cache).has_paged_filter());
}

#[test]
fn a_flipped_bit_in_a_paged_filter_hides_no_key_before_or_after_its_first_use() {
    for is_used_first in [false, true] {
        let (disk, meta, _) = written(20_000);
        let paged = open(&disk, &meta, &Arc::new(BlockCache::new(0).with_filters_up_to(0)));
        assert!(!is_used_first || paged.may_contain_waiting(&key(0)));
        for offset in (1_000..meta.filter_bytes).step_by(1_000) {
            disk.flip_bit(&Component::Filter.file_name("", FILE), offset, 3).unwrap();
        }
        assert!((0..20_000).step_by(3).all(|number| paged.may_contain_waiting(&key(number))));
    }
}
