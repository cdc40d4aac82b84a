//! The purge horizon of a table whose timestamps come from clients (ADR 0027).
//!
//! A round purges the epochs that an earlier round had sealed at least `gc_grace_seconds` before its own horizon. Every write
//! that arrived within a tombstone's grace is then fenced, and hidden at all replicas.

use crate::{Schema, Table, TableKind, canonical::Canonical, limits};
use kula_types::{Horizon, Seal, TableId, Timestamp, span::micros};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Invariant: each round leaves the value equal or makes it greater, so the join is the maximum.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Retention {
    purged: Horizon,
    /// Some sealed rounds whose grace still runs, each with the time of its end.
    rounds: Vec<Horizon>,
}

impl Retention {
    fn advance(&mut self, sealed: Horizon, grace: Duration, now: Timestamp) {
        let date = sealed.date.saturating_sub(grace);
        let ripe = self.rounds.iter().filter(|round| round.date <= date).map(|round| round.epoch);
        let epoch = ripe.fold(self.purged.epoch, u32::max);
        self.purged = Horizon { epoch, date: date.max(self.purged.date) };
        self.rounds.retain(|round| round.epoch > epoch);
        let is_apart =
            |last: &Horizon| now.micros().abs_diff(last.date.micros()) >= micros(grace / limits::ROUNDS_PER_GRACE);
        if self.rounds.last().is_none_or(is_apart) && self.rounds.len() < limits::ROUNDS_MAX {
            self.rounds.push(Horizon { epoch: sealed.epoch, date: now });
        }
    }

    /// Whether a stored value purges nothing that is unsealed.
    pub(crate) fn is_within(&self, seal: Seal) -> bool {
        let is_sealed = |it: &Horizon| seal.sealed.is_some_and(|sealed| it.epoch <= sealed.epoch);
        self.rounds.len() <= limits::ROUNDS_MAX && is_sealed(&self.purged) && self.rounds.iter().all(is_sealed)
    }

    pub(crate) fn hashed(&self, hash: Canonical) -> Canonical {
        [&self.purged].into_iter().chain(&self.rounds).fold(hash, |hash, horizon| {
            hash.text("retention").number(horizon.epoch.into()).number(horizon.date.micros().cast_unsigned())
        })
    }
}

impl Table {
    /// Whether clients may give the timestamps of the table's writes.
    pub fn takes_timestamps(&self) -> bool {
        self.kind == TableKind::Lww && !self.has_entries()
    }

    /// The horizon below which tombstones are left out of reads and dropped from disk.
    pub fn purged(&self) -> Option<Horizon> {
        self.retention.as_ref().map(|retention| retention.purged).or(self.seal.sealed)
    }

    /// The end of the last round that the table remembers; None if its tombstones need no further round.
    pub fn round_ended(&self) -> Option<Timestamp> {
        Some(self.retention.as_ref()?.rounds.last()?.date)
    }
}

impl Schema {
    /// As `advance_seals`, in a cluster whose rows carry epochs: a round that is sealed `now` also moves the purge horizons.
    pub fn advance_seals_at(&self, tables: &[TableId], seal: Seal, now: Timestamp) -> Schema {
        self.changing(tables, |table| {
            let is_retained = table.takes_timestamps() || table.retention.is_some();
            if let Some(sealed) = seal.sealed.filter(|_| is_retained && seal.sealed > table.seal.sealed) {
                let purged = table.purged().unwrap_or(Horizon { epoch: 0, date: Timestamp::MIN });
                let retention =
                    table.retention.get_or_insert_with(|| Box::new(Retention { purged, rounds: Vec::new() }));
                retention.advance(sealed, table.options.grace(), now);
            }
            table.seal.join(seal);
        })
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
                retention.advance(Horizon { epoch, date: at(horizon) }, Duration::from_secs(grace.into()), at(horizon + 11));
                let purged = retention.purged.epoch;
                prop_assert!(retention >= before && purged < epoch && retention.rounds.len() <= 6);
                prop_assert!(purged == 0 || ends[purged as usize] + grace <= horizon);
                prop_assert!(ends[purged as usize + 1] + grace + grace / 4 + 31 > horizon);
                prop_assert!(grace > 0 || purged == epoch - 1);
            }
        }
    }
}
