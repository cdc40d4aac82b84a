//! The end of a run with rounds: the seal passes the last write, first beside the members that stay away, and then everywhere.

use super::Simulation;
use crate::{
    process::Process,
    seals::{purged_at, samples, settled_owners},
    time::{Micros, SECOND, WALL_START, stamp},
    world::World,
};
use kula_placement::Mode;
use kula_schema::Table;
use kula_types::{Horizon, NodeId, Token};
use std::sync::Arc;

/// Longest time from the moment when all owners are equal until every table is sealed past that moment.
const SEALS_WITHIN: Micros = 180 * SECOND;
/// The time allowed for a seal beside absent members, from the end of all other faults.
const BESIDE_ABSENT_WITHIN: Micros = 60 * SECOND;

/// A horizon that a token must reach.
struct Wanted {
    table: Arc<Table>,
    token: Token,
    horizon: Horizon,
}

impl Simulation {
    /// Demands that the absent members hold only their own ranges of ordinary tables. One alone delays no purge either.
    pub(super) fn await_seal_beside_absent(&mut self) {
        let Some(ring) = self.world.moves.ring().filter(|_| self.world.plan.has_seals()) else { return };
        let absent = ring.nodes.iter().filter(|member| self.world.is_absent(member.id)).count();
        let plan = &self.world.plan;
        if plan.has_clock_faults() {
            return;
        }
        // Purges need a majority of each range of the batch log, in each data centre.
        let has_log = absent == 1 && plan.rf >= 3 && !plan.has_two_datacentres() && plan.keeps_all_data();
        let mut wanted = wanted(&self.world);
        wanted.retain(|it| !it.awaits_all_members(&self.world));
        wanted.retain(|it| has_log || !it.may_await_batch());
        let is_reached = |world: &World, it: &Wanted| if has_log { it.is_purged(world) } else { it.is_sealed(world) };
        let mut reached = 0;
        for second in 0..BESIDE_ABSENT_WITHIN / SECOND {
            wanted.retain(|it| !it.is_held(&self.world));
            reached += wanted.extract_if(.., |it| is_reached(&self.world, it)).count();
            if wanted.is_empty() || self.is_violated() {
                break;
            }
            if second % 4 == 0 {
                self.search_log_beside_absent();
            }
            self.until(self.world.now + SECOND);
        }
        if reached > 0 {
            self.world.trace.count("runs sealed beside absent members");
        }
        self.demand(wanted.first(), "its owners are up");
    }

    pub(super) fn await_seal(&mut self, has_batch_records: bool) {
        if !self.world.plan.has_seals() || self.is_violated() {
            return;
        }
        let late_writes: usize = self.world.oracle.keys.values().map(|state| state.late.keys.len()).sum();
        (0..late_writes).for_each(|_| self.world.trace.count(crate::late_writes::EVENT));
        self.give_up_lost_hints();
        let wanted = wanted(&self.world);
        // Most clocks were ahead when a round opened. A horizon never falls, so later rounds wait for its date.
        let is_ahead = |it: &Wanted| {
            self.world.oracle.seals.at(it.table.id, it.token).opened.is_some_and(|opened| opened.date > it.horizon.date)
        };
        let awaits_date = self.world.time_ahead_max() > 0 && wanted.iter().any(is_ahead);
        // A lost member gives no word about its guests, and unreadable records of batches hold purges.
        let has_lost = self.world.machines.iter().any(|machine| machine.has_new_disk);
        let must_purge = !has_lost && !has_batch_records && super::repair::not_whole(&self.world).is_empty();
        let is_due = |world: &World, it: &Wanted| {
            let is_reached = if must_purge { it.is_purged(world) } else { it.is_sealed(world) };
            let must_wait = (has_lost && it.awaits_all_members(world)) || (has_batch_records && it.may_await_batch());
            !(awaits_date || must_wait || is_reached || it.is_held(world))
        };
        self.until_so(SEALS_WITHIN, |world| !wanted.iter().any(|it| is_due(world, it)));
        let is_sealed = wanted.iter().all(|it| it.is_purged(&self.world));
        self.world.trace.count(if is_sealed { "runs sealed to their end" } else { "forgiven: seals held up for good" });
        self.demand(wanted.iter().find(|it| is_due(&self.world, it)), "all is well");
    }

