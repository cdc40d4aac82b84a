//! Seals beside absent, moving and damaged replicas: each holds its own ranges, and the others go on.

mod restores;

use crate::{
    cluster::{Cluster, Sandboxes, name, wait_for},
    cluster_cql_schema::{CLIENT, read, replicate},
    cluster_grows::{commit, wait_moved},
    cluster_repair::{files, overwrite},
    cluster_seal::{compact, is_on_disk},
    harness::{Client, HANG},
    level::Level,
    wan::{Site, Wan},
};
use kula_cql::protocol::Consistency;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const SETTINGS: [&str; 3] = ["repair.seal_every=1s", "storage.compression=none", "storage.shards=1"];
const COLUMNS: &str = "(k text PRIMARY KEY, v text) WITH gc_grace_seconds = 1";

/// The numbers of each key's replicas.
type Owners = BTreeMap<String, BTreeSet<usize>>;

struct Story<'a> {
    sandboxes: &'a Sandboxes,
    cluster: Cluster<'a>,
    /// The node that takes the requests.
    at: usize,
}

/// Each key has an ending of its own, which no prefix compression hides on disk.
fn keys() -> impl Iterator<Item = String> {
    (10..34).map(|number| format!("{number}-row-{number}"))
}

fn tombstone(client: &Client, table: &str, key: &str) -> Value {
    client.get(&format!("/v1/tombstone/{}/{key}", table.replace('.', "/"))).json()
}

fn is_owner(client: &Client, table: &str, key: &str) -> bool {
    !client.get(&format!("/v1/replica/{}/{key}", table.replace('.', "/"))).text().contains("K0408")
}

fn sandboxes(story: &str, nodes: usize) -> Sandboxes {
    Sandboxes::new(&format!("held_{story}"), nodes)
}

impl<'a> Story<'a> {
    fn start(sandboxes: &'a Sandboxes) -> Self {
        Story::start_with(sandboxes, |number| (sandboxes.of(number).address.clone(), "dc1"))
    }

    /// A cluster with rows in `shop.t`. `place` gives the address at which peers reach a node, and its data centre.
    fn start_with(sandboxes: &'a Sandboxes, place: impl Fn(usize) -> (String, &'static str) + 'a) -> Self {
        let size = sandboxes.members.len();
        let cluster = Cluster::start_by(sandboxes, move |number| {
            let mut command = sandboxes.of(number).command(&[]);
            let (address, dc) = place(number);
            command.args([format!("--name={}", name(number)), format!("--expect={size}")]);
            command.args([format!("--set=listen.advertise={address}"), format!("--set=node.dc={dc}")]);
            // Rounds cost CPU for each ring partition.
            command.arg("--set=join.partitions=32");
            command.args(SETTINGS.map(|setting| format!("--set={setting}")));
            command.args((1..=size).map(|seed| format!("--seed={}:7000", place(seed).0)));
            command
        });
        let story = Story { sandboxes, cluster, at: 1 };
        replicate(&sandboxes.cql(1, CLIENT), "CREATE", 3);
        story.fill("shop.t");
        story
    }

    fn set_budget(&self, rate: &str) {
        self.cluster.clients().iter().for_each(|it| assert!(it.kula(&["rate", rate]).status.success()));
    }

    fn node(&self) -> &Client {
        self.cluster.node(self.at)
    }

    fn kula(&self, line: &str) -> String {
        String::from_utf8(self.node().kula(&Vec::from_iter(line.split(' '))).stdout).unwrap()
    }

    fn run(&self, level: Consistency, statements: impl IntoIterator<Item = String>) {
        let mut cql = self.sandboxes.cql(self.at, CLIENT);
        cql.options.consistency = level;
        statements.into_iter().for_each(|statement| drop(cql.query(&statement).unwrap()));
    }

    fn fill(&self, table: &str) {
        self.run(Consistency::All, [format!("CREATE TABLE {table} {COLUMNS}")]);
        self.run(Consistency::All, keys().map(|key| format!("INSERT INTO {table} (k, v) VALUES ('{key}', '{table}')")));
    }

    fn delete_all(&self, table: &str) {
        self.run(Consistency::Quorum, keys().map(|key| format!("DELETE FROM {table} WHERE k = '{key}'")));
    }

    /// All nodes must be up.
    fn owners(&self, table: &str) -> Owners {
        let of =
            |key: &str| (1..=self.cluster.size()).filter(|it| is_owner(self.cluster.node(*it), table, key)).collect();
        keys().map(|key| (key.clone(), of(&key))).collect()
    }

    /// Waits until the table's newest seal has risen so many times.
    fn wait_rounds(&self, table: &str, count: usize) {
        let mut seen = BTreeSet::new();
        wait_for(&format!("{count} rounds of {table}"), HANG, || {
            let view = tombstone(self.node(), table, "any");
            seen.insert(view.get("newest_sealed_until").unwrap_or(&view["sealed_until"]).to_string());
            seen.len() > count
        });
    }

    /// Whether some running replica keeps a tombstone of the key. An owner that cannot tell is asked again.
    fn is_kept(&self, table: &str, key: &str) -> bool {
        let mut is_kept = false;
        wait_for(&format!("the answers of the owners of {key} in {table}"), HANG, || {
            let mut unsure = Vec::new();
            is_kept = self.cluster.clients().into_iter().any(|client| {
                let answer = tombstone(&client, table, key)["is_kept"].as_bool();
                unsure.extend(answer.is_none().then_some(client));
                answer == Some(true)
            });
            is_kept || !unsure.iter().any(|client| is_owner(client, table, key))
        });
        is_kept
    }

    fn wait_purged(&self, table: &str, keys: impl Iterator<Item = String>) {
        keys.for_each(|key| {
            _ = wait_for(&format!("the purge of {key} in {table}"), HANG, || !self.is_kept(table, &key))
        });
    }

    fn wait_warning(&self, parts: &[&str]) {
        let has_all = |line: &str| line.starts_with("warning") && parts.iter().all(|part| line.contains(part));
        wait_for(&format!("a warning with {parts:?}"), HANG, || self.kula("status").lines().any(has_all));
    }

    /// The end of a story in which all rows were deleted, and nothing holds a range any more.
    fn assert_all_goes(&self, table: &str) {
        let rows = || read(&self.sandboxes.cql(self.at, CLIENT), Consistency::All, &format!("SELECT k FROM {table}"));
        let assert_no_rows = || {
            let mut answer = None;
            wait_for("an answer of all replicas", HANG, || {
                answer = rows();
                answer.is_some()
            });
            assert_eq!(answer, Some(Vec::new()));
        };
        assert_no_rows();
        self.wait_purged(table, keys());
        assert_no_rows();
        wait_for("the end of the warnings", HANG, || !self.kula("status").contains("K0220"));
        self.cluster.assert_calm();
    }
}

