//! The words of `kula bench`.

use clap::{Args, Subcommand, ValueEnum};
use std::{path::PathBuf, time::Duration};

#[derive(Args, Debug)]
pub struct Bench {
    #[command(subcommand)]
    pub what: BenchKind,
}

#[derive(Subcommand, Debug)]
pub enum BenchKind {
    /// Puts and gets over HTTP against a node of its own, or against running ones (--nodes)
    Http(BenchHttp),
    /// A cluster of real processes of its own: ready, puts, gets, a mix, memory, and how soon a killed node is seen down
    Cluster(BenchCluster),
    /// Prepared statements over CQL on a cluster of its own: puts, gets, a wide partition, a whole table, idle connections
    Cql(BenchCql),
    /// The cost of faults, on clusters of its own: sloppy beside strict quorums, nodes killed and stopped beside healthy ones
    Faults(BenchFaults),
    /// Nodes join and leave a cluster of three: how long it takes, and what requests notice of it
    Grow(BenchGrow),
    /// Several times as many puts as small nodes can take: what they serve meanwhile and afterwards
    Overload(BenchOverload),
    /// Gets through the Rust client, which asks replicas, beside gets through random nodes, on a cluster of its own
    Client(BenchClient),
    /// Pipelined puts and gets in the binary protocol, on a node or a cluster of its own
    Binary(BenchBinary),
    /// Durable puts through the coordinators, without HTTP
    Process(BenchProcess),
    /// How long it takes to find the replicas of a key, in a ring of 64 nodes and 4,096 partitions
    Owners(BenchOwners),
    /// Anti-entropy on a cluster of its own: what a comparison sends, how long it takes, and what requests notice of it
    Repair(BenchRepair),
    /// A backup and a restore on clusters of its own: their rates, and what requests notice of a backup
    Backup(super::BenchBackup),
    /// Counters and sets on a cluster of its own: additions beside puts, one busy counter, a large set
    Types(BenchTypes),
    /// The cost of a login, and what clients notice of floods of wrong passwords and of unfinished TLS handshakes
    Security(BenchSecurity),
    /// One kind of work at running servers, also Redis and Cassandra; prints JSON for `cargo xtask bench peers`
    Load(super::BenchLoad),
    /// How fast the commit log is replayed
    Replay(BenchReplay),
    /// How long a start takes, and what an idle node weighs
    Start(BenchStart),
}

