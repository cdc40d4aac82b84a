//! The command line: what is there today, and nothing else.

mod audit;
mod autoscale;
mod backup;
mod bench;
mod cert;
mod changes;
mod cluster;
mod cql;
mod encrypt;
pub mod groups;
mod import;
mod incidents;
mod load;
mod log;
mod migrate;
mod plan;
mod restarts;
mod roles;
mod sim;
mod sstable;
mod tasks;
mod tools;
mod upgrade;
mod versions;

pub use audit::Audit;
pub use autoscale::Autoscale;
pub use backup::{Backup, BenchBackup, Follow, KeyChanges, OfBackup, RestoreTable, StoreOptions};
pub use bench::{
    Bench, BenchBinary, BenchClient, BenchCluster, BenchCql, BenchFaults, BenchGrow, BenchHttp, BenchKind,
    BenchOverload, BenchOwners, BenchProcess, BenchRepair, BenchReplay, BenchSecurity, BenchStart, BenchTypes, CqlPart,
    GrowPart, RepairPart,
};
pub use cert::{CERTS, Cert, CertCommand, CertRequest, CertServe, Holder, RotationStep};
pub use changes::Changes;
pub use cluster::{ChosenNodes, Cluster, ClusterCommand, DIRECTORY};
pub use cql::Cql;
pub use encrypt::Encrypt;
pub use import::{Export, Import};
pub use incidents::{ConfigSet, ConfigUnset, OnNodes, Queries, QueriesCommand};
pub use load::{BenchLoad, LoadOperation, LoadProtocol, LoadShape};
pub use log::Log;
pub use migrate::{Between, Clusters, Migrate};
pub use plan::Plan;
pub use restarts::{OkToStop, Rollout};
pub use roles::{Grant, Role, RoleSettings};
pub use sim::{Repair, Sim, Sync};
pub use sstable::{Dump, OfFiles, Sstable};
pub use tasks::{OnTable, Scrub, Snapshot, Snapshots, Task};
pub use tools::{Demo, Dev, Doctor, Health, Top};
pub use upgrade::{Convert, Upgrade};
pub use versions::{History, Lost, Resolve};

use clap::{Args, Parser, Subcommand, ValueEnum};
use serde::Serialize;
use std::{path::PathBuf, str::FromStr, time::Duration};

/// Kula: a leaderless, replicated store.
///
/// `kula cluster up 3` starts three nodes on this machine, `kula node` one; the other commands talk to a node, by default
/// the one at http://127.0.0.1:7080. Any node takes any request.
#[derive(Parser, Debug)]
#[command(name = "kula", version = crate::version::TEXT.as_str(), propagate_version = true, disable_help_subcommand = true)]
#[command(after_help = "First steps:\n  kula demo                 a cluster to try out, in this terminal\n  \
    kula cluster up 3\n  kula put cart:42 '{\"milk\":1}'\n  kula get cart:42 --explain\n  \
    kula status\n  kula cluster kill n2      and all of it works on; kula cluster start n2\n\n\
    Exit codes: 0 ok, 1 error or not found, 2 usage, 3 degraded, 4 unavailable.\n\n\
    The manual starts at docs/README.md; docs/operate/runbook.md helps with incidents.\n\
    docs/ is in the source tree, in the archive, and in /usr/share/doc/kula with a package.")]
