//! Prepared statements over CQL against a cluster of the bench's own, and what a node needs for idle connections.

use super::{
    cluster::OwnCluster,
    generator::{Driver, EVENT_MAX, Turn, VALUE_BYTES_MAX, WARM_UP, value},
    http::nodes_word,
    meter::usage,
    report::{Phase, count, page, write},
    statements,
};
use crate::{
    cli::{BenchCql, CqlPart},
    commands::cql::PORT,
    print,
};
use anyhow::{Context, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use kula_cql::{
    client::{Client, Config, Options, QueryAnswer, Statement},
    protocol::{BatchKind, BoundValue, Rows, Values},
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use std::time::Duration;

const TABLES: [&str; 3] = [
    "CREATE TABLE kula_bench.blobs (id bigint PRIMARY KEY, payload blob)",
    "CREATE TABLE kula_bench.wide (id int, place bigint, note text, PRIMARY KEY (id, place))",
    "CREATE TABLE kula_bench.small (id bigint PRIMARY KEY, note text)",
];
/// The tables that the driver for Python reads whole when it connects.
const DRIVERS_READ: [&str; 14] = [
    "system.local",
    "system.peers_v2",
    "system_schema.keyspaces",
    "system_schema.tables",
    "system_schema.columns",
    "system_schema.types",
    "system_schema.functions",
    "system_schema.aggregates",
    "system_schema.triggers",
    "system_schema.indexes",
    "system_schema.views",
    "system_virtual_schema.keyspaces",
    "system_virtual_schema.tables",
    "system_virtual_schema.columns",
];
/// Load before each phase at a peer: the time that a Java virtual machine needs to compile its hot paths.
const PEER_WARM_UP: Duration = Duration::from_secs(20);
const NOTE: &[u8] = b"a small row's note";
/// Rows of one read of the wide partition, and of one batch that fills it.
const SLICE_ROWS: u64 = 100;
/// Batches in flight that fill the wide partition.
const BATCHES_IN_FLIGHT: usize = 8;
/// Idle connections that are opened at once.
const CONNECTS_IN_FLIGHT: usize = 32;
/// Before memory is read: time for a node to free the buffers of silent connections.
const SETTLE: Duration = Duration::from_secs(2);

/// The connections and settings of one run.
struct Load<'a> {
    wanted: &'a BenchCql,
    clients: Vec<Client>,
    pids: Vec<u32>,
    options: Options,
    warm_up: Duration,
}

/// Resident memory of a node before and with idle connections.
struct Idle {
    before_bytes: u64,
    with_bytes: u64,
}

pub fn run(wanted: &BenchCql) -> anyhow::Result<()> {
    ensure!(
        wanted.in_flight > 0 && wanted.connections > 0 && wanted.keys > 0,
        "--in-flight, --connections and --keys are more than 0"
    );
    ensure!(wanted.value_bytes <= VALUE_BYTES_MAX, "--value-bytes is at most {VALUE_BYTES_MAX}");
    ensure!(wanted.wide_rows >= SLICE_ROWS, "--wide-rows is at least {SLICE_ROWS}");
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).context("cannot allow more open files")?;
    // All load comes from one address.
    let set = [&["listen.connections_per_client=0".to_string()], &wanted.set[..]].concat();
    let (own, _) = OwnCluster::start(wanted.nodes, &set)?;
    let addresses: Vec<String> = own.members().iter().map(|node| format!("{}:{PORT}", node.http.ip())).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let pids = own.pids();
    let idle = wanted.has(CqlPart::Idle).then(|| runtime.block_on(idle(&addresses[0], pids[0], wanted.idle)));
    let idle = idle.transpose()?;
    let phases = runtime.block_on(async {
        let load = Load::open(wanted, &addresses, pids).await?;
        anyhow::Ok([load.single_rows().await?, load.others(&addresses[0]).await?])
    })?;
    drop(own);
    let beside = if wanted.beside.is_empty() { Vec::new() } else { runtime.block_on(at_peer(wanted))? };
    let checked = wanted.has(CqlPart::Parse).then(|| statements::per_second(wanted.span)).transpose()?;
    report(wanted, &phases.into_iter().flatten().collect::<Vec<_>>(), &beside, idle, checked)
}

