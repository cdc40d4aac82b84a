//! Tables with columns outside of CQL: import, export, dump and HTTP; and tables of values through both front ends.

use crate::{
    cluster::{Cluster, Sandboxes},
    harness::{Client, HANG, Node, Sandbox, binary},
};
use kula_cql::client::{Blocking, Config};
use serde_json::{Value, json};
use std::{
    fs,
    io::Write,
    path::Path,
    process::{Command, Output, Stdio},
};

pub fn cql(node: &Client) -> Blocking {
    Blocking::connect(&format!("{}:9042", node.address), Config { timeout: HANG, ..Config::default() }).unwrap()
}

pub fn said(output: &Output) -> String {
    [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned()).concat()
}

/// The standard output of a command that must succeed.
fn printed(node: &Client, words: &[&str]) -> String {
    let output = node.kula(words);
    assert_eq!(output.status.code(), Some(0), "{words:?}: {}", said(&output));
    String::from_utf8(output.stdout).unwrap()
}

fn summary(node: &Client, words: &[&str]) -> Value {
    serde_json::from_str(&printed(node, &[&["--output", "json"], words].concat())).unwrap()
}

fn assert_refused(output: &Output, code: i32, words: &str) {
    assert!(output.status.code() == Some(code) && said(output).contains(words), "{words}: {}", said(output));
}

