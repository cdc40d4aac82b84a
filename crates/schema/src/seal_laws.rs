//! Seals by token against one uniform table for each range, and their size in long histories.

use crate::{Schema, Table, TableDefinition, TableKind, TableOptions, form};
use kula_lattice::Join;
use kula_types::{Horizon, Seal, TableId, TableRanges, Timestamp, Token, TokenSet, TokenSpan};
use proptest::prelude::*;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

const PARTITIONS: u64 = 256;

fn hour(hours: u32) -> Timestamp {
    Timestamp::from_micros(i64::from(hours) * 3_600_000_000).unwrap()
}

/// The tokens of the chosen ones among `count` equal ranges.
fn ranges(count: u64, is_chosen: impl Fn(u64) -> bool) -> TokenSet {
    let (length, token) = (u64::MAX / count + 1, Token::from_unsigned);
    let span = |number| TokenSpan { first: token(number * length), last: token(number * length + (length - 1)) };
    (0..count).filter(|number| is_chosen(*number)).map(span).collect()
}

fn joined(one: &Schema, other: &Schema) -> Schema {
    let mut both = one.clone();
    both.join(other.clone());
    both
}

fn first() -> Schema {
    joined(&Schema::first(), &Schema::with_eras())
}

fn create(schema: &mut Schema, kind: TableKind, grace_hours: u32) -> TableId {
    let (name, mut options) = (format!("t{}", schema.derived.alive.len()), TableOptions::default());
    options.set_cql("gc_grace_seconds", &(grace_hours * 3_600).to_string()).unwrap();
    let definition = TableDefinition::simple(name.parse().unwrap(), kind, options);
    let (delta, table) = schema.create_table(&"kv".parse().unwrap(), &definition, hour(0)).unwrap();
    schema.join(delta);
    table.id
}

fn publish(schema: &mut Schema, tokens: &TokenSet, seal: Seal, remembers: Option<u32>, now: Timestamp) {
    let scope = TableRanges { tables: schema.tables().map(|table| table.id).collect(), tokens: tokens.clone() };
    schema.join(schema.advance_ranges(&[scope], seal, remembers, now));
}

/// The round of each hour has that hour as its epoch, and a date one hour earlier.
fn horizon(epoch: u32) -> Option<Horizon> {
    Some(Horizon { epoch, date: hour(epoch - 1) })
}

fn sealed(epoch: u32) -> Seal {
    Seal { sealed: horizon(epoch), ..Seal::default() }
}

fn round(schema: &mut Schema, tokens: &TokenSet, epoch: u32) {
    publish(schema, tokens, Seal { opened: horizon(epoch), ..Seal::default() }, None, hour(epoch));
    publish(schema, tokens, sealed(epoch), Some(epoch), hour(epoch));
}

fn fenced(epoch: u32) -> Seal {
    Seal { fenced: horizon(epoch), ..Seal::default() }
}

fn fence_without_words(schema: &mut Schema, tokens: &TokenSet, epoch: u32) {
    let scope = TableRanges { tables: schema.tables().map(|table| table.id).collect(), tokens: tokens.clone() };
    schema.join(schema.fence_without_words(&[scope], fenced(epoch)));
}

fn patch(before: &Schema, after: &Schema) -> Vec<u8> {
    form::encode_patch(&after.patch([&after.touched_since(before)])).unwrap()
}

fn patched(before: &Schema, patch: &[u8]) -> Schema {
    let mut schema = before.clone();
    schema.apply([form::decode_patch(patch).unwrap()]);
    schema
}

