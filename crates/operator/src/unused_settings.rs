//! Removes the replication settings that dropped keyspaces have left in the ring, where they count against its limit.
//!
//! A drop leaves them if it races with another change of the ring, or finds no majority. A creation that is half done looks
//! the same, so each member first finishes the schema changes that it has begun. A later creation makes a new version of
//! the ring, which voids the removal.

use crate::{Operator, limits, schema_changes::submitting};
use kula_catalog::Command;
use kula_ring::RingChange;
use kula_types::{Name, Set};
use kula_wire::verbs::status::AskUnusedSettings;

impl Operator {
    /// Removes unused settings one by one, if this node is the first member. A silent member ends the attempt.
    pub(crate) async fn remove_unused_settings(&self) {
        for name in self.unused_settings() {
            let ring = self.parts().ring.load();
            if ring.nodes.first().is_none_or(|first| first.id != self.parts().me) {
                return;
            }
            let ask = AskUnusedSettings { keyspace: name.to_string(), ring_version: ring.version };
            // This also waits until the others have the ring, without which they would disagree.
            if !self.are_settings_unused(&ask).await {
                continue;
            }
            let answers = self.ask_members(&ask, limits::UNUSED_TIMEOUT).await;
            let is_unused = ring.nodes.iter().skip(1).all(|node| matches!(answers.get(&node.id), Some(Ok(true))));
            let removal = RingChange::DropKeyspace { name, version: ring.version };
            let has_failed = is_unused && self.change_ring(removal, limits::UNUSED_TIMEOUT).await.is_err();
            if has_failed || answers.values().any(Result::is_err) {
                return;
            }
        }
    }

    pub(crate) async fn are_settings_unused(&self, ask: &AskUnusedSettings) -> bool {
        // A restore puts its keyspaces into the ring before it tells the catalog.
        let is_restoring = self.is_restoring.get().is_some_and(|test| test(&*self.parts().disk));
        if is_restoring || self.parts().ring.load().version != ask.ring_version {
            return false;
        }
        self.ask_catalog(submitting(Command::Agree), limits::UNUSED_TIMEOUT).await.is_ok()
            && self.unused_settings().iter().any(|name| name.as_str() == ask.keyspace)
    }

    fn unused_settings(&self) -> Vec<Name> {
        let (ring, schema) = (self.parts().ring.load(), self.parts().schema.load());
        let used = Set::from_iter(schema.keyspaces().map(|(_, keyspace)| keyspace.name.as_str()));
        ring.keyspaces.keys().filter(|name| !used.contains(name.as_str())).cloned().collect()
    }
}
