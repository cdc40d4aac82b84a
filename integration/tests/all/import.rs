//! `kula import` and `kula export` on three real nodes: a node dies, the importer dies, the table leaves and comes back.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{Client, HANG, Node, Sandbox, binary},
    level::sized,
};
use serde_json::Value;
use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    time::Instant,
};

/// Stanzas of about 800 bytes.
fn stanza_count() -> usize {
    sized(600, 8_000)
}
/// Packages that the index lists twice, the second time with another version.
const TWICE: usize = 100;

/// Blank lines, behind which an import meets a faulty record only after its first writes.
fn padding() -> String {
    format!("{}\n", " ".repeat(1 << 10)).repeat(4 << 10)
}

/// A package index; the names of its first stanzas come again at its end.
fn index(stanzas: usize) -> String {
    let mut text = padding();
    for number in 0..stanzas + TWICE {
        let (name, version) = (number % stanzas, number / stanzas + 1);
        text.push_str(&format!("Package: pack-{name}\nVersion: {version}.0-{number}\nDescription: number {number}\n"));
        for line in 0..12 {
            text.push_str(&format!(" line {line} of what pack {name} is good for, told at some length\n"));
        }
        text.push_str("Tag: role::test,\n use::reading\n\n");
    }
    text
}

fn import(client: &Client, words: &[&str], file: &Path) -> Command {
    let mut command = Command::new(binary());
    command
        .args(["--at", &client.url(), "--timeout", "60s", "--output", "json", "import"])
        .arg(file)
        .args(words)
        .stdin(Stdio::null());
    command
}

fn said(output: &Output) -> String {
    [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned()).concat()
}

/// The JSON summary of an import, which must have succeeded.
fn summary(output: &Output) -> Value {
    assert_eq!(output.status.code(), Some(0), "{}", said(output));
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", said(output)))
}

/// Asserts that every record was read back through every node.
fn assert_read_back(summary: &Value, nodes: usize) {
    let read_back = summary["read_back"].as_array().unwrap();
    assert_eq!(read_back.len(), nodes, "{summary}");
    for read in read_back {
        assert_eq!((&read["digest"], &read["keys"]), (&summary["digest"], &summary["keys"]), "{summary}");
    }
}

fn export(client: &Client, file: &Path, words: &[&str]) -> Value {
    let file = file.to_str().unwrap();
    summary(&client.kula(&[&["--output", "json", "export", file], words].concat()))
}

/// Records that the state of an import counts as stored; `None` without a state.
fn stored(state: &Path) -> Option<u64> {
    let state: Value = serde_json::from_slice(&fs::read(state).ok()?).unwrap();
    state["records"].as_u64()
}

struct Files {
    index: PathBuf,
    state: PathBuf,
    jsonl: PathBuf,
    deb822: PathBuf,
    csv: PathBuf,
}

fn files(sandbox: &Sandbox) -> Files {
    let at = |name: &str| sandbox.directory.join(name);
    Files {
        index: at("index.deb822"),
        state: at("index.deb822.kula-import"),
        jsonl: at("out.jsonl"),
        deb822: at("out.deb822"),
        csv: at("out.csv"),
    }
}

