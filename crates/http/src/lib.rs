//! The HTTP front end (`docs/http.md`).
//!
//! A handler parses the request, asks `kv` or the operator, and translates the answer or the error into HTTP. Handlers
//! decide nothing about data. The size of heads, bodies and batches, the number of connections and every wait are
//! bounded (`limits`). Every failure becomes an RFC 9457 problem with a code of `docs/codes`.

#![allow(clippy::result_large_err, reason = "a problem is made once, for an answer that is about to be written")]

mod actors;
mod admin;
mod answer;
mod archive;
mod audit;
mod backups;
mod batch;
mod body;
mod caller;
mod changes;
pub mod common;
mod conditional;
mod connection_slots;
mod dashboard;
mod data;
mod endpoint;
mod error;
mod front;
mod head;
mod history;
pub mod limits;
mod log;
mod origin;
mod outgoing;
mod permission;
mod problem;
mod rates;
mod refusal;
mod request;
mod roles;
mod route;
mod scan;
mod server;
mod share;
mod sse;
mod tls;
mod translate;
mod turns;
mod typed;

pub use error::HttpError;
pub use front::NodeHandles;
pub use origin::HostNames;
pub use server::{HttpConfig, HttpServer, open, open_within};
