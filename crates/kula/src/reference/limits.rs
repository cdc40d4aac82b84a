//! The reference of the limits that users and operators can meet, with the values of the constants that enforce them.

use super::{assert_current, head, row};
use kula_access::limits as access;
use kula_coordinator::limits as coordinator;
use kula_cql::{connection, limits as cql, protocol, service, syntax};
use kula_crdt::limits as crdt;
use kula_http::limits as http;
use kula_lattice::limits as lattice;
use kula_paxos::limits as paxos;
use kula_placement::limits as placement;
use kula_records::limits as records;
use kula_schema::limits as schema;
use kula_storage::limits as storage;
use kula_types::limits as types;
use kula_values::limits as values;
use std::{fmt::Display, time::Duration};

const INTRODUCTION: &str = "# Limits

These limits are compiled in; the adjustable ones are [settings](settings.md). Each value is a maximum, and Kula refuses
what exceeds it unless the row says otherwise. [Growth](../mechanism/growth.md) says what frees the room below a limit.
";

const COSTS: &str = "
## What a request costs
A request costs what it names, changes or returns, whatever lies beside it. These are the exceptions, and Cassandra pays for them too where it has the request.
[A benchmark](../internals/benchmarks.md#uneven-data) searches for others.

| Request | Also pays for | Why |
|---|---|---|
| A filter or an aggregate | Every row in its range | Only the row tells whether it matches |
| A read of a range of rows, or a scan | The tombstones before the last row that it returns | Another replica may still have the deleted data |
| A read of a large row that is not in the block cache | All of the row's bytes | An SSTable stores a row in one block |
| A scan | The bytes of the large rows that it passes on disk | The same |
| A scan | The other columns of its rows, up to about 2,000 cells of each | Any column can make a row exist |
| A read of null columns of a row that was never inserted, only updated | The whole row | Only the other columns tell whether the row exists |
| A condition on an element, or a change of a list by position or value | The whole collection | It is read before the write |
| An addition to an item of a cart, at a quorum level | The item's additions since its last removal, at most 16,384 | Their sum tells whether the addition counts from 0 |
| Any request through a [view](../mechanism/views.md) or an index | A read of each row in its table | They store no rows |
";

/// A description and its value.
type Limit = (&'static str, String);

fn data() -> Vec<Limit> {
    vec![
        ("Partition key or clustering key", bytes(types::KEY_BYTES_MAX)),
        ("One value", bytes(types::VALUE_BYTES_MAX)),
        ("One write to a partition, with its keys and metadata", bytes(types::MUTATION_BYTES_MAX)),
        ("Values of one row, or of a partition's static columns", bytes(types::ROW_BYTES_MAX)),
        ("A `varint`, or the digits of a `decimal`", bytes(values::NUMBER_BYTES_MAX)),
        ("Siblings of a key; a further put must replace one", count(types::SIBLINGS_MAX)),
        ("Total size of two or more siblings; a further put must replace one", bytes(types::SIBLING_BYTES_MAX)),
        ("Increments of one counter while no quorum is up to consolidate them", count(lattice::ENTRIES_MAX)),
        (
            "Lead of a client's timestamp over the cluster's time, outside CQL",
            time(kula_clock::limits::CLIENT_AHEAD_MAX),
        ),
        ("Configuration file", bytes(crate::input::CONFIG_BYTES_MAX)),
        ("Assignments with `+` or `-` to one list in a CQL statement", count(cql::LIST_CHANGES_MAX)),
        ("Conditional writes and serial reads that wait for one partition at a node", count(paxos::WAITING_MAX)),
        ("Timeout of a read or write", time(coordinator::DEADLINE_MAX)),
    ]
}

fn definitions() -> Vec<Limit> {
    vec![
        ("Keyspaces", count(schema::KEYSPACES_MAX)),
        ("Tables", count(schema::TABLES_MAX)),
        (
            "Keyspaces, tables and types, including dropped ones until they are [forgotten](../mechanism/schema.md#forgetting)",
            count(schema::FACTS_MAX),
        ),
        ("All definitions; a table with 20 columns takes about 2 KiB", bytes(kula_catalog::limits::DEFINED_BYTES_MAX)),
        ("Columns of a table, or fields of a user-defined type", count(schema::COLUMNS_MAX)),
        ("Columns of a table, including dropped ones until they are forgotten", count(schema::COLUMN_FACTS_MAX)),
        ("Partition key columns, or clustering columns", count(schema::CLUSTERING_MAX)),
        ("User-defined types", count(schema::TYPES_MAX)),
        ("Nesting depth of a type", count(values::TYPE_DEPTH_MAX)),
        ("Name of a keyspace", bytes(types::NAME_BYTES_MAX)),
        ("Name of a table or view", bytes(types::TABLE_NAME_BYTES_MAX)),
        ("Name of a column, field or user-defined type", bytes(values::IDENTIFIER_BYTES_MAX)),
    ]
}

fn over_cql() -> Vec<Limit> {
    vec![
        ("Request, including bound values", bytes(protocol::limits::REQUEST_BYTES_MAX)),
        ("Text of a statement", bytes(syntax::limits::STATEMENT_BYTES_MAX)),
        ("Text of a prepared statement", bytes(service::limits::PREPARED_TEXT_BYTES_MAX)),
        ("Words, literals and symbols in a statement", count(syntax::limits::TOKENS_MAX)),
        ("Bind markers in a statement", count(syntax::limits::MARKERS_MAX)),
        ("Nesting depth of brackets", count(syntax::limits::NESTING_MAX)),
        ("Combinations of the values in a statement's `IN` lists", count(cql::KEYS_MAX)),
        ("Comparisons after one `IF`", count(cql::COMPARISONS_MAX)),
        ("Rows and ranges of a conditional batch, with the static row", count(paxos::RANGES_MAX)),
        ("Rows of one range that a SERIAL read sees at one moment", count(paxos::ROWS_MAX)),
        (
            "Stored rows of a conditional batch, or that a SERIAL read sees at one moment, before the last",
            bytes(paxos::ROWS_BYTES_MAX),
        ),
        ("Indexes of a table", count(schema::INDEXES_MAX)),
        ("Materialized views of a table", count(schema::VIEWS_MAX)),
        (
            "Names of a table's indexes, or of its views, including dropped ones until they are forgotten",
            count(schema::INDEX_FACTS_MAX),
        ),
        ("Bytes of a value with a plain index", count(cql::INDEXED_BYTES_MAX)),
        ("Value with an SAI", bytes(cql::SAI_INDEXED_BYTES_MAX)),
        ("`LIMIT` with `ANN OF`", count(cql::NEAREST_ROWS_MAX)),
        ("Elements of an array or object of JSON", count(cql::JSON_ELEMENTS_MAX)),
        ("JSON that a function writes, or a request reads together with its values", bytes(cql::JSON_BYTES_MAX)),
        ("Operators in a row in one term", count(cql::TERM_DEPTH_MAX)),
        ("TTL in seconds", count(cql::TTL_SECONDS_MAX)),
        ("Size at which a page ends early, with `cql.short_pages`", bytes(cql::PAGE_BYTES)),
        ("Rows that a filter rejects before a page ends early, with `cql.short_pages`", count(cql::REJECTED_ROWS_MAX)),
        ("Page or unpaged result; at most a quarter of `node.memory`", bytes(cql::RESULT_BYTES_MAX)),
        ("Prepared statement cache; drivers prepare evicted ones again", bytes(service::limits::PREPARED_BYTES_MAX)),
        ("Connections to a node; fewer if its open-file limit is low", count(connection::limits::CONNECTIONS_MAX)),
        ("Requests executing for one connection; others wait", count(service::limits::REQUESTS_PER_CONNECTION)),
        ("Running statements that `kula queries` lists of one node", count(kula_operator::limits::QUERIES_MAX)),
        ("Time to start a session and log in", time(connection::limits::STARTUP_TIME_MAX)),
        ("Idle time before a connection is closed", time(connection::limits::IDLE_TIME_MAX)),
        ("Time before a client that stops reading is disconnected", time(connection::limits::ANSWER_GAP_MAX)),
    ]
}

fn over_http() -> Vec<Limit> {
    vec![
        ("Key", bytes(types::HTTP_KEY_BYTES_MAX)),
        ("Request line and headers", bytes(http::HEAD_BYTES_MAX)),
        ("Causal context", bytes(lattice::CONTEXT_TEXT_BYTES_MAX)),
        ("Content type", bytes(types::CONTENT_TYPE_BYTES_MAX)),
        ("Idempotency key", bytes(types::IDEMPOTENCY_KEY_BYTES_MAX)),
        ("Time to retry with an idempotency key; a later retry may apply twice", time(lattice::OPERATION_KEPT)),
        ("TTL in seconds", count(http::TTL_SECONDS_MAX)),
        ("Items in a batch", count(http::BATCH_ITEMS_MAX)),
        ("Body of a batch", bytes(http::BATCH_BYTES_MAX)),
        ("Values in a batch's response; further items get status 413", bytes(http::BATCH_ANSWER_BYTES_MAX)),
        ("Entries in a page of a scan", count(coordinator::SCAN_ENTRIES_MAX)),
        ("Size at which a page of a scan ends early", bytes(coordinator::SCAN_ANSWER_BYTES_MAX)),
        ("Concurrent batches of one client; others wait", count(http::BULK_PER_CLIENT)),
        ("Body of an administrative request", bytes(http::COMMAND_BYTES_MAX)),
        ("Connections to a node; fewer if its open-file limit is low", count(http::CONNECTIONS_MAX)),
        ("Time to send the headers", time(http::HEAD_TIME_MAX)),
        ("Time to send the body", time(http::BODY_TIME_MAX)),
        ("Pause within a body", time(http::BODY_GAP_MAX)),
        ("Idle time before a connection is closed", time(http::IDLE_TIME_MAX)),
        ("Time before a client that stops reading is disconnected", time(http::ANSWER_GAP_MAX)),
    ]
}

fn merging_types() -> Vec<Limit> {
    vec![
        ("Body of an operation", bytes(crdt::BODY_BYTES_MAX)),
        ("Elements that one operation adds", count(crdt::ADDITIONS_MAX)),
        ("Elements that one operation removes", count(crdt::REMOVALS_MAX)),
        ("Elements in a page", count(crdt::PAGE_ELEMENTS_MAX)),
        ("Nesting depth of maps", count(crdt::MAP_LEVELS_MAX)),
    ]
}

fn cluster() -> Vec<Limit> {
    vec![
        ("Nodes, including those that are leaving", count(placement::MEMBERS_MAX)),
        ("Data centres", count(placement::DATACENTRES_MAX)),
        ("Replication factor in one data centre", count(placement::RF_MAX)),
        ("Storage shards of a node", count(storage::SHARDS_MAX)),
        ("Overlapping SSTables before writes are slowed for compaction", count(storage::OVERLAP_SLOWS)),
        ("Overlapping SSTables before writes are refused", count(storage::OVERLAP_REFUSES)),
        ("SSTables of a shard before the status warns", count(storage::SSTABLES_WARNS)),
        ("SSTables of a shard before writes are refused", count(storage::SSTABLES_REFUSES)),
        ("Requests in flight at each of a node's coordinators", count(coordinator::IN_FLIGHT_MAX)),
        ("Scans in flight at each of a node's coordinators", count(coordinator::SCANS_MAX)),
    ]
}

fn administration() -> Vec<Limit> {
    vec![
        ("Roles", count(access::ROLES_MAX)),
        ("All roles and grants, at about 60 bytes for a permission", bytes(access::ADDED_BYTES_MAX)),
        ("Name of a role", bytes(access::NAME_BYTES_MAX)),
        ("Password", bytes(access::PASSWORD_BYTES_MAX)),
        ("Time for which a node that is cut off trusts its copy of the roles", time(access::LEASE)),
        ("Record of an imported file", bytes(records::RECORD_BYTES_MAX)),
        ("Fields of an imported record", count(records::FIELDS_MAX)),
        ("Unfinished tasks of a node", count(kula_operator::limits::TASKS_MAX)),
        ("Snapshots of dropped and truncated tables on a node", count(kula_backup::limits::AUTO_SNAPSHOTS_MAX)),
        ("Backups in a store, times their nodes", count(kula_backup::limits::LISTED_MAX)),
        ("URL of a backup store", bytes(kula_backup::limits::URL_BYTES_MAX)),
        ("Operations pages and `kula log follow` sessions at a node", count(http::EVENT_STREAMS_MAX)),
        ("`kula actors --tap` sessions at a node", count(http::TAPS_MAX)),
    ]
}

fn count(number: impl Display) -> String {
    let digits = number.to_string();
    digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect::<Vec<_>>().join(",")
}

/// A size in the largest unit that states it exactly.
fn bytes(size: usize) -> String {
    let unit = [(1 << 20, "MiB"), (1 << 10, "KiB")].into_iter().find(|(unit, _)| size.is_multiple_of(*unit));
    let (unit, name) = unit.unwrap_or((1, "bytes"));
    format!("{} {name}", count(size / unit))
}

fn time(span: Duration) -> String {
    format!("{} s", span.as_secs_f64())
}

#[test]
fn the_page_is_current() {
    let mut page = INTRODUCTION.to_owned();
    for (title, limits) in [
        ("Data", data()),
        ("Schema", definitions()),
        ("CQL", over_cql()),
        ("HTTP", over_http()),
        ("Counters, sets, flags, maps and carts over HTTP", merging_types()),
        ("Cluster and nodes", cluster()),
        ("Roles and tools", administration()),
    ] {
        page += &format!("\n## {title}\n{}", head(&["Limit", "Value"]));
        page.extend(limits.iter().map(|(description, value)| row(&[description, value])));
    }
    assert_current("limits", &(page + COSTS));
}
