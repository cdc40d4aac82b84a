//! `kula log follow`: one stream of events from each member, merged.
//!
//! The command connects to each node itself, so it also hears nodes that cannot reach each other. One thread watches
//! the ring, one for each node reads, and the main thread prints. The threads end with the process.

use crate::{
    cli::{Global, Output},
    client::{Client, Failure},
    cluster::log,
    commands::{cql::escaped, members::OwnCluster},
    exit::Verdict,
    sse, streams,
};
use anyhow::Context;
use kula_operator::codes;
use serde_json::Value;
use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        mpsc::{SyncSender, sync_channel},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

/// Lines that wait to be printed. Past it the streams are not read, and the nodes report what they drop.
const LINES_WAITING_MAX: usize = 8_192;
/// Time for which lines are gathered, so that those of different nodes can be ordered by their timestamps.
const MERGE_WINDOW: Duration = Duration::from_millis(250);
const RECONNECT_EVERY: Duration = Duration::from_secs(1);
const RING_EVERY: Duration = Duration::from_secs(3);

/// The state that all threads share.
struct Cluster {
    /// The client of `--at`, and the name of the node that answered there.
    seed: Client,
    seed_name: String,
    own: OwnCluster,
    timeout: Duration,
    /// The URL of each node, by name.
    members: Mutex<BTreeMap<String, String>>,
    /// A failure in this channel ends the command.
    lines: SyncSender<Result<Value, Failure>>,
}

pub fn run(seed: Client, global: &Global) -> Result<Verdict, Failure> {
    // This route names its node and needs the same permission, so a wrong address or role fails at once.
    let actors = seed.expect("GET", "/v1/actors", &[], b"")?.json(&seed.at)?;
    let seed_name = actors["node"].as_str().unwrap_or_default().to_owned();
    let members = Mutex::new(BTreeMap::from([(seed_name.clone(), seed.at.clone())]));
    let (lines, waiting) = sync_channel(LINES_WAITING_MAX);
    Arc::new(Cluster {
        own: OwnCluster::new(seed.at.clone()),
        seed,
        seed_name,
        timeout: global.timeout,
        members,
        lines,
    })
    .spawn(Cluster::watch_ring)?;
    while streams::is_read()
        && let Ok(first) = waiting.recv()
    {
        thread::sleep(MERGE_WINDOW);
        let mut batch: Vec<_> = std::iter::once(first).chain(waiting.try_iter().take(LINES_WAITING_MAX)).collect();
        batch.sort_by_cached_key(|line| (line.is_err(), line.as_ref().ok().map(|line| line["ts"].to_string())));
        for line in batch {
            outln!("{}", if global.output == Output::Json { line?.to_string() } else { for_people(&line?) });
        }
    }
    Ok(Verdict::Ok)
}

fn for_people(line: &Value) -> String {
    escaped(&format!("{} {}", line["node"].as_str().unwrap_or("-"), log::for_people(&line.to_string())))
}

impl Cluster {
    fn spawn(
        self: Arc<Self>,
        work: impl FnOnce(Arc<Self>) -> Result<(), Failure> + Send + 'static,
    ) -> Result<JoinHandle<()>, Failure> {
        let run = move || {
            if let Err(failure) = work(self.clone()) {
                drop(self.lines.send(Err(failure)));
            }
        };
        Ok(thread::Builder::new().spawn(run).context("a thread cannot be started")?)
    }

