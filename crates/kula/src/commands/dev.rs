//! `kula dev`: one node as a child process, in a temporary directory. The node's log tells the ports that it took.

use super::demo::{SETTINGS, directory::Directory};
use crate::{
    cli::{Dev, Global, Launched, Output},
    client::{Client, Failure},
    cluster::LAUNCHER_PID,
    exit::Verdict,
    signals::until_stopped,
};
use anyhow::{Context, anyhow};
use kula_tls::Credentials;
use serde_json::{Value, json};
use std::{
    io,
    process::{Child, ChildStderr, Command, Stdio},
    time::Duration,
};
use tokio::io::{AsyncBufReadExt, BufReader};

/// Pause between two polls of the node's readiness.
const POLL_EVERY: Duration = Duration::from_millis(5);
/// Time for one of those polls.
const POLL_TIME_MAX: Duration = Duration::from_secs(2);
/// Settings that `--set` may change. The data is thrown away, so no write waits for the disk.
const DEFAULTS: [&str; 4] =
    ["storage.sync.mode=periodic", "storage.auto_snapshot=off", "listen.peer=0", "node.threads=2"];
/// Beginnings of the keys that would let the node outlive the command, meet other nodes, or hide its ports.
const FIXED: [&str; 9] = [
    "node.data",
    "listen.address",
    "listen.advertise",
    "join.",
    "autoscale.",
    "tls.",
    "auth.",
    "log.format",
    "log.level",
];

/// The node is killed on drop, before its directory is removed.
struct Node {
    process: Child,
    _directory: Directory,
}

impl Drop for Node {
    fn drop(&mut self) {
        // Either call fails only if the node has ended already.
        self.process.kill().and_then(|()| self.process.wait()).ok();
    }
}

pub fn run(wanted: &Dev, global: &Global) -> Result<Verdict, Failure> {
    if let Some(pair) = wanted.set.iter().find(|pair| FIXED.iter().any(|key| pair.trim_start().starts_with(key))) {
        return Err(Failure::Usage(format!("kula dev cannot set {pair:?}; kula node can")));
    }
    if wanted.cql_port.is_some_and(|port| port != 0 && wanted.http_port == Some(port)) {
        return Err(Failure::Usage("--cql-port and --http-port must differ".into()));
    }
    let ended = until_stopped(async {
        let mut node = start(wanted).context("the node did not start")?;
        let log = node.process.stderr.take().context("the node has no log")?;
        let stdin_closed = async {
            tokio::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await.ok();
        };
        tokio::select! {
            () = stdin_closed, if wanted.watch_stdin => return Ok(Verdict::Ok),
            followed = follow(log, wanted, global.output) => followed?,
        }
        let status = node.process.wait().context("the node is lost")?;
        match status.code() {
            // The node has said why.
            Some(1) => Ok(Verdict::Error),
            Some(2) => Ok(Verdict::Usage),
            _ => Err(anyhow!("the node ended with {status}").into()),
        }
    });
    Ok(ended?.unwrap_or(Verdict::Ok))
}

fn start(wanted: &Dev) -> anyhow::Result<Node> {
    let directory = Directory::create(false)
        .with_context(|| format!("no directory can be created in {}", std::env::temp_dir().display()))?;
    let ports = [("listen.cql", wanted.cql_port), ("listen.http", wanted.http_port)];
    let ports = ports.map(|(key, port)| format!("{key}={}", port.unwrap_or(0)));
    let given = ports.iter().chain(&wanted.set).map(String::as_str);
    let settings = SETTINGS.into_iter().chain(DEFAULTS).chain(given).chain(["log.format=json"]);
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["node", "--launched", Launched::WithParent.word(), &format!("--dc={}", wanted.dc)]);
    command.arg("--data").arg(directory.cluster()).args(settings.map(|pair| format!("--set={pair}")));
    // The seeds of a shell that is set up for a real cluster must not reach this node.
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"KULA_")) {
        command.env_remove(name);
    }
    command.env(LAUNCHER_PID, std::process::id().to_string());
    let process = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    Ok(Node { process, _directory: directory })
}

/// Reads the node's log to its end. Prints the addresses once the node is ready, and passes warnings and errors on.
async fn follow(log: ChildStderr, wanted: &Dev, output: Output) -> anyhow::Result<()> {
    let mut lines = BufReader::new(tokio::process::ChildStderr::from_std(log)?).lines();
    let mut started = None;
    loop {
        let line = tokio::select! {
            line = lines.next_line() => line?,
            () = tokio::time::sleep(POLL_EVERY), if started.is_some() => {
                if let Some(event) = started.take_if(|event| is_ready(event)) {
                    announce(&event, &wanted.dc, output);
                }
                continue;
            }
        };
        let Some(line) = line else { return Ok(()) };
        match serde_json::from_str::<Value>(&line) {
            Ok(event) if event["event"] == "started" => started = Some(event),
            Ok(event) if event["level"] == "INFO" => {}
            Ok(event) => errln!("{}: {}", text(&event["level"]), text(&event["msg"])),
            // The node advises its own settings, for which this command has flags.
            Err(_) => {
                errln!(
                    "{}",
                    line.replace("--set listen.cql=", "--cql-port ").replace("--set listen.http=", "--http-port ")
                );
            }
        }
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn url(started: &Value) -> String {
    format!("http://{}", text(&started["address"]))
}

fn is_ready(started: &Value) -> bool {
    let client = Client::with_timeout(&url(started), POLL_TIME_MAX, Credentials::default());
    client.ask("GET", "/healthz/serving", &[], b"").is_ok_and(|answer| answer.status == 200)
}

fn announce(started: &Value, dc: &str, output: Output) {
    let (port, url) = (&started["cql_port"], url(started));
    match output {
        Output::Json => outln!(
            "{}",
            json!({ "host": "127.0.0.1", "cql_port": port, "url": url, "dc": dc, "data": started["data"] })
        ),
        Output::Human => {
            outln!("CQL   127.0.0.1:{port}, data centre {dc}\nHTTP  {url}");
            errln!("next: kula cql 127.0.0.1:{port}; Ctrl-C stops the node and removes its data");
        }
    }
}
