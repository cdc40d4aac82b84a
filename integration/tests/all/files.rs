//! Files as people save them give the rows of a clean one, or a message that names the cause.

use crate::{
    columns::{cql, said},
    harness::{Node, Sandbox, binary},
};
use std::{
    collections::BTreeSet,
    fs,
    io::Write,
    os::unix::fs::MetadataExt,
    process::{Command, Stdio},
};

const TABLE: &str =
    "CREATE TABLE kv.t (id int PRIMARY KEY, day date, name text, paid boolean, qty int, seen timestamp)";
const DOE: &str = r#"{"id":7,"name":"Doe, Jane"}"#;
const TEA: &str = r#"{"id":7,"name":"Tea","qty":2}"#;

/// A file's name with the command's options, its content, the rows afterwards, and a word of the message.
const IMPORTS: &[(&str, &str, &str, &str)] = &[
    ("a.csv --columns", "id;name;qty\r\n7;Tea;2\r\n;;\r\n", TEA, ""),
    ("a.csv --columns", "ID, Name , qty\n7, \"Tea\", 2.0\n", TEA, ""),
    ("a.csv", "id,name\n7, \"Tea\"\n", "", "a space stands before the quote"),
    ("a.csv", "id,name,qty\n6,Rice,1\n7,Doe, Jane,\n", "", "cells: 4, columns: 3"),
    ("a.csv", "id,name\r7,\"a\rb\nc\"\r", r#"{"id":7,"name":"a\rb\nc"}"#, ""),
    ("a.csv", "id;qty\n7;5,0000\n", "", "--decimal-mark"),
    ("a.csv", "id,day\n7,1/2/2024\n", "", "the day may come first or second"),
    (
        "a.csv",
        "id,day\n7,1/2/2024\n8,13/2/2024\n",
        "{\"id\":7,\"day\":\"2024-02-01\"}\n{\"id\":8,\"day\":\"2024-02-13\"}",
        "",
    ),
    ("a.csv", "id,day\n7,2/13/2024\n8,13/2/2024\n9,1/2/2024\n", "", "--date-format"),
    ("a.csv", "Stock, March 2024\n\nid;name;qty\n7;Tea;2\n\x1a", TEA, ""),
    ("a.csv", "6,Rice,1\n7,name,2\n", "", "needs --names"),
    ("a.jsonl", "[{\"id\":7}]", "", "--format json"),
    ("a.tsv", "id\tname\tqty\tpaid\r7\tTea\t2\t\\N\r", TEA, ""),
    ("a.csv", "Stock,,\n\nid,name,qty\n7,Tea,2\n", TEA, ""),
    ("a.json", "[\n {\"id\": 7,\n  \"name\": \"Tea\", \"qty\": 2}\n]", TEA, ""),
    ("a.csv", "id,qty,paid,day\n7,\"\",t,20250607\n", r#"{"id":7,"day":"2025-06-07","paid":true}"#, ""),
    ("a.jsonl", r#"{"id":7,"seen":1728000000}"#, "", "--epoch"),
    ("a.csv --format cqlsh", r#"7,,"\"a\",D:\\\\x\\n",,,"#, r#"{"id":7,"name":"\"a\",D:\\x\n"}"#, ""),
    ("a.csv", "id,name\n7,a\\\"\n", "", "--format cqlsh"),
    ("a.csv --skip-bad 5", "id,name\n7,\"Tea\n8,Rice\n9,\"Salt\"\n", "", "line 2: a quote"),
    ("a.csv --columns", "id,Net %,Net #\n7,1,\n8,,2\n", "", "Net % and Net #"),
    ("a.csv --columns", "id,note,qty\n7,x,2.000\n", "", "--decimal-mark"),
    ("a.csv", "id,day\n7,45000\n", "", "a number is no date"),
    ("a.csv", "id,day\n7,01-Jan-1995\n", r#"{"id":7,"day":"1995-01-01"}"#, ""),
    ("a.csv", "id,seen\n7,2024-03-04 01:30:00 PM\n", r#"{"id":7,"seen":"2024-03-04T13:30:00.000Z"}"#, ""),
    ("a.csv --date-format %d-%b-%y", "id,day\n7,01-Jan-95\n", r#"{"id":7,"day":"1995-01-01"}"#, ""),
    ("a.csv", "id,day\n7,31-Jan-95\n", "", "--date-format"),
    ("a.csv --date-format %d/%m/%Y", "id,day\n7,2024-02-01\n", r#"{"id":7,"day":"2024-02-01"}"#, ""),
    (
        "a.csv --date-format %d/%m/%Y --date-format %m/%d/%Y_%H:%M --time-zone Asia/Tokyo",
        "id,day,seen\n7,6/1/1930,6/1/1990_22:00\n",
        r#"{"id":7,"day":"1930-01-06","seen":"1990-06-01T13:00:00.000Z"}"#,
        "",
    ),
    ("a.jsonl", r#"{"id":7,"name":"Tea","qty":2,"x":1}"#, "", "--skip-field x"),
    ("a.jsonl --skip-field x --columns", r#"{"id":7,"name":"Tea","qty":2,"x":{"y":1}}"#, TEA, ""),
    ("a.csv --skip-field day --skip-field dya", "id,name,qty,Day\n7,Tea,2,soon\n", "", "--skip-field names dya"),
    ("a.csv --skip-field day", "id,name,qty,Day\n7,Tea,2,soon\n", TEA, ""),
    ("a.csv", "id,seen\n7,202403041015\n", "", "--date-format"),
    ("a.csv --format cqlsh", "ID,Name,town\n7,Tea,Rome\n", "", "no column for the field town"),
    ("a.json", "[{\"id\": 7", "", "never closes"),
    ("a.csv", "7,Tea,2\n", "", "needs --names"),
    ("a.csv --names id,name,qty", "7,Tea,2\n", TEA, ""),
    ("a.csv --names id,name,qty --skip-lines 1 --delimiter :", "Nr:Ware:Zahl\n7:Tea:2\n", TEA, ""),
    ("a.tsv --names name,id", "nail, 7\"\t7\n", r#"{"id":7,"name":"nail, 7\""}"#, ""),
    ("a.tsv --names id,name,qty", "7\ta,b,c,d\t2\n", r#"{"id":7,"name":"a,b,c,d","qty":2}"#, ""),
    ("a.csv", "id,name\n7,NA\n", r#"{"id":7,"name":"NA"}"#, ""),
    ("a.csv", "id,name,qty\n7,NA,1\n8,Tea,NA\n", "", "--null WORD"),
    ("a.csv --null NA --null -", "id,name,qty\n7,NA,-\n8,\"NA\",\n", "{\"id\":7}\n{\"id\":8,\"name\":\"NA\"}", ""),
    ("a.tsv", "id\tname\n6\tok\n7\t\"Big\n8\tRice\n9\tnail, 7\"\n", "", "look like records; --quote none"),
    (
        "a.tsv --quote none",
        "id\tname\n7\t\"Big\n8\t7\"\n",
        "{\"id\":7,\"name\":\"\\\"Big\"}\n{\"id\":8,\"name\":\"7\\\"\"}",
        "",
    ),
    ("a.tsv --quote double", "id\tname\n7\t\"a\n8\tb\"\n", r#"{"id":7,"name":"a\n8\tb"}"#, ""),
    ("a.tsv", "id\tname\n7\t\"Tea\"\n", "", "--quote none keeps them"),
    ("a.tsv", "id\tname\n7\tC:\\temp\\new\n", "", "--escapes backslash"),
    ("a.csv", "id;name\n7;DOMAIN\\tom\n", r#"{"id":7,"name":"DOMAIN\\tom"}"#, ""),
    ("a.tsv --names id,name", "7\tDoe, Jane\n", DOE, ""),
    ("a.TAB --names id,name --format csv", "7\tDoe, Jane\t\r\n", DOE, ""),
    ("a.txt --names id,name --format tsv", "7\tDoe, Jane\n", DOE, ""),
    ("a.tsv --names id,name,qty", "7,Tea,2\n", TEA, ""),
    ("a.csv --names id,name", "7,a;b\n", "", "--delimiter"),
    ("a.tsv", "id\tname\n7,Tea\n", "", "columns: 2, delimiter: tab"),
    ("a.tsv", "id\tname\n7\tC:\\temp\\x\n", r#"{"id":7,"name":"C:\\temp\\x"}"#, ""),
    ("a.tsv --escapes none", "id\tname\n7\tC:\\temp\n", r#"{"id":7,"name":"C:\\temp"}"#, ""),
    (
        "a.tsv --escapes backslash",
        "id\tname\tqty\n7\t\"a\\tb\\\nc\\\\n\t\\N\n\\.\n",
        r#"{"id":7,"name":"\"a\tb\nc\\n"}"#,
        "",
    ),
    ("a.csv", "id,name\r\n7,a\\\\nb\r\n", "", "--format cqlsh"),
    ("a.csv", "id,name\n7,a\\\\nb\n", "", "--escapes none"),
    ("a.csv", "id,seen\n7,2024-11-03 01:30:00.5004 EST\n", r#"{"id":7,"seen":"2024-11-03T06:30:00.500Z"}"#, ""),
    (
        "a.csv --time-zone Asia/Shanghai",
        "id,seen\n7,2024-07-04 10:15 CST\n",
        r#"{"id":7,"seen":"2024-07-04T02:15:00.000Z"}"#,
        "",
    ),
    ("a.jsonl --epoch s", r#"{"id":7,"seen":1728000000.5}"#, r#"{"id":7,"seen":"2024-10-04T00:00:00.500Z"}"#, ""),
    ("a.csv --decimal-mark ,", "id;qty\n7;2.000\n", r#"{"id":7,"qty":2000}"#, ""),
    (
        "a.csv --allow-duplicates",
        "id,name\n07,Rice\n8,Salt\n7,Tea\n",
        "{\"id\":7,\"name\":\"Tea\"}\n{\"id\":8,\"name\":\"Salt\"}",
        "",
    ),
    ("a.csv", "id,name\n07,Rice\n8,Salt\n7,Tea\n", "", "line 4: the record has the same key (id) as that of line 2"),
    ("a.csv", "id,name,qty\n7,Tea,2\n7,Tea,2\n", TEA, ""),
    ("a.tsv --escapes backslash --names id,name,qty", "7\t\t\\N\n", r#"{"id":7,"name":""}"#, ""),
    ("a.csv --escapes backslash --names id,name", "7,\"Tea\"\n", "", "--quote double removes"),
    ("a.csv --null NA", "id,name,qty\n7,,NA\n", r#"{"id":7,"name":""}"#, ""),
    ("a.csv --names ,id,name,qty --skip-lines 1", ",id,name,qty\n0,7,Tea,2\n", TEA, ""),
    ("a.csv --escapes none", "id,name\n7,\"'=1\"\n", "", "--keep-apostrophes"),
    ("a.csv --remove-apostrophes", "id,name\n7,\"'=1\"\n", r#"{"id":7,"name":"=1"}"#, ""),
    ("a.csv --keep-apostrophes", "id,name\n7,\"'=1\"\n", r#"{"id":7,"name":"'=1"}"#, ""),
    ("a.csv --decimal-mark ,", "id;qty\n7;0.125\n", "", "do not fit --decimal-mark"),
    ("a.jsonl --null NA", TEA, "", "--null is not for jsonl"),
];

#[test]
fn an_import_stores_what_the_file_means_or_says_why_not() {
    let sandbox = Sandbox::new("files_import");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    cql.query(TABLE).unwrap();
    let exported =
        |format| String::from_utf8(node.kula(&["export", "-", "-t", "kv.t", "--format", format]).stdout).unwrap();
    let import = |words: &str, content: &str| {
        let words = Vec::from_iter(words.split(' '));
        let file = sandbox.directory.join(words[0]);
        fs::write(&file, content).unwrap();
        cql.query("TRUNCATE kv.t").unwrap();
        node.kula(&[&["import", file.to_str().unwrap(), "-t", "kv.t", "--verify"], &words[1..]].concat())
    };
    let mut wrong = Vec::new();
    for (words, content, rows, message) in IMPORTS {
        let (output, stored) = (import(words, content), exported("jsonl"));
        let is_right = output.status.success() != rows.is_empty()
            && said(&output).contains(message)
            && !said(&output).contains("note: ")
            && BTreeSet::from_iter(stored.lines()) == BTreeSet::from_iter(rows.lines());
        wrong.extend((!is_right).then(|| format!("{words} of {content:?} stores {stored:?}: {}", said(&output))));
        assert_eq!(cql.query("SELECT * FROM kv.t").unwrap().columns().len(), 6, "{content}");
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    for (text, written) in [
        ("=2*3", "id,\"name\"\n7,\"'=2*3\"\n"),
        ("'@x", "id,\"name\"\n7,\"''@x\"\n"),
        ("-inf", "id,\"name\"\n7,\"'-inf\"\n"),
        ("+49151", "id,\"name\"\n7,\"'+49151\"\n"),
        ("x;=1+1", "id,\"name\"\n7,\"x;'=1+1\"\n"),
        ("-1.5", "id,name\n7,-1.5\n"),
        ("a\\\\nb", "id,\"name\"\n7,a\\\\nb\n"),
    ] {
        import("a.csv --escapes none", &format!("id,name\n7,{text}\n"));
        assert_eq!(exported("csv"), written);
        import("a.csv", written);
        assert_eq!(cql.rows("SELECT name FROM kv.t").unwrap(), [[text]]);
    }
    cql.query("ALTER TABLE kv.t ADD size double").unwrap();
    import("a.csv", "id,size\n7,-9.0e+999\n");
    assert_eq!(cql.rows("SELECT size FROM kv.t").unwrap(), [["-Infinity"]]);
    import("a.csv --format cqlsh --columns", "id,town\r\n7,Rome\r\n");
    assert_eq!(cql.rows("SELECT town FROM kv.t").unwrap(), [["Rome"]]);
    for (key, content, row) in
        [("text", "name,Kula\r\n", &["name", "Kula"][..]), ("int", "name,town\r\n7,Rome\r\n", &["7", "Rome", "null"])]
    {
        cql.query("DROP TABLE kv.t").unwrap();
        cql.query(&format!("CREATE TABLE kv.t (name {key} PRIMARY KEY, value text)")).unwrap();
        let names = if key == "text" { " --names name,value" } else { "" };
        assert!(import(&format!("a.csv --format cqlsh --columns{names}"), content).status.success());
        assert_eq!(cql.rows("SELECT * FROM kv.t").unwrap(), [row]);
    }
}

#[test]
fn scripts_settings_and_values_are_read_in_any_form_and_within_limits() {
    let sandbox = Sandbox::new("files_other");
    let node = Node::start(&sandbox, &["--set", "storage.cache=64MiB", "--set", "actors.off=lost"]);
    assert_eq!((node.get("/v1/lost").status, node.get("/v1/expiry").status), (404, 200));
    let file = sandbox.directory.join("input");
    let with = |words: &[&str], content: &[u8]| {
        fs::write(&file, content).unwrap();
        said(&node.kula(&[words, &[file.to_str().unwrap()]].concat()))
    };
    with(&["cql", "-f"], format!("\u{feff}-- stock\r{TABLE};\rINSERT INTO kv.t (id) VALUES (7);\r").as_bytes());
    assert_eq!(cql(&node).rows("SELECT id FROM kv.t").unwrap(), [["7"]]);
    with(&["cql", "-f"], b"UPDATE kv.t SET name = 'a\rb' WHERE id = 7;\r");
    assert!(with(&["cql", "-f"], b"UPDATE kv.t SET name = '\xe9' WHERE id = 7;").contains("--encoding"));
    assert_eq!(cql(&node).rows("SELECT name FROM kv.t").unwrap(), [["a\rb"]]);
    let config = |content: &[u8]| with(&["config", "show", "--config"], content);
    assert!(config(b"[storage]\ncache = \"100MiB\"").contains("104857600"));
    assert!(config(b"\n\n# \xfc\n").contains("line 3 is not UTF-8"));
    assert!(config(&vec![b'x'; 100_000]).len() < 2_000);
    for words in [["config", "check", "--config", "/dev/zero"], ["put", "k", "--file", "/dev/zero"]] {
        assert!(said(&node.kula(&words)).contains("it has more than"), "{words:?}");
    }
}

#[test]
fn a_refused_file_creates_neither_the_default_table_nor_its_keyspace() {
    let sandbox = Sandbox::new("files_default");
    let node = Node::start(&sandbox, &[]);
    let file = sandbox.directory.join("a.csv");
    fs::write(&file, "id,name\n7,Ann\n").unwrap();
    let import = |words: &[&str]| node.kula(&[&["import", file.to_str().unwrap()], words].concat());
    for words in [&["--key", "sku"][..], &["--key", "sku", "--columns"]] {
        assert!(said(&import(words)).contains("sku"));
        assert_eq!(node.get("/v1/keyspaces/demo").status, 404, "{words:?}");
    }
    assert!(import(&["--key", "id", "--columns"]).status.success());
    assert_eq!(node.get("/v1/keyspaces/demo").status, 200);
}

#[test]
fn a_value_is_read_by_its_type_or_refused_and_the_other_columns_stay() {
    let sandbox = Sandbox::new("files_changed");
    let node = Node::start(&sandbox, &[]);
    let (cql, file) = (cql(&node), sandbox.directory.join("a.csv"));
    let columns = "owner text STATIC, a text, b text, f float, tags set<text>, times list<timestamp>";
    cql.query(&format!("CREATE TABLE kv.t (k int, c decimal, {columns}, PRIMARY KEY (k, c))")).unwrap();
    let import = |content: &[u8], words: &[&str]| {
        fs::write(&file, content).unwrap();
        let output = node.kula(&[&["import", file.to_str().unwrap(), "-t", "kv.t", "--verify"], words].concat());
        (output.status.success(), said(&output))
    };
    let rows = |selectors: &str| cql.rows(&format!("SELECT {selectors} FROM kv.t WHERE k = 1")).unwrap();
    for (content, selectors, stored) in [
        ("k;c;a\n1;1;NA\n", "a", "NA"),
        ("k;c;f\n1;1;16777217\n", "f", "16777216.0"),
        ("k;c;tags\n1;1;{\"b\",\"a\",\"b\"}\n", "tags", "{'a', 'b'}"),
        ("k;c;tags\n1;1;['b', 'c']\n", "tags", "{'b', 'c'}"),
        ("k;c;times\n1;1;['2024-11-03 01:30:00.0001 EST']\n", "times", "['2024-11-03T06:30:00.000Z']"),
        ("k;c;tags\n1;1;{a,\"b c\"}\n", "tags", "{'a', 'b c'}"),
        ("k;c;tags\n1;1;nan\n", "tags", "null"),
        ("k;c;f\n1;1;2.500\n2;1;1.234,50\n", "f", "2500.0"),
        ("k;c;f\n1;1;2.500\n2;1;0.25\n", "f", "2.5"),
        ("k,c,f\n1,1,3.500\n", "f", "3.5"),
        ("k;c;b\n1;1;x\n", "a", "NA"),
    ] {
        let (is_done, said) = import(content.as_bytes(), &[]);
        assert!(is_done && !said.contains("note: "), "{content}: {said}");
        assert_eq!(rows(selectors), [[stored]], "{content}");
    }
    assert!(import(b"k;c;tags\n1;1;['5\\xa0kg']\n", &["--literals", "python"]).0);
    assert_eq!(rows("tags"), [["{'5\u{a0}kg'}"]]);
    for (content, refusal) in [
        (&b"k;c;f\n1;1;1e39\n"[..], "within the range"),
        (b"k;c;tags\n1;1;a|b\n", "the column is a set<text>"),
        (b"k;c;a\n1;1;Caf\xe9\n", "--encoding"),
        (b"k;c;a;b\n1;1;x;\\N\n", "--null WORD"),
        (b"k;c;tags\n1;1;['5\\xa0kg']\n", "--literals python"),
        (b"k;c;tags\n1;1;['a', None]\n", "--literals python"),
        (b"k;c;tags\n1;1;['it\\'s' 'a']\n", "--literals python"),
        (b"k;c;f\n1;1;2.500\n", "--decimal-mark"),
        (b"k;c;a\n1;1.0;x\n1;1.00;y\n", "line 3: the record has the same key"),
        (b"k;c;owner\n1;1;ann\n1;2;bo\n", "line 3: a static column has another value"),
    ] {
        let (is_done, said) = import(content, &[]);
        assert!(!is_done && said.contains(refusal), "{said}");
        assert_eq!(rows("a, f, owner"), [["NA", "3.5", "null"]], "{said}");
    }
    assert!(import(b"k;c;a;b;f\n1;1;Caf\xe9;old;0.1\n", &["--encoding", "windows-1252"]).0);
    assert!(import(b"k;c;b;owner\n1;1;;ann\n1;2;new;bo\n", &["--allow-duplicates"]).0);
    assert_eq!(rows("a, b, f, owner"), [["Café", "null", "0.1", "bo"], ["null", "new", "null", "bo"]]);
    let lines = br#"{"k":1,"c":1,"b":"x"} {"k":1,"c":1,"f":null} {"k":1,"owner":"cy"}"#;
    assert!(import(lines, &["--allow-duplicates", "--format", "json"]).0);
    assert_eq!(rows("a, b, f, owner")[0], ["Café", "x", "null", "cy"]);
    assert!(import(b"k;c;b\n1;1;x\n", &["--replace"]).0);
    assert_eq!(rows("a, b")[0], ["null", "x"]);
    cql.query("UPDATE kv.t USING TIMESTAMP 9000000000000000 SET b = 'later' WHERE k = 1 AND c = 1").unwrap();
    assert!(import(b"k;c;b\n1;1;y\n", &[]).1.contains("1 are different"));

    cql.query("DROP TABLE kv.t")
        .and_then(|_| cql.query("CREATE TABLE kv.t (k int PRIMARY KEY, m counter, n counter)"))
        .unwrap();
    assert!(import(b"k,m,n\n1,5,6\n", &[]).0 && import(b"k,n\n1,2\n", &[]).0);
    assert_eq!(rows("m, n"), [["5", "2"]]);
}

#[test]
fn an_export_is_private_follows_links_and_refuses_a_format_that_it_lacks() {
    let sandbox = Sandbox::new("files_export");
    let node = Node::start(&sandbox, &[]);
    crate::restore_table::script(&cql(&node), &format!("{TABLE}; INSERT INTO kv.t (id, name) VALUES (7, '=1')"));
    let at = |name: &str| sandbox.directory.join(name);
    let export = |name: &str, words: &[&str]| {
        said(&node.kula(&[&["export", at(name).to_str().unwrap(), "-t", "kv.t"], words].concat()))
    };
    fs::write(at("old.csv"), "old").unwrap();
    std::os::unix::fs::symlink("old.csv", at("link.csv")).unwrap();
    assert!(export("link.csv", &[]).contains("--keep-formulas"));
    assert!(at("link.csv").is_symlink() && fs::read_to_string(at("old.csv")).unwrap().contains("'=1"));
    export("new.csv", &["--keep-formulas"]);
    assert_eq!(fs::read_to_string(at("new.csv")).unwrap(), "id,name\n7,=1\n");
    assert_eq!(fs::metadata(at("new.csv")).unwrap().mode() & 0o777, 0o600);
    assert!(export("out.parquet", &[]).contains("--format") && !at("out.parquet").exists());

    assert!(Command::new("mkfifo").arg(at("pipe")).status().unwrap().success());
    std::thread::scope(|scope| {
        let read = scope.spawn(|| fs::read_to_string(at("pipe")).unwrap());
        export("pipe", &[]);
        assert_eq!(read.join().unwrap(), "{\"id\":7,\"name\":\"=1\"}\n");
    });
}

#[test]
fn an_endless_record_is_refused_at_the_limit() {
    let sandbox = Sandbox::new("files_endless");
    let node = Node::start(&sandbox, &[]);
    cql(&node).query(TABLE).unwrap();
    for (words, start, filling) in [
        ("--format jsonl -t kv.t", "{", "x"),
        ("--format csv -t kv.t --columns", "id,name\n7,", "x"),
        ("--format deb822 --key id", "id: 7\nname: x\n", &*format!(" {}\n", "x".repeat(999))),
    ] {
        let mut command = Command::new(binary());
        command.args(["--at", &node.url(), "import", "-"]).args(words.split(' '));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let (mut pipe, mebibyte) = (child.stdin.take().unwrap(), filling.repeat((1 << 20) / filling.len()));
        pipe.write_all(start.as_bytes()).unwrap();
        let taken = (0..64).take_while(|_| pipe.write_all(mebibyte.as_bytes()).is_ok()).count();
        drop(pipe);
        let said = said(&child.wait_with_output().unwrap());
        assert!(taken < 14 && said.contains("more than 12582912 bytes"), "{words}: {taken} MiB, {said}");
    }
}
