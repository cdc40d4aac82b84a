//! The server's side of CQL connections: greets clients, passes their statements to a `Service`, and sends the answers
//! in the order in which they come.
//!
//! `machine` decides what a message means for the connection; `task` moves bytes; `outbox` takes answers and events
//! from any thread; `share` bounds what one client takes. Everything a client can make grow has a bound in
//! `limits`, and only the client that exceeds a bound is refused or cut off.

mod actor;
mod disconnect;
pub mod limits;
mod machine;
mod outbox;
mod server;
mod service;
mod share;
mod shared;
mod task;
mod tls;

pub use server::{Bounds, Closer, CqlServer, Spawn, spawn};
pub use service::{RequestHandler, Service, Session};
pub use tls::{PortTls, TlsMode};
