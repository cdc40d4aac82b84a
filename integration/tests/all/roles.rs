//! Roles on real nodes, through the command line and CQL: changes that hold everywhere, a node that is cut off, and
//! passwords that no output shows.

use crate::{
    cluster::wait_for,
    harness::HANG,
    tls::{Secure, fails_with, installed, run, succeeds},
};
use kula_cql::{
    client::{Blocking, ClientError, Config},
    protocol::{BatchKind, ErrorKind, Message, Request, Version},
};
use kula_tls::{Credentials, Login};
use serde_json::Value;
use std::{
    fs,
    io::Write,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

/// A part of every password here.
pub const MARK: &str = "canary-7f3a";

fn password(role: &str) -> String {
    format!("{MARK}-{role}")
}

/// `kula role create|alter .. --password`, with the password on standard input.
pub fn set_password(cluster: &Secure, line: &str, password: &str) {
    let mut child =
        cluster.kula(&format!("role {line} --password")).stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    writeln!(child.stdin.take().unwrap(), "{password}").unwrap();
    assert!(child.wait().unwrap().success(), "{line}");
}

/// A command of `ann` at node `number`.
fn as_ann(cluster: &Secure, number: usize, password: &str, line: &str) -> Command {
    let mut command = cluster
        .local(&format!("--at {} --certs kula-cluster/certs --timeout 60s --user ann {line}", cluster.url(number)));
    command.env("KULA_PASSWORD", password);
    command
}

pub fn cql(cluster: &Secure, login: Option<(&str, &str)>, version: Version) -> Result<Blocking, ClientError> {
    let login = login.map(|(user, password)| Login { user: user.into(), password: password.into() });
    let credentials = Credentials::load(Some(&cluster.certs()), login).unwrap();
    let address = format!("{}:9042", cluster.0.address_of(1));
    Blocking::connect_with(&address, Config { version, timeout: HANG }, &credentials)
}

/// A connection to node 1, as one of Cassandra's drivers makes it.
fn driver(cluster: &Secure, user: &str, password: &str) -> Result<Blocking, ClientError> {
    let login = Login { user: user.into(), password: password.into() };
    let credentials = Credentials::load(Some(&cluster.certs()), Some(login)).unwrap();
    let config = Config { version: Version::V4, timeout: HANG };
    Blocking::connect_named(&format!("{}:9042", cluster.0.address_of(1)), config, &credentials, "a driver")
}

#[track_caller]
fn refused<T>(outcome: Result<T, ClientError>, kind: ErrorKind, words: &str) {
    let Err(error) = outcome else { panic!("not refused: {words}") };
    let text = error.to_string();
    assert!(error.kind() == Some(&kind) && text.contains(words) && !text.contains(MARK), "{error:?}");
}

/// The lines of a node's log with `event` = `audit`, once one of them has these words.
pub fn audit(cluster: &Secure, number: usize, words: &str) -> Vec<Value> {
    wait_for(words, HANG, || cluster.log(number).contains(words));
    let lines: Vec<Value> = cluster.log(number).lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    lines.into_iter().filter(|line| line["event"] == "audit").collect()
}

/// No log and no data file has a password.
pub fn assert_no_mark(directory: &Path) {
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            assert_no_mark(&path);
        } else {
            let bytes = fs::read(&path).unwrap_or_default();
            assert!(!String::from_utf8_lossy(&bytes).contains(MARK), "{}", path.display());
        }
    }
}

