//! `trait Net`: makes all connections between nodes (`docs/mechanism/simulation.md`). `OsNet` implements it with the
//! operating system's TCP; simulations have their own implementation.
//!
//! A connection is an ordered byte stream that may stall, break or lose an unknown part at its end.

mod movable;
mod os;
mod output;

pub use movable::movable;
pub use os::OsNet;
pub use output::Output;

use bytes::BytesMut;
use futures::future::BoxFuture;
use std::{
    any::Any,
    io,
    net::{IpAddr, SocketAddr},
    task::{Context, Poll},
};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

/// A connected byte stream.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + Any {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + Any> Stream for S {}

pub type Socket = Box<dyn Stream>;

/// Writes all of `bytes` and flushes. A cancelled call leaves the rest in `bytes`, so that another one can go on.
pub async fn send(socket: &mut (impl AsyncWrite + Unpin), bytes: &mut BytesMut) -> io::Result<()> {
    socket.write_all_buf(bytes).await?;
    socket.flush().await
}

/// Makes connections. Addresses are `host:port`, where the host is a name or an IP address. The methods have no
/// timeout; callers need their own.
pub trait Net: Send + Sync + 'static {
    /// Connects to `address`. A host name is resolved each time.
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Socket>>;
    fn listen(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>>;
    /// Resolves `address` to all its IP addresses, in order and without duplicates.
    fn resolve(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>>;
    /// This machine's own address on the route to `there`. Sends nothing.
    fn source(&self, there: SocketAddr) -> io::Result<IpAddr>;
}

/// An open port.
pub trait Listener: Send {
    /// Accepts the next connection, and returns it with the peer's address. This is a poll function, because an actor
    /// that owns the port cannot also keep a future that borrows it.
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Socket, String)>>;
    /// The address as `host:port`. If port 0 was asked for, this is the port that the system chose.
    fn address(&self) -> io::Result<String>;
}
