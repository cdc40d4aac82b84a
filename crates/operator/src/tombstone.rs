//! Explains why a key's tombstones are still kept (`docs/mechanism/seal.md`).

use crate::{Operator, OperatorError, limits};
use kula_clock::Clock;
use kula_kv::{Target, row};
use kula_lattice::{Partition, Slice, limits::STUB_AFTER};
use kula_placement::Ring;
use kula_repair::limits::CLOCK_STEADY_MAX;
use kula_replica::{Fence, Op, Wanted};
use kula_schema::Table;
use kula_types::{Horizon, Mono, Timestamp};
use kula_wire::verbs::seal::{AskRounds, Rounds};
use serde::Serialize;
use std::time::Duration;

/// The answer of `GET /v1/tombstone/{keyspace}/{table}/{key}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TombstoneView {
    /// Whether this node has a tombstone, an expired value or a dead dot of the key that no seal covers. None if it cannot
    /// tell: it does not own the key, its range is incomplete, or the table has clustering columns.
    pub is_kept: Option<bool>,
    /// Date of the table's seal in RFC 3339; None before the first round.
    pub sealed_until: Option<String>,
    /// The first obstacle to dropping the tombstones, as a sentence.
    pub why: String,
}

impl Operator {
    /// Says what keeps the tombstones of a key from being dropped.
    pub async fn tombstone(&self, target: Target, deadline: Mono) -> Result<TombstoneView, OperatorError> {
        let (ring, schema) = (self.parts().ring.load(), self.parts().schema.load());
        let table = schema.resolve(&target.keyspace, &target.table)?;
        let is_kept = self.keeps_tombstone(&ring, &table, target, deadline).await;
        let why = if is_kept == Some(false) {
            "no tombstone waits for a round. If the key had one, reads leave it out, and the next merge drops it from disk".into()
        } else if !kula_repair::is_in_rounds(&ring, &schema, &table) {
            "the table is in no round: anti_entropy is off in its keyspace, or it is the batch log".into()
        } else {
            self.rounds_in_words(&ring, &table).await
        };
        Ok(TombstoneView { is_kept, sealed_until: table.seal.sealed.map(|sealed| sealed.date.to_rfc3339()), why })
    }

    /// Rounds cover whole tables, so what they wait for can be told even where the key cannot be read.
    async fn keeps_tombstone(&self, ring: &Ring, table: &Table, target: Target, deadline: Mono) -> Option<bool> {
        let key = row::stored_key(table, target.key).ok()?;
        self.check_owner(ring, table, &key).ok()?;
        let (token, now) = (ring.token(&key), self.parts().clock.wall());
        let read = Op::Read { of_guests: false, table: table.id, key, slice: Slice::all(), wanted: Wanted::Data, now };
        let partition = self.read_own(token, Fence::of(ring.version), read, deadline).await.ok()?;
        Some(has_tombstone(partition, table, now))
    }

    async fn rounds_in_words(&self, ring: &Ring, table: &Table) -> String {
        let parts = self.parts();
        let leader = kula_repair::leader(ring).unwrap_or(parts.me);
        let rounds = if leader == parts.me {
            Some(Rounds::clone(&parts.repair.rounds.load()))
        } else {
            let deadline = parts.clock.mono().after(limits::VIEW_TIMEOUT);
            self.peers().ask_all([leader], &AskRounds, deadline).await.remove(&leader).and_then(Result::ok)
        };
        in_words(rounds, ring, &ring.name_of(leader), table.seal.sealed)
    }
}

/// Whether a later seal would drop something. Its horizon covers what has expired by `now`, and a client's date that is ahead.
fn has_tombstone(partition: Partition, table: &Table, now: Timestamp) -> bool {
    let normal = partition.normal(table.floor());
    let mut purged = normal.clone();
    purged.purge(table.floor(), Horizon { epoch: u32::MAX, date: now.saturating_add(STUB_AFTER) });
    purged != normal
}

/// `rounds` is None if the leader did not answer.
fn in_words(rounds: Option<Rounds>, ring: &Ring, leader: &str, sealed: Option<Horizon>) -> String {
    let Some(Rounds { interval_ms, blocked }) = rounds else {
        return format!("{leader} leads the rounds and cannot be reached; start it, or replace it");
    };
    let Some(interval) = interval_ms.map(Duration::from_millis) else {
        return format!("rounds are off: set repair.seal_interval on all nodes ({leader} leads them)");
    };
    if let Some(blocked) = blocked {
        return format!("the round waits: {}", kula_repair::describe(blocked, ring));
    }
    let age = kula_types::span::text(interval);
    let next = sealed.map_or_else(
        || {
            format!(
                "the first begins when {leader} has run for {}",
                kula_types::span::text(interval.min(CLOCK_STEADY_MAX))
            )
        },
        |sealed| format!("the next is due at {}", sealed.date.saturating_add(2 * interval).to_rfc3339()),
    );
    format!("tombstones wait for a round, which comes every {age}, and are gone after two at most; {next}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_lattice::{Cell, CellId};
    use kula_schema::Schema;
    use kula_types::{Actor, ClusteringKey, ColumnId, Dot, Key};

    #[test]
    fn a_delete_is_a_tombstone_and_a_value_or_a_truncate_is_none() {
        let at = |micros| Timestamp::from_micros(micros).unwrap();
        let mut table = Table::clone(&Schema::first().resolve("kv", "default").unwrap());
        let of = |cell| Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(7)), cell);
        let value = Cell::put(Key::of(at(5), Dot::new(Actor(1), 0, 1).unwrap()), None, "v".into());
        assert!(has_tombstone(of(Cell::delete(at(5))), &table, at(9)));
        assert!(!has_tombstone(of(value), &table, at(9)));
        assert!(has_tombstone(of(Cell::delete(at(60_000_000))), &table, at(9)), "dated ahead");
        table.truncated = Some(at(5));
        assert!(!has_tombstone(Partition { floor: table.floor(), ..Partition::default() }, &table, at(9)));
    }
}