/// Puts and gets at the nodes of `--beside`.
async fn at_peer(wanted: &BenchCql) -> anyhow::Result<Vec<Phase>> {
    let load = Load { warm_up: PEER_WARM_UP, ..Load::open(wanted, &wanted.beside, wanted.beside_pids.clone()).await? };
    let phases = load.single_rows().await;
    load.clients[0].query("DROP KEYSPACE kula_bench", &load.options).await.context("kula_bench is not dropped")?;
    phases
}

/// Prints a phase of Kula relative to the same phase of the peer.
fn compare(ours: &Phase, theirs: &Phase) {
    let rate = ours.per_second() / theirs.per_second();
    let p99 = count(ours.latency.value_at_quantile(0.99)) / count(theirs.latency.value_at_quantile(0.99));
    let cpu = ours.node_cpu_us().zip(theirs.node_cpu_us());
    let cpu = cpu.map_or(String::new(), |(ours, theirs)| format!(", CPU of the nodes {:.2}", ours / theirs));
    outln!("{}, Kula relative to the peer: rate {rate:.2}, p99 {p99:.2}{cpu}", ours.name);
}

fn report(
    wanted: &BenchCql,
    phases: &[Phase],
    beside: &[Phase],
    idle: Option<Idle>,
    checked: Option<f64>,
) -> anyhow::Result<()> {
    let BenchCql { nodes, in_flight, connections, value_bytes, keys, wide_rows, .. } = wanted;
    let title = format!(
        "CQL, {}, prepared, {in_flight} in flight on {connections} connections a node, {value_bytes} B values, \
         {keys} keys, QUORUM, closed loop",
        nodes_word(*nodes)
    );
    outln!("{title}\n{}", page(phases));
    if !beside.is_empty() {
        outln!("the same at {}\n{}", wanted.beside.join(", "), page(beside));
        phases.iter().zip(beside).for_each(|(ours, theirs)| compare(ours, theirs));
    }
    let rate = |name: &str| phases.iter().find(|phase| phase.name == name).map(Phase::per_second);
    if rate("slice").is_some() {
        outln!("slice: {SLICE_ROWS} rows out of a partition of {wide_rows}, one read at a time");
    }
    if rate("connect").is_some() {
        outln!("create: CREATE TABLE; connect: a new connection reads all about {} such tables", wanted.tables);
    }
    let scanned = rate("scan").map(|scans| scans * count(*keys));
    if let Some(rows) = scanned {
        outln!("scan: a table of {keys} small rows, page by page: {rows:.0} rows/s");
    }
    if let Some(statements) = checked {
        outln!("statements parsed and checked, one core: {statements:.0}/s");
    }
    let idle = idle.map(|Idle { before_bytes, with_bytes }| {
        let (more, all) = (print::bytes(with_bytes.saturating_sub(before_bytes)), print::bytes(with_bytes));
        outln!("{} idle connections: {more} more memory of the node, {all} in all", wanted.idle);
        json!({ "connections": wanted.idle, "resident_bytes_before": before_bytes, "resident_bytes": with_bytes })
    });
    let [phases, beside] = [phases, beside].map(|phases| phases.iter().map(Phase::json).collect::<Vec<Value>>());
    let figures = json!({
        "title": title, "phases": phases, "beside": beside, "scan_rows_s": scanned, "statements_s": checked, "idle": idle,
    });
    write(&figures, wanted.json.as_deref())
}

/// Opens connections that send nothing after STARTUP.
async fn idle(address: &str, pid: u32, connections: usize) -> anyhow::Result<Idle> {
    let before_bytes = usage(pid)?.resident_bytes;
    let connects = stream::iter(0..connections).map(|_| Client::connect(address, Config::default()));
    let clients: Vec<Client> = connects.buffer_unordered(CONNECTS_IN_FLIGHT).try_collect().await?;
    tokio::time::sleep(SETTLE).await;
    let with_bytes = usage(pid)?.resident_bytes;
    ensure!(!clients.iter().any(Client::is_closed), "the node has closed idle connections");
    drop(clients);
    // The node counts the connections until it has seen them end.
    tokio::time::sleep(SETTLE / 4).await;
    Ok(Idle { before_bytes, with_bytes })
}

