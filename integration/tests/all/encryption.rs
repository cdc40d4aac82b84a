//! Encrypted data directories on real nodes: what a thief finds, wrong keys, a change of the key, and a cluster that converts.

use crate::{
    backup::{assert_nowhere, backup, files, json_of, store_in},
    cluster::{Cluster, Sandboxes, arguments, name, wait_for},
    cluster_grows::{commit, plan, wait_moved, waits},
    columns::{cql, said},
    harness::{DEADLINE, HANG, Node, Sandbox, program, refused, skip},
    load::{Load, Outcome, assert_all_there},
    restore_table::{kula, script},
    storage_tasks::run_task,
    tls::{fails_with, succeeds},
    upgrade::released,
};
use kula_cql::client::Config;
use rustix::process::Signal;
use serde_json::json;
use std::{
    collections::BTreeMap,
    fs,
    os::unix::{
        fs::{MetadataExt, PermissionsExt},
        process::ExitStatusExt,
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

/// A part of every key, value and name that must not be found.
const MARK: &str = "canary";

/// Writes a key file, and returns the value of `encryption.key` for it.
fn master_key(sandbox: &Sandbox, byte: u8) -> String {
    let path = sandbox.directory.join(format!("master{byte}.key"));
    fs::write(&path, format!("{byte:02x}").repeat(32) + "\n").unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    format!("file:{}", path.display())
}

fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    files(folder).into_iter().map(|file| (file.clone(), fs::read(file).unwrap())).collect()
}

fn sstable_tool(verb: &str, path: &Path, key: Option<&str>) -> Command {
    let mut command = program();
    command.args(["sstable", verb]).arg(path).args(key.into_iter().flat_map(|key| ["--encryption-key", key]));
    command
}

#[test]
fn nothing_planted_is_on_disk_and_another_program_decrypts_it_by_the_format_page() {
    let sandboxes = Sandboxes::new("encryption_planted", 3);
    let key = master_key(&sandboxes.home, 1);
    let setting = format!("encryption.key={key}");
    let further = ["--set", &setting, "--set", "storage.compression=none"];
    let mut cluster = Cluster::start_with(&sandboxes, &further);
    let session = sandboxes.cql(1, Config::default());
    script(
        &session,
        "CREATE KEYSPACE canary WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
        CREATE TABLE canary.t (canary_k text PRIMARY KEY, canary_v text) WITH cdc = true AND compression = {'enabled': false};
        CREATE TABLE canary.u (k text PRIMARY KEY, v text) WITH compression = {'enabled': false};
        CREATE INDEX ON canary.t (canary_v) USING 'sai';
        CREATE MATERIALIZED VIEW canary.by_v AS SELECT * FROM canary.t WHERE canary_k IS NOT NULL AND canary_v IS NOT NULL
            PRIMARY KEY (canary_v, canary_k);
        INSERT INTO canary.t (canary_k, canary_v) VALUES ('canary-flushed', 'canary-1');
        INSERT INTO canary.t (canary_k, canary_v) VALUES ('canary-voted', 'canary-2') IF NOT EXISTS;
        BEGIN BATCH INSERT INTO canary.u (k, v) VALUES ('canary-batch', 'canary-3')
            INSERT INTO canary.t (canary_k, canary_v) VALUES ('canary-batch', 'canary-3') APPLY BATCH",
    );
    let store = store_in(&sandboxes.home);
    succeeds(&mut backup(cluster.node(1), "create --to", &store));
    succeeds(&mut backup(cluster.node(1), "restore --table canary.t --as restored --from", &store));
    script(&session, "TRUNCATE canary.u");
    succeeds(&mut kula(cluster.node(1), "table restore canary.u"));
    run_task(cluster.node(1), "snapshot");
    cluster.kill(3);
    cluster.wait_down(3);
    script(&session, "INSERT INTO canary.t (canary_k, canary_v) VALUES ('canary-hinted', 'canary-4')");
    wait_for("the hint", HANG, || cluster.hints(1) > 0);
    assert!(said(&cluster.node(1).kula(&["status"])).contains("encrypted with master key"));
    let queries =
        ["t", "by_v", "restored", "u", "t WHERE canary_v = 'canary-2'"].map(|it| format!("SELECT * FROM canary.{it}"));
    let before = queries.each_ref().map(|query| session.rows(query).unwrap());
    assert_eq!(before.each_ref().map(Vec::len), [4, 4, 3, 1, 1]);
    cluster.kill_all();

    let data = sandboxes.of(1).data();
    (1..=3).for_each(|number| assert_nowhere(&sandboxes.of(number).data(), MARK));
    let shard = files(&data).into_iter().find(|file| file.to_string_lossy().ends_with("-Data.db")).unwrap();
    for path in [&data, &shard] {
        fails_with(&mut sstable_tool("verify", path, None), &["K0630"]);
        succeeds(&mut sstable_tool("verify", path, Some(&key)));
    }
    assert!(succeeds(&mut sstable_tool("stats", &data, Some(&key))).contains("canary.t"));

    if !Command::new("python3").args(["-c", "import cryptography"]).output().is_ok_and(|it| it.status.success()) {
        return skip("the Python package cryptography is missing");
    }
    for sandbox in (1..=3).map(|number| sandboxes.of(number)) {
        let stolen = sandbox.directory.join("stolen");
        fs::rename(sandbox.data(), &stolen).unwrap();
        let mut decrypt = Command::new("python3");
        decrypt.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../integration/encryption/decrypt.py"));
        succeeds(decrypt.arg(key.strip_prefix("file:").unwrap()).arg(stolen).arg(sandbox.data()));
    }
    let has_mark = |bytes: &[u8]| bytes.windows(MARK.len()).any(|window| window == MARK.as_bytes());
    let readable =
        Vec::from_iter(contents(&data).into_iter().filter(|(_, bytes)| has_mark(bytes)).map(|(file, _)| file));
    for part in ["schema.state", "commitlog", "hints", "changes", "snapshots", "-Data.db"] {
        assert!(readable.iter().any(|file| file.to_string_lossy().contains(part)), "{part} in {readable:#?}");
    }
    let _plain = Cluster::start(&sandboxes);
    let session = sandboxes.cql(2, Config::default());
    assert_eq!(queries.map(|query| session.rows(&query).unwrap()), before);
    assert!((1..=3).all(|number| !sandboxes.of(number).log().contains("state_mended")));
}

#[test]
fn a_trial_restore_writes_no_row_and_no_name_in_the_clear() {
    let sandbox = Sandbox::new("encryption_trial_restore");
    let setting = format!("encryption.key={}", master_key(&sandbox, 1));
    let (node, store) = (Node::start(&sandbox, &["--set", &setting]), store_in(&sandbox));
    script(&cql(&node), "CREATE TABLE kv.canary (k text PRIMARY KEY); INSERT INTO kv.canary (k) VALUES ('canary')");
    succeeds(&mut backup(&node, "create --to", &store));
    let [scratch, kept] = ["scratch", "kept"].map(|name| sandbox.directory.join(name));
    [&scratch, &kept].into_iter().for_each(|folder| fs::create_dir(folder).unwrap());

    // Hard links keep the bytes that the command only unlinks, as a disk does.
    wait_for("a trial restore whose commit log was seen", HANG, || {
        let mut verify = backup(&node, "verify --restore --from", &store);
        let mut verify = verify.env("TMPDIR", &scratch).stdout(Stdio::null()).spawn().unwrap();
        while verify.try_wait().unwrap().is_none() {
            for file in files(&scratch) {
                let name = file.strip_prefix(&scratch).unwrap().to_string_lossy().replace('/', "_");
                fs::hard_link(&file, kept.join(name)).ok();
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        assert!(verify.wait().unwrap().success());
        files(&kept).iter().any(|file| file.to_string_lossy().contains("commitlog"))
    });
    assert_nowhere(&kept, MARK);
    assert_eq!(files(&scratch), [] as [PathBuf; 0]);
}

#[test]
fn a_wrong_key_changes_nothing_and_a_new_one_rewrites_only_the_key_files() {
    let sandbox = Sandbox::new("encryption_keys");
    let [old, new] = [1, 2].map(|byte| master_key(&sandbox, byte));
    let [with_old, with_new] = [&old, &new].map(|key| format!("encryption.key={key}"));
    let node = Node::start(&sandbox, &["--set", &with_old]);
    script(&cql(&node), "CREATE TABLE kv.t (k int PRIMARY KEY); INSERT INTO kv.t (k) VALUES (1)");
    run_task(&node, "snapshot");
    let first_id = node.get("/v1/status").json()["master_keys"]["n1"].clone();
    node.kill();

    let before = contents(&sandbox.data());
    let pasted = format!("encryption.key={}", "ab".repeat(32));
    for (setting, code) in
        [("encryption.key=", "K0630"), (&with_new, "K0630"), ("encryption.key=file:/none", "K0631"), (&pasted, "K0602")]
    {
        let (exit, said) = refused(sandbox.command(&["--accept-loss", "--set", setting]));
        assert!(exit != Some(0) && said.contains(code) && !said.contains("abab"), "{setting}: {said}");
    }
    if let Some(earlier) = released("31a6729f") {
        let refuses = |arguments| assert!(refused(sandbox.command_of(&earlier, arguments)).1.contains("K0606"));
        refuses(&[]);
        assert!(contents(&sandbox.data()) == before);
        // That release notes an accepted loss in files of their own, before it reads the directory's version.
        refuses(&["--accept-loss"]);
        for name in ["incomplete.state", "lost-votes.state", "ring.ballots"] {
            let file = sandbox.data().join(name);
            assert!(before.contains_key(&file) || !file.exists() || fs::remove_file(&file).is_ok());
        }
    }
    assert!(contents(&sandbox.data()) == before);

    Node::start(&sandbox, &["--set", &with_new, "--set", &format!("encryption.previous_key={old}")]).kill();
    let after = contents(&sandbox.data());
    let tables = Vec::from_iter(before.iter().filter(|(file, _)| file.to_string_lossy().ends_with("-Data.db")));
    assert!(!tables.is_empty() && tables.iter().all(|(file, bytes)| after[*file] == **bytes));
    let snapshot = fs::read_dir(sandbox.data().join("snapshots")).unwrap().next().unwrap().unwrap().path();
    fails_with(&mut sstable_tool("verify", &snapshot, Some(&old)), &["K0630"]);
    succeeds(&mut sstable_tool("verify", &snapshot, Some(&new)));
    // A snapshot that a kill has interrupted lacks its key file.
    fs::remove_file(snapshot.join("encryption.state")).unwrap();
    let linked = tables.iter().find(|(file, _)| file.starts_with(&snapshot)).unwrap().0;
    succeeds(&mut sstable_tool("verify", linked, Some(&new)));

    // One damaged copy of an SSTable's header costs nothing.
    let (file, bytes) = tables.into_iter().find(|(file, _)| !file.starts_with(&snapshot)).unwrap();
    fs::write(file, [&[0xff; 4_096], &bytes[4_096..]].concat()).unwrap();
    let by_command = format!("encryption.key=command:cat {}", new.strip_prefix("file:").unwrap());
    let node = Node::start(&sandbox, &["--set", &by_command]);
    assert_eq!(cql(&node).rows("SELECT k FROM kv.t").unwrap(), [["1"]]);
    assert!(fs::read(file).unwrap() == *bytes);
    assert!(first_id.is_string() && node.get("/v1/status").json()["master_keys"]["n1"] != first_id);
    assert!(!node.get("/v1/config").text().contains("master2.key"), "a command's arguments may be secret");
}

#[test]
fn a_node_that_stops_while_it_waits_for_a_key_ends_the_command() {
    let sandbox = Sandbox::new("encryption_command_ends");
    let [hangs, pid_file] = ["hangs.sh", "hangs.pid"].map(|name| sandbox.directory.join(name));
    fs::write(&hangs, format!("echo $$ >{}; exec sleep 600", pid_file.display())).unwrap();
    let [key, previous] = ["key", "previous_key"].map(|it| format!("encryption.{it}=command:sh {}", hangs.display()));
    let by_file = format!("encryption.key={}", master_key(&sandbox, 1));
    for (signal, arguments) in
        [(Signal::TERM, &["--set", &*key][..]), (Signal::INT, &["--set", &*by_file, "--set", &*previous][..])]
    {
        fs::write(&pid_file, "").unwrap();
        let mut node = Node::spawn(&sandbox, sandbox.command(arguments));
        let pid = || fs::read_to_string(&pid_file).unwrap();
        wait_for("the command to run", HANG, || pid().ends_with('\n'));
        node.signal(signal);
        assert!(node.wait().success(), "{}", sandbox.log());
        // A process that has ended has no command line, even before its new parent collects it.
        let command_line = format!("/proc/{}/cmdline", pid().trim());
        wait_for("the command to end", HANG, || fs::read(&command_line).unwrap_or_default().is_empty());
    }
}

#[test]
fn a_node_waits_for_a_key_service_that_is_away_and_logs_nothing_of_its_command() {
    let sandbox = Sandbox::new("encryption_service_away");
    let [service, key] = ["service.sh", "late.key"].map(|name| sandbox.directory.join(name));
    fs::write(&service, format!("cat {} || {{ echo $1; echo $1 >&2; exit 3; }}", key.display())).unwrap();
    let setting = format!("encryption.key=command:sh {} {MARK}", service.display());
    let spawn = || Node::spawn(&sandbox, sandbox.command(&["--set", &setting]));
    let mut node = spawn();
    wait_for("the second pause", HANG, || sandbox.log().contains("exit status: 3, and runs again in 2 s"));
    assert_eq!(node.get("/healthz/live").status, 200);
    node.signal(Signal::TERM);
    assert!(node.wait().success(), "{}", sandbox.log());

    let mut node = spawn();
    wait_for("the first pause", HANG, || sandbox.log().matches("runs again in 1 s").count() == 2);
    fs::write(&key, "ab".repeat(32)).unwrap();
    node.wait_ready();
    assert!(!sandbox.log().contains(MARK) && !sandbox.log().contains("abab"), "{}", sandbox.log());
}

#[test]
fn an_encrypted_node_dumps_no_core_unless_it_may() {
    let sandbox = Sandbox::new("encryption_core");
    let setting = format!("encryption.key={}", master_key(&sandbox, 1));
    let pid_file = sandbox.directory.join("pid");
    let script = format!("ulimit -c $(ulimit -H -c); echo $$ >{}; exec \"$@\"", pid_file.display());
    let start = |further: &str| {
        let mut command = sandbox.command_under(&["sh", "-c", &script, "sh"], &["--set", &setting, "--set", further]);
        command.current_dir(&sandbox.directory);
        let node = Node::from_command(&sandbox, command);
        let limits =
            fs::read_to_string(format!("/proc/{}/limits", fs::read_to_string(&pid_file).unwrap().trim())).unwrap();
        let line = limits.lines().find_map(|line| line.strip_prefix("Max core file size")).unwrap();
        (node, Vec::from_iter(line.split_whitespace().take(2).map(str::to_owned)))
    };
    let (node, limits) = start("encryption.allow_core_dumps=true");
    assert_eq!(limits[0], limits[1]);
    node.kill();
    let (mut node, limits) = start("encryption.allow_core_dumps=false");
    assert_eq!(limits[0], "0");
    node.signal(Signal::ABORT);
    let ended = node.wait();
    assert_eq!((ended.signal(), ended.core_dumped()), (Some(Signal::ABORT.as_raw()), false));
}

fn encrypt(data: &Path, key: &str) -> Command {
    let mut command = program();
    command.args(["encrypt", "--encryption-key", key, "--data"]).arg(data);
    command
}

#[test]
fn three_plain_nodes_are_encrypted_one_by_one_under_load_and_nothing_planted_is_left() {
    let sandboxes = Sandboxes::new("encryption_in_place", 3);
    let (key, scratch) = (master_key(&sandboxes.home, 0xab), sandboxes.home.directory.join("scratch"));
    let setting = format!("encryption.key={key}");
    fs::create_dir(&scratch).unwrap();
    let mut cluster = Cluster::start_with(&sandboxes, &["--set", "storage.compression=none"]);
    cluster.node(1).make_table("t", "lww", "lww");
    script(
        &sandboxes.cql(1, Config::default()),
        "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
        CREATE TABLE shop.t (k text PRIMARY KEY, v text) WITH cdc = true AND compression = {'enabled': false};
        CREATE TABLE shop.dropped (k text PRIMARY KEY) WITH compression = {'enabled': false};
        CREATE INDEX ON shop.t (v) USING 'sai';
        INSERT INTO shop.dropped (k) VALUES ('canary-dropped');
        INSERT INTO shop.t (k, v) VALUES ('canary-flushed', 'canary-1');
        INSERT INTO shop.t (k, v) VALUES ('canary-voted', 'canary-2') IF NOT EXISTS;
        DROP TABLE shop.dropped",
    );
    run_task(cluster.node(1), "snapshot");
    let mut acknowledged = BTreeMap::new();
    for number in 1..=3 {
        let (data, live) = (sandboxes.of(number).data(), [number % 3 + 1, (number + 1) % 3 + 1]);
        let (coordinators, tag) = (live.map(|other| (**cluster.node(other)).clone()), format!("{MARK}{number}"));
        let load =
            Load { coordinators: &coordinators, tables: &["kv/default", "t/lww"], tag: &tag, deadline: DEADLINE };
        let mut outcome = Outcome::default();
        fails_with(&mut encrypt(&data, &key), &["K0604"]);
        load.step(&mut outcome, 24, || {
            // A node that was killed has its last writes in the commit log only.
            if number == 2 { cluster.kill(number) } else { assert!(cluster.stop(number).success()) }
        });
        assert!(contents(&data).values().any(|bytes| bytes.windows(MARK.len()).any(|it| it == MARK.as_bytes())));
        load.step(&mut outcome, 24, || {
            let ended = encrypt(&data, &key).env("TMPDIR", &scratch).output().unwrap();
            let said = String::from_utf8_lossy(&ended.stderr);
            assert!(ended.status.success() && said.contains("stay readable") && !said.contains("left as"), "{said}");
        });
        load.step(&mut outcome, 24, || {
            cluster.spawn_with(number, &["--set", &setting]);
            cluster.wait_ready(number);
            cluster.wait_linked();
        });
        load.assert_good(&outcome);
        acknowledged.extend(outcome.acknowledged);
    }
    cluster.wait_drained(HANG);
    assert_eq!(cluster.node(1).get("/v1/status").json()["master_keys"].as_object().unwrap().len(), 3);
    assert_all_there(cluster.node(1), "/kv", "all", &acknowledged);
    succeeds(&mut kula(cluster.node(1), "table restore shop.dropped"));
    let session = sandboxes.cql(2, Config::default());
    assert_eq!(session.rows("SELECT k FROM shop.t WHERE v = 'canary-2'").unwrap(), [["canary-voted"]]);
    assert_eq!(session.rows("SELECT k FROM shop.dropped").unwrap(), [["canary-dropped"]]);
    cluster.kill_all();
    for sandbox in (1..=3).map(|number| sandboxes.of(number)) {
        [MARK, "abababab"].into_iter().for_each(|planted| {
            assert_nowhere(&sandbox.data(), planted);
            assert!(!sandbox.log().contains(planted), "{}", sandbox.log());
        });
        assert!(!sandbox.log().contains("state_mended"));
        succeeds(&mut sstable_tool("verify", &sandbox.data(), Some(&key)));
    }
    assert_eq!(files(&scratch), [] as [PathBuf; 0]);
}

#[test]
fn a_conversion_keeps_links_owners_and_plain_files_and_a_moved_node_starts_only_in_its_new_place() {
    let sandbox = Sandbox::new("encryption_moves");
    let ([first, second], data) = ([1, 2].map(|byte| master_key(&sandbox, byte)), sandbox.data());
    fails_with(&mut encrypt(&data, &first), &["no node has run"]);
    assert!(succeeds(encrypt(&data, &first).arg("--allow-new")).contains("nothing to encrypt") && !data.exists());
    let node = Node::start(&sandbox, &[]);
    script(
        &cql(&node),
        "CREATE TABLE kv.t (k text PRIMARY KEY) WITH audit = 'all'; INSERT INTO kv.t (k) VALUES ('canary')",
    );
    run_task(&node, "snapshot");
    assert!(node.stop().success());
    fs::create_dir(data.join("certs")).unwrap();
    ["certs/ca.crt", "my notes", "n1.env"].iter().for_each(|name| fs::write(data.join(name), "KULA_A=1").unwrap());
    let audit = contents(&data.join("audit"));
    assert!(!audit.is_empty());
    for file in files(&data) {
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
        // Only root can give a file away.
        std::os::unix::fs::chown(&file, Some(1234), Some(4321)).ok();
    }
    let tables = |data: &Path| {
        let tables = files(data).into_iter().filter(|file| file.to_string_lossy().ends_with("-Data.db"));
        BTreeMap::from_iter(tables.map(|file| {
            let found = file.metadata().unwrap();
            (file.strip_prefix(data).unwrap().to_owned(), (found.nlink(), found.uid(), found.gid(), found.mode()))
        }))
    };
    let before = tables(&data);
    assert!(before.values().any(|(links, ..)| *links > 1));

    std::os::unix::fs::symlink(&sandbox.directory, data.join("linked")).unwrap();
    fails_with(&mut encrypt(&data, &first), &["K0632", "linked"]);
    fs::remove_file(data.join("linked")).unwrap();
    fails_with(encrypt(&data, &first).arg("--to").arg(data.join("inner")), &["lies in the other"]);
    let done = json_of(&mut encrypt(&data, &first));
    assert_eq!((&done["state"], &done["left"]), (&json!("encrypted"), &json!(["certs", "my notes", "n1.env"])));
    assert_eq!((tables(&data), &contents(&data.join("audit"))), (before.clone(), &audit));
    assert_nowhere(&data, MARK);
    let encrypted = contents(&data);
    assert_eq!(json_of(&mut encrypt(&data, &first))["state"], "unchanged");
    fails_with(&mut encrypt(&data, &second), &["K0630"]);
    assert!(contents(&data) == encrypted);
    succeeds(encrypt(&data, &first).arg("--new-key"));
    assert!(fs::read(data.join("identity")).unwrap() != encrypted[&data.join("identity")]);

    let moved = sandbox.directory.join("volume/data");
    for _ in 0..2 {
        succeeds(encrypt(&data, &second).args(["--previous-key", &first, "--to"]).arg(&moved));
    }
    assert_eq!(tables(&moved), before);
    assert!(contents(&moved.join("audit")).values().eq(audit.values()));
    assert_eq!(fs::read(data.join("certs/ca.crt")).unwrap(), b"KULA_A=1");
    assert!(tables(&data).is_empty());
    let setting = format!("encryption.key={second}");
    for arguments in [&[][..], &["--set", &setting, "--accept-loss"]] {
        let (_, said) = refused(sandbox.command(arguments));
        assert!(said.contains("has moved") && said.contains("volume/data"), "{said}");
    }
    let snapshot = fs::read_dir(moved.join("snapshots")).unwrap().next().unwrap().unwrap().path();
    succeeds(&mut sstable_tool("verify", &snapshot, Some(&second)));
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&moved, &data).unwrap();
    // A start frees the room of a copy that a kill has left.
    fs::create_dir_all(data.join("encrypting/shard-000")).unwrap();
    let node = Node::start(&sandbox, &["--set", &setting]);
    assert_eq!(cql(&node).rows("SELECT k FROM kv.t").unwrap(), [[MARK]]);
    assert!(!data.join("encrypting").exists());
}

#[test]
fn a_conversion_spoils_nothing_of_the_operator_and_its_advice_on_a_linked_commit_log_works() {
    let sandbox = Sandbox::new("encryption_foreign");
    let [volume, log] = ["volume", "log-volume"].map(|name| sandbox.directory.join(name));
    let (data, link) = (sandbox.data(), |to: &Path, at: PathBuf| std::os::unix::fs::symlink(to, at).unwrap());
    ["lost+found", "keys", ".snapshot"].iter().for_each(|name| fs::create_dir_all(volume.join(name)).unwrap());
    link(&volume, data.clone());
    let kept = ["lost+found/1", "keys/master.key", "keys/next.key", ".snapshot/hourly"];
    kept.iter().for_each(|name| fs::write(data.join(name), "ab".repeat(32)).unwrap());
    let key = format!("file:{}", data.join("keys/master.key").display());
    let set_mode = |mode| fs::set_permissions(data.join("keys/master.key"), fs::Permissions::from_mode(mode)).unwrap();
    set_mode(0o644);
    let (_, refusal) = refused(sandbox.command(&["--set", &format!("encryption.key={key}")]));
    assert!(refusal.contains("K0631") && refusal.contains("(mode 644); chmod 600"), "{refusal}");
    set_mode(0o600);
    assert!(succeeds(encrypt(&data, &key).arg("--allow-new")).contains("nothing to encrypt"));
    let move_log_out = || {
        fs::rename(data.join("commitlog"), &log).unwrap();
        link(&log, data.join("commitlog"));
    };
    assert!(Node::start(&sandbox, &[]).stop().success());
    move_log_out();
    let node = Node::start(&sandbox, &[]);
    run_task(&node, "snapshot");
    assert_eq!(node.put("/kv/kv/default/canary", MARK).status, 204);
    node.kill();

    fails_with(&mut encrypt(&data, &key), &["K0632", "commitlog", "back after the command"]);
    fs::remove_file(data.join("commitlog")).unwrap();
    fs::rename(&log, data.join("commitlog")).unwrap();
    for (name, file) in [
        ("backups", "backups/kula-backup"),
        ("commitlog.old", "commitlog.old/1.log"),
        ("shard-000.old", "shard-000.old/manifest"),
        ("snapshots/monday", "snapshots/monday/identity"),
        ("snapshots/monday.tar", "snapshots/monday.tar"),
    ] {
        fs::create_dir_all(data.join(file).parent().unwrap()).unwrap();
        fs::write(data.join(file), "mine").unwrap();
        let before = contents(&volume);
        fails_with(&mut encrypt(&data, &key), &["K0632", name, "move it out"]);
        assert!(contents(&volume) == before, "{name}");
        fs::rename(data.join(name), sandbox.directory.join(name.replace('/', "-"))).unwrap();
    }
    assert_eq!(json_of(&mut encrypt(&data, &key))["left"], json!([".snapshot", "keys"]));
    assert_eq!(kept.map(|name| fs::read_to_string(data.join(name)).unwrap()), kept.map(|_| "ab".repeat(32)));
    assert_nowhere(&volume, MARK);

    move_log_out();
    let node = Node::start(&sandbox, &["--set", &format!("encryption.key={key}")]);
    assert_eq!(node.get("/kv/kv/default/canary").text(), MARK);
}

#[test]
fn a_cluster_becomes_encrypted_node_by_node_and_no_request_fails() {
    let sandboxes = Sandboxes::new("encryption_converts", 4);
    let setting = format!("encryption.key={}", master_key(&sandboxes.home, 1));
    let mut cluster = Cluster::start(&sandboxes);
    cluster.node(1).make_table("t", "lww", "lww");
    let mut acknowledged = BTreeMap::new();
    for number in 1..=4 {
        let live = [number % 4 + 1, (number + 1) % 4 + 1].map(|other| (**cluster.node(other)).clone());
        let load =
            Load { coordinators: &live, tables: &["kv/default", "t/lww"], tag: &name(number), deadline: DEADLINE };
        let mut outcome = Outcome::default();
        load.step(&mut outcome, 24, || {
            // The commands go to the node that leaves, which ends while the second one waits.
            let planned = json_of(&mut kula(cluster.node(number), &format!("plan leave {}", name(number))));
            let wait = format!("plan commit --version {} --wait --yes", planned["version"]);
            assert!(succeeds(&mut kula(cluster.node(number), &wait)).contains("done: ring"));
            wait_moved(&live[0]);
            wait_for("the node to end", HANG, || sandboxes.of(number).log().contains(r#""event":"stopped""#));
            cluster.kill(number);
        });
        let (_, said) = refused(sandboxes.of(number).command(&["--set", &setting]));
        assert!(said.contains("K0632"), "{said}");
        fs::remove_dir_all(sandboxes.of(number).data()).unwrap();
        load.step(&mut outcome, 24, || {
            cluster.spawn_with(number, &["--set", &setting]);
            wait_for("the node to wait", HANG, || waits(&live[0], &name(number)));
            commit(&live[0], &[json!({ "change": "join", "node": name(number) })]);
            wait_moved(&live[0]);
            cluster.wait_ready(number);
        });
        load.assert_good(&outcome);
        acknowledged.extend(outcome.acknowledged);
        assert_eq!(live[0].get("/v1/status").json()["master_keys"].as_object().unwrap().len(), number);
    }
    cluster.kill(2);
    assert_all_there(cluster.node(1), "/kv", "quorum", &acknowledged);
}

#[test]
fn the_plan_warns_of_a_node_without_a_key_beside_encrypted_ones() {
    let sandboxes = Sandboxes::new("encryption_plain_newcomer", 3);
    let setting = format!("encryption.key={}", master_key(&sandboxes.home, 1));
    let member = Node::start(sandboxes.of(1), &["--set", &setting]);
    assert_eq!(member.put("/kv/kv/default/k", "v").status, 204);
    let _newcomers = [(2, &["--set", &setting][..]), (3, &[])].map(|(number, further)| {
        let (sandbox, arguments) = (sandboxes.of(number), arguments(number, &[sandboxes.of(1)], further));
        let node = Node::spawn(sandbox, sandbox.command(&Vec::from_iter(arguments.iter().map(String::as_str))));
        wait_for("the node to wait", HANG, || waits(&member, &name(number)));
        node
    });
    let warnings = || member.get("/v1/status").json()["warnings"].to_string();
    wait_for("the warning", HANG, || warnings().contains("\"n3 cannot join without a master key"));
    assert!(succeeds(&mut kula(&member, "plan join n3")).contains("note: n3 is not encrypted"));
    assert!(!succeeds(&mut kula(&member, "plan join n2")).contains("n2 is not encrypted"));
    fails_with(
        &mut kula(&member, &format!("plan commit --version {}", plan(&member)["version"])),
        &["n3 is not encrypted"],
    );
}

#[test]
fn a_founder_or_a_replacement_without_the_key_gets_data_only_with_its_operators_word() {
    let sandboxes = Sandboxes::new("encryption_plain_replacement", 3);
    let key = format!("encryption.key={}", master_key(&sandboxes.home, 1));
    let spawn = |number: usize, setting: &str| {
        let arguments = arguments(number, &Vec::from_iter(&sandboxes.members), &["--set", setting]);
        Node::spawn(
            sandboxes.of(number),
            sandboxes.of(number).command(&Vec::from_iter(arguments.iter().map(String::as_str))),
        )
    };
    let (no_word, word) = ("encryption.allow_plain=false", "encryption.allow_plain=true");
    let founders = [spawn(1, &key), spawn(2, &key), spawn(3, no_word)];
    let says_why =
        |node: &Node| node.try_ask("GET", "/healthz/ready", &[], b"").is_ok_and(|it| it.text().contains("are not: n3"));
    wait_for("the founders to refuse", HANG, || founders.iter().all(says_why));
    drop(founders);
    fs::remove_dir_all(sandboxes.of(3).data()).unwrap();
    let mut founders = [1, 2, 3].map(|number| spawn(number, &key));
    founders.iter_mut().for_each(Node::wait_ready);
    let [member, _other, lost] = founders;
    assert_eq!(member.put("/kv/kv/default/k", MARK).status, 204);

    drop(lost);
    fs::remove_dir_all(sandboxes.of(3).data()).unwrap();
    let successor = spawn(3, no_word);
    wait_for("the plan", HANG, || kula(&member, "plan replace n3").output().unwrap().status.success());
    let commit = || kula(&member, &format!("plan commit --wait --version {}", plan(&member)["version"]));
    wait_for("the note", HANG, || succeeds(&mut kula(&member, "plan show")).contains("the commit will be refused"));
    fails_with(&mut commit(), &["n3 is not encrypted", "encryption.allow_plain"]);
    assert_nowhere(&sandboxes.of(3).data(), MARK);

    drop(successor);
    let successor = spawn(3, word);
    wait_for("the commit", HANG, || commit().output().unwrap().status.success());
    assert!(member.get("/v1/status").json()["warnings"].to_string().contains("data lies in the clear at n3"));
    wait_for("the metric", HANG, || member.get("/metrics").text().contains("kula_unencrypted_members 1"));
    drop(successor);
    wait_for("the warning", HANG, || {
        member.get("/v1/status").text().contains("lay in the clear at n3 when last heard")
    });
}
