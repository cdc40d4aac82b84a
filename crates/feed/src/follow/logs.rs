//! The pages of the nodes' logs: their new writes become events, and then the place moves on.

use super::{Feed, rows::Batch};
use crate::{
    FeedError, Form, limits,
    machine::{Seen, Trouble, targets},
    verbs::{Tables, Wanted},
};
use kula_lattice::Mutation;
use kula_types::{Mono, NodeId, Timestamp};
use kula_wire::Blob;
use std::collections::BTreeSet;

/// A page whose writes were compared with those already sent.
pub(super) struct Begun {
    /// The number of the page's request.
    number: u64,
    /// The rows to read, and the hashes of the writes that named them.
    batch: Batch,
    hashes: Vec<u128>,
}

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
        self.begun.retain(|node, begun| self.logs.reader.page(*node).is_some_and(|it| it.ask.number == begun.number));
        self.logs.ask(self.wanted(), self.memory.scaled(limits::PAGES_BYTES), self.mark_at)
    }

    /// The lane to work on: one that has begun its page, or else the one with the oldest page.
    pub(super) fn ready_lane(&self, now: Mono) -> Option<NodeId> {
        let ready = self.logs.reader.ready(now).into_iter().map(|held| held.ask.node);
        self.reader.replacing_for().or_else(|| ready.min_by_key(|node| !self.begun.contains_key(node)))
    }

    /// Whether every node that answers was read up to this time.
    pub(super) fn has_read_all_in_reach(&self, until: Timestamp) -> bool {
        let progress = self.logs.progress();
        progress.logs().all(|(node, _)| progress.is_read(node, until) || !self.feeds.coordinators.reaches(node))
    }

    /// Sends some events of a lane's page.
    pub(super) async fn advance_lane(&mut self, node: NodeId) -> Result<(), FeedError> {
        let began = self.feeds.mono();
        let Err(trouble) = self.send_events(node).await else { return Ok(()) };
        if self.reader.is_replacing() {
            return Err(FeedError::Unavailable { why: format!("{}: {trouble}", self.ring.name_of(node)) });
        }
        // A row that fails each time must not take much of the node.
        let now = self.feeds.mono();
        self.logs.reader.put_off(node, trouble, now.since(began).min(limits::MARK_EVERY) * 4, now);
        Ok(())
    }

    async fn send_events(&mut self, node: NodeId) -> Result<(), Trouble> {
        let mut begun = self.begun.remove(&node).map_or_else(|| self.begin_page(node), Ok)?;
        let worked = if begun.batch.is_done() || self.feeds.coordinators.reaches(node) {
            self.reader.advance(&mut begun.batch, &mut self.out).await.map_err(of_row)
        } else {
            // The reads need that node's answer. The other replicas' logs name the same rows meanwhile.
            Err(Trouble::Unreachable)
        };
        if worked.is_ok() && begun.batch.is_done() {
            begun.hashes.into_iter().filter(|_| begun.batch.is_witnessed()).for_each(|hash| self.seen.insert(hash));
            self.logs.reader.sent(node, self.feeds.mono());
        } else {
            self.begun.insert(node, begun);
        }
        worked
    }

    fn begin_page(&mut self, node: NodeId) -> Result<Begun, Trouble> {
        let Some(held) = self.logs.reader.page(node) else { unreachable!("a lane that is ready has a page") };
        let ((hashes, writes), renderer) = (unseen(&held.changes, &self.seen)?, &self.reader.renderer);
        if !writes.iter().all(|write| renderer.knows(&write.delta)) {
            return Err(Trouble::UnknownColumn);
        }
        let targets = match self.scope.form {
            Form::Rows => targets(&renderer.table, writes),
            Form::Writes => {
                let mut events = Vec::new();
                writes.iter().try_for_each(|it| renderer.write(&it.key, &it.delta, &mut events)).map_err(of_row)?;
                self.out.append(&mut events);
                Vec::new()
            }
        };
        held.changes = Vec::new();
        let begun = Begun { number: held.ask.number, batch: Batch::of_log(targets, node), hashes };
        self.logs.release(node);
        Ok(begun)
    }
}

fn of_row(error: impl ToString) -> Trouble {
    Trouble::Row { why: error.to_string() }
}

/// The writes of a page that were not sent yet, and their hashes.
fn unseen(changes: &[Blob], seen: &Seen) -> Result<(Vec<u128>, Vec<Mutation>), Trouble> {
    let (mut hashes, mut writes) = (BTreeSet::new(), Vec::new());
    for Blob(change) in changes {
        let hash = Seen::hash(change);
        if !seen.contains(hash) && hashes.insert(hash) {
            writes.push(Mutation::decode(change).map_err(of_row)?);
        }
    }
    Ok((hashes.into_iter().collect(), writes))
}
