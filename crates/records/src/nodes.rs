//! The members of the cluster, as the first node lists them, and which of them answer now.
//!
//! All nodes have the same HTTP port (docs/operate/cluster.md), so the URL of a member is its address with the port of the
//! caller's URL. If no member can be reached in this way, as behind a tunnel, all requests go through the caller's URL.
//! A member's URL gets requests only after the same cluster has answered there.

use crate::{
    Identity, TableName,
    http::{Http, NodeClient, RequestError, get_json, strange},
    limits::{BACKOFF_FIRST, BACKOFF_MOST, BATCH_DEADLINE, GRACE, PROBE_TIMEOUT},
    rows::Link,
};
use kula_client::{ClientError, Credentials, OnRetry, Options};
use kula_clock::stopwatch::now;
use serde_json::Value;
use std::{
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

/// One node.
pub struct Node {
    pub name: String,
    pub url: String,
    /// Whether the right cluster has answered at the URL.
    is_proven: AtomicBool,
    backoff: Mutex<Backoff>,
}

/// Failures of a node. A node that did not answer gets no requests for a while, longer each time.
#[derive(Default)]
struct Backoff {
    failures: u32,
    until: Option<Instant>,
}

/// Whether a node gets requests now.
#[derive(Debug, PartialEq, Eq)]
enum Availability {
    Available,
    BackingOff,
    /// The pause is over, and the caller must probe the node.
    ProbeDue,
}

pub struct Nodes<'a> {
    http: &'a dyn Http,
    timeout: Duration,
    /// The node whose URL the caller gave.
    seed: Box<dyn NodeClient>,
    /// The `host:port` for CQL that the caller gave.
    cql_address: Option<String>,
    pub(crate) identity: Identity,
    pub all: Vec<Node>,
    /// Whether all requests go through the caller's URL, because no node can be reached at its own address.
    pub by_seed_only: bool,
}

impl<'a> Nodes<'a> {
    /// Asks the node at `url` for the members of its cluster. `timeout` is the deadline of every request.
    pub fn find(http: &'a dyn Http, url: &str, timeout: Duration) -> Result<Self, RequestError> {
        Nodes::find_with_cql(http, url, None, timeout)
    }

    /// As `find`. With a `host:port` for CQL, only that and `url` are used.
    pub fn find_with_cql(
        http: &'a dyn Http,
        url: &str,
        cql_address: Option<String>,
        timeout: Duration,
    ) -> Result<Self, RequestError> {
        let seed = http.client(url, timeout, GRACE);
        let ring = get_json(&*seed, "/v1/ring")?;
        let identity = Identity::new(&ring, url);
        let mut all = if cql_address.is_some() { Vec::new() } else { members(&ring, url) };
        all.sort_by(|one, other| (one.name.len(), &one.name).cmp(&(other.name.len(), &other.name)));
        let mut nodes = Nodes { http, timeout, seed, cql_address, identity, all, by_seed_only: false };
        std::thread::scope(|scope| {
            let nodes = &nodes;
            for node in &nodes.all {
                scope.spawn(move || nodes.probe(node));
            }
        });
        if nodes.proven().next().is_none() {
            nodes.all = vec![Node::new(authority(url), url.to_string())];
            nodes.all[0].is_proven.store(true, Relaxed);
            nodes.by_seed_only = true;
        }
        Ok(nodes)
    }

    fn proven(&self) -> impl Iterator<Item = &Node> {
        self.all.iter().filter(|node| node.is_proven.load(Relaxed))
    }

    pub(crate) fn credentials(&self) -> Credentials {
        self.http.credentials()
    }

    pub(crate) fn seed(&self) -> &dyn NodeClient {
        &*self.seed
    }

    /// The cluster's time in microseconds since 1970.
    pub(crate) fn time_us(&self) -> Result<i64, RequestError> {
        let time_answer = get_json(self.seed(), "/v1/time")?;
        time_answer["now_us"].as_i64().ok_or_else(|| strange(self.seed(), "it does not tell the time".into()))
    }

