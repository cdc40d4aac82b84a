//! The start of a table's restore: checks everything, and only then makes the table that takes the data and orders the members.

use super::{
    Conversion, Rules, TableRequest, TableRestore,
    admission::{Admission, admit, admit_to_time},
    change_schema,
    find::Found,
    ledger,
    reservation::Reservation,
    source_of,
};
use crate::{
    BackupError, BackupName, Backups, Cut, Finding, Gap, Repository, SourceSet, Started,
    dropped::Serve,
    job::restore::{check_fit, fitted},
    limits::{self, MEMBER_TIMEOUT},
    masks::{add_masks, raise_audit},
    order::{States, source_name, table_members},
};
use kula_access::AccessError;
use kula_catalog::{Command, RestoreAttempt};
use kula_clock::Clock;
use kula_lattice::Join;
use kula_operator::Catalog;
use kula_placement::KeyspaceSettings;
use kula_schema::{Schema, Table};
use kula_types::{Name, NodeId};
use kula_wire::verbs::{
    backup::{AskTableRestore, TableRestoreId, TableRestoreState},
    repair::AskVersions,
};
use std::{collections::BTreeSet, sync::Arc};

/// The table that takes the data.
struct Target {
    table: Arc<Table>,
    /// The schema with that table.
    schema: Schema,
    exists: bool,
}

impl Backups {
    /// Starts to restore one table, or continues such a restore. `Refused` unless a quorum of each range's replicas is up.
    /// A refusal changes nothing, except that a snapshot which was asked for no longer expires.
    ///
    /// `record` is called once the target exists with its audit, and before it gets rows. Its error ends the restore there.
    pub async fn restore_table(
        &self,
        request: &TableRequest,
        record: impl FnOnce() -> Result<(), AccessError>,
    ) -> Result<TableRestore, BackupError> {
        let states = self.states().await?;
        let found = self.find(request, &Vec::from_iter(states.keys().copied())).await?;
        let node = &self.node;
        let was_restored = ledger::has_restored_snapshot(&*node.disk, found.table.id, &node.schema.load());
        let kept = found.snapshot.clone().filter(|_| found.backup.bytes() > 0 && !was_restored);
        self.start_table(request, found, &states, record).await.map_err(|error| match (error, kept) {
            (BackupError::Refused { why }, Some(id)) => BackupError::refused(format!(
                "{why}. Until it is restored, the snapshot stays; `kula snapshot remove {id}` gives it up"
            )),
            (error, _) => error,
        })
    }

