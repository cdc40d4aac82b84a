//! Connections to the nodes of one data centre. A request goes to the next node in turn, and is repeated at others.

use crate::{MigrateError, limits, ranges::Partitioner};
use futures::{future::join_all, lock::Mutex};
use kula_clock::{Entropy, SystemEntropy, stopwatch::now};
use kula_cql_protocol::{
    client::{Client, ClientError, Config, Options},
    protocol::{Consistency, ErrorKind, Version, limits::RESPONSE_BYTES_MAX},
};
use kula_tls::Credentials;
use serde_json::Value;
use std::{
    cell::{Cell, OnceCell},
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    rc::Rc,
    time::{Duration, Instant},
};

/// The way to a cluster.
#[derive(Clone)]
pub struct Contact {
    /// `host:port` of some nodes of one data centre. Its other nodes are found through them.
    pub addresses: Vec<String>,
    pub credentials: Credentials,
    pub consistency: Consistency,
    /// Time for all attempts of a request.
    pub patience: Duration,
}

pub struct Cluster {
    contact: Contact,
    nodes: Vec<Node>,
    turn: Cell<usize>,
    pub release: String,
    pub(crate) partitioner: Partitioner,
    pub(crate) datacentres: BTreeSet<String>,
    pub(crate) host_ids: BTreeSet<String>,
}

struct Node {
    address: String,
    /// The connections for ordinary answers, and for single rows of any size.
    connections: [Mutex<Option<Rc<Client>>>; 2],
    failed: Cell<Option<Instant>>,
    /// The node's row of `system.local` at the first connection. Another node at its address is not used.
    local: OnceCell<Value>,
}

impl Node {
    fn new(address: String) -> Node {
        Node { address, connections: Default::default(), failed: Cell::new(None), local: OnceCell::new() }
    }

    async fn client(&self, credentials: &Credentials, is_unbounded: bool) -> Result<Rc<Client>, ClientError> {
        let asked = now();
        let mut connection = self.connections[usize::from(is_unbounded)].lock().await;
        if let Some(client) = connection.as_ref().filter(|client| !client.is_closed()) {
            return Ok(client.clone());
        }
        let unreachable =
            || ClientError::Unreachable { address: self.address.clone(), why: "it takes no connection".into() };
        // The requests that have waited for one attempt do not make one each.
        if self.failed.get() > Some(asked) {
            return Err(unreachable());
        }
        // Version 4 is the newest that ScyllaDB and Cassandra 3 speak.
        let config = Config { version: Version::V4, timeout: limits::REQUEST_TIMEOUT };
        let bytes_max = if is_unbounded { RESPONSE_BYTES_MAX } else { limits::ANSWER_BYTES_MAX };
        let connecting = async {
            let client = Client::connect_bounded(&self.address, config, credentials, bytes_max).await?;
            let local = rows(&client, "SELECT host_id, data_center FROM system.local").await?.pop().unwrap_or_default();
            if *self.local.get_or_init(|| local.clone()) == local {
                return Ok(client);
            }
            Err(ClientError::Unreachable {
                address: self.address.clone(),
                why: "another node has this address now".into(),
            })
        };
        let connected =
            tokio::time::timeout(limits::CONNECT_TIMEOUT, connecting).await.unwrap_or_else(|_| Err(unreachable()));
        let client = connected.inspect_err(|_| self.failed.set(Some(now())))?;
        Ok(connection.insert(Rc::new(client)).clone())
    }

    fn rests(&self) -> bool {
        self.failed.get().is_some_and(|failed| failed.elapsed() < limits::NODE_RESTS)
    }
}