impl<'a> Load<'a> {
    async fn open(wanted: &'a BenchCql, addresses: &[String], pids: Vec<u32>) -> anyhow::Result<Self> {
        let (mut clients, options) = (Vec::new(), Options::default());
        for address in addresses.iter().cycle().take(addresses.len() * wanted.connections) {
            clients.push(Client::connect(address, Config::default()).await?);
        }
        let keyspace = format!("CREATE KEYSPACE kula_bench WITH {}", replication(addresses.len()));
        for statement in [keyspace.as_str()].into_iter().chain(TABLES) {
            clients[0].query(statement, &options).await.with_context(|| statement.to_string())?;
        }
        Ok(Load { wanted, clients, pids, options, warm_up: WARM_UP.min(wanted.span / 4) })
    }

    /// Puts and gets, as far as they are wanted.
    async fn single_rows(&self) -> anyhow::Result<Vec<Phase>> {
        let BenchCql { keys, in_flight, .. } = *self.wanted;
        let payload = value(self.wanted.value_bytes);
        let insert = self.prepare("INSERT INTO kula_bench.blobs (id, payload) VALUES (?, ?)").await?;
        let put = async |client: &Client, id: u64| self.put(client, &insert, id, &payload).await;
        let mut phases = Vec::new();
        if self.wanted.has(CqlPart::Put) {
            phases.push(self.phase("put", in_flight, async |client, random| put(client, random % keys).await).await?);
        }
        if self.wanted.has(CqlPart::Get) {
            self.fill(keys, in_flight, put).await?;
            let select = self.prepare("SELECT payload FROM kula_bench.blobs WHERE id = ?").await?;
            let get = async |client: &Client, random: u64| self.read(client, &select, random % keys, 1).await;
            phases.push(self.phase("get", in_flight, get).await?);
        }
        Ok(phases)
    }

    async fn others(&self, address: &str) -> anyhow::Result<Vec<Phase>> {
        let mut phases = Vec::new();
        if self.wanted.has(CqlPart::Slice) {
            phases.push(self.slices().await?);
        }
        if self.wanted.has(CqlPart::Scan) {
            phases.push(self.scans().await?);
        }
        if self.wanted.has(CqlPart::Schema) {
            phases.extend([self.creates().await?, self.connects(address).await?]);
        }
        Ok(phases)
    }

    /// Creates `--tables` tables, one after the other.
    async fn creates(&self) -> anyhow::Result<Phase> {
        let create = async |Turn { number, .. }| {
            let columns = "id uuid, at timestamp, owner text, amount decimal, tags set<text>, PRIMARY KEY (id, at)";
            let create = format!("CREATE TABLE kula_bench.t{number} ({columns})");
            self.clients[0].query(&create, &self.options).await.with_context(|| create.clone())?;
            Ok(Ok(()))
        };
        self.driver(1).fill("create", self.wanted.tables, EVENT_MAX, create).await
    }

    async fn connects(&self, address: &str) -> anyhow::Result<Phase> {
        let whole = Options { page_rows: None, ..self.options.clone() };
        let connect = async |_: &Client, _| {
            let client = Client::connect(address, Config::default()).await?;
            for table in DRIVERS_READ {
                client.query(&format!("SELECT * FROM {table}"), &whole).await?;
            }
            Ok(())
        };
        self.phase("connect", 1, connect).await
    }

    async fn slices(&self) -> anyhow::Result<Phase> {
        let rows = self.wanted.wide_rows;
        let insert = self.prepare("INSERT INTO kula_bench.wide (id, place, note) VALUES (0, ?, ?)").await?;
        let batch = async |client: &Client, number: u64| {
            let places = number * SLICE_ROWS..rows.min((number + 1) * SLICE_ROWS);
            let entries: Vec<_> = places.map(|place| (&insert, values(&[&place.to_be_bytes(), NOTE]))).collect();
            Ok(client.batch(BatchKind::Unlogged, &entries, &self.options).await.map(drop)?)
        };
        self.fill(rows.div_ceil(SLICE_ROWS), BATCHES_IN_FLIGHT, batch).await?;
        let select = format!("SELECT place, note FROM kula_bench.wide WHERE id = 0 AND place >= ? LIMIT {SLICE_ROWS}");
        let (select, starts) = (self.prepare(&select).await?, rows - SLICE_ROWS + 1);
        self.phase("slice", 1, async |client, random| self.read(client, &select, random % starts, SLICE_ROWS).await)
            .await
    }