    async fn start_table(
        &self,
        request: &TableRequest,
        mut found: Found,
        states: &States,
        record: impl FnOnce() -> Result<(), AccessError>,
    ) -> Result<TableRestore, BackupError> {
        let (ring, name) = (self.node.ring.load(), request.new_name.as_ref().unwrap_or(&request.table));
        let members = table_members(&ring, states, &self.replication(&found))?;
        let nodes = Vec::from_iter(members.iter().map(|member| member.id));
        check_fit(&found.backup, &ring)?;
        let task = self.node.operator.new_task_id()?;
        let reservation = Reservation::take(self, task, &nodes).await?;
        // A member that has just returned may not know of an earlier attempt.
        self.agree(&nodes).await?;
        let mut target = self.plan_target(&found, name)?;
        let backup = request.backup.as_ref().map_or(0, |(_, name)| hash_of(name, found.backup.cut()));
        let mut restore = TableRestoreId { source: found.table.id, backup, target: target.table.id };
        self.check_no_other_backup(request, &target.table).await?;
        Conversion::new((&found.backup.schema, &found.table), (&target.schema, &target.table), restore)?;
        request.sources.iter().try_for_each(|sources| found.restrict(sources))?;
        let has_data = found.backup.has_data_of(found.table.id);
        if has_data
            && target.exists
            && self.admit(restore, found.backup.cut().is_some(), &target.table, &nodes).await? == Admission::Continued
        {
            found.keep_recorded_sources(&target.table, restore)?;
        }
        let gaps = found.backup.gaps_of([&*found.table]);
        check_gaps(&found, &gaps, request)?;
        let sources = found.backup.source_set();
        let absent: BTreeSet<NodeId> = ring.nodes.iter().map(|node| node.id).filter(|it| !nodes.contains(it)).collect();
        let (is_created, mut added_masks) = (!target.exists, Vec::new());
        if !request.surveys {
            if is_created {
                target = self.create_target(&found, name, &nodes).await?;
                restore.target = target.table.id;
            }
            let later = self.later_definitions(request, &found).await?;
            if has_data {
                added_masks = add_masks(&self.node, &target.schema, &found.table, &later, &target.table).await?;
            }
            raise_audit(&self.node, &target.schema, &found.table, &later, &target.table).await?;
            record().map_err(|error| BackupError::failed(error.to_string()))?;
            reservation.check()?;
            if has_data {
                self.begin(restore, &found.table, &sources, &nodes, &absent).await?;
            }
        }
        let holders = Vec::from_iter(found.backup.nodes.iter().map(|snapshot| snapshot.node));
        let masked =
            target.table.masks().filter_map(|(column, _)| Some(target.table.name_and_type(column)?.0.to_string()));
        let begun = TableRestore {
            started: Started { task, members },
            restore,
            holders: if request.backup.is_some() { Vec::new() } else { holders },
            has_gaps: !gaps.is_empty(),
            gaps,
            sources: Some(sources),
            absent: absent.into_iter().map(|node| ring.name_of(node)).collect(),
            unread: found.backup.absent(),
            findings: found.backup.findings.iter().map(Finding::from).collect(),
            masked: Some(masked.chain(added_masks.clone()).collect()),
            added_masks,
            views: target.table.views().filter(|_| is_created).map(|(name, _)| name.clone()).collect(),
            checks_rows: request.surveys
                && !is_created
                && ring.checks_restored_rows()
                && !Rules::new(&found.table, &target.table).is_empty(),
            from: found.from,
            snapshot: found.snapshot,
            other_snapshots: found.other_snapshots,
        };
        self.send(&begun.order(request)).await.map(|()| begun)
    }

    /// Fails if the table has an unfinished restore from another backup of the same store. A repeated command takes the
    /// latest backup by default, which may be a new one by then.
    async fn check_no_other_backup(&self, request: &TableRequest, target: &Table) -> Result<(), BackupError> {
        // A restore to a time has a stricter rule, in `admit`.
        let is_to_time = request.sources.as_ref().is_some_and(|sources| sources.cut.is_some());
        let Some((store, chosen)) = request.backup.as_ref().filter(|_| !is_to_time) else { return Ok(()) };
        let unfinished = target
            .restores()
            .filter(|(source, it)| !it.is_finished && ![0, hash_of(chosen, None)].contains(&source.backup));
        let unfinished = Vec::from_iter(unfinished.map(|(source, _)| source.backup));
        if unfinished.is_empty() {
            return Ok(());
        }
        let names = self.with_store(store.clone(), Repository::names).await?;
        names.iter().find(|name| unfinished.contains(&hash_of(name, None))).map_or(Ok(()), |name| {
            Err(BackupError::refused(format!(
                "{}.{} has an unfinished restore from backup {name}; --backup {name} continues it, and TRUNCATE gives it up",
                target.keyspace, target.name
            )))
        })
    }

    /// The settings of the table's keyspace, or those with which it would be created.
    fn replication(&self, Found { backup, table, .. }: &Found) -> KeyspaceSettings {
        let Catalog { ring, schema } = self.node.catalog();
        let present = ring.settings(&table.keyspace).filter(|_| schema.keyspace(table.keyspace.as_str()).is_some());
        present.cloned().unwrap_or_else(|| {
            fitted(backup.latest_ring().settings(&table.keyspace).cloned().unwrap_or_default(), &ring)
        })
    }

    /// The table of this name, or the one that would be created. Changes nothing.
    fn plan_target(&self, Found { backup, table, .. }: &Found, name: &Name) -> Result<Target, BackupError> {
        let (mut schema, now) = (Schema::clone(&self.node.schema.load()), self.node.clock.wall());
        let (keyspace, refused) = (table.keyspace.as_str(), BackupError::refused);
        let exists = schema.resolve(keyspace, name.as_str()).is_ok();
        if schema.keyspace(keyspace).is_none() {
            schema.join(schema.create_keyspace(&table.keyspace, now).map_err(|it| refused(it.to_string()))?.0);
        }
        if !exists {
            if schema.views_of(keyspace).contains_key(name) {
                return Err(BackupError::TargetIsView { view: format!("{keyspace}.{name}") });
            }
            let advice = if *name == table.name { "; restore under another name with --as NAME" } else { "" };
            let created = schema.recreate_table(&backup.schema, table, name, now);
            schema.join(created.map_err(|error| refused(format!("{error}{advice}")))?);
        }
        Ok(Target {
            table: schema.resolve(keyspace, name.as_str()).map_err(|it| refused(it.to_string()))?,
            schema,
            exists,
        })
    }

