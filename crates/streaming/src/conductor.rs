//! Decides when partitions of a transfer go on to their next phase, from the progress that the members report. Pure.
//!
//! All members have the same rules and similar knowledge, so the first that is up acts, and another takes over if
//! it dies. Two that act at once do no harm: a step is made only if its partition is still in the phase that was seen.

use crate::{intake::YIELDS, limits};
use kula_fault::{Mutant, planted};
use kula_gossip::{Membership, PeerView};
use kula_placement::{PartitionMove, Phase, PhaseStep, Ring, Transfer};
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
    /// The member's last report; None if it has not answered lately. Only the member that advances the ring asks the others.
    pub progress: Option<Progress>,
    pub is_down: bool,
}

/// The facts that members report beside their progress.
#[derive(Clone, Debug, Default)]
pub struct Reported {
    /// The members whose last report has `Report::has_lost_votes`.
    pub lost_votes: BTreeSet<NodeId>,
    /// `Report::schema` of each member's last report, which covers the seals of the moving ranges, and at the end all seals.
    pub schemas: BTreeMap<NodeId, u128>,
}

/// The owners of each partition that moves, computed once for each ring.
#[derive(Clone, Debug, Default)]
pub struct MovingOwners {
    partitions: BTreeMap<u32, PartitionMove>,
    /// Whether the members are in several data centres.
    is_spread: bool,
    /// An estimate of the data in one partition; 0 if unknown.
    partition_bytes: u64,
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
        let is_spread = ring.nodes.windows(2).any(|pair| pair[0].dc != pair[1].dc);
        MovingOwners { partitions: ring.partition_moves().collect(), is_spread, partition_bytes: 0 }
    }

    /// Takes the size of a partition from that of a member's SSTables.
    #[must_use]
    pub fn sized_by(self, ring: &Ring, member: NodeId, stored_bytes: u64) -> MovingOwners {
        if stored_bytes < limits::MOVING_BYTES_MAX / limits::MOVING_MIN as u64 {
            return self;
        }
        let owns = |partition: &u32| {
            let token = ring.range_in(0, *partition).through;
            ring.keyspaces.values().any(|settings| ring.owners(settings, token).owners.contains(&member))
        };
        MovingOwners { partition_bytes: stored_bytes / (0..ring.partitions).filter(owns).count().max(1) as u64, ..self }
    }

    /// The partitions of `wave` that begin to move, while those of `ending` leave `Phase::Both`.
    ///
    /// Requests for a moving partition go to more owners, so it should not wait in that phase for its turn. A new owner
    /// gets as many as it fetches at once, and twice as many again as it has just completed.
    fn next_wave(
        &self,
        transfer: &Transfer,
        ending: &[PhaseStep],
        mut wave: Vec<PhaseStep>,
        members: &BTreeMap<NodeId, MemberView>,
        can_move: impl Fn(&PartitionMove) -> bool,
    ) -> Vec<PhaseStep> {
        let progress = |node: &NodeId| members.get(node).and_then(|view| view.progress.as_ref());
        let ending: BTreeMap<u32, &PhaseStep> = ending.iter().map(|step| (step.partition, step)).collect();
        let is_moving = |partition: u32| matches!(transfer.phases[partition as usize], Phase::Both { .. });
        let mut shares: BTreeMap<NodeId, Share> = BTreeMap::new();
        let mut fetching = 0;
        for (partition, owners) in self.partitions.iter().filter(|(partition, _)| is_moving(**partition)) {
            let new = owners.receivers.iter();
            match ending.get(partition) {
                Some(step) if step.is_back => {}
                Some(_) => new.for_each(|node| shares.entry(*node).or_default().completed += 1),
                // Partitions that wait for an owner that is down take no room from the others.
                None if !can_move(owners) => {}
                None => {
                    fetching += 1;
                    new.for_each(|node| shares.entry(*node).or_default().fetching += 1);
                }
            }
        }
        // Partitions that are stuck, as at a source with damage, must not use up the share of their new owner.
        let is_stuck = |node: &NodeId| {
            progress(node).is_some_and(|progress| !progress.cause.is_empty() && progress.cause != YIELDS)
        };
        let moving_max = limits::MOVING_MIN.max(transfer.phases.len() / 16);
        // A change of the ring costs more than moving nearly empty partitions, so their receiver has no limit of its own.
        let is_light = |node: &NodeId, share: &Share| {
            share.completed > 0 && progress(node).is_some_and(|told| told.bytes < limits::LIGHT_BYTES)
        };
        // A new owner that is declared down loses all its partitions in `Both`, so their bytes are bounded too.
        let fetching_max = limits::MOVING_BYTES_MAX.checked_div(self.partition_bytes).unwrap_or(u64::MAX).max(1);
        let admits = |node: &NodeId, share: &Share| {
            (share.fetching as u64) < fetching_max && (share.has_room(self.is_spread) || is_light(node, share))
        };
        wave.retain(|step| {
            let new = &self.partitions[&step.partition].receivers;
            let has_room =
                new.iter().all(|node| is_stuck(node) || shares.get(node).is_none_or(|share| admits(node, share)));
            new.iter().filter(|_| has_room).for_each(|node| shares.entry(*node).or_default().fetching += 1);
            has_room
        });
        wave.truncate(moving_max.saturating_sub(fetching));
        wave
    }
}

