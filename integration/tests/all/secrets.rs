//! A secret is planted in each input that takes text and is then refused. No file of the node, and no diagnostic, may have it.

use crate::{
    cluster::wait_for,
    harness::{HANG, Node, Sandbox, program, refused},
    roles::{MARK, assert_no_mark, audit, cql, set_password},
    tls::{Secure, fails_with, run, succeeds},
};
use kula_cql::protocol::Version;
use serde_json::json;
use std::{ffi::OsString, fs, os::unix::ffi::OsStringExt};

#[test]
fn a_refused_login_or_statement_leaves_no_secret() {
    let cluster = Secure::up_with("secrets_cql", 1, &["log.level=debug", "log.slow_statement=1us"]);
    set_password(&cluster, "create ann --superuser --audit all", "right");
    let mut ann = cql(&cluster, Some(("ann", "right")), Version::V5).unwrap();
    ann.options.is_traced = true;
    for text in [
        "CREATE ROLE bob WITH PASSWORD = \"?\"",
        "CREATE ROLE bob WITH PASSWORD = ?",
        "CREATE ROLE bob WITH PASSWORD = '?",
        "CREATE ROLE bob WITH PASWORD = '?'",
        "CREATE ROLE ann WITH PASSWORD = $$?$$ /* ? */",
        "ALTER USER nobody WITH PASSWORD '?'",
        "ALTER ROLE ann WITH PASSWORD = '?' AND PASSWORD = '?'",
        "ALTER ROLE ann WITH PASSWORD = '?' AND ACCESS TO DATACENTERS {'?'}",
        "GRANT SELECT ON kv.default TO ann IDENTIFIED BY '?'",
        "UPDATE system_auth.roles SET salted_hash = '?' WHERE role = 'ann'",
        "CREATE ROLE bob WITH PASSWORD '?'",
        "CREATE ROLE ann WITH PASSWORD = '?'",
        "CREAT ROLE bob WITH PASSWORD = '?'",
        "CREATE USER bob '?'",
        "ALTER ROLE nobody WITH PASSWORD = '?'",
        "ALTER ROLE ann WITH HASHED PASSWORD = '?'",
        "ALTER ROLE ann WITH OPTIONS = {'password': '?'}",
        "ALTER ROLE ann WITH OPTIONS = {'audit': '?'}",
        "BEGIN BATCH CREATE ROLE bob WITH PASSWORD = '?' APPLY BATCH",
        "CREATE KEYSPACE shop WITH replication = {'class': '?'}",
        "CREATE TABLE kv.t (k int PRIMARY KEY) WITH nothing = {'key': '?'}",
        "CREATE CUSTOM INDEX ON kv.default (value) USING 'other' WITH OPTIONS = {'token': '?'}",
        "INSERT INTO kv.nothing (k) VALUES ('?')",
        "SELECT * FROM kv.default WHERE nothing = '?'",
    ] {
        let text = text.replace('?', MARK);
        assert!(ann.query(&text).is_err(), "{text}");
        assert!(ann.prepare(&text).and_then(|statement| ann.execute(&statement, &[])).is_err(), "{text}");
    }
    for table in ["system_traces.sessions", "system_traces.events"] {
        assert!(!ann.rows(&format!("SELECT * FROM {table}")).unwrap().concat().concat().contains(MARK), "{table}");
    }
    for user in [MARK, "ann"] {
        assert!(cql(&cluster, Some((user, MARK)), Version::V5).is_err());
        let line = format!("--at {} --certs kula-cluster/certs --user {user} get k", cluster.url(1));
        fails_with(cluster.local(&line).env("KULA_PASSWORD", MARK), &["K0151"]);
    }
    succeeds(&mut cluster.kula("role create last"));
    let lines = audit(&cluster, 1, "CREATE ROLE last");
    let roles = Vec::from_iter(lines.iter().filter(|it| it["code"] == "K0151").map(|it| it["role"] == "ann"));
    assert_eq!(roles, [false, false, true, true]);
    for (line, part) in [("audit --output json", "\"refused\""), ("doctor --bundle -", "\"event\": \"audit\"")] {
        let text = succeeds(&mut cluster.kula(line));
        assert!(text.contains(part) && !text.contains(MARK), "{line}: {text}");
    }
    succeeds(&mut cluster.local("cluster down"));
    assert_no_mark(&cluster.0.directory);
}

