//! The warnings about seals, with rounds once an hour.

use super::*;
use crate::fixture::{id, ring};
use kula_lattice::Join;
use kula_schema::{Schema, TableDefinition, TableKind, TableOptions};
use kula_types::{Horizon, Seal, TableRanges, Timestamp, TokenSpan};
use kula_wire::verbs::{repair::LagCause, round::Cause};

const HOUR: Duration = Duration::from_secs(3_600);
const HALF: TokenSpan = TokenSpan { first: Token(0), last: Token::MAX };

fn ago(hours: u32) -> Timestamp {
    Timestamp::from_micros(1_700_000_000_000_000).unwrap().saturating_sub(hours * HOUR)
}

/// The first schema after rounds of these tokens, so many hours ago.
fn sealed(rounds: &[(TokenSpan, u32)]) -> Schema {
    let mut schema = Schema::first();
    for (epoch, (tokens, hours)) in (1..).zip(rounds) {
        let scope = [TableRanges { tables: schema.tables().map(|it| it.id).collect(), tokens: (*tokens).into() }];
        let seal = Seal { sealed: Some(Horizon { epoch, date: ago(*hours) }), ..Seal::default() };
        schema.join(schema.advance_ranges(&scope, seal, Some(epoch), ago(*hours)));
    }
    schema
}

/// The findings of a node that has run so many hours, if n3 holds half of the tokens for this cause.
fn seals(schema: &Schema, running: u32, cause: Option<Cause>) -> Seals {
    let ring = Arc::new(Ring::new(kula_placement::RingFacts { format: 6, ..ring(6).facts().clone() }).unwrap());
    let watch = Watch { now: ago(0), interval: Some(HOUR), running: running * HOUR };
    let held =
        |cause| Held { member: id(3), cause, keyspaces: vec!["kv".into()], millionths: 500_000, sealed: Some(ago(30)) };
    let held = Vec::from_iter(cause.map(held));
    let holds = Holds { leader: id(1), interval_ms: Some(3_600_000), held, running_ms: None, last_ms: None };
    Seals { age: watch.age_of(&ring, schema, schema.tables()), ring, watch, holds: Some(holds), lags: Vec::new() }
}

#[track_caller]
fn assert_warns(seals: &Seals, parts: &[&str]) {
    let warnings = seals.warnings();
    assert!(warnings.len() == 1 && parts.iter().all(|part| warnings[0].contains(part)), "{warnings:?}");
}

#[test]
fn a_new_cluster_a_new_table_a_restored_cluster_and_a_running_round_raise_no_alarm() {
    let mut with_new_table = sealed(&[(TokenSpan::ALL, 2)]);
    let definition = TableDefinition::simple("t".parse().unwrap(), TableKind::Lww, TableOptions::default());
    with_new_table.join(with_new_table.create_table(&"kv".parse().unwrap(), &definition, ago(1)).unwrap().0);
    for (schema, running, age) in
        [(Schema::first(), 1, 1), (with_new_table, 900, 2), (sealed(&[(TokenSpan::ALL, 90)]), 0, 90)]
    {
        let seals = seals(&schema, running, Some(Blocker::Comparing.into()));
        assert_eq!((seals.warnings(), seals.age.oldest), (Vec::new(), age * HOUR));
        assert!(seals.view().held.is_empty() && seals.view().holders.is_empty());
    }
}

#[test]
fn fresh_seals_of_other_ranges_do_not_hide_a_held_one() {
    let seals = seals(&sealed(&[(TokenSpan::ALL, 30), (HALF, 1)]), 900, Some(Blocker::Unreachable.into()));
    assert_eq!((seals.age.oldest, kula_repair::percent(seals.view().held["kv"])), (30 * HOUR, 50));
    assert_warns(&seals, &["n3 holds", "50 % of kv", "30 h", "kula plan replace n3", "kula plan remove n3", "K0220"]);
    assert!(seals.wait_in_words(None).contains("kula plan replace n3"));
}

#[test]
fn rounds_that_are_behind_name_their_cause_also_before_the_first_seal() {
    for schema in [Schema::first(), sealed(&[(TokenSpan::ALL, 4)])] {
        let mut seals = seals(&schema, 4, Some(Blocker::Comparing.into()));
        assert_warns(&seals, &["4 h", "n3 is comparing", "K0221"]);
        seals.holds = None;
        assert_warns(&seals, &["no leader", "K0221"]);
        seals.lags.push((id(2), Lag { took_ms: 7_200_000, read_bytes: 9 << 20, cause: LagCause::Budget }));
        assert_warns(&seals, &["n2 has compared 9 MiB in 2 h", "repair.budget", "K0221"]);
    }
}
