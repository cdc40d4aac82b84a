//! Three nodes are one store: a ring, a schema, values, siblings, pages of keys, whichever node is asked.

use crate::{
    cluster::{Cluster, Sandboxes, arguments, name, states_of, wait_for},
    harness::{Client, HANG, Node, Response, SMALL_STORE, Sandbox},
    level::sized,
};
use serde_json::Value;
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

const BUCKET: &str = "/kv/kv/default";

fn get_at(client: &Client, path: &str, level: &str) -> Response {
    client.ask("GET", path, &[("Kula-Consistency", level)], b"")
}

fn put_at(client: &Client, path: &str, level: &str, value: &str) -> Response {
    client.ask("PUT", path, &[("Kula-Consistency", level)], value.as_bytes())
}

#[test]
fn three_nodes_form_one_ring_and_each_sees_three_up() {
    let sandboxes = Sandboxes::new("cluster_ring", 3);
    let cluster = Cluster::start(&sandboxes);
    let views: Vec<Value> = cluster.clients().iter().map(|client| client.get("/v1/ring").json()).collect();
    assert!(views.iter().all(|view| view["version"] == 1 && view["cluster_id"] == views[0]["cluster_id"]), "{views:?}");
    for client in cluster.clients() {
        let mut status = Value::Null;
        wait_for("a good verdict", HANG, || {
            status = client.get("/v1/status").json();
            status["verdict"] == "ok"
        });
        assert_eq!((&status["verdict"], &status["disagreements"]), (&"ok".into(), &Value::Array(vec![])), "{status}");
        let names: Vec<String> = states_of(&client).into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["n1", "n2", "n3"]);
        let owns: f64 = status["nodes"].as_array().unwrap().iter().map(|node| node["owns"].as_f64().unwrap()).sum();
        assert!((owns - 1.0).abs() < 0.01, "{status}");
        wait_for("the command to agree", HANG, || client.kula(&["status"]).status.success());
    }
    cluster.assert_calm();
}

#[test]
fn nodes_wait_for_those_they_expect_and_say_so() {
    let sandboxes = Sandboxes::new("cluster_late", 3);
    let spawn = |number: usize| {
        let seeds: Vec<&Sandbox> = sandboxes.members.iter().collect();
        let arguments = arguments(number, &seeds, &[]);
        let sandbox = sandboxes.of(number);
        Node::spawn(sandbox, sandbox.command(&arguments.iter().map(String::as_str).collect::<Vec<_>>()))
    };
    // The first seed, which forms the ring, comes last.
    let mut nodes = vec![spawn(3), spawn(2)];
    for node in &nodes {
        let waits = wait_for("the node to answer", HANG, || {
            let ready = node.try_ask("GET", "/healthz/ready", &[], b"");
            ready.is_ok_and(|answer| answer.status == 503 && answer.text().contains("waiting for a ring"))
        });
        println!("said what it waits for after {waits:?}");
        assert_eq!(node.get(&format!("{BUCKET}/k")).problem(), (503, "K0204".into()));
        assert_eq!(node.try_ask("GET", "/healthz/live", &[], b"").unwrap().status, 200);
    }
    nodes.push(spawn(1));
    nodes.iter_mut().for_each(Node::wait_ready);
    assert_eq!(nodes[0].put(&format!("{BUCKET}/k"), "v").status, 204);
    assert!(nodes.iter().all(|node| node.get("/v1/ring").json()["version"] == 1));
}

#[test]
fn nodes_whose_seeds_each_begin_with_themselves_form_one_cluster() {
    let sandboxes = Sandboxes::new("cluster_seeds", 3);
    for round in 0..sized(2, 5) {
        let spawn = |number: usize| {
            let sandbox = sandboxes.home.member(&format!("n{number}-{round}"), &sandboxes.home.address_of(number));
            let seeds = (0..3).map(|turn| format!("{}:7000", sandboxes.home.address_of((number + 2 + turn) % 3 + 1)));
            let seeds = seeds.collect::<Vec<_>>().join(",");
            let mut words = vec!["--name", ["db-1", "db-2", "db-3"][number - 1], "--seed", &seeds];
            words.extend(SMALL_STORE);
            let command = sandbox.command(&words);
            (sandbox, command)
        };
        let started: Vec<_> = (1..=3).map(spawn).collect();
        let (at, commands): (Vec<Sandbox>, Vec<_>) = started.into_iter().unzip();
        let began = Instant::now();
        let mut nodes: Vec<Node> =
            at.iter().zip(commands).map(|(sandbox, command)| Node::spawn(sandbox, command)).collect();
        nodes.iter_mut().for_each(Node::wait_ready);
        println!("one cluster after {:?}", began.elapsed());
        let rings: Vec<Value> = nodes.iter().map(|node| node.get("/v1/ring").json()).collect();
        assert!(rings.iter().all(|ring| ring["cluster_id"] == rings[0]["cluster_id"]), "{rings:#?}");
        assert!(nodes.iter().all(|node| node.get("/v1/status").json()["nodes"].as_array().unwrap().len() == 3));
    }
}

