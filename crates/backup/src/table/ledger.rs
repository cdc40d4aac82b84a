//! The file `table-restores.state`: the restores of single tables that this node has begun or finished.
//!
//! A restore that some member has not finished holds its table's seal, so a repetition meets the dots of its first
//! attempt and adds no counter twice. A finished restore is not repeated. A record ends with the table that took the
//! data.

use crate::{BackupError, Node, limits};
use kula_actor::Reply;
use kula_catalog::SchemaHandle;
use kula_disk::{
    Disk,
    atomic::{self, Format},
};
use kula_repair::EndRound;
use kula_schema::{RestoreSource, Schema, Table};
use kula_types::TableId;
use kula_wire::verbs::backup::{AskTableRestore, TableRestoreId, TableRestoreState};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
};

const FILE: &str = "table-restores.state";
const FORMAT: Format = Format { magic: *b"KULATRES", version: 1 };

/// The lock of a change, which the job's thread and the actor's both make.
static CHANGING: Mutex<()> = Mutex::new(());

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    restore: TableRestoreId,
    is_done: bool,
    /// Whether every member is done, so that none reads this node's snapshot any more.
    is_settled: bool,
}

/// The state of a restore; None if this node has not begun it.
pub(crate) fn state(disk: &dyn Disk, restore: TableRestoreId) -> Result<Option<TableRestoreState>, BackupError> {
    let record = read(disk)?.into_iter().find(|record| record.restore == restore);
    Ok(record.map(|record| if record.is_done { TableRestoreState::Done } else { TableRestoreState::Unfinished }))
}

/// A file that cannot be read has none, and allows no restore.
pub(crate) fn unfinished(disk: &dyn Disk) -> Vec<TableRestoreId> {
    read(disk).into_iter().flatten().filter(|record| !record.is_done).map(|record| record.restore).collect()
}

/// The restores that some member may not have finished.
pub(crate) fn unsettled(disk: &dyn Disk) -> Vec<TableRestoreId> {
    read(disk).into_iter().flatten().filter(|record| !record.is_settled).map(|record| record.restore).collect()
}

/// The restores that this node has finished, and some member perhaps not.
pub(crate) fn done_but_unsettled(disk: &dyn Disk) -> Vec<TableRestoreId> {
    read(disk).into_iter().flatten().filter(|it| it.is_done && !it.is_settled).map(|record| record.restore).collect()
}

/// Whether a table that still exists has taken the snapshots of this one.
pub(crate) fn has_restored_snapshot(disk: &dyn Disk, table: TableId, schema: &Schema) -> bool {
    let mut settled = read(disk).into_iter().flatten().filter(|it| it.is_settled).map(|it| it.restore);
    settled.any(|it| (it.source, it.backup) == (table, 0) && !schema.is_dropped(it.target))
        || schema.tables().any(|it| it.restore(RestoreSource::new(table, 0)).is_some_and(|record| record.is_finished))
}

/// The tables of which this node lacks restored rows, without having them marked as incomplete.
pub(crate) fn half_restored(node: &Node) -> BTreeSet<TableId> {
    let is_absent = |table: &Table| table.restores().any(|(_, it)| !it.is_finished && it.absent.contains(&node.me));
    let schema = node.schema.load();
    let missed = schema.tables().filter(|table| is_absent(table) || table.has_restore_missed_by(node.me));
    missed.map(|table| table.id).chain(unfinished(&*node.disk).into_iter().map(|restore| restore.target)).collect()
}

/// Records that every member which took part is done.
pub(crate) fn settle(disk: &dyn Disk, restore: TableRestoreId, schema: &Schema) -> Result<(), BackupError> {
    store(disk, Record { restore, is_done: true, is_settled: true }, schema)
}

pub(crate) fn record(
    disk: &dyn Disk,
    restore: TableRestoreId,
    is_done: bool,
    schema: &Schema,
) -> Result<(), BackupError> {
    store(disk, Record { restore, is_done, is_settled: false }, schema)
}

fn store(disk: &dyn Disk, record: Record, schema: &Schema) -> Result<(), BackupError> {
    change(disk, schema, |records| {
        records.retain(|known| known.restore != record.restore);
        records.push(record);
    })
}

/// Ends the unsettled restores whose table was dropped or truncated. A failure leaves them to the next call.
pub(crate) fn forget_abandoned(disk: &dyn Disk, schema: &SchemaHandle) {
    if unsettled(disk).iter().any(|restore| schema.load().is_dropped(restore.target)) {
        drop(change(disk, &schema.load(), |_| ()));
    }
}

pub(crate) async fn answer(node: &Node, ask: AskTableRestore) -> Result<TableRestoreState, BackupError> {
    let (AskTableRestore { restore, begins }, disk) = (ask, &*node.disk);
    if begins {
        record(disk, restore, false, &node.schema.load())?;
        let (reply, ended) = Reply::pair();
        node.repair.actor.tell(EndRound { reply })?;
        ended.await?;
    }
    if let Some(state) = state(disk, restore)? {
        return Ok(state);
    }
    let newest = node.operator.own_newest(restore.target, limits::MEMBER_TIMEOUT / 2).await?;
    let target_was_restored = read(disk)?.iter().any(|record| record.restore.target == restore.target);
    Ok(TableRestoreState::NotBegun { target_has_data: newest.is_some(), target_was_restored })
}

fn change(disk: &dyn Disk, schema: &Schema, edit: impl FnOnce(&mut Vec<Record>)) -> Result<(), BackupError> {
    let _changing = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);
    let mut records = read(disk)?;
    edit(&mut records);
    records.retain(|record| !schema.is_dropped(record.restore.target));
    let json = serde_json::to_vec(&records)?;
    Ok(atomic::write_atomic(disk, FILE, FORMAT, &json)?)
}

fn read(disk: &dyn Disk) -> Result<Vec<Record>, BackupError> {
    let json = atomic::read_atomic(disk, FILE, FORMAT)?;
    json.map_or(Ok(Vec::new()), |json| {
        serde_json::from_slice(&json).map_err(|_| BackupError::Newer { object: FILE.into() })
    })
}