/// Compares a table with the tables that each had the history of one quarter of the ring at all tokens.
fn check_quarters(table: &Table, quarters: &[Schema]) {
    let uniform = Vec::from_iter(quarters.iter().map(|schema| schema.table(table.id).unwrap()));
    for (number, it) in (0..).zip(&uniform) {
        let span = ranges(4, |other| other == number).spans()[0];
        assert_eq!(Vec::from_iter(table.seals_over(span)), [(span, it.seal)]);
        for at in [span.first, span.last] {
            assert_eq!((table.seal_at(at), table.prior_seal_at(at)), (it.seal, it.prior_seal));
            assert_eq!((table.purged_at(at), table.round_ended_at(at)), (it.purged(), it.round_ended()));
            assert_eq!(*table.fences().at(at), it.seal.fenced);
            assert_eq!(table.seal_states().by_token().at(at).guest_epochs, it.guest_epochs);
            assert_eq!(table.unheard_at(at), it.unheard_at(at));
        }
    }
    assert_eq!(table.seal, table.lowest_seal_over(TokenSpan::ALL));
    let mut highest = Seal::default();
    uniform.iter().for_each(|it| highest.join(it.seal));
    assert_eq!(table.highest_seal(), highest);
    assert_eq!(table.purged(), table.purge_horizons().lowest(TokenSpan::ALL));
    assert_eq!(table.divided_seal.is_none(), uniform.iter().all(|it| it.seal_states() == uniform[0].seal_states()));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// Three leaders publish any phase for any quarters, also of older rounds, and meet now and then.
    #[test]
    fn each_range_has_the_seal_that_a_table_of_its_own_would_have(
        steps in prop::collection::vec((0..11u8, 0..3usize, 0..16u64, 0..3u32), 40),
    ) {
        let mut start = first();
        for kind in [TableKind::Lww, TableKind::Counter] {
            create(&mut start, kind, 8);
        }
        let mut nodes = vec![(start.clone(), vec![start; 4]); 3];
        for (now, (kind, node, mask, age)) in (3..).zip(steps) {
            let (before, other, third) = (nodes[node].0.clone(), nodes[(node + 1) % 3].clone(), nodes[(node + 2) % 3].0.clone());
            let ((schema, quarters), epoch) = (&mut nodes[node], now - age);
            let seal = match kind {
                0 => Seal { opened: horizon(epoch), ..Seal::default() },
                1 => fenced(epoch),
                2 => Seal { given_up: Some(hour(epoch)), ..Seal::default() },
                _ => sealed(epoch),
            };
            let (is_in_scope, remembers) = (|number: u64| (mask >> number) & 1 == 1, (kind > 3).then_some(epoch));
            let change = |schema: &mut Schema, tokens| match kind {
                8 | 9 => fence_without_words(schema, &tokens, epoch),
                _ => publish(schema, &tokens, seal, remembers, hour(now)),
            };
            change(schema, ranges(4, is_in_scope));
            for (_, quarter) in (0..).zip(&mut *quarters).filter(|(number, _)| is_in_scope(*number)) {
                change(quarter, TokenSet::all());
            }
            if kind == 10 {
                quarters.iter_mut().chain([&mut *schema]).for_each(|it| it.join(it.await_guests(|_| true)));
            } else if (6..=8).contains(&kind) {
                schema.join(other.0.clone());
                quarters.iter_mut().zip(other.1).for_each(|(own, theirs)| own.join(theirs));
            }
            let (schema, other) = (&*schema, other.0);
            for (table, earlier) in schema.tables().zip(before.tables()) {
                check_quarters(table, quarters);
                let is_same = table.seals().map(|it| it.sealed) == earlier.seals().map(|it| it.sealed);
                prop_assert_eq!(table.sealed_digest() == earlier.sealed_digest(), is_same);
            }
            let read = form::decode(&form::encode(schema).unwrap()).unwrap();
            prop_assert_eq!((&read, read.digest(), read.bytes()), (schema, schema.digest(), before.bytes()));
            prop_assert_eq!(schema.digest() == before.digest(), format!("{schema:?}") == format!("{before:?}"));
            prop_assert_eq!(&joined(&before, schema), schema);
            prop_assert_eq!(joined(&joined(schema, &other), &third), joined(&joined(&third, &other), schema));
            prop_assert_eq!(patched(&joined(&before, &other), &patch(&before, schema)), joined(schema, &other));
        }
    }
}

#[test]
fn the_grace_of_a_range_begins_with_the_first_remembered_round_that_seals_it() {
    let (mut schema, [held, free]) = (first(), [0, 1].map(|half| ranges(2, |it| it == half)));
    let table = create(&mut schema, TableKind::Lww, 8);
    let purged =
        |schema: &Schema| [Token::MIN, Token::MAX].map(|at| schema.table(table).unwrap().purged_at(at).unwrap().epoch);
    (1..=20).for_each(|epoch| round(&mut schema, &free, epoch));
    publish(&mut schema, &held, sealed(1), Some(1), hour(20));
    for (epoch, remembers, expected) in
        [(28, None, [0, 18]), (29, None, [1, 20]), (60, Some(28), [1, 20]), (68, None, [1, 20]), (69, None, [28, 28])]
    {
        publish(&mut schema, &TokenSet::all(), sealed(epoch), remembers, hour(epoch));
        assert_eq!(purged(&schema), expected, "round {epoch}");
    }
}

