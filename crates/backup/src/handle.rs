//! `Backups`: the handle through which a front end starts a job on all members.

use crate::{
    AnyOrder, BackupError, BackupName, Job, JobKind, Order, Started, StoreAccess, Work,
    actor::{BackupActor, GetState, Start},
    dropped::Kept,
    limits::MEMBER_TIMEOUT,
    order::{States, all_members},
};
use futures::future::join_all;
use kula_actor::{ActorRef, Reply};
use kula_clock::{Clock, Entropy};
use kula_operator::{Operator, Steer};
use kula_transport::TransportError;
use kula_types::NodeId;
use kula_wire::{
    Blob,
    verbs::backup::{AskBackupState, Busy, StartBackupJob},
};
use std::sync::Arc;

/// Cheap to clone, usable from any thread. A started job is a task of each member, whose cause tells of any later error.
#[derive(Clone)]
pub struct Backups {
    pub(crate) operator: Operator,
    pub(crate) actor: ActorRef<BackupActor>,
    pub(crate) kept: Kept,
    pub(crate) entropy: Arc<dyn Entropy>,
}

impl Backups {
    /// Starts a backup on the members that are up.
    pub async fn create(&self, store: StoreAccess) -> Result<Job, BackupError> {
        let task = self.operator.new_task_id().map_err(BackupError::failed)?;
        let backup = BackupName::new(self.operator.clock().wall(), task);
        let job = Job::new(JobKind::Backup, task, backup, &self.operator.catalog().ring, self.states().await?)?;
        self.start(Order { store, job }).await
    }

    /// Starts a restore. `Refused` unless all members are up, and the cluster is new or partly restored from this backup.
    pub async fn restore(&self, store: StoreAccess, backup: BackupName) -> Result<Job, BackupError> {
        let task = self.operator.new_task_id().map_err(BackupError::failed)?;
        let job = Job::new(JobKind::Restore, task, backup, &self.operator.catalog().ring, self.states().await?)?;
        self.start(Order { store, job }).await
    }

    /// Sends an order to its members. Those that know it do nothing, so it may be repeated for one that missed or forgot it.
    pub async fn start(&self, order: Order) -> Result<Job, BackupError> {
        let job = order.job.clone();
        self.send(&AnyOrder::Whole(order)).await.map(|()| job)
    }

    /// Starts a verification of a backup that all members share, after the checks that its restore would meet.
    pub async fn verify(&self, store: StoreAccess, backup: BackupName) -> Result<Started, BackupError> {
        let (ring, states) = (self.operator.catalog().ring, self.states().await?);
        let task = self.operator.new_task_id().map_err(BackupError::failed)?;
        Job::new(JobKind::Restore, task, backup.clone(), &ring, states.clone())?;
        let started = Started { task, members: all_members(&ring, states)? };
        self.send(&started.with(Work::Verify { store, backup })).await.map(|()| started)
    }

    /// As `start`, for any order.
    pub async fn send(&self, order: &AnyOrder) -> Result<(), BackupError> {
        let Some((first, others)) = order.members().split_first() else {
            return Err(BackupError::refused("the job has no members"));
        };
        // Of two jobs that start at the same time, the first member takes one.
        self.start_at(first.id, order).await?;
        let answers = join_all(others.iter().map(|member| self.start_at(member.id, order))).await;
        if let Some(refusal) = answers.into_iter().find_map(Result::err) {
            drop(self.operator.steer_task(&order.task().to_string(), Steer::Cancel).await);
            return Err(refusal);
        }
        Ok(())
    }

    /// A missing answer is no error: the list of tasks shows whether the node has the job.
    async fn start_at(&self, node: NodeId, order: &AnyOrder) -> Result<(), BackupError> {
        let parts = self.operator.parts();
        let answer = if node == parts.me {
            let (reply, answer) = Reply::pair();
            self.actor.tell(Start { order: order.clone(), reply }).map_err(BackupError::failed)?;
            answer.await.ok()
        } else {
            let order = Blob(serde_json::to_vec(order).map_err(BackupError::failed)?.into());
            let (reply, answer) = Reply::pair();
            parts.peers.ask(node, &StartBackupJob { order }, parts.clock.mono().after(MEMBER_TIMEOUT), reply);
            answer.await.ok().and_then(Result::ok)
        };
        answer.unwrap_or(Ok(())).map_err(|Busy(task)| BackupError::Busy { node: parts.ring.load().name_of(node), task })
    }

    pub(crate) async fn states(&self) -> Result<States, BackupError> {
        let (me, ring) = (self.operator.parts().me, self.operator.catalog().ring);
        let mut states = States::new();
        if ring.node(me).is_some() {
            let (reply, own) = Reply::pair();
            self.actor.tell(GetState { reply }).map_err(BackupError::failed)?;
            states.insert(me, own.await.map_err(BackupError::failed)?);
        }
        for (node, answer) in self.operator.ask_members(&AskBackupState, MEMBER_TIMEOUT).await {
            // Such a node could not read a list of tasks with a backup in it either.
            if matches!(answer, Err(TransportError::UnknownVerb { .. })) {
                return Err(BackupError::refused(format!("{} runs a release without backups", ring.name_of(node))));
            }
            states.extend(answer.ok().map(|state| (node, state)));
        }
        Ok(states)
    }
}