// Promise: P21
#[test]
fn a_revocation_holds_at_every_node_also_at_one_that_was_down_or_is_cut_off() {
    let cluster = Secure::up("roles_everywhere", 3);
    let (old, new) = (password("old"), password("new"));
    set_password(&cluster, "create ann", &old);
    succeeds(&mut cluster.kula("role create staff"));
    succeeds(&mut cluster.kula("grant staff to ann"));
    succeeds(&mut cluster.kula("grant SELECT,MODIFY on kv to staff"));
    for number in 1..=3 {
        succeeds(&mut as_ann(&cluster, number, &old, "put k v"));
    }
    assert!(succeeds(&mut as_ann(&cluster, 2, &old, "role show ann")).contains("keyspace kv"));
    fails_with(&mut as_ann(&cluster, 2, &old, "status"), &["K0152", "grant MONITOR on everything to ann"]);

    succeeds(&mut cluster.local("cluster kill n3"));
    succeeds(&mut cluster.kula("revoke MODIFY on keyspace kv from staff"));
    set_password(&cluster, "alter ann", &new);
    succeeds(&mut cluster.local("cluster start n3"));
    // No retry: the first answer of the node that was down must already be a refusal.
    assert_ne!(run(&mut as_ann(&cluster, 3, &old, "get k")).0, Some(0));
    wait_for("n3 to serve", HANG, || run(&mut as_ann(&cluster, 3, &new, "get k")).0 == Some(0));
    for number in 1..=3 {
        fails_with(&mut as_ann(&cluster, number, &old, "get k"), &["K0151"]);
        fails_with(&mut as_ann(&cluster, number, &new, "put k w"), &["K0152", "MODIFY on table kv.default"]);
    }

    succeeds(&mut cluster.local("cluster kill n2"));
    succeeds(&mut cluster.local("cluster kill n3"));
    let cut = Instant::now();
    fails_with(&mut cluster.kula("role create late"), &["K0452", "n2", "n3"]);
    // The lease of 20 s has no setting. A slow machine only asks later.
    std::thread::sleep(Duration::from_secs(21).saturating_sub(cut.elapsed()));
    fails_with(&mut as_ann(&cluster, 1, &new, "get k -c one"), &["K0352"]);
    // A driver that got this refusal for its password would give the node up for good.
    refused(driver(&cluster, "ann", &new), ErrorKind::Bootstrapping, "K0352");
    succeeds(&mut cluster.kula("get k -c one"));
    succeeds(&mut cluster.local("cluster start n2"));
    wait_for("n1 to serve", HANG, || run(&mut as_ann(&cluster, 1, &new, "get k -c one")).0 == Some(0));

    let lines = audit(&cluster, 1, "REVOKE MODIFY ON keyspace kv FROM staff");
    let is = |line: &Value, role, status| line["role"] == role && line["status"] == status && line["from"].is_string();
    assert!(
        lines.iter().any(|line| is(line, "operator", 204)) && lines.iter().any(|line| is(line, "ann", 401)),
        "{lines:?}"
    );
    assert!(lines.iter().all(|line| line["trace"].is_string() && !line["command"].to_string().contains("default/k")));
    succeeds(&mut cluster.local("cluster down"));
    assert_no_mark(&cluster.0.directory);
}

#[test]
fn dropped_roles_are_forgotten_and_a_node_with_its_roles_from_before_brings_none_back() {
    let cluster = Secure::up("roles_forgotten", 3);
    let file = |number: usize| cluster.0.directory.join(format!("kula-cluster/n{number}/data/roles.state"));
    let stores = |number, role| String::from_utf8_lossy(&fs::read(file(number)).unwrap()).contains(role);
    let all = |lines: &[&str]| lines.iter().for_each(|line| drop(succeeds(&mut cluster.kula(line))));
    all(&["role create staying", "role create leaving", "grant leaving to staying"]);
    succeeds(&mut cluster.local("cluster kill n3"));
    let before = fs::read(file(3)).unwrap();
    all(&["role drop leaving", "role create second"]);
    succeeds(&mut cluster.local("cluster start n3"));
    wait_for("all to forget the role", HANG, || (1..=3).all(|number| !stores(number, "leaving")));

    succeeds(&mut cluster.local("cluster kill n3"));
    fs::write(file(3), before).unwrap();
    all(&["role create third"]);
    succeeds(&mut cluster.local("cluster start n3"));
    wait_for("n3 to catch up", HANG, || stores(3, "third"));
    for number in 1..=3 {
        let stored = ["leaving", "staying", "second", "third"].map(|role| stores(number, role));
        assert_eq!(stored, [false, true, true, true], "n{number}");
    }
}

