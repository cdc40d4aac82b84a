//! Puts and gets of numbered keys in one protocol, over connections that are spread over the servers.

use super::{
    super::report::Phase,
    connection::{ANSWER_MAX, Connection, Request, Target},
    driver::{Ask, Driver, EVENT_MAX, Turn, WARM_UP},
    requests::Requests,
};
use crate::cli::{LoadOperation, LoadProtocol};
use anyhow::{Context, ensure};
use kula_tls::Credentials;
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

/// Bound of the generator's memory.
const IN_FLIGHT_MAX: usize = 16_384;
/// Pause after a connection broke: a node that is gone refuses the next one at once.
const REDIAL_AFTER: Duration = Duration::from_millis(10);

/// The kinds of requests in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mix {
    Put,
    Get,
    /// Half of each.
    Mixed,
}

impl Mix {
    pub const fn name(self) -> &'static str {
        match self {
            Mix::Put => "put",
            Mix::Get => "get",
            Mix::Mixed => "mixed",
        }
    }

    const fn operation(self) -> LoadOperation {
        match self {
            Mix::Put => LoadOperation::Put,
            Mix::Get => LoadOperation::Get,
            Mix::Mixed => LoadOperation::Mixed,
        }
    }
}

/// The load that is put on the nodes.
pub struct Shape {
    /// `http://host:port`, each as often as the others.
    pub nodes: Vec<String>,
    /// `keyspace.table`.
    pub table: String,
    pub consistency: String,
    pub connections: usize,
    pub keys: u64,
    pub value_bytes: usize,
    /// Open loop: requests a second.
    pub rate: Option<f64>,
}

pub struct Load {
    pub target: Target,
    /// `host:port` of the server of each connection.
    pub hosts: Vec<String>,
    /// Requests under way on each connection.
    pub pipeline: usize,
    pub requests: Requests,
    pub rate: Option<f64>,
    /// Pause after which a broken connection is counted and made again, so that a node may die under load. With None the run ends.
    pub redial_after: Option<Duration>,
    /// The seed of the next run. Each run has its own, or its gets would find the keys of the last in a cache.
    pub seed: Cell<u64>,
    /// Number of the writes that were acknowledged.
    pub writes: Cell<u64>,
}

impl Load {
    /// A load over HTTP.
    pub fn new(shape: &Shape) -> anyhow::Result<Self> {
        ensure!(!shape.nodes.is_empty(), "at least one node");
        let host = |node: &String| {
            node.trim_start_matches("http://").trim_start_matches("https://").trim_end_matches('/').to_string()
        };
        Ok(Load {
            target: Target::new(LoadProtocol::Http).at(&shape.table, &shape.consistency)?,
            hosts: shape.nodes.iter().map(host).cycle().take(check_in_flight(shape.connections, 1)?).collect(),
            pipeline: 1,
            requests: Requests::new(shape.keys, shape.value_bytes)?,
            rate: shape.rate,
            redial_after: Some(REDIAL_AFTER),
            seed: Cell::new(1),
            writes: Cell::new(0),
        })
    }

    /// Makes the load use TLS and a login, as far as `credentials` have them.
    pub fn with_credentials(self, credentials: Credentials) -> Self {
        Load { target: Target { credentials, ..self.target }, ..self }
    }

    /// Writes every key once, so that gets find something.
    pub(crate) async fn fill(&self) -> anyhow::Result<()> {
        let (driver, ask) = (Driver { rate: None, ..self.driver(&[]) }, self.connect(LoadOperation::Load).await?);
        driver.fill("load", self.requests.keys, EVENT_MAX, ask).await.map(drop)
    }

    /// Warms up, then measures for this span. `pids` are the nodes whose accounts are read.
    pub(crate) async fn phase(&self, mix: Mix, span: Duration, pids: &[u32]) -> anyhow::Result<Phase> {
        self.driver(pids).phase(mix.name(), [WARM_UP, span], self.connect(mix.operation()).await?).await
    }

    /// Measures for this span, without a warm-up.
    pub(crate) async fn measure(&self, mix: Mix, span: Duration, pids: &[u32]) -> anyhow::Result<Phase> {
        self.driver(pids).measure(mix.name(), span, self.connect(mix.operation()).await?).await
    }

    /// As `Driver::around`.
    pub(crate) async fn around(
        &self,
        mix: Mix,
        span: Duration,
        event: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<[Phase; 2]> {
        self.driver(&[]).around(mix.name(), span, event, self.connect(mix.operation()).await?).await
    }

    pub fn driver<'a>(&self, pids: &'a [u32]) -> Driver<'a> {
        Driver { workers: self.hosts.len() * self.pipeline, rate: self.rate, pids }
    }

    /// Opens the connections of one run, before its clock starts.
    pub(crate) async fn connect(&self, operation: LoadOperation) -> anyhow::Result<impl Ask> {
        let (mut connections, seed) = (Vec::new(), self.seed.replace(self.seed.get().wrapping_add(1)));
        for host in &self.hosts {
            let opened = Connection::open(&self.target, host).await;
            connections.push(RefCell::new(Rc::new(opened.with_context(|| format!("cannot begin at {host}"))?)));
        }
        Ok(async move |Turn { worker, number }| {
            let (at, request) = (worker % connections.len(), self.requests.request(operation, seed, number));
            let connection = connections[at].borrow().clone();
            match connection.ask(&request).await {
                Ok(outcome) => {
                    let is_write = matches!(request, Request::Put { .. } | Request::Conditional { .. });
                    self.writes.update(|writes| writes + u64::from(is_write && outcome.is_ok()));
                    Ok(outcome)
                }
                Err(error) => {
                    tokio::time::sleep(self.redial_after.ok_or(error)?).await;
                    let opening = tokio::time::timeout(ANSWER_MAX, Connection::open(&self.target, &self.hosts[at]));
                    if let Ok(Ok(opened)) = opening.await {
                        connections[at].replace(Rc::new(opened));
                    }
                    Ok(Err("connection broken".into()))
                }
            }
        })
    }
}

/// Returns `connections`, if the generator can keep that many pipelines.
pub fn check_in_flight(connections: usize, pipeline: usize) -> anyhow::Result<usize> {
    let flags = if pipeline == 1 { "--connections" } else { "--connections times --pipeline" };
    ensure!((1..=IN_FLIGHT_MAX).contains(&connections.saturating_mul(pipeline)), "{flags} is 1 to {IN_FLIGHT_MAX}");
    Ok(connections)
}
