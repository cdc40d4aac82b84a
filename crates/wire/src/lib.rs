//! The protocol between nodes: frames, and the messages (verbs) inside them.
//!
//! No length is trusted: a frame is bounded before it is read, a message is decoded under a limit that follows from the
//! frame's size, and both must be consumed completely. Sockets are in `net`, connections in `transport`. Nothing on
//! disk uses this crate.

mod blob;
mod frame;
#[cfg(test)]
mod laws;
pub mod limits;
mod list;
mod message;
mod verb;
pub mod verbs;

pub use blob::Blob;
pub use frame::{FRAME_VERSION, Frame, FrameDecoder, FrameError};
pub use list::grown;
pub use message::{MessageError, decode, decode_answer, encode, encode_answer};
pub use verb::{Kind, Lane, PROTOCOL_MAX, PROTOCOL_MIN, Service, Verb};
