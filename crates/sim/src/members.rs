//! Operators who change the members of the cluster.

use crate::{
    plan::{Command, Fault, FaultKind, MemberCommand, Operation},
    process::Message,
    time::SECOND,
    world::World,
};
use kula_actor::{Lost, Reply};
use kula_clock::Random;
use kula_placement::{Ring, RingNode, StagedChange};
use kula_ring::{RingChange, RingError};
use kula_types::Consistency;
use std::sync::Arc;

/// Plans a change of members at this machine, and commits it.
pub fn change_members(world: &mut World, index: usize, machine: usize, command: MemberCommand) {
    let Some(process) = &world.machines[machine].process else { return };
    let ring = Arc::clone(&process.ring);
    let node_of = |machine: usize| world.machines[machine].process.as_ref().map(|process| process.me.clone());
    let member = |machine: usize| node_of(machine).map(|node| node.id).filter(|node| ring.node(*node).is_some());
    // Each key keeps three copies.
    let planned = ring.staged.iter().filter(|change| matches!(change, StagedChange::Leave { .. })).count();
    let leaving = planned + ring.transfer.as_ref().map_or(0, |transfer| transfer.leaving.len());
    let may_leave = ring.nodes.len() > 3 + leaving;
    let staged = match command {
        MemberCommand::Join { machine } => {
            node_of(machine).filter(|node| ring.node(node.id).is_none()).map(|node| StagedChange::Join { node })
        }
        MemberCommand::Leave { machine } => {
            member(machine).filter(|_| may_leave).map(|node| StagedChange::Leave { node })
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
    };
    world.trace.line(world.now, || format!("op {index}: {command:?} at n{}", machine + 1));
    let change = match (command, staged) {
        (MemberCommand::Abort, _) => RingChange::AbortTransfer,
        (_, Some(staged)) => RingChange::Stage(staged),
        (_, None) => return,
    };
    world.trace.count("member changes");
    world.step(machine, |process, step| {
        let post = process.post.clone();
        let reply = Reply::new(move |answer: Result<Result<Arc<Ring>, RingError>, Lost>| {
            if let Ok(Ok(ring)) = answer
                && !ring.staged.is_empty()
            {
                let change = RingChange::BeginTransfer { version: ring.version, accepts_loss: false };
                post.message(Message::RingCommit { change, reply: Reply::ignored() });
            }
        });
        process.handle(Message::RingCommit { change, reply }, step);
    });
}

/// An operator gives the machine with the lost disk its place again, in some seeds. He may have to try again: a majority must be up.
pub fn replace_lost(faults: &[Fault], operations: &mut Vec<Operation>, random: &mut Random) {
    let lost = faults.iter().find_map(|fault| match fault.kind {
        FaultKind::Wipe { machine } => Some((fault.at + fault.lasts, machine)),
        _ => None,
    });
    let Some((lost_at, machine)) = lost.filter(|_| random.percent(80)) else { return };
    for attempt in 1..=4 {
        let at = lost_at + attempt * (5 * SECOND + random.next() % (10 * SECOND));
        let command = Command::Members(MemberCommand::Replace { machine });
        let (level, within) = (Consistency::Quorum, 5 * SECOND);
        // A machine that did not lose its disk takes the command.
        let asked = usize::from(machine == 0);
        operations.push(Operation { at, client: 0, machine: asked, command, level, within, bytes: 0 });
    }
    operations.sort_by_key(|operation| operation.at);
}
