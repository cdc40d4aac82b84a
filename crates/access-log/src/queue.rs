//! The lines that wait for the disk, and the rule for refusing further ones. Pure.

use crate::{
    budget::{Budgets, Omitted},
    limits,
    outcome::{Outcome, OutcomeLine},
};
use kula_access::RoleName;
use kula_types::{Map, Mono, Timestamp};
use std::{io::Write, net::IpAddr, time::Duration};

/// The treatment of a line while the queue is full or the files fail.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    /// The request is refused.
    Request,
    /// The request of a client that has few lines in the queue, which has room of its own.
    LightRequest,
    /// The login goes on, so its line waits even for files that fail.
    Login,
    /// A superuser's change of an audit goes on too, and has room of its own.
    Change,
    /// A refusal or a failure has happened already. Its line waits for files that fail, and is counted if it has no room.
    Outcome,
}

#[derive(Default)]
pub(crate) struct Queue {
    lines: Vec<u8>,
    count: u64,
    /// The bytes that each client has asked to add since the writer last took the lines.
    bytes_of: Map<(IpAddr, Option<RoleName>), usize>,
    /// The number of the last line. Numbers begin at 1 in each process, so a gap shows a loss.
    number: u64,
    /// The reason why the last write or sync failed; None once one has succeeded again.
    pub failure: Option<String>,
    /// Whether the writer will come for the lines without being woken.
    pub is_served: bool,
    pub budgets: Budgets,
}

impl Queue {
    /// Counts the line of a request for its client.
    pub fn priority_of(&mut self, address: IpAddr, role: Option<&RoleName>, bytes: usize) -> Priority {
        // A short queue counts nothing, so that a node whose disk keeps up pays nothing.
        if self.lines.len() < limits::QUEUE_BYTES_MAX / 2 {
            return Priority::Request;
        }
        let sum = self.bytes_of.entry((address, role.cloned())).or_default();
        *sum += bytes;
        if *sum <= limits::LIGHT_BYTES_MAX / 4 { Priority::LightRequest } else { Priority::Request }
    }

    /// Adds an object of JSON and returns its number, or says why there is no room.
    pub fn push(&mut self, object: &[u8], priority: Priority) -> Result<u64, String> {
        let room = match (priority, &self.failure) {
            (Priority::Change, _) => limits::QUEUE_BYTES_MAX + limits::LIGHT_BYTES_MAX + limits::CHANGES_BYTES_MAX,
            (Priority::LightRequest, None) | (Priority::Outcome, _) => {
                limits::QUEUE_BYTES_MAX + limits::LIGHT_BYTES_MAX
            }
            (Priority::Login, _) | (_, None) => limits::QUEUE_BYTES_MAX,
            (_, Some(failure)) => return Err(failure.clone()),
        };
        if self.lines.len() + object.len() > room {
            self.number += u64::from(matches!(priority, Priority::Login | Priority::Change));
            return Err(format!("{} MiB of lines wait for the disk", self.lines.len() >> 20));
        }
        (self.number, self.count) = (self.number + 1, self.count + 1);
        let written = write!(self.lines, "{{\"number\":{},", self.number);
        assert!(written.is_ok(), "a Vec takes all bytes");
        self.lines.extend_from_slice(&object[1..]);
        self.lines.push(b'\n');
        Ok(self.number)
    }

    /// Adds a line for each budget that has left lines out, and has had no such count for `pause`.
    pub fn push_counts(&mut self, now: Mono, time: Timestamp, node: &str, pause: Duration) {
        let mut budgets = std::mem::take(&mut self.budgets);
        budgets.count(now, pause, |&Omitted { kind, ref subject, count, between }| {
            let outcome = Outcome::Omitted { kind, count, between };
            let line = OutcomeLine { time, node, subject, outcome, access: None, statement: None };
            self.push(&line.encode(), Priority::Outcome).is_ok()
        });
        self.budgets = budgets;
    }

    /// Moves the lines into an empty buffer, whose memory the next ones get. Returns their count.
    pub fn take(&mut self, buffer: &mut Vec<u8>) -> u64 {
        assert!(buffer.is_empty(), "the lines before these are written");
        std::mem::swap(&mut self.lines, buffer);
        self.bytes_of.clear();
        std::mem::take(&mut self.count)
    }

    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }
}
