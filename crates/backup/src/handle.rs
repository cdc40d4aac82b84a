//! `Backups`: the handle through which a front end starts a job on all members.

use crate::{
    AnyOrder, BackupError, BackupName, Cut, Job, JobKind, Node, Order, Report, Repository, SourceSet, Started,
    StoreAccess, TableSource, Work,
    actor::{BackupActor, GetReport, GetState, Start},
    archive::Gauges,
    background::unblocked,
    dropped::Kept,
    limits::MEMBER_TIMEOUT,
    order::{States, all_members},
};
use futures::future::join_all;
use kula_actor::{ActorRef, Gauge, Reply};
use kula_clock::{Clock, Entropy};
use kula_operator::{Steer, TaskControl};
use kula_types::NodeId;
use kula_wire::{
    Blob, Verb,
    verbs::backup::{AskBackupState, AskJobReport, Busy, StartBackupJob},
};
use std::sync::Arc;

/// Cheap to clone, usable from any thread. A started job is a task of each member, whose cause tells of any later error.
#[derive(Clone)]
pub struct Backups {
    pub(crate) node: Arc<Node>,
    pub(crate) actor: ActorRef<BackupActor>,
    pub(crate) kept: Kept,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) roles: kula_access::RoleStore,
    pub(crate) gauges: Gauges,
    /// The start of this node's newest backup, in seconds since 1970, or 0.
    pub newest_seconds: Gauge,
}

impl Backups {
    /// Starts a backup on the members that are up.
    pub async fn create(&self, store: StoreAccess) -> Result<Job, BackupError> {
        let job = self.new_backup(self.states().await?)?;
        self.start(Order { store, job, sources: None }).await
    }

    /// The source of the restore that filled this node, in words that begin with the backup's name; None if it knows of none.
    pub async fn restored_from(&self) -> Option<String> {
        let (reply, state) = Reply::pair();
        self.actor.tell(GetState { reply }).ok()?;
        state.await.ok()?.restore.filter(|restore| restore.is_done).map(|restore| restore.backup)
    }

    fn new_backup(&self, states: States) -> Result<Job, BackupError> {
        let task = self.node.operator.new_task_id()?;
        let backup = BackupName::new(self.node.clock.wall(), task);
        Job::new(JobKind::Backup, task, (backup, None), &self.node.ring.load(), states)
    }

    /// Starts a restore. `Refused` unless all members are up, and the cluster is new or partly restored from this backup.
    pub async fn restore(&self, store: StoreAccess, backup: BackupName) -> Result<Job, BackupError> {
        self.restore_from(store, backup, None).await
    }

    /// As `restore`, from only these copies.
    pub async fn restore_from(
        &self,
        store: StoreAccess,
        backup: BackupName,
        sources: Option<SourceSet>,
    ) -> Result<Job, BackupError> {
        let (task, ring) = (self.node.operator.new_task_id()?, self.node.ring.load());
        let job = Job::new(
            JobKind::Restore,
            task,
            (backup, sources.as_ref().and_then(|it| it.cut)),
            &ring,
            self.states().await?,
        )?;
        self.start(Order { store, job, sources }).await
    }

    /// Sends an order to its members. Those that know it do nothing, so it may be repeated for one that missed or forgot it.
    pub async fn start(&self, order: Order) -> Result<Job, BackupError> {
        let job = order.job.clone();
        self.send(&AnyOrder::Whole(order)).await.map(|()| job)
    }

    /// Starts a verification of a backup that all members share, after the checks that its restore would meet.
    pub async fn verify(&self, store: StoreAccess, backup: BackupName) -> Result<Started, BackupError> {
        self.before_restore((backup.clone(), None), Work::Verify { store, backup }).await
    }

    /// As `verify`, for these copies. Damage does not fail the job: `report` names it.
    pub async fn survey(
        &self,
        store: StoreAccess,
        backup: BackupName,
        sources: SourceSet,
    ) -> Result<Started, BackupError> {
        let source = TableSource::Backup { store, backup: backup.clone() };
        self.before_restore((backup, sources.cut), Work::Survey { source, table: None, sources }).await
    }

