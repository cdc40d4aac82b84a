//! Long jobs of operators, such as a compaction: a command starts one on every node, and any node shows all of them.
//! Likewise the snapshots that such jobs made.

use crate::{
    limits::TEXT_BYTES_MAX,
    verb::{Lane, Verb},
};
use kula_types::TableId;
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// Tasks that one node tells of.
pub const TASKS_MAX: usize = 64;
/// Snapshots that one node tells of, and so keeps.
pub const SNAPSHOTS_MAX: usize = 1_024;

/// The number of a task, which is the same on every node. Drawn at random by the node that took the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TaskId(pub u32);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TaskKind {
    Compact,
    Flush,
    Snapshot,
    Scrub,
    Repair,
    Backup,
    Restore,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TaskState {
    Running,
    /// Begins once another task is over.
    Waiting,
    Paused,
    Done,
    Failed,
    Cancelled,
}

/// Starts a task on the receiver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartTask {
    pub id: TaskId,
    pub order: TaskOrder,
    /// The table's name for lists of tasks, or empty for all tables.
    pub target: String,
}

/// The job of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskOrder {
    /// Merges a table, or all of them, into one run each.
    Compact { table: Option<TableId> },
    /// Writes what is in memory to tables.
    Flush,
    /// Makes a snapshot of a table, or of all of them. The task's id is the snapshot's.
    Snapshot { table: Option<TableId> },
    /// Reads every byte of a table, or of all of them, and mends what can be mended. `accept_loss` gives up the damaged
    /// blocks that the last scrub named.
    Scrub { table: Option<TableId>, accept_loss: bool },
    /// Compares a table, or all of them, with the other owners, and exchanges what differs.
    Repair { table: Option<TableId> },
}

/// The receiver did not start the task: as many tasks as it keeps are not over yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TooManyTasks {
    pub tasks: u32,
}

