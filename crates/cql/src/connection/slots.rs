//! Counts connections, so that one client cannot take all of them. Pure.

use super::{
    limits::REFUSING_MAX,
    share::{MessageMemory, Share},
};
use kula_types::Map;
use std::{net::IpAddr, sync::Arc};

/// Most connections at once.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub all: usize,
    /// Connections from one address. Unlimited (None) behind a proxy, which brings many clients from one address.
    pub per_client: Option<usize>,
}

/// The reason why a new connection is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(
        "your address has {max} connections to this node, and may not have more; close some, or raise listen.connections_per_client"
    )]
    Client { max: usize },
    #[error("this node has {max} connections, and takes no more; connect to another node")]
    All { max: usize },
}

pub struct Slots {
    bounds: Bounds,
    answers: MessageMemory,
    /// Invariant: the connections of all clients are `open`, and none has 0.
    clients: Map<IpAddr, Client>,
    open: usize,
    refusing: usize,
}

struct Client {
    connections: usize,
    share: Arc<Share>,
}

/// The slot of an open connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Slot {
    Open(IpAddr),
    Refusing,
}

/// A new connection, which is either served or answered with a refusal.
pub struct Entry {
    pub slot: Slot,
    pub refusal: Option<Refusal>,
    pub share: Arc<Share>,
}

impl Slots {
    pub fn new(bounds: Bounds) -> Self {
        assert!(bounds.all > 0 && bounds.per_client != Some(0));
        Slots { bounds, answers: MessageMemory::within(usize::MAX), clients: Map::default(), open: 0, refusing: 0 }
    }

    pub fn with_buffers(self, bytes: usize) -> Self {
        Slots { answers: MessageMemory::within(bytes), ..self }
    }

    /// `None` if the connection must be closed at once.
    pub fn enter(&mut self, client: IpAddr) -> Option<Entry> {
        let client = client.to_canonical();
        let held = self.clients.get(&client).map_or(0, |client| client.connections);
        let refusal = match self.bounds.per_client {
            Some(max) if held >= max => Some(Refusal::Client { max }),
            _ if self.open >= self.bounds.all => Some(Refusal::All { max: self.bounds.all }),
            _ => None,
        };
        if refusal.is_some() {
            let share = Arc::new(Share::new(&self.answers));
            let has_room = self.refusing < REFUSING_MAX;
            self.refusing += usize::from(has_room);
            return has_room.then_some(Entry { slot: Slot::Refusing, refusal, share });
        }
        let (answers, is_bounded) = (&self.answers, self.bounds.per_client.is_some());
        let share = || Arc::new(if is_bounded { Share::new(answers) } else { Share::of_many(answers) });
        let known = self.clients.entry(client).or_insert_with(|| Client { connections: 0, share: share() });
        known.connections += 1;
        self.open += 1;
        Some(Entry { slot: Slot::Open(client), refusal, share: known.share.clone() })
    }

    pub fn leave(&mut self, slot: Slot) {
        let Slot::Open(client) = slot else {
            self.refusing -= 1;
            return;
        };
        self.open -= 1;
        let Some(known) = self.clients.get_mut(&client) else { unreachable!("a connection leaves once") };
        known.connections -= 1;
        if known.connections == 0 {
            self.clients.remove(&client);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn enter(slots: &mut Slots, client: u8) -> Option<(Slot, Option<Refusal>)> {
        slots.enter([10, 0, 0, client].into()).map(|entry| (entry.slot, entry.refusal))
    }

    // Promise: P24
    #[test]
    fn one_client_leaves_room_for_others_and_gets_its_own_back() {
        let mut slots = Slots::new(Bounds { all: 3, per_client: Some(2) });
        let open = |client: u8| Some((Slot::Open([10, 0, 0, client].into()), None));
        let refused = |refusal| Some((Slot::Refusing, Some(refusal)));
        assert_eq!([1, 1].map(|client| enter(&mut slots, client)), [open(1), open(1)]);
        assert_eq!(enter(&mut slots, 1), refused(Refusal::Client { max: 2 }));
        assert_eq!(enter(&mut slots, 2), open(2));
        assert_eq!(enter(&mut slots, 3), refused(Refusal::All { max: 3 }));
        slots.leave(Slot::Open([10, 0, 0, 1].into()));
        assert_eq!(enter(&mut slots, 3), open(3));
        for client in [1, 2, 3] {
            slots.leave(Slot::Open([10, 0, 0, client].into()));
        }
        assert!(slots.clients.is_empty() && slots.open == 0);
    }

    #[test]
    fn only_some_are_told_why_they_are_refused() {
        let mut slots = Slots::new(Bounds { all: 1, per_client: None });
        let told = (0..REFUSING_MAX + 9).filter_map(|_| enter(&mut slots, 1)).count();
        assert_eq!(told, 1 + REFUSING_MAX);
        slots.leave(Slot::Refusing);
        assert!(enter(&mut slots, 1).is_some());
    }
}
