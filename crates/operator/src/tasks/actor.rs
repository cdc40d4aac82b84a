//! The shell around the list of tasks: it has the shards run them, measures them, and answers requests. The actor has a
//! thread of its own, because it lists and deletes snapshots.

use super::{
    external::TaskControl,
    machine::{Effect, Outcome, TaskMachine},
    repair,
    snapshots::{self, NewSnapshot},
};
use crate::limits;
use actix::prelude::{Actor, ActorFutureExt, AsyncContext, Handler, Message, WrapFuture};
use futures::future::join_all;
use kula_actor::{
    ActorRef, ActorThread, ChildSpec, Gauge, KulaContext, Lost, MailboxConfig, OnPanic, Pending, Registry, Reply,
    child, supervised,
};
use kula_clock::{Clock, ClusterClock};
use kula_disk::Disk;
use kula_repair::{RepairActor, SteerRepair};
use kula_storage::{
    Command, CommandEnd, Flush, Progress, RunCommand, ScrubReport, SteerCommand, StorageError, StorageHandles,
};
use kula_types::TableId;
use kula_wire::verbs::tasks::{
    NodeSnapshots, NodeTasks, Removed, StartTask, Steer, Steered, TaskId, TaskKind, TaskOrder, TaskState, TooManyTasks,
};
use std::{collections::BTreeMap, sync::Arc};

pub struct TasksActor {
    machine: TaskMachine,
    parts: TasksParts,
    /// Progress of the running tasks.
    progress: BTreeMap<TaskId, Progress>,
    /// The running tasks of other crates.
    external: BTreeMap<TaskId, TaskControl>,
    /// The last pause, resume or cancel of the running long task, for shards that have not begun it yet.
    steered: Option<Steer>,
    gauges: BTreeMap<(TaskKind, TaskState), Gauge>,
    is_measuring: bool,
}

#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Start {
    pub task: StartTask,
    pub reply: Reply<Result<(), TooManyTasks>>,
}

#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SteerOne {
    pub id: TaskId,
    pub steer: Steer,
    pub reply: Reply<Steered>,
}

/// Adds a task that another crate runs.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Track {
    pub id: TaskId,
    pub kind: TaskKind,
    pub target: String,
    pub control: TaskControl,
    pub end: Pending<Outcome>,
}

/// Asks for the tasks of this node.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct TaskList {
    pub reply: Reply<NodeTasks>,
}

/// Asks for the snapshots of this node. No answer means that they cannot be read.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct ListSnapshots {
    pub reply: Reply<NodeSnapshots>,
}

/// Removes a snapshot of this node.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct RemoveOne {
    pub id: TaskId,
    pub reply: Reply<Removed>,
}

/// The parts of the node that tasks use.
#[derive(Clone)]
pub struct TasksParts {
    pub storage: StorageHandles,
    pub repair: ActorRef<RepairActor>,
    pub disk: Arc<dyn Disk>,
    pub clock: Arc<ClusterClock>,
}

/// Creates the actor at path `tasks`. After a panic its list of tasks is lost, but the shards finish what they were
/// told to do.
pub fn spawn(registry: &Registry, parts: TasksParts, thread: ActorThread) -> (ActorRef<TasksActor>, ChildSpec) {
    let gauge = |kind: TaskKind, state: TaskState| {
        let labels = [("kind", kind.name()), ("state", state.name())];
        ((kind, state), registry.gauge("kula_tasks", "Long jobs of operators on this node.", &labels))
    };
    let gauges: BTreeMap<_, _> = TaskKind::ORDERED
        .into_iter()
        .chain(TaskKind::EXTERNAL)
        .flat_map(|kind| TaskState::ALL.map(|state| gauge(kind, state)))
        .collect();
    let mailbox = MailboxConfig { cap: limits::MAILBOX };
    child(registry, "tasks", mailbox, OnPanic::Restart, thread, move || TasksActor {
        machine: TaskMachine::default(),
        parts: parts.clone(),
        progress: BTreeMap::new(),
        external: BTreeMap::new(),
        steered: None,
        gauges: gauges.clone(),
        is_measuring: false,
    })
}