    fn demand(&mut self, lagging: Option<&Wanted>, though: &str) {
        if let Some(Wanted { table, token, horizon }) = lagging.filter(|_| !self.is_violated()) {
            let has = self.world.oracle.seals.samples.get(&(table.id, *token)).map(|it| (it.highest, it.purged));
            let what = format!("{} at {token:?} has {has:?}, not {horizon:?}", table.name);
            self.world.oracle.violated(format!("the seal stands still though {though}: {what}"));
        }
    }

    /// Guests of an owner for which some hint was not kept hold up rounds, until the operator runs `kula hints --healed`.
    fn give_up_lost_hints(&mut self) {
        let machines: Vec<usize> = self.world.running().map(|(machine, _)| machine).collect();
        for machine in machines {
            self.world.step(machine, |process, step| process.hints_healed(step));
        }
    }
}

/// For each sample token of each table: a horizon above all writes so far.
fn wanted(world: &World) -> Vec<Wanted> {
    let date = stamp(WALL_START + i64::try_from(world.now).unwrap_or(0));
    let all = world.oracle.tables.values().flat_map(|table| samples::tokens().map(move |token| (table, token)));
    Vec::from_iter(all.map(|(table, token)| {
        let epoch = world.oracle.seals.at(table.id, token).epoch() + 1;
        Wanted { table: Arc::clone(table), token, horizon: Horizon { epoch, date } }
    }))
}

impl Wanted {
    /// Whether the table's fence needs every member's word about its guests.
    fn awaits_all_members(&self, world: &World) -> bool {
        world.plan.mode != Mode::Strict || (world.plan.has_writes_at_any() && !self.table.outlasts_late_guests())
    }

    /// Whether a batch that lacks a quorum may hold the token.
    fn may_await_batch(&self) -> bool {
        self.table.name.as_str() == crate::row_clients::EVENTS
    }

    fn is_sealed(&self, world: &World) -> bool {
        self.is_reached(world, |process| process.schema.table(self.table.id)?.seal_at(self.token).sealed)
    }

    fn is_purged(&self, world: &World) -> bool {
        self.is_reached(world, |process| purged_at(process, self.table.id, self.token))
    }

    /// Whether each present member that knows the table has the horizon.
    fn is_reached(&self, world: &World, of: impl Fn(&Process) -> Option<Horizon>) -> bool {
        let is_enough = |has: Horizon| has.epoch >= self.horizon.epoch && has.date >= self.horizon.date;
        let present = world.running().filter(|(machine, _)| !world.machines[*machine].is_kept_off);
        let mut knowing = present.filter(|(_, process)| process.schema.table(self.table.id).is_some());
        knowing.all(|(_, process)| of(process).is_some_and(is_enough))
    }

    /// Whether the token moves, has an owner that is absent or damaged, or no majority of the members is left.
    fn is_held(&self, world: &World) -> bool {
        let Some(ring) = world.running().map(|(_, it)| &it.ring).max_by_key(|ring| ring.version) else { return true };
        let not_whole = super::repair::not_whole(world);
        let is_damaged = |machine: &usize| {
            not_whole.contains(machine) || (world.plan.rf == 1 && world.machines[*machine].wear.is_rotten)
        };
        let holds = |owner: &NodeId| world.is_absent(*owner) || world.by_machine.get(owner).is_none_or(is_damaged);
        !super::outage::has_majority(ring, |voter| !world.is_absent(voter))
            || settled_owners(ring, &self.table.keyspace, self.token).is_none_or(|owners| owners.iter().any(holds))
    }
}