#[test]
fn an_absent_leader_holds_exactly_its_ranges() {
    if Level::Ci.skips("it waits for many rounds") {
        return;
    }
    let sandboxes = sandboxes("absent", 6);
    let mut story = Story::start(&sandboxes);
    let (owners, ring) = (story.owners("shop.t"), story.node().get("/v1/ring").json());
    let lowest = ring["nodes"].as_array().unwrap().iter().min_by_key(|node| node["id"].as_str()).unwrap();
    let absent = (1..=6).find(|number| lowest["name"] == name(*number)).unwrap();
    let (held, free): (Vec<_>, Vec<_>) = keys().partition(|key| owners[key].contains(&absent));
    assert!(!held.is_empty() && !free.is_empty(), "{owners:?}");
    story.at = owners[&held[0]].iter().copied().find(|number| *number != absent).unwrap();
    story.cluster.kill(absent);
    story.delete_all("shop.t");

    story.wait_purged("shop.t", free.iter().cloned());
    let copies = |key: &String| (1..=6).filter(|it| *it != absent && is_on_disk(sandboxes.of(*it), &key[2..])).count();
    wait_for("the free keys to leave the disks", HANG, || {
        compact(story.node());
        free.iter().all(|key| copies(key) == 0)
    });
    for key in &held {
        assert!(story.is_kept("shop.t", key), "{key}");
        wait_for("both tombstones on disk", HANG, || copies(key) == 2);
    }

    let replace = format!("kula plan replace n{absent}");
    story.wait_warning(&[&format!("n{absent} holds"), "shop", &replace, "K0220"]);
    wait_for("the explanation", HANG, || {
        story.kula(&format!("explain tombstone -t shop.t {}", held[0])).contains(&replace)
    });
    let foreign = keys().find(|key| !owners[key].contains(&story.at)).unwrap();
    assert!(story.kula(&format!("explain tombstone -t shop.t {foreign}")).contains("does not own this key"));
    wait_for("the held share", HANG, || {
        let share = story.node().get("/v1/status").json()["seal"]["held"]["shop"].as_f64();
        share.is_some_and(|share| (0.35..0.65).contains(&share))
    });
    let has_holder = |story: &Story<'_>| {
        let series = format!("kula_repair_seal_holder_percent{{member=\"n{absent}\"}}");
        story.cluster.clients().iter().any(|client| client.get("/metrics").text().contains(&series))
    };
    wait_for("the holder's metric", HANG, || has_holder(&story));

    story.cluster.restart(absent);
    story.cluster.wait_linked();
    story.assert_all_goes("shop.t");
    wait_for("all keys to leave the disks", HANG, || {
        compact(story.node());
        !sandboxes.members.iter().any(|sandbox| is_on_disk(sandbox, "-row-"))
    });
    wait_for("the end of the holder's metric", HANG, || !has_holder(&story));
}

