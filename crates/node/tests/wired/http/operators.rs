//! The operators' requests, and the list of routes against the routes.

use crate::http::{client::Client, stack::Node};
use kula_disk::Disk;
use serde_json::{Value, json};

#[test]
fn status_tells_the_truth_about_one_node() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    let status = client.ask("GET", "/v1/status", &[], b"").json();
    assert_eq!(status["verdict"], "ok");
    assert!(status["sentence"].as_str().unwrap().contains("can lose 0 more nodes"));
    let only = &status["nodes"][0];
    let told =
        (&only["name"], &only["state"], &only["dc"], &only["rack"], &only["owns"], &only["hints"], &only["ring"]);
    assert_eq!(told, (&json!("n1"), &json!("up"), &json!("dc1"), &json!("a"), &json!(1.0), &json!(0), &json!(1)));
    assert!(only["load_bytes"].is_u64() && only["since_ms"].is_u64() && only["seen_by"] == json!(["n1"]));
    assert_eq!(status["disagreements"], json!([]));

    node.disk.set_space(Some(1 << 20));
    let full = client.ask("GET", "/v1/status", &[], b"").json();
    assert_eq!((&full["verdict"], &full["code"]), (&json!("degraded"), &json!("K0305")));
    node.disk.set_space(None);
    assert_eq!(client.ask("GET", "/v1/status", &[], b"").json()["verdict"], "ok");
}

