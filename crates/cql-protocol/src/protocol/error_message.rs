//! ERROR: why a request failed (section 9 of the specification). Drivers decide by the code and its fields whether they
//! repeat the request.

use super::{
    consistency::Consistency,
    reader::{BodyError, Reader},
    version::Version,
    writer::{put_address, put_length, put_short_bytes, put_string},
};
use bytes::{BufMut, Bytes, BytesMut};
use std::net::IpAddr;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorMessage {
    pub kind: ErrorKind,
    /// For a person.
    pub text: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    Server,
    /// The client breaks the protocol.
    Protocol,
    BadCredentials,
    /// Too few replicas were alive. Nothing was written.
    Unavailable {
        consistency: Consistency,
        required: u32,
        alive: u32,
    },
    Overloaded,
    Bootstrapping,
    Truncate,
    /// Whether the write was carried out is unknown.
    WriteTimeout {
        replicas: ReplicaCount,
        write: WriteKind,
    },
    ReadTimeout {
        replicas: ReplicaCount,
        has_data: bool,
    },
    ReadFailure {
        replicas: ReplicaCount,
        failures: Vec<NodeFailure>,
        has_data: bool,
    },
    Function {
        keyspace: String,
        name: String,
        argument_types: Vec<String>,
    },
    WriteFailure {
        replicas: ReplicaCount,
        failures: Vec<NodeFailure>,
        write: WriteKind,
    },
    ChangeDataCapture,
    /// Whether a conditional write was carried out is unknown.
    ConditionalUnknown {
        replicas: ReplicaCount,
    },
    Syntax,
    Unauthorized,
    /// The statement makes no sense for this schema. Also the answer for an unknown table.
    Invalid,
    Configuration,
    /// `table` is empty if the keyspace exists already.
    AlreadyExists {
        keyspace: String,
        table: String,
    },
    /// The client prepares the statement again.
    Unprepared {
        id: Bytes,
    },
}

/// Replicas that answered, and that the consistency level needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaCount {
    pub consistency: Consistency,
    pub received: u32,
    pub required: u32,
}

/// A replica that could not serve a request. Version 4 tells their number only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeFailure {
    pub node: IpAddr,
    /// Cassandra's code of the reason; 0 for an unknown one.
    pub reason: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    Simple,
    Batch,
    UnloggedBatch,
    Counter,
    /// The write of a logged batch to the log itself, after which drivers repeat the batch.
    BatchLog,
    /// A conditional write. Version 5 tells how many others it met.
    Conditional {
        contentions: u16,
    },
}

impl ErrorKind {
    /// Whether the same request may succeed later, or at another node.
    pub fn is_temporary(&self) -> bool {
        use ErrorKind::{
            Bootstrapping, Overloaded, ReadFailure, ReadTimeout, Server, Unavailable, Unprepared, WriteFailure,
            WriteTimeout,
        };
        matches!(self, Server | Overloaded | Bootstrapping | Unprepared { .. } | Unavailable { .. })
            || matches!(self, WriteTimeout { .. } | WriteFailure { .. } | ReadTimeout { .. } | ReadFailure { .. })
    }

    pub fn code(&self) -> u32 {
        match self {
            ErrorKind::Server => 0x0000,
            ErrorKind::Protocol => 0x000a,
            ErrorKind::BadCredentials => 0x0100,
            ErrorKind::Unavailable { .. } => 0x1000,
            ErrorKind::Overloaded => 0x1001,
            ErrorKind::Bootstrapping => 0x1002,
            ErrorKind::Truncate => 0x1003,
            ErrorKind::WriteTimeout { .. } => 0x1100,
            ErrorKind::ReadTimeout { .. } => 0x1200,
            ErrorKind::ReadFailure { .. } => 0x1300,
            ErrorKind::Function { .. } => 0x1400,
            ErrorKind::WriteFailure { .. } => 0x1500,
            ErrorKind::ChangeDataCapture => 0x1600,
            ErrorKind::ConditionalUnknown { .. } => 0x1700,
            ErrorKind::Syntax => 0x2000,
            ErrorKind::Unauthorized => 0x2100,
            ErrorKind::Invalid => 0x2200,
            ErrorKind::Configuration => 0x2300,
            ErrorKind::AlreadyExists { .. } => 0x2400,
            ErrorKind::Unprepared { .. } => 0x2500,
        }
    }
}

