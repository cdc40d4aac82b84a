//! One node's status, settings, metrics, mailboxes and log in one document, which any other node relays.
//!
//! The document has what MONITOR may read at the node itself. `kula doctor --bundle` chooses what may leave the site.
#![doc = include_str!("../../../docs/format/diagnostics.md")]

use crate::{
    Operator, OperatorError,
    gather::{self, Gap},
    limits,
};
use kula_clock::Clock;
use kula_types::NodeId;
use kula_wire::{Blob, Lane, Verb};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Semaphore;

/// Asks for the receiver's document, as JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct AskDiagnostics;

impl Verb for AskDiagnostics {
    const CODE: u16 = 0x0731;
    const NAME: &'static str = "ask_diagnostics";
    const LANE: Lane = Lane::Request;
    type Answer = Blob;
}

/// The documents that a node may make or relay at once.
pub(crate) struct Places(Semaphore);

impl Default for Places {
    fn default() -> Self {
        Places(Semaphore::new(limits::DIAGNOSTICS_MAX))
    }
}

impl Operator {
    /// The JSON of `GET /v1/diagnostics`, for the node with this name or id, or for this one.
    pub async fn diagnostics(&self, node: Option<&str>) -> Result<Blob, OperatorError> {
        Ok(match node.map(|node| self.known_node(node)).transpose()?.filter(|node| *node != self.parts().me) {
            Some(other) => self.relayed_diagnostics(other).await.unwrap_or_else(missing),
            None => self.own_diagnostics().await,
        })
    }

    pub(crate) fn known_node(&self, word: &str) -> Result<NodeId, OperatorError> {
        let (ring, membership) = (self.parts().ring.load(), self.parts().gossip.membership().load());
        let mut known = ring.nodes.iter().map(|node| node.id).chain(membership.nodes.keys().copied());
        let found = known.find(|id| json!(id) == word || self.name_of(*id) == word);
        found.ok_or_else(|| OperatorError::UnknownNode { node: word.into() })
    }

    async fn relayed_diagnostics(&self, node: NodeId) -> Result<Blob, Gap> {
        let parts = self.parts();
        let _place = self.sources.diagnostics.0.try_acquire().map_err(|_| Gap::Busy)?;
        let deadline = parts.clock.mono().after(limits::DIAGNOSTICS_TIMEOUT);
        let mut answers = parts.peers.ask_all([node], &AskDiagnostics, deadline).await;
        answers.remove(&node).ok_or(Gap::Silent)?.map_err(Gap::of)
    }

    pub(crate) async fn own_diagnostics(&self) -> Blob {
        let Ok(_place) = self.sources.diagnostics.0.try_acquire() else { return missing(Gap::Busy) };
        // The status waits for other members, and must not cost the document its other parts.
        let status = tokio::time::timeout(limits::DIAGNOSTICS_STATUS_TIMEOUT, self.status_for(|_, _| false));
        let (status, metrics) = futures::future::join(status, self.metrics_with_tables()).await;
        let mut status = status.ok();
        status.iter_mut().for_each(|status| status.status.build = self.sources.build.get().copied());
        let log = self.sources.log().map(|log| log.lines().read(&mut 0, usize::MAX).items).unwrap_or_default();
        gather::encoded(&json!({
            "status": status,
            "settings": self.settings_in_force(),
            "metrics": metrics,
            "mailboxes": self.actors(),
            "log": log,
        }))
    }
}

fn missing(gap: Gap) -> Blob {
    gather::encoded(&json!({ "gap": gap }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_between_nodes_stay() {
        assert_eq!((kula_wire::encode(&AskDiagnostics).unwrap().len(), AskDiagnostics::CODE), (0, 0x0731));
        assert_eq!(&missing(Gap::Busy).0[..], br#"{"gap":"busy"}"#);
    }
}