// Promise: P21
#[test]
fn every_statement_needs_its_permission_when_it_runs() {
    let cluster = Secure::up("roles_cql", 1);
    let mut operator = cql(&cluster, None, Version::V5).unwrap();
    operator.options.is_traced = true;
    let create = format!("CREATE ROLE ann WITH LOGIN = true AND PASSWORD = '{}'", password("ann"));
    operator.query(&create).unwrap();
    operator.options.is_traced = false;
    refused(operator.prepare(&create), ErrorKind::Invalid, "cannot be prepared");
    refused(operator.query(&create), ErrorKind::Invalid, "K0451");
    let all = |texts: &[&str]| texts.iter().for_each(|text| drop(operator.query(text).expect(text)));
    let keyspace = |name| {
        format!("CREATE KEYSPACE {name} WITH replication = {{'class': 'SimpleStrategy', 'replication_factor': 1}}")
    };
    all(&["CREATE ROLE IF NOT EXISTS ann", "DROP ROLE IF EXISTS nobody", &keyspace("shop")]);
    all(&["CREATE TABLE shop.a (k int PRIMARY KEY, v int)", "CREATE TABLE shop.b (k int PRIMARY KEY, v int)"]);

    for version in Version::ALL {
        refused(cql(&cluster, Some(("ann\n\u{1b}[2J", MARK)), version), ErrorKind::BadCredentials, "K0151");
        let ann = cql(&cluster, Some(("ann", &password("ann"))), version).unwrap();
        assert_eq!(ann.rows("SELECT key FROM system.local").unwrap().len(), 1, "drivers need no permission to connect");
    }
    let ann = cql(&cluster, Some(("ann", &password("ann"))), Version::V5).unwrap();
    let keyspaces = ann.rows("SELECT keyspace_name FROM system_virtual_schema.keyspaces").unwrap().concat();
    assert!(keyspaces.contains(&"system_auth".into()), "cqlsh looks for it before it prints a LIST");
    refused(ann.query("SELECT * FROM system_auth.roles"), ErrorKind::Unauthorized, "DESCRIBE");
    refused(ann.query("SELECT * FROM system_views.clients"), ErrorKind::Unauthorized, "MONITOR");
    let idle = "GRANT SELECT ON system.size_estimates TO ann";
    assert!(operator.query(idle).unwrap().warnings.concat().contains("every role may read"));
    refused(ann.query(idle), ErrorKind::Unauthorized, "AUTHORIZE");
    refused(operator.query("GRANT SELECT ON KEYSPACE system TO nobody"), ErrorKind::Invalid, "nobody");
    all(&["ALTER ROLE ann WITH ACCESS TO ALL DATACENTERS", "ALTER ROLE IF EXISTS nobody WITH ACCESS FROM ALL CIDRS"]);
    let shown = operator.rows("SELECT can_login, salted_hash FROM system_auth.roles WHERE role = 'ann'");
    assert_eq!(shown.unwrap(), [["true", "null"]]);
    let (grant, revoke) = ("GRANT SELECT ON shop.b TO ann", "REVOKE SELECT ON shop.b FROM ann");
    for (change, may_read) in [(grant, true), (revoke, false), (grant, true), (revoke, false)] {
        all(&[change, "TRUNCATE shop.b"]);
        assert_eq!(ann.query("SELECT * FROM shop.b").is_ok(), may_read, "TRUNCATE after {change}");
    }
    for (statement, need) in [
        ("SELECT * FROM shop.a", "SELECT ON table shop.a"),
        ("SELECT * FROM system_traces.sessions", "SELECT ON table system_traces.sessions"),
        ("UPDATE shop.a SET v = 1 WHERE k = 1", "MODIFY ON table shop.a"),
        ("BEGIN BATCH DELETE FROM shop.a WHERE k = 1 APPLY BATCH", "MODIFY ON table shop.a"),
        ("TRUNCATE shop.a", "MODIFY ON table shop.a"),
        ("ALTER TABLE shop.a ADD w int", "ALTER ON table shop.a"),
        ("CREATE TYPE shop.t (a int)", "CREATE ON keyspace shop"),
        ("DROP TYPE shop.t", "DROP ON keyspace shop"),
        ("CREATE TABLE IF NOT EXISTS shop.b (k int PRIMARY KEY, v int)", "CREATE ON keyspace shop"),
        (&keyspace("mine"), "CREATE ON all keyspaces"),
        ("CREATE ROLE bob", "CREATE ON all roles"),
        ("LIST ALL PERMISSIONS", "DESCRIBE ON all roles"),
    ] {
        refused(
            ann.query(statement),
            ErrorKind::Unauthorized,
            &format!("kula grant {} to ann", need.replace(" ON ", " on ")),
        );
        all(&[&format!("GRANT {need} TO ann")]);
        ann.query(statement).expect(statement);
        all(&[&format!("REVOKE {need} FROM ann")]);
    }
    ann.query("DROP KEYSPACE mine").expect("its creator may");
    refused(ann.query("SELECT * FROM shop.b"), ErrorKind::Unauthorized, "K0152");

    all(&["GRANT MODIFY ON shop.a TO ann"]);
    let [a, b] = ["a", "b"].map(|table| ann.prepare(&format!("INSERT INTO shop.{table} (k) VALUES (?)")).unwrap());
    refused(ann.batch(BatchKind::Logged, &[(&a, &["7"]), (&b, &["7"])]), ErrorKind::Unauthorized, "shop.b");
    assert!(operator.rows("SELECT * FROM shop.a").unwrap().is_empty(), "no statement of the batch ran");
    ann.execute(&a, &["7"]).unwrap();
    for text in
        ["DELETE FROM shop.a WHERE k = 7 IF v = 1", "BEGIN BATCH DELETE FROM shop.a WHERE k = 7 IF EXISTS APPLY BATCH"]
    {
        refused(ann.query(text), ErrorKind::Unauthorized, "SELECT on table shop.a");
    }
    all(&["GRANT MODIFY ON KEYSPACE kv TO ann"]);
    fails_with(&mut as_ann(&cluster, 1, &password("ann"), "put k v --if-absent"), &["K0152", "SELECT on"]);
    all(&["REVOKE MODIFY ON KEYSPACE kv FROM ann"]);
    assert_eq!(ann.rows("LIST MODIFY ON shop.a OF ann").unwrap(), [["ann", "ann", "<table shop.a>", "MODIFY"]]);
    all(&["REVOKE MODIFY ON shop.a FROM ann"]);
    refused(ann.execute(&a, &["7"]), ErrorKind::Unauthorized, "shop.a");

    all(&[&format!("ALTER ROLE ann WITH PASSWORD = '{}'", password("new"))]);
    refused(ann.query("ALTER ROLE ann WITH PASSWORD = 'of the thief'"), ErrorKind::BadCredentials, "K0151");
    assert!(ann.query("LIST ROLES").is_err_and(|error| error.kind().is_none()), "the connection has ended");
    let ann = cql(&cluster, Some(("ann", &password("new"))), Version::V5).unwrap();

    all(&["ALTER ROLE ann WITH OPTIONS = {'bytes_per_second': 1}"]);
    assert_eq!(ann.rows("LIST ROLES").unwrap(), [["ann", "false", "true", "{'bytes_per_second': '1'}", "ALL"]]);
    refused(ann.query("LIST ROLES"), ErrorKind::Overloaded, "K0350");
    all(&["DROP ROLE ann", "CREATE ROLE ann WITH LOGIN = true AND SUPERUSER = true"]);
    refused(ann.query("LIST ROLES"), ErrorKind::Unauthorized, "K0151");

    let traces = operator.rows("SELECT parameters FROM system_traces.sessions").unwrap().concat().concat();
    assert!(traces.contains("CREATE ROLE ann") && !traces.contains(MARK), "{traces}");
    let lines = audit(&cluster, 1, "DROP ROLE ann");
    // No role has that name, so it may be a password.
    let logins = Vec::from_iter(lines.iter().filter(|line| line["command"] == "CQL login"));
    assert!(!logins.is_empty() && logins.iter().all(|line| line["role"].is_null()), "{logins:?}");
    assert!(!cluster.log(1).contains("[2J"));
    succeeds(&mut cluster.local("cluster down"));
    assert_no_mark(&cluster.0.directory);
}

