//! The narrowing of a scan against a model of a source that fails reads over too many tombstones, and now and then any read.

use super::{
    cursor::Cursor,
    middle::between,
    piece::{Kind, Layout, Piece, Position},
};
use crate::rows::{Column, Shape};
use kula_values::{Type, compare, from_text};
use proptest::prelude::*;
use std::{cmp::Ordering, ops::Bound};

/// Tombstones that one read may pass.
const THRESHOLD: u32 = 10;

/// The values of each type in which a row may differ from its neighbours, in their order.
const VALUES: [(&str, [&str; 4]); 14] = [
    ("int", ["-2147483648", "-1", "0", "2147483647"]),
    ("tinyint", ["-128", "3", "4", "127"]),
    ("timestamp", ["", "1700000000000", "1700000000001", "1800000000000"]),
    ("time", ["00:00", "00:00:00.000000001", "12:00", "23:59:59.999999999"]),
    ("text", ["", "job-0001", "job-0001\u{0}", "job-\u{e000}😀"]),
    ("blob", ["0x00", "0x0000", "0xff", "0xffff01"]),
    ("double", ["-Infinity", "0.1", "Infinity", "NaN"]),
    ("decimal", ["-7.25", "0.1", "0.25", "1e20"]),
    ("varint", ["-300", "0", "1", "99999999999999999999"]),
    (
        "timeuuid",
        [
            "ffffffff-0000-11ee-8000-000000000000",
            "00000000-0001-11ee-8000-000000000000",
            "00000000-0001-11ee-8000-000000000001",
            "00000000-0000-11ef-bf00-000000000000",
        ],
    ),
    (
        "uuid",
        [
            "00000000-0001-11ee-8000-000000000000",
            "00000000-0000-4000-8000-000000000000",
            "7fffffff-0000-4000-8000-000000000000",
            "ffffffff-ffff-4fff-bfff-ffffffffffff",
        ],
    ),
    ("inet", ["::1", "10.0.3.0", "10.0.3.1", "fe80::2"]),
    ("tuple<int, text>", ["(-1, 'z')", "(1, 'a0')", "(1, 'a1')", "(2, '')"]),
    ("frozen<list<text>>", ["[]", "['a']", "['a', 'b']", "['ab', 'c']"]),
];
/// The tokens of the partitions 0 to 5. Two pairs collide.
const TOKENS: [i64; 6] = [i64::MIN + 1, -7, -7, 0, i64::MAX, i64::MAX];

#[derive(Clone, Debug)]
struct Stored {
    position: Position,
    is_live: bool,
    tombstones: u32,
}

struct Model {
    layout: Layout,
    /// The type and the order of each step of a path.
    steps: Vec<(Type, bool)>,
    rows: Vec<Stored>,
}

impl Model {
    /// Each row is its partition, the numbers of its clustering values, its life and its tombstones. A second value of 4 is null.
    fn new(types: [usize; 2], descending: [bool; 2], rows: &[(usize, usize, usize, bool, u32)]) -> Model {
        let ty = |at: usize| Type::parse_plain(VALUES[types[at]].0).unwrap();
        let column = |name: &str, ty| Column { name: name.into(), ty, is_static: false };
        let key = vec![column("k", Type::BLOB), column("a", ty(0)), column("b", ty(1))];
        let shape = Shape { key, partition_columns: 1, ..Shape::default() };
        let token = Type::parse_plain("bigint").unwrap();
        let mut rows = rows.to_vec();
        let rank = |at: usize, number: usize| if descending[at] { 4 - number } else { (number + 1) % 5 };
        rows.sort_by_key(|row| (row.0, rank(0, row.1), rank(1, row.2)));
        rows.dedup_by_key(|row| (row.0, row.1, row.2));
        let stored = |&(partition, a, b, is_live, tombstones): &(usize, usize, usize, bool, u32)| {
            let value = |at: usize, number: usize| Some(from_text(&ty(at), VALUES[types[at]].1.get(number)?).unwrap());
            let key = [Some(vec![u8::try_from(partition).unwrap()]), value(0, a), value(1, b)]
                .into_iter()
                .flatten()
                .collect();
            Stored { position: Position { token: TOKENS[partition].to_be_bytes().into(), key }, is_live, tombstones }
        };
        Model {
            layout: Layout::new(&shape, &descending, token.clone(), false),
            steps: vec![(token, false), (ty(0), descending[0]), (ty(1), descending[1])],
            rows: rows.iter().map(stored).collect(),
        }
    }

