//! CQL without a server: the language, Cassandra's native protocol, and a client.
//!
//! `kula-cql` exports these modules under the same names.

pub mod client;
pub mod protocol;
pub mod syntax;
