//! Cassandra's system tables that Kula lacks, each with the command that answers the same question.

/// A keyspace, its tables, and the command.
const COMMANDS: [(&str, &str, &str); 18] = [
    ("system", "available_ranges available_ranges_v2 transferred_ranges transferred_ranges_v2", "kula plan show"),
    ("system", "batches paxos paxos_repair_history prepared_statements", "kula top"),
    ("system", "compaction_history sstable_activity sstable_activity_v2 top_partitions", "kula table stats"),
    ("system", "peer_events peer_events_v2", "kula hints"),
    ("system", "repairs", "kula task list"),
    ("system_auth", "cidr_groups cidr_permissions identity_to_role network_permissions", "kula role list"),
    ("system_distributed", "parent_repair_history repair_history", "kula task list"),
    (
        "system_views",
        "coordinator_scan_latency local_read_latency local_scan_latency local_write_latency max_sstable_duration \
         max_sstable_size queries rows_per_read sai_sstable_index_segments sai_sstable_indexes sstable_tasks",
        "kula table stats",
    ),
    (
        "system_views",
        "batch_metrics caches cidr_filtering_metrics_counts cidr_filtering_metrics_latencies cql_metrics \
         internode_inbound internode_outbound",
        "kula top",
    ),
    (
        "system_views",
        "credentials_cache_keys jmx_permissions_cache_keys network_permissions_cache_keys permissions_cache_keys \
         roles_cache_keys",
        "kula role list",
    ),
    ("system_views", "repair_jobs repair_participates repair_sessions repair_validations repairs", "kula task list"),
    ("system_views", "gossip_info", "kula status"),
    ("system_views", "pending_hints", "kula hints"),
    ("system_views", "snapshots", "kula snapshot list"),
    ("system_views", "streaming", "kula plan show"),
    ("system_views", "system_logs", "kula log follow"),
    ("system_views", "thread_pools", "kula actors"),
    ("system_views", "system_properties", "kula config show"),
];

pub fn elsewhere(keyspace: &str, table: &str) -> Option<&'static str> {
    let has_it = |tables: &str| tables.split(' ').any(|known| known == table);
    COMMANDS.iter().find(|(of, tables, _)| *of == keyspace && has_it(tables)).map(|(.., command)| *command)
}
