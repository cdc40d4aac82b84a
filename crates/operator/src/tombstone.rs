//! Explains why a key's tombstones are still kept (`docs/mechanism/seal.md`).

use crate::{Operator, OperatorError, limits};
use kula_actor::Reply;
use kula_clock::Clock;
use kula_kv::{Target, row};
use kula_lattice::{Partition, Slice, limits::STUB_AFTER};
use kula_placement::Ring;
use kula_repair::limits::CLOCK_STEADY_MAX;
use kula_replica::{Fence, ReplicaOp, ReplicaRead, Wanted};
use kula_schema::Table;
use kula_storage::{FindSstables, engine::sstable::FileId};
use kula_types::{DecoratedKey, Horizon, Mono, Timestamp};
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
        let key = row::stored_key(&table, target.key).ok().map(|key| DecoratedKey::new(ring.token(&key), key));
        let is_kept = self.keeps_tombstone(&ring, &table, key.clone(), deadline).await;
        let why = if let Some(key) = key.filter(|_| is_kept == Some(false)) {
            on_disk_in_words(&table, &self.sstables_with(&table, key, deadline).await?)
        } else if !kula_repair::is_in_rounds(&ring, &schema, &table) {
            "the table is in no round: anti_entropy is off in its keyspace, or it is the batch log before `kula upgrade finalize`".into()
        } else {
            self.rounds_in_words(&ring, &table).await
        };
        Ok(TombstoneView { is_kept, sealed_until: table.seal.sealed.map(|sealed| sealed.date.to_rfc3339()), why })
    }

    /// Rounds cover whole tables, so what they wait for can be told even where the key cannot be read.
    async fn keeps_tombstone(
        &self,
        ring: &Ring,
        table: &Table,
        key: Option<DecoratedKey>,
        deadline: Mono,
    ) -> Option<bool> {
        let (DecoratedKey { token, key }, now) = (key?, self.parts().clock.wall());
        self.check_owner(ring, table, &key).ok()?;
        let read = ReplicaOp::Read(ReplicaRead::new(table.id, key, Slice::all(), Wanted::Data, now));
        let partition = self.read_own(token, Fence::of(ring.version), read, deadline).await.ok()?;
        Some(has_tombstone(partition, table, now))
    }

    async fn sstables_with(
        &self,
        table: &Table,
        key: DecoratedKey,
        deadline: Mono,
    ) -> Result<Vec<FileId>, OperatorError> {
        let (parts, (reply, answer)) = (self.parts(), Reply::pair());
        let shard = usize::from(parts.storage.sharding().shard_of(key.token));
        parts.storage.shards[shard].tell(FindSstables { table: table.id, key, reply })?;
        let timeout = deadline.since(parts.clock.mono());
        Ok(tokio::time::timeout(timeout, answer).await.map_err(|_| OperatorError::TimedOut)??)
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
        let words = in_words(rounds, ring, &ring.name_of(leader), table.seal.sealed);
        match table.options.grace().as_secs() {
            grace @ 1.. if table.takes_timestamps() && ring.has_epochs() => {
                format!(
                    "gc_grace_seconds keeps tombstones for {grace} s, and up to a quarter longer; besides that, {words}"
                )
            }
            _ => words,
        }
    }
}

/// Whether a later seal would drop something. Its horizon covers what has expired by `now`, and a client's date that is ahead.
fn has_tombstone(partition: Partition, table: &Table, now: Timestamp) -> bool {
    let normal = partition.normal(table.floor());
    let mut purged = normal.clone();
    purged.purge(table.floor(), Horizon { epoch: u32::MAX, date: now.saturating_add(STUB_AFTER) });
    purged != normal
}

/// The fate of a sealed tombstone of a key that these SSTables may have.
fn on_disk_in_words(table: &Table, sstables: &[FileId]) -> String {
    let start = "no tombstone waits for a round";
    let fate = match sstables {
        [] => return format!("{start}, and no SSTable of this node has the key"),
        [sstable] => format!("the next merge of SSTable {sstable} drops it"),
        overlapping => {
            let names: Vec<String> = overlapping.iter().map(FileId::to_string).collect();
            format!("it stays on disk until one merge has the SSTables that overlap at this key: {}", names.join(", "))
        }
    };
    let command = format!("kula compact {}.{}", table.keyspace, table.name);
    format!("{start}. If the key had one, reads leave it out, and {fate}; {command} merges now")
}

/// `rounds` is None if the leader did not answer.
fn in_words(rounds: Option<Rounds>, ring: &Ring, leader: &str, sealed: Option<Horizon>) -> String {
    let Some(Rounds { interval_ms, blocked }) = rounds else {
        return format!("{leader} leads the rounds and cannot be reached; start it, or replace it");
    };
    let Some(interval) = interval_ms.map(Duration::from_millis) else {
        return format!("rounds are off: set repair.seal_every on all nodes ({leader} leads them)");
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

    #[test]
    fn a_sealed_tombstone_waits_for_the_sstables_that_overlap_at_its_key() {
        let (table, files) = (Schema::first().resolve("kv", "default").unwrap(), [FileId([1; 16]), FileId([2; 16])]);
        let words = on_disk_in_words(&table, &files);
        assert!(words.contains(&format!("overlap at this key: {}, {};", files[0], files[1])), "{words}");
        assert!(!on_disk_in_words(&table, &files[..1]).contains("overlap"));
    }
}
