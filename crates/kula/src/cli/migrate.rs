//! The words of `kula migrate`.

use clap::{Args, Subcommand};
use kula_migrate::{
    StatedTtl,
    limits::{PARALLEL_MAX, TTL_MAX},
};
use std::{path::PathBuf, time::Duration};

#[derive(Subcommand, Debug)]
pub enum Migrate {
    /// Say what would stop a copy, what it would leave out, and which copy command works. Changes nothing
    Check {
        /// Nodes of Cassandra or ScyllaDB, in one data centre
        #[arg(long, value_name = "HOST[:PORT],..", required = true, value_delimiter = ',')]
        from: Vec<String>,
        /// The keyspace [default: all]
        #[arg(long, value_name = "NAME")]
        keyspace: Option<String>,
        /// Only this table; may be given several times
        #[arg(long = "table", value_name = "NAME", requires = "keyspace")]
        tables: Vec<String>,
        /// Take tables with masked columns: the source's role has UNMASK
        #[arg(long)]
        unmasked: bool,
        #[command(flatten)]
        ttls: HiddenTtls,
        #[command(flatten)]
        clusters: Clusters,
    },
    /// Copy the schema and the data of a keyspace, with timestamps, TTLs and counters. Resumes after an interruption
    Copy {
        #[command(flatten)]
        of: Between,
        /// Copy no data, so that applications can begin to write to both clusters
        #[arg(long)]
        schema_only: bool,
        /// Also copy all roles with their passwords, memberships and grants. Needs a superuser on both sides
        #[arg(long, conflicts_with = "to")]
        roles: bool,
        /// Give this role its grants and members although its login, password or rights differ in Kula; may be given several times
        #[arg(long = "accept-role", value_name = "ROLE", requires = "roles")]
        accepted_roles: Vec<String>,
        /// Leave this role out, with its grants and members; may be given several times
        #[arg(long = "skip-role", value_name = "ROLE", requires = "roles")]
        skipped_roles: Vec<String>,
    },
    /// Compare values, timestamps and expiries in both clusters, count every row, and name those that differ
    Verify {
        #[command(flatten)]
        of: Between,
        /// Copy those rows again. Newer data of the target stays, except for counters
        #[arg(long)]
        fix: bool,
        /// As --fix, and then delete what only the target has, and replace its newer data. Stop all writes first
        #[arg(long)]
        overwrite: bool,
    },
}

#[derive(Args, Debug)]
pub struct Between {
    /// The source: nodes of Cassandra or ScyllaDB, in one data centre. It is only read
    #[arg(
        long,
        value_name = "HOST[:PORT],..",
        required_unless_present = "to",
        conflicts_with = "to",
        value_delimiter = ','
    )]
    pub from: Vec<String>,
    /// The target, with Kula as the source. A copy is then verified, as with --fix
    #[arg(long, value_name = "HOST[:PORT],..", value_delimiter = ',')]
    pub to: Vec<String>,
    /// The keyspace, which has this name on both sides
    #[arg(long, value_name = "NAME")]
    pub keyspace: String,
    /// Only this table; may be given several times
    #[arg(long = "table", value_name = "NAME")]
    pub tables: Vec<String>,
    /// Most rows a second; 0 for no limit
    #[arg(long, value_name = "ROWS", default_value_t = 50_000)]
    pub rate: u32,
    /// Token ranges that are read at a time
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=i64::from(PARALLEL_MAX)))]
    pub parallel: u32,
    /// The file from which the command resumes [default: KEYSPACE.kula-copy or KEYSPACE.kula-verify]
    #[arg(long, value_name = "FILE")]
    pub checkpoint: Option<PathBuf>,
    /// Begin at the beginning, whatever the checkpoint says
    #[arg(long)]
    pub restart: bool,
    /// Take tables with masked columns: the source's role has UNMASK
    #[arg(long)]
    pub unmasked: bool,
    #[command(flatten)]
    pub ttls: HiddenTtls,
    #[command(flatten)]
    pub clusters: Clusters,
}

#[derive(Args, Debug)]
pub struct HiddenTtls {
    /// The TTL with which rows were inserted, which CQL hides: seconds, a span such as 30d, none, or cells for that of each row's cells. May be given for each table
    #[arg(long = "row-ttl", value_name = "[TABLE=]TTL", value_parser = stated_ttl)]
    pub row_ttls: Vec<StatedTtl>,
    /// The TTL of collections, counted from the copy, where the source hides it; or none or cells. May be given for each table
    #[arg(long = "collection-ttl", value_name = "[TABLE=]TTL", value_parser = stated_ttl)]
    pub collection_ttls: Vec<StatedTtl>,
}

#[derive(Args, Debug)]
pub struct Clusters {
    /// A node of Kula with its CQL port [default: the node of --at]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub kula: Option<String>,
    /// Log in to the other cluster as this role; the password is KULA_REMOTE_PASSWORD, or is asked for
    #[arg(long, value_name = "ROLE")]
    pub remote_user: Option<String>,
    /// Use TLS with the other cluster: a directory with its ca.crt, and with client.crt and client.key if it asks for them
    #[arg(long, value_name = "DIR")]
    pub remote_certs: Option<PathBuf>,
    /// The target's name of a data centre of the source; may be given several times
    #[arg(long = "dc", value_name = "OLD=NEW", value_parser = renaming)]
    pub datacentres: Vec<(String, String)>,
    /// Consistency of all reads and writes
    #[arg(short, long, value_name = "LEVEL", default_value = "local_quorum", value_parser = ["one", "local_one", "quorum", "local_quorum", "all"], ignore_case = true)]
    pub consistency: String,
    /// How long a failing request is repeated, before the command stops
    #[arg(long, value_name = "SPAN", default_value = "60s", value_parser = humantime::parse_duration)]
    pub patience: Duration,
}

fn renaming(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(old, new)| (old.into(), new.into())).ok_or("write OLD=NEW, as in datacenter1=dc1")
}

fn stated_ttl(text: &str) -> Result<StatedTtl, &'static str> {
    let (table, ttl) = text.split_once('=').map_or((None, text), |(table, ttl)| (Some(table.to_owned()), ttl));
    if table.as_ref().is_some_and(|table| table.is_empty() || table.contains('.')) {
        return Err("a table is named without its keyspace, as in sessions=30d");
    }
    let span =
        || humantime::parse_duration(ttl).ok().filter(|span| span.subsec_nanos() == 0)?.as_secs().try_into().ok();
    let seconds = if ttl.eq_ignore_ascii_case("none") { Some(0) } else { ttl.parse().ok().or_else(span) };
    let seconds = seconds.filter(|seconds| *seconds <= TTL_MAX);
    let seconds = seconds.or(ttl.eq_ignore_ascii_case("cells").then_some(kula_migrate::rows::TTL_OF_CELLS));
    Ok(StatedTtl {
        table,
        seconds: seconds.ok_or("a TTL is none, cells, or whole seconds up to 20 years, as in 3600 or sessions=30d")?,
    })
}