impl TasksActor {
    fn step<T>(
        &mut self,
        ctx: &mut KulaContext<Self>,
        event: impl FnOnce(&mut TaskMachine, &mut Vec<Effect>) -> T,
    ) -> T {
        let mut effects = Vec::new();
        let answer = event(&mut self.machine, &mut effects);
        for effect in effects {
            match effect {
                Effect::Begin { id, order, target } => self.begin(id, order, target, ctx),
                Effect::SteerExternal { id, steer } => {
                    self.external.get(&id).into_iter().for_each(|task| task.steer(steer))
                }
                Effect::Steer(steer) => {
                    self.steered = Some(steer);
                    self.steer_running(steer);
                }
            }
        }
        let counts = self.machine.counts();
        for (key, gauge) in &self.gauges {
            gauge.set(counts.get(key).copied().unwrap_or(0));
        }
        answer
    }

    fn begin(&mut self, id: TaskId, order: TaskOrder, target: String, ctx: &mut KulaContext<Self>) {
        let progress = Progress::default();
        self.progress.insert(id, progress.clone());
        if matches!(order.kind(), TaskKind::Compact | TaskKind::Scrub | TaskKind::Repair) {
            self.steered = None;
        }
        let prepared = prepare(self.parts.clone(), order.clone(), progress).into_actor(self);
        ctx.spawn(prepared.map(move |prepared, actor, ctx| match (prepared, order) {
            (Err(cause), _) => actor.ended(id, Outcome::Failed { cause }, ctx),
            (Ok(note), TaskOrder::Flush) => actor.ended(id, Outcome::Done { note }, ctx),
            (Ok(note), TaskOrder::Compact { table }) => actor.run_command(id, Command::Compact, table, note, ctx),
            (Ok(note), TaskOrder::Scrub { table, accept_loss }) => {
                actor.run_command(id, Command::Scrub { accept_loss }, table, note, ctx);
            }
            (Ok(_), TaskOrder::Snapshot { table }) => {
                let made = actor.parts.clock.wall();
                actor.make_snapshot(NewSnapshot { id, table, target, made }, ctx);
            }
            (Ok(_), TaskOrder::Repair { table }) => actor.run_repair(id, table, ctx),
        }));
        if !self.is_measuring {
            self.is_measuring = true;
            self.measure(ctx);
        }
    }

    fn make_snapshot(&mut self, new: NewSnapshot, ctx: &mut KulaContext<Self>) {
        let (id, progress) = (new.id, Progress::default());
        self.progress.insert(id, progress.clone());
        let made = new.make(self.parts.storage.clone(), self.parts.disk.clone(), progress).into_actor(self);
        ctx.spawn(made.map(move |made, actor, ctx| {
            actor.ended(
                id,
                made.map_or_else(|cause| Outcome::Failed { cause }, |()| Outcome::Done { note: None }),
                ctx,
            );
        }));
    }

    fn run_repair(&mut self, id: TaskId, table: Option<TableId>, ctx: &mut KulaContext<Self>) {
        let progress = self.progress.entry(id).or_default().clone();
        let end = repair::run(&self.parts.repair, table, progress).into_actor(self);
        self.steered.into_iter().for_each(|steer| self.steer_running(steer));
        ctx.spawn(end.map(move |outcome, actor, ctx| actor.ended(id, outcome, ctx)));
    }

    /// Has all shards run a command, and ends the task after the last of them. `note` is from `prepare`.
    fn run_command(
        &mut self,
        id: TaskId,
        command: Command,
        table: Option<TableId>,
        note: Option<String>,
        ctx: &mut KulaContext<Self>,
    ) {
        let progress = Progress::default();
        self.progress.insert(id, progress.clone());
        let ends = self.parts.storage.shards.iter().map(|shard| {
            let (reply, end) = Reply::pair();
            // Forced past the mailbox's bound, because an operator's command is rare.
            drop(shard.tell_forced(RunCommand { command, table, progress: progress.clone(), reply }));
            end
        });
        let (ends, repair) = (join_all(ends.collect::<Vec<_>>()), self.parts.repair.clone());
        let end = async move {
            match scrubbed(ends.await) {
                Ok(report) => judged(&report, repair::restore(&repair, table, &report).await, note),
                Err(outcome) => outcome,
            }
        };
        // The task may have been paused or cancelled before the shards knew of it.
        self.steered.into_iter().for_each(|steer| self.steer_running(steer));
        ctx.spawn(end.into_actor(self).map(move |outcome, actor, ctx| actor.ended(id, outcome, ctx)));
    }

