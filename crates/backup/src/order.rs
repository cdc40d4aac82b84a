//! The order for a backup or a restore, and the conditions under which one may start. Pure.

use crate::{BackupError, BackupName, Cut, SourceSet, StoreAccess, StoreUrl, job::restore::FILE};
use kula_fault::DrillMutant;
use kula_placement::{KeyspaceSettings, Level, Mode, RangeGroup, Ring};
use kula_types::{NodeId, TableId};
use kula_wire::verbs::{
    backup::{BackupState, GuestEpoch, TableRestoreId},
    tasks::{TaskId, TaskKind},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The same order goes to every member, and again to one that was restarted.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Order {
    pub store: StoreAccess,
    pub job: Job,
    /// The copies that a restore reads; None for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sources: Option<SourceSet>,
}

/// The part of an order that is not secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Job {
    pub kind: JobKind,
    pub task: TaskId,
    pub backup: BackupName,
    /// The members that were up at the start, by rising id.
    pub members: Vec<Member>,
    /// As in the order's `sources`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut: Option<Cut>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum JobKind {
    Backup,
    Restore,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    pub id: NodeId,
    pub name: String,
    /// The member's guests before any node made its snapshot.
    pub guests: Vec<GuestEpoch>,
}

/// The order for a job that the members share.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Assignment {
    pub task: TaskId,
    /// The members that take part, by rising id.
    pub members: Vec<Member>,
    pub work: Work,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
#[non_exhaustive]
pub enum Work {
    /// Fails at the first damage.
    Verify { store: StoreAccess, backup: BackupName },
    /// Reports the damage of one table's copies, or of all.
    Survey { source: TableSource, table: Option<TableId>, sources: SourceSet },
    /// As `Survey` of the restore's source. It also fails if the target does not take some row. From cluster format 8 on.
    SurveyFor { source: TableSource, restore: TableRestoreId, sources: SourceSet },
    RestoreTable {
        source: TableSource,
        restore: TableRestoreId,
        /// As in `Order`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sources: Option<SourceSet>,
    },
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
#[allow(clippy::large_enum_variant, reason = "a job has only one")]
pub enum TableSource {
    Backup {
        store: StoreAccess,
        backup: BackupName,
    },
    /// The snapshots that these members took when the table was dropped or truncated.
    Snapshots {
        holders: Vec<NodeId>,
    },
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub enum AnyOrder {
    Whole(Order),
    Assignment(Assignment),
}

/// The part of an order that an answer repeats. It has no secrets.
#[derive(Clone, Serialize, Deserialize)]
pub struct Started {
    pub task: TaskId,
    pub members: Vec<Member>,
}

impl Started {
    pub fn with(&self, work: Work) -> AnyOrder {
        AnyOrder::Assignment(Assignment { task: self.task, members: self.members.clone(), work })
    }
}

impl AnyOrder {
    pub fn task(&self) -> TaskId {
        match self {
            AnyOrder::Whole(order) => order.job.task,
            AnyOrder::Assignment(assignment) => assignment.task,
        }
    }

    pub fn kind(&self) -> JobKind {
        match self {
            AnyOrder::Whole(order) => order.job.kind,
            AnyOrder::Assignment(_) => JobKind::Restore,
        }
    }

    pub fn members(&self) -> &[Member] {
        match self {
            AnyOrder::Whole(order) => &order.job.members,
            AnyOrder::Assignment(assignment) => &assignment.members,
        }
    }

    /// The store and the backup; None for the restore of a snapshot.
    pub fn backup(&self) -> Option<(&StoreUrl, &BackupName)> {
        let (store, backup) = match self {
            AnyOrder::Whole(order) => (&order.store, &order.job.backup),
            AnyOrder::Assignment(assignment) => match &assignment.work {
                Work::Verify { store, backup } => (store, backup),
                Work::Survey { source, .. } | Work::SurveyFor { source, .. } | Work::RestoreTable { source, .. } => {
                    match source {
                        TableSource::Backup { store, backup } => (store, backup),
                        TableSource::Snapshots { .. } => return None,
                    }
                }
            },
        };
        Some((&store.location.url, backup))
    }

    /// The table that takes the data, in the restore of one table.
    pub(crate) fn target(&self) -> Option<kula_types::TableId> {
        match self {
            AnyOrder::Assignment(Assignment { work: Work::RestoreTable { restore, .. }, .. }) => Some(restore.target),
            AnyOrder::Assignment(_) | AnyOrder::Whole(_) => None,
        }
    }