pub struct Arguments {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

/// Default address of a node for commands: that of `kula node`, and of n1 of a development cluster.
pub const AT: &str = "http://127.0.0.1:7080";
/// The same for a command that has certificates.
pub const AT_WITH_TLS: &str = "https://127.0.0.1:7080";
/// The table of commands on a key that name none: a bucket, there from the start.
pub const TABLE: &str = "kv.default";

#[derive(Args, Debug, Clone)]
pub struct Global {
    /// The node to talk to
    #[arg(long, global = true, value_name = "URL", default_value = AT, env = "KULA_AT", hide_env_values = true)]
    pub at: String,
    /// How results are printed
    #[arg(long, global = true, value_name = "FORM", default_value = "human")]
    pub output: Output,
    /// Colour: auto means only on a terminal
    #[arg(long, global = true, value_name = "WHEN", default_value = "auto")]
    pub color: Colour,
    /// How long a request may take, at most 60s
    #[arg(long, global = true, value_name = "SPAN", default_value = "5s", value_parser = humantime::parse_duration)]
    pub timeout: Duration,
    /// Answer yes to every question
    #[arg(long, global = true)]
    pub yes: bool,
    /// Directory with ca.crt, and with the certificate and key of this client or node; makes the default of --at https
    /// [env: KULA_CERTS]
    #[arg(long, global = true, value_name = "DIR")]
    pub certs: Option<PathBuf>,
    /// Log in as this role, in place of a certificate; the password is KULA_PASSWORD, or is asked for
    #[arg(long, global = true, value_name = "ROLE")]
    pub user: Option<String>,
    /// Send the password of --user to another machine although --at begins with http://
    #[arg(long, global = true)]
    pub clear_password: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    Human,
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Colour {
    Auto,
    Always,
    Never,
}

#[derive(Subcommand, Debug)]
pub enum Command {
    Demo(Demo),
    /// Run a node
    Node(Node),
    Dev(Dev),
    Doctor(Doctor),
    Health(Health),
    Changes(Changes),
    /// Run several nodes on this machine, in the background
    Cluster(Cluster),
    /// Read a key: the raw value goes to standard output, everything else to standard error
    Get(Get),
    /// Write a key; in a bucket it reads first, so that the new value replaces what is there
    Put(Put),
    /// Delete a key
    Del(Del),
    /// Change a counter, set, flag, map or cart
    Update(Update),
    History(History),
    Resolve(Resolve),
    Lost(Lost),
    Cql(Cql),
    Import(Import),
    Export(Export),
    /// Move a keyspace from Cassandra or ScyllaDB to Kula, or back
    #[command(subcommand)]
    Migrate(Migrate),
    /// Say how the cluster is: one verdict sentence, then the table; the exit code is the health
    Status(Watch),
    Top(Top),
    /// Draw the ring: who owns which part of the keys
    Ring(Watch),
    /// Show the writes that this node keeps for nodes that missed them
    Hints(Hints),
    /// Show the actors of the node and their mailboxes; tap or restart one
    Actors(Actors),
    Queries(Queries),
    Audit(Audit),
    /// Follow the events of all nodes, and change log levels
    #[command(subcommand)]
    Log(Log),
    /// Show or change the rates of compaction, repair and streaming on the node of --at, until it restarts
    Rate {
        /// Bytes a second, such as compaction=64MiB; `off` lifts the bound of compaction or streaming
        #[arg(value_name = "WORK=RATE")]
        settings: Vec<String>,
    },
    /// Create, alter, list and show keyspaces
    #[command(subcommand)]
    Keyspace(Keyspace),
    /// Create, alter, list and show tables
    #[command(subcommand)]
    Table(Table),
    /// Create, alter, drop, list and show roles
    #[command(subcommand)]
    Role(Role),
    /// Give a role a permission, or another role
    #[command(override_usage = "kula grant PERMISSION on RESOURCE to ROLE\n       kula grant ROLE to ROLE")]
    Grant(Grant),
    /// Take a permission, or another role, from a role
    #[command(override_usage = "kula revoke PERMISSION on RESOURCE from ROLE\n       kula revoke ROLE from ROLE")]
    Revoke(Grant),
    /// Merge what is on disk into one run of tables, on every node: reads get faster, deleted data gives its disk back
    Compact(OnTable),
    /// Write what is in memory to tables, on every node
    Flush(OnTable),
    Snapshot(Snapshot),
    Scrub(Scrub),
    /// Compare all replicas of each key now, and send each what it lacks
    Repair(OnTable),
    /// Let nodes join, leave, be replaced, or own more or less
    #[command(subcommand)]
    Plan(Plan),
    /// Show how far an upgrade to a new release is, and finish it
    #[command(subcommand)]
    Upgrade(Upgrade),
    OkToStop(OkToStop),
    Rollout(Rollout),
    /// Show, pause, resume and simulate what adds, removes and replaces nodes by itself
    #[command(subcommand)]
    Autoscale(Autoscale),
    /// Show, pause, resume and cancel long jobs of all nodes
    #[command(subcommand)]
    Task(Task),
    /// Back the cluster up to a folder, S3, Azure or Google Cloud Storage, verify a backup, or restore one
    #[command(subcommand, after_help = backup::ENVIRONMENT)]
    Backup(Backup),
    /// Read SSTables without a node: a snapshot, a data directory that no node uses, or a single one
    #[command(subcommand)]
    Sstable(Sstable),
    Encrypt(Encrypt),
    Cert(Cert),
    /// Check, show and explain the configuration
    #[command(subcommand)]
    Config(Config),
    /// Explain an error code, or why a tombstone is kept
    Explain {
        /// A code as errors print it, `list`, or `tombstone`
        #[arg(value_name = "CODE")]
        code: String,
        /// After `tombstone`: the partition key, with colons between several columns
        #[arg(required_if_eq("code", "tombstone"))]
        key: Option<String>,
        /// Keyspace and table of that key
        #[arg(short, long, value_name = "KEYSPACE.TABLE", default_value = TABLE)]
        table: String,
    },
    /// Measure a node: throughput, latency free of coordinated omission, CPU per operation, memory
    Bench(Bench),
    Sim(Sim),
    /// Print a completion script for a shell
    Completions {
        shell: clap_complete::Shell,
    },
    /// Write a manual page for each command
    Manual {
        /// An existing directory, such as /usr/local/share/man/man1
        directory: PathBuf,
    },
}

#[derive(Args, Debug)]
pub struct Node {
    /// Configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Data directory [default: ./kula-data]
    #[arg(long, value_name = "DIR")]
    pub data: Option<PathBuf>,
    /// This node's name [default: n1]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Address to listen on [default: 127.0.0.1]
    #[arg(long, value_name = "IP")]
    pub address: Option<String>,
    /// Peer address of one of the cluster's first nodes; say it for each, the same at every node. Without any, a new
    /// node forms a cluster of its own
    #[arg(long = "seed", value_name = "HOST:PORT")]
    pub seeds: Vec<String>,
    /// How many nodes must be visible before they form the first ring [default: all seeds must answer]
    #[arg(long, value_name = "N")]
    pub expect: Option<u32>,
    /// Data centre [default: dc1]
    #[arg(long, value_name = "DC")]
    pub dc: Option<String>,
    /// Rack [default: rack1]
    #[arg(long, value_name = "RACK")]
    pub rack: Option<String>,
    /// Share of the ring relative to other nodes [default: 1]
    #[arg(long, value_name = "N")]
    pub weight: Option<u32>,
    /// Set any configuration key, as in --set storage.sync.mode=group
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    pub set: Vec<String>,
    /// Listen beyond loopback although TLS or roles are off
    #[arg(long)]
    pub insecure: bool,
    /// Start although the commit log is damaged before valid records, or the directory is older than what its peers know:
    /// accepts the loss of what is missing
    #[arg(long)]
    pub accept_loss: bool,
    /// The node's fate when its launcher ends; for launchers
    #[arg(long, hide = true, value_name = "HOW")]
    pub launched: Option<Launched>,
}

/// A launcher's request for something that only the node's own process can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Launched {
    /// The node detaches from the terminal and keeps running.
    Background,
    /// The node is killed, as by SIGKILL, when the process that started it ends.
    WithParent,
}

impl Launched {
    pub const fn word(self) -> &'static str {
        match self {
            Launched::Background => "background",
            Launched::WithParent => "with-parent",
        }
    }
}

