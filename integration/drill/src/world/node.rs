//! One node: its process, and clients of its HTTP and CQL ports.

use super::{
    HANG, pause,
    requests::{Answer, Requests},
    sandbox::Sandbox,
};
use crate::{
    consumer::now,
    failure::{Outcome, stuck},
    model::ring::{DATACENTRES, Place},
};
use kula_cql_protocol::{
    client::{Blocking, ClientError, Config},
    protocol::Consistency,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{
    cell::{Cell, RefCell},
    fs::File,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Instant,
};

/// Its process is killed on drop.
pub struct Node {
    pub name: String,
    pub address: String,
    pub place: Place,
    pub directory: PathBuf,
    arguments: Vec<String>,
    process: Option<Child>,
    http: ureq::Agent,
    cql: RefCell<Option<Blocking>>,
    /// The counters of this process at the last `take_moved`.
    moved: Cell<Moved>,
}

/// Bytes that have moved to a node.
#[derive(Clone, Copy, Default)]
pub struct Moved {
    pub all: u64,
    pub whole: u64,
}

impl Node {
    pub fn new(name: String, address: String, place: Place, directory: PathBuf, arguments: Vec<String>) -> Node {
        let config = ureq::Agent::config_builder().http_status_as_error(false).proxy(None).timeout_global(Some(HANG));
        std::fs::create_dir_all(&directory).unwrap();
        Node {
            name,
            address,
            place,
            directory,
            arguments,
            process: None,
            http: config.build().into(),
            cql: RefCell::new(None),
            moved: Cell::default(),
        }
    }

    pub fn is_up(&self) -> bool {
        self.process.is_some()
    }

    pub fn data(&self) -> PathBuf {
        self.directory.join("data")
    }

    pub fn log(&self) -> PathBuf {
        self.directory.join("log.jsonl")
    }

    pub fn spawn(&mut self, sandbox: &Sandbox) {
        self.spawn_with(sandbox, &[]);
    }

    /// The flags hold for this start alone.
    pub fn spawn_with(&mut self, sandbox: &Sandbox, flags: &[&str]) {
        let log = File::options().create(true).append(true).open(self.log()).unwrap();
        let mut command = self.command(sandbox, &self.data());
        self.process = Some(command.args(flags).stdout(Stdio::null()).stderr(log).spawn().unwrap());
        self.moved.take();
    }

    /// The command that starts this node on a data directory.
    pub fn command(&self, sandbox: &Sandbox, data: &Path) -> Command {
        let mut command = sandbox.kula_with_key();
        command.args(["node", "--name", &self.name, "--address", &self.address]).args(&self.arguments);
        command
            .env("KULA_NODE_DC", DATACENTRES[self.place.dc])
            .env("KULA_NODE_RACK", format!("r{}", self.place.rack + 1));
        command.arg("--data").arg(data);
        command
    }

    /// Whether the process has ended by itself.
    pub fn has_ended(&mut self) -> bool {
        self.process.as_mut().is_some_and(|process| process.try_wait().unwrap().is_some())
    }

    /// The bytes that have moved here since the last call. Those of a process that ended meanwhile are missing.
    pub fn take_moved(&self) -> Moved {
        let Ok(metrics) = self.get_text("/metrics") else { return Moved::default() };
        let counter = |name| metrics.lines().find_map(|line| line.strip_prefix(name)?.parse().ok()).unwrap_or(0);
        let (all, whole) =
            (counter("kula_streaming_bytes_total "), counter("kula_streaming_sstable_bytes_total{how=\"whole\"} "));
        let before = self.moved.replace(Moved { all, whole });
        Moved { all: all - before.all, whole: whole - before.whole }
    }

    pub fn wait_ready(&mut self) -> Outcome {
        let began = Instant::now();
        while self.get_text("/healthz/ready").is_err() {
            if let Some(status) = self.process.as_mut().unwrap().try_wait().unwrap() {
                return stuck(format!("{} ended with {status}", self.name));
            }
            if began.elapsed() > HANG {
                return stuck(format!("{} does not become ready", self.name));
            }
            pause(began);
        }
        Ok(())
    }

    /// Sends SIGKILL, and waits for the exit.
    pub fn kill(&mut self) {
        self.cql.take();
        if let Some(mut process) = self.process.take() {
            process.kill().ok();
            process.wait().ok();
            self.requests().note_end(true);
        }
    }

    /// Sends SIGTERM, and waits for the exit.
    pub fn stop(&mut self) -> Outcome {
        self.cql.take();
        let process = self.process.as_mut().unwrap();
        kill_process(Pid::from_child(process), Signal::TERM).unwrap();
        super::wait_for("a node to end", || process.try_wait().unwrap().ok_or("it runs".into()))?;
        self.process = None;
        self.requests().note_end(false);
        Ok(())
    }

    pub fn requests(&self) -> Requests {
        Requests::of_node(&self.directory)
    }

    /// Adds a setting for the next start.
    pub fn set(&mut self, setting: &str) {
        self.arguments.push(format!("--set={setting}"));
    }

    pub fn set_paused(&self, is_paused: bool) {
        let signal = if is_paused { Signal::STOP } else { Signal::CONT };
        kill_process(Pid::from_child(self.process.as_ref().unwrap()), signal).unwrap();
    }

    pub fn url(&self) -> String {
        format!("http://{}:7080", self.address)
    }

    pub fn get_text(&self, path: &str) -> Result<String, String> {
        let mut answer = self.http.get(self.url() + path).call().map_err(|error| format!("{path}: {error}"))?;
        let body = answer.body_mut().read_to_string().map_err(|error| format!("{path}: {error}"))?;
        if answer.status().is_success() { Ok(body) } else { Err(format!("{path}: {body}")) }
    }

    pub fn get(&self, path: &str) -> Result<Value, String> {
        serde_json::from_str(&self.get_text(path)?).map_err(|error| format!("{path}: {error}"))
    }

    /// The rows of a statement's answer, as texts. The loops of the Java and Node.js drivers end at an empty page, and so does this one.
    pub fn query(&self, text: &str, level: Consistency) -> Result<Vec<Vec<String>>, ClientError> {
        let mut connection = self.cql.borrow_mut();
        let mut cql = connection.take().map_or_else(|| connect(&self.address), Ok)?;
        cql.options.consistency = level;
        let mut began = now();
        let note = |page: &Result<_, _>| {
            self.requests().note(text, began, Answer::of(page));
            began = now();
        };
        let pages = cql.pages(text).inspect(note).map(|page| page?.texts());
        let pages = pages.take_while(|page| !page.as_ref().is_ok_and(Vec::is_empty));
        let rows = pages.collect::<Result<Vec<_>, _>>().map(|pages| pages.concat());
        *connection = matches!(rows, Ok(_) | Err(ClientError::Node(_))).then_some(cql);
        rows
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}

pub fn connect(address: &str) -> Result<Blocking, ClientError> {
    Blocking::connect_as_driver(&format!("{address}:9042"), Config { timeout: HANG, ..Config::default() })
}
