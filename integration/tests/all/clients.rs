//! The clients on real nodes: one table of cases for all of them (`clients.txt`), then nodes that die, nodes that stand still, and
//! a load balancer that loses answers.

use crate::{
    cluster::{Cluster, Sandboxes},
    harness::{self, DEADLINE, target},
    level::sized,
};
use kula_client::{Applied, Client, ClientError, Context, Decision, Expected, Table};
use rustix::process::Signal;
use std::{
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

/// A program that uses a client, by the words of `clients.txt`.
trait Program {
    /// The program's output after one step.
    fn step(&mut self, words: &str) -> String;
}

struct RustProgram {
    runtime: tokio::runtime::Runtime,
    client: Client,
    keyspace: String,
    table: Table,
    seen: Context,
}

struct PythonProgram {
    child: Child,
    steps: ChildStdin,
    results: BufReader<ChildStdout>,
}

impl RustProgram {
    fn new(keyspace: &str, addresses: &[String]) -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let client = Client::new(addresses).unwrap();
        let table = client.table(&format!("{keyspace}.causal")).unwrap().within(DEADLINE);
        RustProgram { runtime, client, keyspace: keyspace.into(), table, seen: Context::default() }
    }

    fn try_step(&mut self, words: &str) -> Result<String, ClientError> {
        let words: Vec<&str> = words.split_whitespace().collect();
        let (key, runtime) = (words.get(1).copied().unwrap_or_default(), &self.runtime);
        let context = if words.last() == Some(&"seen") { self.seen.clone() } else { Context::default() };
        match words[0] {
            "get" => {
                let read = runtime.block_on(self.table.get(key))?;
                self.seen = read.context;
                return Ok(sorted(read.values.iter().map(|value| &value.bytes[..]), " + ", "nothing"));
            }
            "put" => drop(runtime.block_on(self.table.put(key, words[2].to_owned(), context))?),
            "delete" => drop(runtime.block_on(self.table.delete(key, context))?),
            "put_if" | "delete_if" | "append" => {
                let expected =
                    if words.last() == Some(&"seen") { Expected::Unchanged(context) } else { Expected::Absent };
                let (table, value) = (self.table.serial(), words[2].to_owned());
                let text = |read: &kula_client::Read, if_none| {
                    sorted(read.values.iter().map(|it| &it.bytes[..]), " + ", if_none)
                };
                let decision = match words[0] {
                    "put_if" => runtime.block_on(table.put_if(key, value, expected)),
                    "delete_if" => runtime.block_on(table.delete_if(key, expected)),
                    _ => runtime.block_on(table.update(key, |read| Some((text(read, "") + &value).into()))),
                };
                if let Decision::NotApplied(present) = decision? {
                    return Ok(format!("found {}", text(&present, "nothing")));
                }
            }
            "in" => self.table = self.client.table(&format!("{}.{key}", self.keyspace))?.within(DEADLINE),
            "scan" => {
                let (mut scan, mut keys) = (self.table.scan(), Vec::new());
                while let Some(page) = runtime.block_on(scan.next_page())? {
                    keys.extend(page.into_iter().filter(|entry| !entry.read.values.is_empty()).map(|entry| entry.key));
                }
                return Ok(sorted(keys.iter().map(|key| &key[..]), " ", ""));
            }
            other => panic!("{other} is not a step"),
        }
        Ok("ok".into())
    }
}

fn sorted<'a>(texts: impl Iterator<Item = &'a [u8]>, between: &str, if_none: &str) -> String {
    let mut texts: Vec<String> = texts.map(|text| String::from_utf8(text.to_vec()).unwrap()).collect();
    texts.sort();
    if texts.is_empty() { if_none.into() } else { texts.join(between) }
}

