//! Bounds of the protocol between nodes, each with its reason.

use kula_types::limits::{KEY_BYTES_MAX, MUTATION_BYTES_MAX};

/// Size of a frame's header, without the length field: `docs/format/frame.md`.
pub const FRAME_HEADER_BYTES: usize = 40;
/// Bytes for the other fields of a message beside its mutation or partition.
pub const BODY_HEADROOM_BYTES: usize = 256 << 10;
/// Body of one frame: the largest mutation and the other fields of its message.
pub const BODY_BYTES_MAX: usize = MUTATION_BYTES_MAX + BODY_HEADROOM_BYTES;
/// An answer that travels in parts: the largest row of an SSTable.
pub const ANSWER_BYTES_MAX: usize = 1 << 30;
/// One frame, without the length field. A longer one is refused when its length is read.
pub const FRAME_BYTES_MAX: usize = FRAME_HEADER_BYTES + BODY_BYTES_MAX;
/// One frame before the handshake is finished: a hello or its answer, with every text at its bound.
pub const HANDSHAKE_FRAME_BYTES_MAX: usize = 4 << 10;
/// A name or an address in a hello.
pub const TEXT_BYTES_MAX: usize = 256;
/// A value that always fits a client's request. Larger ones would delay the other requests of their connection.
pub const CLIENT_VALUE_BYTES_MAX: usize = 64 << 10;
/// Body of a client's request: that value, a key and a context of 4 KiB each, and the other fields.
pub const CLIENT_BODY_BYTES_MAX: usize = CLIENT_VALUE_BYTES_MAX + (16 << 10);
/// Requests of one client's connection that are served at once: as many as one address may have over HTTP by default.
pub const CLIENT_IN_FLIGHT_MAX: usize = 256;

const _: () = assert!(4 * KEY_BYTES_MAX <= BODY_HEADROOM_BYTES);
const _: () = assert!(MUTATION_BYTES_MAX + FRAME_HEADER_BYTES <= FRAME_BYTES_MAX);
const _: () = assert!(FRAME_HEADER_BYTES + 8 * TEXT_BYTES_MAX <= HANDSHAKE_FRAME_BYTES_MAX);
