//! Finds the data of a table: in a backup, or in the snapshots of the members that are up.

use super::TableRequest;
use crate::{
    Backup, BackupError, BackupName, Backups, SourceSet, StoreAccess,
    background::unblocked,
    dropped::{Members, Serve},
    limits,
};
use kula_clock::Clock;
use kula_operator::TaskControl;
use kula_schema::{Schema, Table};
use kula_types::{NodeId, TableId};
use kula_wire::verbs::backup::{AskDropped, DroppedTable, KeepDropped};
use std::{collections::BTreeMap, sync::Arc};

pub(super) struct Found {
    /// The parts that can be read.
    pub backup: Backup,
    pub table: Arc<Table>,
    /// The source in words.
    pub from: String,
    /// The id of the snapshot; None for a backup.
    pub snapshot: Option<String>,
    pub other_snapshots: Vec<String>,
    /// The snapshots of that name from after the source, latest first.
    later: Vec<Generation>,
}

/// The snapshots that the members have of one generation of a table.
type Generation = BTreeMap<NodeId, DroppedTable>;

impl Found {
    /// Keeps only the copies that `sources` names. Fails if none of them is left.
    pub fn restrict(&mut self, sources: &SourceSet) -> Result<(), BackupError> {
        let mut nodes = self.backup.nodes.clone();
        nodes.retain(|snapshot| sources.nodes.contains(&snapshot.node));
        // The joined ring and schema stay, because they say more than those of the remaining parts.
        self.backup.nodes = Backup::new(self.backup.name.clone(), nodes)?.nodes;
        self.backup.leave_out(&sources.left_out);
        Ok(())
    }
}

impl Backups {
    /// `up` are the members that answer. A snapshot that is found does not expire until it is restored or removed.
    pub(super) async fn find(&self, request: &TableRequest, up: &[NodeId]) -> Result<Found, BackupError> {
        let name = format!("{}.{}", request.keyspace, request.table);
        match request.backup.clone() {
            Some((store, backup)) => {
                // The snapshots only add masks and advice here, so one that is never finished stops no restore.
                let snapshots = match self.finished_generations(&name, up).await {
                    Ok(finished) => finished,
                    Err(_) => self.generations(&name, up).await,
                };
                self.find_in_backup(request, store, backup, &snapshots).await
            }
            None => self.find_snapshots(request, &name, up).await,
        }
    }

    async fn find_in_backup(
        &self,
        request: &TableRequest,
        store: StoreAccess,
        name: BackupName,
        snapshots: &[Generation],
    ) -> Result<Found, BackupError> {
        let sources = request.sources.clone();
        let cut = sources.as_ref().and_then(|sources| sources.cut);
        let from = format!("backup {}", crate::order::source_name(&name, cut));
        let backup = self
            .with_store(store, move |repository| {
                let mut backup = Backup::salvage_for(repository, &name, &mut |_| false)?;
                backup.go_on_to(repository, sources.as_ref()).map(|()| backup)
            })
            .await?;
        check_no_view(&backup.schema, request)?;
        let table = backup.schema.resolve(request.keyspace.as_str(), request.table.as_str());
        let table = table.map_err(|error| match (format!("in {from}, {error}"), cut) {
            (why, Some(_)) => BackupError::NotRestorable { why },
            (what, None) => BackupError::NotFound { what },
        })?;
        let time = cut.map(|cut| cut.nothing_after).or(backup.name.began());
        let later = snapshots.iter().filter(|it| earliest(it).map(|it| it.at) > time).cloned().collect();
        Ok(Found { later, backup, table, from, snapshot: None, other_snapshots: ids_with_data(snapshots) })
    }

