#![doc = include_str!("../../../docs/format/streaming.md")]

use kula_disk::{
    Disk, DiskError,
    atomic::{self, Format, StateError},
};
use kula_fault::{Mutant, planted};
use kula_placement::{Phase, Ring};
use kula_wire::verbs::streaming::ArrivedRun;
use std::collections::BTreeMap;

pub const FILE: &str = "streaming.state";
const FORMAT: Format = Format { magic: *b"KulaMove", version: 1 };

/// The partitions whose data this node has fetched, each with the ring version since which it gets all their writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Arrived(BTreeMap<u32, u64>);

impl Arrived {
    /// Loads the partitions that this node's last process had fetched. A damaged file costs only time: everything is
    /// fetched again.
    pub fn load(disk: &dyn Disk) -> Result<Arrived, StateError> {
        let payload = match atomic::read_atomic(disk, FILE, FORMAT) {
            Ok(payload) => payload,
            Err(StateError::Damaged { .. }) => None,
            Err(error) => return Err(error),
        };
        let runs: Vec<(u32, u32, u64)> =
            payload.and_then(|payload| serde_json::from_slice(&payload).ok()).unwrap_or_default();
        let is_valid =
            |(first, count, _): &(u32, u32, u64)| first.checked_add(*count).is_some_and(|end| end <= 1 << 16);
        let partitions = |(first, count, since): (u32, u32, u64)| (first..first + count).map(move |at| (at, since));
        Ok(Arrived(runs.into_iter().filter(is_valid).flat_map(partitions).collect()))
    }

    pub fn store(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        let runs: Vec<(u32, u32, u64)> = self.runs().iter().map(|run| (run.first, run.count, run.since)).collect();
        atomic::write_atomic(disk, FILE, FORMAT, &serde_json::to_vec(&runs).unwrap_or_default())
    }

    pub fn has(&self, partition: u32, since: u64) -> bool {
        self.0.get(&partition) == Some(&since)
    }

    pub fn insert(&mut self, partition: u32, since: u64) {
        self.0.insert(partition, since);
    }

    /// Forgets the arrivals of phases that are over. Returns whether there were any.
    pub fn keep_current(&mut self, ring: &Ring) -> bool {
        let phases = ring.transfer.as_ref().map_or(&[][..], |transfer| &transfer.phases);
        let before = self.0.len();
        if planted(Mutant::FirstAttemptBelieved) {
            for (partition, fetched) in &mut self.0 {
                if let Some(Phase::Both { since }) = phases.get(*partition as usize) {
                    *fetched = *since;
                }
            }
            return false;
        }
        self.0.retain(|partition, since| phases.get(*partition as usize) == Some(&Phase::Both { since: *since }));
        self.0.len() != before
    }

    pub fn runs(&self) -> Vec<ArrivedRun> {
        let mut runs: Vec<ArrivedRun> = Vec::new();
        for (&partition, &since) in &self.0 {
            match runs.last_mut() {
                Some(run) if run.since == since && run.first + run.count == partition => run.count += 1,
                Some(_) | None => runs.push(ArrivedRun { first: partition, count: 1, since }),
            }
        }
        runs
    }
}
