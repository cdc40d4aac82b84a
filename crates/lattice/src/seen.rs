//! The exact set of the dots of one key that a state has seen, as half-open intervals (`docs/mechanism/cell.md`).
//!
//! A dot carries `prev`, the last sequence number that its actor remembers to have assigned for the same key. No other
//! dot of this key is in (prev, seq]. So a union of such intervals contains exactly the dots of the set, and a key that
//! one coordinator overwrote 100,000 times takes one interval. A version vector would lose updates with blind writes.
//!
//! Intervals end with their epoch. A *watermark* stands for all dots of the epochs up to its own, so the set of a key that is
//! written in every round does not grow with its age (ADR 0027). It is stored as an interval of a reserved actor.

use crate::{Join, limits::INSERT_ONE_BY_ONE_MAX};
use kula_fault::{Mutant, planted};
use kula_types::{Actor, Dot};
use std::{fmt, mem};

/// Actor of a watermark. It is low, so that a context which is cut at its end keeps the watermark.
const WATERMARK: Actor = Actor(0x5EA1_ED00);

/// An interval (prev, seq] of an actor's dots in one epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Run {
    pub actor: Actor,
    pub epoch: u32,
    pub prev: u64,
    pub seq: u64,
}

/// A set of dots. Invariant: runs are sorted by (actor, epoch, prev), and runs of the same actor and epoch neither
/// overlap nor touch. No other run lies within the watermark. So each set has one representation, and `==` compares sets.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Seen {
    runs: Vec<Run>,
}

impl Run {
    fn of(dot: Dot, prev: u64) -> Self {
        assert!(prev < dot.seq(), "a chained dot lies above its predecessor: {prev} and {dot:?}");
        Run { actor: dot.actor(), epoch: dot.epoch(), prev, seq: dot.seq() }
    }

    fn chain(&self) -> (Actor, u32) {
        (self.actor, self.epoch)
    }

    /// Whether the two runs are of the same actor and epoch and overlap or touch.
    fn meets(&self, other: &Run) -> bool {
        self.chain() == other.chain() && self.prev <= other.seq && other.prev <= self.seq
    }
}

impl Seen {
    pub const fn new() -> Self {
        Seen { runs: Vec::new() }
    }

    /// The set of one dot.
    pub fn one(dot: Dot, prev: u64) -> Self {
        Seen { runs: vec![Run::of(dot, prev)] }
    }

    /// Returns None if a run is empty or has impossible dots, or if the invariant does not hold.
    pub(crate) fn from_runs(runs: Vec<Run>) -> Option<Self> {
        let possible = |run: &Run| run.prev < run.seq && Dot::new(run.actor, run.epoch, run.seq).is_ok();
        let apart = |left: &Run, right: &Run| {
            left.chain() < right.chain() || (left.chain() == right.chain() && left.seq < right.prev)
        };
        let (is_valid, count) = (runs.iter().all(possible) && runs.is_sorted_by(apart), runs.len());
        let mut seen = Seen { runs };
        seen.drop_below_watermark();
        (is_valid && seen.len() == count).then_some(seen)
    }

    /// The dot, with its `prev`, that stands for all dots of the epochs below `epoch`. None if there are no such epochs.
    pub fn all_below(epoch: u32) -> Option<(Dot, u64)> {
        Some((Dot::new(WATERMARK, epoch.checked_sub(1)?, 1).ok()?, 0))
    }

    /// Whether `mark` is a watermark that covers `dot`.
    pub(crate) fn is_watermark_over(mark: Dot, dot: Dot) -> bool {
        mark.actor() == WATERMARK && mark.epoch() >= dot.epoch()
    }

    /// The last epoch of which all dots are in the set. None of them is alive.
    pub fn watermark(&self) -> Option<u32> {
        let last = self.runs[..self.runs.partition_point(|run| run.actor <= WATERMARK)].last()?;
        (last.actor == WATERMARK).then_some(last.epoch)
    }

    fn drop_below_watermark(&mut self) {
        if let Some(epoch) = self.watermark() {
            self.runs.retain(|run| run.epoch > epoch || run.chain() == (WATERMARK, epoch));
        }
    }

    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// The number of intervals.
    pub fn len(&self) -> usize {
        self.runs.len()
    }

