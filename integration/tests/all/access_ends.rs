//! No access outlives what granted it: a password, a certificate, an authority, a grant, or the roles of a backup.

use crate::{
    backup::store_in,
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{HANG, program},
    restore_table::script,
    roles::cql,
    tls::{Secure, fails_with, run, succeeds},
};
use kula_cql::{
    client::{Blocking, Config},
    protocol::Version,
};
use kula_tls::Credentials;
use std::{
    fs,
    path::Path,
    process::Stdio,
    time::{Duration, Instant},
};

const READ: &str = "SELECT * FROM kv.default";

fn by_certificate(cluster: &Secure, certs: &Path) -> Blocking {
    let (address, credentials) = (format!("{}:9042", cluster.0.address_of(1)), Credentials::load(Some(certs), None));
    Blocking::connect_with(&address, Config { timeout: HANG, ..Config::default() }, &credentials.unwrap()).unwrap()
}

fn by_password(cluster: &Secure, role: &str, password: &str) -> Option<Blocking> {
    cql(cluster, Some((role, password)), Version::V5).ok()
}

// Promise: P21
#[test]
fn a_new_password_ends_the_logins_of_the_old_one_and_no_others() {
    let cluster = Secure::up("ends_password", 1);
    let operator = by_certificate(&cluster, &cluster.certs());
    script(&operator, "CREATE ROLE dba WITH LOGIN = true AND SUPERUSER = true AND PASSWORD = 'old'");
    script(&operator, "ALTER TABLE kv.default WITH cdc = true");
    succeeds(&mut cluster.kula("cert issue client dba"));
    let (thief, certified) =
        (by_password(&cluster, "dba", "old").unwrap(), by_certificate(&cluster, &cluster.certs().join("clients/dba")));
    let mut feed = cluster.kula("--user dba changes kv.default");
    let mut feed = feed.env("KULA_PASSWORD", "old").stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let prepared = thief.prepare(READ).unwrap();
    wait_for("the feed", HANG, || run(&mut cluster.kula("changes --status")).1.contains("kv.default"));

    script(&operator, "ALTER ROLE dba WITH PASSWORD = 'new'");
    assert!(thief.execute(&prepared, &[]).is_err());
    assert!(thief.query("CREATE ROLE second WITH LOGIN = true AND SUPERUSER = true AND PASSWORD = 'x'").is_err());
    wait_for("the end of the feed", HANG, || feed.try_wait().unwrap().is_some());
    assert!(by_password(&cluster, "second", "x").is_none());
    certified.query(READ).unwrap();
    by_password(&cluster, "dba", "new").unwrap().query(READ).unwrap();
}

// Promise: P21
#[test]
fn a_login_ends_with_its_certificate_and_with_its_authority() {
    let cluster = Secure::up("ends_certificate", 1);
    for line in ["role create app --login", "grant SELECT on kv to app", "cert issue client app --valid-for 20d"] {
        succeeds(&mut cluster.kula(line));
    }
    let certs = cluster.certs().join("clients/app");
    let lasting = by_certificate(&cluster, &certs);
    wait_for("a warning", HANG, || run(&mut cluster.kula("status")).1.contains("certificate of the client app"));

    succeeds(&mut cluster.kula("role create brief --login --superuser"));
    succeeds(&mut cluster.kula("cert issue client brief --valid-for 8s"));
    let brief = by_certificate(&cluster, &cluster.certs().join("clients/brief"));
    brief.query(READ).unwrap();
    wait_for("the end of the certificate", HANG, || brief.query(READ).is_err());
    lasting.query(READ).unwrap();

    let stolen = cluster.0.directory.join("stolen");
    fs::create_dir(&stolen).unwrap();
    for name in ["ca.crt", "client.crt", "client.key"] {
        fs::copy(certs.join(name), stolen.join(name)).unwrap();
    }
    let thief = by_certificate(&cluster, &stolen);
    succeeds(&mut cluster.kula("cert rotate --ca begin"));
    wait_for("new certificates in use", HANG, || cluster.log(1).contains("certificates_loaded"));
    thief.query(READ).unwrap();
    succeeds(&mut cluster.kula("cert rotate --ca finish"));
    wait_for("the end of the authority", HANG, || thief.query(READ).is_err());
    by_certificate(&cluster, &certs).query(READ).unwrap();
}

