//! `Tap`: the messages that one actor handles, by type and with their times. The content of a message is never seen.
//!
//! Without a tap, sender and actor each read one counter that nobody writes. With one, the actor appends to a
//! `Backlog` and wakes nobody, so a slow reader cannot slow it.

use crate::{
    backlog::{Backlog, BacklogPage},
    limits,
    stats::Stats,
};
use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::Instant;

/// One message that was handled.
#[derive(Clone, Debug)]
pub struct TappedMessage {
    /// Name of the message's type, such as `Write`.
    pub kind: Arc<str>,
    /// Start of the handler.
    pub began: Instant,
    /// Time in the mailbox; may be None for a message that was sent before the tap began.
    pub wait: Option<Duration>,
    /// Time in the handler, without the futures that it started.
    pub took: Duration,
    /// Number of messages that waited when the handler returned.
    pub depth: usize,
}

/// The state that the taps of one mailbox share. It has its own cache line, because every sender reads it.
#[repr(align(128))]
pub(crate) struct Taps {
    count: AtomicUsize,
    messages: Mutex<Backlog<TappedMessage>>,
}

impl Taps {
    pub const fn new() -> Self {
        Taps { count: AtomicUsize::new(0), messages: Mutex::new(Backlog::new(limits::TAP_MESSAGES_MAX)) }
    }

    #[inline]
    pub fn any(&self) -> bool {
        self.count.load(Relaxed) > 0
    }

    pub fn messages(&self) -> MutexGuard<'_, Backlog<TappedMessage>> {
        self.messages.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A reader of one actor's messages. It lasts across restarts of the actor, until it is dropped.
#[derive(Debug)]
pub struct Tap {
    stats: Arc<Stats>,
    position: u64,
}

impl Tap {
    /// Taps the actor with this meter, from its next message on.
    pub fn new(stats: Arc<Stats>) -> Tap {
        let position = stats.taps.messages().end();
        stats.taps.count.fetch_add(1, Relaxed);
        Tap { stats, position }
    }

    /// The messages since the last call: the latest `limits::TAP_MESSAGES_MAX`, and the count of the others. None once
    /// the actor has ended and all were read.
    pub fn read(&mut self) -> Option<BacklogPage<TappedMessage>> {
        let has_ended = self.stats.closed();
        let page = self.stats.taps.messages().read(&mut self.position, limits::TAP_MESSAGES_MAX);
        (!has_ended || !page.items.is_empty()).then_some(page)
    }
}

impl Drop for Tap {
    fn drop(&mut self) {
        self.stats.taps.count.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recording_ends_with_the_last_tap() {
        let stats = Arc::new(Stats::new("a", 1));
        let [first, second] = [(); 2].map(|()| Tap::new(Arc::clone(&stats)));
        drop(first);
        assert!(stats.taps.any());
        drop(second);
        assert!(!stats.taps.any());
    }
}
