//! The Rust client. Each request goes to an owner of the key, and to a second owner if the first is slow. A write is
//! retried under the same idempotency key.
//!
//! ```no_run
//! # async fn example() -> Result<(), kula_client::ClientError> {
//! let client = kula_client::Client::new(["http://127.0.0.1:7080"])?;
//! let carts = client.table("kv.default")?;
//! let seen = carts.get("cart:42").await?;
//! carts.put("cart:42", "eggs", seen.context).await?;
//! # Ok(()) }
//! ```
//!
//! `machine` decides, without clock or socket; `client.rs` sends.

mod answer;
mod batch;
mod binary;
mod changes;
mod client;
mod connection;
mod context;
mod error;
mod http;
mod https;
pub mod limits;
mod machine;
mod options;
mod serial;
mod table;
mod typed;

pub use answer::{Entry, Read, Value};
pub use batch::Put;
pub use changes::{Change, ChangeOptions, Changes};
pub use client::Client;
pub use connection::Connection;
pub use context::Context;
pub use error::{ArgumentError, ClientError, Problem};
pub use kula_tls::{CertificateError, Credentials, Login};
pub use kula_types::{Consistency, Timestamp};
pub use machine::{Applied, RingError};
pub use options::{OnRetry, Options, Proxy, Retry};
pub use serial::{Decision, Expected, SerialTable};
pub use table::{Scan, Table, Write};
pub use typed::{Cart, Counter, Flag, Map, Page, Set, Typed, append_page};

/// Compiles the examples of `docs/develop/clients.md`.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/develop/clients.md")]
struct ClientsPage;
