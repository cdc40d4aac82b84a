//! The ends of restores into tables, as a follower sees them. Pure.
//!
//! A replay counts a restore as whole if a mark from before its first time shows that. A restore ends some time before a mark
//! shows it, so no mark may get a first time in between: its replay would call a finished table incomplete.

use super::chunk::Catalog;
use kula_schema::RestoreSource;
use kula_types::{TableId, Timestamp};
use std::{collections::BTreeSet, ops::Range};

#[derive(Default)]
pub(super) struct RestoreEnds {
    /// The finished restores of the last catalog, each with its table and its start.
    finished: BTreeSet<(TableId, RestoreSource, Timestamp)>,
    /// The second times of the last two marks, oldest first. The last catalog was read between them.
    marks: [Option<Timestamp>; 2],
    /// The spans in which restores have ended, oldest first, as far as the marks' first time has not passed them.
    spans: Vec<Range<Timestamp>>,
}

impl RestoreEnds {
    /// Takes a mark's second time, and its catalog if that is new.
    pub fn note(&mut self, nothing_after: Timestamp, catalog: Option<&Catalog>) {
        // This mark shows the earlier ends too. A clock that was far ahead must not hold the first time back for as long.
        self.spans.iter_mut().for_each(|span| span.end = span.end.min(nothing_after));
        if let Some(finished) = catalog.map(finished_restores) {
            if !finished.is_subset(&self.finished) {
                self.spans.push(self.marks[0].unwrap_or(Timestamp::MIN)..nothing_after);
            }
            self.finished = finished;
        }
        self.marks = [self.marks[1], Some(nothing_after)];
    }

    /// The latest time up to a proven one that lies within no span; None if there is none.
    pub fn first_time(&mut self, proven: Timestamp) -> Option<Timestamp> {
        let until =
            self.spans.iter().rev().fold(proven, |until, span| if span.contains(&until) { span.start } else { until });
        self.spans.retain(|span| until < span.end);
        (until > Timestamp::MIN).then_some(until)
    }

    /// Whether the mark with this second time is the first to show an end, so that its chunk must keep it.
    pub fn is_shown_at(&self, nothing_after: Timestamp) -> bool {
        self.spans.iter().any(|span| span.end == nothing_after)
    }
}

/// A catalog that this release cannot read has none.
fn finished_restores(catalog: &Catalog) -> BTreeSet<(TableId, RestoreSource, Timestamp)> {
    let (schema, mut finished) = (kula_schema::form::decode(&catalog.schema.0), BTreeSet::new());
    for table in schema.iter().flat_map(|schema| schema.tables()) {
        let own = table.restores().filter(|(_, record)| record.is_finished);
        finished.extend(own.map(|(source, record)| (table.id, source, record.began)));
    }
    finished
}
