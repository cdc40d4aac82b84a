//! The end of a table's restore: the schema records it, and the members that were absent copy the table from the others.
//!
//! Each step may be repeated, and `follow` takes it up again after any failure.

use super::{change_schema, ledger, source_of};
use crate::{BackupError, Node, limits};
use kula_actor::Reply;
use kula_catalog::Command;
use kula_clock::Clock;
use kula_repair::MarkIncomplete;
use kula_schema::{Schema, Table};
use kula_types::TableId;
use kula_wire::verbs::backup::{AskTableRestore, TableRestoreId, TableRestoreState};
use std::sync::Arc;

/// Brings this node's ledger and the schema up to date with each other. `on_restored` is told each dropped table whose
/// snapshot is no longer needed.
pub(crate) async fn follow(node: &Node, on_restored: impl Fn(TableId)) {
    let schema = node.schema.load();
    let settle = |restore: TableRestoreId| {
        (restore.backup == 0).then_some(restore.source).into_iter().for_each(&on_restored);
        ledger::settle(&*node.disk, restore, &node.schema.load())
    };
    for table in schema.tables().filter(|table| table.has_restore_missed_by(node.me)) {
        drop(catch_up(node, &schema, table, &settle).await);
    }
    for restore in schema.tables().flat_map(|table| restores(table, false)) {
        drop(conclude(node, restore).await);
    }
    for restore in ledger::done_but_unsettled(&*node.disk) {
        // A new attempt may begin while the members are asked.
        let is_still_done = || ledger::state(&*node.disk, restore) == Ok(Some(TableRestoreState::Done));
        if conclude(node, restore).await == Ok(true) && is_still_done() {
            drop(settle(restore));
        }
    }
}

/// Whether no member that took part is unfinished. The schema then records that, if it has the restore. An operator who
/// deletes the ledgers ends a restore in the same way.
pub(crate) async fn conclude(node: &Node, restore: TableRestoreId) -> Result<bool, BackupError> {
    let catalog = node.catalog();
    let record = catalog.schema.table(restore.target).and_then(|table| table.restore(source_of(restore)));
    let takes_part = |member: &_| record.is_none_or(|record| !record.absent.contains(member));
    if takes_part(&node.me) && ledger::state(&*node.disk, restore)? == Some(TableRestoreState::Unfinished) {
        return Ok(false);
    }
    if record.is_some_and(|record| record.is_finished) {
        return Ok(true);
    }
    let others = catalog.ring.nodes.iter().map(|it| it.id).filter(|member| *member != node.me && takes_part(member));
    let (ask, deadline) = (AskTableRestore { restore, begins: false }, node.clock.mono().after(limits::MEMBER_TIMEOUT));
    let answers = node.peers.ask_all(others, &ask, deadline).await;
    if !answers.into_values().all(|it| matches!(it, Ok(Ok(state)) if state != TableRestoreState::Unfinished)) {
        return Ok(false);
    }
    // The schema from before the answers names the attempt that they are about.
    if record.is_some() {
        change_schema(
            node,
            Command::FinishRestore { seen: catalog.schema.clone(), target: restore.target, source: source_of(restore) },
        )
        .await?;
    }
    Ok(true)
}

/// Marks a table whose restore this node has missed as incomplete. Until the schema says so, its replicas refuse reads.
async fn catch_up(
    node: &Node,
    schema: &Arc<Schema>,
    table: &Table,
    settle: impl Fn(TableRestoreId) -> Result<(), BackupError>,
) -> Result<(), BackupError> {
    let (reply, is_marked) = Reply::pair();
    node.repair.actor.tell(MarkIncomplete { table: table.id, reply })?;
    if !is_marked.await? {
        return Err(BackupError::failed("the incomplete ranges cannot be stored"));
    }
    // The ledger may have an earlier attempt, in which this node took part.
    restores(table, true).try_for_each(settle)?;
    change_schema(node, Command::InformOfRestores { seen: schema.clone(), target: table.id, node: node.me }).await
}

pub(crate) fn restores(table: &Table, is_finished: bool) -> impl Iterator<Item = TableRestoreId> {
    let sources = table.restores().filter(move |(_, record)| record.is_finished == is_finished);
    sources.map(|(source, _)| TableRestoreId { source: source.table, backup: source.backup, target: table.id })
}
