//! The decisions of the client: which address to ask, when to ask another one, and when to give up. Pure: time and
//! randomness are arguments, and the shell (`client.rs`) sends.
//!
//! Hedges and retries follow one rule: a slow read or a failure sets the time of a further attempt, which is made if
//! the budget allows it.

mod addresses;
mod budget;
mod call;
mod pace;
mod ring;
mod rings;

pub use addresses::Address;
pub use call::{Applied, Call, Kind, Outcome};
pub use ring::{Member, Ring, RingError, is_host};

use crate::limits::{ATTEMPTS_MAX, RETRY_FIRST, SLOW_AFTER_MAX};
use addresses::Addresses;
use budget::Budget;
use call::Reason;
use kula_types::{ClusterId, Mono, Name, PartitionKey};
use pace::Pace;
use rings::Rings;
use std::time::Duration;

/// The state that all requests of a client share.
#[derive(Debug)]
pub struct Machine {
    addresses: Addresses,
    rings: Rings,
    budget: Budget,
    pace: Pace,
    /// Counts requests, so that owners are used in turn.
    turn: usize,
    /// Counts batches, so that nodes take the largest part of a batch in turn.
    batch_turn: usize,
}

/// Keys of a batch that go to the same node.
#[derive(Debug, PartialEq, Eq)]
pub struct Group {
    /// An owner of all keys; None if any node will do.
    pub owner: Option<Address>,
    /// The places of the keys in the batch.
    pub indices: Vec<usize>,
}

/// The subject of a request, from which its candidates follow.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    pub kind: Kind,
    pub keyspace: &'a Name,
    /// Key whose owners are asked first. None for a page of a scan, which any node can serve, and for a batch.
    pub key: Option<&'a PartitionKey>,
    /// The owner that answered the read before this write (Dynamo §5).
    pub preferred: Option<&'a Address>,
    /// Whether only the caller's addresses may be asked, because the node's data centre decides the request.
    pub is_local: bool,
}

impl Machine {
    /// `given` must have at least one address.
    pub fn new(given: Vec<Address>) -> Self {
        assert!(!given.is_empty());
        let addresses = Addresses::new(given);
        Machine {
            addresses,
            rings: Rings::default(),
            budget: Budget::full(),
            pace: Pace::new(),
            turn: 0,
            batch_turn: 0,
        }
    }

    /// Begins a request. Its first attempt is due at once.
    pub fn begin(&mut self, now: Mono, subject: &Subject<'_>, gives_up_at: Mono) -> Call {
        self.budget.earn();
        self.turn = self.turn.wrapping_add(1);
        Call::new(subject.kind, self.candidates(now, subject), now, gives_up_at)
    }

    /// The address for the next attempt, if one is due and the budget allows it.
    pub fn attempt(&mut self, now: Mono, call: &mut Call) -> Option<Address> {
        let further = call.further.take_if(|further| further.at <= now)?;
        if now >= call.gives_up_at || !(further.reason.is_free() || self.budget.spend()) {
            return None;
        }
        let slow_after = match call.kind {
            Kind::Read => self.pace.slow(),
            Kind::Write | Kind::Batch | Kind::WriteOnce | Kind::Page => SLOW_AFTER_MAX,
        };
        Some(call.start(now, slow_after))
    }

    /// Records the outcome of an attempt. True if it decides the request.
    pub fn end(&mut self, now: Mono, call: &mut Call, address: &Address, outcome: Outcome, spread: f64) -> bool {
        let started_at = call.finish(address);
        match outcome {
            Outcome::Answered => {
                self.addresses.answered(address);
                call.overtaken(started_at).for_each(|slow| self.addresses.was_overtaken(slow, now));
                if call.kind == Kind::Read {
                    self.pace.record(now.since(started_at));
                }
                return true;
            }
            Outcome::Refused { applied, retry_after } => {
                self.addresses.answered(address);
                call.may_be_applied |= applied == Applied::Unknown;
                call.retry(now, Reason::Failed, pause(call, retry_after, spread));
            }
            Outcome::Away => {
                self.addresses.failed(address, now);
                call.retry(now, Reason::Unsent, pause(call, Duration::ZERO, spread));
            }
            Outcome::Lost => {
                self.addresses.failed(address, now);
                call.may_be_applied = true;
                call.retry(now, Reason::Failed, pause(call, Duration::ZERO, spread));
            }
        }
        false
    }

    /// Compares the nodes that served a key, as the answer names them, with the ring, to notice an outdated ring.
    pub fn served(&mut self, keyspace: &Name, key: &PartitionKey, served_by: &str) {
        self.rings.check(keyspace, key, served_by);
    }

