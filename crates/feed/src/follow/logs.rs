//! The turns of the nodes' logs: their new writes become events, and then the place moves on.

use super::{Done, Feed, events::Halt, recall::recall, rows::Answer};
use crate::{
    FeedError, Form, limits,
    machine::{Named, Plan, Seen, Trouble, targets},
    render::Renderer,
    verbs::{Tables, Wanted},
};
use bytes::Bytes;
use futures::FutureExt;
use kula_lattice::Mutation;
use kula_types::{Consistency, Mono, NodeId, Timestamp};
use std::{collections::BTreeSet, time::Duration};

impl Feed {
    pub(super) fn wanted(&self) -> Wanted {
        Wanted {
            tables: Tables::One(self.table),
            first_token: self.scope.first_token,
            last_token: self.scope.last_token,
        }
    }

    /// Asks every node whose lane is empty and due, and returns them.
    pub(super) fn ask_logs(&mut self) -> BTreeSet<NodeId> {
        let resumed = self.merge.resumed_bytes().min(limits::PAGES_BYTES) * self.logs.progress().logs().count().max(4);
        self.logs.ask(self.wanted(), self.memory.scaled(limits::PAGES_BYTES).max(resumed), self.marks.due)
    }

    /// The lanes that can have a turn, the one with the oldest page first.
    pub(super) fn ready_lanes(&self, now: Mono) -> Vec<NodeId> {
        self.logs.reader.ready(now).into_iter().map(|held| held.ask.node).collect()
    }

    /// Hands new pages to the merge, and moves the places past those that it has finished.
    pub(super) fn exchange_pages(&mut self) {
        let now = self.feeds.mono();
        let followed = Vec::from_iter(self.logs.progress().logs().map(|(node, _)| node));
        self.merge.retain(|node| self.logs.progress().follows(node));
        for node in followed {
            let known = self.merge.page_number(node);
            if let Some(held) = self.logs.reader.page(node).filter(|held| known != Some(held.ask.number)) {
                let changes = std::mem::take(&mut held.changes);
                self.merge.take_page(node, held.ask.number, held.ask.from, held.facts(), changes);
            }
        }
        for node in self.merge.end_pages(self.memory.scaled(limits::SEEN_MAX)) {
            self.window.end_page(node);
            self.logs.release(node);
            self.logs.reader.sent(node, now);
        }
    }

    /// Whether every node that answers was read up to this time.
    pub(super) fn has_read_all_in_reach(&self, until: Timestamp) -> bool {
        let progress = self.logs.progress();
        progress.logs().all(|(node, _)| progress.is_read(node, until) || !self.feeds.coordinators.reaches(node))
    }

    /// Begins a turn of a lane. The first one after a resume waits until the feed has recalled what it sent before.
    pub(super) fn begin_lane(&mut self, node: NodeId) -> Result<(), FeedError> {
        if !self.unrecalled.is_empty() {
            let (stretches, bytes) = (std::mem::take(&mut self.unrecalled), self.memory.scaled(limits::PAGES_BYTES));
            let recalled = recall(self.feeds.clone(), self.logs.id, self.wanted(), stretches, bytes);
            self.begin(None, false, recalled.map(Done::Recalled));
            return Ok(());
        }
        self.merge.begin_turn(node);
        let trouble = match self.scope.form {
            Form::Rows => self.begin_reads(node).err(),
            Form::Writes => self.send_writes(node)?,
        };
        if let Some(trouble) = trouble {
            self.logs.reader.put_off(node, trouble, Duration::ZERO, self.feeds.mono());
        }
        Ok(())
    }

