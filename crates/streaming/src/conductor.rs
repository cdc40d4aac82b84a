//! Decides when partitions of a transfer go on to their next phase, from the progress that the members report. Pure.
//!
//! All members have the same rules and similar knowledge, so the first that is up acts, and another takes over if
//! it dies. Two that act at once do no harm: a step is made only if its partition is still in the phase that was seen.

use crate::{intake::YIELDS, limits};
use kula_fault::{Mutant, planted};
use kula_placement::{Phase, PhaseStep, Ring, Transfer};
use kula_ring::RingChange;
use kula_types::NodeId;
use kula_wire::verbs::streaming::Progress;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// A member as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberView {
    /// The member's last report; None if it has not answered lately.
    pub progress: Option<Progress>,
    pub is_down: bool,
}

/// The owners of each partition that moves, computed once for each ring.
#[derive(Clone, Debug, Default)]
pub struct MovingOwners {
    /// For each partition, the owners that must fetch it, and all its old and new owners.
    partitions: BTreeMap<u32, PartitionOwners>,
    /// Whether the members are in several data centres.
    is_spread: bool,
}

#[derive(Clone, Debug, Default)]
struct PartitionOwners {
    new: BTreeSet<NodeId>,
    all: BTreeSet<NodeId>,
}

/// The partitions of one new owner in `Phase::Both`.
#[derive(Default)]
struct Share {
    fetching: usize,
    completed: usize,
}

impl Share {
    fn has_room(&self, is_spread: bool) -> bool {
        let factor = if is_spread { limits::DISTANT_FETCHES_FACTOR } else { 1 };
        self.fetching < factor * (limits::FETCHES_MAX + 2 * self.completed)
    }
}

impl MovingOwners {
    pub fn of(ring: &Ring) -> MovingOwners {
        let Some(transfer) = &ring.transfer else { return MovingOwners::default() };
        let replications = ring.replications();
        let moving = (0u32..).zip(&transfer.phases).filter(|(_, phase)| **phase != Phase::New);
        let owners = |partition: u32| {
            let mut owners = PartitionOwners::default();
            for range in ring.segments(partition) {
                for settings in &replications {
                    let sets = ring.owner_sets(settings, range.through);
                    owners.new.extend(ring.receivers(&sets));
                    owners.all.extend(sets.before.into_iter().chain(sets.after));
                }
            }
            owners.all.retain(|node| !ring.is_lost(*node));
            owners
        };
        let is_spread = ring.nodes.windows(2).any(|pair| pair[0].dc != pair[1].dc);
        MovingOwners { partitions: moving.map(|(partition, _)| (partition, owners(partition))).collect(), is_spread }
    }

