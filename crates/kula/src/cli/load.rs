//! The words of `kula bench load`.

use clap::{Args, ValueEnum};
use std::time::Duration;

#[derive(Args, Debug)]
pub struct BenchLoad {
    pub protocol: LoadProtocol,
    pub operation: LoadOperation,
    /// The servers, over which connections are spread; without TLS and roles
    #[arg(long, value_name = "HOST:PORT,..", value_delimiter = ',', required = true)]
    pub nodes: Vec<String>,
    /// The servers' processes, whose CPU, memory and writes are counted
    #[arg(long, value_name = "PID,..", value_delimiter = ',')]
    pub pids: Vec<u32>,
    #[arg(long, default_value_t = 64)]
    pub connections: usize,
    /// Requests under way on each connection
    #[arg(long, default_value_t = 1)]
    pub pipeline: usize,
    /// How long the work runs; for load, how long it may take
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = humantime::parse_duration)]
    pub span: Duration,
    /// Afterwards wait at most this long until the processes are idle, and count their work until then
    #[arg(long, value_name = "SPAN", default_value = "0s", value_parser = humantime::parse_duration)]
    pub settle: Duration,
    /// Bytes of a value
    #[arg(long, default_value_t = 1024)]
    pub value_bytes: usize,
    /// How many different keys
    #[arg(long, default_value_t = 100_000)]
    pub keys: u64,
    /// The number of the first key
    #[arg(long, default_value_t = 0)]
    pub first_key: u64,
    /// Draw keys by Zipf's law with the exponent 0.99, not uniformly
    #[arg(long)]
    pub zipf: bool,
    /// The same seed gives the same requests in every protocol
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Open loop: requests a second, each timed from when it was due
    #[arg(long, value_name = "PER_SECOND")]
    pub rate: Option<f64>,
    /// Rows as an application has them, written with a driver's timestamps; CQL only, with create, load, put, get and mixed
    #[arg(long)]
    pub shape: Option<LoadShape>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LoadShape {
    /// One blob of --value-bytes
    Blob,
    /// Ten columns, one of them a map
    Row,
    /// Fifteen small columns, 118 B in all
    Wide,
    /// 200 partitions in descending time; a put appends a row, and a get reads the newest 100
    Series,
    /// One text of --value-bytes, of random letters from an alphabet of 16
    Text,
    /// A put is an unlogged batch of 20 rows with a TTL in one of 100 partitions; a get scans the whole table
    Batch,
    /// The table of batch; a get filters it for a twentieth of its rows
    Filter,
    /// A put is a logged batch of one blob of --value-bytes for each of three tables
    Logged,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LoadProtocol {
    /// The table bench.lww
    Http,
    /// The table bench.lww, at the peer port; create needs HTTP at port 7080
    Binary,
    /// The table kula_load.blobs, with prepared statements
    Cql,
    /// SET and GET of Redis
    Resp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LoadOperation {
    /// Create the table unless it is there
    Create,
    /// Write each key once
    Load,
    Put,
    /// A key that is absent counts as an error
    Get,
    /// Half puts, half gets
    Mixed,
    /// Read 50 rows from a random token on; CQL only
    Scan,
    /// Put with IF EXISTS; CQL only. A write that is not applied counts as an error
    Conditional,
    /// Get at SERIAL; CQL only
    Serial,
    /// Send nothing
    Idle,
}