    async fn create_target(&self, found: &Found, name: &Name, members: &[NodeId]) -> Result<Target, BackupError> {
        let keyspace = &found.table.keyspace;
        if self.node.schema.load().keyspace(keyspace.as_str()).is_none() {
            change_schema(
                &self.node,
                Command::CreateKeyspace { name: keyspace.clone(), settings: self.replication(found) },
            )
            .await?;
        }
        let (earlier, table) = (Arc::new(found.backup.schema.clone()), found.table.clone());
        change_schema(&self.node, Command::RecreateTable { earlier, table, name: name.clone() }).await?;
        let target = self.plan_target(found, name)?;
        self.agree(members).await.map(|()| target)
    }

    async fn admit(
        &self,
        restore: TableRestoreId,
        is_to_time: bool,
        target: &Table,
        members: &[NodeId],
    ) -> Result<Admission, BackupError> {
        let states = self.restore_states(restore, false, members).await?;
        // A member tells whether the table has data only for a restore that it has not begun.
        let other = self
            .restore_states(TableRestoreId { source: restore.target, backup: 0, ..restore }, false, members)
            .await?;
        let has_data = other.iter().any(|it| matches!(it, TableRestoreState::NotBegun { target_has_data: true, .. }));
        let admit = if is_to_time { admit_to_time } else { admit };
        match admit(restore, target, &states, has_data) {
            Admission::Refused(why) => Err(BackupError::refused(format!(
                "{}.{} {why}; restore under another name with --as NAME",
                target.keyspace, target.name
            ))),
            admission => Ok(admission),
        }
    }

    /// The steps before any row is stored (`docs/mechanism/backup.md`). The ledgers come first, so that no seal round that
    /// begins after the change of the schema can end before the restore does.
    async fn begin(
        &self,
        restore: TableRestoreId,
        table: &Table,
        sources: &SourceSet,
        members: &[NodeId],
        absent: &BTreeSet<NodeId>,
    ) -> Result<(), BackupError> {
        self.restore_states(restore, true, members).await?;
        // Other data is joined, so any copies will do for a repetition.
        let recorded = table.has_entries().then(|| serde_json::to_string(sources)).transpose()?;
        let schema = self.node.schema.load();
        let with_watermarks = schema.table(restore.target).filter(|_| table.has_entries());
        let epoch = with_watermarks.map_or(0, |target| target.highest_seal().epoch().max(table.highest_seal().epoch()));
        let attempt = RestoreAttempt { source: source_of(restore), sources: recorded, absent: absent.clone(), epoch };
        let (source, at) = (Arc::new(table.clone()), self.node.clock.wall());
        change_schema(&self.node, Command::BeginRestore { target: restore.target, source, attempt, at }).await?;
        self.agree(members).await
    }

    async fn restore_states(
        &self,
        restore: TableRestoreId,
        begins: bool,
        members: &[NodeId],
    ) -> Result<Vec<TableRestoreState>, BackupError> {
        let own = |ask, reply| self.kept.serve(Serve::Restore(ask, reply));
        let state = |(node, answer): (NodeId, Option<Result<_, String>>)| {
            let node = self.node.ring.load().name_of(node);
            answer
                .ok_or_else(|| BackupError::Away { node: node.clone() })?
                .map_err(|it| BackupError::failed(format!("on {node}: {it}")))
        };
        self.ask(members, AskTableRestore { restore, begins }, own).await.into_iter().map(state).collect()
    }

