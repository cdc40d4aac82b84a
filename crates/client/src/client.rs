//! The shell around the machine: it sends the attempts that are due and reports their outcomes.

use crate::{
    ArgumentError, ClientError, Options, Retry, Table,
    answer::{judge, problem},
    binary::Binary,
    http::{ExchangeError, Http, Message, Response, Stream},
    limits::{PROBES_MAX, RESPONSE_BYTES_MAX, RING_BYTES_MAX, RING_EVERY, TIMEOUT_DEFAULT},
    machine::{Address, Applied, Call, Group, Machine, Outcome, Ring, RingError, Subject, is_host},
};
use bytes::Bytes;
use futures::stream::{FuturesUnordered, StreamExt};
use hyper::{HeaderMap, Method};
use kula_clock::{Clock, Entropy, SystemClock, SystemEntropy};
use kula_types::{ClusterId, Mono, Name, PartitionKey};
use serde::Deserialize;
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// A client of one cluster. Clones share connections and the knowledge about nodes.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

struct Shared {
    machine: Mutex<Machine>,
    http: Http,
    binary: Binary,
    clock: SystemClock,
    /// The HTTP port of all nodes.
    port: u16,
    options: Options,
}

/// A successful response, and the node that sent it.
pub struct NodeAnswer {
    pub from: Address,
    pub response: Response,
}

/// The result of one attempt, and the node that it went to.
struct Ended {
    address: Address,
    result: Result<Response, ExchangeError>,
}

impl Client {
    /// Creates a client from the addresses of some nodes or of a load balancer, such as `http://127.0.0.1:7080`.
    /// Nothing is sent yet. Requests need a Tokio runtime.
    pub fn new<A: AsRef<str>>(addresses: impl IntoIterator<Item = A>) -> Result<Self, ClientError> {
        Client::with_options(addresses, Options::default())
    }

    /// Creates a client that uses only these addresses, in turn, and never learns the ring. For a load balancer that
    /// must see every request.
    pub fn without_ring<A: AsRef<str>>(addresses: impl IntoIterator<Item = A>) -> Result<Self, ClientError> {
        Client::with_options(addresses, Options { learns_ring: false, ..Options::default() })
    }

    pub fn with_options<A: AsRef<str>>(
        addresses: impl IntoIterator<Item = A>,
        options: Options,
    ) -> Result<Self, ClientError> {
        let has_tls = options.credentials.tls.is_some();
        let given = addresses.into_iter().map(|address| Given::parse(address.as_ref(), has_tls));
        let given = given.collect::<Result<Vec<_>, _>>()?;
        let port = given.first().ok_or(ArgumentError::NoAddress)?.port;
        let machine = Mutex::new(Machine::new(given.into_iter().map(|given| given.address).collect()));
        let http = Http::new(options.proxy.as_ref(), &options.credentials)?;
        let shared = Shared { machine, http, binary: Binary::default(), clock: SystemClock::new(), port, options };
        Ok(Client { shared: Arc::new(shared) })
    }

    /// The table `KEYSPACE.TABLE`, which need not exist yet.
    pub fn table(&self, name: &str) -> Result<Table, ClientError> {
        let (keyspace, table) = name.split_once('.').ok_or_else(|| ArgumentError::Table { given: name.into() })?;
        let (keyspace, table) = (keyspace.parse(), table.parse());
        Ok(Table::new(self.clone(), keyspace.map_err(ArgumentError::from)?, table.map_err(ArgumentError::from)?))
    }

    /// Fetches the ring of a keyspace now and connects to its members. Requests do this by themselves in the background.
    /// Call this to send even the first request to an owner, or to learn why none is used.
    pub async fn learn_ring(&self, keyspace: &str) -> Result<(), ClientError> {
        self.shared.learn_ring(&keyspace.parse().map_err(ArgumentError::from)?).await
    }

