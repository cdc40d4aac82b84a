//! Restores to a time: a follower beside real nodes, and one table or a new cluster from its archive.

mod trouble;

use crate::{
    backup::{MARK, assert_nowhere, backup, files, json_of, store_in, write},
    backup_s3::S3,
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{Client, HANG, Node, Sandbox},
    restore_table::{kula, script},
    tls::{Secure, fails_with, run, succeeds},
};
use kula_cql::client::{Blocking, Config};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{
    fs::{self, File},
    io::Write,
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::{Duration, SystemTime},
};

const FOLLOW: &str = "follow --chunk-every 500ms --to";
const SHOP: &str = "
    CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
    CREATE TABLE shop.orders (k int, c int, v text, PRIMARY KEY (k, c));
    CREATE TABLE shop.n (k int PRIMARY KEY, n counter)";

/// `kula backup LINE` for one store.
type Commands<'a> = &'a dyn Fn(&str) -> Command;

/// Its process is killed on drop.
pub struct Follower {
    process: Child,
    output: PathBuf,
}

impl Follower {
    /// Returns once the follower has stored a chunk.
    pub fn start(sandbox: &Sandbox, name: &str, command: Commands) -> Follower {
        let output = sandbox.directory.join(name);
        let file = File::create(&output).unwrap();
        let process = command(FOLLOW).stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        let follower = Follower { process, output };
        follower.wait_until_it_says("times can");
        follower
    }

    fn wait_until_it_says(&self, words: &str) {
        wait_for(words, HANG, || fs::read_to_string(&self.output).unwrap().contains(words));
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.process.kill().and_then(|()| self.process.wait()).ok();
    }
}

fn time(text: &Value) -> SystemTime {
    humantime::parse_rfc3339(text.as_str().unwrap()).unwrap()
}

fn newest(command: Commands) -> Option<SystemTime> {
    json_of(&mut command("list --from"))["archive"]["restorable"].as_array().unwrap().last().map(|it| time(&it["last"]))
}

/// The newest restorable time, once that has all writes so far. No later write begins before it.
pub fn settled(command: Commands, node: &Client) -> String {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    wait_for("a restorable time", HANG, || {
        let metrics = node.get("/metrics").text();
        let value = metrics.lines().find_map(|line| line.strip_prefix("kula_backup_restorable_timestamp_seconds "));
        value.unwrap().parse::<u64>().unwrap() > now
    });
    let listed = json_of(&mut command("list --from"));
    listed["archive"]["restorable"].as_array().unwrap().last().unwrap()["last"].as_str().unwrap().into()
}

fn put_orders(cql: &Blocking, keys: std::ops::Range<i32>, value: &str) {
    keys.for_each(|k| {
        script(cql, &format!("INSERT INTO shop.orders (k, c, v) VALUES ({k}, 1, '{value}') USING TIMESTAMP 100"))
    });
}

fn orders(cql: &Blocking, table: &str) -> Vec<Vec<String>> {
    cql.rows(&format!("SELECT * FROM shop.{table}")).unwrap()
}

