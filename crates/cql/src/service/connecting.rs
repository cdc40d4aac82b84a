//! The requests with which a driver connects. One refusal fails the whole attempt, so the limits of a role do not count them.
//! Each connection has a rate of its own for these requests, and further ones wait.

use super::{connection::Connection, limits, statement::Plan};
use crate::{
    definitions::Source,
    system::{AUTH, VIEWS},
};

impl Plan {
    /// Whether the statement is `USE`, or a read of the nodes or of the schema.
    pub(super) fn is_of_connecting(&self) -> bool {
        match self {
            Plan::Select(plan) => {
                matches!(plan.table.source, Source::Virtual) && ![AUTH, VIEWS].contains(&&*plan.table.keyspace)
            }
            Plan::Use(_) => true,
            Plan::Modify(_) | Plan::Define(_) | Plan::Roles(_) | Plan::Describe(_) | Plan::Nothing => false,
        }
    }
}

/// Whether a text can be `USE` or a read of a system table. The test spares nearly all other texts a second parse.
pub(super) fn may_be_of_connecting(text: &str) -> bool {
    let has = |word: &[u8]| text.as_bytes().windows(word.len()).any(|part| part.eq_ignore_ascii_case(word));
    text.len() <= limits::CONNECTING_BYTES && (has(b"system") || has(b"use "))
}

impl Connection {
    /// Waits until the connection's rate has room for a request of so many bytes.
    pub(super) async fn pace_connecting(&self, bytes: usize) {
        let (now, mut rate) = (self.shared.parts.coordinators.clock().mono(), self.connecting.get());
        let wait = rate.wait(now, kula_access::limits::BURST);
        rate.charge(now, 1 + (bytes / limits::CONNECTING_BYTES) as u64, limits::CONNECTING_PER_SECOND);
        self.connecting.set(rate);
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }
}
