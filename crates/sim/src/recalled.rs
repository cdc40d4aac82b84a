//! Checks the promises and votes that an acceptor of the ring recalls after a start.

use kula_ring::Acceptor;

/// Whether `found`, the acceptor after a start, keeps all that it had `announced` to other nodes. More than that is allowed: a promise
/// whose disk call failed was told to nobody, and may be on the disk.
pub fn covers(found: &Acceptor, announced: &Acceptor) -> bool {
    let keeps_vote = match (&announced.vote, &found.vote) {
        (None, _) => true,
        (Some(announced), Some(found)) => found == announced || found.ballot > announced.ballot,
        (Some(_), None) => false,
    };
    found.version == announced.version && found.promised >= announced.promised && keeps_vote
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use kula_wire::{
        Blob,
        verbs::ring::{Ballot, Vote},
    };

    /// A machine may die inside the call that stores a promise, and start again with it.
    #[test]
    fn a_recalled_acceptor_may_know_more_than_was_told_and_nothing_less() {
        let ballot = |round: u64| Ballot { round, node: kula_types::NodeId(uuid::Uuid::nil()) };
        let vote =
            |round: u64, ring: &'static [u8]| Vote { ballot: ballot(round), ring: Blob(Bytes::from_static(ring)) };
        let acceptor =
            |promised: u64, vote: Option<Vote>| Acceptor { promised: Some(ballot(promised)), vote, ..Acceptor::of(4) };
        let announced = acceptor(23, Some(vote(20, b"a")));
        for lawful in [announced.clone(), acceptor(25, Some(vote(20, b"a"))), acceptor(25, Some(vote(25, b"b")))] {
            assert!(covers(&lawful, &announced), "{lawful:?}");
        }
        for less in [
            acceptor(22, Some(vote(20, b"a"))),
            acceptor(25, None),
            acceptor(25, Some(vote(20, b"b"))),
            acceptor(25, Some(vote(19, b"b"))),
            Acceptor { version: 3, ..announced.clone() },
            Acceptor::of(4),
        ] {
            assert!(!covers(&less, &announced), "{less:?}");
        }
    }
}
