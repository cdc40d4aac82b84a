//! The snapshot of a backup, and the facts that held while it was made. Both survive a kill.

use super::Context;
use crate::{
    Anchor, BackupError, BackupName, Job, Node, Repository,
    batches::keeping::{Keeping, Step},
    format::{Base64, Content, Part, StoredSstable},
    limits,
    table::ledger,
};
use kula_clock::Clock;
use kula_disk::{
    Disk,
    atomic::{self, Format},
};
use kula_handoff::Epoch;
use kula_operator::Catalog;
use kula_placement::Ring;
use kula_schema::Schema;
use kula_storage::{
    SnapshotId,
    engine::{
        Manifest,
        sstable::{FORMAT_VERSION, TokenSpan},
    },
    snapshot,
};
use kula_types::TableId;
use kula_wire::verbs::{backup::GuestEpoch, repair::AskVersions};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// Every backup uses this id, so interrupted backups leave one snapshot at most.
pub const ID: SnapshotId = SnapshotId(0xbac0_0000);
const FORMAT: Format = Format { magic: *b"KULAPART", version: 1 };

/// The file `backup` in the snapshot.
#[derive(Serialize, Deserialize)]
struct Draft {
    backup: BackupName,
    part: Part,
}

/// Makes the snapshot, unless an earlier process has made it for this backup. The part's SSTables have no content yet.
pub(super) fn take(context: &Context, repository: &Repository, job: &Job) -> Result<Part, BackupError> {
    let (disk, file) = (&*context.node.disk, format!("{}/backup", ID.folder()));
    let stored = atomic::read_atomic(disk, &file, FORMAT).ok().flatten();
    let earlier = stored.and_then(|json| serde_json::from_slice::<Draft>(&json).ok());
    if let Some(draft) = earlier.filter(|draft| draft.backup == job.backup) {
        context.steps.reach(Step::Taken, draft.part.batches.as_ref().map_or(0, |kept| kept.attempt));
        return Ok(draft.part);
    }
    // The archive is listed first, so no clock has to tell that its chains began before the snapshot.
    let ring = context.node.ring.load();
    let chains = repository.archive()?.chains(ring.cluster);
    let keeping = ring.archives_batches().then(|| Keeping::begin(context, job)).transpose()?;
    for _ in 0..limits::SNAPSHOT_ATTEMPTS_MAX {
        context.pacer.proceed()?;
        let Some(mut part) = attempt(context, job)? else { continue };
        if let Some(keeping) = keeping {
            let (kept, sstables) = keeping.finish(ID, &kula_schema::form::decode(&part.schema.0)?)?;
            part.batches = Some(kept);
            part.sstables.extend(sstables);
        }
        let anchor = Anchor::new(chains, context.node.clock.wall());
        let draft = Draft { backup: job.backup.clone(), part: Part { anchor, ..part } };
        let json = serde_json::to_vec(&draft)?;
        // Without the file a restarted node makes a new snapshot, which is as good.
        if json.len() <= kula_disk::limits::STATE_BYTES_MAX {
            atomic::write_atomic(disk, &file, FORMAT, &json)?;
        }
        return Ok(draft.part);
    }
    Err(BackupError::failed("the ring or a seal changed during every attempt to make a snapshot"))
}

pub fn remove(disk: &dyn Disk) -> Result<(), BackupError> {
    Ok(snapshot::remove(disk, ID).map(drop)?)
}

/// The guests that this node keeps now.
pub fn guests(node: &Node) -> Vec<GuestEpoch> {
    let epochs = node.handoff.guests().load();
    epochs.iter().filter_map(|(owner, epochs)| Some(GuestEpoch { owner: *owner, epoch: epochs.current?.0 })).collect()
}

