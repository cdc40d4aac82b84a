//! Stranded keyspaces: those whose replication names only data centres in which no node owns tokens.
//!
//! No node serves or receives the data of such a keyspace, so no change of the ring may strand one. The exceptions give up
//! lost members when the replication cannot be altered first: without a majority, and during a transfer.

use crate::{KeyspaceSettings, Ring, RingNode, TransferError};
use kula_types::Name;

impl Ring {
    /// Number of nodes that own tokens in a data centre once the transfer under way has ended and lost members are removed.
    pub fn final_owners_in(&self, dc: &str) -> usize {
        let stays = |node: &&RingNode| node.weight > 0 && !self.is_leaving(node.id) && !self.is_lost(node.id);
        self.nodes.iter().filter(|node| node.dc == dc).filter(stays).count()
    }

    /// Number of replicas of a key on the nodes that `final_owners_in` counts.
    pub fn rf_final(&self, settings: &KeyspaceSettings) -> usize {
        let replicas_in = |dc: &str| self.final_owners_in(dc).min(settings.rf_after_in(dc) as usize);
        self.datacentres.iter().map(|dc| replicas_in(&dc.name)).sum()
    }

    /// Whether a keyspace is stranded now, or was when the transfer under way began.
    pub fn is_stranded(&self, settings: &KeyspaceSettings) -> bool {
        !settings.rf_by_dc.is_empty() && self.rf_effective(settings) == 0
    }

    /// The keyspaces that end up stranded under `next`, and not under this ring.
    pub fn stranded_by(&self, next: &Ring) -> Vec<Name> {
        next.keyspaces.keys().filter(|name| next.ends_stranded(name) && !self.ends_stranded(name)).cloned().collect()
    }

    /// Refuses a next ring that strands a keyspace.
    pub fn check_none_stranded(&self, next: &Ring) -> Result<(), TransferError> {
        match self.stranded_by(next).into_iter().next() {
            Some(keyspace) => Err(TransferError::Stranded { keyspace }),
            None => Ok(()),
        }
    }

    fn ends_stranded(&self, keyspace: &Name) -> bool {
        self.settings(keyspace).is_some_and(|settings| {
            let by_dc = settings.next.as_ref().map_or(&settings.rf_by_dc, |next| &next.rf_by_dc);
            !by_dc.is_empty() && self.rf_final(settings) == 0
        })
    }
}
