//! Masked columns: a role without `UNMASK` tries every way to a clear value.

use crate::tls::{Secure, fails_with, succeeds};
use std::{
    io::Write,
    process::{Command, Stdio},
};

const PASSWORD: &str = "a password of the test";
const SCHEMA: &str = "
    CREATE KEYSPACE crm WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
    CREATE TABLE crm.people (id int PRIMARY KEY, mail text MASKED WITH mask_inner(1, 2), tags set<text> MASKED WITH DEFAULT,
        note text) WITH cdc = true;
    INSERT INTO crm.people (id, mail, tags, note) VALUES (1, 'secret@a.b', {'secret'}, 'open');
    CREATE MATERIALIZED VIEW crm.by_mail AS SELECT * FROM crm.people WHERE id IS NOT NULL AND mail IS NOT NULL PRIMARY KEY (mail, id);
    CREATE MATERIALIZED VIEW crm.by_note AS SELECT * FROM crm.people WHERE id IS NOT NULL AND note IS NOT NULL PRIMARY KEY (note, id)";

fn with_statement(mut command: Command, text: &str) -> Command {
    command.args(["-e", text]);
    command
}

#[test]
fn a_role_without_unmask_learns_no_clear_value() {
    let cluster = Secure::up("masks", 1);
    let as_clerk = |line: &str| {
        let mut command = cluster.kula(&format!("--user clerk {line}"));
        command.env("KULA_PASSWORD", PASSWORD);
        command
    };
    let (operator, clerk) = (
        |text: &str| succeeds(&mut with_statement(cluster.kula("cql"), text)),
        |text: &str| with_statement(as_clerk("cql"), text),
    );
    operator(SCHEMA);
    let mut create = cluster.kula("role create clerk --password").stdin(Stdio::piped()).spawn().unwrap();
    writeln!(create.stdin.take().unwrap(), "{PASSWORD}").unwrap();
    assert!(create.wait().unwrap().success());
    succeeds(&mut cluster.kula("grant SELECT,MODIFY,ALTER,MONITOR on everything to clerk"));
    succeeds(&mut cluster.kula("put key secret"));
    succeeds(&mut cluster.kula("table create kv.plain"));
    succeeds(&mut cluster.kula("put --table kv.plain key secret"));
    operator("ALTER TABLE kv.plain ALTER value MASKED WITH mask_hash()");
    operator("TRACING ON; UPDATE crm.people SET mail = 'secret@a.b' WHERE id = 1");

    for text in [
        "SELECT * FROM crm.people",
        "SELECT JSON * FROM crm.people",
        "SELECT max(mail), toJson(tags), tags['secret'] AS element FROM crm.people WHERE id = 1",
        "SELECT mail FROM crm.by_note WHERE note = 'open'",
        "INSERT INTO crm.people (id) VALUES (1) IF NOT EXISTS",
    ] {
        let shown = succeeds(&mut clerk(text));
        assert!(shown.contains("s*******.b") && !shown.contains("secret"), "{text}: {shown}");
    }
    let traces = succeeds(&mut clerk("SELECT parameters FROM system_traces.sessions"));
    assert!(traces.contains("UPDATE crm.people") && !traces.contains("secret"), "{traces}");
    let traced = succeeds(&mut clerk("CONSISTENCY ALL; TRACING ON; SELECT mail FROM crm.people WHERE id = 1"));
    let is_digest = |word: &str| word.len() == 16 && word.chars().all(|it| it.is_ascii_hexdigit());
    assert!(traced.contains("read of crm.people") && !traced.split([' ', ',']).any(is_digest), "{traced}");
    let probes = [
        "SELECT id FROM crm.people WHERE mail > 's' ALLOW FILTERING",
        "SELECT id FROM crm.people WHERE tags CONTAINS 'secret' ALLOW FILTERING",
        "SELECT writetime(tags['secret']) AS written FROM crm.people",
        "SELECT id FROM crm.by_mail",
        "UPDATE crm.people SET note = 'x' WHERE id = 1 IF mail < 'a'",
    ];
    probes.iter().for_each(|text| fails_with(&mut clerk(text), &["SELECT_MASKED"]));
    fails_with(&mut clerk("ALTER TABLE crm.people ALTER mail DROP MASKED"), &["UNMASK"]);
    for line in ["get --table kv.plain key", "export --table crm.people -", "changes crm.people --snapshot --once"] {
        fails_with(&mut as_clerk(line), &["UNMASK"]);
    }
    assert!(succeeds(&mut as_clerk("get key")).contains("secret"));

    let vain = "USE crm; REVOKE SELECT ON TABLE by_note FROM clerk";
    fails_with(&mut with_statement(cluster.kula("cql"), vain), &["removes no grant", "SELECT on everything"]);
    for text in ["GRANT UNMASK ON crm.by_note TO clerk", "USE crm; REVOKE UNMASK ON TABLE by_note FROM clerk"] {
        let output = with_statement(cluster.kula("cql"), text).output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() && said.contains("has the permissions of table crm.people"), "{text}: {said}");
        assert!(succeeds(&mut clerk("SELECT mail FROM crm.by_note")).contains("s*******.b"));
        fails_with(&mut clerk(text), &["AUTHORIZE"]);
    }
    let mut on_view = cluster.kula("grant UNMASK on table crm.by_note to clerk");
    fails_with(&mut on_view, &["crm.by_note is a materialized view", "crm.people"]);
    operator("GRANT SELECT_MASKED ON crm.people TO clerk");
    for text in probes {
        assert!(!succeeds(&mut clerk(text)).contains("secret"), "{text}");
    }
    // The copy of a table has its masks, and so has a table that is made again from its description.
    operator("TRUNCATE crm.people");
    succeeds(&mut cluster.kula("table restore crm.people --as old"));
    assert!(succeeds(&mut clerk("SELECT mail FROM crm.old")).contains("s*******.b"));
    assert!(operator("DESCRIBE TABLE crm.old").contains("mail text MASKED WITH system.mask_inner(1, 2),"));
    operator("GRANT UNMASK ON crm.old TO clerk");
    assert!(succeeds(&mut clerk("SELECT mail FROM crm.old")).contains("secret@a.b"));
    assert!(succeeds(&mut as_clerk("export --table crm.old -")).contains("secret@a.b"));
    // A role whose `ALL` lacks the permissions about masks still takes them away.
    operator(
        "GRANT CREATE, DROP, AUTHORIZE ON KEYSPACE crm TO clerk; CREATE ROLE other; GRANT ALL ON crm.people TO other",
    );
    succeeds(&mut clerk("REVOKE ALL ON crm.people FROM other; GRANT ALL ON crm.people TO other"));
    let held = operator("LIST ALL PERMISSIONS OF other");
    assert!(held.contains("MODIFY") && !held.contains("UNMASK"), "{held}");
}
