//! The account of a table's rows: each row that was read is counted once more, by what became of it. Pure.

use crate::{limits::NAMED_ROWS_MAX, rows::Guess};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The reason why a row is not, or not equally, in the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Cause {
    /// A clustering column is null, which only a compact table allows.
    IncompleteKey,
    /// A value is not of its column's type, or the row cannot be read a second time.
    Unreadable,
    /// The target refuses the row.
    Refused,
    Missing,
    Different,
    /// The only cause whose rows are not among those that were read from the source.
    OnlyInTarget,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Counts {
    /// Rows as the source has sent them, which is what `count(*)` gives.
    pub read: u64,
    /// Rows that a copy has written.
    pub written: u64,
    /// Rows that a comparison has found equal.
    pub equal: u64,
    /// Partitions without rows. Their static columns are counted with the table's other static columns.
    pub only_static: u64,
    /// Rows that expired or were deleted between their read and their write or comparison.
    pub gone: u64,
    pub left_out: BTreeMap<Cause, u64>,
    /// The rows among the written or equal ones whose life CQL does not fully show.
    pub guessed: BTreeMap<Guess, u64>,
    /// The rows among the equal ones that differed at first, and those with later timestamps in the target.
    pub mended: u64,
    pub later: u64,
}

/// Counts with the lines that name the rows which were left out.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Tally {
    pub counts: Counts,
    /// The first of those rows in words.
    pub named: Vec<String>,
    /// The number of valid lines in the journal, by the id of their writer.
    pub lines: BTreeMap<u64, u64>,
}

impl Counts {
    pub fn faulty(&self) -> u64 {
        self.left_out.values().sum()
    }

    /// Rows that were read and have no known fate, or have two. Any is a fault of the command.
    pub fn unaccounted(&self) -> u64 {
        let of_source = self.faulty() - self.left_out.get(&Cause::OnlyInTarget).unwrap_or(&0);
        self.read.abs_diff(self.written + self.equal + self.only_static + self.gone + of_source)
    }

    pub(crate) fn guess(&mut self, guess: Option<Guess>) {
        add_all(&mut self.guessed, guess.map(|guess| (guess, 1)));
    }

    pub fn add(&mut self, other: &Counts) {
        let Counts { read, written, equal, only_static, gone, left_out, guessed, mended, later } = other.clone();
        self.read += read;
        self.written += written;
        self.equal += equal;
        self.only_static += only_static;
        self.gone += gone;
        self.mended += mended;
        self.later += later;
        add_all(&mut self.left_out, left_out);
        add_all(&mut self.guessed, guessed);
    }
}

impl Tally {
    pub fn add(&mut self, other: Tally) {
        self.counts.add(&other.counts);
        self.named.extend(other.named);
        self.named.truncate(NAMED_ROWS_MAX);
        add_all(&mut self.lines, other.lines);
    }
}

fn add_all<K: Ord>(sums: &mut BTreeMap<K, u64>, more: impl IntoIterator<Item = (K, u64)>) {
    more.into_iter().for_each(|(key, count)| *sums.entry(key).or_default() += count);
}
