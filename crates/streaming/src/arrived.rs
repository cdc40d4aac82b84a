#![doc = include_str!("../../../docs/format/streaming.md")]

use crate::source::Within;
use kula_disk::{
    Disk, DiskError,
    atomic::{self, Format, StateError},
};
use kula_fault::{Mutant, planted};
use kula_placement::{Phase, Ring, limits::PARTITIONS_MAX};
use kula_types::{NodeId, TableId, TokenSet};
use kula_wire::verbs::streaming::{ArrivedRun, Fetch};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

pub const FILE: &str = "streaming.state";
const FORMAT: Format = Format { magic: *b"KulaMove", version: 2 };
/// The version of a file that has `CopiedTokens`.
const FORMAT_COPIED: Format = Format { version: 3, ..FORMAT };

/// The data that this node has fetched and stored durably.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Arrived {
    /// Whole partitions, each with the ring version since which this node gets all its writes.
    whole: BTreeMap<u32, u64>,
    pub(crate) checkpoints: Vec<Checkpoint>,
    pub(crate) copied: Vec<CopiedTokens>,
}

/// The tokens of an unfinished partition in which a table has arrived as SSTables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CopiedTokens {
    pub partition: u32,
    /// As in `Phase::Both`.
    pub since: u64,
    pub table: TableId,
    pub tokens: TokenSet,
}

/// The rest of a partition whose first pages are durable here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub partition: u32,
    /// As in `Phase::Both`.
    pub since: u64,
    /// The parts that are left, the current one first.
    pub parts: VecDeque<Part>,
}

/// A range of a keyspace at one source, from its next page on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Part {
    pub source: NodeId,
    pub fetch: Fetch,
    /// Set if the next page begins within the key that `fetch.after` names.
    pub within: Option<Within>,
}

#[derive(Default, Serialize, Deserialize)]
struct Payload {
    whole: Vec<ArrivedRun>,
    checkpoints: Vec<Checkpoint>,
}

impl Arrived {
    /// Loads what this node's last process had fetched. A damaged or older file costs only time: everything is fetched again.
    pub fn load(disk: &dyn Disk) -> Result<Arrived, StateError> {
        let stored = match atomic::read_since(disk, FILE, FORMAT_COPIED, FORMAT.version) {
            Ok(stored) => stored,
            Err(StateError::Damaged { .. } | StateError::Older { .. }) => None,
            Err(error) => return Err(error),
        };
        let decoded = stored.and_then(|stored| match stored.version == FORMAT.version {
            true => kula_wire::decode(&stored.payload).map(|payload| (payload, Vec::new())).ok(),
            false => kula_wire::decode(&stored.payload).ok(),
        });
        let (Payload { whole, checkpoints }, copied) = decoded.unwrap_or_default();
        let is_valid = |run: &ArrivedRun| run.first.checked_add(run.count).is_some_and(|end| end <= PARTITIONS_MAX);
        let partitions = |run: ArrivedRun| (run.first..run.first + run.count).map(move |at| (at, run.since));
        Ok(Arrived { whole: whole.into_iter().filter(is_valid).flat_map(partitions).collect(), checkpoints, copied })
    }

    pub fn store(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        let all = (Payload { whole: self.runs(), checkpoints: self.checkpoints.clone() }, &self.copied);
        if let Some(payload) = kula_wire::encode(&all).ok().filter(|_| !self.copied.is_empty()) {
            return atomic::write_atomic(disk, FILE, FORMAT_COPIED, &payload);
        }
        let encode = |checkpoints| kula_wire::encode(&Payload { whole: self.runs(), checkpoints });
        // Checkpoints that are too large for the file are left out, which costs only time.
        let payload = encode(self.checkpoints.clone()).or_else(|_| encode(Vec::new()));
        atomic::write_atomic(disk, FILE, FORMAT, &payload.unwrap_or_default())
    }

    pub fn has(&self, partition: u32, since: u64) -> bool {
        self.whole.get(&partition) == Some(&since)
    }

    pub fn insert(&mut self, partition: u32, since: u64) {
        self.whole.insert(partition, since);
    }

    /// Forgets the whole partitions of phases that are over.
    pub fn keep_current(&mut self, ring: &Ring) {
        let phases = ring.transfer.as_ref().map_or(&[][..], |transfer| &transfer.phases);
        if planted(Mutant::FirstAttemptBelieved) {
            for (partition, fetched) in &mut self.whole {
                if let Some(Phase::Both { since }) = phases.get(*partition as usize) {
                    *fetched = *since;
                }
            }
            return;
        }
        self.whole.retain(|partition, since| phases.get(*partition as usize) == Some(&Phase::Both { since: *since }));
    }

    pub fn runs(&self) -> Vec<ArrivedRun> {
        let mut runs: Vec<ArrivedRun> = Vec::new();
        for (&partition, &since) in &self.whole {
            match runs.last_mut() {
                Some(run) if run.since == since && run.first + run.count == partition => run.count += 1,
                Some(_) | None => runs.push(ArrivedRun { first: partition, count: 1, since }),
            }
        }
        runs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_of_an_earlier_release_does_not_stop_the_start() {
        let disk = kula_disk::SimDisk::new(1);
        atomic::write_atomic(&disk, FILE, Format { version: 1, ..FORMAT }, b"[[0,4,7]]").unwrap();
        assert_eq!(Arrived::load(&disk).unwrap(), Arrived::default());
    }
}