#[test]
fn keyspaces_and_tables_are_made_once_and_checked() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    let mut post = |path: &str, body: &str| client.ask("POST", path, &[], body.as_bytes());
    let made = post("/v1/keyspaces", r#"{"name":"shop","rf":null,"read_repair":"off"}"#);
    assert_eq!(made.status, 201);
    let json = made.json();
    assert_eq!(
        (&json["name"], &json["rf"], &json["rf_effective"], &json["read_repair"]),
        (&json!("shop"), &json!(3), &json!(1), &json!("off"))
    );
    assert_eq!(json["strategy"], "NetworkTopologyStrategy");
    assert_eq!(post("/v1/keyspaces", r#"{"name":"shop","read_repair":"off"}"#).problem(), "409 K0403");
    assert_eq!(post("/v1/keyspaces", r#"{"name":"shop"}"#).problem(), "409 K0406");
    for (body, code) in [
        (r#"{"name":"Shop"}"#, "400 K0119"),
        (r#"{"name":"x","rf":0}"#, "400 K0120"),
        (r#"{"name":"x","rf":{"dc9":3}}"#, "400 K0120"),
        (r#"{"name":"x","mode":"sloppy","hinted_handoff":false}"#, "400 K0120"),
        (r#"{"nmae":"x"}"#, "400 K0112"),
        ("{", "400 K0112"),
        ("[]", "400 K0112"),
    ] {
        assert_eq!(post("/v1/keyspaces", body).problem(), code, "{body}");
    }
    assert_eq!(post("/v1/keyspaces", &" ".repeat(70_000)).problem(), "400 K0112");

    let post = |path: &str, body: &str| Client::to(node.address).ask("POST", path, &[], body.as_bytes());
    let tables = "/v1/keyspaces/shop/tables";
    let made = post(tables, r#"{"name":"carts","kind":"causal"}"#);
    assert_eq!((made.status, &made.json()["kind"]), (201, &json!("causal")));
    assert_eq!(post(tables, r#"{"name":"carts","kind":"causal"}"#).problem(), "409 K0405");
    assert_eq!(post(tables, r#"{"name":"carts","kind":"lww"}"#).problem(), "409 K0406");
    assert_eq!(post(tables, r#"{"name":"more","options":{"lww_collapse":1}}"#).problem(), "400 K0120");
    let homeless = post("/v1/keyspaces/nowhere/tables", r#"{"name":"t"}"#);
    assert_eq!(
        (homeless.problem().as_str(), &homeless.json()["hint"]),
        ("404 K0401", &json!("kula keyspace create nowhere"))
    );

    let mut client = Client::to(node.address);
    let all = client.ask("GET", "/v1/keyspaces", &[], b"").json();
    let names: Vec<&str> =
        all["keyspaces"].as_array().unwrap().iter().filter_map(|keyspace| keyspace["name"].as_str()).collect();
    assert_eq!(names, ["kv", "shop"]);
    assert_eq!(all["keyspaces"][0]["tables"][0]["name"], "default");
    assert_eq!(client.ask("PUT", "/kv/shop/carts/a", &[], b"x").status, 204);
}

#[test]
fn keyspaces_are_altered_and_dropped() {
    let node = Node::start();
    let ask = |method: &str, path: &str, body: &str| Client::to(node.address).ask(method, path, &[], body.as_bytes());
    ask("POST", "/v1/keyspaces", r#"{"name":"shop","rf":2,"read_repair":"off"}"#);
    let altered = ask("PATCH", "/v1/keyspaces/shop", r#"{"hinted_handoff":false}"#);
    assert_eq!(altered.status, 200, "{altered:?}");
    let json = ask("GET", "/v1/keyspaces/shop", "").json();
    assert_eq!((&json["rf"], &json["read_repair"], &json["hinted_handoff"]), (&json!(2), &json!("off"), &json!(false)));
    assert_eq!(ask("PATCH", "/v1/keyspaces/shop", r#"{"name":"other"}"#).problem(), "400 K0112");
    assert_eq!(ask("PATCH", "/v1/keyspaces/shop", r#"{"mode":"sloppy"}"#).problem(), "400 K0120");
    let sloppy = ask("PATCH", "/v1/keyspaces/shop", r#"{"mode":"sloppy","hinted_handoff":true}"#);
    assert_eq!(sloppy.json()["mode"], "sloppy", "{sloppy:?}");
    assert_eq!(ask("PATCH", "/v1/keyspaces/nowhere", "{}").problem(), "404 K0401");

    assert_eq!(ask("POST", "/v1/keyspaces/shop/tables", r#"{"name":"carts"}"#).status, 201);
    assert_eq!(ask("DELETE", "/v1/keyspaces/shop/tables/carts", "").status, 204);
    assert_eq!(ask("DELETE", "/v1/keyspaces/shop/tables/carts", "").problem(), "404 K0402");
    assert_eq!(ask("DELETE", "/v1/keyspaces/shop", "").status, 204);
    assert_eq!(ask("DELETE", "/v1/keyspaces/shop", "").problem(), "404 K0401");
    assert_eq!(ask("DELETE", "/v1/keyspaces/Not-a-name", "").problem(), "404 K0401");
}

#[test]
fn where_nothing_would_be_created_the_next_step_is_the_list() {
    let node = Node::start();
    let next = |method: &str, path: &str| Client::to(node.address).ask(method, path, &[], b"{}").json()["hint"].clone();
    for method in ["GET", "PATCH", "DELETE"] {
        assert_eq!(next(method, "/v1/keyspaces/shop"), "kula keyspace list: what exists", "{method}");
        assert_eq!(next(method, "/v1/keyspaces/kv/tables/carts"), "kula table list: what exists", "{method}");
    }
    assert_eq!(next("DELETE", "/kv/kv/carts/a"), "kula table list: what exists");
    assert_eq!(next("PUT", "/kv/kv/carts/a"), "kula table create kv.carts");
}

#[test]
fn options_of_a_table_are_given_altered_and_shown() {
    let node = Node::start();
    let ask = |method: &str, path: &str, body: &str| Client::to(node.address).ask(method, path, &[], body.as_bytes());
    let (tables, table) = ("/v1/keyspaces/kv/tables", "/v1/keyspaces/kv/tables/events");
    let made = ask("POST", tables, r#"{"name":"events","options":{"scaling":"L10"}}"#);
    let options = |scaling, window| json!({ "scaling": scaling, "window": window, "compression": "default", "lww_collapse": "off", "cdc": "false" });
    assert_eq!((made.status, &made.json()["options"]), (201, &options("L10", "none")));
    let altered = ask("PATCH", table, r#"{"window":"24h","scaling":null}"#);
    assert_eq!((altered.status, &altered.json()["options"]), (200, &options("L10", "1d")));
    assert_eq!(ask("GET", table, "").json()["options"], options("L10", "1d"));
    // A PATCH accepts options in the form that a GET shows.
    assert_eq!(ask("PATCH", table, &options("T4", "none").to_string()).json()["options"], options("T4", "none"));
    for (body, code) in [
        (r#"{"scaling":"fast"}"#, "400 K0120"),
        (r#"{"colour":"red"}"#, "400 K0120"),
        (r#"{"default_ttl":"1h"}"#, "501 K0504"),
        ("[]", "400 K0112"),
    ] {
        assert_eq!(ask("PATCH", table, body).problem(), code, "{body}");
    }
    assert_eq!(ask("PATCH", "/v1/keyspaces/kv/tables/nothing", "{}").problem(), "404 K0402");
    assert_eq!(ask("PATCH", "/v1/keyspaces/nowhere/tables/t", "{}").problem(), "404 K0401");
    assert_eq!(ask("GET", table, "").json()["options"], options("T4", "none"));

    let cdc = |method, path, body| ask(method, path, body).json()["options"]["cdc"].clone();
    let logged = "/v1/keyspaces/kv/tables/logged";
    assert_eq!(cdc("POST", tables, r#"{"name":"logged","options":{"cdc":"true"}}"#), "true");
    assert_eq!(cdc("GET", logged, ""), "true");
    assert_eq!(cdc("PATCH", logged, r#"{"cdc":"false"}"#), "false");
    assert_eq!(cdc("PATCH", table, r#"{"cdc":"true"}"#), "true");
}

#[test]
fn a_replica_shows_its_own_cell_in_the_shapes_of_a_get() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    let (path, own) = ("/kv/kv/default/a", "/v1/replica/kv/default/a");
    assert_eq!(client.ask("GET", own, &[], b"").problem(), "404 K0404");
    client.ask("PUT", path, &[("Content-Type", "text/plain")], b"milk");
    let (got, cell) = (client.ask("GET", path, &[], b""), client.ask("GET", own, &[], b""));
    assert_eq!((cell.status, cell.text(), cell.header("Content-Type")), (200, "milk", Some("text/plain")));
    assert_eq!(cell.header("Kula-Context"), got.header("Kula-Context"));
    client.ask("PUT", path, &[], b"eggs");
    assert_eq!(client.ask("GET", own, &[], b"").json()["siblings"].as_array().unwrap().len(), 2);
    assert_eq!(client.ask("GET", &format!("{own}?resolve=lww"), &[], b"").text(), "eggs");
    assert_eq!(client.ask("GET", "/v1/replica/kv/nothing/a", &[], b"").problem(), "404 K0402");
}

#[test]
fn a_history_names_the_versions_of_a_key_and_what_they_replaced() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    let (path, history) = ("/kv/kv/default/a", "/v1/history/kv/default/a");
    assert_eq!(client.ask("GET", history, &[], b"").problem(), "404 K0404");
    let first = client.ask("PUT", path, &[], b"milk");
    client.ask("PUT", path, &[("Kula-Context", first.header("Kula-Context").unwrap())], b"eggs");
    client.ask("PUT", path, &[], b"flour");
    let answer = client.ask("GET", history, &[], b"");
    assert_eq!((answer.status, answer.header("Kula-Replicas")), (200, Some("1/1")));
    let told = answer.json();
    let [eggs, flour] = &told["versions"].as_array().unwrap()[..] else { panic!("{told}") };
    assert_eq!((&eggs["value"], &flour["value"]), (&json!("ZWdncw=="), &json!("ZmxvdXI=")));
    assert!(eggs["node"] == "n1" && eggs["counter"].as_u64() < flour["counter"].as_u64(), "{told}");
    let [milk] = &told["replaced"].as_array().unwrap()[..] else { panic!("{told}") };
    assert!(milk["node"] == "n1" && milk["to"].as_u64() < eggs["counter"].as_u64(), "{told}");
    assert_eq!(client.ask("GET", &format!("{history}?resolve=lww"), &[], b"").problem(), "400 K0118");
}

#[test]
fn the_other_views_answer() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    let mut get = |path: &str| client.ask("GET", path, &[], b"");
    let ring = get("/v1/ring").json();
    assert_eq!(
        (&ring["version"], &ring["nodes"][0]["owns"], &ring["cluster"]),
        (&json!(1), &json!(1.0), &json!("test"))
    );
    assert!(!ring.to_string().contains("secret"));
    let owners = ring["datacentres"][0]["owners"].as_array().unwrap();
    assert!(owners.len() == 256 && owners.iter().all(|owner| owner == 0) && ring["nodes"][0]["state"] == "up");
    assert!(ring["datacentres"][0].get("replicas").is_none());
    let ring = get("/v1/ring?keyspace=kv").json();
    let replicas = ring["datacentres"][0]["replicas"].as_array().unwrap();
    assert!(replicas.len() == 256 && replicas.iter().all(|owners| *owners == json!([0])));
    assert_eq!(get("/v1/ring?keyspace=nothing").problem(), "404 K0401");
    assert_eq!(get("/v1/ring?table=default").problem(), "400 K0118");
    let actors = get("/v1/actors").json();
    let paths: Vec<&str> =
        actors["actors"].as_array().unwrap().iter().filter_map(|actor| actor["path"].as_str()).collect();
    for path in
        ["catalog", "coordinator/0", "replica/0", "ring", "storage/commitlog", "storage/shard/0", "storage/shard/1"]
    {
        assert!(paths.contains(&path), "{path} in {paths:?}");
    }
    assert_eq!(actors["node"], "n1");
    assert_eq!(get("/v1/tasks").json(), json!({ "tasks": [], "silent": [] }));
    assert_eq!(get("/v1/config").json()["cluster"]["origin"], "default");
    let metrics = get("/metrics");
    assert!(metrics.header("Content-Type").unwrap().starts_with("application/openmetrics-text"));
    assert!(metrics.text().ends_with("# EOF\n"));
    assert_eq!(get("/v1/hints").json(), json!({ "hints": [], "total": 0 }));
    assert_eq!(get("/v1/keyspaces/kv/tables/default").json()["kind"], "causal");
    assert_eq!(get("/v1/keyspaces/kv/tables/more").problem(), "404 K0402");
    assert_eq!(get("/v1/keyspaces/nowhere").problem(), "404 K0401");
    for path in ["/v2/status", "/v1/", "/kv", "/kv/", "/kv/kv", "//", "/v1/keyspaces/", "/v1/status/"] {
        assert_eq!(get(path).problem(), "404 K0113", "{path}");
    }
}

/// The only task of the node, once it is over.
fn ended_task(client: &mut Client, id: &Value) -> Value {
    for _ in 0..6_000 {
        let all = client.ask("GET", "/v1/tasks", &[], b"").json();
        let task = all["tasks"].as_array().unwrap().iter().find(|task| task["id"] == *id).unwrap().clone();
        if !matches!(task["state"].as_str(), Some("running" | "waiting")) {
            return task;
        }
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    panic!("the task does not end");
}

#[test]
fn tasks_are_started_shown_and_steered() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    for number in 0..20 {
        client.ask("PUT", &format!("/kv/kv/default/k{number}"), &[], b"v");
    }
    let json_type = [("Content-Type", "application/json")];
    for kind in ["flush", "compact"] {
        let body = format!(r#"{{"kind":"{kind}","table":"kv.default"}}"#);
        let started = client.ask("POST", "/v1/tasks", &json_type, body.as_bytes());
        assert_eq!(started.status, 202, "{started:?}");
        let started = started.json();
        assert_eq!((&started["nodes"], &started["missing"]), (&json!(["n1"]), &json!([])));
        let task = ended_task(&mut client, &started["id"]);
        let told = (&task["kind"], &task["target"], &task["node"], &task["state"], &task["cause"]);
        assert_eq!(told, (&json!(kind), &json!("kv.default"), &json!("n1"), &json!("done"), &Value::Null));
        assert!(task["bytes_done"] == task["bytes_total"] && task["bytes_done"].as_u64() > Some(0), "{task}");
        let over = format!("/v1/tasks/{}/cancel", started["id"].as_str().unwrap());
        assert_eq!(client.ask("POST", &over, &[], b"").problem(), "409 K0411");
    }
    let metrics = client.ask("GET", "/metrics", &[], b"");
    assert!(metrics.text().contains("kula_tasks{kind=\"compact\",state=\"done\"} 1"), "{}", metrics.text());
    for (body, problem) in [
        (r#"{"kind":"compact","table":"kv.nothing"}"#, "404 K0402"),
        (r#"{"kind":"compact","table":"nodot"}"#, "400 K0120"),
        (r#"{"kind":"tidy"}"#, "400 K0120"),
        (r#"{"kind":"backup"}"#, "400 K0120"),
        (r#"{"kind":"bootstrap"}"#, "501 K0501"),
        (r#"{"kind":"compact","tabel":"kv.default"}"#, "400 K0112"),
    ] {
        assert_eq!(client.ask("POST", "/v1/tasks", &json_type, body.as_bytes()).problem(), problem, "{body}");
    }
    for id in ["9f31c2d4", "x"] {
        assert_eq!(client.ask("POST", &format!("/v1/tasks/{id}/pause"), &[], b"").problem(), "404 K0410");
    }
}

/// Starts a task and waits for its end.
fn done(client: &mut Client, order: &str) -> Value {
    let started = client.ask("POST", "/v1/tasks", &[("Content-Type", "application/json")], order.as_bytes());
    assert_eq!(started.status, 202, "{started:?}");
    let task = ended_task(client, &started.json()["id"]);
    assert_eq!(task["state"], "done", "{task}");
    task
}

#[test]
fn a_copy_of_a_snapshot_starts_as_the_node_was_then() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    assert_eq!(client.ask("PUT", "/kv/kv/default/a", &[], b"then").status, 204);
    let snapshot = done(&mut client, r#"{"kind":"snapshot"}"#);
    let of_a_table = done(&mut client, r#"{"kind":"snapshot","table":"kv.default"}"#);
    assert_eq!(client.ask("PUT", "/kv/kv/default/b", &[], b"later").status, 204);
    // The merge deletes the tables, and the snapshot keeps them.
    done(&mut client, r#"{"kind":"compact"}"#);

    let id = |task: &Value| task["id"].as_str().unwrap().to_string();
    let copy = |task: &Value| node.disk.copy_of(&format!("snapshots/{}", id(task))).unwrap();
    let started = Node::on(copy(&snapshot));
    let mut other = Client::to(started.address);
    assert_eq!(other.ask("GET", "/kv/kv/default/a", &[], b"").text(), "then");
    assert_eq!(other.ask("GET", "/kv/kv/default/b", &[], b"").status, 404);
    assert_eq!(other.ask("PUT", "/kv/kv/default/b", &[], b"here").status, 204);
    // A snapshot of a single table has no identity.
    assert!(copy(&snapshot).exists("identity").unwrap() && !copy(&of_a_table).exists("identity").unwrap());

    let listed = client.ask("GET", "/v1/snapshots", &[], b"").json();
    let listed = listed["snapshots"].as_array().unwrap();
    let targets: Vec<_> = listed.iter().map(|one| (one["id"].clone(), one["target"].clone())).collect();
    assert!(targets.contains(&(snapshot["id"].clone(), json!("all tables"))), "{targets:?}");
    assert!(targets.contains(&(of_a_table["id"].clone(), json!("kv.default"))), "{targets:?}");
    assert!(listed.iter().all(|one| one["node"] == "n1" && one["bytes"].as_u64() > Some(0)), "{listed:?}");
    let path = format!("/v1/snapshots/{}", id(&snapshot));
    assert_eq!(client.ask("DELETE", &path, &[], b"").json()["nodes"], json!(["n1"]));
    assert_eq!(client.ask("DELETE", &path, &[], b"").problem(), "404 K0412");
    assert!(!node.disk.exists(&format!("snapshots/{}", id(&snapshot))).unwrap());
    assert_eq!(client.ask("GET", "/kv/kv/default/a", &[], b"").text(), "then");
}

#[test]
fn a_scrub_names_a_damaged_block_and_the_next_one_may_give_it_up() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    assert_eq!(client.ask("PUT", "/kv/kv/default/a", &[], b"x").status, 204);
    done(&mut client, r#"{"kind":"flush"}"#);
    let (data, _) = node.disk.files().into_iter().find(|(name, _)| name.ends_with("-Data.db")).unwrap();
    // The first block follows the file's header.
    node.disk.flip_bit(&data, 70, 0).unwrap();
    let mut scrub = |order: &str| {
        let started = client.ask("POST", "/v1/tasks", &[("Content-Type", "application/json")], order.as_bytes());
        let task = ended_task(&mut client, &started.json()["id"]);
        (task["state"].clone(), task["cause"].as_str().unwrap_or_default().to_string())
    };
    // Nothing was named yet that could be given up.
    for order in [r#"{"kind":"scrub","accept_loss":true}"#, r#"{"kind":"scrub","table":"kv.default"}"#] {
        let (state, cause) = scrub(order);
        assert!(state == "failed" && cause.contains("1 damaged block"), "{state} {cause}");
        assert!(cause.ends_with("`kula scrub --accept-loss` gives them up"), "{cause}");
    }
    assert_eq!(client.ask("GET", "/kv/kv/default/a", &[], b"").status, 503);
    let mut client = Client::to(node.address);
    let given_up = done(&mut client, r#"{"kind":"scrub","accept_loss":true}"#);
    assert!(given_up["cause"].as_str().unwrap().contains("without 1 damaged block"), "{given_up}");
    assert_eq!(client.ask("GET", "/kv/kv/default/a", &[], b"").status, 404);
    let refused = client.ask(
        "POST",
        "/v1/tasks",
        &[("Content-Type", "application/json")],
        br#"{"kind":"flush","accept_loss":true}"#,
    );
    assert_eq!(refused.problem(), "400 K0120");
}

#[test]
fn to_forget_what_no_node_lacks_is_done_already() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    let mut forget = |name: &str| client.ask("DELETE", &format!("/v1/hints/{name}/not_kept"), &[], b"");
    assert_eq!(forget("n1").status, 204);
    assert_eq!(forget("n9").problem(), "404 K0409");
}

#[test]
fn the_time_is_that_of_a_write_through_this_node() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    let table = br#"{"name":"dated","kind":"lww"}"#;
    assert_eq!(
        client.ask("POST", "/v1/keyspaces/kv/tables", &[("Content-Type", "application/json")], table).status,
        201
    );
    let mut now = || client.ask("GET", "/v1/time", &[], b"").json()["now_us"].as_i64().unwrap().to_string();
    let (before, after) = (now(), now());
    assert!(before <= after && before.len() == 16, "{before}, {after}");
    let mut client = Client::to(node.address);
    // Dated by the route, the later write stays, and one without a date comes after both.
    for (value, date) in [("late", Some(&after)), ("early", Some(&before)), ("now", None)] {
        let headers: Vec<_> = date.iter().map(|date| ("Kula-Timestamp", date.as_str())).collect();
        assert_eq!(client.ask("PUT", "/kv/kv/dated/a", &headers, value.as_bytes()).status, 204);
        let stays = if value == "early" { "late" } else { value };
        assert_eq!(client.ask("GET", "/kv/kv/dated/a", &[], b"").text(), stays);
    }
}

/// Every route of `/openapi.json` answers as itself, and every method it does not list is refused.
#[test]
fn the_list_of_routes_is_the_routes() {
    let node = Node::start();
    let document = Client::to(node.address).ask("GET", "/openapi.json", &[], b"").json();
    let paths = document["paths"].as_object().unwrap();
    for (template, methods) in paths {
        let path = template
            .replace("{keyspace}", "kv")
            .replace("{table}", "default")
            .replace("{key}", "a")
            .replace("{file}", "main.js")
            .replace("{node}", "n9")
            .replace("{task}", "9f31c2d4")
            .replace("{snapshot}", "9f31c2d4")
            .replace("{role}", "alice")
            .replace("{actor}", "echo");
        for method in ["GET", "PUT", "POST", "DELETE", "PATCH"] {
            let answer = Client::to(node.address).ask(method, &path, &[], b"");
            let code = serde_json::from_slice::<Value>(&answer.body).map_or(Value::Null, |json| json["code"].clone());
            assert_ne!(code, "K0113", "{method} {path}");
            assert_ne!(code, "K0501", "{method} {path}");
            let is_listed = methods.get(method.to_lowercase()).is_some();
            assert_eq!(answer.status != 405, is_listed, "{method} {path}: {answer:?}");
        }
    }
    assert!(paths.len() > 10);
}

/// A panic of an added actor costs one answer.
#[test]
fn an_added_actor_answers_at_its_name_and_survives_a_bad_request() {
    let node = Node::start();
    let ask = |method: &str, path: &str| {
        let answer = Client::to(node.address).ask(method, path, &[], b"");
        (answer.status, serde_json::from_slice::<Value>(&answer.body).unwrap())
    };
    assert_eq!(ask("GET", "/v1/echo?a=b+c&d=%25"), (200, serde_json::json!({ "a": "b c", "d": "%" })));
    for (method, path, status, code) in [
        ("GET", "/v1/echo", 400, "K0118"),
        ("GET", "/v1/echo?panic=", 504, "K0308"),
        ("POST", "/v1/echo?a=b", 405, "K0114"),
        ("GET", "/v1/nobody", 404, "K0113"),
        ("POST", "/v1/nobody", 404, "K0113"),
    ] {
        let (seen, problem) = ask(method, path);
        assert_eq!((seen, problem["code"].as_str()), (status, Some(code)), "{method} {path}: {problem}");
    }
    assert_eq!(ask("GET", "/v1/echo?again=").0, 200);
}

#[test]
fn the_route_of_an_added_actor_that_nobody_has_classified_is_audited() {
    let node = Node::start();
    let mut client = Client::to(node.address);
    let table = br#"{"name":"cards","options":{"audit":"all"}}"#;
    assert_eq!(client.ask("POST", "/v1/keyspaces/kv/tables", &[], table).status, 201);
    assert_eq!(client.ask("GET", "/v1/echo?a=b", &[], b"").status, 200);
    let has_line = || {
        let files = node.disk.files().into_iter().filter(|(name, _)| name.starts_with("audit/"));
        let lines = files.flat_map(|(name, _)| node.disk.peek(&name, 0, 1 << 20).unwrap()).collect();
        String::from_utf8(lines).unwrap().contains(r#""access":"read","tables":["*"],"statement":"GET /v1/echo""#)
    };
    let written = (0..3_000).any(|_| {
        std::thread::sleep(std::time::Duration::from_millis(20));
        has_line()
    });
    assert!(written);
}
