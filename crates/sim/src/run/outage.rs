//! Members that stay down through all transfers of a run, which must end without them.

use super::{DRAINS_WITHIN, Simulation, repair::not_whole};
use crate::{
    seals::settled_owners,
    time::SECOND,
    world::{Machine, World},
};
use kula_placement::{Arrival, OwnerSets, Phase};
use kula_types::{Name, NodeId, PartitionKey};

impl Simulation {
    pub(super) fn begin_outage(&mut self) {
        for machine in self.world.plan.absent.clone() {
            self.world.end_process(machine, true);
            self.world.machines[machine].is_kept_off = true;
        }
    }

    /// Demands the end of the transfer and further seals, now that all other faults are over. The absent members then return with their old ring.
    pub(super) fn end_outage(&mut self) {
        if !self.world.machines.iter().any(|machine| machine.is_kept_off) {
            return;
        }
        if !self.until_so(DRAINS_WITHIN, |world| !must_go_on(world)) && !self.is_violated() {
            // A source that has lost data rightly waits for the absent replicas.
            let is_damaged = |machine: &Machine| machine.wear.is_rotten && !machine.is_kept_off;
            if not_whole(&self.world).into_iter().any(|machine| is_damaged(&self.world.machines[machine])) {
                self.world.trace.count("forgiven: transfers that wait beside damage");
            } else if lacks_readable_source(&self.world) {
                self.world.trace.count("forgiven: transfers whose damaged source has no substitute");
            } else if self.row_clients.conditional_keys(&self.world).iter().any(|key| lacks_voters(&self.world, key)) {
                self.world.trace.count("forgiven: transfers that wait for a Paxos majority");
            } else if leaves_with_only_copy(&self.world) {
                self.world.trace.count("forgiven: leaves that wait with the only copy of a write");
            } else {
                self.world.oracle.violated("a transfer waits for absent members that it does not need".into());
            }
        }
        self.await_seal_beside_absent();
        self.world.machines.iter_mut().for_each(|machine| machine.is_kept_off = false);
        self.world.heal();
        self.rest(10 * SECOND);
    }
}

/// Whether a transfer is under way that has all that `docs/reference/availability.md` says it needs. The count is the simulator's own,
/// because `Ring::awaited` would excuse every wait that it causes.
fn must_go_on(world: &World) -> bool {
    let Some(ring) = world.moves.ring() else { return false };
    let Some(transfer) = &ring.transfer else { return false };
    let is_up = |node| world.by_machine.get(&node).is_some_and(|machine| !world.machines[*machine].is_kept_off);
    let unmoved = (0u32..).zip(&transfer.phases).filter(|(_, phase)| **phase != Phase::New);
    let mut ranges = unmoved.flat_map(|(partition, _)| ring.segments(partition));
    let replications = ring.replications();
    has_majority(ring, is_up)
        && transfer.leaving.iter().all(|node| is_up(*node))
        && ranges.all(|range| {
            let mut owners = replications.iter().map(|settings| ring.owner_sets(settings, range.through));
            owners.all(|owners| must_move(&owners, is_up, |one, other| ring.are_distant(one, other)))
        })
}

/// Whether a new owner reports a damaged source, and too few other owners are up to stand in for it. Repair does not
/// list damaged records of Idempotency-Keys, so such a source may count as whole.
fn lacks_readable_source(world: &World) -> bool {
    let Some(ring) = world.moves.ring() else { return false };
    let rotten = world.running().filter(|(machine, _)| world.machines[*machine].wear.is_rotten);
    rotten.map(|(_, process)| process.node).filter(|node| !world.is_absent(*node)).any(|source| {
        let hides_quorum = |owners: &[NodeId]| is_majority(owners, |node| node == source || world.is_absent(node));
        let has_no_substitute = |arrival: &Arrival| {
            let Some(settings) = ring.settings(&arrival.keyspace) else { return false };
            let owners = ring.owner_sets(settings, arrival.range.through).before;
            let near = Vec::from_iter(owners.iter().copied().filter(|it| !ring.are_distant(*it, arrival.node)));
            owners.contains(&source) && (hides_quorum(&owners) || hides_quorum(&near))
        };
        world.running().any(|(_, member)| member.is_told_of_damage_at(source))
            && ring.arrivals().iter().any(has_no_substitute)
    })
}

/// Whether all data has moved, and a member that leaves still keeps a write for its only replica, which is absent.
fn leaves_with_only_copy(world: &World) -> bool {
    let Some(transfer) = world.moves.ring().and_then(|ring| ring.transfer.as_ref()) else { return false };
    let leaving = world.running().filter(|(_, process)| transfer.leaving.contains(&process.node));
    let mut hints = leaving.flat_map(|(_, process)| process.hint_counts().targets);
    world.plan.rf == 1 && transfer.is_moved() && hints.any(|kept| kept.count > 0 && world.is_absent(kept.target))
}

/// Whether a key is moving to other replicas while its Paxos state cannot be decided again.
fn lacks_voters(world: &World, (keyspace, key): &(Name, PartitionKey)) -> bool {
    let Some(ring) = world.moves.ring() else { return false };
    let (Some(settings), token) = (ring.settings(keyspace), ring.token(key)) else { return false };
    let OwnerSets { before, after } = ring.owner_sets(settings, token);
    let is_up = |node| !world.is_absent(node);
    matches!(ring.phase(token), Phase::Both { .. })
        && settled_owners(ring, keyspace, token).is_none()
        && !(is_majority(&before, is_up) && is_majority(&after, is_up))
}

/// Whether a range has the replicas that its move needs. Runs with an outage lose no disk, and move no node to another
/// data centre.
fn must_move(
    OwnerSets { before, after }: &OwnerSets,
    is_up: impl Fn(NodeId) -> bool,
    are_distant: impl Fn(NodeId, NodeId) -> bool,
) -> bool {
    let near = |node, owners: &[NodeId]| Vec::from_iter(owners.iter().copied().filter(|it| !are_distant(*it, node)));
    let has_fewer_copies = before.iter().any(|node| near(*node, after).len() < near(*node, before).len());
    let are_enough = |old: &[NodeId], new: &[NodeId]| {
        let has_hidden_quorum = is_majority(old, |node| !is_up(node));
        !has_hidden_quorum && (!has_fewer_copies || new.is_empty() || is_majority(new, &is_up))
    };
    let mut changing = before.iter().chain(after).copied().filter(|node| before.contains(node) != after.contains(node));
    changing.all(|node| is_up(node) && are_enough(before, after) && are_enough(&near(node, before), &near(node, after)))
}

/// Whether a majority of the voters is up, and at the end of a transfer also one of the members that stay.
pub(super) fn has_majority(ring: &kula_placement::Ring, is_up: impl Fn(NodeId) -> bool) -> bool {
    let staying = ring.nodes.iter().map(|node| node.id).filter(|node| !ring.is_leaving(*node) && !ring.is_lost(*node));
    let is_ending = ring.transfer.as_ref().is_some_and(|transfer| transfer.is_moved());
    is_majority(&ring.voters(), &is_up) && (!is_ending || is_majority(&Vec::from_iter(staying), &is_up))
}

fn is_majority(nodes: &[NodeId], counts: impl Fn(NodeId) -> bool) -> bool {
    2 * nodes.iter().filter(|node| counts(**node)).count() > nodes.len()
}
