//! Operators who change the members of the cluster.

use crate::{plan::MemberCommand, process::Message, world::World};
use kula_actor::{Lost, Reply};
use kula_fault::Mutant;
use kula_placement::{Ring, RingNode, StagedChange, TransferError};
use kula_ring::{RingChange, RingError};
use kula_types::NodeId;
use std::sync::Arc;

/// The events that a run of many seeds of `Plan::with_members` must have met.
pub const MET: [&str; 15] = [
    "transfers ended beside absent members",
    "hints bequeathed",
    "members joined",
    "nodes that left",
    "lost disks replaced",
    "members given up",
    "members given up in a transfer",
    "transfers aborted",
    "partitions doubled",
    "rows streamed",
    "partitions moved as SSTables",
    "bytes of SSTables copied whole",
    "rings with two data centres",
    "levels judged in both sets of owners",
    "levels judged by data centre",
];

/// Whether a planted mistake needs many transfers, or two data centres.
pub fn is_hunted_with_members(mutant: Mutant) -> bool {
    matches!(
        mutant,
        Mutant::NewOwnersNotCounted
            | Mutant::OldOwnersNotCounted
            | Mutant::LocalLevelOfAnyDatacentre
            | Mutant::EachQuorumIsQuorum
            | Mutant::LeaversNotCopied
            | Mutant::ArrivalNotDurable
            | Mutant::FirstAttemptBelieved
    )
}

/// Whether a member may leave, so that each key keeps three copies.
pub fn may_leave(ring: &Ring) -> bool {
    let planned = ring.staged.iter().filter(|change| matches!(change, StagedChange::Leave { .. })).count();
    let leaving = planned + ring.transfer.as_ref().map_or(0, |transfer| transfer.leaving.len());
    ring.nodes.len() > 3 + leaving
}

/// The events of `MET` between two rings.
pub fn events_between(before: &Ring, after: &Ring) -> impl Iterator<Item = &'static str> + use<> {
    let lost = |ring: &Ring| ring.transfer.as_ref().map_or(0, |transfer| transfer.lost.len());
    let is_aborted = |ring: &Ring| ring.transfer.as_ref().is_some_and(|transfer| transfer.is_abort);
    let has_joined = after.nodes.len() > before.nodes.len();
    let is_given_up = lost(after) > lost(before) && !has_joined;
    let events = [
        ("members joined", has_joined),
        ("members given up", is_given_up),
        ("members given up in a transfer", is_given_up && before.transfer.is_some()),
        ("transfers aborted", is_aborted(after) && !is_aborted(before)),
        ("partitions doubled", after.partitions > before.partitions),
        ("rings with two data centres", after.datacentres.len() > 1),
    ];
    events.into_iter().filter_map(|(event, has_happened)| has_happened.then_some(event))
}

impl World {
    /// Whether this node is that of a spare machine, and has no ring or does not run any more.
    pub(crate) fn is_waiting(&self, node: NodeId) -> bool {
        let machine = self.by_machine.get(&node).map(|machine| &self.machines[*machine]);
        machine.is_some_and(|machine| machine.is_spare && machine.process.as_ref().is_none_or(|it| it.ring.is_none()))
    }
}

