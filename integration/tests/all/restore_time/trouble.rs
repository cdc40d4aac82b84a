//! Restores and followers that meet damage, downtime, masks, signals or a new setting.

use super::*;
use crate::backup_s3::Fault;

/// The last chunk of the newest volume.
pub fn newest_chunk(sandbox: &Sandbox) -> PathBuf {
    files(&sandbox.directory.join("store/chunks"))
        .into_iter()
        .filter(|it| it.to_string_lossy().contains("/00000"))
        .max()
        .unwrap()
}

fn shop(sandbox: &Sandbox, node: &Client) -> Blocking {
    let cql = Blocking::connect(&format!("{}:9042", sandbox.address), Config::default()).unwrap();
    script(&cql, SHOP);
    succeeds(&mut kula(node, "backup archive --all"));
    cql
}

/// Lets the clock move on, which gives writes times of their own in the logs, and returns the time in the middle.
fn time_between() -> String {
    let middle = SystemTime::now() + Duration::from_millis(1_800);
    wait_for("the clock", HANG, || SystemTime::now() > middle + Duration::from_millis(1_800));
    humantime::format_rfc3339_micros(middle).to_string()
}

#[test]
fn an_older_backup_and_another_follower_stand_in_for_damaged_ones() {
    let (old, new) = (Sandbox::new("stand_in"), Sandbox::new("stand_in_new"));
    let (node, store) = (Node::start(&old, &[]), store_in(&old));
    let (cql, command) = (shop(&old, &node), |line: &str| backup(&node, line, &store));
    let _followers = ["first", "second"].map(|name| Follower::start(&old, name, &command));
    let older = json_of(&mut command("create --to"))["backup"].take();
    put_orders(&cql, 0..10, "kept");
    let newer = json_of(&mut command("create --to"))["backup"].take();
    let (before, asked) = (orders(&cql, "orders"), humantime::format_rfc3339_micros(SystemTime::now()));
    script(&cql, "DELETE FROM shop.orders WHERE k = 1");
    settled(&command, &node);
    files(&old.directory.join("store/data")).iter().for_each(|object| fs::write(object, "x").unwrap());
    for (name, options) in [("latest", String::new()), ("timed", format!("--accept-loss --time {asked} "))] {
        let said = succeeds(&mut command(&format!("restore --table shop.orders --as {name} {options}--from")));
        assert!(said.contains("stand in") && said.contains("K0755"), "{said}");
        assert_eq!(orders(&cql, name), before);
    }
    let as_it_is =
        format!("restore --table shop.orders --as short --accept-loss --backup {} --from", newer.as_str().unwrap());
    assert_eq!(run(&mut command(&as_it_is)).0, Some(3));
    let heir = Node::start(&new, &[]);
    let restored = json_of(&mut backup(&heir, "restore --from", &store));
    assert_eq!((&restored["backup"], &restored["tables"]["shop.orders"]["partitions"]), (&older, &10.into()));

    // One of the two branches is the first choice, so each is damaged in turn.
    let last = newest_chunk(&old).file_name().unwrap().to_str().unwrap()[..10].to_owned();
    settled(&command, &node);
    let (asked, mut detours) = (settled(&command, &node), 0);
    settled(&command, &node);
    let chunks = files(&old.directory.join("store/chunks"));
    for (number, chunk) in chunks.iter().filter(|it| it.to_string_lossy().contains(&format!("/{last}."))).enumerate() {
        let whole = fs::read(chunk).unwrap();
        fs::write(chunk, "x").unwrap();
        let from = older.as_str().unwrap();
        let line = format!("restore --table shop.orders --as t{number} --time {asked} --backup {from} --from");
        detours += usize::from(succeeds(&mut command(&line)).contains("another source"));
        assert_eq!(orders(&cql, &format!("t{number}")), orders(&cql, "orders"));
        fs::write(chunk, whole).unwrap();
    }
    assert_eq!(detours, 1);
}