#[test]
fn a_table_comes_back_from_s3_as_it_was_before_a_slow_clients_mass_delete_while_a_node_is_down() {
    let sandboxes = Sandboxes::new("time_s3", 3);
    let Some(s3) = S3::start(&sandboxes.home) else { return };
    let mut cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    let (cql, [n1, n3]) = (sandboxes.cql(1, Config::default()), [0, 2].map(|index| cluster.clients().remove(index)));
    let command = |line: &str| s3.backup(&n1, line);
    script(&cql, SHOP);
    fails_with(&mut command(FOLLOW), &["K0766", "kula backup archive --all"]);
    succeeds(&mut kula(&n1, "backup archive --keyspace shop"));
    let _follower = Follower::start(&sandboxes.home, "follower", &|line| s3.backup(&n3, line));
    put_orders(&cql, 0..20, "in the backup");
    script(&cql, "UPDATE shop.n SET n = n + 10 WHERE k = 1");
    succeeds(&mut command("create --to"));

    // The follower loses the node that serves it, and goes on at another.
    cluster.kill(3);
    cluster.wait_down(3);
    put_orders(&cql, 20..40, "in the archive");
    script(
        &cql,
        "DELETE FROM shop.orders WHERE k = 3; UPDATE shop.n SET n = n + 5 WHERE k = 1; ALTER TABLE shop.orders ADD w int",
    );
    script(&cql, "UPDATE shop.orders SET w = 7 WHERE k = 4 AND c = 1");
    let (before, acknowledged) = (orders(&cql, "orders"), SystemTime::now());
    wait_for("the archive", HANG, || newest(&command) > Some(acknowledged + Duration::from_secs(2)));
    // The delete's timestamp lies long before the backup.
    let mistaken = SystemTime::now();
    let keys = Vec::from_iter((0..40).map(|k| k.to_string())).join(", ");
    script(
        &cql,
        &format!(
            "DELETE FROM shop.orders USING TIMESTAMP 101 WHERE k IN ({keys}); UPDATE shop.n SET n = n + 100 WHERE k = 1"
        ),
    );
    let deleted = SystemTime::now();
    wait_for("the archive", HANG, || newest(&command) > Some(deleted + Duration::from_secs(1)));

    let changes = succeeds(command("changes --table shop.orders --key 25 --from").args(["--output", "json"]));
    let changes: Vec<Value> = changes.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    assert_eq!(Vec::from_iter(changes.iter().map(|it| &it["changes"][0]["do"])), ["insert", "delete_partition"]);
    assert!(time(&changes[1]["by"]) >= mistaken);
    let asked = humantime::format_rfc3339_micros(mistaken);
    let restored = json_of(&mut command(&format!("restore --table shop.orders --as before --time {asked} --from")));
    assert!(
        time(&restored["complete_until"]) >= acknowledged && time(&restored["nothing_after"]) <= mistaken,
        "{restored}"
    );
    assert_eq!((orders(&cql, "before"), orders(&cql, "orders").len()), (before, 1));
    succeeds(&mut command(&format!("restore --table shop.n --as n_before --time {asked} --from")));
    assert_eq!(orders(&cql, "n_before"), [["1", "15"]]);
    let other = changes[1]["by"].as_str().unwrap();
    fails_with(
        &mut command(&format!("restore --table shop.orders --as before --time {other} --from")),
        &["needs an empty table"],
    );
    fails_with(
        &mut command(&format!("restore --table kv.default --as d --time {asked} --from")),
        &["K0765", "was not archived"],
    );
}

#[test]
fn a_new_cluster_gets_the_data_and_the_schema_of_a_time_across_killed_and_double_followers() {
    let (old, new) = (Sandbox::new("time_old"), Sandboxes::new("time_new", 2));
    let (node, store) = (Node::start(&old, &[]), store_in(&old));
    let command = |line: &str| backup(&node, line, &store);
    let cql = Blocking::connect(&format!("{}:9042", old.address), Config::default()).unwrap();
    succeeds(&mut kula(&node, "backup archive --all"));
    let first = Follower::start(&old, "first", &command);
    succeeds(&mut command("create --to"));
    settled(&command, &node);
    // Each later follower's branch begins with this chunk, and the backup cannot make up for it.
    let chunk = trouble::newest_chunk(&old);
    // All of this is newer than the backup, and some of it is written while no follower runs.
    script(&cql, SHOP);
    put_orders(&cql, 0..10, "truncated");
    drop(first);
    script(&cql, "TRUNCATE shop.orders; UPDATE shop.n SET n = n + 2 WHERE k = 1");
    put_orders(&cql, 5..15, MARK);
    let (mut second, _third) = (Follower::start(&old, "second", &command), Follower::start(&old, "third", &command));
    ["one", "two"].into_iter().for_each(|value| write(&node, "PUT", "/kv/kv/default/both", &[], value));
    script(&cql, "UPDATE shop.n SET n = n + 3 WHERE k = 1");
    let (before, asked) = (orders(&cql, "orders"), settled(&command, &node));
    script(&cql, "DROP KEYSPACE shop");
    settled(&command, &node);
    kill_process(Pid::from_child(&second.process), Signal::TERM).unwrap();
    assert!(second.process.wait().unwrap().success());
    assert!(succeeds(&mut command("changes --table shop.orders --key 7 --from")).contains("drop"));
    assert!(succeeds(&mut command("verify --from")).contains("and the archive (chunks:"));
    assert_nowhere(&old.directory.join("store"), MARK);

    let cluster = Cluster::start(&new);
    cluster.wait_linked();
    let restore = |time: &str| {
        let mut command = backup(cluster.node(1), "restore --from", &store);
        command.args(["--time", time]);
        command
    };
    for (time, code, words) in [
        (&asked[..19], 2, "has no zone"),
        ("yesterday", 2, "a time is written as"),
        ("2020-01-01 00:00:00+01:00", 1, "the earliest restorable time is"),
        ("2999-01-01T00:00:00Z", 1, "the latest restorable time is"),
    ] {
        let (ended, said) = run(&mut restore(time));
        assert!(ended == Some(code) && said.contains(words), "{time}: {said}");
    }
    let cql = new.cql(1, Config::default());
    let whole = fs::read(&chunk).unwrap();
    fs::write(&chunk, &whole[1..]).unwrap();
    fails_with(&mut restore(&asked), &["K0765", "is damaged"]);
    fails_with(&mut command("verify --from"), &["K0755"]);
    assert!(succeeds(&mut command("list --from")).contains("until a new backup is made"));
    fs::write(&chunk, whole).unwrap();
    succeeds(&mut command("verify --from"));

    // The setting alone leaves a cluster new.
    succeeds(&mut kula(cluster.node(1), "backup archive --all"));
    assert!(succeeds(&mut restore(&asked)).contains("and none that began after"));
    assert_eq!((orders(&cql, "orders"), orders(&cql, "n")), (before, vec![vec!["1".into(), "5".into()]]));
    assert_eq!(cluster.node(2).get("/kv/kv/default/both").status, 300);
    assert!(!new.of(1).data().join("replay").exists());
}

