//! The ages of data directories: a counter in each directory that only rises, and the last value that each peer
//! reported. Both are durable. A directory that was restored from an old copy has a lower age than its peers remember,
//! and is recognized by it even after they restarted (ADR 0012).
//!
//! The age rises only after a member has accepted the node. Otherwise a restored directory could catch up with its old
//! age while its node runs alone, and no member would notice.

use kula_fault::{Mutant, planted};
use kula_types::{DirectoryAge, Map, Mono, NodeId};
use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// Interval at which the age rises. A copy that is younger than this is not recognized.
pub const AGE_EVERY: Duration = Duration::from_secs(1);

/// The ages that the identity file holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredAges {
    /// Age of this node's directory. Invariant: peers never heard a higher one, because an age is durable before it is
    /// sent.
    pub own: DirectoryAge,
    /// Ages of the members' directories.
    pub peers: BTreeMap<NodeId, PeerAge>,
}

/// The age of a member's directory, as reported by its last process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerAge {
    /// Boot id of the process that reported the age. Only another process is compared with this age, because a running
    /// process reconnects with the lower age that it had at its start.
    pub boot: u64,
    pub age: DirectoryAge,
}

/// The ages as this process knows them. The identity actor stores them, and transport exchanges them with peers.
pub struct DirectoryAges {
    at_open: DirectoryAge,
    is_loss_accepted: bool,
    now: Mutex<Now>,
}

struct Now {
    acceptance: Acceptance,
    stored_at: Option<Mono>,
    /// The durable age, which peers may be told.
    own: DirectoryAge,
    peers: BTreeMap<NodeId, PeerAge>,
}

/// Whether the members accept this node's directory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Acceptance {
    Unproved,
    Welcome,
    /// A member remembers a higher age of this directory. Final for this process.
    Older,
}

/// The ages in a new directory.
impl Default for DirectoryAges {
    fn default() -> Self {
        DirectoryAges::new(StoredAges::default(), false)
    }
}

impl DirectoryAges {
    /// `stored` is read from the directory. `is_loss_accepted` says that the operator accepted a loss.
    pub fn new(stored: StoredAges, is_loss_accepted: bool) -> DirectoryAges {
        let StoredAges { own, mut peers } = stored;
        if planted(Mutant::PeerAgesForgotten) {
            peers.clear();
        }
        let now = Mutex::new(Now { acceptance: Acceptance::Unproved, stored_at: None, own, peers });
        DirectoryAges { at_open: own, is_loss_accepted, now }
    }

    /// The age of the directory when this process started, for its introduction. None if the operator accepted a loss.
    pub fn claim(&self) -> Option<DirectoryAge> {
        (!self.is_loss_accepted).then_some(self.at_open)
    }

    /// The current age, for pings.
    pub fn own(&self) -> DirectoryAge {
        self.now().own
    }

    /// Notes that a member accepted this process.
    pub fn welcomed(&self) {
        let mut now = self.now();
        if now.acceptance == Acceptance::Unproved {
            now.acceptance = Acceptance::Welcome;
        }
    }

    /// Notes that a member refused this process because its directory is older than before.
    pub fn refused(&self) {
        self.now().acceptance = Acceptance::Older;
    }

    /// Whether the next renewal is due.
    pub fn is_due(&self, now: Mono) -> bool {
        self.now().stored_at.is_none_or(|at| now.since(at) >= AGE_EVERY)
    }

    /// The ages that the next renewal stores; call `stored` when they are durable.
    pub fn next(&self) -> StoredAges {
        let now = self.now();
        let own = match now.acceptance {
            Acceptance::Unproved | Acceptance::Older => self.at_open,
            Acceptance::Welcome if self.is_loss_accepted && now.own == self.at_open => {
                let losses_accepted = self.at_open.losses_accepted.saturating_add(1);
                DirectoryAge { losses_accepted, ..self.at_open.renewed() }
            }
            Acceptance::Welcome => now.own.renewed(),
        };
        StoredAges { own, peers: now.peers.clone() }
    }

    /// Notes that these ages are durable.
    pub fn stored(&self, ages: &StoredAges, at: Mono) {
        let mut now = self.now();
        (now.own, now.stored_at) = (ages.own, Some(at));
    }

    /// Records the age that the process `boot` of a member reported, and removes the ages of nodes that are not in
    /// `members`.
    pub fn heard<T>(&self, node: NodeId, boot: u64, age: DirectoryAge, members: &Map<NodeId, T>) {
        let mut now = self.now();
        // The age of a new process replaces that of the earlier one, even if it is lower: the handshake has accepted
        // the directory.
        let earlier = now.peers.get(&node).filter(|earlier| earlier.boot == boot).map(|earlier| earlier.age);
        now.peers.insert(node, PeerAge { boot, age: earlier.map_or(age, |earlier| earlier.max(age)) });
        now.peers.retain(|node, _| members.contains_key(node));
    }

