//! The shell of `backup`: answers other members, runs one job at a time, and sets its rate by the clients' latency.
//!
//! A job blocks on the disk and on the store, so it has a thread of its own. It is cancelled when this actor ends.

use crate::{
    AnyOrder, BackupError, Backups, JobKind, Node,
    archive::{Gauges, remove_scratch},
    background::unblocked,
    batches::keeping::{AskBackupStep, Steps},
    dropped::{self, Kept, Serve},
    job::{self, Done, Pacer},
    limits,
    newest::NewestBackup,
    table::reservation::{Hold, Reserved},
    unfinished::{self, Target, Watch},
};
use actix::prelude::{Actor, ActorFutureExt, AsyncContext, Handler, SpawnHandle, WrapFuture};
use futures::lock::Mutex;
use kula_access::RoleStore;
use kula_actor::{
    ActorThread, ChildSpec, KulaContext, MailboxConfig, Message, OnPanic, Reply, Subscriber, child, supervised,
};
use kula_clock::{Clock, Entropy};
use kula_operator::{Steer, TaskOutcome};
use kula_repair::SetRestoring;
use kula_replica::Restoring;
use kula_storage::StorageConfig;
use kula_transport::{Inbound, InboundBatch};
use kula_wire::{
    Blob, Service,
    verbs::{
        backup::{
            AskBackupState, AskDropped, AskJobReport, AskTableRestore, BackupState, Busy, KeepDropped, ReadDropped,
            StartBackupJob,
        },
        tasks::TaskId,
    },
};
use std::sync::Arc;
use tokio::sync::Notify;

/// The parts of a node that backups need.
#[derive(Clone)]
pub struct Spawn {
    pub node: Arc<Node>,
    pub roles: RoleStore,
    pub entropy: Arc<dyn Entropy>,
    /// The thread of the actor, which reads a small file.
    pub thread: ActorThread,
    /// The thread that starts those of a job, which get its priority.
    pub job_thread: ActorThread,
    /// The thread for the snapshots of dropped and truncated tables, which it links, reads and deletes.
    pub snapshot_thread: ActorThread,
    pub storage: StorageConfig,
    pub log: slog::Logger,
}

pub(crate) struct BackupActor {
    parts: Spawn,
    kept: Kept,
    newest: NewestBackup,
    gauges: Gauges,
    running: Option<Running>,
    reserved: Reserved,
    /// The lock that a job holds. It outlasts a restart, so that a cancelled job cannot remove the next one's snapshot.
    job_lock: Arc<Mutex<()>>,
    /// The task of the latest job, whether or not it has ended.
    latest: Option<TaskId>,
    /// Its step, if it is a backup.
    steps: Steps,
    /// The JSON of its report, once it is done.
    report: Option<Blob>,
    /// The task that waits until the other members have finished a restore.
    settling: Option<SpawnHandle>,
    /// Wakes that task.
    member_asked: Arc<Notify>,
    watch: Watch,
    /// The task that asks the members about this node's unfinished restores.
    surveying: Option<SpawnHandle>,
}

struct Running {
    task: TaskId,
    pacer: Pacer,
    /// The data that the job restores; None for any other job.
    target: Option<Target>,
}

#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct GetState {
    pub reply: Reply<BackupState>,
}

#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Start {
    pub order: AnyOrder,
    pub reply: Reply<Result<(), Busy>>,
}

#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Reserve {
    pub hold: Hold,
    pub reply: Reply<Result<(), Busy>>,
}

#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct GetReport {
    pub task: TaskId,
    pub reply: Reply<Option<Blob>>,
}

/// Creates the actors at the paths `backup` and `backup/snapshots`. Call it before the actors run.
pub fn spawn(parts: Spawn) -> (Backups, [ChildSpec; 2]) {
    let (kept, of_snapshots) = dropped::spawn(&parts);
    let (own_kept, entropy, newest) = (kept.clone(), parts.entropy.clone(), NewestBackup::load(&parts.node));
    let (node, thread) = (parts.node.clone(), parts.thread.clone());
    let (job_lock, roles, gauges) = (Arc::new(Mutex::new(())), parts.roles.clone(), Gauges::new(&node));
    let (own_gauges, newest_seconds) = (gauges.clone(), newest.0.clone());
    node.replicas.restoring().store(Arc::new(unfinished::at_start(&*node.disk)));
    let factory = move || BackupActor {
        parts: parts.clone(),
        kept: own_kept.clone(),
        newest: newest.clone(),
        gauges: own_gauges.clone(),
        running: None,
        reserved: Reserved::default(),
        job_lock: Arc::clone(&job_lock),
        latest: None,
        steps: Steps::default(),
        report: None,
        settling: None,
        member_asked: Arc::default(),
        watch: Watch::new(Restoring::clone(&parts.node.replicas.restoring().load()), parts.node.clock.mono()),
        surveying: None,
    };
    let mailbox = MailboxConfig { cap: limits::MAILBOX };
    let (actor, spec) = child(&node.registry, "backup", mailbox, OnPanic::Restart, thread, factory);
    node.peers.register(Service::Backup, Subscriber::from(&actor));
    (Backups { node, actor, kept, entropy, roles, gauges, newest_seconds }, [of_snapshots, spec])
}

