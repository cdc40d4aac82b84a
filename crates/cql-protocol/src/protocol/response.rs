//! The responses that servers send, events included.

use super::{
    encoder::{EnvelopeEncoder, Head},
    envelope::{Envelope, Opcode, RESPONSE, flags},
    error_message::{ErrorKind, ErrorMessage},
    event::Event,
    reader::{BodyError, Reader},
    result::QueryResult,
    version::Version,
    writer::{put_bytes, put_count, put_string},
};
use bytes::{BufMut, BytesMut};
use uuid::Uuid;

/// The stream of events, which answer no request.
const EVENT_STREAM: i16 = -1;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// Under which the trace of the request can be read, if the client asked for one.
    pub tracing_id: Option<Uuid>,
    /// Shown to people by most drivers.
    pub warnings: Vec<String>,
    pub message: Message,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    Error(ErrorMessage),
    Ready,
    /// Answers STARTUP if the client must log in, with the class of the authenticator as Cassandra names it.
    Authenticate(String),
    /// The login succeeded, and the connection is ready.
    AuthSuccess,
    Supported(Supported),
    Result(QueryResult),
    Event(Event),
}

/// Options of STARTUP, each with the values that are known.
pub type Supported = Vec<(String, Vec<String>)>;

impl From<Message> for Response {
    fn from(message: Message) -> Self {
        Response { tracing_id: None, warnings: Vec::new(), message }
    }
}

impl From<QueryResult> for Response {
    fn from(result: QueryResult) -> Self {
        Message::Result(result).into()
    }
}

impl From<ErrorMessage> for Response {
    fn from(error: ErrorMessage) -> Self {
        Message::Error(error).into()
    }
}

impl Response {
    pub fn error(kind: ErrorKind, text: impl Into<String>) -> Self {
        ErrorMessage::new(kind, text).into()
    }

    /// Appends the response to a server's stream. `stream` is the stream id of the request; events have their own.
    pub fn put(&self, version: Version, stream: i16, out: &mut EnvelopeEncoder) {
        let (opcode, stream) = match &self.message {
            Message::Error(_) => (Opcode::Error, stream),
            Message::Ready => (Opcode::Ready, stream),
            Message::Authenticate(_) => (Opcode::Authenticate, stream),
            Message::AuthSuccess => (Opcode::AuthSuccess, stream),
            Message::Supported(_) => (Opcode::Supported, stream),
            Message::Result(_) => (Opcode::Result, stream),
            Message::Event(_) => (Opcode::Event, EVENT_STREAM),
        };
        let traced = if self.tracing_id.is_some() { flags::TRACING } else { 0 };
        let warned = if self.has_warnings(version) { flags::WARNINGS } else { 0 };
        let head = Head { direction: RESPONSE, version, flags: traced | warned, stream, opcode };
        let put_body = |body: &mut BytesMut| self.put_body(body, version);
        match &self.message {
            Message::Result(QueryResult::Rows(rows)) => out.push_with_tail(head, put_body, rows.values()),
            _ => out.push(head, put_body),
        }
    }

    fn has_warnings(&self, version: Version) -> bool {
        version > Version::V3 && !self.warnings.is_empty()
    }

    fn put_body(&self, out: &mut BytesMut, version: Version) {
        if let Some(id) = self.tracing_id {
            out.put_slice(id.as_bytes());
        }
        if self.has_warnings(version) {
            put_count(out, self.warnings.len());
            self.warnings.iter().for_each(|warning| put_string(out, warning));
        }
        match &self.message {
            Message::Error(error) => error.put(out, version),
            Message::Ready => {}
            Message::Authenticate(class) => put_string(out, class),
            Message::AuthSuccess => put_bytes(out, None),
            Message::Supported(supported) => {
                put_count(out, supported.len());
                for (option, values) in supported {
                    put_string(out, option);
                    put_count(out, values.len());
                    values.iter().for_each(|value| put_string(out, value));
                }
            }
            Message::Result(result) => result.put(out, version),
            Message::Event(event) => event.put(out),
        }
    }

    pub fn read(envelope: Envelope) -> Result<Self, BodyError> {
        let Envelope { version, flags, opcode, body, .. } = envelope;
        let mut reader = Reader::new(body);
        let tracing_id = if flags & flags::TRACING != 0 { Some(reader.uuid("tracing id")?) } else { None };
        let warnings = match flags & flags::WARNINGS {
            0 => Vec::new(),
            _ => reader.list("warnings", |reader| reader.string("warning").map(String::from))?,
        };
        if flags & flags::CUSTOM_PAYLOAD != 0 {
            reader.list("custom payload", |entry| {
                Ok((entry.string("custom payload")?, entry.bytes("custom payload")?))
            })?;
        }
        let message = match Opcode::of_code(opcode) {
            Some(Opcode::Error) => Message::Error(ErrorMessage::read(&mut reader, version)?),
            Some(Opcode::Ready) => Message::Ready,
            Some(Opcode::Authenticate) => Message::Authenticate(reader.string("authenticator")?.into()),
            // PLAIN has no final token.
            Some(Opcode::AuthSuccess) => reader.bytes("token").map(|_| Message::AuthSuccess)?,
            Some(Opcode::Supported) => Message::Supported(reader.list("options", |reader| {
                let option = reader.string("option")?.into();
                Ok((option, reader.list("values", |reader| reader.string("value").map(String::from))?))
            })?),
            Some(Opcode::Result) => Message::Result(QueryResult::read(&mut reader, version)?),
            Some(Opcode::Event) => Message::Event(Event::read(&mut reader)?),
            Some(
                Opcode::Startup
                | Opcode::Options
                | Opcode::Query
                | Opcode::Prepare
                | Opcode::Execute
                | Opcode::Register
                | Opcode::Batch
                | Opcode::AuthResponse,
            )
            | None => return Err(BodyError::Unknown { what: "response", code: opcode.into() }),
        };
        reader.finish()?;
        Ok(Response { tracing_id, warnings, message })
    }
}