#[test]
fn a_lost_log_is_a_gap_that_asks_for_a_backup_and_a_prune_frees_the_chain_before_it() {
    let sandbox = Sandbox::new("time_gap");
    let (node, store, client) = (Node::start(&sandbox, &[]), store_in(&sandbox), Client::new(&sandbox.address));
    let command = |line: &str| backup(&client, &line.replace("follow", "follow --overlap 0s"), &store);
    succeeds(&mut kula(&node, "backup archive --all"));
    let mut follower = Follower::start(&sandbox, "follower", &command);
    succeeds(&mut command("create --to"));
    write(&node, "PUT", "/kv/kv/default/key", &[], "before the gap");
    let before = settled(&command, &node);
    node.kill();
    fs::remove_dir_all(sandbox.data().join("changes")).unwrap();
    let node = Node::start(&sandbox, &[]);
    follower.wait_until_it_says("GAP");
    wait_for("a new chain", HANG, || succeeds(&mut command("list --from")).contains("until a new backup is made"));
    assert!(succeeds(&mut command("list --from")).contains("then a GAP"));
    succeeds(&mut command(&format!("restore --table kv.default --as one --time {before} --from")));
    assert_eq!(node.get("/kv/kv/one/key").text(), "before the gap");

    succeeds(&mut command("create --to"));
    let after = settled(&command, &node);
    assert!(json_of(&mut command("prune --keep-last 1 --from"))["chunks"].as_u64() > Some(1));
    fails_with(&mut command(&format!("restore --table kv.default --as two --time {before} --from")), &["K0765"]);
    succeeds(&mut command(&format!("restore --table kv.one --as two --time {after} --from")));
    assert_eq!(node.get("/kv/kv/two/key").text(), "before the gap");
    let repeated = format!("restore --table kv.one --as two --time {after} --from");
    fails_with(&mut command(&repeated), &["was restored to this time already"]);

    let mut harmed = Follower::start(&sandbox, "harmed", &|line| backup(&client, line, &format!("{store}.harmed")));
    // The first backup writes the second copy of the header.
    assert!(backup(&client, "create --to", &format!("{store}.harmed")).output().unwrap().status.success());
    fs::remove_file(sandbox.directory.join("store.harmed/kula-backup")).unwrap();
    kill_process(Pid::from_child(&harmed.process), Signal::TERM).unwrap();
    assert_eq!(harmed.process.wait().unwrap().code(), Some(0), "one copy of the header is enough");

    let mut other = Follower::start(&sandbox, "other", &|line| backup(&client, line, &format!("{store}.other")));
    fs::rename(sandbox.directory.join("store.other"), sandbox.directory.join("moved")).unwrap();
    kill_process(Pid::from_child(&other.process), Signal::TERM).unwrap();
    assert_eq!(other.process.wait().unwrap().code(), Some(1));
    other.wait_until_it_says("was emptied, moved or replaced");
    succeeds(&mut kula(&node, "backup archive --off"));
    assert_eq!(follower.process.wait().unwrap().code(), Some(1));
}