    /// The `ready` partitions that begin to move, while those of `ending` leave `Phase::Both`.
    ///
    /// Requests for a moving partition go to more owners, so it should not wait in that phase for its turn. A new owner
    /// gets as many as it fetches at once, and twice as many again as it has just completed.
    fn next_wave(
        &self,
        transfer: &Transfer,
        ending: &[PhaseStep],
        ready: Vec<PhaseStep>,
        members: &BTreeMap<NodeId, MemberView>,
        is_up: impl Fn(NodeId) -> bool,
    ) -> Vec<PhaseStep> {
        let waits = |owners: &PartitionOwners| !owners.all.iter().all(|node| is_up(*node));
        let ending: BTreeMap<u32, &PhaseStep> = ending.iter().map(|step| (step.partition, step)).collect();
        let is_moving = |partition: u32| matches!(transfer.phases[partition as usize], Phase::Both { .. });
        let mut shares: BTreeMap<NodeId, Share> = BTreeMap::new();
        let (mut fetching, mut waiting) = (0, 0);
        for (partition, owners) in self.partitions.iter().filter(|(partition, _)| is_moving(**partition)) {
            let new = owners.new.iter();
            match ending.get(partition) {
                Some(step) if step.is_back => {}
                Some(_) => new.for_each(|node| shares.entry(*node).or_default().completed += 1),
                None if waits(owners) => waiting += 1,
                None => {
                    fetching += 1;
                    new.for_each(|node| shares.entry(*node).or_default().fetching += 1);
                }
            }
        }
        // Partitions that are stuck, as at a source with damage, must not use up the share of their new owner.
        let is_stuck = |node: &NodeId| {
            let progress = members.get(node).and_then(|view| view.progress.as_ref());
            progress.is_some_and(|progress| !progress.cause.is_empty() && progress.cause != YIELDS)
        };
        let moving_max = limits::MOVING_MIN.max(transfer.phases.len() / 16);
        let (held_up, mut wave): (Vec<PhaseStep>, Vec<PhaseStep>) =
            ready.into_iter().partition(|step| waits(&self.partitions[&step.partition]));
        wave.retain(|step| {
            let new = &self.partitions[&step.partition].new;
            let has_room = new
                .iter()
                .all(|node| is_stuck(node) || shares.get(node).is_none_or(|share| share.has_room(self.is_spread)));
            new.iter().filter(|_| has_room).for_each(|node| shares.entry(*node).or_default().fetching += 1);
            has_room
        });
        wave.truncate(moving_max.saturating_sub(fetching));
        // Partitions that wait for an owner that is down take no room from the others.
        wave.extend(held_up.into_iter().take(moving_max.saturating_sub(fetching + waiting + wave.len())));
        wave
    }
}

/// The next change of the ring that the transfer needs, if `me` is the member that acts. `calm` is the time since the transfer
/// began or a partition went back: members who disagree about a new owner must not move its partitions to and fro.
pub fn next_change(
    ring: &Ring,
    moving_owners: &MovingOwners,
    me: NodeId,
    members: &BTreeMap<NodeId, MemberView>,
    calm: Duration,
) -> Option<RingChange> {
    let transfer = ring.transfer.as_ref()?;
    let is_up = |node: &NodeId| *node == me || members.get(node).is_some_and(|view| !view.is_down);
    // A member that leaves acts last: it ends with the ring that it proposes, perhaps before anybody has learned that ring.
    let (leaving, staying): (Vec<&NodeId>, Vec<&NodeId>) = transfer.voters.iter().partition(|id| ring.is_leaving(**id));
    let mut candidates = staying.into_iter().chain(&transfer.joining).chain(leaving);
    if candidates.find(|node| is_up(node)) != Some(&me) {
        return None;
    }
    if transfer.is_moved() {
        return is_over(ring, transfer, members).then_some(RingChange::EndTransfer { begun: transfer.begun });
    }
    let progress = |node: &NodeId| members.get(node).and_then(|view| view.progress.as_ref());
    let is_paused = transfer.is_paused;
    // A partition that went back has changed since the transfer began.
    let has_been_back =
        |partition: u32| ring.owned_since.get(partition as usize).is_some_and(|at| *at > transfer.begun);
    let is_calm = |partition: u32| match ring.version == transfer.begun {
        _ if has_been_back(partition) => calm >= limits::CALM_AFTER,
        true => calm >= limits::MEETS_WITHIN,
        false => true,
    };
    // A new owner that does not know the ring yet would refuse its writes. One with leftovers reports an earlier ring.
    let knows_begun = |node: &NodeId| progress(node).is_some_and(|told| told.ring_version >= transfer.begun);
    // A partition of such an owner could not leave `Both`, and would take the room of others.
    let is_unready = |node: &NodeId| is_up(node) && progress(node).is_some() && !knows_begun(node);
    let step = |(&partition, owners): (&u32, &PartitionOwners)| {
        let from = transfer.phases[partition as usize];
        let is_new_down = owners.new.iter().any(|node| !is_up(node));
        let is_back = match from {
            Phase::Old if is_new_down || is_paused || !is_calm(partition) => return None,
            Phase::Old if !owners.new.iter().all(knows_begun) || owners.all.iter().any(is_unready) => return None,
            Phase::Old => false,
            // Requests that the old owners can serve must not wait for a new owner that is down.
            Phase::Both { .. } if is_new_down => true,
            Phase::Both { .. } if is_paused => return None,
            Phase::Both { since } => {
                let knows = |node: &NodeId| progress(node).is_some_and(|told| told.ring_version >= since);
                let has = |node: &NodeId| progress(node).is_some_and(|told| has_arrived(told, partition, since));
                let mut is_ready = owners.all.iter().all(knows) && owners.new.iter().all(has);
                if planted(Mutant::MovedBeforeArrival) {
                    is_ready = true;
                }
                if !is_ready {
                    return None;
                }
                false
            }
            Phase::New => return None,
        };
        Some(PhaseStep { partition, from, is_back })
    };
    let (ready, mut steps): (Vec<PhaseStep>, Vec<PhaseStep>) =
        moving_owners.partitions.iter().filter_map(step).partition(|step| step.from == Phase::Old);
    let begun = moving_owners.next_wave(transfer, &steps, ready, members, |node| is_up(&node));
    steps.extend(begun);
    (!steps.is_empty()).then_some(RingChange::StepTransfer { steps })
}

