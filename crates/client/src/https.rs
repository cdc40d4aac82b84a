//! Puts TLS on the connections of another connector.

use crate::limits::CONNECT_WITH_TLS_MAX;
use futures::future::BoxFuture;
use hyper::Uri;
use hyper_util::{
    client::legacy::connect::{Connected, Connection},
    rt::TokioIo,
};
use kula_net::Socket;
use kula_tls::{ClientTls, HandshakeError};
use std::{
    error::Error,
    io,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tower_service::Service;

/// Without `tls` it passes the connections of `inner` on.
#[derive(Clone)]
pub struct Connector<C> {
    pub inner: C,
    pub tls: Option<ClientTls>,
}

impl<C> Service<Uri> for Connector<C>
where
    C: Service<Uri, Response = TokioIo<TcpStream>, Future: Send + 'static, Error: Error + Send + Sync + 'static>,
{
    type Response = TokioIo<Established>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.inner.poll_ready(cx).map_err(io::Error::other)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let (address, tls) = (uri.authority().map(ToString::to_string).unwrap_or_default(), self.tls.clone());
        let connecting = self.inner.call(uri);
        let connect = async move {
            let socket: Socket = Box::new(connecting.await.map_err(io::Error::other)?.into_inner());
            let Some(tls) = tls else { return Ok(socket) };
            tls.connect(&address, socket).await.map_err(|error| match error {
                HandshakeError::Plain => io::Error::other(format!("{error}; use http://{address}")),
                other => other.into(),
            })
        };
        Box::pin(async move {
            let socket = tokio::time::timeout(CONNECT_WITH_TLS_MAX, connect).await;
            Ok(TokioIo::new(Established(socket.map_err(|_| io::Error::other("no connection in time"))??)))
        })
    }
}

/// A socket that the pool takes.
pub struct Established(Socket);

impl Connection for Established {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl AsyncRead for Established {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Established {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
