//! The number of reads that begin together, and their time.

use super::rows::{Answer, Failure};
use crate::limits;
use kula_types::NodeId;
use std::{collections::BTreeMap, time::Duration};

/// The source of a turn's targets: a node's log, or with None the snapshot.
type Source = Option<NodeId>;

pub(super) struct Window {
    /// The sizes for the snapshot and for the logs.
    sizes: [usize; 2],
    /// Bytes that the answers of a turn should have together.
    pub bytes: usize,
    /// The timeouts that each source has had since its last success. A very large row is read alone, and gets more time.
    timeouts: BTreeMap<Source, usize>,
}

impl Window {
    pub fn new() -> Window {
        Window { sizes: [4; 2], bytes: limits::WINDOW_BYTES, timeouts: BTreeMap::new() }
    }

    pub fn size(&self, source: Source) -> usize {
        if self.has_timed_out(source) { 1 } else { self.sizes[usize::from(source.is_some())] }
    }

    pub fn has_timed_out(&self, source: Source) -> bool {
        self.timeouts.contains_key(&source)
    }

    pub fn timeout(&self, source: Source) -> Duration {
        let attempt = self.timeouts.get(&source).copied().unwrap_or(0);
        limits::READ_TIMEOUTS[attempt.min(limits::READ_TIMEOUTS.len() - 1)]
    }

    /// Whether a read has timed out even with the longest time.
    pub fn is_exhausted(&self, source: Source) -> bool {
        self.timeouts.get(&source).is_some_and(|count| *count >= limits::READ_TIMEOUTS.len())
    }

    pub fn note(&mut self, source: Source, failure: Option<&Failure>) {
        match failure {
            Some(Failure::Slow(_)) => *self.timeouts.entry(source).or_default() += 1,
            Some(Failure::Passing(_) | Failure::Lasting(_)) | None => _ = self.timeouts.remove(&source),
        }
    }

    /// Sizes the next turn. The answers after a failed or unfinished read are wasted, because events keep their order.
    pub fn adapt(&mut self, source: Source, asked: usize, answers: &[Answer]) {
        let whole = answers.iter().take_while(|it| it.as_ref().is_ok_and(|(rows, _)| rows.next.is_none())).count();
        let size = &mut self.sizes[usize::from(source.is_some())];
        let largest = answers.iter().flatten().map(|(_, memory)| memory.bytes()).fold(1, usize::max);
        let mut wanted = (if whole < asked { whole } else { *size * 2 }).min(self.bytes / largest);
        if source.is_some() {
            // The rows of a turn are the lead of its log over the others.
            let rows: usize = answers.iter().flatten().map(|(rows, _)| rows.partition.rows.len()).sum();
            wanted = wanted.min(asked * limits::ROWS_OF_A_READ / rows.max(1));
        }
        *size = wanted.clamp(1, limits::WINDOW_MAX);
    }
}