/// The node had become a cluster of its own, which answered 404 at `QUORUM`.
#[test]
fn a_first_seed_with_an_empty_directory_founds_no_cluster_while_another_seed_is_silent() {
    let sandboxes = Sandboxes::new("cluster_empty_seed", 3);
    let seed = |number: usize| format!("--seed={}:7000", sandboxes.home.address_of(number));
    let mut cluster = Cluster::start_by(&sandboxes, |number| {
        let mut command = sandboxes.of(number).command(SMALL_STORE);
        command.args(["--name", &name(number)]).args([1, 2, 2, 3].map(seed));
        command
    });
    let key = format!("{BUCKET}/k");
    assert_eq!(put_at(cluster.node(1), &key, "all", "v").status, 204);
    cluster.kill_all();
    std::fs::remove_dir_all(sandboxes.of(1).data()).unwrap();
    cluster.spawn(1);
    let waits = |node: &Client| {
        node.try_ask("GET", "/healthz/ready", &[], b"").is_ok_and(|answer| answer.text().contains("waiting for a ring"))
    };
    wait_for("n1 to wait", HANG, || waits(cluster.node(1)));

    // This node starts later, and has the operator's word that it may ignore its silent seed.
    let told = sandboxes.home.member("told", &sandboxes.home.address_of(4));
    Node::start(&told, &["--expect=1", &seed(4), &seed(5)]).kill();
    assert_eq!(cluster.node(1).get(&key).problem(), (503, "K0204".into()));
    assert!(cluster.node(1).get("/healthz/ready").text().contains("unless join.expect is set"));

    (2..=3).for_each(|number| cluster.spawn(number));
    wait_for("the key", HANG, || cluster.node(2).try_ask("GET", &key, &[], b"").is_ok_and(|it| it.text() == "v"));
    assert!(!cluster.node(1).is_ready());
}

/// Starts n3, n2 and n1 in this order, so long apart, each with one seed, and without telling them how many they are.
fn starts_before_its_seed(test: &str, apart: Duration, seed_of: fn(usize) -> usize) {
    let sandboxes = Sandboxes::new(test, 3);
    let mut nodes = Vec::new();
    for number in [3, 2, 1] {
        let seed = format!("{}:7000", sandboxes.home.address_of(seed_of(number)));
        let name = format!("n{number}");
        let words = [&["--name", &name, "--seed", &seed], SMALL_STORE].concat();
        let sandbox = sandboxes.of(number);
        nodes.push(Node::spawn(sandbox, sandbox.command(&words)));
        if number > 1 {
            wait_for("the node to wait for its seed", HANG, || {
                let ready = nodes.last().unwrap().try_ask("GET", "/healthz/ready", &[], b"");
                ready.is_ok_and(|answer| answer.text().contains("waiting for a ring"))
            });
            std::thread::sleep(apart);
        }
    }
    let began = Instant::now();
    nodes.iter_mut().for_each(Node::wait_ready);
    println!("one cluster {:?} after the last start", began.elapsed());
    let rings: Vec<Value> = nodes.iter().map(|node| node.get("/v1/ring").json()).collect();
    assert!(rings.iter().all(|ring| ring["cluster_id"] == rings[0]["cluster_id"]), "{rings:#?}");
    assert!(rings.iter().all(|ring| ring["version"] == 1), "{rings:#?}");
    assert!(nodes.iter().all(|node| node.get("/v1/status").json()["nodes"].as_array().unwrap().len() == 3));
}

#[test]
fn nodes_that_start_before_their_common_seed_are_in_the_first_ring() {
    starts_before_its_seed("cluster_seed_last", Duration::from_secs(sized(0, 1)), |_| 1);
}