/// The arguments of every command on a key.
#[derive(Args, Debug)]
pub struct Keyed {
    /// The key, as UTF-8 text
    pub key: String,
    /// Keyspace and table
    #[arg(short, long, value_name = "KEYSPACE.TABLE", default_value = TABLE)]
    pub table: String,
    /// Consistency: one, two, three, quorum, all or a number of replicas; serial or local_serial for a get or with a condition
    #[arg(short, long, value_name = "LEVEL", default_value = "quorum")]
    pub consistency: String,
    /// Show what each replica answered, how long it took, and whether it was repaired
    #[arg(long)]
    pub explain: bool,
}

#[derive(Args, Debug)]
pub struct Get {
    #[command(flatten)]
    pub keyed: Keyed,
    /// Of several siblings, the newest
    #[arg(long)]
    pub newest: bool,
}

#[derive(Args, Debug)]
pub struct Put {
    #[command(flatten)]
    pub keyed: Keyed,
    /// The value; - reads standard input
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    pub value: Option<String>,
    /// Read the value from a file
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Replace exactly what this context saw
    #[arg(long, value_name = "CONTEXT", conflicts_with = "blind")]
    pub context: Option<String>,
    /// Do not read first: the value becomes one more sibling
    #[arg(long)]
    pub blind: bool,
    /// Write only if the key has no value; otherwise show the value and exit with 1
    #[arg(long, conflicts_with_all = ["context", "blind"])]
    pub if_absent: bool,
    /// Write only if the key still has the value that this context saw; otherwise show the value and exit with 1
    #[arg(long = "if", value_name = "CONTEXT", conflicts_with_all = ["context", "blind", "if_absent"])]
    pub if_seen: Option<String>,
    /// Let the value expire after this span, as in 90s or 12h
    #[arg(long, value_name = "SPAN", value_parser = humantime::parse_duration)]
    pub ttl: Option<Duration>,
    /// The value's content type
    #[arg(long, value_name = "TYPE")]
    pub content_type: Option<String>,
}