#[test]
fn a_refused_body_header_or_query_of_any_route_leaves_no_secret() {
    let sandbox = Sandbox::new("secrets_http");
    let node = Node::start(&sandbox, &["--set", "log.level=debug"]);
    let (api, mut asked) = (node.get("/openapi.json").json(), 0);
    for (path, methods) in api["paths"].as_object().unwrap() {
        let path = Vec::from_iter(path.split('/').map(|it| if it.starts_with('{') { "nothing" } else { it })).join("/");
        for method in ["POST", "PUT", "PATCH", "DELETE"].into_iter().filter(|it| methods[it.to_lowercase()].is_object())
        {
            let with_query = format!("{path}?token={MARK}");
            let bodies = [json!({ "password": MARK }), json!({ MARK: 1 }), json!(MARK)].map(|it| it.to_string());
            let in_body = bodies.iter().map(|body| (&path, &**body)).chain([(&path, MARK)]);
            for (path, body) in in_body.chain([(&with_query, "{}")]) {
                node.ask(method, path, &[("Content-Type", "application/json")], body.as_bytes());
                asked += 1;
            }
        }
        if methods["get"].is_object() {
            // The header ends the routes that would stream.
            let answer = node.ask("GET", &format!("{path}?token={MARK}"), &[("Kula-Consistency", MARK)], b"");
            assert!(answer.status >= 400 || path.starts_with("/healthz/"), "{path}");
        }
    }
    assert!(asked > 100, "{asked}");
    let own = ["Kula-Context", "Kula-TTL", "Kula-Timestamp", "Kula-Deadline-Ms", "Kula-Token", "Idempotency-Key"];
    let usual = ["Authorization", "Proxy-Authorization", "Cookie", "Content-Type", "Host", "Origin", "traceparent"];
    for name in own.into_iter().chain(usual).chain(["Referer", "User-Agent", "If-None-Match", "Last-Event-ID"]) {
        for (method, path) in [("PUT", "/kv/kv/nothing/k"), ("POST", "/v1/keyspaces"), ("GET", "/v1/nothing")] {
            assert!(node.ask(method, &format!("{path}?sig={MARK}"), &[(name, MARK)], b"").status >= 400, "{name}");
            assert!(node.ask(method, path, &[(name, MARK)], b"").status >= 400, "{name}");
        }
    }
    let (endpoint, with_login) = (node.url(), node.url().replace("://", &format!("://ann:{MARK}@")));
    let s3 = |endpoint| json!({ "endpoint": endpoint, "region": "r", "access_key": "a", "secret_key": MARK, "session_token": MARK });
    let azure = |login| json!({ "account": "test", "endpoint": endpoint, "login": login });
    let google = json!({ "key": { "client_email": "a", "private_key_id": "b", "private_key": MARK } });
    for (url, cloud, settings) in [
        ("s3://b", "s3", s3(&endpoint)),
        ("s3://b", "s3", s3(&with_login)),
        (&format!("s3://ann:{MARK}@b"), "s3", s3(&endpoint)),
        ("az://b", "azure", azure(json!({ "key": MARK }))),
        ("az://b", "azure", azure(json!({ "signature": format!("sig={MARK}") }))),
        ("gs://b", "google", json!({ "endpoint": endpoint, "login": google })),
    ] {
        let store = json!({ "location": { "url": url, cloud: settings, "timeout_ms": 500 }, "key": "AAAA" });
        let body = json!({ "store": store }).to_string();
        let answer = node.ask("POST", "/v1/backups/create", &[("Content-Type", "application/json")], body.as_bytes());
        assert_eq!(answer.status, if url.contains('@') { 400 } else { 202 }, "{body}: {}", answer.text());
        assert!(!answer.text().contains(MARK), "{}", answer.text());
        if let Some(task) = answer.json()["task"].as_u64() {
            wait_for("the backup's failure", HANG, || sandbox.log().contains(&format!("task {task:08x} has failed")));
        }
    }
    for path in ["/v1/diagnostics", "/v1/audit"] {
        let answer = node.get(path);
        assert!(answer.status == 200 && !answer.text().contains(MARK), "{path}");
    }
    node.stop();
    assert_no_mark(&sandbox.directory);
}