/// Plans a change of members at this machine, and commits it.
pub fn change_members(world: &mut World, index: usize, machine: usize, command: MemberCommand) {
    let Some(process) = &world.machines[machine].process else { return };
    let ring = Arc::clone(&process.ring);
    let node_of = |machine: usize| world.machines[machine].process.as_ref().map(|process| process.me.clone());
    let member = |machine: usize| node_of(machine).map(|node| node.id).filter(|node| ring.node(*node).is_some());
    let staged = match command {
        MemberCommand::Join { machine } => {
            node_of(machine).filter(|node| ring.node(node.id).is_none()).map(|node| StagedChange::Join { node })
        }
        MemberCommand::Leave { machine } => {
            member(machine).filter(|_| may_leave(&ring)).map(|node| StagedChange::Leave { node })
        }
        MemberCommand::Replace { machine } if world.machines[machine].has_new_disk => {
            let new = node_of(machine).filter(|node| ring.node(node.id).is_none());
            let old = |new: &RingNode| ring.nodes.iter().find(|old| old.name == new.name).map(|old| old.id);
            new.and_then(|new| Some(StagedChange::Replace { old: old(&new)?, new }))
        }
        MemberCommand::Replace { .. } => None,
        MemberCommand::Weight { machine, weight } => member(machine).map(|node| StagedChange::Weight { node, weight }),
        MemberCommand::Partitions => Some(StagedChange::Partitions { partitions: 2 * ring.partitions }),
        MemberCommand::Abort => None,
        MemberCommand::GiveUp => return give_up(world, machine),
    };
    world.trace.line(world.now, || format!("op {index}: {command:?} at n{}", machine + 1));
    let change = match (command, staged) {
        (MemberCommand::Abort, _) => RingChange::AbortTransfer,
        (_, Some(staged)) => RingChange::Stage(staged),
        (_, None) => return,
    };
    commit(world, machine, change);
}

/// Switches the machines off whose disks were lost, and removes their members through the node of `machine`.
pub(crate) fn give_up(world: &mut World, machine: usize) {
    for lost in 0..world.machines.len() {
        if world.machines[lost].has_new_disk {
            world.end_process(lost, false);
            world.machines[lost].has_left = true;
        }
    }
    let Some(ring) = world.machines[machine].process.as_ref().map(|process| Arc::clone(&process.ring)) else { return };
    let Some(member) = dead_member(world, &ring) else { return };
    world.trace.line(world.now, || format!("{} is given up at n{}", member.name, machine + 1));
    // During a transfer a plan may only give members up.
    let change = RingChange::ClearStaged;
    world.step(machine, |process, step| process.handle(Message::RingCommit { change, reply: Reply::ignored() }, step));
    commit(world, machine, RingChange::Stage(StagedChange::Remove { node: member.id }));
}

/// A member whose disk is gone, and which the ring still waits for.
pub(crate) fn dead_member<'a>(world: &World, ring: &'a Ring) -> Option<&'a RingNode> {
    // After an aborted replacement the lost node is a member again, while its machine runs another one.
    let is_dead = |member: &&RingNode| {
        let machine = world.by_machine.get(&member.id).map(|machine| &world.machines[*machine]);
        let has_other_node = machine.is_some_and(|machine| machine.node != Some(member.id));
        has_other_node || world.machines.iter().any(|machine| machine.is_outcast && machine.host.name == member.name)
    };
    ring.nodes.iter().filter(|member| !ring.is_lost(member.id)).find(is_dead)
}

/// Begins the transfer of the changes that this version of the ring has staged.
pub(crate) fn begin_transfer(world: &mut World, machine: usize, version: u64) {
    let change = RingChange::BeginTransfer { version, accepts_loss: false };
    world.step(machine, |process, step| process.handle(Message::RingCommit { change, reply: Reply::ignored() }, step));
}

/// Gets the change decided, and then begins the transfer of all staged changes.
fn commit(world: &mut World, machine: usize, change: RingChange) {
    world.trace.count("member changes");
    // The only copy went with the member's disk, so the operator has no choice.
    let accepts_loss = world.plan.rf == 1 && matches!(change, RingChange::Stage(StagedChange::Remove { .. }));
    let has_two_datacentres = world.plan.has_two_datacentres();
    world.step(machine, |process, step| {
        let post = process.post.clone();
        let reply = Reply::new(move |answer: Result<Result<Arc<Ring>, RingError>, Lost>| {
            if let Ok(Ok(ring)) = answer
                && !ring.staged.is_empty()
            {
                // The same holds for a member that was a quorum of its data centre by itself.
                let is_unsure = || matches!(ring.begin_transfer(false), Err(TransferError::TooFewSources { .. }));
                let accepts_loss = accepts_loss || (has_two_datacentres && is_unsure());
                let change = RingChange::BeginTransfer { version: ring.version, accepts_loss };
                post.message(Message::RingCommit { change, reply: Reply::ignored() });
            }
        });
        process.handle(Message::RingCommit { change, reply }, step);
    });
}
