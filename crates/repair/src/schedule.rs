//! The schedule of this node's comparisons with its peers. Pure.
//!
//! The owner with the lower id leads a pair, once in `repair.interval`. When any link of a node changes, it compares
//! soon with all its peers: the node at the other end may have missed writes, or died as the coordinator of some.

use crate::{
    CompareError,
    coverage::Covered,
    limits,
    pass::{Aside, Pass},
};
use kula_types::{Mono, NodeId};
use std::{collections::BTreeMap, time::Duration};

pub struct Schedule {
    interval: Duration,
    pairs: BTreeMap<NodeId, Pair>,
    /// The peers that lead a pair with this node and are out of reach, each with the time since when.
    absent_leaders: BTreeMap<NodeId, Mono>,
    /// The time by which the hints and requests of the last change have arrived. An earlier pass may miss their writes.
    settled: Mono,
}

struct Pair {
    due: Mono,
    /// Beginning of the last pass.
    began: Option<Mono>,
    is_running: bool,
    /// A pass that was put off, and the time at which it goes on.
    put_off: Option<(Pass, Mono)>,
    /// End of the last pass that left nothing out, or the time at which the pair became known.
    completed: Mono,
    covered: Covered,
}

/// A peer whose turn has come.
pub struct DuePass {
    pub peer: NodeId,
    /// The pass to go on with; None for a new one.
    pub pass: Option<Pass>,
    pub aside: Aside,
    pub covered: Covered,
}

impl Schedule {
    pub fn new(interval: Duration) -> Schedule {
        Schedule { interval, pairs: BTreeMap::new(), absent_leaders: BTreeMap::new(), settled: Mono::default() }
    }

    /// Moves each pair's next regular pass. A pass that a change of a link has brought forward is not put off.
    pub fn set_interval(&mut self, interval: Duration) {
        let before = std::mem::replace(&mut self.interval, interval);
        for pair in self.pairs.values_mut() {
            let Some(began) = pair.began else { continue };
            let is_regular = pair.due == began.after(before);
            pair.due = if is_regular { began.after(interval) } else { pair.due.min(began.after(interval)) };
        }
    }

    pub fn soon(&self) -> Duration {
        limits::SOON.min(self.interval)
    }

    pub fn gap(&self) -> Duration {
        limits::GAP_MIN.min(self.interval)
    }

    /// Sets the peers for which this node leads.
    pub fn set_peers(&mut self, now: Mono, peers: &[NodeId]) {
        let due = now.after(self.soon());
        self.pairs.retain(|peer, _| peers.contains(peer));
        for peer in peers {
            self.pairs.entry(*peer).or_insert(Pair {
                due,
                began: None,
                is_running: false,
                put_off: None,
                completed: now,
                covered: Covered::default(),
            });
        }
    }

    pub fn set_absent_leaders(&mut self, now: Mono, absent: impl Iterator<Item = NodeId>) {
        self.absent_leaders =
            absent.map(|peer| (peer, self.absent_leaders.get(&peer).copied().unwrap_or(now))).collect();
    }

    /// The peers with which no pass was complete for `limits::OVERDUE_INTERVALS`, each with the time since the last.
    pub fn overdue(&self, now: Mono) -> Vec<(NodeId, Duration)> {
        let led = self.pairs.iter().map(|(peer, pair)| (peer, &pair.completed));
        let ages = led.chain(&self.absent_leaders).map(|(peer, since)| (*peer, now.since(*since)));
        ages.filter(|(_, age)| *age > self.interval.saturating_mul(limits::OVERDUE_INTERVALS)).collect()
    }

    /// Makes all pairs due soon. A pass that is due earlier keeps its time, so that a flapping link starves none, and is repeated.
    pub fn hurry(&mut self, now: Mono) {
        let (soon, gap) = (now.after(self.soon()), self.gap());
        self.settled = soon;
        for pair in self.pairs.values_mut() {
            pair.covered.compared = None;
            pair.due = pair.due.min(pair.began.map_or(soon, |began| began.after(gap).max(soon)));
        }
    }

    /// The peer that has waited longest, if another pass may run.
    pub fn next(&mut self, now: Mono, reaches: impl Fn(NodeId) -> bool) -> Option<DuePass> {
        if self.pairs.values().filter(|pair| pair.is_running).count() >= limits::PASSES_MAX {
            return None;
        }
        let next_after = if now < self.settled { self.gap() } else { self.interval };
        let at = |pair: &Pair| pair.put_off.as_ref().map_or(pair.due, |(_, resumes)| *resumes);
        let ready = self.pairs.iter_mut().filter(|(peer, pair)| !pair.is_running && at(pair) <= now && reaches(**peer));
        let (peer, pair) = ready.min_by_key(|(_, pair)| at(pair))?;
        pair.is_running = true;
        let mut pass = pair.put_off.take().map(|(pass, _)| pass);
        // Large partitions never put off the next comparison of all others.
        let aside = pass.take_if(|pass| pass.has_only_aside() && pair.due <= now).map(Pass::into_aside);
        if pass.is_none() {
            (pair.began, pair.due) = (Some(now), now.after(next_after));
        }
        Some(DuePass { peer: *peer, pass, aside: aside.unwrap_or_default(), covered: pair.covered })
    }

