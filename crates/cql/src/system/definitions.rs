//! The definitions of the system tables.

use kula_values::Type;
use std::sync::LazyLock;

/// The keyspace of traces. Its tables are empty until the first trace creates them in the schema.
pub const TRACES: &str = "system_traces";

pub const AUTH: &str = "system_auth";
pub const VIEWS: &str = "system_views";

/// A table whose rows are computed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SystemTable {
    pub keyspace: &'static str,
    pub name: &'static str,
    /// In the order of `SELECT *`: partition key, clustering columns, and the others by name.
    pub columns: Vec<SystemColumn>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SystemColumn {
    pub name: &'static str,
    pub ty: Type,
    pub role: ColumnRole,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ColumnRole {
    PartitionKey,
    /// All are ascending.
    Clustering,
    Regular,
}

/// Keyspace and name; partition key; clustering columns; other columns. Each column is its name and its type.
type Definition = (&'static str, &'static str, &'static str, &'static str);

/// The columns that tables and views have in common.
macro_rules! table_options {
    ($($other:literal),*) => {
        concat!(
            "additional_write_policy text; allow_auto_snapshot boolean; bloom_filter_fp_chance double; ",
            "caching frozen<map<text, text>>; cdc boolean; comment text; compaction frozen<map<text, text>>; ",
            "compression frozen<map<text, text>>; crc_check_chance double; dclocal_read_repair_chance double; ",
            "default_time_to_live int; extensions frozen<map<text, blob>>; gc_grace_seconds int; id uuid; ",
            "incremental_backups boolean; max_index_interval int; memtable text; memtable_flush_period_in_ms int; ",
            "min_index_interval int; read_repair text; read_repair_chance double; speculative_retry text",
            $("; ", $other),*
        )
    };
}

const OF_TABLE: &str = "keyspace_name text; table_name text";
const LATENCIES: &str = "count bigint; max_ms double; p50th_ms double; p99th_ms double; per_second double";

const DEFINITIONS: [Definition; 37] = [
    ("system.IndexInfo", "table_name text", "index_name text", "value blob"),
    ("system.built_views", "keyspace_name text", "view_name text", "status_replicated boolean"),
    (
        "system.local",
        "key text",
        "",
        "bootstrapped text; broadcast_address inet; broadcast_port int; cluster_name text; cql_version text; \
         data_center text; gossip_generation int; host_id uuid; listen_address inet; listen_port int; \
         native_protocol_version text; partitioner text; rack text; release_version text; rpc_address inet; \
         rpc_port int; schema_version uuid; tokens set<text>; truncated_at map<uuid, blob>",
    ),
    (
        "system.peers",
        "peer inet",
        "",
        "data_center text; host_id uuid; preferred_ip inet; rack text; release_version text; rpc_address inet; \
         schema_version uuid; tokens set<text>",
    ),
    (
        "system.peers_v2",
        "peer inet",
        "peer_port int",
        "data_center text; host_id uuid; native_address inet; native_port int; preferred_ip inet; \
         preferred_port int; rack text; release_version text; schema_version uuid; tokens set<text>",
    ),
    (
        "system.size_estimates",
        "keyspace_name text",
        "table_name text; range_start text; range_end text",
        "mean_partition_size bigint; partitions_count bigint",
    ),
    (
        "system.table_estimates",
        "keyspace_name text",
        "table_name text; range_type text; range_start text; range_end text",
        "mean_partition_size bigint; partitions_count bigint",
    ),
    (
        "system.view_builds_in_progress",
        "keyspace_name text",
        "view_name text; start_token text; end_token text",
        "keys_built bigint; last_token text",
    ),
    ("system_auth.resource_role_permissons_index", "resource text", "role text", ""),
    ("system_auth.role_members", "role text", "member text", ""),
    ("system_auth.role_permissions", "role text", "resource text", "permissions set<text>"),
    (
        "system_auth.roles",
        "role text",
        "",
        "can_login boolean; is_superuser boolean; member_of set<text>; salted_hash text",
    ),
    (
        "system_schema.aggregates",
        "keyspace_name text",
        "aggregate_name text; argument_types frozen<list<text>>",
        "final_func text; initcond text; return_type text; state_func text; state_type text",
    ),
    (
        "system_schema.column_masks",
        "keyspace_name text",
        "table_name text; column_name text",
        "function_argument_nulls frozen<list<boolean>>; function_argument_types frozen<list<text>>; \
         function_argument_values frozen<list<text>>; function_keyspace text; function_name text",
    ),
    (
        "system_schema.columns",
        "keyspace_name text",
        "table_name text; column_name text",
        "clustering_order text; column_name_bytes blob; kind text; position int; type text",
    ),
    (
        "system_schema.dropped_columns",
        "keyspace_name text",
        "table_name text; column_name text",
        "dropped_time timestamp; kind text; type text",
    ),
    (
        "system_schema.functions",
        "keyspace_name text",
        "function_name text; argument_types frozen<list<text>>",
        "argument_names frozen<list<text>>; body text; called_on_null_input boolean; language text; return_type text",
    ),
    (
        "system_schema.indexes",
        "keyspace_name text",
        "table_name text; index_name text",
        "kind text; options frozen<map<text, text>>",
    ),
    (
        "system_schema.keyspaces",
        "keyspace_name text",
        "",
        "durable_writes boolean; replication frozen<map<text, text>>",
    ),
    ("system_schema.tables", "keyspace_name text", "table_name text", table_options!("flags frozen<set<text>>")),
    (
        "system_schema.triggers",
        "keyspace_name text",
        "table_name text; trigger_name text",
        "options frozen<map<text, text>>",
    ),
    (
        "system_schema.types",
        "keyspace_name text",
        "type_name text",
        "field_names frozen<list<text>>; field_types frozen<list<text>>",
    ),
    (
        "system_schema.views",
        "keyspace_name text",
        "view_name text",
        table_options!(
            "base_table_id uuid",
            "base_table_name text",
            "include_all_columns boolean",
            "where_clause text"
        ),
    ),
    (
        "system_traces.events",
        "session_id uuid",
        "event_id timeuuid",
        "activity text; source inet; source_elapsed int; source_port int; thread text",
    ),
    (
        "system_traces.sessions",
        "session_id uuid",
        "",
        "client inet; command text; coordinator inet; coordinator_port int; duration int; \
         parameters map<text, text>; request text; started_at timestamp",
    ),
    (
        "system_views.clients",
        "address inet",
        "port int",
        "client_options frozen<map<text, text>>; connection_stage text; driver_name text; driver_version text; \
         hostname text; keyspace_name text; protocol_version int; request_count bigint; ssl_cipher_suite text; \
         ssl_enabled boolean; ssl_protocol text; username text",
    ),
    ("system_views.coordinator_read_latency", OF_TABLE, "", LATENCIES),
    ("system_views.coordinator_write_latency", OF_TABLE, "", LATENCIES),
    ("system_views.disk_usage", OF_TABLE, "", "mebibytes bigint"),
    ("system_views.max_partition_size", OF_TABLE, "", "mebibytes bigint"),
    (
        "system_views.queries",
        "thread_id text",
        "",
        "address inet; port int; queued_micros bigint; running_micros bigint; task text; username text",
    ),
    (
        "system_views.sai_column_indexes",
        "keyspace_name text",
        "index_name text",
        "analyzer text; column_name text; is_building boolean; is_queryable boolean; is_string boolean; table_name text",
    ),
    (
        "system_views.settings",
        "name text",
        "",
        "value text; value_origin text; values_elsewhere frozen<map<text, text>>",
    ),
    ("system_views.tombstones_per_read", OF_TABLE, "", "count bigint; max double; p50th double; p99th double"),
    (
        "system_virtual_schema.columns",
        "keyspace_name text",
        "table_name text; column_name text",
        "clustering_order text; column_name_bytes blob; kind text; position int; type text",
    ),
    ("system_virtual_schema.keyspaces", "keyspace_name text", "", ""),
    ("system_virtual_schema.tables", "keyspace_name text", "table_name text", "comment text"),
];

static TABLES: LazyLock<Vec<SystemTable>> = LazyLock::new(|| DEFINITIONS.iter().map(table).collect());

/// `system_distributed.view_build_status`. It is not among `system_tables`, because its keyspace also has stored tables, and
/// drivers take a keyspace to be either stored or virtual.
pub fn view_build_status() -> &'static SystemTable {
    const DEFINITION: Definition =
        ("system_distributed.view_build_status", "keyspace_name text; view_name text", "host_id uuid", "status text");
    static TABLE: LazyLock<SystemTable> = LazyLock::new(|| table(&DEFINITION));
    &TABLE
}

