//! The audit of data access on real nodes: every route and kind of statement, roles, failing files and overload.

use crate::{
    backup::{assert_nowhere, backup, files, store_in},
    cluster::{Cluster, Sandboxes, wait_for},
    columns::cql,
    harness::{HANG, Node, Sandbox},
    restore_table::{kula, script},
    roles::set_password,
    tls::{Secure, fails_with, succeeds},
};
use kula_access_log::limits::REFUSALS_AT_ONCE;
use kula_cql::protocol::{BatchKind, Version};
use kula_tls::{Credentials, Login};
use serde_json::{Value, json};
use std::{
    cell::Cell,
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

/// A part of every key and value here.
const MARK: &str = "canary";

fn lines(folder: &Path) -> Vec<Value> {
    let mut names = files(folder);
    names.sort();
    let text: String = names.iter().map(|name| fs::read_to_string(name).unwrap()).collect();
    let whole = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    whole.map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Reads the lines that came since its last call.
struct Reader {
    folder: PathBuf,
    read: Cell<usize>,
}

impl Reader {
    fn of(data: &Path) -> Reader {
        Reader { folder: data.join("audit"), read: Cell::new(0) }
    }

    /// `end` sends a write to the audited table `kv.end`, whose line shows that the earlier ones are all there.
    fn next(&self, end: impl FnOnce()) -> Vec<Value> {
        end();
        let is_end = |line: &Value| line["tables"] == json!(["kv.end"]) && line["access"] == "write";
        wait_for("the last line", HANG, || lines(&self.folder)[self.read.get()..].last().is_some_and(is_end));
        let mut new = lines(&self.folder).split_off(self.read.get());
        self.read.update(|read| read + new.len());
        new.pop();
        new
    }
}

/// The lines of accesses, without those of refusals and failures.
fn accesses(lines: &[Value]) -> Vec<Value> {
    lines.iter().filter(|line| line["attempt"].is_null()).cloned().collect()
}

/// The role, the kind, the attempt and the code of each line of a refusal or a failure.
fn outcomes(lines: &[Value]) -> Vec<String> {
    let of_line = |line: &Value| {
        assert_eq!((&line["tables"], &line["statement"]), (&json!([]), &json!("")), "older queries count nothing");
        let Value::Object(attempt) = &line["attempt"] else { unreachable!() };
        let words = [&line["role"], &line["protocol"], &line["access"], &attempt["access"]].into_iter();
        let words = words.chain(attempt["tables"].as_array().unwrap()).chain([&line["code"], &line["applied"]]);
        Vec::from_iter(words.filter_map(Value::as_str)).join(" ")
    };
    lines.iter().filter(|line| line["attempt"].is_object()).map(of_line).collect()
}

/// The kind of access and the tables of each line of an access.
fn summary(lines: &[Value]) -> String {
    let of_line = |line: &Value| {
        let words = [&line["access"]].into_iter().chain(line["tables"].as_array().unwrap());
        Vec::from_iter(words.map(|word| word.as_str().unwrap())).join(" ")
    };
    Vec::from_iter(accesses(lines).iter().map(of_line)).join("; ")
}

/// The line of an operation of `/openapi.json`, and a body with which it gets that far.
fn expected(method: &str, template: &str) -> (&'static str, &'static str) {
    const WITHOUT_DATA: &str = "healthz metrics openapi.json page status ring time actors log rates tasks plan ok-to-stop \
        upgrade snapshots hints config events samples cluster diagnostics usage changes keyspaces roles";
    const BACKUP_ORDERS: &str = "create restore resume verify report archive restorable restore-table";
    let area = template.trim_start_matches("/v1").split('/').nth(1).unwrap();
    match (method, template) {
        (_, "/kv/{keyspace}/{table}:batch") => {
            ("read_write shop.orders", r#"{"items":[{"op":"delete","key":"canary"},{"op":"get","key":"canary"}]}"#)
        }
        ("GET", "/v1/keyspaces/{keyspace}/tables/{table}") => ("", ""),
        ("PATCH", "/v1/keyspaces/{keyspace}/tables/{table}") => ("schema shop.orders", "{}"),
        ("DELETE", "/v1/keyspaces/{keyspace}/tables/{table}") => ("schema shop.orders", ""),
        ("DELETE", "/v1/keyspaces/{keyspace}") => ("schema shop.*", ""),
        ("GET" | "HEAD", _) if template.contains("{table}") => ("read shop.orders", ""),
        _ if template.contains("{table}") => ("write shop.orders", "canary"),
        (_, "/v1/{actor}") => ("read *", ""),
        // The archive is off, so the stream ends after its line.
        (_, "/v1/backups/follow") => ("read *", "{}"),
        // A malformed order moves no data. Real ones are in the test of the statements.
        _ if BACKUP_ORDERS.split(' ').any(|known| template.rsplit('/').next() == Some(known)) && area == "backups" => {
            ("", "{")
        }
        _ if template == "/" || WITHOUT_DATA.split(' ').any(|known| known == area) => ("", "{"),
        _ => panic!("{method} {template} is not classified"),
    }
}

#[test]
fn every_route_that_reaches_rows_leaves_one_line_without_its_key() {
    let sandbox = Sandbox::new("access_log_routes");
    let (node, reader) = (Node::start(&sandbox, &[]), Reader::of(&sandbox.data()));
    succeeds(&mut kula(&node, "table create kv.end --option audit=writes"));
    let next = || summary(&reader.next(|| assert_eq!(node.put("/kv/kv/end/k", "").status, 204)));
    assert_eq!(next(), "audit kv.end");
    let mut tried = 0;
    for (template, methods) in node.get("/openapi.json").json()["paths"].as_object().unwrap() {
        let names = [("{keyspace}", "shop"), ("{table}", "orders"), ("{key}", MARK), ("/v1/{actor}", "/v1/lost")];
        let path = names.iter().fold(template.clone(), |path, (name, value)| path.replace(name, value));
        let all = ["GET", "HEAD", "PUT", "POST", "PATCH", "DELETE"];
        for method in all.into_iter().filter(|method| methods.get(method.to_lowercase()).is_some()) {
            let (line, body) = expected(method, template);
            // These streams have no end.
            if template == "/v1/events" {
                continue;
            }
            node.ask("POST", "/v1/keyspaces", &[], br#"{"name":"shop"}"#);
            node.ask("POST", "/v1/keyspaces/shop/tables", &[], br#"{"name":"orders","options":{"audit":"all"}}"#);
            assert_eq!(next(), "audit shop.orders");
            node.ask(method, &path.replace(['{', '}'], ""), &[], body.as_bytes());
            assert_eq!(next(), line, "{method} {template}");
            tried += 1;
        }
    }
    assert!(tried > 60, "{tried}");
    assert_eq!((node.get("/v1/expiry").status, node.get("/v1/audit").status, next()), (200, 200, String::new()));
    assert_nowhere(&reader.folder, MARK);
}

#[tokio::test]
async fn the_binary_protocol_is_recorded() {
    let sandbox = Sandbox::new("access_log_binary");
    let (node, reader) = (Node::start(&sandbox, &[]), Reader::of(&sandbox.data()));
    succeeds(&mut kula(&node, "table create kv.end --option audit=all"));
    let client = kula_client::Client::new([node.url()]).unwrap();
    client.learn_ring("kv").await.unwrap();
    let table = client.table("kv.end").unwrap().within(HANG);
    table.get(MARK).await.unwrap();
    table.put(MARK, MARK, kula_client::Write::default()).await.unwrap();
    let read = reader.next(|| ()).pop().unwrap();
    assert_eq!([&read["protocol"], &read["access"], &read["statement"]], ["binary", "read", "get"]);
    assert_nowhere(&reader.folder, MARK);
}

#[test]
fn every_kind_of_statement_leaves_one_line_without_its_values() {
    let sandbox = Sandbox::new("access_log_statements");
    let (node, reader) = (Node::start(&sandbox, &[]), Reader::of(&sandbox.data()));
    let mut cql = cql(&node);
    script(
        &cql,
        "CREATE TABLE kv.end (k int PRIMARY KEY) WITH audit = 'writes'; CREATE TABLE kv.open (k text PRIMARY KEY);
        CREATE TABLE kv.t (k text PRIMARY KEY, v text) WITH cdc = true; CREATE INDEX ON kv.t (v);
        CREATE MATERIALIZED VIEW kv.by_v AS SELECT * FROM kv.t WHERE k IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k)",
    );
    let ends = crate::columns::cql(&node);
    let next = || reader.next(|| script(&ends, "INSERT INTO kv.end (k) VALUES (1)"));
    let [older, other] =
        ["t", "open"].map(|table| cql.prepare(&format!("INSERT INTO kv.{table} (k) VALUES (?)")).unwrap());
    let mut feed = kula(&node, "changes kv.t").stdout(std::process::Stdio::piped()).spawn().unwrap();
    std::io::Read::read_exact(feed.stdout.as_mut().unwrap(), &mut [0]).unwrap();
    next();
    script(&cql, "ALTER TABLE kv.t WITH audit = 'all'");
    wait_for("the line of the open feed", HANG, || summary(&lines(&reader.folder)).ends_with("audit kv.t; read kv.t"));
    feed.kill().and_then(|()| feed.wait()).unwrap();
    next();

    cql.options.is_traced = true;
    for (statement, line) in [
        ("INSERT INTO kv.t JSON '{\"k\": \"canary\"}' /* canary */", "write kv.t"),
        ("UPDATE kv.t SET v = $$canary$$ WHERE k = 'canary-2'", "write kv.t"),
        ("DELETE FROM kv.t WHERE k = 'canary' IF v = 'canary'", "read_write kv.t"),
        (
            "BEGIN BATCH DELETE FROM kv.open WHERE k = 'a' DELETE FROM kv.t WHERE k = 'a' APPLY BATCH",
            "write kv.open kv.t",
        ),
        ("SELECT * FROM kv.t WHERE v = 'canary'", "read kv.t"),
        ("SELECT * FROM kv.by_v", "read kv.t"),
        ("SELECT * FROM system_distributed.batches", "read *"),
        ("SELECT count(*) FROM kv.end", ""),
        ("SELECT * FROM kv.open", ""),
        ("SELECT * FROM system.local", ""),
        ("DESCRIBE kv.t", ""),
        ("CREATE TABLE kv.copy LIKE kv.t", "audit kv.copy"),
        ("TRUNCATE kv.copy", "schema kv.copy"),
        ("SELECT * FROM kv.copy", "read kv.copy"),
        ("ALTER TABLE kv.copy DROP v", "schema kv.copy"),
        ("DROP TABLE kv.copy", "schema kv.copy"),
    ] {
        cql.query(statement).unwrap();
        assert_eq!(summary(&next()), line, "{statement}");
    }
    cql.options.is_traced = false;
    let traces = cql.rows("SELECT parameters FROM system_traces.sessions").unwrap().concat().concat();
    assert!(traces.contains("UPDATE kv.t") && !traces.contains(MARK), "{traces}");
    for refused in [
        "SELEKT 'canary' FROM kv.t",
        "ALTER TABLE kv.t WITH audit = 'some'",
        "ALTER MATERIALIZED VIEW kv.by_v WITH audit = 'none'",
    ] {
        cql.query(refused).unwrap_err();
    }
    cql.execute(&older, &[MARK]).unwrap();
    cql.batch(BatchKind::Logged, &[(&older, &[MARK]), (&other, &["a"]), (&older, &["b"])]).unwrap();
    let [single, batch] = <[Value; 2]>::try_from(next()).unwrap();
    assert_eq!([&single["protocol"], &single["statement"]], ["cql", "INSERT INTO kv.t (k) VALUES (?)"]);
    assert_eq!(batch["statement"], "BATCH INSERT INTO kv.t (k) VALUES (?); INSERT INTO kv.open (k) VALUES (?)");
    cql.options.page_rows = Some(1);
    let pages = cql.pages("SELECT * FROM kv.t").count();
    assert!(pages >= 3 && next().len() == pages);

    let store = store_in(&sandbox);
    script(&cql, "CREATE TABLE kv.empty (k int PRIMARY KEY)");
    succeeds(&mut backup(&node, "create --to", &store));
    assert!(summary(&next()).starts_with("read *"));
    succeeds(&mut backup(&node, "restore --table kv.t --as back --from", &store));
    assert!(summary(&next()).starts_with("read_write kv.t kv.back"));
    succeeds(&mut kula(&node, "export - -t kv.back"));
    assert!(summary(&next()).starts_with("read kv.back"));
    script(&cql, "ALTER TABLE kv.open WITH audit = 'all'");
    succeeds(&mut backup(&node, "restore --table kv.open --as earlier --from", &store));
    next();
    cql.query("SELECT * FROM kv.earlier WHERE k = 'a'").unwrap();
    assert_eq!(summary(&next()), "read kv.earlier", "the backup is older than the audit");
    script(&cql, "DROP MATERIALIZED VIEW kv.back_by_v; DROP TABLE kv.back");
    next();
    succeeds(&mut kula(&node, "table restore kv.back"));
    assert_eq!(summary(&next()), "read_write kv.back", "only the snapshot knows the audit");
    script(&cql, "ALTER TABLE kv.empty WITH audit = 'all'");
    succeeds(&mut backup(&node, "restore --table kv.empty --as still_empty --from", &store));
    next();
    cql.query("SELECT * FROM kv.still_empty").unwrap();
    assert_eq!(summary(&next()), "read kv.still_empty");
    assert!(!node.get("/v1/usage?table=kv.t").text().contains(MARK));
    assert_nowhere(&reader.folder, MARK);
}

#[test]
fn statements_that_were_prepared_before_the_first_audit_of_a_cluster_are_recorded() {
    let sandbox = Sandbox::new("access_log_prepared");
    let (node, reader) = (Node::start(&sandbox, &[]), Reader::of(&sandbox.data()));
    let cql = cql(&node);
    script(&cql, "CREATE TABLE kv.end (k int PRIMARY KEY); CREATE TABLE kv.t (k text PRIMARY KEY)");
    let texts = ["INSERT INTO kv.t (k) VALUES (?)", "DELETE FROM kv.t WHERE k = ?", "SELECT * FROM kv.t WHERE k = ?"];
    let [insert, delete, select] = texts.map(|text| cql.prepare(text).unwrap());
    let run = || {
        cql.execute(&insert, &[MARK]).unwrap();
        cql.batch(BatchKind::Unlogged, &[(&delete, &[MARK])]).unwrap();
        cql.execute(&select, &[MARK]).unwrap();
    };
    run();
    script(&cql, "ALTER TABLE kv.end WITH audit = 'writes'; ALTER TABLE kv.t WITH audit = 'all'");
    run();
    let lines = reader.next(|| script(&cql, "INSERT INTO kv.end (k) VALUES (1)"));
    assert_eq!(summary(&lines), "audit kv.end; audit kv.t; write kv.t; write kv.t; read kv.t");
}

#[test]
fn a_role_is_audited_with_its_members_and_only_a_superuser_ends_an_audit() {
    let cluster = Secure::up("access_log_roles", 1);
    let reader = Reader::of(&cluster.0.directory.join("kula-cluster/n1/data"));
    let next = || reader.next(|| drop(succeeds(&mut cluster.kula("put -t kv.end k v"))));
    let as_ann = |line: &str, statement: Option<&str>| {
        let mut command = cluster.kula(&format!("--user ann {line}"));
        command.env("KULA_PASSWORD", "canary-password").args(statement.into_iter().flat_map(|it| ["-e", it]));
        command
    };
    set_password(&cluster, "create ann", "canary-password");
    for line in [
        "table create kv.end --option audit=writes",
        "role create staff --audit all",
        "grant ALL on everything to ann",
        "grant staff to ann",
    ] {
        succeeds(&mut cluster.kula(line));
    }
    assert_eq!(summary(&next()), "audit kv.end; audit");
    assert!(succeeds(&mut cluster.kula("role show ann")).contains("inherited_audit=all"));
    assert!(!succeeds(&mut cluster.kula("role show staff")).contains("inherited_audit"));
    succeeds(&mut as_ann("cql", Some("SELECT * FROM kv.default")));
    let lines = next();
    assert_eq!(summary(&lines), "login; login; read kv.default", "the shell has two connections");
    assert!(lines.iter().all(|line| line["role"] == "ann" && line["client"].as_str().unwrap().starts_with("127.")));

    for line in [
        "table alter kv.end --option audit=none",
        "table drop kv.end --yes",
        "role alter ann --audit none",
        "revoke staff from ann",
    ] {
        fails_with(&mut as_ann(line, None), &["superuser"]);
    }
    for statement in [
        "ALTER TABLE kv.end WITH audit = 'none'",
        "ALTER TABLE kv.end WITH extensions = {'kula.audit': 'none'}",
        "DROP KEYSPACE kv",
        "DROP ROLE staff",
        "ALTER ROLE staff WITH OPTIONS = {'audit': 'writes'}",
    ] {
        fails_with(&mut as_ann("cql", Some(statement)), &["superuser"]);
    }
    let mut backs_up = as_ann(&format!("backup create --to {}", store_in(&cluster.0)), None);
    fails_with(backs_up.env("KULA_BACKUP_PASSPHRASE", "that of a refused role"), &["superuser"]);
    assert!(!cluster.0.directory.join("store").exists(), "a refused backup makes no store");
    let lines = next();
    assert!(accesses(&lines).iter().all(|line| line["access"] == "login"));
    let refused = outcomes(&lines);
    assert!(
        refused.len() >= 10 && refused.iter().all(|it| it.starts_with("ann ") && it.contains(" refused ")),
        "{refused:?}"
    );

    succeeds(&mut cluster.local("cluster kill n1"));
    succeeds(&mut cluster.local("cluster start n1"));
    succeeds(&mut as_ann("put k v", None));
    succeeds(&mut cluster.kula("role alter staff --audit none"));
    succeeds(&mut as_ann("put k v", None));
    let lines = next();
    assert_eq!(summary(&lines), "read kv.default; write kv.default; audit", "a put reads its context first");
    assert_eq!([&lines[2]["role"], &lines[2]["statement"]], ["operator", "ALTER ROLE staff audit=none"]);
    assert_nowhere(&reader.folder, MARK);
}

#[test]
fn requests_are_refused_while_the_files_fail_and_the_audit_can_still_be_turned_off() {
    let sandbox = Sandbox::new("access_log_fails");
    let (node, folder) = (Node::start(&sandbox, &[]), sandbox.data().join("audit"));
    fs::write(&folder, "").unwrap();
    succeeds(&mut kula(&node, "table create kv.t --option audit=all"));
    wait_for("the failure", HANG, || sandbox.log().contains("audit_failed"));
    assert!(sandbox.log().contains(&format!("{} takes no lines", folder.display())), "{}", sandbox.log());
    assert_eq!(node.put("/kv/kv/t/k", "v").problem(), (503, "K0360".into()));
    assert!(cql(&node).query("SELECT * FROM kv.t").unwrap_err().to_string().contains("K0360"));
    assert_eq!(node.put("/kv/kv/default/k", "v").status, 204);
    let warns = || node.get("/v1/status").json()["warnings"].to_string().contains("audit files fail at n1");
    wait_for("the status to warn", HANG, warns);
    succeeds(&mut kula(&node, "table alter kv.t --option audit=writes"));
    assert_eq!(node.get("/kv/kv/t/k").status, 404);

    fs::remove_file(&folder).unwrap();
    wait_for("the recovery", HANG, || sandbox.log().contains("audit_resumed") && !warns());
    assert_eq!(node.put("/kv/kv/t/k", "v").status, 204);
    assert!(node.stop().success());
    assert_eq!(summary(&lines(&folder)), "audit kv.t; audit kv.t; write kv.t");
    assert_eq!(outcomes(&lines(&folder)), ["http refused write kv.t K0360", "cql refused read kv.t K0360"]);
}

#[test]
fn a_collector_may_take_the_whole_directory_and_no_name_recurs() {
    let sandbox = Sandbox::new("access_log_collected");
    let folder = sandbox.directory.join("elsewhere");
    let node = Node::start(&sandbox, &["--set", &format!("audit.directory={}", folder.display())]);
    succeeds(&mut kula(&node, "table create kv.t --option audit=all"));
    let mut names = Vec::new();
    for _ in 0..3 {
        wait_for("a line", HANG, || folder.exists() && !lines(&folder).is_empty());
        names.extend(files(&folder));
        fs::remove_dir_all(&folder).unwrap();
        assert_eq!(node.get("/kv/kv/t/k").status, 404);
    }
    assert!(names.len() == 3 && names.is_sorted_by(|earlier, later| earlier < later), "{names:?}");
}

#[test]
fn a_file_that_a_collector_takes_after_the_listing_refuses_no_request() {
    let sandbox = Sandbox::new("access_log_vanished");
    let (node, folder) = (Node::start(&sandbox, &[]), sandbox.data().join("audit"));
    // A link to nothing is listed and then not found, as such a file is.
    let vanished = folder.join("n1-0000000001.jsonl");
    fs::create_dir(&folder).and_then(|()| std::os::unix::fs::symlink("gone", &vanished)).unwrap();
    succeeds(&mut kula(&node, "table create kv.t --option audit=all"));
    assert_eq!(node.put("/kv/kv/t/k", "v").status, 204);
    assert!(node.stop().success());
    fs::remove_file(vanished).unwrap();
    assert_eq!(summary(&lines(&folder)), "audit kv.t; write kv.t");
}

#[test]
fn the_log_names_no_key_whose_reads_are_audited() {
    let sandbox = Sandbox::new("access_log_siblings");
    let node = Node::start(&sandbox, &[]);
    succeeds(&mut kula(&node, "table alter kv.default --option audit=all"));
    (0..16).for_each(|value| assert_eq!(node.put("/kv/kv/default/canary", &value.to_string()).status, 204));
    node.get("/kv/kv/default/canary");
    wait_for("the warning", HANG, || sandbox.log().contains("many_siblings"));
    assert!(!sandbox.log().contains(MARK));
}

#[test]
fn under_overload_every_answered_request_has_its_line() {
    let sandbox = Sandbox::new("access_log_overload");
    let folder = sandbox.directory.join("elsewhere");
    let node = Node::start(&sandbox, &["--set", &format!("audit.directory={}", folder.display())]);
    script(&cql(&node), "CREATE TABLE kv.t (k int PRIMARY KEY) WITH audit = 'all'");
    // The writer blocks when it opens this file to learn its size, as it would on a disk that hangs.
    wait_for("the first line", HANG, || !lines(&folder).is_empty());
    let (first, pipe) = (files(&folder).remove(0), folder.join("n1-0000000001.jsonl"));
    succeeds(std::process::Command::new("mkfifo").arg(&pipe));
    fs::remove_file(first).unwrap();

    let (answered, text) = (AtomicUsize::new(0), format!("SELECT k AS {} FROM kv.t WHERE k = 1", "a".repeat(8_000)));
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let cql = cql(&node);
                let statement = cql.prepare(&text).unwrap();
                let outcomes = std::iter::repeat_with(|| {
                    cql.execute(&statement, &[]).inspect(|_| _ = answered.fetch_add(1, Relaxed))
                });
                let refusal = outcomes.take(5_000).find_map(Result::err).unwrap().to_string();
                assert!(refusal.contains("K0360") && refusal.contains("wait for the disk"), "{refusal}");
            });
        }
    });
    drop(fs::File::options().write(true).open(&pipe).unwrap());
    assert!(node.stop().success());
    fs::remove_file(pipe).unwrap();
    let (lines, answered) = (lines(&folder), answered.into_inner());
    assert!(lines.iter().map(|line| line["number"].as_u64().unwrap()).eq(2..lines.len() as u64 + 2));
    assert!(answered > 900 && accesses(&lines).len() == answered, "{answered}");
    let count = |line: &Value| line["count"].as_u64().unwrap_or(u64::from(line["access"] == "refused"));
    assert_eq!(lines.iter().map(count).sum::<u64>(), 4, "each refusal has a line, or is counted");
}

