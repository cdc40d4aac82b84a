//! The timestamp and id of a write: the bounds on a client's timestamp, and the choice of the cluster's.

use super::{delta::Intent, rows::Defaults, ties::Ties};
use crate::{
    error::CoordinatorError,
    events::View,
    messages::{Change, ClientDate},
    mint::Minted,
    plan::Plan,
    turn::Turn,
};
use kula_clock::limits::CLIENT_AHEAD_MAX;
use kula_fault::{Mutant, planted};
use kula_lattice::{Mutation, Partition};
use kula_schema::{Table, TableKind};
use kula_types::{Dot, Key, Seal, Timestamp};
use std::time::Duration;

/// The parts of a mutation that its coordinator chooses.
#[derive(Clone, Copy)]
pub(super) struct Stamp {
    pub timestamp: Timestamp,
    pub expires: Option<Timestamp>,
    pub minted: Minted,
    pub ties: Ties,
}

impl Stamp {
    pub fn next(turn: &mut Turn<'_, '_>, plan: &Plan, intent: &Intent) -> Result<Stamp, CoordinatorError> {
        let seen =
            intent.context.as_ref().and_then(|context| context.lww).filter(|_| plan.table.kind == TableKind::Lww);
        let timestamp = intent.timestamp.map_or_else(|| of_cluster(turn, plan, intent), Ok)?;
        // A context, which CQL never has, asks to replace the version that it names, whoever gave the timestamp.
        let timestamp = exceeding(timestamp, seen.map(Key::ts))?;
        let minted = mint(turn, plan, intent.epoch);
        let expires = intent.ttl.map(|ttl| turn.view.wall.saturating_add(ttl));
        let except = if intent.timestamp.is_some() { intent.batch_timestamp } else { Some(timestamp) };
        let ties = if turn.view.ring.decides_ties_by_value() { Ties::ByValue { except } } else { Ties::ById };
        Ok(Stamp { timestamp, expires, minted, ties })
    }

    /// The stamp of an earlier attempt. The id before it in the ring partition is unknown, so the highest possible one is used.
    pub fn of_earlier(timestamp: Timestamp, mid: Dot, expires: Option<Timestamp>, key_previous: u64) -> Stamp {
        Stamp { timestamp, expires, minted: Minted { mid, previous: mid.seq() - 1, key_previous }, ties: Ties::ById }
    }

    /// `wall` is the cluster's time.
    pub const fn defaults(self, table: &Table, wall: Timestamp) -> Defaults<'_> {
        Defaults { date: self.timestamp, expires: self.expires, wall, mid: self.minted.mid, ties: self.ties, table }
    }

    pub const fn key(self) -> Key {
        Key::of(self.timestamp, self.minted.mid)
    }

    pub fn mutation(self, plan: &Plan, delta: Partition) -> Mutation {
        let Minted { mid, previous, .. } = self.minted;
        Mutation { table: plan.table.id, token: plan.token, key: plan.key.clone(), mid, previous, delta }
    }
}

/// A new id in the key's epoch, or in one that the caller has fixed.
pub(super) fn mint(turn: &mut Turn<'_, '_>, plan: &Plan, fixed: Option<u32>) -> Minted {
    let ring = turn.view.ring;
    let epoch = match fixed.unwrap_or_else(|| turn.seal(plan).epoch()) {
        epoch if plan.table.kind == TableKind::Causal => epoch,
        // Rows of epoch 0 are judged by their timestamps.
        epoch if plan.table.takes_timestamps() => epoch.max(1),
        _ => 0,
    };
    turn.minter.mint(&plan.table, epoch, plan.token, ring.partition(plan.token), ring.partitions)
}

/// The clock's timestamp, or the next one above all that the write must follow. A raised timestamp moves no clock.
fn of_cluster(turn: &Turn<'_, '_>, plan: &Plan, intent: &Intent) -> Result<Timestamp, CoordinatorError> {
    // A delta has its timestamps already, so it needs no lease.
    let unused = matches!(intent.change, Change::Delta(_)).then_some(turn.view.wall);
    let clock = intent.searched_at.or(unused).map_or_else(|| turn.hlc.stamp(turn.view.wall), Ok);
    exceeding(clock.map_err(|_| CoordinatorError::ClockLease)?, intent.above.max(too_old(&plan.table, turn.seal(plan))))
}

fn exceeding(timestamp: Timestamp, bound: Option<Timestamp>) -> Result<Timestamp, CoordinatorError> {
    if bound == Some(Timestamp::MAX) {
        return Err(CoordinatorError::NoHigherTimestamp);
    }
    Ok(bound.map_or(timestamp, |bound| timestamp.max(bound.next())))
}

