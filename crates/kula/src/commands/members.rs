//! The nodes through which a command that runs for long can go on.

use crate::client::{Client, Failure};
use kula_clock::stopwatch::now;
use serde_json::Value;
use std::{
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

/// Pause between two requests for the ring. All known members may have left before a stream ends.
const LEARNED_EVERY: Duration = Duration::from_secs(3);

/// The cluster of `--at`. A member's URL is derived from that one, and behind a tunnel it may lead to another cluster.
pub struct OwnCluster {
    seed: String,
    /// The id that the seed told last.
    id: Mutex<Option<Value>>,
}

impl OwnCluster {
    pub fn new(seed: String) -> OwnCluster {
        OwnCluster { seed, id: Mutex::new(None) }
    }

    /// The ring of the client's node. A node of another cluster counts as one that does not answer.
    pub fn ring(&self, client: &Client) -> Result<Value, Failure> {
        let ring = client.expect("GET", "/v1/ring", &[], b"")?.json(&client.at)?;
        let (mut id, is_seed) = (self.id.lock().unwrap_or_else(PoisonError::into_inner), client.at == self.seed);
        if is_seed && ring["version"] != 0 {
            *id = Some(ring["cluster_id"].clone());
        }
        if is_seed || id.as_ref().is_none_or(|id| *id == ring["cluster_id"]) {
            return Ok(ring);
        }
        Err(Failure::Unreachable { at: client.at.clone(), why: "the node there belongs to another cluster".into() })
    }

    pub fn check(&self, client: &Client) -> Result<(), Failure> {
        if client.at == self.seed { Ok(()) } else { self.ring(client).map(drop) }
    }
}

pub struct Members {
    own: OwnCluster,
    /// Invariant: the seed is among them. The first one is in use.
    urls: Vec<String>,
    learned: Option<Instant>,
}

impl Members {
    pub fn new(seed: String) -> Members {
        Members { own: OwnCluster::new(seed.clone()), urls: vec![seed], learned: None }
    }

    pub fn current(&self) -> &str {
        &self.urls[0]
    }

    pub fn has_others(&self) -> bool {
        self.urls.len() > 1
    }

    /// Takes the next URL at which the same cluster answers, or else the seed. `failed` is the client of the present one.
    pub fn turn_to_next(&mut self, failed: &Client) {
        self.urls.rotate_left(1);
        while self.own.check(&failed.at_url(self.current())).is_err() {
            self.urls.rotate_left(1);
        }
    }

    /// Takes the members that the client's node knows, unless a node was asked a moment ago.
    pub fn learn(&mut self, client: &Client) {
        if self.learned.is_some_and(|learned| learned.elapsed() < LEARNED_EVERY) {
            return;
        }
        let members = self.own.ring(client).map(|ring| kula_records::members(&ring, &client.at)).unwrap_or_default();
        if !members.is_empty() {
            self.urls
                .retain(|url| [&self.own.seed, &client.at].contains(&url) || members.iter().any(|it| it.url == *url));
        }
        for member in members {
            if !self.urls.contains(&member.url) {
                self.urls.push(member.url);
            }
        }
        self.learned = Some(now());
    }
}
