//! Whether the nodes of a backup have kept the records of all batches that its snapshots may have cut. Pure.

use crate::{Backup, backup::NodeSnapshot};
use kula_placement::{Holders, Level};
use kula_schema::BATCH_LOG_KEYSPACE;
use kula_types::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A node's notes on its keeping of records. They name attempts and not nodes, because a restart loses the kept records.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeptRecords {
    /// A random number for this attempt at the node's snapshot.
    pub attempt: u64,
    /// The other attempts that kept records before this one took its snapshot.
    pub kept_by: Vec<u64>,
    /// The other attempts that had their snapshots before this one ended its keeping.
    pub awaited: Vec<u64>,
    /// Whether the part has the writes of all records that the node had or got meanwhile.
    pub is_whole: bool,
    /// Whether the node's copy of the log has any record or tombstone.
    pub is_used: bool,
}

impl KeptRecords {
    /// Whether this node kept records from before that one's snapshot until after it.
    fn spans(&self, other: &KeptRecords) -> bool {
        self.attempt == other.attempt
            || (other.kept_by.contains(&self.attempt) && self.awaited.contains(&other.attempt))
    }
}

impl Backup {
    /// The notes of the parts. There are none if no node has seen a batch.
    fn kept_records(&self) -> Vec<(NodeId, &KeptRecords)> {
        let notes = Vec::from_iter(self.nodes.iter().filter_map(|it| Some((it.node, it.part.batches.as_ref()?))));
        if notes.iter().any(|(_, it)| it.is_used) { notes } else { Vec::new() }
    }

    /// The nodes whose parts lack records, if a quorum's record can be missing for that reason.
    pub(crate) fn lacking_records(&self) -> BTreeSet<NodeId> {
        let notes = self.kept_records();
        let is_whole = |own: &KeptRecords| own.is_whole && notes.iter().all(|(_, other)| own.spans(other));
        let lacking = BTreeSet::from_iter(notes.iter().filter(|(_, own)| !is_whole(own)).map(|(node, _)| *node));
        let log = self.ring.keyspaces.iter().find(|(name, _)| name.as_str() == BATCH_LOG_KEYSPACE);
        let Some((_, settings)) = log.filter(|_| !lacking.is_empty()) else { return BTreeSet::new() };
        let present = BTreeSet::from_iter(self.nodes.iter().map(|it| it.node));
        let is_short = self.ranges().into_iter().any(|range| {
            let holders = Holders::new(&self.ring, &self.ring.replicas_with_data(settings, range.last), settings.mode);
            holders.datacentres().any(|dc| {
                holders.have(Level::MeetsQuorums, Some(dc), &|node| present.contains(&node))
                    && !holders
                        .have(Level::MeetsQuorums, Some(dc), &|it| present.contains(&it) && !lacking.contains(&it))
            })
        });
        if is_short { lacking } else { BTreeSet::new() }
    }

    /// Whether the backup has gaps because these nodes, which all sent parts, did not take their snapshots together.
    pub fn is_out_of_step(&self, senders: &[NodeId]) -> bool {
        let has_left_out = senders.iter().any(|node| self.nodes.iter().all(|it| it.node != *node));
        (has_left_out || !self.lacking_records().is_empty()) && !self.gaps().is_empty()
    }

    /// The snapshots without those that came after most nodes had ended their keeping. None if all should stay.
    pub(crate) fn without_late_snapshots(&self) -> Option<Vec<NodeSnapshot>> {
        let notes = self.kept_records();
        let is_late = |late: &KeptRecords| {
            let others = notes.iter().filter(|(_, it)| it.attempt != late.attempt);
            2 * others.filter(|(_, it)| !it.awaited.contains(&late.attempt)).count() >= notes.len()
        };
        let mut in_time = self.nodes.clone();
        in_time.retain(|it| !it.part.batches.as_ref().is_some_and(is_late));
        (!self.lacking_records().is_empty() && !in_time.is_empty()).then_some(in_time)
    }
}