#[test]
fn an_import_survives_a_node_and_itself_and_its_export_changes_nothing() {
    let sandboxes = Sandboxes::new("import", 3);
    let files = files(&sandboxes.home);
    let mut cluster = Cluster::start(&sandboxes);
    let first = Client::new(&sandboxes.of(1).address);

    // The importer is killed once it has saved a state. A bad line keeps it from finishing first, however late the kill comes.
    let whole = index(stanza_count());
    fs::write(&files.index, whole.replace(&format!("Package: pack-{}\n", stanza_count() - 1), "no field\n")).unwrap();
    let mut killed = import(&first, &["--key", "Package", "--allow-duplicates"], &files.index)
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    wait_for("a part to be imported", HANG, || files.state.exists());
    killed.kill().unwrap();
    killed.wait().unwrap();
    fs::write(&files.index, whole).unwrap();
    let stored = stored(&files.state).unwrap();
    assert!(stored > 0 && stored < u64::try_from(stanza_count()).unwrap(), "{stored}");

    // The same command resumes the import; meanwhile a node is killed.
    let began = Instant::now();
    let resumed = import(&first, &["--key", "Package", "--allow-duplicates"], &files.index)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    wait_for("more to be imported", HANG, || self::stored(&files.state).is_none_or(|now| now > stored));
    cluster.kill(2);
    let summary_of_resumed = summary(&resumed.wait_with_output().unwrap());
    println!("resumed at {stored}, without n2, in {:?}: {summary_of_resumed}", began.elapsed());
    assert!(summary_of_resumed["resumed"].as_u64().unwrap() >= stored, "{summary_of_resumed}");
    assert_eq!(summary_of_resumed["records"], stanza_count() + TWICE);
    assert_eq!(summary_of_resumed["keys"], stanza_count());
    assert!(!files.state.exists(), "nothing is left to go on from");

    // All records are there while n2 is down, and after its return.
    let two = import(&first, &["--key", "Package", "--allow-duplicates", "--verify"], &files.index).output().unwrap();
    assert_eq!(two.status.code(), Some(3), "n2 was not read through: {}", said(&two));
    assert!(said(&two).contains("K0907"), "{}", said(&two));
    cluster.restart(2);
    cluster.wait_linked();
    let all = summary(
        &import(cluster.node(3), &["--key", "Package", "--allow-duplicates", "--verify"], &files.index)
            .output()
            .unwrap(),
    );
    assert_read_back(&all, 3);
    assert_eq!(all["digest"], summary_of_resumed["digest"]);
    cluster.wait_drained(HANG);
    let again = first.get("/kv/demo/packages/pack-7");
    assert_eq!(again.header("content-type"), "application/json");
    assert_eq!(again.json()["Version"], format!("2.0-{}", stanza_count() + 7), "the later of two stays");

    // An export that is imported again changes nothing.
    for (file, words) in
        [(&files.jsonl, [].as_slice()), (&files.deb822, &["--key", "Package"]), (&files.csv, &["--key", "Package"])]
    {
        let exported = export(cluster.node(2), file, words);
        assert_eq!((&exported["digest"], &exported["records"]), (&all["digest"], &all["keys"]), "{}", file.display());
    }
    let back = summary(&import(cluster.node(2), &["--verify"], &files.jsonl).output().unwrap());
    assert_eq!(back["digest"], all["digest"]);
    assert_read_back(&back, 3);
    let stanzas = summary(&import(&first, &["--key", "Package"], &files.deb822).output().unwrap());
    assert_eq!(stanzas["digest"], all["digest"]);
    cluster.assert_calm();
}

#[test]
fn a_resumed_import_leaves_what_was_written_meanwhile() {
    let sandbox = Sandbox::new("import_resumed");
    let node = Node::start(&sandbox, &[]);
    let file = sandbox.directory.join("orders.csv");
    fs::write(&file, format!("id,n\n{}1,a\n2\n3,c\n4,d\n", padding())).unwrap();
    let run = |words: &[&str]| said(&node.kula(&[&["import", file.to_str().unwrap(), "--key", "id"], words].concat()));
    assert!(run(&[]).contains("K0901"));
    assert!(node.kula(&["put", "3", "newer", "-t", "demo.packages"]).status.success());
    assert!(run(&["--skip-bad", "1"]).contains("resuming: 1 record"));
    for (key, value) in [("3", "newer"), ("4", "\"d\"")] {
        let found = said(&node.kula(&["get", key, "-t", "demo.packages"]));
        assert!(found.contains(value), "{found}");
    }
}

