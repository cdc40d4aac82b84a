//! Full mailboxes: messages that a mailbox does not take are answered as the crates' actors answer them.
//!
//! Replies, timers and what one crate tells another by force (`tell_forced`) are always taken.

use super::{Message, Process};
use kula_actor::MailboxError;
use kula_handoff::HandoffError;
use kula_storage::{ShardReads, ShardWrites, StorageError, machine::commit_log::CommitLogEvent};
use kula_types::Overload;
use std::sync::Arc;

impl Process {
    /// The mailbox has `depth` of `cap`. A forced message is returned to the caller; any other gets a refusal.
    pub fn refuse(&mut self, message: Message, depth: usize, cap: usize) -> Option<Message> {
        let path: Arc<str> = format!("{:?}", message.queue()).into();
        let full = MailboxError::Overloaded(Overload::count(&path, depth, cap));
        match message {
            Message::Replica { batch, .. } => batch.refuse(&full),
            Message::Apply { ops, .. } => ShardWrites::new(ops).refuse(&full),
            Message::Read { ops, .. } => ShardReads::new(ops).refuse(&full),
            Message::ReadRange { question, .. } => question.refuse(&full),
            Message::Search { question, .. } => question.reply.send(Err((&full).into())),
            Message::RunRead { read } => read.refuse(&full),
            // The shard takes back the writes that it has just put down for the log.
            Message::Log { event: CommitLogEvent::Append { records } } => {
                self.storage.shards[usize::from(records.shard)].append_refused(&StorageError::from(&full));
            }
            Message::StoreHints { hints } => self.handoff.shed(hints, &HandoffError::from(&full)),
            // The next request that shows it asks again.
            Message::RingPull { .. } | Message::CatalogPull { .. } => {}
            forced => return Some(forced),
        }
        None
    }
}