impl Cluster {
    /// Fails at once if no contact point answers. Nodes that cannot be reached now are not used.
    pub async fn connect(contact: Contact) -> Result<Cluster, MigrateError> {
        let mut cluster = Cluster {
            nodes: Vec::new(),
            turn: Cell::new(0),
            release: String::new(),
            partitioner: Partitioner::Murmur3,
            datacentres: BTreeSet::new(),
            host_ids: BTreeSet::new(),
            contact,
        };
        if let Some(error) = cluster.add(cluster.contact.addresses.clone()).await.filter(|_| cluster.nodes.is_empty()) {
            return Err(cluster.error(&error));
        }
        let both = cluster.run(async |client| {
            let local = "SELECT release_version, partitioner, data_center, host_id FROM system.local";
            Ok((
                rows(client, local).await?,
                rows(client, "SELECT peer, rpc_address, data_center, host_id FROM system.peers").await?,
            ))
        });
        let (local, peers) = both.await?;
        let own = local.first().cloned().unwrap_or_default();
        let texts = |name| local.iter().chain(&peers).filter_map(|row| row[name].as_str().map(str::to_owned)).collect();
        (cluster.datacentres, cluster.host_ids) = (texts("data_center"), texts("host_id"));
        cluster.release = own["release_version"].as_str().unwrap_or_default().to_owned();
        cluster.partitioner = Partitioner::named(own["partitioner"].as_str().unwrap_or_default());
        let port = cluster.nodes.first().and_then(|node| node.address.rsplit(':').next()?.parse().ok()).unwrap_or(0);
        let address = |peer: &Value| {
            let mut both =
                ["rpc_address", "peer"].into_iter().filter_map(|name| peer[name].as_str()?.parse::<IpAddr>().ok());
            both.find(|ip| !ip.is_unspecified()).map(|ip| SocketAddr::new(ip, port).to_string())
        };
        let near = peers.iter().filter(|peer| peer["data_center"] == own["data_center"]).filter_map(address);
        let is_near = |node: &Node, host_ids: &BTreeSet<String>| {
            node.local.get().is_some_and(|it| {
                it["data_center"] == own["data_center"]
                    && it["host_id"].as_str().is_some_and(|id| host_ids.contains(id))
            })
        };
        if !cluster.nodes.iter().all(|node| is_near(node, &cluster.host_ids)) {
            return Err(MigrateError::unfit(format!(
                "{} are not nodes of one data centre of one cluster",
                cluster.name()
            )));
        }
        cluster.add(near.filter(|address| !cluster.contact.addresses.contains(address)).collect()).await;
        // Behind a tunnel, a peer's address with the contact point's port may belong to another cluster.
        cluster.nodes.retain(|node| is_near(node, &cluster.host_ids));
        Ok(cluster)
    }

    /// Adds the nodes that take a connection. Returns the error of one that does not.
    async fn add(&mut self, addresses: Vec<String>) -> Option<ClientError> {
        let nodes = Vec::from_iter(addresses.into_iter().map(Node::new));
        let connected = join_all(nodes.iter().map(|node| node.client(&self.contact.credentials, false))).await;
        self.nodes.extend(nodes.into_iter().zip(&connected).filter(|(_, client)| client.is_ok()).map(|(node, _)| node));
        connected.into_iter().find_map(Result::err)
    }

    pub fn is_same_as(&self, other: &Cluster) -> bool {
        !self.host_ids.is_disjoint(&other.host_ids)
    }

    /// The contact points, for messages.
    pub fn name(&self) -> String {
        self.contact.addresses.join(",")
    }

    pub(crate) fn role(&self) -> Option<&str> {
        self.contact.credentials.login.as_ref().map(|login| login.user.as_str())
    }

    pub(crate) fn options(&self) -> Options {
        Options { consistency: self.contact.consistency, ..Options::default() }
    }

    /// Repeats `attempt` until it succeeds, is refused for good, or the patience is over.
    pub(crate) async fn run<T>(
        &self,
        attempt: impl AsyncFn(&Client) -> Result<T, ClientError>,
    ) -> Result<T, MigrateError> {
        let (began, mut pause, mut is_unbounded) = (now(), limits::RETRY_PAUSE_MIN, false);
        loop {
            let node = self.next_node();
            let answer = async { attempt(&*node.client(&self.contact.credentials, is_unbounded).await?).await };
            let error = match answer.await {
                Ok(answer) => return Ok(answer),
                Err(error) if error.is_too_large() && !is_unbounded => {
                    is_unbounded = true;
                    continue;
                }
                Err(error) => error,
            };
            let patience = if is_read_failure(&error) { self.read_failure_patience() } else { self.contact.patience };
            if !is_temporary(&error) || began.elapsed() >= patience {
                return Err(self.error(&error));
            }
            if let ClientError::Timeout { .. } = error {
                // A host that has lost its power closes no connection.
                node.connections.iter().filter_map(Mutex::try_lock).for_each(|mut connection| *connection = None);
            }
            if error.kind().is_none() {
                node.failed.set(Some(now()));
            }
            tokio::time::sleep(pause.mul_f64(0.5 + SystemEntropy.roll() / 2.0)).await;
            pause = (pause * 2).min(limits::RETRY_PAUSE_MAX);
        }
    }

    /// As `run`, for a write. A refusal of this row is returned as its reason; a missing permission concerns all rows.
    pub(crate) async fn write(
        &self,
        attempt: impl AsyncFn(&Client) -> Result<(), ClientError>,
    ) -> Result<Option<String>, MigrateError> {
        let is_of_row = |error: &ClientError| {
            let is_refusal = error.kind().is_some_and(|kind| !kind.is_temporary() && *kind != ErrorKind::Unauthorized);
            is_refusal || matches!(error, ClientError::Values { .. })
        };
        self.run(async |client| match attempt(client).await {
            Err(error) if is_of_row(&error) => Ok(Some(error.to_string())),
            written => written.map(|()| None),
        })
        .await
    }

