//! The nodes through which a command that runs for long can go on.

use crate::client::Client;
use kula_clock::stopwatch::now;
use std::time::{Duration, Instant};

/// Pause between two requests for the ring. All known members may have left before a stream ends.
const LEARNED_EVERY: Duration = Duration::from_secs(3);

pub struct Members {
    /// Invariant: not empty. The first one is in use.
    urls: Vec<String>,
    learned: Option<Instant>,
}

impl Members {
    pub fn new(seed: String) -> Members {
        Members { urls: vec![seed], learned: None }
    }

    pub fn current(&self) -> &str {
        &self.urls[0]
    }

    pub fn has_others(&self) -> bool {
        self.urls.len() > 1
    }

    pub fn turn_to_next(&mut self) {
        self.urls.rotate_left(1);
    }

    /// Adds the members that the client's node knows, unless a node was asked a moment ago.
    pub fn learn(&mut self, client: &Client) {
        if self.learned.is_some_and(|learned| learned.elapsed() < LEARNED_EVERY) {
            return;
        }
        let ring = client.expect("GET", "/v1/ring", &[], b"").and_then(|answer| answer.json(&client.at));
        for member in ring.map(|ring| kula_records::members(&ring, &client.at)).unwrap_or_default() {
            if !self.urls.contains(&member.url) {
                self.urls.push(member.url);
            }
        }
        self.learned = Some(now());
    }
}
