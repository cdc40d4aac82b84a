//! The tasks of one node: which are kept, which may run, and how fast they are. Pure.
//!
//! A flush or a snapshot runs at once. Only one long task runs at a time, because they all use the shards' merges; the
//! others wait in the order of their commands. An ended task is kept until its place is needed.

use crate::limits;
use kula_storage::ProgressReport;
use kula_types::{Mono, span::millis};
use kula_wire::verbs::tasks::{
    NodeTasks, StartTask, Steer, Steered, TaskId, TaskKind, TaskOrder, TaskReport, TaskState, TooManyTasks,
};
use std::collections::{BTreeMap, VecDeque};

/// An action that the actor must carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    Begin {
        id: TaskId,
        order: TaskOrder,
        /// Name of the table; empty for all tables.
        target: String,
    },
    /// Pause, resume or cancel the running long task on the shards.
    Steer(Steer),
    /// Pause, resume or cancel a task that another crate runs.
    SteerExternal { id: TaskId, steer: Steer },
}

/// The outcome of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The task succeeded; `note` says what it found.
    Done {
        note: Option<String>,
    },
    Cancelled,
    Failed {
        cause: String,
    },
}

#[derive(Debug, Default)]
pub struct TaskMachine {
    /// Tasks in the order of their commands, oldest first.
    tasks: VecDeque<Task>,
}

#[derive(Debug)]
struct Task {
    id: TaskId,
    kind: TaskKind,
    /// The task's order; None for a task that another crate runs.
    order: Option<TaskOrder>,
    target: String,
    began: Mono,
    state: TaskState,
    /// Whether the shards were told to run the task, which may be paused.
    is_begun: bool,
    progress: ProgressReport,
    /// Bytes done at earlier times, oldest first.
    samples: VecDeque<(Mono, u64)>,
    cause: Option<String>,
}

impl TaskMachine {
    /// Adds a task. A repeated command does not start the task again.
    pub fn start(&mut self, task: StartTask, now: Mono, effects: &mut Vec<Effect>) -> Result<(), TooManyTasks> {
        let StartTask { id, order, target } = task;
        let waiting = Task::waiting(id, order.kind(), now);
        self.add(Task { order: Some(order), target, ..waiting })?;
        self.begin_what_may(effects);
        Ok(())
    }

    /// Adds a task that another crate runs. It does not wait for other tasks.
    pub fn track(&mut self, id: TaskId, kind: TaskKind, target: String, now: Mono) -> Result<(), TooManyTasks> {
        self.add(Task { state: TaskState::Running, is_begun: true, target, ..Task::waiting(id, kind, now) })
    }

    fn add(&mut self, task: Task) -> Result<(), TooManyTasks> {
        if self.tasks.iter().any(|known| known.id == task.id) {
            return Ok(());
        }
        if self.tasks.len() >= limits::TASKS_MAX {
            let over = self.tasks.iter().position(|task| task.state.is_over());
            let Some(over) = over else {
                return Err(TooManyTasks { tasks: u32::try_from(self.tasks.len()).unwrap_or(u32::MAX) });
            };
            self.tasks.remove(over);
        }
        self.tasks.push_back(task);
        Ok(())
    }

    pub fn steer(&mut self, id: TaskId, steer: Steer, effects: &mut Vec<Effect>) -> Steered {
        let Some(task) = self.tasks.iter_mut().find(|task| task.id == id) else { return Steered::Unknown };
        let is_external = task.order.is_none();
        if task.state.is_over() || !(task.is_long() || is_external) {
            return Steered::TooLate;
        }
        if task.is_begun {
            effects.push(if is_external { Effect::SteerExternal { id, steer } } else { Effect::Steer(steer) });
        }
        match steer {
            Steer::Pause => task.state = TaskState::Paused,
            Steer::Resume if task.is_begun => task.state = TaskState::Running,
            Steer::Resume => task.state = TaskState::Waiting,
            // The task counts as cancelled only after the shards have ended it.
            Steer::Cancel if task.is_begun => {}
            Steer::Cancel => task.state = TaskState::Cancelled,
        }
        self.begin_what_may(effects);
        Steered::Done
    }

    pub fn ended(&mut self, id: TaskId, outcome: Outcome, progress: ProgressReport, effects: &mut Vec<Effect>) {
        if let Some(task) = self.tasks.iter_mut().find(|task| task.id == id) {
            (task.state, task.cause) = match outcome {
                Outcome::Done { note } => (TaskState::Done, note),
                Outcome::Cancelled => (TaskState::Cancelled, None),
                Outcome::Failed { cause } => (TaskState::Failed, Some(cause)),
            };
            (task.progress, task.is_begun) = (progress, false);
        }
        self.begin_what_may(effects);
    }

