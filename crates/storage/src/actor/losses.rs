//! The shards' reports of the values that clients' writes to last-writer-wins tables found at their keys.

use crate::messages::WritesChecked;
use kula_actor::Subscriber;
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU64, Ordering},
};

/// The subscriber to `WritesChecked`, for all shards of a node.
#[derive(Clone, Default)]
pub struct Losses {
    subscriber: Arc<OnceLock<Subscriber<WritesChecked>>>,
    /// Writes whose findings the subscriber had no room for. The next message counts them as unchecked.
    missed: Arc<AtomicU64>,
}

impl Losses {
    /// Sends everything that shards find to this actor. Only the first subscriber is kept.
    pub fn subscribe(&self, subscriber: Subscriber<WritesChecked>) {
        drop(self.subscriber.set(subscriber));
    }

    pub(super) fn publish(&self, mut checked: WritesChecked) {
        let Some(subscriber) = self.subscriber.get() else { return };
        checked.unchecked += self.missed.swap(0, Ordering::Relaxed);
        if let Err(refused) = subscriber.try_publish(checked) {
            let WritesChecked { findings, unchecked } = refused.message;
            let missed = unchecked + u64::try_from(findings.len()).unwrap_or(u64::MAX);
            self.missed.fetch_add(missed, Ordering::Relaxed);
        }
    }
}
