//! Schema statements that conflict: during a cut, at the same moment, and before the upgrade is finalized.

use crate::{
    cluster::{Cluster, Sandboxes, arguments, name, wait_for},
    cluster_cql_schema::{CLIENT, at_once, read, replicate},
    cluster_grows::{newcomer, plan, post, post_until_it_fits, waits},
    harness::{HANG, binary},
    restore_table::{kula, script},
    tls::{fails_with, succeeds},
    upgrade::{LAST_RELEASE, released},
};
use kula_cql::protocol::{Consistency, ErrorKind};
use serde_json::json;
use std::{cell::Cell, sync::Mutex};

/// n3 and the other two run in turn, as the sides of a cut.
fn assert_minority_takes_no_table(sandboxes: &Sandboxes, cluster: &mut Cluster<'_>) {
    let cql = sandboxes.cql(1, CLIENT);
    replicate(&cql, "CREATE", 3);
    script(
        &cql,
        "CREATE TYPE shop.u (a int); CREATE TABLE shop.known (key blob PRIMARY KEY, value blob, content_type text)",
    );
    cluster.kill(3);
    script(&cql, "CREATE TABLE shop.t (k int PRIMARY KEY, v u); ALTER TABLE shop.t ADD w int");
    read(&cql, Consistency::Quorum, "INSERT INTO shop.t (k, w) VALUES (1, 1)").unwrap();
    [1, 2].into_iter().for_each(|number| cluster.kill(number));

    cluster.restart(3);
    let (alone, twin) = (sandboxes.cql(3, CLIENT), "CREATE TABLE IF NOT EXISTS shop.t (k int PRIMARY KEY, v u, w int)");
    let changes = [twin, "DROP TYPE shop.u", "ALTER TABLE shop.known ADD x int", "CREATE INDEX ON shop.known (value)"];
    let of_unknown_names = [
        "DROP TABLE IF EXISTS shop.t",
        "TRUNCATE shop.t",
        "DROP KEYSPACE IF EXISTS other",
        "DROP INDEX IF EXISTS shop.i",
        "CREATE TABLE other.t (k int PRIMARY KEY)",
    ];
    for statement in changes.into_iter().chain(of_unknown_names) {
        let error = alone.query(statement).unwrap_err();
        assert!(matches!(error.kind(), Some(ErrorKind::Unavailable { required: 2, alive: 1, .. })), "{error}");
        assert!(error.to_string().contains("K0314") && error.to_string().contains("schema.force_changes"), "{error}");
    }
    alone.query("CREATE KEYSPACE IF NOT EXISTS shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}").unwrap();
    script(
        &alone,
        "CREATE TABLE IF NOT EXISTS shop.known (k int PRIMARY KEY); CREATE TYPE IF NOT EXISTS shop.u (b int)",
    );
    let create = |table: &str| {
        let body = format!(r#"{{"name":"{table}"}}"#);
        cluster.node(3).ask(
            "POST",
            "/v1/keyspaces/shop/tables",
            &[("Content-Type", "application/json")],
            body.as_bytes(),
        )
    };
    assert_eq!((create("known").status, create("t").json()["code"].as_str()), (409, Some("K0314")));
    fails_with(&mut kula(cluster.node(3), "table create shop.t"), &["K0314"]);
    succeeds(&mut kula(cluster.node(3), "config set --node n3 schema.force_changes=true"));
    succeeds(&mut kula(cluster.node(3), "table create shop.forced"));
    succeeds(&mut kula(cluster.node(3), "config unset --node n3 schema.force_changes"));

    [1, 2].into_iter().for_each(|number| cluster.spawn(number));
    [1, 2].into_iter().for_each(|number| cluster.wait_ready(number));
    cluster.wait_linked();
    alone.query(twin).unwrap();
    assert!(alone.query("DROP TYPE shop.u").unwrap_err().to_string().contains("is used by table t"));
    assert_eq!(read(&alone, Consistency::All, "SELECT w FROM shop.t").unwrap(), ["1"]);
    assert_eq!(tables(sandboxes, 3), ["forced", "known", "t"]);
    wait_for("the forced table to spread", HANG, || tables(sandboxes, 1) == tables(sandboxes, 3));
}

fn tables(sandboxes: &Sandboxes, number: usize) -> Vec<String> {
    let select = "SELECT table_name FROM system_schema.tables WHERE keyspace_name = 'shop'";
    sandboxes.cql(number, CLIENT).rows(select).unwrap().concat()
}

#[test]
fn a_node_that_is_cut_off_takes_no_table_from_the_majority() {
    let sandboxes = Sandboxes::new("order_cut", 3);
    assert_minority_takes_no_table(&sandboxes, &mut Cluster::start(&sandboxes));
}

#[test]
fn before_finalizing_a_node_takes_the_schema_of_a_majority_of_the_last_release() {
    let Some(old) = released(LAST_RELEASE) else { return };
    let (sandboxes, upgraded_from) = (Sandboxes::new("order_upgrade", 3), Cell::new(3));
    let mut cluster = Cluster::start_by(&sandboxes, |number| {
        let release = if number >= upgraded_from.get() { binary() } else { old.as_path() };
        let arguments = arguments(number, &Vec::from_iter(&sandboxes.members), &[]);
        sandboxes.of(number).command_of(release, &Vec::from_iter(arguments.iter().map(String::as_str)))
    });
    assert_minority_takes_no_table(&sandboxes, &mut cluster);

    // Until the upgrade is finalized, the positions of fields are claimed in a table.
    at_once(&sandboxes, |cql, number| drop(cql.query(&format!("ALTER TYPE shop.u ADD f{number} text")).unwrap()));
    let cql = sandboxes.cql(3, CLIENT);
    script(&cql, "CREATE TYPE shop.gone (a int); ALTER TYPE shop.gone ADD b int; DROP TYPE shop.gone");
    upgraded_from.set(1);
    for number in [1, 2] {
        assert!(cluster.stop(number).success());
        cluster.restart(number);
        cluster.wait_linked();
    }
    let claims = || read(&cql, Consistency::Quorum, "SELECT key FROM system_distributed.type_fields");
    wait_for("only the claims of the live type to stay", HANG, || claims().is_some_and(|keys| keys.len() == 3));
    wait_for("the finalizing", HANG, || cluster.node(1).kula(&["upgrade", "finalize"]).status.success());
    at_once(&sandboxes, |cql, number| drop(cql.query(&format!("ALTER TYPE shop.u ADD g{number} text")).unwrap()));
    assert_eq!(cql.rows("SELECT v.f1, v.f2, v.f3, v.g1, v.g2, v.g3 FROM shop.t").unwrap().len(), 1);
}

#[test]
fn of_conflicting_statements_at_three_nodes_exactly_one_takes_effect() {
    let sandboxes = Sandboxes::new("order_race", 3);
    let _cluster = Cluster::start(&sandboxes);
    let cql = sandboxes.cql(1, CLIENT);
    replicate(&cql, "CREATE", 3);
    script(&cql, "CREATE TYPE shop.u (a int); CREATE TYPE shop.p (a int)");
    cql.query("CREATE TABLE shop.t (k int PRIMARY KEY, v int, x int)").unwrap();
    let view = "AS SELECT k, x FROM shop.t WHERE k IS NOT NULL AND x IS NOT NULL PRIMARY KEY (x, k)";
    let races: [[&str; 3]; 6] = [
        ["int", "text", "blob"].map(|ty| &*format!("CREATE TABLE shop.n (k {ty} PRIMARY KEY)").leak()),
        ["ALTER TABLE shop.t ADD w int", "ALTER TABLE shop.t ADD w int", "ALTER TABLE shop.t ADD w text"],
        ["DROP TYPE shop.u", "CREATE TABLE shop.user (k int PRIMARY KEY, v u)", "DROP TYPE shop.u"],
        ["CREATE INDEX one ON shop.t (v)", "CREATE INDEX other ON shop.t (v)", "ALTER TABLE shop.t DROP v"],
        ["ALTER TYPE shop.p ADD b int", "CREATE TYPE shop.p (c int)", "ALTER TYPE shop.p ADD b text"],
        [format!("CREATE MATERIALIZED VIEW shop.m {view}").leak(), "DROP TABLE shop.t", "DROP TABLE shop.t"],
    ];
    for race in races {
        let answers = Mutex::new(Vec::new());
        at_once(&sandboxes, |cql, number| {
            let answer = cql.query(race[number - 1]);
            answers.lock().unwrap().push(answer.err().map(|error| error.kind().unwrap().clone()));
        });
        let refusals = Vec::from_iter(answers.into_inner().unwrap().into_iter().flatten());
        let is_judged = |kind: &ErrorKind| matches!(kind, ErrorKind::Invalid | ErrorKind::AlreadyExists { .. });
        assert!(refusals.len() == 2 && refusals.iter().all(is_judged), "{race:?}: {refusals:?}");
    }
    assert!(tables(&sandboxes, 1).iter().all(|name| !name.contains('@')));
}

#[test]
fn one_of_three_creations_takes_effect_while_a_node_joins_and_leaves() {
    let sandboxes = Sandboxes::new("order_members", 3);
    let cluster = Cluster::start_with(&sandboxes, &["--set", "join.auto_commit=false"]);
    replicate(&sandboxes.cql(1, CLIENT), "CREATE", 3);
    let (first, spare) = (cluster.node(1), sandboxes.home.member(&name(4), &sandboxes.home.address_of(4)));
    let (_fourth, mut made) = (newcomer(&spare, 4, &sandboxes), 0);
    wait_for("n4 to wait", HANG, || waits(first, "n4"));
    for change in ["join", "leave"] {
        post(first, "/v1/plan", &json!({ "change": change, "node": "n4" }));
        post_until_it_fits(first, "/v1/plan/commit", || json!({ "version": plan(first)["version"] }));
        wait_for("the transfer", HANG, || {
            let refusals = Mutex::new(Vec::new());
            at_once(&sandboxes, |cql, number| {
                let answer = cql.query(&format!("CREATE TABLE shop.t{made} (k{number} int PRIMARY KEY)"));
                refusals.lock().unwrap().extend(answer.err().map(|error| error.kind().unwrap().clone()));
            });
            let refusals = refusals.into_inner().unwrap();
            let exists = |kind: &ErrorKind| matches!(kind, ErrorKind::AlreadyExists { .. });
            assert!(refusals.len() == 2 && refusals.iter().all(exists), "t{made} in the {change}: {refusals:?}");
            made += 1;
            plan(first)["transfer"].is_null()
        });
    }
    assert!((1..=3).all(|number| tables(&sandboxes, number).len() == made));
}

/// Nine instances of an application start together, and send each statement to another node, as drivers do.
#[test]
fn applications_that_start_together_all_get_their_schema_and_the_ring_keeps_its_version() {
    let sandboxes = Sandboxes::new("order_start", 3);
    let cluster = Cluster::start(&sandboxes);
    replicate(&sandboxes.cql(1, CLIENT), "CREATE", 3);
    let version = || cluster.node(1).get("/v1/ring").json()["version"].as_u64().unwrap();
    let before = version();
    std::thread::scope(|scope| {
        for instance in 0..9 {
            let nodes = [1, 2, 3].map(|number| sandboxes.cql(number, CLIENT));
            let statements = [
                "CREATE TYPE IF NOT EXISTS shop.u (a int)".into(),
                format!("CREATE TABLE IF NOT EXISTS shop.t (k int PRIMARY KEY, v frozen<u>, first{instance} int)"),
                format!("ALTER TABLE shop.t ADD IF NOT EXISTS (w int, c{instance} int)"),
                format!("ALTER TYPE shop.u ADD f{instance} int"),
                "CREATE INDEX IF NOT EXISTS ON shop.t (w)".into(),
                format!("CREATE TABLE shop.own{instance} (k int PRIMARY KEY, v u)"),
                format!("INSERT INTO shop.t (k, w, c{instance}, v) VALUES ({instance}, 1, 1, {{f{instance}: 1}})"),
            ];
            scope.spawn(move || {
                for (cql, statement) in nodes.iter().cycle().skip(instance).zip(statements) {
                    script(cql, &statement);
                }
            });
        }
    });
    assert_eq!(read(&sandboxes.cql(2, CLIENT), Consistency::All, "SELECT count(*) FROM shop.t").unwrap(), ["9"]);
    assert_eq!((tables(&sandboxes, 3).len(), version()), (10, before));
}