#[derive(Args, Debug)]
pub struct Del {
    #[command(flatten)]
    pub keyed: Keyed,
    /// Delete only if the key still has the value that this context saw; otherwise show the value and exit with 1
    #[arg(long = "if", value_name = "CONTEXT", conflicts_with = "context")]
    pub if_seen: Option<String>,
    /// Delete exactly what this context saw
    #[arg(long, value_name = "CONTEXT")]
    pub context: Option<String>,
}

#[derive(Args, Debug)]
pub struct Update {
    #[command(flatten)]
    pub keyed: Keyed,
    /// The operation as JSON, such as '{"add":{"milk":2},"remove":["eggs"]}'
    pub operation: String,
    /// Remove exactly what this context saw
    #[arg(long, value_name = "CONTEXT")]
    pub context: Option<String>,
    /// A name for the operation: repeated with it, the operation takes effect once
    #[arg(long, value_name = "TEXT")]
    pub idempotency_key: Option<String>,
}

#[derive(Args, Debug)]
pub struct Hints {
    #[command(flatten)]
    pub watch: Watch,
    /// NODE has by another way the writes that could not be kept for it here (kula explain K0210): forget them
    #[arg(long, value_name = "NODE")]
    pub healed: Option<String>,
}

#[derive(Args, Debug)]
pub struct Watch {
    /// Repeat every two seconds
    #[arg(long)]
    pub watch: bool,
    /// The same as --output json
    #[arg(long)]
    pub json: bool,
}

#[derive(Args, Debug)]
pub struct Actors {
    /// Only actors whose path begins with this; with --tap or --restart, the whole path of one
    pub path: Option<String>,
    /// Print each message that the actor handles, until Ctrl-C: its type and times, never its content
    #[arg(long, requires = "path", conflicts_with = "restart")]
    pub tap: bool,
    /// Restart the actor; the work that it has under way is lost. Refused for an actor that owns data
    #[arg(long, requires = "path")]
    pub restart: bool,
    /// The same as --output json
    #[arg(long)]
    pub json: bool,
}

#[derive(Subcommand, Debug)]
pub enum Keyspace {
    /// Create a keyspace
    Create {
        name: String,
        #[command(flatten)]
        settings: KeyspaceSettings,
    },
    /// Change settings of a keyspace; the others stay as they are
    Alter {
        name: String,
        #[command(flatten)]
        settings: KeyspaceSettings,
    },
    /// Drop a keyspace with its tables and their data
    Drop { name: String },
    /// List keyspaces
    List,
    /// Show one keyspace and its tables
    Show { name: String },
}

/// Settings as `POST /v1/keyspaces` takes them.
#[derive(Args, Debug, Serialize)]
pub struct KeyspaceSettings {
    /// Copies of each value in each data centre, as 3 or dc1=3,dc2=2; a new keyspace has 3
    #[arg(long)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rf: Option<String>,
    /// strict (the default) counts only replicas; sloppy also other nodes, which keep writes for replicas that are down
    #[arg(long)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    /// blocking (the default), background, all or off
    #[arg(long)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_repair: Option<String>,
    /// Whether a node keeps writes for replicas that are down (the default is on)
    #[arg(long, value_name = "on|off", value_parser = switch)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hinted_handoff: Option<bool>,
    /// Whether replicas are compared in the background, once they can be (the default is on)
    #[arg(long, value_name = "on|off", value_parser = switch)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub anti_entropy: Option<bool>,
}

fn switch(text: &str) -> Result<bool, String> {
    match text {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err("on or off".into()),
    }
}

