//! The table of all configuration keys, with type, default and purpose. `kula config` prints it, environment variables
//! are matched against it, and a test compares it with the structs that serde reads.

/// The TOML type of a value that is given as text, in the environment or in a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Text,
    Number,
    Boolean,
    /// A list of texts, separated by commas in the environment and in flags.
    List,
}

/// A configuration key.
#[derive(Debug)]
pub struct Key {
    /// The name, as `section.key`.
    pub name: &'static str,
    pub kind: Kind,
    /// The default as written in a file; empty if it depends on the machine.
    pub default: &'static str,
    /// Purpose, unit and bounds.
    pub about: &'static str,
}

impl Key {
    /// The name, and those of earlier releases.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        let former = RENAMED.iter().filter(|renamed| renamed.name == self.name).map(|renamed| renamed.former);
        std::iter::once(self.name).chain(former)
    }

    /// The environment variable, such as `KULA_STORAGE_SYNC_MODE` for `storage.sync.mode`.
    pub fn variable(&self) -> String {
        variable(self.name)
    }
}

/// The environment variable of a key, or the prefix of the variables of a section.
pub fn variable(name: &str) -> String {
    format!("KULA_{}", name.replace('.', "_").to_ascii_uppercase())
}

const fn text(name: &'static str, default: &'static str, about: &'static str) -> Key {
    Key { name, kind: Kind::Text, default, about }
}

const fn list(name: &'static str, default: &'static str, about: &'static str) -> Key {
    Key { name, kind: Kind::List, default, about }
}

const fn boolean(name: &'static str, default: &'static str, about: &'static str) -> Key {
    Key { name, kind: Kind::Boolean, default, about }
}

const fn number(name: &'static str, default: &'static str, about: &'static str) -> Key {
    Key { name, kind: Kind::Number, default, about }
}