    pub(crate) fn capacity(&self) -> usize {
        self.runs.capacity()
    }

    /// Intervals in (actor, epoch, prev) order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Run> {
        self.runs.iter()
    }

    /// The intervals without those of some dots, which are given with their `prev`.
    pub fn without(&self, dots: impl Iterator<Item = (Dot, u64)>) -> Seen {
        let mut left_out = Seen::new();
        dots.for_each(|(dot, prev)| left_out.insert_run(Run::of(dot, prev)));
        let mut rest = self.clone();
        left_out.runs.into_iter().for_each(|run| rest.cut(run));
        rest
    }

    /// The last dot of each interval with the interval's start, as a context names dots.
    pub fn dots(&self) -> impl Iterator<Item = (Dot, u64)> {
        self.runs.iter().filter_map(|run| Some((Dot::new(run.actor, run.epoch, run.seq).ok()?, run.prev)))
    }

    /// The intervals of each actor, actors in order.
    pub(crate) fn chains(&self) -> impl Iterator<Item = &[Run]> {
        self.runs.chunk_by(|left, right| left.actor == right.actor)
    }

    /// Adds a dot whose predecessor for this key is `prev` (< its seq).
    pub fn insert(&mut self, dot: Dot, mut prev: u64) {
        if planted(Mutant::SeenIsVersionVector) {
            prev = 0;
        }
        if self.watermark() < Some(dot.epoch()) {
            self.insert_run(Run::of(dot, prev));
        }
        if dot.actor() == WATERMARK {
            self.drop_below_watermark();
        }
    }

    pub fn contains(&self, dot: Dot) -> bool {
        self.covers(dot, dot.seq() - 1)
    }

    /// Whether the whole interval (prev, seq] of `dot` is in.
    pub fn covers(&self, dot: Dot, prev: u64) -> bool {
        let chain = (dot.actor(), dot.epoch());
        let above = self.runs.partition_point(|run| (run.chain(), run.prev) <= (chain, prev));
        let run = above.checked_sub(1).and_then(|at| self.runs.get(at));
        run.is_some_and(|run| run.chain() == chain && run.seq >= dot.seq()) || self.watermark() >= Some(dot.epoch())
    }

    /// Removes a live dot with its whole interval, which contains no other dot of this key.
    pub(crate) fn remove(&mut self, dot: Dot, prev: u64) {
        self.cut(Run::of(dot, prev));
    }

    fn cut(&mut self, cut: Run) {
        let first = self
            .runs
            .partition_point(|run| run.chain() < cut.chain() || run.chain() == cut.chain() && run.seq <= cut.prev);
        let met = self.runs[first..].iter().take_while(|run| run.chain() == cut.chain() && run.prev < cut.seq).count();
        let left = self.runs[first..first + met].iter().flat_map(|run| {
            let below = Run { seq: run.seq.min(cut.prev), ..*run };
            let above = Run { prev: run.prev.max(cut.seq), ..*run };
            [below, above].into_iter().filter(|run| run.prev < run.seq)
        });
        let left: Vec<Run> = left.collect();
        self.runs.splice(first..first + met, left);
    }

    fn insert_run(&mut self, mut run: Run) {
        // The first run that could overlap is the last one that starts at or below this one.
        let above = self.runs.partition_point(|mine| (mine.chain(), mine.prev) <= (run.chain(), run.prev));
        let first = above.checked_sub(1).filter(|at| self.runs[*at].meets(&run)).unwrap_or(above);
        let met = self.runs[first..].iter().take_while(|mine| mine.meets(&run)).count();
        match met {
            0 => {
                if self.runs.len() == self.runs.capacity() && self.runs.len() < 4 {
                    self.runs.reserve_exact(1);
                }
                self.runs.insert(first, run);
            }
            _ => {
                run.prev = run.prev.min(self.runs[first].prev);
                run.seq = run.seq.max(self.runs[first + met - 1].seq);
                self.runs[first] = run;
                self.runs.drain(first + 1..first + met);
            }
        }
    }

    fn merge_pass(&mut self, other: Seen) {
        let mut sorted = mem::take(&mut self.runs);
        sorted.extend(other.runs);
        sorted.sort_unstable();
        let mut merged: Vec<Run> = Vec::with_capacity(sorted.len());
        for run in sorted {
            match merged.last_mut() {
                Some(last) if last.meets(&run) => last.seq = last.seq.max(run.seq),
                _ => merged.push(run),
            }
        }
        self.runs = merged;
    }
}

