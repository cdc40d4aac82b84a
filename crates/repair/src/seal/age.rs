//! How old the seals are, and which share of the tokens has fallen behind. Pure, and alike on every node that has the schema.

use super::is_in_rounds;
use crate::limits;
use kula_placement::Ring;
use kula_schema::{Schema, Table};
use kula_types::{Map, Name, Seal, Timestamp};
use kula_wire::verbs::{round::Cause, seal::Blocker};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The circumstances under which a node judges seals.
#[derive(Clone, Copy, Debug)]
pub struct Watch {
    pub now: Timestamp,
    /// `repair.seal_every`; None if it is off.
    pub interval: Option<Duration>,
    /// The time for which this node has run.
    pub running: Duration,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct SealAge {
    /// The age of the oldest range's seal. A range without one counts from the creation of its table or the start of this node.
    pub oldest: Duration,
    /// Whether the oldest seal is older than healthy rounds would leave it.
    pub is_overdue: bool,
    /// By keyspace: the share of the tokens that are overdue or have missed their table's last seal, in the table where it is
    /// largest. Keyspaces without such tokens are left out.
    pub held: BTreeMap<Name, f64>,
}

impl Watch {
    pub fn age_of<'a>(self, ring: &Ring, schema: &Schema, tables: impl Iterator<Item = &'a Arc<Table>>) -> SealAge {
        let has_replicas = |table: &Table| ring.settings(&table.keyspace).is_some_and(|it| ring.rf_effective(it) > 0);
        // A recent seal of any table shows that rounds run, so a node that has just started judges as the others do.
        let long_running = Watch { running: Duration::MAX, ..self };
        let mut newest = schema.tables().filter_map(|table| table.highest_seal().sealed);
        let judge = if newest.any(|it| !long_running.is_overdue(self.since(it.date))) { long_running } else { self };
        // Thousands of tables share a few histories, and a share costs a walk over the ring.
        let (mut found, mut shares) = (SealAge::default(), Map::default());
        for table in tables.filter(|table| is_in_rounds(ring, table) && has_replicas(table)) {
            let (newest, oldest) = (table.highest_seal().sealed, self.age(table, &table.seal));
            let is_held = |seal: &Seal| seal.sealed < newest || judge.is_overdue(self.age(table, seal));
            found.oldest = found.oldest.max(oldest);
            if is_held(&table.seal) {
                let seals = table.seals();
                let share = shares.entry((seals.clone(), judge.is_overdue(oldest)));
                let share = *share.or_insert_with(|| seals.tokens_where(is_held).fraction());
                let largest = found.held.entry(table.keyspace.clone()).or_default();
                *largest = largest.max(share);
            }
        }
        SealAge { is_overdue: judge.is_overdue(found.oldest), ..found }
    }

    pub fn since(self, time: Timestamp) -> Duration {
        Duration::from_micros(self.now.micros().saturating_sub(time.micros()).try_into().unwrap_or(0))
    }

    fn age(self, table: &Table, seal: &Seal) -> Duration {
        let unsealed = self.interval.map_or(Duration::ZERO, |_| self.running);
        seal.sealed.map_or(unsealed, |sealed| self.since(sealed.date)).min(self.since(table.created))
    }

    /// A horizon lies one interval back and the next comes one interval later, so a third interval is allowed for the
    /// round. A cluster that was restored or switched off has old seals, and gets the time for its first round.
    fn is_overdue(self, age: Duration) -> bool {
        let bound = |interval: Duration| 3 * interval + limits::SEAL_LATE_SLACK;
        self.interval.is_some_and(|it| age > bound(it) && self.running > bound(it.min(limits::CLOCK_STEADY_MAX)))
    }
}

/// Whether this cause also delays healthy rounds, so that it is reported only once they are late.
pub fn is_routine(cause: Cause) -> bool {
    use Blocker::{Busy, Comparing, Hints, OtherRing, OtherRound, Requests, SchemaBehind, Votes};
    matches!(
        cause,
        Cause::Step(Busy | Comparing | Hints { .. } | OtherRing | OtherRound | Requests | SchemaBehind | Votes)
    )
}