impl BackupActor {
    fn start(&mut self, order: AnyOrder, ctx: &mut KulaContext<Self>) -> Result<(), Busy> {
        let (task, kind) = (order.task(), order.kind());
        if self.latest == Some(task) {
            return Ok(());
        }
        if let Some(running) = &self.running {
            return Err(Busy(running.task));
        }
        self.reserved.change(Hold { task, is_held: false }, self.parts.node.clock.mono())?;
        let (parts, pacer) = (self.parts.clone(), Pacer::new(self.parts.node.clock.clone(), self.pacer().clone()));
        let is_of_cluster = matches!(order, AnyOrder::Whole(_)) && kind == JobKind::Restore;
        let target = order.target().map(Target::Table).or(is_of_cluster.then_some(Target::Cluster));
        (self.latest, self.running) = (Some(task), Some(Running { task, pacer: pacer.clone(), target }));
        if let Some(target) = target {
            let restoring = self.watch.begin(target);
            self.tell_repair(restoring);
        }
        (self.report, self.steps) = (None, Steps::default());
        let table = order.target().and_then(|id| parts.node.schema.load().table(id).cloned());
        let target = table.map(|table| format!("{}.{}", table.keyspace, table.name)).unwrap_or_default();
        let tracked = parts.node.operator.track_task_on(task, kind.of_task(), target, pacer.control.clone());
        let backup = order.backup().map(|(_, name)| name.to_string()).unwrap_or_default();
        let log = parts.log.new(slog::o!("kind" => kind.of_task().name(), "backup" => backup));
        slog::info!(log, "task {task} begins with {}", order.source(); "event" => "backup_begun");
        let (reply, end) = Reply::pair();
        let (job_lock, kept, newest) = (Arc::clone(&self.job_lock), self.kept.clone(), self.newest.clone());
        let shared = (pacer, self.steps.clone());
        self.parts.job_thread.spawn(move || async move {
            let _held = job_lock.lock().await;
            reply.send(unblocked(move || job::run(parts, kept, &newest, order, shared)).await);
        });
        ctx.spawn(end.into_actor(self).map(move |end, actor, ctx| {
            actor.running = None;
            actor.settle_restore(ctx);
            actor.survey_restores(ctx);
            let note = end.unwrap_or_else(|lost| Err(lost.into())).and_then(|Done { note, report }| {
                actor.report = report.as_ref().map(serde_json::to_vec).transpose()?.map(|json| Blob(json.into()));
                Ok(note)
            });
            tracked.send(logged(&log, task, note));
        }));
        Ok(())
    }

    fn settle_restore(&mut self, ctx: &mut KulaContext<Self>) {
        let (node, job_lock) = (self.parts.node.clone(), Arc::clone(&self.job_lock));
        let member_asked = self.member_asked.clone();
        let settling =
            ctx.spawn(async move { job::restore::settle(&node, &job_lock, &member_asked).await }.into_actor(self));
        self.settling.replace(settling).into_iter().for_each(|earlier| _ = ctx.cancel_future(earlier));
    }

    /// Lets the replica know which restores it has not finished. Answers that are still awaited may be from before a job's end.
    fn survey_restores(&mut self, ctx: &mut KulaContext<Self>) {
        let node = self.parts.node.clone();
        let judged = async move { unfinished::survey(&node).await }.into_actor(self).map(|survey, actor, _| {
            actor.surveying = None;
            let (running, now) = (actor.running.as_ref().and_then(|it| it.target), actor.parts.node.clock.mono());
            // The members of a restore that is about to begin record it one after the other.
            if !actor.reserved.is_held(now) {
                let restoring = actor.watch.judge(survey, running, now);
                actor.tell_repair(restoring);
            }
        });
        self.surveying.replace(ctx.spawn(judged)).into_iter().for_each(|earlier| _ = ctx.cancel_future(earlier));
    }

    fn tick(&mut self, ctx: &mut KulaContext<Self>) {
        let schema = self.parts.node.schema.load();
        self.gauges.follow(&schema);
        let has_unfinished = || schema.tables().any(|table| table.restores().any(|(_, it)| !it.is_finished));
        if self.surveying.is_none() && (!self.watch.is_idle() || has_unfinished()) {
            self.survey_restores(ctx);
        }
    }

    fn tell_repair(&self, restoring: Restoring) {
        // Past the mailbox's bound, because there is one in a second. Fails only while the node stops.
        drop(self.parts.node.repair.actor.tell_forced(SetRestoring(restoring)));
    }

    fn reserve(&mut self, hold: Hold) -> Result<(), Busy> {
        match &self.running {
            Some(running) if hold.is_held => Err(Busy(running.task)),
            _ => self.reserved.change(hold, self.parts.node.clock.mono()),
        }
    }

    fn answer_state(&mut self, reply: Reply<BackupState>, ctx: &mut KulaContext<Self>) {
        let (node, running) = (self.parts.node.clone(), self.running.as_ref().map(|running| running.task));
        ctx.spawn(async move { reply.send(job::state(&node, running).await) }.into_actor(self));
    }

