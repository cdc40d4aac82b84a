//! One node's part of an `Assignment`: its share of a backup's verification, or its ranges of one table.

use super::{
    Pacer,
    apply::{Applier, Share},
};
use crate::{
    Assignment, Backup, BackupError, Repository, Spawn, TableSource, Work, backup,
    dropped::{Kept, Members},
    merge::Merge,
    table::{Conversion, ledger},
};
use kula_types::NodeId;
use kula_wire::verbs::backup::{TableRestoreId, TableRestoreState};

pub(super) async fn run(parts: &Spawn, kept: &Kept, order: Assignment, pacer: &Pacer) -> Result<String, BackupError> {
    let members = Vec::from_iter(order.members.iter().map(|member| member.id));
    let load = |store, name| {
        let repository = Repository::of_job(store, pacer.control.clone(), parts.entropy.clone())?;
        Backup::load(&repository, name).map(|backup| (repository, backup))
    };
    match &order.work {
        Work::Verify { store, backup } => {
            let (repository, backup) = load(store.clone(), backup)?;
            verify(&repository, &backup, (parts.operator.parts().me, &members), pacer).await
        }
        Work::RestoreTable { restore, .. }
            if ledger::state(&*parts.operator.parts().disk, *restore)? == Some(TableRestoreState::Done) =>
        {
            Ok("restored already".into())
        }
        Work::RestoreTable { source: TableSource::Backup { store, backup }, restore } => {
            let (repository, backup) = load(store.clone(), backup)?;
            restore_table(parts, &backup, Merge::new(&repository), *restore, &members, pacer).await
        }
        Work::RestoreTable { source: TableSource::Snapshots { holders }, restore } => {
            let snapshots = Members::new(parts.operator.clone(), kept.clone(), pacer.control.clone());
            let backup = snapshots.backup(restore.source, holders)?;
            restore_table(parts, &backup, Merge::new(&snapshots), *restore, &members, pacer).await
        }
    }
}

/// Verifies the SSTables that fall to this member.
async fn verify(
    repository: &Repository,
    backup: &Backup,
    (me, members): (NodeId, &[NodeId]),
    pacer: &Pacer,
) -> Result<String, BackupError> {
    let own =
        || backup.sources_of_all().zip(members.iter().cycle()).filter(|(_, member)| **member == me).map(|(it, _)| it);
    pacer.control.progress.expect(own().map(|source| source.sstable.content.bytes()).sum());
    for verified in backup::verify(repository, own()) {
        pacer.control.progress.advance(verified?);
        pacer.proceed().await?;
    }
    Ok(format!("SSTables verified: {}", own().count()))
}

async fn restore_table<'a>(
    Spawn { operator, entropy, .. }: &Spawn,
    backup: &'a Backup,
    merge: Merge<'a>,
    restore: TableRestoreId,
    members: &[NodeId],
    pacer: &Pacer,
) -> Result<String, BackupError> {
    let (node, catalog) = (operator.parts(), operator.catalog());
    let table = backup.schema.table(restore.source).ok_or_else(|| BackupError::failed("the backup lacks the table"))?;
    let dropped = || BackupError::refused("the table was dropped or truncated during the restore");
    // Replicas acknowledge streamed data of a dropped table.
    let check_target = || if node.schema.load().is_dropped(restore.target) { Err(dropped()) } else { Ok(()) };
    let target = catalog.schema.table(restore.target).ok_or_else(dropped)?;
    if !catalog.ring.nodes.iter().map(|node| &node.id).eq(members) {
        return Err(BackupError::refused("the members changed during the restore"));
    }
    let conversion = Conversion::new(table, target, restore)?;
    let owned = kula_streaming::clean_up::owned(node.me, &catalog.ring, &catalog.schema);
    let share = owned.get(&target.id).map(|owned| Share { table, owned, target: target.id });
    let applier = Applier::new(node, pacer, &**entropy, catalog.ring.clone())?;
    let partitions = applier
        .restore(backup, merge, share.as_slice(), |piece| check_target().and_then(|()| conversion.apply(piece)))
        .await?;
    // A commit log that is synced by periods acknowledges data before it is durable.
    operator.flush_own().await.map_err(BackupError::failed)?;
    check_target()?;
    ledger::record(&*node.disk, restore, true, &operator.catalog().schema)?;
    Ok(format!("partitions restored: {partitions}"))
}
