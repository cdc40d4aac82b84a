//! The binary front end: pipelined gets, puts and deletes at the peer port (`docs/format/client-protocol.md`).
//!
//! A request is parsed, authorized and passed to `kv`; nothing here decides about data. Bounds of connections, checks of
//! fields and problems are shared with HTTP, so a client may send any attempt of a request through either front end.

#![allow(clippy::result_large_err, reason = "a problem is made once, for an answer that is about to be written")]

mod connection;
pub mod limits;
mod login;
mod request;
mod server;

pub use server::{RpcConfig, RpcServer, open};
