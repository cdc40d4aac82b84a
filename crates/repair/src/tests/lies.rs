//! Peers that lie, never end or vanish: each comparison ends, says why, and applies nothing wrong.

use super::{cluster::Cluster, fill, value};
use crate::{CompareError, limits};
use bytes::Bytes;
use kula_types::Token;
use kula_wire::{
    Blob, Verb, decode, encode,
    verbs::repair::{
        FetchRows, FetchedRange, FetchedRanges, HashRanges, KeyHash, KeyList, KeyLists, ListKeys, Push, RangeHash,
        RangeHashes, Refused,
    },
};

/// Lets the second of two owners of 100 keys answer one verb by `lie`. Returns the failure of the first one's repair.
fn failure_with<V: Verb>(mut lie: impl FnMut(V) -> V::Answer + 'static) -> Option<CompareError> {
    let mut cluster = Cluster::new(2, 2);
    fill(&mut cluster, &[0, 1], 100);
    cluster.write(&[0], 5, value(2));
    let lie = move |verb, body: &Bytes| (verb == V::CODE).then(|| encode(&lie(decode(body).unwrap())).unwrap());
    cluster.members[1].lie = Some(Box::new(lie));
    let end = cluster.repair(0);
    assert_eq!(end.totals.fetched_bytes, 0);
    assert!(end.totals.traffic_bytes < 200 * limits::IDLE_STEPS_MAX, "{}", end.totals);
    end.unfinished.first().map(|(_, failure)| *failure)
}

#[test]
fn a_tree_that_differs_everywhere_and_at_each_question_costs_one_listing() {
    let mut hash = 0;
    let lie = move |asked: HashRanges| {
        hash += 1;
        let lie = |_| RangeHash { through: None, hash: Some(hash), keys: u64::MAX };
        Ok(RangeHashes { hashes: asked.ranges.iter().map(lie).collect() })
    };
    assert_eq!(failure_with(lie), None);
}

#[test]
fn a_tree_without_an_end_is_given_up() {
    let lie = |asked: HashRanges| {
        Ok(RangeHashes { hashes: vec![RangeHash { through: Some(asked.ranges[0].first), hash: Some(0), keys: 0 }] })
    };
    assert_eq!(failure_with(lie), Some(CompareError::Endless));
}

#[test]
fn answers_that_do_not_fit_their_questions_are_refused() {
    let hashes = |hashes: Vec<RangeHash>| failure_with(move |_: HashRanges| Ok(RangeHashes { hashes: hashes.clone() }));
    let hash = RangeHash { through: None, hash: Some(1), keys: 1 };
    for wrong in [vec![], vec![hash; 2], vec![RangeHash { through: Some(Token::MAX), ..hash }]] {
        assert_eq!(hashes(wrong), Some(CompareError::Invalid));
    }
    let strangers = |_: ListKeys| {
        let keys = (0..9).map(|key| KeyHash { key: Blob(format!("other {key}").into()), hash: Some(1) }).collect();
        Ok(KeyLists { lists: vec![KeyList { keys, through: None }] })
    };
    assert_eq!(failure_with(strangers), Some(CompareError::Invalid));
    let garbage = |_: FetchRows| {
        let parts = vec![Blob(Bytes::from_static(&[0xff; 9]))];
        Ok(FetchedRanges { ranges: vec![FetchedRange { parts, split: None, rest: None }] })
    };
    assert_eq!(failure_with(garbage), Some(CompareError::Invalid));
}

#[test]
fn a_peer_that_is_always_busy_or_cannot_store_is_named() {
    assert_eq!(failure_with(|_: HashRanges| Err(Refused::Busy)), Some(CompareError::Busy));
    assert_eq!(failure_with(|_: Push| Err(Refused::Storage)), Some(CompareError::Storage));
}

#[test]
fn an_exchange_that_breaks_off_goes_on_where_it_was() {
    let mut cluster = Cluster::new(2, 2);
    fill(&mut cluster, &[1], 1_000);
    let mut fetches = 0;
    let lie = move |verb, _: &Bytes| {
        fetches += u32::from(verb == FetchRows::CODE);
        let is_stuck = verb == FetchRows::CODE && (8..=8 + limits::WAITS_MAX).contains(&fetches);
        is_stuck.then(|| encode(&Err::<FetchedRanges, _>(Refused::Busy)).unwrap())
    };
    cluster.members[1].lie = Some(Box::new(lie));
    cluster.run_for(std::time::Duration::from_secs(40));
    let (totals, passes) = (cluster.totals(0), &cluster.members[0].notes);
    assert_eq!(passes.iter().filter(|note| matches!(note, crate::machine::Note::Compared { .. })).count(), 2);
    assert_eq!(totals.differences, 1_000);
    assert!(totals.traffic_bytes < totals.fetched_bytes * 5 / 4, "{totals}");
}