    fn steer_running(&self, steer: Steer) {
        let steer = match steer {
            Steer::Pause => kula_storage::Steer::Pause,
            Steer::Resume => kula_storage::Steer::Resume,
            Steer::Cancel => kula_storage::Steer::Cancel,
        };
        for shard in &self.parts.storage.shards {
            drop(shard.tell_forced(SteerCommand { steer }));
        }
        drop(self.parts.repair.tell_forced(SteerRepair { steer }));
    }

    fn ended(&mut self, id: TaskId, outcome: Outcome, ctx: &mut KulaContext<Self>) {
        self.external.remove(&id);
        let progress = self.progress.remove(&id).unwrap_or_default().report();
        self.step(ctx, |machine, effects| machine.ended(id, outcome, progress, effects));
    }

    /// Measures the progress of running tasks for their rates.
    fn measure(&mut self, ctx: &mut KulaContext<Self>) {
        self.look();
        self.is_measuring = !self.progress.is_empty();
        if self.is_measuring {
            ctx.run_later(limits::TASK_MEASURE_EVERY, Self::measure);
        }
    }

    fn look(&mut self) {
        let now = self.parts.clock.mono();
        for id in self.machine.running() {
            if let Some(progress) = self.progress.get(&id) {
                self.machine.progress(id, progress.report(), now);
            }
        }
    }
}

/// Flushes all shards. Returns the first error.
pub(super) async fn flush(storage: StorageHandles, progress: Progress) -> Result<(), String> {
    let flushed = storage.shards.iter().map(|shard| {
        let (reply, flushed) = Reply::pair();
        drop(shard.tell_forced(Flush { reply }));
        let progress = progress.clone();
        async move {
            let report = flushed.await.map_err(|lost| lost.to_string())?.map_err(|error| error.to_string())?;
            progress.expect(report.bytes);
            progress.advance(report.bytes);
            Ok(())
        }
    });
    join_all(flushed).await.into_iter().collect()
}

/// Does what must precede a task, and returns a note for its end. A flush lets the task cover every write that was
/// acknowledged before the command.
async fn prepare(parts: TasksParts, order: TaskOrder, progress: Progress) -> Result<Option<String>, String> {
    match order {
        // A comparison reads the memtables too.
        TaskOrder::Repair { .. } => Ok(None),
        TaskOrder::Scrub { table, accept_loss: true } => {
            let given_up = repair::accept_loss(&parts.repair, table).await?;
            flush(parts.storage, progress).await?;
            Ok((given_up > 0).then(|| format!("{} given up", counted(given_up, "incomplete range"))))
        }
        TaskOrder::Scrub { .. } | TaskOrder::Compact { .. } | TaskOrder::Flush | TaskOrder::Snapshot { .. } => {
            flush(parts.storage, progress).await.map(|()| None)
        }
    }
}

/// The findings of all shards together, or the outcome of a command that did not come to its end.
fn scrubbed(ends: Vec<Result<Result<CommandEnd, StorageError>, Lost>>) -> Result<ScrubReport, Outcome> {
    let (mut is_cancelled, mut scrubbed) = (false, ScrubReport::default());
    for end in ends {
        match end {
            Ok(Ok(CommandEnd::Done)) => {}
            Ok(Ok(CommandEnd::Scrubbed(ScrubReport { written_anew, given_up, damaged }))) => {
                scrubbed.written_anew += written_anew;
                scrubbed.given_up += given_up;
                scrubbed.damaged.extend(damaged);
            }
            Ok(Ok(CommandEnd::Cancelled)) => is_cancelled = true,
            Ok(Err(error)) => return Err(Outcome::Failed { cause: error.to_string() }),
            Err(lost) => return Err(Outcome::Failed { cause: lost.to_string() }),
        }
    }
    if is_cancelled { Err(Outcome::Cancelled) } else { Ok(scrubbed) }
}

