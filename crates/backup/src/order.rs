//! The order for a backup or a restore, and the conditions under which one may start. Pure.

use crate::{BackupError, BackupName, StoreAccess, StoreUrl, job::restore::FILE};
use kula_placement::Ring;
use kula_types::NodeId;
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

/// The order for a job that the members of a cluster in format 4 or later share.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Assignment {
    pub task: TaskId,
    /// All members, by rising id.
    pub members: Vec<Member>,
    pub work: Work,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
pub enum Work {
    Verify { store: StoreAccess, backup: BackupName },
    RestoreTable { source: TableSource, restore: TableRestoreId },
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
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
                Work::Verify { store, backup }
                | Work::RestoreTable { source: TableSource::Backup { store, backup }, .. } => (store, backup),
                Work::RestoreTable { source: TableSource::Snapshots { .. }, .. } => return None,
            },
        };
        Some((&store.location.url, backup))
    }

    /// The URL of the store, or else the words for snapshots.
    pub fn source(&self) -> String {
        self.backup().map_or_else(|| "the snapshots of a table".into(), |(url, _)| url.to_string())
    }
}

/// The members that share an assignment. Fails unless all are up and idle, and stay the same.
pub(crate) fn all_members(ring: &Ring, states: States) -> Result<Vec<Member>, BackupError> {
    if !ring.has_epochs() {
        return Err(BackupError::refused("this needs a newer cluster format; run `kula upgrade finalize` first"));
    }
    check_idle(ring, &states)?;
    check_all_up(ring, &states)?;
    Ok(states.into_keys().map(|id| Member { id, name: ring.name_of(id), guests: Vec::new() }).collect())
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
    if ring.transfer.is_some() {
        return Err(BackupError::refused("the members of the cluster are still changing"));
    }
    Ok(())
}

/// The answers of the members that are up.
pub(crate) type States = BTreeMap<NodeId, BackupState>;

impl Job {
    pub(crate) fn new(
        kind: JobKind,
        task: TaskId,
        backup: BackupName,
        ring: &Ring,
        states: States,
    ) -> Result<Job, BackupError> {
        check_idle(ring, &states)?;
        match kind {
            JobKind::Backup => check_backup(ring, &states)?,
            JobKind::Restore => check_restore(&backup, ring, &states)?,
        }
        let member = |(id, state): (NodeId, BackupState)| Member { id, name: ring.name_of(id), guests: state.guests };
        Ok(Job { kind, task, backup, members: states.into_iter().map(member).collect() })
    }

    pub fn nodes(&self) -> Vec<NodeId> {
        self.members.iter().map(|member| member.id).collect()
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
                "{node} is partly restored from {backup}: finish that restore, or give it up by deleting {FILE} there"
            )));
        }
    }
    Ok(())
}

/// A restore needs all members, and a cluster that is new or has an unfinished restore of the same backup.
fn check_restore(backup: &BackupName, ring: &Ring, states: &States) -> Result<(), BackupError> {
    check_all_up(ring, states)?;
    let Some((used, _)) = states.iter().find(|(_, state)| !state.is_new) else { return Ok(()) };
    let begun = states.values().filter_map(|state| state.restore.as_ref());
    match begun.min_by_key(|restore| restore.is_done) {
        Some(restore) if !restore.is_done && restore.backup == backup.to_string() => Ok(()),
        Some(restore) => {
            let state = if restore.is_done { "was already" } else { "is partly" };
            Err(BackupError::refused(format!(
                "a restore needs a new cluster, and this one {state} restored from {}",
                restore.backup
            )))
        }
        None => Err(BackupError::refused(format!(
            "a restore needs a new cluster, and {} has data or a changed schema",
            ring.name_of(*used)
        ))),
    }
}