fn json_lines(text: &[u8]) -> Vec<Value> {
    str::from_utf8(text).unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn a_refusal_has_its_line_whatever_another_role_sends() {
    const PASSWORD: &str = "canary-password";
    let cluster = Secure::up("access_log_refusals", 1);
    let audit =
        |filter: &str| json_lines(succeeds(&mut cluster.kula(&format!("audit --output json {filter}"))).as_bytes());
    let as_clerk = |line: &str| {
        let mut command = cluster.kula(&format!("--user clerk {line}"));
        command.env("KULA_PASSWORD", PASSWORD);
        command
    };
    for role in ["noisy", "clerk"] {
        set_password(&cluster, &format!("create {role}"), PASSWORD);
    }
    succeeds(&mut cluster.kula("table create kv.cards --option audit=all"));
    succeeds(&mut cluster.kula("table create kv.notes --option audit=writes"));
    let [noisy, clerk] =
        ["noisy", "clerk"].map(|role| crate::roles::cql(&cluster, Some((role, PASSWORD)), Version::V4).unwrap());
    let flood = u64::from(REFUSALS_AT_ONCE) * 3;
    (0..flood).for_each(|_| drop(noisy.query("SELECT * FROM kv.cards").unwrap_err()));

    let insert = clerk.prepare("INSERT INTO kv.cards (key) VALUES (?)").unwrap();
    for statement in
        ["SELECT * FROM kv.notes WHERE key = 0xca", "SELECT canary FROM kv.cards", "SELECT * FROM kv.default"]
    {
        clerk.query(statement).unwrap_err();
    }
    clerk.batch(BatchKind::Logged, &[(&insert, &["0xca"])]).unwrap_err();
    fails_with(&mut as_clerk("get -t kv.cards canary"), &["K0152"]);
    let login = Login { user: "clerk".into(), password: PASSWORD.into() };
    let credentials = Credentials::load(Some(&cluster.certs()), Some(login)).unwrap();
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let options = kula_client::Options { credentials, ..Default::default() };
        let client = kula_client::Client::with_options([cluster.url(1)], options).unwrap();
        client.learn_ring("kv").await.unwrap();
        client.table("kv.cards").unwrap().within(HANG).get(MARK).await.unwrap_err();
    });
    let refused = outcomes(&audit("--role clerk"));
    assert!(refused[1].starts_with("clerk cql refused read kv.cards K1"), "{refused:?}");
    let denied = [
        "cql refused read kv.notes",
        "cql refused write kv.cards",
        "http refused read kv.cards",
        "binary refused read kv.cards",
    ];
    assert_eq!([&refused[..1], &refused[2..]].concat(), denied.map(|it| format!("clerk {it} K0152")));

    let count = |line: &Value| line["count"].as_u64().unwrap_or(1);
    let of_noisy = || audit("--role noisy --table kv.cards");
    wait_for("the count", HANG, || of_noisy().iter().map(count).sum::<u64>() == flood);
    assert!((of_noisy().len() as u64) < flood, "some are only counted");

    succeeds(&mut cluster.kula("grant MONITOR on everything to clerk"));
    fails_with(&mut as_clerk("audit"), &["K0152", "DESCRIBE on all roles"]);
    succeeds(&mut cluster.kula("grant DESCRIBE,SELECT on everything to clerk"));
    assert!(
        succeeds(&mut as_clerk("audit -t kv.notes --since 1h")).contains("K0152: SELECT * FROM kv.notes WHERE key = ?")
    );

    // The bytes of the next request are a debt of a minute.
    succeeds(&mut cluster.kula("role alter clerk --bytes-per-second 1"));
    clerk.query(&format!("SELECT * FROM kv.default /* {} */", "a".repeat(1_000))).unwrap();
    clerk.execute(&insert, &["0xca"]).unwrap_err();
    fails_with(&mut as_clerk("get -t kv.cards canary"), &["limit"]);
    let limited = outcomes(&audit("--role clerk")).split_off(refused.len());
    let code = kula_operator::codes::ROLE_LIMIT.code;
    assert_eq!(
        limited[..2],
        ["cql refused write", "http refused read"].map(|it| format!("clerk {it} kv.cards {code}"))
    );
    assert_nowhere(&cluster.0.directory.join("kula-cluster/n1/data/audit"), MARK);
}

