//! Outgoing connections: one link for each peer.

mod actor;
mod demand;
pub mod machine;
#[cfg(test)]
mod scripts;

pub(crate) use actor::{LinkActor, PeerConnected, Role, Send, spec};
