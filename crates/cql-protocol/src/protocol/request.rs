//! The requests that clients send.

use super::{
    encoder::{EnvelopeEncoder, Head},
    envelope::{Envelope, Opcode, flags},
    event::EventKinds,
    parameters::{QueryParameters, RequestOptions},
    reader::{BodyError, Reader},
    values::Values,
    version::Version,
    writer::{put_bytes, put_count, put_long_string, put_short_bytes, put_string},
};
use bytes::{BufMut, Bytes, BytesMut};
use bytestring::ByteString;
use kula_types::Secret;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Asks which versions and compressions are spoken. Also serves as a heartbeat.
    Options,
    /// Begins the conversation. Keys and values: `CQL_VERSION`, `COMPRESSION`, `DRIVER_NAME`, and any others.
    Startup(Vec<(ByteString, ByteString)>),
    /// Logs in after AUTHENTICATE. For SASL PLAIN the token holds the password, so it must never be logged.
    AuthResponse(Option<Secret<Bytes>>),
    /// Asks for events.
    Register(EventKinds),
    Statement(StatementRequest),
}

/// A request that needs the database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatementRequest {
    /// Whether the client wants to see later how the request went.
    pub is_traced: bool,
    pub operation: Operation,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    Query {
        text: ByteString,
        parameters: QueryParameters,
    },
    Prepare {
        text: ByteString,
        /// The keyspace of names without one. Version 5 only.
        keyspace: Option<ByteString>,
    },
    Execute {
        id: Bytes,
        /// Identifies the result columns that the client knows. Version 5 only, and there always present.
        result_metadata_id: Option<Bytes>,
        parameters: QueryParameters,
    },
    Batch(Batch),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub kind: BatchKind,
    pub statements: Vec<BatchStatement>,
    pub options: RequestOptions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchKind {
    Logged,
    Unlogged,
    Counter,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchStatement {
    pub statement: StatementId,
    pub values: Values,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StatementId {
    Text(ByteString),
    Prepared(Bytes),
}

/// The flag of a PREPARE in version 5 that names a keyspace.
const PREPARE_KEYSPACE: u32 = 0x01;

impl Request {
    pub fn read(envelope: Envelope) -> Result<Self, BodyError> {
        let Envelope { version, flags, opcode, body, .. } = envelope;
        let mut reader = Reader::new(body);
        if flags & flags::CUSTOM_PAYLOAD != 0 {
            // Payloads are for plug-ins of Cassandra. Without one for them they have no effect there either.
            reader.list("custom payload", |entry| {
                Ok((entry.string("custom payload")?, entry.bytes("custom payload")?))
            })?;
        }
        let statement =
            |operation| Request::Statement(StatementRequest { is_traced: flags & flags::TRACING != 0, operation });
        let request = match Opcode::of_code(opcode) {
            Some(Opcode::Options) => Request::Options,
            Some(Opcode::Startup) => Request::Startup(
                reader.list("options", |entry| Ok((entry.string("options")?, entry.string("options")?)))?,
            ),
            Some(Opcode::AuthResponse) => Request::AuthResponse(reader.bytes("token")?.map(Secret::from)),
            Some(Opcode::Register) => Request::Register(EventKinds::read(&mut reader)?),
            Some(Opcode::Query) => {
                let text = reader.long_string("statement")?;
                statement(Operation::Query { text, parameters: QueryParameters::read(&mut reader, version)? })
            }
            Some(Opcode::Prepare) => statement(read_prepare(&mut reader, version)?),
            Some(Opcode::Execute) => statement(read_execute(&mut reader, version)?),
            Some(Opcode::Batch) => statement(Operation::Batch(Batch::read(&mut reader, version)?)),
            Some(
                Opcode::Error
                | Opcode::Ready
                | Opcode::Supported
                | Opcode::Result
                | Opcode::Event
                | Opcode::Authenticate
                | Opcode::AuthSuccess,
            )
            | None => {
                return Err(BodyError::Unknown { what: "request", code: opcode.into() });
            }
        };
        reader.finish()?;
        Ok(request)
    }

    /// Appends the request to a client's stream. `stream` comes back with the response.
    pub fn put(&self, version: Version, stream: i16, out: &mut EnvelopeEncoder) {
        let (opcode, is_traced) = match self {
            Request::Options => (Opcode::Options, false),
            Request::Startup(_) => (Opcode::Startup, false),
            Request::AuthResponse(_) => (Opcode::AuthResponse, false),
            Request::Register(_) => (Opcode::Register, false),
            Request::Statement(StatementRequest { is_traced, operation }) => {
                let opcode = match operation {
                    Operation::Query { .. } => Opcode::Query,
                    Operation::Prepare { .. } => Opcode::Prepare,
                    Operation::Execute { .. } => Opcode::Execute,
                    Operation::Batch(_) => Opcode::Batch,
                };
                (opcode, *is_traced)
            }
        };
        let flags = if is_traced { flags::TRACING } else { 0 };
        out.push(Head { direction: 0, version, flags, stream, opcode }, |body| self.put_body(body, version));
    }

    fn put_body(&self, out: &mut BytesMut, version: Version) {
        match self {
            Request::Options => {}
            Request::Startup(options) => {
                put_count(out, options.len());
                for (key, value) in options {
                    put_string(out, key);
                    put_string(out, value);
                }
            }
            Request::AuthResponse(token) => put_bytes(out, token.as_ref().map(|token| &token.expose()[..])),
            Request::Register(kinds) => kinds.put(out),
            Request::Statement(StatementRequest { operation, .. }) => operation.put(out, version),
        }
    }
}

impl Operation {
    fn put(&self, out: &mut BytesMut, version: Version) {
        match self {
            Operation::Query { text, parameters } => {
                put_long_string(out, text);
                parameters.put(out, version);
            }
            Operation::Prepare { text, keyspace } => {
                put_long_string(out, text);
                if version >= Version::V5 {
                    out.put_u32(if keyspace.is_some() { PREPARE_KEYSPACE } else { 0 });
                    if let Some(keyspace) = keyspace {
                        put_string(out, keyspace);
                    }
                }
            }
            Operation::Execute { id, result_metadata_id, parameters } => {
                put_short_bytes(out, id);
                if version >= Version::V5 {
                    put_short_bytes(out, result_metadata_id.as_deref().unwrap_or_default());
                }
                parameters.put(out, version);
            }
            Operation::Batch(batch) => batch.put(out, version),
        }
    }
}

fn read_prepare(reader: &mut Reader, version: Version) -> Result<Operation, BodyError> {
    let text = reader.long_string("statement")?;
    let flags = if version >= Version::V5 { reader.u32("flags")? } else { 0 };
    let keyspace = match flags {
        0 => None,
        PREPARE_KEYSPACE => Some(reader.string("keyspace")?),
        _ => return Err(BodyError::Unknown { what: "flag of a PREPARE", code: flags.into() }),
    };
    Ok(Operation::Prepare { text, keyspace })
}

fn read_execute(reader: &mut Reader, version: Version) -> Result<Operation, BodyError> {
    let id = reader.short_bytes("id of a prepared statement")?;
    let result_metadata_id =
        if version >= Version::V5 { Some(reader.short_bytes("id of result metadata")?) } else { None };
    Ok(Operation::Execute { id, result_metadata_id, parameters: QueryParameters::read(reader, version)? })
}

impl Batch {
    fn read(reader: &mut Reader, version: Version) -> Result<Self, BodyError> {
        let kind = match reader.u8("kind of batch")? {
            0 => BatchKind::Logged,
            1 => BatchKind::Unlogged,
            2 => BatchKind::Counter,
            code => return Err(BodyError::Unknown { what: "kind of batch", code: code.into() }),
        };
        let statements = reader.list("statements of a batch", |reader| {
            let statement = match reader.u8("statements of a batch")? {
                0 => StatementId::Text(reader.long_string("statement")?),
                1 => StatementId::Prepared(reader.short_bytes("id of a prepared statement")?),
                code => return Err(BodyError::Unknown { what: "kind of statement in a batch", code: code.into() }),
            };
            Ok(BatchStatement { statement, values: Values::read(reader, false)?.meant_in(version) })
        })?;
        Ok(Batch { kind, statements, options: RequestOptions::read_of_batch(reader, version)? })
    }

    fn put(&self, out: &mut BytesMut, version: Version) {
        out.put_u8(match self.kind {
            BatchKind::Logged => 0,
            BatchKind::Unlogged => 1,
            BatchKind::Counter => 2,
        });
        put_count(out, self.statements.len());
        for BatchStatement { statement, values } in &self.statements {
            match statement {
                StatementId::Text(text) => {
                    out.put_u8(0);
                    put_long_string(out, text);
                }
                StatementId::Prepared(id) => {
                    out.put_u8(1);
                    put_short_bytes(out, id);
                }
            }
            values.put(out);
        }
        self.options.put_of_batch(out, version);
    }
}
