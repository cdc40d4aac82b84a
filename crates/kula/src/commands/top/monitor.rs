//! Reads a cluster in the background: one thread for the status, and one for the figures of each node.
//!
//! A sample is made of the latest readings, so a node that hangs delays neither the screen nor the figures of others.

use super::{
    limits::{
        FIRST_READINGS_EVERY, HISTORY_SECONDS, MAILBOXES_MAX, NODES_MAX, SAMPLE_EVERY, STALE_AFTER, USAGE_EVERY,
        USAGE_TABLES_MAX,
    },
    sample::{Account, Counters, FORMAT, Mailbox, Node, Sample},
    terminal::background,
};
use crate::{
    client::{Client, Failure},
    commands::members::OwnCluster,
};
use kula_clock::stopwatch::now;
use kula_operator::{
    load::LoadReport,
    usage::{UsageReport, UsageView},
};
use kula_tls::Credentials;
use serde::{Deserialize, de::DeserializeOwned};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::sleep,
    time::{Duration, Instant},
};

/// A handle to the readings. Its threads run until the process ends.
#[derive(Clone)]
pub struct Monitor {
    readings: Arc<Mutex<Readings>>,
    cluster: Arc<OwnCluster>,
    credentials: Credentials,
    timeout: Duration,
}

#[derive(Default)]
struct Readings {
    /// URL of the node that is asked for the status.
    source: String,
    status: Sample,
    status_at: Option<Instant>,
    /// The reason why the last request for the status failed.
    failure: Option<String>,
    nodes: BTreeMap<String, NodeReading>,
    history: Vec<u64>,
    usage: Option<UsageView>,
    load: Option<LoadReport>,
}

struct NodeReading {
    /// The address that the ring names; None once the node has left it.
    url: Option<String>,
    /// An address from the caller, which may work where the ring's does not, as with a tunnel.
    given_url: Option<String>,
    at: Instant,
    has_failed: bool,
    per_second: Option<Counters>,
    mailboxes: Vec<Mailbox>,
    accounts: Vec<Account>,
}

#[derive(Deserialize)]
struct Actors {
    node: String,
    actors: Vec<Mailbox>,
}

impl NodeReading {
    fn is_silent(&self) -> bool {
        self.has_failed || self.at.elapsed() > STALE_AFTER
    }
}

impl Monitor {
    /// Begins to read the cluster of the node at `url`, which need not run yet.
    pub fn start(url: &str, credentials: Credentials, timeout: Duration) -> Result<Monitor, Failure> {
        let readings = Arc::new(Mutex::new(Readings { source: url.into(), ..Readings::default() }));
        let monitor = Monitor { readings, cluster: Arc::new(OwnCluster::new(url.into())), credentials, timeout };
        let (own, client) = (monitor.clone(), monitor.client(url));
        background("status", move || own.follow_status(client))?;
        Ok(monitor)
    }

    /// As `start`, but fails if the node does not answer or refuses this client.
    pub fn connect(client: &Client, timeout: Duration) -> Result<Monitor, Failure> {
        let Actors { node, .. } = get(client, "/v1/actors")?;
        let monitor = Monitor::start(&client.at, client.credentials.clone(), timeout)?;
        monitor.reach_at(&node, &client.at)?;
        let own = monitor.clone();
        background("usage", move || own.follow_usage())?;
        monitor.read_status(client)?;
        Ok(monitor)
    }

    /// Reads the figures of this node at `url`, if it answers there.
    pub fn reach_at(&self, name: &str, url: &str) -> Result<(), Failure> {
        self.update(&mut self.lock(), name, |node| node.given_url = Some(url.into()))
    }

    /// Asks the node at `url` for the status from now on.
    pub fn set_source(&self, url: String) {
        self.lock().source = url;
    }

    /// Whether each node has rates or is silent.
    pub fn is_complete(&self) -> bool {
        self.lock().nodes.values().all(|node| node.per_second.is_some() || node.is_silent())
    }

