//! Gets a node's document for a bundle: through the node of `--at`, or else at the node's own HTTP port.
//!
//! The second way reaches a node that is cut off from the first.

use crate::client::{Client, Failure};
use kula_operator::limits::DIAGNOSTICS_TIMEOUT;
use serde_json::Value;
use std::time::Duration;

const ROUTE: &str = "/v1/diagnostics";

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
        get(&self.seed, ROUTE)
    }

    /// The document of the node in a row of a status, or the reasons why both ways have failed.
    pub fn of(&self, node: &Value) -> Result<Value, String> {
        let relayed = match get(&self.seed, &format!("{ROUTE}?node={}", node["id"].as_str().unwrap_or_default())) {
            Ok(document) => match document["gap"].as_str() {
                None => return Ok(document),
                Some("unreachable") => "no connection".into(),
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
        let document = get(&client, ROUTE).map_err(|failure| reason(&failure))?;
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