    /// Whether a `SELECT` of the piece passes the row. A missing value comes first in either order.
    fn selects(&self, piece: &Piece, Position { token, key }: &Position) -> bool {
        let path = [std::slice::from_ref(token), &key[1..]].concat();
        let order = |depth: usize, bound: &[u8]| {
            let (ty, is_descending) = &self.steps[depth];
            let missing = if *is_descending { Ordering::Greater } else { Ordering::Less };
            path.get(depth).map_or(missing, |value| compare(ty, value, bound))
        };
        let is_within = |bound: &Bound<Vec<u8>>, side: Ordering| match bound {
            Bound::Unbounded => true,
            Bound::Excluded(bound) => order(piece.equal.len(), bound) == side,
            Bound::Included(bound) => order(piece.equal.len(), bound) != side.reverse(),
        };
        piece.partition.as_ref().is_none_or(|partition| partition[..] == key[..1])
            && piece.equal.iter().enumerate().all(|(depth, value)| order(depth, value).is_eq())
            && is_within(&piece.low, Ordering::Greater)
            && is_within(&piece.high, Ordering::Less)
    }

    /// The numbers of up to `count` live rows from the row `from` on; None if the read passes too many tombstones.
    fn page(&self, piece: &Piece, from: usize, count: usize) -> Option<Vec<usize>> {
        let (mut found, mut tombstones) = (Vec::<usize>::new(), 0);
        for (number, row) in self.rows.iter().enumerate().skip(from) {
            let is_listed = |last: &usize| self.rows[*last].position.key[0] == row.position.key[0];
            if found.len() == count {
                break;
            }
            if self.selects(piece, &row.position)
                && !(piece.kind == Kind::Listing && found.last().is_some_and(is_listed))
            {
                tombstones += row.tombstones;
                found.extend(row.is_live.then_some(number));
            }
        }
        (tombstones <= THRESHOLD).then_some(found)
    }

    /// The rows that a scan returns, and what it leaves. `events` decide on passing failures, kills and listings.
    fn scan(&self, events: &[u8]) -> (Vec<usize>, Vec<Piece>) {
        let whole = Piece::of_tokens(i64::MIN.to_be_bytes().into(), Some(i64::MAX.to_be_bytes().into()));
        let (mut cursor, mut events) = (Cursor::new(&self.layout, vec![whole]), events.iter());
        let (mut returned, mut from, mut page_rows, mut reads) = (Vec::new(), 0, 2, 0);
        while let Some(piece) = cursor.current().cloned() {
            reads += 1;
            assert!(reads < 50_000, "the scan does not end");
            let (event, count) = (events.next(), if piece.kind == Kind::Listing { 3 } else { page_rows });
            let Some(page) = self.page(&piece, from, count).filter(|_| event != Some(&0)) else {
                let is_narrowed = cursor.narrow(true);
                let is_stuck = !is_narrowed && std::mem::replace(&mut page_rows, 1) == 1 && event != Some(&0);
                if is_stuck {
                    cursor.give_up(String::new());
                }
                from = if is_narrowed || is_stuck { 0 } else { from };
                continue;
            };
            from = 0;
            let (has_more, position) = (page.len() == count, |number: &usize| self.rows[*number].position.clone());
            let goes_on = if piece.kind == Kind::Listing {
                let partition = |it: Position| Position { key: it.key[..1].into(), ..it };
                cursor.list(page.iter().map(position).map(partition).collect(), has_more)
            } else {
                let new = Vec::from_iter(
                    page.iter().copied().filter(|it| !piece.has_passed(&self.layout, &position(it).key)),
                );
                returned.extend(&new);
                page_rows = 2;
                cursor.advance(new.last().map(position), has_more)
            };
            match event {
                Some(1) => cursor = Cursor::new(&self.layout, cursor.left()),
                Some(2) if goes_on && piece.equal.is_empty() && piece.kind == Kind::Data => {
                    cursor.list_next_partitions()
                }
                Some(3) if !goes_on => cursor.scan_next_partitions(),
                _ if goes_on => from = page[page.len() - 1] + 1,
                _ => {}
            }
        }
        (returned, cursor.left())
    }
}