    /// Sends a request until a node has served it or no attempt is left.
    pub(crate) async fn send(
        &self,
        subject: Subject<'_>,
        message: Message,
        timeout: Duration,
    ) -> Result<NodeAnswer, ClientError> {
        let message = Arc::new(message);
        let shared = &self.shared;
        self.learn_ring_if_due(subject.keyspace);
        let now = shared.clock.mono();
        let mut call = shared.machine().begin(now, &subject, now.after(timeout));
        let (mut under_way, mut last) = (FuturesUnordered::new(), None);
        loop {
            if let Some(address) = shared.attempt(&mut call) {
                under_way.push(Arc::clone(shared).exchange(address, Arc::clone(&message), now.after(timeout)));
            }
            let ended = match (call.due(), under_way.is_empty()) {
                (None, true) => return Err(failure(last, &call)),
                (None, false) => under_way.next().await,
                (Some(due), _) => tokio::select! {
                    biased;
                    Some(ended) = under_way.next() => Some(ended),
                    () = tokio::time::sleep(due.since(shared.clock.mono())) => None,
                },
            };
            let Some(Ended { address, result }) = ended else { continue };
            if shared.end(&mut call, &address, &result) {
                if !under_way.is_empty() {
                    let_end(under_way, Arc::clone(shared), message.keys());
                }
                return accept(address, result, &subject, &message, shared).map_err(|error| error.after(&call));
            }
            let ended = Ended { address, result };
            if call.due().is_some() {
                shared.tell(&ended, message.keys());
            }
            last = Some(ended);
        }
    }

    /// Makes one attempt to open a stream. A node that fails it is avoided for a while.
    pub(crate) async fn open(
        &self,
        subject: Subject<'_>,
        path: String,
        timeout: Duration,
    ) -> Result<(Address, Stream), ClientError> {
        let shared = &self.shared;
        self.learn_ring_if_due(subject.keyspace);
        let now = shared.clock.mono();
        let mut call = shared.machine().begin(now, &subject, now.after(timeout));
        let address = shared.attempt(&mut call).ok_or(ArgumentError::NoAddress)?;
        let result = match shared.http.open(&address, &get(path), timeout).await {
            Ok(Ok(stream)) => return Ok((address, stream)),
            Ok(Err(response)) => Ok(response),
            Err(error) => Err(error),
        };
        shared.end(&mut call, &address, &result);
        Err(error_of(&address, &result).with_applied(Applied::No))
    }

    /// Tells the caller's `on_retry` of a failure after which a stream is opened again.
    pub(crate) fn tell_retry(&self, error: ClientError) {
        if let Some(on_retry) = &self.shared.options.on_retry {
            on_retry(&Retry { error, keys: 1 });
        }
    }

    /// Splits the keys of a batch by owner.
    pub(crate) fn split(&self, keyspace: &Name, keys: &[PartitionKey]) -> Vec<Group> {
        self.shared.machine().split(self.shared.clock.mono(), keyspace, keys)
    }

    /// Fetches the ring in the background if it is due.
    fn learn_ring_if_due(&self, keyspace: &Name) {
        if self.shared.options.learns_ring && self.shared.machine().take_ring_due(self.shared.clock.mono(), keyspace) {
            let (shared, keyspace) = (Arc::clone(&self.shared), keyspace.clone());
            #[allow(clippy::disallowed_methods, reason = "a client has no supervisor; one such task a second at most")]
            drop(tokio::spawn(async move { shared.learn_ring(&keyspace).await.ok() }));
        }
    }
}

impl Shared {
    fn machine(&self) -> MutexGuard<'_, Machine> {
        self.machine.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn attempt(&self, call: &mut Call) -> Option<Address> {
        self.machine().attempt(self.clock.mono(), call)
    }

    fn end(&self, call: &mut Call, address: &Address, result: &Result<Response, ExchangeError>) -> bool {
        let outcome = match result {
            Ok(response) => judge(response),
            Err(ExchangeError::Unsent(_)) => Outcome::Away,
            Err(ExchangeError::Lost(_)) => Outcome::Lost,
            Err(ExchangeError::TooLarge) => Outcome::Answered,
        };
        let spread = if outcome == Outcome::Answered { 0.0 } else { SystemEntropy.roll() };
        self.machine().end(self.clock.mono(), call, address, outcome, spread)
    }

    /// Tells the caller of an attempt that failed although the request goes on, or has succeeded elsewhere.
    fn tell(&self, ended: &Ended, keys: usize) {
        if let Some(on_retry) = &self.options.on_retry {
            on_retry(&Retry { error: error_of(&ended.address, &ended.result), keys });
        }
    }

