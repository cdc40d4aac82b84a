//! Bounds the connections of each client, so that one client cannot take all of them.
//!
//! A connection past a bound goes to the *reserve*, where only health and status are answered and every other request
//! learns why it is refused. When the reserve is full, a new connection replaces one of the client that has most there.
//! So a client that asks at once gets an answer, however many connections others open. At a node with roles, a client
//! that logs in takes the slot of a connection that has not. Pure: `Slots` cuts and counts.

use kula_types::Map;
use std::{cmp::Reverse, collections::BTreeMap, net::IpAddr};

/// Most connections at once.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub all: usize,
    /// Connections from one address. Unlimited (None) behind a proxy, which brings many clients from one address.
    pub per_client: Option<usize>,
    /// Connections in the reserve, in addition to `all`.
    pub reserve: usize,
    /// Whether clients log in, so that connections are anonymous at first.
    pub has_logins: bool,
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
    /// An ordinary slot whose client has not logged in yet, under this number.
    Anonymous(u64),
    /// The connection is in the reserve, under this number.
    Reserved(u64),
}

/// A connection's new slot.
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    pub slot: ConnectionSlot,
    /// Number of the connection that must be cut to make room.
    pub cut: Option<u64>,
}

pub struct Connections {
    bounds: Bounds,
    /// Ordinary connections of each client. Invariant: none has 0, and their sum is `ordinary`.
    clients: Map<IpAddr, usize>,
    ordinary: usize,
    /// The clients of the anonymous connections, by number and so oldest first. They count as ordinary ones.
    anonymous: BTreeMap<u64, IpAddr>,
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
        let (clients, anonymous) = (Map::default(), BTreeMap::new());
        Connections { bounds, clients, ordinary: 0, anonymous, reserve: Vec::new(), next_number: 0 }
    }

    pub fn enter(&mut self, client: IpAddr) -> Entry {
        let has_room = self.take_ordinary(client).is_ok();
        if has_room && !self.bounds.has_logins {
            return Entry { slot: ConnectionSlot::Ordinary, cut: None };
        }
        let number = self.next_number;
        self.next_number += 1;
        if has_room {
            self.anonymous.insert(number, client);
            return Entry { slot: ConnectionSlot::Anonymous(number), cut: None };
        }
        let cut = if self.reserve.len() < self.bounds.reserve { None } else { self.crowd_out() };
        self.reserve.push(Reserved { number, client, is_served: false });
        Entry { slot: ConnectionSlot::Reserved(number), cut }
    }

    /// Moves a connection from the reserve to an ordinary slot, if there is room now.
    pub fn promote(&mut self, number: u64) -> Result<ConnectionSlot, Full> {
        // A connection that is being cut has no slot any more, and its answer does not arrive.
        let Some(index) = self.index_of(number) else { return Err(Full::All { max: self.bounds.all }) };
        self.take_ordinary(self.reserve[index].client)?;
        let client = self.reserve.remove(index).client;
        if !self.bounds.has_logins {
            return Ok(ConnectionSlot::Ordinary);
        }
        self.anonymous.insert(number, client);
        Ok(ConnectionSlot::Anonymous(number))
    }

    /// Gives a connection whose client has logged in a slot that it keeps. If there is no room, that is the slot of the oldest
    /// anonymous connection: of the same address if that address is at its bound.
    pub fn log_in(&mut self, client: IpAddr, slot: ConnectionSlot) -> Result<Entry, Full> {
        let (mut cut, all_full) = (None, Full::All { max: self.bounds.all });
        match slot {
            ConnectionSlot::Ordinary => {}
            ConnectionSlot::Anonymous(number) => drop(self.anonymous.remove(&number).ok_or(all_full)?),
            ConnectionSlot::Reserved(number) => {
                let index = self.index_of(number).ok_or(all_full)?;
                if let Err(full) = self.take_ordinary(client) {
                    let makes_room = |(_, other): &(&u64, &IpAddr)| full == all_full || **other == client;
                    let (&oldest, &other) = self.anonymous.iter().find(makes_room).ok_or(full)?;
                    self.leave(other, ConnectionSlot::Anonymous(oldest));
                    self.take_ordinary(client)?;
                    cut = Some(oldest);
                }
                self.reserve.remove(index);
            }
        }
        Ok(Entry { slot: ConnectionSlot::Ordinary, cut })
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
            // A connection that was cut has left already.
            ConnectionSlot::Anonymous(number) => {
                if self.anonymous.remove(&number).is_some() {
                    self.leave(client, ConnectionSlot::Ordinary);
                }
            }
            ConnectionSlot::Reserved(number) => self.reserve.retain(|reserved| reserved.number != number),
        }
    }

    fn take_ordinary(&mut self, client: IpAddr) -> Result<(), Full> {
        self.check_room(client)?;
        *self.clients.entry(client).or_default() += 1;
        self.ordinary += 1;
        Ok(())
    }

    pub fn check_room(&self, client: IpAddr) -> Result<(), Full> {
        let held = self.clients.get(&client).copied().unwrap_or(0);
        match self.bounds.per_client {
            Some(max) if held >= max => Err(Full::Client { max }),
            _ if self.ordinary >= self.bounds.all => Err(Full::All { max: self.bounds.all }),
            _ => Ok(()),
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
        Connections::new(Bounds { all, per_client, reserve, has_logins: false })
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
        assert_eq!(
            (connections.promote(1), connections.promote(0)),
            (Ok(ConnectionSlot::Ordinary), Err(Full::All { max: 4 }))
        );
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

    // Promise: P24
    #[test]
    fn a_client_that_logs_in_takes_the_slot_of_the_oldest_connection_that_has_not() {
        let mut connections = Connections::new(Bounds { all: 4, per_client: Some(2), reserve: 9, has_logins: true });
        let slots = [1, 1, 2, 2, 3, 2, 3, 4].map(|number| connections.enter(client(number)).slot);
        let mut cut_by_login = |at: usize, number| connections.log_in(client(number), slots[at]).map(|entry| entry.cut);
        assert_eq!(cut_by_login(0, 1), Ok(None));
        assert_eq!(cut_by_login(5, 2), Ok(Some(2)), "an address at its bound makes room itself");
        assert_eq!([cut_by_login(4, 3), cut_by_login(6, 3)], [Ok(Some(1)), Ok(Some(3))]);
        assert_eq!(cut_by_login(7, 4), Err(Full::All { max: 4 }), "all others have logged in");
        assert!(cut_by_login(1, 1).is_err(), "it was cut");
        connections.leave(client(1), slots[1]);
        assert_eq!((connections.ordinary, connections.clients[&client(1)]), (4, 1));
    }
}
