//! The slots of a port's client connections, shared by all threads, with the share that each client has of the port.
//!
//! CQL, HTTP and the binary protocol follow the same three steps: `Slots::enter` when a socket is accepted, `Slot::admit`
//! before a request is served, and `Slot::log_in` once the client has proved its role. `table` has the rules.

mod table;

pub use table::{Bounds, Full};

use futures::channel::oneshot;
use kula_types::Map;
use std::{
    cell::Cell,
    net::IpAddr,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll},
};
use table::{ConnectionSlot, Connections, Entry};

/// `S` is the share of one client: its memory, and whatever else the front end bounds for each client.
pub struct Slots<S> {
    state: Mutex<State<S>>,
    new_share: Box<dyn Fn() -> S + Send + Sync>,
}

struct State<S> {
    connections: Connections,
    /// Clients with at least one connection.
    clients: Map<IpAddr, Client<S>>,
    /// By number of an anonymous or reserved connection: the channel that tells the connection to end.
    cuts: Map<u64, oneshot::Sender<()>>,
}

struct Client<S> {
    connections: usize,
    share: Arc<S>,
}

/// The slot of one connection, which is returned on drop.
pub struct Slot<S> {
    slots: Arc<Slots<S>>,
    client: IpAddr,
    /// The place in the table, until the connection leaves it.
    slot: Cell<Option<ConnectionSlot>>,
    share: Arc<S>,
}

/// Ends if its connection must make room for another one. That never happens to a connection with an ordinary slot.
pub struct Cut(Option<oneshot::Receiver<()>>);

impl<S> Slots<S> {
    pub fn new(bounds: Bounds, new_share: impl Fn() -> S + Send + Sync + 'static) -> Arc<Self> {
        let state = State { connections: Connections::new(bounds), clients: Map::default(), cuts: Map::default() };
        Arc::new(Slots { state: Mutex::new(state), new_share: Box::new(new_share) })
    }

    /// Gives a new connection a slot, if need be in the reserve.
    pub fn enter(self: &Arc<Self>, client: IpAddr) -> (Slot<S>, Cut) {
        let (client, mut state) = (client.to_canonical(), self.state());
        let Entry { slot, cut: crowded_out } = state.connections.enter(client);
        state.cut(crowded_out);
        let cut = number_of(slot).map(|number| {
            let (cut, is_cut) = oneshot::channel();
            state.cuts.insert(number, cut);
            is_cut
        });
        let new = || Client { connections: 0, share: Arc::new((self.new_share)()) };
        let known = state.clients.entry(client).or_insert_with(new);
        known.connections += 1;
        (Slot { slots: self.clone(), client, slot: Cell::new(Some(slot)), share: known.share.clone() }, Cut(cut))
    }

    /// Whether a new connection of this client would get a slot outside the reserve.
    pub fn has_room(&self, client: IpAddr) -> bool {
        self.state().connections.check_room(client.to_canonical()).is_ok()
    }

    fn state(&self) -> MutexGuard<'_, State<S>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S> State<S> {
    fn cut(&mut self, number: Option<u64>) {
        if let Some(cut) = number.and_then(|number| self.cuts.remove(&number)) {
            // The send fails only if the connection is ending already.
            cut.send(()).ok();
        }
    }
}

fn number_of(slot: ConnectionSlot) -> Option<u64> {
    match slot {
        ConnectionSlot::Ordinary => None,
        ConnectionSlot::Anonymous(number) | ConnectionSlot::Reserved(number) => Some(number),
    }
}

impl<S> Slot<S> {
    pub fn share(&self) -> &Arc<S> {
        &self.share
    }

    /// Whether the connection is in the reserve, where it only learns why it is refused, or logs in.
    pub fn is_reserved(&self) -> bool {
        matches!(self.slot.get(), Some(ConnectionSlot::Reserved(_)))
    }

    /// Refuses a request on a connection of the reserve, unless there is room for an ordinary one now. With `is_spared`
    /// the request is served in any case.
    pub fn admit(&self, is_spared: bool) -> Result<(), Full> {
        let Some(ConnectionSlot::Reserved(number)) = self.slot.get() else { return Ok(()) };
        let mut state = self.slots.state();
        match state.connections.promote(number) {
            Ok(slot) => {
                if slot == ConnectionSlot::Ordinary {
                    state.cuts.remove(&number);
                }
                self.slot.set(Some(slot));
            }
            Err(_) if is_spared => state.connections.serve(number),
            Err(full) => return Err(full),
        }
        Ok(())
    }

    /// Makes the slot one that is never cut, because its client has logged in. Fails if all others have logged in too.
    /// Returns whether the slot has changed.
    pub fn log_in(&self) -> Result<bool, Full> {
        let Some((slot, number)) = self.slot.get().and_then(|slot| Some((slot, number_of(slot)?))) else {
            return Ok(false);
        };
        let mut state = self.slots.state();
        let Entry { slot, cut } = state.connections.log_in(self.client, slot)?;
        state.cut(cut);
        state.cuts.remove(&number);
        self.slot.set(Some(slot));
        Ok(true)
    }

    /// Returns the slot before the drop, for a connection whose requests outlive it.
    pub fn leave(&self) {
        let Some(slot) = self.slot.take() else { return };
        let mut state = self.slots.state();
        state.connections.leave(self.client, slot);
        if let Some(number) = number_of(slot) {
            state.cuts.remove(&number);
        }
        if let Some(known) = state.clients.get_mut(&self.client) {
            known.connections -= 1;
            if known.connections == 0 {
                state.clients.remove(&self.client);
            }
        }
    }
}

impl<S> Drop for Slot<S> {
    fn drop(&mut self) {
        self.leave();
    }
}

impl Future for Cut {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        match self.0.as_mut().map(|cut| Pin::new(cut).poll(cx)) {
            Some(Poll::Ready(Ok(()))) => return Poll::Ready(()),
            // The connection has got an ordinary slot.
            Some(Poll::Ready(Err(_))) => self.0 = None,
            Some(Poll::Pending) | None => {}
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_one_over_all_its_connections_and_forgotten_with_the_last() {
        let slots = Slots::new(Bounds { all: 9, per_client: Some(1), reserve: 1, has_logins: false }, || 7);
        let client = IpAddr::from([10, 0, 0, 1]);
        let ((first, _), (second, _)) = (slots.enter(client), slots.enter(client));
        assert!(Arc::ptr_eq(first.share(), second.share()));
        assert_eq!((second.admit(false), second.admit(true)), (Err(Full::Client { max: 1 }), Ok(())));
        assert!(second.is_reserved());
        first.leave();
        assert_eq!(second.admit(false), Ok(()));
        assert!(!second.is_reserved(), "there is room by now");
        drop((first, second));
        let state = slots.state();
        assert!(state.clients.is_empty() && state.cuts.is_empty());
    }
}
