//! The HTTP server, whose connections are served on the node's request threads, beside the actors that they talk to.

use crate::{
    HostNames, HttpError, NodeHandles,
    common::Common,
    connection_slots::{AdmittedStream, ConnectionSlots},
    endpoint::{self, Endpoint},
    limits,
    patience::PatientStream,
    storm::{self, Redials},
    tls::{self, Secured},
    turns::OneByOne,
};
use actix_http::{HttpService, error::DispatchError};
use actix_service::{Service, ServiceFactory, ServiceFactoryExt, fn_service, map_config};
use actix_web::{App, dev::AppConfig, rt::net::TcpStream, web};
use kula_actor::ActorThread;
use kula_clock::Clock;
use kula_net::Socket;
use kula_resources::{Bounds, Memory};
use kula_tls::{ClientCertificate, NodeTls};
use rustix::process::{Resource, getrlimit};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener},
    rc::Rc,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    task::JoinSet,
};
use tokio_util::sync::CancellationToken;

/// The address and the bounds of the server.
#[derive(Clone, Debug)]
pub struct HttpConfig {
    /// Port 0 takes a free one; `HttpServer::address` says which.
    pub address: SocketAddr,
    /// Threads that take the connections in turn; at least one.
    pub threads: Vec<ActorThread>,
    /// Most open connections. The reserve is in addition.
    pub connections: usize,
    /// Most connections from one address; 0 for no bound, as a proxy needs it.
    pub connections_per_client: usize,
    /// Whether clients log in. One that does may then take the slot of a connection that has not.
    pub has_logins: bool,
    /// Time after which a client that reads nothing of its response is cut; `limits::ANSWER_GAP_MAX` in production.
    pub answer_gap: Duration,
    /// The level for which `/healthz/serving` wants enough members within reach.
    pub serving_level: kula_types::Consistency,
    /// The names under which clients reach the node.
    pub hosts: HostNames,
    /// With it, the port speaks only HTTPS.
    pub tls: Option<NodeTls>,
}

/// A running server.
pub struct HttpServer {
    /// The address on which the server listens.
    pub address: SocketAddr,
    endpoint: web::Data<Endpoint>,
    slots: Arc<ConnectionSlots>,
    stopping: CancellationToken,
    /// Closed once every worker has ended.
    workers_ended: mpsc::Receiver<()>,
}

/// A socket on its way to a worker, with its place among the open ones.
struct Accepted {
    stream: std::net::TcpStream,
    place: OwnedSemaphorePermit,
}

/// A connection as the HTTP library reads it.
type Connection = AdmittedStream<OneByOne<Socket>>;

/// Turns accepted sockets into connections.
#[derive(Clone)]
struct Acceptor {
    redials: Arc<Mutex<Redials>>,
    slots: Arc<ConnectionSlots>,
    endpoint: web::Data<Endpoint>,
    tls: Option<NodeTls>,
    answer_gap: Duration,
    log: slog::Logger,
}

impl Acceptor {
    /// Leaves a connection without a slot unread for a while, if its client keeps opening such connections.
    async fn delay(&self, stream: &TcpStream, client: IpAddr) {
        let now = self.endpoint.clock.mono();
        let delay = self.redials.lock().unwrap_or_else(PoisonError::into_inner).delay(now, client);
        if !delay.is_zero() {
            tokio::select! {
                biased;
                true = skips_delay(stream) => {}
                () = self.endpoint.stopping.cancelled() => {}
                () = tokio::time::sleep(delay) => {}
            }
        }
    }

    async fn accept(self: Rc<Self>, stream: TcpStream) -> Result<(Connection, Option<SocketAddr>), DispatchError> {
        set_options(&stream, self.answer_gap);
        let peer = stream.peer_addr().ok();
        // A connection without an address has been closed by its client already.
        let client = peer.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |peer| peer.ip());
        if !self.slots.has_room(client) {
            self.delay(&stream, client).await;
        }
        // The slot comes first, so that the bounds on connections also bound unfinished handshakes.
        let mut slot = self.slots.enter(client, ());
        let stream = PatientStream::new(stream, slot.held().patience.clone());
        let secured = tokio::select! {
            biased;
            secured = tls::secure(self.tls.as_ref(), Box::new(stream)) => secured,
            () = slot.cut() => return Err(io::Error::from(io::ErrorKind::ConnectionAborted).into()),
        };
        let Secured { socket, certificate } = secured.map_err(|error| {
            slog::debug!(self.log, "a handshake failed: {error}";
                "event" => "handshake_failed", "from" => %client, "code" => error.code());
            self.endpoint.handshake_failed(&error, client);
            io::Error::from(error)
        })?;
        Ok((slot.with(OneByOne::new(socket), certificate), peer))
    }
}