fn models(tombstones: impl Strategy<Value = u32>) -> impl Strategy<Value = Model> {
    let row = (0..TOKENS.len(), 0..4_usize, 0..5_usize, any::<bool>(), tombstones);
    ([0..VALUES.len(), 0..VALUES.len()], any::<[bool; 2]>(), prop::collection::vec(row, 0..24))
        .prop_map(|(types, descending, rows)| Model::new(types, descending, &rows))
}

impl std::fmt::Debug for Model {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (&self.steps, &self.rows).fmt(f)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn each_row_is_returned_once_or_lies_in_what_is_named_as_unread(
        model in models(prop_oneof![8 => 0..=THRESHOLD, 1 => Just(THRESHOLD + 1)]),
        events in prop::collection::vec(0..6_u8, 0..40),
    ) {
        let (returned, left) = model.scan(&events);
        for (number, row) in model.rows.iter().enumerate().filter(|(_, row)| row.is_live) {
            let holds = |piece: &&Piece| model.selects(piece, &row.position) && !piece.has_passed(&model.layout, &row.position.key);
            let places = returned.iter().filter(|it| **it == number).count() + left.iter().filter(holds).count();
            prop_assert_eq!(places, 1, "row {}", number);
        }
    }

    #[test]
    fn tombstones_cost_no_row_while_each_row_alone_can_be_read(mut model in models(0..=THRESHOLD)) {
        // Partitions with one token, and a short row with its followers, cannot be parted by any condition.
        model.rows.retain(|row| ![2, 5].contains(&row.position.key[0][0]) && row.position.key.len() == 3);
        let (mut returned, left) = model.scan(&[]);
        returned.sort_unstable();
        prop_assert_eq!(returned, Vec::from_iter((0..model.rows.len()).filter(|it| model.rows[*it].is_live)));
        prop_assert_eq!(left, []);
    }
}

#[test]
fn a_scan_ends_although_the_row_before_an_unreadable_one_was_read_already() {
    let model = Model::new([0, 0], [false; 2], &[(1, 1, 4, true, 0), (2, 1, 4, false, THRESHOLD + 1)]);
    let (returned, left) = model.scan(&[]);
    assert_eq!((returned, left.len()), (vec![0], 1));
}

#[test]
fn a_partition_whose_every_read_fails_is_given_up_soon_and_named_once() {
    let model = Model::new([9, 4], [false, true], &[]);
    let token = Vec::from(5_i64.to_be_bytes());
    let (mut cursor, mut reads) = (Cursor::new(&model.layout, vec![Piece::of_path(vec![token])]), 0);
    while cursor.current().is_some() {
        reads += 1;
        if !cursor.narrow(true) {
            cursor.give_up("damaged".into());
        }
    }
    let unread = cursor.unread();
    assert!(
        reads < 1_000 && unread.len() == 1 && unread[0].condition.starts_with("token(k) = 5 AND a "),
        "{reads} {unread:?}"
    );
}

#[test]
fn cuts_reach_each_value_of_each_type() {
    for (ty, texts) in VALUES {
        let ty = Type::parse_plain(ty).unwrap();
        for wanted in texts.map(|text| from_text(&ty, text).unwrap()) {
            let (mut low, mut high) = (None::<Vec<u8>>, None::<Vec<u8>>);
            let is_reached = (0..300).any(|_| {
                let middle = between(&ty, low.as_deref(), high.as_deref()).unwrap_or_else(|| panic!("{ty} {wanted:?}"));
                let order = compare(&ty, &middle, &wanted);
                *if order.is_lt() { &mut low } else { &mut high } = Some(middle);
                order.is_eq()
            });
            assert!(is_reached, "{ty} {wanted:?}");
        }
    }
}
