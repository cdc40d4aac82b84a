//! The server: deals out the sockets of clients to the request threads, and waits for them at a stop.

use crate::{
    connection::{self, End},
    limits, login,
};
use kula_actor::{ActorThread, Counter, Gauge, Registry};
use kula_http::common::Common;
use kula_net::Socket;
use kula_tls::NodeTls;
use kula_transport::Peers;
use std::{
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};
use tokio::{
    sync::{Semaphore, oneshot},
    time::timeout,
};

/// The parts of a node that the server needs.
pub struct RpcConfig {
    /// The result of `HttpServer::admit`.
    pub http: Common,
    /// Threads that take the connections in turn; at least one.
    pub threads: Vec<ActorThread>,
    /// With it, clients must speak TLS after their preface.
    pub tls: Option<NodeTls>,
    /// The owner of the peer port, which passes on the sockets of clients.
    pub peers: Peers,
    pub registry: Registry,
    pub log: slog::Logger,
}

/// A running server.
pub struct RpcServer {
    shared: Arc<Shared>,
    /// Closed once `shared` and the last connection are gone.
    ended: oneshot::Receiver<()>,
}

/// The state that all connections share.
pub(crate) struct Shared {
    pub config: RpcConfig,
    pub requests: Counter,
    connections: Gauge,
    arriving: Arc<Semaphore>,
    turn: AtomicUsize,
    _running: oneshot::Sender<()>,
}

/// Serves the clients at the node's peer port from now on. Called once for a node.
pub fn open(config: RpcConfig) -> RpcServer {
    assert!(!config.threads.is_empty(), "connections run somewhere");
    let (running, ended) = oneshot::channel();
    let shared = Arc::new(Shared {
        requests: config.registry.counter("kula_rpc_requests", "Requests in the binary protocol", &[]),
        connections: config.registry.gauge("kula_rpc_connections", "Open connections of the binary protocol", &[]),
        arriving: Arc::new(Semaphore::new(limits::CONNECTIONS_ARRIVING)),
        turn: AtomicUsize::new(0),
        config,
        _running: running,
    });
    // Transport outlives the server, and must not keep it from ending.
    let weak = Arc::downgrade(&shared);
    shared.config.peers.serve_clients(Arc::new(move |socket, from: &str| {
        if let (Some(shared), Ok(from)) = (weak.upgrade(), from.parse::<SocketAddr>()) {
            shared.accept(socket, from.ip());
        }
    }));
    RpcServer { shared, ended }
}

impl RpcServer {
    /// Reads no further requests, and waits until the open ones are answered, at most for `limits::STOP_TIME_MAX`. The
    /// stop of HTTP begins with it.
    pub async fn stop(self) {
        self.shared.config.http.endpoint.stopping.cancel();
        drop(self.shared);
        let _is_late = timeout(limits::STOP_TIME_MAX, self.ended).await.is_err();
    }
}

impl Shared {
    fn accept(self: Arc<Self>, socket: Socket, address: IpAddr) {
        let Ok(arriving) = self.arriving.clone().try_acquire_owned() else { return self.count_end(End::Crowded) };
        let thread = self.config.threads[self.turn.fetch_add(1, Relaxed) % self.config.threads.len()].clone();
        thread.spawn(move || async move {
            drop(arriving);
            self.connections.inc();
            let (Ok(end) | Err(end)) = self.serve(socket, address).await;
            self.connections.dec();
            self.count_end(end);
        });
    }

    /// Serves a connection to its end, which is `Err` if the handshake failed.
    async fn serve(&self, socket: Socket, address: IpAddr) -> Result<End, End> {
        // The slot comes first, so that the bounds on connections also bound unfinished handshakes.
        let mut slot = self.config.http.slots.enter(address, ());
        let handshake = timeout(limits::HANDSHAKE_TIME_MAX, login::handshake(self, slot.held(), socket, address));
        let (caller, frames) = tokio::select! {
            biased;
            () = self.config.http.endpoint.stopping.cancelled() => return Err(End::Stopping),
            () = slot.cut() => return Err(End::Crowded),
            done = handshake => done.map_err(|_| End::Idle)??,
        };
        Ok(connection::serve(&caller, frames).await)
    }

    fn count_end(&self, end: End) {
        let help = "Connections of the binary protocol that ended, by reason";
        self.config.registry.counter("kula_rpc_cuts", help, &[("why", end.word())]).inc();
    }
}
