//! The parameters of a request: those of any statement or batch, and those of a single statement.

use super::{
    consistency::Consistency,
    reader::{BodyError, Reader},
    values::Values,
    version::Version,
    writer::{put_bytes, put_string},
};
use bytes::{BufMut, Bytes, BytesMut};
use bytestring::ByteString;

/// Flags: one byte in version 4, four in version 5.
mod flag {
    pub const VALUES: u32 = 0x01;
    pub const SKIP_METADATA: u32 = 0x02;
    pub const PAGE_SIZE: u32 = 0x04;
    pub const PAGING_STATE: u32 = 0x08;
    pub const SERIAL_CONSISTENCY: u32 = 0x10;
    pub const TIMESTAMP: u32 = 0x20;
    pub const NAMES: u32 = 0x40;
    pub const KEYSPACE: u32 = 0x80;
    pub const NOW: u32 = 0x100;

    pub const OF_V4: u32 = 0x7f;
    pub const OF_V5: u32 = 0x1ff;
    /// The flags that a batch has too.
    pub const OF_BATCH: u32 = SERIAL_CONSISTENCY | TIMESTAMP | KEYSPACE | NOW;
}

/// The options that a statement and a batch have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestOptions {
    pub consistency: Consistency,
    /// The level at which a conditional write is decided.
    pub serial_consistency: Option<Consistency>,
    /// The client's time of the request, in µs since 1970. Drivers send the same one when they repeat a request.
    pub timestamp_micros: Option<i64>,
    /// The keyspace for unqualified names, which overrides that of the connection. Version 5 only.
    pub keyspace: Option<ByteString>,
    /// The time at which lifetimes are judged, in seconds since 1970: tests of drivers set it. Version 5 only.
    pub now_seconds: Option<i32>,
}

/// The parameters of a QUERY or an EXECUTE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryParameters {
    pub options: RequestOptions,
    pub values: Values,
    /// Whether the client knows the columns of the result already.
    pub skips_metadata: bool,
    /// Rows of a page; `None` asks for all rows at once.
    pub page_size: Option<u32>,
    /// The start of the page: the paging state of the previous one.
    pub paging_state: Option<Bytes>,
}

impl RequestOptions {
    pub fn new(consistency: Consistency) -> Self {
        RequestOptions {
            consistency,
            serial_consistency: None,
            timestamp_micros: None,
            keyspace: None,
            now_seconds: None,
        }
    }

    pub(super) fn read_of_batch(reader: &mut Reader, version: Version) -> Result<Self, BodyError> {
        let consistency = Consistency::of_code(reader.u16("consistency level")?)?;
        let flags = read_flags(reader, version)?;
        match flags & !flag::OF_BATCH {
            0 => Self::read(consistency, flags, reader),
            others if others & flag::NAMES != 0 => Err(BodyError::NamedInBatch),
            others => Err(BodyError::Unknown { what: "flag of a batch", code: others.into() }),
        }
    }

    pub(super) fn put_of_batch(&self, out: &mut BytesMut, version: Version) {
        out.put_u16(self.consistency.code());
        put_flags(out, version, self.flags());
        self.put(out, version);
    }

    /// Reads the options after the flags, and for a statement its own parameters.
    fn read(consistency: Consistency, flags: u32, reader: &mut Reader) -> Result<Self, BodyError> {
        let has = |flag| flags & flag != 0;
        let mut options = RequestOptions::new(consistency);
        if has(flag::SERIAL_CONSISTENCY) {
            options.serial_consistency = Some(Consistency::of_code(reader.u16("serial consistency level")?)?);
        }
        if has(flag::TIMESTAMP) {
            let micros = reader.i64("timestamp")?;
            if micros == i64::MIN {
                return Err(BodyError::Timestamp(micros));
            }
            options.timestamp_micros = Some(micros);
        }
        if has(flag::KEYSPACE) {
            options.keyspace = Some(reader.string("keyspace")?);
        }
        if has(flag::NOW) {
            options.now_seconds = Some(reader.i32("current time")?);
        }
        Ok(options)
    }

