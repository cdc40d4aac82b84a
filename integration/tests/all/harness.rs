//! A node under test: its own loopback address, its own directory, and a client that knows nothing of Kula's insides.

use crate::level::{Level, report_skipped, sized};
use rustix::{
    fs::{FlockOperation, flock},
    process::{Resource, Rlimit, getrlimit, setrlimit},
};
use serde_json::Value;
use std::{
    cell::RefCell,
    fs::{self, File},
    io::Read,
    ops::Deref,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Output, Stdio},
    sync::{Arc, Condvar, Mutex, OnceLock, Weak},
    time::{Duration, Instant},
};
use ureq::http;

/// The bound of every wait. It only ends a test that hangs, and says nothing about speed.
pub const HANG: Duration = Duration::from_secs(300);
/// The deadline of requests whose timeout is not the subject of their test: the longest that a node accepts.
pub const DEADLINE: Duration = Duration::from_secs(60);
/// Tests that run at once, whatever `--test-threads` says. They share one disk and one limit of open files.
const RUNNING_MAX: usize = 8;

/// A node whose memtables and log fill within seconds of a test's load.
pub const SMALL_STORE: &[&str] = &[
    "--set",
    "storage.memtable_heap=2000000",
    "--set",
    "storage.commitlog_segment=1048576",
    "--set",
    "storage.commitlog_total=8388608",
];

/// Settings that make a node independent of the machine. They are variables, so that `--set` overrides them and nodes
/// that another command starts inherit them.
pub const SETTINGS: [(&str, &str); 6] = [
    // The defaults follow the machine, and bounds of memory in tests must not.
    ("KULA_STORAGE_MEMTABLE_HEAP", "268435456"),
    ("KULA_STORAGE_CACHE", "268435456"),
    ("KULA_NODE_THREADS", "2"),
    // The default, a share of the disk, is more than a rather full machine has.
    ("KULA_STORAGE_RESERVE", "1073741824"),
    ("KULA_COORDINATOR_READ_TIMEOUT", "60s"),
    ("KULA_COORDINATOR_WRITE_TIMEOUT", "60s"),
];

/// Clearing huge pages is a large part of the cost of a node that lives for seconds. Tests at full size keep them, because
/// they bound the memory of nodes as users run them.
fn huge_pages() -> Option<(&'static str, &'static str)> {
    sized(Some(("MIMALLOC_ALLOW_THP", "0")), None)
}

/// The binary that cargo has built for this run of the tests. It is linked dynamically.
pub const BUILT: &str = env!("CARGO_BIN_EXE_kula");

/// The binary under test: `BUILT`, unless `KULA_BINARY` names another one.
pub fn binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| std::env::var_os("KULA_BINARY").map_or_else(|| BUILT.into(), PathBuf::from))
}

/// The binary under test, for commands that start nodes themselves. Each of these nodes has one request thread.
pub fn program() -> Command {
    let mut command = Command::new(binary());
    command.envs(SETTINGS).envs(huge_pages()).env("KULA_NODE_THREADS", "1");
    command
}

/// The directory in which cargo builds; tests keep their files below it.
pub fn target() -> PathBuf {
    let test = std::env::current_exe().unwrap();
    // target/PROFILE/deps/processes-HASH
    test.ancestors().nth(3).unwrap().to_path_buf()
}

/// Reports that something a test needs is missing: the test is skipped, or fails in CI.
pub fn skip(what: &str) {
    assert!(!Level::Ci.is_on(), "only a plain deploy/test may skip: {what}");
    report_skipped(what);
}

/// Whether a process may open enough files for a test with hundreds of connections. If not, the test is skipped.
pub fn has_open_files() -> bool {
    let is_enough = getrlimit(Resource::Nofile).maximum.is_none_or(|files| files >= 4_096);
    if !is_enough {
        skip("the hard limit of open files (ulimit -Hn) is below 4096");
    }
    is_enough
}

/// The right of a test to run. All sandboxes of a thread share one, so that a test never waits for itself.
struct Turn;

static RUNNING: Mutex<usize> = Mutex::new(0);
static TURN_ENDED: Condvar = Condvar::new();

impl Turn {
    fn take() -> Arc<Turn> {
        thread_local!(static OWN: RefCell<Weak<Turn>> = const { RefCell::new(Weak::new()) });
        OWN.with_borrow(Weak::upgrade).unwrap_or_else(|| {
            let most = RUNNING_MAX.min(3 * std::thread::available_parallelism().map_or(1, usize::from));
            *TURN_ENDED.wait_while(RUNNING.lock().unwrap(), |running| *running >= most).unwrap() += 1;
            let turn = Arc::new(Turn);
            OWN.set(Arc::downgrade(&turn));
            turn
        })
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        *RUNNING.lock().unwrap() -= 1;
        TURN_ENDED.notify_one();
    }
}

/// A loopback address and a directory that no other test uses until this is dropped.
pub struct Sandbox {
    pub address: String,
    pub directory: PathBuf,
    lease: Arc<Lease>,
}

