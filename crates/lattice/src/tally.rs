//! The value of a cell whose siblings are entries (`docs/mechanism/types.md`, "What counts").
//!
//! The value is a function of the joined cell alone. So the laws of the join hold for every type that is built on it.

use crate::{
    Dots, Live, OpId,
    entry::{Effect, Entry, Total, is_short_addition},
    limits::{AMOUNT_LARGE, ENTRIES_MANY, ENTRIES_MAX},
};
use bytes::Bytes;
use kula_fault::{Mutant, planted};
use kula_types::{Dot, Key, Set, Timestamp};

/// The entries of a cell, counted.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Tally {
    /// All additions, each once, folded or not.
    pub total: Total,
    /// The additions that were removed, and the sibling that says so. The reset that saw most counts.
    pub reset: Option<(Total, Dot)>,
    /// The latest of the values that count.
    pub put: Option<Bytes>,
    /// The date of the latest entry.
    pub written: Option<Timestamp>,
}

/// A sibling of the cell is no entry: the data is damaged, or of a later version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a stored entry cannot be read")]
pub struct UnreadableEntry;

impl Live {
    #[inline]
    pub fn entry(&self) -> Result<Entry, UnreadableEntry> {
        self.body.bytes().and_then(Entry::decode).ok_or(UnreadableEntry)
    }
}

impl Tally {
    /// Counts the entries of a cell in normal form, where no floor hides any.
    pub fn of(dots: &Dots) -> Result<Tally, UnreadableEntry> {
        let mut effects = Vec::with_capacity(dots.live.len());
        let (mut folded, mut reset, mut subtotals) = (None, None, Total::default());
        let mut retried: Set<OpId> = Set::default();
        for (dot, live) in dots.live.iter() {
            match live.entry()? {
                Entry::Sole(effect) => effects.push((live.key(*dot), effect)),
                Entry::Retry { op_id, rivals, effect } => {
                    if !rivals.iter().any(|rival| takes_precedence(dots, *rival)) && retried.insert(op_id) {
                        effects.push((live.key(*dot), effect));
                    }
                }
                // A later fold has all additions of an earlier one.
                Entry::Folded(total) => folded = folded.max(Some((live.key(*dot), total))),
                Entry::Reset(total) => reset = reset.max(Some((total, *dot))),
                Entry::Subtotal(total) => subtotals = subtotals.and(total),
                Entry::Proposal { .. } | Entry::Released { .. } => {}
            }
        }
        let mut total = folded.map_or(subtotals, |(_, total)| total.and(subtotals));
        let mut put: Option<(Key, Bytes)> = None;
        for (key, effect) in effects {
            match effect {
                Effect::Add(amount) => total = total.plus(amount),
                Effect::Put(value) => put = put.max(Some((key, value))),
            }
        }
        let written = dots.live.values().map(|live| live.hlc).max();
        Ok(Tally { total, reset, put: put.map(|(_, value)| value), written })
    }

    /// The sum of the additions that were not removed; None if there are none.
    pub fn sum(&self) -> Option<i128> {
        let removed = self.reset.map(|(total, _)| total).unwrap_or_default();
        (self.total.count > removed.count).then(|| self.total.sum.wrapping_sub(removed.sum))
    }
}

/// Whether a retry yields to this other try: one that knew of no rival, or one that was folded or removed.
fn takes_precedence(dots: &Dots, rival: Dot) -> bool {
    if planted(Mutant::RetryIgnoresRival) {
        return false;
    }
    match dots.live.get(&rival) {
        Some(live) => !is_retry(live),
        None => dots.seen.contains(rival),
    }
}

pub(crate) fn is_retry(live: &Live) -> bool {
    matches!(live.entry(), Ok(Entry::Retry { .. }))
}

impl Dots {
    /// Whether a cell with these entries among others may have to refuse an addition. An owner looks at a whole cell only if
    /// this holds in some memtable or SSTable, so a cell may pass `ENTRIES_MAX` by `ENTRIES_MANY` for each of those.
    pub fn may_refuse_addition(&self) -> bool {
        let is_large = |live: &Live| match live.entry() {
            Ok(Entry::Sole(Effect::Add(amount)) | Entry::Retry { effect: Effect::Add(amount), .. }) => {
                u128::from(amount.unsigned_abs()) >= AMOUNT_LARGE
            }
            Ok(Entry::Folded(total) | Entry::Subtotal(total) | Entry::Reset(total)) => {
                total.sum.unsigned_abs() >= AMOUNT_LARGE
            }
            Ok(_) | Err(UnreadableEntry) => false,
        };
        let is_short = |live: &Live| live.body.bytes().is_some_and(|body| is_short_addition(body));
        self.live.len() >= ENTRIES_MANY || self.live.values().any(|live| !is_short(live) && is_large(live))
    }

    /// The number of entries that the cell can take for certain, unless one of them `may_refuse_addition`.
    pub fn room(&self) -> usize {
        let sum = Tally::of(self).ok().and_then(|tally| tally.sum()).unwrap_or(0).unsigned_abs();
        let by_sum = u128::from(i64::MAX.unsigned_abs()).saturating_sub(sum) / AMOUNT_LARGE;
        ENTRIES_MAX.saturating_sub(self.live.len()).min(usize::try_from(by_sum).unwrap_or(usize::MAX))
    }

    /// Whether `joined`, which is this cell with a client's write, has more than `ENTRIES_MAX` entries, or a sum past 64
    /// bits. A write that brings the cell nearer to its bounds is taken.
    pub fn refuses_addition(&self, joined: &Dots) -> bool {
        if joined.live.len() > ENTRIES_MAX.max(self.live.len()) {
            return true;
        }
        let sum = |dots| Tally::of(dots).ok().and_then(|tally| tally.sum()).unwrap_or(0);
        let (before, after) = (sum(self), sum(joined));
        let adds = joined.live.iter().any(|(dot, live)| {
            !self.live.contains(dot) && matches!(live.entry(), Ok(Entry::Sole(_) | Entry::Retry { .. }))
        });
        adds && i64::try_from(after).is_err() && after.unsigned_abs() > before.unsigned_abs()
    }
}
