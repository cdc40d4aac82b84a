//! Explains why a key's tombstones are still kept (`docs/mechanism/seal.md`).

use crate::{Operator, OperatorError, seals::SealView};
use futures::future::join;
use kula_actor::Reply;
use kula_clock::Clock;
use kula_kv::{Target, row};
use kula_lattice::{Partition, Slice, limits::STUB_AFTER};
use kula_placement::Ring;
use kula_replica::{Fence, ReplicaOp, ReplicaRead, Wanted};
use kula_schema::Table;
use kula_storage::{FindSstables, engine::sstable::FileId};
use kula_types::{DecoratedKey, Horizon, Mono, PartitionKey, Timestamp};
use kula_values::{from_text, key::partition_key, normal};
use serde::Serialize;

/// The answer of `GET /v1/tombstone/{keyspace}/{table}/{key}`.
#[derive(Clone, Debug, Serialize)]
pub struct TombstoneView {
    /// Whether this node has a tombstone, an expired value or a dead dot of the key that no seal covers. None if it cannot
    /// tell: it does not own the key, its range is incomplete, or the table has clustering columns.
    pub is_kept: Option<bool>,
    /// Date of the seal of the key's range in RFC 3339; None before its first round. If the text names no partition key, the
    /// table's oldest.
    pub sealed_until: Option<String>,
    /// The first obstacle to dropping the tombstones, as a sentence.
    pub why: String,
    /// Date of the newest seal of any range of the table.
    pub newest_sealed_until: Option<String>,
    /// Age and held share of the table, and the holders of the key's range.
    pub seal: SealView,
}

impl Operator {
    /// Says what keeps the tombstones of a key from being dropped.
    pub async fn tombstone_with_seal(&self, target: Target, deadline: Mono) -> Result<TombstoneView, OperatorError> {
        let (ring, schema) = (self.parts().ring.load(), self.parts().schema.load());
        let table = schema.resolve(&target.keyspace, &target.table)?;
        let stored = row::stored_key(&table, target.key.clone()).ok();
        let named = stored.clone().or_else(|| key_of_columns(&table, &target.key));
        let token = named.as_ref().map(|key| ring.token(key));
        let key = token.zip(stored).map(|(token, key)| DecoratedKey::new(token, key));
        let sealed = token.map_or(table.seal, |token| table.seal_at(token)).sealed;
        let (seals, is_kept) =
            join(self.seals(Some(&table), token), self.keeps_tombstone(&ring, &table, key.clone(), deadline)).await;
        let why = if let Some(key) = key.filter(|_| is_kept == Some(false)) {
            on_disk_in_words(&table, &self.sstables_with(&table, key, deadline).await?)
        } else if !kula_repair::is_in_rounds(&ring, &table) {
            "the table is in no round: anti_entropy is off in its keyspace".into()
        } else {
            let words = with_grace(&table, seals.wait_in_words(sealed));
            match named.map(|key| self.check_owner(&ring, &table, &key)) {
                None => format!("{}, so this is about the whole table: {words}", no_key_in_words(&table)),
                Some(Err(error)) => format!("{error}. If the key has a tombstone: {words}"),
                Some(Ok(())) if is_kept.is_none() => format!("if the key has a tombstone: {words}"),
                Some(Ok(())) => words,
            }
        };
        let date = |sealed: Option<Horizon>| sealed.map(|sealed| sealed.date.to_rfc3339());
        Ok(TombstoneView {
            is_kept,
            sealed_until: date(sealed),
            why,
            newest_sealed_until: date(table.highest_seal().sealed),
            seal: seals.view(),
        })
    }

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
}

/// The partition key of any table. Colons separate the values of several columns, as in `nodetool getendpoints`.
fn key_of_columns(table: &Table, named: &PartitionKey) -> Option<PartitionKey> {
    let mut texts = str::from_utf8(named.as_bytes()).ok()?.splitn(table.partition_key.len(), ':');
    let values = table.partition_key.iter().map(|column| {
        let value = from_text(&column.ty, texts.next()?).ok()?;
        normal(&column.ty, &value).ok().map(Vec::from)
    });
    partition_key(&values.collect::<Option<Vec<Vec<u8>>>>()?).ok()
}

fn no_key_in_words(table: &Table) -> String {
    let types = Vec::from_iter(table.partition_key.iter().map(|column| column.ty.to_string()));
    format!("the text is no partition key of the form {}", types.join(":"))
}

fn with_grace(table: &Table, words: String) -> String {
    match table.options.grace().as_secs() {
        grace @ 1.. if table.takes_timestamps() => {
            format!(
                "gc_grace_seconds keeps tombstones for {grace} s, and up to a quarter longer; besides that, {words}"
            )
        }
        _ => words,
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
