//! The warnings about seals, with rounds once an hour.

use super::*;
use crate::fixture::{id, ring};
use kula_lattice::Join;
use kula_schema::{Schema, TableDefinition, TableKind, TableOptions};
use kula_types::{Horizon, Seal, TableRanges, Timestamp, TokenSpan};
use kula_wire::verbs::{
    repair::LagCause,
    round::{Cause, Held},
    seal::Blocker,
};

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
    let ring = Arc::new(ring(6));
    let watch = Watch { now: ago(0), interval: Some(HOUR), running: running * HOUR };
    let held =
        |cause| Held { member: id(3), cause, keyspaces: vec!["kv".into()], millionths: 500_000, sealed: Some(ago(30)) };
    let held = Vec::from_iter(cause.map(held));
    let holds = Holds { leader: id(1), interval_ms: Some(3_600_000), held, running_ms: None, last_ms: None };
    let age = watch.age_of(&ring, schema, schema.tables());
    Seals { age, ring, watch, holds: Some(holds), lags: Vec::new(), sights: BTreeMap::new() }
}

/// The same after a long run, if this node has heard n3, or has not, for so many seconds.
fn seeing(schema: &Schema, cause: Cause, is_heard: bool, seconds: u64) -> Seals {
    let sights = [(id(3), Sight { is_heard, lasts: Duration::from_secs(seconds) })].into();
    Seals { sights, ..seals(schema, 900, Some(cause)) }
}

const OF_ABSENCE: [Cause; 4] = [Cause::Step(Blocker::Unreachable), Cause::NoWord, Cause::BatchLog, Cause::NoMajority];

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

#[test]
fn a_node_that_has_just_started_sees_a_held_table_beside_a_sealed_one() {
    let mut schema = sealed(&[(TokenSpan::ALL, 30)]);
    let definition = TableDefinition::simple("t".parse().unwrap(), TableKind::Lww, TableOptions::default());
    let (delta, table) = schema.create_table(&"kv".parse().unwrap(), &definition, ago(9)).unwrap();
    schema.join(delta);
    let seal = Seal { sealed: Some(Horizon { epoch: 2, date: ago(1) }), ..Seal::default() };
    schema.join(schema.advance_ranges(&[TableRanges::whole(vec![table.id])], seal, Some(2), ago(1)));
    assert_eq!([0, 900].map(|running| kula_repair::percent(seals(&schema, running, None).view().held["kv"])), [100; 2]);
}

#[test]
fn many_absent_members_hide_no_other_cause() {
    let mut seals = seals(&sealed(&[(TokenSpan::ALL, 30)]), 900, Some(Blocker::Unreachable.into()));
    let held = &mut seals.holds.as_mut().unwrap().held;
    let first = held[0].clone();
    held.extend([4, 5].map(|member| Held { member: id(member), ..first.clone() }));
    held.extend([Cause::BatchLog, Blocker::Batches.into()].map(|cause| Held { cause, ..first.clone() }));
    let (warnings, parts) = (seals.warnings(), ["cannot be reached", "batch log", "start those", "tombstones: 2"]);
    assert!(warnings.len() == 4 && warnings.iter().zip(parts).all(|(it, part)| it.contains(part)), "{warnings:?}");
}

#[test]
fn no_round_is_announced_for_the_past() {
    let seals = seals(&Schema::first(), 1, None);
    let has_time = |hours| seals.wait_in_words(Some(Horizon { epoch: 1, date: ago(hours) })).contains("due at");
    assert_eq!([1, 3].map(has_time), [true, false]);
}

#[test]
fn nothing_is_held_while_no_round_is_late() {
    let passing = [Blocker::MayHaveLostData.into(), Blocker::ComparisonFailed { peer: id(2) }.into(), Cause::Moving];
    for cause in OF_ABSENCE.into_iter().chain(passing) {
        let on_time = sealed(&[(TokenSpan::ALL, 1)]);
        let [started, stopped] = [true, false].map(|is_heard| seeing(&on_time, cause, is_heard, 1));
        for seals in [seals(&Schema::first(), 0, Some(cause)), started, stopped] {
            assert!(seals.warnings().is_empty() && seals.view().holders.is_empty(), "{:?}", seals.warnings());
            assert!(seals.wait_in_words(None).starts_with("the round waits: n3"), "{cause:?}");
        }
    }
}

#[test]
fn only_a_member_that_stays_away_is_to_be_removed() {
    let (missed_one, overdue) = (sealed(&[(TokenSpan::ALL, 2), (HALF, 1)]), sealed(&[(TokenSpan::ALL, 30)]));
    for (schema, cause) in [&missed_one, &overdue].into_iter().flat_map(|it| OF_ABSENCE.map(|cause| (it, cause))) {
        for (is_heard, seconds) in [(true, 1), (true, 7_200), (false, 1), (false, 7_200)] {
            let seals = seeing(schema, cause, is_heard, seconds);
            let said = seals.warnings().concat() + &seals.wait_in_words(None);
            let stays_away = !is_heard && seconds > 1 && cause != Cause::NoMajority;
            assert_eq!(said.contains("plan remove") || said.contains("replace"), stays_away, "{said}");
            assert!(!is_heard || !(said.contains("cannot be reached") || said.contains("start it")), "{said}");
        }
    }
    let unreachable = |schema, is_heard, seconds| seeing(schema, Blocker::Unreachable.into(), is_heard, seconds);
    assert!(unreachable(&missed_one, false, 1).warnings().is_empty());
    assert_warns(&unreachable(&overdue, false, 1), &["n3 cannot be reached; start it", "K0220"]);
    assert_warns(&unreachable(&overdue, true, 1), &["n3 was away", "K0221"]);
    assert_warns(&unreachable(&overdue, true, 7_200), &["n3 is up, but n1", "K0220"]);
}

#[test]
fn a_lasting_gap_in_the_batch_log_is_named_although_seals_go_on() {
    let seals = seeing(&sealed(&[(TokenSpan::ALL, 1)]), Cause::BatchLog, false, 7_200);
    assert_warns(&seals, &["batch log", "kula plan replace n3", "K0220"]);
}