#[derive(Subcommand, Debug)]
pub enum Table {
    /// Create a table of keys and values
    Create {
        #[arg(value_name = "KEYSPACE.TABLE")]
        name: String,
        /// A bucket: concurrent writes become siblings, contexts replace exactly what was seen
        #[arg(long, conflicts_with = "lww")]
        causal: bool,
        /// Last writer wins (the default)
        #[arg(long)]
        lww: bool,
        /// Values that merge by themselves, changed by `kula update`
        #[arg(long = "type", value_name = "TYPE", conflicts_with_all = ["lww", "causal"], value_parser = ["counter", "set", "flag", "map", "cart"])]
        ty: Option<String>,
        #[arg(long = "option", value_name = "K=V", help = OPTION, long_help = OPTIONS)]
        options: Vec<TableOption>,
    },
    /// Change options of a table; the others stay as they are
    Alter {
        #[arg(value_name = "KEYSPACE.TABLE")]
        name: String,
        #[arg(long = "option", value_name = "K=V", required = true, help = OPTION, long_help = OPTIONS)]
        options: Vec<TableOption>,
    },
    /// Drop a table with its data; a table that is created again under its name is empty
    Drop {
        #[arg(value_name = "KEYSPACE.TABLE")]
        name: String,
    },
    /// Bring back a dropped or truncated table from its snapshots, with timestamps, TTLs and counters
    Restore(RestoreTable),
    /// Show what tables and statements cost: rates, latencies, sizes, tombstones, hot and large partitions
    Stats {
        /// Show this table in detail, with its keys
        #[arg(value_name = "KEYSPACE.TABLE")]
        name: Option<String>,
    },
    /// List the tables of every keyspace
    List,
    /// Show one table: columns, indexes and options on a terminal, and JSON elsewhere
    Show {
        #[arg(value_name = "KEYSPACE.TABLE")]
        name: String,
    },
}

const OPTION: &str = "Set an option: scaling, window, compression, lww_collapse, gc_grace_seconds, cdc or audit; --help says what each takes";
const OPTIONS: &str = "Set an option; may be given several times

scaling=T2..T32   merge files when so many gather: cheap writes (default T4)
scaling=L2..L32   merge at once: cheap reads, each value is rewritten more often
window=SPAN       keep data of each hour, day, .. in files of its own, as in window=1d; for data that expires
window=none       no window (the default)
compression=lz4|zstd|none|default   default: what storage.compression of each node says
lww_collapse=on   a put past a key's 64 siblings replaces them all, unseen (default off: it is refused)
gc_grace_seconds=N   least time for which a tombstone of an lww table hides older timestamps (default 864000)
cdc=true|false    log the table's writes for kula changes (default false)
audit=LEVEL       record none, writes or all of the table's requests (default none)";

/// An option of a table with its value. The node knows which there are.
#[derive(Clone, Debug)]
pub struct TableOption {
    pub name: String,
    pub value: String,
}

impl FromStr for TableOption {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let (name, value) = text.split_once('=').ok_or("an option is given as K=V, as in scaling=L10")?;
        Ok(TableOption { name: name.into(), value: value.into() })
    }
}

#[derive(Subcommand, Debug)]
pub enum Config {
    /// Check the settings of a file and of the environment, and say if a node would not start with them
    Check {
        /// Configuration file (TOML)
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// The node will be started with --insecure
        #[arg(long)]
        insecure: bool,
    },
    /// Show the settings that a node would start with here; with --running or --at (not KULA_AT), those in force
    Show {
        /// Configuration file (TOML)
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        /// Also show where each value comes from
        #[arg(long)]
        origin: bool,
        /// Show the settings in force at the node of --at or KULA_AT, and where other nodes differ
        #[arg(long, conflicts_with = "config")]
        running: bool,
        /// Whether the command line has `--at`. `KULA_AT` does not count, because it may be set where no node runs yet.
        #[arg(skip)]
        has_at: bool,
    },
    /// Change settings on all running nodes, or on named ones, and keep them across restarts
    ///
    /// The new value overrides a node's file, environment and flags. A node that is down learns it when it returns. The exit
    /// code is 3 if a live node has not confirmed or stored the change.
    Set(ConfigSet),
    /// Take changes of `kula config set` back, so that the nodes' own configuration holds again
    Unset(ConfigUnset),
    /// Say what a key does
    Explain { key: String },
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
    }
}
