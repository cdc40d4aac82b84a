//! Anti-entropy in a simulated cluster: which seeds have it, and what the oracle concludes from its events.

use crate::{oracle::KeyId, plan::Plan, process::Process, world::World};
use kula_disk::log::Loss;
use kula_fault::Mutant;
use kula_repair::{CompareError, RepairConfig, machine::Note};
use std::time::Duration;

impl Plan {
    /// Turns anti-entropy on, with an interval of a few seconds. Without it the other mechanisms must suffice, and it hides
    /// none of their mistakes.
    pub(crate) fn set_repair(&mut self, is_on: bool) {
        let interval = Duration::from_secs(3 + self.seed / 2 % 8 * 3);
        let config = RepairConfig { interval, seal_every: None, ..RepairConfig::default() };
        self.hosts.iter_mut().for_each(|host| host.repair = is_on.then_some(config));
    }

    pub fn has_repair(&self) -> bool {
        self.hosts.iter().any(|host| host.repair.is_some())
    }
}

pub fn is_hunted_with_repair(mutant: Mutant) -> bool {
    matches!(mutant, Mutant::LeafNotMarked | Mutant::IncompleteServed | Mutant::RepairOneWay)
}

/// A member that has accepted a loss must refuse every read.
pub fn started(world: &mut World, machine: usize, process: &Process, loss: Loss) {
    if loss == Loss::Accept && world.plan.rf == 1 {
        // No other replica knows of the deletes that this one has lost.
        let is_only_holder = |state: &&mut crate::oracle::KeyState| state.ever.keys().eq([&machine]);
        for state in world.oracle.keys.values_mut().filter(is_only_holder) {
            if !std::mem::take(&mut state.sealed_tombstones).is_empty() {
                world.trace.count("forgiven: deletes lost with their only copy");
            }
        }
    }
    world.oracle.seals.has_older_disk &= loss != Loss::Accept;
    crate::seals::schema_changed(world, machine, &process.ring, &process.schema);
    if loss == Loss::Accept && process.repair.is_some() && process.ring.nodes.len() > 1 {
        world.trace.count("starts with incomplete ranges");
        if kula_fault::inside(|| world.oracle.keys.keys().any(|(table, key)| process.holds(*table, key).is_ok())) {
            world.oracle.violated(format!("n{} has accepted a loss, and answers reads at once", machine + 1));
        }
    }
}

pub fn noted(world: &mut World, machine: usize, note: Note) {
    let name = machine + 1;
    match note {
        Note::Compared { peer, totals, failure } => {
            let peer = world.by_machine.get(&peer).map_or(0, |machine| machine + 1);
            world.trace.count("comparisons");
            if totals.differences > 0 || failure.is_some() {
                world.trace.add("differences mended", totals.differences);
                world.trace.line(world.now, || format!("n{name} compared with n{peer}: {totals}; {failure:?}"));
            }
            if let Some(failure @ (CompareError::Invalid | CompareError::Endless)) = failure {
                world.oracle.violated(format!("n{name} gives n{peer} up, which does not lie: {failure}"));
            }
        }
        Note::Whole { table, tokens, is_given_up } => {
            world.trace.count(if is_given_up { "ranges given up" } else { "ranges made whole" });
            world.trace.line(world.now, || format!("n{name} is whole in {} spans of {table}", tokens.spans().len()));
            let Some(process) =
                world.machines[machine].process.as_ref().filter(|_| world.machines[machine].wear.is_rotten)
            else {
                return;
            };
            // A write that only a damaged block had is gone.
            let is_within = |key: &&KeyId| key.0 == table && tokens.contains(process.ring.token(&key.1));
            let keys: Vec<KeyId> = world.oracle.keys.keys().filter(is_within).cloned().collect();
            keys.iter().for_each(|key| world.oracle.damaged(machine, key));
            world.moves.forget(&keys);
            world.oracle.hints_unproved(machine);
            world.losses += 1;
        }
        Note::SealBlocked(blocked) => {
            let member = world.by_machine.get(&blocked.member).map_or(0, |machine| machine + 1);
            world.trace.line(world.now, || format!("n{name}'s round waits for n{member}: {:?}", blocked.by));
        }
        Note::Held { member, cause } => {
            let member = world.by_machine.get(&member).map_or(0, |machine| machine + 1);
            world.trace.line(world.now, || format!("n{name}'s round waits for n{member}: {cause:?}"));
        }
        Note::Read { unsealed_bytes, .. } => world.trace.add("unsealed bytes compared", unsealed_bytes),
        Note::Voided { table, short } => {
            world.trace.count("seals voided");
            world.trace.line(world.now, || format!("n{name} voids the seal of {table} for {short:?}"));
            world.oracle.seals.voided.insert(table);
            if !world.oracle.seals.has_short_replica && !world.plan.may_lose_unnoticed() {
                world.oracle.violated(format!("n{name} voids a seal of {table}, though no replica is short"));
            }
        }
        Note::Restored { .. } | Note::Pulled { .. } | Note::Trees { .. } | Note::Sealed { .. } => {}
    }
}
