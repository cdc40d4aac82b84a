//! The configuration of one node in TOML. Every key has a default; an unknown key is refused with line, caret and
//! suggestion.

mod at_rest;
mod changeable;
mod doubts;
mod environment;
pub mod keys;
mod load;
mod memory;
mod peer_compression;
pub mod quoting;

pub use at_rest::{AuditSection, EncryptionSection};
pub(crate) use changeable::NodeTuner;
pub use changeable::{changeable_keys, is_changeable};
pub use doubts::{doubt_about, tables_named_by};
pub use load::{Layers, Loaded, Origin, effective, load};
pub use memory::memory_bytes;
pub use peer_compression::PeerCompression;

use kula_actor::ActorConfig;
use kula_autoscale::AutoscaleConfig;
use kula_coordinator::CoordinatorConfig;
use kula_gossip::GossipConfig;
use kula_handoff::HandoffConfig;
use kula_placement::Partitioner;
use kula_repair::RepairConfig;
use kula_storage::StorageConfig;
use serde::{Deserialize, Serialize};
use std::{net::IpAddr, path::PathBuf, time::Duration};

/// The configuration of a node, with the sections of the file.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    pub cluster: String,
    pub partitioner: Partitioner,
    pub node: NodeSection,
    pub listen: ListenSection,
    pub join: JoinSection,
    pub gossip: GossipConfig,
    pub hints: HandoffConfig,
    pub repair: RepairConfig,
    pub streaming: StreamingSection,
    pub storage: StorageConfig,
    pub changes: kula_storage::engine::ChangeLogConfig,
    pub coordinator: CoordinatorConfig,
    pub cql: CqlSection,
    pub guardrails: kula_cql::guardrails::Guardrails,
    pub turns: TurnsSection,
    pub schema: SchemaSection,
    pub actors: ActorsSection,
    pub autoscale: AutoscaleConfig,
    pub tls: TlsSection,
    pub auth: AuthSection,
    pub encryption: EncryptionSection,
    pub audit: AuditSection,
    pub log: LogSection,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NodeSection {
    pub name: String,
    pub dc: String,
    pub rack: String,
    pub weight: u32,
    pub data: PathBuf,
    /// Threads that serve requests (`Threads`).
    pub threads: usize,
    /// Bytes of memory by which the node sizes itself; None for those of the machine (`Loaded::fitted`).
    #[serde(deserialize_with = "kula_types::size::deserialize_some")]
    pub memory: Option<u64>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ListenSection {
    pub address: IpAddr,
    /// The host that peers and clients are told. If empty, it is `address`, or where that means every address of the
    /// machine, the one from which the seeds are reached.
    pub advertise: String,
    /// The IP address that CQL drivers are told instead; empty if they reach the node as its peers do.
    pub cql_advertise: String,
    pub peer: u16,
    pub peer_compression: PeerCompression,
    pub http: u16,
    /// The former name of `node.threads`. The field lets a file with that name parse; `load` moves the value.
    #[serde(skip_serializing)]
    pub http_workers: usize,
    pub cql: u16,
    /// Host names under which clients reach the HTTP port, in addition to the node's own.
    pub http_hosts: Vec<String>,
    /// Most connections of HTTP and binary clients, and of CQL drivers; None for the defaults (`descriptors`).
    pub http_connections: Option<usize>,
    pub cql_connections: Option<usize>,
    /// Most connections from one address; 0 for no bound.
    pub connections_per_client: usize,
    pub serving_level: ServingLevel,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CqlSection {
    /// Whether drivers too get pages that end once they have taken long.
    pub short_pages: bool,
    #[serde(with = "kula_types::span::or_off")]
    pub statement_timeout: Option<Duration>,
    pub tls: kula_cql::connection::TlsMode,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SchemaSection {
    /// Whether the node changes the schema without a majority, unless that removes data.
    pub force_changes: bool,
    /// Whether the node truncates and drops whichever members are away.
    pub force_removals: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TurnsSection {
    /// Small requests of clients that run at once for each request thread.
    pub per_thread: u64,
}

impl Default for TurnsSection {
    fn default() -> Self {
        TurnsSection { per_thread: kula_resources::limits::TURNS_DEFAULT }
    }
}

/// The level for which `/healthz/serving` wants enough members within reach.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct ServingLevel(pub kula_types::Consistency);

impl From<ServingLevel> for String {
    fn from(level: ServingLevel) -> String {
        level.0.to_string()
    }
}

impl TryFrom<String> for ServingLevel {
    type Error = kula_types::ConsistencyError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse().map(ServingLevel)
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct JoinSection {
    pub seeds: Vec<String>,
    /// The operator's size of the first ring. Without one, a first ring needs an answer from every seed.
    pub expect: Option<u32>,
    /// Whether this member takes new nodes into the ring by itself while the cluster holds no user data.
    pub auto_commit: bool,
    pub partitions: Option<u32>,
}

impl JoinSection {
    /// The number of ring partitions, if this node forms the first ring.
    pub(crate) fn first_partitions(&self) -> u32 {
        self.partitions.unwrap_or_else(|| kula_placement::Partitions::for_nodes(self.expect.unwrap_or(1)).count())
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ActorsSection {
    pub coordinator: ActorConfig,
    /// Names of the added actors that are not started.
    pub off: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct StreamingSection {
    /// Bytes a second that the node stores of a transfer; 0 for no bound.
    #[serde(deserialize_with = "kula_types::size::deserialize")]
    pub rate: u64,
    /// Bytes of a table from which a move, a healing or a restore writes SSTables and no rows.
    #[serde(deserialize_with = "kula_types::size::deserialize")]
    pub sstables_from: u64,
}

impl Default for StreamingSection {
    fn default() -> Self {
        StreamingSection { rate: 0, sstables_from: kula_streaming::limits::SSTABLES_FROM_DEFAULT }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TlsSection {
    /// The directory with `ca.crt`, `node.crt` and `node.key`. If empty, no port speaks TLS.
    pub certs: PathBuf,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuthSection {
    /// Whether clients must log in, and may do only what their role permits.
    pub roles: bool,
    /// Whether a node that cannot know of revocations serves by the roles that it has.
    pub serve_when_cut_off: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogSection {
    pub format: LogFormat,
    pub level: LogLevel,
    #[serde(with = "kula_types::span")]
    pub mailbox_every: Duration,
    /// Time from which a CQL statement is logged; None for never.
    #[serde(with = "kula_types::span::or_off")]
    pub slow_statement: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    Term,
    Json,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    Trace,
    Debug,
    Info,
    #[serde(alias = "warn")]
    Warning,
    Error,
    Critical,
}

/// Errors in the configuration. Nothing was started and nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("{at}: unknown key `{key}`{}{}", framed(.shown), .nearest.as_ref().map(|near| format!("\ndid you mean `{near}`?")).unwrap_or_default())]
    UnknownKey { key: String, at: String, shown: String, nearest: Option<String> },
    #[error("{at}: {why}{}", framed(.shown))]
    Value { at: String, shown: String, why: String },
    #[error("`{key}` is not there yet: a later version of Kula brings it")]
    NotThereYet { key: String },
    #[error("`{key}` is \"{value}\", but it must be {must}")]
    OutOfRange { key: &'static str, value: String, must: &'static str },
}

impl ConfigError {
    /// The key that the error concerns, or that was probably meant.
    pub fn key(&self) -> Option<&'static keys::Key> {
        let named = match self {
            ConfigError::UnknownKey { nearest, .. } => nearest.as_deref()?,
            ConfigError::Value { at, .. } => at,
            ConfigError::OutOfRange { key, .. } => key,
            ConfigError::NotThereYet { .. } => return None,
        };
        keys::KEYS.iter().find(|key| key.name == named || key.variable() == named)
    }
}

fn framed(shown: &str) -> String {
    if shown.is_empty() { String::new() } else { format!("\n{shown}") }
}

/// Number of threads that the machine can run at the same time; at least one.
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

impl Default for Config {
    fn default() -> Self {
        Config {
            cluster: "kula".into(),
            partitioner: Partitioner::Murmur3,
            node: NodeSection::default(),
            listen: ListenSection::default(),
            join: JoinSection::default(),
            gossip: GossipConfig::default(),
            hints: HandoffConfig::default(),
            repair: RepairConfig::default(),
            streaming: StreamingSection::default(),
            storage: StorageConfig::default(),
            changes: kula_storage::engine::ChangeLogConfig::default(),
            coordinator: CoordinatorConfig::default(),
            cql: CqlSection::default(),
            guardrails: Default::default(),
            turns: TurnsSection::default(),
            schema: SchemaSection::default(),
            actors: ActorsSection::default(),
            autoscale: AutoscaleConfig::default(),
            tls: TlsSection::default(),
            auth: AuthSection::default(),
            encryption: EncryptionSection::default(),
            audit: AuditSection::default(),
            log: LogSection::default(),
        }
    }
}

impl Default for NodeSection {
    fn default() -> Self {
        NodeSection {
            name: "n1".into(),
            dc: "dc1".into(),
            rack: "rack1".into(),
            weight: 1,
            data: "./kula-data".into(),
            threads: cores().min(64),
            memory: None,
        }
    }
}

impl Default for ListenSection {
    fn default() -> Self {
        ListenSection {
            address: IpAddr::from([127, 0, 0, 1]),
            advertise: String::new(),
            cql_advertise: String::new(),
            peer: 7000,
            peer_compression: PeerCompression::Dc,
            http: 7080,
            http_workers: cores().min(64),
            cql: 9042,
            http_hosts: Vec::new(),
            http_connections: None,
            cql_connections: None,
            connections_per_client: kula_http::limits::CONNECTIONS_PER_CLIENT_DEFAULT,
            serving_level: ServingLevel(kula_types::Consistency::LocalQuorum),
        }
    }
}

impl TlsSection {
    pub fn is_on(&self) -> bool {
        !self.certs.as_os_str().is_empty()
    }
}

impl Default for JoinSection {
    fn default() -> Self {
        JoinSection { seeds: Vec::new(), expect: None, auto_commit: true, partitions: None }
    }
}

impl Default for LogSection {
    fn default() -> Self {
        LogSection {
            format: LogFormat::Term,
            level: LogLevel::Info,
            mailbox_every: Duration::from_secs(10),
            slow_statement: Some(kula_usage::limits::SLOW_DEFAULT),
        }
    }
}

impl Config {
    /// Number of coordinators; by default one for each request thread.
    pub fn coordinators(&self) -> usize {
        self.actors.coordinator.instances.unwrap_or(self.node.threads)
    }

    /// Checks the bounds that the types do not express.
    fn check(&self) -> Result<(), ConfigError> {
        let out =
            |key, value: &dyn ToString, must| Err(ConfigError::OutOfRange { key, value: value.to_string(), must });
        if self.changes.keep < Duration::from_secs(1) {
            return out("changes.keep", &kula_types::span::text(self.changes.keep), "at least 1s");
        }
        if self.cql.statement_timeout.is_some_and(|limit| limit < Duration::from_millis(1)) {
            return out("cql.statement_timeout", &"less than 1ms", "at least 1ms, or off");
        }
        if !(8..=4_096).contains(&self.turns.per_thread) {
            return out("turns.per_thread", &self.turns.per_thread, "8 to 4096");
        }
        if self.cluster.is_empty() || self.cluster.len() > 64 || self.cluster.chars().any(char::is_control) {
            return out("cluster", &self.cluster.escape_debug(), "1 to 64 printable characters");
        }
        if !is_node_name(&self.node.name) {
            return out("node.name", &self.node.name.escape_debug(), NODE_NAME);
        }
        if !self.listen.advertise.is_empty() && !is_host(&self.listen.advertise) {
            let must = "a host name or one address that others reach, without a port";
            return out("listen.advertise", &self.listen.advertise.escape_debug(), must);
        }
        let for_drivers = &self.listen.cql_advertise;
        if !for_drivers.is_empty()
            && !for_drivers.parse().is_ok_and(|address: IpAddr| !address.is_unspecified() && !address.is_multicast())
        {
            return out(
                "listen.cql_advertise",
                &for_drivers.escape_debug(),
                "one IP address that drivers reach, without a port",
            );
        }
        if self.node.weight > 1000 || (self.node.weight == 0 && self.join.seeds.is_empty()) {
            return out("node.weight", &self.node.weight, "1 to 1000, or 0 for a node with join.seeds");
        }
        for (key, value) in [("node.dc", &self.node.dc), ("node.rack", &self.node.rack)] {
            if value.is_empty() || value.len() > 48 || value.chars().any(char::is_control) {
                return out(key, &value.escape_debug(), "1 to 48 printable characters");
            }
        }
        if !(1..=64).contains(&self.node.threads) {
            return out("node.threads", &self.node.threads, "1 to 64");
        }
        let StorageConfig { flush_threads, compaction_threads, read_threads, .. } = self.storage;
        let pools = [
            ("storage.flush_threads", flush_threads),
            ("storage.compaction_threads", compaction_threads),
            ("storage.read_threads", read_threads),
        ];
        for (key, threads) in pools {
            if let Some(threads) = threads.filter(|it| !(1..=kula_storage::limits::POOL_THREADS_MAX).contains(it)) {
                return out(key, &threads, "1 to 256");
            }
        }
        let ListenSection { http_connections, cql_connections, .. } = self.listen;
        for (key, count) in [("listen.http_connections", http_connections), ("listen.cql_connections", cql_connections)]
        {
            if let Some(count) = count.filter(|count| !(1..=1 << 20).contains(count)) {
                return out(key, &count, "1 to 1048576");
            }
        }
        for (key, rate) in
            [("storage.compaction_rate", self.storage.compaction_rate), ("streaming.rate", self.streaming.rate)]
        {
            if (1..kula_actor::Rate::MIN).contains(&rate) {
                return out(key, &rate, "at least 1 MiB a second, or 0 for no bound");
            }
        }
        if !(1..=64).contains(&self.coordinators()) {
            return out("actors.coordinator.instances", &self.coordinators(), "1 to 64");
        }
        let expect = self.join.expect.unwrap_or(1);
        if !(1..=kula_placement::limits::MEMBERS_MAX).contains(&(expect as usize)) {
            return out("join.expect", &expect, "1 to 256");
        }
        let partitions = self.join.first_partitions();
        if partitions < expect || kula_placement::Partitions::new(partitions).is_err() {
            return out("join.partitions", &partitions, "a power of two, from join.expect to 65536");
        }
        if let Some(seed) = self.join.seeds.iter().find(|seed| !is_seed(seed)) {
            return out("join.seeds", seed, "a list of host:port");
        }
        if let Some(name) = self.actors.off.iter().find(|name| !crate::extensions::exists(name)) {
            return out("actors.off", &name.escape_debug(), "a list of added actors, such as expiry");
        }
        self.encryption.check().and_then(|()| self.audit.check())?;
        let of_section = |why: String| ConfigError::Value { at: "the configuration".into(), shown: String::new(), why };
        self.gossip.check().map_err(|error| of_section(error.to_string()))?;
        self.hints.check().map_err(|error| of_section(error.to_string()))?;
        self.repair.check().map_err(|error| of_section(error.to_string()))?;
        self.coordinator.check().map_err(|error| of_section(error.to_string()))?;
        self.autoscale.check().map_err(|error| of_section(error.to_string()))?;
        self.storage.check().map_err(|error| of_section(error.to_string()))
    }
}

const NODE_NAME: &str = "1 to 63 of a-z, A-Z, 0-9, _, - and ., beginning with a letter or a digit";

/// Whether a text is a usual name of a machine, such as `db-1`, `kula-0` or `n1.example.org`.
fn is_node_name(name: &str) -> bool {
    name.len() <= 63 && name.starts_with(|first: char| first.is_ascii_alphanumeric()) && name.chars().all(is_of_a_name)
}

fn is_of_a_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '-' | '.')
}

/// Whether a text is a host name or the address of one machine.
fn is_host(host: &str) -> bool {
    match host.parse::<IpAddr>() {
        Ok(address) => !address.is_unspecified(),
        Err(_) => (1..=HOST_BYTES_MAX).contains(&host.len()) && host.chars().all(is_of_a_name),
    }
}

/// Longest host name in DNS, minus room for a port: peers accept `host:port` up to that length.
const HOST_BYTES_MAX: usize = 253 - ":65535".len();

/// Whether a text is `host:port`, with an IPv6 address in brackets.
fn is_seed(seed: &str) -> bool {
    let Some((host, port)) = seed.rsplit_once(':') else { return false };
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    is_host(host) && port.parse::<u16>().is_ok_and(|port| port > 0) && (!host.contains(':') || seed.starts_with('['))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(file: &str, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> Result<Loaded, ConfigError> {
        let file = (!file.is_empty()).then(|| ("kula.toml".to_string(), file.to_string()));
        let environment = environment.iter().map(|(key, value)| (key.to_string(), value.into())).collect();
        let flags = flags.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        load(&Layers { file, environment, flags })
    }

    fn refused(file: &str, environment: &[(&str, &str)], flags: &[(&str, &str)]) -> String {
        read(file, environment, flags).unwrap_err().to_string()
    }

    #[test]
    fn without_any_word_the_defaults_are_a_node_on_loopback() {
        let loaded = read("", &[], &[]).unwrap();
        assert_eq!(loaded.config.listen.address, IpAddr::from([127, 0, 0, 1]));
        assert_eq!((loaded.config.listen.http, loaded.config.node.data.to_str()), (7080, Some("./kula-data")));
        assert!(loaded.origins.is_empty());
    }

    #[test]
    fn an_empty_variable_does_not_turn_encryption_off() {
        assert!(refused("", &[("KULA_ENCRYPTION_KEY", "")], &[]).contains("KULA_ENCRYPTION_KEY"));
        assert!(read("[encryption]\nkey = 'file:k'", &[], &[("encryption.key", "")]).is_ok());
    }

    #[test]
    fn flags_beat_the_environment_which_beats_the_file() {
        let file = "[node]\nname = \"file\"\nrack = \"a\"\ndc = \"x\"";
        let environment = [("KULA_NODE_NAME", "env"), ("KULA_NODE_RACK", "b"), ("KULA_OTHER", "ignored")];
        let loaded = read(file, &environment, &[("node.name", "flag")]).unwrap();
        let node = &loaded.config.node;
        assert_eq!((node.name.as_str(), node.rack.as_str(), node.dc.as_str()), ("flag", "b", "x"));
        let origins: Vec<_> = loaded.origins.iter().map(|(key, origin)| (key.as_str(), *origin)).collect();
        assert_eq!(
            origins,
            [("node.dc", Origin::File), ("node.name", Origin::Flag), ("node.rack", Origin::Environment)]
        );
    }

    #[test]
    fn the_former_name_of_a_key_is_read_in_every_layer() {
        let seconds = |loaded: Result<Loaded, _>| loaded.unwrap().config.repair.seal_every.unwrap().as_secs();
        let file = "[repair]\nseal_interval = \"2s\"";
        assert_eq!(seconds(read(file, &[], &[])), 2);
        assert_eq!(seconds(read(file, &[("KULA_REPAIR_SEAL_INTERVAL", "3s")], &[])), 3);
        assert_eq!(seconds(read(file, &[], &[("repair.seal_every", "4s")])), 4);
        assert_eq!(seconds(read("[repair]\nseal_every = \"2s\"", &[], &[("repair.seal_interval", "5s")])), 5);
    }

    #[test]
    fn only_a_variable_of_the_configuration_must_be_text() {
        use std::os::unix::ffi::OsStringExt;
        let read = |variable: &str| {
            let environment = vec![(variable.to_string(), std::ffi::OsString::from_vec(vec![b'a', 255]))];
            load(&Layers { environment, ..Layers::default() }).map(|_| ()).map_err(|error| error.to_string())
        };
        assert_eq!(read("KULA_HOME"), Ok(()));
        assert_eq!(read("KULA_NODE_RACK"), Err("KULA_NODE_RACK: \"a\\xFF\" is not UTF-8".into()));
    }

    #[test]
    fn one_word_turns_periodic_sync_or_fewer_logs_on() {
        let loaded = read("", &[("KULA_STORAGE_SYNC_MODE", "periodic")], &[("log.level", "warn")]).unwrap();
        assert_eq!(loaded.config.storage.sync, kula_storage::SyncMode::Periodic { ms: 10 });
        assert_eq!(loaded.config.log.level, LogLevel::Warning);
    }

    #[test]
    fn an_unknown_key_is_refused_with_line_caret_and_suggestion() {
        let refusals = [
            refused("cluster = \"a\"\n\n[storage]\nmemtabel_heap = 5\n", &[], &[]),
            refused("clutser = \"a\"", &[], &[]),
            refused("[listen]\nhttp = \"abc\"", &[], &[]),
            refused("[log]\nmailbox_every = \"soon\"", &[], &[]),
            refused("cluster = ", &[], &[]),
            refused("[storage]\nshards = 900", &[], &[]),
            refused("", &[("KULA_STORAGE_SHARD", "2")], &[]),
            refused("", &[], &[("node.nmae", "x")]),
            refused("", &[], &[("listen.http", "x")]),
            refused("[security]\nmode = 1", &[], &[]),
            refused("[gossip]\ninterval = 1", &[], &[]),
            refused("[gossip]\ninterval = \"1ms\"", &[], &[]),
            refused("[hints]\nrate = 1", &[], &[]),
            refused("[coordinator]\nread_timeout = \"2m\"", &[], &[]),
            refused("[coordinator]\nretry_budget = 0.1", &[], &[]),
            refused("", &[("KULA_COORDINATOR_RETRY_BUDGET", "101%")], &[]),
            refused("[join]\nseeds = [\"here\"]", &[], &[]),
            refused("[node]\nweight = 0", &[], &[]),
            refused("", &[], &[("listen.address", "localhost")]),
            refused("[listen]\nhttp = 1", &[("KULA_LISTEN_HTTP", "99999")], &[]),
            refused("", &[("KULA_STORAGE_SYNC_MODE", "foo"), ("KULA_NODE_RACK", "a")], &[]),
            refused("", &[("KULA_STORAGE_MEMTABLE_HEAP", "-1")], &[]),
            refused("", &[("KULA_STORAGE_MEMTABLE_HEAP", "lots")], &[]),
            refused("", &[("KULA_LOG_LEVEL", "loud")], &[]),
            refused("node = 5", &[], &[]),
            refused("[storage]\nsync = 5", &[], &[]),
            refused("[storage]\nmemtable_heap = \"a\"", &[], &[]),
        ];
        insta::assert_snapshot!(refusals.join("\n\n"));
    }

    #[test]
    fn a_node_and_its_seeds_are_named_as_machines_are() {
        for name in ["n1", "db-1", "kula-0", "Node_7", "db-1.example.org"] {
            assert_eq!(read("", &[], &[("node.name", name)]).unwrap().config.node.name, name);
        }
        for seed in ["localhost:7000", "db-1:7000", "kula-0.kula.svc:7000", "10.0.0.1:7000", "[fd00::1]:7000"] {
            assert_eq!(read("", &[], &[("join.seeds", seed)]).unwrap().config.join.seeds, [seed]);
        }
        for host in ["db-1", "10.0.0.1", "fd00::1"] {
            assert_eq!(read("", &[], &[("listen.advertise", host)]).unwrap().config.listen.advertise, host);
        }
        let wrong = [
            ("node.name", "-n1"),
            ("node.name", "a b"),
            ("node.name", ""),
            ("join.seeds", "0.0.0.0:7000"),
            ("join.seeds", "fd00::1:7000"),
            ("join.seeds", "db1:0"),
            ("listen.advertise", "0.0.0.0"),
            ("listen.advertise", "db1:7000"),
        ];
        insta::assert_snapshot!(wrong.map(|wrong| refused("", &[], &[wrong])).join("\n"));
    }

    #[test]
    fn the_table_of_keys_is_the_configuration() {
        let table = toml::Table::try_from(Config::default()).unwrap();
        let mut found = Vec::new();
        leaves("", &table, &mut found);
        let known: std::collections::BTreeSet<&str> = keys::KEYS.iter().map(|key| key.name).collect();
        for name in &found {
            assert!(known.contains(name.as_str()), "`{name}` is missing in keys::KEYS");
        }
        for key in keys::KEYS {
            let value = if key.kind == keys::Kind::Text { None } else { Some("1") };
            let value = value.or(Some(key.default)).filter(|value| !value.is_empty());
            if let Some(value) = value {
                let accepted = read("", &[], &[(key.name, value)]);
                let known = !matches!(accepted, Err(ConfigError::UnknownKey { .. }));
                assert!(known, "{}: {accepted:?}", key.name);
            }
        }
    }

    fn leaves(prefix: &str, table: &toml::Table, found: &mut Vec<String>) {
        for (key, value) in table {
            let name = if prefix.is_empty() { key.clone() } else { format!("{prefix}.{key}") };
            match value.as_table() {
                Some(inner) => leaves(&name, inner, found),
                None => found.push(name),
            }
        }
    }

    #[test]
    fn a_first_ring_of_more_nodes_than_gossip_knows_is_refused() {
        assert!(refused("[join]\nexpect = 257", &[], &[]).contains("1 to 256"));
    }

    #[test]
    fn a_number_outside_its_type_is_refused_with_the_range_of_its_setting() {
        for (key, range) in
            [("join.partitions", "join.expect to 65536"), ("join.expect", "1 to 256"), ("node.weight", "1 to 1000")]
        {
            for value in ["-1", "5000000000", "1.5"] {
                let file = format!("[{} = {value}", key.replace('.', "]\n"));
                for text in [refused("", &[], &[(key, value)]), refused(&file, &[], &[])] {
                    assert!(text.contains(range) && !text.contains("4294967295"), "{text}");
                }
            }
        }
    }
}
