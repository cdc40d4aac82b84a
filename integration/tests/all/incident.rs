//! Settings that change on running nodes, and statements that an operator stops (`docs/operate/incidents.md`).

use crate::{
    backup::json_of,
    cluster::{Cluster, Sandboxes, wait_for},
    columns::cql,
    harness::{Client, DEADLINE, HANG, Node, Sandbox},
    restore_table::{kula, script},
    roles::set_password,
    tls::{Secure, fails_with, run, succeeds},
};
use kula_cql::client::{Blocking, Config, Options};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{net::TcpStream, thread};

const SHOP: &str = "
    CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
    CREATE TABLE shop.items (id int PRIMARY KEY, v text)";
const SCAN: &str = "SELECT id FROM shop.items WHERE v = 'canary' ALLOW FILTERING";

/// The value of a setting on a node, and its origin.
pub fn setting(node: &Client, key: &str) -> String {
    let all = node.get("/v1/config").json();
    let found = all.as_array().unwrap().iter().find(|it| it["key"] == key).unwrap();
    format!("{} {}", found["value"].as_str().unwrap(), found["origin"].as_str().unwrap())
}

fn settings(cluster: &Cluster<'_>, key: &str) -> Vec<String> {
    cluster.clients().iter().map(|node| setting(node, key)).collect()
}

fn fill(cql: &Blocking, rows: usize) {
    for first in (0..rows).step_by(200) {
        let insert = |id| format!("INSERT INTO shop.items (id, v) VALUES ({id}, 'canary');");
        let inserts = String::from_iter((first..rows.min(first + 200)).map(insert));
        cql.query(&format!("BEGIN UNLOGGED BATCH {inserts} APPLY BATCH")).unwrap();
    }
}

fn queries(node: &Client) -> Vec<Value> {
    node.get("/v1/cluster/queries").json()["queries"].as_array().unwrap().clone()
}

fn cancel(node: &Client, query: &Value) -> (Option<i32>, String) {
    run(kula(node, "queries cancel").arg(query["id"].as_str().unwrap()))
}

