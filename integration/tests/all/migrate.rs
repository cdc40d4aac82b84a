//! `kula migrate` between two clusters of Kula, and files with timestamps. `integration/migration` has a real Cassandra.

use crate::{
    backup::json_of,
    cluster::{Cluster, Sandboxes, wait_for},
    columns::cql,
    harness::{Client, HANG, Node, Sandbox, binary},
    restore_table::{kula, script},
    tls::{fails_with, run, succeeds},
};
use kula_cql::client::Blocking;
use std::{
    fs,
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

const SHOP: &str = "
    CREATE KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy', 'dc1': 3};
    CREATE TYPE shop.z (n int);
    CREATE TYPE shop.a (\"It's\" text, z frozen<z>);
    CREATE TABLE shop.t (k text, c int, s list<int> STATIC, v text, l list<int>, e set<text>, m map<int, text>, u a,
        f frozen<list<int>>, PRIMARY KEY (k, c)) WITH CLUSTERING ORDER BY (c DESC) AND gc_grace_seconds = 5 AND comment = 'it''s';
    CREATE INDEX ON shop.t (v) USING 'sai';
    CREATE TABLE shop.n (k int, c int, s counter STATIC, n counter, PRIMARY KEY (k, c));
    INSERT INTO shop.t (k, c, v, l, e, m, u, f) VALUES ('all', 1, '', [1, 1], {'a'}, {1: 'a'}, {z: {n: 1}}, []) USING TIMESTAMP 10;
    UPDATE shop.t USING TIMESTAMP 20 AND TTL 90000 SET l = [0] + l, e = e + {'b'}, m[2] = 'b', u.\"It's\" = 'b' WHERE k = 'all' AND c = 1;
    UPDATE shop.t USING TIMESTAMP 30 SET l = l + [2], s = s + [5] WHERE k = 'all' AND c = 1;
    INSERT INTO shop.t (k, c) VALUES ('all', 2);
    INSERT INTO shop.t (k, s) VALUES ('only static', [1]) USING TIMESTAMP -5;
    UPDATE shop.n SET s = s + 7, n = n - 4 WHERE k = 1 AND c = 1;
    UPDATE shop.n SET n = n + 0 WHERE k = 1 AND c = 2";

/// All that CQL shows of the keyspace, with each TTL of 25 hours as `89...`.
fn shown(cql: &Blocking) -> Vec<String> {
    let times =
        ["s", "v", "l", "e", "m", "u", "f"].map(|column| format!("{column}, writetime({column}), ttl({column})"));
    let rows = cql.rows(&format!("SELECT k, c, {} FROM shop.t", times.join(", "))).unwrap();
    let rows = rows.into_iter().chain(cql.rows("SELECT * FROM shop.n").unwrap());
    let round = |word: &str| match word.trim_matches(|it: char| !it.is_ascii_digit()).parse() {
        Ok(89_000..=90_002) => "89...".to_owned(),
        _ => word.to_owned(),
    };
    rows.map(|row| Vec::from_iter(row.join(" | ").split(' ').map(round)).join(" ")).collect()
}

fn migrate(node: &Client, sandbox: &Sandbox, line: &str) -> Command {
    let mut command = kula(node, &format!("migrate {line} --keyspace shop"));
    command.current_dir(&sandbox.directory);
    command
}

#[test]
fn every_kind_of_cell_moves_there_and_back_and_differences_are_named_and_mended() {
    let (old, new) = (Sandbox::new("migrate_old"), Sandbox::new("migrate_new"));
    let (source, target) = (Node::start(&old, &[]), Node::start(&new, &["--set", "node.dc=north"]));
    let (there, here) = (cql(&source), cql(&target));
    script(&there, SHOP);
    let from = |line: &str| migrate(&target, &new, &format!("{line} --from {}", old.address));
    let checked = succeeds(&mut from("check"));
    assert!(checked.contains("table n (n, s): counters") && checked.contains("table t (l, s): lists"), "{checked}");
    fails_with(&mut from("verify"), &["K0921", "no table"]);
    fails_with(&mut from("copy --dc dc1=south"), &["K0921", "south", "north"]);
    fails_with(&mut migrate(&source, &new, &format!("copy --from {}", old.address)), &["K0921", "same cluster"]);
    fails_with(
        &mut migrate(&target, &new, &format!("copy --from {},{}", old.address, new.address)),
        &["K0921", "one cluster"],
    );
    for _ in 0..2 {
        assert_eq!(json_of(&mut from("copy"))["rows"], 7);
        assert_eq!(shown(&here), shown(&there));
    }
    let definitions = |cql: &Blocking| cql.rows("DESCRIBE KEYSPACE shop").unwrap().split_off(1);
    assert_eq!(definitions(&here), definitions(&there));
    assert_eq!(json_of(&mut from("verify"))["later"], 0);

    script(
        &there,
        "UPDATE shop.t SET e = {'new'}, l = l + [3] WHERE k = 'all' AND c = 1; DELETE FROM shop.t WHERE k = 'only static'",
    );
    script(
        &here,
        "UPDATE shop.t SET v = 'newer' WHERE k = 'all' AND c = 2; UPDATE shop.n SET n = n + 1 WHERE k = 1 AND c = 1",
    );
    let named = [
        "t k = 'all' AND c = 1: ",
        "t k = 'only static' (static columns): only in the target",
        "n k = 1 AND c = 1: n:",
    ];
    fails_with(&mut from("verify"), &[&named[..], &["K0922", "differ: 4"]].concat());
    fails_with(&mut from("verify --fix"), &["differ: 2", "c = 2: v: another value", "--overwrite"]);
    succeeds(&mut from("verify --overwrite"));
    assert_eq!(shown(&here), shown(&there));

    script(&here, "UPDATE shop.n SET s = s - 100 WHERE k = 1; INSERT INTO shop.t (k, c, l) VALUES ('back', 1, [1, 2])");
    let back = succeeds(&mut migrate(&target, &new, &format!("copy --to {}", old.address)));
    assert!(back.contains("compared shop"), "{back}");
    assert_eq!(shown(&there), shown(&here));
}

#[test]
fn a_copy_resumes_after_a_kill_and_after_its_source_has_gone_and_a_delete_on_both_sides_stays() {
    const ROWS: usize = 600;
    let (old, new) = (Sandbox::new("migrate_kills_old"), Sandboxes::new("migrate_kills_new", 3));
    let (mut source, mut cluster) = (Node::start(&old, &[]), Cluster::start(&new));
    cluster.wait_linked();
    let there = cql(&source);
    script(&there, SHOP);
    for rows in Vec::from_iter(0..ROWS).chunks(50) {
        let inserts =
            rows.iter().map(|row| format!("INSERT INTO shop.t (k, c, l) VALUES ('{}', {row}, [1, 2]);", row % 7));
        there.query(&format!("BEGIN UNLOGGED BATCH {} APPLY BATCH", inserts.collect::<String>())).unwrap();
    }
    let (at, here) = (Client::new(&new.of(1).address), cql(cluster.node(1)));
    let copy = |rate| {
        migrate(&at, &new.home, &format!("copy --from {} --rate {rate} --parallel 2 --patience 3s", old.address))
    };
    let stored = || {
        let checkpoint =
            serde_json::from_slice(&fs::read(new.home.directory.join("shop.kula-copy")).unwrap_or_default());
        checkpoint.map_or(0, |it: serde_json::Value| it["tables"]["t"]["tally"]["counts"]["read"].as_u64().unwrap_or(0))
    };
    let grace = || {
        here.rows("SELECT gc_grace_seconds FROM system_schema.tables WHERE keyspace_name = 'shop' AND table_name = 't'")
    };

    let mut killed = copy(4).spawn().unwrap();
    wait_for("a checkpoint", HANG, || stored() > 0);
    fails_with(&mut copy(4), &["K0910", "another kula migrate"]);
    killed.kill().and_then(|()| killed.wait()).unwrap();
    assert_eq!(grace().unwrap(), [["864001"]]);
    // The source has not got this delete yet.
    script(&here, "DELETE FROM shop.t WHERE k = '3'");

    let before = stored();
    let (code, said) = std::thread::scope(|scope| {
        let abandoned = scope.spawn(|| run(&mut copy(4)));
        wait_for("further rows", HANG, || stored() > before);
        source.kill();
        abandoned.join().unwrap()
    });
    assert!(code == Some(4) && said.contains("K0920") && said.contains("resumes from shop.kula-copy"), "{said}");

    source = Node::start(&old, &[]);
    cluster.kill(3);
    cluster.wait_down(3);
    let said = succeeds(&mut copy(0));
    assert!(said.contains("resuming") && stored() == 0, "{said}");
    assert!(said.contains(&format!("rows: {}", ROWS + 7)), "no row is counted twice: {said}");
    let there = cql(&source);
    script(&there, "DELETE FROM shop.t WHERE k = '3'");
    assert_eq!((shown(&here), grace().unwrap()), (shown(&there), vec![vec!["5".to_owned()]]));
}

#[test]
fn large_rows_behind_small_ones_are_read_in_smaller_pages_and_a_refused_row_is_named() {
    let (old, new) = (Sandbox::new("migrate_large_old"), Sandbox::new("migrate_large_new"));
    let (source, target) = (Node::start(&old, &[]), Node::start(&new, &[]));
    let (there, here) = (cql(&source), cql(&target));
    let keyspace = "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}";
    let table = "CREATE TABLE shop.t (k int, c int, v text, w text, PRIMARY KEY (k, c))";
    script(&there, &format!("{keyspace}; {table}"));
    script(&here, &format!("{keyspace}; {table}; CREATE INDEX ON shop.t (w) USING 'sai'"));
    let insert = there.prepare("INSERT INTO shop.t (k, c, v, w) VALUES (1, ?, ?, ?)").unwrap();
    for (c, (v, w)) in [(1, 1), (1, 1), (5 << 20, 1), (1, 600 << 10), (1, 1)].into_iter().enumerate() {
        there.execute(&insert, &[&c.to_string(), &"v".repeat(v), &"w".repeat(w)]).unwrap();
    }
    let from = |line: &str| migrate(&target, &new, &format!("{line} --from {}", old.address));
    fails_with(&mut from("copy"), &["K0921", "t k = 1 AND c = 3: ", "1 row that the target refused", "left out: 1"]);
    let file = fs::read(new.directory.join("shop.kula-copy.left-out.jsonl")).unwrap();
    let named: serde_json::Value = serde_json::from_slice(&file).unwrap();
    assert_eq!([&named["table"], &named["where"], &named["cause"]], ["t", "k = 1 AND c = 3", "refused"]);
    fails_with(&mut from("verify"), &["c = 3: missing in the target", "verdict: NOT EQUAL, in 1 row", "differ: 1"]);
    script(&there, "DELETE FROM shop.t WHERE k = 1 AND c = 3; CREATE TABLE shop.u (k int PRIMARY KEY)");
    succeeds(&mut from("copy --table u"));
    assert_eq!(
        fs::read(new.directory.join("shop.kula-copy.left-out.jsonl")).unwrap(),
        file,
        "another table's keys stay"
    );
    assert!(succeeds(&mut from("verify")).contains("verdict: no differences"));
    assert!(!new.directory.join("shop.kula-verify.left-out.jsonl").exists());
}

#[test]
fn ranges_without_a_replica_stop_no_other_table_and_the_same_command_takes_them_up() {
    const ROWS: u64 = 60;
    let (old, new) = (Sandboxes::new("migrate_gap_old", 3), Sandbox::new("migrate_gap_new"));
    let (mut cluster, target) = (Cluster::start(&old), Node::start(&new, &[]));
    cluster.wait_linked();
    let (there, here) = (cql(cluster.node(1)), cql(&target));
    script(
        &there,
        "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
        CREATE TABLE shop.t (k int PRIMARY KEY, v int); CREATE TABLE shop.u (k int PRIMARY KEY, v int)",
    );
    (0..ROWS).for_each(|k| script(&there, &format!("INSERT INTO shop.t (k, v) VALUES ({k}, 1)")));
    cluster.kill(3);
    cluster.wait_down(3);
    let copy = || migrate(&target, &new, &format!("copy --from {} --patience 5s --parallel 2", old.of(1).address));
    fails_with(&mut copy(), &["K0923", "t token(k) ", "u token(k) ", "NOT READ WHOLE"]);
    let copied = || here.rows("SELECT k FROM shop.t").unwrap().len() as u64;
    assert!(copied() < ROWS, "{}", copied());
    cluster.restart(3);
    cluster.wait_linked();
    assert_eq!((json_of(&mut copy())["by_table"][0]["written"].as_u64(), copied()), (Some(ROWS), ROWS));
}

/// A way to a node's CQL port, and the number of bytes that the node has sent through it. Like Cassandra, the node seems to
/// have no function for the timestamp of a row.
fn counted(node: &str) -> (SocketAddr, Arc<AtomicUsize>) {
    let (listener, sent, node) =
        (TcpListener::bind((node, 0)).unwrap(), Arc::new(AtomicUsize::new(0)), node.to_owned());
    let (address, count) = (listener.local_addr().unwrap(), sent.clone());
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let (server, count) = (TcpStream::connect((&*node, 9042)).unwrap(), count.clone());
            for (mut from, mut to, counts) in
                [(client.try_clone().unwrap(), server.try_clone().unwrap(), 0), (server, client, 1)]
            {
                let (count, mut buffer) = (count.clone(), vec![0; 1 << 16]);
                to.set_nodelay(true).unwrap();
                std::thread::spawn(move || {
                    while let Ok(read @ 1..) = from.read(&mut buffer) {
                        count.fetch_add(read * counts, Ordering::Relaxed);
                        if let Some(at) = buffer[..read].windows(13).position(|it| it == b"row_writetime") {
                            buffer[at] = b'n';
                        }
                        to.write_all(&buffer[..read]).ok();
                    }
                    to.shutdown(Shutdown::Both).ok();
                });
            }
        }
    });
    (address, sent)
}

