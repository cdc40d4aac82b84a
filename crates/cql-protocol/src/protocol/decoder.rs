//! Cuts a received byte stream into envelopes.
//!
//! Memory grows only in proportion to the bytes that have arrived, up to the bound of a body. A larger envelope is skipped as it
//! arrives, and the connection goes on.

use super::{
    compression::Compression,
    envelope::{Envelope, Framing, HEADER_BYTES, Header, flags},
    reader::BodyError,
    segment::{SegmentError, take_segment},
    version::Version,
};
use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Bytes of an envelope from which its rest is read into place, and the room that is made for each of them at a time.
const IN_PLACE_FROM_BYTES: usize = 8 << 10;
const ROOM_PER_ARRIVED_BYTE: usize = 8;

/// The next thing in the stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decoded {
    Envelope(Envelope),
    /// A message whose body cannot be taken. The stream goes on behind it.
    Unreadable {
        version: Version,
        stream: i16,
        error: BodyError,
    },
}

/// The stream makes no sense any more, so the connection must end.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FramingError {
    /// Drivers look for these words, and try another version.
    #[error("Invalid or unsupported protocol version ({version}); supported versions are ({})", supported())]
    Version { version: u8, stream: i16 },
    #[error("a message came that goes in the other direction")]
    Direction { stream: i16 },
    #[error(transparent)]
    Segment(#[from] SegmentError),
    #[error("a segment does not end where its messages end")]
    Boundary,
}

fn supported() -> String {
    Version::SPOKEN.map(|version| version.to_string()).join(", ")
}

/// Decodes the stream of one connection.
pub struct EnvelopeDecoder {
    /// Whether responses are expected, as by a client.
    of_responses: bool,
    body_bytes_max: usize,
    framing: Framing,
    received: BytesMut,
    /// Whole envelopes of a self-contained segment.
    segment: Bytes,
    /// The received part of an envelope that fills several segments.
    parts: BytesMut,
    /// Bytes of a body that are still skipped.
    skipping: usize,
}

impl EnvelopeDecoder {
    /// A server's side: requests of at most `body_bytes_max` bytes each.
    pub fn of_requests(body_bytes_max: usize) -> Self {
        EnvelopeDecoder {
            of_responses: false,
            body_bytes_max,
            framing: Framing::PLAIN,
            received: BytesMut::new(),
            segment: Bytes::new(),
            parts: BytesMut::new(),
            skipping: 0,
        }
    }

    /// A client's side.
    pub fn of_responses(body_bytes_max: usize) -> Self {
        EnvelopeDecoder { of_responses: true, ..Self::of_requests(body_bytes_max) }
    }

    /// Reads the following bytes in another framing.
    pub fn set_framing(&mut self, framing: Framing) {
        self.framing = framing;
    }

    /// Takes larger bodies from now on.
    pub fn raise_bound(&mut self, body_bytes_max: usize) {
        self.body_bytes_max = self.body_bytes_max.max(body_bytes_max);
    }

    pub fn extend(&mut self, bytes: &[u8]) {
        self.received.extend_from_slice(bytes);
    }

    /// Room for the rest of a large envelope, which may be filled in place of a call of `extend`. That saves the copy into
    /// the decoder and those of a growing buffer. None unless the start of such an envelope is all that has arrived.
    pub fn room(&mut self) -> Option<impl BufMut> {
        let arrived = self.received.len();
        if arrived < IN_PLACE_FROM_BYTES || !matches!(self.framing, Framing::Envelopes { .. }) {
            return None;
        }
        let missing = (HEADER_BYTES + self.awaited_bytes()).checked_sub(arrived).filter(|missing| *missing > 0)?;
        if self.received.capacity() - arrived < missing.min(arrived) {
            self.received.reserve(missing.min(arrived * ROOM_PER_ARRIVED_BYTE));
        }
        Some((&mut self.received).limit(missing))
    }

    /// Whether the stream stands between two envelopes.
    pub fn is_between(&self) -> bool {
        self.received.is_empty() && self.segment.is_empty() && self.parts.is_empty() && self.skipping == 0
    }

    /// Bytes that arrived and are in no envelope yet.
    pub fn buffered_bytes(&self) -> usize {
        self.received.len() + self.segment.len() + self.parts.len()
    }

    /// Bytes of the envelope of which a part has arrived, as far as they are kept; 0 if its length is unknown.
    pub fn awaited_bytes(&self) -> usize {
        let received = match self.framing {
            Framing::Envelopes { .. } => &self.received,
            Framing::Segments { .. } => &self.parts,
        };
        let header = Header::read(received).filter(|_| self.skipping == 0);
        header.map_or(0, |header| header.body_bytes as usize).min(self.body_bytes_max)
    }

    /// Frees the buffers of a connection that may stay silent for long.
    pub fn release(&mut self) {
        if self.is_between() {
            (self.received, self.segment, self.parts) = (BytesMut::new(), Bytes::new(), BytesMut::new());
        }
    }

