//! The marks of a feed. They come by the clock, and also by the number of events, which is the consumer's measure of work.

use super::{Feed, Snapshot};
use crate::{
    cursor::Cursor,
    limits,
    machine::{Completeness, Trail},
    render::Object,
};
use kula_types::{Mono, Timestamp};

pub(super) struct Marks {
    pub due: Mono,
    /// The promise of the last mark that came by the clock.
    promised: Option<Completeness>,
    /// The time that the last mark must cover, if the feed is to end.
    ends_after: Option<Timestamp>,
    /// The events since the last mark, where a large one counts as several.
    weight: usize,
    /// The most weight between two marks. It doubles at first, so that a stream that always breaks early still advances.
    weight_max: usize,
    /// The number of marks since the last event.
    without_events: usize,
}

impl Marks {
    pub fn new(due: Mono, ends_after: Option<Timestamp>) -> Marks {
        Marks {
            due,
            promised: None,
            ends_after,
            weight: 0,
            weight_max: limits::EVENTS_BEFORE_FIRST_MARK,
            without_events: 0,
        }
    }

    /// The end of a wait for pages. A new schema or ring ends no wait, so only an idle feed sleeps until its next mark.
    pub fn wait_until(&self, now: Mono) -> Mono {
        if self.without_events > 1 { self.due } else { self.due.min(now.after(limits::IDLE_POLL_EVERY)) }
    }
}

impl Feed {
    /// Sends events between which no mark can stand. The feed's state must still be that from before them.
    pub(super) fn emit(&mut self, lines: Vec<Vec<u8>>) {
        let weight: usize = lines.iter().map(|line| line.len().div_ceil(limits::BYTES_OF_AN_EVENT)).sum();
        if weight > 0 && self.marks.weight > 0 && self.marks.weight + weight > self.marks.weight_max {
            self.marks.weight_max = limits::EVENTS_BETWEEN_MARKS.min(self.marks.weight_max * 2);
            self.write_mark(false);
        }
        self.marks.weight += weight;
        self.marks.without_events = 0;
        lines.into_iter().for_each(|line| self.out.extend_from_slice(&line));
    }

    /// Sends a mark if one is due by the clock. Returns whether it was.
    pub(super) fn mark(&mut self) -> bool {
        let now = self.feeds.mono();
        if now < self.marks.due && self.marks.ends_after.is_none() {
            return false;
        }
        self.logs.reader.prove(self.feeds.wall());
        self.merge.retain(|node| self.logs.progress().follows(node));
        let is_reached = |end| self.proven().is_some_and(|it| it.until >= end) && self.has_read_all_in_reach(end);
        let is_last = self.marks.ends_after.is_some_and(is_reached);
        if now < self.marks.due && !is_last {
            return false;
        }
        self.write_mark(self.is_stalled());
        (self.marks.promised, self.marks.due) = (self.proven(), now.after(limits::MARK_EVERY));
        self.ended = is_last.then_some(Ok(()));
        true
    }

    pub(super) fn is_stalled(&self) -> bool {
        let has_trouble = !self.logs.faults().is_empty() || self.snapshot.as_ref().is_some_and(Snapshot::has_trouble);
        let is_old = self.proven().is_none_or(|it| it.until.saturating_add(limits::STALL_MIN) < self.feeds.wall());
        self.marks.promised == self.proven() && is_old && has_trouble
    }

    fn proven(&self) -> Option<Completeness> {
        self.logs.progress().proven(&self.renderer.table.keyspace).filter(|_| self.snapshot.is_none())
    }

    /// Sends a mark with the present cursor, and with the promise that was last proven.
    pub(super) fn write_mark(&mut self, is_stalled: bool) {
        let (proven, wall) = (self.proven(), self.feeds.wall());
        let cursor = Cursor {
            scope: self.scope.clone(),
            table: self.table,
            snapshot: self.snapshot.as_ref().map(Snapshot::token),
            places: self.logs.progress().places(),
            trail: Trail { snapshot: self.snapshot.as_ref().and_then(Snapshot::within), ..self.merge.trail() },
            unmarked: self.unmarked,
        };
        let covers = |proven: Completeness| match (&self.scope.dc, proven.is_of_all) {
            (Some(_), _) => "local_quorum",
            (None, true) => "all",
            (None, false) => "quorum",
        };
        Object::event("mark")
            .with("cursor", cursor.encode(&self.ring))
            .with("complete_until", proven.map(|proven| proven.until.to_rfc3339()))
            .with("covers", proven.map(covers))
            .with("now", wall.to_rfc3339())
            .with_some("stalled", is_stalled.then_some(true))
            .with_some("reason", self.reason(proven, wall))
            .end_line(&mut self.out);
        let activity = if self.snapshot.is_some() { "snapshot" } else { "following" };
        self.report.change(|report| {
            report.state = if is_stalled { "stalled" } else { activity }.into();
            report.complete_until_ms = proven.map(|proven| proven.until.micros() / 1_000);
        });
        self.logs.marked();
        self.marks.weight = 0;
        self.marks.without_events += 1;
    }

    /// The reason why a mark is not recent, or covers only quorum writes.
    fn reason(&self, proven: Option<Completeness>, now: Timestamp) -> Option<String> {
        if let Some(snapshot) = &self.snapshot {
            return Some(snapshot.reason());
        }
        let recent = now.saturating_sub(limits::MARK_EVERY * 3);
        if proven.is_some_and(|proven| proven.is_of_all && proven.until >= recent) {
            return None;
        }
        let reasons = [self.logs.faults(), self.logs.burdens()].concat();
        Some(if reasons.is_empty() { "the feed is catching up".into() } else { reasons.join("; ") })
    }
}