#[derive(Args, Debug)]
pub struct BenchHttp {
    /// Running nodes, with commas between them: connections are spread over them. Without any the bench starts one in a
    /// directory of its own and measures its CPU and memory
    #[arg(long, value_name = "URL,..", alias = "node", value_delimiter = ',')]
    pub nodes: Vec<String>,
    /// put, get, mixed (half and half), or both: put, then get
    #[arg(long, default_value = "both")]
    pub operation: String,
    /// Consistency of every request
    #[arg(short, long, value_name = "LEVEL", default_value = "quorum")]
    pub consistency: String,
    #[arg(long, default_value_t = 64)]
    pub connections: usize,
    /// How long each phase runs
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = humantime::parse_duration)]
    pub span: Duration,
    /// Bytes of a value
    #[arg(long, default_value_t = 1024)]
    pub value_bytes: usize,
    /// How many different keys
    #[arg(long, default_value_t = 100_000)]
    pub keys: u64,
    /// Open loop: requests a second, sent on schedule whether or not earlier ones were answered
    #[arg(long, value_name = "PER_SECOND")]
    pub rate: Option<f64>,
    /// Keyspace and table; the default is a last-writer-wins table the bench creates
    #[arg(long, value_name = "KEYSPACE.TABLE", default_value = "bench.lww")]
    pub table: String,
    /// Write the figures as JSON to this file
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct BenchProcess {
    #[arg(long, default_value_t = 64)]
    pub writers: usize,
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = humantime::parse_duration)]
    pub span: Duration,
    #[arg(long, default_value_t = 1024)]
    pub value_bytes: usize,
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct BenchReplay {
    /// Mebibytes of commit log to replay
    #[arg(long, default_value_t = 256)]
    pub mebibytes: u64,
    #[arg(long, default_value_t = 1024)]
    pub value_bytes: usize,
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct BenchOwners {
    /// How many keys are looked up
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    pub keys: u64,
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct BenchStart {
    /// How many starts
    #[arg(long, default_value_t = 5)]
    pub runs: usize,
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct BenchCluster {
    /// How many nodes
    #[arg(long, default_value_t = 3)]
    pub nodes: u32,
    #[arg(long, default_value_t = 64)]
    pub connections: usize,
    /// How long each phase runs
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = humantime::parse_duration)]
    pub span: Duration,
    /// Bytes of a value
    #[arg(long, default_value_t = 1024)]
    pub value_bytes: usize,
    /// How many different keys
    #[arg(long, default_value_t = 20_000)]
    pub keys: u64,
    /// Consistency of every request
    #[arg(short, long, value_name = "LEVEL", default_value = "quorum")]
    pub consistency: String,
    /// Keyspace and table; the default is a last-writer-wins table the bench creates
    #[arg(long, value_name = "KEYSPACE.TABLE", default_value = "bench.lww")]
    pub table: String,
    /// Measure a plain cluster, then one with TLS and roles, and compare them
    #[arg(long)]
    pub secure: bool,
    /// Set a configuration key at every node, as in --set gossip.interval=500ms
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    pub set: Vec<String>,
    /// Write the figures as JSON to this file
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct BenchCql {
    /// How many nodes; each row has three copies where there are three
    #[arg(long, default_value_t = 1)]
    pub nodes: u32,
    /// Parts to measure, with commas between [default: everything]
    #[arg(long, value_name = "PART,..", value_delimiter = ',')]
    pub only: Vec<CqlPart>,
    /// Puts or gets under way at once
    #[arg(long, default_value_t = 128)]
    pub in_flight: usize,
    /// Connections to each node, over which requests are spread
    #[arg(long, default_value_t = 2)]
    pub connections: usize,
    /// How long each phase runs
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = humantime::parse_duration)]
    pub span: Duration,
    /// Bytes of a value
    #[arg(long, default_value_t = 1024)]
    pub value_bytes: usize,
    /// How many different keys; also the rows of the table that is scanned
    #[arg(long, default_value_t = 100_000)]
    pub keys: u64,
    /// Rows of the wide partition
    #[arg(long, value_name = "ROWS", default_value_t = 1_000_000)]
    pub wide_rows: u64,
    /// How many idle connections
    #[arg(long, value_name = "CONNECTIONS", default_value_t = 5_000)]
    pub idle: usize,
    /// How many tables there are when a driver connects
    #[arg(long, default_value_t = 1_000)]
    pub tables: u64,
    /// Then the same puts and gets at running nodes of Cassandra, in a keyspace kula_bench that is dropped afterwards
    #[arg(long, value_name = "HOST:PORT,..", value_delimiter = ',')]
    pub beside: Vec<String>,
    /// The processes of those nodes, whose CPU is measured
    #[arg(long, value_name = "PID,..", value_delimiter = ',', requires = "beside")]
    pub beside_pids: Vec<u32>,
    /// Set a configuration key at every node, as in --set storage.sync.mode=periodic
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    pub set: Vec<String>,
    /// Write the figures as JSON to this file
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CqlPart {
    /// Inserts of one row
    Put,
    /// Reads of one row
    Get,
    /// Reads of 100 rows out of a wide partition
    Slice,
    /// A table of small rows, page by page
    Scan,
    /// Statements parsed and checked, without a node
    Parse,
    /// Memory of a node for idle connections
    Idle,
    /// CREATE TABLE, and the queries of a driver that connects
    Schema,
}

impl BenchCql {
    pub fn has(&self, part: CqlPart) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }
}