#[test]
fn the_sample_is_imported_as_columns_and_read_through_every_door() {
    let binary = binary();
    let sandboxes = Sandboxes::new("columns_import", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let node = Client::new(&sandboxes.of(2).address);
    let file = sandboxes.home.directory.join("packages.deb822");
    let sample = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/sample/packages.deb822"));
    let twice = "\nPackage: twice\nVersion: 1\nOld-Field: x\n\nPackage: twice\nVersion: 2\nInstalled-Size: 7\n";
    fs::write(&file, sample.unwrap() + twice).unwrap();
    let file = file.to_str().unwrap();

    let imported = summary(
        &node,
        &["import", file, "--key", "Package", "--columns", "--verify", "--replace", "--allow-duplicates"],
    );
    let read_back = imported["read_back"].as_array().unwrap();
    assert!(read_back.len() == 3 && read_back.iter().all(|read| read["digest"] == imported["digest"]), "{imported}");
    let select = "SELECT version, installed_size, old_field FROM demo.packages WHERE package = 'twice'";
    assert_eq!(cql(&node).rows(select).unwrap(), [["2", "7", "null"]], "the later record replaces the whole row");
    assert_eq!(cql(&node).rows("SELECT package, version FROM demo.packages LIMIT 3").unwrap().len(), 3);
    let row = r#"{"package":"twice","installed_size":"7","version":"2"}"#;
    assert_eq!(printed(&node, &["get", "-t", "demo.packages", "twice"]), row);

    // Without its first node the cluster gives all rows, and takes new fields from a pipe.
    cluster.kill(1);
    let exported = summary(&node, &["export", sandboxes.home.directory.join("out.csv").to_str().unwrap()]);
    assert_eq!((&exported["digest"], &exported["records"]), (&imported["digest"], &imported["keys"]));
    let piped = |words: &[&str]| {
        let mut command = Command::new(binary);
        command.args(["--at", &node.url(), "import", "-", "--format", "jsonl"]).args(words);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        // An import that is refused may have ended before it reads.
        child.stdin.take().unwrap().write_all(b"{\"Package\":\"new\",\"Stars\":5}\n").ok();
        child.wait_with_output().unwrap()
    };
    assert_refused(&piped(&[]), 1, "K1221: standard input, line 1: the table has no column for the field Stars");
    assert_refused(&piped(&["--columns", "--key", "Stars"]), 2, "the key of demo.packages is package, not Stars");
    assert_refused(&piped(&["--columns", "-t", "kv.default"]), 2, "kv.default holds one value for each key");
    assert_refused(&piped(&["--columns", "-t", "demo.other"]), 1, "--key names one of Package, Stars");
    let widened = piped(&["--columns"]);
    assert!(widened.status.success() && said(&widened).contains("added 1 text column"), "{}", said(&widened));
    assert_eq!(node.get("/kv/demo/packages/new").text(), r#"{"package":"new","stars":"5"}"#);
}

#[test]
fn any_table_is_shown_exported_dumped_and_imported_again() {
    let sandbox = Sandbox::new("columns_any");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    let columns = "(shop text, day date, at int, owner text static, tags set<text>, home place, sums map<int, double>,
        PRIMARY KEY ((shop, day), at)) WITH CLUSTERING ORDER BY (at DESC)";
    for statement in [
        "CREATE TYPE kv.place (street text, zip int)",
        &format!("CREATE TABLE kv.orders {columns}"),
        "INSERT INTO kv.orders (shop, day, at, owner, tags) VALUES ('a', '2026-01-02', 1, 'ann', {'y', 'x'})",
        "INSERT INTO kv.orders (shop, day, at, home, sums) VALUES ('a', '2026-01-02', 2, {zip: 7}, {3: 0.1})",
        "INSERT INTO kv.orders (shop, day, owner) VALUES ('b', '2026-01-03', 'bo')",
    ] {
        cql.query(statement).unwrap();
    }
    let shown: Value = serde_json::from_str(&printed(&node, &["table", "show", "kv.orders"])).unwrap();
    assert_eq!(shown["partition_key"], json!([{ "name": "shop", "type": "text" }, { "name": "day", "type": "date" }]));
    assert_eq!(shown["clustering"], json!([{ "name": "at", "type": "int", "order": "desc" }]));
    for path in ["/kv/kv/orders/a", "/kv/kv/orders", "/v1/replica/kv/orders/a", "/v1/history/kv/orders/a"] {
        assert_eq!(node.get(path).problem(), (400, "K1220".into()), "{path}");
    }

    let sorted = |text: String| {
        let mut lines: Vec<String> = text.lines().map(String::from).collect();
        lines.sort();
        lines
    };
    let rows = [
        r#"{"shop":"a","day":"2026-01-02","at":1,"owner":"ann","tags":["x","y"]}"#,
        r#"{"shop":"a","day":"2026-01-02","at":2,"owner":"ann","home":{"street":null,"zip":7},"sums":{"3":0.1}}"#,
        r#"{"shop":"b","day":"2026-01-03","owner":"bo"}"#,
    ];
    assert_eq!(sorted(printed(&node, &["export", "-", "-t", "kv.orders"])), rows);
    for format in ["jsonl", "csv", "deb822"] {
        let (copy, file) = (format!("kv.copy_{format}"), sandbox.directory.join(format!("orders.{format}")));
        cql.query(&format!("CREATE TABLE {copy} {columns}")).unwrap();
        printed(&node, &["export", file.to_str().unwrap(), "-t", "kv.orders"]);
        printed(&node, &["import", file.to_str().unwrap(), "-t", &copy, "--verify"]);
        assert_eq!(sorted(printed(&node, &["export", "-", "-t", &copy])), rows, "{format}");
    }

    printed(&node, &["flush"]);
    let client = (*node).clone();
    assert!(node.stop().success());
    assert_eq!(
        sorted(printed(&client, &["sstable", "dump", sandbox.data().to_str().unwrap(), "-t", "kv.orders"])),
        rows
    );
}

#[test]
fn http_shows_a_row_with_one_key_column_and_does_not_write_it() {
    let sandbox = Sandbox::new("columns_http");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    cql.query("CREATE TABLE kv.people (id int PRIMARY KEY, name text, value blob)").unwrap();
    for id in [-1, 2, 3] {
        cql.query(&format!("INSERT INTO kv.people (id, name) VALUES ({id}, 'ann')")).unwrap();
    }
    let row = node.get("/kv/kv/people/-1");
    assert_eq!((row.header("Content-Type"), row.text().as_str()), ("application/json", r#"{"id":-1,"name":"ann"}"#));
    assert_eq!(node.get("/v1/replica/kv/people/-1").body, row.body);
    assert_eq!(node.get("/kv/kv/people/4").problem(), (404, "K0404".into()));
    assert_eq!(node.get("/kv/kv/people/four").problem(), (400, "K0101".into()));

    let (mut keys, mut after) = (Vec::new(), String::new());
    while keys.len() < 3 {
        let page = node.get(&format!("/kv/kv/people?limit=1&after={after}"));
        keys.push(page.json()["key"].as_str().unwrap().to_string());
        after = page.header("Kula-Next").into();
    }
    keys.sort();
    assert_eq!(keys, ["-1", "2", "3"]);

    assert_eq!(node.put("/kv/kv/people/2", "x").problem(), (400, "K1220".into()));
    assert_eq!(node.ask("DELETE", "/kv/kv/people/2", &[], b"").problem(), (400, "K1220".into()));
    assert_refused(&node.kula(&["put", "-t", "kv.people", "2", "x"]), 1, "K1220");
    assert_eq!(cql.rows("SELECT * FROM kv.people WHERE id = 2").unwrap(), [["2", "ann", "null"]]);
    cql.query("ALTER TABLE kv.people DROP name").unwrap();
    assert_eq!(
        node.ask("GET", "/kv/kv/people/-1", &[("If-None-Match", row.header("ETag"))], b"").text(),
        r#"{"id":-1}"#
    );
}

#[test]
fn a_table_of_values_is_read_and_written_through_both_doors() {
    let sandbox = Sandbox::new("columns_both_doors");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    let file = sandbox.directory.join("a.jsonl");
    fs::write(&file, "{\"_key\":\"a\"}\n").unwrap();
    printed(&node, &["import", file.to_str().unwrap()]);
    printed(&node, &["table", "create", "demo.files"]);
    printed(&node, &["put", "-t", "demo.files", "a", "{}", "--content-type", "application/json"]);
    for table in ["packages", "files"] {
        let rows = || cql.rows(&format!("SELECT key, value, content_type FROM demo.{table} WHERE key = 0x61")).unwrap();
        let path = format!("/kv/demo/{table}/a");
        assert_eq!(rows(), [["0x61", "0x7b7d", "application/json"]]);
        cql.query(&format!("UPDATE demo.{table} SET value = 0x6869, content_type = 'text/plain' WHERE key = 0x61"))
            .unwrap();
        let read = node.get(&path);
        assert_eq!((read.header("Content-Type"), read.text().as_str()), ("text/plain", "hi"));
        assert_eq!(node.ask("DELETE", &path, &[], b"").status, 204);
        assert!(rows().is_empty());
        assert_eq!(node.put(&path, "x").status, 204);
        cql.query(&format!("DELETE FROM demo.{table} WHERE key = 0x61")).unwrap();
        assert_eq!(node.get(&path).status, 404);
    }
}