#[test]
fn a_creation_that_runs_out_of_time_gives_no_permissions_on_what_was_there_before() {
    let cluster = Secure::up_with("roles_creator", 3, &["gossip.interval=10s"]);
    let secret = password("ann");
    set_password(&cluster, "create ann", &secret);
    succeeds(&mut cluster.kula("grant CREATE on keyspace kv to ann"));
    fails_with(&mut as_ann(&cluster, 1, &secret, "get k"), &["K0152"]);

    // The catalog now waits for n3 to confirm a change, so it answers the next one late.
    succeeds(&mut cluster.local("cluster pause n3"));
    fails_with(&mut cluster.kula("table create kv.other --timeout 1s"), &["K0407"]);
    assert_ne!(run(&mut as_ann(&cluster, 1, &secret, "table create kv.default --timeout 50ms")).0, Some(0));
    succeeds(&mut cluster.local("cluster resume n3"));
    fails_with(&mut as_ann(&cluster, 1, &secret, "get k"), &["K0152"]);
}

#[test]
fn a_role_without_monitor_shows_a_table() {
    let cluster = Secure::up("roles_table_show", 1);
    set_password(&cluster, "create ann", &password("ann"));
    let shown = succeeds(&mut as_ann(&cluster, 1, &password("ann"), "table show kv.default"));
    assert!(shown.contains("\"partition_key\""), "{shown}");
}

