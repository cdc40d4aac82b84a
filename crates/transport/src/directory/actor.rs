//! The directory actor: starts and stops links as the machine decides.

use super::{Found, Machine, Order};
use crate::{
    admission::Admission,
    limits,
    link::{self, LinkActor, Role},
    messages::{LinkState, PeerState},
    route::{Route, side_threads},
    shared::Shared,
};
use actix::prelude::{Actor, ActorFutureExt, AsyncContext, Handler, WrapFuture};
use kula_actor::{ActorRef, KulaContext, Message};
use kula_types::{Map, NodeId};
use kula_wire::verbs::link::Introduction;
use slog::{debug, warn};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::SocketAddr,
    sync::Arc,
};

/// Replaces the admission.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Admit(pub Arc<Admission>);

/// Adds a seed, or looks it up again.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Dial(pub String);

/// A link found out which node answers at its address.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct FoundAt {
    pub address: String,
    pub found: Found,
}

/// A link is up.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct LinkedAt {
    pub address: String,
    pub peer: Introduction,
}

pub(crate) struct DirectoryActor {
    shared: Arc<Shared>,
    machine: Machine,
    /// Links by address. Side links stay until their link is closed, because a stop would lose their open requests.
    handles: BTreeMap<String, Route>,
    /// Seeds that are being looked up.
    looking_up: BTreeSet<String>,
    next_thread: usize,
}

impl DirectoryActor {
    pub fn new(shared: Arc<Shared>) -> Self {
        let machine = Machine::new(shared.me.node, &shared.me.address);
        DirectoryActor { shared, machine, handles: BTreeMap::new(), looking_up: BTreeSet::new(), next_thread: 0 }
    }

    fn admit(&mut self, admission: &Admission) {
        let orders = self.machine.admit(admission);
        self.obey(orders);
    }

    fn obey(&mut self, orders: Vec<Order>) {
        let mut events = Vec::new();
        for order in orders {
            match order {
                Order::Close { address } => self.close(&address),
                Order::Open { address, label, name, member } => self.open(&address, &label, name, member),
                Order::TooManyPeers => {
                    warn!(self.shared.log, "too many peers"; "event" => "peer_refused", "cap" => limits::PEERS_MAX);
                }
                Order::Tell(event) => events.push(event),
            }
        }
        self.publish();
        events.iter().for_each(|event| self.shared.publish(event));
    }

    fn open(&mut self, address: &str, label: &str, name: String, member: Option<NodeId>) {
        let state = PeerState { address: address.to_owned(), node: member, name, link: LinkState::Connecting };
        self.shared.change_link_states(|states| drop(states.insert(address.to_owned(), state)));
        // Sessions take the threads from the first on, so links begin with the last.
        let threads = self.shared.threads.len();
        let thread = threads - 1 - self.next_thread % threads;
        self.next_thread += 1;
        let link = self.launch(label, address, member, Role::Link, thread);
        let (label, sides, by_sender) = (label.to_owned(), BTreeMap::new(), Vec::new());
        self.handles.insert(address.to_owned(), Route { link, thread, label, member, sides, by_sender });
    }

    fn launch(
        &self,
        label: &str,
        address: &str,
        member: Option<NodeId>,
        role: Role,
        thread: usize,
    ) -> ActorRef<LinkActor> {
        let (handle, spec) = link::spec(&self.shared, label, address, member, role, self.shared.thread(thread));
        if let Err(error) = self.shared.nursery.start(spec) {
            // Requests to this peer are refused, as by any link that is not up.
            warn!(self.shared.log, "a link cannot be started"; "event" => "peer_refused", "address" => address, "why" => %error);
        }
        handle
    }

    fn close(&mut self, address: &str) {
        if let Some(route) = self.handles.remove(address) {
            self.stop(&route);
            self.shared.change_link_states(|states| drop(states.remove(address)));
            self.shared.judge(|context| context.processes.acceptance.forget(address));
        }
    }

    fn stop(&self, route: &Route) {
        route.connections().for_each(|link| self.shared.nursery.stop(link.path()));
    }