/// Two of 30 nodes are always down, for 16 hours and for 5 days each. Rounds are 8 hours apart, and the grace is 10 days.
#[test]
fn a_year_of_rolling_outages_keeps_the_seal_small_and_leaves_no_border() {
    let mut schema = first();
    let table = create(&mut schema, TableKind::Lww, 240);
    let (mut healthy, mut bytes_max) = (schema.clone(), 0);
    let node = |number: u64| xxh3_64(&number.to_le_bytes()) % 30;
    let owners = Vec::from_iter((0..PARTITIONS).map(|partition| [0, 1, 2].map(|copy| node(3 * partition + copy))));
    let ranges_of = |node| ranges(PARTITIONS, |partition| owners[usize::try_from(partition).unwrap()].contains(&node));
    let owned = Vec::from_iter((0..30).map(ranges_of));
    for epoch in (8..=365 * 24).step_by(8) {
        let held = owned[epoch as usize / 16 * 7 % 30].union(&owned[epoch as usize / 120 % 30]);
        publish(&mut schema, &TokenSet::all().without(&held), sealed(epoch), Some(epoch), hour(epoch));
        if epoch % 56 == 0 {
            bytes_max = bytes_max.max(form::encode(&schema).unwrap().len());
            assert!(schema.table(table).unwrap().purged().map_or(0, |it| it.epoch) + 40 * 24 > epoch, "hour {epoch}");
        }
    }
    println!("{bytes_max} bytes at most");
    assert!(bytes_max < 8 << 10, "{bytes_max}");
    for epoch in (365 * 24 + 8..=378 * 24 + 8).step_by(8) {
        [&mut schema, &mut healthy].into_iter().for_each(|schema| round(schema, &TokenSet::all(), epoch));
        assert!(schema.table(table).unwrap().seals().as_uniform().is_some());
    }
    assert_eq!((form::encode(&schema).unwrap(), schema.digest()), (form::encode(&healthy).unwrap(), healthy.digest()));
}

#[test]
fn a_thousand_tables_share_their_tokens_in_memory_on_disk_and_in_patches() {
    let (mut before, scope) = (first(), ranges(1 << 16, |partition| partition % 16 > 0));
    let tables = Vec::from_iter((0..1_000).map(|number| create(&mut before, TableKind::Lww, number % 4)));
    let (mut schema, mut healthy, mut other) = (before.clone(), before.clone(), before.clone());
    round(&mut schema, &scope, 9);
    round(&mut healthy, &TokenSet::all(), 9);
    round(&mut other, &ranges(2, |half| half == 0), 10);
    let (stored, sent) = (form::encode(&schema).unwrap(), patch(&before, &schema));
    // A border takes about five bytes.
    let once = 2 * scope.spans().len() * 5;
    assert!(stored.len() < form::encode(&healthy).unwrap().len() && sent.len() < patch(&before, &healthy).len() + once);
    for copy in [form::decode(&stored).unwrap(), patched(&other, &sent), joined(&other, &schema), schema] {
        let seal = |number: usize| copy.table(tables[number]).unwrap().divided_seal.as_ref().unwrap();
        assert!((0..1_000).all(|number| Arc::ptr_eq(seal(number), seal(number % 4))));
    }
}

#[test]
fn new_truncated_and_restored_tables_count_as_sealed_in_no_held_range() {
    let (mut schema, free) = (first(), ranges(2, |half| half == 1));
    let id = create(&mut schema, TableKind::Lww, 0);
    round(&mut schema, &TokenSet::all(), 1);
    let new = create(&mut schema, TableKind::Lww, 0);
    round(&mut schema, &free, 5);
    assert_eq!(schema.table(new).unwrap().seal_at(Token::MIN), Seal::default());
    let table = schema.table(id).unwrap().clone();
    assert_eq!(schema.truncate_table(&table.keyspace, &table.name, hour(6)).unwrap().1.seals(), table.seals());

    schema.join(schema.recreate_table(&schema, &table, &"copy".parse().unwrap(), hour(6)).unwrap());
    let opened = Seal { opened: horizon(5), ..Seal::default() };
    assert_eq!(schema.resolve("kv", "copy").unwrap().seals(), opened.into());

    // The source has no seal, and the clock is behind.
    schema.join(schema.unseal_for_restore(id, &Table::unnamed(id, TableKind::Lww), hour(0)));
    assert_eq!(schema.table(id).unwrap().seal.opened, horizon(5));
    publish(&mut schema, &TokenSet::all(), sealed(5), None, hour(6));
    assert_eq!(schema.table(id).unwrap().seals().map(Seal::agreed).values(), [None]);
    round(&mut schema, &free, 7);
    assert_eq!(schema.table(id).unwrap().seals().map(Seal::agreed).values(), [None, horizon(7)]);
}

