//! The messages between nodes, by the crate that handles them. Codes are never reused.

pub mod access;
pub mod backup;
pub mod batches;
pub mod catalog;
pub mod client;
pub mod gossip;
pub mod handoff;
pub mod link;
pub mod paxos;
pub mod repair;
pub mod replica;
pub mod ring;
pub mod round;
pub mod seal;
pub mod sstables;
pub mod status;
pub mod streaming;
pub mod tasks;
