//! The bounds within which a plan's faults can make the cluster's time wrong. Times count from the start of the load.

use super::{Fault, FaultKind, Plan};
use crate::{
    time::{Micros, WALL_START},
    world::World,
};
use std::collections::{BTreeMap, BTreeSet};

impl Plan {
    pub fn has_clock_faults(&self) -> bool {
        self.faults.iter().any(|fault| fault.kind.wrong_clock().is_some())
    }

    /// Whether fewer than half of the clocks are ever wrong.
    pub fn are_most_clocks_right(&self) -> bool {
        self.are_most_clocks_right_until(Micros::MAX)
    }

    pub fn are_most_clocks_right_until(&self, now: Micros) -> bool {
        self.is_minority(&self.begun(now).filter_map(|fault| fault.kind.wrong_clock()).collect())
    }

    /// The longest time by which the cluster's time can lag at `reader`. A clock that is read over a slow link seems to
    /// be behind, which moves the median once such clocks and those that are behind are half of all.
    /// `heard` gives the time in a machine's last frame to the reader, which keeps that reading until the next frame.
    pub fn time_lag_max(&self, reader: usize, now: Micros, heard: impl Fn(usize) -> Micros) -> Micros {
        let (mut behind, mut drifts, mut lag) = (BTreeSet::new(), BTreeMap::new(), 0);
        let read_at = |machine| if machine == reader { now } else { heard(machine).min(now) };
        for Fault { at, lasts, kind } in self.begun(now) {
            match *kind {
                // Frames that were sent before the fault's end delay those behind them.
                FaultKind::Slow { from, to, by } if to == reader && now <= at + lasts + by => {
                    behind.insert(from);
                    lag = lag.max(by);
                }
                FaultKind::ClockJump { machine, by: ..0 } if read_at(machine) <= at + lasts => {
                    _ = behind.insert(machine)
                }
                // A clock that stood still goes on from there, and a drift lasts until the next one.
                FaultKind::ClockFreeze { machine } => _ = behind.insert(machine),
                FaultKind::ClockDrift { machine, ppm } if ppm < 0 || read_at(machine) > *at => {
                    _ = drifts.insert(machine, ppm)
                }
                _ => {}
            }
        }
        behind.extend(drifts.into_iter().filter(|(_, ppm)| *ppm < 0).map(|(machine, _)| machine));
        if self.is_minority(&behind) { 0 } else { lag }
    }

    /// Microseconds by which the cluster's time may have been ahead so far. Values that had expired by then may be gone.
    pub fn time_ahead_max(&self, now: Micros) -> i64 {
        let jump = |fault: &Fault| if let FaultKind::ClockJump { by, .. } = fault.kind { by.max(0) } else { 0 };
        let is_ahead = |fault: &&Fault| jump(fault) > 0 || matches!(fault.kind, FaultKind::ClockDrift { ppm: 1.., .. });
        let ahead = self.begun(now).filter(is_ahead).filter_map(|fault| fault.kind.wrong_clock()).collect();
        if self.is_minority(&ahead) { 0 } else { self.begun(now).map(jump).sum() }
    }

    pub fn are_all_clocks_right_until(&self, now: Micros) -> bool {
        self.begun(now).all(|fault| fault.kind.wrong_clock().is_none())
    }

    fn begun(&self, now: Micros) -> impl Iterator<Item = &Fault> {
        self.faults.iter().filter(move |fault| fault.at <= now)
    }

    fn is_minority(&self, machines: &BTreeSet<usize>) -> bool {
        2 * machines.len() < self.hosts.len() - self.spares
    }
}

impl World {
    pub(crate) fn plan_time(&self) -> Micros {
        self.now - self.load_began
    }

    pub(crate) fn time_ahead_max(&self) -> i64 {
        self.plan.time_ahead_max(self.plan_time())
    }

    pub(crate) fn time_lag_max(&self, reader: usize) -> Micros {
        self.plan.time_lag_max(reader, self.plan_time(), |machine| {
            let heard = self.machines[reader].process.iter().flat_map(|process| &process.peers.clocks);
            let last =
                heard.filter(|(node, _)| self.by_machine.get(*node) == Some(&machine)).map(|(_, time)| time).min();
            let since_start = last.and_then(|time| u64::try_from(time.micros() - WALL_START).ok());
            since_start.unwrap_or(0).saturating_sub(self.load_began)
        })
    }
}
