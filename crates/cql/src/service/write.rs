//! Carries out statements that write: one partition as one mutation, several at once or as a logged batch.

use super::{
    cluster::Cluster,
    failure::{self, Failure},
    log_slots,
    statement::Statement,
    stored,
};
use crate::{
    batch_log::{self, BatchError},
    cells::Element,
    limits::BATCH_WARNING_BYTES,
    limits::LISTS_BYTES_MAX,
    limits::PARTITIONS_AT_ONCE,
    markers::Datum,
    modify::{ListOf, Lists, MergingWrite, PartitionWrite, Plan, Writes},
    moment::Moment,
    protocol::{Consistency, ErrorMessage, WriteKind},
    refusal::{Reason, Refusal},
    select::Reader,
    term::Context,
};
use futures::{StreamExt, TryStreamExt, stream};
use kula_coordinator::{CoordinatorError, RowChange, RowSelection, limits::ROWS_ANSWER_BYTES_MAX};
use kula_crdt::Target;
use kula_lattice::Slice;
use kula_schema::Table;
use kula_types::Timestamp;
use std::{cell::Cell, sync::Arc, time::Duration};

/// Adds the changes that a statement makes with these values. Lists are read first if it names their elements.
pub(crate) async fn add_changes(
    cluster: &Cluster<'_>,
    statement: &Statement,
    plan: &Plan,
    bound: &[Datum],
    moment: &Moment,
    writes: &mut Writes,
) -> Result<(), ErrorMessage> {
    let (context, mut lists) = (Context { bound, inputs: &[], moment }, Lists::default());
    cluster.guard(|it| it.of_combinations(|| plan.combination_count(context)))?;
    if plan.reads_lists() {
        let wanted = plan.lists(context).map_err(|refusal| statement.refused(&refusal))?;
        lists = Box::pin(read_lists(*cluster, wanted)).await?;
    }
    plan.add_writes(context, &lists, writes).map_err(|refusal| statement.refused(&refusal))
}

/// The changes of all statements of a request, with the lifetimes that its client means.
pub(crate) fn finish(cluster: &Cluster<'_>, writes: Writes) -> Vec<PartitionWrite> {
    let mut writes = writes.finish();
    if let Some(now) = cluster.now {
        count_lifetimes_from(
            now,
            cluster.coordinators().clock().wall(),
            writes.iter_mut().flat_map(|write| &mut write.changes),
        );
    }
    writes
}

/// Lifetimes count from the coordinator's time, `wall`. The client wants them to count from `now`.
pub fn count_lifetimes_from<'a>(now: Timestamp, wall: Timestamp, changes: impl Iterator<Item = &'a mut RowChange>) {
    for ttl in changes.filter_map(|change| change.ttl.as_mut()) {
        let left_micros = now.saturating_add(*ttl).micros().saturating_sub(wall.micros());
        *ttl = Duration::from_micros(left_micros.max(1).unsigned_abs());
    }
}

async fn read_lists(cluster: Cluster<'_>, wanted: Vec<ListOf>) -> Result<Lists, ErrorMessage> {
    let cluster = match cluster.consistency {
        Consistency::Any => Cluster { level: kula_types::Consistency::One, ..cluster },
        _ => cluster,
    };
    let schema = cluster.coordinators().schema().load();
    let bytes = Cell::new(0);
    let read = async |list: ListOf| {
        // The write to a table that was dropped meanwhile is refused by its coordinator.
        let Some(table) = schema.current(list.table) else { return Ok((list, Vec::new())) };
        let elements = read_list(cluster, table, &list).await?;
        bytes.update(|bytes| {
            bytes + elements.iter().map(|element| element.path.len() + element.value.len()).sum::<usize>()
        });
        if bytes.get() > LISTS_BYTES_MAX {
            let (what, max) = ("bytes of the lists that a statement reads", LISTS_BYTES_MAX);
            return Err(failure::of_refusal(&Reason::TooMany { what, max, found: bytes.get() }.into(), ""));
        }
        Ok((list, elements))
    };
    stream::iter(wanted).map(read).buffer_unordered(PARTITIONS_AT_ONCE).try_collect().await
}