    /// The route over the link at this address and a side link for every `sharers` threads. Missing ones are started.
    fn route(&mut self, address: &str, sharers: usize) -> Option<Route> {
        let mut route = self.handles.get(address)?.clone();
        route.by_sender.clear();
        for thread in side_threads(self.shared.threads.len(), sharers, route.thread) {
            let side = route.sides.entry(thread).or_insert_with(|| {
                self.launch(
                    &route.label,
                    address,
                    route.member,
                    Role::Side { thread, link: route.link.clone() },
                    thread,
                )
            });
            // A full nursery has closed the handle.
            route.by_sender.push(if side.connected() { side.clone() } else { route.link.clone() });
        }
        self.handles.insert(address.to_owned(), route.clone());
        Some(route)
    }

    fn publish(&mut self) {
        let (admission, sharers) = (self.shared.admission.load(), self.shared.sharers());
        let addresses: Vec<(NodeId, String)> =
            self.machine.routes().into_iter().map(|(node, address)| (node, address.to_owned())).collect();
        let route = |(node, address): (NodeId, String)| {
            Some((
                node,
                self.route(&address, if admission.members.contains_key(&node) { sharers } else { usize::MAX })?,
            ))
        };
        let routes: Map<NodeId, Route> = addresses.into_iter().filter_map(route).collect();
        self.shared.routes.store(Arc::new(routes));
        *self.shared.seeds() = self.machine.seeds();
    }

    fn looked_up(&mut self, seed: &str, addresses: io::Result<Vec<SocketAddr>>) {
        self.looking_up.remove(seed);
        let addresses = match addresses {
            Ok(addresses) => addresses.iter().map(SocketAddr::to_string).collect(),
            Err(error) => {
                debug!(self.shared.log, "a seed is not found"; "event" => "seed_unknown", "seed" => seed, "why" => %error);
                // The last known addresses stay in use, because a name server may fail for a while.
                if self.machine.knows(seed) {
                    return;
                }
                Vec::new()
            }
        };
        let orders = self.machine.dial(seed, addresses);
        self.obey(orders);
    }
}

/// A restarted directory starts new links, so the old ones must stop first.
impl Drop for DirectoryActor {
    fn drop(&mut self) {
        self.handles.values().for_each(|route| self.stop(route));
    }
}

impl Actor for DirectoryActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, _: &mut Self::Context) {
        let admission = self.shared.admission.load();
        self.admit(&admission);
    }
}

kula_actor::supervised!(DirectoryActor);

impl Handler<Admit> for DirectoryActor {
    type Result = ();

    fn handle(&mut self, admit: Admit, _: &mut Self::Context) {
        // Each member's announcement of a ring causes an admission, and hardly any of them changes a link.
        let has_other_members = self.shared.admission.load().members != admit.0.members;
        self.shared.admission.store(Arc::clone(&admit.0));
        self.shared.judge(|context| context.recheck_refusals());
        if has_other_members {
            self.admit(&admit.0);
        }
    }
}

impl Handler<Dial> for DirectoryActor {
    type Result = ();

    fn handle(&mut self, Dial(seed): Dial, ctx: &mut Self::Context) {
        if self.looking_up.insert(seed.clone()) {
            let addresses = self.shared.net.resolve(&seed).into_actor(self);
            ctx.spawn(addresses.map(move |addresses, directory, _| directory.looked_up(&seed, addresses)));
        }
    }
}

impl Handler<FoundAt> for DirectoryActor {
    type Result = ();

    fn handle(&mut self, FoundAt { address, found }: FoundAt, _: &mut Self::Context) {
        let orders = self.machine.found(&address, found);
        self.obey(orders);
    }
}

impl Handler<LinkedAt> for DirectoryActor {
    type Result = ();

    fn handle(&mut self, LinkedAt { address, peer }: LinkedAt, _: &mut Self::Context) {
        let orders = self.machine.linked(&address, peer);
        self.obey(orders);
    }
}
