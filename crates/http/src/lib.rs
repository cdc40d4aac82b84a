//! The HTTP front end (`docs/reference/http.md`).
//!
//! A handler parses the request, asks `kv` or the operator, and translates the answer or the error into HTTP. Handlers
//! decide nothing about data. The size of heads, bodies and batches, the number of connections and every wait are
//! bounded (`limits`). Every failure becomes an RFC 9457 problem with a code of `docs/codes`.

#![allow(clippy::result_large_err, reason = "a problem is made once, for an answer that is about to be written")]

mod admission;
pub mod answer;
mod archive;
mod audit;
mod batch;
pub mod body;
pub mod caller;
mod changes;
pub mod command;
pub mod common;
mod conditional;
mod connection_slots;
mod dashboard;
pub mod data;
mod data_use;
mod endpoint;
mod error;
pub mod front;
pub mod head;
mod history;
pub mod limits;
mod origin;
mod outgoing;
mod patience;
mod permission;
pub mod problem;
pub mod refusal;
pub mod request;
pub mod route;
mod scan;
mod server;
mod share;
pub mod sse;
mod storm;
mod tls;
pub mod translate;
mod turns;
mod typed;

pub use audit::Described;
pub use error::HttpError;
pub use front::NodeHandles;
pub use origin::HostNames;
pub use server::{HttpConfig, HttpServer, open, open_within};
