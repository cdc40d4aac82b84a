//! This node's snapshots of dropped tables: their record, their links, their contents for a restore, and their end.

use super::{
    batches,
    folder::{self, Dropped},
    retention::{Candidate, Circumstances, between, next_to_go},
};
use crate::{BackupError, Node, Spawn, limits, table::ledger};
use futures::future::join_all;
use kula_actor::Reply;
use kula_clock::Clock;
use kula_schema::{Schema, Table};
use kula_storage::{
    SealSnapshot, SnapshotId, SnapshotTables,
    engine::SpaceRule,
    snapshot::{self, SnapshotAbout},
};
use kula_transport::LinkState;
use kula_types::{NodeId, TableId};
use kula_wire::{
    Blob,
    verbs::{
        backup::{AskDropped, DroppedBytes, DroppedTable, DroppedTables, KeepDropped, ReadDropped},
        tasks::TaskId,
    },
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// The state that the catalog's thread shares with the actor.
pub(super) struct Keeper {
    pub node: Arc<Node>,
    lifetime: Option<Duration>,
    space: SpaceRule,
    snapshots: Mutex<BTreeMap<SnapshotId, Entry>>,
    log: slog::Logger,
}

#[derive(Clone)]
struct Entry {
    dropped: Arc<Dropped>,
    /// As in `Candidate`.
    lived: Duration,
    /// Bytes of the SSTables; None until they are linked, and the shards spare them so long.
    bytes: Option<u64>,
    /// The tables that somebody has tried to restore, as the folder has them; None if it could not be listed.
    wanted: Option<Vec<TableId>>,
}

impl Keeper {
    /// Spares the files that a killed process has not linked, and finishes its removals.
    pub fn open(parts: &Spawn) -> Keeper {
        let (node, mut snapshots) = (&parts.node, BTreeMap::new());
        if let Err(error) = snapshot::finish_removals(&*node.disk) {
            slog::warn!(parts.log, "a snapshot is only partly deleted: {error}"; "event" => "auto_snapshot_failed");
        }
        for (id, dropped, bytes) in folder::list(&*node.disk) {
            node.replicas.spare(dropped.ids().into_iter().filter(|_| bytes.is_none()));
            let wanted = folder::wanted(&*node.disk, id, &dropped);
            // A schema that cannot be read now is no reason to delete its snapshot early.
            let schema = kula_catalog::load_in(&*node.disk, &id.folder()).ok().flatten();
            let lived = schema.map_or(Duration::MAX, |schema| longest_life(schema.tables(), &dropped));
            snapshots.insert(id, Entry { dropped: Arc::new(dropped), lived, bytes, wanted });
        }
        Keeper {
            node: parts.node.clone(),
            lifetime: parts.storage.auto_snapshot,
            space: SpaceRule::new(parts.storage.reserve, parts.storage.commitlog_segment),
            snapshots: Mutex::new(snapshots),
            log: parts.log.clone(),
        }
    }

    /// The value of `storage.auto_snapshot` in force.
    fn lifetime(&self) -> Option<Duration> {
        self.node.registry.tunables().auto_snapshot.get().unwrap_or(self.lifetime)
    }

    pub fn bytes(&self) -> u64 {
        self.snapshots().values().filter_map(|entry| entry.bytes).sum()
    }

    /// A snapshot whose drop is stored, and whose files are not linked.
    pub fn next_to_link(&self) -> Option<(SnapshotId, Arc<Dropped>)> {
        let schema = self.node().schema.load();
        let is_due =
            |entry: &Entry| entry.bytes.is_none() && entry.dropped.tables.iter().all(|(id, _)| schema.is_dropped(*id));
        self.snapshots().iter().find(|(_, entry)| is_due(entry)).map(|(id, entry)| (*id, entry.dropped.clone()))
    }

    /// Links the files, and lets the shards delete theirs. Returns false after a failure, which is logged.
    pub async fn finish(&self, id: SnapshotId, dropped: Arc<Dropped>) -> bool {
        let failed = |error: &BackupError| slog::warn!(self.log, "the snapshot {id} waits: {error}"; "event" => "auto_snapshot_failed");
        let Ok(bytes) = self.link(id, &dropped).await.inspect_err(failed) else { return false };
        self.snapshots().entry(id).and_modify(|entry| entry.bytes = Some(bytes));
        self.release(&dropped);
        slog::info!(self.log, "the snapshot {id} keeps {}", dropped.title(); "event" => "auto_snapshot_taken", "bytes" => bytes);
        true
    }

    /// Deletes the snapshots that must go, but not the one whose links are being made.
    pub fn expire(&self, linking: Option<SnapshotId>) {
        let mut known = Vec::from_iter(self.snapshots().keys().copied().filter(|id| Some(*id) != linking));
        if known.is_empty() {
            return;
        }
        // A removal that is still under way would fail if this one took its files, so only a missing folder counts.
        let present = snapshot::ids(&*self.node().disk).ok().map(BTreeSet::from_iter);
        known.retain(|id| present.as_ref().is_some_and(|present| !present.contains(id)));
        if known.into_iter().all(|id| self.remove(id, "an operator has removed it")) {
            while self.next_to_go(linking).is_some_and(|(id, why)| self.remove(id, why)) {}
        }
    }

    pub fn node(&self) -> &Node {
        &self.node
    }

    fn snapshots(&self) -> MutexGuard<'_, BTreeMap<SnapshotId, Entry>> {
        self.snapshots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins the snapshot of the tables that `next` ends. Returns whether there is one. A failure does not stop the
    /// drop, which may be the operator's way to free a full disk.
    pub fn record(&self, stored: &Schema, next: &Schema) -> bool {
        let node = self.node();
        let mut tables = stored.tables_ended_by(next);
        // The record of a restore ends with its table, perhaps before `ending::follow` has seen it finished.
        for (source, record) in tables.iter().flat_map(|it| it.restores()) {
            if record.is_finished && source.backup == 0 {
                self.set_wanted(source.table, false);
            }
        }
        tables.retain(|table| table.allows_auto_snapshot());
        let Some(first) = tables.first().filter(|_| self.lifetime().is_some()) else {
            return false;
        };
        let (mut id, mut snapshots) = (folder::id_of(first.id), self.snapshots());
        // The id is taken if the schema of an earlier attempt could not be stored.
        while snapshots.contains_key(&id) || matches!(node.disk.exists(&id.folder()), Ok(true)) {
            id.0 = id.0.wrapping_add(1);
        }
        match folder::begin(node, id, stored, &tables, tables.iter().all(|table| next.current(table.id).is_some())) {
            Ok(dropped) => {
                node.replicas.spare(dropped.ids());
                let lived = longest_life(tables.iter().copied(), &dropped);
                snapshots
                    .insert(id, Entry { dropped: Arc::new(dropped), lived, bytes: None, wanted: Some(Vec::new()) });
                if [limits::AUTO_SNAPSHOTS_WARNED, limits::AUTO_SNAPSHOTS_MAX].contains(&snapshots.len()) {
                    slog::warn!(self.log,
                        "{} snapshots of dropped and truncated tables are kept; past {}, those of short-lived tables and of series of like names go first",
                        snapshots.len(), limits::AUTO_SNAPSHOTS_MAX; "event" => "auto_snapshots_many");
                }
                true
            }
            Err(error) => {
                drop(snapshot::remove(&*node.disk, id));
                slog::warn!(self.log, "no snapshot of {}.{} is kept: {error}", first.keyspace, first.name;
                    "event" => "auto_snapshot_failed");
                false
            }
        }
    }

    /// Links the files of the dropped tables, and returns their bytes.
    async fn link(&self, id: SnapshotId, dropped: &Dropped) -> Result<u64, BackupError> {
        let (node, tables) = (self.node(), Arc::new(dropped.ids()));
        let (reply, settled) = Reply::pair();
        node.replicas.settle(reply);
        if settled.await != Ok(true) {
            return Err(BackupError::failed("the node is stopping"));
        }
        let records = batches::records(node, dropped).await;
        for table in tables.iter() {
            if !matches!(self.node.operator.own_newest(*table, limits::MEMBER_TIMEOUT).await, Ok(None)) {
                self.node.operator.flush_own().await.map_err(BackupError::failed)?;
                break;
            }
        }
        snapshot::remove_links(&*node.disk, id)?;
        let linked = node.storage.shards.iter().map(|shard| {
            let (reply, part) = Reply::pair();
            drop(shard.tell_forced(SnapshotTables { id, tables: Some(tables.clone()), reply }));
            part
        });
        let mut bytes = 0;
        for part in join_all(linked).await {
            bytes += part??.bytes;
        }
        // A drop may be the way to free a full disk, and the log's other replicas have the records too.
        bytes += batches::add(node, id, records, self.space).unwrap_or_else(|error| {
            slog::warn!(self.log, "the snapshot {id} lacks its logged batches: {error}"; "event" => "auto_snapshot_failed");
            0
        });
        let ((reply, sealed), about) =
            (Reply::pair(), SnapshotAbout { made: dropped.at, bytes, table: Some(dropped.title()) });
        drop(node.storage.identity.tell_forced(SealSnapshot { id, about, state_files: Vec::new(), reply }));
        sealed.await??;
        Ok(bytes)
    }

    /// Lets the shards delete the files of these tables, unless another snapshot still waits for them.
    fn release(&self, dropped: &Dropped) {
        let (snapshots, mut tables) = (self.snapshots(), dropped.ids());
        for waiting in snapshots.values().filter(|entry| entry.bytes.is_none()) {
            waiting.dropped.tables.iter().for_each(|(table, _)| _ = tables.remove(table));
        }
        self.node().replicas.release(&tables, &self.node().schema);
    }

    pub fn list(&self, AskDropped { name }: &AskDropped) -> DroppedTables {
        let (node, snapshots, mut found) = (self.node(), self.snapshots().clone(), Vec::new());
        let schema = node.schema.load();
        for (id, Entry { dropped, bytes, .. }) in snapshots {
            let named = dropped.tables.iter().filter(|(table, called)| called == name && schema.is_dropped(*table));
            for &(table, _) in named.filter(|_| !folder::is_removed(&*node.disk, id)) {
                let own =
                    || folder::part(node, id, table).map(|part| part.sstables.iter().map(|it| it.meta.bytes()).sum());
                let bytes = bytes.map(|all| if dropped.tables.len() == 1 { all } else { own().unwrap_or(all) });
                found.push(DroppedTable { table, snapshot: TaskId(id.0), at: dropped.at, bytes });
            }
        }
        DroppedTables(found)
    }

    /// Keeps the snapshots of a table from expiring, or ends that. One that was restored already is not kept for a repetition.
    pub fn set_wanted(&self, table: TableId, is_wanted: bool) {
        let disk = &*self.node().disk;
        let is_wanted = is_wanted && !ledger::has_restored_snapshot(disk, table, &self.node().schema.load());
        let snapshots = self.snapshots().clone();
        for (id, entry) in snapshots.into_iter().filter(|(_, it)| it.dropped.ids().contains(&table)) {
            if let Err(error) = folder::set_wanted(disk, id, table, is_wanted) {
                slog::warn!(self.log, "the lifetime of the snapshot {id} is unchanged: {error}"; "event" => "auto_snapshot_failed");
            }
            self.snapshots().entry(id).and_modify(|it| it.wanted = folder::wanted(disk, id, &entry.dropped));
        }
    }

    /// Tells the members that have just connected which snapshots are wanted, because they may have missed the attempt.
    pub fn spread_wanted(&self) {
        let (node, new) = (self.node(), self.members_linked(|age| age < limits::WANTED_HEARD_WITHIN));
        if new.is_empty() {
            return;
        }
        let deadline = node.clock.mono().after(limits::MEMBER_TIMEOUT);
        for entry in self.snapshots().values() {
            for &table in entry.wanted.iter().flatten() {
                new.iter()
                    .for_each(|member| node.peers.ask(*member, &KeepDropped { table }, deadline, Reply::ignored()));
            }
        }
    }

    /// The answer to a reader; None while the disk lacks room or descriptors, so that the reader asks again and sees no damage.
    pub fn read(&self, ReadDropped { table, segment }: ReadDropped) -> Option<DroppedBytes> {
        let holds = |entry: &Entry| entry.bytes.is_some() && entry.dropped.tables.iter().any(|(id, _)| *id == table);
        let latest =
            self.snapshots().iter().filter(|(_, it)| holds(it)).max_by_key(|(_, it)| it.dropped.at).map(|(id, _)| *id);
        let Some(id) = latest.filter(|id| !folder::is_removed(&*self.node().disk, *id)) else {
            return Some(DroppedBytes::NoSnapshot);
        };
        let read = match segment {
            Some(segment) => folder::segment(&*self.node().disk, id, segment).map_err(BackupError::from),
            None => folder::part(self.node(), id, table).and_then(|part| Ok(serde_json::to_vec(&part)?)),
        };
        match read {
            Ok(bytes) => Some(DroppedBytes::Found(Blob(bytes.into()))),
            Err(BackupError::Node(cause)) if cause.is_temporary() => None,
            Err(error) => Some(DroppedBytes::Failed { cause: error.to_string() }),
        }
    }

    fn next_to_go(&self, linking: Option<SnapshotId>) -> Option<(SnapshotId, &'static str)> {
        let (node, mut snapshots) = (self.node(), self.snapshots().clone());
        snapshots.retain(|id, _| Some(*id) != linking);
        if snapshots.is_empty() {
            return None;
        }
        let (schema, now, restored) = (node.schema.load(), node.clock.wall(), ledger::unsettled(&*node.disk));
        let mut candidates = Vec::new();
        for (id, Entry { dropped, lived, bytes, wanted }) in &snapshots {
            let tables = || dropped.tables.iter().map(|(table, _)| *table);
            if bytes.is_none()
                && !tables().all(|table| schema.is_dropped(table))
                && dropped.at.saturating_add(limits::DROP_STORED_WITHIN) < now
            {
                return Some((*id, "the drop did not take effect"));
            }
            if !restored.iter().any(|restore| tables().any(|table| restore.source == table)) {
                candidates.push(Candidate {
                    id: *id,
                    name: dropped.name(),
                    at: dropped.at,
                    lived: *lived,
                    is_empty: *bytes == Some(0),
                    is_wanted: wanted.as_ref().is_none_or(|tables| !tables.is_empty()),
                });
            }
        }
        let is_disk_tight = node.disk.space().is_ok_and(|space| self.space.judge(space, false).is_tight);
        let has_heard_majority =
            self.members_linked(|age| age >= limits::WANTED_HEARD_WITHIN).len() >= node.ring.load().nodes.len() / 2;
        next_to_go(&candidates, &Circumstances { now, lifetime: self.lifetime(), is_disk_tight, has_heard_majority })
    }

    /// The other members to which a link of such an age is up.
    fn members_linked(&self, has_age: impl Fn(Duration) -> bool) -> Vec<NodeId> {
        let node = self.node();
        let is_linked = |member: &NodeId| matches!(node.peers.link_state(*member), Some(LinkState::Up { since }) if has_age(node.clock.mono().since(since)));
        node.ring
            .load()
            .nodes
            .iter()
            .map(|member| member.id)
            .filter(|member| *member != node.me)
            .filter(is_linked)
            .collect()
    }

    /// Returns false if the next snapshot should wait: this one is still there, or its room is not free yet.
    fn remove(&self, id: SnapshotId, why: &str) -> bool {
        if snapshot::remove(&*self.node().disk, id).is_err() {
            return false;
        }
        let Some(Entry { dropped, bytes, .. }) = self.snapshots().remove(&id) else { return false };
        slog::info!(self.log, "the snapshot {id} of {} is deleted: {why}", dropped.title(); "event" => "auto_snapshot_removed");
        self.release(&dropped);
        bytes.is_some()
    }
}

/// The longest time for which one of these tables had gathered its data when it was dropped.
fn longest_life<'a>(tables: impl Iterator<Item = &'a Arc<Table>>, dropped: &Dropped) -> Duration {
    tables.map(|table| between(table.emptied_at().unwrap_or(table.created), dropped.at)).max().unwrap_or(Duration::MAX)
}
