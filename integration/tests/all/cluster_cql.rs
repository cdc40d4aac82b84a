//! CQL on three real nodes: what drivers rely on beyond single statements.

use crate::{
    cluster::{Cluster, Sandboxes, name, wait_for},
    cluster_grows::newcomer,
    harness::HANG,
    level::sized,
};
use bytes::Bytes;
use kula_cql::{
    batch_log::Record,
    client::{Blocking, ClientError, Config, Options},
    protocol::{
        BatchKind, Consistency, ErrorKind, Event, EventKind, Message, Operation, QueryParameters, QueryResult, Request,
        RequestOptions, SchemaChangeKind, SchemaTarget, StatementRequest, StatusChange, TopologyChange, Values,
        Version, WriteKind,
    },
};
use kula_types::Timestamp;

const CLIENT: Config = Config { version: Version::V5, timeout: HANG };

/// Creates `shop.t` with so many copies.
fn create_table(cql: &Blocking, copies: u32) {
    let replication = format!("{{'class': 'NetworkTopologyStrategy', 'replication_factor': {copies}}}");
    cql.query(&format!("CREATE KEYSPACE shop WITH replication = {replication}")).unwrap();
    cql.query("CREATE TABLE shop.t (k int, c int, v text, l list<int>, PRIMARY KEY (k, c))").unwrap();
}

fn kind<T: std::fmt::Debug>(outcome: Result<T, ClientError>) -> ErrorKind {
    let error = outcome.unwrap_err();
    assert!(error.to_string().contains("(K"), "no code in: {error}");
    error.kind().unwrap().clone()
}

#[test]
fn pages_and_prepared_statements_go_on_at_another_node_and_after_restarts() {
    let sandboxes = Sandboxes::new("cql_pages", 3);
    // The burst below fills the usual small memtable, whose flush would then decide whether writes are refused.
    let mut cluster = Cluster::start_with(&sandboxes, &["--set", "storage.memtable_heap=32000000"]);
    let cql = sandboxes.cql(1, CLIENT);
    create_table(&cql, 3);
    let insert = cql.prepare("INSERT INTO shop.t (k, c, v) VALUES (1, ?, 'x')").unwrap();
    let rows = sized(2_500, 5_000);
    // Far more at once than a coordinator's mailbox holds.
    cql.run(async |client| {
        let options = Options::default();
        let write = |c: i32| client.execute(&insert, insert.bind(&[&c.to_string()]).unwrap(), &options);
        futures::future::try_join_all((0..rows).map(write)).await.unwrap();
    });
    let select = cql.prepare("SELECT c FROM shop.t WHERE k = ?").unwrap();
    let page = |cql: &Blocking, key: &str, paging_state| {
        let options = Options { page_rows: Some(3), paging_state, ..Options::default() };
        cql.run(async |client| client.execute(&select, select.bind(&[key]).unwrap(), &options).await)
    };
    let state = page(&cql, "1", None).unwrap().paging_state();

    cluster.kill_all();
    (1..=3).for_each(|number| cluster.spawn(number));
    (1..=3).for_each(|number| cluster.wait_ready(number));
    cluster.wait_linked();
    let other = sandboxes.cql(2, CLIENT);
    assert_eq!(page(&other, "1", state.clone()).unwrap().texts().unwrap(), [["3"], ["4"], ["5"]]);
    assert_eq!(kind(page(&other, "2", state)), ErrorKind::Invalid);
    assert_eq!(kind(page(&other, "1", Some(Bytes::from_static(b"forged")))), ErrorKind::Invalid);
    assert_eq!(other.rows("SELECT count(*) FROM shop.t").unwrap(), [[rows.to_string()]]);
}

