//! The change feed of real nodes: a mirror that applies its events ends equal to the table, or learns of a gap.

mod copies;
mod resumes;

use crate::{
    cluster::{Cluster, Sandboxes, name, wait_for},
    cluster_grows::{commit, newcomer, wait_moved, waits},
    harness::{Client, HANG, Node, binary},
};
use kula_clock::Random;
use kula_cql::{
    client::{Blocking, Config, Options},
    protocol::{Consistency, Version},
};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead, BufReader, Lines},
    process::{Child, ChildStdout, Command, Stdio},
    time::Instant,
};

const CLIENT: Config = Config { version: Version::V5, timeout: HANG };
const FEED: &str = "/changes/shop/t";

fn create_table(cql: &Blocking, copies: u32) {
    let replication = format!("{{'class': 'NetworkTopologyStrategy', 'replication_factor': {copies}}}");
    cql.query(&format!("CREATE KEYSPACE shop WITH replication = {replication}")).unwrap();
    let columns = "k int, c int, d text, v int, tags set<int>, s int STATIC, PRIMARY KEY (k, c, d)";
    cql.query(&format!("CREATE TABLE shop.t ({columns}) WITH CLUSTERING ORDER BY (c DESC, d ASC) AND cdc = true"))
        .unwrap();
}

fn at_quorum(cql: &Blocking, statement: &str) {
    let options = Options { consistency: Consistency::Quorum, ..Options::default() };
    cql.run(async |client| client.query(statement, &options).await).unwrap();
}

/// Writes of all kinds to few keys, a fifth of them with a timestamp of long ago.
fn write(cql: &Blocking, random: &mut Random, count: usize) {
    for _ in 0..count {
        let (k, c, d, v) = (random.below(6), random.below(8), random.pick(&["", "a", "b"]), random.below(1_000));
        let old =
            if random.percent(20) { format!("USING TIMESTAMP {}", random.below(1_000_000)) } else { String::new() };
        let (row, less) = (format!("k = {k} AND c = {c} AND d = '{d}'"), random.pick(&["<", "<=", ">", ">="]));
        let statement = match random.below(24) {
            0 => format!("DELETE FROM shop.t {old} WHERE k = {k}"),
            1 => format!("DELETE FROM shop.t {old} WHERE k = {k} AND c {less} {c}"),
            2 => format!("DELETE FROM shop.t {old} WHERE k = {k} AND c = {c} AND d {less} '{d}'"),
            3 | 4 => format!("DELETE FROM shop.t {old} WHERE {row}"),
            5 => format!("DELETE v, s FROM shop.t {old} WHERE {row}"),
            6 | 7 => format!("UPDATE shop.t {old} SET s = {v} WHERE k = {k}"),
            8..=10 => format!("UPDATE shop.t {old} SET tags = tags + {{{}}} WHERE {row}", v % 5),
            11 => format!("UPDATE shop.t {old} SET tags = {{{v}}} WHERE {row}"),
            12 | 13 => format!("INSERT INTO shop.t (k, c, d, v) VALUES ({k}, {c}, '{d}', {v}) IF NOT EXISTS"),
            _ => format!("INSERT INTO shop.t (k, c, d, v) VALUES ({k}, {c}, '{d}', {v}) {old}"),
        };
        at_quorum(cql, &statement);
    }
}

/// A consumer's copy of a table.
#[derive(Default)]
struct Mirror {
    /// By partition key and position; the static columns have the empty position.
    rows: BTreeMap<(String, String), Value>,
    cursor: Option<String>,
}

impl Mirror {
    fn apply(&mut self, event: &Value) {
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let at = (event["key"]["k"].to_string(), text(&event["position"]).unwrap_or_default());
        match event["op"].as_str().unwrap() {
            "upsert" | "static" => drop(self.rows.insert(at, event["row"].clone())),
            "delete" => drop(self.rows.remove(&at)),
            "replace" => {
                let (from, to) = (text(&event["from"]["position"]), text(&event["to"]["position"]));
                let is_within =
                    |position: &String| from.iter().all(|from| from <= position) && to.iter().all(|to| position < to);
                self.rows.retain(|(key, position), _| *key != at.0 || position.is_empty() || !is_within(position));
            }
            "reset" | "truncate" => self.rows.clear(),
            "mark" => self.cursor = text(&event["cursor"]),
            op => assert!(["schema", "replaced", "end", "drop"].contains(&op), "{event}"),
        }
    }

