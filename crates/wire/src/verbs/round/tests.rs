//! The laws of scopes, and the bytes of a round's messages.

use super::*;
use crate::{decode, encode};
use kula_types::{TokenSet, TokenSpan};
use proptest::prelude::*;
use std::collections::BTreeSet;

fn scope<'a>(points: impl IntoIterator<Item = &'a (u8, i64)>) -> Scope {
    let tokens = |at| TokenSet::from(TokenSpan { first: Token(at), last: Token(at) });
    points.into_iter().map(|(table, at)| (TableId([*table; 16]), tokens(*at))).collect()
}

fn points() -> impl Strategy<Value = BTreeSet<(u8, i64)>> {
    prop::collection::btree_set((0..4u8, 0..4i64), 0..10)
}

proptest! {
    #[test]
    fn a_scope_is_a_set_of_tokens_of_tables(one in points(), other in points()) {
        prop_assert_eq!(scope(&one) == scope(&other), one == other);
        prop_assert_eq!(scope(&one).union(&scope(&other)), scope(one.union(&other)));
        prop_assert_eq!(scope(&one).intersection(&scope(&other)), scope(one.intersection(&other)));
        prop_assert_eq!(scope(&one).without(&scope(&other)), scope(one.difference(&other)));
        prop_assert_eq!(decode::<Scope>(&encode(&scope(&one)).unwrap()).unwrap(), scope(&one));
    }
}

#[test]
fn a_scope_that_names_a_table_twice_is_malformed() {
    let group = (vec![TableId([1; 16])], TokenSet::all());
    assert!(decode::<Scope>(&encode(&vec![&group]).unwrap()).is_ok());
    assert!(decode::<Scope>(&encode(&vec![&group, &group]).unwrap()).is_err());
}

#[test]
fn the_bytes_of_rounds() {
    use crate::laws::golden;
    let (mut out, member, table) = (String::new(), NodeId(uuid::Uuid::from_u128(1)), TableId([2; 16]));
    let horizon = Horizon { epoch: 3, date: Timestamp::from_micros(4).unwrap() };
    let scope = Scope::new(vec![table], TokenSet::all());
    let round = Round { id: 5, ring_version: 6, horizon, scope: scope.clone() };
    golden(&mut out, "ask_joined_rounds", &AskJoined { known: vec![5] });
    golden(&mut out, "joined_rounds", &JoinedRounds { rounds: vec![round.clone()] });
    golden(&mut out, "round_step", &TakeStep { round, step: Step::Propose { proposer: 7, known_epoch: 2 } });
    let (settle, compare) = (Step::Settle { joining: Some(8) }, Step::Compare { in_parts: true });
    golden(&mut out, "steps", &[Step::Check, Step::DrainRequests, Step::SettleVotes, settle, compare, Step::Confirm]);
    golden(&mut out, "causes", &[Cause::Moving, Cause::Restoring, Cause::NoWord, Cause::NoMajority, Cause::BatchLog]);
    let holds = vec![Hold { member, cause: Blocker::Votes.into(), scope: scope.clone() }];
    let done = Done { process: 8, ring_version: 6, holds: holds.clone() };
    for answer in [Ok(done), Err(Blocker::Busy.into()), Err(NotDone::Outbid(horizon))] {
        golden(&mut out, "round_step_done", &answer);
    }
    let known = vec![Word { horizon, scope: scope.clone(), ring_version: 6, members: vec![member] }];
    golden(&mut out, "ask_words", &AskWords { horizon, scope, known });
    golden(&mut out, "words", &Words { ring_version: 6, holds, others: Vec::new() });
    golden(&mut out, "ask_holds", &AskHolds { about: Some((table, Token(9))) });
    let held = vec![Held { member, cause: Cause::NoWord, keyspaces: vec!["kv".into()], millionths: 10, sealed: None }];
    let holds = Holds { leader: member, interval_ms: Some(11), held, running_ms: Some(12), last_ms: Some(13) };
    golden(&mut out, "holds", &holds);
    insta::with_settings!({ snapshot_path => "../../../testdata", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("protocol_2_round", out);
    });
}
