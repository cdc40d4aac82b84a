//! The start of a table's restore: finds the data, makes or checks the table that takes it, and orders all members.

use super::Conversion;
use crate::{
    AnyOrder, Backup, BackupError, BackupName, Backups, Gap, Member, Repository, Started, StoreAccess, TableSource,
    Work,
    background::unblocked,
    dropped::{Members, Serve},
    job::restore::{check_fit, fitted},
    limits::{self, MEMBER_TIMEOUT},
    order::all_members,
};
use futures::future::join;
use kula_actor::Reply;
use kula_clock::Clock;
use kula_operator::{SchemaCommand, TaskControl};
use kula_schema::{Schema, Table, TableKind};
use kula_types::{Name, NodeId, Seal, TableId};
use kula_wire::{
    Verb,
    verbs::backup::{AskDropped, AskTableRestore, DroppedTable, TableRestoreId, TableRestoreState},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TableRequest {
    pub keyspace: Name,
    pub table: Name,
    /// The name of the table that takes the data, in the same keyspace; None for the table's own.
    #[serde(default, rename = "as")]
    pub new_name: Option<Name>,
    /// The source; None for a snapshot.
    #[serde(default)]
    pub backup: Option<(StoreAccess, BackupName)>,
    /// The snapshot's id; None for the latest one with data.
    #[serde(default)]
    pub snapshot: Option<String>,
    /// Whether the source may lack acknowledged writes.
    #[serde(default)]
    pub accept_loss: bool,
}

#[derive(Serialize, Deserialize)]
pub struct TableRestore {
    pub started: Started,
    pub restore: TableRestoreId,
    /// The members whose snapshots are read; none for a backup.
    pub holders: Vec<NodeId>,
    /// The source in words.
    pub from: String,
    /// Ids of the table's other snapshots with data, latest first.
    pub other_snapshots: Vec<String>,
    /// Whether the source may lack acknowledged writes.
    pub has_gaps: bool,
}

impl TableRestore {
    /// The order, of which an answer leaves out the request's secrets.
    pub fn order(&self, request: &TableRequest) -> AnyOrder {
        let source = match request.backup.clone() {
            Some((store, backup)) => TableSource::Backup { store, backup },
            None => TableSource::Snapshots { holders: self.holders.clone() },
        };
        self.started.with(Work::RestoreTable { source, restore: self.restore })
    }
}

struct Found {
    backup: Backup,
    table: Arc<Table>,
    holders: Vec<NodeId>,
    from: String,
    other_snapshots: Vec<String>,
}

/// The snapshots that the members have of one generation of a table.
type Generation = BTreeMap<NodeId, DroppedTable>;

impl Backups {
    /// Starts to restore one table, or continues such a restore. `Refused` unless all members are up.
    pub async fn restore_table(&self, request: TableRequest) -> Result<TableRestore, BackupError> {
        let members = all_members(&self.operator.catalog().ring, self.states().await?)?;
        let Found { backup, table, holders, from, other_snapshots } = match request.backup.clone() {
            Some((store, name)) => self.find_in_backup(&request, store, name).await?,
            None => self.find_snapshots(&request).await?,
        };
        check_fit(&backup, &self.operator.catalog().ring)?;
        let gaps = backup.gaps_of([&*table]);
        if let Some(Gap { nodes, .. }) = gaps.first().filter(|_| !request.accept_loss) {
            let other = other_snapshots
                .first()
                .map(|id| format!(", and --snapshot {id} takes another snapshot"))
                .unwrap_or_default();
            return Err(BackupError::refused(format!(
                "{from} may lack acknowledged writes, because it lacks data of {}; --accept-loss restores the rest{other}",
                Vec::from_iter(nodes.clone()).join(" and ")
            )));
        }
        let target = self.target(&backup, &table, request.new_name.as_ref().unwrap_or(&request.table)).await?;
        let backup_hash = request.backup.as_ref().map_or(0, |(_, name)| hash_of(name));
        let restore = TableRestoreId { source: table.id, backup: backup_hash, target: target.id };
        Conversion::new(&table, &target, restore)?;
        self.begin(restore, &table, &target, &members).await?;
        let task = self.operator.new_task_id().map_err(BackupError::failed)?;
        let begun = TableRestore {
            started: Started { task, members },
            restore,
            holders,
            from,
            other_snapshots,
            has_gaps: !gaps.is_empty(),
        };
        self.send(&begun.order(&request)).await.map(|()| begun)
    }

    async fn find_in_backup(
        &self,
        request: &TableRequest,
        store: StoreAccess,
        name: BackupName,
    ) -> Result<Found, BackupError> {
        let (from, entropy) = (format!("backup {name}"), self.entropy.clone());

        let backup =
            unblocked(move || Backup::load(&Repository::of_job(store, TaskControl::default(), entropy)?, &name))
                .await?;
        let table = backup.schema.resolve(request.keyspace.as_str(), request.table.as_str());
        let table = table.map_err(|error| BackupError::NotFound { what: format!("in {from}, {error}") })?;
        Ok(Found { backup, table, holders: Vec::new(), from, other_snapshots: Vec::new() })
    }

    async fn find_snapshots(&self, request: &TableRequest) -> Result<Found, BackupError> {
        let name = format!("{}.{}", request.keyspace, request.table);
        let mut generations = self.generations(&name).await?;
        let has_data = |generation: &Generation| generation.values().any(|it| it.bytes > Some(0));
        let chosen = generations.iter().position(|generation| match &request.snapshot {
            Some(id) => generation.values().any(|it| it.snapshot.to_string() == *id),
            None => has_data(generation),
        });
        // A dropped table without data still has its definition.
        let chosen = chosen.or((request.snapshot.is_none() && !generations.is_empty()).then_some(0));
        let none = || BackupError::NoSnapshot { table: name.clone(), id: request.snapshot.clone() };
        let generation = generations.remove(chosen.ok_or_else(none)?);
        let (first, holders) = (earliest(&generation).ok_or_else(none)?, Vec::from_iter(generation.keys().copied()));

        let members = Members::new(self.operator.clone(), self.kept.clone(), TaskControl::default());
        let (backup, holders) = unblocked(move || Ok((members.backup(first.table, &holders)?, holders))).await?;
        let others = generations.iter().filter(|generation| has_data(generation)).filter_map(earliest);
        Ok(Found {
            table: backup.schema.table(first.table).ok_or_else(none)?.clone(),
            backup,
            holders,
            from: format!("snapshot {} of {:.19}Z", first.snapshot, first.at.to_rfc3339()),
            other_snapshots: others.map(|it| it.snapshot.to_string()).collect(),
        })
    }

    /// The snapshots of the tables that had this name, latest first. Waits for those that are being made.
    async fn generations(&self, name: &str) -> Result<Vec<Generation>, BackupError> {
        let until = self.operator.clock().mono().after(limits::SNAPSHOT_WAIT_MAX);
        loop {
            let mut by_table = BTreeMap::<TableId, Generation>::new();
            for (node, listed) in self.ask_all(AskDropped { name: name.into() }, Serve::List).await? {
                listed.0.into_iter().for_each(|it| _ = by_table.entry(it.table).or_default().insert(node, it));
            }
            let Some((node, _)) = by_table.values().flatten().find(|(_, it)| it.bytes.is_none()) else {
                let mut generations = Vec::from_iter(by_table.into_values());
                generations.sort_by_key(|generation| std::cmp::Reverse(earliest(generation).map(|it| it.at)));
                return Ok(generations);
            };
            if self.operator.clock().mono() >= until {
                let node = self.operator.catalog().ring.name_of(*node);
                return Err(BackupError::refused(format!("{node} is still making its snapshot; try again later")));
            }
            tokio::time::sleep(limits::POLL).await;
        }
    }

    /// The table that takes the data. One that is missing is created, with its keyspace.
    async fn target(&self, backup: &Backup, table: &Arc<Table>, name: &Name) -> Result<Arc<Table>, BackupError> {
        let (catalog, keyspace) = (self.operator.catalog(), &table.keyspace);
        if let Ok(existing) = catalog.schema.resolve(keyspace.as_str(), name.as_str()) {
            return Ok(existing);
        }
        if catalog.schema.keyspace(keyspace.as_str()).is_none() {
            let settings = fitted(backup.ring.settings(keyspace).cloned().unwrap_or_default(), &catalog.ring);
            self.change(SchemaCommand::CreateKeyspace { name: keyspace.clone(), settings }).await?;
        }
        let now = self.operator.clock().wall();
        let delta = self.operator.catalog().schema.recreate_table(&backup.schema, table, name, now);
        self.join_schema(delta.map_err(BackupError::refused)?).await?;
        self.operator.catalog().schema.resolve(keyspace.as_str(), name.as_str()).map_err(BackupError::refused)
    }

    /// Has every member record the restore as unfinished, unless it could add a counter twice.
    async fn begin(
        &self,
        restore: TableRestoreId,
        table: &Table,
        target: &Table,
        members: &[Member],
    ) -> Result<(), BackupError> {
        let (states, name) =
            (self.restore_states(restore, false).await?, format!("{}.{}", target.keyspace, target.name));
        if let Some(why) = obstacle(restore, table, &states) {
            return Err(BackupError::refused(format!("{name} {why}; restore under another name with --as NAME")));
        }
        if target.seal.opened < table.seal.opened {
            let seal = Seal { opened: table.seal.opened, ..Seal::default() };
            self.join_schema(self.operator.catalog().schema.advance_seals(&[target.id], seal)).await?;
        }
        if self.restore_states(restore, true).await?.len() != members.len() {
            return Err(BackupError::refused("the members of the cluster are still changing"));
        }
        Ok(())
    }

    async fn restore_states(
        &self,
        restore: TableRestoreId,
        begins: bool,
    ) -> Result<Vec<TableRestoreState>, BackupError> {
        let answers = self.ask_all(AskTableRestore { restore, begins }, Serve::Restore).await?.into_iter();
        let failed =
            |node, cause| BackupError::failed(format!("on {}: {cause}", self.operator.catalog().ring.name_of(node)));
        answers.map(|(node, answer)| answer.map_err(|cause| failed(node, cause))).collect()
    }

    /// The answers of all members. Fails if one is missing.
    async fn ask_all<V: Verb<Answer: Send + 'static> + Clone>(
        &self,
        verb: V,
        serve: fn(V, Reply<V::Answer>) -> Serve,
    ) -> Result<Vec<(NodeId, V::Answer)>, BackupError> {
        let (me, ring, (reply, own)) = (self.operator.parts().me, self.operator.catalog().ring, Reply::pair());
        self.kept.serve(serve(verb.clone(), reply));
        let (own, others) = join(own, self.operator.ask_members(&verb, MEMBER_TIMEOUT)).await;
        let own = ring.node(me).map(|_| (me, own.ok()));
        let answers = others.into_iter().map(|(node, answer)| (node, answer.ok())).chain(own);
        let silent = |node| {
            BackupError::refused(format!("a restore needs all members, and {} does not answer", ring.name_of(node)))
        };
        answers.map(|(node, answer)| Ok((node, answer.ok_or_else(|| silent(node))?))).collect()
    }

    async fn join_schema(&self, delta: Schema) -> Result<(), BackupError> {
        self.change(SchemaCommand::Restore { schema: Arc::new(delta) }).await
    }

    async fn change(&self, change: SchemaCommand) -> Result<(), BackupError> {
        self.operator.change_schema(change, MEMBER_TIMEOUT).await.map_err(BackupError::failed)
    }
}

