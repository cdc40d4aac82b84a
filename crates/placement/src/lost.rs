//! Members that are lost for good, also in the middle of a transfer (`docs/mechanism/streaming.md`).
//!
//! A ring holds two placements, so a transfer must end, forwards or backwards, before the next placement is made. It ends
//! without waiting for a lost member. If that member is still an owner then, the result is as if it had died just after
//! the transfer. It never serves again, because the ring that ends the transfer also begins its removal.
//! A member with a successor needs no second transfer (`replace.rs`).

use crate::{
    Arrival, KeyspaceSettings, Phase, Ring, RingFacts, StagedChange, TokenRange, TransferError, coverage::is_quorum,
    replace::successions,
};
use kula_types::{NodeId, Token};
use std::collections::BTreeSet;

/// Versions that a recovered ring skips, because the lost majority may have decided rings that this member never saw.
/// An hour of transfers uses fewer.
const RECOVERED_VERSIONS: u64 = 100_000;

impl Ring {
    /// Whether a transfer is under way and this member's data is lost.
    pub fn is_lost(&self, node: NodeId) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| transfer.lost.contains(&node))
    }

    /// A ring of the remaining members, after so many are `lost` that no majority is left. The node `by` decides it
    /// alone. The version skips any rings that the lost members decided last. Two members that recover at once make
    /// different versions, and the higher one wins.
    pub fn without_majority(&self, lost: &BTreeSet<NodeId>, by: NodeId) -> Result<Ring, TransferError> {
        let spread = u64::try_from(by.0.as_u128() % u128::from(RECOVERED_VERSIONS)).unwrap_or(0);
        let version = self.version + RECOVERED_VERSIONS + spread;
        let skipped = Ring::new(RingFacts { version, staged: Vec::new(), ..self.facts().clone() })?;
        let lost: Vec<NodeId> = lost.iter().copied().collect();
        if self.transfer.is_some() {
            skipped.with_lost(&removals(&lost))
        } else {
            skipped.with_removal(&lost, version + 1)
        }
    }

    /// The partitions in which writes at `quorum` or `local_quorum` may be missing once the lost members are gone, because
    /// too many of their owners are lost, or because a stranded keyspace has no source at all. Empty without a transfer.
    pub fn unsure_partitions(&self) -> Result<BTreeSet<u32>, TransferError> {
        let arrivals = self.arrivals_left().into_iter().filter(|arrival| {
            arrival.sources().len() < arrival.need()
                || self.settings(&arrival.keyspace).is_some_and(|settings| self.is_stranded(settings))
        });
        let mut unsure: BTreeSet<u32> = arrivals.map(|arrival| arrival.partition).collect();
        unsure.extend(self.partitions_with_lost_local_quorum());
        if self.transfer.as_ref().is_some_and(|transfer| !transfer.lost_staying().is_empty()) {
            unsure.extend(self.with_transfer_ended(self.version)?.unsure_partitions()?);
        }
        Ok(unsure)
    }

    /// The partitions that have yet to move, and in which lost members are a majority of a keyspace's owners in one data centre.
    /// The other data centres may have enough sources for `quorum`, and still lack what those members acknowledged alone.
    fn partitions_with_lost_local_quorum(&self) -> Vec<u32> {
        if self.transfer.as_ref().is_none_or(|transfer| transfer.lost.is_empty()) {
            return Vec::new();
        }
        let is_lost_at = |settings: &KeyspaceSettings, token: Token| {
            let (owners, places) = (self.owner_sets(settings, token).before, self.former_places(token));
            let lost = Vec::from_iter(owners.iter().copied().filter(|owner| self.is_lost(*owner)));
            lost.iter().map(|node| self.dc_before(*node, places)).any(|dc| {
                let near = |nodes: &[NodeId]| nodes.iter().filter(|node| self.dc_before(**node, places) == dc).count();
                is_quorum(near(&lost), near(&owners))
            })
        };
        let replications = self.replications();
        let is_lost_in = |range: &TokenRange| replications.iter().any(|settings| is_lost_at(settings, range.through));
        let unmoved = (0..self.partitions).filter(|partition| self.phase_of(*partition) != Phase::New);
        unmoved.filter(|partition| self.segments(*partition).iter().any(is_lost_in)).collect()
    }

    /// The unsure partitions whose writes are all on healthy members now. The transfer takes them from there to a lost
    /// member, which happens only to keyspaces with one copy, or with several lost owners.
    pub fn forfeited_partitions(&self) -> BTreeSet<u32> {
        let are_too_few =
            |owners: &[NodeId]| owners.iter().filter(|owner| !self.is_lost(**owner)).count() < owners.len().div_ceil(2);
        let is_forfeited = |arrival: &&Arrival| {
            let sets =
                self.settings(&arrival.keyspace).map(|settings| self.owner_sets(settings, arrival.range.through));
            sets.is_some_and(|sets| are_too_few(&sets.after) && !are_too_few(&sets.before))
        };
        self.arrivals_at_lost().iter().filter(is_forfeited).map(|arrival| arrival.partition).collect()
    }

    /// The tokens of these partitions. Neighbouring partitions make one range.
    pub fn ranges_of(&self, partitions: &BTreeSet<u32>) -> Vec<TokenRange> {
        let mut ranges: Vec<TokenRange> = Vec::new();
        for range in partitions.iter().map(|partition| self.range_in(0, *partition)) {
            match ranges.last_mut() {
                Some(last) if last.through == range.after => last.through = range.through,
                Some(_) | None => ranges.push(range),
            }
        }
        ranges
    }

    /// Whether the plan can be committed during a transfer.
    pub(crate) fn only_gives_up(&self) -> bool {
        let replaces = |change: &StagedChange| matches!(change, StagedChange::Replace { .. });
        !self.staged.is_empty() && self.staged.iter().all(|change| change.removed().is_some() || replaces(change))
    }

    /// Whether a plan that was shown for `version` may be committed on this ring. A transfer makes versions faster than an
    /// operator can name them, so its steps do not outdate a plan that gives members up. The exception is a removal that
    /// accepts a loss, because the steps change which partitions it forfeits.
    pub fn has_plan_of(&self, version: u64, accepts_loss: bool) -> bool {
        let may_forfeit = accepts_loss && self.staged.iter().any(|change| change.removed().is_some());
        (self.plan_since.filter(|_| !may_forfeit).unwrap_or(self.version)..=self.version).contains(&version)
    }

    /// This ring, which differs from the one `before` only by the progress of the transfer.
    pub(crate) fn with_plan_of(mut self, before: &Ring) -> Ring {
        let is_kept = before.only_gives_up();
        self.plan_since = is_kept.then(|| before.plan_since.unwrap_or(before.version));
        self
    }

    /// The next ring, in which the transfer under way no longer waits for the members that `plan` gives up. The transfer is
    /// resumed if it was paused, and reversed if that brings less data to removed members.
    pub(crate) fn with_lost(&self, plan: &[StagedChange]) -> Result<Ring, TransferError> {
        let marked = self.with_marked_lost(plan)?;
        let ring = marked.reversed_for_lost(plan)?.unwrap_or(marked);
        ring.check_removal()?;
        ring.ended_if_idle()
    }

    /// Whether a commit of the planned removals would reverse the transfer under way.
    pub fn plan_reverses_transfer(&self) -> bool {
        let marked = self.with_marked_lost(&self.staged);
        matches!(marked.and_then(|marked| marked.reversed_for_lost(&self.staged)), Ok(Some(_)))
    }

    /// Refuses a transfer that could not end, because the lost members could not be removed after it.
    pub(crate) fn check_removal(&self) -> Result<(), TransferError> {
        self.with_transfer_ended(self.version).map(drop)
    }

    /// This ring with its transfer reversed; None if `plan` removes nobody, or if that does no less harm. The worst harm is a
    /// forfeited partition. The lesser one is any data that goes to a lost member, because it has one copy less until that member is removed.
    fn reversed_for_lost(&self, plan: &[StagedChange]) -> Result<Option<Ring>, TransferError> {
        if plan.iter().all(|change| change.removed().is_none()) {
            return Ok(None);
        }
        let harm = |ring: &Ring| (ring.forfeited_partitions().len(), !ring.arrivals_at_lost().is_empty());
        Ok(Some(self.reversed(self.version)?).filter(|reversed| harm(reversed) < harm(self)))
    }

    fn with_marked_lost(&self, plan: &[StagedChange]) -> Result<Ring, TransferError> {
        let replaced = || successions(plan).map(|(old, _)| old);
        // A member that was removed or replaced already has no tokens left for a successor.
        if let Some(node) = replaced().find(|old| self.is_lost(*old) && self.is_leaving(*old)) {
            return Err(TransferError::NotAMember { node });
        }
        let lost: Vec<NodeId> = plan.iter().filter_map(StagedChange::removed).chain(replaced()).collect();
        let version = self.version + 1;
        let mut facts = RingFacts { staged: Vec::new(), ..self.facts().next() };
        let Some(transfer) = &mut facts.transfer else { return Err(TransferError::NoneUnderWay) };
        for &node in &lost {
            self.node(node).ok_or(TransferError::NotAMember { node })?;
            if !transfer.lost.contains(&node) {
                transfer.lost.push(node);
            }
        }
        (transfer.is_loss_final, transfer.is_paused) = (true, false);
        transfer.voters.retain(|node| !lost.contains(node));
        if transfer.voters.is_empty() {
            // Only joining members are left.
            transfer.voters = self.nodes.iter().map(|node| node.id).filter(|id| !transfer.lost.contains(id)).collect();
        }
        // New owners choose their sources when a partition begins to move, so moving partitions begin again.
        for (phase, owned_since) in transfer.phases.iter_mut().zip(&mut facts.owned_since) {
            if let Phase::Both { since } = phase {
                (*since, *owned_since) = (version, version);
            }
        }
        Ring::new(facts)?.with_successors(plan)
    }

    /// The ring of this version, in which the removal of the members `lost` begins. Planned changes stay planned.
    pub(crate) fn with_removal(&self, lost: &[NodeId], version: u64) -> Result<Ring, TransferError> {
        let begun = Ring::new(RingFacts { staged: removals(lost), ..self.facts().clone() })?.with_transfer(version)?;
        let mut facts = RingFacts { staged: self.staged.clone(), ..begun.facts().clone() };
        if let Some(transfer) = &mut facts.transfer {
            transfer.is_loss_final = true;
        }
        Ok(Ring::new(facts)?)
    }
}

fn removals(lost: &[NodeId]) -> Vec<StagedChange> {
    lost.iter().map(|node| StagedChange::Remove { node: *node }).collect()
}