#[test]
fn a_role_copies_the_definition_only_of_a_table_that_it_may_read() {
    let cluster = Secure::up("roles_like", 1);
    set_password(&cluster, "create ann", &password("ann"));
    succeeds(&mut cluster.kula("grant CREATE on keyspace kv to ann"));
    let ann = cql(&cluster, Some(("ann", &password("ann"))), Version::V5).unwrap();
    ann.query("CREATE TABLE kv.source (k int PRIMARY KEY)").unwrap();
    ann.query("CREATE TABLE kv.first LIKE kv.source").unwrap();
    succeeds(&mut cluster.kula("revoke SELECT on table kv.source from ann"));
    refused(ann.query("CREATE TABLE kv.second LIKE kv.source"), ErrorKind::Unauthorized, "SELECT");
}

#[test]
fn a_role_creates_no_table_at_a_node_that_may_not_know_all_tables() {
    let cluster = Secure::up("roles_minority", 3);
    set_password(&cluster, "create ann", &password("ann"));
    succeeds(&mut cluster.kula("grant CREATE on keyspace kv to ann"));
    let ann = cql(&cluster, Some(("ann", &password("ann"))), Version::V5).unwrap();
    ann.query("CREATE TABLE kv.early (k int PRIMARY KEY)").unwrap();

    succeeds(&mut cluster.local("cluster kill n2"));
    succeeds(&mut cluster.local("cluster kill n3"));
    ann.query("CREATE TABLE IF NOT EXISTS kv.early (k int PRIMARY KEY)").unwrap();
    fails_with(&mut as_ann(&cluster, 1, &password("ann"), "table create kv.late"), &["K0314"]);
    succeeds(&mut cluster.kula("config set --node n1 schema.force_changes=true"));
    refused(ann.query("CREATE TABLE kv.late (k int PRIMARY KEY)"), ErrorKind::Bootstrapping, "K0352");
    fails_with(&mut as_ann(&cluster, 1, &password("ann"), "table create kv.late"), &["K0352"]);
    assert!(!succeeds(&mut cluster.kula("table list")).contains("late"));
}

#[test]
fn traces_need_a_permission_a_vain_revocation_fails_and_a_dropped_role_loses_its_connection() {
    let cluster = Secure::up("roles_small", 1);
    set_password(&cluster, "create ann", &password("ann"));
    let mut ann = cql(&cluster, Some(("ann", &password("ann"))), Version::V5).unwrap();
    ann.options.is_traced = true;
    let answer = ann.query("SELECT key FROM system.local").unwrap();
    assert!(answer.tracing_id.is_none() && answer.warnings[0].contains("not traced"), "{:?}", answer.warnings);
    succeeds(&mut cluster.kula("grant SELECT on all keyspaces to ann"));
    assert!(ann.query("SELECT key FROM system.local").unwrap().tracing_id.is_some());

    fails_with(&mut cluster.kula("revoke SELECT on table kv.default from ann"), &["SELECT on all keyspaces"]);

    let heartbeat = || ann.run(async |client| client.request(Request::Options).await.map(|answer| answer.message));
    assert!(matches!(heartbeat(), Ok(Message::Supported(_))));
    succeeds(&mut cluster.kula("role drop ann --yes"));
    assert!(!matches!(heartbeat(), Ok(Message::Supported(_))));
    // A blocking client reads its socket only while a call waits.
    let end = ann.run(async |client| tokio::time::timeout(HANG, client.next_event()).await);
    assert!(matches!(end, Ok(Err(ClientError::Closed))), "{end:?}");
}

