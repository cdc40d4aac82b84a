//! The log lines of hand-off. Frequent lines are written at most once in `limits::LOG_EVERY` for each target.
//!
//! Event names and keys are a contract: `docs/mechanism/hints.md` lists them.

use crate::{
    limits,
    messages::HintCounts,
    record::Hint,
    step::{DeliveryEvent, Progress},
    target_log::{Finding, Owed},
};
use kula_ring::RingHandle;
use kula_types::{Mono, NodeId, span::millis};
use slog::Logger;
use std::collections::BTreeMap;

pub(crate) struct EventLog {
    log: Logger,
    ring: RingHandle,
    /// Lines that were written lately. Bounded by the targets and kinds.
    written: BTreeMap<(NodeId, Frequent), Written>,
}

struct Written {
    at: Mono,
    /// Number of hints in lines that were suppressed since.
    suppressed: u64,
}

/// A kind of line that may come often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Frequent {
    Kept,
    NotKept,
    GivenUp,
}

impl EventLog {
    pub fn new(log: Logger, ring: RingHandle) -> Self {
        EventLog { log, ring, written: BTreeMap::new() }
    }

    /// Hints of an earlier run were found at the start.
    pub fn opened(&self, counts: &HintCounts) {
        for owed in counts.targets.iter().filter(|owed| owed.count > 0) {
            slog::info!(self.log, "hints of an earlier run wait"; "event" => "hints_found",
                "target" => self.name(owed.target), "count" => owed.count, "bytes" => owed.bytes);
        }
    }

    /// Hints were synced. Written for the first of an outage, then from time to time.
    pub fn kept(&mut self, now: Mono, target: NodeId, owed: Owed) {
        if self.due(now, target, Frequent::Kept, 1).is_some() {
            slog::info!(self.log, "keeping hints"; "event" => "hints_kept", "target" => self.name(target),
                "count" => owed.count, "bytes" => owed.bytes);
        }
    }

    pub fn not_kept(&mut self, now: Mono, target: NodeId, count: u64, why: &dyn std::fmt::Display) {
        if let Some(before) = self.due(now, target, Frequent::NotKept, count) {
            slog::warn!(self.log, "hints are not kept: the target misses writes until they are read or repaired";
                "event" => "hints_not_kept", "target" => self.name(target), "count" => count + before, "why" => %why);
        }
    }

    pub fn gave_up(&mut self, now: Mono, target: NodeId, hint: &Hint, why: &'static str) {
        if let Some(before) = self.due(now, target, Frequent::GivenUp, 1) {
            slog::error!(self.log, "a hint can never be delivered and is dropped"; "event" => "hint_undeliverable",
                "target" => self.name(target), "token" => hint.token.0, "bytes" => hint.mutation.len(), "why" => why,
                "also" => before);
        }
    }

    pub fn lost(&self, target: NodeId, lost: Owed) {
        slog::error!(self.log, "hints could not be read back from this node's disk"; "event" => "hints_lost",
            "target" => self.name(target), "count" => lost.count, "bytes" => lost.bytes);
    }

    pub fn delivery(&mut self, target: NodeId, event: &DeliveryEvent) {
        let name = self.name(target);
        match event {
            DeliveryEvent::Begins { count } => {
                slog::info!(self.log, "delivering hints"; "event" => "hints_delivery", "target" => name, "count" => count);
            }
            DeliveryEvent::Progress(progress) => self.progress("hints_progress", "delivering hints", &name, progress),
            DeliveryEvent::Drained(progress) => {
                // The first hint of the next outage is logged again.
                self.written.remove(&(target, Frequent::Kept));
                self.progress("hints_drained", "all hints are delivered", &name, progress);
            }
            DeliveryEvent::Interrupted(progress) => {
                self.progress("hints_interrupted", "the target cannot be reached; its hints wait", &name, progress);
            }
            DeliveryEvent::BacksOff { why, wait } => {
                slog::warn!(self.log, "the target takes no hints"; "event" => "hints_refused", "target" => name,
                    "why" => why, "again_ms" => millis(*wait));
            }
        }
    }

    pub fn found(&self, target: NodeId, finding: &Finding) {
        let (log, name, event) = (&self.log, self.name(target), "hint_log_damaged");
        match finding {
            Finding::PutAside { dir, cause } => {
                slog::error!(log, "a log of hints cannot be opened and is put aside: its hints are not delivered";
                    "event" => event, "target" => name, "aside" => dir, "cause" => %cause);
            }
            Finding::Damaged(damage) => {
                slog::error!(log, "hints are lost to damage; what can be read is delivered"; "event" => event,
                    "target" => name, "segment" => damage.segment, "cause" => %damage);
            }
            Finding::Unreadable { segment, cause } => {
                slog::error!(log, "hints cannot be read; those after them are delivered"; "event" => event,
                    "target" => name, "segment" => segment, "cause" => %cause);
            }
            Finding::NoHint { at, why } => {
                slog::error!(log, "a record is no hint for its target and is not delivered"; "event" => event,
                    "target" => name, "segment" => at.segment, "cause" => %why);
            }
            Finding::PositionLost { cause } => {
                slog::warn!(log, "where delivery stood is not known: hints are sent again, which is harmless";
                    "event" => "hint_place_lost", "target" => name, "cause" => cause);
            }
        }
    }

