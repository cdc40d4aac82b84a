//! `ClusterActor` (`cql/cluster`): tells drivers what changes in the cluster, tells the other nodes that this one takes
//! requests, finishes logged batches that were left behind, and deletes the claims of dropped types.
//!
//! The actor owns no data. After a restart it sends the events that it has missed, because what drivers were last told is
//! kept outside of it.

use super::{
    arbiter,
    cluster::Cluster,
    connection::{Connection, StatementService},
    limits, log_slots,
    queries::Queries,
    shared::{Parts, Shared},
    topology::{self, Topology},
    unfinished,
};
use crate::{
    connection::{self, Bounds, CqlServer},
    define::{self, Catalog},
    protocol::{Consistency, Event},
    system::NodeAddress,
};
use actix::prelude::{Actor, ActorFutureExt, AsyncContext, Handler, WrapFuture};
use bytes::Bytes;
use kula_actor::{ActorRef, ActorThread, ChildSpec, KulaContext, MailboxConfig, OnPanic, Registry, child, supervised};
use kula_catalog::SchemaChanged;
use kula_clock::EntropyError;
use kula_gossip::{FactKey, GossipEvent};
use kula_net::Listener;
use kula_ring::RingChanged;
use kula_schema::Eras;
use kula_transport::LinkEvent;
use kula_types::{Map, NodeId};
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

pub struct Spawn {
    pub parts: Parts,
    /// The open port, and its number.
    pub listener: Box<dyn Listener>,
    pub port: u16,
    pub tls: Option<connection::PortTls>,
    pub bounds: Bounds,
    /// One worker runs on each. The first also runs `ClusterActor`.
    pub threads: Vec<ActorThread>,
}

pub struct ClusterActor {
    shared: Arc<Shared>,
    server: CqlServer,
    port: u16,
    published: Arc<Mutex<Published>>,
    /// Addresses of members that are known by a host name, by `host:port`.
    resolved: Map<String, SocketAddr>,
    is_resolving: bool,
    /// The eras of the schema by which claims were last deleted.
    claims_freed_in: Option<Eras>,
}

/// The state of the cluster as of the last events.
struct Published {
    catalog: Catalog,
    topology: Topology,
    /// The boot id of each peer that this node has a link to.
    linked: Map<NodeId, u64>,
}

/// The handles that the node's wiring connects.
pub struct Handles {
    /// The subscriber to changes of ring, schema, membership and links.
    pub cluster: ActorRef<ClusterActor>,
    pub clients: Arc<dyn kula_operator::CqlClients>,
    pub queries: Arc<dyn kula_operator::queries::CqlQueries>,
}

/// Creates the CQL front end.
pub fn spawn(spawn: Spawn, registry: &Registry) -> Result<(Handles, Vec<ChildSpec>), EntropyError> {
    let Spawn { parts, listener, port, tls, bounds, threads } = spawn;
    let (thread, log) = (threads[0].clone(), parts.log.clone());
    let shared = Arc::new(Shared::new(parts, registry)?);
    let clients = shared.clients.clone();
    let service = Arc::new(StatementService(shared.clone()));
    let (server, workers) =
        connection::spawn(connection::Spawn { listener, tls, bounds, service, threads, log }, registry);
    let queries = Arc::new(Queries { shared: Arc::downgrade(&shared), server: server.closer() });
    let published = Arc::new(Mutex::new(Published {
        catalog: catalog(&shared),
        topology: Topology::new(),
        linked: Map::default(),
    }));
    let stopping = shared.clone();
    let (actor, spec) = child(registry, "cql/cluster", MailboxConfig::default(), OnPanic::Restart, thread, move || {
        let (shared, server, published) = (shared.clone(), server.clone(), published.clone());
        ClusterActor {
            shared,
            server,
            port,
            published,
            resolved: Map::default(),
            is_resolving: false,
            claims_freed_in: None,
        }
    });
    let spec = spec.drain(|| log_slots::clear_before_stop(stopping));
    Ok((Handles { cluster: actor, clients, queries }, [spec].into_iter().chain(workers).collect()))
}

