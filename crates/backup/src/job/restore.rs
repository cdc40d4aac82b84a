//! One node's part of a restore: the schema, the data of the ranges that it owns, and at last the roles.
//!
//! Every step is a join, so an interrupted restore is simply run again. The file `restore.state` allows that in a
//! cluster that is no longer new.

use super::{
    Context, Done,
    apply::{Applier, Share},
};
use crate::{Backup, BackupError, Job, Later, Node, Repository, SourceSet, limits, masks, merge::Merge};
use futures::lock::Mutex;
use kula_actor::Reply;
use kula_catalog::{CatalogError, Command, Submit};
use kula_clock::Clock;
use kula_disk::{
    Disk,
    atomic::{self, Format},
};
use kula_lattice::Join;
use kula_operator::Catalog;
use kula_placement::{KeyspaceSettings, Ring};
use kula_ring::RingChange;
use kula_schema::{Schema, Table};
use kula_types::{Name, NodeId, Seal, TableId, Timestamp};
use kula_wire::verbs::{
    backup::{AskBackupState, BackupState, RestoreState},
    tasks::TaskId,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub const FILE: &str = "restore.state";
const FORMAT: Format = Format { magic: *b"KULAREST", version: 1 };

/// The payload of `FILE`.
#[derive(Serialize, Deserialize)]
struct StoredState {
    backup: String,
    task: TaskId,
    is_done: bool,
    /// Whether some member may not have finished.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    awaits_others: bool,
}

/// Fails unless a cluster with this ring can take the backup's data.
pub(crate) fn check_fit(backup: &Backup, ring: &Ring) -> Result<(), BackupError> {
    if ring.partitioner != backup.partitioner() {
        return Err(BackupError::refused(format!(
            "the backup needs a cluster with partitioner {}",
            backup.partitioner()
        )));
    }
    if !ring.takes_data_of(backup.latest_ring()) {
        return Err(BackupError::refused("the backup has a newer cluster format; run `kula upgrade finalize` first"));
    }
    Ok(())
}

pub(super) fn run(
    context: &Context,
    repository: &Repository,
    job: &Job,
    sources: Option<&SourceSet>,
) -> Result<Done, BackupError> {
    let Context { node, waiting, .. } = context;
    // The cluster may serve by now. A second pass would reset its keyspaces, and bring back values whose tombstones are purged.
    if has_finished(&*node.disk, job) {
        return Ok(Done::already());
    }
    let backup = Backup::of_order(repository, &job.backup, sources, &mut |_| false)?;
    check_fit(&backup, &node.ring.load())?;
    if !is_begun(load_state(&*node.disk).as_ref(), job) && !waiting.until(is_new(node)) && !is_unfinished(context, job)
    {
        return Err(BackupError::refused("a restore needs a new cluster, and this node has data or a changed schema"));
    }
    // Members of an earlier release would join the whole roles, so the command line refuses such a restore if it loses a revocation.
    let has_old_access = sources.is_some_and(|it| it.old_access) || !node.ring.load().restores_later_access();
    let later = if has_old_access { Later::default() } else { repository.later(&backup)? };
    store_state(&*node.disk, job, false)?;
    let ring = restore_schema(context, job, &backup)?;
    void_seals(context, &backup.schema)?;
    let owned = kula_streaming::clean_up::owned(node.me, &ring, &backup.schema);
    // Only the restored ring tells which SSTables this node reads.
    drop(backup);
    let backup = Backup::of_order(repository, &job.backup, sources, &mut |sstable| {
        owned.get(&sstable.table).is_some_and(|tokens| tokens.overlaps(sstable.meta.tokens()))
    })?;
    let share = |table| Some(Share { table, owned: owned.get(&table.id)?, target: table });
    let shares = Vec::from_iter(backup.schema.tables().map(|table| &**table).filter_map(share));
    let sources = (Merge::new(repository), context.sort(repository, &backup, &shares)?);
    let done = Applier::new(context, ring).restore(&backup, sources, &shares, &job.nodes(), |_, _| Ok(()))?;
    // Each node makes these changes itself, because its roles reach the others before they have finished.
    for source in backup.schema.tables() {
        let (present, later) = (node.schema.load(), later.tables(source));
        let Some(target) = present.table(source.id) else { continue };
        waiting.until(masks::add_masks(node, &present, source, &later, target))?;
        waiting.until(masks::raise_audit(node, &present, source, &later, target))?;
    }
    if !waiting.until(context.roles.join(&later.roles(&backup))) {
        return Err(BackupError::failed("the roles of the backup cannot be stored"));
    }
    store_state(&*node.disk, job, true)?;
    Ok(done)
}

/// Whether this node has no data and the first schema, whose seal may have advanced and whose archive may be on.
pub async fn is_new(node: &Node) -> bool {
    let (schema, mut first) = (node.schema.load(), Schema::first());
    let Some(table) = schema.tables().next() else { return false };
    first.join(first.copy_seals(table));
    first.join(schema.archive_alone());
    if schema.eras().is_some() {
        first.join(Schema::with_eras());
    }
    first == *schema && matches!(node.operator.own_newest(table.id, limits::MEMBER_TIMEOUT / 2).await, Ok(None))
}

/// The last restore that this node began. A file that cannot be read allows no restore.
pub fn load_state(disk: &dyn Disk) -> Option<RestoreState> {
    read_state(disk).map(|StoredState { backup, is_done, .. }| RestoreState { backup, is_done })
}

/// Whether this node has begun a restore, of the cluster or of a table, and not finished it.
pub fn is_restoring(disk: &dyn Disk) -> bool {
    read_state(disk).is_some_and(|state| !state.is_done) || !crate::table::ledger::unfinished(disk).is_empty()
}

/// Whether this node has finished its part of this job. A later job for the same backup may give it other ranges.
pub fn has_finished(disk: &dyn Disk, job: &Job) -> bool {
    read_state(disk).is_some_and(|state| state.is_done && state.task == job.task)
}

fn read_state(disk: &dyn Disk) -> Option<StoredState> {
    serde_json::from_slice(&atomic::read_atomic(disk, FILE, FORMAT).ok()??).ok()
}

/// Records durably that this node has begun or finished its part of a job. One that has finished holds up seal rounds
/// until all have.
pub fn store_state(disk: &dyn Disk, job: &Job, is_done: bool) -> Result<(), BackupError> {
    write_state(disk, &StoredState { backup: job.source(), task: job.task, is_done, awaits_others: is_done })
}

fn write_state(disk: &dyn Disk, state: &StoredState) -> Result<(), BackupError> {
    Ok(atomic::write_atomic(disk, FILE, FORMAT, &serde_json::to_vec(state)?)?)
}

/// The tables that no round may seal; None for all. A restore holds them until this node knows that every member has finished,
/// because its repetition would bring back what a purge has dropped.
pub fn restoring_tables(disk: &dyn Disk) -> Option<BTreeSet<TableId>> {
    let is_settled = read_state(disk).is_none_or(|state| state.is_done && !state.awaits_others);
    is_settled.then(|| crate::table::ledger::unsettled(disk).into_iter().map(|restore| restore.target).collect())
}

/// Waits until each other member has said once that it is not in the middle of a restore, and records that. `job_lock` keeps a
/// later job from storing its state meanwhile. A member asks all others as soon as it has finished, so its question ends the
/// pause: it might be stopped before the next poll, and this node's ranges would be held until it returns.
pub async fn settle(node: &Node, job_lock: &Mutex<()>, member_asked: &tokio::sync::Notify) {
    let waiting = || read_state(&*node.disk).filter(|state| state.awaits_others);
    let Some(StoredState { task, .. }) = waiting() else { return };
    let (waiting, mut done) = (|| waiting().filter(|state| state.task == task), BTreeSet::from([node.me]));
    let left = |done: &BTreeSet<NodeId>| {
        Vec::from_iter(node.ring.load().nodes.iter().map(|member| member.id).filter(|member| !done.contains(member)))
    };
    let began = node.clock.mono();
    while waiting().is_some() {
        let deadline = node.clock.mono().after(limits::MEMBER_TIMEOUT);
        for (member, answer) in node.peers.ask_all(left(&done), &AskBackupState, deadline).await {
            done.extend(answer.is_ok_and(|state| state.restore.is_none_or(|it| it.is_done)).then_some(member));
        }
        if left(&done).is_empty() {
            let _held = job_lock.lock().await;
            // After a failure the loop goes on.
            drop(waiting().map(|state| write_state(&*node.disk, &StoredState { awaits_others: false, ..state })));
        }
        let pause = node.clock.mono().since(began) / 8;
        _ = tokio::time::timeout(
            pause.clamp(limits::RESTORE_SETTLED_POLL, limits::MEMBER_TIMEOUT),
            member_asked.notified(),
        )
        .await;
    }
}

fn is_begun(state: Option<&RestoreState>, job: &Job) -> bool {
    state.is_some_and(|state| state.backup == job.source())
}

/// The states of the other members; None for one that does not answer.
fn other_states(context: &Context) -> Vec<Option<RestoreState>> {
    let answers = context.waiting.until(context.node.operator.ask_members(&AskBackupState, limits::MEMBER_TIMEOUT));
    answers.into_values().map(|answer| answer.ok().and_then(|state: BackupState| state.restore)).collect()
}

/// Whether another member is in the middle of this restore, so that this node has joined a partly restored cluster.
fn is_unfinished(context: &Context, job: &Job) -> bool {
    other_states(context).iter().flatten().any(|state| is_begun(Some(state), job) && !state.is_done)
}

/// The first member changes ring and schema, and all wait for both. Returns the ring under which data is restored.
fn restore_schema(context: &Context, job: &Job, backup: &Backup) -> Result<Arc<Ring>, BackupError> {
    let Context { node, waiting, .. } = context;
    let (keyspaces, context_keys) = (keyspaces(backup, &node.ring.load()), &backup.latest_ring().context_keys);
    if job.nodes().first() == Some(&node.me) {
        // A member without its state file could not tell later that the restore is unfinished.
        let all_have_begun = || other_states(context).iter().all(|state| is_begun(state.as_ref(), job));
        context.wait_until("the other members to begin", all_have_begun)?;
        let change = RingChange::Restore { keyspaces: keyspaces.clone(), context_keys: context_keys.clone() };
        waiting.until(node.operator.change_ring(change, limits::RESTORE_WAIT_MAX))?;
        let mut schema = backup.schema.clone();
        schema.join(node.schema.load().archive_alone());
        if schema.archive_since().is_some() {
            // Restored rows may lie below the seal of a backup from before, so that backup's chain must end here.
            schema.join(schema.change_archive(schema.archive_scope().clone(), node.clock.wall()));
        }
        let change = Command::Join { schema: Arc::new(schema) };
        waiting.until(node.operator.submit(change, limits::RESTORE_WAIT_MAX))?;
    }
    let has_both = || {
        let (Catalog { ring, schema }, mut joined) = (node.catalog(), backup.schema.clone());
        joined.join(Schema::clone(&schema));
        let has_settings = keyspaces.iter().all(|(name, settings)| ring.settings(name) == Some(settings));
        joined == *schema && has_settings && ring.context_keys == *context_keys
    };
    context.wait_until("the schema of the backup", has_both)?;
    let ring = node.ring.load();
    if !ring.nodes.iter().map(|node| node.id).eq(job.nodes()) {
        return Err(BackupError::refused("the members changed during the restore"));
    }
    Ok(ring)
}

/// The backup's seals say that all replicas have its rows, which is false until every node has finished. The first round that
/// begins later compares all data. Each node makes this change itself, because a repetition waits for no other's.
fn void_seals(Context { node, waiting, .. }: &Context, restored: &Schema) -> Result<(), BackupError> {
    let schema = node.schema.load();
    let opened = |table: &Arc<Table>| Some((table.id, schema.table(table.id)?.highest_seal().opened?.date));
    let (tables, dates): (Vec<TableId>, Vec<Timestamp>) = restored.tables().filter_map(opened).unzip();
    let given_up @ Some(_) = dates.into_iter().max() else { return Ok(()) };
    let (command, (reply, answer)) =
        (Command::advance_seals(tables, Seal { given_up, ..Seal::default() }), Reply::pair());
    node.catalog.tell(Submit { command, reply })?;
    match waiting.until(answer)? {
        Ok(_) | Err(CatalogError::NotEverywhere { .. }) => Ok(()),
        Err(error) => Err(BackupError::failed(format!("the seals of the backup cannot be voided: {error}"))),
    }
}

fn keyspaces(backup: &Backup, ring: &Ring) -> BTreeMap<Name, KeyspaceSettings> {
    let settings = |name: &Name| fitted(backup.latest_ring().settings(name).cloned().unwrap_or_default(), ring);
    backup.schema.keyspaces().map(|(_, keyspace)| (keyspace.name.clone(), settings(&keyspace.name))).collect()
}

/// The settings of a keyspace in the new ring. One whose data centres are all missing would have no owners, so it gets
/// its highest number of copies in every data centre.
pub fn fitted(mut settings: KeyspaceSettings, ring: &Ring) -> KeyspaceSettings {
    settings.next = None;
    if ring.rf_effective(&settings) == 0 {
        settings.rf = std::mem::take(&mut settings.rf_by_dc).into_values().max().unwrap_or(settings.rf).max(1);
    }
    settings.rf_by_dc.retain(|name, _| ring.datacentres.iter().any(|dc| dc.name == *name));
    settings
}