    /// Reads the feed up to now, and returns its events.
    fn catch_up(&mut self, node: &Client) -> Vec<Value> {
        let start = self.cursor.as_ref().map_or("snapshot=true".into(), |cursor| format!("cursor={cursor}"));
        let events = events_of(node, &format!("{FEED}?once=true&{start}"));
        events.iter().for_each(|event| self.apply(event));
        events
    }

    /// Compares the copy with the rows that CQL shows.
    fn assert_equal(&self, cql: &Blocking) {
        let options = Options { consistency: Consistency::Quorum, ..Options::default() };
        let answer = cql.run(async |client| client.query("SELECT JSON * FROM shop.t", &options).await).unwrap();
        let mut wanted = Vec::new();
        for row in answer.texts().unwrap() {
            let Value::Object(mut row) = serde_json::from_str(&row[0]).unwrap() else { panic!("{row:?}") };
            row.retain(|_, value| !value.is_null());
            wanted.extend(row.remove("s").map(|s| json!({ "k": row["k"], "s": s }).to_string()));
            wanted.extend(row.contains_key("c").then(|| Value::Object(row).to_string()));
        }
        let found = self.rows.values().filter(|row| row.as_object().unwrap().len() > 1).map(Value::to_string);
        assert_eq!(std::collections::BTreeSet::from_iter(found), wanted.into_iter().collect());
    }
}

pub fn events_of(node: &Client, path: &str) -> Vec<Value> {
    let answer = node.get(path);
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn of_kind<'a>(events: &'a [Value], op: &str) -> Vec<&'a Value> {
    events.iter().filter(|event| event["op"] == op).collect()
}

pub fn last_mark(events: &[Value]) -> &Value {
    of_kind(events, "mark").pop().unwrap()
}

/// `kula changes` as a process that keeps running.
struct Follower {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Follower {
    fn start(node: &Client, arguments: &[&str]) -> Follower {
        let mut command = Command::new(binary());
        command.args(["--at", &node.url(), "--timeout=60s", "changes", "shop.t"]).args(arguments);
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        Follower { lines: BufReader::new(process.stdout.take().unwrap()).lines(), process }
    }

    /// Applies events up to the first mark of which this holds.
    fn until(&mut self, mirror: &mut Mirror, is_wanted: impl Fn(&Value) -> bool) -> Value {
        let mut events = self.lines.by_ref().map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
        let began = Instant::now();
        let is_last = |event: &Value| {
            assert!(began.elapsed() < HANG, "the wanted mark does not come: {event}");
            mirror.apply(event);
            event["op"] == "mark" && is_wanted(event)
        };
        events.find(is_last).unwrap()
    }