// Promise: P21
#[test]
fn a_revocation_that_removes_nothing_is_refused_and_any_other_names_what_remains() {
    let cluster = Secure::up("ends_revocation", 1);
    let operator = by_certificate(&cluster, &cluster.certs());
    script(
        &operator,
        "CREATE TABLE kv.t (k int PRIMARY KEY, v int); CREATE ROLE ann; CREATE ROLE staff; CREATE ROLE team;
        CREATE MATERIALIZED VIEW kv.by_v AS SELECT * FROM kv.t WHERE k IS NOT NULL AND v IS NOT NULL PRIMARY KEY (v, k);
        GRANT staff TO team; GRANT team TO ann; GRANT SELECT ON KEYSPACE kv TO ann; GRANT SELECT ON kv.t TO ann;
        GRANT MODIFY ON kv.t TO staff",
    );
    for (what, source) in [
        ("SELECT ON kv.default", "SELECT on keyspace kv"),
        ("SELECT ON kv.by_v", "SELECT on table kv.t"),
        ("MODIFY ON kv.t", "granted to staff"),
        ("SELECT ON ALL KEYSPACES", "SELECT on keyspace kv"),
        ("staff", "granted to team"),
    ] {
        let refusal = operator.query(&format!("REVOKE {what} FROM ann")).err().map(|it| it.to_string());
        assert!(refusal.as_ref().is_some_and(|it| it.contains(source)), "{what}: {refusal:?}");
    }
    let warnings = |what: &str| operator.query(&format!("REVOKE {what} FROM ann")).unwrap().warnings.concat();
    assert!(warnings("ALL ON KEYSPACE kv").contains("SELECT on table kv.t"));
    assert_eq!([warnings("SELECT ON kv.t"), warnings("SELECT ON kv.t")], ["", ""]);
}

#[test]
fn a_restore_gives_nobody_more_than_the_latest_backup_does_unless_it_is_told_to() {
    let [old, new, told] = ["ends_old", "ends_new", "ends_told"].map(|name| Secure::up(name, 1));
    let backup = |cluster: &Secure, line: &str| {
        let mut command = cluster.kula(&format!("--output json backup {line} {}", store_in(&old.0)));
        let said = succeeds(command.env("KULA_BACKUP_PASSPHRASE", "a dummy passphrase"));
        serde_json::from_str::<serde_json::Value>(said.lines().next().unwrap()).unwrap()
    };
    let operator = by_certificate(&old, &old.certs());
    for role in ["ann", "bob", "cy"] {
        script(&operator, &format!("CREATE ROLE {role} WITH LOGIN = true AND PASSWORD = 'old'"));
    }
    script(
        &operator,
        "CREATE TABLE kv.t (k int PRIMARY KEY, v text); CREATE TABLE kv.gone (k int PRIMARY KEY);
        INSERT INTO kv.t (k, v) VALUES (1, 'secret'); GRANT SELECT ON kv.t TO ann; GRANT MODIFY ON kv.t TO ann;
        GRANT SELECT ON kv.gone TO ann",
    );
    let first = backup(&old, "create --to")["backup"].as_str().unwrap().to_owned();
    // Backups are named by their second.
    let made = Instant::now();
    script(
        &operator,
        "ALTER TABLE kv.t ALTER v MASKED WITH mask_default(); ALTER TABLE kv.t WITH audit = 'all'; TRUNCATE kv.t;
        REVOKE MODIFY ON kv.t FROM ann; DROP TABLE kv.gone; DROP ROLE bob; ALTER ROLE cy WITH PASSWORD = 'new'",
    );
    std::thread::sleep(Duration::from_secs(1).saturating_sub(made.elapsed()));
    backup(&old, "create --to");

    let restored = backup(&new, &format!("restore --backup {first} --from"));
    assert_eq!(restored["limited_roles"], serde_json::json!(["ann", "bob", "cy"]));
    backup(&told, &format!("restore --backup {first} --old-access --from"));
    for (cluster, value, is_old) in [(&new, "****", false), (&told, "secret", true)] {
        let ann = by_password(cluster, "ann", "old").unwrap();
        assert_eq!(ann.rows("SELECT v FROM kv.t").unwrap(), [[value]]);
        ann.query("SELECT * FROM kv.gone").unwrap();
        let may = ["bob", "cy"].map(|role| by_password(cluster, role, "old").is_some());
        assert_eq!((may, ann.query("DELETE FROM kv.t WHERE k = 2").is_ok()), ([is_old; 2], is_old));
        assert_eq!(succeeds(cluster.kula("cql -e").arg("DESCRIBE kv.t")).contains("audit"), !is_old);
    }
    assert!(by_password(&new, "cy", "new").is_some());
}

#[test]
fn a_member_without_roles_serves_nobody_beside_one_with_roles() {
    let sandboxes = Sandboxes::new("ends_member", 2);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    cluster.kill(1);
    cluster.spawn_with(1, &["--set", "auth.roles=true"]);
    let read =
        |cluster: &Cluster<'_>| cluster.node(2).ask("GET", "/kv/kv/default/k", &[("Kula-Consistency", "one")], b"");
    wait_for("a refusal", HANG, || read(&cluster).text().contains("lacks auth.roles"));
    assert_eq!(cluster.node(2).get("/kv/kv/default").problem(), (503, "K0214".into()));
    assert!(!cluster.node(2).kula(&["cql", "-e", READ]).status.success());
    assert!(cluster.sentence(2).contains("auth.roles"), "{}", cluster.sentence(2));
    cluster.kill(1);
    cluster.restart(1);
    wait_for("an answer", HANG, || read(&cluster).status == 404);
}

#[test]
fn a_password_is_not_sent_in_the_clear_by_default() {
    for words in ["--at http://db.invalid:7080", "--at http://127.0.0.1:1 --certs kula-certs"] {
        let mut command = program();
        command.args(words.split(' ')).args(["--user", "app", "status"]).env("KULA_PASSWORD", "dummy");
        fails_with(&mut command, &["https://", "--clear-password"]);
    }
}
