//! A server whose service does what the text of a query says, and a client that speaks the protocol.

use futures::future::LocalBoxFuture;
use kula_actor::{ActorThread, Backoff, Intensity, Registry, Reply, Strategy, Supervisor};
use kula_cql::{
    connection::{Bounds, CqlServer, RequestHandler, Service, Session, Spawn, spawn},
    protocol::{
        Column, Compression, Consistency, Decoded, EnvelopeDecoder, EnvelopeEncoder, ErrorKind, ErrorMessage, Event,
        Framing, Message, Operation, QueryParameters, QueryResult, Request, Response, RowsMetadata, RowsWriter,
        SchemaChange, SchemaChangeKind, SchemaTarget, StatementRequest, Values, Version, limits::RESPONSE_BYTES_MAX,
    },
};
use kula_net::{Listener, Socket};
use kula_values::Type;
use std::{
    cell::RefCell,
    io,
    ops::Deref,
    rc::Rc,
    sync::{
        Arc, Mutex, OnceLock, PoisonError, RwLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex},
    sync::{mpsc, oneshot},
    task::{JoinHandle, LocalSet, spawn_local},
};

/// Bytes that a pipe holds in each direction, as the buffers of a socket would.
const PIPE_BYTES: usize = 32 << 10;

pub struct House {
    pub service: TestService,
    port: mpsc::Sender<(Socket, String)>,
    stop: RefCell<Option<oneshot::Sender<()>>>,
    tree: RefCell<Option<JoinHandle<()>>>,
}

/// Held by every story, and alone by one that measures memory: the allocator counts for the whole process.
static TURN: RwLock<()> = RwLock::new(());

/// Runs a story with a server that has two workers.
pub fn house(bounds: Bounds, story: impl FnOnce(Rc<House>) -> LocalBoxFuture<'static, ()>) {
    house_within(usize::MAX, bounds, story);
}

/// As `house`, on a node with so many bytes for each budget of messages.
pub fn house_within(buffer_bytes: usize, bounds: Bounds, story: impl FnOnce(Rc<House>) -> LocalBoxFuture<'static, ()>) {
    let _shared = TURN.read().unwrap_or_else(PoisonError::into_inner);
    run(buffer_bytes, bounds, story);
}

/// Runs a story while no other one runs.
pub fn house_alone(bounds: Bounds, story: impl FnOnce(Rc<House>) -> LocalBoxFuture<'static, ()>) {
    let _alone = TURN.write().unwrap_or_else(PoisonError::into_inner);
    run(usize::MAX, bounds, story);
}

fn run(buffer_bytes: usize, bounds: Bounds, story: impl FnOnce(Rc<House>) -> LocalBoxFuture<'static, ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    LocalSet::new().block_on(&runtime, async {
        let (port, accepted) = mpsc::channel(64);
        let (service, registry) = (TestService::default(), Registry::new());
        registry.set_buffer_bytes(buffer_bytes);
        let log = slog::Logger::root(slog::Discard, slog::o!());
        let (threads, listener) = (vec![ActorThread::Local; 2], Box::new(Pipes(accepted)));
        let spawned =
            Spawn { listener, tls: None, bounds, service: Arc::new(service.clone()), threads, log: log.clone() };
        let (server, specs) = spawn(spawned, &registry);
        assert!(service.server.set(server).is_ok());
        let mut root = Supervisor::new("node", Strategy::OneForOne, Intensity::default(), Backoff::default(), log);
        specs.into_iter().for_each(|spec| root.add(spec));
        let (stop, stopped) = oneshot::channel::<()>();
        let tree = spawn_local(async move { root.run(stopped).await.unwrap() });
        let house = House { service, port, stop: Some(stop).into(), tree: Some(tree).into() };
        let house = Rc::new(house);
        story(house.clone()).await;
        house.stop();
        house.stopped().await;
    });
}

pub fn roomy() -> Bounds {
    Bounds { all: 5_000, per_client: None }
}

struct Pipes(mpsc::Receiver<(Socket, String)>);

impl Listener for Pipes {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Socket, String)>> {
        match self.0.poll_recv(cx) {
            Poll::Ready(Some(accepted)) => Poll::Ready(Ok(accepted)),
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }

    fn address(&self) -> io::Result<String> {
        Ok("10.0.0.9:9042".into())
    }
}

impl House {
    /// Connects from this address, without a word.
    pub async fn dial(&self, from: &str) -> Client {
        let (near, far) = duplex(PIPE_BYTES);
        self.port.send((Box::new(far), format!("{from}:4000"))).await.unwrap();
        let decoder = EnvelopeDecoder::of_responses(RESPONSE_BYTES_MAX);
        Client { pipe: near, decoder, encoder: EnvelopeEncoder::default(), version: Version::V5 }
    }

    /// Connects and starts.
    pub async fn connect(&self, version: Version, compression: Option<Compression>) -> Client {
        let mut client = self.dial("10.0.0.1").await;
        client.version = version;
        client.start(compression).await;
        client
    }

