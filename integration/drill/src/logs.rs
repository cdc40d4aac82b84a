//! The change logs that a feed or an archive may lack, and the ranges in which that can hide a write (`docs/reference/change-logs.md`, "Gaps").

use crate::{
    consumer::now,
    excuse::Excuse,
    model::ring::{Names, Replicas, Replication},
    world::cluster::Cluster,
};

/// The microseconds after a change of the replicas by which a mark shows that its reader is past the former ones.
pub const PASSED_WITHIN: i64 = 3_000_000;

#[derive(Default)]
pub struct Logs {
    /// The former members whose logs may count as lost.
    lost: Names,
    /// The members that were down when the reader began, while `excuse` holds.
    missed: Names,
    excuse: Excuse,
    down: Names,
    /// The index in `Cluster::stages` at the last look.
    stage: usize,
    /// The replicas now, and all that the reader may not have passed yet.
    present: Replicas,
    recent: Replicas,
    changed_at: i64,
}

impl Logs {
    /// The logs of a reader that begins now.
    pub fn begin(cluster: &Cluster) -> Logs {
        Logs { missed: cluster.down(), down: cluster.down(), stage: cluster.stages.len() - 1, ..Logs::default() }
    }

    /// Notes that the reader has begun again after a gap.
    pub fn begin_again(&mut self) {
        self.missed.extend(self.down.clone());
    }

    /// Notes what has happened since the last look. The log of a node that has left is lost unless it was being read.
    pub fn look(&mut self, cluster: &Cluster, keyspaces: &[Replication], was_reading: bool) {
        if !self.missed.is_disjoint(&self.down) {
            self.excuse = Excuse::Caused(now());
        }
        let stages = &cluster.stages[self.stage..];
        for (before, after) in stages.iter().zip(&stages[1..]) {
            self.lost.extend(after.lost.clone());
            self.missed = &self.missed - &after.lost;
            self.lost.extend(before.ring.names().difference(&after.ring.names()).filter(|_| !was_reading).cloned());
        }
        let before = self.present.clone();
        for stage in stages {
            self.present = Replicas(keyspaces.iter().flat_map(|it| stage.ring.replicas(*it).0).collect());
            self.recent.0.extend(self.present.0.clone());
        }
        if stages.len() > 1 || self.present != before {
            self.changed_at = now();
        }
        (self.stage, self.down) = (cluster.stages.len() - 1, cluster.down());
    }

    pub fn take_mark(&mut self, complete_until: i64) {
        self.excuse.take_mark(complete_until, now());
        if !self.excuse.holds() && self.missed.is_disjoint(&self.down) {
            self.missed.clear();
        }
        if complete_until > self.changed_at + PASSED_WITHIN {
            (self.lost, self.recent) = (Names::new(), self.present.clone());
        }
    }

    pub fn lacking(&self) -> Names {
        &self.lost | &self.missed
    }

    pub fn may_have_gap(&self) -> bool {
        self.recent.can_hide_write(&self.lacking(), 0)
    }

    /// Whether marks must advance, unless the reader reports a gap.
    pub fn must_advance(&self) -> bool {
        self.down.is_empty() || !self.recent.can_hide_write(&(&self.lacking() | &self.down), 0)
    }
}