    /// Whether the ring of this keyspace is due. If so, the caller must fetch it.
    pub fn take_ring_due(&mut self, now: Mono, keyspace: &Name) -> bool {
        self.rings.take_due(now, keyspace)
    }

    /// Stores a ring. Returns the addresses that must be probed first.
    pub fn learn(&mut self, now: Mono, keyspace: &Name, ring: Ring) -> Result<Vec<Address>, RingError> {
        self.rings.set(now, keyspace, ring)?;
        Ok(self.addresses.set_members(self.rings.all().flat_map(Ring::members)))
    }

    /// The members of a keyspace's ring that requests may go to.
    pub fn usable_members(&self, keyspace: &Name) -> Vec<Member> {
        let members = self.rings.of(keyspace).into_iter().flat_map(Ring::nodes);
        members.filter(|member| self.addresses.is_usable(&member.address)).cloned().collect()
    }

    pub const fn cluster(&self) -> Option<ClusterId> {
        self.rings.cluster()
    }

    pub fn prove(&mut self, address: &Address) {
        self.addresses.prove(address);
    }

    /// Any usable address, for requests that concern no key.
    pub fn any_address(&mut self, now: Mono) -> Option<Address> {
        self.turn = self.turn.wrapping_add(1);
        let mut usable = self.addresses.usable(self.turn);
        let first = usable.next()?;
        let awake = std::iter::once(first).chain(usable).find(|address| !self.addresses.is_aside(address, now));
        Some(awake.unwrap_or(first).clone())
    }

    /// Splits the keys of a batch by owner. Each owner takes all of its keys that are left, so in a cluster where every
    /// node has every key the batch stays whole. Keys whose owners are unknown or silent go to any node.
    pub fn split(&mut self, now: Mono, keyspace: &Name, keys: &[PartitionKey]) -> Vec<Group> {
        self.batch_turn = self.batch_turn.wrapping_add(1);
        let owners = |key| self.rings.of(keyspace).into_iter().flat_map(move |ring| ring.owners(key));
        let owners: Vec<Vec<&Address>> =
            keys.iter().map(|key| owners(key).map(|owner| &owner.address).collect()).collect();
        let (mut left, mut groups): (Vec<usize>, Vec<Group>) = ((0..keys.len()).collect(), Vec::new());
        for address in self.addresses.usable(self.batch_turn).filter(|address| !self.addresses.is_aside(address, now)) {
            let indices: Vec<usize> = left.extract_if(.., |index| owners[*index].contains(&address)).collect();
            if !indices.is_empty() {
                groups.push(Group { owner: Some(address.clone()), indices });
            }
        }
        if !left.is_empty() {
            groups.push(Group { owner: None, indices: left });
        }
        groups
    }

    /// The addresses to try, in order: the preferred one, the owners in turn, then all others. Silent ones come last.
    fn candidates(&mut self, now: Mono, subject: &Subject<'_>) -> Vec<Address> {
        let ring = subject.key.and_then(|key| Some((self.rings.of(subject.keyspace)?, key)));
        let mut owners: Vec<&Address> =
            ring.into_iter().flat_map(|(ring, key)| ring.owners(key)).map(|owner| &owner.address).collect();
        let first = self.turn % owners.len().max(1);
        owners.rotate_left(first);
        let wished = subject.preferred.into_iter().chain(owners);
        let (mut chosen, mut aside): (Vec<Address>, Vec<Address>) = (Vec::with_capacity(ATTEMPTS_MAX), Vec::new());
        for address in wished.chain(self.addresses.usable(self.turn)) {
            let is_new = !chosen.contains(address) && !aside.contains(address);
            if is_new && self.addresses.is_usable(address) && (!subject.is_local || self.addresses.is_given(address)) {
                let list = if self.addresses.is_aside(address, now) { &mut aside } else { &mut chosen };
                list.push(address.clone());
            }
            if chosen.len() == ATTEMPTS_MAX {
                break;
            }
        }
        chosen.append(&mut aside);
        chosen.truncate(ATTEMPTS_MAX);
        chosen
    }
}

/// Wait before a retry: zero while some address was not asked yet, then longer each time, plus up to a half at random.
fn pause(call: &Call, retry_after: Duration, spread: f64) -> Duration {
    match call.rounds() {
        0 => Duration::ZERO,
        rounds => RETRY_FIRST.saturating_mul(1 << rounds.min(10)).max(retry_after).mul_f64(1.0 + spread / 2.0),
    }
}

#[cfg(test)]
mod tests;
