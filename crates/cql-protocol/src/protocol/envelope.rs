//! The envelope: a header of 9 bytes and a body (section 2 of the specification).
//!
//! | bytes | |
//! |---|---|
//! | 1 | version; the highest bit marks a response |
//! | 1 | flags |
//! | 2 | stream: the client's number of the request, repeated in its response; −1 for events |
//! | 1 | opcode |
//! | 4 | length of the body |
//!
//! All numbers are big-endian.

use super::{compression::Compression, version::Version};
use bytes::Bytes;

pub const HEADER_BYTES: usize = 9;
/// The bit of the version's byte that marks a response.
pub const RESPONSE: u8 = 0x80;

/// Flags of an envelope.
pub mod flags {
    pub const COMPRESSED: u8 = 0x01;
    pub const TRACING: u8 = 0x02;
    pub const CUSTOM_PAYLOAD: u8 = 0x04;
    pub const WARNINGS: u8 = 0x08;
}

/// The kind of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opcode {
    Error = 0x00,
    Startup = 0x01,
    Ready = 0x02,
    Authenticate = 0x03,
    Options = 0x05,
    Supported = 0x06,
    Query = 0x07,
    Result = 0x08,
    Prepare = 0x09,
    Execute = 0x0a,
    Register = 0x0b,
    Event = 0x0c,
    Batch = 0x0d,
    AuthResponse = 0x0f,
    AuthSuccess = 0x10,
}

impl Opcode {
    const ALL: [Opcode; 15] = [
        Opcode::Error,
        Opcode::Startup,
        Opcode::Ready,
        Opcode::Authenticate,
        Opcode::Options,
        Opcode::Supported,
        Opcode::Query,
        Opcode::Result,
        Opcode::Prepare,
        Opcode::Execute,
        Opcode::Register,
        Opcode::Event,
        Opcode::Batch,
        Opcode::AuthResponse,
        Opcode::AuthSuccess,
    ];

    pub fn of_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|opcode| *opcode as u8 == code)
    }
}

/// The framing of envelopes on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// One behind the other: all of version 4, and version 5 until READY.
    Envelopes { compression: Option<Compression> },
    /// In segments with checksums: version 5 from READY on.
    Segments { is_compressed: bool },
}

impl Framing {
    /// Before STARTUP is answered.
    pub const PLAIN: Framing = Framing::Envelopes { compression: None };

    /// After STARTUP has agreed on a compression.
    pub fn agreed(version: Version, compression: Option<Compression>) -> Self {
        match version {
            Version::V3 | Version::V4 => Framing::Envelopes { compression },
            Version::V5 => Framing::Segments { is_compressed: compression.is_some() },
        }
    }
}

/// A received message whose body is not read yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    pub version: Version,
    pub stream: i16,
    pub flags: u8,
    /// As it was received: it may be unknown.
    pub opcode: u8,
    /// The body, decompressed.
    pub body: Bytes,
}

/// The header of an envelope as it was received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The number of the version, which may be unknown.
    pub version: u8,
    pub is_response: bool,
    pub flags: u8,
    pub stream: i16,
    pub opcode: u8,
    pub body_bytes: u32,
}

impl Header {
    /// `None` if `bytes` are too few.
    pub fn read(bytes: &[u8]) -> Option<Self> {
        let [version, flags, stream @ .., opcode, a, b, c, d] = *bytes.first_chunk::<HEADER_BYTES>()?;
        Some(Header {
            version: version & !RESPONSE,
            is_response: version & RESPONSE != 0,
            flags,
            stream: i16::from_be_bytes(stream),
            opcode,
            body_bytes: u32::from_be_bytes([a, b, c, d]),
        })
    }
}