#[derive(Args, Debug)]
pub struct BenchRepair {
    /// Measure only these parts, separated by commas
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    pub only: Vec<RepairPart>,
    /// How many keys of a kilobyte each of three nodes has
    #[arg(long, default_value_t = 1_000_000)]
    pub keys: u64,
    /// Rows of the partition in which one row differs
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub wide_rows: u64,
    /// How long requests are measured before the repair
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = humantime::parse_duration)]
    pub span: Duration,
    /// Requests a second beside the repair, sent on schedule
    #[arg(long, value_name = "PER_SECOND", default_value_t = 1_000.0)]
    pub rate: f64,
    /// The longest that requests go on beside the repair, which yields to them and then ends alone
    #[arg(long, value_name = "SPAN", default_value = "25m", value_parser = humantime::parse_duration)]
    pub load_max: Duration,
    /// Set a configuration key at every node, as in --set repair.budget=33554432
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    pub set: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum RepairPart {
    /// One row of a wide partition differs
    Wide,
    /// One node lacks all keys, and gets them beside a load
    Loaded,
    /// Nothing differs, and then a thousandth of the keys
    Sparse,
}

#[derive(Args, Debug)]
pub struct BenchSecurity {
    /// How long each phase runs
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = humantime::parse_duration)]
    pub span: Duration,
    /// Requests a second of the client that has logged in, sent on schedule
    #[arg(long, value_name = "PER_SECOND", default_value_t = 2_000.0)]
    pub rate: f64,
    /// Wrong passwords a second
    #[arg(long, value_name = "PER_SECOND", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub passwords: u32,
    /// TLS handshakes that are begun and never finished; those that the node ends are begun again
    #[arg(long, default_value_t = 2_000)]
    pub handshakes: usize,
}

#[derive(Args, Debug)]
pub struct BenchFaults {
    /// How often each measurement is repeated; its figure is the median
    #[arg(long, default_value_t = 3)]
    pub turns: usize,
    #[arg(long, default_value_t = 64)]
    pub connections: usize,
    /// How long each phase runs
    #[arg(long, value_name = "SPAN", default_value = "5s", value_parser = humantime::parse_duration)]
    pub span: Duration,
    /// Bytes of a value
    #[arg(long, default_value_t = 1024)]
    pub value_bytes: usize,
    /// How many different keys
    #[arg(long, default_value_t = 20_000)]
    pub keys: u64,
    /// Requests a second beside faults, sent on schedule; the default is a quarter of what the healthy cluster took of puts
    #[arg(long, value_name = "PER_SECOND")]
    pub rate: Option<f64>,
    /// Write the figures as JSON to this file
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct BenchGrow {
    /// Measure only the idle cluster, or only the one under load
    #[arg(long, value_name = "PART")]
    pub only: Option<GrowPart>,
    /// The load while nodes join and leave, as a part of the peak that was measured
    #[arg(long, value_name = "PERCENT", default_value_t = 50, value_parser = clap::value_parser!(u8).range(1..=100))]
    pub load: u8,
    /// How long the load is measured before and after each change
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = humantime::parse_duration)]
    pub span: Duration,
    #[arg(long, default_value_t = 64)]
    pub connections: usize,
    /// Bytes of a value
    #[arg(long, default_value_t = 1024)]
    pub value_bytes: usize,
    /// How many keys the cluster holds: a million are 1 GiB at each of the three nodes
    #[arg(long, default_value_t = 100_000)]
    pub keys: u64,
    /// Keyspace and table; the default is a last-writer-wins table the bench creates
    #[arg(long, value_name = "KEYSPACE.TABLE", default_value = "bench.lww")]
    pub table: String,
    /// Set a configuration key at every node, as in --set storage.sync.mode=periodic
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    pub set: Vec<String>,
    /// Write the figures as JSON to this file
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum GrowPart {
    Idle,
    Loaded,
}