#[test]
fn a_paused_transfer_holds_only_the_ranges_that_move() {
    if Level::All.skips("it waits for many rounds") {
        return;
    }
    let sandboxes = sandboxes("paused", 6);
    let mut story = Story::start(&sandboxes);
    let before = story.owners("shop.t");
    // Without n6 its ranges cannot move before the pause.
    story.cluster.kill(6);
    commit(story.node(), &[json!({ "change": "weight", "node": "n6", "weight": 0 })]);
    let tasks = story.kula("task list");
    let transfer = tasks.split_whitespace().find(|word| word.starts_with("ring-")).unwrap();
    assert!(story.node().kula(&["task", "pause", transfer]).status.success());
    story.cluster.restart(6);
    story.cluster.wait_linked();
    story.delete_all("shop.t");

    let is_moving =
        |key: &String| tombstone(story.node(), "shop.t", key)["seal"].to_string().contains("kula plan show");
    keys().for_each(|key| _ = wait_for(&key, HANG, || is_moving(&key) || !story.is_kept("shop.t", &key)));
    story.wait_rounds("shop.t", 3);
    let kept = BTreeSet::from_iter(keys().filter(|key| story.is_kept("shop.t", key)));
    story.wait_warning(&["kula plan show", "K0220"]);

    assert!(story.node().kula(&["task", "resume", transfer]).status.success());
    story.cluster.clients().iter().for_each(wait_moved);
    let after = story.owners("shop.t");
    assert!(
        kept.len() < before.len() && kept.iter().all(|key| before[key] != after[key]),
        "{kept:?} {before:?} {after:?}"
    );
    assert!(keys().all(|key| kept.contains(&key) || !before[&key].contains(&6)), "{kept:?} {before:?}");
    story.assert_all_goes("shop.t");
}

#[test]
fn a_damaged_block_holds_only_its_range_of_its_table() {
    if Level::Ci.skips("it waits for many rounds") {
        return;
    }
    let sandboxes = sandboxes("damaged", 3);
    let story = Story::start(&sandboxes);
    let replication = "{'class': 'SimpleStrategy', 'replication_factor': 1}";
    story.run(Consistency::All, [format!("CREATE KEYSPACE once WITH replication = {replication}")]);
    story.fill("once.t");
    let owners = story.owners("once.t");
    compact(story.node());
    for file in files(&sandboxes, 2, "shard-000", "-Data.db") {
        let offset = std::fs::read(&file).unwrap_or_default().windows(6).position(|bytes| bytes == b"once.t");
        offset.into_iter().for_each(|offset| overwrite(&file, offset as u64));
    }
    story.kula("scrub");
    story.wait_warning(&["n2 holds", "of once", "kula scrub", "K0220"]);

    let held = keys().find(|key| owners[key].contains(&2)).unwrap();
    let sealed = || tombstone(story.node(), "once.t", &held)["sealed_until"].take();
    // The warning comes from the leader, whose last seal of the range may still be on its way to this node.
    story.wait_rounds("once.t", 1);
    let before = sealed();
    ["shop.t", "once.t"].into_iter().for_each(|table| story.delete_all(table));
    story.wait_purged("shop.t", keys());
    story.wait_purged("once.t", keys().filter(|key| !owners[key].contains(&2)));
    assert_eq!(sealed(), before);

    story.kula("scrub --accept-loss --yes");
    story.cluster.wait_complete();
    story.assert_all_goes("once.t");
}