/// The request is let in with its head, and its body ends after the change of the role.
// Promise: P21
#[test]
fn a_slow_body_outlasts_neither_a_revocation_nor_a_new_password() {
    let Some(_) = installed("curl") else { return };
    let cluster = Secure::up("roles_slow_body", 1);
    let (stolen, new) = (password("stolen"), password("new"));
    set_password(&cluster, "create ann", &stolen);
    succeeds(&mut cluster.kula("grant MODIFY on kv to ann"));
    // The node remembers the password from here on, so the next logins take no time.
    succeeds(&mut as_ann(&cluster, 1, &stolen, "role show ann"));
    let status_of = |method: &str, path: &str, body: &str, meanwhile: &dyn Fn()| {
        let words = "-s --noproxy * --cacert ca.crt -o /dev/null -w %{http_code} -H Content-Type:application/json -T -";
        let mut curl = Command::new("curl");
        curl.args(words.split(' ')).args(["-X", method, "-u", &format!("ann:{stolen}"), &(cluster.url(1) + path)]);
        let mut curl = curl.current_dir(cluster.certs()).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        std::thread::sleep(Duration::from_secs(1));
        meanwhile();
        // A slow machine may refuse the head already, which closes the pipe.
        curl.stdin.take().unwrap().write_all(body.as_bytes()).ok();
        String::from_utf8(curl.wait_with_output().unwrap().stdout).unwrap()
    };
    let revoke = || drop(succeeds(&mut cluster.kula("revoke MODIFY on keyspace kv from ann")));
    assert_eq!(status_of("PUT", "/kv/kv/default/k", "value", &revoke), "403");
    let own_password = format!(r#"{{"password":"{stolen}"}}"#);
    assert!(
        status_of("PATCH", "/v1/roles/ann", &own_password, &|| set_password(&cluster, "alter ann", &new))
            .starts_with('4')
    );
    succeeds(&mut as_ann(&cluster, 1, &new, "role show ann"));
}

// Promise: P21
#[test]
fn no_output_of_a_run_has_a_password_a_private_key_or_a_context() {
    let Some(_) = installed("curl") else { return };
    let cluster = Secure::up_with("roles_secrets", 2, &["log.level=debug"]);
    let secret = password("ann");
    set_password(&cluster, "create ann --superuser", &secret);
    let curl = |path: &str, words: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args("-sS --noproxy * --cacert ca.crt --cert client.crt --key client.key".split(' ')).args(words);
        succeeds(curl.arg(cluster.url(1) + path).current_dir(cluster.certs()))
    };
    succeeds(&mut as_ann(&cluster, 1, &secret, "put k v"));
    let context = curl("/kv/kv/default/k", &["-o", "/dev/null", "-w", "%header{kula-context}"]);
    assert!(context.len() > 16 && !context.contains('%'), "{context}");

    let (wrong, with_context) = (password("wrong"), format!("Kula-Context: {context}"));
    let mut outputs = vec![
        curl("/kv/kv/default/other", &["-X", "PUT", "-d", "v", "-H", &with_context]),
        curl("/kv/kv/default/k", &["-X", "PUT", "-d", "v", "-H", &format!("{with_context}!")]),
        curl("/kv/kv/default/k", &["-X", "PUT", "-d", "v", "-H", &with_context]),
        curl("/v1/roles", &["-d", &format!(r#"{{"name":"bob","password":"{wrong}","login":"{wrong}"}}"#)]),
        curl("/v1/roles", &["-d", &format!(r#"{{"name":"bob","password":"{wrong}"#)]),
        run(&mut as_ann(&cluster, 2, &wrong, "get k")).1,
        run(as_ann(&cluster, 2, &wrong, "cql -e").arg("LIST ROLES")).1,
    ];
    let ann = cql(&cluster, Some(("ann", &secret)), Version::V5).unwrap();
    for statement in
        [format!("CREATE ROLE bob WITH PASSWORD '{wrong}'"), format!("ALTER ROLE nobody WITH PASSWORD = '{wrong}'")]
    {
        outputs.push(ann.query(&statement).map(drop).unwrap_err().to_string());
    }
    for view in ["config", "status", "ring", "actors", "audit", "roles", "roles/ann", "plan", "tasks", "hints"] {
        outputs.push(curl(&format!("/v1/{view}"), &["--fail"]));
    }
    outputs.push(curl("/metrics", &["--fail"]));
    for number in 1..=2 {
        let pid = fs::read_to_string(cluster.0.directory.join(format!("kula-cluster/n{number}/pid"))).unwrap();
        outputs.push(fs::read_to_string(format!("/proc/{}/cmdline", pid.trim())).unwrap());
    }
    succeeds(&mut cluster.local("cluster down"));
    outputs.extend([1, 2].map(|number| cluster.log(number)));

    let keys =
        ["ca.key", "client.key", "nodes/n1/node.key"].map(|key| fs::read_to_string(cluster.certs().join(key)).unwrap());
    // The second line of a key's PEM has secret bytes, and nothing that all keys share.
    let secrets = keys.iter().map(|key| key.lines().nth(2).unwrap()).chain([MARK, &context]);
    for secret in secrets {
        let found = outputs.iter().flat_map(|output| output.lines()).find(|line| line.contains(secret));
        assert_eq!(found, None);
    }
}

/// A connection to node 1 without TLS.
fn plain(cluster: &Secure, user: &str, password: &str) -> Result<Blocking, ClientError> {
    let credentials = Credentials { tls: None, login: Some(Login { user: user.into(), password: password.into() }) };
    let config = Config { version: Version::V4, timeout: HANG };
    Blocking::connect_with(&format!("{}:9042", cluster.0.address_of(1)), config, &credentials)
}

#[test]
fn a_team_keeps_its_hash_its_script_and_its_client_without_tls() {
    let cluster = Secure::up_with("roles_moved", 1, &["cql.tls=optional"]);
    let operator = cql(&cluster, None, Version::V5).unwrap();
    let hash = "$2a$10$Gpk6AvsosEcy52be2h8BeuLkjq7OMjU0NZQHannoljqRT2xKRCNjm";
    for text in [
        "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
        "CREATE ROLE 'data team'",
        &format!("CREATE USER 'müller/2' WITH HASHED PASSWORD '{hash}'"),
        "GRANT 'data team' TO 'müller/2'",
        "GRANT SELECT ON ALL TABLES IN KEYSPACE shop TO 'data team'",
        "GRANT SELECT ON KEYSPACE system_traces TO 'data team'",
        "GRANT SELECT ON TABLE system_distributed.view_build_status TO 'data team'",
        "GRANT SELECT ON KEYSPACE system_distributed TO 'data team'",
        "GRANT EXECUTE ON ALL FUNCTIONS TO 'data team'",
        "CREATE TABLE shop.later (k int PRIMARY KEY)",
    ] {
        operator.query(text).unwrap();
    }
    let status = || run(&mut cluster.kula("status")).1;
    assert!(!status().contains("in the clear"));
    refused(plain(&cluster, "müller/2", hash), ErrorKind::BadCredentials, "K0151");
    let app = plain(&cluster, "müller/2", "old secret").unwrap();
    assert!(app.rows("SELECT * FROM shop.later").unwrap().is_empty());
    refused(app.query("DROP KEYSPACE shop"), ErrorKind::Unauthorized, "DROP on keyspace shop to 'müller/2'");
    assert!(status().contains("passwords travel in the clear to n1"));
    let clients = operator.rows("SELECT username, ssl_enabled FROM system_views.clients").unwrap();
    assert!(clients.contains(&vec!["müller/2".into(), "false".into()]), "{clients:?}");
    assert!(clients.contains(&vec!["operator".into(), "true".into()]), "{clients:?}");

    let traced = kula_cql::client::Options { is_traced: true, ..Default::default() };
    app.run(async |client| client.query("SELECT * FROM shop.later", &traced).await).unwrap();
    assert_eq!(app.rows("SELECT session_id FROM system_traces.sessions").unwrap().len(), 1);
    operator.query("REVOKE SELECT ON KEYSPACE system_traces FROM 'data team'").unwrap();
    refused(app.query("SELECT * FROM system_traces.sessions"), ErrorKind::Unauthorized, "K0152");

    succeeds(&mut cluster.local("cluster down"));
    succeeds(&mut cluster.local("cluster start n1"));
    assert!(succeeds(&mut cluster.kula("role show müller/2")).contains("all tables in shop"));
    wait_for("the login after a restart", HANG, || plain(&cluster, "müller/2", "old secret").is_ok());
    set_password(&cluster, "alter müller/2", &password("new"));
    refused(plain(&cluster, "müller/2", "old secret"), ErrorKind::BadCredentials, "K0151");
    plain(&cluster, "müller/2", &password("new")).unwrap();
    assert!(!cluster.log(1).contains("Gpk6"));
}

#[test]
fn a_script_that_locks_the_default_superuser_goes_on() {
    let cluster = Secure::up_with("roles_default", 1, &["cql.tls=optional"]);
    let operator = cql(&cluster, None, Version::V5).unwrap();
    for text in [
        "ALTER ROLE cassandra WITH SUPERUSER = false AND LOGIN = false",
        "ALTER USER cassandra WITH PASSWORD 'long and random' NOSUPERUSER",
        "ALTER ROLE cassandra WITH PASSWORD = 'long and random'",
        "DROP ROLE cassandra",
        "DROP USER 'cassandra'",
    ] {
        let warnings = operator.query(text).unwrap().warnings;
        assert!(warnings[0].contains("no default superuser"), "{text}: {warnings:?}");
    }
    refused(plain(&cluster, "cassandra", "long and random"), ErrorKind::BadCredentials, "K0151");
    for text in ["ALTER ROLE cassandra WITH LOGIN = true", "ALTER ROLE casandra WITH LOGIN = false"] {
        refused(operator.query(text), ErrorKind::Invalid, "K0450");
    }
    operator.query("CREATE USER cassandra WITH PASSWORD 'long and random'").unwrap();
    operator.query("ALTER ROLE cassandra WITH LOGIN = false").unwrap();
    refused(plain(&cluster, "cassandra", "long and random"), ErrorKind::BadCredentials, "K0151");
}

#[test]
fn the_cql_port_requires_tls_by_default_and_can_be_without_it() {
    for (settings, takes_plain) in [(&[][..], false), (&["cql.tls=off"][..], true)] {
        let cluster = Secure::up_with(&format!("roles_port_{takes_plain}"), 1, settings);
        set_password(&cluster, "create ann", &password("ann"));
        assert_eq!(plain(&cluster, "ann", &password("ann")).is_ok(), takes_plain);
        assert_eq!(cql(&cluster, Some(("ann", &password("ann"))), Version::V5).is_ok(), !takes_plain);
        assert!(plain(&cluster, "ann", "wrong").is_err());
    }
}

#[test]
fn a_role_of_any_name_is_reached_by_each_command_and_is_named_in_its_warning() {
    let cluster = Secure::up("roles_names", 1);
    for name in ["müller", "data team", "o'neil", "..", "a/grant", "100%25?x#y", "a+b&c", "日本"] {
        let kula = |line: &str| succeeds(cluster.kula(line).arg(name));
        for line in ["role create", "role alter --login", "grant SELECT on kv to", "grant SELECT on kv.default to"] {
            kula(line);
        }
        let said = kula("revoke SELECT on kv.default from");
        assert!(
            said.contains(&format!("warning: '{}' still has SELECT on keyspace kv", name.replace('\'', r"'\''"))),
            "{said}"
        );
        let shown: Value = serde_json::from_str(&kula("--output json role show")).unwrap();
        assert_eq!(shown["name"], name);
        kula("--yes role drop");
    }
}

#[test]
fn a_permission_on_all_tables_covers_the_types_of_their_keyspace_and_no_others() {
    let cluster = Secure::up("roles_types", 1);
    set_password(&cluster, "create ann", &password("ann"));
    let operator = cql(&cluster, None, Version::V5).unwrap();
    let ann = cql(&cluster, Some(("ann", &password("ann"))), Version::V5).unwrap();
    operator.query("CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy'}").unwrap();
    operator.query("CREATE TYPE kv.t (a int)").unwrap();
    for (permission, statement) in
        [("CREATE", "CREATE TYPE ?.t (a int)"), ("ALTER", "ALTER TYPE ?.t RENAME a TO b"), ("DROP", "DROP TYPE ?.t")]
    {
        refused(ann.query(&statement.replace('?', "shop")), ErrorKind::Unauthorized, "K0152");
        operator.query(&format!("GRANT {permission} ON ALL TABLES IN KEYSPACE shop TO ann")).unwrap();
        ann.query(&statement.replace('?', "shop")).unwrap();
        refused(ann.query(&statement.replace('?', "kv")), ErrorKind::Unauthorized, "K0152");
    }
    refused(ann.query("DROP KEYSPACE shop"), ErrorKind::Unauthorized, "K0152");
}

#[test]
fn a_role_at_its_limit_connects_and_prepares_and_only_its_statements_are_refused() {
    let cluster = Secure::up("roles_limited", 1);
    set_password(&cluster, "create ann --requests-per-second 1 --in-flight 1", &password("ann"));
    succeeds(&mut cluster.kula("grant SELECT on kv to ann"));
    refused(driver(&cluster, "ann", "wrong"), ErrorKind::BadCredentials, "K0151");
    let (busy, read) = (driver(&cluster, "ann", &password("ann")).unwrap(), "SELECT * FROM kv.default");
    let exhaust =
        || wait_for("the limit", HANG, || busy.query(read).is_err_and(|it| it.kind() == Some(&ErrorKind::Overloaded)));
    exhaust();
    let new = driver(&cluster, "ann", &password("ann")).unwrap();
    for text in
        ["SELECT * FROM system.local", "SELECT * FROM system.peers", "SELECT * FROM system_schema.tables", "USE kv"]
    {
        exhaust();
        new.query(text).unwrap();
        let prepared = new.prepare(text).unwrap();
        new.execute(&prepared, &[]).unwrap();
    }
    new.prepare(read).unwrap();
    let like_a_driver = "SELECT * FROM kv.default /* use system.local */";
    wait_for("room under the limit", HANG, || new.query(like_a_driver).is_ok());
    wait_for("the limit", HANG, || new.query(like_a_driver).is_err_and(|it| it.kind() == Some(&ErrorKind::Overloaded)));
}
