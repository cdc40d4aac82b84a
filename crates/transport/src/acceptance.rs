//! Whether the members of the cluster accept this process, or refuse it because of its data directory. Pure.
//!
//! Members refuse a node whose data directory is a copy or was restored from an old state, and such a node must not
//! serve.
//!
//! A refusal with `WentBack` is proof, because the member has stored a higher age of the directory. It counts until the
//! same member accepts this process; other members may have been restored from an old state too, so their welcome does
//! not refute it. All other refusals may be mistakes of one member, which must not take a good node out of service.
//! These refusals count only if no other member has accepted this process. A member that becomes unreachable changes
//! nothing.

use kula_types::{Mono, NodeId};
use kula_wire::verbs::link::Refusal;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Refusals that end sooner are not logged. After a quick restart they are normal, because the last process's
/// connections may still be open.
const LOG_AFTER: Duration = Duration::from_secs(1);

/// A peer that refuses this process, and its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedBy {
    /// Name of the member, or the address if no member is known there.
    pub peer: String,
    pub why: Refusal,
}

#[derive(Default)]
pub struct Acceptance {
    /// Addresses of the members that accepted this process with their last answer.
    welcomed_by: BTreeSet<String>,
    /// Members that know a higher age of this directory, by address.
    known_older_by: BTreeMap<String, RefusedBy>,
    refused: Option<Refused>,
    change: Option<AcceptanceChange>,
}

struct Refused {
    by: RefusedBy,
    since: Mono,
    is_logged: bool,
}

/// A change that must be logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AcceptanceChange {
    Refused(RefusedBy),
    AcceptedAgain,
}

impl Acceptance {
    /// Notes that the member at this address accepted this process.
    pub fn welcomed(&mut self, address: &str) {
        self.welcomed_by.insert(address.to_owned());
        self.known_older_by.remove(address);
        if self.known_older_by.is_empty() && self.refused.take().is_some_and(|refused| refused.is_logged) {
            self.change = Some(AcceptanceChange::AcceptedAgain);
        }
    }

    /// Notes that the peer at this address refused this process because of its data directory.
    pub fn refused(&mut self, now: Mono, address: &str, by: RefusedBy) {
        self.welcomed_by.remove(address);
        if matches!(by.why, Refusal::WentBack { .. }) {
            self.known_older_by.insert(address.to_owned(), by.clone());
        } else if !self.welcomed_by.is_empty() {
            return;
        }
        let (since, was_logged) =
            self.refused.as_ref().map_or((now, false), |refused| (refused.since, refused.is_logged));
        let is_logged = was_logged || now.since(since) >= LOG_AFTER;
        if is_logged && !was_logged {
            self.change = Some(AcceptanceChange::Refused(by.clone()));
        }
        self.refused = Some(Refused { by, since, is_logged });
    }

    /// Drops the refusal if it no longer counts after a change of the ring.
    pub fn recheck(&mut self, counts: impl Fn(&Refusal) -> bool) {
        if let Some(refused) = self.refused.take_if(|refused| !counts(&refused.by.why))
            && refused.is_logged
        {
            self.change = Some(AcceptanceChange::AcceptedAgain);
        }
    }

    pub fn take_change(&mut self) -> Option<AcceptanceChange> {
        self.change.take()
    }

    /// Notes that there is no link to this address any more.
    pub fn forget(&mut self, address: &str) {
        self.welcomed_by.remove(address);
        self.known_older_by.remove(address);
    }

    pub fn refused_by(&self) -> Option<&RefusedBy> {
        self.refused.as_ref().map(|refused| &refused.by)
    }
}

/// Whether a refusal is about the data directory of `me`. Before there is a ring, a refusal by another cluster or
/// version counts too, because it explains why there is none.
pub fn is_of_directory(refusal: &Refusal, me: NodeId, has_ring: bool) -> bool {
    match refusal {
        Refusal::SameNodeIdOtherBoot { node, .. } | Refusal::LifeChanged { node } | Refusal::WentBack { node, .. } => {
            *node == me
        }
        Refusal::StrangerAtMembersAddress { .. } | Refusal::StrangerWithMembersName { .. } => true,
        Refusal::OtherCluster { .. }
        | Refusal::OtherClusterId { .. }
        | Refusal::ProtocolTooOld { .. }
        | Refusal::ProtocolTooNew { .. } => !has_ring,
        Refusal::AnotherNode { .. } | Refusal::Yourself | Refusal::Malformed => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::DirectoryAge;

    fn at(ms: u64) -> Mono {
        Mono::from_millis(ms)
    }

    fn by(peer: &str) -> RefusedBy {
        let node = NodeId(uuid::Uuid::from_bytes([1; 16]));
        RefusedBy { peer: peer.into(), why: Refusal::LifeChanged { node } }
    }

    #[test]
    fn one_mistaken_member_takes_no_good_node_out_of_service() {
        let mut acceptance = Acceptance::default();
        acceptance.welcomed("h3");
        acceptance.refused(at(0), "h2", by("n2"));
        assert_eq!(acceptance.refused_by(), None);
        acceptance.refused(at(10), "h3", by("n3"));
        assert_eq!(acceptance.refused_by(), Some(&by("n3")), "nobody is left who welcomes it");
    }

    #[test]
    fn members_that_went_back_too_do_not_outvote_the_one_that_knows_better() {
        let (node, mut acceptance) = (NodeId(uuid::Uuid::from_bytes([1; 16])), Acceptance::default());
        let age = |renewals| DirectoryAge { losses_accepted: 0, renewals };
        let why = Refusal::WentBack { node, claimed: age(5), known: age(9) };
        let knows = RefusedBy { peer: "n3".into(), why };
        acceptance.welcomed("h2");
        acceptance.refused(at(0), "h3", knows.clone());
        acceptance.welcomed("h2");
        assert_eq!(acceptance.refused_by(), Some(&knows));
        acceptance.welcomed("h3");
        assert_eq!(acceptance.refused_by(), None, "it was started with --accept-loss");
    }

    #[test]
    fn a_refused_node_stays_so_while_its_peers_are_away_and_until_one_welcomes_it() {
        let mut acceptance = Acceptance::default();
        acceptance.refused(at(0), "h2", by("n2"));
        acceptance.forget("h2");
        assert_eq!(acceptance.refused_by(), Some(&by("n2")));
        acceptance.welcomed("h3");
        assert_eq!(acceptance.refused_by(), None);
    }

    #[test]
    fn people_hear_of_a_refusal_that_lasts_and_of_its_end() {
        let mut acceptance = Acceptance::default();
        acceptance.refused(at(0), "h2", by("n2"));
        acceptance.welcomed("h2");
        assert_eq!(acceptance.take_change(), None, "a connection of its last life was still there");
        let mut refused = |second: u64| {
            acceptance.refused(at(1_000 * second), "h2", by("n2"));
            acceptance.take_change()
        };
        assert_eq!([1, 2, 3].map(&mut refused), [None, Some(AcceptanceChange::Refused(by("n2"))), None]);
        acceptance.welcomed("h2");
        assert_eq!(acceptance.take_change(), Some(AcceptanceChange::AcceptedAgain));
    }
}
