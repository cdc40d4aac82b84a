//! The acceptor of single-decree Paxos (Lamport, "Paxos Made Simple" §2.2): what this node promised and accepted for
//! the next version of the ring. Pure; the caller makes every new state durable before it answers.
//!
//! Each version of the ring has its own acceptor. The acceptor is dropped once a ring of that version, or a later one,
//! is durable here, because the version is decided then.

use bytes::Bytes;
use kula_wire::verbs::ring::{Ballot, Vote};
use serde::{Deserialize, Serialize};

/// The versions on which this node may have voted without remembering it (`docs/mechanism/ring.md`, "Lost votes").
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LostVotes {
    /// A loss was accepted. The directory may be older than any ring that the node learns, so the mark outlasts new rings.
    OfAnyVersion,
    /// A quorum has since shown that this version is undecided, so the node has never voted on a later one. The mark
    /// ends with the next ring.
    OfThisVersion,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acceptor {
    /// The `Ring::decree` that the members vote on.
    pub version: u64,
    /// Highest promised ballot. Invariant: it never falls, and is at least the vote's ballot.
    pub promised: Option<Ballot>,
    pub vote: Option<Vote>,
    pub lost_votes: Option<LostVotes>,
}

impl Acceptor {
    /// An acceptor that has promised nothing.
    pub fn of(version: u64) -> Acceptor {
        Acceptor { version, promised: None, vote: None, lost_votes: None }
    }

    /// The acceptor that takes this one's place for another version.
    pub(crate) fn succeeded_by(&self, version: u64) -> Acceptor {
        let lost_votes = self.lost_votes.filter(|lost| *lost == LostVotes::OfAnyVersion);
        Acceptor { lost_votes, ..Acceptor::of(version) }
    }

    pub(crate) fn has_lost_votes(&self) -> bool {
        self.lost_votes.is_some()
    }

    /// The state after a promise to `ballot`, or the higher ballot that was promised before. Repeating a promise
    /// changes nothing.
    pub(crate) fn prepare(&self, ballot: Ballot) -> Result<Acceptor, Ballot> {
        match self.promised {
            Some(promised) if promised > ballot => Err(promised),
            _ => Ok(Acceptor { promised: Some(ballot), ..self.clone() }),
        }
    }

    /// The state after accepting `ring` under `ballot`, or the higher ballot that was promised before.
    pub(crate) fn accept(&self, ballot: Ballot, ring: Bytes) -> Result<Acceptor, Ballot> {
        let promised = self.prepare(ballot)?;
        Ok(Acceptor { vote: Some(Vote { ballot, ring: ring.into() }), ..promised })
    }

    pub(crate) fn round(&self) -> u64 {
        self.promised.map_or(0, |ballot| ballot.round)
    }
}
