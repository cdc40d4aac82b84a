//! The bytes of a register on disk, and of the messages.

use crate::machine::form;
use kula_lattice::Join;
use kula_types::{DecoratedKey, PartitionKey, SealVersion, TableId, Timestamp, Token};
use kula_wire::{
    Blob, encode,
    verbs::paxos::{Answer, AskAcceptor, Ballot, CatchUp, Proposal, Refusal, Register, Selection, Step, Vote},
};
use std::ops::Bound;

fn register(number: u64) -> Register {
    let ballot = Ballot { epoch: 1, ring_version: 2, number, proposer: 4, is_local: true };
    let proposal = Proposal {
        mutation: Some(Blob("m".into())),
        timestamp: Timestamp::from_micros(5).ok(),
        origins: vec![ballot],
        forgotten: Ballot::default(),
    };
    Register { promised: ballot, vote: Some(Vote { ballot, proposal }), committed: ballot }
}

fn stored(register: &Register) -> kula_lattice::Mutation {
    form::mutation(TableId([9; 16]), &DecoratedKey::new(Token(0), PartitionKey("k".into())), register)
}

#[test]
fn the_higher_ballot_wins_in_any_order() {
    for (first, second) in [(255, 256), (256, 255)] {
        let mut joined = stored(&register(first)).delta;
        joined.join(stored(&register(second)).delta);
        assert_eq!(form::register(&joined), Some(register(256)));
    }
}

#[test]
fn golden() {
    let Vote { ballot, proposal } = register(3).vote.unwrap();
    let bounds = (Bound::Included(Blob("a".into())), Bound::Unbounded);
    let selections = vec![Selection { bounds: bounds.clone(), rows_max: 7, bytes_max: 9, is_reverse: true }];
    let steps = [
        Step::Peek(selections.clone()),
        Step::Prepare(selections),
        Step::Accept(proposal.clone()),
        Step::Commit(proposal),
    ];
    let asks = steps.map(|step| AskAcceptor {
        table: TableId([9; 16]),
        key: Blob("k".into()),
        ballot,
        seal: SealVersion(6),
        step,
    });
    let answer =
        Answer { has_lost_votes: true, register: register(3), partition: Blob("p".into()), covers: vec![bounds] };
    let refusals = [
        Refusal::Outbid(ballot),
        Refusal::Stale,
        Refusal::Behind,
        Refusal::Overloaded { waiting: 1, max: 2 },
        Refusal::DiskFull,
        Refusal::TooLarge { bytes: 1, max: 2 },
        Refusal::Unavailable,
        Refusal::Lost,
    ];
    let all = [
        Ok(stored(&register(3)).encode()),
        encode(&asks),
        encode(&answer),
        encode(&refusals),
        encode(&CatchUp { ring_version: 8 }),
    ];
    insta::assert_snapshot!(all.map(|bytes| format!("{:x}", bytes.unwrap())).join("\n"));
}