    /// The sample of a new second, which extends the history.
    pub fn next_sample(&self) -> Sample {
        let sample = self.sample();
        let history = &mut self.lock().history;
        history.push(sample.requests.total_s());
        history.drain(..history.len().saturating_sub(HISTORY_SECONDS));
        Sample { history: history.clone(), ..sample }
    }

    pub fn sample(&self) -> Sample {
        let readings = self.lock();
        let (mut sample, mut total) = (readings.status.clone(), Counters::default());
        if let Some(age) = readings.status_at.map(|at| at.elapsed()).filter(|age| *age > STALE_AFTER) {
            let why = readings.failure.clone().unwrap_or_else(|| format!("waiting for {}", readings.source));
            (sample.verdict, sample.sentence) = ("unknown".into(), format!("no status for {} s: {why}", age.as_secs()));
            sample
                .nodes
                .iter_mut()
                .for_each(|node| *node = Node { name: node.name.clone(), state: "unknown".into(), ..Node::default() });
        }
        for node in &mut sample.nodes {
            let Some(reading) = readings.nodes.get(&node.name) else { continue };
            node.is_silent = reading.is_silent();
            if !node.is_silent {
                reading.per_second.iter().for_each(|counters| total.add(counters));
                node.requests = reading.per_second.as_ref().map(Counters::rates);
                node.mailboxes.clone_from(&reading.mailboxes);
                node.accounts.clone_from(&reading.accounts);
            }
        }
        let (time, history) = (kula_tls::date(kula_tls::now()), readings.history.clone());
        let (usage, load) = (readings.usage.clone(), readings.load.clone());
        Sample { format: FORMAT, time, requests: total.rates(), history, usage, load, ..sample }
    }

    fn lock(&self) -> MutexGuard<'_, Readings> {
        self.readings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn client(&self, url: &str) -> Client {
        Client::with_timeout(url, self.timeout, self.credentials.clone())
    }

    fn follow_status(&self, mut client: Client) {
        let first = client.at.clone();
        loop {
            let (began, source) = (now(), self.lock().source.clone());
            if client.at != source {
                client = self.client(&source);
            }
            let failure = self.read_status(&client).err();
            let mut readings = self.lock();
            if failure.is_some() && readings.source == source {
                let others = readings
                    .nodes
                    .values()
                    .filter(|node| !node.is_silent())
                    .filter(|node| node.url.as_ref() != Some(&source));
                let latest =
                    others.max_by_key(|node| node.at).and_then(|node| node.given_url.clone().or(node.url.clone()));
                readings.source = latest.unwrap_or_else(|| first.clone());
            }
            readings.failure = failure.map(|failure| failure.to_string());
            let every = if readings.history.is_empty() { FIRST_READINGS_EVERY } else { SAMPLE_EVERY };
            drop(readings);
            sleep(every.saturating_sub(began.elapsed()));
        }
    }

    fn follow_usage(&self) {
        loop {
            let source = self.lock().source.clone();
            let report = get::<UsageReport>(&self.client(&source), "/v1/usage").ok();
            let (mut usage, load) = report.map(|report| (report.usage, report.load)).unzip();
            if let Some(usage) = &mut usage {
                usage.tables.truncate(USAGE_TABLES_MAX);
                for table in &mut usage.tables {
                    table.hottest.iter_mut().for_each(|it| it.key = None);
                    table.largest.iter_mut().for_each(|it| it.key = None);
                }
            }
            let mut readings = self.lock();
            (readings.usage, readings.load) = (usage, load.flatten());
            drop(readings);
            sleep(USAGE_EVERY);
        }
    }

    fn read_status(&self, client: &Client) -> Result<(), Failure> {
        let (ring, status): (serde_json::Value, Sample) = (self.cluster.ring(client)?, get(client, "/v1/status")?);
        let mut readings = self.lock();
        (readings.status, readings.status_at) = (Sample { source: client.at.clone(), ..status }, Some(now()));
        readings.nodes.values_mut().for_each(|node| node.url = None);
        for member in kula_records::members(&ring, &client.at) {
            self.update(&mut readings, &member.name, |node| node.url = Some(member.url))?;
        }
        Ok(())
    }