    /// The URL of the store, or else the words for snapshots.
    pub fn source(&self) -> String {
        self.backup().map_or_else(|| "the snapshots of a table".into(), |(url, _)| url.to_string())
    }
}

/// The members that share an assignment. Fails unless all are up and idle, and stay the same.
pub(crate) fn all_members(ring: &Ring, states: &States) -> Result<Vec<Member>, BackupError> {
    check_all_up(ring, states)?;
    members_up(ring, states)
}

/// The members that restore a table with this replication. Fails unless they are idle, stay the same, and are a quorum of
/// every range, also in each data centre: the absent ones copy from them later.
pub(crate) fn table_members(
    ring: &Ring,
    states: &States,
    settings: &KeyspaceSettings,
) -> Result<Vec<Member>, BackupError> {
    if DrillMutant::RestoreNeedsAllMembers.is_planted() {
        return all_members(ring, states);
    }
    let is_up = |node| states.contains_key(&node);
    // Restored rows go to replicas alone, also in a sloppy keyspace.
    for RangeGroup { holders, .. } in ring.range_groups(&KeyspaceSettings { mode: Mode::Strict, ..settings.clone() }) {
        if let Some(dc) = holders.datacentres().find(|dc| !holders.have(Level::Quorum, Some(dc), &is_up)) {
            let down = holders.nodes(Some(dc)).filter(|node| !is_up(*node));
            let names = Vec::from_iter(down.map(|node| ring.name_of(node))).join(" or ");
            return Err(BackupError::refused(format!(
                "a restore needs a quorum of the replicas of every range, and there is no answer from {names}"
            )));
        }
    }
    members_up(ring, states)
}

fn members_up(ring: &Ring, states: &States) -> Result<Vec<Member>, BackupError> {
    check_idle(ring, states)?;
    check_no_transfer(ring)?;
    Ok(states.keys().map(|&id| Member { id, name: ring.name_of(id), guests: Vec::new() }).collect())
}

fn check_idle(ring: &Ring, states: &States) -> Result<(), BackupError> {
    match states.iter().find_map(|(node, state)| Some((*node, state.running?))) {
        Some((node, task)) => Err(BackupError::Busy { node: ring.name_of(node), task }),
        None => Ok(()),
    }
}

fn check_all_up(ring: &Ring, states: &States) -> Result<(), BackupError> {
    if let Some(down) = ring.nodes.iter().find(|node| !states.contains_key(&node.id)) {
        return Err(BackupError::refused(format!("a restore needs all members, and {} does not answer", down.name)));
    }
    check_no_transfer(ring)
}

fn check_no_transfer(ring: &Ring) -> Result<(), BackupError> {
    if ring.transfer.is_some() {
        return Err(BackupError::refused(
            "the members of the cluster are still changing; `kula task list` shows how far that is",
        ));
    }
    Ok(())
}

/// The answers of the members that are up.
pub(crate) type States = BTreeMap<NodeId, BackupState>;

impl Job {
    pub(crate) fn new(
        kind: JobKind,
        task: TaskId,
        (backup, cut): (BackupName, Option<Cut>),
        ring: &Ring,
        states: States,
    ) -> Result<Job, BackupError> {
        check_idle(ring, &states)?;
        match kind {
            JobKind::Backup => check_backup(ring, &states)?,
            JobKind::Restore => check_restore(&source_name(&backup, cut), ring, &states)?,
        }
        let member = |(id, state): (NodeId, BackupState)| Member { id, name: ring.name_of(id), guests: state.guests };
        Ok(Job { kind, task, backup, members: states.into_iter().map(member).collect(), cut })
    }

    /// The name under which nodes record this restore.
    pub(crate) fn source(&self) -> String {
        source_name(&self.backup, self.cut)
    }

    pub fn nodes(&self) -> Vec<NodeId> {
        self.members.iter().map(|member| member.id).collect()
    }
}

/// The data of a restore in words, which begin with the backup's name. Two restores with the same words read the same.
pub(crate) fn source_name(backup: &BackupName, cut: Option<Cut>) -> String {
    match cut {
        // Two followers may have marks of one time, with different writes before them.
        Some(Cut { nothing_after, volume, .. }) => {
            format!("{backup} and the archive up to {} (volume {:08x})", crate::shown_time(nothing_after), volume.salt)
        }
        None => backup.to_string(),
    }
}

impl JobKind {
    pub(crate) fn of_task(self) -> TaskKind {
        match self {
            JobKind::Backup => TaskKind::Backup,
            JobKind::Restore => TaskKind::Restore,
        }
    }
}

/// A backup of a partly restored cluster would count as complete, and become the default of the next restore.
fn check_backup(ring: &Ring, states: &States) -> Result<(), BackupError> {
    for (node, state) in states {
        if let Some(restore) = state.restore.as_ref().filter(|restore| !restore.is_done) {
            let (node, backup) = (ring.name_of(*node), &restore.backup);
            return Err(BackupError::refused(format!(
                "{node} is partly restored from {backup}: finish that restore, or give it up by deleting {FILE} on every node"
            )));
        }
    }
    Ok(())
}

/// A restore needs all members, and a cluster that is new or has an unfinished restore of the same backup.
fn check_restore(source: &str, ring: &Ring, states: &States) -> Result<(), BackupError> {
    check_all_up(ring, states)?;
    let Some((used, _)) = states.iter().find(|(_, state)| !state.is_new) else { return Ok(()) };
    let begun = states.values().filter_map(|state| state.restore.as_ref());
    match begun.min_by_key(|restore| restore.is_done) {
        Some(restore) if !restore.is_done && restore.backup == source => Ok(()),
        Some(restore) if restore.is_done && restore.backup == source => Err(BackupError::refused(format!(
            "a restore needs a new cluster, and this one was already restored from {source}, so nothing is left to do"
        ))),
        Some(restore) => {
            let state = if restore.is_done { "was already restored" } else { crate::words::PARTLY_RESTORED };
            Err(BackupError::refused(format!(
                "a restore needs a new cluster, and this one {state} from {}",
                restore.backup
            )))
        }
        None => Err(BackupError::refused(format!(
            "a restore needs a new cluster, and {} has data or a changed schema",
            ring.name_of(*used)
        ))),
    }
}