#[test]
fn the_command_merges_all_nodes_marks_failures_and_names_a_node_that_is_down() {
    let sandboxes = Sandboxes::new("access_log_gathered", 3);
    let mut cluster = Cluster::start(&sandboxes);
    succeeds(&mut kula(cluster.node(1), "table create kv.t --option audit=all"));
    let clients = cluster.clients();
    let (long, cql) = (
        format!("SELECT key AS {} FROM kv.t WHERE key = 0x00", "a".repeat(8_000)),
        sandboxes.cql(2, Default::default()),
    );
    for turn in 0..90 {
        assert_eq!(clients[turn % 3].get("/kv/kv/t/canary").status, 404);
        cql.query(&long).unwrap();
    }
    let audit = |filter: &str| {
        let done =
            clients[0].kula(&Vec::from_iter("audit --output json -t kv.t".split(' ').chain(filter.split_whitespace())));
        (done.status.code().unwrap(), json_lines(&done.stdout), String::from_utf8(done.stderr).unwrap())
    };
    let (code, all, said) = audit("");
    assert_eq!((code, all.len(), &*said), (0, 181, ""), "a key that is not there is no failure");
    let nodes = all[1..].iter().map(|line| line["node"].as_str().unwrap());
    assert!(nodes.eq(["n1", "n2", "n2", "n2", "n3", "n2"].into_iter().cycle().take(180)));
    let time = |line: usize| all[line]["time"].as_str().unwrap();
    assert_eq!(audit(&format!("--since {} --until {}", time(50), time(150))).1, all[50..150]);
    assert_eq!((audit("--role ann").1.len(), audit("--until 1h").1.len(), audit("--since 1h --until 2h").0), (0, 0, 2));
    assert_eq!(clients[0].get("/v1/cluster/audit?after=9-0-1-0").status, 400);

    cluster.node(3).signal(rustix::process::Signal::STOP);
    let put = || {
        clients[0].ask("PUT", "/kv/kv/t/canary", &[("Kula-Consistency", "all"), ("Kula-Deadline-Ms", "300")], b"canary")
    };
    let timeout = put().problem();
    cluster.kill(3);
    cluster.wait_down(3);
    let unavailable = put().problem();
    let batch = br#"{"items":[{"op":"delete","key":"canary"},{"op":"put","key":"canary"}]}"#;
    let invalid = clients[0].ask("POST", "/kv/kv/t:batch", &[], batch).json()["items"][1]["problem"]["code"].clone();
    let mut cql = cql;
    cql.options.consistency = kula_cql::protocol::Consistency::All;
    cql.query("SELECT * FROM kv.t WHERE key = 0x00").unwrap_err();
    let (code, new, said) = audit(&format!("--since {}", time(180)));
    assert!(code == 3 && said.contains("lacks lines of n3: it is down"), "{code} {said}");
    let expected = [
        format!("http failed write kv.t {} unknown", timeout.1),
        format!("http failed write kv.t {} no", unavailable.1),
        format!("http failed write kv.t {} partly", invalid.as_str().unwrap()),
        format!("cql failed read kv.t {} no", unavailable.1),
    ];
    assert_eq!(outcomes(&new), expected);
    assert!(new[1..].chunks(2).all(|pair| pair[1]["of"] == pair[0]["number"]), "{new:?}");
    assert_nowhere(&sandboxes.of(1).data().join("audit"), MARK);
}