    pub(crate) fn read_failure_patience(&self) -> Duration {
        self.contact.patience.min(limits::READ_FAILURE_PATIENCE)
    }

    /// The reason of a failed read, with the limit of tombstones if that may be its cause.
    pub(crate) async fn with_threshold(&self, why: String) -> String {
        const SETTING: &str = "tombstone_failure_threshold";
        if why.ends_with("failures") {
            return format!(
                "{why}; the node's system.log has the cause, which is often its {SETTING} (100000 by default)"
            );
        }
        if !why.contains("TOMBSTONES") {
            return why;
        }
        let rows = self.rows(&format!("SELECT value FROM system_views.settings WHERE name = '{SETTING}'")).await;
        match rows.ok().and_then(|mut rows| Some(rows.pop()?["value"].as_str()?.to_owned())) {
            Some(threshold) => format!("{why}; its {SETTING} is {threshold}"),
            None => format!("{why}; the limit is its {SETTING}"),
        }
    }

    fn next_node(&self) -> &Node {
        let turn = self.turn.replace(self.turn.get().wrapping_add(1)) % self.nodes.len();
        let mut in_turn = self.nodes[turn..].iter().chain(&self.nodes[..turn]);
        in_turn.find(|node| !node.rests()).unwrap_or(&self.nodes[turn])
    }

    /// All rows of a query of the system's tables, as JSON objects.
    pub(crate) async fn rows(&self, query: &str) -> Result<Vec<Value>, MigrateError> {
        self.run(async |client| rows(client, query).await).await
    }

    /// As `rows`, for a table that is replicated.
    pub(crate) async fn replicated_rows(&self, query: &str) -> Result<Vec<Value>, MigrateError> {
        self.run(async |client| rows_at(client, query, self.contact.consistency).await).await
    }

    /// Changes the schema, and waits until the nodes that answer have the same one.
    pub(crate) async fn define(&self, statement: &str) -> Result<(), MigrateError> {
        self.run(async |client| client.query(statement, &self.options()).await).await?;
        let version = async |node: &Node| {
            let client = node.client(&self.contact.credentials, false).await.ok()?;
            Some(rows(&client, "SELECT schema_version FROM system.local").await.ok()?.pop()?.to_string())
        };
        let began = now();
        loop {
            let versions = join_all(self.nodes.iter().filter(|node| !node.rests()).map(version)).await;
            // A cluster that changes its schema all the time may never agree, and the next statement shows whether that matters.
            if BTreeSet::from_iter(versions.into_iter().flatten()).len() <= 1
                || began.elapsed() >= self.contact.patience
            {
                return Ok(());
            }
            tokio::time::sleep(limits::RETRY_PAUSE_MIN).await;
        }
    }

    fn error(&self, error: &ClientError) -> MigrateError {
        let (cluster, why) = (self.name(), error.to_string());
        match error.kind() {
            _ if is_temporary(error) && !is_read_failure(error) => MigrateError::GaveUp { cluster, why },
            Some(ErrorKind::BadCredentials) if self.contact.credentials.login.is_none() => MigrateError::Refused {
                cluster,
                why: "it asks for a login: --remote-user for the other cluster, --user for Kula".into(),
            },
            _ => MigrateError::Refused { cluster, why },
        }
    }
}

async fn rows(client: &Client, query: &str) -> Result<Vec<Value>, ClientError> {
    rows_at(client, query, Consistency::One).await
}

async fn rows_at(client: &Client, query: &str, consistency: Consistency) -> Result<Vec<Value>, ClientError> {
    let (mut options, mut all) = (Options { consistency, ..Options::default() }, Vec::new());
    loop {
        let page = client.query(query, &options).await?;
        for row in page.rows().into_iter().flat_map(|rows| rows.iter()) {
            let members = page.columns().iter().zip(row).filter_map(|(column, value)| {
                Some((column.name.clone(), kula_values::to_json(&column.ty, value?).ok()?))
            });
            all.push(Value::Object(members.collect()));
        }
        options.paging_state = page.paging_state();
        if options.paging_state.is_none() {
            return Ok(all);
        }
    }
}

fn is_read_failure(error: &ClientError) -> bool {
    matches!(error.kind(), Some(ErrorKind::ReadFailure { .. }))
}

fn is_temporary(error: &ClientError) -> bool {
    match error {
        ClientError::Node(error) => error.kind.is_temporary(),
        ClientError::Unreachable { .. }
        | ClientError::Closed
        | ClientError::Lost { .. }
        | ClientError::Timeout { .. } => true,
        ClientError::Protocol { .. } | ClientError::IdChanged { .. } | ClientError::Values { .. } => false,
    }
}