    async fn exchange(self: Arc<Self>, address: Address, message: Arc<Message>, until: Mono) -> Ended {
        if let Some(request) = &message.binary
            && let Some(result) = self.binary.exchange(&address, request, until.since(self.clock.mono())).await
        {
            return Ended { address, result };
        }
        let result = self.http.exchange(&address, &message, until.since(self.clock.mono())).await;
        Ended { address, result }
    }

    async fn learn_ring(&self, keyspace: &Name) -> Result<(), ClientError> {
        let message = get(format!("/v1/ring?keyspace={keyspace}"));
        let from = self.machine().any_address(self.clock.mono());
        let from = from.ok_or(ArgumentError::NoAddress)?;
        let response = match self.http.exchange(&from, &message, TIMEOUT_DEFAULT).await {
            Ok(response) if response.status == 200 => response,
            Err(ExchangeError::TooLarge) => return Err(RingError::TooLarge.into()),
            result => return Err(error_of(&from, &result).with_applied(Applied::No)),
        };
        let ring = Ring::parse(&response.body, self.port)?;
        let cluster = ring.cluster;
        let strangers = self.machine().learn(self.clock.mono(), keyspace, ring)?;
        let probes = futures::stream::iter(strangers).map(|address| self.probe(address));
        probes.buffer_unordered(PROBES_MAX).collect::<()>().await;
        if self.options.uses_binary {
            self.connect(keyspace, cluster).await;
        }
        Ok(())
    }

    /// Opens the binary connections that are missing, but none past a proxy.
    async fn connect(&self, keyspace: &Name, cluster: ClusterId) {
        let Options { proxy, credentials, .. } = &self.options;
        let mut members = self.machine().usable_members(keyspace);
        members.retain(|member| proxy.as_ref().is_none_or(|proxy| !(proxy.is_for)(&member.address)));
        let connects = futures::stream::iter(members).map(|member| self.binary.connect(member, cluster, credentials));
        let all = connects.buffer_unordered(PROBES_MAX).collect::<()>();
        // Behind a firewall, the attempts for one ring of many members would otherwise pile up on those for the last.
        let _is_late = tokio::time::timeout(RING_EVERY, all).await.is_err();
    }

    /// Checks whether a node of the same cluster answers at this address, so that requests may go there.
    async fn probe(&self, address: Address) {
        #[derive(Deserialize)]
        struct Identity {
            cluster_id: ClusterId,
        }
        let Ok(response) = self.http.exchange(&address, &get("/v1/ring".into()), TIMEOUT_DEFAULT).await else { return };
        let identity = serde_json::from_slice::<Identity>(&response.body);
        let mut machine = self.machine();
        if identity.is_ok_and(|identity| Some(identity.cluster_id) == machine.cluster()) {
            machine.prove(&address);
        }
    }
}

/// Lets slower attempts finish in the background, within their deadlines. Cancelling one would close its connection,
/// and a new connection costs the node more than the answer.
fn let_end(
    mut under_way: FuturesUnordered<impl Future<Output = Ended> + Send + 'static>,
    shared: Arc<Shared>,
    keys: usize,
) {
    let end = async move {
        while let Some(ended) = under_way.next().await {
            if ended.result.is_err() {
                shared.tell(&ended, keys);
            }
        }
    };
    #[allow(clippy::disallowed_methods, reason = "a client has no supervisor; the budget bounds such tasks")]
    drop(tokio::spawn(end));
}

fn get(path: String) -> Message {
    Message { response_bytes_max: RING_BYTES_MAX, ..Message::new(Method::GET, path, HeaderMap::new(), Bytes::new()) }
}

/// The result of the attempt that decided the request.
fn accept(
    from: Address,
    result: Result<Response, ExchangeError>,
    subject: &Subject<'_>,
    message: &Message,
    shared: &Shared,
) -> Result<NodeAnswer, ClientError> {
    match result {
        // The outcomes of a batch are checked when they are parsed.
        Ok(response) if message.batch_items.is_some() && response.status == 200 => Ok(NodeAnswer { from, response }),
        Ok(response) if is_result(&response) => {
            if let Some(key) = subject.key {
                shared.machine().served(subject.keyspace, key, response.acked_by());
            }
            Ok(NodeAnswer { from, response })
        }
        result => Err(error_of(&from, &result)),
    }
}