/// This node's part; None if data may have been cleaned up or purged under a newer ring or seal than the one at the flush.
fn attempt(context: &Context, job: &Job) -> Result<Option<Part>, BackupError> {
    let Context { node, waiting, .. } = context;
    remove(&*node.disk)?;
    // A range that becomes whole after the flush is still incomplete in the snapshot.
    let half_restored = ledger::half_restored(node);
    let incomplete = kula_repair::incomplete::load(&*node.disk)?;
    let before = Catalog { schema: node.schema.load(), ring: newest_ring(context)? };
    waiting.until(node.operator.snapshot_own(ID)).map_err(BackupError::failed)?;
    let Catalog { ring, schema } = node.catalog();
    if !keeps_data(&before.ring, &ring) || !has_same_seals(&before.schema, &schema) {
        return Ok(None);
    }
    let (guests, me) = (guests(node), job.members.iter().find(|member| member.id == node.me));
    let roles = kula_access::form::load(&*node.disk)?;
    let mut part = Part {
        sstable_format: FORMAT_VERSION,
        ring: (&*before.ring).into(),
        schema: Base64(kula_schema::form::encode(&schema)?),
        roles: Base64(kula_access::form::encode(&roles)),
        lacking: Vec::new(),
        // A guest that was delivered meanwhile may have reached its owner after that owner's snapshot.
        has_all_guests: me.is_some_and(|me| me.guests.iter().all(|epoch| guests.contains(epoch))),
        sstables: Vec::new(),
        sent_bytes: 0,
        anchor: None,
        batches: None,
    };
    for table in schema.tables() {
        incomplete.of(table.id).spans().iter().for_each(|tokens| part.lacks(table.id, false, *tokens));
    }
    half_restored.into_iter().for_each(|table| part.lacks(table, false, TokenSpan::ALL));
    add_shards(&mut part, node, ID, &tables_by_stored_id(&schema, &guests))?;
    Ok(Some(part))
}

/// This node's ring. During a transfer it waits for the newest that a member has, because its schema may already have seals of
/// ranges that it has given up, and must not vouch for those.
fn newest_ring(context: &Context) -> Result<Arc<Ring>, BackupError> {
    let Context { node, waiting, .. } = context;
    let ring = node.ring.load();
    if ring.transfer.is_some() {
        let answers = waiting.until(node.operator.ask_members(&AskVersions, limits::RING_VERSIONS_TIMEOUT));
        let newest = answers.into_values().flatten().map(|versions| versions.ring_version).max();
        context.wait_until("the newest ring", || Some(node.ring.load().version) >= newest)?;
    }
    Ok(node.ring.load())
}

/// A node drops the ranges that it gave up only after the end of their transfer.
fn keeps_data(before: &Ring, after: &Ring) -> bool {
    let begun = |ring: &Ring| ring.transfer.as_ref().map(|transfer| transfer.begun);
    before.version == after.version || (begun(before).is_some() && begun(before) == begun(after))
}

pub(crate) fn has_same_seals(before: &Schema, after: &Schema) -> bool {
    after.tables().all(|table| table.sealed_digest() == before.table(table.id).map_or(0, |table| table.sealed_digest()))
}

/// The table of the schema for each id under which storage keeps its data or its guests.
fn tables_by_stored_id(schema: &Schema, guests: &[GuestEpoch]) -> BTreeMap<TableId, TableId> {
    let mut tables = BTreeMap::new();
    for table in schema.tables().map(|table| table.id) {
        tables.insert(table, table);
        tables.extend(guests.iter().map(|guests| (Epoch(guests.epoch).table(table, guests.owner), table)));
    }
    tables
}

pub(crate) fn add_shards(
    part: &mut Part,
    node: &Node,
    id: SnapshotId,
    tables: &BTreeMap<TableId, TableId>,
) -> Result<(), BackupError> {
    for shard in (0..).take(node.storage.shards.len()) {
        let manifest = Manifest::read_in(&*node.disk, &id.folder(), shard)?;
        let manifest = manifest.ok_or_else(|| BackupError::failed(format!("the snapshot {id} was removed")))?;
        for meta in manifest.tables {
            let stored = |&table| StoredSstable { shard, table, meta, content: Content::default() };
            part.sstables.extend(tables.get(&meta.table).map(stored));
        }
        for range in manifest.damaged {
            if let Some(&table) = tables.get(&range.table) {
                part.lacks(table, table != range.table, range.tokens);
            }
        }
    }
    Ok(())
}