/// The reason why the target cannot take the data, by the members' states.
fn obstacle(restore: TableRestoreId, table: &Table, states: &[TableRestoreState]) -> Option<&'static str> {
    use TableRestoreState::{Done, NotBegun, Unfinished};
    if states.contains(&Unfinished) {
        return None;
    }
    let has_dots = table.has_entries() || table.kind != TableKind::Lww;
    let has_data = states.iter().any(|it| matches!(it, NotBegun { target_has_data: true, .. }));
    // A snapshot ends where its table's next generation begins, but a backup may overlap with the table's data.
    let may_overlap = restore.backup != 0 && has_data;
    if states.contains(&Done) {
        Some("was restored from this source already")
    } else if has_dots && states.iter().any(|it| matches!(it, NotBegun { target_was_restored: true, .. })) {
        Some("was restored from another source, whose counters or siblings this one could repeat")
    } else if has_data && table.kind == TableKind::Causal {
        Some("has values, which would replace some restored ones instead of becoming their siblings")
    } else if may_overlap && has_dots {
        Some("has data, which the backup's counters or siblings could repeat")
    } else {
        (may_overlap && restore.source == restore.target)
            .then_some("is still in use, and only some of the rows deleted since the backup would come back")
    }
}

/// The snapshot of the member that learnt of the drop first.
fn earliest(generation: &Generation) -> Option<DroppedTable> {
    generation.values().min_by_key(|it| it.at).copied()
}

/// Never 0, which stands for a snapshot.
fn hash_of(backup: &BackupName) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = *blake3::hash(backup.to_string().as_bytes()).as_bytes();
    u64::from_le_bytes([a, b, c, d, e, f, g, h]) | 1
}