/// A service manager or a container keeps a node's standard error, so a refusal at start ends up in a log.
#[test]
fn a_refused_start_repeats_no_secret_of_a_file_a_flag_or_a_variable() {
    let sandbox = Sandbox::new("secrets_start");
    let (file, mut leaks) = (sandbox.directory.join("kula.toml"), Vec::new());
    let mut check = |command, place: &str| {
        let (code, said) = refused(command);
        assert!(matches!(code, Some(1 | 2)) && said.contains(place), "{said}");
        leaks.extend(said.contains(MARK).then_some(said));
    };
    for (text, place) in [
        ("[encryption]\nkey = '?'", "encryption.key"),
        ("[encryption]\nkey = command:get-key --token=?", "line 2"),
        ("[encryption]\nkey = 'command:get-key ?", "line 2"),
        ("[encryption]\nkey = ['command:get-key', '?']", "line 2"),
        ("[encryption]\nkey = \"\"\"command:get-key\n? \\q\"\"\"", "line 3"),
        ("[encryption]\nkey = 'file:k'\nkey = 'command:get-key ?'", "line 3"),
        ("[encryption]\nkye = 'command:get-key ?'", "did you mean `encryption.key`"),
        ("[encryption]\nallow_plain = '?'", "expected a boolean"),
        ("encryption = 'command:get-key ?'", "expected a section"),
        ("encryption = { key = 'command:get-key ?', allow_plain = 1 }", "line 1"),
        ("[node]\nencryption.key = 'command:get-key ?'", "node.encryption"),
        ("[node]\nkey = 'command:get-key ?'", "node.key"),
        ("[tls]\npassword = '?'", "tls.password"),
        ("keystore_password: ?", "line 1"),
        ("?=", "line 1"),
    ] {
        fs::write(&file, text.replace('?', MARK)).unwrap();
        check(sandbox.command(&["--config", file.to_str().unwrap()]), place);
    }
    for (words, place) in [
        (&["--set", "encryption.key=?"][..], "encryption.key"),
        (&["--set", "encryption.previous_key=command:get-key ?"], "encryption.previous_key"),
        (&["--set", "encryption.key=command:/no/such/program ?"], "/no/such/program"),
        (&["--set", "encryption.kye=?"], "encryption.kye"),
        (&["--set", "encryption.allow_plain=?"], "true or false"),
        (&["--set", "encryption.key:?"], "KEY=VALUE"),
        (&["--set", "encryption.key:?="], "unknown key"),
        (&["--set", "encryption.key=command:get-key", "?"], "unexpected argument"),
        (&["--set", "encryption.key=command:get-key", "--token=?"], "--token"),
    ] {
        let mut command = sandbox.command(&[]);
        command.args(words.iter().map(|word| word.replace('?', MARK)));
        check(command, place);
    }
    let not_text = OsString::from_vec([MARK.as_bytes(), &[255]].concat());
    for (name, value, place) in [
        ("KULA_ENCRYPTION_KEY", MARK.into(), "encryption.key"),
        ("KULA_ENCRYPTION_KEY", not_text, "KULA_ENCRYPTION_KEY"),
        ("KULA_ENCRYPTION_KYE", MARK.into(), "KULA_ENCRYPTION_KYE"),
        ("KULA_ENCRYPTION_ALLOW_PLAIN", MARK.into(), "KULA_ENCRYPTION_ALLOW_PLAIN"),
    ] {
        let mut command = sandbox.command(&[]);
        command.env(name, value);
        check(command, place);
    }
    assert!(leaks.is_empty(), "{}", leaks.join("\n"));
}

/// Jobs and health checks keep what a command prints.
#[test]
fn a_refused_command_repeats_no_secret_of_its_line() {
    let sandbox = Sandbox::new("secrets_commands");
    let run_at = |at: &str, line: &str| {
        let planted = |text: &str| text.replace('#', MARK).replace("HOST", &sandbox.address);
        let mut command = program();
        command.args(planted(line).split(' ')).current_dir(&sandbox.directory).env("KULA_AT", planted(at));
        run(command.envs(["KULA_PASSWORD", "KULA_REMOTE_PASSWORD", "KULA_BACKUP_PASSPHRASE"].map(|name| (name, MARK))))
    };
    let lines = [
        "role create ann --password #",
        "role alter ann --password=#",
        "--user ann --password # status",
        "--user ann status",
        "config set encryption.key #",
        "config check --set encryption.key:#",
        "cluster up 1 --set encryption.key:#",
        "cluster up 1 --set encryption.key=#",
        "encrypt --encryption-key #",
        "encrypt --encryption-key command:get-key #",
        "encrypt --previous-key command:get-key #",
        "backup list --from s3://ann:#@bucket",
        "backup list --from https://HOST/b?sig=#",
        "migrate check --from ann:#@HOST",
        "migrate check --from ann:#@HOST:9042 --remote-user ann",
    ];
    let urls = ["http://ann:#@HOST:7080", "ann:#@HOST", "http://HOST:7080/?token=#"];
    let with_url = urls.into_iter().flat_map(|at| ["status", "health", "cql -e a", "top"].map(|line| (at, line)));
    let mut leaks = Vec::new();
    for (at, line) in lines.map(|line| ("http://HOST:7080", line)).into_iter().chain(with_url) {
        let (code, said) = run_at(at, line);
        assert_ne!(code, Some(0), "{line}");
        leaks.extend(said.contains(MARK).then(|| format!("{line}: {said}")));
    }
    assert!(leaks.is_empty(), "{}", leaks.join("\n"));
    assert!(!run_at(urls[0], "status --help").1.contains(MARK));
    assert_no_mark(&sandbox.directory);
}
