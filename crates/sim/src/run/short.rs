//! The episode after a run with rounds: a replica lacks sealed rows, and another node heals, joins, leaves or is replaced
//! (`docs/mechanism/simulation.md`, "Short replicas"). The oracle reads each replica's own storage.

use super::Simulation;
use crate::{
    members,
    oracle::{KeyId, normal},
    plan::MemberCommand,
    time::{MILLISECOND, Micros, SECOND, SimClock},
    world::World,
};
use kula_catalog::Command;
use kula_clock::Random;
use kula_disk::{Disk, DiskError, SimDisk, Survivors, log::Loss};
use kula_fault::Mutant;
use kula_lattice::Partition;
use kula_placement::Mode;
use kula_repair::machine::Event;
use kula_replica::{Restoring, Unfinished};
use kula_storage::engine::Manifest;
use kula_types::{Horizon, Seal, Timestamp};
use std::sync::Arc;

/// The time for a healing or a transfer, and again for the passes after a seal was voided.
const WITHIN: Micros = 120 * SECOND;
const LOOK_EVERY: Micros = 200 * MILLISECOND;
/// A start waits for the last process's lease, and its identity file follows the shards within this time.
const LEASE: Micros = 6 * SECOND;
const EVERYTHING: Horizon = Horizon { epoch: u32::MAX, date: Timestamp::MAX };
const SHARD: &str = "shard-000";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shortfall {
    /// The SSTables of the clients' tables vanish, and no check of the node notices.
    Silent,
    /// A restore has stopped before its first row on so many nodes.
    Restore(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    ShardGoesBack,
    Emptied,
    Replaced,
    Leaves,
    Joins,
}

/// The state of each key when all its owners were equal.
type Expected = Vec<(KeyId, Partition)>;

impl Simulation {
    /// Copies of the machines' disks, for a shard that goes back later. Empty if the plan has no episode.
    pub(super) fn take_images(&self) -> Vec<SimDisk> {
        let plan = &self.world.plan;
        let is_drawn =
            (plan.seed / 2).is_multiple_of(2) || plan.mutant.is_some_and(crate::seals::is_hunted_with_short_replicas);
        let has_episode =
            is_drawn && plan.has_seals() && plan.rf >= 3 && plan.mode == Mode::Strict && plan.keeps_all_data();
        self.world.machines.iter().filter(|_| has_episode).map(|machine| machine.disk.crash(Survivors::All)).collect()
    }

    pub(super) fn play_short_replica(&mut self, images: &[SimDisk]) {
        let Some(ring) = self.world.moves.ring().cloned().filter(|_| !images.is_empty() && !self.is_violated()) else {
            return;
        };
        let random = &mut Random::new(self.world.plan.seed ^ 0x0073_686f_7274);
        let mut machines =
            Vec::from_iter(ring.nodes.iter().filter_map(|it| self.world.by_machine.get(&it.id).copied()));
        if machines.len() < 3 || self.world.plan.has_clock_faults() || self.world.plan.has_two_datacentres() {
            return;
        }
        let turn = random.below(machines.len());
        machines.rotate_left(turn);
        let shortfall = match self.world.plan.mutant {
            Some(Mutant::UnfinishedRestoreIsSource) => Shortfall::Restore(2),
            Some(_) => Shortfall::Silent,
            None => {
                [Shortfall::Silent, Shortfall::Silent, Shortfall::Restore(1), Shortfall::Restore(2)][random.below(4)]
            }
        };
        let waiting = self.world.running().find(|(_, process)| process.ring.is_none()).map(|(machine, _)| machine);
        let mut changes = vec![Change::Emptied, Change::Replaced];
        // A healing under a void seal keeps deleted values, and with two unfinished replicas one more loss is a quorum.
        match shortfall {
            Shortfall::Silent => changes.extend([Change::ShardGoesBack; 2]),
            Shortfall::Restore(1) => {}
            Shortfall::Restore(_) => changes.clear(),
        }
        changes.extend(members::may_leave(&ring).then_some(Change::Leaves));
        changes.extend(waiting.map(|_| Change::Joins));
        let (change, other) = (changes.get(random.below(changes.len().max(1))).copied(), machines[2]);
        self.world
            .trace
            .line(self.world.now, || format!("{shortfall:?} at n{}, {change:?} at n{}", machines[0] + 1, other + 1));
        self.world.oracle.seals.has_short_replica = true;
        let expected = self.expected(other);
        let short_max = usize::from(shortfall == Shortfall::Silent);
        match shortfall {
            Shortfall::Silent => self.lose_sstables(machines[0]),
            Shortfall::Restore(count) => self.stop_restore(&machines[..count], other),
        }
        match change {
            Some(Change::ShardGoesBack) => self.put_shard_back(other, images.get(other)),
            Some(Change::Emptied) => {
                self.world.machines[other].wear.accepts_loss = true;
                self.lose_sstables(other);
            }
            Some(Change::Replaced) => {
                self.world.wipe(other);
                self.world.start(other);
                self.change_members(machines[1], MemberCommand::Replace { machine: other }, &expected, short_max);
            }
            Some(Change::Leaves) => {
                self.change_members(machines[1], MemberCommand::Leave { machine: other }, &expected, short_max)
            }
            Some(Change::Joins) => {
                let join = MemberCommand::Join { machine: waiting.unwrap_or(other) };
                self.change_members(machines[1], join, &expected, short_max);
            }
            None => {}
        }
        self.await_end(&expected, short_max);
        self.world.trace.count("episodes with a short replica");
    }

    fn expected(&self, machine: usize) -> Expected {
        let held = |key: KeyId| {
            let owner = *self.world.owners(machine, key.0, &key.1).first()?;
            let held = self.world.machines[owner].process.as_ref()?.holds(key.0, &key.1).ok()?;
            Some((key, normal(&held)))
        };
        self.keys_in_the_end().into_iter().filter_map(held).collect()
    }

    /// Stops a machine, takes the SSTables of the clients' tables out of its manifests, and starts it again.
    fn lose_sstables(&mut self, machine: usize) {
        let Some(process) = &self.world.machines[machine].process else { return };
        let live = process.storage.shards.iter().flat_map(|shard| shard.shard().live());
        let of_clients = live.filter(|meta| self.world.oracle.tables.contains_key(&meta.table));
        let files = Vec::from_iter(of_clients.map(|meta| meta.file.to_string()));
        self.world.end_process(machine, true);
        let of = &self.world.machines[machine];
        let names = of.disk.files().into_iter().map(|(name, _)| name);
        let is_lost = |name: &String| name.starts_with("shard-") && files.iter().any(|file| name.contains(file));
        let removed = names.filter(is_lost).try_for_each(|name| of.disk.unlink(&name));
        let clock = SimClock::new(0, of.wall.at(self.world.now));
        let opened = kula_storage::open(Arc::new(of.disk.clone()), &of.host.storage, &clock, Loss::Accept).map(drop);
        if removed.is_err() || opened.is_err() {
            return self.world.oracle.violated(format!("the simulator cannot remove SSTables: {removed:?} {opened:?}"));
        }
        of.disk.kill();
        self.world.oracle.destroyed(machine);
        self.world.start(machine);
    }

    /// Leaves these machines as a restore does that has stopped there, and has finished on all others.
    fn stop_restore(&mut self, unfinished: &[usize], finished: usize) {
        let tables = Vec::from_iter(self.world.oracle.tables.keys().copied());
        // No round runs beside an unfinished restore, so none ends the void before the episode does.
        let given_up = Some(crate::time::stamp(self.world.machines[finished].wall.at(self.world.now + 4 * WITHIN)));
        if let Err(error) = self.change(finished, Command::advance_seals(tables, Seal { given_up, ..Seal::default() }))
        {
            return self.world.oracle.violated(format!("a healed cluster does not void its seals: {error:?}"));
        }
        for &machine in unfinished {
            self.lose_sstables(machine);
            let behind = Event::Restoring(Restoring { of_cluster: Some(Unfinished::Behind), ..Restoring::default() });
            self.world.step(machine, |process, step| process.handle(behind.into(), step));
        }
    }

    /// The start must notice the older shard. The operator then accepts the loss.
    fn put_shard_back(&mut self, machine: usize, image: Option<&SimDisk>) {
        let generation = |disk: &SimDisk| Some(Manifest::read(disk, 0).ok()??.generation);
        let stored = generation(&self.world.machines[machine].disk.crash(Survivors::All));
        let Some(image) = image.filter(|image| generation(image).is_some_and(|old| Some(old) < stored)) else { return };
        self.until(self.world.now + LEASE);
        self.world.end_process(machine, true);
        if let Err(error) = replace_folder(&self.world.machines[machine].disk, image) {
            return self.world.oracle.violated(format!("the simulator cannot put a shard back: {error}"));
        }
        self.world.machines[machine].wear.has_older_shard = true;
        self.world.start(machine);
        if self.world.machines[machine].process.is_some() {
            self.world.oracle.violated(format!("n{} starts with a shard that is older than it", machine + 1));
        }
    }

    /// Repeats an operator's command until its transfer has begun.
    fn change_members(&mut self, machine: usize, command: MemberCommand, expected: &Expected, short_max: usize) {
        let (version, end) = (self.world.moves.ring().map_or(0, |ring| ring.version), self.world.now + WITHIN);
        let has_begun = |world: &World| world.moves.rings_since(version).any(|ring| ring.transfer.is_some());
        while !has_begun(&self.world) && self.world.now < end && !self.is_violated() {
            let staged =
                self.world.machines[machine].process.as_ref().filter(|process| !process.ring.staged.is_empty());
            match staged.map(|process| process.ring.version) {
                Some(version) => members::begin_transfer(&mut self.world, machine, version),
                None => members::change_members(&mut self.world, 0, machine, command),
            }
            self.watch(2 * SECOND, expected, short_max, has_begun);
        }
    }

    /// Each node must count again, and a replica that was found to be short must get all rows of that table.
    fn await_end(&mut self, expected: &Expected, short_max: usize) {
        self.watch(2 * LEASE, expected, short_max, |_| false);
        let is_over = |world: &World| {
            let is_behind = |process: &crate::process::Process| {
                process.schema.tables().any(|table| process.restoring().is_behind(table.id))
            };
            super::repair::not_whole(world).is_empty()
                && world.running().all(|(_, process)| process.ring.transfer.is_none() && !is_behind(process))
        };
        if !self.watch(WITHIN, expected, short_max, is_over) && !self.is_violated() {
            return self
                .world
                .oracle
                .violated("a healing, a transfer or a restore beside a short replica does not end".into());
        }
        let voided = self.world.oracle.seals.voided.clone();
        let found = Vec::from_iter(expected.iter().filter(|(key, _)| voided.contains(&key.0)).cloned());
        let is_mended = |world: &World| wrong_in(world, &found, 0).is_none();
        if !self.watch(WITHIN, expected, short_max, is_mended) && !self.is_violated() {
            let wrong = wrong_in(&self.world, &found, 0).unwrap_or_default();
            self.world.oracle.violated(format!("a voided seal leaves a replica short: {wrong}"));
        }
    }

    /// As `until_so`, and judges the replicas meanwhile.
    fn watch(&mut self, within: Micros, expected: &Expected, short_max: usize, is_so: impl Fn(&World) -> bool) -> bool {
        let end = self.world.now + within;
        while !self.is_violated() {
            wrong_in(&self.world, expected, short_max).into_iter().for_each(|wrong| self.world.oracle.violated(wrong));
            if is_so(&self.world) || self.world.now >= end {
                break;
            }
            self.until(self.world.now + LOOK_EVERY);
        }
        is_so(&self.world)
    }
}

/// The first key that has a deleted value on an owner, or of which more than `short_max` owners count and lack a value.
fn wrong_in(world: &World, expected: &Expected, short_max: usize) -> Option<String> {
    let ring = world.moves.ring()?;
    expected.iter().find_map(|(key, expected)| {
        let (table, token) = (world.oracle.tables.get(&key.0)?, ring.token(&key.1));
        let sets = ring.owner_sets(ring.settings(&table.keyspace)?, token);
        let owners = if ring.phase(token) == kula_placement::Phase::New { sets.after } else { sets.before };
        let mut short = Vec::new();
        for (machine, process) in world.running().filter(|(_, process)| owners.contains(&process.node)) {
            let Some(held) = process.holds(key.0, &key.1).ok().filter(|_| !process.restoring().is_behind(key.0)) else {
                continue;
            };
            let held = normal(&held);
            if !held.tombstones_for_stale(expected, EVERYTHING).is_empty() {
                return Some(format!("n{} has a deleted value of {:?} again: {held:?}", machine + 1, key.1));
            }
            short.extend((!expected.tombstones_for_stale(&held, EVERYTHING).is_empty()).then_some(machine + 1));
        }
        (short.len() > short_max).then(|| format!("the replicas {short:?} count, and lack a value of {:?}", key.1))
    })
}

fn replace_folder(disk: &SimDisk, image: &SimDisk) -> Result<(), DiskError> {
    let of_shard = |disk: &SimDisk| disk.files().into_iter().filter(|(name, _)| name.starts_with(SHARD));
    of_shard(disk).try_for_each(|(name, _)| disk.unlink(&name))?;
    for (name, bytes) in of_shard(image) {
        let file = disk.create(&name)?;
        file.write_at(&image.peek(&name, 0, usize::try_from(bytes).unwrap_or(usize::MAX))?, 0)?;
        file.sync_all()?;
    }
    disk.sync_dir(SHARD)
}