#[test]
fn a_change_reaches_all_nodes_and_one_that_was_away_and_outlives_restarts() {
    let sandboxes = Sandboxes::new("incident_settings", 3);
    let mut cluster = Cluster::start_with(&sandboxes, &["--set", "changes.keep=7h"]);
    let key = "changes.keep";
    for (line, words) in [
        ("config set changes.keep=9h hints.rate=1", &["K0172", "hints.rate is at least"][..]),
        ("config set changes.keep=9h node.threads=4", &["K0172", "KULA_NODE_THREADS", "restart"]),
        ("config set changes.kep=9h", &["did you mean `changes.keep`"]),
        ("config set changes.keep=9h --node n1,n9", &["K0409", "n9"]),
        ("config set changes.keep=9h log.level=\u{1b}[2J", &["control character"]),
        ("config unset changes.keep changes.keep", &["twice"]),
    ] {
        fails_with(&mut kula(cluster.node(1), line), words);
    }
    assert_eq!(settings(&cluster, key), ["7h flag"; 3]);

    succeeds(&mut kula(cluster.node(1), "config set changes.keep=480m"));
    succeeds(&mut kula(cluster.node(3), "config set changes.keep=9h --node n2"));
    assert_eq!(settings(&cluster, key), ["8h cluster", "9h node", "8h cluster"]);
    let shown = succeeds(&mut kula(cluster.node(1), "config show --running"));
    assert_eq!(
        Vec::from_iter(shown.lines().filter(|line| line.contains(" on n")).map(|it| &it[..12])),
        [key],
        "{shown}"
    );
    assert!(shown.contains("9h on n2 (node)"), "{shown}");
    let view = format!("SELECT value, value_origin, values_elsewhere FROM system_views.settings WHERE name = '{key}'");
    assert_eq!(cql(cluster.node(1)).rows(&view).unwrap(), [["8h", "cluster", "{'n2': '9h'}"]]);
    succeeds(&mut kula(cluster.node(1), "config unset changes.keep --node n2"));
    assert_eq!(settings(&cluster, key), ["8h cluster"; 3]);

    // The node that was away must learn the change from one that did not take the command, and that has restarted since.
    cluster.kill(3);
    cluster.wait_down(3);
    let spread = json_of(&mut kula(cluster.node(1), "config set changes.keep=10h hints.rate=1MiB"));
    assert_eq!((&spread["confirmed"].as_array().unwrap().len(), &spread["away"]), (&2, &json!(["n3"])));
    cluster.kill_all();
    cluster.restart(3);
    assert_eq!(settings(&cluster, key), ["8h cluster"]);
    cluster.restart(2);
    wait_for("the change at n3", HANG, || settings(&cluster, key) == ["10h cluster"; 2]);

    // The old value of a node that missed the `unset` must not return with it.
    succeeds(&mut kula(cluster.node(3), "config unset changes.keep"));
    cluster.restart(1);
    wait_for("the unset at n1", HANG, || settings(&cluster, key) == ["7h flag"; 3]);
    assert_eq!(settings(&cluster, "hints.rate"), ["1048576 cluster"; 3]);
    let is_audited = || cluster.node(2).get("/v1/audit").text().contains("config unset changes.keep\"");
    wait_for("the audit", HANG, is_audited);

    cluster.kill(1);
    let file = sandboxes.of(1).data().join("settings.state");
    std::fs::write(&file, vec![7; 8_192]).unwrap();
    cluster.spawn(1);
    assert!(!cluster.is_ready_in_the_end(1) && sandboxes.of(1).log().contains("settings.state"));
    cluster.spawn_with(1, &["--accept-loss"]);
    cluster.wait_ready(1);
    wait_for("the changes at n1", HANG, || setting(cluster.node(1), "hints.rate") == "1048576 cluster");
}

#[test]
fn a_command_that_waits_for_a_frozen_node_does_not_undo_a_later_one() {
    let sandboxes = Sandboxes::new("incident_order", 3);
    let cluster = Cluster::start(&sandboxes);
    let (mut first, is_on_all) = (kula(cluster.node(1), "config set changes.keep=1h"), |value: &str| {
        [1, 2].into_iter().all(|number| setting(cluster.node(number), "changes.keep") == value)
    });
    cluster.node(3).signal(Signal::STOP);
    thread::scope(|scope| {
        scope.spawn(|| run(&mut first));
        wait_for("the first change", HANG, || is_on_all("1h cluster"));
        let (code, said) = run(&mut kula(cluster.node(2), "config set changes.keep=2h"));
        assert!(
            said.contains("in force on 2 of 3 nodes") && (code == Some(3)) == said.contains("n3: no answer"),
            "{said}"
        );
    });
    assert!(is_on_all("2h cluster"));
    cluster.node(3).signal(Signal::CONT);
    wait_for("the change at n3", HANG, || settings(&cluster, "changes.keep") == ["2h cluster"; 3]);
}

