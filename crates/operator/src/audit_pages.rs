//! Pages of any member's audit files, which any other member relays: the answer of `GET /v1/cluster/audit`.
//!
//! The client merges the members' pages, so a node holds one page for each request and nothing between them.

use crate::{
    Operator, OperatorError, by_number,
    gather::{self, Gap},
};
use kula_access_log::{AccessLog, Search};
use kula_clock::Clock;
use kula_types::NodeId;
use kula_wire::{Blob, Lane, Verb};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::time::Duration;

/// Asks for a page of the receiver's files, as JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct AskAudit(pub Search);

impl Verb for AskAudit {
    const CODE: u16 = 0x073a;
    const NAME: &'static str = "ask_audit";
    const LANE: Lane = Lane::Request;
    type Answer = Blob;
}

pub fn watch_audit(operator: &Operator, log: AccessLog) {
    operator.sources.audit.get_or_init(|| log);
}

impl Operator {
    /// A page of the node with this name or id, or of this one. It has the names of all members, whom the client asks next.
    pub async fn audit_page(
        &self,
        node: Option<&str>,
        search: Search,
        timeout: Duration,
    ) -> Result<Vec<u8>, OperatorError> {
        let me = self.parts().me;
        let node = node.map_or(Ok(me), |node| self.known_node(node))?;
        let page = match node == me {
            true => tokio::time::timeout(timeout, self.own_audit_page(search)).await.map_err(|_| Gap::Silent),
            false => self.relayed_audit_page(node, search, timeout).await,
        };
        let page = page.unwrap_or_else(missing);
        let ring = self.parts().ring.load();
        let mut members = Vec::from_iter(ring.nodes.iter().map(|node| node.name.clone()).chain([self.name_of(me)]));
        members.sort_by_cached_key(|name| by_number(name));
        members.dedup();
        // The thread serves requests too, so the lines are not parsed here.
        let start = format!("{{\"node\":{},\"members\":{},", json!(self.name_of(node)), json!(members));
        Ok([start.as_bytes(), page.0.strip_prefix(b"{").unwrap_or(br#""gap":"silent"}"#)].concat())
    }

    async fn relayed_audit_page(&self, node: NodeId, search: Search, timeout: Duration) -> Result<Blob, Gap> {
        let parts = self.parts();
        let mut answers = parts.peers.ask_all([node], &AskAudit(search), parts.clock.mono().after(timeout)).await;
        answers.remove(&node).ok_or(Gap::Silent)?.map_err(Gap::of)
    }

    pub(crate) async fn own_audit_page(&self, search: Search) -> Blob {
        let Some(log) = self.sources.audit.get() else { return missing(Gap::Silent) };
        log.search(search).await.map_or_else(|| missing(Gap::Busy), |page| Blob(page.json().into()))
    }
}

fn missing(gap: Gap) -> Blob {
    gather::encoded(&json!({ "gap": gap }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_access_log::Filter;

    #[test]
    fn the_bytes_between_nodes_stay() {
        let since = kula_types::Timestamp::from_micros(1).ok();
        let filter = Filter { table: Some("a.b".into()), role: Some("r".into()), since, until: None };
        let ask = AskAudit(Search { filter, after: "1-2-3-4".parse().ok() });
        assert_eq!(&kula_wire::encode(&ask).unwrap()[..], b"\x01\x03a.b\x01\x01r\x01\x02\x00\x01\x01\x02\x03\x04");
        assert_eq!(AskAudit::CODE, 0x073a);
    }
}