    fn members(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn client(&self, url: &str) -> Client {
        Client::with_timeout(url, self.timeout, self.seed.credentials.clone())
    }

    /// Keeps one follower running for each member.
    fn watch_ring(self: Arc<Self>) -> Result<(), Failure> {
        let mut followers = BTreeMap::<String, JoinHandle<()>>::new();
        loop {
            self.read_ring();
            followers.retain(|_, thread| !thread.is_finished());
            let new: Vec<_> = self.members().keys().filter(|name| !followers.contains_key(*name)).cloned().collect();
            for name in new {
                let follower = Follower { name: name.clone(), last_id: None, is_lost: false };
                followers.insert(name, self.clone().spawn(move |cluster| follower.run(&cluster))?);
            }
            thread::sleep(RING_EVERY);
        }
    }

    /// Takes the members from the first node that has a ring. Without one, the known members stay.
    fn read_ring(&self) {
        let ask = |client: &Client| {
            let ring = self.own.ring(client).ok()?;
            Some(kula_records::members(&ring, &client.at)).filter(|members| !members.is_empty())
        };
        let known = self.members().clone();
        if let Some(members) = ask(&self.seed).or_else(|| known.values().find_map(|url| ask(&self.client(url)))) {
            *self.members() = members.into_iter().map(|node| (node.name, node.url)).collect();
        }
    }

    /// The URLs at which a node may answer; empty once it has left. `--at` may be a tunnel and the only way to its node.
    fn urls(&self, name: &str) -> Vec<String> {
        let seed = (name == self.seed_name).then(|| self.seed.at.clone());
        let own = self.members().get(name).filter(|url| Some(*url) != seed.as_ref()).cloned();
        seed.into_iter().chain(own).collect()
    }
}

/// The reader of one node's stream.
struct Follower {
    name: String,
    last_id: Option<String>,
    /// Whether the user was told that this node's events are missing.
    is_lost: bool,
}

impl Follower {
    /// Reconnects until the node has left the ring. Fails if the node refuses the role, which no retry cures.
    fn run(mut self, cluster: &Cluster) -> Result<(), Failure> {
        let refusals = [codes::LOGIN_NEEDED, codes::LOGIN_REFUSED, codes::NOT_PERMITTED].map(|it| Some(it.code));
        loop {
            let urls = cluster.urls(&self.name);
            if urls.is_empty() {
                self.note("no longer a member");
                return Ok(());
            }
            for url in urls {
                let Err(failure) = self.read(cluster, &url);
                if refusals.contains(&failure.code()) {
                    return Err(failure);
                }
                if !std::mem::replace(&mut self.is_lost, true) {
                    self.note(&format!("{}; trying again", failure.why().unwrap_or_else(|| failure.to_string())));
                }
            }
            thread::sleep(RECONNECT_EVERY);
        }
    }

    /// Passes on the lines of one connection, and returns why it ended.
    fn read(&mut self, cluster: &Cluster, url: &str) -> Result<Infallible, Failure> {
        let client = cluster.client(url);
        cluster.own.check(&client)?;
        let mut stream = client.stream("/v1/events", self.last_id.as_deref())?;
        // A quiet node may send no line for hours, so its own address counts as proof.
        if self.last_id.is_some() && cluster.members().get(&self.name).is_some_and(|own| own == url) {
            self.found();
        }
        loop {
            let event = sse::next_event(&mut stream).map_err(|error| client.unreachable(&error.into()))?;
            // A load balancer may lead to another node, whose lines would be printed twice.
            if event.data["node"] != self.name.as_str() {
                return Err(anyhow::anyhow!("{url} leads to the node {}", event.data["node"]).into());
            }
            self.found();
            self.last_id = event.id;
            // The receiver is gone only while the process ends.
            drop(cluster.lines.send(Ok(event.data)));
        }
    }

    fn found(&mut self) {
        if std::mem::take(&mut self.is_lost) {
            self.note("connected again");
        }
    }

    fn note(&self, text: &str) {
        errln!("{}", escaped(&format!("{}: {text}", self.name)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_names_its_node_and_cannot_command_the_terminal() {
        let line = serde_json::json!({
            "ts": "2026-11-21T16:18:15.098533Z", "level": "WARN", "node": "n2", "actor": "audit", "msg": "a\nb", "role": "\u{1b}[2J",
        });
        assert_eq!(for_people(&line), r"n2 16:18:15.098 WARN audit a\nb role=\x1b[2J");
    }
}