#[test]
fn a_row_that_came_and_went_while_the_follower_was_down_is_restored() {
    let sandboxes = Sandboxes::new("time_down", 3);
    let cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    let (node, store) = (cluster.clients().remove(0), store_in(&sandboxes.home));
    let (cql, command) = (shop(sandboxes.of(1), &node), |line: &str| backup(&node, line, &store));
    let follower = Follower::start(&sandboxes.home, "first", &command);
    succeeds(&mut command("create --to"));
    settled(&command, &node);
    drop(follower);
    put_orders(&cql, 0..3, "brief");
    write(&node, "PUT", "/kv/kv/default/key", &[], "brief");
    let (before, asked) = (orders(&cql, "orders"), time_between());
    script(&cql, "DELETE FROM shop.orders WHERE k = 1");
    write(&node, "PUT", "/kv/kv/default/key", &[], "later");
    let _follower = Follower::start(&sandboxes.home, "second", &command);
    settled(&command, &node);
    for table in ["shop.orders", "kv.default"] {
        succeeds(&mut command(&format!("restore --table {table} --as before --time {asked} --from")));
    }
    assert_eq!((orders(&cql, "before"), node.get("/kv/kv/before/key").text()), (before, "brief".into()));
}

#[test]
fn a_restore_adds_or_names_each_mask_and_names_the_views_that_it_creates() {
    let (old, new) = (Sandbox::new("restore_masks"), Sandbox::new("restore_masks_new"));
    let (node, store) = (Node::start(&old, &[]), store_in(&old));
    let (cql, command) = (shop(&old, &node), |line: &str| backup(&node, line, &store));
    let masks =
        |table: &str| cql.rows(&format!("DESCRIBE TABLE shop.{table}")).unwrap()[0].concat().matches("MASKED").count();
    put_orders(&cql, 0..3, "secret");
    script(
        &cql,
        "CREATE MATERIALIZED VIEW shop.by_c AS SELECT * FROM shop.orders WHERE k IS NOT NULL AND c IS NOT NULL PRIMARY KEY (c, k)",
    );
    let clear = format!("--backup {}", json_of(&mut command("create --to"))["backup"].as_str().unwrap());
    let restore =
        |name: &str| succeeds(&mut command(&format!("restore --table shop.orders --as {name} {clear} --from")));
    script(&cql, "DROP MATERIALIZED VIEW shop.by_c; ALTER TABLE shop.orders RENAME c TO d");
    script(
        &cql,
        "ALTER TABLE shop.orders ALTER v MASKED WITH mask_inner(1, 1); ALTER TABLE shop.orders ALTER d MASKED WITH DEFAULT",
    );
    succeeds(&mut command("create --to"));
    let said = restore("before");
    assert!(said.contains("has on: c, v") && !said.contains("WITHOUT A MASK") && masks("before") == 2, "{said}");
    script(&cql, &format!("{} DROP TABLE shop.before", said.lines().find(|line| line.contains("DROP MAT")).unwrap()));

    script(&cql, "DROP TABLE shop.orders");
    assert!(restore("gone").contains("has on: c, v") && masks("gone") == 2);
    script(&cql, "CREATE TABLE shop.orders (k int, d int, v text, PRIMARY KEY (k, d))");
    succeeds(&mut kula(&node, "table restore shop.orders"));
    assert_eq!(masks("orders"), 2);
    script(
        &cql,
        "DROP TABLE shop.orders; CREATE TABLE shop.orders (k int PRIMARY KEY, v int MASKED WITH mask_replace(7))",
    );
    assert!(restore("retyped").contains("has on: c, v") && masks("retyped") == 2);
    script(&cql, "DROP TABLE shop.orders");
    succeeds(&mut command("create --to"));
    let heir = Node::start(&new, &[]);
    let restored = json_of(&mut backup(&heir, &format!("restore {clear} --from"), &store));
    assert_eq!(restored["added_masks"], serde_json::json!(["shop.orders.c", "shop.orders.v"]));
    let masked =
        "SELECT column_name FROM system_schema.column_masks WHERE keyspace_name = 'shop' AND table_name = 'orders'";
    assert_eq!(crate::columns::cql(&heir).rows(masked).unwrap(), [["c"], ["v"]]);
}

