//! The feeds that read this node's log. A node that leaves takes its log along, so it waits for them, but not for long.

use crate::limits;
use kula_types::Mono;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Readers {
    /// The feeds that have not finished the log, each with the time of its last read.
    unfinished: BTreeMap<u64, Mono>,
    /// The transfer in which this node has begun to wait, and when.
    waits: Option<(u64, Mono)>,
}

impl Readers {
    pub fn heard(&mut self, reader: u64, has_finished: bool, now: Mono) {
        if !self.unfinished.contains_key(&reader) {
            self.forget_silent(now);
        }
        if has_finished {
            self.unfinished.remove(&reader);
        } else if self.unfinished.len() < limits::READERS_MAX || self.unfinished.contains_key(&reader) {
            self.unfinished.insert(reader, now);
        }
    }

    /// Whether the end of this transfer should wait.
    pub fn hold(&mut self, begun: u64, now: Mono) -> bool {
        self.forget_silent(now);
        self.waits.take_if(|(transfer, _)| *transfer != begun);
        let (_, since) = *self.waits.get_or_insert((begun, now));
        !self.unfinished.is_empty() && now.since(since) < limits::LINGER_MAX
    }

    fn forget_silent(&mut self, now: Mono) {
        self.unfinished.retain(|_, heard| now.since(*heard) < limits::READER_SILENCE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leave_waits_for_a_reader_until_it_finishes_falls_silent_or_takes_too_long() {
        let (mut readers, at) = (Readers::default(), |seconds: u64| Mono::from_millis(seconds * 1_000));
        assert!(!readers.hold(7, at(0)));
        readers.heard(1, false, at(1));
        readers.heard(2, false, at(1));
        readers.heard(1, true, at(2));
        assert!(readers.hold(7, at(5)) && !readers.hold(7, at(6)));
        readers.heard(2, false, at(60));
        assert!(!readers.hold(7, at(60)) && readers.hold(9, at(60)));
        readers.heard(2, true, at(61));
        assert!(!readers.hold(9, at(61)));
    }
}