fn has_arrived(told: &Progress, partition: u32, since: u64) -> bool {
    let is_in = |run: &&kula_wire::verbs::streaming::ArrivedRun| {
        run.since == since && partition.checked_sub(run.first).is_some_and(|offset| offset < run.count)
    };
    told.arrived.iter().any(|run| is_in(&run))
}

/// Whether members may leave: they have delivered the hints that they keep, and nobody keeps any for them.
fn is_over(ring: &Ring, transfer: &Transfer, members: &BTreeMap<NodeId, MemberView>) -> bool {
    let told = |node: &NodeId| members.get(node).and_then(|view| view.progress.as_ref());
    let leaving = transfer.leaving.iter().filter(|node| !transfer.lost.contains(node));
    let has_delivered = |node: &NodeId| told(node).is_some_and(|told| told.hints.is_empty());
    // The last report of a lost member stays as it is for ever.
    let owes = |(node, view): (&NodeId, &MemberView)| {
        let mut hints = view.progress.iter().flat_map(|told| &told.hints);
        !ring.is_lost(*node) && hints.any(|(target, _)| transfer.leaving.contains(target))
    };
    // A member that does not know the new owners yet may still store hints, so its report does not count.
    let knows = |node: &NodeId| told(node).is_some_and(|told| told.ring_version >= ring.version);
    leaving.clone().all(has_delivered) && leaving.clone().all(knows) && !members.iter().any(owes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{joining, node};
    use kula_placement::StagedChange;
    use kula_wire::verbs::streaming::ArrivedRun;

    struct World {
        ring: Ring,
        members: BTreeMap<NodeId, MemberView>,
    }

    /// A fourth node joins, and everybody is up.
    fn world() -> World {
        let ring = joining(3, 4);
        let told = Progress {
            ring_version: ring.version,
            arrived: Vec::new(),
            bytes: 0,
            hints: Vec::new(),
            cause: String::new(),
        };
        let view = MemberView { progress: Some(told), is_down: false };
        let members = ring.nodes.iter().map(|node| (node.id, view.clone())).collect();
        World { ring, members }
    }

    impl World {
        fn next(&self, me: u128) -> Option<RingChange> {
            next_change(&self.ring, &MovingOwners::of(&self.ring), node(me).id, &self.members, limits::CALM_AFTER)
        }

        fn told(&mut self, number: u128) -> &mut Progress {
            self.members.get_mut(&node(number).id).unwrap().progress.as_mut().unwrap()
        }

        /// Lets all data arrive at the new owner.
        fn arrive(&mut self) {
            let (since, count) = (self.ring.version, self.ring.partitions);
            self.told(4).arrived = vec![ArrivedRun { first: 0, count, since }];
        }

        fn take(&mut self, change: &RingChange) {
            let RingChange::StepTransfer { steps } = change else { panic!("{change:?}") };
            self.ring = self.ring.with_steps(steps).unwrap().unwrap();
            let version = self.ring.version;
            (1..=4).for_each(|number| self.told(number).ring_version = version);
        }
    }

    #[test]
    fn partitions_go_on_when_the_data_is_there_and_everybody_knows_the_phase() {
        let mut world = world();
        assert_eq!(world.next(1), None, "nothing has arrived");
        world.arrive();
        world.told(2).ring_version -= 1;
        assert_eq!(world.next(1), None, "n2 may serve under the ring of before");
        world.told(2).ring_version += 1;
        assert_eq!(world.next(2), None, "n1 acts while it is up");
        let change = world.next(1).unwrap();
        let silent = world.members.get_mut(&node(3).id).unwrap().progress.take();
        assert_eq!(world.next(1), None, "n3 may not know the phase");
        world.members.get_mut(&node(3).id).unwrap().progress = silent;
        world.take(&change);
        assert!(matches!(world.next(1), Some(RingChange::EndTransfer { .. })));
    }

    #[test]
    fn a_new_owner_that_is_down_takes_nothing_away() {
        let mut world = world();
        world.members.get_mut(&node(4).id).unwrap().is_down = true;
        let back = world.next(1).unwrap();
        world.take(&back);
        assert!(world.ring.arrivals().is_empty());
        assert_eq!(world.next(1), None, "it waits for the node");
        world.members.get_mut(&node(4).id).unwrap().is_down = false;
        assert!(matches!(world.next(1), Some(RingChange::StepTransfer { .. })));
    }

    #[test]
    fn a_member_that_stays_acts_before_one_that_leaves() {
        let mut world = world();
        let planned = crate::fixture::ring(4, 16, 3).with_staged(StagedChange::Leave { node: node(1).id });
        world.ring = planned.unwrap().begin_transfer(false).unwrap();
        assert_eq!([1, 2].map(|me| world.next(me).is_some()), [false, true]);
    }

    #[test]
    fn a_node_leaves_after_its_hints() {
        let mut world = world();
        let aborted = world.ring.with_abort().unwrap();
        world.ring = aborted;
        let version = world.ring.version;
        (1..=4).for_each(|number| world.told(number).ring_version = version);
        assert_eq!(world.ring.transfer.as_ref().unwrap().leaving, [node(4).id]);
        world.told(4).hints = vec![(node(1).id, 3)];
        assert_eq!(world.next(1), None, "it keeps writes for others");
        world.told(4).hints.clear();
        world.told(2).hints = vec![(node(4).id, 1)];
        assert_eq!(world.next(1), None, "n2 keeps writes for it, which the owners of today lack");
        world.told(2).hints.clear();
        assert!(matches!(world.next(1), Some(RingChange::EndTransfer { .. })));
    }

    #[test]
    fn a_slow_new_owner_has_few_partitions_in_both_sets_of_owners_and_a_quick_one_more() {
        let mut world = world();
        let planned = crate::fixture::ring(3, 128, 3).with_staged(StagedChange::Join { node: node(4) });
        world.ring = planned.unwrap().begin_transfer(false).unwrap();
        let moving_after_step = |world: &mut World| {
            world.take(&world.next(1).unwrap());
            world.ring.arrivals().len()
        };
        assert_eq!(moving_after_step(&mut world), 8);
        assert_eq!(world.next(1), None, "n4 is busy with those");
        world.arrive();
        assert_eq!(moving_after_step(&mut world), 24);
        world.told(4).cause = "n2 cannot read a part of it".into();
        assert!(moving_after_step(&mut world) > 24, "other partitions go on");
    }
}
