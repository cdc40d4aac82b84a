//! The work that brings nodes data in bulk, as the status shows it: a transfer, restores and healings.

use super::views::{TaskView, view};
use crate::{Operator, limits};
use futures::future::{join, join3};
use kula_actor::Reply;
use kula_clock::Clock;
use kula_repair::GetHealing;
use kula_types::NodeId;
use kula_wire::verbs::{
    status::{AskHealing, Healing, IncompleteRanges},
    tasks::{AskTasks, NodeTasks, TaskKind, TaskState},
};
use std::collections::BTreeMap;

/// The unfinished work of the nodes that answer within the time of a status.
pub(crate) struct Unfinished {
    /// By node: a short description of each long task.
    pub tasks: BTreeMap<NodeId, Vec<String>>,
    pub incomplete: BTreeMap<NodeId, IncompleteRanges>,
    pub moves: Vec<TaskView>,
}

impl Operator {
    pub(crate) async fn unfinished(&self) -> Unfinished {
        let incomplete = async {
            let incomplete = self.incomplete_ranges().await;
            (self.healings(&incomplete).await, incomplete)
        };
        let of_nodes = join(self.own_tasks(), self.ask_members(&AskTasks, limits::VIEW_TIMEOUT));
        let ((own, others), transfer, (healings, incomplete)) = join3(of_nodes, self.transfer_task(), incomplete).await;
        let others = others.into_iter().filter_map(|(node, it)| Some((node, it.ok().filter(NodeTasks::is_sound)?)));
        let (mut tasks, mut moves) = (BTreeMap::new(), healings);
        for (node, listing) in others.chain([(self.parts().me, own)]) {
            tasks.insert(node, listing.tasks.iter().filter_map(super::short).collect());
            let restores = listing.tasks.into_iter().filter(|it| it.kind == TaskKind::Restore && !it.state.is_over());
            moves.extend(restores.map(|task| view(self.name_of(node), task)));
        }
        moves.sort_by(|one, other| super::views::by_name(&one.node, &other.node));
        moves.splice(0..0, transfer);
        Unfinished { tasks, incomplete, moves }
    }

    /// The healings that copy SSTables. Only a node with incomplete ranges can have one.
    async fn healings(&self, incomplete: &BTreeMap<NodeId, IncompleteRanges>) -> Vec<TaskView> {
        let parts = self.parts();
        let own = async {
            let (reply, healing) = Reply::pair();
            incomplete.get(&parts.me).and_then(|_| parts.repair.actor.tell(GetHealing { reply }).ok())?;
            tokio::time::timeout(limits::VIEW_TIMEOUT, healing).await.ok()?.ok()?
        };
        let others = incomplete.keys().copied().filter(|node| *node != parts.me);
        let others = parts.peers.ask_all(others, &AskHealing, parts.clock.mono().after(limits::VIEW_TIMEOUT));
        let (own, others) = join(own, others).await;
        let all = others.into_iter().map(|(node, answer)| (node, answer.ok().flatten())).chain([(parts.me, own)]);
        all.filter_map(|(node, healing)| Some(healing_view(self.name_of(node), healing?))).collect()
    }
}

fn healing_view(node: String, Healing { bytes_done, bytes_total, age_ms }: Healing) -> TaskView {
    let bytes_s = bytes_done.saturating_mul(1_000).checked_div(age_ms).unwrap_or(0);
    TaskView {
        id: String::new(),
        kind: "healing",
        target: "incomplete ranges".into(),
        node,
        state: TaskState::Running.name(),
        bytes_done,
        bytes_total,
        bytes_s,
        left_s: bytes_total.saturating_sub(bytes_done).checked_div(bytes_s),
        cause: None,
        age_ms,
    }
}
