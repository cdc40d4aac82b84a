//! A shard's messages to the commit log, to which it can add appends until the log takes them.
//!
//! The log reads its mailbox only between two syncs. So the appends of that time share a message, and none waits longer for it.

use crate::{
    engine::{ChangeKind, Records},
    limits,
};
use actix::Message;
use bytes::Bytes;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// Appends of a shard that is attached. Answered by `Logged`, in their order.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Append(Arc<Mutex<Option<Records>>>);

impl Append {
    pub fn take(self) -> Records {
        let records = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        records.unwrap_or_else(|| unreachable!("a message is taken once"))
    }
}

/// A shard's newest message. The reference is weak, so nothing is added to a message that a mailbox has refused.
#[derive(Default)]
pub(super) struct NewestAppend(Weak<Mutex<Option<Records>>>);

impl NewestAppend {
    /// Adds an append to the newest message, or returns a new one, which must be sent or dropped before the next call.
    pub fn add(&mut self, shard: u16, encoded: &[Bytes], changes: &[(usize, ChangeKind)]) -> Option<Append> {
        if let Some(message) = self.0.upgrade()
            // The log holds the lock only to take the message, and a request thread must not wait for that thread.
            && let Ok(mut waiting) = message.try_lock()
            && let Some(records) = waiting.as_mut()
            && records.appends < limits::LOG_MESSAGE_APPENDS_MAX
            && records.bytes + encoded.iter().map(Bytes::len).sum::<usize>() <= limits::LOG_COPIED_BYTES_MAX
        {
            records.add(encoded, changes);
            return None;
        }
        let message = Arc::new(Mutex::new(Some(Records::new(shard, encoded, changes))));
        self.0 = Arc::downgrade(&message);
        Some(Append(message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_share_a_message_until_it_is_full_taken_or_refused() {
        let mut newest = NewestAppend::default();
        let mut add = |byte: u8| newest.add(0, &[Bytes::from(vec![byte; 1_000])], &[]);
        let messages = Vec::from_iter((0..40).filter_map(&mut add));
        let taken = Vec::from_iter(messages.into_iter().map(Append::take));
        assert_eq!(Vec::from_iter(taken.iter().map(|records| records.appends)), [16, 16, 8]);
        assert!(taken.iter().flat_map(Records::payloads).map(|payload| payload.pieces[1][0]).eq(0..40));
        drop(add(40).unwrap());
        assert_eq!(add(41).unwrap().take().appends, 1);
    }
}