    fn begin_what_may(&mut self, effects: &mut Vec<Effect>) {
        let mut is_busy = self.tasks.iter().any(|task| task.is_begun && task.is_long());
        for task in self.tasks.iter_mut().filter(|task| task.state == TaskState::Waiting) {
            if is_busy && task.is_long() {
                continue;
            }
            is_busy |= task.is_long();
            (task.state, task.is_begun) = (TaskState::Running, true);
            effects.extend(task.order.clone().map(|order| Effect::Begin {
                id: task.id,
                order,
                target: task.target.clone(),
            }));
        }
    }

    /// The ids of tasks that are running on the shards.
    pub fn running(&self) -> Vec<TaskId> {
        self.tasks.iter().filter(|task| task.is_begun).map(|task| task.id).collect()
    }

    /// Records the progress of a running task.
    pub fn progress(&mut self, id: TaskId, progress: ProgressReport, now: Mono) {
        let Some(task) = self.tasks.iter_mut().find(|task| task.id == id && task.is_begun) else { return };
        task.samples.push_back((now, progress.bytes_done));
        while task.samples.front().is_some_and(|(at, _)| now.since(*at) > limits::TASK_RATE_OVER) {
            task.samples.pop_front();
        }
        task.progress = progress;
    }

    pub fn report(&self, now: Mono) -> NodeTasks {
        let busy = self.tasks.iter().find(|task| task.is_begun && task.is_long());
        NodeTasks { tasks: self.tasks.iter().map(|task| task.report(now, busy)).collect() }
    }

    /// The number of tasks by kind and state.
    pub fn counts(&self) -> BTreeMap<(TaskKind, TaskState), i64> {
        let mut counts = BTreeMap::new();
        for task in &self.tasks {
            *counts.entry((task.kind, task.state)).or_default() += 1;
        }
        counts
    }
}

impl Task {
    fn waiting(id: TaskId, kind: TaskKind, began: Mono) -> Task {
        Task {
            id,
            kind,
            order: None,
            target: String::new(),
            began,
            state: TaskState::Waiting,
            is_begun: false,
            progress: ProgressReport::default(),
            samples: VecDeque::new(),
            cause: None,
        }
    }

    fn is_long(&self) -> bool {
        match self.kind {
            TaskKind::Compact | TaskKind::Scrub | TaskKind::Repair => true,
            TaskKind::Flush | TaskKind::Snapshot | TaskKind::Backup | TaskKind::Restore => false,
        }
    }

    /// `busy` is the long task that runs.
    fn report(&self, now: Mono, busy: Option<&Task>) -> TaskReport {
        let ProgressReport { bytes_done, bytes_total, waits_for } = self.progress.clone();
        let bytes_s = if self.state == TaskState::Running { self.bytes_a_second(now) } else { 0 };
        let cause = match (self.state, busy) {
            (TaskState::Waiting, Some(busy)) => {
                Some(format!("waits for {} {}, which is {}", busy.kind.name(), busy.id, busy.state.name()))
            }
            _ => self.cause.clone().or_else(|| waits_for.map(|cause| cause.to_string())),
        };
        TaskReport {
            id: self.id,
            kind: self.kind,
            target: cut(&self.target, limits::TASK_TEXT_BYTES_MAX),
            state: self.state,
            age_ms: millis(now.since(self.began)),
            bytes_done,
            bytes_total,
            bytes_s,
            left_s: (bytes_total - bytes_done).checked_div(bytes_s),
            cause: cause.map(|cause| cut(&cause, 2 * limits::TASK_TEXT_BYTES_MAX)),
        }
    }

    /// The rate over the last seconds.
    fn bytes_a_second(&self, now: Mono) -> u64 {
        let Some((at, done)) = self.samples.front() else { return 0 };
        let bytes = self.progress.bytes_done.saturating_sub(*done);
        bytes.saturating_mul(1_000).checked_div(millis(now.since(*at))).unwrap_or(0)
    }
}