#[test]
fn static_columns_and_long_keys_are_read_once_for_a_partition() {
    const ROWS: usize = 500;
    let (old, new) = (Sandbox::new("migrate_bytes_old"), Sandbox::new("migrate_bytes_new"));
    let (source, target) = (Node::start(&old, &[]), Node::start(&new, &[]));
    let there = cql(&source);
    script(
        &there,
        "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
        CREATE TABLE shop.t (k text, c int, s text STATIC, v text, PRIMARY KEY (k, c))",
    );
    let (key, value) = ("k".repeat(2_000), "v".repeat(200));
    let insert = there.prepare("INSERT INTO shop.t (k, c, v) VALUES (?, ?, ?)").unwrap();
    for row in 0..ROWS {
        there.execute(&insert, &[&format!("{key}{}", row % 2), &row.to_string(), &value]).unwrap();
    }
    there.query(&format!("UPDATE shop.t SET s = '{}' WHERE k = '{key}0'", "s".repeat(100_000))).unwrap();
    let (address, sent) = counted(&old.address.to_string());
    for (command, right) in [("copy", "written"), ("verify", "equal")] {
        let outcome = json_of(&mut migrate(&target, &new, &format!("{command} --from {address}")));
        let counts = [0, 1].map(|part| ["read", right].map(|count| outcome["by_table"][part][count].as_u64()));
        assert_eq!(counts, [[Some(ROWS as u64); 2], [Some(1); 2]], "{outcome}");
        let (sent, data) = (sent.swap(0, Ordering::Relaxed), 100_000 + 2 * key.len() + ROWS * value.len());
        assert!(sent <= 2 * data, "{command} reads {sent} bytes for {data}");
    }
}