#[test]
fn two_followers_divide_an_archive_and_a_keyspace_with_one_copy_holds_no_other_back() {
    let sandboxes = Sandboxes::new("time_parts", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    let (cql, node, store) =
        (sandboxes.cql(1, Config::default()), cluster.clients().remove(0), store_in(&sandboxes.home));
    let command = |line: &str| backup(&node, line, &store);
    script(&cql, SHOP);
    script(&cql, &SHOP.replace("shop", "single").replace('3', "1"));
    succeeds(&mut kula(&node, "backup archive --all"));
    let followers = [1, 2].map(|part| {
        let of_part = |line: &str| command(&line.replace("follow", &format!("follow --part {part}/2")));
        Follower::start(&sandboxes.home, &format!("part{part}"), &of_part)
    });
    succeeds(&mut command("create --to"));
    cluster.kill(3);
    cluster.wait_down(3);
    put_orders(&cql, 0..30, "in the outage");
    let (before, asked) = (orders(&cql, "orders"), settled(&command, &node));
    followers.iter().for_each(|follower| follower.wait_until_it_says("keyspace single is behind"));
    assert!(succeeds(&mut command("list --from")).contains("NOT ALL KEYSPACES"));
    let seconds = |name: &str| {
        let (metrics, start) = (node.get("/metrics").text(), format!("kula_backup_{name}_timestamp_seconds "));
        metrics.lines().find_map(|line| line.strip_prefix(&start)).unwrap().parse::<u64>().unwrap()
    };
    assert!(seconds("all_restorable") < seconds("restorable"));
    succeeds(&mut command(&format!("restore --table shop.orders --as before --time {asked} --from")));
    assert_eq!(orders(&cql, "before"), before);
}

#[test]
fn only_a_superuser_follows_and_the_roles_are_those_of_the_time() {
    let (old, new) = (Secure::up("time_roles", 1), Secure::up("time_roles_new", 1));
    let store = store_in(&old.0);
    let command_at = |cluster: &Secure, line: &str| {
        let mut command = cluster.kula(&format!("backup {line}"));
        command.arg(&store).env("KULA_BACKUP_PASSPHRASE", MARK);
        command
    };
    let command = |line: &str| command_at(&old, line);
    succeeds(&mut old.kula("backup archive --all"));
    let _follower = Follower::start(&old.0, "follower", &command);
    succeeds(&mut command("create --to"));
    let mut create = old.kula("role create annabel --password").stdin(Stdio::piped()).spawn().unwrap();
    writeln!(create.stdin.take().unwrap(), "{MARK}-password").unwrap();
    assert!(create.wait().unwrap().success());
    succeeds(&mut old.kula("grant ALL on everything to annabel"));
    let granted = SystemTime::now();
    let as_annabel = |mut command: Command| {
        command.args(["--user", "annabel"]).env("KULA_PASSWORD", format!("{MARK}-password"));
        command
    };
    fails_with(&mut as_annabel(command(FOLLOW)), &["K0152", "superuser"]);
    fails_with(&mut as_annabel(old.kula("backup archive --off")), &["K0152", "superuser"]);
    wait_for("the archive", HANG, || newest(&command) > Some(granted + Duration::from_secs(1)));
    let asked = humantime::format_rfc3339_micros(newest(&command).unwrap());
    succeeds(&mut old.kula("role drop annabel --yes"));
    let dropped = SystemTime::now();
    wait_for("the archive", HANG, || newest(&command) > Some(dropped));
    assert!(old.log(1).contains("FOLLOW THE ARCHIVE") && !old.log(1).contains("restorable"));
    assert_nowhere(&old.0.directory.join("store"), "annabel");
    succeeds(&mut command_at(&new, &format!("restore --time {asked} --old-access --from")));
    succeeds(&mut as_annabel(new.kula("put key value")));
    let limited = Secure::up("time_roles_limited", 1);
    assert!(succeeds(&mut command_at(&limited, &format!("restore --time {asked} --from"))).contains("annabel"));
    fails_with(&mut as_annabel(limited.kula("put key value")), &["K0151"]);
}

#[test]
fn the_archive_of_another_cluster_is_restored_and_verified_only_on_request() {
    let sandboxes = ["time_staging", "time_production", "time_heir"].map(Sandbox::new);
    let ([staging, production, heir], store) =
        (sandboxes.each_ref().map(|it| Node::start(it, &[])), store_in(&sandboxes[0]));
    let (other, own) = (|line: &str| backup(&staging, line, &store), |line: &str| backup(&production, line, &store));
    let created = |command: Commands| json_of(&mut command("create --to"))["cluster_id"].as_str().unwrap().to_owned();
    succeeds(&mut kula(&staging, "backup archive --all"));
    let _follower = Follower::start(&sandboxes[0], "follower", &other);
    let other_id = created(&other);
    write(&staging, "PUT", "/kv/kv/default/key", &[], "staging");
    let time = settled(&other, &staging);
    let own_id = created(&own);
    let restore = format!("restore --table kv.default --as old --time {time}");
    fails_with(&mut own(&format!("{restore} --from")), &["K0760", "--cluster"]);
    succeeds(&mut own(&format!("{restore} --cluster {other_id} --from")));
    assert_eq!(production.get("/kv/kv/old/key").text(), "staging");
    for line in [format!("restore --cluster {other_id} --from"), "create --to".into(), format!("{restore} --from")] {
        succeeds(&mut backup(&heir, &line, &store));
    }
    assert_eq!(heir.get("/kv/kv/old/key").text(), "staging");
    let has_chunks = |id| json_of(&mut own(&format!("verify --cluster {id} --from")))["chunks"] != 0;
    assert_eq!([own_id, other_id].map(has_chunks), [false, true]);
}
