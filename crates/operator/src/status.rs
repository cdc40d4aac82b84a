//! Turns a survey into the status that an operator reads. Pure.

use crate::{
    differences::{Difference, differences},
    progress::waits_in_words,
    survey::{ListedNode, Survey},
    verdict::{Verdict, verdict},
    views::{HintsTo, NodeStatus, Status},
};
use kula_wire::verbs::status::Stage;

impl Survey<'_> {
    /// The verdict, the table and the disagreements.
    pub fn status(&self) -> Status {
        let differences = differences(self);
        let Verdict { level, sentence, code } = verdict(self, &differences);
        let sentences = differences.into_iter().map(|Difference { sentence, .. }| sentence);
        Status {
            verdict: level,
            sentence,
            code: code.map(|code| code.code),
            nodes: self.nodes().iter().map(|node| self.row(node)).collect(),
            disagreements: sentences.chain(self.twins.iter().cloned()).collect(),
            warnings: Vec::new(),
            auto_snapshot_bytes: Default::default(),
            build: None,
            format: None,
        }
    }

    /// The warning about a transfer that is paused, or needs members that are down.
    pub(crate) fn stalled_transfer(&self) -> Option<String> {
        let transfer = self.ring.transfer.as_ref()?;
        let away =
            Vec::from_iter(self.ring.nodes.iter().map(|node| node.id).filter(|id| !self.sight(*id).0.is_heard()));
        let mut causes = Vec::from_iter(transfer.is_paused.then(|| "the transfer is paused".to_owned()));
        if !away.is_empty() {
            causes.extend(waits_in_words(self.ring, &self.ring.awaited(&|node| !away.contains(&node))));
        }
        if 2 * transfer.voters.iter().filter(|node| away.contains(node)).count() >= transfer.voters.len() {
            causes.push("the transfer waits for a majority of the members".into());
        }
        if causes.is_empty() {
            return None;
        }
        let joins = transfer.joining.iter().map(|node| format!("{} joins", self.name(*node)));
        let leaves = transfer.leaving.iter().map(|node| format!("{} leaves", self.name(*node)));
        Some(format!("{} (kula plan show)", Vec::from_iter(joins.chain(leaves).chain(causes)).join("; ")))
    }

    fn row(&self, node: &ListedNode) -> NodeStatus {
        let (health, since_ms) = self.sight(node.id);
        let view = self.view_of(node.id);
        let hints_to = view.map(|view| {
            let waiting = view.hints.iter().filter(|hints| hints.count > 0);
            waiting.map(|hints| HintsTo { target: self.name(hints.target), count: hints.count }).collect()
        });
        NodeStatus {
            name: node.name.clone(),
            id: node.id,
            state: health.name(),
            since_ms,
            seen_by: self.seen_by(node.id),
            dc: node.dc.clone(),
            rack: node.rack.clone(),
            version: self.versions.get(&node.id).cloned(),
            load_bytes: view.and_then(|view| view.load_bytes),
            owns: self.ring.load(node.id),
            hints: view.map(|view| view.hints.iter().map(|hints| hints.count).sum()),
            hints_to,
            schema: view.map(|view| format!("{:032x}", view.schema)),
            ring: view.map(|view| view.ring_version),
            stage: view.map(|view| stage(view.stage)),
            mailbox_p99_us: view.map(|view| view.slowest.as_ref().map_or(0, |slowest| slowest.p99_us)),
            mailbox: view.and_then(|view| view.slowest.as_ref()).map(|slowest| slowest.path.clone()),
            free_bytes: view.and_then(|view| view.free_bytes),
            tasks: self.tasks.get(&node.id).cloned().unwrap_or_default(),
            is_member: node.is_member,
        }
    }
}

const fn stage(stage: Stage) -> &'static str {
    match stage {
        Stage::Starting => "starting",
        Stage::Ready => "ready",
        Stage::Stopping => "stopping",
    }
}