fn catalog(shared: &Shared) -> Catalog {
    Catalog { schema: shared.parts.coordinators.schema().load(), ring: shared.parts.coordinators.ring().load() }
}

impl ClusterActor {
    /// Publishes the members' addresses, and then the events, so that a driver finds what an event announces.
    fn publish(&mut self, ctx: &mut KulaContext<Self>) {
        let catalog = catalog(&self.shared);
        let membership = self.shared.parts.gossip.membership().load();
        let mut addresses = BTreeMap::new();
        for (node, address) in self.peer_addresses() {
            let Some(peer) = address.parse().ok().or_else(|| self.resolved.get(&address).copied()) else { continue };
            // Drivers of Cassandra expect one port at all nodes, so that is the best guess for a node that is down.
            let port = membership.get(node).and_then(topology::announced_port).unwrap_or(self.port);
            let host = membership.get(node).and_then(topology::announced_address).unwrap_or(peer.ip());
            addresses.insert(node, NodeAddress { peer, client: SocketAddr::new(host, port) });
        }
        let mut published = self.published.lock().unwrap_or_else(PoisonError::into_inner);
        let topology =
            topology::topology(&catalog.ring, &membership, &addresses, &published.linked, &published.topology);
        let is_complete = addresses.len() == catalog.ring.nodes.len();
        let moves = topology::moves(&published.catalog.ring, &catalog.ring, &addresses);
        self.shared.addresses.store(Arc::new(addresses));

        let mut events = topology::events(&published.topology, &topology);
        events.extend(moves);
        let before = &published.catalog;
        if !Arc::ptr_eq(&before.schema, &catalog.schema) || before.ring.keyspaces != catalog.ring.keyspaces {
            events.extend(define::changes(before, &catalog).into_iter().map(Event::Schema));
        }
        events.iter().for_each(|event| self.server.publish(event));
        (published.catalog, published.topology) = (catalog, topology);
        drop(published);
        if !is_complete {
            self.resolve(ctx);
        }
    }

    /// `host:port` of each member. Gossip knows of a new address before the ring does.
    fn peer_addresses(&self) -> Vec<(NodeId, String)> {
        let (ring, membership) =
            (self.shared.parts.coordinators.ring().load(), self.shared.parts.gossip.membership().load());
        let address = |node: &kula_placement::RingNode| {
            membership.get(node.id).map_or(&node.address, |view| &view.introduction.address).clone()
        };
        ring.nodes.iter().map(|node| (node.id, address(node))).collect()
    }

    /// Looks up the members' host names. A name that is not found keeps its last address.
    fn resolve(&mut self, ctx: &mut KulaContext<Self>) {
        let mut names: Vec<String> = self.peer_addresses().into_iter().map(|(_, address)| address).collect();
        names.retain(|address| address.parse::<SocketAddr>().is_err());
        if self.is_resolving || names.is_empty() {
            return;
        }
        self.is_resolving = true;
        let net = self.shared.parts.net.clone();
        let lookups = super::lookups::first_addresses(names.clone(), move |name| net.resolve(name));
        ctx.spawn(lookups.into_actor(self).map(|first, actor, ctx| {
            let known = std::mem::take(&mut actor.resolved);
            let entry = |(name, found): (String, Option<SocketAddr>)| {
                Some((name.clone(), found.or(known.get(&name).copied())?))
            };
            actor.resolved = names.into_iter().zip(first).filter_map(entry).collect();
            // Still marked as resolving, so that a name that nobody knows is not asked for again at once.
            actor.publish(ctx);
            actor.is_resolving = false;
        }));
    }

