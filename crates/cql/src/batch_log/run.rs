//! The steps of a batch, and of one that its coordinator did not finish.

use super::{Record, RecordError, RecordedWrite, Slot};
use crate::{
    limits::PARTITIONS_AT_ONCE,
    modify::PartitionWrite,
    refusal::{Reason, Refusal},
};
use futures::future::join_all;
use kula_coordinator::{CellChange, RowAction, RowChange};
use kula_fault::{Mutant, planted};
use kula_lattice::{CellId, Partition};
use kula_schema::Table;
use kula_types::{
    ClusteringKey, Horizon, PartitionKey, Seal, TableId, Timestamp,
    limits::{DEADLINE_MS_MAX, VALUE_BYTES_MAX},
};
use std::{future::Future, sync::Arc, time::Duration};

/// A record is carried out by others after this time. No request takes half as long, so its coordinator has ended its
/// work, or is gone.
const OLD_AFTER: Duration = Duration::from_millis(2 * DEADLINE_MS_MAX);

impl Record {
    /// Whether another node may carry the batch out.
    pub fn is_old(&self, now: Timestamp) -> bool {
        self.date.saturating_add(OLD_AFTER) <= now
    }
}

/// The cluster, which applies the changes of each partition.
pub trait Cluster {
    type Error;

    /// Whether changes are taken whatever their timestamps (`Ring::has_epochs`).
    fn has_epochs(&self) -> bool {
        false
    }

    /// An error does not tell whether the changes were carried out.
    fn write(&self, write: PartitionWrite, durability: Durability) -> impl Future<Output = Result<(), Self::Error>>;
}

/// The number of owners that must have a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Durability {
    /// The level of the client's request.
    OfRequest,
    Quorum,
}

/// Errors of a batch that was not acknowledged.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError<E> {
    /// Nothing has changed.
    #[error(transparent)]
    Refused(Refusal),
    /// The record could not be stored for certain. The batch will happen whole, or not at all.
    #[error("the batch could not be written to the log")]
    Log(E),
    /// The batch will happen whole, within minutes.
    #[error("a part of the batch was not acknowledged")]
    Late(E),
}

/// Carries out a batch. `log` is the table of the log. Answers the slot if it can be used again.
pub async fn carry_out<C: Cluster>(
    cluster: &C,
    log: &Arc<Table>,
    slot: Slot,
    mut writes: Vec<PartitionWrite>,
) -> Result<Option<Slot>, BatchError<C::Error>> {
    let record = Record::new(slot.date(), &writes);
    let mut stored = store(log, slot.key(), &record).map_err(BatchError::Refused)?;
    if planted(Mutant::BatchNotLogged) {
        stored = clear(log, slot.key(), slot.date());
    }
    cluster.write(stored, Durability::Quorum).await.map_err(BatchError::Log)?;
    for (write, recorded) in writes.iter_mut().zip(record.writes) {
        write.changes = recorded.changes;
    }
    if planted(Mutant::BatchClearedEarly) {
        writes.push(clear(log, slot.key(), slot.date()));
    }
    write_all(cluster, writes, Durability::OfRequest).await.map_err(BatchError::Late)?;
    // Otherwise the batch is carried out once more, which changes nothing.
    let is_cleared = cluster.write(clear(log, slot.key(), slot.date()), Durability::Quorum).await.is_ok();
    Ok(is_cleared.then_some(slot))
}

