//! `kula doctor --bundle`, and the views of followers, tables and settings that go into it.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{HANG, Node, Sandbox},
    restore_table::{kula, script},
    roles::set_password,
    tls::{Secure, fails_with, run, succeeds},
};
use kula_cql::client::Config;
use serde_json::{Value, json};
use std::{fs, io::Write, net::TcpStream};

const SHOP: &str = "
    CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
    CREATE TABLE shop.carts (id text PRIMARY KEY, v text MASKED WITH mask_replace('canary-mask'))
        WITH cdc = true AND comment = 'canary''s comment' AND default_time_to_live = 600;
    CREATE INDEX ON shop.carts (v)";
const INSERT: &str = "INSERT INTO shop.carts (id, v) VALUES ('canary-\u{202e}key', 'canary-value');";
const SECRETS: [(&str, &str); 2] =
    [("KULA_BACKUP_PASSPHRASE", "a long canary-passphrase"), ("AWS_SECRET_ACCESS_KEY", "canary-secret")];

fn json_of(command: &mut std::process::Command) -> Value {
    serde_json::from_str(&succeeds(command)).unwrap()
}

fn each(list: &Value, key: &str) -> Value {
    list.as_array().unwrap().iter().map(|item| item[key].clone()).collect()
}

#[test]
fn a_bundle_of_a_secure_cluster_has_every_node_and_no_canary() {
    let settings = ["log.level=debug", "log.slow_statement=1us", "autoscale.program=/canary-program"];
    let cluster = Secure::up_with("bundle_canaries", 2, &settings);
    let cql = |text: &str| run(cluster.kula("cql -e").arg(text));
    assert_eq!(cql(&format!("{SHOP}; {}", INSERT.repeat(9))).0, Some(0));
    cql("SELECT v AS canary_alias FROM shop.carts WHERE id = 'canary-key'");
    cql("SELECT canary_column FROM shop.carts");
    set_password(&cluster, "create canary_role", "canary-password");
    for line in ["put canary-key canary-value", "get canary-none", "get --table kv.canary k", "flush"] {
        run(&mut cluster.kula(line));
    }
    let store = format!("file://{}/canary-store", cluster.0.directory.canonicalize().unwrap().display());
    succeeds(cluster.kula("backup create --to").arg(store).envs(SECRETS));
    wait_for("canaries in the log", HANG, || cluster.log(1).contains("canary_role"));

    let file = cluster.0.directory.join("bundle.json");
    let mut command = cluster.kula("--user canary_role doctor --bundle");
    fails_with(command.arg(&file).env("KULA_PASSWORD", "canary-password"), &["MONITOR"]);
    assert!(!file.exists());
    succeeds(&mut cluster.kula("grant MONITOR on everything to canary_role"));
    assert!(succeeds(&mut command).contains("2 of 2 nodes"));
    // A bundle shows the name that `Secure` gives its cluster.
    let text = fs::read_to_string(&file).unwrap().replace("canary-cluster", "cluster");
    assert_eq!(text.lines().find(|line| line.contains("canary")), None);
    assert_eq!(text.lines().find(|line| line.contains("\"# ")), None, "allowed.txt lacks a metric's label");
    assert!(text.contains("\"event\": \"slow_statement\"") && text.contains("\"event\": \"audit\""));
    let nodes = serde_json::from_str::<Value>(&text).unwrap()["nodes"].take();
    assert_eq!(each(&nodes, "name"), json!(["n1", "n2"]));
    assert_eq!(nodes[0]["status"]["build"], nodes[1]["status"]["build"]);
    for part in ["settings", "metrics", "mailboxes", "log"] {
        assert!(nodes[1][part].as_array().unwrap().len() > 5, "{part}");
    }
}

