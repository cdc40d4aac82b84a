//! Cassandra's native protocol, versions 4 and 5: bytes to typed messages and back. Pure, for servers and clients.
//!
//! A message travels in an *envelope*: a header of 9 bytes and a body. Version 5 packs envelopes into *segments* with
//! checksums. `EnvelopeDecoder` cuts a byte stream into envelopes and `EnvelopeEncoder` makes one; `Request` and
//! `Response` read and write their bodies. A length that somebody claims is checked before it is used, and reserves no
//! memory.

mod checksum;
mod column_type;
mod compression;
mod consistency;
mod decoder;
mod encoder;
mod envelope;
mod error_message;
mod event;
pub mod limits;
mod parameters;
mod reader;
mod request;
mod response;
mod result;
mod rows;
mod segment;
mod type_class;
mod values;
mod version;
mod writer;

#[cfg(test)]
mod tests;

pub use column_type::put_type;
pub use compression::Compression;
pub use consistency::Consistency;
pub use decoder::{Decoded, EnvelopeDecoder, FramingError};
pub use encoder::EnvelopeEncoder;
pub use envelope::{Envelope, Framing, Opcode};
pub use error_message::{ErrorKind, ErrorMessage, NodeFailure, ReplicaCount, WriteKind};
pub use event::{
    Event, EventKind, EventKinds, SchemaChange, SchemaChangeKind, SchemaTarget, StatusChange, TopologyChange,
};
pub use parameters::{QueryParameters, RequestOptions};
pub use reader::BodyError;
pub use reader::Reader;
pub use request::{Batch, BatchKind, BatchStatement, Operation, Request, StatementId, StatementRequest};
pub use response::{Message, Response, Supported};
pub use result::{Prepared, QueryResult};
pub use rows::{Column, Rows, RowsMetadata, RowsWriter};
pub use values::{BoundValue, NamedValue, Values};
pub use version::Version;