/// Whether a connection has ended, or its first bytes ask for health or status. TLS hides the request.
async fn skips_delay(stream: &TcpStream) -> bool {
    let mut first = [0; 16];
    let has_ended = matches!(stream.peek(&mut first).await, Ok(0) | Err(_));
    has_ended || ["GET /healthz/", "HEAD /healthz/", "GET /v1/status"].iter().any(|it| first.starts_with(it.as_bytes()))
}

/// Opens the port and serves on `config.threads`. Until `HttpServer::admit` is called, every request for data is answered
/// that the node is starting.
pub fn open(config: &HttpConfig, clock: Arc<dyn Clock>, log: slog::Logger) -> Result<HttpServer, HttpError> {
    open_within(config, &Memory::default(), clock, log)
}

/// As `open`, where large bodies and responses count in a node's memory.
pub fn open_within(
    config: &HttpConfig,
    memory: &Memory,
    clock: Arc<dyn Clock>,
    log: slog::Logger,
) -> Result<HttpServer, HttpError> {
    let refused = |source| refused(config.address, source);
    let listener = listen(config.address).map_err(refused)?;
    let address = listener.local_addr().map_err(refused)?;
    let mut endpoint = Endpoint::new(config.hosts.clone(), clock, log.clone());
    endpoint.serving_level = config.serving_level;
    let endpoint = web::Data::new(endpoint);
    let bounds = Bounds {
        all: config.connections.max(1),
        per_client: Some(config.connections_per_client).filter(|max| *max > 0),
        reserve: limits::CONNECTIONS_RESERVE,
        has_logins: config.has_logins,
    };
    let delayed_max = storm::delayed_max(bounds.all, getrlimit(Resource::Nofile).current);
    let redials = Arc::new(Mutex::new(Redials::new(delayed_max)));
    // More than the connections with a slot, so that the server never stops accepting: a refused client must learn why.
    let places = bounds.all + bounds.reserve + delayed_max + config.threads.len() * limits::CONNECTIONS_ARRIVING;
    let slots = ConnectionSlots::new(bounds, memory);
    let (tls, answer_gap) = (config.tls.clone(), config.answer_gap);
    let acceptor =
        Acceptor { redials, slots: slots.clone(), endpoint: endpoint.clone(), tls, answer_gap, log: log.clone() };
    let stopping = endpoint.stopping.clone();
    let (running, workers_ended) = mpsc::channel(1);
    let start_worker = |thread: &ActorThread| {
        let (worker, sockets) = mpsc::channel(places);
        let (acceptor, stopping, running) = (acceptor.clone(), stopping.clone(), running.clone());
        thread.spawn(move || async move {
            serve_connections(service(acceptor, stopping), sockets).await;
            drop(running);
        });
        worker
    };
    let workers: Vec<_> = config.threads.iter().map(start_worker).collect();
    let (own_stopping, own_log) = (stopping.clone(), log.clone());
    config.threads[0].spawn(move || async move {
        let accepting = accept_connections(listener, &workers, places, &own_log);
        if let Some(Err(error)) = own_stopping.run_until_cancelled(accepting).await {
            slog::crit!(own_log, "http accepts no connections: {error}"; "event" => "accept_failed");
        }
    });
    slog::info!(log, "http listens on {address}"; "event" => "http_listening", "address" => address.to_string());
    Ok(HttpServer { address, endpoint, slots, stopping, workers_ended })
}

/// The service of actix-web's own server, with `OneByOne` and `AdmittedStream` around each connection.
fn service(
    acceptor: Acceptor,
    stopping: CancellationToken,
) -> impl ServiceFactory<TcpStream, Config = (), Response = (), Error = DispatchError, InitError = ()> {
    let app = App::new().app_data(acceptor.endpoint.clone()).default_service(web::to(endpoint::serve));
    let http = HttpService::build()
        .graceful_shutdown_signal(move || stopping.clone().cancelled_owned())
        .keep_alive(limits::IDLE_TIME_MAX)
        .client_request_timeout(limits::HEAD_TIME_MAX)
        .client_disconnect_timeout(Duration::from_secs(1))
        .on_connect_ext(|connection: &Connection, data| {
            data.insert(connection.inner().turns());
            data.insert(connection.held());
            if let Some(certificate) = connection.certificate() {
                data.insert::<ClientCertificate>(certificate.clone());
            }
        })
        .h1(map_config(app, |_| AppConfig::default()));
    let acceptor = Rc::new(acceptor);
    fn_service(move |stream: TcpStream| acceptor.clone().accept(stream)).and_then(http)
}