    /// Tells the other nodes the port once requests are served, so that no driver is sent here too early. The
    /// searches for batches begin then.
    fn announce(&mut self, ctx: &mut KulaContext<Self>) {
        if self.shared.parts.operator.is_serving() {
            self.shared.parts.gossip.announce(FactKey::CQL, Bytes::copy_from_slice(&self.port.to_le_bytes()));
            self.publish(ctx);
            self.search_batches(true, ctx);
            self.free_claims_after(limits::BATCH_SEARCH_FIRST, ctx);
        } else {
            ctx.run_later(limits::READY_CHECK_EVERY, Self::announce);
        }
    }

    /// Deletes the claims of dropped types once in each era. A failed attempt is repeated at the pace of the search for batches.
    fn free_claims_after(&mut self, pause: Duration, ctx: &mut KulaContext<Self>) {
        let (shared, freed_in) = (self.shared.clone(), self.claims_freed_in);
        let free = async move {
            tokio::time::sleep(pause.mul_f64(0.5 + shared.parts.entropy.roll())).await;
            let schema = shared.parts.coordinators.schema().load();
            if schema.eras() == freed_in || shared.check_serving().is_err() {
                return freed_in;
            }
            let connection = Connection::new(shared);
            let freed = arbiter::free_claims(Cluster::internal(&connection, Consistency::Quorum), &schema).await;
            freed.map_or(freed_in, |()| schema.eras())
        };
        ctx.spawn(free.into_actor(self).map(|freed_in, actor, ctx| {
            actor.claims_freed_in = freed_in;
            actor.free_claims_after(limits::BATCH_SEARCH_EVERY, ctx);
        }));
    }

    /// Searches the log of batches after a pause. The pauses differ, so that nodes seldom search at once.
    fn search_batches(&mut self, is_first: bool, ctx: &mut KulaContext<Self>) {
        let pause = if is_first { limits::BATCH_SEARCH_FIRST } else { limits::BATCH_SEARCH_EVERY };
        let shared = self.shared.clone();
        let search = async move {
            tokio::time::sleep(pause.mul_f64(0.5 + shared.parts.entropy.roll())).await;
            if shared.check_serving().is_err() {
                return;
            }
            let connection = Connection::new(shared);
            unfinished::finish_logged_batches(Cluster::internal(&connection, Consistency::LocalQuorum), is_first).await;
        };
        ctx.spawn(search.into_actor(self).map(|(), actor, ctx| actor.search_batches(false, ctx)));
    }
}

impl Actor for ClusterActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.publish(ctx);
        self.announce(ctx);
        ctx.spawn(log_slots::keep_clearing(self.shared.clone()).into_actor(self));
        ctx.run_interval(limits::RESOLVE_EVERY, Self::resolve);
    }
}

supervised!(ClusterActor);

impl Handler<RingChanged> for ClusterActor {
    type Result = ();

    fn handle(&mut self, _: RingChanged, ctx: &mut Self::Context) {
        self.publish(ctx);
    }
}

impl Handler<SchemaChanged> for ClusterActor {
    type Result = ();

    fn handle(&mut self, _: SchemaChanged, ctx: &mut Self::Context) {
        self.publish(ctx);
    }
}

impl Handler<GossipEvent> for ClusterActor {
    type Result = ();

    fn handle(&mut self, event: GossipEvent, ctx: &mut Self::Context) {
        if !matches!(event, GossipEvent::FactChanged { key, .. } if key != FactKey::CQL && key != FactKey::CQL_ADDRESS)
        {
            self.publish(ctx);
        }
    }
}

impl Handler<LinkEvent> for ClusterActor {
    type Result = ();

    fn handle(&mut self, event: LinkEvent, ctx: &mut Self::Context) {
        let mut published = self.published.lock().unwrap_or_else(PoisonError::into_inner);
        match event {
            LinkEvent::Up { peer } => published.linked.insert(peer.node, peer.boot),
            LinkEvent::Lost { node } => published.linked.remove(&node),
        };
        drop(published);
        self.publish(ctx);
    }
}