#[test]
fn changed_settings_change_what_a_node_does() {
    let sandboxes = Sandboxes::new("incident_effects", 3);
    let mut cluster = Cluster::start_with(&sandboxes, &["--set", "log.mailbox_every=0s"]);
    let (session, log) = (sandboxes.cql(1, Config::default()), || sandboxes.of(1).log());
    let first = Client::clone(cluster.node(1));
    let config = |line: &str| drop(succeeds(&mut kula(&first, &format!("config {line}"))));
    script(&session, SHOP);
    fill(&session, 1_000);

    config("set log.slow_statement=1us log.mailbox_every=50ms log.level=debug");
    session.query("SELECT v FROM shop.items WHERE id = 7").unwrap();
    wait_for("the new lines", HANG, || {
        first.get("/v1/time");
        ["WHERE id = ?", "GET /v1/time", "wait_us"].iter().all(|words| log().contains(words))
    });
    config("set log.level=critical");
    config("unset log.slow_statement log.mailbox_every");
    wait_for("the audit at any level", HANG, || log().contains("config unset log.slow_statement"));

    config("set coordinator.read_timeout=1ms coordinator.write_timeout=1ms");
    wait_for("a read that times out", HANG, || session.query("SELECT count(*) FROM shop.items").is_err());
    let large = format!("UPDATE shop.items SET v = '{}' WHERE id = 1", "v".repeat(500_000));
    wait_for("a write that times out", HANG, || session.query(&large).is_err());
    config("unset coordinator.read_timeout coordinator.write_timeout");
    assert_eq!(session.rows("SELECT count(*) FROM shop.items").unwrap(), [["1000"]]);

    // A rate of `kula rate` outlives a change of another key, and gives way to one of its own.
    config("set streaming.rate=2MiB");
    succeeds(&mut kula(&first, "rate streaming=3MiB"));
    config("set repair.interval=1s storage.compaction_rate=4MiB");
    assert_eq!(setting(&first, "streaming.rate"), "3145728 runtime");
    config("set streaming.rate=2MiB");
    let rates = first.get("/v1/rates").json();
    assert_eq!([&rates["streaming"], &rates["compaction"]], [2 << 20, 4 << 20]);
    let passes = || -> usize {
        let count = |node: &Client| {
            let text = node.get("/metrics").text();
            text.lines()
                .find_map(|line| {
                    line.strip_prefix("kula_repair_passes_total{outcome=\"complete\"} ")?.parse::<usize>().ok()
                })
                .unwrap()
        };
        cluster.clients().iter().map(count).sum()
    };
    wait_for("many passes of repair", HANG, || passes() > 15);

    let snapshots = || first.get("/v1/snapshots").json()["snapshots"].as_array().unwrap().len();
    script(&session, "TRUNCATE shop.items");
    wait_for("the snapshots of the truncate", HANG, || snapshots() == 3);
    config("set storage.auto_snapshot=1s hints.max_bytes=0");
    wait_for("their end", HANG, || snapshots() == 0);

    cluster.kill(3);
    cluster.wait_down(3);
    fill(&session, 1);
    wait_for("a hint that is not kept", HANG, || first.get("/v1/hints").json()["hints"][0]["not_kept"] != Value::Null);
    assert_eq!(cluster.hints(1), 0);
    config("unset hints.max_bytes");
    fill(&session, 1);
    wait_for("a hint", HANG, || cluster.hints(1) > 0);
}