#[test]
fn every_range_is_sealed_again_and_again_while_nodes_are_down_in_turn() {
    if Level::All.skips("it waits for many rounds") {
        return;
    }
    let sandboxes = sandboxes("in_turn", 6);
    let mut story = Story::start(&sandboxes);
    story.run(Consistency::All, ["CREATE TABLE shop.c (k text PRIMARY KEY, n counter)".into()]);
    story.cluster.kill(1);
    let (mut seals, mut turns) = (BTreeMap::<_, BTreeSet<String>>::new(), 0);
    while turns < 6 || seals.values().any(|seen| seen.len() < 4) {
        assert!(turns < 36, "some ranges are not sealed again and again: {seals:#?}");
        (story.at, turns) = (turns % 6 + 1, turns + 1);
        story.cluster.kill(turns % 6 + 1);
        story.cluster.restart(story.at);
        story.run(Consistency::Quorum, keys().map(|key| format!("UPDATE shop.t SET v = '{turns}' WHERE k = '{key}'")));
        story.run(Consistency::Quorum, keys().map(|key| format!("UPDATE shop.c SET n = n + 1 WHERE k = '{key}'")));
        for key in keys() {
            let answer = story.node().at_level("quorum").put(&format!("/kv/kv/default/{key}-{turns}"), "value");
            assert!(answer.status < 300, "{}", answer.text());
        }
        for query in ["SELECT v FROM shop.t", "SELECT n FROM shop.c"] {
            let values = read(&sandboxes.cql(story.at, CLIENT), Consistency::Quorum, query);
            assert_eq!(values, Some(vec![turns.to_string(); keys().count()]), "{query}");
        }
        story.wait_rounds("shop.t", 2);
        for (table, key) in
            ["shop.t", "shop.c", "kv.default"].into_iter().flat_map(|it| keys().map(move |key| (it, key)))
        {
            let sealed = tombstone(story.node(), table, &key)["sealed_until"].to_string();
            seals.entry((table, key)).or_default().insert(sealed);
        }
    }
    println!("every range was sealed three times in {turns} turns");
    for path in (1..=turns).flat_map(|turn| keys().map(move |key| format!("/kv/kv/default/{key}-{turn}"))) {
        assert_eq!(story.node().at_level("quorum").get(&path).text(), "value", "{path}");
    }
    story.cluster.assert_calm();
}

#[test]
fn a_data_centre_that_is_cut_off_for_many_rounds_loses_nothing() {
    if Level::All.skips("it waits for many rounds") {
        return;
    }
    let sandboxes = sandboxes("cut_off", 5);
    let place = |number: usize| (sandboxes.home.address_of(100 + number), if number > 3 { "dc2" } else { "dc1" });
    let site = |number: usize| Site {
        side: usize::from(number > 3),
        listens: format!("{}:7000", sandboxes.of(number).address),
        advertises: format!("{}:7000", place(number).0),
    };
    let wan = Wan::new((1..=5).map(site).collect());
    let mut story = Story::start_with(&sandboxes, place);
    let near = "CREATE KEYSPACE near WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3}";
    story.run(Consistency::All, [near, "CREATE TABLE shop.c (k text PRIMARY KEY, n counter)"].map(String::from));
    story.fill("near.t");
    story.wait_rounds("shop.c", 1);

    wan.cut(true);
    for round in 1..=8 {
        story.at = 4;
        let insert = |key| format!("INSERT INTO shop.t (k) VALUES ('{key}-{round}')");
        story.run(Consistency::LocalQuorum, keys().map(insert));
        for at in [5, 1] {
            story.at = at;
            story.run(
                Consistency::LocalQuorum,
                keys().map(|key| format!("UPDATE shop.c SET n = n + 1 WHERE k = '{key}'")),
            );
        }
        story.wait_rounds("near.t", 1);
    }
    wan.cut(false);
    story.cluster.wait_linked();
    story.wait_rounds("shop.c", 3);
    story.cluster.wait_drained(HANG);
    for cql in (1..=5).map(|number| sandboxes.cql(number, CLIENT)) {
        assert_eq!(read(&cql, Consistency::LocalQuorum, "SELECT k FROM shop.t").unwrap().len(), 9 * keys().count());
        assert_eq!(read(&cql, Consistency::LocalQuorum, "SELECT n FROM shop.c").unwrap(), vec!["16"; keys().count()]);
    }
    story.cluster.assert_calm();
}

#[test]
fn the_status_names_the_budget_while_rounds_are_behind() {
    if Level::All.skips("it waits for a slow round") {
        return;
    }
    let sandboxes = sandboxes("behind", 2);
    let story = Story::start(&sandboxes);
    story.set_budget("repair=1MiB");
    let (mut numbers, value) = (0.., "x".repeat(500_000));
    wait_for("the warning", HANG, || {
        let insert = |number| format!("INSERT INTO shop.t (k, v) VALUES ('{number}', '{value}')");
        story.run(Consistency::All, numbers.by_ref().take(4).filter(|number| *number < 200).map(insert));
        story.kula("status").lines().any(|line| line.contains("repair.budget allows") && line.contains("K0221"))
    });
    story.set_budget("repair=64MiB");
    wait_for("the end of the warning", HANG, || !story.kula("status").contains("K0221"));
}