fn cut(text: &str, bytes: usize) -> String {
    text[..text.floor_char_boundary(bytes)].to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Mono {
        Mono::from_millis(seconds * 1_000)
    }

    fn order(id: u32, order: TaskOrder) -> StartTask {
        StartTask { id: TaskId(id), order, target: String::new() }
    }

    const COMPACT: TaskOrder = TaskOrder::Compact { table: None };

    fn begin(id: u32, order: TaskOrder) -> Effect {
        Effect::Begin { id: TaskId(id), order, target: String::new() }
    }

    fn states(machine: &TaskMachine) -> Vec<TaskState> {
        machine.report(at(0)).tasks.iter().map(|task| task.state).collect()
    }

    #[test]
    fn one_long_task_runs_at_a_time_and_a_flush_at_once() {
        let (mut machine, mut effects) = (TaskMachine::default(), Vec::new());
        for task in [order(1, COMPACT), order(2, COMPACT), order(3, TaskOrder::Flush), order(1, COMPACT)] {
            machine.start(task, at(0), &mut effects).unwrap();
        }
        assert_eq!(effects, [begin(1, COMPACT), begin(3, TaskOrder::Flush)]);
        assert_eq!(states(&machine), [TaskState::Running, TaskState::Waiting, TaskState::Running]);
        let cause = machine.report(at(0)).tasks[1].cause.clone().unwrap();
        assert_eq!(cause, "waits for compact 00000001, which is running");
        effects.clear();
        machine.ended(TaskId(1), Outcome::Failed { cause: "x".into() }, ProgressReport::default(), &mut effects);
        assert_eq!(effects, [begin(2, COMPACT)]);
        assert_eq!(machine.counts()[&(TaskKind::Compact, TaskState::Failed)], 1);
    }

    #[test]
    fn a_task_is_paused_resumed_and_cancelled_whether_it_has_begun_or_not() {
        let (mut machine, mut effects) = (TaskMachine::default(), Vec::new());
        machine.start(order(1, COMPACT), at(0), &mut effects).unwrap();
        machine.start(order(2, COMPACT), at(0), &mut effects).unwrap();
        machine.start(order(3, TaskOrder::Flush), at(0), &mut effects).unwrap();
        effects.clear();
        let mut steer = |id, steer, effects: &mut _| machine.steer(TaskId(id), steer, effects);
        assert_eq!(steer(9, Steer::Pause, &mut effects), Steered::Unknown);
        assert_eq!(steer(3, Steer::Pause, &mut effects), Steered::TooLate);
        assert_eq!(steer(2, Steer::Pause, &mut effects), Steered::Done);
        assert_eq!(steer(1, Steer::Pause, &mut effects), Steered::Done);
        assert_eq!(effects, [Effect::Steer(Steer::Pause)], "the shards know nothing of the second");
        effects.clear();
        assert_eq!(steer(1, Steer::Cancel, &mut effects), Steered::Done);
        machine.ended(TaskId(1), Outcome::Cancelled, ProgressReport::default(), &mut effects);
        assert_eq!(effects, [Effect::Steer(Steer::Cancel)], "a paused task does not begin");
        effects.clear();
        assert_eq!(machine.steer(TaskId(1), Steer::Resume, &mut effects), Steered::TooLate);
        assert_eq!(machine.steer(TaskId(2), Steer::Resume, &mut effects), Steered::Done);
        assert_eq!(effects, [begin(2, COMPACT)]);
    }

    #[test]
    fn a_backup_runs_beside_a_long_task_and_is_steered_apart_from_it() {
        let (mut machine, mut effects) = (TaskMachine::default(), Vec::new());
        machine.track(TaskId(1), TaskKind::Backup, String::new(), at(0)).unwrap();
        machine.start(order(2, COMPACT), at(0), &mut effects).unwrap();
        machine.steer(TaskId(1), Steer::Pause, &mut effects);
        assert_eq!(effects, [begin(2, COMPACT), Effect::SteerExternal { id: TaskId(1), steer: Steer::Pause }]);
        assert_eq!(states(&machine), [TaskState::Paused, TaskState::Running]);
    }

    #[test]
    fn what_is_over_makes_room_and_nothing_else_does() {
        let (mut machine, mut effects) = (TaskMachine::default(), Vec::new());
        for id in 0..u32::try_from(limits::TASKS_MAX).unwrap() {
            machine.start(order(id, COMPACT), at(0), &mut effects).unwrap();
        }
        let full = machine.start(order(100, COMPACT), at(0), &mut effects);
        assert_eq!(full, Err(TooManyTasks { tasks: 64 }));
        machine.steer(TaskId(7), Steer::Cancel, &mut effects);
        machine.start(order(100, COMPACT), at(0), &mut effects).unwrap();
        assert!(machine.report(at(0)).tasks.iter().all(|task| task.id != TaskId(7)));
    }

    #[test]
    fn the_rate_is_that_of_the_last_seconds() {
        let (mut machine, mut effects) = (TaskMachine::default(), Vec::new());
        machine.start(order(1, COMPACT), at(0), &mut effects).unwrap();
        for second in 0..100 {
            let bytes_done = if second < 50 { 0 } else { (second - 50) * 10 };
            machine.progress(TaskId(1), ProgressReport { bytes_done, bytes_total: 1_000, waits_for: None }, at(second));
        }
        let task = machine.report(at(99)).tasks.remove(0);
        assert_eq!((task.bytes_s, task.left_s, task.age_ms), (10, Some(51), 99_000));
    }
}