    /// Begins an ordered stop.
    pub fn stop(&self) {
        drop(self.stop.borrow_mut().take());
    }

    pub async fn stopped(&self) {
        let tree = self.tree.borrow_mut().take();
        if let Some(tree) = tree {
            tree.await.unwrap();
        }
    }
}

pub struct Client {
    pub pipe: DuplexStream,
    decoder: EnvelopeDecoder,
    encoder: EnvelopeEncoder,
    pub version: Version,
}

impl Client {
    pub async fn start(&mut self, compression: Option<Compression>) {
        let mut options = vec![("CQL_VERSION".into(), "3.0.0".into()), ("SESSION_ID".into(), "any".into())];
        options.extend(compression.map(|compression| ("COMPRESSION".into(), compression.name().into())));
        assert_eq!(self.ask(Request::Startup(options)).await, Message::Ready);
        self.encoder.set_framing(Framing::agreed(self.version, compression));
        self.decoder.set_framing(Framing::agreed(self.version, compression));
    }

    pub async fn send(&mut self, stream: i16, request: &Request) -> io::Result<()> {
        request.put(self.version, stream, &mut self.encoder);
        self.pipe.write_all(&self.encoder.take()).await
    }

    /// The next response with its stream; `None` if the server has closed the connection.
    pub async fn receive(&mut self) -> Option<(i16, Response)> {
        loop {
            if let Some(decoded) = self.decoder.next_envelope().unwrap() {
                let Decoded::Envelope(envelope) = decoded else { panic!("{decoded:?}") };
                return Some((envelope.stream, Response::read(envelope).unwrap()));
            }
            let mut bytes = vec![0; 4 << 10];
            match self.pipe.read(&mut bytes).await {
                Ok(0) | Err(_) => return None,
                Ok(count) => self.decoder.extend(&bytes[..count]),
            }
        }
    }

    /// Frees the client's own buffers, which the allocator counts with those of the server.
    pub fn release(&mut self) {
        self.decoder.release();
    }

    pub async fn ask(&mut self, request: Request) -> Message {
        self.send(5, &request).await.unwrap();
        let (stream, response) = self.receive().await.unwrap();
        assert_eq!(stream, 5);
        response.message
    }

    pub async fn query(&mut self, text: &str) -> Message {
        self.ask(query(text)).await
    }
}

pub fn query(text: &str) -> Request {
    let parameters = QueryParameters::new(Consistency::One, Values::default());
    let operation = Operation::Query { text: text.into(), parameters };
    Request::Statement(StatementRequest { is_traced: false, operation })
}

/// The code and text of an error.
pub fn error(message: Message) -> (ErrorKind, String) {
    let Message::Error(ErrorMessage { kind, text }) = message else { panic!("{message:?}") };
    (kind, text)
}

/// One row with one value.
pub fn row(value: &[u8]) -> Message {
    let (keyspace, table) = ("k".into(), "t".into());
    let column = Column { keyspace, table, name: "value".into(), ty: Type::BLOB };
    let mut page = RowsWriter::new(RowsMetadata::new([column].into()));
    page.push(Some(value));
    Message::Result(QueryResult::Rows(page.finish(None)))
}

#[derive(Clone, Default)]
pub struct TestService(Arc<Notes>);

#[derive(Default)]
pub struct Notes {
    server: OnceLock<CqlServer>,
    /// Replies to `hold`, to be answered by the test.
    pub held: Mutex<Vec<Reply<Response>>>,
    /// Number of requests that arrived.
    pub asked: AtomicUsize,
}

impl Deref for TestService {
    type Target = Notes;

    fn deref(&self) -> &Notes {
        &self.0
    }
}

impl Service for TestService {
    fn open(&self) -> Box<dyn RequestHandler> {
        Box::new(self.clone())
    }
}

impl RequestHandler for TestService {
    fn answer(&mut self, request: StatementRequest, session: &Session, reply: Reply<Response>) {
        self.asked.fetch_add(1, Relaxed);
        let Operation::Query { text, .. } = request.operation else { panic!("tests ask with QUERY alone") };
        let (order, argument) = text.split_once(' ').unwrap_or((&text, ""));
        let message = match order {
            "echo" => row(argument.as_bytes()),
            "bytes" => row(&vec![7; argument.parse().unwrap()]),
            "use" => Message::Result(QueryResult::KeyspaceSet(argument.into())),
            "where" => row(session.keyspace.as_deref().unwrap_or("nowhere").as_bytes()),
            "hold" => return self.held.lock().unwrap().push(reply),
            "drop" => return,
            "create" => {
                let kind = SchemaChangeKind::Created;
                let change = SchemaChange { kind, keyspace: argument.into(), target: SchemaTarget::Keyspace };
                self.server.get().unwrap().publish(&Event::Schema(change.clone()));
                Message::Result(QueryResult::SchemaChanged(change))
            }
            _ => panic!("{text}"),
        };
        reply.send(message.into());
    }
}
