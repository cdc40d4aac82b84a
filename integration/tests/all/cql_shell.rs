//! `kula cql` against a real node: from arguments, a file, a pipe, and at a terminal.

use crate::harness::{Node, Sandbox, binary};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use std::{
    fs::{self, File},
    io::{Read, Write},
    process::{Child, Command, Output, Stdio},
    sync::mpsc::{Receiver, sync_channel},
    time::Duration,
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
    let Some(binary) = binary() else { return };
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
        ("CREATE INDEX ON shop.stock (count)", 2),
    ] {
        let (code, _, said) = run(&["-e", statements]);
        assert_eq!(code, Some(expected), "{statements}: {said}");
    }
    assert_eq!(run(&["-e", "USE shop", &sandbox.address_of(2)]).0, Some(4));
}

/// A person at a terminal with `kula cql` in it.
struct Person {
    shell: Child,
    keys: File,
    screen: Receiver<Vec<u8>>,
    /// Output that no `sees` has passed yet.
    unread: String,
}

impl Person {
    fn new(sandbox: &Sandbox) -> Self {
        let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).unwrap();
        grantpt(&terminal).unwrap();
        unlockpt(&terminal).unwrap();
        let name = ptsname(&terminal, Vec::new()).unwrap().into_string().unwrap();
        let end = || File::options().read(true).write(true).open(&name).unwrap();
        let mut command = Command::new(binary().unwrap());
        command.args(["cql", &sandbox.address]).env("HOME", &sandbox.directory).env("TERM", "xterm");
        let shell = command.stdin(end()).stdout(end()).stderr(end()).spawn().unwrap();
        let (keys, (shown, screen)) = (File::from(terminal), sync_channel(1_024));
        let mut output = keys.try_clone().unwrap();
        std::thread::spawn(move || {
            let mut bytes = [0; 4_096];
            while let Ok(count @ 1..) = output.read(&mut bytes)
                && shown.send(bytes[..count].to_vec()).is_ok()
            {}
        });
        Person { shell, keys, screen, unread: String::new() }
    }

    fn types(&mut self, keys: &str) -> &mut Self {
        self.keys.write_all(keys.as_bytes()).unwrap();
        self
    }

    /// Waits for these texts in this order, and returns what came before the last.
    fn sees(&mut self, texts: &[&str]) -> String {
        let mut passed = String::new();
        for text in texts {
            while !self.unread.contains(text) {
                let more = self.screen.recv_timeout(Duration::from_secs(20));
                let more = more.unwrap_or_else(|_| panic!("no {text:?} in {:?}, after {passed:?}", self.unread));
                self.unread.push_str(&String::from_utf8_lossy(&more));
            }
            passed.extend(self.unread.drain(..self.unread.find(text).unwrap() + text.len()));
        }
        passed
    }
}

impl Drop for Person {
    fn drop(&mut self) {
        self.shell.kill().ok();
        self.shell.wait().ok();
    }
}

#[test]
fn at_a_terminal_pages_come_on_request_and_the_shell_outlives_errors_and_its_node() {
    let Some(_) = binary() else { return };
    let sandbox = Sandbox::new("cql_terminal");
    let node = Node::start(&sandbox, &[]);
    assert_eq!(ended(&node.kula(&["cql", "-e", SHOP])), (Some(0), String::new(), String::new()));
    let mut person = Person::new(&sandbox);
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
    person.types("SELECT *\n").sees(&["...> "]);
    person.types("\x03").sees(&["cql:shop> "]);
    person.types("SELECT item FROM sh\tst\t WHERE shel\t = 1 LIM\t 1;\n").sees(&["eggs", "(1 row)", "cql:shop> "]);
    person.types("exit\n");
    assert!(person.shell.wait().unwrap().success());

    let history = fs::read_to_string(sandbox.directory.join(".kula_cql_history")).unwrap();
    assert!(history.contains("FROM shop.stock WHERE shelf = 1 LIMIT 1;") && !history.contains("secret"), "{history}");
    let mut person = Person::new(&sandbox);
    person.sees(&["cql> "]);
    person.types("\x1b[A\x1b[A\n").sees(&["eggs", "(1 row)"]);
}