pub const KEYS: &[Key] = &[
    text("cluster", "kula", "The cluster's name. A data directory of another cluster is refused."),
    text(
        "partitioner",
        "murmur3",
        "How keys become tokens: murmur3 as in Cassandra, or md5 as in Dynamo. Fixed when the cluster is formed.",
    ),
    text("node.name", "n1", "This node's name, as status and logs show it: up to 63 letters, digits, _, - and ."),
    text("node.dc", "dc1", "The data centre this node stands in."),
    text("node.rack", "rack1", "The rack this node stands in."),
    number(
        "node.weight",
        "1",
        "How much of the ring this node owns, relative to the others: 1 to 1000, or 0 for a member that only votes.",
    ),
    text("node.data", "./kula-data", "The data directory. One running node owns it."),
    number(
        "node.threads",
        "",
        "Threads that serve requests, 1 to 64; as many as cores. Nodes on one machine should share them out.",
    ),
    number(
        "node.memory",
        "",
        "Bytes of memory, from 256 MiB, that the node divides among memtables, cache, Bloom filters and the accounts of requests; those of the machine or cgroup.",
    ),
    text(
        "listen.address",
        "127.0.0.1",
        "The address to listen on. Beyond loopback it needs tls.certs and auth.roles, or --insecure.",
    ),
    text(
        "listen.advertise",
        "",
        "The host name or address that other nodes and clients are told. Without it, listen.address; where that is every address (0.0.0.0), the one that leads to the seeds.",
    ),
    text(
        "listen.cql_advertise",
        "",
        "The IP address that CQL drivers are told, if they reach the node through NAT. Without it, that of listen.advertise.",
    ),
    number("listen.peer", "7000", "The port that the cluster's other nodes speak to; 0 takes a free one."),
    text(
        "listen.peer_compression",
        "dc",
        "The nodes to which this one sends compressed: dc for other data centres, rack for other racks too, all, or none.",
    ),
    number("listen.http", "7080", "The HTTP port; 0 takes a free one and logs it."),
    number("listen.cql", "9042", "The port for CQL drivers, the same at all nodes; 0 takes a free one and logs it."),
    list(
        "listen.http_hosts",
        "",
        "Host names under which clients reach the HTTP port, .example.org for all below it. Without any: on loopback the node's own names, elsewhere all, or without roles and TLS all that have no dot.",
    ),
    number(
        "listen.http_connections",
        "",
        "Connections of HTTP and binary clients; 1024, or fewer if the limit of open files is low or node.memory is set below 2 GiB.",
    ),
    number(
        "listen.cql_connections",
        "",
        "Connections of CQL drivers; 8192, or fewer if the limit of open files is low.",
    ),
    number(
        "listen.connections_per_client",
        "256",
        "Connections that one client's address may hold, of HTTP and of CQL each; 0 sets no bound, for a proxy that brings many clients.",
    ),
    text(
        "listen.serving_level",
        "local_quorum",
        "/healthz/serving fails while this node reaches too few members for this consistency level, or to trust its roles.",
    ),
    list(
        "join.seeds",
        "",
        "Peer addresses of the cluster's first nodes, host:port; the same ones at every node. Without any, a new node forms a ring alone.",
    ),
    number(
        "join.expect",
        "",
        "How many nodes must be visible before they form the first ring: 1 to 256. Without it, all seeds must answer.",
    ),
    number(
        "join.partitions",
        "",
        "Ring partitions of a new cluster: a power of two, from join.expect to 65536. By default at least 64 for each of join.expect, and at least 256.",
    ),
    boolean(
        "join.auto_commit",
        "true",
        "Whether members take new nodes in by themselves while no data is stored; later, kula plan commit does.",
    ),
    text("gossip.interval", "1s", "How often a node gossips and probes the others: 100ms to 10s."),
    number("gossip.down_sources", "2", "How many nodes must have lost a node before it counts as down: 1 to 5."),
    number("hints.max_bytes", "1073741824", "Bytes of hints kept for one node; past it they are counted, not kept."),
    number(
        "hints.rate",
        "16777216",
        "Bytes of hints a second that this node gets from all others together, at least 64 KiB.",
    ),
    text("repair.interval", "10m", "How often each pair of replicas compares all that it shares: 1s to 720h."),
    number("repair.budget", "33554432", "Bytes on disk a second that comparisons read on this node, at least 1 MiB."),
    text("repair.seal_every", "1h", "How often a round lets old tombstones go. off, or 1s to 720h."),
    text(
        "repair.sweep_every",
        "720h",
        "Time in which replicas compare all their sealed data once. off, or 1s to 8760h.",
    ),
    number("streaming.rate", "0", "Bytes a second that this node receives of data that moves to it; 0 sets no bound."),
    number(
        "streaming.sstables_from",
        "262144",
        "Size from which a table's data moves or is restored as SSTables. Less is written row by row.",
    ),
    number("storage.shards", "", "Storage shards; as many as node.threads; fixed when the directory is made."),
    number(
        "storage.memtable_heap",
        "",
        "Bytes of memory that the memtables of all shards may take together; an eighth of node.memory, up to 2 GiB.",
    ),
    number(
        "storage.memtable_cleanup_threshold",
        "0.4",
        "Shards flush when all memtables together pass this part of storage.memtable_heap; above 0, below 1.",
    ),
    number("storage.commitlog_total", "1073741824", "Bytes of commit log past which the oldest shard flushes."),
    number("storage.commitlog_segment", "33554432", "Bytes of one commit-log segment."),
    text("storage.sync.mode", "group", "group: acknowledged after fdatasync. periodic: synced every storage.sync.ms."),
    number(
        "storage.sync.ms",
        "",
        "Milliseconds between syncs in periodic mode, 10 unless told otherwise; writers wait once a sync is 1.5 of them late.",
    ),
    text("storage.compression", "lz4", "How blocks are compressed: lz4, zstd (smaller, more CPU) or none."),
    number(
        "storage.cache",
        "",
        "Bytes of memory for blocks, indexes and filters of tables on disk; an eighth of node.memory.",
    ),
    number(
        "storage.filters",
        "",
        "Bytes of memory that Bloom filters may keep, also beyond storage.cache; a quarter of node.memory. Further ones are read through the cache.",
    ),
    number("storage.compaction_rate", "0", "Bytes on disk a second that compaction reads; 0 sets no bound."),
    number(
        "storage.flush_threads",
        "",
        "Threads that write memtables to disk, 1 to 256; one for four shards, and at most one for each.",
    ),
    number(
        "storage.compaction_threads",
        "",
        "Threads for compaction, 1 to 256; one for four shards, and at most one for each.",
    ),
    number(
        "storage.read_threads",
        "",
        "Threads for reads that wait for the disk, 1 to 256; 16 for each of node.threads, and at most one for 64 MiB of node.memory.",
    ),
    text(
        "storage.reserve",
        "5%",
        "Free disk space, a share or bytes, below which values are refused so that deletes and merges have room.",
    ),
    text("storage.auto_snapshot", "24h", "How long a dropped or truncated table can be restored, or off."),
    text("changes.keep", "72h", "How long the change log keeps a write to a table with cdc = true; at least 1s."),
    number(
        "changes.total",
        "17179869184",
        "Bytes of the change log on disk. It never takes more than a tenth of the disk, or less than two commit log segments. Restores and repairs can add an eighth.",
    ),
    text(
        "coordinator.write_timeout",
        "5s",
        "How long a write may take unless its client says so (Kula-Deadline-Ms): 1ms to 60s.",
    ),
    text(
        "coordinator.read_timeout",
        "5s",
        "How long a read may take unless its client says so (Kula-Deadline-Ms): 1ms to 60s.",
    ),
    number(
        "coordinator.memory",
        "",
        "Bytes that are set aside for open requests. Without it they borrow up to an eighth of node.memory, and at most 160 MiB for each thread.",
    ),
    text(
        "coordinator.retry_budget",
        "10%",
        "Share of the reads that may ask one more replica because an answer takes long: 0% to 100%.",
    ),
    boolean(
        "cql.short_pages",
        "false",
        "Whether a page ends early for drivers too: at 8 MiB, or in a long filter even without a row. The Java and Node.js drivers then lose rows.",
    ),
    text(
        "cql.tls",
        "required",
        "TLS on the CQL port of a node with tls.certs: required, optional or off. Clients without it send passwords and rows in the clear.",
    ),
    text(
        "cql.statement_timeout",
        "off",
        "Longest time of a CQL read or write, or of one page, whatever its USING TIMEOUT says; or off. A role can have its own.",
    ),
    boolean(
        "guardrails.allow_filtering_enabled",
        "true",
        "Whether CQL clients may send a SELECT with ALLOW FILTERING.",
    ),
    boolean(
        "guardrails.allow_filtering_warned",
        "false",
        "Whether CQL clients get a warning for a SELECT with ALLOW FILTERING.",
    ),
    boolean("guardrails.drop_truncate_table_enabled", "true", "Whether CQL clients may send DROP TABLE and TRUNCATE."),
    boolean(
        "guardrails.drop_truncate_table_warned",
        "false",
        "Whether CQL clients get a warning for DROP TABLE and TRUNCATE.",
    ),
    boolean("guardrails.drop_keyspace_enabled", "true", "Whether CQL clients may send DROP KEYSPACE."),
    boolean("guardrails.drop_keyspace_warned", "false", "Whether CQL clients get a warning for DROP KEYSPACE."),
    number(
        "guardrails.partition_keys_in_select_warn_threshold",
        "0",
        "Partitions that one SELECT names, above which the statement gets a warning; 0 for no threshold.",
    ),
    number(
        "guardrails.partition_keys_in_select_fail_threshold",
        "0",
        "Partitions that one SELECT names, above which the statement is refused; 0 for no threshold.",
    ),
    number(
        "guardrails.in_select_cartesian_product_warn_threshold",
        "0",
        "Combinations that the IN lists on the partition key of a statement, or those on its clustering columns, make, above which the statement gets a warning; 0 for no threshold.",
    ),
    number(
        "guardrails.in_select_cartesian_product_fail_threshold",
        "0",
        "Combinations that the IN lists on the partition key of a statement, or those on its clustering columns, make, above which the statement is refused; 0 for no threshold.",
    ),
    number(
        "guardrails.page_size_warn_threshold",
        "0",
        "Rows of a page that a SELECT asks for, above which the statement gets a warning; 0 for no threshold.",
    ),
    number(
        "guardrails.page_size_fail_threshold",
        "0",
        "Rows of a page that a SELECT asks for, above which the statement is refused; 0 for no threshold.",
    ),
    number(
        "guardrails.items_per_collection_warn_threshold",
        "0",
        "Elements that one write gives a collection, above which the statement gets a warning; 0 for no threshold.",
    ),
    number(
        "guardrails.items_per_collection_fail_threshold",
        "0",
        "Elements that one write gives a collection, above which the statement is refused; 0 for no threshold.",
    ),
    number(
        "guardrails.collection_size_warn_threshold",
        "0",
        "Bytes that one write gives a collection, above which the statement gets a warning; 0 for no threshold.",
    ),
    number(
        "guardrails.collection_size_fail_threshold",
        "0",
        "Bytes that one write gives a collection, above which the statement is refused; 0 for no threshold.",
    ),
    number(
        "guardrails.tombstone_warn_threshold",
        "1000",
        "Tombstones that one page of a SELECT passes, above which it gets a warning; 0 for no threshold.",
    ),
    number(
        "guardrails.tombstone_failure_threshold",
        "0",
        "Tombstones that one page of a SELECT passes, above which it fails; 0 for no threshold.",
    ),
    list(
        "guardrails.read_consistency_levels_warned",
        "",
        "Consistency levels, such as ALL, at which CQL reads get a warning.",
    ),
    list(
        "guardrails.read_consistency_levels_disallowed",
        "",
        "Consistency levels, such as ALL, at which CQL reads are refused.",
    ),
    list(
        "guardrails.write_consistency_levels_warned",
        "",
        "Consistency levels, such as ALL, at which CQL writes get a warning.",
    ),
    list(
        "guardrails.write_consistency_levels_disallowed",
        "",
        "Consistency levels, such as ALL, at which CQL writes are refused.",
    ),
    text(
        "guardrails.maximum_timestamp_warn_threshold",
        "off",
        "Time after now beyond which the timestamp of a CQL write gets a warning; or off.",
    ),
    text(
        "guardrails.maximum_timestamp_fail_threshold",
        "off",
        "Time after now beyond which the timestamp of a CQL write is refused; or off.",
    ),
    text(
        "guardrails.minimum_timestamp_warn_threshold",
        "off",
        "Time before now beyond which the timestamp of a CQL write gets a warning; or off.",
    ),
    text(
        "guardrails.minimum_timestamp_fail_threshold",
        "off",
        "Time before now beyond which the timestamp of a CQL write is refused; or off.",
    ),
    list(
        "guardrails.partition_denylist",
        "",
        "Partitions whose reads and writes by key are refused, each as KEYSPACE.TABLE:TOKEN.",
    ),
    list(
        "guardrails.partition_rate_limits",
        "",
        "Partitions for which a node takes only so many requests a second, each as KEYSPACE.TABLE:TOKEN:RATE.",
    ),
    number(
        "turns.per_thread",
        "64",
        "Small requests that run at once for each request thread while several clients or tables use the cluster: 8 to 4096. A large request counts as several.",
    ),
    boolean(
        "schema.force_changes",
        "false",
        "Whether a node that finds no majority changes the schema all the same, unless that removes data. A table that the others create under the same name can then hide this node's, or be hidden by it.",
    ),
    boolean(
        "schema.force_removals",
        "false",
        "Whether a node truncates and drops although it finds no majority, or the absent members could form a quorum. That destroys the writes that the others accept meanwhile.",
    ),
    list("actors.off", "", "Added actors that this node does not start, such as expiry or lost."),
    number("actors.coordinator.instances", "", "Coordinators; as many as node.threads."),
    number("actors.coordinator.mailbox", "1024", "Messages a coordinator's mailbox holds before it sheds."),
    number("actors.coordinator.restart.max", "5", "Restarts within the window before the node gives up."),
    text("actors.coordinator.restart.within", "30s", "The window that restarts are counted in."),
    text(
        "autoscale.provisioner",
        "none",
        "Who starts and stops machines: process, systemd, kubernetes or exec. none: no nodes are added, removed or replaced.",
    ),
    number("autoscale.min_nodes", "3", "Fewest nodes: 1 to 256. There are never fewer than copies of a key."),
    number(
        "autoscale.max_nodes",
        "9",
        "Most nodes: autoscale.min_nodes to 256, the most that a cluster has. Up to 1000 counts as 256.",
    ),
    text(
        "autoscale.size_file",
        "",
        "A file with the number of nodes, as 5 or 3-9. It is read every 5 s, and takes the place of autoscale.min_nodes and autoscale.max_nodes.",
    ),
    number(
        "autoscale.targets.operations",
        "0",
        "Requests a second that a node shall answer at most; 0 sets no target.",
    ),
    text(
        "autoscale.targets.cpu",
        "60%",
        "Share of a node's cores that Kula shall keep busy at most; 0% sets no target.",
    ),
    text(
        "autoscale.targets.p99",
        "0s",
        "The p99 of requests that shall not be passed, such as 20ms; 0s sets no target.",
    ),
    text("autoscale.targets.disk", "70%", "Share of the disk that Kula shall fill at most; 0% sets no target."),
    text("autoscale.window", "10m", "Whole minutes whose median a decision is made from: 1m to 1h."),
    text("autoscale.rest", "30m", "Time between two changes of size: 1m or more."),
    text("autoscale.replace_after", "30m", "Time for which a node is down before another takes its place: 1m or more."),
    text("autoscale.unit", "kula", "systemd: the template of the nodes' units, kula for kula@n4.service."),
    text("autoscale.statefulset", "kula", "kubernetes: the StatefulSet of the nodes, as NAME or NAMESPACE/NAME."),
    text(
        "autoscale.program",
        "",
        "exec: the program that starts and stops machines. It reads one JSON object, such as {\"action\":\"start\",\"node\":\"n4\"}, and answers one; list answers {\"nodes\":[..]}.",
    ),
    text(
        "tls.certs",
        "",
        "The directory with ca.crt, node.crt and node.key, as kula cert writes them. With it, every port speaks TLS.",
    ),
    boolean("auth.roles", "false", "Whether clients must log in, and may do only what their role permits."),
    boolean(
        "auth.serve_when_cut_off",
        "false",
        "Whether a node that hears fewer than half of the members keeps serving, even roles whose rights were revoked meanwhile.",
    ),
    text(
        "encryption.key",
        "",
        "The master key, as file:PATH or command:PROGRAM ARGUMENTS. With it, a new data directory is encrypted.",
    ),
    text(
        "encryption.previous_key",
        "",
        "The master key that encryption.key replaces, in the same form. One start with both makes the change.",
    ),
    boolean(
        "encryption.allow_plain",
        "false",
        "Whether a node with encryption.key serves a data directory that was created without encryption, and whether a node without one may join encrypted nodes.",
    ),
    boolean(
        "encryption.allow_core_dumps",
        "false",
        "Whether an encrypted node may make a core dump, which has its keys and rows in the clear.",
    ),
    boolean(
        "audit.stdout",
        "false",
        "Whether each line of the audit also goes to standard output, for a collector of container logs.",
    ),
    text("audit.directory", "", "The directory of the audit files. Without it, audit in the data directory."),
    number(
        "audit.total",
        "4294967296",
        "Bytes of audit files past which the oldest is deleted, at least 1 MiB. In the data directory they never take more than a tenth of the disk.",
    ),
    text("log.format", "term", "term for people, json for machines: one object a line."),
    text("log.level", "info", "trace, debug, info, warning, error or critical."),
    text("log.slow_statement", "500ms", "Time from which a CQL statement is logged, without its values; or off."),
    text(
        "log.mailbox_every",
        "10s",
        "How often busy actors' mailboxes are logged; 0s writes no such lines, measuring goes on.",
    ),
];

