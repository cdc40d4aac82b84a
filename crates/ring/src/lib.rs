//! The current ring and its changes: members, keyspace settings, versions (`docs/mechanism/ring.md`). The ring value
//! itself is in `placement`.
//!
//! At its start a node loads its ring, forms ring 1 alone, or waits with ring 0, which stands for "no ring yet"
//! (`open`). After that one actor makes all changes: a majority of the members decides each, and a new ring is durable
//! before it is published. Readers hold a `RingHandle` with the latest ring and never ask the actor.

mod acceptor;
mod actor;
mod admission;
mod adopt;
mod ballots;
mod change;
#[cfg(test)]
mod change_tests;
mod cluster_view;
mod disk;
#[cfg(test)]
mod durability;
mod error;
mod founding;
#[cfg(test)]
mod founding_model;
pub mod limits;
mod machine;
mod member_tracker;
mod messages;
#[cfg(test)]
mod model;
mod patch;
mod peer_messages;
#[cfg(test)]
mod scripts;
mod state;

pub use acceptor::{Acceptor, LostVotes};
pub use actor::{RingActor, Spawn, draw, spawn};
pub use admission::admission;
pub use adopt::NotAdopted;
pub use ballots::{load as load_ballots, mark_votes_lost, store as store_ballots};
pub use change::{RingChange, moves_data};
pub use error::RingError;
pub use founding::{ClusterView, Join, JoinView, Link, LinkStatus, NodeView, Removed};
pub use machine::{CommitId, Effect, Event, Machine, MachineInit, Notice, PeerMessage, PeerReply, RequestId, ToStore};
pub use member_tracker::{Changes, MemberTracker, Members};
pub use messages::{Commit, Get, JoinHandle, Pull, RingChanged, RingHandle, Subscribe};
pub use peer_messages::PeerRequests;
pub use state::{
    BUILT_IN, FoundingRandoms, OpenOptions, give_up, load, load_bytes, load_checked, open, sole_member, store,
    store_bytes,
};

/// The state files of the ring, in the root of the data directory.
pub const STATE_FILES: [&str; 2] = [state::FILE, ballots::FILE];
