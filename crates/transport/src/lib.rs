//! Connections between nodes: handshake, priorities, deadlines, heartbeats and reconnects.
//!
//! A node keeps one outgoing connection to each peer, a *link*, for its own requests. The requests of peers arrive on
//! incoming connections, *sessions*. Every queue and every wait is bounded, and a failed request says whether the peer
//! may have carried it out. Bodies are bytes here; the crate that a verb belongs to decodes them. See
//! `docs/mechanism/transport.md`.

pub mod acceptance;
mod admission;
mod certified;
mod compression;
pub mod directory;
pub mod dry_run;
mod encoded_message;
mod error;
mod framed_socket;
pub mod handshake;
mod lanes;
pub mod limits;
pub mod link;
mod listener;
mod messages;
mod parts;
mod peers;
mod preface;
pub mod processes;
mod refusals;
mod rests;
mod route;
pub mod session;
mod shared;
mod slots;
mod timer;

pub use acceptance::RefusedBy;
pub use admission::{Admission, LocalNode, Member};
pub use encoded_message::{BodyReply, EncodedMessage};
pub use error::{Disconnect, TransportError};
pub use link::machine::Outbound;
pub use messages::{Inbound, InboundBatch, LinkEvent, LinkState, PeerState, RefusedPeer, SeedState, UnknownVerb};
pub use peers::{PeerAnswers, Peers, Spawn, spawn};
pub use preface::ClientHandler;