async fn read_list(cluster: Cluster<'_>, table: &Arc<Table>, list: &ListOf) -> Result<Vec<Element>, ErrorMessage> {
    let selection = RowSelection {
        slices: list.row.iter().cloned().map(Slice::row).collect(),
        is_reverse: false,
        from: None,
        rows_max: 1,
        bytes_max: ROWS_ANSWER_BYTES_MAX,
        has_statics: list.row.is_none(),
    };
    let answer = cluster.read_rows(table, list.key.clone(), selection, None, Default::default()).await?.page;
    let view = answer.partition.view(answer.visible_at, table.floor());
    let row = if list.row.is_none() { Some(&view.statics) } else { view.rows.first().map(|(_, row)| row) };
    let cells = row.into_iter().flat_map(|row| &row.cells).filter(|(id, _)| id.column == list.column);
    let elements = cells.filter_map(|(id, cell)| {
        Some(Element { path: id.path.clone(), value: cell.lww.as_ref()?.body.bytes()?.clone() })
    });
    Ok(elements.collect())
}

/// The warning for a large batch over several partitions, which keeps one coordinator busy for all of them.
pub fn size_warning(writes: &[PartitionWrite], kind: WriteKind) -> Option<String> {
    if kind == WriteKind::Simple || writes.len() < 2 {
        return None;
    }
    if kind != WriteKind::Batch && writes.len() > crate::limits::UNLOGGED_PARTITIONS_WARNED_ABOVE {
        return Some(format!(
            "the unlogged batch has {} partitions; single statements spread better over the nodes",
            writes.len()
        ));
    }
    let bytes: usize = writes.iter().map(PartitionWrite::bytes).sum();
    (bytes > BATCH_WARNING_BYTES).then(|| {
        format!(
            "the batch has a size of {bytes} bytes in {} partitions, above the threshold of {BATCH_WARNING_BYTES}",
            writes.len()
        )
    })
}

/// Writes the changes of one request. `kind` is `Batch` if they must happen whole or not at all.
pub(crate) async fn carry_out(
    cluster: Cluster<'_>,
    mut writes: Vec<PartitionWrite>,
    kind: WriteKind,
) -> Result<(), ErrorMessage> {
    if kind == WriteKind::Counter || writes.iter().any(|write| write.table.has_entries()) {
        return Box::pin(merging(cluster, writes, kind)).await;
    }
    check_truncates(cluster, &writes).map_err(|error| Failure::from(error).of_write(cluster.consistency, kind))?;
    if writes.len() > 1 {
        return Box::pin(several_partitions(cluster, writes, kind)).await;
    }
    let Some(write) = writes.pop() else { return Ok(()) };
    // A batch of one partition is not logged, and Cassandra reports it as unlogged.
    let kind = if kind == WriteKind::Batch { WriteKind::UnloggedBatch } else { kind };
    cluster.write_at(write, cluster.level).await.map_err(|failure| failure.of_write(cluster.consistency, kind))
}

/// Coordinators do not make this check, because they must take the replay of a batch from before a truncate.
fn check_truncates(cluster: Cluster<'_>, writes: &[PartitionWrite]) -> Result<(), CoordinatorError> {
    writes.iter().filter(|write| write.table.truncated.is_some()).try_for_each(|write| {
        let mut given = write.changes.iter().filter_map(|change| change.timestamp.or(cluster.date_for(&write.table)));
        given.try_for_each(|given| kula_coordinator::check_truncate(&write.table, given))
    })
}

/// Writes to counters and typed tables. An addition must not be carried out twice, so no batch of them is logged.
async fn merging(cluster: Cluster<'_>, writes: Vec<PartitionWrite>, kind: WriteKind) -> Result<(), ErrorMessage> {
    let refused = |refusal: Refusal| failure::of_refusal(&refusal, "");
    if kind == WriteKind::Batch {
        let rule = "cannot change counters or typed values; use BEGIN COUNTER BATCH, or BEGIN UNLOGGED BATCH";
        return Err(refused(Reason::rule("a logged batch", rule).into()));
    }
    if !writes.iter().all(|write| write.table.has_entries()) {
        return Err(refused(Reason::rule("a batch of counters", "changes no other tables").into()));
    }
    let wall = cluster.coordinators().clock().wall();
    let check = |write: &PartitionWrite| kula_coordinator::check_rows(&write.key, &write.changes, None, wall);
    writes.iter().try_for_each(check).map_err(|error| Failure::from(error).of_write(cluster.consistency, kind))?;
    let merging: smallvec::SmallVec<[_; 1]> =
        writes.iter().map(MergingWrite::of).collect::<Result<_, _>>().map_err(refused)?;
    let targets = writes.into_iter().map(|PartitionWrite { table, key, .. }| Target { table, key });
    let writes = targets.zip(merging).map(|(target, write)| cluster.write_merging(target, write));
    // Drivers do not retry after a timeout of this kind.
    unlogged(cluster, writes, WriteKind::Counter).await
}

