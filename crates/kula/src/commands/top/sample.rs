//! One second of a cluster, as it is shown and recorded, and the arithmetic from counters to rates. Pure.

use crate::exit::Verdict;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};

/// Version of a sample's JSON. New fields need no new version.
pub const FORMAT: u32 = 1;

/// Fields that `/v1/status` has keep their names, so that a status can be read as a sample.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sample {
    pub format: u32,
    /// RFC 3339, in UTC.
    pub time: String,
    /// URL of the node whose status this is.
    pub source: String,
    pub verdict: String,
    pub sentence: String,
    /// The sum over the nodes that answered.
    pub requests: Rates,
    /// Requests a second of the last samples, oldest first.
    pub history: Vec<u64>,
    pub nodes: Vec<Node>,
    /// The busiest tables and statements, without keys: a recording may be passed on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage: Option<kula_operator::usage::UsageView>,
    /// The clients, roles and tables with the most load.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load: Option<kula_operator::load::LoadReport>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    pub name: String,
    pub dc: String,
    pub rack: String,
    pub state: String,
    pub stage: Option<String>,
    pub since_ms: u64,
    pub load_bytes: Option<u64>,
    pub hints: Option<u64>,
    pub hints_to: Option<Vec<Hints>>,
    pub tasks: Vec<String>,
    /// Whether the node gives this command no figures, whatever its peers say of it.
    pub is_silent: bool,
    pub requests: Option<Rates>,
    pub mailboxes: Vec<Mailbox>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<Account>,
}

/// A memory account that holds something or has refused something.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Account {
    pub name: String,
    pub held_bytes: u64,
    pub max_bytes: u64,
    /// Messages refused since the node's start.
    pub refused: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Hints {
    pub target: String,
    pub count: u64,
}

/// An entry of `/v1/actors`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mailbox {
    pub path: String,
    pub depth: u64,
    pub in_s: f64,
    /// Share of the time in which the actor ran, 0 to 1.
    pub busy: f64,
    pub wait_us: Wait,
    pub shed: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Wait {
    pub p99: u64,
}

/// Requests that coordinators answered, a second. Reads and writes include the errors, except shed requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rates {
    pub reads_s: u64,
    pub writes_s: u64,
    pub errors_s: u64,
    /// Median latency; None without requests.
    pub p50_us: Option<u64>,
    pub p99_us: Option<u64>,
}

impl Sample {
    pub fn health(&self) -> Verdict {
        match self.verdict.as_str() {
            "ok" => Verdict::Ok,
            "degraded" => Verdict::Degraded,
            _ => Verdict::Unavailable,
        }
    }
}

impl Account {
    /// Reads the text of `/metrics`.
    pub fn parse(metrics: &str) -> Vec<Account> {
        let mut accounts = BTreeMap::<&str, Account>::new();
        for line in metrics.lines() {
            let Some((figure, rest)) = line.split_once("{account=\"") else { continue };
            let Some((name, Ok(value))) = rest.split_once("\"} ").map(|(name, value)| (name, value.parse())) else {
                continue;
            };
            let account = accounts.entry(name).or_insert_with(|| Account { name: name.into(), ..Account::default() });
            match figure {
                "kula_memory_held_bytes" => account.held_bytes = value,
                "kula_memory_max_bytes" => account.max_bytes = value,
                "kula_memory_refused_total" => account.refused = value,
                _ => {}
            }
        }
        accounts.into_values().filter(|account| account.held_bytes > 0 || account.refused > 0).collect()
    }
}

impl Rates {
    pub fn total_s(&self) -> u64 {
        self.reads_s.saturating_add(self.writes_s)
    }
}

/// The request counters of a node, or their growth in a second.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Counters {
    reads: f64,
    writes: f64,
    errors: f64,
    /// Requests that took at most so many microseconds; `u64::MAX` has all.
    within_us: BTreeMap<u64, f64>,
}

impl Counters {
    /// Reads the text of `/metrics`.
    pub fn parse(metrics: &str) -> Counters {
        let mut counters = Counters::default();
        for line in metrics.lines().filter(|line| line.contains("_request") || line.contains("_shed")) {
            let Some(Ok(count)) = line.rsplit(' ').next().map(str::parse::<f64>) else { continue };
            let label = |name: &str| line.split_once(&format!("{name}=\""))?.1.split('"').next();
            if line.starts_with("kula_requests_total{") {
                match label("operation") {
                    Some("get" | "scan") => counters.reads += count,
                    _ => counters.writes += count,
                }
                counters.errors += if label("outcome") == Some("ok") { 0.0 } else { count };
            } else if line.starts_with("kula_mailbox_shed_total{") && line.contains("path=\"coordinator/") {
                // A shed request reaches no coordinator, so only the mailbox has counted it.
                counters.errors += count;
            } else if line.starts_with("kula_request_seconds_bucket{")
                && let Some(Ok(seconds)) = label("le").map(str::parse::<f64>)
            {
                *counters.within_us.entry(rounded(seconds * 1e6)).or_default() += count;
            }
        }
        counters
    }

    /// The growth a second since `earlier`; None if the node has restarted in between.
    pub fn per_second(&self, earlier: &Counters, elapsed: Duration) -> Option<Counters> {
        let rate = |now: f64, then: f64| (now - then).max(0.0) / elapsed.as_secs_f64();
        let bucket =
            |(edge, count): (&u64, &f64)| (*edge, rate(*count, earlier.within_us.get(edge).copied().unwrap_or(0.0)));
        (self.reads >= earlier.reads && self.writes >= earlier.writes).then(|| Counters {
            reads: rate(self.reads, earlier.reads),
            writes: rate(self.writes, earlier.writes),
            errors: rate(self.errors, earlier.errors),
            within_us: self.within_us.iter().map(bucket).collect(),
        })
    }

    pub fn add(&mut self, other: &Counters) {
        self.reads += other.reads;
        self.writes += other.writes;
        self.errors += other.errors;
        other.within_us.iter().for_each(|(edge, count)| *self.within_us.entry(*edge).or_default() += count);
    }

    pub fn rates(&self) -> Rates {
        let [reads_s, writes_s, errors_s] = [self.reads, self.writes, self.errors].map(rounded);
        Rates { reads_s, writes_s, errors_s, p50_us: self.quantile_us(0.5), p99_us: self.quantile_us(0.99) }
    }

    /// Interpolates within the bucket, as Prometheus does.
    fn quantile_us(&self, quantile: f64) -> Option<u64> {
        let rank = quantile * self.within_us.values().next_back().filter(|all| **all > 0.0)?;
        let (mut lower_us, mut below) = (0, 0.0);
        for (&edge_us, &count) in self.within_us.range(..u64::MAX) {
            if count >= rank {
                return Some(rounded(lower_us as f64 + (edge_us - lower_us) as f64 * (rank - below) / (count - below)));
            }
            (lower_us, below) = (edge_us, count);
        }
        Some(lower_us)
    }
}

#[allow(clippy::cast_possible_truncation, reason = "the cast saturates")]
pub fn rounded(number: f64) -> u64 {
    number.round() as u64
}