#[test]
fn a_follower_outlasts_a_hangup_under_nohup_and_the_list_shows_what_a_new_setting_took_out() {
    let sandbox = Sandbox::new("time_setting");
    let (node, store) = (Node::start(&sandbox, &[]), store_in(&sandbox));
    let (_cql, command) = (shop(&sandbox, &node), |line: &str| backup(&node, line, &store));
    let follower = Follower::start(&sandbox, "follower", &|line| {
        let (plain, mut nohup) = (command(line), Command::new("nohup"));
        nohup.arg(plain.get_program()).args(plain.get_args());
        nohup.envs(plain.get_envs().filter_map(|(name, value)| Some((name, value?))));
        nohup
    });
    kill_process(Pid::from_child(&follower.process), Signal::HUP).unwrap();
    succeeds(&mut command("create --to"));
    settled(&command, &node);
    crate::tls::fails_with(&mut kula(&node, "backup archive --keyspace kv"), &["shop", "--yes"]);
    let said = succeeds(&mut kula(&node, "backup archive --keyspace kv --yes"));
    assert!(said.contains("NO LONGER ARCHIVED") && said.contains("--keyspace shop --keyspace kv"), "{said}");
    wait_for("a new chain", HANG, || json_of(&mut command("list --from"))["archive"]["needs_backup"] == true);
    succeeds(&mut command("create --to"));
    settled(&command, &node);
    let listed = succeeds(&mut command("list --from"));
    assert!(listed.contains("of all tables\n  then a GAP") && listed.contains("of the tables of kv"), "{listed}");
}

#[test]
fn a_follower_outlasts_each_refusal_of_its_bucket() {
    let sandbox = Sandbox::new("time_refusals");
    let Some(s3) = S3::start(&sandbox) else { return };
    let node = Node::start(&sandbox, &[]);
    let (_cql, command) = (shop(&sandbox, &node), |line: &str| s3.backup(&node, line));
    let mut follower = Follower::start(&sandbox, "follower", &command);
    let refusals = [(403, "AccessDenied"), (400, "KMS.ThrottlingException"), (404, "NoSuchBucket"), (307, "")];
    s3.plan(&refusals.map(|(status, code)| ("PUT", Fault::Refuse(status, code))));
    follower.wait_until_it_says("takes chunks again");
    s3.plan(&[("HEAD", Fault::Refuse(403, ""))]);
    kill_process(Pid::from_child(&follower.process), Signal::TERM).unwrap();
    assert!(follower.process.wait().unwrap().success(), "a refused check does not mean that the store was emptied");
}

#[test]
fn a_large_restore_without_the_follower_costs_other_tables_no_time_and_says_what_it_costs_its_own() {
    let sandbox = Sandbox::new("unfollowed_restore");
    let small = ["--set", "changes.total=1MiB", "--set", "storage.commitlog_segment=256KiB"];
    let (node, store) = (Node::start(&sandbox, &small), store_in(&sandbox));
    let (cql, command) = (shop(&sandbox, &node), |line: &str| backup(&node, line, &store));
    script(&cql, "CREATE TABLE shop.big (k int PRIMARY KEY, v text)");
    (0..100).for_each(|k| script(&cql, &format!("INSERT INTO shop.big (k, v) VALUES ({k}, '{}')", "x".repeat(30_000))));
    let follower = Follower::start(&sandbox, "first", &command);
    succeeds(&mut command("create --to"));
    settled(&command, &node);
    drop(follower);

    put_orders(&cql, 0..10, "in the break");
    // The last mark before the break is near this time too, and lacks the orders.
    let within = humantime::format_rfc3339_micros(SystemTime::now() + Duration::from_secs(1)).to_string();
    let before = orders(&cql, "orders");
    time_between();
    script(&cql, "DELETE FROM shop.orders WHERE k = 1");
    let said = succeeds(&mut command("restore --table shop.big --as scratch --from"));
    assert!(said.contains("GAP in shop.scratch"), "{said}");
    // The node trims its log once a second.
    time_between();
    let follower = Follower::start(&sandbox, "second", &command);
    follower.wait_until_it_says("table shop.scratch has a GAP");
    let after = settled(&command, &node);
    let restore =
        |table, name, time: &str| command(&format!("restore --table shop.{table} --as {name} --time {time} --from"));
    succeeds(&mut restore("orders", "early", &within));
    succeeds(&mut restore("orders", "late", &after));
    assert_eq!((orders(&cql, "early"), orders(&cql, "late")), (before, orders(&cql, "orders")));
    fails_with(&mut restore("scratch", "again", &after), &["K0765", "dropped rows"]);

    succeeds(&mut command("create --to"));
    succeeds(&mut restore("scratch", "again", &settled(&command, &node)));
    assert_eq!(orders(&cql, "again").len(), 100);
    assert!(succeeds(&mut kula(&node, "backup archive --keyspace shop --keyspace kv")).contains("GAP for ALL"));
}
