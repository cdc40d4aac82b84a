//! Hedges: a read that takes longer than usual asks another owner as well (`docs/mechanism/read.md`).

use super::{Reading, Stage, line};
use crate::{events::Effect, limits, turn::Turn};
use kula_fault::{Site, buggify};
use kula_replica::Wanted;
use std::time::Duration;

impl Reading {
    pub(super) fn arm_hedge(&mut self, turn: &Turn<'_, '_>) {
        let after = if buggify(Site::HedgeAtOnce) { Duration::from_micros(1) } else { turn.speeds.hedge_after() };
        // A large row is slow on every owner, and a hedge would take the memory that other reads wait for.
        let after = if turn.line.is_first(turn.request) { line::quarter(self.times) } else { after };
        self.hedge_at = match self.repairs_narrowed() {
            true => Some(turn.view.now.after(limits::NARROWED_REPAIR_TIMEOUT.min(line::quarter(self.times)))),
            false if self.is_impatient() => {
                Some(turn.view.now.after(limits::HEDGE_TIMEOUT.min(line::quarter(self.times))))
            }
            false => self.other().map(|_| turn.view.now.after(after)),
        };
    }

    /// Asks another owner as well, because an answer takes longer than usual. This needs budget, unless the read has
    /// already waited for `limits::HEDGE_TIMEOUT` or a quarter of its time.
    pub(super) fn hedge(&mut self, turn: &mut Turn<'_, '_>) {
        let now = turn.view.now;
        if let Some(other) = self.other() {
            let started = self.times.started;
            let timeout = limits::HEDGE_TIMEOUT.min(self.times.deadline.since(started) / 4);
            self.note_slow_owners(turn);
            if turn.speeds.spend() || now.since(started) >= timeout {
                self.ask_as_well(turn, other);
            }
        }
        self.arm_hedge(turn);
    }

    /// Makes later reads avoid the owners whose answers are still awaited.
    pub(super) fn note_slow_owners(&self, turn: &mut Turn<'_, '_>) {
        for owner in self.plan.owners.iter().filter(|owner| owner.is_waiting()) {
            turn.speeds.outwaited(turn.view.now, owner.node, turn.view.now.since(owner.sent_at));
            turn.nearest.lags(turn.view, owner.node);
        }
    }

    /// Asks another owner; the answers to earlier requests still count.
    pub(super) fn ask_as_well(&mut self, turn: &mut Turn<'_, '_>, owner: usize) {
        turn.effects.push(Effect::Hedged);
        if self.stage == Stage::Asking && self.data_owner().is_none() {
            self.request(turn, owner, Wanted::Data);
        } else {
            self.ask_for_more(turn, owner);
        }
    }
}
