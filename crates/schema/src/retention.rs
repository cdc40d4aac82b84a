//! The purge horizon of a table whose timestamps come from clients (ADR 0027).
//!
//! A round purges the epochs that an earlier round had sealed at least `gc_grace_seconds` before its own horizon. Every write
//! that arrived within a tombstone's grace is then fenced, and hidden at all replicas.

use crate::{Table, TableKind, canonical::Canonical, limits, seal_state::SealState, seals::SealRules};
use kula_types::{Horizon, Seal, Timestamp, span::signed_micros};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Invariant: each round leaves the value equal or makes it greater, so the join is the maximum.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Retention {
    purged: Horizon,
    /// Some sealed rounds whose grace still runs, each with the time of its end.
    rounds: Vec<Horizon>,
}

impl Retention {
    pub(crate) fn new(purged: Horizon) -> Box<Retention> {
        Box::new(Retention { purged, rounds: Vec::new() })
    }

    /// The purge horizon, and then the remembered rounds.
    pub(crate) fn horizons(&self) -> impl Iterator<Item = &Horizon> {
        [&self.purged].into_iter().chain(&self.rounds)
    }

    pub(crate) fn of_horizons(horizons: &[Horizon]) -> Option<Box<Retention>> {
        horizons.split_first().map(|(purged, rounds)| Box::new(Retention { purged: *purged, rounds: rounds.to_vec() }))
    }

    pub(crate) fn round_ended(&self) -> Option<Timestamp> {
        Some(self.rounds.last()?.date)
    }

    /// Purges the remembered rounds whose grace has ended by the horizon.
    fn ripen(&mut self, sealed: Horizon, grace: Duration) {
        let date = sealed.date.saturating_sub(grace);
        let ripe = self.rounds.iter().filter(|round| round.date <= date).map(|round| round.epoch);
        let epoch = ripe.fold(self.purged.epoch, u32::max);
        self.purged = Horizon { epoch, date: date.max(self.purged.date) };
        self.rounds.retain(|round| round.epoch > epoch);
    }

    /// Remembers the first round in each part of the grace. The parts lie on a fixed grid of time, so ranges that were held
    /// and tables that are new come to remember the same rounds as the others.
    fn remember(&mut self, round: Horizon, grace: Duration) {
        let part = |it: &Horizon| it.date.micros().checked_div_euclid(signed_micros(grace / limits::ROUNDS_PER_GRACE));
        let is_first = self.rounds.last().and_then(part).is_none_or(|last| Some(last) != part(&round));
        if is_first && self.horizons().all(|it| it.epoch < round.epoch) && self.rounds.len() < limits::ROUNDS_MAX {
            self.rounds.push(round);
        }
    }

    /// Whether a stored value purges nothing that is unsealed.
    pub(crate) fn is_within(&self, seal: Seal) -> bool {
        let is_sealed = |it: &Horizon| seal.sealed.is_some_and(|sealed| it.epoch <= sealed.epoch);
        self.rounds.len() <= limits::ROUNDS_MAX && is_sealed(&self.purged) && self.rounds.iter().all(is_sealed)
    }

    pub(crate) fn hashed(&self, hash: Canonical) -> Canonical {
        self.horizons().fold(hash, |hash, horizon| {
            hash.text("retention").number(horizon.epoch.into()).number(horizon.date.micros().cast_unsigned())
        })
    }
}

impl Table {
    /// Whether clients may give the timestamps of the table's writes.
    pub fn takes_timestamps(&self) -> bool {
        self.kind == TableKind::Lww && !self.has_entries()
    }

    /// The horizon below which tombstones are left out of reads and dropped from disk; the lowest, if it differs by token.
    pub fn purged(&self) -> Option<Horizon> {
        self.retention.as_ref().map(|retention| retention.purged).or(self.seal.sealed)
    }

    /// The end of the last round that the table remembers; None if its tombstones need no further round.
    pub fn round_ended(&self) -> Option<Timestamp> {
        self.divided_seal.as_ref().map_or_else(|| self.retention.as_ref()?.round_ended(), |it| it.round_ended)
    }
}

impl SealState {
    pub fn purged(&self) -> Option<Horizon> {
        self.retention.as_ref().map(|retention| retention.purged).or(self.seal.sealed)
    }

    /// Joins a seal. If `sealed` rises, the purge horizon moves too, and the grace of the epochs below `remembers` begins `now`.
    pub fn end_round(&mut self, seal: Seal, remembers: Option<u32>, rules: SealRules, now: Timestamp) {
        let is_retained = rules.takes_timestamps || self.retention.is_some();
        if let Some(sealed) = seal.sealed.filter(|_| is_retained && seal.sealed > self.seal.sealed) {
            let purged = self.purged().unwrap_or(Horizon { epoch: 0, date: Timestamp::MIN });
            let retention = self.retention.get_or_insert_with(|| Retention::new(purged));
            retention.ripen(sealed, rules.grace);
            if let Some(epoch) = remembers {
                retention.remember(Horizon { epoch: epoch.min(sealed.epoch), date: now }, rules.grace);
            }
        }
        self.seal.join(seal);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn at(seconds: u32) -> Timestamp {
        Timestamp::from_micros(i64::from(seconds) * 1_000_000).unwrap()
    }

    proptest! {
        /// A round takes 1 s, and begins at least one interval of 10 s after the last.
        #[test]
        fn an_epoch_is_purged_by_a_later_round_after_its_grace_and_not_much_later(
            grace in prop_oneof![Just(0u32), 0..400u32],
            pauses in prop::collection::vec(0..20u32, 1..80),
        ) {
            let mut retention = Retention { purged: Horizon { epoch: 0, date: Timestamp::MIN }, rounds: Vec::new() };
            let mut ends = vec![1_000];
            for (epoch, pause) in (1..).zip(pauses) {
                let (before, horizon) = (retention.clone(), ends[ends.len() - 1] + pause);
                ends.push(horizon + 11);
                retention.ripen(Horizon { epoch, date: at(horizon) }, Duration::from_secs(grace.into()));
                retention.remember(Horizon { epoch, date: at(horizon + 11) }, Duration::from_secs(grace.into()));
                let purged = retention.purged.epoch;
                prop_assert!(retention >= before && purged < epoch && retention.rounds.len() <= 6);
                prop_assert!(purged == 0 || ends[purged as usize] + grace <= horizon);
                prop_assert!(ends[purged as usize + 1] + grace + grace / 4 + 31 > horizon);
                prop_assert!(grace > 0 || purged == epoch - 1);
            }
        }
    }
}