impl Program for RustProgram {
    fn step(&mut self, words: &str) -> String {
        self.try_step(words).unwrap_or_else(|error| {
            let what = match &error {
                ClientError::Problem(problem) => &problem.code,
                ClientError::Unanswered { .. } => "unanswered",
                ClientError::Foreign { .. } => "foreign",
                ClientError::Ring(_) | ClientError::Argument(_) => panic!("{error}"),
            };
            format!("{what} applied {}", if error.applied() == Applied::No { "no" } else { "unknown" })
        })
    }
}

fn checkout() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Python with the client at hand; `None` where there is no Python and the test may be skipped.
pub fn python() -> Option<Command> {
    let mut python = Command::new("python3");
    if python.arg("--version").output().is_err() {
        harness::skip("python3 is missing, so the Python client is not tested");
        return None;
    }
    let mut python = Command::new("python3");
    python.env("PYTHONPATH", checkout().join("clients/python")).env("PYTHONDONTWRITEBYTECODE", "1");
    python.env("PYTHONUTF8", "1");
    Some(python)
}

impl PythonProgram {
    fn new(keyspace: &str, addresses: &[String]) -> Option<Self> {
        let mut command = python()?;
        command.arg(checkout().join("integration/tests/all/client_driver.py")).arg(keyspace).args(addresses);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (steps, results) = (child.stdin.take().unwrap(), BufReader::new(child.stdout.take().unwrap()));
        Some(PythonProgram { child, steps, results })
    }
}

impl Program for PythonProgram {
    fn step(&mut self, words: &str) -> String {
        writeln!(self.steps, "{words}").unwrap();
        let mut result = String::new();
        self.results.read_line(&mut result).unwrap();
        assert!(result.ends_with('\n'), "the program ended at {words:?}");
        result.trim_end().into()
    }
}