#[test]
fn nodes_that_each_start_before_the_next_ones_seed_form_one_cluster() {
    starts_before_its_seed("cluster_chain", Duration::from_secs(sized(0, 1)), |number| (number - 1).max(1));
}

#[test]
fn a_write_at_one_node_is_read_at_every_node_and_level() {
    let sandboxes = Sandboxes::new("cluster_levels", 3);
    let cluster = Cluster::start(&sandboxes);
    let clients = cluster.clients();
    for level in ["one", "two", "quorum", "three", "all", "2"] {
        let key = format!("{BUCKET}/{level}");
        let put = put_at(&clients[0], &key, level, level);
        assert_eq!(put.status, 204, "{level}: {}", put.text());
        assert!(put.header("Kula-Replicas").ends_with("/3"), "{}", put.header("Kula-Replicas"));
        // A write at ONE may have reached a single replica; a read at ALL finds it.
        let strong = if level == "one" { "all" } else { "quorum" };
        for client in &clients {
            for read in [strong, "all"] {
                let got = get_at(client, &key, read);
                assert_eq!((got.status, got.text().as_str()), (200, level), "{read} at {}", client.address);
            }
        }
        // The read at ALL repaired the replicas that lacked the value.
        for client in &clients {
            assert_eq!(get_at(client, &key, "one").text(), level);
            assert_eq!(client.get(&format!("/v1/replica/kv/default/{level}")).text(), level);
        }
    }
    let (gone, key) = (put_at(&clients[1], &format!("{BUCKET}/gone"), "all", "v"), format!("{BUCKET}/gone"));
    assert_eq!(gone.status, 204);
    assert_eq!(clients[2].ask("DELETE", &key, &[("Kula-Consistency", "all")], b"").status, 204);
    assert!(clients.iter().all(|client| get_at(client, &key, "one").status == 404));
    for level in ["local_one", "local_quorum", "each_quorum"] {
        assert_eq!(put_at(&clients[0], &key, level, "v").status, 204, "{level}");
    }
    assert_eq!(put_at(&clients[0], &key, "4", "v").problem().0, 400);
}

#[test]
fn siblings_of_two_nodes_are_seen_and_replaced_through_a_third() {
    let sandboxes = Sandboxes::new("cluster_siblings", 3);
    let cluster = Cluster::start(&sandboxes);
    let clients = cluster.clients();
    let key = format!("{BUCKET}/cart");
    assert_eq!(clients[0].put(&key, "a").status, 204);
    assert_eq!(clients[1].put(&key, "b").status, 204);
    let both = clients[2].get(&key);
    assert_eq!(both.status, 300, "{}", both.text());
    assert_eq!(both.json()["siblings"].as_array().unwrap().len(), 2);
    let context = both.header("Kula-Context");
    assert_eq!(clients[0].put(&key, "late").status, 204);
    let merged = clients[1].ask("PUT", &key, &[("Kula-Context", context)], b"merged");
    assert_eq!(merged.status, 204, "a context is good at every node");
    let after = clients[2].get(&key);
    assert_eq!(after.json()["siblings"].as_array().map(Vec::len), Some(2), "`late` and `merged`: {}", after.text());
    let retried = format!("{BUCKET}/retried");
    for client in &clients {
        assert_eq!(client.ask("PUT", &retried, &[("Idempotency-Key", "order-7")], b"once").status, 204);
    }
    assert_eq!(clients[0].get(&retried).status, 200, "a retry through another node is the same sibling");
}

#[test]
fn a_table_made_at_one_node_is_used_at_another_at_once_and_the_last_writer_wins() {
    let sandboxes = Sandboxes::new("cluster_schema", 3);
    let cluster = Cluster::start(&sandboxes);
    let clients = cluster.clients();
    for round in 0..5 {
        let keyspace = format!("shop{round}");
        clients[round % 3].make_table(&keyspace, "carts", "lww");
        for (turn, client) in clients.iter().enumerate() {
            let put = put_at(client, &format!("/kv/{keyspace}/carts/k"), "all", &format!("v{turn}"));
            assert_eq!(put.status, 204, "round {round} at {}: {}", client.address, put.text());
        }
        assert!(clients.iter().all(|client| client.get(&format!("/kv/{keyspace}/carts/k")).text() == "v2"));
        let old = clients[0].ask("PUT", &format!("/kv/{keyspace}/carts/k"), &[("Kula-Timestamp", "5")], b"old");
        assert_eq!(old.status, 204);
        assert!(clients.iter().all(|client| client.get(&format!("/kv/{keyspace}/carts/k")).text() == "v2"));
    }
}

