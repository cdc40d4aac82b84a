//! Errors of opening the front end's port.

use std::{io, net::SocketAddr};

#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// Another process listens at the address (K0603).
    #[error("{address} is in use by another process")]
    PortInUse { address: SocketAddr },
    /// The operating system refused the address (K0612).
    #[error("{address} cannot be listened on: {source}")]
    Address { address: SocketAddr, source: io::Error },
}