/// The directory, the addresses and the turn of a test, which the sandboxes of all its nodes share.
struct Lease {
    directory: PathBuf,
    _lock: File,
    _turn: Arc<Turn>,
}

impl Drop for Lease {
    /// Only a failed test keeps its files. Those of all tests would take 12 GB, mostly in commit logs.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            fs::remove_dir_all(&self.directory).ok();
        }
    }
}

impl Sandbox {
    pub fn new(test: &str) -> Self {
        let turn = Turn::take();
        // The usual soft limit of 1,024 open files is too low for several tests at once.
        let maximum = getrlimit(Resource::Nofile).maximum;
        setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
        let locks = target().join("tmp").join("loopback");
        fs::create_dir_all(&locks).unwrap();
        for number in 1..250 {
            let lock = File::create(locks.join(format!("{number}.lock"))).unwrap();
            if flock(&lock, FlockOperation::NonBlockingLockExclusive).is_ok() {
                let directory = target().join("tmp").join(test);
                fs::remove_dir_all(&directory).ok();
                fs::create_dir_all(&directory).unwrap();
                let lease = Arc::new(Lease { directory: directory.clone(), _lock: lock, _turn: turn });
                return Sandbox { address: format!("127.77.{number}.1"), directory, lease };
            }
        }
        panic!("no loopback address is free");
    }

    /// The address of a further node by its number; all of this sandbox are in one network.
    pub fn address_of(&self, number: usize) -> String {
        let (network, _) = self.address.rsplit_once('.').unwrap();
        format!("{network}.{number}")
    }

    /// The sandbox of one node of a cluster: a directory within this one, and an address of its own.
    pub fn member(&self, name: &str, address: &str) -> Sandbox {
        let directory = self.directory.join(name);
        fs::create_dir_all(&directory).unwrap();
        Sandbox { address: address.to_owned(), directory, lease: Arc::clone(&self.lease) }
    }

    pub fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    /// `kula node` with these further arguments, its log in `log.jsonl`.
    pub fn command(&self, arguments: &[&str]) -> Command {
        self.command_of(binary(), arguments)
    }

    /// The same with another build of Kula.
    pub fn command_of(&self, binary: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary);
        self.arguments(&mut command, arguments);
        command
    }

    /// The same behind another program, such as strace.
    pub fn command_under(&self, program: &[&str], arguments: &[&str]) -> Command {
        let mut command = Command::new(program[0]);
        command.args(&program[1..]).arg(binary());
        self.arguments(&mut command, arguments);
        command
    }

    fn arguments(&self, command: &mut Command, arguments: &[&str]) {
        let log = File::options().create(true).append(true).open(self.directory.join("log.jsonl")).unwrap();
        command.args(["node", "--address", &self.address, "--set", "log.format=json", "--data"]).arg(self.data());
        command.envs(SETTINGS).envs(huge_pages());
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).env_remove("KULA_AT");
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.directory.join("log.jsonl")).unwrap_or_default()
    }
}

/// A running node, which is killed on drop.
pub struct Node<'a> {
    pub sandbox: &'a Sandbox,
    pub child: Child,
    client: Client,
}

impl Deref for Node<'_> {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

/// Speaks HTTP with one address.
#[derive(Clone)]
pub struct Client {
    pub address: String,
    agent: ureq::Agent,
    /// Consistency level of requests that name none.
    level: Option<&'static str>,
}

/// An answer over HTTP.
pub struct Response {
    pub status: u16,
    pub headers: http::HeaderMap,
    pub body: Vec<u8>,
}

impl Response {
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("not JSON: {}", self.text()))
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Status and code of a problem.
    pub fn problem(&self) -> (u16, String) {
        let problem = self.json();
        assert_eq!(self.header("content-type"), "application/problem+json", "{problem}");
        assert_eq!(problem["status"], self.status, "{problem}");
        for key in ["type", "title", "code", "hint"] {
            assert!(problem[key].as_str().is_some_and(|text| !text.is_empty()), "{key} in {problem}");
        }
        (self.status, problem["code"].as_str().unwrap().to_string())
    }
}

impl Client {
    pub fn new(address: &str) -> Self {
        let config = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            .max_redirects_will_error(false)
            .proxy(None)
            .timeout_global(Some(HANG));
        Client { address: address.to_owned(), agent: config.build().into(), level: None }
    }

    /// The same client, with another default of the consistency level.
    pub fn at_level(&self, level: &'static str) -> Client {
        Client { level: Some(level), ..self.clone() }
    }

    pub fn url(&self) -> String {
        format!("http://{}:7080", self.address)
    }

    pub fn is_ready(&self) -> bool {
        self.try_ask("GET", "/healthz/ready", &[], b"").is_ok_and(|answer| answer.status == 200)
    }