#[test]
fn a_scan_keeps_its_id_across_pages_and_nodes_until_it_is_cancelled() {
    let sandboxes = Sandboxes::new("incident_pages", 3);
    let cluster = Cluster::start(&sandboxes);
    let sessions = [1, 2, 3].map(|number| sandboxes.cql(number, Config::default()));
    script(&sessions[0], SHOP);
    fill(&sessions[0], 1_000);
    let page = |at: usize, state: &mut Option<bytes::Bytes>| {
        let options = Options { page_rows: Some(2), paging_state: state.clone(), ..Options::default() };
        sessions[at].run(async |client| client.query(SCAN, &options).await).map(|page| *state = page.paging_state())
    };
    let (mut doomed, mut spared, mut listed) = (None, None, Vec::new());
    page(0, &mut doomed).unwrap();
    page(0, &mut spared).unwrap();
    // The list shows a read for some seconds after a page, which a busy machine may take.
    wait_for("the two scans", HANG, || {
        page(1, &mut doomed).unwrap();
        page(2, &mut spared).unwrap();
        page(0, &mut doomed).unwrap();
        listed = queries(cluster.node(3));
        listed.len() == 2 && listed[0]["node"] == "n1" && cancel(cluster.node(2), &listed[0]).0 == Some(0)
    });
    assert_eq!(listed[0]["statement"], "SELECT id FROM shop.items WHERE v = ? ALLOW FILTERING");
    assert!(listed[0]["page"].as_u64() >= Some(3) && listed[0]["state"] == "between_pages", "{listed:?}");
    for at in 0..3 {
        let error = page(at, &mut doomed).unwrap_err().to_string();
        assert!(error.contains("K1210"), "{error}");
        page(at, &mut spared).unwrap();
    }
    let shown = succeeds(&mut kula(cluster.node(1), "queries"));
    assert!(!shown.contains("canary") && !shown.contains(listed[0]["id"].as_str().unwrap()), "{shown}");
    assert!(cancel(cluster.node(1), &listed[0]).1.contains("K0415"));
    assert_eq!(sessions[0].rows(SCAN).unwrap().len(), 1_000, "the statement itself is not banned");

    // A driver continues a read on a new connection, at any node.
    let address = listed[0]["address"].as_str().unwrap();
    page(0, &mut spared).unwrap();
    assert!(succeeds(kula(cluster.node(2), "queries disconnect").arg(address)).contains("cancelled: "));
    let options = Options { page_rows: Some(2), paging_state: spared, ..Options::default() };
    let next = sandboxes.cql(2, Config::default()).run(async |client| client.query(SCAN, &options).await);
    assert!(next.map(drop).unwrap_err().to_string().contains("K1210"));
}

#[test]
fn statements_that_wait_for_a_frozen_node_are_cancelled_or_cut_off() {
    let sandboxes = Sandboxes::new("incident_frozen", 3);
    let cluster = Cluster::start(&sandboxes);
    script(&sandboxes.cql(1, Config::default()), SHOP);
    let at_all = |text: &'static str| {
        let session = sandboxes.cql(1, Config { timeout: DEADLINE, ..Config::default() });
        let options = Options { consistency: kula_cql::protocol::Consistency::All, ..Options::default() };
        move || session.run(async |client| client.query(text, &options).await).map(drop).map_err(|it| it.to_string())
    };
    // The statements fail by themselves once their coordinator gives the frozen node up, and then the story begins again.
    wait_for("both statements in the list", HANG, || {
        cluster.wait_linked();
        let (read, write) = (at_all("SELECT count(*) FROM shop.items"), at_all("DELETE FROM shop.items WHERE id = 1"));
        cluster.node(3).signal(Signal::STOP);
        let is_told = thread::scope(|scope| {
            let (read, write, mut listed) = (scope.spawn(read), scope.spawn(write), Vec::new());
            wait_for("the list", HANG, || {
                listed = queries(cluster.node(2));
                listed.len() == 2 || read.is_finished() || write.is_finished()
            });
            listed.sort_by_key(|query| query["is_write"] == true);
            let [of_read, of_write] = &listed[..] else { return false };
            let view = cql(cluster.node(1)).rows("SELECT thread_id, task FROM system_views.queries").unwrap();
            let (refused, cancelled) = (cancel(cluster.node(2), of_write), cancel(cluster.node(2), of_read));
            let client = format!("{}:{}", of_write["address"].as_str().unwrap(), of_write["port"]);
            let closed = run(kula(cluster.node(2), "queries disconnect").arg(client));
            let (read, write) = (read.join().unwrap().unwrap_err(), write.join().unwrap().unwrap_err());
            if !write.contains("K03") && cancelled.1.contains("cancelled") {
                assert!(view.contains(&vec![
                    of_write["id"].as_str().unwrap().into(),
                    "DELETE FROM shop.items WHERE id = ?".into()
                ]));
                assert!(read.contains("K1210") && refused.1.contains("K0416"), "{read}, {refused:?}");
                assert_eq!((cancelled.0, closed.0), (Some(3), Some(3)), "the frozen node is named: {cancelled:?}");
                assert!(closed.1.contains("connections closed: 1,") && closed.1.contains("n3"), "{closed:?}");
                return true;
            }
            false
        });
        cluster.node(3).signal(Signal::CONT);
        is_told
    });
}

