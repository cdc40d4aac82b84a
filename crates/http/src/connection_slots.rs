//! The stream of an HTTP connection, which holds the connection's slot and ends when the slot is taken away.

use crate::{patience::Patience, refusal::Refusal, share::Share};
use kula_resources::{Bounds, ClientMemory, Cut, Full, Memory, RefusalPause, Slot, Slots};
use kula_tls::ClientCertificate;
use std::{
    cell::{Cell, OnceCell},
    io,
    net::IpAddr,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

/// The slots that HTTP and the binary protocol share.
pub struct ConnectionSlots(Arc<Slots<Share>>);

/// The slot of one connection, for its requests.
pub struct HeldSlot {
    slot: Slot<Share>,
    has_logged_in: Cell<bool>,
    pub(crate) refusal_pause: RefusalPause,
    pub(crate) patience: Patience,
    /// The stop of the server; set once the connection carries a stream of events.
    stopping: OnceCell<CancellationToken>,
}

/// A connection with its slot. The slot is returned when the connection ends, and the connection ends when it is cut.
pub struct AdmittedStream<T> {
    inner: T,
    certificate: Option<ClientCertificate>,
    held: SlotGuard,
    cut: Cut,
}

/// Returns a slot when it is dropped, although requests may still refer to the slot.
struct SlotGuard(Rc<HeldSlot>);

impl ConnectionSlots {
    pub(crate) fn new(bounds: Bounds, memory: &Memory) -> Arc<Self> {
        let of_all = ClientMemory { requests: memory.http_bodies.clone(), answers: memory.http_answers.clone() };
        let share = move || if bounds.per_client.is_some() { Share::within(&of_all) } else { Share::of_many(&of_all) };
        Arc::new(ConnectionSlots(Slots::new(bounds, share)))
    }

    pub(crate) fn has_room(&self, client: IpAddr) -> bool {
        self.0.has_room(client)
    }

    pub fn enter<T>(&self, client: IpAddr, inner: T) -> AdmittedStream<T> {
        let (slot, cut) = self.0.enter(client);
        let held = HeldSlot {
            slot,
            has_logged_in: Cell::new(false),
            refusal_pause: RefusalPause::default(),
            patience: Patience::default(),
            stopping: OnceCell::new(),
        };
        AdmittedStream { inner, certificate: None, held: SlotGuard(Rc::new(held)), cut }
    }
}

impl HeldSlot {
    pub fn share(&self) -> &Share {
        self.slot.share()
    }

    /// As `Slot::admit`.
    pub fn admit(&self, is_spared: bool) -> Result<(), Refusal> {
        Ok(self.slot.admit(is_spared)?)
    }

    /// As `Slot::log_in`.
    pub fn log_in(&self) -> Result<(), Refusal> {
        if self.slot.log_in()? {
            self.has_logged_in.set(true);
        }
        Ok(())
    }

    /// Makes a write that would wait fail once the server stops, so that a client which reads nothing cannot delay the
    /// stop. The HTTP library polls every connection at that moment.
    pub fn cut_when_stopping(&self, stopping: &CancellationToken) {
        self.stopping.get_or_init(|| stopping.clone());
    }

    pub fn has_logged_in(&self) -> bool {
        self.has_logged_in.get()
    }

    /// Whether the connection is in the reserve and carries one request only.
    pub fn is_reserved(&self) -> bool {
        self.slot.is_reserved()
    }
}

impl From<Full> for Refusal {
    fn from(full: Full) -> Refusal {
        match full {
            Full::Client { max } => Refusal::ClientConnections { max },
            Full::All { max } => Refusal::Connections { max },
        }
    }
}

impl<T> AdmittedStream<T> {
    pub fn held(&self) -> Rc<HeldSlot> {
        self.held.0.clone()
    }

    /// Moves this slot to the stream that a handshake has made.
    pub fn with<U>(self, inner: U, certificate: Option<ClientCertificate>) -> AdmittedStream<U> {
        AdmittedStream { inner, certificate, held: self.held, cut: self.cut }
    }

    pub fn certificate(&self) -> Option<&ClientCertificate> {
        self.certificate.as_ref()
    }

    /// Ends when the connection is cut.
    pub async fn cut(&mut self) {
        (&mut self.cut).await;
    }

    pub fn inner(&self) -> &T {
        &self.inner
    }

    /// Polls a step of writing; see `HeldSlot::cut_when_stopping`.
    fn writing<R>(&mut self, step: impl FnOnce(&mut T) -> Poll<io::Result<R>>) -> Poll<io::Result<R>> {
        match step(&mut self.inner) {
            Poll::Pending if self.held.0.stopping.get().is_some_and(CancellationToken::is_cancelled) => {
                Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()))
            }
            polled => polled,
        }
    }
}

impl Drop for SlotGuard {
    fn drop(&mut self) {
        self.0.slot.leave();
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for AdmittedStream<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if Pin::new(&mut this.cut).poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Pin::new(&mut this.inner).poll_read(cx, buf)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for AdmittedStream<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().writing(|inner| Pin::new(inner).poll_write(cx, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().writing(|inner| Pin::new(inner).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().writing(|inner| Pin::new(inner).poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_does_not_wait_for_a_stream_that_nobody_reads() {
        let slots = ConnectionSlots::new(
            Bounds { all: 9, per_client: None, reserve: 1, has_logins: false },
            &Memory::default(),
        );
        let (socket, _client) = tokio::io::duplex(1);
        let (mut stream, stopping) = (slots.enter([10, 0, 0, 1].into(), socket), CancellationToken::new());
        stream.held().cut_when_stopping(&stopping);
        let mut write = || Pin::new(&mut stream).poll_write(&mut Context::from_waker(std::task::Waker::noop()), b"x");
        assert!(write().is_ready() && write().is_pending());
        stopping.cancel();
        assert!(matches!(write(), Poll::Ready(Err(_))));
    }
}