/// Whether a transfer treats a member as down. Gossip does not know one that has been down since before the others started.
pub fn is_away(ring: &Ring, membership: &Membership, node: NodeId) -> bool {
    membership.get(node).map_or_else(|| 2 * membership.nodes.len() > ring.voters().len(), PeerView::is_away)
}

fn is_up(me: NodeId, members: &BTreeMap<NodeId, MemberView>, node: NodeId) -> bool {
    node == me || members.get(&node).is_some_and(|view| !view.is_down)
}

/// Whether `me` is the member that advances the ring.
pub fn conducts(ring: &Ring, me: NodeId, members: &BTreeMap<NodeId, MemberView>) -> bool {
    let Some(transfer) = &ring.transfer else { return false };
    // A member that leaves acts last: it ends with the ring that it proposes, perhaps before anybody has learned that ring.
    let (leaving, staying): (Vec<&NodeId>, Vec<&NodeId>) = transfer.voters.iter().partition(|id| ring.is_leaving(**id));
    staying.into_iter().chain(&transfer.joining).chain(leaving).find(|node| is_up(me, members, **node)) == Some(&me)
}

/// The next change of the ring that the transfer needs, if `me` is the member that acts. `calm` is the time since the transfer
/// began or a partition went back: members who disagree about a new owner must not move its partitions to and fro.
pub fn next_change(
    ring: &Ring,
    moving_owners: &MovingOwners,
    me: NodeId,
    members: &BTreeMap<NodeId, MemberView>,
    Reported { lost_votes, schemas }: &Reported,
    calm: Duration,
) -> Option<RingChange> {
    let transfer = ring.transfer.as_ref()?;
    let is_up = |node: NodeId| is_up(me, members, node);
    let progress = |node: &NodeId| members.get(node).and_then(|view| view.progress.as_ref());
    // A member that returns may have the ring of an earlier transfer, whose steps would also fit the present one.
    let is_behind = members.keys().filter_map(progress).any(|told| told.ring_version > ring.version);
    if !conducts(ring, me, members) || is_behind {
        return None;
    }
    if transfer.is_moved() {
        // Rounds count on a majority that knows their fences, which must outlast a change of the voters.
        let is_shared = |seals| ring.is_joint_majority(&|node| schemas.get(&node) == Some(seals));
        let are_fences_known =
            ring.next_voters().is_none() || BTreeSet::from_iter(schemas.values()).into_iter().any(is_shared);
        return (are_fences_known && is_over(ring, transfer, members))
            .then_some(RingChange::EndTransfer { begun: transfer.begun });
    }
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
    let is_unready = |node: &NodeId| is_up(*node) && progress(node).is_some() && !knows_begun(node);
    let can_move = |moving: &PartitionMove| moving.is_complete(&is_up, &|node| lost_votes.contains(&node));
    // A new owner may have missed rounds of the seal. An old owner that knows the transfer takes part in no further one,
    // so it has every fence of the range that can still become a seal.
    let have_same_seals = |moving: &PartitionMove| {
        let schema_of = |node: &NodeId| schemas.get(node).filter(|_| knows_begun(node));
        let suffices = |schema| moving.awaited(&|node| schema_of(&node) == Some(schema)).is_empty();
        moving.receivers.is_empty() || moving.receivers.iter().filter_map(schema_of).any(suffices)
    };
    let step = |(&partition, moving): (&u32, &PartitionMove)| {
        let from = transfer.phases[partition as usize];
        let is_back = match from {
            Phase::Old if !can_move(moving) || is_paused || !is_calm(partition) => return None,
            Phase::Old if moving.receivers.iter().any(|node| is_up(*node) && !knows_begun(node)) => return None,
            Phase::Old if moving.owners.iter().any(is_unready) || !have_same_seals(moving) => return None,
            Phase::Old => false,
            // Requests that the old owners can serve must not wait for a new owner that is down.
            Phase::Both { .. } if !moving.awaited(&is_up).is_disjoint(&moving.receivers) => true,
            Phase::Both { .. } if is_paused => return None,
            Phase::Both { since } => {
                let is_done = |node: NodeId| {
                    let told = progress(&node).filter(|told| told.ring_version >= since);
                    told.is_some_and(|told| !moving.receivers.contains(&node) || has_arrived(told, partition, since))
                };
                // Safety rests on the reports alone. Gossip only decides whose report is worth waiting for.
                let mut is_ready = moving.owners.iter().all(|node| is_done(*node) || !is_up(*node))
                    && moving.is_complete(&is_done, &|node| lost_votes.contains(&node));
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
    let begun = moving_owners.next_wave(transfer, &steps, ready, members, can_move);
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
    // Hints for a leaving member go to the key's owners, also after the end. The full log of an absent owner may hold them up.
    let is_any_absent =
        members.iter().any(|(node, view)| view.is_down && ring.node(*node).is_some() && !ring.is_lost(*node));
    // The last report of a lost member stays as it is for ever.
    let owes = |(node, view): (&NodeId, &MemberView)| {
        let mut hints = view.progress.iter().flat_map(|told| &told.hints);
        !is_any_absent && !ring.is_lost(*node) && hints.any(|(target, _)| transfer.leaving.contains(target))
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
        reported: Reported,
    }

    /// A fourth node joins, and everybody is up.
    fn world() -> World {
        let ring = joining(3, 4);
        let told = Progress {
            ring_version: ring.version,
            arrived: Vec::new(),
            bytes: limits::LIGHT_BYTES,
            hints: Vec::new(),
            cause: String::new(),
        };
        let view = MemberView { progress: Some(told), is_down: false };
        let members = ring.nodes.iter().map(|node| (node.id, view.clone())).collect();
        let schemas = ring.nodes.iter().map(|node| (node.id, 1)).collect();
        World { ring, members, reported: Reported { schemas, ..Reported::default() } }
    }

    impl World {
        fn next(&self, me: u128) -> Option<RingChange> {
            next_change(
                &self.ring,
                &MovingOwners::of(&self.ring),
                node(me).id,
                &self.members,
                &self.reported,
                limits::CALM_AFTER,
            )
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
            self.learn(self.ring.with_steps(steps).unwrap().unwrap());
        }

        fn learn(&mut self, ring: Ring) {
            self.ring = ring;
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
        world.learn(planned.unwrap().begin_transfer(false).unwrap());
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
        world.members.get_mut(&node(2).id).unwrap().is_down = true;
        assert!(world.next(1).is_some(), "n2 passes them on when it returns");
        world.members.get_mut(&node(2).id).unwrap().is_down = false;
        world.told(2).hints.clear();
        assert!(matches!(world.next(1), Some(RingChange::EndTransfer { .. })));
    }

    /// A fourth node joins, and no partition has begun.
    fn before_first_step(rf: u32) -> World {
        let mut world = world();
        let planned = crate::fixture::ring(3, 16, rf).with_staged(StagedChange::Join { node: node(4) });
        world.learn(planned.unwrap().begin_transfer(false).unwrap());
        world
    }

    #[test]
    fn no_partition_begins_beside_an_absent_owner_and_one_that_has_lost_votes() {
        let mut world = before_first_step(3);
        world.members.insert(node(3).id, MemberView { progress: None, is_down: true });
        assert!(world.next(1).is_some());
        world.reported.lost_votes.insert(node(2).id);
        assert_eq!(world.next(1), None);
    }

    #[test]
    fn a_partition_begins_once_its_receiver_and_its_source_have_one_schema_and_the_others_do_not_wait() {
        let doubts: [fn(&mut World, NodeId); 3] = [
            |world, node| world.reported.schemas.extend([(node, 2)]),
            |world, node| world.reported.schemas.retain(|other, _| *other != node),
            |world, node| world.members.extend([(node, MemberView::default())]),
        ];
        let mut begun_beside_a_doubt = 0;
        for (rf, number, doubt) in (1..=3).flat_map(|rf| (1..=4).flat_map(move |at| doubts.map(|it| (rf, at, it)))) {
            let (mut world, id) = (before_first_step(rf), node(number).id);
            doubt(&mut world, id);
            world.next(1).into_iter().for_each(|change| {
                let RingChange::StepTransfer { steps } = change else { panic!("{change:?}") };
                let arrivals = world.ring.with_steps(&steps).unwrap().unwrap().arrivals();
                assert!(
                    arrivals.iter().all(|it| it.node != id && it.predecessor != Some(id)),
                    "{rf} copies, n{number}"
                );
                begun_beside_a_doubt += 1;
            });
        }
        assert!(begun_beside_a_doubt >= 18, "{begun_beside_a_doubt}");
    }

    #[test]
    fn the_voters_change_once_majorities_of_the_old_and_the_next_ones_know_the_same_seals() {
        let mut world = before_first_step(3);
        while let Some(change @ RingChange::StepTransfer { .. }) = world.next(1) {
            world.take(&change);
            world.arrive();
        }
        for (seals, ends) in [([1, 1, 2, 1], true), ([1, 1, 1, 2], true), ([1, 1, 2, 2], false), ([1, 2, 2, 1], false)]
        {
            world.reported.schemas = (1..).map(|number| node(number).id).zip(seals).collect();
            assert_eq!(world.next(1).is_some(), ends, "{seals:?}");
        }
        let absent = [3, 4].map(|number| node(number).id);
        assert_eq!(world.ring.awaited(&|node| !absent.contains(&node)).nodes, absent.into());
        assert_eq!(world.ring.awaited(&|node| node != absent[0]).nodes, [].into());
    }

    #[test]
    fn a_member_with_an_old_ring_proposes_nothing() {
        let mut world = world();
        world.arrive();
        world.told(2).ring_version += 1;
        assert_eq!(world.next(1), None);
    }

    #[test]
    fn partitions_that_are_nearly_empty_move_in_three_steps() {
        let mut world = world();
        let planned = crate::fixture::ring(3, 128, 3).with_staged(StagedChange::Join { node: node(4) });
        world.learn(planned.unwrap().begin_transfer(false).unwrap());
        world.told(4).bytes = 2_000;
        for _ in 0..3 {
            world.take(&world.next(1).unwrap());
            world.arrive();
        }
        assert!(matches!(world.next(1), Some(RingChange::EndTransfer { .. })));
    }

    #[test]
    fn a_new_owner_fetches_64_gb_at_a_time_and_at_least_one_partition() {
        for (partition_gb, moving) in [(1, 8), (31, 2), (100, 1)] {
            let mut world = world();
            let planned = crate::fixture::ring(3, 128, 3).with_staged(StagedChange::Join { node: node(4) });
            world.learn(planned.unwrap().begin_transfer(false).unwrap());
            let next = |World { ring, members, reported }: &World| {
                let owners = MovingOwners::of(ring).sized_by(ring, node(1).id, 128 * partition_gb * 1_000_000_000);
                next_change(ring, &owners, node(1).id, members, reported, limits::CALM_AFTER)
            };
            world.take(&next(&world).unwrap());
            assert_eq!((world.ring.arrivals().len(), next(&world)), (moving, None));
        }
    }

    #[test]
    fn a_slow_new_owner_has_few_partitions_in_both_sets_of_owners_and_a_quick_one_more() {
        let mut world = world();
        let planned = crate::fixture::ring(3, 128, 3).with_staged(StagedChange::Join { node: node(4) });
        world.learn(planned.unwrap().begin_transfer(false).unwrap());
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
