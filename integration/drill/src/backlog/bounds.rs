//! The bounds on the events that a consumer gets in one phase. They come from the statements alone, never from a time. Pure.

use crate::{
    consumer::Form,
    model::{
        rows::{Change, Write},
        value::Value,
    },
    world::items,
};
use serde_json::Value as Json;
use std::collections::{BTreeMap, BTreeSet};

/// The events that a break may repeat (`docs/reference/change-events.md`).
pub const REPEATS_MAX: usize = 1_000;
/// The rows that one stream may show for 100 changed ones.
const SHOWN_PERCENT_MAX: usize = 105;
/// The fewest rows for each part of a wide replacement, on average.
const ROWS_PER_REPLACEMENT_MIN: usize = 100;
pub const COPIES: usize = 3;

/// The values of `k` and `c`. The static columns have no `c`.
pub type RowId = (i64, Option<i64>);

/// The work of one phase.
#[derive(Default)]
pub struct Changes {
    /// The number of writes to each row. It is 0 for a row that has only outlived the deletion of its range.
    pub rows: BTreeMap<RowId, usize>,
    /// The number of deleted ranges in each partition.
    pub ranges: BTreeMap<i64, usize>,
    /// Whether a replica may have had a write from a repair before the write itself.
    pub has_late_replica: bool,
}

/// The counts of one stream.
#[derive(Default)]
pub struct Counts {
    /// The rows in its events.
    pub shown: usize,
    /// The events whose rows had all come as often as they were changed.
    pub repeats: usize,
    replacements: usize,
    /// The events since the cursor has last moved, and the highest such number.
    unsaved: usize,
    unsaved_max: usize,
}

pub struct Tally<'a> {
    changes: &'a Changes,
    form: Form,
    times_shown: BTreeMap<RowId, usize>,
    pub streams: Vec<Counts>,
}

pub fn number(key: &[Value]) -> i64 {
    let [Value::Int(number), ..] = key else { panic!("{key:?} begins with no number") };
    *number
}

impl Changes {
    pub fn note(&mut self, write: &Write) {
        let (partition, mut rows) = (number(&write.partition), BTreeSet::new());
        for change in &write.changes {
            match change {
                Change::Put { place, .. } | Change::Clear(place) => {
                    rows.extend([place.clustering.as_deref().map(number)])
                }
                Change::DeleteRows { prefix, .. } if !prefix.is_empty() => rows.extend([Some(number(prefix))]),
                Change::DeleteRows { .. } | Change::DeletePartition => {
                    *self.ranges.entry(partition).or_default() += 1;
                    rows.extend(matches!(change, Change::DeletePartition).then_some(None));
                }
                Change::Void => {}
            }
        }
        rows.into_iter().for_each(|row| *self.rows.entry((partition, row)).or_default() += 1);
    }

    pub fn total(&self) -> usize {
        self.rows.values().map(|writes| writes.max(&1)).sum()
    }
}

impl<'a> Tally<'a> {
    pub fn new(changes: &'a Changes, form: Form) -> Tally<'a> {
        Tally { changes, form, times_shown: BTreeMap::new(), streams: Vec::new() }
    }

    /// Counts an event of the last stream, and returns the number of its rows.
    pub fn take(&mut self, event: &Json) -> usize {
        let Some(partition) = event["key"]["k"].as_i64() else { return 0 };
        let rows: BTreeSet<Option<i64>> = match event["op"].as_str() {
            Some("replace") => BTreeSet::new(),
            Some("write") => items(&event["changes"]).map(|change| change["clustering"]["c"].as_i64()).collect(),
            _ => [event["key"]["c"].as_i64()].into(),
        };
        // A resumed stream cannot know that a replacement has shown a row whose own write lies after the cursor.
        let by_range = usize::from(self.form == Form::Rows && self.changes.ranges.contains_key(&partition));
        let mut is_repeat = !rows.is_empty();
        for row in rows.iter().map(|row| (partition, *row)) {
            let times = self.times_shown.entry(row).or_default();
            *times += 1;
            is_repeat &= *times > self.changes.rows.get(&row).unwrap_or(&0) + by_range;
        }
        let counts = self.streams.last_mut().unwrap();
        counts.shown += rows.len();
        counts.repeats += usize::from(is_repeat);
        counts.replacements += usize::from(event["op"] == "replace");
        counts.unsaved += 1;
        counts.unsaved_max = counts.unsaved_max.max(counts.unsaved);
        rows.len()
    }

    pub fn different_rows(&self) -> usize {
        self.times_shown.len()
    }

    pub fn note_new_cursor(&mut self) {
        self.streams.last_mut().unwrap().unsaved = 0;
    }

    /// The bounds that a stream has exceeded.
    pub fn excesses(&self) -> Vec<String> {
        let Changes { rows, ranges, has_late_replica } = self.changes;
        // The form `writes` shows a repair as it was logged, and each replica logs a change at most once.
        let times = if self.form == Form::Writes && *has_late_replica { COPIES } else { 1 };
        let deletions: usize = ranges.values().sum();
        let shown_max = times * ((self.changes.total() + deletions) * SHOWN_PERCENT_MAX).div_ceil(100);
        let replaced = rows.keys().filter(|(partition, _)| ranges.contains_key(partition)).count();
        // A range that overlaps earlier ones is sent in pieces.
        let replacements_max = 2 * deletions + replaced / ROWS_PER_REPLACEMENT_MIN;
        let most =
            |skipped, count: fn(&Counts) -> usize| self.streams.iter().skip(skipped).map(count).max().unwrap_or(0);
        let bounds = [
            ("rows in one stream", most(0, |it| it.shown), shown_max),
            ("replacements in one stream", most(0, |it| it.replacements), replacements_max),
            ("events without a new cursor", most(0, |it| it.unsaved_max), REPEATS_MAX),
            ("repeated events after a break", most(1, |it| it.repeats), REPEATS_MAX),
        ];
        let exceeded = bounds.into_iter().filter(|(_, count, bound)| count > bound);
        exceeded.map(|(what, count, bound)| format!("{count} {what}, of at most {bound}")).collect()
    }
}