#[test]
fn a_restore_from_another_cluster_lowers_no_date_and_gives_no_epoch_a_second_one() {
    let at = |(epoch, hours)| Some(Horizon { epoch, date: hour(hours) });
    for (theirs, opened) in
        [((100, 1), (100, 4)), ((100, 7), (100, 7)), ((5, 7), (6, 7)), ((5, 1), (5, 4)), ((2, 1), (5, 4))]
    {
        let mut schema = first();
        let id = create(&mut schema, TableKind::Counter, 0);
        round(&mut schema, &TokenSet::all(), 5);
        let mut source = Table::unnamed(id, TableKind::Counter);
        source.seal.opened = at(theirs);
        for _attempt in 0..2 {
            schema.join(schema.unseal_for_restore(id, &source, hour(9)));
            assert_eq!(schema.table(id).unwrap().seal.opened, at(opened));
        }
    }
}

#[test]
fn a_stored_seal_has_fixed_bytes_and_is_refused_if_it_contradicts_itself() {
    let mut schema = first();
    round(&mut schema, &ranges(2, |half| half == 1), 1);
    let [stored, sent] =
        [form::encode(&schema).unwrap(), patch(&first(), &schema)].map(|it| String::from_utf8(it).unwrap());
    let golden = concat!(
        r#""divided_seals":{"divisions":[[32768,1]],"horizons":[{"epoch":1,"date":0}],"#,
        r#""seals":[{"division":0,"regions":[[[null,null,null],[],null,null,null,0],[[0,0,0],[],null,null,null,0]]}]}"#
    );
    assert!(stored.contains(golden) && sent.contains(golden), "{stored}");
    for (right, wrong) in [
        (r#""divided_seal":0"#, r#""divided_seal":1"#),
        (r#""divided_seal":0"#, r#""divided_seal":0,"prior_seal":1"#),
        (r#""division":0"#, r#""division":1"#),
        ("[32768,1]", "[32768,1,1,2]"),
        ("null,0]]", "1,0]]"),
        ("null,0]]", "null,1]]"),
        ("[0,0,0]", "[0,0,1]"),
        ("[0,0,0]", "[null,0,0]"),
        ("[0,0,0]", "[null,null,null]"),
        ("[null,null,null],[]", "[null,null,null],[0]"),
    ] {
        assert!(form::decode(stored.replace(right, wrong).as_bytes()).is_err(), "{wrong}");
        assert!(form::decode_patch(sent.replace(right, wrong).as_bytes()).is_err(), "{wrong}");
    }
}

#[test]
fn a_fence_with_all_words_leaves_no_byte_of_an_outage_or_an_upgrade() {
    let (mut start, all) = (first(), TokenSet::all());
    let table = create(&mut start, TableKind::Lww, 8);
    round(&mut start, &all, 2);
    let (mut outage, upgrade) = (start.clone(), joined(&start, &start.await_guests(|_| true)));
    fence_without_words(&mut outage, &all, 3);
    assert_eq!(outage.table(table).unwrap().unheard_at(Token::MIN), 2..3);
    let (mut healthy, bytes) = (start, |schema: &Schema| form::encode(schema).unwrap().len());
    publish(&mut healthy, &all, fenced(4), None, hour(4));
    for before in [joined(&outage, &upgrade), outage, upgrade] {
        let mut schema = before.clone();
        for half in 0..2 {
            assert!(bytes(&schema) > bytes(&healthy));
            publish(&mut schema, &ranges(2, |it| it == half), fenced(4), None, hour(4));
        }
        // A node that returns with the earlier schema brings nothing back.
        for after in [joined(&schema, &before), patched(&before, &patch(&before, &schema)), schema] {
            assert_eq!((bytes(&after), after.digest()), (bytes(&healthy), healthy.digest()));
        }
    }
}