    /// Keeps a pair from being compared before its peer's hints had time to arrive.
    pub fn link_came_up(&mut self, now: Mono, peer: NodeId) {
        let soon = now.after(self.soon());
        if let Some(pair) = self.pairs.get_mut(&peer) {
            pair.due = pair.due.max(soon);
            pair.put_off.iter_mut().for_each(|(_, resumes)| *resumes = soon);
        }
    }

    pub fn ended(&mut self, now: Mono, pass: Pass, outcome: Result<(), CompareError>) {
        let (soon, gap) = (now.after(self.soon()), self.gap());
        let Some(pair) = self.pairs.get_mut(&pass.peer) else { return };
        pair.is_running = false;
        if outcome.is_ok() && pass.skipped.is_some() {
            pair.due = pair.due.min(now.after(gap));
        }
        if let Some(coverage) = pass.coverage.as_ref().filter(|_| outcome.is_ok()) {
            // A slice with a skipped range counts too, because the healing of that range compares it.
            pair.covered.swept = Some(coverage.swept);
            pair.covered.took = pair.began.map_or(Duration::ZERO, |began| now.since(began));
            let is_complete = pass.skipped.is_none() && !pass.has_only_aside() && pair.began >= Some(self.settled);
            pair.covered.compared = is_complete.then_some(coverage.began).or(pair.covered.compared);
        }
        match outcome {
            Ok(()) if pass.has_only_aside() => pair.put_off = Some((pass, now)),
            Ok(()) if pass.skipped.is_none() => pair.completed = now,
            // A peer that misbehaves gets no turn before its time.
            Ok(()) | Err(CompareError::Invalid | CompareError::Endless) => {}
            Err(_) => pair.put_off = Some((pass, soon)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    /// The seconds at which the passes of a pair begin, if other links change at these.
    fn passes(changes: &[u64]) -> Vec<u64> {
        let (at, peer) = (|seconds: u64| Mono::from_millis(seconds * 1_000), NodeId(uuid::Uuid::from_u128(2)));
        let mut schedule = Schedule::new(Duration::from_secs(600));
        schedule.set_peers(at(0), &[peer]);
        let mut began = Vec::new();
        for second in 0..1_000 {
            if changes.contains(&second) {
                schedule.hurry(at(second));
            }
            if schedule.next(at(second), |_| true).is_some() {
                began.push(second);
                schedule.ended(at(second), Pass::new(peer, Vec::new()), Ok(()));
            }
        }
        began
    }

    #[test]
    fn a_pair_is_compared_once_in_the_interval_and_soon_after_a_change_but_not_more_often_than_the_gap() {
        assert_eq!(passes(&[100, 111, 112]), [10, 110, 140, 740]);
    }

    #[test]
    fn a_pass_that_begins_before_the_hints_of_a_change_have_arrived_is_repeated() {
        assert_eq!(passes(&[10]), [10, 40, 640]);
        assert_eq!(passes(&[100, 109]), [10, 110, 140, 740]);
        assert_eq!(passes(&[605]), [10, 610, 640]);
    }

    #[test]
    fn a_new_interval_moves_the_next_regular_pass_and_puts_off_none_that_is_urgent() {
        let (at, peer) = (|seconds: u64| Mono::from_millis(seconds * 1_000), NodeId(uuid::Uuid::from_u128(2)));
        let mut schedule = Schedule::new(Duration::from_secs(600));
        schedule.set_peers(at(0), &[peer]);
        assert!(schedule.next(at(10), |_| true).is_some());
        let due_with = |schedule: &mut Schedule, seconds| {
            schedule.set_interval(Duration::from_secs(seconds));
            schedule.pairs[&peer].due
        };
        assert_eq!([60, 3_600].map(|seconds| due_with(&mut schedule, seconds)), [at(70), at(3_610)]);
        schedule.hurry(at(100));
        assert_eq!(due_with(&mut schedule, 7_200), at(110));
    }

    proptest! {
        #[test]
        fn each_change_is_followed_by_a_pass_after_its_hints(changes in vec(0u64..900, 0..60)) {
            let began = passes(&changes);
            prop_assert!(began.windows(2).all(|two| two[1] - two[0] >= 30));
            for change in changes {
                prop_assert!(began.iter().any(|at| (change + 10..change + 40).contains(at)), "{change}: {began:?}");
            }
        }
    }
}
