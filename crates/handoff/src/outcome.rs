//! The meaning of a replica's answer, or of its absence, for the delivery of a hint.

use crate::{route::Heir, step::Outcome};
use bytes::Bytes;
use kula_actor::Lost;
use kula_transport::TransportError;
use kula_wire::{
    decode,
    verbs::replica::{Refused, ReplicaResult, Served},
};

/// The queue that a refusal names if a target is owed `hints.max_bytes` already.
pub const FULL_LOG: &str = "handoff/log";

/// The outcome of a hint that was sent to its target, or to `heir` in the target's place.
pub fn of_delivery(heir: Option<Heir>, answer: Result<Result<Bytes, TransportError>, Lost>) -> Outcome {
    let answer = answer.unwrap_or(Err(TransportError::Lost));
    if is_left_to_repair(heir, &answer) { Outcome::Applied } else { of_answer(answer) }
}

/// Whether a hint is done although its heir has refused it: the refusal lasts while the target is away, and other owners have the write.
fn is_left_to_repair(heir: Option<Heir>, answer: &Result<Bytes, TransportError>) -> bool {
    let (Some(Heir { is_last_copy: false, .. }), Ok(body)) = (heir, answer) else { return false };
    match decode::<ReplicaResult>(body) {
        Ok(Err(Refused::Overloaded { path, .. })) => path == FULL_LOG,
        answer => matches!(answer, Ok(Err(Refused::StaleSeal))),
    }
}

/// The outcome of a `replica::Apply`. If it is unknown whether the hint was applied, it is sent again: apply is a join.
pub fn of_answer(answer: Result<Bytes, TransportError>) -> Outcome {
    match answer {
        Ok(body) => match decode::<ReplicaResult>(&body) {
            Ok(Ok(Served::Applied)) => Outcome::Applied,
            Ok(Ok(_)) | Err(_) => Outcome::NotNow("its answer cannot be understood"),
            Ok(Err(refused)) => of_refusal(&refused),
        },
        Err(error) => of_failure(&error),
    }
}

fn of_refusal(refused: &Refused) -> Outcome {
    match refused {
        Refused::StaleRing { .. } => Outcome::NotNow("it has a newer ring"),
        Refused::Behind => Outcome::NotNow("it has an older ring"),
        Refused::Overloaded { .. } => Outcome::NotNow("it is overloaded"),
        Refused::Expired => Outcome::NotNow("it was too slow"),
        Refused::DiskFull { .. } => Outcome::NotNow("its disk is full"),
        Refused::Closed => Outcome::NotNow("it is stopping"),
        Refused::Fenced => Outcome::NotNow("it is fenced"),
        Refused::UnknownTable { .. } => Outcome::NotThis("it does not know the table"),
        Refused::Damaged => Outcome::NotThis("the range is damaged there"),
        Refused::IndexBuilding { .. } => Outcome::NotThis("it is building an index"),
        // These refusals depend on conditions that no hint carries.
        Refused::Outranked { .. } => Outcome::NotThis("it holds a later write"),
        Refused::StaleSeal => Outcome::NotThis("it lies below the seal"),
        Refused::TriedBefore => Outcome::NotThis("it has another try of the request"),
        Refused::SiblingCap { .. } => Outcome::NotThis("too many siblings"),
        Refused::TooLarge { .. } => Outcome::Never("too large for its log"),
        Refused::InvalidMutation => Outcome::Never("not a mutation"),
        Refused::Misplaced => Outcome::Never("its token is not its key's"),
    }
}

fn of_failure(error: &TransportError) -> Outcome {
    match error {
        TransportError::NotConnected => Outcome::NotNow("there is no connection"),
        TransportError::Overloaded { .. } => Outcome::NotNow("its link is overloaded"),
        TransportError::Expired => Outcome::NotNow("it was too slow"),
        TransportError::UnknownVerb { .. } => Outcome::NotNow("it is of another version"),
        TransportError::TimedOut => Outcome::NotNow("it did not answer"),
        TransportError::Lost => Outcome::NotNow("its answer was lost"),
        TransportError::Malformed => Outcome::NotNow("its answer cannot be understood"),
        TransportError::TooLarge { .. } => Outcome::Never("too large for a frame"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::TableId;
    use kula_wire::encode;

    fn refusal(refused: Refused) -> Outcome {
        of_answer(Ok(encode::<ReplicaResult>(&Err(refused)).unwrap()))
    }

    #[test]
    fn a_full_heir_holds_up_only_a_last_copy() {
        let is_done = |path: &str, is_last_copy| {
            let refused = Refused::Overloaded { path: path.into(), depth: 2, cap: 1 };
            let heir = Heir { node: crate::model::node(1), is_last_copy };
            of_delivery(Some(heir), Ok(Ok(encode::<ReplicaResult>(&Err(refused)).unwrap()))) == Outcome::Applied
        };
        assert_eq!(
            [is_done(FULL_LOG, false), is_done(FULL_LOG, true), is_done("handoff", false)],
            [true, false, false]
        );
    }

    #[test]
    fn only_an_acknowledgement_is_one_and_only_what_no_retry_cures_is_given_up() {
        assert_eq!(of_answer(Ok(encode::<ReplicaResult>(&Ok(Served::Applied)).unwrap())), Outcome::Applied);
        for refused in [Refused::InvalidMutation, Refused::Misplaced, Refused::TooLarge { bytes: 2, max: 1 }] {
            assert!(matches!(refusal(refused), Outcome::Never(_)));
        }
        assert!(matches!(refusal(Refused::UnknownTable { table: TableId([1; 16]) }), Outcome::NotThis(_)));
        for refused in
            [Refused::StaleRing { have: 3 }, Refused::Behind, Refused::DiskFull { wrote: true }, Refused::Fenced]
        {
            assert!(matches!(refusal(refused), Outcome::NotNow(_)));
        }
        for error in [TransportError::Lost, TransportError::TimedOut, TransportError::UnknownVerb { verb: 1 }] {
            assert!(matches!(of_answer(Err(error)), Outcome::NotNow(_)));
        }
        let other = Ok(Served::Digest { digest: 1, seal: 0 });
        assert!(matches!(of_answer(Ok(encode::<ReplicaResult>(&other).unwrap())), Outcome::NotNow(_)));
        assert!(matches!(of_answer(Ok(Bytes::from_static(b"\xff\xff"))), Outcome::NotNow(_)));
    }
}
