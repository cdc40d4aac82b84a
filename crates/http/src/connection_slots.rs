//! The slots of a server's connections, shared by all workers, and the stream that holds one.

use crate::{
    connections::{Bounds, ConnectionSlot, Connections, Entry, Full},
    refusal::Refusal,
    share::Share,
};
use futures::channel::oneshot;
use kula_actor::Budget;
use kula_tls::ClientCertificate;
use kula_types::Map;
use std::{
    cell::{Cell, OnceCell},
    io,
    net::IpAddr,
    pin::Pin,
    rc::Rc,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

pub struct ConnectionSlots(Mutex<Table>);

struct Table {
    connections: Connections,
    is_bounded: bool,
    /// Bytes of the large request bodies of all clients.
    bodies: Budget,
    /// Clients with at least one connection.
    clients: Map<IpAddr, Client>,
    /// By number of an anonymous or reserved connection: the channel that tells a connection to end.
    cuts: Map<u64, oneshot::Sender<()>>,
}

struct Client {
    connections: usize,
    share: Arc<Share>,
}

/// The slot of one connection, for its requests.
pub struct HeldSlot {
    slots: Arc<ConnectionSlots>,
    client: IpAddr,
    slot: Cell<ConnectionSlot>,
    has_logged_in: Cell<bool>,
    /// The stop of the server; set once the connection carries a stream of events.
    stopping: OnceCell<CancellationToken>,
    share: Arc<Share>,
}

/// A connection with its slot. The slot is returned when the connection ends, and the connection ends when it is cut.
pub struct AdmittedStream<T> {
    inner: T,
    certificate: Option<ClientCertificate>,
    held: SlotGuard,
    /// The signal that cuts the connection; None for an ordinary connection, which is never cut.
    cut: Option<oneshot::Receiver<()>>,
}

/// Returns a slot when it is dropped, although requests may still refer to the slot.
struct SlotGuard(Rc<HeldSlot>);

impl ConnectionSlots {
    pub fn new(bounds: Bounds) -> Arc<Self> {
        ConnectionSlots::within(bounds, usize::MAX)
    }

    /// The slots of a server with so many bytes for large request bodies, and for large responses.
    pub(crate) fn within(bounds: Bounds, buffer_bytes: usize) -> Arc<Self> {
        Arc::new(ConnectionSlots(Mutex::new(Table {
            connections: Connections::new(bounds),
            is_bounded: bounds.per_client.is_some(),
            bodies: Budget::new(buffer_bytes),
            clients: Map::default(),
            cuts: Map::default(),
        })))
    }

    pub fn enter<T>(self: &Arc<Self>, client: IpAddr, inner: T) -> AdmittedStream<T> {
        let client = client.to_canonical();
        let mut table = self.table();
        let entry = table.connections.enter(client);
        table.cut(entry.cut);
        let cut = match entry.slot {
            ConnectionSlot::Ordinary => None,
            ConnectionSlot::Anonymous(number) | ConnectionSlot::Reserved(number) => {
                let (cut, is_cut) = oneshot::channel();
                table.cuts.insert(number, cut);
                Some(is_cut)
            }
        };
        let share = table.share_of(client);
        drop(table);
        let held = HeldSlot {
            slots: self.clone(),
            client,
            slot: Cell::new(entry.slot),
            has_logged_in: Cell::new(false),
            stopping: OnceCell::new(),
            share,
        };
        AdmittedStream { inner, certificate: None, held: SlotGuard(Rc::new(held)), cut }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Table {
    fn cut(&mut self, number: Option<u64>) {
        if let Some(cut) = number.and_then(|number| self.cuts.remove(&number)) {
            // Fails only if the connection is ending already.
            cut.send(()).ok();
        }
    }

    /// Counts one more connection of this client.
    fn share_of(&mut self, client: IpAddr) -> Arc<Share> {
        let new = || if self.is_bounded { Share::within(&self.bodies) } else { Share::of_many(&self.bodies) };
        let client = self.clients.entry(client).or_insert_with(|| Client { connections: 0, share: Arc::new(new()) });
        client.connections += 1;
        client.share.clone()
    }

    fn leave(&mut self, client: IpAddr) {
        if let Some(known) = self.clients.get_mut(&client) {
            known.connections -= 1;
            if known.connections == 0 {
                self.clients.remove(&client);
            }
        }
    }
}

impl HeldSlot {
    pub fn share(&self) -> &Share {
        &self.share
    }

    /// Refuses a request on a connection of the reserve, unless there is room for an ordinary one now. With `is_spared`
    /// the request is served in any case.
    pub fn admit(&self, is_spared: bool) -> Result<(), Refusal> {
        let ConnectionSlot::Reserved(number) = self.slot.get() else { return Ok(()) };
        let mut table = self.slots.table();
        match table.connections.promote(number) {
            Ok(slot) => {
                if slot == ConnectionSlot::Ordinary {
                    table.cuts.remove(&number);
                }
                self.slot.set(slot);
                Ok(())
            }
            Err(_) if is_spared => {
                table.connections.serve(number);
                Ok(())
            }
            Err(full) => Err(full.into()),
        }
    }

    /// Makes the slot one that is never cut, because its client has logged in. Fails if all others have logged in too.
    pub fn log_in(&self) -> Result<(), Refusal> {
        let (ConnectionSlot::Anonymous(number) | ConnectionSlot::Reserved(number)) = self.slot.get() else {
            return Ok(());
        };
        let mut table = self.slots.table();
        let Entry { slot, cut } = table.connections.log_in(self.client, self.slot.get())?;
        table.cut(cut);
        table.cuts.remove(&number);
        self.slot.set(slot);
        self.has_logged_in.set(true);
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
        matches!(self.slot.get(), ConnectionSlot::Reserved(_))
    }

    fn leave(&self) {
        let mut table = self.slots.table();
        table.leave(self.client);
        table.connections.leave(self.client, self.slot.get());
        if let ConnectionSlot::Anonymous(number) | ConnectionSlot::Reserved(number) = self.slot.get() {
            table.cuts.remove(&number);
        }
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
        std::future::poll_fn(|cx| if self.is_cut(cx) { Poll::Ready(()) } else { Poll::Pending }).await;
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

    fn is_cut(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(cut) = &mut self.cut else { return false };
        match Pin::new(cut).poll(cx) {
            Poll::Pending => false,
            Poll::Ready(Ok(())) => true,
            // The connection got an ordinary slot, so it cannot be cut any more.
            Poll::Ready(Err(_)) => {
                self.cut = None;
                false
            }
        }
    }
}

impl Drop for SlotGuard {
    fn drop(&mut self) {
        self.0.leave();
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for AdmittedStream<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.is_cut(cx) {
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
        let slots = ConnectionSlots::new(Bounds { all: 9, per_client: None, reserve: 1, has_logins: false });
        let (socket, _client) = tokio::io::duplex(1);
        let (mut stream, stopping) = (slots.enter([10, 0, 0, 1].into(), socket), CancellationToken::new());
        stream.held().cut_when_stopping(&stopping);
        let mut write = || Pin::new(&mut stream).poll_write(&mut Context::from_waker(std::task::Waker::noop()), b"x");
        assert!(write().is_ready() && write().is_pending());
        stopping.cancel();
        assert!(matches!(write(), Poll::Ready(Err(_))));
    }

    #[test]
    fn a_client_is_one_over_all_its_connections_and_forgotten_with_the_last() {
        let slots = ConnectionSlots::new(Bounds { all: 9, per_client: Some(1), reserve: 1, has_logins: false });
        let client = IpAddr::from([10, 0, 0, 1]);
        let (first, second) = (slots.enter(client, ()), slots.enter(client, ()));
        assert!(std::ptr::eq(first.held().share(), second.held().share()));
        assert_eq!(second.held().admit(false), Err(Refusal::ClientConnections { max: 1 }));
        assert_eq!(second.held().admit(true), Ok(()));
        assert!(second.held().is_reserved());
        drop(first);
        assert_eq!(second.held().admit(false), Ok(()));
        assert!(!second.held().is_reserved(), "there is room by now");
        drop(second);
        let table = slots.table();
        assert!(table.clients.is_empty() && table.cuts.is_empty());
    }
}