impl ErrorMessage {
    pub fn new(kind: ErrorKind, text: impl Into<String>) -> Self {
        ErrorMessage { kind, text: text.into() }
    }

    /// The kind that stands for this error in version 3, as in Cassandra; None if that version has the error's own.
    fn kind_in_version_3(&self) -> Option<ErrorKind> {
        match self.kind {
            ErrorKind::ReadFailure { replicas, has_data, .. } => Some(ErrorKind::ReadTimeout { replicas, has_data }),
            ErrorKind::WriteFailure { replicas, write, .. } => Some(ErrorKind::WriteTimeout { replicas, write }),
            ErrorKind::Function { .. } => Some(ErrorKind::Invalid),
            _ => None,
        }
    }

    pub(super) fn put(&self, out: &mut BytesMut, version: Version) {
        if let Some(kind) = self.kind_in_version_3().filter(|_| version == Version::V3) {
            return ErrorMessage::new(kind, &self.text).put(out, version);
        }
        out.put_u32(self.kind.code());
        put_string(out, &self.text);
        match &self.kind {
            ErrorKind::Server
            | ErrorKind::Protocol
            | ErrorKind::BadCredentials
            | ErrorKind::Overloaded
            | ErrorKind::Bootstrapping
            | ErrorKind::Truncate
            | ErrorKind::ChangeDataCapture
            | ErrorKind::Syntax
            | ErrorKind::Unauthorized
            | ErrorKind::Invalid
            | ErrorKind::Configuration => {}
            ErrorKind::Unavailable { consistency, required, alive } => {
                out.put_u16(consistency.code());
                out.put_u32(*required);
                out.put_u32(*alive);
            }
            ErrorKind::WriteTimeout { replicas, write } => {
                replicas.put(out);
                write.put(out, version);
            }
            ErrorKind::ReadTimeout { replicas, has_data } => {
                replicas.put(out);
                out.put_u8((*has_data).into());
            }
            ErrorKind::ReadFailure { replicas, failures, has_data } => {
                replicas.put(out);
                put_failures(out, failures, version);
                out.put_u8((*has_data).into());
            }
            ErrorKind::Function { keyspace, name, argument_types } => {
                put_string(out, keyspace);
                put_string(out, name);
                super::writer::put_count(out, argument_types.len());
                argument_types.iter().for_each(|argument| put_string(out, argument));
            }
            ErrorKind::WriteFailure { replicas, failures, write } => {
                replicas.put(out);
                put_failures(out, failures, version);
                // Only a timeout tells the contentions.
                put_string(out, write.word());
            }
            ErrorKind::ConditionalUnknown { replicas } => replicas.put(out),
            ErrorKind::AlreadyExists { keyspace, table } => {
                put_string(out, keyspace);
                put_string(out, table);
            }
            ErrorKind::Unprepared { id } => put_short_bytes(out, id),
        }
    }

    pub(super) fn read(reader: &mut Reader, version: Version) -> Result<Self, BodyError> {
        let code = reader.u32("code of an error")?;
        let text = reader.string("text of an error")?.into();
        Ok(ErrorMessage { kind: read_kind(code, reader, version)?, text })
    }
}

