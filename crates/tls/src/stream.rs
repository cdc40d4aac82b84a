//! Encrypted sockets. A write may leave bytes in the socket's own buffer, so the writer must flush.

use crate::{
    HandshakeError,
    limits::PARTING_TIME_MAX,
    proofs::{Proof, Verdict},
};
use futures::future::BoxFuture;
use kula_net::Socket;
use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio_rustls::TlsStream;

/// A socket under TLS. Reads and writes first finish the handshake.
pub(crate) enum Encrypted {
    Handshaking(BoxFuture<'static, Result<Open, HandshakeError>>),
    Open(Box<Open>),
    Failed(HandshakeError),
}

/// Makes one attempt to renew a proof, and gives it its next verdict.
pub(crate) type Renew = Box<dyn Fn(Arc<Proof>) -> BoxFuture<'static, ()> + Send>;

pub(crate) struct Open {
    stream: TlsStream<Socket>,
    /// The other side's certificate, if this node watches it.
    proof: Option<Arc<Proof>>,
    renew: Option<Renew>,
    renewal: Option<BoxFuture<'static, ()>>,
}

impl Open {
    pub fn new(stream: TlsStream<Socket>, proof: Option<Arc<Proof>>, renew: Option<Renew>) -> Open {
        Open { stream, proof, renew, renewal: None }
    }

    /// Fails once the proof has ended, and until then carries its renewal on.
    fn check(&mut self, cx: &mut Context<'_>) -> Result<(), HandshakeError> {
        let Some(proof) = &self.proof else { return Ok(()) };
        proof.waker.register(cx.waker());
        if self.renewal.is_none() && matches!(proof.verdict(), Verdict::Outdated | Verdict::Failing) {
            self.renewal = self.renew.as_ref().map(|renew| renew(proof.clone()));
        }
        self.renewal.take_if(|renewal| renewal.as_mut().poll(cx).is_ready());
        if proof.verdict() == Verdict::Ended { Err(HandshakeError::ended()) } else { Ok(()) }
    }
}

impl HandshakeError {
    pub(crate) fn ended() -> HandshakeError {
        let why = "the other side's certificate has expired, or its authority has expired or is no longer trusted";
        HandshakeError::Certificate { why: why.into(), code: "K0622" }
    }
}

impl Encrypted {
    pub fn open(stream: impl Into<TlsStream<Socket>>) -> Socket {
        Box::new(Encrypted::Open(Box::new(Open::new(stream.into(), None, None))))
    }

    fn poll_open(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Pin<&mut TlsStream<Socket>>>> {
        if let Encrypted::Handshaking(handshake) = self {
            let ended = ready!(handshake.as_mut().poll(cx));
            *self = ended.map_or_else(Encrypted::Failed, |open| Encrypted::Open(Box::new(open)));
        }
        match self {
            Encrypted::Open(open) => {
                Poll::Ready(open.check(cx).map(|()| Pin::new(&mut open.stream)).map_err(io::Error::from))
            }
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