    /// Waits until each of these members has had the same schema as this node.
    async fn agree(&self, members: &[NodeId]) -> Result<(), BackupError> {
        let (me, until) = (self.node.me, self.node.clock.mono().after(MEMBER_TIMEOUT));
        let mut left = Vec::from_iter(members.iter().copied().filter(|member| *member != me));
        loop {
            let answers = self.ask(&left, AskVersions, |_, _| ()).await;
            let Catalog { ring, schema } = self.node.catalog();
            let own = schema.digest().0;
            left = answers
                .into_iter()
                .filter(|(_, it)| it.is_none_or(|it| it.schema != own))
                .map(|(node, _)| node)
                .collect();
            let Some(node) = left.first() else { return Ok(()) };
            if self.node.clock.mono() >= until {
                return Err(BackupError::failed(format!("{} has another schema", ring.name_of(*node))));
            }
            tokio::time::sleep(limits::POLL).await;
        }
    }
}

impl Found {
    /// Restricts a repetition to the copies of the first attempt. Fails if one of them can no longer be read: other copies
    /// could give a counter another sum than the one that some replicas have.
    fn keep_recorded_sources(&mut self, target: &Table, restore: TableRestoreId) -> Result<(), BackupError> {
        let Some(json) = target.restore(source_of(restore)).and_then(|record| record.sources.as_ref()) else {
            return Ok(());
        };
        let recorded: SourceSet = serde_json::from_str(json)?;
        if !self.backup.can_read(&recorded) {
            let is_here = |node: &&NodeId| self.backup.nodes.iter().any(|snapshot| snapshot.node == **node);
            let copy = recorded.nodes.iter().find(|node| !is_here(node)).map(|node| self.backup.ring.name_of(*node));
            return Err(BackupError::refused(format!(
                "{}.{} has counters from an unfinished restore, and {} that it read is now out of reach or damaged; bring that back, \
                 or restore under another name with --as NAME, or TRUNCATE the table and name this source again, which loses the \
                 additions made since",
                target.keyspace,
                target.name,
                copy.map_or_else(|| "a copy".into(), |node| format!("the copy of {node}"))
            )));
        }
        self.restrict(&recorded)
    }
}

fn check_gaps(found: &Found, gaps: &[Gap], request: &TableRequest) -> Result<(), BackupError> {
    let Some(Gap { first, last, nodes, .. }) = gaps.first().filter(|_| !request.accept_loss) else { return Ok(()) };
    if found.backup.lacks_restored_rows(&found.table) {
        return Err(BackupError::NotRestorable {
            why: format!(
                "the change logs dropped rows that were restored into {}.{} before the follower had read them, and no backup \
                 followed by that time; --accept-loss restores what there is",
                request.keyspace, request.table
            ),
        });
    }
    if gaps.iter().any(Gap::is_of_archive) {
        return Err(BackupError::NotRestorable {
            why: format!(
                "{}.{} was not archived at that time, or a restore into it was unfinished; --accept-loss restores what there is",
                request.keyspace, request.table
            ),
        });
    }
    if let Some(short) = found.backup.shortfalls_of(&found.table).next() {
        let cause = match (short.lost_until, short.complete_until.filter(|until| until.micros() > 0)) {
            (Some(lost), _) => format!("its change logs had a gap at {}, after the backup", crate::shown_time(lost)),
            (None, Some(until)) => format!("too many of its nodes were away from {} on", crate::shown_time(until)),
            (None, None) => "too many of its nodes were away".into(),
        };
        let why = format!("keyspace {} may lack writes at that time, because {cause}", request.keyspace);
        return Err(BackupError::NotRestorable { why: format!("{why}; --accept-loss restores what there is") });
    }
    let other = found.other_snapshots.first().filter(|_| request.backup.is_none());
    Err(BackupError::refused(format!(
        "{} may lack acknowledged writes, because it lacks data of {} (ranges: {}, the first from token {first} to {last}); \
         --accept-loss restores the rest{}",
        found.from,
        Vec::from_iter(nodes.clone()).join(" and "),
        gaps.len(),
        other.map(|id| format!(", and --snapshot {id} takes another snapshot")).unwrap_or_default()
    )))
}

/// Never 0, which stands for a snapshot.
fn hash_of(backup: &BackupName, cut: Option<Cut>) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = *blake3::hash(source_name(backup, cut).as_bytes()).as_bytes();
    u64::from_le_bytes([a, b, c, d, e, f, g, h]) | 1
}
