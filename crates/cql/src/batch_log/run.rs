//! The steps of a batch, and of one that its coordinator did not finish.
//!
//! Each attempt fixes the epochs of its writes first, and then makes sure that the record is in the log. So a round that
//! finds no record knows that its next fence refuses whatever a paused node may still send.

use super::{Leftover, Record, RecordError, RecordedWrite, Slot};
use crate::{
    limits::{BATCH_ATTEMPTS_MAX, BATCH_FAILURES_MAX, PARTITIONS_AT_ONCE, REPLAY_TRIES_MAX},
    modify::PartitionWrite,
    refusal::{Reason, Refusal},
};
use bytes::Bytes;
use futures::future::join_all;
use kula_coordinator::{CellChange, RowAction, RowChange, batch_record};
use kula_fault::{Mutant, planted};
use kula_lattice::{CellId, Partition};
use kula_schema::Table;
use kula_types::{
    ClusteringKey, PartitionKey, TableId, Timestamp,
    limits::{DEADLINE_MS_MAX, VALUE_BYTES_MAX},
};
use std::{
    cell::{OnceCell, RefCell},
    future::Future,
    sync::Arc,
    time::Duration,
};

/// A record is carried out by others after this time. No request takes half as long, so its coordinator has ended its
/// work, or is gone.
const OLD_AFTER: Duration = Duration::from_millis(2 * DEADLINE_MS_MAX);

/// Whether another node may carry the batch out.
pub fn is_old(record: &Record, now: Timestamp) -> bool {
    record.date.saturating_add(OLD_AFTER) <= now
}

/// The cluster, which applies the changes of each partition.
pub trait Cluster {
    type Error;

    /// The epoch that a write of this key would get now.
    fn epoch_at(&self, table: &Table, key: &PartitionKey) -> u32;

    /// Whether the table was dropped or truncated, and its snapshots take the batches that the log has.
    fn has_ended(&self, _: &Table) -> bool {
        false
    }

    /// Whether the table has replicas in the data centre in which `Durability::Quorum` is counted.
    fn is_local(&self, _: &Table) -> bool {
        true
    }

    /// The date of the record that a quorum shows in a slot.
    fn read_slot(
        &self,
        log: &Arc<Table>,
        slot: &PartitionKey,
    ) -> impl Future<Output = Result<Option<Timestamp>, Self::Error>>;

    /// An error does not tell whether the changes were carried out.
    fn write(
        &self,
        write: PartitionWrite,
        durability: Durability,
        fixed: Fixed,
    ) -> impl Future<Output = Result<(), Self::Error>>;
}

/// The parts of a write that its batch has chosen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fixed {
    /// The batch's own timestamp, which its changes have unless the client gave them one.
    pub date: Timestamp,
    /// A write with an epoch is made in no other.
    pub epoch: Option<u32>,
}

/// The number of owners that must have a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Durability {
    /// The level of the client's request.
    OfRequest,
    Quorum,
    /// A quorum in each data centre, or `Quorum` if one of them is known to be away.
    EachQuorum,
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

/// Carries out a batch. `log` is the table of the log. Answers the slot if it can be used again. The caller must
/// see to the `Slot::leftover` of that slot, and after an error to that of the given one.
pub async fn carry_out<C: Cluster>(
    cluster: &C,
    log: &Arc<Table>,
    mut slot: Slot,
    mut writes: Vec<PartitionWrite>,
) -> Result<Option<Slot>, BatchError<C::Error>> {
    for change in writes.iter_mut().flat_map(|write| &mut write.changes) {
        change.timestamp.get_or_insert(slot.date());
    }
    let record = batch_record::encode(slot.date(), writes.iter().map(|it| (it.table.id, &it.key, &it.changes[..])));
    let mut stored = store(log, slot.key(), slot.date(), record).map_err(BatchError::Refused)?;
    if planted(Mutant::BatchNotLogged) {
        stored = clear(log, slot.key(), slot.date());
    }
    if planted(Mutant::BatchClearedEarly) {
        writes.push(clear(log, slot.key(), slot.date()));
    }
    let batch = Batch { cluster, log, slot: slot.key(), date: slot.date(), writes, tries: 1 };
    let epochs = batch.epochs();
    // A backup of a table needs only the data centres with its replicas, and must find the record there.
    let is_local = batch.writes.iter().all(|write| cluster.is_local(&write.table));
    let durability = if is_local { Durability::Quorum } else { Durability::EachQuorum };
    cluster.write(stored, durability, Fixed { date: slot.date(), epoch: None }).await.map_err(BatchError::Log)?;
    batch.write_changes(epochs, Durability::OfRequest).await.map_err(BatchError::Late)?;
    // Without a clear the batch is carried out once more, which changes nothing.
    let is_awaited = batch.writes.iter().any(|write| cluster.has_ended(&write.table));
    let stays = slot.is_busy || is_awaited;
    let is_reusable = stays || batch.clear().await.is_ok();
    (slot.finished, slot.is_awaited) = (stays.then_some(slot.date()), is_awaited);
    Ok(is_reusable.then_some(slot))
}

