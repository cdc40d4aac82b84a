//! Typed values on real processes: over HTTP, CQL, the command line and both clients, and a counter through kills and moves.

use crate::{
    clients::python,
    cluster::{Cluster, Sandboxes, name, wait_for},
    cluster_grows::{commit, newcomer, plan, wait_moved, waits},
    harness::{Client, DEADLINE, HANG, Node, Response, Sandbox},
    level::sized,
};
use serde_json::{Value, json};
use std::{
    fs,
    sync::atomic::{AtomicI64, Ordering::SeqCst},
    thread,
};

const WRITERS: usize = 16;

fn with_tables(sandbox: &Sandbox) -> Node<'_> {
    let node = Node::start(sandbox, &[]);
    ["counter", "set", "flag", "map", "cart", "lww"].into_iter().for_each(|kind| node.make_table("t", kind, kind));
    node
}

fn post(client: &Client, path: &str, headers: &[(&str, &str)], body: Value) -> Response {
    client.ask("POST", &format!("/crdt/t/{path}"), headers, body.to_string().as_bytes())
}

fn change(client: &Client, path: &str, body: Value) {
    let answer = post(client, path, &[], body);
    assert_eq!(answer.status, 204, "{}", answer.text());
}

fn value(client: &Client, path: &str) -> Value {
    let answer = client.get(&format!("/crdt/t/{path}"));
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.json()["value"].take()
}

