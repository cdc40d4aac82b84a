//! Makes the byte stream of one connection out of envelopes.

use super::{
    checksum::crc32,
    envelope::{Framing, HEADER_BYTES, Opcode, flags},
    limits::{COMPRESSED_FROM_BYTES, SEGMENT_BYTES_MAX, SHARED_FROM_BYTES},
    segment::{close_segment, open_segment, put_header},
    version::Version,
};
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::VecDeque;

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
/// Small envelopes that are pushed between two calls of `take` share a segment. Large pages of rows are not copied, unless
/// they are compressed.
pub struct EnvelopeEncoder {
    framing: Framing,
    /// The stream before `buffer`, and its bytes.
    pieces: Vec<Bytes>,
    pieces_bytes: usize,
    buffer: BytesMut,
    /// Start of the payload in `buffer`, while a segment is open.
    payload_at: Option<usize>,
}

impl Default for EnvelopeEncoder {
    fn default() -> Self {
        let (pieces, buffer) = (Vec::new(), BytesMut::new());
        EnvelopeEncoder { framing: Framing::PLAIN, pieces, pieces_bytes: 0, buffer, payload_at: None }
    }
}

impl EnvelopeEncoder {
    /// Writes the following messages in another framing. All earlier bytes must have been taken.
    pub fn set_framing(&mut self, framing: Framing) {
        assert!(self.is_empty(), "one stream has one framing at a time");
        self.framing = framing;
    }

    /// Bytes that wait to be taken.
    pub fn len(&self) -> usize {
        self.pieces_bytes + self.buffer.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether rows of this size are sent without a copy.
    pub fn shares(&self, bytes: usize) -> bool {
        let is_plain = matches!(
            self.framing,
            Framing::Envelopes { compression: None } | Framing::Segments { is_compressed: false }
        );
        is_plain && bytes >= SHARED_FROM_BYTES
    }

    /// Makes room for further envelopes of about this many bytes, so that the buffer is not copied as it grows.
    pub fn reserve(&mut self, bytes: usize) {
        self.buffer.reserve(bytes);
    }

    /// Everything that was pushed since the last call.
    pub fn take(&mut self) -> BytesMut {
        self.close(true);
        if self.pieces.is_empty() {
            return self.buffer.split();
        }
        let (mut all, mut pieces) = (BytesMut::with_capacity(self.len()), VecDeque::new());
        self.take_pieces(&mut pieces);
        pieces.iter().for_each(|piece| all.put_slice(piece));
        all
    }

    /// As `take`, without a copy. Appends pieces that are not empty.
    pub fn take_pieces(&mut self, out: &mut impl Extend<Bytes>) {
        self.close(true);
        out.extend(self.pieces.drain(..));
        self.pieces_bytes = 0;
        if !self.buffer.is_empty() {
            out.extend([self.buffer.split().freeze()]);
        }
    }

    /// Frees the buffers of a connection that may stay silent for long.
    pub fn release(&mut self) {
        assert!(self.is_empty(), "nothing waits to be sent");
        (self.pieces, self.buffer) = (Vec::new(), BytesMut::new());
    }

    pub(super) fn push(&mut self, head: Head, put_body: impl FnOnce(&mut BytesMut)) {
        self.push_with_tail(head, put_body, &Bytes::new());
    }

    /// Appends an envelope whose body ends with `tail`.
    pub(super) fn push_with_tail(&mut self, head: Head, put_body: impl FnOnce(&mut BytesMut), tail: &Bytes) {
        let (copied, shared) =
            if self.shares(tail.len()) { (&[][..], tail.clone()) } else { (&tail[..], Bytes::new()) };
        let payload_at = self.open();
        let start = self.buffer.len();
        self.buffer.put_u8(head.direction | head.version.number());
        self.buffer.put_u8(head.flags);
        self.buffer.put_i16(head.stream);
        self.buffer.put_u8(head.opcode as u8);
        self.buffer.put_u32(0);
        put_body(&mut self.buffer);
        self.buffer.put_slice(copied);
        if let Framing::Envelopes { compression: Some(compression) } = self.framing {
            let body = &self.buffer[start + HEADER_BYTES..];
            let is_worth_it = body.len() >= COMPRESSED_FROM_BYTES && head.opcode != Opcode::Startup;
            if let Some(packed) = is_worth_it.then(|| compression.compress_body(body)).flatten() {
                self.buffer.truncate(start + HEADER_BYTES);
                self.buffer.put_slice(&packed);
                self.buffer[start + 1] |= flags::COMPRESSED;
            }
        }
        self.set_length(start, shared.len());
        match payload_at {
            None => self.append(shared),
            Some(payload_at) if shared.is_empty() && self.buffer.len() - payload_at <= SEGMENT_BYTES_MAX => {}
            Some(_) => {
                let front = Bytes::copy_from_slice(&self.buffer[start..]);
                self.buffer.truncate(start);
                self.close(true);
                self.put_segments([front, shared]);
            }
        }
    }

    /// Writes the length of the body, which is known by now, into the header of the last envelope.
    fn set_length(&mut self, start: usize, shared_bytes: usize) {
        let (header, body) = self.buffer[start..].split_at_mut(HEADER_BYTES);
        let Ok(length) = i32::try_from(body.len() + shared_bytes) else { panic!("a message stays far below 2 GiB") };
        header[HEADER_BYTES - size_of::<i32>()..].copy_from_slice(&length.to_be_bytes());
    }

    /// Appends an envelope that begins a segment, and fills as many as it needs.
    fn put_segments(&mut self, [mut front, mut shared]: [Bytes; 2]) {
        let is_self_contained = front.len() + shared.len() <= SEGMENT_BYTES_MAX;
        while !front.is_empty() || !shared.is_empty() {
            let first = front.split_to(front.len().min(SEGMENT_BYTES_MAX));
            let second = shared.split_to(shared.len().min(SEGMENT_BYTES_MAX - first.len()));
            if second.is_empty() {
                self.open();
                self.buffer.put_slice(&first);
                if !is_self_contained {
                    self.close(false);
                }
                continue;
            }
            let sum = crc32([&first[..], &second[..]]);
            put_header(&mut self.buffer, first.len() + second.len(), None, is_self_contained);
            self.buffer.put_slice(&first);
            self.append(second);
            self.buffer.put_u32_le(sum);
        }
    }

    /// Appends bytes to the stream while no segment is open.
    fn append(&mut self, bytes: Bytes) {
        if bytes.len() < SHARED_FROM_BYTES {
            return self.buffer.put_slice(&bytes);
        }
        self.pieces_bytes += self.buffer.len() + bytes.len();
        self.pieces.extend([self.buffer.split().freeze(), bytes]);
    }

    /// Begins a segment unless one is open. Returns the start of its payload; None if the framing has no segments.
    fn open(&mut self) -> Option<usize> {
        if let (Framing::Segments { is_compressed }, None) = (self.framing, self.payload_at) {
            open_segment(&mut self.buffer, is_compressed);
            self.payload_at = Some(self.buffer.len());
        }
        self.payload_at
    }

    /// Ends the open segment, if there is one.
    fn close(&mut self, is_self_contained: bool) {
        if let (Framing::Segments { is_compressed }, Some(payload_at)) = (self.framing, self.payload_at.take()) {
            close_segment(&mut self.buffer, payload_at, is_self_contained, is_compressed);
        }
    }
}
