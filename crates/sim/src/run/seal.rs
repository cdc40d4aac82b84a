//! The end of a run with rounds: the seal passes the last write.

use super::Simulation;
use crate::{
    seals::sealed_at,
    time::{Micros, SECOND, WALL_START, stamp},
    world::World,
};
use kula_types::{Horizon, TableId};

/// Longest time from the moment when all owners are equal until every table is sealed past that moment.
const SEALS_WITHIN: Micros = 180 * SECOND;

impl Simulation {
    pub(super) fn await_seal(&mut self, has_batch_records: bool) {
        if !self.world.plan.has_seals() || self.is_violated() {
            return;
        }
        let late_writes: usize = self.world.oracle.keys.values().map(|state| state.late.keys.len()).sum();
        (0..late_writes).for_each(|_| self.world.trace.count(crate::late_writes::EVENT));
        self.give_up_lost_hints();
        let date = stamp(WALL_START + i64::try_from(self.world.now).unwrap_or(0));
        let next = |table: TableId| (table, Horizon { epoch: self.world.oracle.seals.of(table).epoch() + 1, date });
        let tables = self.world.oracle.tables.values();
        let wanted: Vec<(TableId, Horizon)> = tables.map(|table| next(table.id)).collect();
        let lagging = |world: &World| wanted.iter().find(|(table, horizon)| lags(world, *table, *horizon)).copied();
        // Most clocks were ahead when a round opened. A horizon never falls, so later rounds wait for its date.
        let is_ahead = |table| self.world.oracle.seals.of(table).opened.is_some_and(|opened| opened.date > date);
        let awaits_date = self.world.time_ahead_max() > 0 && wanted.iter().any(|(table, _)| is_ahead(*table));
        let must_wait = has_batch_records || awaits_date;
        if self.until_so(SEALS_WITHIN, |world| must_wait || lagging(world).is_none() || is_held_up(world)) {
            let is_sealed = lagging(&self.world).is_none();
            self.world.trace.count(if is_sealed {
                "runs sealed to their end"
            } else {
                "forgiven: seals held up for good"
            });
        } else if let Some((table, horizon)) = lagging(&self.world).filter(|_| !self.is_violated()) {
            let seal = self.world.oracle.seals.of(table);
            let what = format!("the seal stands still though all is well: {table} has {seal:?}, not {horizon:?}");
            self.world.oracle.violated(what);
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

/// Whether a member that knows the table has not sealed it at `wanted` yet.
fn lags(world: &World, table: TableId, wanted: Horizon) -> bool {
    let is_enough = |sealed: Horizon| sealed.epoch >= wanted.epoch && sealed.date >= wanted.date;
    let mut knowing = world.running().filter(|(_, process)| process.schema.table(table).is_some());
    knowing.any(|(_, process)| !sealed_at(process, table).is_some_and(is_enough))
}

/// Whether no round can end: a member is lost and not replaced, or has a range that stays incomplete.
fn is_held_up(world: &World) -> bool {
    let is_lost = world.machines.iter().any(|machine| machine.has_new_disk);
    let has_damaged_only_copy = world.plan.rf == 1 && world.machines.iter().any(|machine| machine.wear.is_rotten);
    is_lost || has_damaged_only_copy || !super::repair::not_whole(world).is_empty()
}