#[test]
fn after_an_alter_every_connection_of_either_version_learns_the_new_columns() {
    let sandboxes = Sandboxes::new("cql_alter", 1);
    let mut cluster = Cluster::start(&sandboxes);
    let new = sandboxes.cql(1, CLIENT);
    let old = [(); 2].map(|()| sandboxes.cql(1, Config { version: Version::V4, ..CLIENT }));
    create_table(&new, 1);
    const SELECT: &str = "SELECT * FROM shop.t";
    let select = new.prepare(SELECT).unwrap();
    // As gocql 1 does, which reads rows by the columns that it got when it prepared.
    let execute_skipping = |cql: &Blocking| {
        let options = RequestOptions::new(Consistency::One);
        let parameters = QueryParameters {
            options,
            values: Values::default(),
            skips_metadata: true,
            page_size: None,
            paging_state: None,
        };
        let operation = Operation::Execute { id: select.id().clone(), result_metadata_id: None, parameters };
        let request = Request::Statement(StatementRequest { is_traced: false, operation });
        match cql.run(async |client| client.request(request).await).unwrap().message {
            Message::Result(QueryResult::Rows(rows)) => Ok(rows.metadata.columns.len()),
            Message::Error(error) => Err(error.kind),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(old.each_ref().map(execute_skipping), [Ok(4), Ok(4)]);

    new.query("ALTER TABLE shop.t ADD added int").unwrap();
    assert_eq!(new.execute(&select, &[]).unwrap().columns().len(), 5);
    for cql in &old {
        assert_eq!(execute_skipping(cql), Err(ErrorKind::Unprepared { id: select.id().clone() }));
        assert_eq!(cql.prepare(SELECT).unwrap().id(), select.id());
        assert_eq!(execute_skipping(cql), Ok(5));
    }

    // A node that restarts cannot know which columns a client has, though another client has prepared the statement there.
    new.query("ALTER TABLE shop.t ADD later int").unwrap();
    cluster.kill(1);
    cluster.restart(1);
    let (new, old) = (sandboxes.cql(1, CLIENT), sandboxes.cql(1, Config { version: Version::V4, ..CLIENT }));
    new.prepare(SELECT).unwrap();
    assert_eq!(execute_skipping(&old), Err(ErrorKind::Unprepared { id: select.id().clone() }));
    old.prepare(SELECT).unwrap();
    assert_eq!(execute_skipping(&old), Ok(6));

    (0..2).for_each(|c| drop(new.query(&format!("INSERT INTO shop.t (k, c) VALUES (1, {c})")).unwrap()));
    let page = |paging_state| {
        let options = Options { page_rows: Some(1), paging_state, ..Options::default() };
        new.run(async |client| client.query(SELECT, &options).await)
    };
    let state = page(None).unwrap().paging_state();
    new.query("DROP TABLE shop.t").unwrap();
    assert_eq!(kind(new.execute(&select, &[])), ErrorKind::Invalid);
    assert_eq!(kind(page(state.clone())), ErrorKind::Invalid, "the table of a running page is gone");
    new.query("CREATE TABLE shop.t (k int, c int, PRIMARY KEY (k, c))").unwrap();
    assert_eq!(kind(page(state)), ErrorKind::Invalid, "another table has its name");
}

#[test]
fn a_drivers_retry_does_not_undo_a_later_write_and_a_request_may_bring_its_keyspace_and_time() {
    let sandboxes = Sandboxes::new("cql_retry", 1);
    let _cluster = Cluster::start(&sandboxes);
    let cql = sandboxes.cql(1, CLIENT);
    create_table(&cql, 1);
    let now_millis: i64 = cql.rows("SELECT to_unix_timestamp(now()) FROM system.local").unwrap()[0][0].parse().unwrap();
    let write_at = |after_micros: i64, text: &str| {
        let options = Options { timestamp_micros: Some(now_millis * 1_000 + after_micros), ..Options::default() };
        cql.run(async |client| client.query(text, &options).await).unwrap();
    };
    let insert = "INSERT INTO shop.t (k, c, v, l) VALUES (1, 1, 'old', [2, 3]) USING TTL 1000";
    write_at(0, insert);
    write_at(1_000, "UPDATE shop.t USING TTL 1000 SET v = 'new', l = [1] + l, l = l + [4] WHERE k = 1 AND c = 1");
    write_at(0, insert);
    assert_eq!(cql.rows("SELECT v, l FROM shop.t").unwrap(), [["new", "[1, 2, 3, 4]"]]);
    assert_eq!(kind(cql.query("UPDATE shop.t SET l = [1], l = l + [4] WHERE k = 1 AND c = 1")), ErrorKind::Syntax);

    let rows_after = |seconds: i64| {
        let now_seconds = i32::try_from(now_millis / 1_000 + seconds).ok();
        let options =
            RequestOptions { keyspace: Some("shop".into()), now_seconds, ..RequestOptions::new(Consistency::One) };
        let (values, paging_state) = (Values::default(), None);
        let parameters = QueryParameters { options, values, skips_metadata: false, page_size: None, paging_state };
        let operation = Operation::Query { text: "SELECT v FROM t".into(), parameters };
        let request = Request::Statement(StatementRequest { is_traced: false, operation });
        match cql.run(async |client| client.request(request).await).unwrap().message {
            Message::Result(QueryResult::Rows(rows)) => rows.len(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!([rows_after(900), rows_after(1_100)], [1, 0]);
}

#[test]
fn drivers_hear_of_a_node_that_joins_and_leaves() {
    let sandboxes = Sandboxes::new("cql_topology", 1);
    let cluster = Cluster::start_with(&sandboxes, &["--set", "listen.cql_advertise=192.0.2.1"]);
    let cql = sandboxes.cql(1, CLIENT);
    cql.run(async |client| client.register([EventKind::Topology].into_iter().collect()).await).unwrap();
    let hear = || cql.run(async |client| client.next_event().await).unwrap();
    let spare = sandboxes.home.member(&name(2), &sandboxes.home.address_of(2));
    let node = format!("{}:9042", spare.address).parse().unwrap();

    // A cluster without data takes a new node at once.
    let _second = newcomer(&spare, 2, &sandboxes);
    assert_eq!(hear(), Event::Topology { change: TopologyChange::NewNode, node });
    let moved = Event::Topology { change: TopologyChange::MovedNode, node: "192.0.2.1:9042".parse().unwrap() };
    assert_eq!(hear(), moved);
    let second = Blocking::connect(&node.to_string(), CLIENT).unwrap();
    wait_for("n1's address for drivers", HANG, || {
        second.rows("SELECT rpc_address FROM system.peers").is_ok_and(|rows| rows == [["192.0.2.1"]])
    });
    wait_for("the leave to begin", HANG, || {
        cluster.node(1).kula(&["plan", "leave", "n2"]);
        let plan = cluster.node(1).kula(&["--output", "json", "plan", "show"]).stdout;
        let version = serde_json::from_slice::<serde_json::Value>(&plan).unwrap()["version"].to_string();
        cluster.node(1).kula(&["plan", "commit", "--version", &version]).status.success()
    });
    assert_eq!(hear(), Event::Topology { change: TopologyChange::RemovedNode, node });
    assert_eq!(hear(), moved);
}

#[test]
fn drivers_hear_of_changes_and_errors_say_whether_to_try_again() {
    let sandboxes = Sandboxes::new("cql_events", 3);
    let mut cluster = Cluster::start(&sandboxes);
    // Drivers hear that a node is down only after it was up for them, so n3 starts while this one listens.
    cluster.kill(3);
    cluster.wait_down(3);
    let cql = sandboxes.cql(1, CLIENT);
    let kinds = [EventKind::Schema, EventKind::Status].into_iter().collect();
    cql.run(async |client| client.register(kinds).await).unwrap();
    let hear = |is_wanted: &dyn Fn(&Event) -> bool| {
        while !is_wanted(&cql.run(async |client| client.next_event().await).unwrap()) {}
    };
    let n3 = format!("{}:9042", sandboxes.of(3).address).parse().unwrap();

    cluster.restart(3);
    hear(&|event| *event == Event::Status { change: StatusChange::Up, node: n3 });
    cluster.wait_linked();
    create_table(&sandboxes.cql(2, CLIENT), 3);
    let table = SchemaTarget::Table("t".into());
    hear(
        &|event| matches!(event, Event::Schema(change) if change.kind == SchemaChangeKind::Created && change.target == table),
    );
    wait_for("one version of the schema", HANG, || {
        let mut versions = cql.rows("SELECT schema_version FROM system.peers_v2").unwrap();
        versions.extend(cql.rows("SELECT schema_version FROM system.local").unwrap());
        versions.len() == 3 && versions.iter().all(|version| *version == versions[0])
    });

    cluster.kill(3);
    hear(&|event| *event == Event::Status { change: StatusChange::Down, node: n3 });
    let at = |consistency, text: &str| {
        cql.run(async |client| client.query(text, &Options { consistency, ..Options::default() }).await)
    };
    let insert = "INSERT INTO shop.t (k, c, l) VALUES (1, 1, [1, 2, 3])";
    assert_eq!(
        kind(at(Consistency::All, insert)),
        ErrorKind::Unavailable { consistency: Consistency::All, required: 3, alive: 2 }
    );
    assert_eq!(kind(at(Consistency::Serial, "DELETE FROM shop.t WHERE k = 9")), ErrorKind::Invalid);
    assert_eq!(kind(cql.query("SELEC 1")), ErrorKind::Syntax);
    cql.query(insert).unwrap();
    cql.query("UPDATE shop.t SET l[0] = 7 WHERE k = 1 AND c = 1").unwrap();

    // The first trace creates its tables while a node is down.
    let traced = Options { is_traced: true, ..Options::default() };
    let answer = cql.run(async |client| client.query("SELECT l FROM shop.t WHERE k = 1", &traced).await).unwrap();
    assert_eq!(answer.texts().unwrap(), [["[7, 2, 3]"]], "{:?}", answer.warnings);
    let events = format!("SELECT activity FROM system_traces.events WHERE session_id = {}", answer.tracing_id.unwrap());
    let activities = sandboxes.cql(2, CLIENT).rows(&events).unwrap().concat().join("\n");
    assert!(activities.contains("n2: ") && activities.contains("read of shop.t"), "{activities}");
    for (schema, count) in [("system_schema", 1), ("system_virtual_schema", 0)] {
        let names = cql.rows(&format!("SELECT keyspace_name FROM {schema}.keyspaces")).unwrap().concat();
        assert_eq!(names.iter().filter(|name| *name == "system_traces").count(), count, "{schema}");
    }

    // The node takes requests when it is announced.
    cluster.spawn(3);
    hear(&|event| *event == Event::Status { change: StatusChange::Up, node: n3 });
    assert_eq!(sandboxes.cql(3, CLIENT).rows("SELECT key FROM system.local").unwrap(), [["local"]]);
}

#[test]
fn a_logged_batch_that_its_coordinator_left_half_done_is_finished_by_another_node() {
    let sandboxes = Sandboxes::new("cql_batch", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let cql = sandboxes.cql(1, CLIENT);
    create_table(&cql, 1);
    let insert = cql.prepare("INSERT INTO shop.t (k, c, v) VALUES (?, 0, ?) USING TIMESTAMP ?").unwrap();
    let batch = |value: &str, last_date: &str| {
        let keys: Vec<String> = (0..40).map(|key| key.to_string()).collect();
        let date = |key: &str| if key == "39" { last_date } else { "5" };
        let values: Vec<[&str; 3]> = keys.iter().map(|key| [key, value, date(key)]).collect();
        cql.batch(BatchKind::Logged, &values.iter().map(|values| (&insert, &values[..])).collect::<Vec<_>>())
    };
    // The one number that is no timestamp, in the last statement.
    assert_eq!(kind(batch("never", &i64::MIN.to_string())), ErrorKind::Invalid);
    assert_eq!(cql.rows("SELECT count(*) FROM shop.t").unwrap(), [["0"]]);

    // A node that hangs is not yet known to be away, so the batch begins.
    cluster.node(3).signal(rustix::process::Signal::STOP);
    let kind = kind(batch("whole", "5"));
    cluster.kill(3);
    assert!(matches!(kind, ErrorKind::WriteTimeout { write: WriteKind::Batch, .. }), "{kind:?}");
    // Others leave a record alone for two minutes, so a copy is dated back.
    let answer = cql.query("SELECT value FROM system_distributed.batches").unwrap();
    let stored = Bytes::copy_from_slice(answer.rows().unwrap().iter().next().unwrap()[0].unwrap());
    let mut record = Record::decode(&stored).unwrap();
    record.date = Timestamp::from_micros(record.date.micros() - 180_000_000).unwrap();
    let hex: String = record.encode().iter().map(|byte| format!("{byte:02x}")).collect();
    let date = record.date.micros();
    cql.query(&format!(
        "INSERT INTO system_distributed.batches (key, value) VALUES (0x01, 0x{hex}) USING TIMESTAMP {date}"
    ))
    .unwrap();

    // A node searches the log soon after its start.
    cluster.restart(3);
    let other = sandboxes.cql(2, CLIENT);
    let is_cleared =
        || other.rows("SELECT key FROM system_distributed.batches WHERE key = 0x01").is_ok_and(|rows| rows.is_empty());
    wait_for("the batch to be finished", HANG, is_cleared);
    assert_eq!(other.rows("SELECT v FROM shop.t").unwrap(), [["whole"]; 40]);
}

#[test]
fn finished_batches_leave_no_record_after_a_pause_or_a_stop() {
    let sandboxes = Sandboxes::new("cql_batch_clears", 1);
    let mut cluster = Cluster::start(&sandboxes);
    let cql = sandboxes.cql(1, CLIENT);
    create_table(&cql, 1);
    let batch = "BEGIN BATCH DELETE FROM shop.t WHERE k = 1; DELETE FROM shop.t WHERE k = 2 APPLY BATCH";
    let records = |cql: &Blocking| cql.rows("SELECT key FROM system_distributed.batches").unwrap().len();
    let leave_a_record =
        || wait_for("a record", HANG, || (0..3).all(|_| cql.query(batch).is_ok()) && records(&cql) > 0);
    leave_a_record();
    wait_for("its clear", HANG, || records(&cql) == 0);
    leave_a_record();
    assert!(cluster.stop(1).success());
    cluster.restart(1);
    assert_eq!(records(&sandboxes.cql(1, CLIENT)), 0);
    assert!(!sandboxes.of(1).log().contains("left unfinished"));
}

#[test]
fn with_nodes_down_no_logged_batch_begins_in_vain_and_the_readable_part_of_the_log_is_finished() {
    let sandboxes = Sandboxes::new("cql_batch_ranges", 4);
    let mut cluster = Cluster::start(&sandboxes);
    let mut cql = sandboxes.cql(1, CLIENT);
    create_table(&cql, 1);
    [3, 4].into_iter().for_each(|number| assert!(cluster.stop(number).success()));
    wait_for("two nodes to be down", HANG, || cluster.sees(1, 3, "down") && cluster.sees(1, 4, "down"));
    let inserts: String = (0..40).map(|key| format!("INSERT INTO shop.t (k, c) VALUES ({key}, 0);")).collect();
    let batch = format!("BEGIN BATCH {inserts} APPLY BATCH");
    let shown = |cql: &Blocking| {
        (0..40).flat_map(|key| cql.rows(&format!("SELECT k FROM shop.t WHERE k = {key}"))).flatten().count()
    };
    for level in [Consistency::One, Consistency::LocalQuorum, Consistency::All, Consistency::Quorum] {
        cql.options.consistency = level;
        let kind = kind(cql.query(&batch));
        assert!(matches!(kind, ErrorKind::Unavailable { consistency, .. } if consistency == level), "{kind:?}");
    }
    assert_eq!(shown(&cql), 0);
    cql.options.consistency = Consistency::Any;
    cql.query(&batch).unwrap();
    cql.options.consistency = Consistency::Quorum;
    assert!(shown(&cql) > 0);

    let old = Record { date: Timestamp::from_micros(5).unwrap(), writes: Vec::new() };
    let hex: String = old.encode().iter().map(|byte| format!("{byte:02x}")).collect();
    let log = "system_distributed.batches";
    let store = |key: &u8| {
        cql.query(&format!("INSERT INTO {log} (key, value) VALUES (0x{key:02x}, 0x{hex}) USING TIMESTAMP 5"))
    };
    let stored = Vec::from_iter((0..40).filter(|key| store(key).is_ok()));
    assert!((5..35).contains(&stored.len()), "{stored:?}");
    // A node searches the log soon after its start.
    cluster.kill(2);
    cluster.spawn(2);
    let is_cleared = |key: &u8| {
        cql.rows(&format!("SELECT key FROM {log} WHERE key = 0x{key:02x}")).is_ok_and(|rows| rows.is_empty())
    };
    wait_for("the records to be cleared", HANG, || stored.iter().all(is_cleared));
    wait_for("the warning", HANG, || sandboxes.of(2).log().contains("ranges of the batch log cannot be read"));
}