#[test]
fn standard_output_has_each_line_and_a_reader_that_blocks_stops_neither_requests_nor_the_node() {
    let sandbox = Sandbox::new("access_log_stdout");
    let (reader, writer) = std::io::pipe().unwrap();
    let mut command = sandbox.command(&["--set", "audit.stdout=true"]);
    command.stdout(writer);
    let (node, folder) = (Node::from_command(&sandbox, command), sandbox.data().join("audit"));
    let cql = cql(&node);
    script(&cql, "CREATE TABLE kv.t (k int PRIMARY KEY) WITH audit = 'all'");
    (0..40).for_each(|_| drop(cql.query(&format!("SELECT k AS {} FROM kv.t", "a".repeat(8_000))).unwrap()));
    assert!(node.stop().success());
    assert!(sandbox.log().contains("audit_stdout_lost"), "{}", sandbox.log());
    let (stored, printed) = (lines(&folder), std::io::read_to_string(reader).unwrap());
    let mut printed = json_lines(&printed.as_bytes()[..printed.rfind('\n').unwrap()]);
    printed.iter_mut().for_each(|line| assert_eq!(line.as_object_mut().unwrap().remove("type").unwrap(), "audit"));
    assert!(stored.len() == 41 && printed.len() > 1 && stored.starts_with(&printed));
}
