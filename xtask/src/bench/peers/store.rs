//! The stores that are compared, their protocols, and the command line of a server of each.

use crate::figures::{cores, said, write};
use anyhow::Context;
use clap::ValueEnum;
use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

/// A protocol of `kula bench load`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Protocol {
    Http,
    Binary,
    Cql,
    #[value(skip)]
    Resp,
}

impl Protocol {
    pub const fn port(self) -> u16 {
        match self {
            Protocol::Http => 7080,
            Protocol::Binary => 7000,
            Protocol::Cql => 9042,
            Protocol::Resp => 6379,
        }
    }
}

/// Cassandra's `commitlog_sync`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CommitLogSync {
    /// Cassandra acknowledges after the sync, as Kula does
    Batch,
    /// Cassandra's default, which acknowledges before the sync
    Periodic,
}

#[derive(Clone)]
pub enum Store {
    /// `set` has `SECTION.KEY=VALUE` for every node.
    Kula {
        binary: PathBuf,
        set: Vec<String>,
    },
    Redis {
        binary: PathBuf,
    },
    /// `jars` is the directory `lib`; `agent` the jar with which Cassandra measures its objects.
    Cassandra {
        java: PathBuf,
        jars: PathBuf,
        agent: PathBuf,
        sync: CommitLogSync,
    },
}

/// A store that is installed, and its version and durability for the head of the page.
pub struct Found {
    pub store: Store,
    pub description: String,
}

/// Limits of each server.
#[derive(Clone, Default)]
pub struct Limits {
    /// Cores, as `0,1`; they hold for the generator too.
    pub cpus: Option<String>,
    pub mebibytes: Option<u32>,
    /// Whether Kula's memtables and cache follow `mebibytes`.
    pub has_default_sizes: bool,
}

impl Limits {
    /// With named cores Kula has a request thread for each, as Cassandra has.
    pub fn all_cores() -> Limits {
        Limits { cpus: Some(super::commas(super::process::allowed_cpus())), ..Limits::default() }
    }
}

impl Store {
    pub fn kula(binary: &Path, set: &[String]) -> anyhow::Result<Found> {
        let binary = std::path::absolute(binary)?;
        let version = version(&binary)?;
        // The version does not tell two builds apart.
        let hash = said(Path::new("."), "sha256sum", &[&binary.to_string_lossy()]).unwrap_or_default();
        let settings = if set.is_empty() { "acknowledges after the sync".into() } else { set.join(", ") };
        let description = format!("{version}, SHA-256 `{hash:.12}`; {settings}");
        Ok(Found { store: Store::Kula { binary, set: set.to_vec() }, description })
    }

    /// A `binary` without a directory is looked for in `PATH`.
    pub fn redis(binary: &Path) -> anyhow::Result<Found> {
        let binary = if binary.components().count() > 1 { std::path::absolute(binary)? } else { binary.into() };
        let version = version(&binary)?;
        let version = version.split(" sha=").next().unwrap_or_default();
        let description = format!("{version}; acknowledges after the sync (`appendfsync always`); one node only");
        Ok(Found { store: Store::Redis { binary }, description })
    }

    pub fn cassandra(home: &Path, sync: CommitLogSync) -> anyhow::Result<Found> {
        let jars = std::path::absolute(home.join("lib"))?;
        let entries = jars.read_dir().with_context(|| format!("there is no {}", jars.display()))?;
        let names: Vec<String> = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect();
        let jar = |start: &str| names.iter().find(|name| name.starts_with(start));
        let main = jar("apache-cassandra-5").or(jar("cassandra-all-5")).context("lib has no jar of Cassandra 5")?;
        let agent = jars.join(jar("jamm-").context("lib has no jar of jamm")?);
        let java = std::env::var_os("JAVA_HOME").map_or("java".into(), |home| Path::new(&home).join("bin/java"));
        let description = format!("{main} on {}; `commitlog_sync: {}`", version(&java)?, super::word(sync));
        Ok(Found { store: Store::Cassandra { java, jars, agent, sync }, description })
    }

    pub fn program(&self) -> &Path {
        match self {
            Store::Kula { binary, .. } | Store::Redis { binary } => binary,
            Store::Cassandra { java, .. } => java,
        }
    }

    /// Writes the files of the server at `address` into its working `directory`, and returns its arguments.
    /// `addresses` are those of the first servers; one that is not among them comes next.
    pub fn configure(
        &self,
        directory: &Path,
        addresses: &[Ipv4Addr],
        address: Ipv4Addr,
        limits: &Limits,
    ) -> anyhow::Result<Vec<String>> {
        let (index, count) = (addresses.iter().take_while(|&&other| other != address).count(), addresses.len());
        let words = |line: String| line.split(' ').map(String::from).collect::<Vec<_>>();
        Ok(match self {
            Store::Kula { set, .. } => {
                let mut words = words(format!(
                    "node --name n{} --address {address} --data data --expect {count} --set=log.level=warning \
                     --set=storage.reserve=1073741824",
                    index + 1
                ));
                words.extend(addresses.iter().map(|seed| format!("--seed={seed}:7000")));
                if limits.cpus.is_none() {
                    // Nodes and generator share the cores, as with `kula cluster up`.
                    words.push(format!("--set=node.threads={}", (cores() / (count + 1)).clamp(1, 64)));
                }
                // The defaults follow the machine, and results of two machines must stay comparable.
                if !limits.has_default_sizes {
                    words.extend(["memtable_heap", "cache"].map(|key| format!("--set=storage.{key}=268435456")));
                }
                words.extend(set.iter().map(|setting| format!("--set={setting}")));
                words
            }
            Store::Redis { .. } => {
                // Snapshots and rewrites run in child processes, whose work would fall into another store's turn.
                let durable = "save \"\"\nappendonly yes\nappendfsync always\nauto-aof-rewrite-percentage 0\n";
                write(&directory.join("redis.conf"), durable)?;
                words(format!("redis.conf --bind {address}"))
            }
            Store::Cassandra { jars, agent, sync, .. } => {
                let sync = match sync {
                    CommitLogSync::Batch => "batch",
                    CommitLogSync::Periodic => "periodic\ncommitlog_sync_period: 10s",
                };
                let token = i128::from(i64::MIN) + 1 + (1 << 64) * index as i128 / count as i128;
                let settings = include_str!("../../../templates/cassandra/cassandra.yaml")
                    .replace("__address__", &address.to_string())
                    .replace("__sync__", sync)
                    .replace("__seeds__", &super::commas(addresses))
                    .replace("__token__", &token.to_string());
                write(&directory.join("cassandra.yaml"), &settings)?;
                write(&directory.join("jvm.args"), include_str!("../../../templates/cassandra/jvm.args"))?;
                write(&directory.join("logback.xml"), include_str!("../../../templates/cassandra/logback.xml"))?;
                let heap_mebibytes = limits.mebibytes.map_or(2048, |limit| limit / 2);
                let mut words = words(format!("@jvm.args -Xms{heap_mebibytes}M -Xmx{heap_mebibytes}M -cp"));
                words.extend([format!(".:{}/*", jars.display()), format!("-javaagent:{}", agent.display())]);
                words.push("org.apache.cassandra.service.CassandraDaemon".into());
                words
            }
        })
    }
}

fn version(program: &Path) -> anyhow::Result<String> {
    let printed = said(Path::new("."), &program.to_string_lossy(), &["--version"]);
    let printed = printed.with_context(|| format!("{} does not run", program.display()))?;
    Ok(printed.lines().next().unwrap_or_default().into())
}