    /// The next envelope; `None` until more bytes have arrived.
    pub fn next_envelope(&mut self) -> Result<Option<Decoded>, FramingError> {
        match self.framing {
            Framing::Envelopes { compression } => {
                let skipped = self.skipping.min(self.received.len());
                self.received.advance(skipped);
                self.skipping -= skipped;
                if self.skipping > 0 {
                    return Ok(None);
                }
                let Some(header) = self.header(&self.received)? else { return Ok(None) };
                if header.body_bytes as usize > self.body_bytes_max {
                    self.received.advance(HEADER_BYTES);
                    self.skipping = header.body_bytes as usize;
                    return Ok(Some(self.too_large(header)));
                }
                let bytes = HEADER_BYTES + header.body_bytes as usize;
                if self.received.len() < bytes {
                    return Ok(None);
                }
                let body = self.received.split_to(bytes).freeze().slice(HEADER_BYTES..);
                Ok(Some(self.envelope(header, body, compression)))
            }
            Framing::Segments { is_compressed } => self.next_of_segments(is_compressed),
        }
    }

    fn next_of_segments(&mut self, is_compressed: bool) -> Result<Option<Decoded>, FramingError> {
        loop {
            if !self.segment.is_empty() {
                let header = self.header(&self.segment)?.ok_or(FramingError::Boundary)?;
                let bytes = HEADER_BYTES.saturating_add(header.body_bytes as usize);
                if self.segment.len() < bytes {
                    return Err(FramingError::Boundary);
                }
                let body = self.segment.split_to(bytes).slice(HEADER_BYTES..);
                return Ok(Some(self.envelope(header, body, None)));
            }
            let Some(segment) = take_segment(&mut self.received, is_compressed)? else { return Ok(None) };
            if !segment.is_self_contained {
                if let Some(decoded) = self.join_part(&segment.payload)? {
                    return Ok(Some(decoded));
                }
            } else if self.parts.is_empty() && self.skipping == 0 {
                self.segment = segment.payload;
            } else {
                return Err(FramingError::Boundary);
            }
        }
    }

    /// Adds a part of an envelope that fills several segments. The last one completes it.
    fn join_part(&mut self, part: &[u8]) -> Result<Option<Decoded>, FramingError> {
        if self.skipping > 0 {
            self.skipping = self.skipping.checked_sub(part.len()).ok_or(FramingError::Boundary)?;
            return Ok(None);
        }
        self.parts.extend_from_slice(part);
        let Some(header) = self.header(&self.parts)? else { return Ok(None) };
        let bytes = HEADER_BYTES.saturating_add(header.body_bytes as usize);
        if header.body_bytes as usize > self.body_bytes_max {
            self.skipping = bytes.checked_sub(self.parts.len()).ok_or(FramingError::Boundary)?;
            self.parts = BytesMut::new();
            return Ok(Some(self.too_large(header)));
        }
        match self.parts.len().cmp(&bytes) {
            std::cmp::Ordering::Less => Ok(None),
            std::cmp::Ordering::Equal => {
                let body = self.parts.split().freeze().slice(HEADER_BYTES..);
                Ok(Some(self.envelope(header, body, None)))
            }
            std::cmp::Ordering::Greater => Err(FramingError::Boundary),
        }
    }

    /// The header at the start of `bytes`, of a version and direction that are read here.
    fn header(&self, bytes: &[u8]) -> Result<Option<Header>, FramingError> {
        // Versions 1 and 2 have a header of 8 bytes, so their clients may send no ninth.
        if let Some(version @ 0..3) = bytes.first().map(|first| first & !super::envelope::RESPONSE) {
            return Err(FramingError::Version { version, stream: 0 });
        }
        let Some(header) = Header::read(bytes) else { return Ok(None) };
        let Header { version, stream, .. } = header;
        if Version::of_number(version).is_none() {
            return Err(FramingError::Version { version, stream });
        }
        if header.is_response != self.of_responses {
            return Err(FramingError::Direction { stream });
        }
        Ok(Some(header))
    }

    fn too_large(&self, header: Header) -> Decoded {
        let error = BodyError::TooLarge { bytes: header.body_bytes as usize, max: self.body_bytes_max };
        Decoded::Unreadable { version: version_of(header), stream: header.stream, error }
    }

    fn envelope(&self, header: Header, body: Bytes, compression: Option<Compression>) -> Decoded {
        let (version, stream) = (version_of(header), header.stream);
        let body = match compression {
            // Version 5 compresses segments and ignores this flag (its specification, 2.4.1.2), which the Java driver sets.
            _ if header.flags & flags::COMPRESSED == 0 || version == Version::V5 => Ok(body),
            Some(compression) => compression.decompress_body(&body, self.body_bytes_max),
            None => Err(BodyError::NotAgreed),
        };
        match body {
            Ok(body) => {
                Decoded::Envelope(Envelope { version, stream, flags: header.flags, opcode: header.opcode, body })
            }
            Err(error) => Decoded::Unreadable { version, stream, error },
        }
    }
}

fn version_of(header: Header) -> Version {
    match Version::of_number(header.version) {
        Some(version) => version,
        None => unreachable!("`EnvelopeDecoder::header` refuses unknown versions"),
    }
}
