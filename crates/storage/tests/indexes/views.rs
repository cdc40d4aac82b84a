//! A view's search gives the first terms of any range in both directions, from memtables and from blocks on disk alike.

use super::*;
use kula_clock::Random;
use kula_index::{
    Leading, Order, Secondary, TermRange, ViewKey,
    view::{BaseKey, KeyPart, base_token},
};
use std::ops::RangeInclusive;

const ROWS: u64 = 4_000;

/// The tokens that `Indexed::write` gives to its keys.
fn token_of(key: &PartitionKey) -> Token {
    let number = key.as_bytes().iter().fold(0, |number: u64, byte| number << 8 | u64::from(*byte));
    Token(number.wrapping_mul(0x9e37_79b9_7f4a_7c15).cast_signed())
}

fn view() -> ViewKey {
    ViewKey::new(IndexId(7), BaseKey::new(1, Vec::new(), token_of), vec![KeyPart::Cell(ColumnId(1))], vec![], vec![])
}

fn with_view() -> Indexed {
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
        let search = view().search(std::slice::from_ref(range), order == Order::Descending);
        let page = machine.shard().begin_search(search, span).unwrap().run().unwrap();
        page.rows.iter().for_each(|(key, _)| leading.add(key.key.as_bytes()));
    }
    leading.into_terms()
}

#[test]
fn the_first_terms_of_any_range_are_found_in_both_directions_before_and_after_a_flush() {
    let (mut it, mut random) = (with_view(), Random::new(1));
    it.write((0..ROWS).map(|row| (row, i32::try_from(row % 7).unwrap())));
    let all = first(&it, &(vec![0xfd]..vec![0xff]), &(Token::MIN..=Token::MAX), Order::Ascending, 4_096);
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
fn the_bytes_of_a_file_with_a_view_are_those_of_format_5() {
    let mut it = with_view();
    it.write((0..40).map(|row| (row, 1)));
    assert_eq!(it.hash_of_flushed_file(), 1_735_134_849);
}
