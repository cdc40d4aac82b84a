//! Files as people save them give the rows of a clean one, or a message that names the cause.

use crate::{
    columns::{cql, said},
    harness::{Node, Sandbox},
};
use std::fs;

const TABLE: &str =
    "CREATE TABLE kv.t (id int PRIMARY KEY, day date, name text, paid boolean, qty int, seen timestamp)";
const TEA: &str = r#"{"id":7,"name":"Tea","qty":2}"#;

/// A file's name with the command's options, its content, the rows afterwards, and a word of the message.
const IMPORTS: &[(&str, &str, &str, &str)] = &[
    ("a.csv --columns", "id;name;qty\r\n7;Tea;2\r\n;;\r\n", TEA, "null in all imported rows: day, paid, seen"),
    ("a.csv --columns", "ID, Name , qty\n7, \"Tea\", 2.0\n", TEA, ""),
    ("a.tsv", "id\tname\tqty\tpaid\r7\tTea\t2\t\\N\r", TEA, ""),
    ("a.csv", "Stock,,\n\nid,name,qty\n7,Tea,2\n", TEA, "the header is in line 3"),
    ("a.json", "[\n {\"id\": 7,\n  \"name\": \"Tea\", \"qty\": 2}\n]", TEA, ""),
    ("a.csv", "id,qty,paid,day\n7,\"\",t,20250607\n", r#"{"id":7,"day":"2025-06-07","paid":true}"#, ""),
    ("a.jsonl", r#"{"id":7,"seen":1728000000}"#, r#"{"id":7,"seen":"1970-01-21T00:00:00.000Z"}"#, "like seconds"),
    ("a.csv --format cqlsh", r#"7,,"\"a\",D:\\\\x\\n",,,"#, r#"{"id":7,"name":"\"a\",D:\\x\n"}"#, ""),
    ("a.csv", "id,name\n7,a\\\"\n", r#"{"id":7,"name":"a\\\""}"#, "--format cqlsh"),
    ("a.csv --skip-bad 5", "id,name\n7,\"Tea\n8,Rice\n9,\"Salt\"\n", "", "line 2: a quote"),
    ("a.csv --columns", "id,Net %,Net #\n7,1,\n8,,2\n", "", "Net % and Net #"),
    ("a.csv --columns", "id,note,qty\n7,x,2.000\n", "", "no value of type int"),
    ("a.csv", "id,day\n7,45000\n", "", "a number is no date"),
    ("a.csv", "id,seen\n7,202403041015\n", r#"{"id":7,"seen":"1976-05-31T15:04:01.015Z"}"#, "like a date"),
    ("a.csv --format cqlsh", "ID,Name,town\n7,Tea,Rome\n", "", "no column for the field town"),
    ("a.json", "[{\"id\": 7", "", "never closes"),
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
    for (words, content, rows, message) in IMPORTS {
        let output = import(words, content);
        assert!(
            output.status.success() != rows.is_empty() && said(&output).contains(message),
            "{content}: {}",
            said(&output)
        );
        assert_eq!(exported("jsonl").trim_end(), *rows, "{content}");
        assert_eq!(cql.query("SELECT * FROM kv.t").unwrap().columns().len(), 6, "{content}");
    }
    for (text, cell) in [("=2*3", "\"'=2*3\""), ("'@x", "\"''@x\""), ("-1.5", "-1.5")] {
        import("a.csv", &format!("id,name\n7,{text}\n"));
        assert_eq!(exported("csv"), format!("id,name\n7,{cell}\n"));
        import("a.csv", &exported("csv"));
        assert_eq!(cql.rows("SELECT name FROM kv.t").unwrap(), [[text]]);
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
