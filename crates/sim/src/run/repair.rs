//! The end of a run with anti-entropy: ranges become whole and owners equal, though nobody reads.

use super::Simulation;
use crate::{
    oracle::{KeyId, holds_the_same},
    process::Process,
    time::{Micros, SECOND},
    world::World,
};
use kula_actor::Reply;
use kula_repair::{Heal, machine::Event};

/// Longest time from the last fault until all ranges are whole, and from then until all owners are equal (promise P8).
const WITHIN: Micros = 60 * SECOND;
/// Time that the operator gives each step of a scrub.
const SCRUB_STEP: Micros = 10 * SECOND;

impl Simulation {
    /// Waits until no range is incomplete. Where too few whole owners are left, the operator accepts the loss.
    pub(super) fn make_whole(&mut self) {
        if !self.world.plan.has_repair() || self.within(|world| not_whole(world).is_empty()) {
            return;
        }
        let (world, machines) = (&self.world, not_whole(&self.world));
        let is_sound = |(index, machine): (usize, &crate::world::Machine)| {
            machines.contains(&index) || !(machine.is_outcast || machine.wear.is_rotten)
        };
        if machines.len() == 1 && world.plan.rf > 1 && world.machines.iter().enumerate().all(is_sound) {
            let process = world.machines[machines[0]].process.as_ref();
            let ranges =
                process.and_then(|process| process.repair.as_ref()).map(|repair| repair.incomplete().cause.clone());
            let what = format!("n{} is not whole though all other owners are: {ranges:?}", machines[0] + 1);
            return self.world.oracle.violated(what);
        }
        for machine in machines {
            self.accept_loss(machine);
        }
        // Damaged blocks stay unknown, because only a scrub gives them up.
        self.within(|world| not_whole(world).iter().all(|machine| world.machines[*machine].wear.is_rotten));
        self.until(self.world.now + 2 * SECOND);
    }

    fn accept_loss(&mut self, machine: usize) {
        let heal = Event::Heal(Heal { table: None, accepts_loss: true, reply: Reply::ignored() });
        self.world.step(machine, |process, step| process.handle(heal.into(), step));
    }

    /// A partition whose only copy is damaged cannot move, so the operator runs `kula scrub`, and then again with
    /// `--accept-loss`. Returns false if no such partition is moving.
    pub(super) fn give_up_only_copies(&mut self) -> bool {
        let holds_up_move = |(machine, process): &(usize, &Process)| {
            self.world.plan.rf == 1
                && self.world.machines[*machine].wear.is_rotten
                && self.world.running().any(|(_, member)| member.is_told_of_damage_at(process.node))
        };
        let Some((machine, _)) = self.world.running().find(holds_up_move) else { return false };
        self.world.trace.count("only copies given up for a transfer");
        // A restart empties the cache, in which a damaged block may still be readable.
        self.world.end_process(machine, false);
        self.world.heal();
        self.until(self.world.now + SCRUB_STEP);
        self.world.step(machine, |process, step| process.scrub(false, step));
        self.until(self.world.now + SCRUB_STEP);
        self.accept_loss(machine);
        self.until(self.world.now + SCRUB_STEP);
        let keys = self.unreadable_keys(machine);
        let ring = self.world.moves.ring();
        let places = Vec::from_iter(keys.iter().map(|key| (key, ring.map(|it| it.partition(it.token(&key.1))))));
        self.world.trace.line(self.world.now, || format!("n{} gives up keys, by partition: {places:?}", machine + 1));
        keys.iter().for_each(|key| self.world.oracle.damaged(machine, key));
        self.world.moves.forget(&keys);
        self.world.losses += 1;
        self.world.step(machine, |process, step| process.scrub(true, step));
        self.until(self.world.now + SCRUB_STEP);
        true
    }

    fn unreadable_keys(&self, machine: usize) -> Vec<KeyId> {
        self.world.oracle.keys.keys().filter(|key| !self.can_read(machine, key)).cloned().collect()
    }

    pub(super) fn await_equal_owners(&mut self) {
        if self.world.plan.has_repair() && !self.is_violated() {
            let keys = self.keys_in_the_end();
            let are_equal = |world: &World| !keys.iter().any(|key| differs(world, key));
            let are_equal =
                self.within(are_equal) || (self.reset_links_after_row_writes(&keys) && self.within(are_equal));
            if !are_equal && !self.is_violated() {
                let key = keys.iter().find(|key| differs(&self.world, key));
                self.world.oracle.violated(format!("owners stay different though nothing is wrong: {key:?}"));
            }
        }
    }

    /// `rows::write` passes over owners without a hint, which a real coordinator does only by dying. Its dates are old, so in a
    /// held range, passes compare its rows only after the change of links that such a death brings. Returns false if anything
    /// else differs, or if neither an absent member nor guests with lost hints hold ranges (`--seals --seed 910009`).
    fn reset_links_after_row_writes(&mut self, keys: &[KeyId]) -> bool {
        let mut processes = self.world.machines.iter_mut().filter_map(|machine| machine.process.as_mut());
        let has_stranded_guests = processes.any(|process| process.has_guests_with_lost_hints());
        let world = &self.world;
        let is_member = |machine: usize| !world.machines[machine].is_outcast;
        let is_held = has_stranded_guests
            || world.running().any(|(machine, it)| is_member(machine) && has_absent_member(world, it));
        if !is_held || !keys.iter().filter(|key| differs(world, key)).all(|key| crate::rows::is_key(&key.1)) {
            return false;
        }
        let count = world.machines.len();
        (0..count).for_each(|one| (0..one).for_each(|other| self.world.reset_link(one, other)));
        true
    }

    /// As `until_so`, for a condition that is costly to look at.
    fn within(&mut self, is_so: impl Fn(&World) -> bool) -> bool {
        let end = self.world.now + WITHIN;
        while !is_so(&self.world) {
            if self.world.now >= end || self.is_violated() {
                return self.is_violated();
            }
            self.until(self.world.now + 2 * SECOND);
        }
        true
    }
}

/// Whether the ring of this process names a member that does not run.
fn has_absent_member(world: &World, process: &Process) -> bool {
    process.ring.nodes.iter().any(|member| world.running().all(|(_, it)| it.node != member.id))
}

pub(super) fn not_whole(world: &World) -> Vec<usize> {
    let has_ranges =
        |process: &Process| process.repair.as_ref().is_some_and(|it| !it.incomplete().partitions.is_empty());
    let members = world.running().filter(|(machine, _)| !world.machines[*machine].is_outcast);
    members.filter(|(_, process)| has_ranges(process)).map(|(machine, _)| machine).collect()
}

/// Whether two owners that can read the key hold different states.
fn differs(world: &World, key: &KeyId) -> bool {
    let Some((first, _)) = world.running().find(|(machine, _)| !world.machines[*machine].is_outcast) else {
        return false;
    };
    let owners = world.owners(first, key.0, &key.1).into_iter().map(|owner| &world.machines[owner]);
    let running = owners.filter(|owner| !owner.is_outcast).filter_map(|owner| owner.process.as_ref());
    let Some(state) = world.oracle.keys.get(key) else { return false };
    let held = running.filter_map(|process| process.holds(key.0, &key.1).ok());
    let held: Vec<_> = held.map(|held| state.purged(&held)).collect();
    held.windows(2).any(|two| !holds_the_same(&two[0], &two[1]))
}