fn read_kind(code: u32, reader: &mut Reader, version: Version) -> Result<ErrorKind, BodyError> {
    Ok(match code {
        0x0000 => ErrorKind::Server,
        0x000a => ErrorKind::Protocol,
        0x0100 => ErrorKind::BadCredentials,
        0x1000 => ErrorKind::Unavailable {
            consistency: Consistency::of_code(reader.u16("consistency level")?)?,
            required: reader.u32("number of replicas")?,
            alive: reader.u32("number of replicas")?,
        },
        0x1001 => ErrorKind::Overloaded,
        0x1002 => ErrorKind::Bootstrapping,
        0x1003 => ErrorKind::Truncate,
        0x1100 => {
            let replicas = ReplicaCount::read(reader)?;
            ErrorKind::WriteTimeout { replicas, write: WriteKind::read(reader, version)? }
        }
        0x1200 => ErrorKind::ReadTimeout { replicas: ReplicaCount::read(reader)?, has_data: read_flag(reader)? },
        0x1300 => ErrorKind::ReadFailure {
            replicas: ReplicaCount::read(reader)?,
            failures: read_failures(reader, version)?,
            has_data: read_flag(reader)?,
        },
        0x1400 => ErrorKind::Function {
            keyspace: reader.string("keyspace")?.into(),
            name: reader.string("name of a function")?.into(),
            argument_types: reader.list("types of arguments", |reader| reader.string("type").map(String::from))?,
        },
        0x1500 => ErrorKind::WriteFailure {
            replicas: ReplicaCount::read(reader)?,
            failures: read_failures(reader, version)?,
            write: WriteKind::read(reader, Version::V4)?,
        },
        0x1600 => ErrorKind::ChangeDataCapture,
        0x1700 => ErrorKind::ConditionalUnknown { replicas: ReplicaCount::read(reader)? },
        0x2000 => ErrorKind::Syntax,
        0x2100 => ErrorKind::Unauthorized,
        0x2200 => ErrorKind::Invalid,
        0x2300 => ErrorKind::Configuration,
        0x2400 => ErrorKind::AlreadyExists {
            keyspace: reader.string("keyspace")?.into(),
            table: reader.string("table")?.into(),
        },
        0x2500 => ErrorKind::Unprepared { id: reader.short_bytes("id of a prepared statement")? },
        code => return Err(BodyError::Unknown { what: "code of an error", code: code.into() }),
    })
}

fn read_flag(reader: &mut Reader) -> Result<bool, BodyError> {
    reader.u8("flag for data").map(|flag| flag != 0)
}

impl ReplicaCount {
    fn put(&self, out: &mut BytesMut) {
        out.put_u16(self.consistency.code());
        out.put_u32(self.received);
        out.put_u32(self.required);
    }

    fn read(reader: &mut Reader) -> Result<Self, BodyError> {
        Ok(ReplicaCount {
            consistency: Consistency::of_code(reader.u16("consistency level")?)?,
            received: reader.u32("number of replicas")?,
            required: reader.u32("number of replicas")?,
        })
    }
}

impl WriteKind {
    fn word(self) -> &'static str {
        match self {
            WriteKind::Simple => "SIMPLE",
            WriteKind::Batch => "BATCH",
            WriteKind::UnloggedBatch => "UNLOGGED_BATCH",
            WriteKind::Counter => "COUNTER",
            WriteKind::BatchLog => "BATCH_LOG",
            WriteKind::Conditional { .. } => "CAS",
        }
    }

    fn put(self, out: &mut BytesMut, version: Version) {
        put_string(out, self.word());
        if let (WriteKind::Conditional { contentions }, Version::V5) = (self, version) {
            out.put_u16(contentions);
        }
    }

    fn read(reader: &mut Reader, version: Version) -> Result<Self, BodyError> {
        let word = reader.string("kind of write")?;
        Ok(match word.as_ref() {
            "SIMPLE" => WriteKind::Simple,
            "BATCH" => WriteKind::Batch,
            "UNLOGGED_BATCH" => WriteKind::UnloggedBatch,
            "COUNTER" => WriteKind::Counter,
            "BATCH_LOG" => WriteKind::BatchLog,
            "CAS" => WriteKind::Conditional {
                contentions: if version == Version::V5 { reader.u16("number of contentions")? } else { 0 },
            },
            name => return Err(BodyError::UnknownName { what: "kind of write", name: name.into() }),
        })
    }
}

fn put_failures(out: &mut BytesMut, failures: &[NodeFailure], version: Version) {
    put_length(out, failures.len());
    if version == Version::V5 {
        for NodeFailure { node, reason } in failures {
            put_address(out, *node);
            out.put_u16(*reason);
        }
    }
}

/// Version 4 names no nodes, so the list is empty there.
fn read_failures(reader: &mut Reader, version: Version) -> Result<Vec<NodeFailure>, BodyError> {
    let count = reader.u32("number of failures")?;
    let mut failures = Vec::new();
    if version == Version::V5 {
        for _ in 0..count {
            failures.push(NodeFailure { node: reader.address("address of a node")?, reason: reader.u16("reason")? });
        }
    }
    Ok(failures)
}