    /// Applies events until a mark covers the present time of a node.
    fn until_now(&mut self, mirror: &mut Mirror, node: &Client) -> Value {
        let now = last_mark(&events_of(node, &format!("{FEED}?once=true")))["now"].clone();
        self.until(mirror, |mark| mark["complete_until"].as_str() >= now.as_str())
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.process.kill().and_then(|()| self.process.wait()).ok();
    }
}

#[test]
fn a_mirror_ends_equal_to_its_table_through_kills_and_a_truncate_and_each_mark_says_what_it_covers() {
    let sandboxes = Sandboxes::new("changes_mirror", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let (cql, mut random, mut mirror) = (sandboxes.cql(1, CLIENT), Random::new(1), Mirror::default());
    create_table(&cql, 3);
    write(&cql, &mut random, 100);
    assert_eq!(last_mark(&mirror.catch_up(cluster.node(2)))["covers"], "all");
    mirror.assert_equal(&cql);

    // The follower's own node is the one that dies.
    let mut follower = Follower::start(cluster.node(3), &["--cursor", mirror.cursor.as_ref().unwrap()]);
    follower.until(&mut mirror, |_| true);
    write(&cql, &mut random, 100);
    cluster.kill(3);
    cluster.wait_down(3);
    write(&cql, &mut random, 100);
    let mark = follower.until_now(&mut mirror, cluster.node(1));
    assert!(mark["covers"] == "quorum" && mark["reason"].as_str().unwrap().contains("n3"), "{mark}");
    mirror.assert_equal(&cql);
    drop(follower);

    write(&cql, &mut random, 100);
    cluster.kill_all();
    (1..=3).for_each(|number| cluster.spawn(number));
    (1..=3).for_each(|number| cluster.wait_ready(number));
    cluster.wait_linked();
    let cql = sandboxes.cql(1, CLIENT);
    mirror.catch_up(cluster.node(3));
    mirror.assert_equal(&cql);

    write(&cql, &mut random, 20);
    cql.query("TRUNCATE shop.t").unwrap();
    cql.query("ALTER TABLE shop.t ADD note text").unwrap();
    cql.query("ALTER TABLE shop.t WITH cdc = true").unwrap();
    at_quorum(&cql, "INSERT INTO shop.t (k, c, d, note) VALUES (1, 1, 'a', 'new') USING TIMESTAMP 5");
    let events = mirror.catch_up(cluster.node(2));
    assert!(of_kind(&events, "truncate").len() == 1 && events[0].to_string().contains("note"), "{events:?}");
    assert_eq!(Vec::from_iter(mirror.rows.values()), [&json!({ "k": 1, "c": 1, "d": "a", "note": "new" })]);

    let mut follower = Follower::start(cluster.node(1), &[]);
    follower.until(&mut mirror, |_| true);
    cql.query("DROP TABLE shop.t").unwrap();
    let began = Instant::now();
    assert_eq!(
        follower.lines.by_ref().take_while(|_| began.elapsed() < HANG).last().unwrap().unwrap(),
        r#"{"op":"drop"}"#
    );
    assert!(follower.process.wait().unwrap().success());
    assert_eq!(mirror.catch_up(cluster.node(1)), [json!({ "op": "drop" }), json!({ "op": "end" })]);
}

#[test]
fn a_node_that_has_missed_a_change_of_the_schema_sends_the_consumer_to_another() {
    let sandboxes = Sandboxes::new("changes_stale", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let cql = sandboxes.cql(1, CLIENT);
    create_table(&cql, 3);
    cql.query("CREATE TABLE shop.later (k int PRIMARY KEY)").unwrap();
    cluster.kill(3);
    cluster.wait_down(3);
    cql.query("ALTER TABLE shop.t ADD note text").unwrap();
    cql.query("ALTER TABLE shop.later WITH cdc = true").unwrap();
    cql.query("CREATE TABLE shop.new (k int PRIMARY KEY) WITH cdc = true").unwrap();
    let resumed = ["t", "later", "new"].map(|table| {
        let events = events_of(cluster.node(1), &format!("/changes/shop/{table}?once=true"));
        format!("/changes/shop/{table}?cursor={}", last_mark(&events)["cursor"].as_str().unwrap())
    });
    cluster.kill_all();
    cluster.restart(3);
    for path in resumed {
        assert_eq!(cluster.node(3).get(&path).problem(), (503, "K0301".into()), "{path}");
    }
}

#[test]
fn a_running_consumer_follows_three_nodes_to_five_and_back_and_a_stopped_one_gets_a_gap() {
    let sandboxes = Sandboxes::new("changes_members", 3);
    let cluster = Cluster::start(&sandboxes);
    let (cql, mut random, first) = (sandboxes.cql(1, CLIENT), Random::new(2), cluster.node(1));
    let (mut stopped, mut running) = (Mirror::default(), Mirror::default());
    create_table(&cql, 3);
    write(&cql, &mut random, 30);
    stopped.catch_up(first);
    let output = sandboxes.home.directory.join("events");
    let arguments = ["--at", &first.url(), "changes", "shop.t", "--snapshot"];
    let process = Command::new(binary()).args(arguments).stdout(fs::File::create(&output).unwrap()).spawn().unwrap();
    let _consumer = Killed(process);

    let spare = [4, 5].map(|number| sandboxes.home.member(&name(number), &sandboxes.home.address_of(number)));
    let mut joining = [newcomer(&spare[0], 4, &sandboxes), newcomer(&spare[1], 5, &sandboxes)];
    wait_for("both to wait", HANG, || ["n4", "n5"].iter().all(|node| waits(first, node)));
    for change in ["join", "leave"] {
        commit(first, &[json!({ "change": change, "node": "n4" }), json!({ "change": change, "node": "n5" })]);
        write(&cql, &mut random, 60);
        wait_moved(first);
        joining.iter_mut().filter(|_| change == "join").for_each(Node::wait_ready);
        write(&cql, &mut random, 60);
    }
    let now = last_mark(&events_of(first, &format!("{FEED}?once=true")))["now"].clone();
    let mut events = Vec::new();
    wait_for("a mark after the last write", HANG, || {
        events = fs::read_to_string(&output)
            .unwrap()
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok())
            .collect();
        events.iter().any(|event| event["complete_until"].as_str() >= now.as_str())
    });
    events.iter().for_each(|event| running.apply(event));
    running.assert_equal(&cql);
    assert_eq!(first.get(&format!("{FEED}?cursor={}", stopped.cursor.unwrap())).problem(), (410, "K0431".into()));
}

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

#[test]
fn bad_cursors_old_cursors_and_too_many_consumers_get_their_errors() {
    let sandboxes = Sandboxes::new("changes_refusals", 1);
    let small = ["--set", "storage.commitlog_segment=65536", "--set", "changes.total=1"];
    let cluster = Cluster::start_with(&sandboxes, &small);
    let (cql, node, mut mirror) = (sandboxes.cql(1, CLIENT), cluster.node(1), Mirror::default());
    create_table(&cql, 1);
    cql.query("CREATE TABLE shop.other (k int PRIMARY KEY, n counter) WITH cdc = true").unwrap();
    mirror.catch_up(node);
    let cursor = mirror.cursor.clone().unwrap();
    for (path, status, code) in [
        ("/changes/shop/nothing".to_owned(), 404, "K0402"),
        ("/changes/kv/default".to_owned(), 409, "K0430"),
        ("/changes/shop/other?form=writes".to_owned(), 400, "K0118"),
        (format!("/changes/shop/other?cursor={cursor}"), 400, "K0138"),
        (format!("{FEED}?cursor="), 400, "K0138"),
        (format!("{FEED}?cursor={}", &cursor[..cursor.len() - 4]), 400, "K0138"),
        (format!("{FEED}?cursor={cursor}&form=writes"), 400, "K0138"),
        (format!("{FEED}?cursor={cursor}&first-token=0"), 400, "K0138"),
        (format!("{FEED}?first-token=1&last-token=0"), 400, "K0118"),
        (format!("{FEED}?snapshot=yes"), 400, "K0118"),
    ] {
        assert_eq!(node.get(&path).problem(), (status, code.into()), "{path}");
    }

    let open = |_| ureq::get(format!("{}{FEED}", node.url())).config().proxy(None).build().call().unwrap();
    let unread: Vec<_> = (0..kula_http::limits::FEEDS_MAX).map(open).collect();
    assert_eq!(node.get(FEED).problem(), (429, "K0303".into()));
    drop(unread);
    wait_for("the consumers to be gone", HANG, || node.get(&format!("{FEED}?once=true")).status == 200);

    for c in 0..40 {
        at_quorum(&cql, &format!("INSERT INTO shop.t (k, c, d) VALUES (1, {c}, '{}')", "x".repeat(10_000)));
    }
    wait_for("the log to be trimmed", HANG, || node.get("/changes").json()["nodes"][0]["trimmed"].as_u64() > Some(0));
    let refused = node.kula(&["changes", "shop.t", "--once", "--cursor", &cursor]);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(1) && said.contains("K0431") && said.contains("snapshot"), "{said}");

    // The partition takes several reads, both in the snapshot and as a replacement.
    mirror.cursor = None;
    mirror.catch_up(node);
    at_quorum(&cql, "DELETE FROM shop.t USING TIMESTAMP 1 WHERE k = 1");
    let events = mirror.catch_up(node);
    let [replaces, upserts, ends] = ["replace", "upsert", "replaced"].map(|op| of_kind(&events, op).len());
    assert!((2..=4).contains(&replaces) && (upserts, ends) == (40, replaces), "{replaces}, {upserts}, {ends}");
    mirror.assert_equal(&cql);

    ["false", "true"]
        .iter()
        .for_each(|value| drop(cql.query(&format!("ALTER TABLE shop.t WITH cdc = {value}")).unwrap()));
    assert_eq!(node.get(&format!("{FEED}?cursor={}", mirror.cursor.unwrap())).problem(), (410, "K0431".into()));
}

#[test]
fn counters_buckets_typed_values_and_writes_have_their_events_and_parts_divide_a_table() {
    let sandboxes = Sandboxes::new("changes_kinds", 1);
    let cluster = Cluster::start(&sandboxes);
    let (cql, node) = (sandboxes.cql(1, CLIENT), cluster.node(1));
    create_table(&cql, 1);
    cql.query("CREATE TABLE shop.n (k int PRIMARY KEY, n counter) WITH cdc = true").unwrap();
    node.make_table("shop", "tags", "set");
    for table in ["shop.tags", "kv.default"] {
        assert!(node.kula(&["table", "alter", table, "--option", "cdc=true"]).status.success());
    }
    let paths =
        ["shop/n?", "shop/tags?", "kv/default?", "shop/t?form=writes&"].map(|path| format!("/changes/{path}once=true"));
    let cursors = paths.clone().map(|path| last_mark(&events_of(node, &path))["cursor"].as_str().unwrap().to_owned());

    (0..3).for_each(|_| at_quorum(&cql, "UPDATE shop.n SET n = n + 2 WHERE k = 1"));
    let elements: Vec<String> = (0..1_500).map(|number| format!("e{number:04}")).collect();
    for some in elements.chunks(500) {
        let body = json!({ "add": some }).to_string();
        assert_eq!(
            node.ask("POST", "/crdt/shop/tags/a", &[("Content-Type", "application/json")], body.as_bytes()).status,
            204
        );
    }
    ["x", "y"].iter().for_each(|value| assert_eq!(node.put("/kv/kv/default/a", value).status, 204));
    at_quorum(&cql, "UPDATE shop.t USING TIMESTAMP 9 SET tags = {4}, v = null WHERE k = 1 AND c = 2 AND d = 'a'");
    at_quorum(&cql, "DELETE FROM shop.t USING TIMESTAMP 3 WHERE k = 1 AND c > 1 AND c <= 5");

    let read = |index: usize| events_of(node, &format!("{}&cursor={}", paths[index], cursors[index]));
    let row = |index: usize| of_kind(&read(index), "upsert").pop().unwrap().clone();
    assert_eq!(row(0)["row"], json!({ "k": 1, "n": 6 }));
    assert_eq!(row(1)["row"], json!({ "key": "0x61", "value": elements }));
    assert_eq!((&row(2)["row"]["value"], row(2)["siblings"].as_array().unwrap().len()), (&json!("0x79"), 2));
    let writes = read(3);
    let changes: Vec<&Value> =
        of_kind(&writes, "write").into_iter().flat_map(|write| write["changes"].as_array().unwrap()).collect();
    let clustering = json!({ "c": 2, "d": "a" });
    for wanted in [
        json!({ "do": "delete", "timestamp": 8, "clustering": clustering, "column": "tags" }),
        json!({ "do": "set", "timestamp": 9, "clustering": clustering, "column": "tags", "element": 4 }),
        json!({ "do": "delete", "timestamp": 9, "clustering": clustering, "column": "v" }),
    ] {
        assert!(changes.contains(&&wanted), "{wanted} in {changes:?}");
    }
    let bound = |name: &str| (changes[3][name]["clustering"]["c"].clone(), changes[3][name]["inclusive"].clone());
    assert_eq!([bound("from"), bound("to")], [(json!(5), json!(true)), (json!(1), json!(false))]);

    at_quorum(&cql, "DELETE FROM shop.t USING TIMESTAMP 4 WHERE k = 50");
    at_quorum(&cql, "DELETE FROM shop.t USING TIMESTAMP 5 WHERE k = 51 AND c = 1 AND d = ''");
    let snapshot = json!(events_of(node, &format!("{}&snapshot=true", paths[3]))).to_string();
    for tombstone in ["delete_partition", "delete_range", "delete_row", "\"column\":\"v\",\"do\":\"delete\""] {
        assert!(snapshot.contains(tombstone), "{tombstone} in {snapshot}");
    }

    (2..40).for_each(|k| at_quorum(&cql, &format!("INSERT INTO shop.t (k, c, d) VALUES ({k}, 0, '') USING TTL 9999")));
    let part = |part: &str| {
        String::from_utf8(node.kula(&["changes", "shop.t", "--snapshot", "--once", "--part", part]).stdout).unwrap()
    };
    let counts = ["1/3", "2/3", "3/3"].map(|which| part(which).matches("\"expires\"").count());
    assert!(counts.iter().sum::<usize>() == 38 && !counts.contains(&0), "{counts:?}");
}

#[test]
fn the_rust_client_resumes_after_a_kill_and_reports_a_gap() {
    let sandboxes = Sandboxes::new("changes_client", 1);
    let mut cluster = Cluster::start(&sandboxes);
    create_table(&sandboxes.cql(1, CLIENT), 1);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let table = kula_client::Client::new([cluster.node(1).url()]).unwrap().table("shop.t").unwrap();
    let mut changes = table.changes(kula_client::ChangeOptions::default());
    let mut next = |op: &str| {
        let found = async {
            loop {
                match changes.next().await {
                    Ok(change) if change.as_ref().unwrap().op != op => {}
                    found => break found.map(|change| change.unwrap().event),
                }
            }
        };
        let in_time = runtime.block_on(async { tokio::time::timeout(HANG, found).await });
        in_time.unwrap_or_else(|_| panic!("the feed brings neither {op} nor an error"))
    };
    next("mark").unwrap();
    cluster.kill(1);
    cluster.restart(1);
    let cql = sandboxes.cql(1, CLIENT);
    at_quorum(&cql, "INSERT INTO shop.t (k, c, d) VALUES (1, 2, 'a')");
    assert_eq!(next("upsert").unwrap()["key"], json!({ "k": 1, "c": 2, "d": "a" }));
    cql.query("ALTER TABLE shop.t WITH cdc = false").unwrap();
    assert_eq!(next("drop").unwrap_err().code(), Some("K0431"));
}

#[test]
fn the_command_resumes_from_its_cursor_file_and_mends_a_line_that_a_kill_has_torn() {
    let sandboxes = Sandboxes::new("changes_command", 1);
    let cluster = Cluster::start(&sandboxes);
    let (cql, node, mut random) = (sandboxes.cql(1, CLIENT), cluster.node(1), Random::new(3));
    create_table(&cql, 1);
    let (output, cursor) = (sandboxes.home.directory.join("events"), sandboxes.home.directory.join("cursor"));
    let arguments = ["changes", "shop.t", "--snapshot", "--once", "--cursor-file", cursor.to_str().unwrap()];
    assert!(node.kula(&arguments).status.success() && !cursor.exists(), "a pipe confirms nothing");
    for _ in 0..2 {
        write(&cql, &mut random, 40);
        let file = fs::OpenOptions::new().create(true).append(true).open(&output).unwrap();
        assert!(
            Command::new(binary()).args(["--at", &node.url()]).args(arguments).stdout(file).status().unwrap().success()
        );
        fs::write(&output, fs::read_to_string(&output).unwrap() + "{\"op\":\"ups").unwrap();
    }
    let text = fs::read_to_string(&output).unwrap();
    let events: Vec<Value> =
        text.rsplit_once('\n').unwrap().0.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let mut mirror = Mirror::default();
    events.iter().for_each(|event| mirror.apply(event));
    mirror.assert_equal(&cql);
    assert_eq!(of_kind(&events, "reset").len(), 1);
}

#[test]
fn a_dropped_column_is_a_gap_exactly_if_it_may_end_a_row_of_the_consumer() {
    let sandboxes = Sandboxes::new("changes_dropped_column", 1);
    let cluster = Cluster::start(&sandboxes);
    let (node, cql) = (cluster.node(1), sandboxes.cql(1, CLIENT));
    create_table(&cql, 1);
    let insert = "INSERT INTO $t (k, c, x) VALUES (1, 1, 1)";
    let update = "UPDATE $t SET x = 1 WHERE k = 1 AND c = 1";
    let cases: [(&[&str], &str, bool); 7] = [
        (&[insert], "ALTER TABLE $t DROP x", false),
        (&[&format!("{insert} USING TTL 9000")], "ALTER TABLE $t DROP x", false),
        (&[update], "ALTER TABLE $t DROP x", true),
        (&[&format!("{insert} USING TTL 9000"), update], "ALTER TABLE $t DROP x", true),
        (&["UPDATE $t SET s = 1 WHERE k = 1"], "ALTER TABLE $t DROP s", true),
        (&["ALTER TABLE $t DROP y", update], "ALTER TABLE $t ADD z int", false),
        (&[update], "TRUNCATE $t; ALTER TABLE $t DROP x", false),
    ];
    for (number, (before, after, is_gap)) in cases.into_iter().enumerate() {
        let run = |text: &str| at_quorum(&cql, &text.replace("$t", &format!("shop.t{number}")));
        run("CREATE TABLE $t (k int, c int, s int static, x int, y int, PRIMARY KEY (k, c)) WITH cdc = true");
        before.iter().for_each(|text| run(text));
        let cursor_after = |query: &str| {
            let events = events_of(node, &format!("/changes/shop/t{number}?once=true&{query}"));
            format!("cursor={}", last_mark(&events)["cursor"].as_str().unwrap())
        };
        let cursor = cursor_after(&cursor_after("snapshot=true"));
        after.split("; ").for_each(run);
        let resumed = node.get(&format!("/changes/shop/t{number}?once=true&{cursor}"));
        assert_eq!(resumed.status, if is_gap { 410 } else { 200 }, "{before:?}, {after}: {}", resumed.text());
    }
}
