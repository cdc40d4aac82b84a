//! Bounds the connections of each client, so that one client cannot take all of them.
//!
//! A connection past a bound goes to the *reserve*, where only health and status are answered and every other request
//! learns why it is refused. When the reserve is full, a new connection replaces one of the client that has most there.
//! So a client that asks at once gets an answer, however many connections others open. Pure: `connection_slots` cuts
//! and counts.

use kula_types::Map;
use std::{cmp::Reverse, net::IpAddr};

/// Most connections at once.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub all: usize,
    /// Connections from one address. Unlimited (None) behind a proxy, which brings many clients from one address.
    pub per_client: Option<usize>,
    /// Connections in the reserve, in addition to `all`.
    pub reserve: usize,
}

/// The bound that a connection exceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Full {
    Client { max: usize },
    All { max: usize },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionSlot {
    Ordinary,
    /// The connection is in the reserve, under this number.
    Reserved(u64),
}

/// A new connection's slot.
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    pub slot: ConnectionSlot,
    /// Number of the reserve's connection that must be cut to make room.
    pub cut: Option<u64>,
}

pub struct Connections {
    bounds: Bounds,
    /// Ordinary connections of each client. Invariant: none has 0, and their sum is `ordinary`.
    clients: Map<IpAddr, usize>,
    ordinary: usize,
    /// Connections in the reserve, oldest first.
    reserve: Vec<Reserved>,
    next_number: u64,
}

struct Reserved {
    number: u64,
    client: IpAddr,
    /// Whether the connection has asked for health or status.
    is_served: bool,
}

impl Connections {
    pub fn new(bounds: Bounds) -> Self {
        assert!(bounds.all > 0 && bounds.reserve > 0 && bounds.per_client != Some(0));
        Connections { bounds, clients: Map::default(), ordinary: 0, reserve: Vec::new(), next_number: 0 }
    }

    pub fn enter(&mut self, client: IpAddr) -> Entry {
        if self.take_ordinary(client).is_ok() {
            return Entry { slot: ConnectionSlot::Ordinary, cut: None };
        }
        let cut = if self.reserve.len() < self.bounds.reserve { None } else { self.crowd_out() };
        let number = self.next_number;
        self.next_number += 1;
        self.reserve.push(Reserved { number, client, is_served: false });
        Entry { slot: ConnectionSlot::Reserved(number), cut }
    }

    /// Moves a connection from the reserve to an ordinary slot, if there is room now.
    pub fn promote(&mut self, number: u64) -> Result<(), Full> {
        // A connection that is being cut has no slot any more, and its answer does not arrive.
        let Some(index) = self.index_of(number) else { return Err(Full::All { max: self.bounds.all }) };
        self.take_ordinary(self.reserve[index].client)?;
        self.reserve.remove(index);
        Ok(())
    }

    /// Records that a connection of the reserve has asked for health or status. Others are cut before it.
    pub fn serve(&mut self, number: u64) {
        if let Some(index) = self.index_of(number) {
            self.reserve[index].is_served = true;
        }
    }

    pub fn leave(&mut self, client: IpAddr, slot: ConnectionSlot) {
        match slot {
            ConnectionSlot::Ordinary => {
                let held = self.clients.remove(&client).unwrap_or(0);
                assert!(held > 0, "a connection leaves once");
                if held > 1 {
                    self.clients.insert(client, held - 1);
                }
                self.ordinary -= 1;
            }
            ConnectionSlot::Reserved(number) => self.reserve.retain(|reserved| reserved.number != number),
        }
    }

    fn take_ordinary(&mut self, client: IpAddr) -> Result<(), Full> {
        let held = self.clients.get(&client).copied().unwrap_or(0);
        match self.bounds.per_client {
            Some(max) if held >= max => Err(Full::Client { max }),
            _ if self.ordinary >= self.bounds.all => Err(Full::All { max: self.bounds.all }),
            _ => {
                self.clients.insert(client, held + 1);
                self.ordinary += 1;
                Ok(())
            }
        }
    }

    /// Removes a connection from the reserve: the oldest of the client that has most there, first those that have not
    /// asked for health or status.
    fn crowd_out(&mut self) -> Option<u64> {
        let held = |client| self.reserve.iter().filter(|other| other.client == client).count();
        let weight =
            |(index, reserved): &(usize, &Reserved)| (held(reserved.client), !reserved.is_served, Reverse(*index));
        let (index, _) = self.reserve.iter().enumerate().max_by_key(weight)?;
        Some(self.reserve.remove(index).number)
    }

    fn index_of(&self, number: u64) -> Option<usize> {
        self.reserve.iter().position(|reserved| reserved.number == number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDINARY: Entry = Entry { slot: ConnectionSlot::Ordinary, cut: None };

    fn client(number: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, number])
    }

    fn reserved(number: u64, cut: Option<u64>) -> Entry {
        Entry { slot: ConnectionSlot::Reserved(number), cut }
    }

    fn connections(all: usize, per_client: Option<usize>, reserve: usize) -> Connections {
        Connections::new(Bounds { all, per_client, reserve })
    }

    // Promise: P24
    #[test]
    fn one_client_leaves_room_for_others_and_gets_its_own_back() {
        let mut connections = connections(4, Some(2), 9);
        assert_eq!(
            [1, 1, 1, 2, 3, 3].map(|number| connections.enter(client(number))),
            [ORDINARY, ORDINARY, reserved(0, None), ORDINARY, ORDINARY, reserved(1, None),]
        );
        assert_eq!(connections.promote(0), Err(Full::Client { max: 2 }));
        assert_eq!(connections.promote(1), Err(Full::All { max: 4 }));
        connections.leave(client(1), ConnectionSlot::Ordinary);
        assert_eq!((connections.promote(1), connections.promote(0)), (Ok(()), Err(Full::All { max: 4 })));
        connections.leave(client(1), ConnectionSlot::Reserved(0));
        for number in [1, 2, 3, 3] {
            connections.leave(client(number), ConnectionSlot::Ordinary);
        }
        assert!(connections.clients.is_empty() && connections.reserve.is_empty() && connections.ordinary == 0);
    }

    #[test]
    fn behind_a_proxy_one_address_may_hold_all() {
        let mut connections = connections(3, None, 1);
        assert_eq!([(); 3].map(|()| connections.enter(client(1))), [ORDINARY, ORDINARY, ORDINARY]);
        assert_eq!(connections.enter(client(1)), reserved(0, None));
        assert_eq!(connections.promote(0), Err(Full::All { max: 3 }));
    }

    #[test]
    fn a_full_reserve_makes_room_at_the_expense_of_the_client_that_has_most_of_it() {
        let mut connections = connections(1, None, 3);
        assert_eq!(connections.enter(client(9)), ORDINARY);
        assert_eq!([2, 1, 1].map(|number| connections.enter(client(number)).cut), [None, None, None]);
        connections.serve(1);
        assert_eq!(connections.enter(client(3)), reserved(3, Some(2)), "1 has most; one of its two is being served");
        assert_eq!(connections.enter(client(4)), reserved(4, Some(0)), "all have one: the oldest that has not asked");
        connections.serve(3);
        connections.serve(4);
        assert_eq!(connections.enter(client(4)), reserved(5, Some(1)), "all are served: the oldest");
        connections.leave(client(2), ConnectionSlot::Reserved(0));
        assert_eq!(connections.reserve.len(), 3, "one that was cut leaves nothing");
    }
}