#[test]
fn check_prints_the_copy_that_works_and_a_hidden_ttl_must_be_stated() {
    let (old, new) = (Sandbox::new("migrate_check_old"), Sandbox::new("migrate_check_new"));
    let (source, target) = (Node::start(&old, &[]), Node::start(&new, &[]));
    let (there, here) = (cql(&source), cql(&target));
    let keyspace = "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}";
    script(&here, &format!("{keyspace}; CREATE TABLE shop.clash (k text PRIMARY KEY)"));
    script(
        &there,
        &format!(
            "{keyspace}; CREATE TABLE shop.clash (k int PRIMARY KEY); CREATE TABLE shop.seen (k int PRIMARY KEY);
            CREATE TABLE shop.kept (k int PRIMARY KEY); INSERT INTO shop.kept (k) VALUES (1); INSERT INTO shop.seen (k) VALUES (1)"
        ),
    );
    let (address, _) = counted(&old.address.to_string());
    let from = |line: &str| migrate(&target, &new, &format!("{line} --from {address}"));
    let (code, checked) = run(&mut from("check"));
    assert!(code == Some(1) && checked.contains("stops a copy  table clash cannot be copied"), "{checked}");
    fails_with(&mut from("copy"), &["K0921", "table clash cannot be copied"]);
    fails_with(&mut from("copy --table seen --row-ttl sen=1"), &["K0921", "table sen"]);
    fails_with(&mut from("copy --table seen"), &["K0921", "--row-ttl seen="]);
    assert!(here.rows("SELECT * FROM shop.seen").unwrap_or_default().is_empty());
    succeeds(&mut from("check --table kept --table seen --row-ttl none"));

    let printed = checked.lines().find_map(|line| line.strip_prefix("  kula ")).unwrap();
    let mut copy = Command::new(binary());
    let copied = succeeds(
        copy.args(printed.replace("seen=TTL", "seen=2s").replace("=TTL", "=none").replace('\'', "").split(' '))
            .current_dir(&new.directory),
    );
    for line in ["kept: 1 row with only a key", "table clash, which --table"] {
        assert!(copied.contains(line), "{copied}");
    }
    wait_for("the stated TTL", HANG, || here.rows("SELECT * FROM shop.seen").unwrap().is_empty());
    assert_eq!(here.rows("SELECT * FROM shop.kept").unwrap(), [["1"]]);
}

