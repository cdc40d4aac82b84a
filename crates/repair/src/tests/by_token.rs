//! Comparisons of a table whose seal differs by token, and beside changes that do not concern their tokens.

use super::{
    cluster::{Cluster, at},
    fill, value,
};
use crate::machine::Event;
use futures::FutureExt;
use kula_lattice::Join;
use kula_placement::Ring;
use kula_transport::Inbound;
use kula_types::{Horizon, Seal, TableRanges, Token, TokenSpan};
use kula_wire::{
    Verb, decode, encode,
    verbs::repair::{HashRanges, Refused, Scope, Tokens},
};
use std::{sync::Arc, time::Duration};

const LOWER: TokenSpan = TokenSpan { first: Token::MIN, last: Token(-1) };
const UPPER: TokenSpan = TokenSpan { first: Token(0), last: Token::MAX };

fn open(cluster: &mut Cluster, tokens: TokenSpan) {
    let seal = Seal { opened: Some(Horizon { epoch: 1, date: at(0) }), ..Seal::default() };
    let scope = [TableRanges { tables: vec![cluster.table], tokens: tokens.into() }];
    let delta = cluster.schema.advance_ranges(&scope, seal, None, at(1));
    Arc::make_mut(&mut cluster.schema).join(delta);
}

fn refusal(cluster: &mut Cluster, scope: Scope, TokenSpan { first, last }: TokenSpan) -> Option<Refused> {
    let body = encode(&HashRanges { scope, ranges: vec![Tokens { first, last }], are_roots: true }).unwrap();
    let ((reply, answer), from, deadline) = (kula_actor::Reply::pair(), super::id(0), cluster.now);
    cluster.step(1, Event::Inbound(Inbound { from, verb: HashRanges::CODE, body, deadline, trace: 0, reply }));
    cluster.run_for(Duration::from_secs(1));
    decode::<<HashRanges as Verb>::Answer>(&answer.now_or_never().unwrap().unwrap()).unwrap().err()
}

#[test]
fn a_peer_refuses_only_the_tokens_whose_seal_or_owners_have_changed() {
    let move_upper = |cluster: &mut Cluster| {
        let mut facts = cluster.ring.facts().next();
        facts.owned_since[12] = facts.version;
        cluster.ring = Ring::new(facts).unwrap().into();
    };
    for change in [move_upper, |cluster: &mut Cluster| open(cluster, UPPER)] {
        let mut cluster = Cluster::new(2, 2);
        let scope =
            Scope { ring_version: cluster.ring.version, table: cluster.table, truncated: None, seal: Seal::default() };
        change(&mut cluster);
        let refusals = [LOWER, UPPER, TokenSpan::ALL].map(|tokens| refusal(&mut cluster, scope, tokens));
        assert_eq!(refusals, [None, Some(Refused::OtherScope), Some(Refused::OtherScope)]);
        let ahead = Scope { ring_version: cluster.ring.version + 1, ..scope };
        assert_eq!(refusal(&mut cluster, ahead, LOWER), Some(Refused::OtherScope));
    }
}

// Promise: P8
#[test]
fn anti_entropy_compares_each_span_under_its_own_seal() {
    let mut cluster = Cluster::new(2, 2);
    open(&mut cluster, TokenSpan { first: Token(-(1 << 62)), last: Token(12_345) });
    fill(&mut cluster, &[1], 200);
    let end = cluster.repair(0);
    assert_eq!((end.unfinished, end.totals.differences), (vec![], 200));
    assert!((0..200).all(|key| cluster.read(0, key).unwrap() == value(1)));
}
