#![doc = include_str!("../../../../docs/format/client-protocol.md")]

use crate::{Blob, Frame, Kind, Lane, Verb};
use bytes::{Bytes, BytesMut};
use kula_types::{ClusterId, Timestamp};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The first bytes of a client's connection. They begin no record of TLS, and are too large for the length of a frame.
pub const PREFACE: [u8; 4] = *b"KULA";

/// The first message of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// `None` for a login by certificate, and at a node without roles.
    pub login: Option<Login>,
}

/// A role and its password. `Debug` omits the password.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    pub role: String,
    pub password: Blob,
}

/// The last message of a node: no request that is still without an answer was carried out, and none will be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Goodbye;

/// A get, put or delete of one key. The fields have the meanings and bounds of their counterparts in `docs/reference/http.md`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    pub keyspace: String,
    pub table: String,
    pub key: Blob,
    /// The name of a level, such as `quorum`.
    pub consistency: String,
    pub context: Option<String>,
    pub operation: Operation,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    Get,
    Put(Value, WriteOptions),
    Delete(WriteOptions),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Value {
    pub bytes: Blob,
    pub content_type: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteOptions {
    pub idempotency_key: Option<Blob>,
    pub timestamp_micros: Option<i64>,
    pub ttl_seconds: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Served(Served),
    Problem(Problem),
    /// The values of a get would delay the answers behind them, and can be read over HTTP.
    TooLarge,
}

/// The result of a request that has met its consistency level.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served {
    /// Empty for a write, and for a key without a value.
    #[serde(deserialize_with = "crate::list::grown")]
    pub values: Vec<Value>,
    /// Number of siblings that are not shown.
    pub more: u64,
    pub context: Option<String>,
    /// Names of the owners that served the request, separated by commas.
    pub acked_by: String,
}

/// The failure of a request, as HTTP reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub status: u16,
    /// 0 unless the problem is temporary.
    pub retry_after_seconds: u32,
    /// The JSON document of RFC 9457, with `code` and `applied`.
    pub document: Blob,
}

/// Appends a frame of verb `V` to `out`. `body` has at most `limits::BODY_BYTES_MAX` bytes. The frame carries no time,
/// because only members set the cluster's clock.
pub fn write_frame<V: Verb>(kind: Kind, request: u64, deadline_ms: u32, body: Bytes, out: &mut BytesMut) {
    Frame { kind, lane: V::LANE, verb: V::CODE, request, deadline_ms, trace: 0, body }.write(Timestamp::MIN, out);
}

impl Verb for Hello {
    const CODE: u16 = 0x0e01;
    const NAME: &'static str = "client_hello";
    const LANE: Lane = Lane::Request;
    type Answer = Result<ClusterId, Problem>;
}

impl Verb for Request {
    const CODE: u16 = 0x0e02;
    const NAME: &'static str = "client_request";
    const LANE: Lane = Lane::Request;
    type Answer = Answer;
}

impl Verb for Goodbye {
    const CODE: u16 = 0x0e03;
    const NAME: &'static str = "client_goodbye";
    const LANE: Lane = Lane::Request;
    type Answer = ();
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("role", &self.role).finish_non_exhaustive()
    }
}
