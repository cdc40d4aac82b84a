//! Simulated nodes write the SSTables that a finalized cluster writes.

use super::Simulation;
use crate::{
    Plan,
    plan::FaultKind,
    time::{MILLISECOND, SECOND},
    world::ScheduledEvent,
};
use kula_storage::engine::sstable::FORMAT_VERSION;
use std::collections::{BTreeMap, BTreeSet};

/// The first bytes of an SSTable's file end with its format (`docs/format/sstable-frame.md`).
const HEAD_BYTES: usize = 8;
/// Seeds of which one has a kill and a new node that flushes.
const SEEDS_MAX: usize = 10;

/// The formats of all SSTables that each machine has while the clients work. Of the plan's faults only kills take place.
fn formats_of(mut plan: Plan) -> BTreeMap<usize, BTreeSet<u16>> {
    plan.faults.retain(|fault| matches!(fault.kind, FaultKind::Kill { .. }));
    let mut simulation = Simulation::new(plan, false);
    assert!(simulation.form());
    let world = &mut simulation.world;
    let (machines, end) = (world.machines.len(), world.now + world.plan.lasts + 10 * SECOND);
    (machines - world.plan.spares..machines).for_each(|machine| world.schedule(0, ScheduledEvent::Start { machine }));
    for index in 0..world.plan.operations.len() {
        world.schedule(world.plan.operations[index].at, ScheduledEvent::Operation { index });
    }
    for index in 0..world.plan.faults.len() {
        world.schedule(world.plan.faults[index].at, ScheduledEvent::Fault { index, begins: true });
    }

    // A merge soon replaces a flushed SSTable, so the disks are read all the time.
    let mut formats = BTreeMap::<usize, BTreeSet<u16>>::new();
    for now in (world.now..end).step_by(usize::try_from(100 * MILLISECOND).unwrap()) {
        simulation.until(now);
        for (number, machine) in simulation.world.machines.iter().enumerate() {
            for (name, _) in machine.disk.files() {
                if let Ok([b'K', b'S', b'S', b'T', _, _, low, high]) =
                    machine.disk.peek(&name, 0, HEAD_BYTES).as_deref()
                {
                    formats.entry(number).or_default().insert(u16::from_le_bytes([*low, *high]));
                }
            }
        }
    }
    formats
}

#[test]
fn each_sstable_has_the_newest_format_also_after_a_kill_and_on_a_node_that_joins() {
    let has_kill = |plan: &Plan| plan.faults.iter().any(|fault| matches!(fault.kind, FaultKind::Kill { .. }));
    let plans = (1..).map(Plan::with_members).filter(|plan| plan.operations.len() > 300 && has_kill(plan));
    let has_new_node_with_sstables = |plan: Plan| {
        let (seed, founders, formats) = (plan.seed, plan.hosts.len() - plan.spares, formats_of(plan));
        assert!(formats.values().flatten().all(|format| *format == FORMAT_VERSION), "seed {seed}: {formats:?}");
        formats.keys().any(|machine| *machine >= founders)
    };
    assert!(plans.take(SEEDS_MAX).any(has_new_node_with_sstables));
}