/// Carries out a batch that was found in the log, if it is old enough. `table` finds a table that is not dropped. After an
/// error the record is still there.
pub async fn carry_out_again<C: Cluster>(
    cluster: &C,
    log: &Arc<Table>,
    (key, record): (&PartitionKey, Record),
    table: impl Fn(TableId) -> Option<Arc<Table>>,
    now: Timestamp,
) -> Result<(), BatchError<C::Error>> {
    if !record.is_old(now) {
        return Ok(());
    }
    let stored = store(log, key, &record).map_err(BatchError::Refused)?;
    cluster.write(stored, Durability::Quorum).await.map_err(BatchError::Log)?;
    let age = u64::try_from(now.micros().saturating_sub(record.date.micros())).unwrap_or_default();
    let write = |RecordedWrite { table: id, key, changes }| {
        let changes = changes.into_iter().map(|change| aged(change, Duration::from_micros(age))).collect();
        Some(PartitionWrite { table: table(id)?, key, changes })
    };
    let mut writes: Vec<PartitionWrite> = record.writes.into_iter().filter_map(write).collect();
    // The round would have waited for a record at any replica. So this one was never acknowledged, and none of its changes was sent.
    let is_fenced = match cluster.has_epochs() {
        true => writes.iter().filter_map(|write| write.table.seal.fenced).any(|fenced| record.date <= fenced.date),
        false => horizon_over(&writes, |seal| seal.fenced).is_some(),
    };
    if is_fenced {
        writes.clear();
    }
    if planted(Mutant::BatchReplayedInPart) {
        writes.truncate(1);
    }
    write_all(cluster, writes, Durability::Quorum).await.map_err(BatchError::Late)?;
    cluster.write(clear(log, key, record.date), Durability::Quorum).await.map_err(BatchError::Late)
}

/// The date of a horizon of the tables' seals that some change is not above.
pub fn horizon_over(writes: &[PartitionWrite], phase: impl Fn(&Seal) -> Option<Horizon>) -> Option<Timestamp> {
    writes.iter().find_map(|write| {
        let date = phase(&write.table.seal)?.date;
        write.changes.iter().filter_map(|change| change.timestamp).any(|own| own <= date).then_some(date)
    })
}

/// The record in a partition of the log; none if the slot is free.
pub fn record_in(log: &Table, partition: &Partition, now: Timestamp) -> Option<Result<Record, RecordError>> {
    let view = partition.view(now, None);
    let (_, row) = view.rows.first()?;
    let value = row.cell(&CellId::simple(log.value_column()))?.lww.as_ref()?.body.bytes()?;
    Some(Record::decode(value))
}

/// The change with the lifetime that is left. A value that has expired is written too, because it still replaces an
/// older one.
fn aged(change: RowChange, age: Duration) -> RowChange {
    let left = |ttl: Duration| ttl.saturating_sub(age).max(Duration::from_micros(1));
    RowChange { ttl: change.ttl.map(left), ..change }
}

async fn write_all<C: Cluster>(
    cluster: &C,
    writes: Vec<PartitionWrite>,
    durability: Durability,
) -> Result<(), C::Error> {
    let mut writes = writes.into_iter();
    loop {
        let some: Vec<_> =
            writes.by_ref().take(PARTITIONS_AT_ONCE).map(|write| cluster.write(write, durability)).collect();
        if some.is_empty() {
            return Ok(());
        }
        join_all(some).await.into_iter().collect::<Result<(), _>>()?;
    }
}

fn store(log: &Arc<Table>, key: &PartitionKey, record: &Record) -> Result<PartitionWrite, Refusal> {
    let value = record.encode();
    if value.len() > VALUE_BYTES_MAX {
        let what = "bytes of a logged batch over several partitions";
        return Err(Reason::TooMany { what, max: VALUE_BYTES_MAX, found: value.len() }.into());
    }
    let cells = vec![CellChange::Put { id: CellId::simple(log.value_column()), value }];
    let action = RowAction::Insert { clustering: ClusteringKey::default(), cells };
    Ok(in_log(log, key, record.date, action))
}

/// Deletes the record of this date, and no later one.
fn clear(log: &Arc<Table>, key: &PartitionKey, date: Timestamp) -> PartitionWrite {
    in_log(log, key, date, RowAction::DeletePartition)
}

fn in_log(log: &Arc<Table>, key: &PartitionKey, date: Timestamp, action: RowAction) -> PartitionWrite {
    let change = RowChange { timestamp: Some(date), ttl: None, action };
    PartitionWrite { table: log.clone(), key: key.clone(), changes: vec![change] }
}