    /// The age that an earlier process of this node reported, if it is higher than the one that the process `boot`
    /// claims.
    pub fn went_back(&self, node: NodeId, boot: u64, claimed: DirectoryAge) -> Option<DirectoryAge> {
        if planted(Mutant::OlderDiskWelcomed) {
            return None;
        }
        let known = self.now().peers.get(&node).copied().filter(|known| known.boot != boot)?;
        (claimed < known.age).then_some(known.age)
    }

    fn now(&self) -> MutexGuard<'_, Now> {
        self.now.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn age(renewals: u64) -> DirectoryAge {
        DirectoryAge { losses_accepted: 0, renewals }
    }

    fn id(number: u128) -> NodeId {
        NodeId(uuid::Uuid::from_u128(number))
    }

    fn found(own: DirectoryAge, is_loss_accepted: bool) -> DirectoryAges {
        DirectoryAges::new(StoredAges { own, ..StoredAges::default() }, is_loss_accepted)
    }

    /// Stores the next ages, as the identity actor does.
    fn renew(ages: &DirectoryAges) -> DirectoryAge {
        let next = ages.next();
        ages.stored(&next, Mono::default());
        next.own
    }

    // Promise: P2
    #[test]
    fn only_a_welcome_node_grows_older_than_its_directory_was() {
        let ages = found(age(10), false);
        assert_eq!((ages.claim(), ages.own()), (Some(age(10)), age(10)));
        assert_eq!(renew(&ages), age(10));
        ages.welcomed();
        assert_eq!(ages.next().own, age(11));
        assert_eq!(ages.own(), age(10), "nothing is said that is not durable");
        assert_eq!(renew(&ages), age(11));
        assert_eq!((ages.claim(), ages.own()), (Some(age(10)), age(11)));
    }

    // Promise: P2
    #[test]
    fn a_refused_directory_does_not_grow_into_a_new_one_by_running() {
        let ages = found(age(10), false);
        ages.welcomed();
        assert_eq!((renew(&ages), renew(&ages)), (age(11), age(12)));
        ages.refused();
        ages.welcomed();
        assert_eq!(renew(&ages), age(10));
        assert_eq!(found(ages.own(), false).claim(), Some(age(10)));
    }

    // Promise: P2
    #[test]
    fn a_directory_whose_loss_was_accepted_is_newer_than_what_any_peer_remembers() {
        let ages = found(age(10), true);
        assert_eq!(ages.claim(), None);
        assert_eq!(renew(&ages), age(10), "a start that nobody met changes nothing");
        ages.welcomed();
        let first = renew(&ages);
        assert!(first > age(u64::MAX), "{first:?}");
        assert_eq!(renew(&ages), first.renewed(), "a loss is accepted once");
        let (peer, members) = (found(age(0), false), Map::from_iter([(id(2), ())]));
        peer.heard(id(2), 1, age(500), &members);
        assert_eq!(peer.went_back(id(2), 3, first), None);
    }

    // Promise: P2
    #[test]
    fn what_peers_said_is_known_after_a_restart() {
        let members = Map::from_iter([(id(2), ()), (id(3), ())]);
        let ages = found(age(0), false);
        ages.heard(id(2), 7, age(12), &members);
        ages.heard(id(2), 7, age(11), &members);
        let ages = DirectoryAges::new(ages.next(), false);
        assert_eq!(ages.went_back(id(2), 8, age(11)), Some(age(12)));
        assert_eq!(ages.went_back(id(2), 8, age(12)), None);
        assert_eq!(ages.went_back(id(2), 7, age(3)), None, "the same process, which found less when it started");
        assert_eq!(ages.went_back(id(3), 8, age(0)), None, "never heard");
    }

    #[test]
    fn who_left_is_forgotten() {
        let ages = found(age(0), false);
        for number in 1..100 {
            ages.heard(id(number), 1, age(5), &Map::from_iter([(id(number), ()), (id(number + 1), ())]));
        }
        assert_eq!(ages.next().peers.into_keys().collect::<Vec<_>>(), [id(99)]);
    }

    #[test]
    fn a_renewal_is_due_once_a_second() {
        let (ages, at) = (found(age(0), false), |ms| Mono::default().after(Duration::from_millis(ms)));
        assert!(ages.is_due(at(0)));
        ages.stored(&ages.next(), at(0));
        assert!(!ages.is_due(at(999)) && ages.is_due(at(1_000)));
    }
}