#[test]
fn what_cannot_be_imported_is_told_by_its_line() {
    let binary = binary();
    let sandbox = Sandbox::new("import_refused");
    let node = Node::start(&sandbox, &[]);
    let file = sandbox.directory.join("orders.csv");
    let run = |words: &[&str], text: &str| {
        fs::write(&file, text).unwrap();
        node.kula(&[&["import", file.to_str().unwrap()], words].concat())
    };
    let expect = |output: Output, code: i32, words: &[&str]| {
        let said = said(&output);
        assert_eq!(output.status.code(), Some(code), "{said}");
        words.iter().for_each(|word| assert!(said.contains(word), "{word}: {said}"));
    };
    let good = "id,n\n1,a\n2,b\n";
    expect(run(&["--key", "id"], good), 0, &["imported 2 records", "2 distinct keys", "demo.packages"]);
    expect(node.kula(&["get", "2", "-t", "demo.packages"]), 0, &["{\"id\":\"2\",\"n\":\"b\"}"]);
    expect(run(&[], good), 1, &["K0902", "line 1", "id, n", "--key id"]);
    let (mixed, named) = ("id\tlast, first\n1\ta, b\n", ["K0902", "taken to be ','", "--delimiter tab"]);
    expect(run(&["--key", "id"], mixed), 1, &named);
    expect(run(&["--key", "id", "--columns", "-t", "demo.mixed"], mixed), 1, &named);
    expect(run(&["--key", "id"], "id,n\n1,a\n2\n3,c\n"), 1, &["K0901", "line 3", "--skip-bad"]);
    expect(node.kula(&["get", "3", "-t", "demo.packages"]), 1, &[]);
    // Records before a late fault are stored. Once the file is corrected, the import resumes there.
    let late = |records: &str| run(&["--key", "id"], &format!("id,n\n{}{records}", padding()));
    expect(late("1,a\n2\n3,c\n"), 1, &["K0901"]);
    expect(late("1,a\n2,z\n3,c\n"), 0, &["resuming: 1 record", "imported 3 records"]);
    expect(late("1,a\n2\n"), 1, &["K0901"]);
    expect(late("1,other\n"), 0, &["beginning at the beginning", "imported 1 record,"]);
    expect(
        run(&["--key", "id", "--skip-bad", "1"], "id,n\n1\n3,d\n"),
        0,
        &["left out: ", "line 2", "imported 1 record,", "1 record left out"],
    );
    expect(run(&["--key", "id", "-t", "demo.nothing"], good), 1, &["K0402"]);
    expect(run(&["--key", "id", "-c", "most"], good), 2, &["most"]);
    expect(node.kula(&["import", "/no/such.csv", "--key", "id"]), 1, &["K0910", "/no/such.csv"]);
    expect(node.kula(&["import", "-", "--key", "id"]), 2, &["K0911", "--format"]);
    let big = format!("id,n\n1,{}\n", "x".repeat(9 << 20));
    expect(run(&["--key", "id"], &big), 1, &["K0903", "line 2"]);

    // Standard input, into a bucket: a second import replaces, a blind one does not.
    let at = node.url();
    let pipe = |words: &[&str], text: &str| {
        let words =
            [&["--at", &at, "import", "-", "--format", "jsonl", "--key", "id", "-t", "kv.default"], words].concat();
        let mut child = Command::new(binary)
            .args(words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
        child.wait_with_output().unwrap()
    };
    expect(
        pipe(&["--allow-duplicates"], "{\"id\":\"a\",\"n\":1}\n{\"id\":\"b\"}\n{\"id\":\"a\",\"n\":2}\n"),
        0,
        &["imported 3 records, 2 distinct keys"],
    );
    expect(pipe(&["--verify"], "{\"id\":\"a\",\"n\":3}"), 0, &["the same digest", "1 key more"]);
    assert_eq!(node.kula(&["get", "a"]).stdout, b"{\"id\":\"a\",\"n\":3}");
    expect(pipe(&["--blind"], "{\"id\":\"a\",\"n\":4}"), 0, &["imported 1 record"]);
    assert_eq!(node.kula(&["get", "a"]).status.code(), Some(1), "siblings");
    let out = sandbox.directory.join("kv.jsonl");
    let out = out.to_str().unwrap();
    expect(node.kula(&["export", out, "-t", "kv.default", "--key", "id"]), 1, &["K0908", "\"a\"", "siblings"]);
    assert!(!Path::new(out).exists(), "whole or not at all");
    node.kula(&["put", "note", "two\nlines", "--content-type", "text/plain"]);
    expect(node.kula(&["export", out, "-t", "kv.default", "--newest"]), 0, &["exported 3 records"]);
    let lines = fs::read_to_string(out).unwrap();
    assert!(lines.contains("{\"_key\":\"note\",\"_type\":\"text/plain\",\"_text\":\"two\\nlines\"}\n"), "{lines}");
    expect(node.kula(&["export", "-", "--format", "csv", "-t", "kv.default", "--newest"]), 1, &["K0908", "jsonl"]);
    siblings_and_lifetimes_come_back(&node, out);
    let csv = node.kula(&["export", "-", "--format", "csv", "--key", "id"]);
    assert!(csv.stdout.starts_with(b"id,n\n"), "{}", said(&csv));
    expect(run(&["--key", "id"], std::str::from_utf8(&csv.stdout).unwrap()), 0, &["imported"]);
    assert_eq!(
        node.kula(&["export", "-", "--format", "csv", "--key", "id"]).stdout,
        csv.stdout,
        "the same after an import"
    );
}

/// The table `kv.default` has a key with two siblings. A copy of it has them too, and values expire in both.
fn siblings_and_lifetimes_come_back(node: &Node<'_>, file: &str) {
    let run = |words: &[&str]| {
        let output = node.kula(words);
        assert!(output.status.success(), "{words:?}: {}", said(&output));
        output.stdout
    };
    run(&["put", "soon", "x", "--ttl", "1h"]);
    run(&["export", file, "-t", "kv.default"]);
    let gone = "{\"_key\":\"gone\",\"_expires\":\"2020-01-01T00:00:00Z\",\"n\":1}\n";
    let exported = fs::read_to_string(file).unwrap();
    assert!(
        exported.contains("\"_siblings\":[{\"id\":\"a\",\"n\":3}]") && exported.contains("\"_expires\""),
        "{exported}"
    );
    fs::write(file, [&exported, gone].concat()).unwrap();
    run(&["table", "create", "kv.copy", "--causal"]);
    // Once more changes nothing.
    for _ in 0..2 {
        let told = String::from_utf8(run(&["import", file, "-t", "kv.copy", "--verify"])).unwrap();
        assert!(told.contains("the same digest") && told.contains("1 record left out, expired"), "{told}");
    }
    let siblings = node.get("/kv/kv/copy/a").json();
    assert_eq!(siblings["siblings"].as_array().map(Vec::len), Some(2), "{siblings}");
    let copied = String::from_utf8(run(&["export", "-", "-t", "kv.copy"])).unwrap();
    let siblings = exported.lines().find(|line| line.contains("\"_siblings\"")).unwrap();
    assert!(copied.contains(siblings), "in the same order: {copied}");
    let soon = copied.lines().find(|line| line.contains("\"soon\"")).unwrap();
    assert!(soon.contains("\"_expires\""), "{soon}");
}

#[test]
fn an_object_of_json_that_would_become_a_text_key_is_refused() {
    let sandbox = Sandbox::new("import_object_key");
    let node = Node::start(&sandbox, &[]);
    crate::columns::cql(&node)
        .query("CREATE TABLE kv.items (id text, part ascii, v text, PRIMARY KEY (id, part))")
        .unwrap();
    for (name, records, column) in [
        ("dynamo.jsonl", r#"{"id":{"S":"a"},"part":"p","v":"x"}"#, Some("id")),
        ("mongo.json", r#"[{"id":{"$oid":"65e5a"},"part":"p","v":"x"}]"#, Some("id")),
        ("array.jsonl", r#"{"id":"a","part":[1],"v":"x"}"#, Some("part")),
        ("plain.jsonl", r#"{"id":"{a}","part":7,"v":{"S":"a"}}"#, None),
        ("cells.csv", "id,part,v\n{a},[1],x", None),
    ] {
        let file = sandbox.directory.join(name);
        fs::write(&file, format!("{records}\n")).unwrap();
        let output = import(&node, &["-t", "kv.items"], &file).output().unwrap();
        let is_named = column.is_none_or(|it| said(&output).contains(&format!("line 1: {it}: an object or array")));
        assert!(is_named && output.status.success() == column.is_none(), "{name}: {}", said(&output));
    }
}

#[test]
fn a_compact_table_leaves_and_comes_back_and_takes_no_record_that_it_cannot_hold() {
    let sandbox = Sandbox::new("import_compact");
    let node = Node::start(&sandbox, &[]);
    let (cql, file) = (crate::columns::cql(&node), sandbox.directory.join("rows.jsonl"));
    for (table, columns, record) in [
        ("kv.points", "v text, PRIMARY KEY (k, c)", r#"{"k":1,"c":2,"v":"x"}"#),
        ("kv.flat", "v text, PRIMARY KEY ((k, c))", r#"{"k":1,"c":2,"v":"x"}"#),
        ("kv.names", "PRIMARY KEY (k, c)", r#"{"k":1,"c":2}"#),
    ] {
        cql.query(&format!("CREATE TABLE {table} (k int, c int, {columns}) WITH COMPACT STORAGE")).unwrap();
        let imported = |words: &[&str]| import(&node, &[&["-t", table], words].concat(), &file).output().unwrap();
        let count = || cql.rows(&format!("SELECT * FROM {table}")).unwrap().len();
        fs::write(&file, format!("{record}\n")).unwrap();
        assert_read_back(&summary(&imported(&["--verify"])), 1);
        let mut export = crate::restore_table::kula(&node, &format!("export - -t {table} --timestamps"));
        fs::write(&file, export.output().unwrap().stdout).unwrap();
        cql.query(&format!("TRUNCATE {table}")).unwrap();
        assert_read_back(&summary(&imported(&["--verify"])), 1);
        assert_eq!(count(), 1, "{table}");
        if table == "kv.names" {
            continue;
        }
        for record in [r#"{"k":1,"c":2}"#, r#"{"k":1,"c":2,"v":null}"#] {
            fs::write(&file, format!("{record}\n")).unwrap();
            let output = imported(&[]);
            assert!(!output.status.success() && said(&output).contains("no row without a value"), "{}", said(&output));
            assert_eq!(count(), 1, "{table}");
        }
        summary(&imported(&["--update"]));
        assert_eq!(count(), 0, "{table}");
    }
}
