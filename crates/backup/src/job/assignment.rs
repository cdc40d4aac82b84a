//! One node's part of an `Assignment`: its share of a verification, or its ranges of one table.

use super::{
    Context, Done,
    apply::{Applier, Share},
};
use crate::{
    Assignment, Backup, BackupError, Finding, Report, Repository, SourceSet, TableSource, Work,
    dropped::Members,
    limits,
    merge::Merge,
    survey::{self, Check, Survey},
    table::{Conversion, Rules, ending, ledger, source_of},
};
use kula_clock::Clock;
use kula_schema::Table;
use kula_types::{NodeId, TableId};
use kula_wire::verbs::backup::{TableRestoreId, TableRestoreState};
use std::sync::Arc;

pub(super) fn run(context: &Context, order: Assignment) -> Result<Done, BackupError> {
    let members = Vec::from_iter(order.members.iter().map(|member| member.id));
    match order.work {
        Work::Verify { store, backup } => {
            let (count, survey) = survey(context, TableSource::Backup { store, backup }, None, None, &members)?;
            let done = Done { note: format!("SSTables verified: {count}"), report: None };
            survey.findings.into_iter().next().map_or(Ok(done), Err)
        }
        Work::Survey { source, table, sources } => {
            survey(context, source, table, Some(&sources), &members).map(reported)
        }
        Work::SurveyFor { source, restore, sources } => {
            let surveyed = survey(context, source.clone(), Some(restore.source), Some(&sources), &members)?;
            match check_rows(context, source, restore, &sources) {
                // Some member reports that damage, and the restore itself checks the rows of the copies that remain.
                Err(error) if !error.is_damage() => Err(error),
                Ok(()) | Err(_) => Ok(reported(surveyed)),
            }
        }
        Work::RestoreTable { source, restore, sources } => {
            let done = match ledger::state(&*context.node.disk, restore)? {
                Some(TableRestoreState::Done) => Done::already(),
                _ => restore_table(context, source, restore, sources.as_ref(), &members)?,
            };
            // The command ends after the absent members are told. After a failure `ending::follow` tries again.
            drop(context.waiting.until(ending::conclude(&context.node, restore)));
            Ok(done)
        }
    }
}

fn reported((count, Survey { findings, left_out }): (usize, Survey)) -> Done {
    let note = format!("SSTables verified: {count}; damaged or missing objects: {}", findings.len());
    let findings = findings.iter().take(limits::FINDINGS_MAX).map(Finding::from).collect();
    Done { note, report: Some(Report { findings, left_out, ..Report::default() }) }
}

/// Surveys this member's own snapshot, or the SSTables and chunks of a backup that fall to it. Returns the number of SSTables too.
fn survey(
    context: &Context,
    source: TableSource,
    table: Option<TableId>,
    sources: Option<&SourceSet>,
    members: &[NodeId],
) -> Result<(usize, Survey), BackupError> {
    let (me, pacer) = (context.node.me, &context.pacer);
    let mut advance = |bytes| {
        pacer.control.progress.advance(bytes);
        pacer.proceed()
    };
    match (source, table) {
        (TableSource::Backup { store, backup }, _) => {
            let repository = context.open(store)?;
            let mut readers = members.iter().cycle();
            let backup = Backup::of_order(&repository, &backup, sources, &mut |sstable| {
                table.is_none_or(|table| sstable.table == table) && readers.next() == Some(&me)
            })?;
            let own = Vec::from_iter(backup.sources_of_all().filter(|it| !it.sstable.content.digests.is_empty()));
            pacer.control.progress.expect(own.iter().map(|source| source.sstable.content.bytes()).sum());
            if let Some(replay) = &backup.replay {
                let chunks = replay.chunks.iter().zip(members.iter().cycle()).filter(|(_, it)| **it == me);
                let chunks = Vec::from_iter(chunks.map(|(chunk, _)| *chunk));
                pacer.control.progress.expect(replay.stored_bytes(&chunks));
                replay.read(&repository, &chunks, |bytes, _| advance(bytes))?;
            }
            Ok((own.len(), survey::in_store(&repository, &own, |_| true, &mut advance)?))
        }
        (TableSource::Snapshots { holders }, Some(table)) if holders.contains(&me) => {
            let snapshots = snapshots(context);
            let backup = snapshots.own(table)?;
            let own = Vec::from_iter(backup.sources_of_all());
            pacer.control.progress.expect(backup.bytes());
            Ok((own.len(), survey::survey(Arc::new(snapshots), &own, |_| vec![Check::Files], &mut advance)?))
        }
        (TableSource::Snapshots { .. }, _) => Ok((0, Survey::default())),
    }
}

fn snapshots(context: &Context) -> Members {
    Members::new(context.node.clone(), context.kept.clone(), context.pacer.control.clone())
}