    async fn before_restore(&self, source: (BackupName, Option<Cut>), work: Work) -> Result<Started, BackupError> {
        let (ring, states, task) = (self.node.ring.load(), self.states().await?, self.node.operator.new_task_id()?);
        Job::new(JobKind::Restore, task, source, &ring, states.clone())?;
        let started = Started { task, members: all_members(&ring, &states)? };
        self.send(&started.with(work)).await.map(|()| started)
    }

    /// The sum of the members' reports on a job that they have done.
    pub async fn report(&self, Started { task, members }: &Started) -> Result<Report, BackupError> {
        let (task, nodes) = (*task, Vec::from_iter(members.iter().map(|member| member.id)));
        let answers =
            self.ask(&nodes, AskJobReport { task }, |_, reply| drop(self.actor.tell(GetReport { task, reply })));
        let mut sum = Report::default();
        for (node, answer) in answers.await {
            match answer.flatten() {
                Some(Blob(json)) => sum.add(serde_json::from_slice(&json)?),
                None => sum.unreported.push(self.node.ring.load().name_of(node)),
            }
        }
        Ok(sum)
    }

    /// The answers of these members; None for one that gives none. `own` passes the question to this node.
    pub(crate) async fn ask<V: Verb<Answer: Send + 'static> + Clone>(
        &self,
        nodes: &[NodeId],
        verb: V,
        own: impl Fn(V, Reply<V::Answer>),
    ) -> Vec<(NodeId, Option<V::Answer>)> {
        let parts = &self.node;
        let ask = async |node: &NodeId| {
            let answer = if *node == parts.me {
                let (reply, answer) = Reply::pair();
                own(verb.clone(), reply);
                answer.await.ok()
            } else {
                let (reply, answer) = Reply::pair();
                parts.peers.ask(*node, &verb, parts.clock.mono().after(MEMBER_TIMEOUT), reply);
                answer.await.ok().and_then(Result::ok)
            };
            (*node, answer)
        };
        join_all(nodes.iter().map(ask)).await
    }

    /// The result of blocking calls to a store.
    pub(crate) async fn with_store<T: Send + 'static>(
        &self,
        store: StoreAccess,
        calls: impl FnOnce(&Repository) -> Result<T, BackupError> + Send + 'static,
    ) -> Result<T, BackupError> {
        let (entropy, memory) = (self.entropy.clone(), self.node.registry.memory().clone());
        unblocked(move || calls(&Repository::of_job(store, TaskControl::default(), entropy, memory)?)).await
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
            drop(self.node.operator.steer_task(&order.task().to_string(), Steer::Cancel).await);
            return Err(refusal);
        }
        Ok(())
    }

    /// A missing answer is no error: the list of tasks shows whether the node has the job.
    async fn start_at(&self, node: NodeId, order: &AnyOrder) -> Result<(), BackupError> {
        let verb = StartBackupJob { order: Blob(serde_json::to_vec(order)?.into()) };
        let own = |_, reply| drop(self.actor.tell(Start { order: order.clone(), reply }));
        let answer = self.ask(&[node], verb, own).await.pop().and_then(|(_, answer)| answer);
        let busy = |Busy(task)| BackupError::Busy { node: self.node.ring.load().name_of(node), task };
        answer.unwrap_or(Ok(())).map_err(busy)
    }

    pub(crate) async fn states(&self) -> Result<States, BackupError> {
        let (me, ring) = (self.node.me, self.node.ring.load());
        let mut states = States::new();
        if ring.node(me).is_some() {
            let (reply, own) = Reply::pair();
            self.actor.tell(GetState { reply })?;
            states.insert(me, own.await?);
        }
        for (node, answer) in self.node.operator.ask_members(&AskBackupState, MEMBER_TIMEOUT).await {
            states.extend(answer.ok().map(|state| (node, state)));
        }
        Ok(states)
    }
}