    fn begin_reads(&mut self, node: NodeId) -> Result<(), Trouble> {
        let (renderer, coordinators) = (&self.renderer, &self.feeds.coordinators);
        let plan = self.merge.plan(node, self.window.size(Some(node)), |encoded, seen| {
            let (write, hashes) = decoded(encoded, renderer, seen, Form::Rows)?;
            Ok(Named::new(targets(&renderer.table, write), hashes))
        })?;
        if self.merge.is_decoded(node) {
            self.logs.release(node);
        }
        let Some(first) = plan.jobs.first() else {
            self.merge.pass_to(node, plan.end);
            return Ok(());
        };
        if !coordinators.reaches(node) {
            // The reads need that node's answer. The other replicas' logs name the same rows meanwhile.
            return Err(Trouble::Unreachable);
        }
        let is_hopeless = self.window.is_exhausted(Some(&first.target));
        let mut reads = self.reads(Some(node), Some(&first.target));
        // A range is read at all replicas from its second part on. The writes that have refilled it are then skipped in
        // every log, and do not repeat its rows if this log's node dies.
        let is_first_attempt = reads.timeout == limits::READ_TIMEOUTS[0];
        if first.is_rest && is_first_attempt && self.scope.dc.is_none() && self.logs.reader.troubles().next().is_none()
        {
            reads.level = Consistency::All;
        }
        let answers = reads.of_all(plan.jobs.iter().map(|job| job.target.clone()).collect());
        self.begin(Some(node), is_hopeless, answers.map(|answers| Done::Changed(plan, answers)));
        Ok(())
    }

    /// Sends the events of a plan, up to a read that has failed or has not reached the end of its range.
    pub(super) fn send_changed(&mut self, plan: &Plan, answers: Vec<Answer>, took: Duration) -> Result<(), FeedError> {
        let (node, is_whole) = (plan.node, answers.len() == plan.jobs.len());
        self.window.adapt(Some(node), plan.jobs.len(), &answers);
        for (job, answer) in plan.jobs.iter().zip(answers) {
            let outcome = match self.send(Some(node), &job.target, answer) {
                Ok(outcome) => outcome,
                Err(Halt::End(error)) => return Err(error),
                Err(Halt::Retry(why)) => {
                    // A row that fails each time must not take much of the node.
                    let penalty = took.min(limits::MARK_EVERY) * 4;
                    self.logs.reader.put_off(node, Trouble::Row { why }, penalty, self.feeds.mono());
                    return Ok(());
                }
            };
            self.merge.sent(node, job, &outcome);
            if outcome.rest.is_some() {
                return Ok(());
            }
        }
        if is_whole {
            self.merge.pass_to(node, plan.end);
        }
        Ok(())
    }

    fn send_writes(&mut self, node: NodeId) -> Result<Option<Trouble>, FeedError> {
        for _ in 0..limits::WINDOW_MAX {
            let Some(encoded) = self.merge.next_write(node) else { break };
            let (write, hashes) = match decoded(&encoded.0, &self.renderer, &self.merge.seen, Form::Writes) {
                Ok(decoded) => decoded,
                Err(trouble) => return Ok(Some(trouble)),
            };
            if let Some(Mutation { key, token, delta, .. }) = write {
                self.send_write(&key, &delta)?;
                self.merge.seen.note_tombstones(&self.renderer.table, &key, token, None, &delta.ranges);
            }
            hashes.into_iter().for_each(|hash| self.merge.seen.insert(hash));
            self.merge.sent_write(node);
        }
        Ok(None)
    }
}

/// The part of a write that is news, if any, and the further hashes that count as seen once it is sent.
fn decoded(
    encoded: &Bytes,
    renderer: &Renderer,
    seen: &Seen,
    form: Form,
) -> Result<(Option<Mutation>, BTreeSet<u128>), Trouble> {
    let mut write = Mutation::decode(encoded).map_err(|error| Trouble::Row { why: error.to_string() })?;
    if !renderer.knows(&write.delta) {
        return Err(Trouble::UnknownColumn);
    }
    let mut hashes = BTreeSet::new();
    seen.sift(&renderer.table, form, &mut write, &mut hashes);
    Ok(((!write.delta.is_empty()).then_some(write), hashes))
}
