//! A view's search gives the first terms of any range in both directions, from memtables and from blocks on disk alike.

use super::*;
use kula_clock::Random;
use kula_index::{
    Leading, Order, Secondary, TermRange, ViewKey,
    view::{BaseKey, KeyPart, base_token, unordered_terms},
};
use kula_values::{KeyColumn, key::clustering_key};
use std::ops::RangeInclusive;

const ROWS: u64 = 4_000;

/// The tokens that `Indexed::write` gives to its keys.
pub(super) fn token_of(key: &PartitionKey) -> Token {
    let number = key.as_bytes().iter().fold(0, |number: u64, byte| number << 8 | u64::from(*byte));
    Token(number.wrapping_mul(0x9e37_79b9_7f4a_7c15).cast_signed())
}

pub(super) fn clustering() -> Vec<KeyColumn> {
    vec![KeyColumn { ty: Native::Bigint.into(), order: Order::Ascending }]
}

pub(super) fn view() -> ViewKey {
    let (base, by_row) =
        (BaseKey::new(1, clustering(), token_of), vec![(KeyPart::Clustering(0), clustering().remove(0))]);
    ViewKey::new(IndexId(7), base, vec![KeyPart::Cell(ColumnId(1))], by_row, vec![])
}

fn with_view() -> Indexed {
    Indexed { row_key: |row| clustering_key(&clustering(), &[row.to_be_bytes()]).unwrap(), ..with_unreadable_rows() }
}

/// The clustering keys are not of the table's type, so the terms have no key in the view.
fn with_unreadable_rows() -> Indexed {
    let (mut it, views) = (Indexed::new(), Arc::new(BTreeMap::from([(TABLE, Arc::from([Secondary::View(view())]))])));
    it.storage.each_shard(|machine, effects| machine.set_secondaries(Arc::clone(&views), effects)).unwrap();
    it
}

fn first(
    it: &Indexed,
    range: &TermRange,
    tokens: &RangeInclusive<Token>,
    order: Order,
    count_max: usize,
) -> Vec<Vec<u8>> {
    let mut leading = Leading::new(count_max, order);
    for machine in it.storage.shards() {
        let span =
            SearchSpan { table: TABLE, after: Place::Token.at(*tokens.start()), through: *tokens.end(), count_max };
        let search = view().query(std::slice::from_ref(range), order);
        let page = machine.shard().begin_search(search, span).unwrap().run().unwrap();
        page.keys.iter().for_each(|key| leading.add(key.key.as_bytes()));
    }
    leading.into_terms()
}

#[test]
fn the_first_terms_of_any_range_are_found_in_both_directions_before_and_after_a_flush() {
    finds_the_first_terms(with_view(), &(vec![0xfe]..vec![0xff]));
}

#[test]
fn the_first_terms_without_a_key_in_the_view_are_found_too() {
    finds_the_first_terms(with_unreadable_rows(), &unordered_terms());
}

fn finds_the_first_terms(mut it: Indexed, whole: &TermRange) {
    let mut random = Random::new(1);
    it.write((0..ROWS).map(|row| (row, i32::try_from(row % 7).unwrap())));
    let all = first(&it, whole, &(Token::MIN..=Token::MAX), Order::Ascending, 4_096);
    assert_eq!(all.len() as u64, ROWS);
    for _ in 0..2 {
        for _ in 0..200 {
            let mut bound = || {
                let term = &all[random.below(all.len())];
                term[..term.len() - random.below(2) * random.below(term.len())].to_vec()
            };
            let (one, other) = (bound(), bound());
            let range = one.clone().min(other.clone())..[one.max(other), vec![0; random.below(2)]].concat();
            let tokens = [Token::MIN, Token(0)][random.below(2)]..=[Token(1 << 60), Token::MAX][random.below(2)];
            let (order, count_max) = ([Order::Ascending, Order::Descending][random.below(2)], 1 << random.below(11));
            let mut expected = all.clone();
            expected.retain(|term| range.contains(term) && tokens.contains(&base_token(term)));
            if order == Order::Descending {
                expected.reverse();
            }
            expected.truncate(count_max);
            assert!(first(&it, &range, &tokens, order, count_max) == expected, "{range:?}, {order:?}, {count_max}");
        }
        it.storage.ask_to_flush().unwrap();
        it.storage.run_jobs_that(|job| matches!(job, Job::Flush(_))).unwrap();
        assert!(it.index_files().iter().any(|(_, bytes)| *bytes > 40_000), "no file has several blocks");
    }
}

#[test]
fn the_directory_that_stays_in_memory_is_a_small_share_of_the_keys_however_long_they_are() {
    for key_bytes in [10, 1_000, 8_000, 60_000] {
        let mut it = with_view();
        it.write_values((0..200).map(|row| (row, vec![7; key_bytes])));
        it.storage.ask_to_flush().unwrap();
        it.storage.run_jobs_that(|job| matches!(job, Job::Flush(_))).unwrap();
        // A file ends with the directory's length and eight bytes of magic.
        let length = |(name, bytes): &(String, u64)| it.disk.peek(name, bytes - 12, 4).unwrap()[..].try_into().unwrap();
        let bytes = it.index_files().iter().map(|file| u32::from_le_bytes(length(file)) as usize).sum();
        assert!((1..1_000 + 200 * key_bytes / 50).contains(&bytes), "{bytes} for keys of {key_bytes}");
        let all = |order| first(&it, &(vec![0xfe]..vec![0xff]), &(Token::MIN..=Token::MAX), order, 5);
        assert!(all(Order::Ascending).len() == 5 && all(Order::Ascending)[4] < all(Order::Descending)[4]);
    }
}

#[test]
fn the_bytes_of_a_file_with_a_view_are_those_of_format_5() {
    for (mut it, hash) in [(with_unreadable_rows(), 1_735_134_849), (with_view(), 3_023_862_749)] {
        it.write((0..40).map(|row| (row, 1)));
        assert_eq!(it.hash_of_flushed_file(), hash);
    }
}

#[test]
fn the_directory_counts_in_the_cache_until_its_view_is_dropped() {
    let mut it = with_view();
    it.write_values((0..200).map(|row| (row, vec![7; 8_000])));
    it.storage.flush().unwrap();
    let memory = it.memory();
    let held = || memory.report().iter().find(|account| &*account.name == "storage/cache").unwrap().held;
    let before = held();
    it.set_indexed(false);
    it.storage.run_jobs_that(|job| matches!(job, Job::Index(_))).unwrap();
    assert!(held() + 8_000 < before, "{} after {before}", held());
}
