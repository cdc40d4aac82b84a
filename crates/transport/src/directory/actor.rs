//! The directory actor: starts and stops links as the machine decides.

use super::{Found, Machine, Order};
use crate::{
    admission::Admission,
    limits,
    link::{self, LinkActor},
    messages::{LinkState, PeerState},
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
    /// Links by address.
    handles: BTreeMap<String, ActorRef<LinkActor>>,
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
        let thread = self.shared.thread(self.next_thread);
        self.next_thread += 1;
        let (handle, spec) = link::spec(&self.shared, label, address, member, thread);
        let state = PeerState { address: address.to_owned(), node: member, name, link: LinkState::Connecting };
        self.shared.link_states().insert(address.to_owned(), state);
        if let Err(error) = self.shared.nursery.start(spec) {
            // Requests to this peer are refused, as by any link that is not up.
            warn!(self.shared.log, "a link cannot be started"; "event" => "peer_refused", "address" => address, "why" => %error);
        }
        self.handles.insert(address.to_owned(), handle);
    }

    fn close(&mut self, address: &str) {
        if let Some(handle) = self.handles.remove(address) {
            self.shared.nursery.stop(handle.path());
            self.shared.link_states().remove(address);
            self.shared.judge(|context| context.processes.acceptance.forget(address));
        }
    }

    fn publish(&self) {
        let handle = |(node, address): (NodeId, &str)| Some((node, self.handles.get(address)?.clone()));
        let routes: Map<NodeId, ActorRef<LinkActor>> = self.machine.routes().into_iter().filter_map(handle).collect();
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
        self.handles.values().for_each(|handle| self.shared.nursery.stop(handle.path()));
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
        self.shared.admission.store(Arc::clone(&admit.0));
        self.shared.judge(|context| context.recheck_refusals());
        self.admit(&admit.0);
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
