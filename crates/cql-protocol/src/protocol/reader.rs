//! Reads the notations of the specification (section 3) out of a received body. Texts and bytes are slices of it.

use bytes::{Buf, Bytes};
use bytestring::ByteString;
use std::net::IpAddr;
use uuid::Uuid;

/// Errors of decoding a message body. The request was not carried out, and the connection stays open.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    #[error("the message ends within its {what}")]
    Short { what: &'static str },
    #[error("{bytes} bytes follow the end of the message")]
    Trailing { bytes: usize },
    #[error("the {what} is not UTF-8")]
    NotUtf8 { what: &'static str },
    #[error("{code:#x} is not a known {what}")]
    Unknown { what: &'static str, code: i64 },
    #[error("{name:?} is not a known {what}")]
    UnknownName { what: &'static str, name: String },
    #[error("the length {length} of a {what} is impossible")]
    Length { what: &'static str, length: i64 },
    #[error("the timestamp {0} is reserved")]
    Timestamp(i64),
    #[error("the values of a batch cannot have names")]
    NamedInBatch,
    #[error("types are nested deeper than {max}")]
    TooDeep { max: usize },
    #[error("the compressed message cannot be unpacked")]
    Compression,
    #[error("the message is compressed, but no compression was agreed on")]
    NotAgreed,
    #[error("unpacked, the message has {bytes} bytes, more than the {max} that are accepted")]
    TooLarge { bytes: usize, max: usize },
}

/// The rest of a body.
pub struct Reader {
    rest: Bytes,
}

macro_rules! numbers {
    ($($name:ident: $type:ty = $get:ident),+ $(,)?) => {$(
        pub fn $name(&mut self, what: &'static str) -> Result<$type, BodyError> {
            self.rest.$get().map_err(|_| BodyError::Short { what })
        }
    )+};
}

impl Reader {
    pub fn new(body: Bytes) -> Self {
        Reader { rest: body }
    }

    numbers! {
        u8: u8 = try_get_u8,
        u16: u16 = try_get_u16,
        u32: u32 = try_get_u32,
        u64: u64 = try_get_u64,
        i32: i32 = try_get_i32,
        i64: i64 = try_get_i64,
    }

    pub fn take(&mut self, length: usize, what: &'static str) -> Result<Bytes, BodyError> {
        if length > self.rest.len() {
            return Err(BodyError::Short { what });
        }
        Ok(self.rest.split_to(length))
    }

    /// The bytes that are left, without taking them.
    pub fn peek(&self) -> &[u8] {
        &self.rest
    }

    /// `[string]`
    pub fn string(&mut self, what: &'static str) -> Result<ByteString, BodyError> {
        let length = self.u16(what)?;
        text(self.take(length.into(), what)?, what)
    }

    /// `[long string]`
    pub fn long_string(&mut self, what: &'static str) -> Result<ByteString, BodyError> {
        let length = self.i32(what)?;
        let length = usize::try_from(length).map_err(|_| BodyError::Length { what, length: length.into() })?;
        text(self.take(length, what)?, what)
    }

    /// `[short bytes]`
    pub fn short_bytes(&mut self, what: &'static str) -> Result<Bytes, BodyError> {
        let length = self.u16(what)?;
        self.take(length.into(), what)
    }

    /// `[bytes]`; `None` is null.
    pub fn bytes(&mut self, what: &'static str) -> Result<Option<Bytes>, BodyError> {
        match usize::try_from(self.i32(what)?) {
            Ok(length) => self.take(length, what).map(Some),
            Err(_) => Ok(None),
        }
    }

    /// A list of entries behind a count of 16 bits. The count reserves a few entries at most.
    pub fn list<T>(
        &mut self,
        what: &'static str,
        mut entry: impl FnMut(&mut Self) -> Result<T, BodyError>,
    ) -> Result<Vec<T>, BodyError> {
        let count = self.u16(what)?;
        let mut entries = Vec::with_capacity(usize::from(count).min(self.rest.len()).min(64));
        for _ in 0..count {
            entries.push(entry(self)?);
        }
        Ok(entries)
    }

    /// `[uuid]`
    pub fn uuid(&mut self, what: &'static str) -> Result<Uuid, BodyError> {
        let high = u128::from(self.i64(what)?.cast_unsigned());
        Ok(Uuid::from_u128(high << 64 | u128::from(self.i64(what)?.cast_unsigned())))
    }

    /// `[inetaddr]`: an address without a port.
    pub fn address(&mut self, what: &'static str) -> Result<IpAddr, BodyError> {
        match self.u8(what)? {
            4 => self.u32(what).map(|bits| IpAddr::from(bits.to_be_bytes())),
            16 => self.uuid(what).map(|bits| IpAddr::from(*bits.as_bytes())),
            length => Err(BodyError::Length { what, length: length.into() }),
        }
    }

    /// Checks that nothing is left.
    pub fn finish(self) -> Result<(), BodyError> {
        match self.rest.len() {
            0 => Ok(()),
            bytes => Err(BodyError::Trailing { bytes }),
        }
    }
}

fn text(bytes: Bytes, what: &'static str) -> Result<ByteString, BodyError> {
    ByteString::try_from(bytes).map_err(|_| BodyError::NotUtf8 { what })
}