/// Changes how a task goes on at the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SteerTask {
    pub id: TaskId,
    pub steer: Steer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Steer {
    Pause,
    Resume,
    Cancel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Steered {
    Done,
    /// The receiver does not know the task.
    Unknown,
    /// The task is over, or of a kind that ends by itself within seconds.
    TooLate,
}

/// Asks for the receiver's tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskTasks;

/// The tasks of one node, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeTasks {
    #[serde(deserialize_with = "crate::list::grown")]
    pub tasks: Vec<TaskReport>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskReport {
    pub id: TaskId,
    pub kind: TaskKind,
    pub target: String,
    pub state: TaskState,
    /// Milliseconds since the command.
    pub age_ms: u64,
    pub bytes_done: u64,
    pub bytes_total: u64,
    /// Bytes a second, of late.
    pub bytes_s: u64,
    /// Seconds until it is done; None while that cannot be told.
    pub left_s: Option<u64>,
    /// The reason why the task failed, waits or is slow.
    pub cause: Option<String>,
}

impl NodeTasks {
    /// Whether the list and its texts are within their bounds. Other answers are ignored.
    pub fn is_sound(&self) -> bool {
        let fits = |task: &TaskReport| {
            task.target.len() <= TEXT_BYTES_MAX
                && task.cause.as_ref().is_none_or(|cause| cause.len() <= 2 * TEXT_BYTES_MAX)
        };
        self.tasks.len() <= TASKS_MAX && self.tasks.iter().all(fits)
    }
}

/// Asks for the receiver's snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskSnapshots;

/// The snapshots of one node, in the order of their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSnapshots {
    #[serde(deserialize_with = "crate::list::grown")]
    pub snapshots: Vec<SnapshotReport>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotReport {
    pub id: TaskId,
    /// The facts of a finished snapshot; None for an unfinished one.
    pub whole: Option<WholeSnapshot>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WholeSnapshot {
    /// The only table that it holds, or empty for all tables.
    pub target: String,
    /// Milliseconds since it was made.
    pub age_ms: u64,
    pub bytes: u64,
}

impl NodeSnapshots {
    /// Whether the list and its texts are within their bounds. Other answers are ignored.
    pub fn is_sound(&self) -> bool {
        let fits = |snapshot: &SnapshotReport| {
            snapshot.whole.as_ref().is_none_or(|whole| whole.target.len() <= TEXT_BYTES_MAX)
        };
        self.snapshots.len() <= SNAPSHOTS_MAX && self.snapshots.iter().all(fits)
    }
}

/// Removes a snapshot at the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveSnapshot {
    pub id: TaskId,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Removed {
    Done,
    /// The receiver has no such snapshot.
    Unknown,
    /// The snapshot is still there, perhaps in part.
    Failed {
        cause: String,
    },
}

impl TaskOrder {
    pub const fn kind(&self) -> TaskKind {
        match self {
            TaskOrder::Compact { .. } => TaskKind::Compact,
            TaskOrder::Flush => TaskKind::Flush,
            TaskOrder::Snapshot { .. } => TaskKind::Snapshot,
            TaskOrder::Scrub { .. } => TaskKind::Scrub,
            TaskOrder::Repair { .. } => TaskKind::Repair,
        }
    }
}

impl TaskKind {
    /// The kinds that the crate `backup` runs.
    pub const EXTERNAL: [TaskKind; 2] = [TaskKind::Backup, TaskKind::Restore];
    /// The kinds that a `TaskOrder` starts.
    pub const ORDERED: [TaskKind; 5] =
        [TaskKind::Compact, TaskKind::Flush, TaskKind::Snapshot, TaskKind::Scrub, TaskKind::Repair];

    pub const fn name(self) -> &'static str {
        match self {
            TaskKind::Compact => "compact",
            TaskKind::Flush => "flush",
            TaskKind::Snapshot => "snapshot",
            TaskKind::Scrub => "scrub",
            TaskKind::Repair => "repair",
            TaskKind::Backup => "backup",
            TaskKind::Restore => "restore",
        }
    }
}

impl TaskState {
    pub const ALL: [TaskState; 6] = [
        TaskState::Running,
        TaskState::Waiting,
        TaskState::Paused,
        TaskState::Done,
        TaskState::Failed,
        TaskState::Cancelled,
    ];

    pub const fn name(self) -> &'static str {
        match self {
            TaskState::Running => "running",
            TaskState::Waiting => "waiting",
            TaskState::Paused => "paused",
            TaskState::Done => "done",
            TaskState::Failed => "failed",
            TaskState::Cancelled => "cancelled",
        }
    }

    pub const fn is_over(self) -> bool {
        matches!(self, TaskState::Done | TaskState::Failed | TaskState::Cancelled)
    }
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// The text is no task's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a task's id has eight hexadecimal digits")]
pub struct TaskIdError;

impl FromStr for TaskId {
    type Err = TaskIdError;

    fn from_str(text: &str) -> Result<Self, TaskIdError> {
        let is_plain = text.len() == 8 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        u32::from_str_radix(text, 16).ok().filter(|_| is_plain).map(TaskId).ok_or(TaskIdError)
    }
}

impl Verb for StartTask {
    const CODE: u16 = 0x0702;
    const NAME: &'static str = "start_task";
    const LANE: Lane = Lane::Request;
    type Answer = Result<(), TooManyTasks>;
}

impl Verb for SteerTask {
    const CODE: u16 = 0x0703;
    const NAME: &'static str = "steer_task";
    const LANE: Lane = Lane::Request;
    type Answer = Steered;
}

impl Verb for AskTasks {
    const CODE: u16 = 0x0704;
    const NAME: &'static str = "ask_tasks";
    const LANE: Lane = Lane::Request;
    type Answer = NodeTasks;
}

impl Verb for AskSnapshots {
    const CODE: u16 = 0x0705;
    const NAME: &'static str = "ask_snapshots";
    const LANE: Lane = Lane::Request;
    type Answer = NodeSnapshots;
}

impl Verb for RemoveSnapshot {
    const CODE: u16 = 0x0706;
    const NAME: &'static str = "remove_snapshot";
    const LANE: Lane = Lane::Request;
    type Answer = Removed;
}
