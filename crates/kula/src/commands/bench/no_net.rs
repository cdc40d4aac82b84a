//! The network of a node within a command. It opens no port, because the node may hold the data of a backup.

use futures::future::{BoxFuture, ready};
use kula_net::{Listener, Net, Socket};
use std::{
    io::{self, ErrorKind},
    net::{IpAddr, SocketAddr},
    task::{Context, Poll},
};

pub struct NoNet;

impl Net for NoNet {
    fn connect(&self, _: &str) -> BoxFuture<'static, io::Result<Socket>> {
        Box::pin(ready(Err(ErrorKind::NetworkUnreachable.into())))
    }

    fn listen(&self, _: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        Box::pin(ready(Ok(Box::new(NoNet) as Box<dyn Listener>)))
    }

    fn resolve(&self, _: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        Box::pin(ready(Err(ErrorKind::NetworkUnreachable.into())))
    }

    fn source(&self, _: SocketAddr) -> io::Result<IpAddr> {
        Err(ErrorKind::NetworkUnreachable.into())
    }
}

impl Listener for NoNet {
    fn poll_accept(&mut self, _: &mut Context<'_>) -> Poll<io::Result<(Socket, String)>> {
        Poll::Pending
    }

    fn address(&self) -> io::Result<String> {
        Ok("127.0.0.1:0".into())
    }
}