/// Takes the last step of a batch that has left its record. Answers the slot if it can be used again.
pub async fn clear_leftover(cluster: &impl Cluster, log: &Arc<Table>, leftover: Leftover) -> Option<Slot> {
    let Leftover { slot, is_reusable } = leftover;
    let fixed = Fixed { date: slot.date(), epoch: None };
    cluster.write(clear(log, slot.key(), slot.date()), Durability::Quorum, fixed).await.ok()?;
    is_reusable.then_some(slot)
}

/// Carries out a batch that was found in the log, and says whether it was old enough and still there. `table` finds a table
/// that is not dropped. After an error the record is still there.
pub async fn carry_out_again<C: Cluster>(
    cluster: &C,
    log: &Arc<Table>,
    (slot, record): (&PartitionKey, Record),
    table: impl Fn(TableId) -> Option<Arc<Table>>,
    now: Timestamp,
) -> Result<bool, BatchError<C::Error>> {
    if !is_old(&record, now) {
        return Ok(false);
    }
    let stored = store(log, slot, record.date, record.encode()).map_err(BatchError::Refused)?;
    let age = u64::try_from(now.micros().saturating_sub(record.date.micros())).unwrap_or_default();
    let write = |RecordedWrite { table: id, key, changes }| {
        let changes = changes.into_iter().map(|change| aged(change, Duration::from_micros(age))).collect();
        Some(PartitionWrite { table: table(id)?, key, changes })
    };
    let mut writes: Vec<PartitionWrite> = record.writes.into_iter().filter_map(write).collect();
    // A record that came back after the purge of its slot would be replayed, so its own epoch is fixed too.
    let log_epoch = cluster.epoch_at(log, slot);
    if planted(Mutant::BatchDiscarded) {
        let is_fenced = |it: &PartitionWrite| it.table.highest_seal().fenced.is_some_and(|it| record.date <= it.date);
        if writes.iter().any(is_fenced) {
            writes.clear();
        }
    }
    if planted(Mutant::BatchReplayedInPart) {
        writes.truncate(1);
    }
    let batch = Batch { cluster, log, slot, date: record.date, writes, tries: REPLAY_TRIES_MAX };
    let epochs = batch.epochs();
    if !batch.is_in_log().await.map_err(BatchError::Log)? {
        return Ok(false);
    }
    batch.write(&stored, Durability::Quorum, Some(log_epoch)).await.map_err(BatchError::Log)?;
    batch.write_changes(epochs, Durability::Quorum).await.map_err(BatchError::Late)?;
    batch.clear().await.map_err(BatchError::Late)?;
    Ok(true)
}

/// The changes of a batch, and the place of its record.
struct Batch<'a, C> {
    cluster: &'a C,
    log: &'a Arc<Table>,
    slot: &'a PartitionKey,
    date: Timestamp,
    writes: Vec<PartitionWrite>,
    /// The tries of each request. A failed replay begins anew, so with one try a large batch might never pass busy replicas.
    tries: usize,
}

