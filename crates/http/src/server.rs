//! The HTTP server, which runs on actix's workers.

use crate::{
    HostNames, HttpError, NodeHandles,
    connection_slots::{AdmittedStream, ConnectionSlots},
    connections::Bounds,
    endpoint::{self, Endpoint},
    limits,
    tls::{self, Secured},
    turns::OneByOne,
};
use actix_http::{HttpService, error::DispatchError};
use actix_server::{Server, ServerHandle};
use actix_service::{ServiceFactoryExt, fn_service, map_config};
use actix_web::{App, dev::AppConfig, rt::net::TcpStream, web};
use futures::FutureExt;
use kula_clock::Clock;
use kula_net::Socket;
use kula_tls::{ClientCertificate, NodeTls};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// The address and the bounds of the server.
#[derive(Clone, Debug)]
pub struct HttpConfig {
    /// Port 0 takes a free one; `HttpServer::address` says which.
    pub address: SocketAddr,
    /// Threads that serve connections, 1 to `limits::WORKERS_MAX`.
    pub workers: usize,
    /// Most open connections, at most `limits::CONNECTIONS_MAX`, because the disk needs file descriptors too. The
    /// reserve is in addition.
    pub connections: usize,
    /// Most connections from one address; 0 for no bound, as a proxy needs it.
    pub connections_per_client: usize,
    /// Time after which a client that reads nothing of its response is cut; `limits::ANSWER_GAP_MAX` in production.
    pub answer_gap: Duration,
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
    handle: ServerHandle,
    ended: actix_web::rt::task::JoinHandle<io::Result<()>>,
}

/// A connection as the HTTP library reads it.
type Connection = AdmittedStream<OneByOne<Socket>>;

/// Turns accepted sockets into connections.
#[derive(Clone)]
struct Acceptor {
    slots: Arc<ConnectionSlots>,
    tls: Option<NodeTls>,
    answer_gap: Duration,
    log: slog::Logger,
}

impl Acceptor {
    async fn accept(self: Rc<Self>, stream: TcpStream) -> Result<(Connection, Option<SocketAddr>), DispatchError> {
        set_options(&stream, self.answer_gap);
        let peer = stream.peer_addr().ok();
        // A connection without an address has been closed by its client already.
        let client = peer.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |peer| peer.ip());
        // The slot comes first, so that the bounds on connections also bound unfinished handshakes.
        let mut slot = self.slots.enter(client, ());
        let secured = tokio::select! {
            biased;
            secured = tls::secure(self.tls.as_ref(), Box::new(stream)) => secured,
            () = slot.cut() => return Err(io::Error::from(io::ErrorKind::ConnectionAborted).into()),
        };
        let Secured { socket, certificate } = secured.map_err(|error| {
            slog::debug!(self.log, "a handshake failed: {error}";
                "event" => "handshake_failed", "from" => %client, "code" => error.code());
            io::Error::from(error)
        })?;
        Ok((slot.with(OneByOne::new(socket), certificate), peer))
    }
}

/// Opens the port and serves on threads of its own. Must be called inside an actix `System`. Until `HttpServer::admit`
/// is called, every request for data is answered that the node is starting.
pub fn open(config: &HttpConfig, clock: Arc<dyn Clock>, log: slog::Logger) -> Result<HttpServer, HttpError> {
    let workers = config.workers.clamp(1, limits::WORKERS_MAX);
    let endpoint = web::Data::new(Endpoint::new(config.hosts.clone(), clock, log.clone()));
    let bounds = Bounds {
        all: config.connections.clamp(1, limits::CONNECTIONS_MAX),
        per_client: Some(config.connections_per_client).filter(|max| *max > 0),
        reserve: limits::CONNECTIONS_RESERVE,
    };
    // Higher than the number of connections with a slot, so that the workers never stop accepting: a refused client
    // must learn why.
    let of_a_worker = (bounds.all + bounds.reserve).div_ceil(workers) + limits::CONNECTIONS_ARRIVING;
    let slots = ConnectionSlots::new(bounds);
    let acceptor = Acceptor { slots, tls: config.tls.clone(), answer_gap: config.answer_gap, log: log.clone() };
    let builder = Server::build()
        .workers(workers)
        .max_concurrent_connections(of_a_worker)
        .shutdown_timeout(limits::STOP_TIME_MAX.as_secs())
        .disable_signals();
    let stopping = builder.graceful_shutdown_signal();
    // The service is that of actix-web's own server, with `OneByOne` and `AdmittedStream` around each connection.
    let shared = endpoint.clone();
    let service = move || {
        let app = App::new().app_data(shared.clone()).default_service(web::to(endpoint::serve));
        let stopping = stopping.clone();
        let http = HttpService::build()
            .graceful_shutdown_signal(move || {
                let stopping = stopping.clone();
                async move { stopping.notified().await }
            })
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
        let acceptor = Rc::new(acceptor.clone());
        let connect = fn_service(move |stream: TcpStream| acceptor.clone().accept(stream));
        connect.and_then(http)
    };
    let refused = |source| refused(config.address, source);
    let listener = listen(config.address).map_err(refused)?;
    let address = listener.local_addr().map_err(refused)?;
    let mut server = builder.listen("http", listener, service).map_err(refused)?.run();
    // The first poll starts the workers, which then serve while this thread is busy with the start of the node.
    if let Some(Err(source)) = (&mut server).now_or_never() {
        return Err(refused(source));
    }
    let handle = server.handle();
    slog::info!(log, "http listens on {address}"; "event" => "http_listening", "address" => address.to_string());
    Ok(HttpServer { address, endpoint, handle, ended: actix_web::rt::spawn(server) })
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    // The default backlog of the standard library is too short for many clients that reconnect at once.
    rustix::net::listen(&listener, limits::BACKLOG)?;
    Ok(listener)
}

/// Sends responses without delay, and cuts a client that reads nothing of its response. For Linux, unacknowledged bytes
/// and a closed window are the same (tcp(7), TCP_USER_TIMEOUT).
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
    /// Connects the node's parts, so that requests are served from now on.
    pub fn admit(&self, node: NodeHandles) {
        self.endpoint.admit(node);
    }

    /// Accepts no new connections and waits for open requests, at most for `limits::STOP_TIME_MAX`. Then cuts the rest.
    pub async fn stop(self) {
        let timeout = limits::STOP_TIME_MAX + Duration::from_secs(1);
        if tokio::time::timeout(timeout, self.handle.stop(true)).await.is_err() {
            self.handle.stop(false).await;
        }
    }

    /// Waits until the server ends by itself, which happens only after a serious failure.
    pub async fn ended(&mut self) -> io::Result<()> {
        match (&mut self.ended).await {
            Ok(result) => result,
            Err(error) => Err(io::Error::other(error)),
        }
    }
}
