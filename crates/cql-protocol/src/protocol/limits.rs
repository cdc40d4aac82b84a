//! Bounds of messages, each with its reason.

/// Body of a request, before and after decompression. A batch has at most 16 MiB, and its statements' texts and the
/// parameters come on top.
pub const REQUEST_BYTES_MAX: usize = 17 << 20;
/// Body of a response that a client accepts: the protocol's own bound.
pub const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// Payload of a segment of version 5: its length has 17 bits.
pub const SEGMENT_BYTES_MAX: usize = (1 << 17) - 1;
/// Bodies below this are sent as they are, because compression would gain less than it costs.
pub const COMPRESSED_FROM_BYTES: usize = 512;
/// Size from which rows are sent from the memory of their page. Smaller ones cost less to copy than to write as a piece.
pub const SHARED_FROM_BYTES: usize = 8 << 10;
/// Types nested within types that a client reads, so that a response cannot exhaust its stack.
pub const TYPE_DEPTH_MAX: usize = 32;
/// Bytes of a text with a length of 16 bits. Longer ones of our own, which are messages, are cut.
pub const STRING_BYTES_MAX: usize = u16::MAX as usize;

const _: () = assert!(REQUEST_BYTES_MAX > kula_types::limits::MUTATION_BYTES_MAX);
const _: () = assert!(REQUEST_BYTES_MAX < RESPONSE_BYTES_MAX);