#[test]
fn the_commands_get_through_while_clients_hold_all_connections() {
    let sandbox = Sandbox::new("incident_crowded");
    let node = Node::start(&sandbox, &["--set", "listen.http_connections=4"]);
    let session = cql(&node);
    let mut held = Vec::new();
    wait_for("a node without room", HANG, || {
        held.push(TcpStream::connect((sandbox.address.as_str(), 7080)).unwrap());
        run(&mut kula(&node, "keyspace list")).0 != Some(0)
    });
    succeeds(&mut kula(&node, "config set coordinator.read_timeout=9s"));
    assert!(succeeds(&mut kula(&node, "config show --running")).contains("9s"));
    assert!(succeeds(&mut kula(&node, "queries")).contains("no statement is running"));
    fails_with(&mut kula(&node, "queries disconnect --role nobody"), &["no CQL connection"]);
    let address = session.rows("SELECT address FROM system_views.clients").unwrap().concat().concat();
    succeeds(kula(&node, "queries disconnect").arg(address));
    wait_for("the closed connection", HANG, || session.query("SELECT * FROM system.local").is_err());
}

#[test]
fn a_change_needs_a_superuser_and_a_cancel_the_permission_to_operate() {
    let cluster = Secure::up("incident_roles", 1);
    set_password(&cluster, "create ann", "a long password");
    let ann = |line: &str| {
        let mut command = cluster.kula(&format!("--user ann {line}"));
        command.env("KULA_PASSWORD", "a long password");
        command
    };
    fails_with(&mut ann("queries"), &["MONITOR"]);
    succeeds(&mut cluster.kula("grant MONITOR on everything to ann"));
    succeeds(&mut ann("queries"));
    succeeds(&mut ann("config show --running"));
    for line in ["queries cancel 0123456789ab", "queries disconnect --role ann"] {
        fails_with(&mut ann(line), &["OPERATE"]);
    }
    succeeds(&mut cluster.kula("grant OPERATE on everything to ann"));
    fails_with(&mut ann("queries cancel 0123456789ab"), &["K0415"]);
    fails_with(&mut ann("config set log.level=error"), &["superuser"]);
    assert!(!succeeds(&mut cluster.kula("config show --running")).contains("error"));
    succeeds(&mut cluster.kula("config set hints.rate=2MiB --node n1"));
    wait_for("the audit", HANG, || {
        ["config set hints.rate=2MiB --node n1", "K0152"].iter().all(|it| cluster.log(1).contains(it))
    });
}

#[test]
fn a_secret_in_any_place_of_a_refused_change_reaches_no_log() {
    const SECRET: &str = "c2VjcmV0";
    let cluster = Secure::up("incident_secrets", 1);
    succeeds(&mut cluster.kula("config set log.level=debug"));
    let refused = [
        ("set encryption.key=#", "set encryption.key=(withheld)"),
        ("set encryption.previous_key=command:get-key,--token=#", "set encryption.previous_key=(withheld)"),
        ("set encryption.kye=#", "set (withheld)=(withheld)"),
        // A key in base64 ends in a sign of equality.
        ("set #= hints.rate=1MiB", "set (withheld)=(withheld) hints.rate=1MiB"),
        ("set changes.keep=9h hints.rate=#", "set changes.keep=9h hints.rate=(withheld)"),
        ("unset #", "unset (withheld)"),
        ("set changes.keep=9h --node n1,#", "set changes.keep=9h --node n1 --node (withheld)"),
    ];
    for (typed, logged) in refused {
        fails_with(&mut cluster.kula(&format!("config {}", typed.replace('#', SECRET))), &["K0"]);
        wait_for(logged, HANG, || cluster.log(1).contains(&format!("config {logged}")));
    }
    crate::backup::assert_nowhere(&cluster.0.directory, SECRET);
}
