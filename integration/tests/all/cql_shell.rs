//! `kula cql` against a real node: from arguments, a file, a pipe, and at a terminal.

use crate::{
    harness::{Node, Sandbox, binary},
    terminal::Person,
};
use std::{
    fs,
    io::Write,
    process::{Command, Output, Stdio},
};

const SHOP: &str = "
    CREATE KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy', 'replication_factor': 1};
    USE shop;
    CREATE TABLE stock (shelf int, item text, count int, PRIMARY KEY (shelf, item));
    BEGIN BATCH
        INSERT INTO stock (shelf, item, count) VALUES (1, 'eggs; brown', 12);
        INSERT INTO stock (shelf, item, count) VALUES (1, 'milk', 3);
    APPLY BATCH;
    INSERT INTO stock (shelf, item) VALUES (1, 'tea\x1b[2J')";

/// Exit code, standard output and standard error.
fn ended(output: &Output) -> (Option<i32>, String, String) {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}

#[test]
fn statements_come_from_arguments_files_and_pipes_and_end_at_the_first_error() {
    let binary = binary();
    let sandbox = Sandbox::new("cql_scripts");
    let node = Node::start(&sandbox, &[]);
    let mut piped = Command::new(binary).args(["cql", &sandbox.address]).stdin(Stdio::piped()).spawn().unwrap();
    piped.stdin.take().unwrap().write_all(SHOP.as_bytes()).unwrap();
    assert!(piped.wait().unwrap().success());

    let run = |words: &[&str]| ended(&node.kula(&[&["cql"], words].concat()));
    let table = " item        | count\n-------------+-------\n eggs; brown |    12\n milk        |     3\n \
                 tea\\x1b[2J  |  null\n(3 rows)\n";
    assert_eq!(run(&["-e", "SELECT item, count FROM shop.stock"]), (Some(0), table.into(), String::new()));
    let json = "{\"count\":12}\n{\"count\":3}\n{\"count\":null}\n";
    let paged = run(&["--output", "json", "-e", "PAGING 2; SELECT count FROM shop.stock"]);
    assert_eq!(paged, (Some(0), json.into(), "paging is 2\n".into()));
    assert!(run(&["-e", "DESCRIBE TABLE shop.stock"]).1.starts_with("CREATE TABLE shop.stock (\n"));

    let file = sandbox.directory.join("a.cql");
    fs::write(&file, "USE shop;\nSELECT item,\n  cont FROM stock;\nDROP TABLE stock;\n").unwrap();
    let (code, _, said) = run(&["-f", file.to_str().unwrap()]);
    assert_eq!(code, Some(1), "{said}");
    let place = "a.cql, line 3, column 3: there is no column cont; did you mean count?\n    cont FROM stock\n    ^\n";
    assert!(said.starts_with("error K1201: ") && said.contains(place), "{said}");

    for (statements, expected) in [
        ("SELECT * FROM shop.stock", 0),
        ("SELECT * FORM shop.stock", 1),
        ("CONSISTENCY MOST", 2),
        ("DROP FUNCTION shop.by_count", 2),
    ] {
        let (code, _, said) = run(&["-e", statements]);
        assert_eq!(code, Some(expected), "{statements}: {said}");
    }
    assert_eq!(run(&["-e", "USE shop", &sandbox.address_of(2)]).0, Some(4));

    let statements = "SELECT * FORM stock; DROP TABLE none; SELECT count FROM stock LIMIT 1";
    let (code, rows, said) = run(&["-k", "Shop", "--keep-going", "--output", "json", "-e", statements]);
    assert!(code == Some(1) && rows == "{\"count\":12}\n" && said.ends_with("2 statements failed\n"), "{rows}{said}");
    assert_eq!(run(&["-k", "\"Shop\"", "-e", "SELECT * FROM shop.stock"]).0, Some(1));
}

fn shell(sandbox: &Sandbox) -> Person {
    Person::new(Command::new(binary()).args(["cql", &sandbox.address]).env("HOME", &sandbox.directory))
}

#[test]
fn at_a_terminal_pages_come_on_request_and_the_shell_outlives_errors_and_its_node() {
    let sandbox = Sandbox::new("cql_terminal");
    let node = Node::start(&sandbox, &[]);
    assert_eq!(ended(&node.kula(&["cql", "-e", SHOP])), (Some(0), String::new(), String::new()));
    let mut person = shell(&sandbox);
    person.sees(&["connected to", "cql> "]);
    person.types("USE shop;\n").sees(&["cql:shop> "]);
    person.types("SELECT * FORM stock;\n").sees(&["error K", "line 1, column 10", "^", "cql:shop> "]);
    person.types("paging 1\n").sees(&["paging is 1", "cql:shop> "]);
    person.types("SELECT item\n").sees(&["...> "]);
    person.types("FROM stock;\n").sees(&["eggs", "-- more"]);
    person.types("\n").sees(&["milk", "-- more"]);
    assert!(!person.types("q\n").sees(&["cql:shop> "]).contains("tea"));

    assert!(node.stop().success());
    let _node = Node::start(&sandbox, &[]);
    person.types("tracing on\n").sees(&["tracing is ON", "cql:shop> "]);
    person.types("SELECT count FROM stock LIMIT 1;\n").sees(&["again", "12", "(1 row)", "ACTIVITY", "cql:shop> "]);
    person.types("CREATE ROLE ada WITH PASSWORD = 'secret';\n").sees(&["error K", "cql:shop> "]);
    person.types("CREATE ROLE ada WITH PASWORD = 'secret';\n").sees(&["error K", "cql:shop> "]);
    person.types("SELECT *\n").sees(&["...> "]);
    person.types("\x03").sees(&["cql:shop> "]);
    person.types("SELECT item FROM sh\tst\t WHERE shel\t = 1 LIM\t 1;\n").sees(&["eggs", "(1 row)", "cql:shop> "]);
    person.types("exit\n");
    assert!(person.program.wait().unwrap().success());

    let history = fs::read_to_string(sandbox.directory.join(".kula_cql_history")).unwrap();
    assert!(history.contains("FROM shop.stock WHERE shelf = 1 LIMIT 1;") && !history.contains("secret"), "{history}");
    let mut person = shell(&sandbox);
    person.sees(&["cql> "]);
    person.types("\x1b[A\x1b[A\n").sees(&["eggs", "(1 row)"]);
}