/// The standard output of a command that must succeed.
fn run(client: &Client, arguments: &[&str]) -> String {
    let output = client.kula(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn each_type_is_changed_and_read_over_http_and_bad_input_changes_nothing() {
    let sandbox = Sandbox::new("types_http");
    let node = with_tables(&sandbox);
    change(&node, "cart/42", json!({"add": {"milk": 2, "eggs": 6}}));
    let seen = node.get("/crdt/t/cart/42").json();
    assert_eq!((&seen["type"], &seen["value"]), (&json!("cart"), &json!({"eggs": 6, "milk": 2})));
    let context = [("Kula-Context", seen["context"].as_str().unwrap())];
    change(&node, "cart/42", json!({"add": {"milk": 1}}));
    assert_eq!(post(&node, "cart/42", &context, json!({"remove": ["milk", "eggs"]})).status, 204);
    assert_eq!(value(&node, "cart/42"), json!({"milk": 1}));

    change(&node, "set/s", json!({"add": ["c", "a", "b d"]}));
    assert_eq!(node.get("/crdt/t/set/s?limit=2").json()["next"], "b d");
    assert_eq!(value(&node, "set/s?after=b%20d"), json!(["c"]));
    assert_eq!(node.ask("DELETE", "/crdt/t/set/s", &[], b"").status, 204);
    assert_eq!((value(&node, "set/s"), value(&node, "flag/never")), (json!([]), json!(false)));

    for _ in 0..3 {
        assert_eq!(post(&node, "counter/n", &[("Idempotency-Key", "once")], json!({"add": i64::MAX - 1})).status, 204);
    }
    change(&node, "counter/n", json!({"add": 1}));
    for (refused, status, code) in [
        (post(&node, "counter/n", &[], json!({"add": 1})), 409, "K0131"),
        (post(&node, "counter/n", &[], json!({"set": true})), 400, "K0129"),
        (post(&node, "counter/n", &[("Kula-TTL", "5")], json!({"add": -1})), 400, "K0105"),
        (post(&node, "lww/n", &[], json!({"add": 1})), 400, "K0128"),
        (node.put("/kv/t/counter/n", "5"), 400, "K0128"),
        (node.get("/kv/t/counter/n"), 400, "K0128"),
        (post(&node, "cart/43", &context, json!({"remove": ["milk"]})), 400, "K0108"),
        (post(&node, "set/s", &[], json!({"add": ["x".repeat(65_537)]})), 413, "K0130"),
        (node.ask("POST", "/crdt/t/set/s", &[], b"{"), 400, "K0112"),
    ] {
        assert_eq!((refused.problem(), refused.json()["applied"].take()), ((status, code.into()), json!("no")));
    }
    assert_eq!(value(&node, "counter/n"), json!(i64::MAX));
}

#[test]
fn cql_adds_to_counters_and_reads_and_writes_typed_tables() {
    let sandbox = Sandbox::new("types_cql");
    let node = with_tables(&sandbox);
    let cql = |statements: &str| run(&node, &["cql", "--output", "json", "-e", statements]);
    cql(
        "CREATE TABLE t.hits (page text, day int, n counter, m counter, total counter static, PRIMARY KEY (page, day));
         UPDATE t.hits SET n = n + 5, total = total + 5 WHERE page = 'a' AND day IN (1, 2);
         BEGIN COUNTER BATCH
           UPDATE t.hits SET n = n - 2, m = m + 1 WHERE page = 'a' AND day = 1;
           UPDATE t.hits SET n = n + 1 WHERE page = 'a' AND day = 1;
           UPDATE t.hits SET n = n + 7 WHERE page = 'b' AND day = 1;
         APPLY BATCH",
    );
    assert_eq!(cql("SELECT n, m, total FROM t.hits WHERE page = 'a' LIMIT 1"), "{\"n\":4,\"m\":1,\"total\":5}\n");
    cql("DELETE FROM t.hits WHERE page = 'a' AND day = 2; DELETE m FROM t.hits WHERE page = 'a' AND day = 1");
    assert_eq!(cql("SELECT sum(n) AS n, count(m) AS m FROM t.hits"), "{\"n\":11,\"m\":0}\n");
    for (statement, why) in [
        ("UPDATE t.hits SET n = 1 WHERE page = 'a' AND day = 1", "is a counter"),
        ("INSERT INTO t.hits (page, day, n) VALUES ('a', 1, 1)", "INSERT does not"),
        ("UPDATE t.hits USING TTL 5 SET n = n + 1 WHERE page = 'a' AND day = 1", "do not expire"),
        ("BEGIN BATCH UPDATE t.hits SET n = n + 1 WHERE page = 'a' AND day = 1; APPLY BATCH", "logged batch"),
        ("UPDATE t.hits SET n = n + 9223372036854775807 WHERE page = 'a' AND day = 1", "K0131"),
        ("UPDATE t.cart SET value = '{}' WHERE key = 0x6b", "over HTTP"),
    ] {
        let said = String::from_utf8(node.kula(&["cql", "-e", statement]).stderr).unwrap();
        assert!(said.contains(why), "{statement}: {said}");
    }

    change(&node, "cart/k", json!({"add": {"milk": 2}}));
    change(&node, "set/k", json!({"add": ["a", "b"]}));
    cql("UPDATE t.\"set\" SET value = value + {'c'} WHERE key = 0x6b; UPDATE t.\"set\" SET value = value - {'a'} WHERE key = 0x6b;
         UPDATE t.counter SET value = value + 3 WHERE key = 0x6b; UPDATE t.flag SET value = true WHERE key = 0x6b");
    assert_eq!(
        ["set/k", "counter/k", "flag/k"].map(|path| value(&node, path)),
        [json!(["b", "c"]), json!(3), json!(true)]
    );
    assert_eq!(cql("SELECT value FROM t.\"set\""), "{\"value\":[\"b\",\"c\"]}\n");
    assert_eq!(cql("SELECT value FROM t.cart WHERE key = 0x6b"), "{\"value\":\"{\\\"milk\\\":2}\"}\n");
    assert_eq!(cql("DELETE FROM t.counter WHERE key = 0x6b; SELECT * FROM t.counter"), "");
}

#[test]
fn commands_and_both_clients_know_the_types_and_an_export_is_imported_again() {
    let sandbox = Sandbox::new("types_tools");
    let node = with_tables(&sandbox);
    let script = "import sys; from kula import Kula\n\
                  kula = Kula(sys.argv[1], timeout=60); cart = kula.cart('42', 't.cart')\n\
                  cart.add('milk', 2); seen = cart.page(); cart.add('milk'); cart.remove('milk', context=seen.context)\n\
                  large = kula.set('large', 't.set'); large.add(*map(str, range(9000))); large.add(*map(str, range(9000, 12000)))\n\
                  kula.map('m', 't.map').update('visits', counter={'add': 2}); print(cart.get(), len(large.get()))";
    if let Some(mut python) = python() {
        let printed = python.args(["-c", script, &node.url()]).output().unwrap();
        assert_eq!(
            String::from_utf8_lossy(&printed.stdout),
            "{'milk': 1} 12000\n",
            "{}",
            String::from_utf8_lossy(&printed.stderr)
        );
    } else {
        change(&node, "cart/42", json!({"add": {"milk": 1}}));
        for elements in [0..9_000, 9_000..12_000] {
            change(&node, "set/large", json!({"add": elements.map(|it| it.to_string()).collect::<Vec<_>>()}));
        }
        change(&node, "map/m", json!({"update": {"visits": {"counter": {"add": 2}}}}));
    }

    let client = kula_client::Client::new([node.url()]).unwrap();
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let cart = client.table("t.cart").unwrap().within(DEADLINE).cart("42");
        cart.add("tea", 3).await.unwrap();
        cart.remove("nothing", kula_client::Context::default()).await.unwrap();
        assert_eq!(cart.get().await.unwrap(), [("milk".into(), 1), ("tea".into(), 3)].into());
        client.table("t.set").unwrap().within(DEADLINE).set("small").add("a").await.unwrap();
    });

    run(&node, &["update", "m", r#"{"update":{"name":{"register":{"set":"Ada"}}}}"#, "-t", "t.map"]);
    assert_eq!(
        run(&node, &["get", "m", "-t", "t.map"]),
        "{\"name\":{\"register\":\"Ada\"},\"visits\":{\"counter\":2}}\n"
    );
    assert!(run(&node, &["history", "42", "-t", "t.cart"]).contains("add 3"));
    run(&node, &["update", "n", r#"{"add":-3}"#, "-t", "t.counter"]);
    run(&node, &["update", "f", r#"{"set":true}"#, "-t", "t.flag"]);
    for kind in ["set", "map", "cart", "counter", "flag"] {
        let (file, copy) = (sandbox.directory.join(format!("{kind}.jsonl")), format!("t.{kind}_copy"));
        run(&node, &["export", file.to_str().unwrap(), "-t", &format!("t.{kind}")]);
        run(&node, &["table", "create", &copy, "--type", kind]);
        run(&node, &["import", file.to_str().unwrap(), "-t", &copy, "--verify"]);
        assert_eq!(run(&node, &["export", "-", "-t", &copy]), fs::read_to_string(file).unwrap());
    }
    assert_eq!(run(&node, &["export", "-", "-t", "t.cart"]), "{\"_key\":\"42\",\"cart\":{\"milk\":1,\"tea\":3}}\n");
    run(&node, &["del", "large", "-t", "t.set"]);
    assert_eq!(run(&node, &["get", "large", "-t", "t.set"]), "[]\n");
}

// Promise: P6
#[test]
fn additions_to_a_hot_counter_share_writes_and_count_once_each() {
    let sandbox = Sandbox::new("types_hot");
    let node = with_tables(&sandbox);
    let (writers, turns) = (96, 10);
    thread::scope(|scope| {
        for amount in 1..=writers {
            let client: &Client = &node;
            let key = if amount % 4 == 0 { "counter/other" } else { "counter/hot" };
            scope.spawn(move || (0..turns).for_each(|_| change(client, key, json!({"add": amount}))));
        }
    });
    let sum = |is_other| json!(turns * (1..=writers).filter(|it| (it % 4 == 0) == is_other).sum::<i64>());
    assert_eq!([value(&node, "counter/hot"), value(&node, "counter/other")], [sum(false), sum(true)]);
}

/// Adds 1 to a counter 10,000 times (300 below `Level::All`) through all nodes in turn, each time until it is acknowledged.
/// `meanwhile` gets a function that waits until a percentage of the additions is made, and allows a quarter of them more, so
/// that additions are under way during each fault. The last tenth is made after `meanwhile` has returned.
fn count(nodes: &[Client], meanwhile: impl FnOnce(&dyn Fn(i64))) {
    let additions = sized(300, 10_000);
    let (next, allowed) = (AtomicI64::new(0), AtomicI64::new(0));
    let write = || {
        for number in std::iter::repeat_with(|| next.fetch_add(1, SeqCst)).take_while(|number| *number < additions) {
            wait_for("the faults to end", HANG, || number < allowed.load(SeqCst));
            let (key, mut turn) = (number.to_string(), usize::try_from(number).unwrap());
            wait_for("an addition", HANG, || {
                turn += 1;
                let answer = nodes[turn % nodes.len()].try_ask(
                    "POST",
                    "/crdt/t/counter/n",
                    &[("Idempotency-Key", &key)],
                    br#"{"add":1}"#,
                );
                answer.is_ok_and(|answer| {
                    assert!(answer.status == 204 || answer.status >= 429, "{}", answer.text());
                    answer.status == 204
                })
            });
        }
    };
    thread::scope(|scope| {
        (0..WRITERS).for_each(|_| drop(scope.spawn(write)));
        meanwhile(&|percent| {
            allowed.fetch_max(additions * percent / 100, SeqCst);
            wait_for("more additions", HANG, || next.load(SeqCst) >= additions * percent / 100);
            allowed.store(additions * (percent + 25).min(90) / 100, SeqCst);
        });
        allowed.store(additions, SeqCst);
    });
    nodes.iter().for_each(|node| assert_eq!(value(node, "counter/n"), json!(additions)));
    wait_for("reads to have the counter folded", HANG, || {
        assert_eq!(value(&nodes[0], "counter/n"), json!(additions));
        nodes[0].get("/v1/history/t/counter/n").json()["entries"].as_array().unwrap().len() < 8
    });
}

// Promise: P6
#[test]
fn ten_thousand_additions_count_once_each_while_the_nodes_are_killed_in_turn() {
    let sandboxes = Sandboxes::new("types_kills", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.node(1).make_table("t", "counter", "counter");
    count(&cluster.clients(), |made| {
        for (turn, node) in (0..6).zip([1, 2, 3].into_iter().cycle()) {
            made(5 + 14 * turn);
            cluster.kill(node);
            made(10 + 14 * turn);
            cluster.restart(node);
        }
    });
}

// Promise: P6
#[test]
fn ten_thousand_additions_count_once_each_while_a_node_joins_and_one_is_replaced() {
    let sandboxes = Sandboxes::new("types_moves", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.node(1).make_table("t", "counter", "counter");
    let (nodes, spare) = (cluster.clients(), sandboxes.home.member(&name(4), &sandboxes.home.address_of(4)));
    let _joining = newcomer(&spare, 4, &sandboxes);
    count(&nodes, |made| {
        made(5);
        cluster.kill(2);
        fs::remove_dir_all(sandboxes.of(2).data()).unwrap();
        cluster.spawn(2);
        let is_noticed = || plan(&nodes[0])["replaceable"] == json!(["n2"]) && cluster.sees(1, 2, "down");
        wait_for("the new directory to be noticed", HANG, is_noticed);
        made(30);
        commit(&nodes[0], &[json!({"change": "replace", "node": "n2"})]);
        wait_moved(&nodes[0]);
        cluster.wait_ready(2);
        wait_for("n4 to wait", HANG, || waits(&nodes[0], "n4"));
        made(60);
        commit(&nodes[0], &[json!({"change": "join", "node": "n4"})]);
        wait_moved(&nodes[0]);
    });
}