    /// One operation reads the whole table.
    async fn scans(&self) -> anyhow::Result<Phase> {
        let BenchCql { keys, in_flight, .. } = *self.wanted;
        let insert = self.prepare("INSERT INTO kula_bench.small (id, note) VALUES (?, ?)").await?;
        self.fill(keys, in_flight, async |client, id| self.put(client, &insert, id, NOTE).await).await?;
        let select = self.prepare("SELECT id, note FROM kula_bench.small").await?;
        let scan = async |client: &Client, _| {
            let (mut options, mut rows) = (self.options.clone(), 0);
            loop {
                let page = client.execute(&select, Values::default(), &options).await?;
                (rows, options.paging_state) = (rows + row_count(&page), page.paging_state());
                if options.paging_state.is_none() {
                    ensure!(rows == keys, "rows are missing or too many");
                    return Ok(());
                }
            }
        };
        self.phase("scan", 1, scan).await
    }

    async fn put(&self, client: &Client, insert: &Statement, id: u64, value: &[u8]) -> anyhow::Result<()> {
        Ok(client.execute(insert, values(&[&id.to_be_bytes(), value]), &self.options).await.map(drop)?)
    }

    async fn read(&self, client: &Client, select: &Statement, key: u64, rows: u64) -> anyhow::Result<()> {
        let page = client.execute(select, values(&[&key.to_be_bytes()]), &self.options).await?;
        ensure!(row_count(&page) == rows, "rows are missing or too many");
        Ok(())
    }

    async fn prepare(&self, text: &str) -> anyhow::Result<Statement> {
        self.clients[0].prepare(text).await.with_context(|| text.to_string())
    }

    /// Runs `write` once for each number below `count`.
    async fn fill(
        &self,
        count: u64,
        in_flight: usize,
        write: impl AsyncFn(&Client, u64) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let ask = async |turn: Turn| self.ask(turn, turn.number, &write).await;
        self.driver(in_flight).fill("fill", count, EVENT_MAX, ask).await.map(drop).context("the table was not filled")
    }

    /// Warms up, then measures `operation`, which gets a random number each time.
    async fn phase(
        &self,
        name: &str,
        in_flight: usize,
        operation: impl AsyncFn(&Client, u64) -> anyhow::Result<()>,
    ) -> anyhow::Result<Phase> {
        let ask = async |turn: Turn| self.ask(turn, turn.random(), &operation).await;
        let phase = self.driver(in_flight).phase(name, [self.warm_up, self.wanted.span], ask).await?;
        ensure!(phase.operations > 0, "no {name} succeeded: {:?}", phase.errors);
        Ok(phase)
    }

    fn driver(&self, workers: usize) -> Driver<'_> {
        Driver { workers, rate: None, pids: &self.pids }
    }

    /// Runs `operation` on the worker's connection. A closed one ends the run.
    async fn ask(
        &self,
        turn: Turn,
        number: u64,
        operation: &impl AsyncFn(&Client, u64) -> anyhow::Result<()>,
    ) -> anyhow::Result<Result<(), String>> {
        let client = &self.clients[turn.worker % self.clients.len()];
        match operation(client, number).await {
            Err(error) if client.is_closed() => Err(error),
            outcome => Ok(outcome.map_err(|error| error.to_string())),
        }
    }
}

/// The option of a keyspace with three copies of each row, or with one at each of fewer nodes.
pub fn replication(nodes: usize) -> String {
    format!("replication = {{'class': 'NetworkTopologyStrategy', 'replication_factor': {}}}", nodes.min(3))
}

pub fn values(values: &[&[u8]]) -> Values {
    Values::of(values.iter().map(|value| BoundValue::Bytes(value)))
}

pub fn row_count(page: &QueryAnswer) -> u64 {
    page.rows().map_or(0, Rows::len) as u64
}
