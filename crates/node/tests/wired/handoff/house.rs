//! Nodes of one process, each with a tree of its own: one that owes, others that are owed.

use actix::prelude::{Actor, Handler, System};
use bytes::Bytes;
use kula_actor::{
    ActorThread, Intensity, KulaContext, MailboxConfig, OnPanic, Pending, Reply, Snapshot, Subscriber, child,
    supervised,
};
use kula_clock::SeededEntropy;
use kula_disk::SimDisk;
use kula_gossip::{Gossip, Membership};
use kula_handoff::{Handoff, HandoffConfig, HandoffError, Kept, StoreHint};
use kula_net::{Net, OsNet};
use kula_node::{
    Threads, World,
    layers::{self, Base, NetworkParts},
};
use kula_placement::{Partitioner, Ring};
use kula_schema::Schema;
use kula_transport::{Admission, InboundBatch, LocalNode, Member, Peers};
use kula_types::{Life, Map, NodeId, Token};
use kula_wire::{
    Service,
    verbs::replica::{Apply, Origin, ReplicaResult, Served},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::oneshot,
    task::{JoinHandle, spawn_local},
};

/// A replica's answer to the n-th apply that it gets; `None`: the request is dropped.
pub type Script = fn(usize) -> Option<ReplicaResult>;

pub const APPLIED: Script = |_| Some(Ok(Served::Applied));

/// The tokens a node applied.
pub type Applied = Arc<Mutex<BTreeSet<i64>>>;

struct ReplicaService {
    applied: Applied,
    script: Script,
    asked: usize,
}

impl Actor for ReplicaService {
    type Context = KulaContext<Self>;
}

supervised!(ReplicaService);

impl Handler<InboundBatch> for ReplicaService {
    type Result = ();

    fn handle(&mut self, batch: InboundBatch, _: &mut Self::Context) {
        for inbound in batch.frames {
            let apply: Apply = inbound.read().unwrap();
            assert_eq!(apply.origin, Origin::Hint);
            assert_eq!(&*apply.mutation.0, mutation(apply.token).as_ref(), "the mutation comes as it was kept");
            let answer = (self.script)(self.asked);
            self.asked += 1;
            if let Some(Ok(_)) = &answer {
                self.applied.lock().unwrap().insert(apply.token.0);
            }
            if let Some(answer) = answer {
                inbound.reply_of::<Apply>().send(answer);
            }
        }
    }
}

pub struct Node {
    pub peers: Peers,
    pub me: LocalNode,
    pub handoff: Handoff,
    pub applied: Applied,
    pub disk: SimDisk,
    stop: Option<oneshot::Sender<()>>,
    tree: JoinHandle<()>,
}

pub fn id(number: u8) -> NodeId {
    NodeId(uuid::Uuid::from_bytes([number; 16]))
}

/// Recognisable, and of a usual size.
pub fn mutation(token: Token) -> Bytes {
    token.0.to_le_bytes().repeat(40).into()
}

/// A node that is made and not started.
pub struct UnstartedNode {
    node: Node,
    base: Base,
    stopped: oneshot::Receiver<()>,
}

impl Node {
    pub async fn start(number: u8, disk: SimDisk, script: Script) -> Node {
        Node::make(number, disk, script).await.run()
    }

    pub async fn make(number: u8, disk: SimDisk, script: Script) -> UnstartedNode {
        let listener = OsNet.listen("127.0.0.1:0").await.unwrap();
        let address = listener.address().unwrap();
        let (cluster_name, name) = ("test".to_owned(), format!("n{number}"));
        let me =
            LocalNode { cluster_name, node: id(number), life: Life(1), boot: 1, name, address, directory_age: None };
        let world = World {
            disk: Arc::new(disk.clone()),
            net: Arc::new(OsNet),
            clock: crate::stepped::clock(),
            entropy: Arc::new(SeededEntropy::new(u64::from(number))),
            threads: Threads::shared(),
        };
        let mut base = Base::new(world, None, &slog::Logger::root(slog::Discard, slog::o!()));
        let peers = layers::network(&mut base, NetworkParts::new(me.clone(), listener));
        let applied = Applied::default();
        let has = Arc::clone(&applied);
        let (service, spec) = child(
            &base.registry,
            "replica",
            MailboxConfig::default(),
            OnPanic::Restart,
            ActorThread::Local,
            move || ReplicaService { applied: Arc::clone(&has), script, asked: 0 },
        );
        peers.register(Service::Replica, Subscriber::from(&service));
        base.add([spec]);
        let membership = Membership { me: id(number), cut_off: false, lacks_roles_of: None, nodes: BTreeMap::new() };
        // `layers::handoff` needs the actors of ring and schema. These nodes have no ring, so every hint goes to its target.
        let parts = kula_handoff::Spawn {
            disk: base.disk.clone(),
            ring: Snapshot::new(Arc::new(Ring::none("test".into(), Partitioner::Murmur3))),
            schema: Snapshot::new(Arc::new(Schema::first())),
            gossip: Gossip::without_actor(Snapshot::new(Arc::new(membership))),
            peers: peers.clone(),
            clock: base.clock.clone(),
            config: HandoffConfig { max_bytes: 8 << 20, ..HandoffConfig::default() },
            thread: ActorThread::Local,
            log: base.log_of("handoff"),
        };
        let (handoff, own) = kula_handoff::spawn(parts, &base.registry).unwrap();
        base.add(own);
        let (stop, stopped) = oneshot::channel();
        let tree = spawn_local(async {});
        UnstartedNode { node: Node { peers, me, handoff, applied, disk, stop: Some(stop), tree }, base, stopped }
    }

    /// An ordered stop; the disk as it is then.
    pub async fn stop(mut self) -> SimDisk {
        self.stop.take().unwrap().send(()).unwrap();
        self.tree.await.unwrap();
        self.disk.kill();
        self.disk
    }

    /// Hints with these tokens for a node, all sent before any is answered.
    pub fn store(&self, target: u8, tokens: std::ops::Range<i64>) -> Vec<Pending<Result<Kept, HandoffError>>> {
        let mut answers = Vec::new();
        let hints = tokens.map(|token| {
            let (reply, answer) = Reply::pair();
            answers.push(answer);
            let token = Token(token);
            StoreHint { is_guest: false, target: id(target), token, mutation: mutation(token), reply }
        });
        self.handoff.store(hints.collect());
        answers
    }

    pub fn owed(&self, target: u8) -> u64 {
        self.handoff.counts().load().of(id(target)).map_or(0, |hints| hints.count)
    }
}

impl UnstartedNode {
    pub fn handoff(&self) -> &Handoff {
        &self.node.handoff
    }

    pub fn run(self) -> Node {
        let UnstartedNode { mut node, base, stopped } = self;
        let (tree, _) = base.into_tree(Intensity::default());
        node.tree = spawn_local(async move { tree.run(stopped).await.unwrap() });
        node
    }
}

/// Everybody knows everybody.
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
    tokio::time::timeout(Duration::from_secs(15), waited).await.unwrap();
}

pub fn in_system<F: Future>(future: F) -> F::Output {
    System::new().block_on(crate::stepped::run(future))
}
