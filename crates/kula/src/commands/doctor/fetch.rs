//! Gets a node's document for a bundle: through the node of `--at`, or else at the node's own HTTP port.
//!
//! The second way reaches a node that is cut off from the first, and the nodes of a cluster before format 6.

use crate::client::{Client, Failure};
use kula_actor::limits::LOG_LINES_KEPT;
use kula_clock::stopwatch::now;
use kula_operator::limits::DIAGNOSTICS_TIMEOUT;
use serde_json::{Value, json};
use std::{
    io::{BufRead, Read},
    time::Duration,
};

const ROUTE: &str = "/v1/diagnostics";
/// Time and bytes after which a log that never falls silent is cut. The kept lines come first, and are at most 4 MiB.
const LOG_TIME_MAX: Duration = Duration::from_secs(4);
const LOG_BYTES_MAX: u64 = 8 << 20;

pub struct Source {
    seed: Client,
    pub ring: Value,
}

impl Source {
    pub fn new(seed: Client, timeout: Duration) -> Result<Source, Failure> {
        let ring = get(&seed, "/v1/ring")?;
        Ok(Source { seed: Client::with_deadline(&seed.at, timeout, DIAGNOSTICS_TIMEOUT, seed.credentials), ring })
    }

    pub fn own(&self) -> Result<Value, Failure> {
        document(&self.seed)
    }

    /// The document of the node in a row of a status, or the reasons why both ways have failed.
    pub fn of(&self, node: &Value) -> Result<Value, String> {
        let relayed = match get(&self.seed, &format!("{ROUTE}?node={}", node["id"].as_str().unwrap_or_default())) {
            Ok(document) => match document["gap"].as_str() {
                None => return Ok(document),
                Some("unreachable") => "no connection".into(),
                Some("unsupported") => "not relayed before kula upgrade finalize".into(),
                Some("busy") => "too many bundles at once".into(),
                Some(_) => "no answer in time".into(),
            },
            Err(failure) => reason(&failure),
        };
        self.direct(node).map_err(|direct| format!("through the cluster: {relayed}; at its HTTP port: {direct}"))
    }

    fn direct(&self, node: &Value) -> Result<Value, String> {
        let members = kula_records::members(&self.ring, &self.seed.at);
        let member = members.iter().find(|it| node["name"] == it.name).ok_or("the ring has no address for it")?;
        let client = self.seed.at_url(&member.url);
        // Behind a tunnel, the derived address may lead to another cluster or back to the seed.
        if get(&client, "/v1/ring").map_err(|failure| reason(&failure))?["cluster_id"] != self.ring["cluster_id"] {
            return Err("another cluster answers there".into());
        }
        let document = document(&client).map_err(|failure| reason(&failure))?;
        if document["mailboxes"]["node"] == node["name"] {
            Ok(document)
        } else {
            Err("another node answers there".into())
        }
    }
}

/// A failure in fixed words, because its own text may quote a role or a proxy.
fn reason(failure: &Failure) -> String {
    let code = failure.code().and_then(kula_operator::codes::find);
    code.map_or_else(|| "the request failed".into(), |code| format!("{} ({})", code.title, code.code))
}

fn get(client: &Client, path: &str) -> Result<Value, Failure> {
    client.expect("GET", path, &[], b"")?.json(&client.at)
}

fn document(client: &Client) -> Result<Value, Failure> {
    match get(client, ROUTE) {
        Ok(document) if document["status"].is_object() => Ok(document),
        Ok(_) => by_single_routes(client),
        Err(Failure::Problem(problem)) if problem["status"] == 404 => by_single_routes(client),
        Err(failure) => Err(failure),
    }
}

/// The same document from the routes that earlier releases have too.
fn by_single_routes(client: &Client) -> Result<Value, Failure> {
    Ok(json!({
        "status": get(client, "/v1/status")?,
        "settings": get(client, "/v1/config")?,
        "metrics": String::from_utf8_lossy(&client.expect("GET", "/metrics", &[], b"")?.body),
        "mailboxes": get(client, "/v1/actors")?,
        "log": kept_log(client)?,
    }))
}

/// An id that the node never gave starts the stream at its oldest line. A heartbeat after a line means that no more wait.
fn kept_log(client: &Client) -> Result<Vec<String>, Failure> {
    let (stream, began, mut log) = (client.stream("/v1/events", Some("0"))?, now(), Vec::new());
    for line in stream.take(LOG_BYTES_MAX).lines() {
        let line = line.map_err(|error| client.unreachable(&error.into()))?;
        log.extend(line.strip_prefix("data: ").map(str::to_owned));
        if (line == ":" && !log.is_empty()) || log.len() > LOG_LINES_KEPT || began.elapsed() > LOG_TIME_MAX {
            break;
        }
    }
    Ok(log)
}