#[test]
fn a_file_carries_timestamps_ttls_and_counters() {
    let sandbox = Sandbox::new("migrate_files");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    script(&cql, SHOP);
    let in_sandbox = |line: &str| succeeds(kula(&node, line).current_dir(&sandbox.directory));
    let (before, plain) = (shown(&cql), in_sandbox("export plain.jsonl -t shop.t"));
    for format in ["jsonl", "csv"] {
        let exported = in_sandbox(&format!("export t.{format} -t shop.t --timestamps"));
        assert_eq!(exported.lines().nth(1), plain.lines().nth(1), "the digest is that of the values");
        in_sandbox(&format!("export n.{format} -t shop.n"));
        script(&cql, "TRUNCATE shop.t; TRUNCATE shop.n");
        for _ in 0..2 {
            in_sandbox(&format!("import t.{format} -t shop.t --verify"));
            in_sandbox(&format!("import n.{format} -t shop.n --verify"));
            assert_eq!(shown(&cql), before, "{format}");
        }
    }
    script(&cql, "TRUNCATE shop.t");
    in_sandbox("import plain.jsonl -t shop.t --verify");
    let expiring = |rows: &[String]| rows.concat().matches("89...").count();
    assert!(expiring(&before) > 0 && expiring(&shown(&cql)) == expiring(&before), "{:?}", shown(&cql));
    script(
        &cql,
        "CREATE TABLE shop.e (k int PRIMARY KEY, i int); INSERT INTO shop.e (k, i) VALUES (1, blobAsInt(0x)) USING TIMESTAMP 7",
    );
    in_sandbox("export e.csv -t shop.e --timestamps");
    script(&cql, "TRUNCATE shop.e");
    in_sandbox("import e.csv -t shop.e --verify");
    assert_eq!(cql.rows("SELECT writetime(i) FROM shop.e").unwrap(), [["7"]]);
    let expired = r#"{"k":"old","c":1,"v":"x","_cells":{"v":[[5,9]]}}
{"k":"old","c":2,"e":["a","b"],"m":{"1":"a"},"u":{"It's":"a","z":{"n":1}},"_cells":{"e":[[5,9],[6]],"m":[[6]],"u":[[5,9],[6]]}}"#;
    fs::write(sandbox.directory.join("expired.jsonl"), expired).unwrap();
    script(&cql, "TRUNCATE shop.t");
    in_sandbox("import expired.jsonl -t shop.t --verify --columns");
    assert_eq!(
        cql.rows("SELECT c, e, m, u.z, writetime(e) FROM shop.t").unwrap(),
        [["2", "{'b'}", "{1: 'a'}", "{n: 1}", "[6]"]]
    );
    fs::write(sandbox.directory.join("bad.jsonl"), r#"{"k":"a","c":1,"l":[1,2],"_cells":{"l":[[5]]}}"#).unwrap();
    fails_with(
        kula(&node, "import bad.jsonl -t shop.t").current_dir(&sandbox.directory),
        &["K0901", "line 1", "_cells"],
    );
}