    fn report_of(&self, task: TaskId) -> Option<Blob> {
        self.report.clone().filter(|_| self.latest == Some(task))
    }

    /// Passes on the requests that need the disk. A refused one is answered as lost.
    fn serve(&self, inbound: Inbound) {
        if let Ok(ask) = inbound.read::<AskDropped>() {
            self.kept.serve(Serve::List(ask, inbound.reply_of::<AskDropped>()));
        } else if let Ok(read) = inbound.read::<ReadDropped>() {
            self.kept.serve(Serve::Read(read, inbound.reply_of::<ReadDropped>()));
        } else if let Ok(ask) = inbound.read::<AskTableRestore>() {
            self.kept.serve(Serve::Restore(ask, inbound.reply_of::<AskTableRestore>()));
        } else if let Ok(keep) = inbound.read::<KeepDropped>() {
            self.kept.serve(Serve::Keep(keep, inbound.reply_of::<KeepDropped>()));
        }
    }

    fn pacer(&self) -> &kula_resources::Pacer {
        self.parts.node.registry.pacer()
    }

    /// Frees the disk space of a backup that a kill interrupted, and nobody has continued.
    fn remove_stale_snapshot(&mut self, _: &mut KulaContext<Self>) {
        if self.running.is_none() {
            let disk = self.parts.node.disk.clone();
            self.parts.job_thread.spawn(move || async move { drop(job::remove_snapshot(&*disk)) });
        }
    }
}

fn logged(log: &slog::Logger, task: TaskId, end: Result<String, BackupError>) -> TaskOutcome {
    match end {
        Ok(note) => {
            slog::info!(log, "task {task} is done: {note}"; "event" => "backup_ended");
            TaskOutcome::Done { note: Some(note) }
        }
        Err(BackupError::Cancelled) => {
            slog::info!(log, "task {task} is cancelled"; "event" => "backup_ended");
            TaskOutcome::Cancelled
        }
        Err(error) => {
            let code = error.code().code;
            slog::warn!(log, "task {task} has failed: {error}"; "event" => "backup_failed", "code" => code);
            TaskOutcome::Failed { cause: format!("{code}: {error}") }
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.pacer.control.steer(Steer::Cancel);
    }
}

impl Actor for BackupActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.settle_restore(ctx);
        ctx.run_later(limits::SNAPSHOT_KEPT, Self::remove_stale_snapshot);
        self.survey_restores(ctx);
        ctx.run_interval(limits::AUTO_SNAPSHOT_TICK, Self::tick);
        let (disk, job_lock) = (self.parts.node.disk.clone(), Arc::clone(&self.job_lock));
        self.parts.job_thread.spawn(move || async move {
            let _held = job_lock.lock().await;
            drop(remove_scratch(&*disk));
        });
    }
}

supervised!(BackupActor);

impl Handler<GetState> for BackupActor {
    type Result = ();

    fn handle(&mut self, GetState { reply }: GetState, ctx: &mut Self::Context) {
        self.answer_state(reply, ctx);
    }
}

impl Handler<GetReport> for BackupActor {
    type Result = ();

    fn handle(&mut self, GetReport { task, reply }: GetReport, _: &mut Self::Context) {
        reply.send(self.report_of(task));
    }
}

impl Handler<Start> for BackupActor {
    type Result = ();

    fn handle(&mut self, Start { order, reply }: Start, ctx: &mut Self::Context) {
        reply.send(self.start(order, ctx));
    }
}

impl Handler<Reserve> for BackupActor {
    type Result = ();

    fn handle(&mut self, Reserve { hold, reply }: Reserve, _: &mut Self::Context) {
        reply.send(self.reserve(hold));
    }
}

impl Handler<InboundBatch> for BackupActor {
    type Result = ();

    fn handle(&mut self, InboundBatch { frames }: InboundBatch, ctx: &mut Self::Context) {
        for inbound in frames {
            if inbound.read::<AskBackupState>().is_ok() {
                self.member_asked.notify_one();
                self.answer_state(inbound.reply_of::<AskBackupState>(), ctx);
            } else if let Ok(AskBackupStep { task }) = inbound.read() {
                let reached = (self.latest == Some(task)).then(|| self.steps.answer(self.running.is_some()));
                inbound.reply_of::<AskBackupStep>().send(reached);
            } else if let Ok(AskJobReport { task }) = inbound.read() {
                inbound.reply_of::<AskJobReport>().send(self.report_of(task));
            } else if let Ok(StartBackupJob { order }) = inbound.read()
                && let Ok(order) = serde_json::from_slice(&order.0)
            {
                inbound.reply_of::<StartBackupJob>().send(self.start(order, ctx));
            } else if let Ok(StartBackupJob { order }) = inbound.read()
                && let Ok(hold) = serde_json::from_slice(&order.0)
            {
                inbound.reply_of::<StartBackupJob>().send(self.reserve(hold));
            } else {
                self.serve(inbound);
            }
        }
    }
}