/// The client's timestamp for the whole write; None if the cluster gives one to some change.
pub(super) fn of_client(
    view: &View<'_>,
    table: &Table,
    date: Option<ClientDate>,
    change: &Change,
) -> Result<Option<Timestamp>, CoordinatorError> {
    if planted(Mutant::DriverRetryRaised) && matches!(date, Some(ClientDate::OfRequest(_))) {
        return Ok(None);
    }
    let given = match date {
        Some(_) if table.kind == TableKind::Causal => return Err(CoordinatorError::TimestampNotAllowed),
        Some(ClientDate::Fixed(given)) => {
            given.check_unit()?;
            check_truncate(table, given)?;
            Some(check_date(given, view.wall)?)
        }
        Some(ClientDate::OfRequest(given) | ClientDate::OfReplay(given)) => Some(given),
        None => None,
    };
    // Without epochs no round or truncate would ever pass a timestamp that is far ahead.
    if let Change::Rows(changes) = change
        && !table.takes_timestamps()
    {
        super::rows::check_dates(changes, given, view.wall)?;
    }
    Ok(given.or_else(|| change.own_date()))
}

/// Refuses a new write that the tombstone of a truncate would hide without a word.
pub fn check_truncate(table: &Table, given: Timestamp) -> Result<(), CoordinatorError> {
    table.truncated.filter(|date| given <= *date).map_or(Ok(()), |date| Err(CoordinatorError::BelowSeal { date }))
}

/// Whether a truncate or a round has passed an attempt with this key.
pub(super) fn is_outdated(turn: &Turn<'_, '_>, plan: &Plan, key: Key) -> bool {
    let seal = turn.seal(plan);
    Some(key.ts()) <= too_old(&plan.table, seal) || seal.opened.is_some_and(|opened| key.is_below(opened))
}

/// Refuses a client's date too far in the future, because it would win over all other writes until then. `now` is the
/// cluster's time.
pub(super) fn check_date(given: Timestamp, now: Timestamp) -> Result<Timestamp, CoordinatorError> {
    if planted(Mutant::FarFutureTaken) {
        return Ok(given);
    }
    let by = Duration::from_micros(given.micros().saturating_sub(now.micros()).max(0).unsigned_abs());
    if by > CLIENT_AHEAD_MAX {
        return Err(CoordinatorError::ClockAhead { by });
    }
    Ok(given)
}

/// The earliest date from `date` on that is above the truncates and the seals of these tables. For changes that must have their final date before
/// they are sent, as those of a logged batch do.
pub fn above_truncates<'a>(date: Timestamp, tables: impl IntoIterator<Item = &'a Table>) -> Timestamp {
    tables.into_iter().fold(date, |date, table| above_seal(date, table, table.highest_seal()))
}

/// As `above_truncates`, for one key with this seal.
pub fn above_seal(date: Timestamp, table: &Table, seal: Seal) -> Timestamp {
    too_old(table, seal).map_or(date, |too_old| date.max(too_old.next()))
}

/// The latest date that counts as one from before a truncate or a round.
fn too_old(table: &Table, seal: Seal) -> Option<Timestamp> {
    table.truncated.max(table.emptied_at()).max(seal.opened.map(|opened| opened.date))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixture::{self, Coordinator, Double, WALL_START, answered, replied},
        machine::Effect,
        messages::KeyWrite,
    };
    use kula_replica::ReplicaOp;
    use kula_types::Consistency;
    use std::sync::Arc;

    /// Ahead of the cluster's time, as after a write of a client whose clock is fast.
    const TRUNCATED: i64 = WALL_START + 500;

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    /// The date with which a put reaches the owners. One double stands for all of them, and refuses no date.
    fn date_of_put(owners: &mut Double, truncated: Option<i64>, mut write: KeyWrite) -> i64 {
        let mut coordinator = Coordinator::new(1, 1, 0, fixture::ring(1, 3, 3, Default::default()));
        Arc::make_mut(&mut write.table).truncated = truncated.map(at);
        let (mut effects, mut date) = (coordinator.write(write).1, None);
        while let Some(effect) = effects.pop() {
            let Effect::Send { tag, fence, op, .. } = effect else { continue };
            if let ReplicaOp::Apply { mutation, .. } = &op {
                date = Mutation::decode(mutation).unwrap().delta.date();
            }
            effects.extend(coordinator.step(replied(tag, answered(owners.serve(fence, &op)))));
        }
        date.unwrap().micros()
    }

    fn put(timestamp: Option<ClientDate>, consistency: Consistency) -> KeyWrite {
        KeyWrite { timestamp, consistency, ..fixture::put("lww", "k", "v") }
    }

    #[test]
    fn a_write_is_dated_above_a_truncate_at_every_level_unless_its_client_chose_the_date() {
        for level in [Consistency::One, Consistency::Quorum] {
            let date = |timestamp| date_of_put(&mut Double::default(), Some(TRUNCATED), put(timestamp, level));
            assert_eq!(date(None), TRUNCATED + 1);
            assert_eq!(date(Some(ClientDate::OfRequest(at(TRUNCATED)))), TRUNCATED);
            assert_eq!(date(Some(ClientDate::OfRequest(at(TRUNCATED + 9)))), TRUNCATED + 9);
            assert_eq!(date(Some(ClientDate::Fixed(at(TRUNCATED + 1)))), TRUNCATED + 1);
        }
    }

    #[test]
    fn a_retry_of_a_write_from_before_a_truncate_stays_below_it() {
        let mut owners = Double::default();
        for truncated in [None, Some(TRUNCATED)] {
            let write = put(Some(ClientDate::OfRequest(at(WALL_START))), Consistency::Quorum);
            assert_eq!(date_of_put(&mut owners, truncated, write), WALL_START);
        }
    }
}
