//! Encrypted sockets. A write may leave bytes in the socket's own buffer, so the writer must flush.

use crate::{HandshakeError, limits::PARTING_TIME_MAX};
use futures::future::BoxFuture;
use kula_net::Socket;
use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio_rustls::TlsStream;

/// A socket under TLS. Reads and writes first finish the handshake.
pub(crate) enum Encrypted {
    Handshaking(BoxFuture<'static, Result<TlsStream<Socket>, HandshakeError>>),
    Open(Box<TlsStream<Socket>>),
    Failed(HandshakeError),
}

impl Encrypted {
    pub fn open(stream: impl Into<TlsStream<Socket>>) -> Socket {
        Box::new(Encrypted::Open(Box::new(stream.into())))
    }

    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut TlsStream<Socket>>>> {
        if let Encrypted::Handshaking(handshake) = self {
            let ended = ready!(handshake.as_mut().poll(cx));
            *self = ended.map_or_else(Encrypted::Failed, |stream| Encrypted::Open(Box::new(stream)));
        }
        match self {
            Encrypted::Open(stream) => Poll::Ready(Ok(Pin::new(&mut **stream))),
            Encrypted::Failed(error) => Poll::Ready(Err(error.clone().into())),
            Encrypted::Handshaking(_) => unreachable!("the handshake has ended above"),
        }
    }
}

impl AsyncRead for Encrypted {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let stream = ready!(self.get_mut().poll_open(cx))?;
        Poll::Ready(match ready!(stream.poll_read(cx, buf)) {
            // Many clients close without an alert. All protocols here state their lengths, so a cut message is noticed.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            // In TLS 1.3 a client learns by its first read that its certificate is refused.
            Err(error) => Err(HandshakeError::within(&error).map_or(error, io::Error::from)),
            Ok(()) => Ok(()),
        })
    }
}

impl AsyncWrite for Encrypted {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(cx))?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(cx))?.poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(cx))?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(cx))?.poll_shutdown(cx)
    }
}

/// Sends the last bytes of a refused connection, and drops what arrives until the other side closes too. Closing a socket
/// with unread bytes would take the answer back.
pub async fn part(mut socket: Socket, last: &[u8]) {
    let parting = async {
        socket.write_all(last).await?;
        socket.shutdown().await?;
        tokio::io::copy(&mut socket, &mut tokio::io::sink()).await
    };
    // The connection ends either way.
    drop(tokio::time::timeout(PARTING_TIME_MAX, parting).await);
}