impl Drop for PythonProgram {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// A program for each client, with a keyspace and tables of its own.
fn programs(cluster: &Cluster<'_>, addresses: &[String]) -> Vec<(&'static str, Box<dyn Program>)> {
    let mut programs: Vec<(&'static str, Box<dyn Program>)> = Vec::new();
    for keyspace in ["by_rust", "by_python"] {
        let node = cluster.node(1);
        node.make_table(keyspace, "causal", "causal");
        node.make_table(keyspace, "lww", "lww");
        match keyspace {
            "by_rust" => programs.push((keyspace, Box::new(RustProgram::new(keyspace, addresses)))),
            _ => programs
                .extend(PythonProgram::new(keyspace, addresses).map(|program| (keyspace, Box::new(program) as _))),
        }
    }
    programs
}

fn addresses(cluster: &Cluster<'_>) -> Vec<String> {
    cluster.clients().iter().map(harness::Client::url).collect()
}

#[test]
fn all_clients_pass_one_table_of_cases() {
    let sandboxes = Sandboxes::new("clients_cases", 3);
    let cluster = Cluster::start(&sandboxes);
    for (who, mut program) in programs(&cluster, &addresses(&cluster)) {
        let mut case = "";
        for line in include_str!("clients.txt").lines() {
            match line.strip_prefix("  ").map(|step| step.rsplit_once(" = ").unwrap_or((step, "ok"))) {
                None => case = line,
                Some((words, expected)) => assert_eq!(program.step(words), expected, "{who}, {case}: {words}"),
            }
        }
    }
    cluster.assert_calm();
}

#[test]
fn no_request_fails_while_a_node_is_dead_or_stands_still() {
    let sandboxes = Sandboxes::new("clients_faults", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let mut programs = programs(&cluster, &addresses(&cluster));
    let mut work = |what: &str| {
        for (who, program) in &mut programs {
            let (began, mut longest) = (Instant::now(), Duration::ZERO);
            for round in 0..sized(12, 200) {
                let (key, request) = (round % sized(6, 20), Instant::now());
                program.step(&format!("get {what}{key}"));
                assert_eq!(program.step(&format!("put {what}{key} {round} seen")), "ok", "{who}, {what}");
                assert_eq!(program.step(&format!("get {what}{key}")), round.to_string(), "{who}, {what}");
                longest = longest.max(request.elapsed());
            }
            println!("{who}, {what}: all requests in {:?}, the slowest three {longest:?}", began.elapsed());
        }
    };
    work("whole");
    cluster.node(2).signal(Signal::STOP);
    work("still");
    cluster.node(2).signal(Signal::CONT);
    cluster.wait_linked();
    cluster.kill(3);
    work("dead");
}

/// A load balancer before some nodes. It loses as many answers as it is told: the request is done, and the client hears nothing.
struct Balancer {
    url: String,
    answers_to_lose: Arc<AtomicUsize>,
}

impl Balancer {
    fn before(nodes: Vec<String>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let answers_to_lose = Arc::new(AtomicUsize::new(0));
        let lost = Arc::clone(&answers_to_lose);
        std::thread::spawn(move || {
            for (client, node) in listener.incoming().zip(nodes.iter().cycle()) {
                let (Ok(client), Ok(node)) = (client, TcpStream::connect((node.as_str(), 7080))) else { continue };
                let (mut from_client, mut to_node) = (client.try_clone().unwrap(), node.try_clone().unwrap());
                std::thread::spawn(move || {
                    std::io::copy(&mut from_client, &mut to_node).ok();
                    to_node.shutdown(Shutdown::Write).ok();
                });
                let lost = Arc::clone(&lost);
                std::thread::spawn(move || pass_answers(node, client, &lost));
            }
        });
        Balancer { url, answers_to_lose }
    }
}

fn pass_answers(mut node: TcpStream, mut client: TcpStream, to_lose: &AtomicUsize) {
    let mut piece = [0; 64 << 10];
    while let Ok(bytes @ 1..) = node.read(&mut piece) {
        let is_lost = to_lose.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok();
        if is_lost || client.write_all(&piece[..bytes]).is_err() {
            break;
        }
    }
    client.shutdown(Shutdown::Both).ok();
}

#[test]
fn through_a_load_balancer_that_loses_answers_a_write_is_one_write() {
    let sandboxes = Sandboxes::new("clients_balancer", 3);
    let cluster = Cluster::start(&sandboxes);
    let balancer = Balancer::before(cluster.clients().iter().map(|client| client.address.clone()).collect());
    for (who, mut program) in programs(&cluster, std::slice::from_ref(&balancer.url)) {
        for round in 0..sized(6, 20) {
            balancer.answers_to_lose.store(round % 3, Ordering::SeqCst);
            assert_eq!(program.step(&format!("put key{round} once")), "ok", "{who}");
            assert_eq!(program.step(&format!("get key{round}")), "once", "{who}: a second sibling");
        }
        balancer.answers_to_lose.store(100, Ordering::SeqCst);
        assert_eq!(program.step("put lost once"), "unanswered applied unknown", "{who}");
        assert_eq!(program.step("get lost"), "unanswered applied no", "{who}");
        balancer.answers_to_lose.store(0, Ordering::SeqCst);
        assert_eq!(program.step("get lost"), "once", "{who}: an unknown write may have happened");
    }
}

#[test]
fn the_python_examples_of_the_page_run() {
    let Some(mut python) = python() else { return };
    let sandboxes = Sandboxes::new("clients_page", 3);
    let cluster = Cluster::start(&sandboxes);
    cluster.node(1).make_table("web", "carts", "cart");
    let page = fs::read_to_string(checkout().join("docs/develop/clients.md")).unwrap();
    let mut examples: String =
        page.split("```python\n").skip(1).map(|rest| rest.split("```").next().unwrap()).collect();
    for (number, address) in (1..).zip(addresses(&cluster)) {
        examples = examples.replace(&format!("http://127.0.0.{number}:7080"), &address);
    }
    let output = python.args(["-c", &examples]).current_dir(target()).output().unwrap();
    let said = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    assert_eq!(said, ["b'shopping' [b'[\"eggs\", \"milk\"]']\n{}\nK0401 no\n".to_owned(), String::new()]);
}
