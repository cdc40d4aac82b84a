//! The shards' reports of the values that clients' writes to last-writer-wins tables found at their keys.

use crate::limits::{LOSS_REPORTS_BURST, LOSS_REPORTS_PER_SECOND};
use crate::messages::WritesChecked;
use kula_actor::Subscriber;
use kula_resources::RateLimiter;
use kula_types::Mono;
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU64, Ordering},
};
use std::time::Duration;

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

/// A shard's next report. Each report wakes the subscriber's thread, so those of steady overwrites are gathered.
#[derive(Default)]
pub(super) struct NextReport {
    waiting: Option<WritesChecked>,
    limiter: RateLimiter,
}

impl NextReport {
    /// Adds findings. If they begin a report, returns the time after which it must be taken.
    pub fn add(&mut self, now: Mono, checked: WritesChecked) -> Option<Duration> {
        if let Some(waiting) = &mut self.waiting {
            waiting.findings.extend(checked.findings);
            waiting.unchecked += checked.unchecked;
            return None;
        }
        self.waiting = Some(checked);
        self.limiter.charge(now, 1, LOSS_REPORTS_PER_SECOND);
        Some(self.limiter.wait(now, LOSS_REPORTS_BURST))
    }

    pub fn take(&mut self) -> WritesChecked {
        self.waiting.take().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rare_reports_go_at_once_and_steady_ones_are_gathered_whole() {
        let (mut next, mut due, mut reports) = (NextReport::default(), None, Vec::new());
        for now in (0..10_000).map(Mono::from_millis) {
            let wait = next.add(now, WritesChecked { findings: Vec::new(), unchecked: 1 });
            due = due.or(wait.map(|wait| now.after(wait)));
            reports.extend(due.take_if(|due| *due <= now).map(|_| next.take().unchecked));
        }
        assert_eq!(reports[..50], [1; 50]);
        assert!(reports.len() <= 100, "{}", reports.len());
        assert_eq!(reports.iter().sum::<u64>() + next.take().unchecked, 10_000);
    }
}