/// A name that an earlier release had for a key. It is still read, so that a node starts after an upgrade.
pub struct Renamed {
    pub former: &'static str,
    pub name: &'static str,
}

impl std::fmt::Display for Renamed {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(to, "`{}` is a former name of `{}`; use that setting instead", self.former, self.name)
    }
}

pub const RENAMED: &[Renamed] = &[
    Renamed { former: "listen.http_workers", name: "node.threads" },
    Renamed { former: "repair.seal_interval", name: "repair.seal_every" },
];

/// Sections of later versions. They are refused as "not there yet", never ignored.
pub const LATER: &[&str] = &["security"];

/// The known key most similar to `wrong`, if any is similar enough.
pub fn nearest(wrong: &str) -> Option<&'static str> {
    let last = |name: &'_ str| name.rsplit('.').next().unwrap_or_default().to_string();
    let names = || KEYS.iter().map(|key| key.name);
    let whole = names().map(|key| (strsim::damerau_levenshtein(key, wrong), key)).min();
    // The name may be right and the section wrong.
    let end = names().map(|key| (strsim::damerau_levenshtein(&last(key), &last(wrong)), key)).min();
    let whole = whole.filter(|(distance, _)| *distance <= 1 + wrong.len() / 4);
    whole.or(end.filter(|(distance, _)| *distance <= last(wrong).len() / 4)).map(|(_, key)| key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_key_is_found_and_nonsense_has_none() {
        assert_eq!(nearest("storage.memtabel_heap"), Some("storage.memtable_heap"));
        assert_eq!(nearest("node.nmae"), Some("node.name"));
        assert_eq!(nearest("listen.https"), Some("listen.http"));
        assert_eq!(nearest("node.seeds"), Some("join.seeds"));
        assert_eq!(nearest("foo.bar"), None);
        assert_eq!(nearest("zzzzzzzzzzzzzzzzzzzz"), None);
    }
}