    /// Changes the entry of a node. A new entry gets its thread, which alone removes it.
    fn update(
        &self,
        readings: &mut Readings,
        name: &str,
        change: impl FnOnce(&mut NodeReading),
    ) -> Result<(), Failure> {
        if !readings.nodes.contains_key(name) && readings.nodes.len() < NODES_MAX {
            let (monitor, own) = (self.clone(), name.to_string());
            background("figures", move || monitor.follow_node(&own))?;
            let node = NodeReading {
                url: None,
                given_url: None,
                at: now(),
                has_failed: false,
                per_second: None,
                mailboxes: Vec::new(),
                accounts: Vec::new(),
            };
            readings.nodes.insert(name.into(), node);
        }
        if let Some(node) = readings.nodes.get_mut(name) {
            change(node);
        }
        Ok(())
    }

    /// The address to try after so many failures. A node without any is forgotten.
    fn url_of(&self, name: &str, failures: usize) -> Option<String> {
        let nodes = &mut self.lock().nodes;
        let node = nodes.get(name)?;
        let url = node.given_url.iter().chain(&node.url).cycle().nth(failures % 2).cloned();
        if url.is_none() {
            nodes.remove(name);
        }
        url
    }

    fn follow_node(&self, name: &str) {
        let (mut failures, mut connected, mut earlier) = (0, None::<Client>, None::<Counters>);
        while let Some(url) = self.url_of(name, failures) {
            let (began, checked) = (now(), || Some(self.client(&url)).filter(|new| self.cluster.check(new).is_ok()));
            let client = connected.take().filter(|client| client.at == url).or_else(checked);
            let figures = client.as_ref().and_then(|client| figures_of(client, name));
            connected = client.filter(|_| figures.is_some());
            failures += usize::from(figures.is_none());
            let mut readings = self.lock();
            let is_first = earlier.is_none() && (figures.is_some() || readings.history.is_empty());
            if let Some(node) = readings.nodes.get_mut(name) {
                let (counters, lists) = figures.map(|it| (it.counters, (it.mailboxes, it.accounts))).unzip();
                node.per_second =
                    counters.as_ref().zip(earlier).and_then(|(now, then)| now.per_second(&then, node.at.elapsed()));
                (node.at, node.has_failed) = (now(), counters.is_none());
                (node.mailboxes, node.accounts) = lists.unwrap_or_default();
                earlier = counters;
            }
            drop(readings);
            sleep(if is_first { FIRST_READINGS_EVERY } else { SAMPLE_EVERY.saturating_sub(began.elapsed()) });
        }
    }
}

struct Figures {
    counters: Counters,
    mailboxes: Vec<Mailbox>,
    accounts: Vec<Account>,
}

/// A node's figures; None if there is no answer, or if another node than `name` answers.
fn figures_of(client: &Client, name: &str) -> Option<Figures> {
    let mut mailboxes = get::<Actors>(client, "/v1/actors").ok().filter(|actors| actors.node == name)?.actors;
    mailboxes.sort_by(|one, other| other.depth.cmp(&one.depth).then(other.busy.total_cmp(&one.busy)));
    mailboxes.truncate(MAILBOXES_MAX);
    let metrics = client.expect("GET", "/metrics", &[], b"").ok()?;
    let metrics = String::from_utf8_lossy(&metrics.body);
    Some(Figures { counters: Counters::parse(&metrics), mailboxes, accounts: Account::parse(&metrics) })
}

fn get<T: DeserializeOwned>(client: &Client, path: &str) -> Result<T, Failure> {
    let answer = client.expect("GET", path, &[], b"")?;
    serde_json::from_slice(&answer.body)
        .map_err(|error| Failure::Strange { at: client.at.clone(), why: error.to_string() })
}
