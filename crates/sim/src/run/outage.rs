//! Members that stay down through all transfers of a run, which must end without them.

use super::{DRAINS_WITHIN, Simulation};
use crate::{time::SECOND, world::World};

impl Simulation {
    pub(super) fn begin_outage(&mut self) {
        for machine in self.world.plan.absent.clone() {
            self.world.end_process(machine, true);
            self.world.machines[machine].is_kept_off = true;
        }
    }

    /// Demands the end of the transfer, now that all other faults are over. The absent members then return with their old ring.
    pub(super) fn end_outage(&mut self) {
        if self.world.plan.absent.is_empty() {
            return;
        }
        if !self.until_so(DRAINS_WITHIN, |world| !must_go_on(world)) && !self.is_violated() {
            self.world.oracle.violated("a transfer waits for absent members that it does not need".into());
        }
        self.world.machines.iter_mut().for_each(|machine| machine.is_kept_off = false);
        self.world.heal();
        self.until(self.world.now + 10 * SECOND);
    }
}

/// Whether a transfer is under way that has all that it needs.
fn must_go_on(world: &World) -> bool {
    let Some(ring) = world.moves.ring().filter(|ring| ring.transfer.is_some()) else { return false };
    let is_up = |node| world.by_machine.get(&node).is_some_and(|machine| !world.machines[*machine].is_kept_off);
    let has_majority = 2 * ring.voters().into_iter().filter(|node| is_up(*node)).count() > ring.voters().len();
    has_majority && ring.awaited(&is_up).nodes.is_empty()
}