    async fn find_snapshots(&self, request: &TableRequest, name: &str, up: &[NodeId]) -> Result<Found, BackupError> {
        let mut generations = self.finished_generations(name, up).await?;
        if generations.is_empty() {
            check_no_view(&self.node.schema.load(), request)?;
        }
        let chosen = generations.iter().position(|generation| match &request.snapshot {
            Some(id) => generation.values().any(|it| it.snapshot.to_string() == *id),
            None => has_data(generation),
        });
        // A dropped table without data still has its definition.
        let chosen = chosen.or((request.snapshot.is_none() && !generations.is_empty()).then_some(0));
        let none = || BackupError::NoSnapshot { table: name.into(), id: request.snapshot.clone() };
        let generation = generations.remove(chosen.ok_or_else(none)?);
        let (first, holders) = (earliest(&generation).ok_or_else(none)?, Vec::from_iter(generation.keys().copied()));
        if has_data(&generation) {
            self.ask(&holders, KeepDropped { table: first.table }, |it, reply| self.kept.serve(Serve::Keep(it, reply)))
                .await;
        }
        let members = Members::new(self.node.clone(), self.kept.clone(), TaskControl::default());
        let backup = unblocked(move || members.salvage(first.table, &holders)).await?;
        Ok(Found {
            table: backup.schema.table(first.table).ok_or_else(none)?.clone(),
            backup,
            from: format!("snapshot {} of {:.19}Z", first.snapshot, first.at.to_rfc3339()),
            snapshot: Some(first.snapshot.to_string()),
            other_snapshots: ids_with_data(&generations),
            later: generations.into_iter().take(chosen.unwrap_or(0)).collect(),
        })
    }

    /// The definitions in the newest snapshots after a source, latest first, and then those in its store. A snapshot that cannot
    /// be read is left out.
    pub(super) async fn later_definitions(
        &self,
        request: &TableRequest,
        Found { later, backup, table, .. }: &Found,
    ) -> Result<Vec<Arc<Table>>, BackupError> {
        let mut tables = Vec::new();
        for generation in later.iter().take(limits::LATER_SNAPSHOTS_READ) {
            let Some(DroppedTable { table, .. }) = earliest(generation) else { continue };
            let members = Members::new(self.node.clone(), self.kept.clone(), TaskControl::default());
            let holders = Vec::from_iter(generation.keys().copied());
            let snapshot = unblocked(move || members.salvage(table, &holders)).await;
            tables.extend(snapshot.ok().and_then(|it| it.schema.table(table).cloned()));
        }
        if let Some((store, _)) = request.backup.clone() {
            let source = backup.clone();
            tables.extend(self.with_store(store, move |repository| repository.later(&source)).await?.tables(table));
        }
        Ok(tables)
    }

    /// As `generations`, after the snapshots that are being made.
    async fn finished_generations(&self, name: &str, up: &[NodeId]) -> Result<Vec<Generation>, BackupError> {
        let until = self.node.clock.mono().after(limits::SNAPSHOT_WAIT_MAX);
        loop {
            let generations = self.generations(name, up).await;
            let Some((node, _)) = generations.iter().flatten().find(|(_, it)| it.bytes.is_none()) else {
                return Ok(generations);
            };
            if self.node.clock.mono() >= until {
                let node = self.node.ring.load().name_of(*node);
                return Err(BackupError::refused(format!("{node} is still making its snapshot; try again later")));
            }
            tokio::time::sleep(limits::POLL).await;
        }
    }

    /// The snapshots of the tables that had this name, latest first.
    async fn generations(&self, name: &str, up: &[NodeId]) -> Vec<Generation> {
        let mut by_table = BTreeMap::<TableId, Generation>::new();
        let ask = AskDropped { name: name.into() };
        for (node, listed) in self.ask(up, ask, |ask, reply| self.kept.serve(Serve::List(ask, reply))).await {
            listed
                .unwrap_or_default()
                .0
                .into_iter()
                .for_each(|it| _ = by_table.entry(it.table).or_default().insert(node, it));
        }
        let mut generations = Vec::from_iter(by_table.into_values());
        generations.sort_by_key(|generation| std::cmp::Reverse(earliest(generation).map(|it| it.at)));
        generations
    }
}

fn check_no_view(
    schema: &Schema,
    TableRequest { keyspace, table: name, .. }: &TableRequest,
) -> Result<(), BackupError> {
    let is_table = schema.resolve(keyspace.as_str(), name.as_str()).is_ok();
    schema.views_of(keyspace.as_str()).get(name).filter(|_| !is_table).map_or(Ok(()), |(table, _)| {
        Err(BackupError::SourceIsView {
            view: format!("{keyspace}.{name}"),
            table: format!("{keyspace}.{}", table.name),
        })
    })
}

fn has_data(generation: &Generation) -> bool {
    generation.values().any(|it| it.bytes != Some(0))
}

fn ids_with_data(generations: &[Generation]) -> Vec<String> {
    generations.iter().filter(|it| has_data(it)).filter_map(earliest).map(|it| it.snapshot.to_string()).collect()
}

/// The snapshot of the member that learnt of the drop first.
fn earliest(generation: &Generation) -> Option<DroppedTable> {
    generation.values().min_by_key(|it| it.at).copied()
}
