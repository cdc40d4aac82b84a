//! Several nodes in one process, connected over loopback. Each has its own supervisor tree and one actor that answers
//! requests.

use actix::prelude::{Actor, Handler, Message, System};
use bytes::Bytes;
use kula_actor::{
    ActorRef, ActorThread, Backoff, Intensity, KulaContext, MailboxConfig, OnPanic, Registry, Reply, Strategy,
    Subscriber, Supervisor, child, supervised,
};
use kula_clock::{Clock, ClusterClock, DirectoryAges};
use kula_net::{Net, OsNet};
use kula_transport::{
    Admission, Inbound, InboundBatch, LinkState, LocalNode, Member, Peers, Spawn, TransportError, spawn,
};
use kula_types::{Life, Map, Mono, NodeId};
use kula_wire::{Lane, Service};
use std::{
    future::Future,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::oneshot,
    task::{JoinHandle, spawn_local},
};

/// A verb that is answered. The code lies in the range of `replica`, but any service would do.
pub const ECHO: u16 = 0x05F0;
/// A verb whose reply is kept and never answered.
pub const KEEP: u16 = 0x05F1;
/// A verb whose reply is dropped.
pub const DROP: u16 = 0x05F2;

/// The verbs and body lengths that the actor received, in order.
pub type Seen = Arc<Mutex<Vec<(u16, usize)>>>;

pub struct EchoService {
    seen: Seen,
    kept: Vec<Inbound>,
}

impl Actor for EchoService {
    type Context = KulaContext<Self>;
}

supervised!(EchoService);

impl Handler<InboundBatch> for EchoService {
    type Result = ();

    fn handle(&mut self, batch: InboundBatch, _: &mut Self::Context) {
        for inbound in batch.frames {
            self.seen.lock().unwrap().push((inbound.verb, inbound.body.len()));
            match inbound.verb {
                KEEP => self.kept.push(inbound),
                DROP => drop(inbound),
                _ => inbound.reply.send(inbound.body),
            }
        }
    }
}

/// Blocks the actor's thread for a while, so that later messages wait in the mailbox.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Fill;

impl Handler<Fill> for EchoService {
    type Result = ();

    fn handle(&mut self, _: Fill, _: &mut Self::Context) {}
}

pub struct Node {
    pub peers: Peers,
    pub registry: Registry,
    pub service: ActorRef<EchoService>,
    pub seen: Seen,
    pub clock: Arc<crate::stepped::SteppedClock>,
    pub ages: Arc<DirectoryAges>,
    pub me: LocalNode,
    stop: Option<oneshot::Sender<()>>,
    tree: JoinHandle<()>,
}

pub fn id(number: u8) -> NodeId {
    NodeId(uuid::Uuid::from_bytes([number; 16]))
}

pub fn myself(number: u8, boot: u64, address: &str) -> LocalNode {
    let (cluster_name, name) = ("test".to_owned(), format!("n{number}"));
    LocalNode {
        cluster_name,
        node: id(number),
        life: Life(1),
        boot,
        name,
        address: address.to_owned(),
        directory_age: None,
    }
}

impl Node {
    /// A node at `host`; `port` 0 takes any.
    pub async fn start(number: u8, boot: u64, address: &str) -> Node {
        Node::start_as(myself(number, boot, address), 1_024).await
    }

    pub async fn start_as(me: LocalNode, room_cap: usize) -> Node {
        Node::start_logging(me, room_cap, slog::Logger::root(slog::Discard, slog::o!())).await
    }

    pub async fn start_logging(me: LocalNode, room_cap: usize, log: slog::Logger) -> Node {
        Node::start_on(me, room_cap, log, vec![ActorThread::Local]).await
    }

    /// A node whose links and sessions run on these threads.
    pub async fn start_on(mut me: LocalNode, room_cap: usize, log: slog::Logger, threads: Vec<ActorThread>) -> Node {
        let listener = OsNet.listen(&me.address).await.unwrap();
        me.address = listener.address().unwrap();
        let (registry, clock, seen) = (Registry::new(), crate::stepped::clock(), Seen::default());
        let ages: Arc<DirectoryAges> = Arc::default();
        let parts = Spawn {
            me: me.clone(),
            admission: Admission::default(),
            net: Arc::new(OsNet),
            tls: None,
            listener,
            clock: Arc::new(ClusterClock::new(clock.clone(), None)),
            ages: ages.clone(),
            roll: Arc::new(|| 0.0),
            threads,
            log: log.clone(),
        };
        let (peers, specs) = spawn(parts, &registry);
        let saw = Arc::clone(&seen);
        let mailbox = MailboxConfig { cap: room_cap };
        let (service, spec) = child(&registry, "service", mailbox, OnPanic::Restart, ActorThread::Local, move || {
            EchoService { seen: Arc::clone(&saw), kept: Vec::new() }
        });
        peers.register(Service::Replica, Subscriber::from(&service));
        let mut tree = Supervisor::new("node", Strategy::OneForOne, Intensity::default(), Backoff::default(), log);
        tree.add(spec);
        specs.into_iter().for_each(|spec| tree.add(spec));
        let (stop, stopped) = oneshot::channel();
        let tree = spawn_local(async move { tree.run(stopped).await.unwrap() });
        Node { peers, registry, service, seen, clock, ages, me, stop: Some(stop), tree }
    }

    pub async fn stop(mut self) {
        self.stop.take().unwrap().send(()).unwrap();
        self.tree.await.unwrap();
    }

    pub fn after(&self, millis: u64) -> Mono {
        self.clock.mono().after(Duration::from_millis(millis))
    }

    /// Sends a request at once, and returns a future of the answer.
    pub fn send(
        &self,
        to: u8,
        lane: Lane,
        verb: u16,
        body: Bytes,
        within_ms: u64,
    ) -> impl Future<Output = Result<Bytes, TransportError>> + use<> {
        let (reply, answer) = Reply::pair();
        self.peers.request(id(to), lane, verb, body, self.after(within_ms), reply);
        async move { answer.await.unwrap_or(Err(TransportError::Lost)) }
    }

    pub async fn echo(&self, to: u8) -> Result<Bytes, TransportError> {
        self.send(to, Lane::Request, ECHO, Bytes::from_static(b"hello"), 2_000).await
    }

    /// Waits until the link to `to` is up.
    pub async fn connected(&self, to: u8) {
        until(|| matches!(self.peers.link_state(id(to)), Some(LinkState::Up { .. }))).await;
    }
}

/// Admits all nodes to each other.
pub fn introduce(nodes: &[&Node]) {
    let member = |node: &&Node| {
        let LocalNode { node, name, address, life, .. } = node.me.clone();
        (node, Member { name, address, life: Some(life) })
    };
    let members: Map<NodeId, Member> = nodes.iter().map(member).collect();
    for node in nodes {
        node.peers.admit(Admission { ring_version: 1, members: members.clone(), ..Admission::default() });
    }
}

pub async fn until(mut condition: impl FnMut() -> bool) {
    let waited = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), waited).await.unwrap();
}

pub fn in_system<F: Future>(future: F) -> F::Output {
    System::new().block_on(crate::stepped::run(future))
}
