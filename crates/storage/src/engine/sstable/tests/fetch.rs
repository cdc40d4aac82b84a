//! Clients' reads, which fetch their blocks and may cache single partitions.

use super::{
    FILE, Model, noise, one_row, options,
    round_trip::{model, write_options},
    table_of,
};
use crate::engine::sstable::{BlockCache, BlockTerms, Compression, Sstable, SstableError, limits::FETCHES_PER_SSTABLE};
use futures::FutureExt;
use kula_lattice::{Slice, SliceLimit, SlicePage};
use kula_testkit::lattice::slice;
use kula_types::{DecoratedKey, PartitionKey, Token};
use proptest::prelude::*;
use std::sync::Arc;

/// The page, and the number of fetches that it took.
fn fetched(sstable: &Arc<Sstable>, key: &DecoratedKey, slice: &Slice, limit: SliceLimit) -> (Option<SlicePage>, usize) {
    let mut terms = BlockTerms::counted(None).fetching(true);
    for fetches in 0..=FETCHES_PER_SSTABLE {
        match sstable.page_on(key, slice, limit, false, &terms) {
            Err(SstableError::WouldWait) => {}
            page => return (page.unwrap(), fetches),
        }
        let mut later = terms.fetch(std::slice::from_ref(sstable)).unwrap();
        terms.arrived(std::iter::repeat_with(|| (&mut later).now_or_never()).flatten().next().unwrap()).unwrap();
    }
    panic!("the read makes no progress")
}

proptest! {
    #![proptest_config(kula_testkit::property())]

    #[test]
    fn a_page_is_the_same_from_fetched_blocks_and_from_any_cache(
        model in model(), options in write_options(), slices in [slice(), slice()], rows in 1..5_usize,
        is_reverse: bool, is_exceeded: bool, cache_bytes in prop::sample::select(vec![0, 4_000, 100_000]),
    ) {
        let (plain, cache) = (table_of(options, &model).2, Arc::new(BlockCache::new(cache_bytes)));
        let _other_data = cache.share(FILE, 0).of_data(u64::from(is_exceeded) << 30);
        let cached = Arc::new(plain.clone().with_cache(&cache));
        let limit = SliceLimit { rows, bytes: 1 << 20, is_reverse };
        for (key, slice) in model.keys().flat_map(|key| slices.iter().map(move |slice| (key, slice))) {
            prop_assert_eq!(fetched(&cached, key, slice, limit).0, plain.page(key, slice, limit, true).unwrap());
        }
    }
}

#[test]
fn hot_rows_stay_in_a_cache_that_their_blocks_would_not_fit() {
    let key = |number: u64| DecoratedKey::new(Token(number as i64), PartitionKey::copy_from(&number.to_be_bytes()));
    let model: Model = (0..2_000).map(|number| (key(number), one_row(b"", number, noise(number, 500)))).collect();
    let sstable = table_of(options(4_096, Compression::None), &model).2;
    let sstable = Arc::new(sstable.with_cache(&Arc::new(BlockCache::new(100_000))));
    let fetches = |number| fetched(&sstable, &key(number), &Slice::all(), SliceLimit::NONE).1;
    for round in 0..20 {
        let hot: usize = (0..50).map(|number| fetches(number * 40)).sum();
        assert_eq!(hot, if round == 0 { 50 } else { 0 }, "round {round}");
        assert!((0..20).all(|number| fetches(number * 40 + round + 1) == 1));
    }
}