#[test]
fn any_node_shows_all_followers_and_a_bundle_names_the_node_that_is_missing() {
    let sandboxes = Sandboxes::new("bundle_followers", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    script(&sandboxes.cql(1, Config::default()), SHOP);
    let status = || cluster.node(1).get("/v1/status").json();
    assert_eq!((&status()["archive"], &status()["feeds"]), (&Value::Null, &json!([])));

    let mut consumer = TcpStream::connect((cluster.node(2).address.as_str(), 7080)).unwrap();
    write!(consumer, "GET /changes/shop/carts HTTP/1.1\r\nHost: {}\r\n\r\n", cluster.node(2).address).unwrap();
    wait_for("the feed's lag", HANG, || status()["feeds"][0]["lag_ms"].is_u64());
    succeeds(&mut kula(cluster.node(3), "backup archive --all"));
    wait_for("the archive", HANG, || status()["archive"].is_object());
    let headers = [("Content-Type", "application/json")];
    let told =
        cluster.node(3).ask("POST", "/v1/backups/restorable", &headers, br#"{"time":1000000000000000,"partial":true}"#);
    assert!(told.status < 300, "{}", told.text());
    let lines = ["feed: shop.carts at n2, following, lag", "is 2001-09-09T01:46:40Z", "warning: some keyspaces"];
    wait_for("the lines of the status", HANG, || {
        let (_, page) = run(&mut kula(cluster.node(1), "status"));
        lines.iter().all(|line| page.contains(line))
    });
    drop(consumer);
    wait_for("the feed's end", HANG, || status()["feeds"] == json!([]));

    let piped = json_of(&mut kula(cluster.node(2), "doctor --bundle -"));
    assert_eq!(piped["nodes"].as_array().unwrap().len(), 3);
    cluster.kill(3);
    let file = sandboxes.home.directory.join("bundle.json");
    let (code, said) = run(kula(cluster.node(1), "doctor --bundle").arg(&file));
    assert!(code == Some(3) && said.contains("missing n3") && said.contains("2 of 3 nodes"), "{said}");
    assert!(!said.contains("finalize"), "{said}");
    let bundle: Value = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
    assert_eq!(
        [each(&bundle["nodes"], "name"), each(&bundle["missing"], "name")],
        [json!(["n1", "n2"]), json!(["n3"])]
    );
    let relayed = cluster.node(1).get("/v1/diagnostics?node=n2").json();
    assert_eq!(relayed["mailboxes"]["node"], "n2");
    assert!(relayed["status"]["followers_unknown_at"].as_array().unwrap().contains(&json!("n3")));
}

#[test]
fn a_table_and_the_settings_are_shown_as_they_are_in_force() {
    let sandbox = Sandbox::new("bundle_in_force");
    let node = Node::start(&sandbox, &["--set", "changes.keep=7h"]);
    let cql = |text: &str| succeeds(kula(&node, "cql -e").arg(text));
    cql(&format!("{}; {}", SHOP.replace(": 3", ": 1"), INSERT.repeat(9)));
    let table = json_of(&mut kula(&node, "table show shop.carts"));
    let options = ["cdc", "comment", "default_time_to_live"].map(|name| &table["cql_options"][name]);
    assert_eq!(json!(options), json!(["true", "'canary''s comment'", "600"]));
    assert_eq!(table["masks"], json!({ "v": "system.mask_replace('canary-mask')" }));
    let usage = || node.get("/v1/usage?table=shop.carts").json();
    assert_eq!(usage()["tables"][0]["hottest"][0]["key"], r"id = 'canary-\u{202e}key'");
    succeeds(&mut kula(&node, "flush"));
    wait_for("the index's size", HANG, || usage()["details"]["nodes"][0]["index_bytes"].as_u64() > Some(0));
    assert!(sandbox.log().lines().any(|line| line.contains("schema changed") && line.contains("shop.carts")));
    wait_for("the flush in the log", HANG, || sandbox.log().contains("flushed shop.carts"));

    let settings = || succeeds(&mut kula(&node, "config show --origin")).replace(' ', "");
    assert!(settings().contains("changes.keep7hflag") && !settings().contains("runtime"), "{}", settings());
    succeeds(&mut kula(&node, "rate compaction=10MiB"));
    succeeds(&mut kula(&node, "log level node=warning"));
    for line in ["storage.compaction_rate10485760runtime", "log.levelwarningruntime"] {
        assert!(settings().contains(line), "{}", settings());
    }
    assert!(cql("SELECT value FROM system_views.settings WHERE name = 'storage.compaction_rate'").contains("10485760"));
}
