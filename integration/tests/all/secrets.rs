//! A secret is planted in each input that takes text and is then refused. No file of the node, and no diagnostic, may have it.

use crate::{
    harness::{Node, Sandbox},
    roles::{MARK, assert_no_mark, audit, cql, set_password},
    tls::{Secure, fails_with, succeeds},
};
use kula_cql::protocol::Version;
use serde_json::json;

#[test]
fn a_refused_login_or_statement_leaves_no_secret() {
    let cluster = Secure::up_with("secrets_cql", 1, &["log.level=debug"]);
    set_password(&cluster, "create ann --superuser --audit all", "right");
    let ann = cql(&cluster, Some(("ann", "right")), Version::V5).unwrap();
    for text in [
        "CREATE ROLE bob WITH PASSWORD '?'",
        "CREATE ROLE ann WITH PASSWORD = '?'",
        "CREAT ROLE bob WITH PASSWORD = '?'",
        "CREATE USER bob '?'",
        "ALTER ROLE nobody WITH PASSWORD = '?'",
        "ALTER ROLE ann WITH HASHED PASSWORD = '?'",
        "ALTER ROLE ann WITH OPTIONS = {'password': '?'}",
        "ALTER ROLE ann WITH OPTIONS = {'audit': '?'}",
        "BEGIN BATCH CREATE ROLE bob WITH PASSWORD = '?' APPLY BATCH",
        "CREATE KEYSPACE shop WITH replication = {'class': '?'}",
        "CREATE TABLE kv.t (k int PRIMARY KEY) WITH nothing = {'key': '?'}",
        "CREATE CUSTOM INDEX ON kv.default (value) USING 'other' WITH OPTIONS = {'token': '?'}",
        "INSERT INTO kv.nothing (k) VALUES ('?')",
        "SELECT * FROM kv.default WHERE nothing = '?'",
    ] {
        assert!(ann.query(&text.replace('?', MARK)).is_err(), "{text}");
    }
    for user in [MARK, "ann"] {
        assert!(cql(&cluster, Some((user, MARK)), Version::V5).is_err());
        let line = format!("--at {} --certs kula-cluster/certs --user {user} get k", cluster.url(1));
        fails_with(cluster.local(&line).env("KULA_PASSWORD", MARK), &["K0151"]);
    }
    succeeds(&mut cluster.kula("role create last"));
    let lines = audit(&cluster, 1, "CREATE ROLE last");
    let roles = Vec::from_iter(lines.iter().filter(|it| it["code"] == "K0151").map(|it| it["role"] == "ann"));
    assert_eq!(roles, [false, false, true, true]);
    succeeds(&mut cluster.local("cluster down"));
    assert_no_mark(&cluster.0.directory);
}

#[test]
fn a_refused_body_or_query_of_any_route_leaves_no_secret() {
    let sandbox = Sandbox::new("secrets_http");
    let node = Node::start(&sandbox, &["--set", "log.level=debug"]);
    let (api, mut asked) = (node.get("/openapi.json").json(), 0);
    for (path, methods) in api["paths"].as_object().unwrap() {
        let path = Vec::from_iter(path.split('/').map(|it| if it.starts_with('{') { "nothing" } else { it })).join("/");
        for method in ["POST", "PUT", "PATCH", "DELETE"].into_iter().filter(|it| methods[it.to_lowercase()].is_object())
        {
            let with_query = format!("{path}?token={MARK}");
            let bodies = [json!({ "password": MARK }), json!({ MARK: 1 }), json!(MARK)].map(|it| it.to_string());
            let in_body = bodies.iter().map(|body| (&path, &**body)).chain([(&path, MARK)]);
            for (path, body) in in_body.chain([(&with_query, "{}")]) {
                node.ask(method, path, &[("Content-Type", "application/json")], body.as_bytes());
                asked += 1;
            }
        }
    }
    assert!(asked > 100, "{asked}");
    for path in ["/v1/diagnostics", "/v1/audit"] {
        let answer = node.get(path);
        assert!(answer.status == 200 && !answer.text().contains(MARK), "{path}");
    }
    node.stop();
    assert_no_mark(&sandbox.directory);
}
