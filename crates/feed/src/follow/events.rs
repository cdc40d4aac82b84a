//! Turns the answer for one target into events. A row that can never be shown becomes an error or an `unreadable` event.

use super::{
    Feed,
    rows::{Answer, Failure, Rows},
};
use crate::{
    FeedError,
    cursor::Unmarked,
    limits,
    machine::{Outcome, Part, Span, Target, first_position, partition_hash},
    render::{Line, Object},
};
use kula_lattice::Partition;
use kula_types::{NodeId, PartitionKey};

/// The reason why a turn ends early.
pub(super) enum Halt {
    /// The target is tried again later.
    Retry(String),
    End(FeedError),
}

impl From<FeedError> for Halt {
    fn from(error: FeedError) -> Halt {
        Halt::End(error)
    }
}

impl Feed {
    /// Sends the events of a target that the log of `source` has named. The snapshot has no source, and sends no deletions.
    pub(super) fn send(&mut self, source: Option<NodeId>, target: &Target, answer: Answer) -> Result<Outcome, Halt> {
        let Target { key, part } = target;
        self.window.note(source, Some(target), answer.as_ref().err());
        let why = match answer {
            Ok((rows, _memory)) => return Ok(self.send_rows(source, target, rows)?),
            Err(Failure::Lasting(why)) => why,
            Err(Failure::Slow { why, .. }) if self.window.is_exhausted(Some(target)) => {
                if !self.skips_unreadable {
                    // An overload looks the same and passes, so the feed does not end.
                    let key = self.renderer.shown_key(key, part);
                    return Err(Halt::Retry(format!("{key}: {why}; skip-unreadable would go on without it")));
                }
                why
            }
            Err(failure) => return Err(Halt::Retry(format!("{}: {failure}", self.renderer.shown_key(key, part)))),
        };
        let event = self.or_unreadable(key, part, Err(why))?;
        self.window.note(source, Some(target), None);
        // The consumer may drop the rows, so their next events must come even if they equal the last ones.
        self.merge.forget_rows();
        self.emit(vec![event]);
        Ok(Outcome { rest: None, witnesses: Vec::from_iter(source), events: 1 })
    }

    fn send_rows(&mut self, source: Option<NodeId>, target: &Target, rows: Rows) -> Result<Outcome, FeedError> {
        let (Target { key, part }, Rows { partition: found, visible_at, next, witnesses }) = (target, rows);
        if self.unmarked == Unmarked::None && self.renderer.has_unmarked_rows(&found, visible_at) {
            self.unmarked = Unmarked::Sent { dropped_columns: self.renderer.table.dropped_column_count() };
        }
        let mut lines = match part {
            Part::Statics => {
                let line = self.renderer.statics(key, &found, visible_at, source.is_none());
                Vec::from_iter(line.map(|line| (Part::Statics, line)))
            }
            Part::Row(_) | Part::Range(_) => self.renderer.upserts(key, &found, visible_at),
        };
        if let (Part::Row(row), Some(_), true) = (part, source, lines.is_empty()) {
            lines.push((part.clone(), self.renderer.delete(key, row)));
        }
        let shown = lines.into_iter().map(|(part, line)| self.or_unreadable(key, &part, line).map(|line| (part, line)));
        let (mut shown, partition) = (shown.collect::<Result<Vec<_>, _>>()?, partition_hash(key));
        let rest = next.map(|next| first_position(next.as_ref()));
        let rest = rest.filter(|rest| matches!(part, Part::Range(span) if span.ends_after(rest)));

        let (mut first, mut last) = (None, None);
        if let (Part::Range(span), Some(_)) = (part, source) {
            let floor = found.floor.filter(|_| *span == Span::default());
            self.merge.seen.note_tombstones(&self.renderer.table, key, self.ring.token(key), floor, &found.ranges);
            let span = Span { from: span.from.clone(), to: rest.clone().or_else(|| span.to.clone()) };
            let replace = self.renderer.replace(key, &span);
            last = replace.is_ok().then(|| Object::event("replaced").into_line());
            first = Some(self.or_unreadable(key, part, replace)?);
            self.merge.rows.note_replacement(partition, &span, &shown);
        } else {
            let page = source.filter(|node| witnesses.contains(node)).and_then(|node| self.merge.page_number(node));
            shown.retain(|(part, line)| self.merge.rows.note(partition, part, line, page));
        }
        let lines = Vec::from_iter(first.into_iter().chain(shown.into_iter().map(|(_, line)| line)).chain(last));
        let events = lines.len();
        self.emit(lines);
        Ok(Outcome { rest, witnesses, events })
    }

    /// Sends a write, or stored cells in the same form.
    pub(super) fn send_write(&mut self, key: &PartitionKey, delta: &Partition) -> Result<(), FeedError> {
        let lines = match self.renderer.write(key, delta, limits::WRITE_EVENT_BYTES) {
            Ok(lines) => lines,
            Err(error) => vec![self.or_unreadable(key, &Part::Range(Span::default()), Err(error.to_string()))?],
        };
        self.emit(lines);
        Ok(())
    }

    /// Consumers ignore events that they do not know, so only one that has asked for `unreadable` may get past such a row.
    fn or_unreadable(&self, key: &PartitionKey, part: &Part, line: Line) -> Result<Vec<u8>, FeedError> {
        let why = match line {
            Ok(line) if line.len() <= limits::EVENT_BYTES_MAX => return Ok(line),
            Ok(_) => format!("its event has more than {} MiB", limits::EVENT_BYTES_MAX >> 20),
            Err(why) => why,
        };
        if self.skips_unreadable {
            return Ok(self.renderer.unreadable(key, part, &why));
        }
        Err(FeedError::Unreadable { key: self.renderer.shown_key(key, part), why })
    }
}