async fn several_partitions(
    cluster: Cluster<'_>,
    writes: Vec<PartitionWrite>,
    kind: WriteKind,
) -> Result<(), ErrorMessage> {
    // A change that a coordinator would refuse must not leave the others written, or stay in the log for ever.
    let check = |write: &PartitionWrite| kula_coordinator::check_sizes(&write.key, &write.changes);
    writes.iter().try_for_each(check).map_err(|error| Failure::from(error).of_write(cluster.consistency, kind))?;
    if kind == WriteKind::Batch {
        return logged(cluster, writes).await;
    }
    let writes = writes.into_iter().map(|write| cluster.write_at(write, cluster.level));
    unlogged(cluster, writes, WriteKind::UnloggedBatch).await
}

async fn unlogged(
    cluster: Cluster<'_>,
    mut writes: impl ExactSizeIterator<Item = impl Future<Output = Result<(), Failure>>>,
    kind: WriteKind,
) -> Result<(), ErrorMessage> {
    let (mut first_failure, mut may_be_stored) = (None, false);
    while first_failure.is_none() && writes.len() > 0 {
        for outcome in futures::future::join_all(writes.by_ref().take(PARTITIONS_AT_ONCE)).await {
            may_be_stored |= outcome.as_ref().err().is_none_or(Failure::is_unknown);
            first_failure = first_failure.or(outcome.err());
        }
    }
    match first_failure {
        None => Ok(()),
        Some(failure) if may_be_stored => Err(failure.of_unfinished_write(cluster.consistency, kind)),
        Some(failure) => Err(failure.of_write(cluster.consistency, kind)),
    }
}

async fn logged(cluster: Cluster<'_>, mut writes: Vec<PartitionWrite>) -> Result<(), ErrorMessage> {
    // A batch that has begun shows in part until the replicas of all its parts are back.
    let check = |write: &PartitionWrite| cluster.coordinators().check_writable(&write.table, &write.key, cluster.level);
    writes
        .iter()
        .try_for_each(check)
        .map_err(|error| Failure::from(error).of_write(cluster.consistency, WriteKind::Batch))?;
    let shared = &cluster.connection.shared;
    let log = stored::batch_log(shared).await?;
    let schema = cluster.coordinators().schema().load();
    for write in &mut writes {
        write.table = schema.current(write.table.id).unwrap_or(&write.table).clone();
    }
    // A finder leaves out the changes from before a truncate, so even a clock that lags must date the record above.
    let tables = writes.iter().map(|write| &*write.table);
    let now = kula_coordinator::above_truncates(cluster.coordinators().clock().wall(), tables);
    let slot = shared.slots.lock().take_where(now, |key| cluster.coordinators().reaches_local_quorum(&log, key));
    // Each change gets its final timestamp here, so a retry or a replay changes nothing.
    for PartitionWrite { table, changes, .. } in &mut writes {
        let date = cluster.date_for(table).unwrap_or(slot.date());
        changes.iter_mut().for_each(|change| change.timestamp = change.timestamp.or(Some(date)));
    }
    let earlier = slot.leftover();
    let outcome = batch_log::carry_out(&cluster, &log, slot, writes).await;
    if let Some(earlier) = earlier.filter(|_| outcome.is_err()) {
        shared.slots.strand(earlier);
    }
    match outcome {
        Ok(free) => {
            free.into_iter().for_each(|slot| log_slots::give_back(shared, slot));
            Ok(())
        }
        Err(BatchError::Refused(refusal)) => Err(failure::of_refusal(&refusal, "")),
        Err(BatchError::Log(failure)) => Err(failure.of_write(Consistency::LocalQuorum, WriteKind::BatchLog)),
        Err(BatchError::Late(failure)) => Err(failure.of_unfinished_write(cluster.consistency, WriteKind::Batch)),
    }
}