    /// The table that records are sent to. `on_retry` is told what failed.
    pub(crate) fn target(&self, table: &TableName, on_retry: OnRetry) -> Result<kula_client::Table, ClientError> {
        let (proxy, credentials) = (self.http.proxy(), self.credentials());
        // Batches and scans go over HTTP, so binary connections would only delay the start.
        let options =
            Options { proxy, credentials, uses_binary: false, on_retry: Some(on_retry), ..Options::default() };
        // The client trusts the addresses that it is given, and checks those that it learns.
        let client = kula_client::Client::with_options(self.proven().map(|node| &node.url), options)?;
        Ok(client.table(&table.to_string())?.within(self.timeout.min(BATCH_DEADLINE)))
    }

    /// A connection for CQL that asks the node at index `home` first.
    pub(crate) fn link(&self, home: usize, timeout: Duration) -> Link<'_> {
        self.link_among(&self.all, home, timeout)
    }

    /// As `link`, to only these nodes.
    pub(crate) fn link_among(&self, nodes: &[Node], home: usize, timeout: Duration) -> Link<'_> {
        let port = self.identity.cql_port();
        let address = |node: &Node| self.cql_address.clone().unwrap_or_else(|| format!("{}:{port}", node.host()));
        Link::new(nodes.iter().map(address).collect(), home, &self.identity, timeout, self.credentials())
    }

    /// Longest wait for the answer to a statement.
    pub(crate) fn cql_timeout(&self) -> Duration {
        self.timeout + GRACE
    }

    /// One client per node, in order.
    pub(crate) fn clients(&self) -> Vec<Box<dyn NodeClient>> {
        self.all.iter().map(|node| self.http.client(&node.url, self.timeout, GRACE)).collect()
    }

    /// Index of the first node from `home` on that gets requests, or else of the first proven one. A node whose pause is over is
    /// probed first, so that only the probe waits if the node still hangs.
    pub(crate) fn choose(&self, home: usize) -> usize {
        let mut indices = (0..self.all.len()).map(|step| (home + step) % self.all.len());
        let found = indices.clone().find(|&index| match self.all[index].availability() {
            Availability::Available => true,
            Availability::BackingOff => false,
            Availability::ProbeDue => self.probe(&self.all[index]),
        });
        found
            .or_else(|| indices.find(|index| self.all[*index].is_proven.load(Relaxed)))
            .unwrap_or(home % self.all.len())
    }

    /// Whether a node of this cluster answers and takes requests. Records the result.
    pub(crate) fn probe(&self, node: &Node) -> bool {
        let client = self.http.client(&node.url, PROBE_TIMEOUT, Duration::ZERO);
        let is_ready = client.send("GET", "/healthz/ready", &[], b"").is_ok_and(|response| response.status == 200);
        let is_own = || self.identity.answers_http(&*self.http.client(&node.url, self.timeout, GRACE));
        let is_ready = is_ready && (node.is_proven.load(Relaxed) || is_own());
        if is_ready {
            node.is_proven.store(true, Relaxed);
            node.answered()
        } else {
            node.was_silent()
        }
        is_ready
    }
}

impl Node {
    pub(crate) fn new(name: String, url: String) -> Self {
        Node { name, url, is_proven: AtomicBool::new(false), backoff: Mutex::new(Backoff::default()) }
    }

    /// The URL without scheme and port.
    pub(crate) fn host(&self) -> String {
        parsed(&self.url).host().unwrap_or_default().into()
    }

    /// Returns `ProbeDue` to one caller only. For the others the pause lasts until the probe has ended.
    fn availability(&self) -> Availability {
        let mut backoff = self.backoff();
        match backoff.until {
            None => Availability::Available,
            Some(until) if now() < until => Availability::BackingOff,
            Some(_) => {
                backoff.until = Some(now() + PROBE_TIMEOUT + BACKOFF_FIRST);
                Availability::ProbeDue
            }
        }
    }

    pub(crate) fn answered(&self) {
        *self.backoff() = Backoff::default();
    }

    pub(crate) fn was_silent(&self) {
        let mut backoff = self.backoff();
        backoff.until = Some(now() + backoff_after(backoff.failures));
        backoff.failures += 1;
    }