#[derive(Args, Debug)]
pub struct BenchOverload {
    /// Nodes of the cluster; each has all keys
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=3))]
    pub nodes: u32,
    /// Requests of the overload, as a multiple of the peak
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u8).range(2..))]
    pub factor: u8,
    /// Time of ordinary load after the overload, until the nodes are measured again
    #[arg(long, value_name = "SPAN", default_value = "5s", value_parser = humantime::parse_duration)]
    pub recovery: Duration,
    /// Share of one core that each node gets
    #[arg(long, value_name = "SHARE", default_value_t = 0.2)]
    pub cpu: f64,
    /// How long the overload lasts
    #[arg(long, value_name = "SPAN", default_value = "60s", value_parser = humantime::parse_duration)]
    pub span: Duration,
    /// How long the node is measured before and after it
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = humantime::parse_duration)]
    pub peak_span: Duration,
    /// Connections before and after the overload: enough that the node uses all of its share
    #[arg(long, default_value_t = 256)]
    pub connections: usize,
    /// Overload by clients of one address that retry at once: the nodes refuse most of their connections, and --factor is unused
    #[arg(long)]
    pub storm: bool,
    /// Connections of the overload at each node: at most 1,024, except in a storm
    #[arg(long, value_name = "CONNECTIONS", default_value_t = 1000)]
    pub overload_connections: usize,
    /// Bytes of a value
    #[arg(long, default_value_t = 1024)]
    pub value_bytes: usize,
    /// How many different keys
    #[arg(long, default_value_t = 20_000)]
    pub keys: u64,
    /// Keyspace and table; the default is a last-writer-wins table the bench creates
    #[arg(long, value_name = "KEYSPACE.TABLE", default_value = "bench.lww")]
    pub table: String,
    /// Write the figures as JSON to this file
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct BenchTypes {
    /// Requests under way at once
    #[arg(long, default_value_t = 64)]
    pub connections: usize,
    /// How long each phase runs
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = humantime::parse_duration)]
    pub span: Duration,
    /// How many counters, and keys of puts
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub keys: u64,
    /// Additions to the one busy counter
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(i64).range(1..))]
    pub additions: i64,
    /// Elements of the large set
    #[arg(long, default_value_t = 1_000_000)]
    pub elements: u64,
    /// Write the figures to this file too
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct BenchBinary {
    /// How many nodes; each key has up to three copies
    #[arg(long, default_value_t = 1)]
    pub nodes: u32,
    /// Connections to all nodes together
    #[arg(long, default_value_t = 16)]
    pub connections: usize,
    /// Requests in flight on each connection
    #[arg(long, default_value_t = 16)]
    pub pipeline: usize,
    /// How long each phase runs
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = humantime::parse_duration)]
    pub span: Duration,
    /// Bytes of a value
    #[arg(long, default_value_t = 1024)]
    pub value_bytes: usize,
    /// How many different keys
    #[arg(long, default_value_t = 20_000)]
    pub keys: u64,
    /// Consistency of every request
    #[arg(short, long, value_name = "LEVEL", default_value = "quorum")]
    pub consistency: String,
    /// Use TLS and roles
    #[arg(long)]
    pub secure: bool,
    /// A key of every node's configuration
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Write the figures as JSON to this file
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct BenchClient {
    /// How many nodes; with three copies of each key, half of six are its replicas
    #[arg(long, default_value_t = 6)]
    pub nodes: u32,
    /// Requests under way at once
    #[arg(long, default_value_t = 64)]
    pub connections: usize,
    /// How long each phase runs
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = humantime::parse_duration)]
    pub span: Duration,
    /// Bytes of a value
    #[arg(long, default_value_t = 1024)]
    pub value_bytes: usize,
    /// How many different keys
    #[arg(long, default_value_t = 20_000)]
    pub keys: u64,
    /// Consistency of every request
    #[arg(short, long, value_name = "LEVEL", default_value = "one")]
    pub consistency: String,
    /// Write the figures as JSON to this file
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
}
