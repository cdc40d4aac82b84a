//! The readers that wait for the next write to a table, so that they need not poll the change log.

use crate::{
    engine::{Change, ChangePage, ChangeQuery},
    limits,
};
use actix::Message;
use kula_actor::Reply;
use kula_types::{TableId, Token};
use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

/// The request of `StorageHandles::await_changes`.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct AwaitChanges {
    pub query: ChangeQuery,
    pub wait: Duration,
    pub reply: Reply<()>,
}

/// The name of a watch. As a message it ends that watch.
#[derive(Message, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[rtype(result = "()")]
pub(super) struct Watch(TableId, u64);

#[derive(Default)]
pub(super) struct Watches {
    waiting: BTreeMap<Watch, (RangeInclusive<Token>, Reply<()>)>,
    /// The readers whose write is in the batch that is being gathered.
    due: Vec<Reply<()>>,
    count: u64,
}

impl Watches {
    /// Adds a watch, or returns None if there are too many. The reader is then answered at once, and polls.
    pub fn add(&mut self, query: &ChangeQuery, reply: Reply<()>) -> Option<Watch> {
        if self.waiting.len() >= limits::CHANGE_WATCHES_MAX {
            reply.send(());
            return None;
        }
        self.count += 1;
        let watch = Watch(query.table, self.count);
        self.waiting.insert(watch, (query.tokens.clone(), reply));
        Some(watch)
    }

    pub fn end(&mut self, watch: Watch) {
        self.waiting.remove(&watch).into_iter().for_each(|(_, reply)| reply.send(()));
    }

    /// Takes the changes of an append. Returns whether a reader waits for the write of the batch.
    pub fn gathered(&mut self, changes: &[Change]) -> bool {
        if !self.waiting.is_empty() {
            for &Change { table, token, .. } in changes {
                let of_table = Watch(table, 0)..=Watch(table, u64::MAX);
                let woken = self.waiting.extract_if(of_table, |_, (tokens, _)| tokens.contains(&token));
                self.due.extend(woken.map(|(_, (_, reply))| reply));
            }
        }
        !self.due.is_empty()
    }

    pub fn written(&mut self) {
        self.due.drain(..).for_each(|reply| reply.send(()));
    }
}

/// Whether the log had nothing for a reader when its watch began.
pub(super) fn is_idle(page: &ChangePage) -> bool {
    page.changes.is_empty() && page.last == page.head && !page.has_hole
}
