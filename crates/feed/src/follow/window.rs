//! The number of reads that begin together, and their time.

use super::rows::{Answer, Failure};
use crate::{limits, machine::Target};
use kula_types::NodeId;
use std::{collections::BTreeMap, time::Duration};

/// The source of a turn's targets: a node's log, or with None the snapshot.
type Source = Option<NodeId>;

pub(super) struct Window {
    /// The sizes for the snapshot and for the logs.
    sizes: [usize; 2],
    /// Bytes that the answers of a turn should have together.
    pub bytes: usize,
    /// The target whose read has last timed out for each source, and how often. The snapshot's listing has no target.
    timeouts: BTreeMap<Source, (Option<Target>, usize)>,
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

    fn timeouts_of(&self, target: Option<&Target>) -> usize {
        self.timeouts.values().filter(|(of, _)| of.as_ref() == target).map(|(_, count)| *count).max().unwrap_or(0)
    }

    /// The time for a turn that begins with this target. It grows with each timeout, because the row may be very large.
    pub fn timeout(&self, target: Option<&Target>) -> Duration {
        limits::READ_TIMEOUTS[self.timeouts_of(target).min(limits::READ_TIMEOUTS.len() - 1)]
    }

    /// Whether a read has timed out even with the longest time.
    pub fn is_exhausted(&self, target: Option<&Target>) -> bool {
        self.timeouts_of(target) >= limits::READ_TIMEOUTS.len()
    }

    /// Whether the snapshot's listing was exhausted, and the search for its slow tokens has timed out too.
    pub fn is_listing_hopeless(&self) -> bool {
        self.timeouts_of(None) > limits::READ_TIMEOUTS.len()
    }

    /// Notes the result of a read. Only a timeout with all the time that was due counts.
    pub fn note(&mut self, source: Source, target: Option<&Target>, failure: Option<&Failure>) {
        match failure {
            Some(Failure::Slow { timeout, .. }) => {
                let count = self.timeouts_of(target) + usize::from(*timeout >= self.timeout(target));
                self.timeouts.insert(source, (target.cloned(), count));
            }
            Some(Failure::Passing(_) | Failure::Lasting(_)) | None => {
                self.timeouts.retain(|of, (slow, _)| *of != source && slow.as_ref() != target);
            }
        }
    }

    pub fn end_page(&mut self, node: NodeId) {
        self.timeouts.remove(&Some(node));
    }

    /// Sizes the next turn. The answers after a failed or unfinished read are wasted, because events keep their order.
    pub fn adapt(&mut self, source: Source, asked: usize, answers: &[Answer]) {
        let whole = answers.iter().take_while(|it| it.as_ref().is_ok_and(|(rows, _)| rows.next.is_none())).count();
        let size = &mut self.sizes[usize::from(source.is_some())];
        let largest = answers.iter().flatten().map(|(_, memory)| memory.bytes()).fold(1, usize::max);
        let mut wanted = (if whole < asked { whole } else { *size * 2 }).min(self.bytes / largest);
        if source.is_some() {
            // If the log's node dies, the rows of its last turn come again from the other logs, so they are kept few.
            let rows: usize = answers.iter().flatten().map(|(rows, _)| rows.partition.rows.len()).sum();
            wanted = wanted.min(asked * limits::ROWS_OF_A_READ / rows.max(1));
        }
        *size = wanted.clamp(1, limits::WINDOW_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Part;
    use kula_types::PartitionKey;

    #[test]
    fn only_the_row_that_has_had_all_its_attempts_is_given_up() {
        let [slow, other] = [b"a", b"b"].map(|key| Target { key: PartitionKey::copy_from(key), part: Part::Statics });
        let (mut window, log) = (Window::new(), Some(NodeId(Default::default())));
        let mut time_out = |source, target: &Target, attempt: usize| {
            let failure = Failure::Slow { why: String::new(), timeout: limits::READ_TIMEOUTS[attempt] };
            window.note(source, Some(target), Some(&failure));
            window.is_exhausted(Some(target))
        };
        assert!(!time_out(log, &slow, 0) && !time_out(None, &slow, 1) && !time_out(log, &slow, 0));
        assert!(!time_out(log, &other, 0) && time_out(log, &slow, 2));
    }
}