/// Set union.
impl Join for Seen {
    fn join(&mut self, other: Self) {
        if self.runs.is_empty() {
            self.runs = other.runs;
        } else if other.len() <= INSERT_ONE_BY_ONE_MAX {
            for run in other.runs {
                self.insert_run(run);
            }
        } else {
            self.merge_pass(other);
        }
        self.drop_below_watermark();
    }
}

impl fmt::Debug for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.epoch {
            0 => write!(f, "{:?}:({}, {}]", self.actor, self.prev, self.seq),
            epoch => write!(f, "{:?}:({}, {}]e{epoch}", self.actor, self.prev, self.seq),
        }
    }
}

impl fmt::Debug for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(&self.runs).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(epoch: u32, prev: u64, seq: u64) -> Run {
        Run { actor: Actor(1), epoch, prev, seq }
    }

    fn seen(runs: &[(u32, u64, u64)]) -> Seen {
        let mut seen = Seen::new();
        for (epoch, prev, seq) in runs {
            seen.insert_run(run(*epoch, *prev, *seq));
        }
        seen
    }

    #[test]
    fn touching_and_overlapping_intervals_of_one_epoch_are_one() {
        assert_eq!(seen(&[(0, 0, 3), (0, 3, 7)]), seen(&[(0, 0, 7)]));
        assert_eq!(seen(&[(0, 0, 3), (0, 2, 7)]), seen(&[(0, 0, 7)]));
        assert_eq!(seen(&[(0, 0, 1), (0, 2, 3), (0, 4, 5), (0, 1, 4)]), seen(&[(0, 0, 5)]));
        assert_eq!(seen(&[(0, 0, 3), (0, 4, 7)]).len(), 2);
    }

    #[test]
    fn intervals_of_two_epochs_stay_apart() {
        let both = seen(&[(0, 0, 3), (1, 3, 7)]);
        assert_eq!(both.len(), 2);
        let dot = |epoch, seq| Dot::new(Actor(1), epoch, seq).unwrap();
        assert!(both.contains(dot(0, 3)) && both.contains(dot(1, 4)));
        assert!(!both.contains(dot(1, 3)) && !both.contains(dot(0, 4)));
    }

    #[test]
    fn runs_from_outside_are_checked() {
        assert!(Seen::from_runs(vec![run(0, 0, 1), run(0, 2, 3), run(1, 3, 4)]).is_some());
        for bad in [
            vec![run(0, 1, 1)],
            vec![run(0, 0, 2), run(0, 2, 3)],
            vec![run(1, 0, 1), run(0, 2, 3)],
            vec![run(1 << 24, 0, 1)],
            vec![run(0, 0, 1 << 40)],
        ] {
            assert!(Seen::from_runs(bad.clone()).is_none(), "{bad:?}");
        }
    }

    proptest::proptest! {
        #[test]
        fn a_watermark_is_the_set_of_all_earlier_dots_in_any_order_of_joins(
            parts in proptest::collection::vec((proptest::bool::weighted(0.2), 1..5u32, 1..6u64), 0..30),
        ) {
            let of_epoch = |epoch, seq| Dot::new(Actor(seq << 30), epoch, seq).unwrap();
            let dots = parts.iter().map(|&(is_mark, epoch, seq)| {
                if is_mark { Seen::all_below(epoch).unwrap() } else { (of_epoch(epoch, seq), seq - 1) }
            });
            let (mut inserted, mut joined) = (Seen::new(), Seen::new());
            dots.clone().for_each(|(dot, prev)| inserted.insert(dot, prev));
            dots.rev().for_each(|(dot, prev)| joined.join(Seen::one(dot, prev)));
            assert_eq!(Seen::from_runs(joined.runs), Some(inserted.clone()));
            for (epoch, seq) in (0..5).flat_map(|epoch| (1..6).map(move |seq| (epoch, seq))) {
                let is_in = parts.iter().any(|part| if part.0 { epoch < part.1 } else { (epoch, seq) == (part.1, part.2) });
                assert_eq!(inserted.contains(of_epoch(epoch, seq)), is_in);
            }
        }
    }
}