    fn flags(&self) -> u32 {
        union([
            (self.serial_consistency.is_some(), flag::SERIAL_CONSISTENCY),
            (self.timestamp_micros.is_some(), flag::TIMESTAMP),
            (self.keyspace.is_some(), flag::KEYSPACE),
            (self.now_seconds.is_some(), flag::NOW),
        ])
    }

    fn put(&self, out: &mut BytesMut, version: Version) {
        if let Some(level) = self.serial_consistency {
            out.put_u16(level.code());
        }
        if let Some(micros) = self.timestamp_micros {
            out.put_i64(micros);
        }
        if version < Version::V5 {
            return;
        }
        if let Some(keyspace) = &self.keyspace {
            put_string(out, keyspace);
        }
        if let Some(seconds) = self.now_seconds {
            out.put_i32(seconds);
        }
    }
}

impl QueryParameters {
    pub fn new(consistency: Consistency, values: Values) -> Self {
        QueryParameters {
            options: RequestOptions::new(consistency),
            values,
            skips_metadata: false,
            page_size: None,
            paging_state: None,
        }
    }

    pub(super) fn read(reader: &mut Reader, version: Version) -> Result<Self, BodyError> {
        let consistency = Consistency::of_code(reader.u16("consistency level")?)?;
        let flags = read_flags(reader, version)?;
        let has = |flag| flags & flag != 0;
        let values = if has(flag::VALUES) {
            Values::read(reader, has(flag::NAMES))?.meant_in(version)
        } else {
            Values::default()
        };
        let page_size = if has(flag::PAGE_SIZE) { Some(reader.i32("page size")?) } else { None };
        let paging_state = if has(flag::PAGING_STATE) { reader.bytes("paging state")? } else { None };
        Ok(QueryParameters {
            values,
            skips_metadata: has(flag::SKIP_METADATA),
            // Drivers send 0 or −1 for a result without pages.
            page_size: page_size.and_then(|size| u32::try_from(size).ok()).filter(|size| *size > 0),
            paging_state,
            options: RequestOptions::read(consistency, flags, reader)?,
        })
    }

    pub(super) fn put(&self, out: &mut BytesMut, version: Version) {
        out.put_u16(self.options.consistency.code());
        put_flags(out, version, self.flags() | self.options.flags());
        if !self.values.is_empty() {
            self.values.put(out);
        }
        if let Some(size) = self.page_size {
            out.put_i32(i32::try_from(size).unwrap_or(i32::MAX));
        }
        if let Some(state) = &self.paging_state {
            put_bytes(out, Some(state));
        }
        self.options.put(out, version);
    }

    fn flags(&self) -> u32 {
        union([
            (!self.values.is_empty(), flag::VALUES),
            (!self.values.is_empty() && self.values.has_names(), flag::NAMES),
            (self.skips_metadata, flag::SKIP_METADATA),
            (self.page_size.is_some(), flag::PAGE_SIZE),
            (self.paging_state.is_some(), flag::PAGING_STATE),
        ])
    }
}

fn union<const N: usize>(flags: [(bool, u32); N]) -> u32 {
    flags.into_iter().filter(|(is_set, _)| *is_set).fold(0, |all, (_, flag)| all | flag)
}

fn read_flags(reader: &mut Reader, version: Version) -> Result<u32, BodyError> {
    let (flags, known) = match version {
        Version::V3 | Version::V4 => (reader.u8("flags")?.into(), flag::OF_V4),
        Version::V5 => (reader.u32("flags")?, flag::OF_V5),
    };
    if flags & !known != 0 {
        return Err(BodyError::Unknown { what: "flag of a request", code: flags.into() });
    }
    Ok(flags)
}

/// Flags that version 4 lacks are not sent.
fn put_flags(out: &mut BytesMut, version: Version, flags: u32) {
    match version {
        Version::V3 | Version::V4 => out.put_u8((flags & flag::OF_V4).to_be_bytes()[3]),
        Version::V5 => out.put_u32(flags),
    }
}