/// The copies that this member reads for its ranges of a table, and the store that has them.
fn open<'a>(
    context: &Context,
    source: TableSource,
    restore: TableRestoreId,
    sources: Option<&SourceSet>,
) -> Result<(Backup, Merge<'a>, Option<Repository>), BackupError> {
    match source {
        TableSource::Backup { store, backup: name } => {
            let (repository, catalog) = (context.open(store)?, context.node.catalog());
            let owned = kula_streaming::clean_up::owned(context.node.me, &catalog.ring, &catalog.schema);
            let backup = Backup::of_order(&repository, &name, sources, &mut |sstable| {
                sstable.table == restore.source
                    && owned.get(&restore.target).is_none_or(|tokens| tokens.overlaps(sstable.meta.tokens()))
            })?;
            Ok((backup, Merge::new(&repository), Some(repository)))
        }
        TableSource::Snapshots { holders } => {
            let snapshots = snapshots(context);
            Ok((snapshots.of_order(restore.source, &holders, sources)?, Merge::new(&snapshots), None))
        }
    }
}

/// Reads this member's ranges as their restore will, and stores nothing. Fails at a row that the target does not take.
fn check_rows(
    context: &Context,
    source: TableSource,
    restore: TableRestoreId,
    sources: &SourceSet,
) -> Result<(), BackupError> {
    let (backup, mut merge, repository) = open(context, source, restore, Some(sources))?;
    let (node, catalog) = (&context.node, context.node.catalog());
    let owned = kula_streaming::clean_up::owned(node.me, &catalog.ring, &catalog.schema);
    let tables = backup.schema.table(restore.source).zip(catalog.schema.table(restore.target));
    let Some(((table, target), owned)) = tables.zip(owned.get(&restore.target)) else { return Ok(()) };
    let conversion = Conversion::new((&backup.schema, table), (&catalog.schema, target), restore)?;
    let (rules, share) = (Rules::new(table, target), Share { table, owned, target });
    let sorted = repository.map_or(Ok(None), |repository| context.sort(&repository, &backup, &[share]))?;
    let archived = sorted.as_ref().map_or(Ok(Vec::new()), |sorted| sorted.open(table.id))?;
    for range in backup.pieces(table, &backup.ranges()).into_iter().flat_map(|range| owned.within(range)) {
        let archived = (&archived[..], backup.archive_is_stale_below(table, range));
        for scanned in merge.read_with(table, range, &backup.sources(table, range), archived)? {
            let (key, mut piece) = scanned?;
            context.pacer.proceed()?;
            kula_resources::courtesy::offer();
            conversion.apply(&mut piece)?;
            rules.check(&key, &piece, node.clock.wall())?;
        }
    }
    Ok(())
}

fn restore_table(
    context: &Context,
    source: TableSource,
    restore: TableRestoreId,
    sources: Option<&SourceSet>,
    members: &[NodeId],
) -> Result<Done, BackupError> {
    let (backup, merge, repository) = open(context, source, restore, sources)?;
    let table = backup.schema.table(restore.source).ok_or_else(|| BackupError::failed("the backup lacks the table"))?;
    if !backup.has_data_of(table.id) {
        return Ok(Done { note: "partitions restored: 0".into(), report: Some(Report::default()) });
    }
    let (node, catalog) = (&context.node, context.node.catalog());
    let dropped = || BackupError::refused("the table was dropped or truncated during the restore");
    // Replicas acknowledge streamed data of a dropped table.
    let check_target = || if node.schema.load().is_dropped(restore.target) { Err(dropped()) } else { Ok(()) };
    let target = catalog.schema.table(restore.target).ok_or_else(dropped)?;
    let mut known = members.to_vec();
    if let Some(sources) = sources {
        known.extend(absent(target, restore, sources)?);
        known.sort_unstable();
    }
    if !catalog.ring.nodes.iter().map(|node| &node.id).eq(&known) {
        return Err(BackupError::refused("the members changed during the restore"));
    }
    let conversion = Conversion::new((&backup.schema, table), (&catalog.schema, target), restore)?;
    let owned = kula_streaming::clean_up::owned(node.me, &catalog.ring, &catalog.schema);
    let share = owned.get(&target.id).map(|owned| Share { table, owned, target });
    let (rules, now) = (Rules::new(table, target), node.clock.wall());
    let convert = |key: &_, piece: &mut _| {
        check_target().and_then(|()| conversion.apply(piece)).and_then(|()| rules.check(key, piece, now))
    };
    let sorted = repository.map_or(Ok(None), |repository| context.sort(&repository, &backup, share.as_slice()))?;
    let done = Applier::new(context, catalog.ring.clone()).restore(
        &backup,
        (merge, sorted),
        share.as_slice(),
        members,
        convert,
    )?;
    check_target()?;
    ledger::record(&*node.disk, restore, true, &context.node.schema.load())?;
    Ok(done)
}

/// The members that the schema records as absent from a restore. Fails if it records other sources.
fn absent(target: &Table, restore: TableRestoreId, sources: &SourceSet) -> Result<Vec<NodeId>, BackupError> {
    let ordered = serde_json::to_string(sources)?;
    let record = target.restore(source_of(restore)).filter(|it| it.sources.as_ref().is_none_or(|it| *it == ordered));
    let record = record.ok_or_else(|| BackupError::refused("another command has begun this restore again"))?;
    Ok(record.absent.iter().copied().collect())
}