impl<C: Cluster> Batch<'_, C> {
    fn epochs(&self) -> Vec<u32> {
        self.writes.iter().map(|write| self.cluster.epoch_at(&write.table, &write.key)).collect()
    }

    async fn repeat<T, F: Future<Output = Result<T, C::Error>>>(&self, request: impl Fn() -> F) -> Result<T, C::Error> {
        for _ in 1..self.tries {
            if let Ok(answer) = request().await {
                return Ok(answer);
            }
        }
        request().await
    }

    /// All tries have the same epoch, so a fence treats a later one like a first one that was delayed.
    async fn write(&self, write: &PartitionWrite, durability: Durability, epoch: Option<u32>) -> Result<(), C::Error> {
        self.repeat(|| self.cluster.write(write.clone(), durability, Fixed { date: self.date, epoch })).await
    }

    async fn is_in_log(&self) -> Result<bool, C::Error> {
        Ok(self.repeat(|| self.cluster.read_slot(self.log, self.slot)).await? == Some(self.date))
    }

    /// `epochs` must be from before the record was stored or read. A change that a round has overtaken gets a later one.
    async fn write_changes(&self, mut epochs: Vec<u32>, durability: Durability) -> Result<(), C::Error> {
        let mut outcome = self.write_each(0..self.writes.len(), &epochs, durability).await;
        for _ in 1..BATCH_ATTEMPTS_MAX {
            let Err((left, _)) = &outcome else { break };
            let later = self.epochs();
            if left.iter().all(|at| later[*at] <= epochs[*at]) || !self.is_in_log().await.unwrap_or(false) {
                break;
            }
            epochs = later;
            outcome = self.write_each(left.clone().into_iter(), &epochs, durability).await;
        }
        outcome.map_err(|(_, error)| error)
    }

    /// Writes the changes at these positions. Fails with those that are not done, and the first error. Each of several lanes
    /// takes the next change that is left, so one that waits or fails stops no other.
    async fn write_each(
        &self,
        positions: impl ExactSizeIterator<Item = usize>,
        epochs: &[u32],
        durability: Durability,
    ) -> Result<(), (Vec<usize>, C::Error)> {
        let failures_max = if durability == Durability::OfRequest { BATCH_FAILURES_MAX } else { usize::MAX };
        let (lanes, left) = (positions.len().min(PARTITIONS_AT_ONCE), RefCell::new(positions));
        let (failed, first_error) = (RefCell::new(Vec::new()), OnceCell::new());
        let next = || (failed.borrow().len() < failures_max).then(|| left.borrow_mut().next())?;
        let lane = async |_| {
            while let Some(at) = next() {
                if let Err(error) = self.write(&self.writes[at], durability, Some(epochs[at])).await {
                    failed.borrow_mut().push(at);
                    first_error.get_or_init(|| error);
                }
            }
        };
        join_all((0..lanes).map(&lane)).await;
        let not_done = failed.into_inner().into_iter().chain(left.into_inner());
        first_error.into_inner().map_or(Ok(()), |error| Err((not_done.collect(), error)))
    }

    async fn clear(&self) -> Result<(), C::Error> {
        self.write(&clear(self.log, self.slot, self.date), Durability::Quorum, None).await
    }
}

/// The record in a partition of the log; none if the slot is free.
pub fn record_in(log: &Table, partition: &Partition, now: Timestamp) -> Option<Result<Record, RecordError>> {
    Record::in_slot(log, partition, now)
}

/// The change with the lifetime that is left. A value that has expired is written too, because it still replaces an
/// older one.
fn aged(change: RowChange, age: Duration) -> RowChange {
    let left = |ttl: Duration| ttl.saturating_sub(age).max(Duration::from_micros(1));
    RowChange { ttl: change.ttl.map(left), ..change }
}

fn store(log: &Arc<Table>, key: &PartitionKey, date: Timestamp, value: Bytes) -> Result<PartitionWrite, Refusal> {
    if value.len() > VALUE_BYTES_MAX {
        let what = "bytes of a logged batch over several partitions";
        return Err(Reason::TooMany { what, max: VALUE_BYTES_MAX, found: value.len() }.into());
    }
    let cells = vec![CellChange::Put { id: CellId::simple(log.value_column()), value }];
    let action = RowAction::Insert { clustering: ClusteringKey::default(), cells };
    // Rounds spread clears and no records, so the record brings the clear of the slot's earlier ones.
    let earlier = (date.saturating_sub(Duration::from_micros(1)), RowAction::DeletePartition);
    Ok(in_log(log, key, [(date, action), earlier]))
}

/// Deletes the record of this date, and no later one.
fn clear(log: &Arc<Table>, key: &PartitionKey, date: Timestamp) -> PartitionWrite {
    in_log(log, key, [(date, RowAction::DeletePartition)])
}

fn in_log(
    log: &Arc<Table>,
    key: &PartitionKey,
    actions: impl IntoIterator<Item = (Timestamp, RowAction)>,
) -> PartitionWrite {
    let changes = actions.into_iter().map(|(date, action)| RowChange { timestamp: Some(date), ttl: None, action });
    PartitionWrite { table: log.clone(), key: key.clone(), changes: changes.collect() }
}