/// The outcome of a scrub, which fails if damage remains. Only blocks that an earlier scrub reported can be given up,
/// so the first scrub after a start gives up none. The cause names the next step.
fn judged(
    ScrubReport { written_anew, given_up, damaged }: &ScrubReport,
    is_restored: bool,
    note: Option<String>,
) -> Outcome {
    let blocks = counted(damaged.len(), "damaged block");
    if let Some(first) = damaged.first().filter(|_| !is_restored) {
        let can_give_up = damaged.iter().any(|block| block.id.is_some());
        let next =
            if can_give_up { "; now that a scrub named them, `kula scrub --accept-loss` gives them up" } else { "" };
        let cause = format!("{blocks}, whose keys are unknown on this node; its log names all; {first}{next}");
        return Outcome::Failed { cause };
    }
    let restored = (!damaged.is_empty()).then(|| format!("{blocks} restored from other owners"));
    let rewritten = match (written_anew, given_up) {
        (0, _) => None,
        (tables, 0) => Some(format!("{} written anew, nothing is lost", counted(*tables, "SSTable"))),
        (tables, blocks) => {
            Some(format!("{} written anew without {}", counted(*tables, "SSTable"), counted(*blocks, "damaged block")))
        }
    };
    let notes: Vec<String> = [restored, rewritten, note].into_iter().flatten().collect();
    Outcome::Done { note: (!notes.is_empty()).then(|| notes.join("; ")) }
}

fn counted(count: usize, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}

impl Actor for TasksActor {
    type Context = KulaContext<Self>;
}

supervised!(TasksActor);

/// The next actor could not resume a paused backup, which would then block all later ones.
impl Drop for TasksActor {
    fn drop(&mut self) {
        self.external.values().for_each(|control| control.steer(Steer::Cancel));
    }
}

impl Handler<Start> for TasksActor {
    type Result = ();

    fn handle(&mut self, Start { task, reply }: Start, ctx: &mut Self::Context) {
        let now = self.parts.clock.mono();
        reply.send(self.step(ctx, |machine, effects| machine.start(task, now, effects)));
    }
}

impl Handler<Track> for TasksActor {
    type Result = ();

    fn handle(&mut self, Track { id, kind, target, control, end }: Track, ctx: &mut Self::Context) {
        let now = self.parts.clock.mono();
        if self.step(ctx, |machine, _| machine.track(id, kind, target, now)).is_err() {
            return control.steer(Steer::Cancel);
        }
        self.progress.insert(id, control.progress.clone());
        self.external.insert(id, control);
        ctx.spawn(end.into_actor(self).map(move |end, actor, ctx| {
            actor.ended(id, end.unwrap_or_else(|lost| Outcome::Failed { cause: lost.to_string() }), ctx);
        }));
        if !self.is_measuring {
            self.measure(ctx);
        }
    }
}

impl Handler<SteerOne> for TasksActor {
    type Result = ();

    fn handle(&mut self, SteerOne { id, steer, reply }: SteerOne, ctx: &mut Self::Context) {
        reply.send(self.step(ctx, |machine, effects| machine.steer(id, steer, effects)));
    }
}

impl Handler<TaskList> for TasksActor {
    type Result = ();

    fn handle(&mut self, TaskList { reply }: TaskList, _: &mut Self::Context) {
        self.look();
        reply.send(self.machine.report(self.parts.clock.mono()));
    }
}

impl Handler<ListSnapshots> for TasksActor {
    type Result = ();

    fn handle(&mut self, ListSnapshots { reply }: ListSnapshots, _: &mut Self::Context) {
        if let Ok(report) = snapshots::report(&*self.parts.disk, self.parts.clock.wall()) {
            reply.send(report);
        }
    }
}

impl Handler<RemoveOne> for TasksActor {
    type Result = ();

    fn handle(&mut self, RemoveOne { id, reply }: RemoveOne, _: &mut Self::Context) {
        reply.send(match self.progress.contains_key(&id) {
            true => Removed::Failed { cause: "it is being made".into() },
            false => snapshots::remove(&*self.parts.disk, id),
        });
    }
}