    fn backoff(&self) -> MutexGuard<'_, Backoff> {
        self.backoff.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn backoff_after(failures: u32) -> Duration {
    BACKOFF_FIRST.saturating_mul(1 << failures.min(10)).min(BACKOFF_MOST)
}

/// The members in an answer of `/v1/ring`, with the scheme and the port of `url`.
pub fn members(ring: &Value, url: &str) -> Vec<Node> {
    let (uri, port) = (parsed(url), port(url));
    let scheme = uri.scheme_str().unwrap_or("http");
    let member = |node: &Value| {
        let (host, _) = node["address"].as_str()?.rsplit_once(':')?;
        Some(Node::new(node["name"].as_str()?.to_string(), format!("{scheme}://{host}:{port}")))
    };
    ring["nodes"].as_array().into_iter().flatten().filter_map(member).collect()
}

fn port(url: &str) -> u16 {
    let uri = parsed(url);
    uri.port_u16().unwrap_or(if uri.scheme_str() == Some("https") { 443 } else { 80 })
}

fn parsed(url: &str) -> http::Uri {
    url.parse().unwrap_or_default()
}

/// The host and port of a URL.
pub(crate) fn authority(url: &str) -> String {
    parsed(url).authority().map(ToString::to_string).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::Response;
    use serde_json::json;

    /// Every node tells the time and nothing else.
    struct Clocks;

    impl Http for Clocks {
        fn client(&self, url: &str, _: Duration, _: Duration) -> Box<dyn NodeClient> {
            Box::new(ClockOf(url.to_string()))
        }
    }

    struct ClockOf(String);

    impl NodeClient for ClockOf {
        fn url(&self) -> &str {
            &self.0
        }

        fn send(&self, method: &str, path: &str, _: &[(&str, &str)], _: &[u8]) -> Result<Response, RequestError> {
            assert_eq!((method, path), ("GET", "/v1/time"));
            Ok(Response { status: 200, headers: Vec::new(), body: br#"{"now_us":1001000000}"#.to_vec() })
        }
    }

    fn three() -> Nodes<'static> {
        let node = |name: &str, address: &str| json!({ "name": name, "address": address });
        let ring = json!({ "nodes": [node("n1", "127.0.0.1:7000"), node("n2", "[::1]:7000"), node("n3", "db3:7000")] });
        let url = "http://localhost:8080";
        Nodes {
            http: &Clocks,
            timeout: Duration::from_secs(5),
            seed: Clocks.client(url, Duration::ZERO, Duration::ZERO),
            cql_address: None,
            identity: Identity::default(),
            all: members(&ring, url),
            by_seed_only: false,
        }
    }

    #[test]
    fn members_are_reached_at_their_address_and_the_port_that_was_named() {
        let nodes = three();
        let urls: Vec<&str> = nodes.all.iter().map(|node| node.url.as_str()).collect();
        assert_eq!(urls, ["http://127.0.0.1:8080", "http://[::1]:8080", "http://db3:8080"]);
        assert_eq!(["http://h", "http://[::1]", "http://[::1]:9", "http://h:1/x"].map(port), [80, 80, 9, 1]);
        assert_eq!(nodes.all.iter().map(Node::host).collect::<Vec<_>>(), ["127.0.0.1", "[::1]", "db3"]);
        assert!(members(&json!({ "nodes": [] }), "http://h").is_empty());
    }

    #[test]
    fn an_import_begins_at_the_time_that_the_node_tells() {
        assert_eq!(three().time_us().unwrap(), 1_001_000_000);
    }

    #[test]
    fn a_silent_node_backs_off_and_others_take_its_share() {
        let nodes = three();
        assert_eq!([0, 1, 2, 3].map(|home| nodes.choose(home)), [0, 1, 2, 0]);
        nodes.all[1].was_silent();
        assert_eq!(nodes.choose(1), 2);
        nodes.all.iter().for_each(Node::was_silent);
        assert_eq!(nodes.choose(1), 1, "none is better than another");
        assert_eq!(nodes.all[1].availability(), Availability::BackingOff);
        nodes.all[1].backoff().until = Some(now());
        let seen = [nodes.all[1].availability(), nodes.all[1].availability()];
        assert_eq!(seen, [Availability::ProbeDue, Availability::BackingOff], "one probes for all");
        nodes.all[1].answered();
        assert_eq!(nodes.choose(0), 1);
        assert_eq!(
            [0, 1, 30, u32::MAX].map(backoff_after),
            [BACKOFF_FIRST, BACKOFF_FIRST * 2, BACKOFF_MOST, BACKOFF_MOST]
        );
    }
}
