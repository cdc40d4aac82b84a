#![doc = include_str!("../../../docs/format/ring-ballots.md")]

use crate::{Acceptor, LostVotes, RingError};
use bytes::Bytes;
use kula_disk::{
    Disk,
    atomic::{self, Format, StateError},
};
use kula_fault::{Mutant, planted};
use kula_wire::verbs::ring::{Ballot, Vote};
use serde::{Deserialize, Serialize};

pub(crate) const FILE: &str = "ring.ballots";
const FORMAT: Format = Format { magic: *b"KULABALL", version: 1 };

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BallotsForm {
    version: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    promised: Option<Ballot>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    vote: Option<VoteForm>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lost_votes: Option<LostVotes>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct VoteForm {
    ballot: Ballot,
    ring: String,
}

/// Reads what this node promised and accepted for the decree after `decree`.
pub fn load(disk: &dyn Disk, decree: u64) -> Result<Acceptor, RingError> {
    let version = decree + 1;
    let Some(stored) = read(disk)? else { return Ok(Acceptor::of(version)) };
    if stored.version > version && stored.lost_votes != Some(LostVotes::OfAnyVersion) {
        return Err(RingError::BallotsAhead { version: stored.version, ring: decree });
    }
    Ok(if stored.version == version { stored } else { stored.succeeded_by(version) })
}

fn read(disk: &dyn Disk) -> Result<Option<Acceptor>, RingError> {
    let Some(bytes) = atomic::read_atomic(disk, FILE, FORMAT)? else { return Ok(None) };
    let BallotsForm { version, promised, vote, lost_votes } = serde_json::from_slice(&bytes)?;
    let vote = vote.map(|VoteForm { ballot, ring }| Vote { ballot, ring: Bytes::from(ring).into() });
    Ok(Some(Acceptor { version, promised, vote, lost_votes }))
}

/// Notes that this directory may lack votes, before anything else of a loss is accepted. A damaged file is replaced. A sole
/// member is marked too, because its directory may be a copy from before the cluster grew.
pub fn mark_votes_lost(disk: &dyn Disk) -> Result<(), RingError> {
    let stored = match read(disk) {
        Err(RingError::Unreadable(StateError::Damaged { .. })) => None,
        stored => stored?,
    };
    store(disk, &Acceptor { lost_votes: Some(LostVotes::OfAnyVersion), ..stored.unwrap_or(Acceptor::of(0)) })
}

/// Makes an acceptor's state durable. After an error the file holds either the old state or the new one.
pub fn store(disk: &dyn Disk, acceptor: &Acceptor) -> Result<(), RingError> {
    if planted(Mutant::BallotsNotStored) {
        return Ok(());
    }
    let text = |ring: &[u8]| String::from_utf8_lossy(ring).into_owned();
    let vote = acceptor.vote.as_ref().map(|vote| VoteForm { ballot: vote.ballot, ring: text(&vote.ring.0) });
    let form =
        BallotsForm { version: acceptor.version, promised: acceptor.promised, vote, lost_votes: acceptor.lost_votes };
    Ok(atomic::write_atomic(disk, FILE, FORMAT, &serde_json::to_vec(&form)?)?)
}
