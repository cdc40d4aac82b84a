//! The rules of rounds that follow from the ring and the schema alone. Pure.

use super::{
    is_in_rounds,
    mutant::{Mutant, planted},
    pledges::Promise,
};
use crate::limits;
use kula_placement::Ring;
use kula_schema::Schema;
use kula_types::{Horizon, NodeId, Seal, Timestamp, TokenSet};
use kula_wire::verbs::round::Scope;
use std::{collections::BTreeSet, time::Duration};

/// All tokens of the tables that rounds seal. A keyspace without replicas has no owner who could vouch for it.
pub fn everything(ring: &Ring, schema: &Schema) -> Scope {
    let has_owners = |keyspace| ring.settings(keyspace).is_some_and(|settings| ring.rf_effective(settings) > 0);
    let tables = schema.tables().filter(|table| is_in_rounds(ring, table) && has_owners(&table.keyspace));
    Scope::new(tables.map(|table| table.id).collect(), TokenSet::all())
}

/// The tokens of the scope whose seal passes the test. A table that the schema lacks has had no round.
pub fn where_seal(schema: &Schema, scope: &Scope, test: impl Fn(&Seal) -> bool) -> Scope {
    let seals = |table| schema.table(table).map(|table| table.seals()).unwrap_or_default();
    scope.map_by(seals, |seals, tokens| tokens.intersection(&seals.tokens_where(&test)))
}

/// The tokens of the scope for which this horizon has yet to reach a phase. A dropped id has none: a truncate passes
/// the seal on to a new id, whose data the round has not compared.
pub fn awaiting(schema: &Schema, scope: &Scope, horizon: Horizon, phase: fn(&Seal) -> Option<Horizon>) -> Scope {
    let alive = scope.tables_where(|table| !schema.is_dropped(table));
    where_seal(schema, &alive, |seal| seal.opened <= Some(horizon) && phase(seal) < Some(horizon))
}

/// The horizon that was opened and is not sealed. Unless it is spent, it is taken up again, so a held range gathers no further epochs.
pub fn open_horizon(seal: &Seal) -> Option<Horizon> {
    if planted(Mutant::OpenRangeOpenedAgain) {
        return None;
    }
    seal.opened.filter(|_| seal.sealed < seal.opened)
}

pub fn open_under(schema: &Schema, scope: &Scope, horizon: Horizon) -> Scope {
    where_seal(schema, scope, |seal| open_horizon(seal) == Some(horizon))
}

pub fn open_horizons(ring: &Ring, schema: &Schema) -> BTreeSet<Horizon> {
    let mut horizons = BTreeSet::new();
    for table in schema.tables().filter(|it| it.seal.sealed < it.highest_seal().opened && is_in_rounds(ring, it)) {
        horizons.extend(table.seals().values().iter().filter_map(open_horizon));
    }
    horizons
}

pub fn highest_epoch(schema: &Schema) -> u32 {
    schema.tables().map(|table| table.highest_seal().epoch()).max().unwrap_or(0)
}

/// A horizon above those of the schema and above `taken`, in epoch and in date. None once the epochs are used up.
pub fn next_horizon(schema: &Schema, taken: Option<Horizon>, date: Timestamp) -> Option<Horizon> {
    // Rows have epoch 1 before the first round, so a round of that epoch would read them all and seal none.
    let of_first_rows = [Horizon { epoch: 1, date: Timestamp::MIN }];
    let known = schema.tables().filter_map(|table| table.highest_seal().opened).chain(taken).chain(of_first_rows);
    Seal { opened: known.reduce(above_both), ..Seal::default() }.next_horizon(date)
}

pub fn above_both(one: Horizon, other: Horizon) -> Horizon {
    Horizon { epoch: one.epoch.max(other.epoch), date: one.date.max(other.date) }
}

/// Whether a new horizon is due. The dates in the schema decide, so a new leader does not begin the interval anew. A horizon
/// in the future makes one due too, whose check reports it.
pub fn is_due(schema: &Schema, now: Timestamp, interval: Duration) -> bool {
    let Some(last) = schema.tables().filter_map(|table| Some(table.highest_seal().opened?.date)).max() else {
        return true;
    };
    // The horizon should reach the end of the last round, or that round's tombstones wait for one more. Ranges that are
    // taken up end at any time, so that pause is bounded.
    let is_recent = |ended: Timestamp| ended <= now && now < ended.saturating_add(interval);
    let has_paused = || !schema.tables().filter_map(|table| table.round_ended()).any(is_recent);
    let due = last.saturating_add(2 * interval);
    last > now || due.saturating_add(interval / 2) <= now || (due <= now && has_paused())
}

/// The promised horizon that forbids a proposal. An epoch goes to one proposer, which opens it once, so it has one date.
/// Dates do not fall as epochs rise, but one from a clock that was ahead binds nobody.
pub fn outbids(promised: Promise, proposal: Promise, now: Timestamp) -> Option<Horizon> {
    if planted(Mutant::EpochPromisedTwice) {
        return None;
    }
    let (Horizon { epoch, date }, proposed) = (promised.horizon, proposal.horizon);
    let date = if date > now { Timestamp::MIN } else { date };
    let is_taken = epoch > proposed.epoch || (epoch == proposed.epoch && promised.proposer != proposal.proposer);
    (is_taken || date > proposed.date).then_some(Horizon { epoch, date })
}

/// Whether these members are a majority of the voters. Any two such sets meet, and each meets those who confirm a schema.
pub fn is_majority(ring: &Ring, is_among: impl Fn(NodeId) -> bool) -> bool {
    if planted(Mutant::MinoritySuffices) {
        return true;
    }
    ring.is_joint_majority(&is_among)
}

/// The time for which ranges that are ready wait for those of a slow member.
pub fn patience(interval: Duration) -> Duration {
    (interval / 4).max(limits::PATIENCE_MIN)
}