    fn progress(&self, event: &'static str, text: &'static str, target: &str, progress: &Progress) {
        let Progress { count, bytes, left, took } = *progress;
        slog::info!(self.log, "{}", text; "event" => event, "target" => target, "count" => count, "bytes" => bytes,
            "left" => left, "took_ms" => millis(took));
    }

    /// Returns None if a line about `hints` hints must be suppressed. Otherwise returns the number of hints in the
    /// lines that were suppressed since the last one.
    fn due(&mut self, now: Mono, target: NodeId, kind: Frequent, hints: u64) -> Option<u64> {
        let Some(last) = self.written.get_mut(&(target, kind)) else {
            if self.written.len() >= 6 * limits::TARGETS_MAX {
                self.written.retain(|_, last| now.since(last.at) < limits::LOG_EVERY);
            }
            // Capacity for three kinds of lines, both for the targets with a log and for as many targets that were
            // refused one.
            if self.written.len() < 6 * limits::TARGETS_MAX {
                self.written.insert((target, kind), Written { at: now, suppressed: 0 });
            }
            return Some(0);
        };
        if now.since(last.at) < limits::LOG_EVERY {
            last.suppressed += hints;
            return None;
        }
        last.at = now;
        Some(std::mem::take(&mut last.suppressed))
    }

    fn name(&self, target: NodeId) -> String {
        self.ring.peek().node(target).map_or_else(|| target.to_string(), |node| node.name.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_actor::Snapshot;
    use kula_disk::log::Position;
    use kula_placement::{Partitioner, Ring};
    use kula_types::{Timestamp, Token};
    use slog::{Drain, KV, Key, OwnedKVList, Record, Serializer};
    use std::{
        fmt::{Arguments, Write},
        sync::{Arc, Mutex},
        time::Duration,
    };

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<String>>);

    struct Pairs(Vec<String>);

    impl Serializer for Pairs {
        fn emit_arguments(&mut self, key: Key, value: &Arguments<'_>) -> slog::Result {
            self.0.push(format!("{key}={value}"));
            Ok(())
        }
    }

    impl Drain for Lines {
        type Ok = ();
        type Err = slog::Never;

        fn log(&self, record: &Record<'_>, _: &OwnedKVList) -> Result<(), slog::Never> {
            let mut pairs = Pairs(Vec::new());
            record.kv().serialize(record, &mut pairs).unwrap();
            // slog hands them over last first.
            pairs.0.reverse();
            writeln!(self.0.lock().unwrap(), "{} {}: {}", record.level(), record.msg(), pairs.0.join(" ")).unwrap();
            Ok(())
        }
    }

    #[test]
    fn lines_are_a_contract_and_never_a_flood() {
        let lines = Lines::default();
        let ring = Ring::none("test".into(), Partitioner::Murmur3);
        let log = Logger::root(lines.clone().fuse(), slog::o!());
        let mut event_log = EventLog::new(log, Snapshot::new(Arc::new(ring)));
        let (target, at) = (NodeId(uuid::Uuid::from_u128(2)), Mono::from_millis);
        let owed = |count| Owed { count, bytes: count * 353, oldest: None };
        event_log.kept(at(0), target, owed(1));
        (1..5).for_each(|count| event_log.kept(at(count), target, owed(count)));
        event_log.kept(at(10_000), target, owed(841));
        event_log.not_kept(at(0), target, 3, &"the disk is full");
        event_log.not_kept(at(1), target, 4, &"the disk is full");
        event_log.not_kept(at(20_000), target, 1, &"the disk is full");
        let hint = Hint { token: Token(-7), stored: Timestamp::MIN, mutation: vec![0; 9].into() };
        (0..3).for_each(|_| event_log.gave_up(at(0), target, &hint, "not a mutation"));
        event_log.gave_up(at(10_000), target, &hint, "not a mutation");
        let progress = Progress { count: 1200, bytes: 423_600, left: 0, took: Duration::from_millis(92) };
        event_log.delivery(target, &DeliveryEvent::Begins { count: 1200 });
        event_log.delivery(target, &DeliveryEvent::Progress(progress));
        event_log.delivery(target, &DeliveryEvent::Interrupted(progress));
        event_log.delivery(target, &DeliveryEvent::BacksOff { why: "its disk is full", wait: Duration::from_secs(3) });
        event_log.delivery(target, &DeliveryEvent::Drained(progress));
        // The next outage.
        event_log.kept(at(10_001), target, owed(1));
        event_log.lost(target, owed(2));
        let at = Position { segment: 3, offset: 8192 };
        event_log.found(target, &Finding::NoHint { at, why: crate::record::RecordError::Time });
        event_log.found(target, &Finding::PositionLost { cause: "its checksum is wrong".into() });
        insta::assert_snapshot!(lines.0.lock().unwrap());
    }
}