/// Deals out new sockets to the workers, while fewer than `places` are open.
async fn accept_connections(
    listener: TcpListener,
    workers: &[mpsc::Sender<Accepted>],
    places: usize,
    log: &slog::Logger,
) -> io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let places = Arc::new(Semaphore::new(places));
    let mut has_warned = false;
    for worker in workers.iter().cycle() {
        let place = places.clone().acquire_owned().await.map_err(io::Error::other)?;
        match listener.accept().await.and_then(|(stream, _)| stream.into_std()) {
            Ok(stream) => {
                has_warned = false;
                // The channel has room for all places, so this fails only while the node stops.
                drop(worker.try_send(Accepted { stream, place }));
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    slog::warn!(log, "a connection cannot be accepted: {error}"; "event" => "accept_failed");
                }
                tokio::time::sleep(limits::ACCEPT_RETRY).await;
            }
        }
    }
    Ok(())
}

/// Serves the connections of one thread until no more come. Then the open ones have `limits::STOP_TIME_MAX` to end.
async fn serve_connections<F>(factory: F, mut sockets: mpsc::Receiver<Accepted>)
where
    F: ServiceFactory<TcpStream, Config = (), Service: Service<TcpStream, Future: 'static>>,
{
    let Ok(service) = factory.new_service(()).await else {
        unreachable!("no part of the service has a fallible start")
    };
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            Some(_ended) = connections.join_next() => {}
            accepted = sockets.recv() => {
                let Some(Accepted { stream, place }) = accepted else { break };
                // Fails only if the kernel watches no more sockets. The client sees its connection closed.
                let Ok(stream) = TcpStream::from_std(stream) else { continue };
                let connection = service.call(stream);
                connections.spawn_local(async move {
                    drop(connection.await);
                    drop(place);
                });
            }
        }
    }
    let all_ended = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(limits::STOP_TIME_MAX, all_ended).await.is_err() {
        connections.shutdown().await;
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    // The default backlog of the standard library is too short for many clients that reconnect at once.
    rustix::net::listen(&listener, limits::BACKLOG)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Sends responses without delay, and cuts a client that reads nothing of its response. For Linux, unacknowledged bytes
/// and a closed window are the same (tcp(7), TCP_USER_TIMEOUT). `PatientStream` lifts that for a change feed.
fn set_options(stream: &TcpStream, answer_gap: Duration) {
    let millis = u32::try_from(answer_gap.as_millis()).unwrap_or(u32::MAX);
    // These calls fail only for a socket that is closed already.
    stream.set_nodelay(true).ok();
    rustix::net::sockopt::set_tcp_user_timeout(stream, millis).ok();
}

fn refused(address: SocketAddr, source: io::Error) -> HttpError {
    match source.kind() {
        io::ErrorKind::AddrInUse => HttpError::PortInUse { address },
        _ => HttpError::Address { address, source },
    }
}

impl HttpServer {
    /// The counters that the replay of the commit log is to advance. Every refusal before `admit` shows them.
    pub fn replay_progress(&self) -> kula_storage::Progress {
        self.endpoint.replay.clone()
    }

    /// Connects the node's parts, so that requests are served from now on. Returns what the binary front end shares.
    pub fn admit(&self, node: NodeHandles) -> Common {
        let front = self.endpoint.admit(node);
        Common { endpoint: self.endpoint.clone().into_inner(), front, slots: self.slots.clone() }
    }

    /// Accepts no new connections and waits for open requests, at most for `limits::STOP_TIME_MAX`. Then cuts the rest.
    pub async fn stop(mut self) {
        self.stopping.cancel();
        // A thread that hangs must not keep the node from stopping.
        let ended = tokio::time::timeout(limits::STOP_TIME_MAX + Duration::from_secs(1), self.workers_ended.recv());
        let _is_late = ended.await.is_err();
    }
}