/// All tables of the virtual keyspaces, by keyspace and name.
pub fn system_tables() -> &'static [SystemTable] {
    &TABLES
}

pub fn system_table(keyspace: &str, name: &str) -> Option<&'static SystemTable> {
    system_tables().iter().chain([view_build_status()]).find(|table| table.keyspace == keyspace && table.name == name)
}

fn table((name, partition_key, clustering, others): &Definition) -> SystemTable {
    let of_role = |columns: &'static str, role| {
        columns.split("; ").filter(|column| !column.is_empty()).map(move |column| self::column(column, role))
    };
    let mut columns: Vec<SystemColumn> = of_role(partition_key, ColumnRole::PartitionKey).collect();
    columns.extend(of_role(clustering, ColumnRole::Clustering));
    let mut others: Vec<SystemColumn> = of_role(others, ColumnRole::Regular).collect();
    others.sort_unstable_by_key(|column| column.name);
    columns.extend(others);
    let Some((keyspace, name)) = name.split_once('.') else { unreachable!("{name} has a keyspace") };
    SystemTable { keyspace, name, columns }
}

fn column(definition: &'static str, role: ColumnRole) -> SystemColumn {
    let Some((name, ty)) = definition.split_once(' ') else { unreachable!("{definition} has a type") };
    match Type::parse_plain(ty) {
        Ok(ty) => SystemColumn { name, ty, role },
        Err(error) => unreachable!("{definition}: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Drivers find columns by name and type, and some by position.
    #[test]
    fn the_tables_are_those_of_cassandra() {
        let column = |column: &SystemColumn| {
            let role = match column.role {
                ColumnRole::PartitionKey => " (partition key)",
                ColumnRole::Clustering => " (clustering)",
                ColumnRole::Regular => "",
            };
            format!("  {} {}{role}\n", column.name, column.ty)
        };
        let table = |table: &SystemTable| {
            format!("{}.{}\n{}", table.keyspace, table.name, table.columns.iter().map(column).collect::<String>())
        };
        insta::assert_snapshot!(system_tables().iter().map(table).collect::<String>());
    }
}
