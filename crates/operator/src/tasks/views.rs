//! Commands that start tasks on all nodes, and the JSON of tasks, a documented contract (`docs/reference/http.md`).

use crate::{Operator, OperatorError, limits};
use futures::future::join;
use kula_actor::Reply;
use kula_clock::Clock;
use kula_ring::RingChange;
use kula_transport::{PeerAnswers, TransportError};
use kula_types::{NodeId, Overload, TableId, span::millis};
use kula_wire::{
    Verb,
    verbs::tasks::{self, AskTasks, NodeTasks, Steer, SteerTask, Steered, TaskId, TaskOrder, TaskReport, TaskState},
};
use serde::{Deserialize, Serialize};
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Prefix of a transfer's task id. The ring version that began the transfer follows it.
const TRANSFER: &str = "ring-";

/// The body of `POST /v1/tasks`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with the task's kind and table")]
pub struct StartTask {
    pub kind: String,
    /// The table, as `keyspace.table`; all tables if missing.
    #[serde(default)]
    pub table: Option<String>,
    /// Whether a scrub gives up the damaged blocks that the previous scrub reported.
    #[serde(default)]
    pub accept_loss: bool,
}

/// The nodes that a command reached.
#[derive(Clone, Debug, Serialize)]
pub struct StartedTask {
    pub id: String,
    /// Names of the nodes that accepted the command.
    pub nodes: Vec<String>,
    /// The nodes that did not accept the command.
    pub missing: Vec<MissingNode>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MissingNode {
    pub node: String,
    pub why: String,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Tasks {
    /// Tasks, latest command first. The tasks of one command on several nodes are next to each other.
    pub tasks: Vec<TaskView>,
    /// Nodes that did not answer.
    pub silent: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct TaskView {
    pub id: String,
    pub kind: &'static str,
    /// The table, or `all tables`.
    pub target: String,
    pub node: String,
    pub state: &'static str,
    pub bytes_done: u64,
    pub bytes_total: u64,
    pub bytes_s: u64,
    pub left_s: Option<u64>,
    pub cause: Option<String>,
    /// Time since the command, in ms.
    pub age_ms: u64,
}

#[derive(Serialize)]
struct Listing {
    #[serde(flatten)]
    all: Tasks,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    not_concerned: BTreeMap<String, Vec<String>>,
}

/// The outcome of a command on one node.
pub(super) enum Reached {
    Done,
    /// The node does not have the task or snapshot that the command names.
    NotConcerned,
    /// The command failed, for this reason.
    Failed(String),
}

impl Operator {
    /// Starts a task on every node. The answer names nodes that cannot be reached.
    pub async fn start_task(&self, command: StartTask) -> Result<StartedTask, OperatorError> {
        let StartTask { kind, table, accept_loss } = command;
        if accept_loss && kind != "scrub" {
            return Err(OperatorError::Setting { name: "task", accepts: "only a scrub takes accept_loss".into() });
        }
        let target = table.unwrap_or_default();
        let table = if target.is_empty() { None } else { Some(self.table_id(&target)?) };
        let order = match kind.as_str() {
            "compact" => TaskOrder::Compact { table },
            "flush" => TaskOrder::Flush,
            "snapshot" => TaskOrder::Snapshot { table },
            "scrub" => TaskOrder::Scrub { table, accept_loss },
            "repair" => TaskOrder::Repair { table },
            "backup" | "restore" => {
                let accepts = "a backup or a restore needs a store: see kula backup --help".into();
                return Err(OperatorError::Setting { name: "task", accepts });
            }
            "bootstrap" => return Err(OperatorError::TaskNotThereYet { kind }),
            _ => return Err(OperatorError::Setting { name: "task", accepts: accepted_kinds() }),
        };
        let id = self.new_task_id()?;
        let task = tasks::StartTask { id, order, target };
        let (reply, own) = Reply::pair();
        self.tasks_actor().tell(super::Start { task: task.clone(), reply })?;
        let mut answers = self.ask_every_member(&task, limits::TASK_TIMEOUT, own).await;
        let others = self.without_data_of(&task.target);
        answers.retain(|node, answer| answer.is_ok() || !others.contains(node));
        let mut refused = None;
        let started = self.reached(id, answers, |answer| match answer {
            Ok(()) => Reached::Done,
            Err(full) => {
                let tasks = usize::try_from(full.tasks).unwrap_or(usize::MAX);
                let overload = refused.insert(Overload::count(&"tasks".into(), tasks, tasks));
                Reached::Failed(overload.to_string())
            }
        });
        match refused {
            Some(overload) if started.nodes.is_empty() => Err(OperatorError::Overloaded(overload)),
            _ => Ok(started),
        }
    }

    /// The members that cannot hold data of `keyspace.table`, so that a task on it is whole without them.
    fn without_data_of(&self, table: &str) -> Vec<NodeId> {
        let ring = self.parts().ring.load();
        let settings = table.split_once('.').and_then(|(keyspace, _)| ring.settings(&keyspace.parse().ok()?));
        settings.map_or_else(Vec::new, |settings| ring.non_holders(settings))
    }

    /// The answer of `GET /v1/tasks`: `tasks`, and for each of their tables the members that cannot hold its data.
    pub async fn task_listing(&self) -> impl Serialize + use<> {
        let all = self.tasks().await;
        let names = |table| Vec::from_iter(self.without_data_of(table).into_iter().map(|node| self.name_of(node)));
        let tables = BTreeSet::from_iter(all.tasks.iter().map(|task| task.target.as_str()));
        let named = tables.into_iter().map(|table| (table.to_owned(), names(table)));
        let not_concerned = named.filter(|(_, nodes)| !nodes.is_empty()).collect();
        Listing { all, not_concerned }
    }

    pub fn new_task_id(&self) -> Result<TaskId, OperatorError> {
        let salt = self.parts().disk.salt().map_err(|error| OperatorError::Internal { what: error.to_string() })?;
        let [a, b, c, d, ..] = salt.to_le_bytes();
        Ok(TaskId(u32::from_le_bytes([a, b, c, d])))
    }

    /// Pauses, resumes or cancels a task on every node that has it.
    pub async fn steer_task(&self, id: &str, steer: Steer) -> Result<StartedTask, OperatorError> {
        let unknown = || OperatorError::UnknownTask { task: id.chars().take(64).collect() };
        if let Some(begun) = id.strip_prefix(TRANSFER) {
            return self.steer_transfer(begun.parse().map_err(|_| unknown())?, steer).await;
        }
        let task = SteerTask { id: id.parse().map_err(|_| unknown())?, steer };
        let (reply, own) = Reply::pair();
        self.tasks_actor().tell(super::SteerOne { id: task.id, steer, reply })?;
        let answers = self.ask_every_member(&task, limits::TASK_TIMEOUT, own).await;
        let is_too_late = answers.values().any(|answer| matches!(answer, Ok(Steered::TooLate)));
        let steered = self.reached(task.id, answers, |answer| match answer {
            Steered::Done => Reached::Done,
            Steered::TooLate | Steered::Unknown => Reached::NotConcerned,
        });
        match (steered.nodes.is_empty(), is_too_late) {
            (false, _) => Ok(steered),
            (true, true) => Err(OperatorError::TaskOver { task: steered.id }),
            (true, false) => Err(unknown()),
        }
    }

    /// The tasks of all nodes.
    pub async fn tasks(&self) -> Tasks {
        let of_nodes = join(self.own_tasks(), self.ask_members(&AskTasks, limits::VIEW_TIMEOUT));
        let ((own, others), transfer) = join(of_nodes, self.transfer_task()).await;
        let mut listed = Tasks::default();
        let mut reports: Vec<(NodeId, TaskReport)> = Vec::new();
        for (node, answer) in others.into_iter().chain([(self.parts().me, Ok(own))]) {
            match answer.ok().filter(NodeTasks::is_sound) {
                Some(listing) => reports.extend(listing.tasks.into_iter().map(|task| (node, task))),
                None => listed.silent.push(self.name_of(node)),
            }
        }
        // The nodes started the same command at slightly different times, so the earliest one counts for all.
        let mut ages: BTreeMap<TaskId, u64> = BTreeMap::new();
        for (_, task) in &reports {
            let age = ages.entry(task.id).or_default();
            *age = task.age_ms.max(*age);
        }
        let mut tasks: Vec<_> =
            reports.into_iter().map(|(node, task)| (ages[&task.id], task.id, self.name_of(node), task)).collect();
        tasks.sort_by(|(age, id, node, _), (other_age, other_id, other, _)| {
            (age, id, node.len(), node).cmp(&(other_age, other_id, other.len(), other))
        });
        listed.tasks = tasks.into_iter().map(|(_, _, node, task)| view(node, task)).collect();
        listed.tasks.splice(0..0, transfer);
        listed.silent.sort();
        listed
    }

    /// The transfer under way, which the members carry out together.
    pub(super) async fn transfer_task(&self) -> Option<TaskView> {
        let ring = self.parts().ring.load();
        let transfer = ring.transfer.as_ref()?;
        let (progress, rest) = join(self.transfer_progress(&ring), self.rest_of_transfer(&ring)).await;
        let progress = progress?;
        let start = self.parts().transfer.load().start.filter(|start| start.begun == transfer.begun);
        let age_ms = start.map_or(0, |start| millis(self.parts().clock.mono().since(start.at)));
        let bytes_s = (progress.bytes_done * 1_000).checked_div(age_ms).unwrap_or(0);
        let joins = progress.joining.iter().map(|node| format!("{node} joins"));
        let target = joins.chain(progress.leaving.iter().map(|node| format!("{node} leaves"))).collect::<Vec<_>>();
        let is_moving =
            !transfer.is_paused && progress.causes.iter().all(|it| it.ends_with(kula_streaming::intake::YIELDS));
        let state = match (transfer.is_paused, progress.causes.is_empty()) {
            (true, _) => TaskState::Paused,
            (false, true) => TaskState::Running,
            (false, false) => TaskState::Waiting,
        };
        Some(TaskView {
            id: format!("{TRANSFER}{}", transfer.begun),
            kind: "transfer",
            target: if target.is_empty() { "other owners".into() } else { target.join(", ") },
            node: "all".into(),
            state: state.name(),
            bytes_done: progress.bytes_done,
            bytes_total: progress.bytes_done + rest.bytes,
            bytes_s,
            left_s: rest
                .bytes
                .checked_div(bytes_s)
                .filter(|_| is_moving && !rest.is_blocked && rest.unknown_sources.is_empty()),
            cause: progress.causes.first().cloned(),
            age_ms,
        })
    }

    /// Pauses, resumes or aborts the transfer that began with this ring version.
    async fn steer_transfer(&self, begun: u64, steer: Steer) -> Result<StartedTask, OperatorError> {
        let ring = self.parts().ring.load();
        let task = format!("{TRANSFER}{begun}");
        if ring.transfer.as_ref().is_none_or(|transfer| transfer.begun != begun) {
            return Err(OperatorError::TaskOver { task });
        }
        let change = match steer {
            Steer::Pause => RingChange::PauseTransfer { is_paused: true },
            Steer::Resume => RingChange::PauseTransfer { is_paused: false },
            Steer::Cancel => RingChange::AbortTransfer,
        };
        self.change_ring(change, limits::STEER_TRANSFER_TIMEOUT).await?;
        let nodes = ring.nodes.iter().map(|node| node.name.clone()).collect();
        Ok(StartedTask { id: task, nodes, missing: Vec::new() })
    }

    /// The tasks of this node; empty if the actor does not answer.
    pub(crate) async fn own_tasks(&self) -> NodeTasks {
        let (reply, own) = Reply::pair();
        drop(self.tasks_actor().tell_forced(super::TaskList { reply }));
        own.await.unwrap_or_default()
    }

    /// Asks all members of the ring at the same time. `own` is this node's answer.
    pub(super) async fn ask_every_member<V: Verb>(
        &self,
        verb: &V,
        timeout: Duration,
        own: impl Future<Output = Result<V::Answer, kula_actor::Lost>>,
    ) -> PeerAnswers<V::Answer>
    where
        V::Answer: Send + 'static,
    {
        let (own, mut answers) = join(own, self.ask_members(verb, timeout)).await;
        answers.insert(self.parts().me, own.map_err(|_| TransportError::Lost));
        answers
    }

    /// Divides the answers into nodes that carried out a command and nodes that did not.
    pub(super) fn reached<T>(
        &self,
        id: TaskId,
        answers: PeerAnswers<T>,
        mut judge: impl FnMut(T) -> Reached,
    ) -> StartedTask {
        let mut reached = StartedTask { id: id.to_string(), nodes: Vec::new(), missing: Vec::new() };
        for (node, answer) in answers {
            let node = self.name_of(node);
            match answer.map_or_else(|error| Reached::Failed(error.to_string()), &mut judge) {
                Reached::Done => reached.nodes.push(node),
                Reached::NotConcerned => {}
                Reached::Failed(why) => reached.missing.push(MissingNode { node, why }),
            }
        }
        reached.nodes.sort_by(|one, other| by_name(one, other));
        reached.missing.sort_by(|one, other| by_name(&one.node, &other.node));
        reached
    }

    /// Asks all other members of the ring at the same time.
    pub async fn ask_members<V: Verb>(&self, verb: &V, timeout: Duration) -> PeerAnswers<V::Answer>
    where
        V::Answer: Send + 'static,
    {
        let parts = self.parts();
        let ring = parts.ring.load();
        let others = ring.nodes.iter().map(|node| node.id).filter(|&node| node != parts.me);
        parts.peers.ask_all(others, verb, parts.clock.mono().after(timeout)).await
    }

    pub(crate) fn table_id(&self, name: &str) -> Result<TableId, OperatorError> {
        let accepts = || OperatorError::Setting { name: "table", accepts: "a table is named KEYSPACE.TABLE".into() };
        let (keyspace, table) = name.split_once('.').ok_or_else(accepts)?;
        Ok(self.parts().schema.load().resolve(keyspace, table)?.id)
    }

    pub(crate) fn name_of(&self, node: NodeId) -> String {
        let parts = self.parts();
        let known = parts.ring.load().node(node).map(|node| node.name.clone());
        known.unwrap_or_else(|| parts.gossip.membership().load().name_of(node))
    }
}

fn accepted_kinds() -> String {
    let kinds = tasks::TaskKind::ORDERED.map(tasks::TaskKind::name);
    format!("a task's kind is {}", kinds.join(" or "))
}

/// Orders names by their numbers: `n2` before `n10`.
pub(super) fn by_name(one: &str, other: &str) -> Ordering {
    (one.len(), one).cmp(&(other.len(), other))
}

pub(super) fn view(node: String, task: TaskReport) -> TaskView {
    let TaskReport { id, kind, target, state, age_ms, bytes_done, bytes_total, bytes_s, left_s, cause } = task;
    TaskView {
        id: id.to_string(),
        kind: kind.name(),
        target: if target.is_empty() { "all tables".into() } else { target },
        node,
        state: state.name(),
        bytes_done,
        bytes_total,
        bytes_s,
        left_s,
        cause,
        age_ms,
    }
}

/// A short description of an unfinished task, such as `compact 62% 41 s left`.
pub fn short(task: &TaskReport) -> Option<String> {
    if task.state.is_over() {
        return None;
    }
    let percent = task.bytes_done.saturating_mul(100).checked_div(task.bytes_total);
    let percent = percent.map(|percent| format!(" {percent}%")).unwrap_or_default();
    let rest = match (task.state, task.left_s) {
        (TaskState::Running, Some(seconds)) => format!(" {seconds} s left"),
        (TaskState::Running, None) => String::new(),
        (state, _) => format!(" {}", state.name()),
    };
    Some(format!("{}{percent}{rest}", task.kind.name()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_wire::verbs::tasks::TaskKind;

    #[test]
    fn a_task_in_a_status_is_a_few_words() {
        let task = |state, left_s, bytes_total| TaskReport {
            id: TaskId(1),
            kind: TaskKind::Compact,
            target: String::new(),
            state,
            age_ms: 1,
            bytes_done: 62,
            bytes_total,
            bytes_s: 1,
            left_s,
            cause: None,
        };
        assert_eq!(short(&task(TaskState::Running, Some(41), 100)).unwrap(), "compact 62% 41 s left");
        assert_eq!(short(&task(TaskState::Running, None, 0)).unwrap(), "compact");
        assert_eq!(short(&task(TaskState::Paused, Some(41), 100)).unwrap(), "compact 62% paused");
        assert_eq!(short(&task(TaskState::Done, None, 100)), None);
    }
}
