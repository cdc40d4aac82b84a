//! Makes the byte stream of one connection out of envelopes.

use super::{
    envelope::{Framing, HEADER_BYTES, Opcode, flags},
    limits::{COMPRESSED_FROM_BYTES, SEGMENT_BYTES_MAX},
    segment::put_segment,
    version::Version,
};
use bytes::{BufMut, BytesMut};

/// The header of an envelope to be written.
#[derive(Clone, Copy, Debug)]
pub struct Head {
    /// The bit that marks a response, or 0.
    pub direction: u8,
    pub version: Version,
    pub flags: u8,
    pub stream: i16,
    pub opcode: Opcode,
}

/// Encodes the stream of one connection.
///
/// Small envelopes that are pushed between two calls of `take` share a segment.
pub struct EnvelopeEncoder {
    framing: Framing,
    /// Whole envelopes that are in no segment yet.
    envelopes: BytesMut,
    /// Segments, ready to be sent.
    segments: BytesMut,
}

impl Default for EnvelopeEncoder {
    fn default() -> Self {
        EnvelopeEncoder { framing: Framing::PLAIN, envelopes: BytesMut::new(), segments: BytesMut::new() }
    }
}

impl EnvelopeEncoder {
    /// Writes the following messages in another framing. All earlier bytes must have been taken.
    pub fn set_framing(&mut self, framing: Framing) {
        assert!(self.envelopes.is_empty() && self.segments.is_empty(), "one stream has one framing at a time");
        self.framing = framing;
    }

    /// Bytes that wait to be taken.
    pub fn len(&self) -> usize {
        self.envelopes.len() + self.segments.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Makes room for further envelopes of about this many bytes, so that the buffer is not copied as it grows.
    pub fn reserve(&mut self, bytes: usize) {
        self.envelopes.reserve(bytes);
    }

    /// Everything that was pushed since the last call.
    pub fn take(&mut self) -> BytesMut {
        match self.framing {
            Framing::Envelopes { .. } => self.envelopes.split(),
            Framing::Segments { is_compressed } => {
                self.seal(is_compressed);
                self.segments.split()
            }
        }
    }

    /// Frees the buffers of a connection that may stay silent for long.
    pub fn release(&mut self) {
        assert!(self.is_empty(), "nothing waits to be sent");
        (self.envelopes, self.segments) = (BytesMut::new(), BytesMut::new());
    }

    pub(super) fn push(&mut self, head: Head, put_body: impl FnOnce(&mut BytesMut)) {
        let start = self.envelopes.len();
        self.envelopes.put_u8(head.direction | head.version.number());
        self.envelopes.put_u8(head.flags);
        self.envelopes.put_i16(head.stream);
        self.envelopes.put_u8(head.opcode as u8);
        self.envelopes.put_u32(0);
        put_body(&mut self.envelopes);
        match self.framing {
            Framing::Envelopes { compression: None } => self.set_length(start),
            Framing::Envelopes { compression: Some(compression) } => {
                let body = &self.envelopes[start + HEADER_BYTES..];
                let is_worth_it = body.len() >= COMPRESSED_FROM_BYTES && head.opcode != Opcode::Startup;
                if let Some(packed) = is_worth_it.then(|| compression.compress_body(body)).flatten() {
                    self.envelopes.truncate(start + HEADER_BYTES);
                    self.envelopes.put_slice(&packed);
                    self.envelopes[start + 1] |= flags::COMPRESSED;
                }
                self.set_length(start);
            }
            Framing::Segments { is_compressed } => {
                self.set_length(start);
                if self.envelopes.len() > SEGMENT_BYTES_MAX {
                    let last = self.envelopes.split_off(start);
                    self.seal(is_compressed);
                    self.envelopes = last;
                }
                if self.envelopes.len() > SEGMENT_BYTES_MAX {
                    for part in self.envelopes.split().chunks(SEGMENT_BYTES_MAX) {
                        put_segment(&mut self.segments, part, false, is_compressed);
                    }
                }
            }
        }
    }

    /// Writes the length of the body, which is known by now, into the header of the last envelope.
    fn set_length(&mut self, start: usize) {
        let (header, body) = self.envelopes[start..].split_at_mut(HEADER_BYTES);
        let Ok(length) = i32::try_from(body.len()) else { panic!("a message stays far below 2 GiB") };
        header[HEADER_BYTES - size_of::<i32>()..].copy_from_slice(&length.to_be_bytes());
    }

    /// Puts the envelopes that wait into a self-contained segment.
    fn seal(&mut self, is_compressed: bool) {
        if !self.envelopes.is_empty() {
            put_segment(&mut self.segments, &self.envelopes, true, is_compressed);
            self.envelopes.clear();
        }
    }
}