/// Whether a node has served the request. The header distinguishes Kula from another server that answers 200. A key
/// without a value counts as a result.
fn is_result(response: &Response) -> bool {
    let is_ours = ["kula-replicas", "kula-more"].iter().any(|name| response.headers.contains_key(*name));
    match response.status {
        200..=300 => is_ours || response.served.is_some(),
        412 => is_ours,
        404 => problem(response).is_some_and(|problem| problem.code == "K0404"),
        _ => false,
    }
}

/// The error of a request whose attempts have all failed.
fn failure(last: Option<Ended>, call: &Call) -> ClientError {
    let error = match last {
        Some(Ended { address, result }) => error_of(&address, &result),
        None => {
            ClientError::Unanswered { why: "the time was up before a request was sent".into(), applied: Applied::No }
        }
    };
    error.after(call)
}

/// The error of one attempt at a write.
fn error_of(address: &Address, result: &Result<Response, ExchangeError>) -> ClientError {
    let foreign = |why| ClientError::Foreign { address: address.to_string(), why, applied: Applied::Unknown };
    match result {
        Ok(response) => match problem(response) {
            Some(problem) => ClientError::Problem(Box::new(problem)),
            None => foreign(format!("status {}", response.status)),
        },
        Err(ExchangeError::Unsent(why)) => ClientError::Unanswered { why: why.clone(), applied: Applied::No },
        Err(ExchangeError::Lost(why)) => ClientError::Unanswered { why: why.clone(), applied: Applied::Unknown },
        Err(ExchangeError::TooLarge) => foreign(format!("more than {RESPONSE_BYTES_MAX} bytes")),
    }
}

/// An address that the caller gave.
#[derive(Debug, PartialEq, Eq)]
struct Given {
    address: Address,
    port: u16,
}

impl Given {
    fn parse(text: &str, has_tls: bool) -> Result<Self, ArgumentError> {
        // Programs log these errors, and a login or a query may hold a secret.
        if text.contains(['@', '?']) {
            return Err(ArgumentError::Address { given: "a URL with a login or a query".into() });
        }
        let refused = || ArgumentError::Address { given: text.into() };
        let uri: hyper::Uri = text.trim_end_matches('/').parse().map_err(|_| refused())?;
        let default_port = match (uri.scheme_str(), has_tls) {
            (Some("http"), false) => 80,
            (Some("https"), true) => 443,
            (Some("http"), true) => return Err(ArgumentError::NeedsHttps { given: text.into() }),
            (Some("https"), false) => return Err(ArgumentError::NeedsCertificates { given: text.into() }),
            _ => return Err(refused()),
        };
        let authority = uri.authority().filter(|_| uri.path() == "/").ok_or_else(refused)?;
        let host = authority.host();
        let port = if authority == host { Some(default_port) } else { authority.port_u16() };
        let port = port.filter(|&port| port > 0).ok_or_else(refused)?;
        if !is_host(host) {
            return Err(refused());
        }
        Ok(Given { address: format!("{host}:{port}").into(), port })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_url_with_a_host_and_nothing_behind_it() {
        let parsed = |text: &str| Given::parse(text, false).map(|given| given.address.to_string()).ok();
        assert_eq!(parsed("http://127.0.0.1:7080/").as_deref(), Some("127.0.0.1:7080"));
        assert_eq!(parsed("http://[::1]").as_deref(), Some("[::1]:80"));
        assert_eq!(parsed("http://db.example:81").as_deref(), Some("db.example:81"));
        for no in [
            "",
            "127.0.0.1:7080",
            "https://h",
            "http://",
            "http://h:0",
            "http://h:x",
            "http://h/p",
            "http://u@h",
            "http://::1",
        ] {
            assert_eq!(parsed(no), None, "{no}");
        }
        for text in ["http://u:canary@h", "https://u:canary@h", "u:canary@h", "http://h/?token=canary"] {
            assert!(Given::parse(text, false).is_err_and(|error| !format!("{error} {error:?}").contains("canary")));
        }
        assert_eq!(Given::parse("https://h", true).unwrap().port, 443);
        assert!(matches!(Given::parse("http://h", true), Err(ArgumentError::NeedsHttps { .. })));
    }
}