#[test]
fn two_nodes_that_make_the_same_table_at_once_agree() {
    let sandboxes = Sandboxes::new("cluster_twins", 3);
    let cluster = Cluster::start(&sandboxes);
    let clients = cluster.clients();
    for round in 0..4 {
        let keyspace = format!("twin{round}");
        let make = |client: &Client, path: &str, body: String| client.ask("POST", path, &[], body.as_bytes()).status;
        let outcomes: Vec<[u16; 2]> = std::thread::scope(|scope| {
            let makers: Vec<_> = clients[..2]
                .iter()
                .map(|client| {
                    let keyspace = &keyspace;
                    scope.spawn(move || {
                        let keyspaces = make(client, "/v1/keyspaces", format!("{{\"name\":\"{keyspace}\"}}"));
                        let path = format!("/v1/keyspaces/{keyspace}/tables");
                        [keyspaces, make(client, &path, "{\"name\":\"t\",\"kind\":\"causal\"}".to_owned())]
                    })
                })
                .collect();
            makers.into_iter().map(|maker| maker.join().unwrap()).collect()
        });
        for step in 0..2 {
            let said = [outcomes[0][step], outcomes[1][step]];
            assert!(said.contains(&201) && said.iter().all(|status| matches!(status, 201 | 409)), "{outcomes:?}");
        }
        let table = |client: &Client| {
            let keyspaces = client.get("/v1/keyspaces").json();
            let mine = keyspaces["keyspaces"].as_array().unwrap().iter().find(|one| one["name"] == keyspace.as_str());
            mine.map(|keyspace| keyspace["tables"].clone())
        };
        let first = table(&clients[0]).expect("the keyspace");
        assert_eq!(first.as_array().map(Vec::len), Some(1), "{first}");
        assert!(clients.iter().all(|client| table(client).as_ref() == Some(&first)), "one table of one id: {first}");
        for client in &clients {
            assert_eq!(put_at(client, &format!("/kv/{keyspace}/t/k"), "all", "v").status, 204);
        }
    }
}

/// The keys of a table in pages of `limit`, as this node lists them.
fn listed(client: &Client, table: &str, limit: usize) -> Vec<String> {
    let mut keys: Vec<String> = Vec::new();
    loop {
        let after = keys.last().map(|key| format!("&after={key}")).unwrap_or_default();
        let page = client.get(&format!("{table}?limit={limit}{after}"));
        assert_eq!(page.status, 200, "{}", page.text());
        let lines: Vec<Value> = page.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert!(lines.len() <= limit);
        keys.extend(lines.iter().filter_map(|line| line["key"].as_str().map(str::to_owned)));
        if lines.len() < limit {
            return keys;
        }
    }
}

#[test]
fn pages_of_a_table_hold_every_key_once_in_the_same_order_at_every_node() {
    let sandboxes = Sandboxes::new("cluster_pages", 3);
    let cluster = Cluster::start(&sandboxes);
    let clients = cluster.clients();
    clients[0].make_table("t", "lww", "lww");
    for table in ["/kv/t/lww", BUCKET] {
        assert!(listed(&clients[0], table, 10).is_empty());
        let wanted: BTreeSet<String> = (0..sized(30, 250)).map(|number| format!("key-{number}")).collect();
        for (turn, key) in wanted.iter().enumerate() {
            assert_eq!(clients[turn % 3].put(&format!("{table}/{key}"), key).status, 204);
        }
        assert_eq!(clients[1].put(&format!("{table}/gone"), "v").status, 204);
        assert_eq!(clients[2].ask("DELETE", &format!("{table}/gone"), &[], b"").status, 204);
        let all = listed(&clients[0], table, 1_000);
        assert_eq!((all.len(), all.iter().cloned().collect::<BTreeSet<_>>()), (wanted.len(), wanted), "{table}");
        for (client, limit) in clients.iter().zip(sized([7, 10, 30], [7, 100, 250])) {
            assert_eq!(listed(client, table, limit), all, "{table} by {limit} at {}", client.address);
        }
        for wrong in ["limit=0", "limit=1001", "limit=x"] {
            assert_eq!(clients[0].get(&format!("{table}?{wrong}")).problem().0, 400, "{wrong}");
        }
    }
}
