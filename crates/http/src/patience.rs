//! Lets the consumer of a change feed read at any pace.
//!
//! `TCP_USER_TIMEOUT` cuts a client whose window stays closed, and a slow reader opens its window only now and then. Without
//! that option the kernel cuts only a peer that no longer answers its probes. The number of feeds bounds what such readers hold.

use crate::limits;
use std::{
    io,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    time::{Interval, MissedTickBehavior, interval},
};

/// An extension of a response whose reader may be slow, for as long as this function says that it may read at all.
#[derive(Clone)]
pub(crate) struct SlowReader(pub Arc<dyn Fn() -> bool + Send + Sync>);

/// A cell that the handler sets and the socket reads. TLS wraps the socket, so the handler cannot change its options.
pub(crate) type Patience = Arc<OnceLock<SlowReader>>;

pub(crate) struct PatientStream {
    stream: TcpStream,
    patience: Patience,
    /// The times at which a slow reader's permission is checked; None until the response has one.
    checks: Option<Interval>,
}

impl PatientStream {
    pub fn new(stream: TcpStream, patience: Patience) -> PatientStream {
        PatientStream { stream, patience, checks: None }
    }

    fn writing(
        &mut self,
        cx: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut TcpStream>, &mut Context<'_>) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        let written = write(Pin::new(&mut self.stream), cx);
        let Some(SlowReader(may_read)) = self.patience.get() else { return written };
        let checks = self.checks.get_or_insert_with(|| {
            // The call fails only for a socket that is closed already.
            rustix::net::sockopt::set_tcp_user_timeout(&self.stream, 0).ok();
            let mut checks = interval(limits::ANSWER_GAP_MAX);
            checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            checks
        });
        // A role that has lost its permission must not keep the place of a feed by reading nothing.
        while written.is_pending() && checks.poll_tick(cx).is_ready() {
            if !may_read() {
                return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
            }
        }
        written
    }
}

impl AsyncRead for PatientStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for PatientStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().writing(cx, |stream, cx| stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().writing(cx, |stream, cx| stream.poll_write_vectored(cx, parts))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::net::sockopt::{set_tcp_user_timeout, tcp_user_timeout};
    use tokio::{io::AsyncWriteExt, net::TcpListener};

    #[tokio::test]
    async fn a_slow_reader_has_no_timeout_and_is_cut_only_without_its_permission() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _reader = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut socket = PatientStream::new(listener.accept().await.unwrap().0, Patience::default());
        set_tcp_user_timeout(&socket.stream, 10_000).unwrap();
        socket.write_all(b"x").await.unwrap();
        assert_eq!(tcp_user_timeout(&socket.stream).unwrap(), 10_000);
        socket.patience.get_or_init(|| SlowReader(Arc::new(|| false)));
        let cut = socket.write_all(&vec![0; 64 << 20]).await.unwrap_err();
        assert_eq!((cut.kind(), tcp_user_timeout(&socket.stream).unwrap()), (io::ErrorKind::ConnectionAborted, 0));
    }
}