    pub fn try_ask(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<Response, ureq::Error> {
        let mut request = http::Request::builder().method(method).uri(format!("{}{path}", self.url()));
        let is_named = headers.iter().any(|(name, _)| *name == "Kula-Consistency");
        let level = self.level.filter(|_| !is_named).map(|level| ("Kula-Consistency", level));
        for (name, value) in headers.iter().chain(&level) {
            request = request.header(*name, *value);
        }
        let mut answer = self.agent.run(request.body(body).unwrap())?;
        let mut bytes = Vec::new();
        answer.body_mut().as_reader().read_to_end(&mut bytes).map_err(ureq::Error::Io)?;
        Ok(Response { status: answer.status().as_u16(), headers: answer.headers().clone(), body: bytes })
    }

    pub fn ask(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Response {
        self.try_ask(method, path, headers, body).unwrap()
    }

    pub fn get(&self, path: &str) -> Response {
        self.ask("GET", path, &[], b"")
    }

    pub fn put(&self, path: &str, value: &str) -> Response {
        self.ask("PUT", path, &[], value.as_bytes())
    }

    /// Makes a keyspace and in it a table.
    pub fn make_table(&self, keyspace: &str, table: &str, kind: &str) {
        let created = self.ask("POST", "/v1/keyspaces", &[], format!("{{\"name\":\"{keyspace}\"}}").as_bytes());
        assert!(created.status < 300 || created.status == 409, "{}", created.text());
        let body = format!("{{\"name\":\"{table}\",\"kind\":\"{kind}\"}}");
        let created = self.ask("POST", &format!("/v1/keyspaces/{keyspace}/tables"), &[], body.as_bytes());
        assert!(created.status < 300, "{}", created.text());
    }

    /// Lets the next seal purge the tombstones of a table, which is named with its keyspace.
    pub fn remove_grace(&self, table: &str) {
        let altered = self.kula(&["table", "alter", table, "--option", "gc_grace_seconds=0"]);
        assert!(altered.status.success(), "{altered:?}");
    }

    /// The command line against this node.
    pub fn kula(&self, arguments: &[&str]) -> Output {
        let timeout = ["--timeout=60s"].into_iter().filter(|_| !arguments.contains(&"--timeout"));
        Command::new(binary()).args(["--at", &self.url()]).args(timeout).args(arguments).output().unwrap()
    }
}

impl<'a> Node<'a> {
    pub fn start(sandbox: &'a Sandbox, arguments: &[&str]) -> Self {
        Node::from_command(sandbox, sandbox.command(arguments))
    }

    pub fn from_command(sandbox: &'a Sandbox, command: Command) -> Self {
        let mut node = Node::spawn(sandbox, command);
        node.wait_ready();
        node
    }

    /// Does not wait until it is ready.
    pub fn spawn(sandbox: &'a Sandbox, mut command: Command) -> Self {
        let child = command.spawn().unwrap();
        Node { sandbox, child, client: Client::new(&sandbox.address) }
    }

    pub fn wait_ready(&mut self) {
        if let Some(status) = self.ends_before_ready() {
            panic!("the node ended with {status}: {}", self.sandbox.log());
        }
    }

    /// Waits until it is ready, or until it has refused to start.
    pub fn ends_before_ready(&mut self) -> Option<ExitStatus> {
        let began = Instant::now();
        while !self.is_ready() {
            if let Some(status) = self.child.try_wait().unwrap() {
                return Some(status);
            }
            assert!(began.elapsed() < HANG, "not ready: {}", self.sandbox.log());
            pause(began);
        }
        None
    }

    /// SIGKILL, and the exit waited for.
    pub fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// SIGTERM, and the exit waited for.
    pub fn stop(mut self) -> ExitStatus {
        self.signal(rustix::process::Signal::TERM);
        self.wait()
    }

    /// SIGSTOP is awaited, because the node's other threads still answer until the one that takes the signal has run.
    pub fn signal(&self, signal: rustix::process::Signal) {
        use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
        let pid = Pid::from_child(&self.child);
        kill_process(pid, signal).unwrap();
        if signal == Signal::STOP {
            waitid(WaitId::Pid(pid), WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT).unwrap();
        }
    }

    /// Waits for an exit that must come.
    pub fn wait(&mut self) -> ExitStatus {
        let began = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            assert!(began.elapsed() < HANG, "the node did not end: {}", self.sandbox.log());
            pause(began);
        }
    }
}

impl Drop for Node<'_> {
    fn drop(&mut self) {
        // Gone already is as good.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// The pause between two polls. It grows with the wait, so that long waits leave the processors to other tests.
pub fn pause(began: Instant) {
    std::thread::sleep((began.elapsed() / 4).clamp(Duration::from_millis(20), Duration::from_millis(400)));
}

/// Runs a node that must refuse to start; returns its exit code and what it said.
pub fn refused(mut command: Command) -> (Option<i32>, String) {
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    let began = Instant::now();
    let status = loop {
        if let Some(status) = child.try_wait().unwrap() {
            break status;
        }
        if began.elapsed() > HANG {
            child.kill().ok();
            panic!("it should have refused to start");
        }
        pause(began);
    };
    let mut said = String::new();
    child.stderr.take().unwrap().read_to_string(&mut said).unwrap();
    (status.code(), said)
}
