//! The latency of owners, which decides whom a read asks first and when it asks another one as well.
//!
//! Latency never decides whether a node is alive; that is gossip's task. Pure: observations and time are arguments. An
//! estimate is trusted for a while, and then one read measures the owner again. So a node that was slow is used again,
//! and one that hangs costs one hedge each time.

use crate::{config::RetryBudget, limits};
use kula_types::{Map, Mono, NodeId};
use smallvec::SmallVec;
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct Speeds {
    nodes: Map<NodeId, Speed>,
    /// Estimate of the 99th percentile of all owners' latencies.
    hedge_after: Duration,
    /// End of the pause after a step of that estimate. The answers of one batch or one stall must count once.
    held_until: Mono,
    /// Percent of a hedge that each read earns.
    budget: u32,
    /// Saved budget, in percent of a hedge.
    earned: u32,
}

/// Indices of owners. Three copies in each of two data centres need no allocation.
pub(crate) type Order = SmallVec<[usize; 6]>;

/// Cost of one hedge, in percent.
const A_HEDGE: u32 = 100;

#[derive(Clone, Copy, Debug)]
struct Speed {
    /// Moving mean of the latency, at least twice what a read waited in vain. A silent owner thus ranks behind all
    /// that answer within the hedge's delay.
    answers_in: Duration,
    believed_until: Mono,
    /// Whether one read is measuring the owner again. Its result replaces the estimate.
    on_trial: bool,
    /// The first and the last time at which a read waited in vain, since the owner last answered in time.
    late: Option<(Mono, Mono)>,
}

impl Speeds {
    pub fn new(budget: RetryBudget) -> Self {
        let budget = u32::from(budget.percent);
        let earned = limits::READS_SAVED_MAX * budget;
        Speeds { nodes: Map::default(), hedge_after: limits::HEDGE_FIRST, held_until: Mono::default(), budget, earned }
    }

    /// Records that an owner answered a read within `took`.
    pub fn answered(&mut self, now: Mono, node: NodeId, took: Duration) {
        if now >= self.held_until {
            // A step up is 99 times a step down, so the estimate settles where one answer in 100 is slower.
            let (step, slower) = (self.hedge_after / 256, took > self.hedge_after);
            let next = if slower { self.hedge_after + step * 99 } else { self.hedge_after.saturating_sub(step) };
            self.hedge_after = next.clamp(limits::HEDGE_MIN, limits::HEDGE_MAX);
            self.held_until = now.after(if slower { self.hedge_after } else { limits::HEDGE_STEPS_APART });
        }
        let is_in_time = took <= self.hedge_after;
        if let Some(speed) = self.entry(now, node, took) {
            speed.late.take_if(|_| is_in_time);
            speed.answers_in = if speed.on_trial { took } else { speed.answers_in - speed.answers_in / 8 + took / 8 };
            (speed.on_trial, speed.believed_until) = (false, now.after(limits::SPEED_BELIEVED));
        }
    }

    /// Records that an owner had not answered after `waited`, when another was asked.
    pub fn outwaited(&mut self, now: Mono, node: NodeId, waited: Duration) {
        if let Some(speed) = self.entry(now, node, waited) {
            speed.answers_in = speed.answers_in.max(2 * waited);
            let lately = speed.late.filter(|(_, last)| now.since(*last) < 3 * limits::SPEED_BELIEVED);
            speed.late = Some((lately.map_or(now, |(first, _)| first), now));
            (speed.on_trial, speed.believed_until) = (false, now.after(limits::SPEED_BELIEVED));
        }
    }

    /// Indices of `nodes` in the order to ask them: this node, then by latency. Nodes with about the same latency keep
    /// their given order, so that different keys are read from different nodes.
    pub fn order(&mut self, now: Mono, me: NodeId, nodes: impl Iterator<Item = NodeId>) -> Order {
        let mut ranked: SmallVec<[(u32, usize); 6]> =
            nodes.enumerate().map(|(index, node)| (if node == me { 0 } else { self.rank(now, node) }, index)).collect();
        ranked.sort_unstable();
        ranked.into_iter().map(|(_, index)| index).collect()
    }

    /// Whether an owner has lately kept requests waiting for so long that a scan should ask others first.
    pub fn stalls(&self, now: Mono, node: NodeId) -> bool {
        // A trial renews the belief in an old estimate, even if its read asks only other owners.
        self.nodes
            .get(&node)
            .is_some_and(|it| now < it.believed_until && !it.on_trial && it.answers_in >= limits::SCAN_HEDGE_AFTER / 2)
    }

    /// The owners that stall, or were late again when a read tried them once more. A single late answer is ordinary.
    pub fn avoided(&self, now: Mono) -> Vec<NodeId> {
        let is_late = |(first, last): (Mono, Mono)| {
            last.since(first) >= limits::SPEED_BELIEVED / 2 && now.since(last) < 3 * limits::SPEED_BELIEVED / 2
        };
        let avoided = self.nodes.iter().filter(|(node, it)| self.stalls(now, **node) || it.late.is_some_and(is_late));
        avoided.map(|(node, _)| *node).collect()
    }

    /// Time that a read waits before it asks another owner.
    pub fn hedge_after(&self) -> Duration {
        self.hedge_after
    }

    /// Changes the budget, in percent of the reads. Savings beyond those of the new budget are lost.
    pub fn set_budget(&mut self, percent: u32) {
        self.budget = percent;
        self.earned = self.earned.min(limits::READS_SAVED_MAX * percent);
    }

    /// Adds the budget that each read earns.
    pub fn earn(&mut self) {
        self.earned = (self.earned + self.budget).min(limits::READS_SAVED_MAX * self.budget);
    }

    /// Pays for one hedge. False if the budget is too small.
    pub fn spend(&mut self) -> bool {
        let left = self.earned.checked_sub(A_HEDGE);
        self.earned = left.unwrap_or(self.earned);
        left.is_some()
    }

    fn entry(&mut self, now: Mono, node: NodeId, first: Duration) -> Option<&mut Speed> {
        if self.nodes.len() >= limits::SPEEDS_MAX && !self.nodes.contains_key(&node) {
            // Nodes that have left the cluster make room for the next answer.
            self.nodes.retain(|_, speed| now < speed.believed_until);
            return None;
        }
        Some(self.nodes.entry(node).or_insert(Speed {
            answers_in: first,
            believed_until: Mono::default(),
            on_trial: true,
            late: None,
        }))
    }

    /// Latency as a power of two of a microsecond; 0 is this node. An owner that is due to be measured again ranks as
    /// the fastest peer.
    fn rank(&mut self, now: Mono, node: NodeId) -> u32 {
        const FASTEST: u32 = 1;
        match self.nodes.get_mut(&node) {
            None => FASTEST,
            Some(speed) if speed.believed_until <= now => {
                (speed.on_trial, speed.believed_until) = (true, now.after(limits::SPEED_BELIEVED));
                FASTEST
            }
            Some(speed) => FASTEST + speed.answers_in.as_micros().max(1).ilog2(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::node;

    fn order(speeds: &mut Speeds, now: Mono) -> Vec<usize> {
        speeds.order(now, node(1), (1..=3).map(node)).to_vec()
    }

    #[test]
    fn a_slow_owner_is_noticed_after_any_number_of_replacements() {
        let (mut speeds, now) = (Speeds::new(RetryBudget::default()), Mono::default());
        for gone in 0..limits::SPEEDS_MAX {
            speeds.answered(now, NodeId(format!("f{gone:031x}").parse().unwrap()), Duration::ZERO);
        }
        let later = now.after(limits::SPEED_BELIEVED);
        (0..2).for_each(|_| speeds.outwaited(later, node(2), Duration::from_millis(20)));
        assert_eq!(order(&mut speeds, later), [0, 2, 1]);
    }

    #[test]
    fn reads_that_never_ask_an_owner_do_not_keep_scans_from_it() {
        let (mut speeds, now) = (Speeds::new(RetryBudget::default()), Mono::from_millis(1));
        speeds.outwaited(now, node(2), limits::SCAN_HEDGE_AFTER);
        assert!(speeds.stalls(now, node(2)) && !speeds.stalls(now, node(3)));
        let later = now.after(limits::SPEED_BELIEVED);
        order(&mut speeds, later);
        assert!(!speeds.stalls(later, node(2)));
    }

    #[test]
    fn an_owner_counts_as_avoided_from_its_second_late_answer_until_one_in_time() {
        let (mut speeds, at) = (Speeds::new(RetryBudget::default()), |seconds: u64| Mono::from_millis(seconds * 1_000));
        (0..9).for_each(|_| speeds.outwaited(at(1), node(2), limits::HEDGE_MIN));
        assert_eq!(speeds.avoided(at(2)), []);
        speeds.outwaited(at(11), node(2), limits::HEDGE_MIN);
        assert_eq!([speeds.avoided(at(21)), speeds.avoided(at(40))], [vec![node(2)], vec![]]);
        speeds.answered(at(21), node(2), Duration::from_micros(300));
        assert_eq!(speeds.avoided(at(21)), []);
    }

    #[test]
    fn a_slow_owner_goes_last_until_one_read_tries_it_again() {
        let (mut speeds, now) = (Speeds::new(RetryBudget::default()), Mono::from_millis(1));
        assert_eq!(order(&mut speeds, now), [0, 1, 2]);
        speeds.answered(now, node(2), Duration::from_micros(600));
        speeds.answered(now, node(3), Duration::from_micros(900));
        assert_eq!(order(&mut speeds, now), [0, 1, 2], "about as fast");
        speeds.outwaited(now, node(2), Duration::from_millis(20));
        assert_eq!(order(&mut speeds, now), [0, 2, 1]);
        let later = now.after(limits::SPEED_BELIEVED);
        speeds.answered(later, node(3), Duration::from_micros(900));
        assert_eq!(order(&mut speeds, later), [0, 1, 2], "one read tries it");
        assert_eq!(order(&mut speeds, later), [0, 2, 1], "the others do not");
        speeds.answered(later, node(2), Duration::from_micros(300));
        assert_eq!(order(&mut speeds, later), [0, 1, 2], "the trial's time replaces the old one");
    }

    #[test]
    fn the_delay_settles_near_the_99th_percentile_and_stays_in_its_bounds() {
        let (mut speeds, second) = (Speeds::new(RetryBudget::default()), |n| Mono::from_millis(n * 1_000));
        let mut slower = 0;
        for n in 0..20_000u64 {
            // Evenly from 0 to 40 ms, in no order.
            let took = Duration::from_micros(n * 7_919 % 40_000);
            slower += u32::from(took > speeds.hedge_after());
            (0..1 + n % 32).for_each(|_| speeds.answered(second(n), node(2), took));
        }
        assert!((180..260).contains(&slower), "{slower}");
        (20_000..40_000).for_each(|n| speeds.answered(second(n), node(2), Duration::ZERO));
        assert_eq!(speeds.hedge_after(), limits::HEDGE_MIN);
        (40_000..60_000).for_each(|n| speeds.answered(second(n), node(2), Duration::from_secs(9)));
        assert_eq!(speeds.hedge_after(), limits::HEDGE_MAX);
    }

    #[test]
    fn one_stall_raises_the_delay_once_however_many_reads_it_holds() {
        let after = |reads| {
            let mut speeds = Speeds::new(RetryBudget::default());
            (0..reads).for_each(|_| speeds.answered(Mono::from_millis(500), node(2), Duration::from_millis(200)));
            speeds.hedge_after()
        };
        assert!(after(1) > after(0));
        assert_eq!(after(50), after(1));
    }

    #[test]
    fn many_quick_answers_do_not_pull_the_delay_below_a_distant_owner() {
        for apart in [10, 100, 1_000].map(Duration::from_micros) {
            let mut speeds = Speeds::new(RetryBudget::default());
            for n in 0..100_000 {
                speeds.answered(Mono(apart * n), node(2), Duration::from_millis(if n % 3 == 0 { 80 } else { 1 }));
            }
            assert!((78..115).contains(&speeds.hedge_after().as_millis()), "{apart:?}: {speeds:?}");
        }
    }

    #[test]
    fn a_silent_owner_goes_behind_one_that_takes_nearly_the_delay() {
        let (mut speeds, now) = (Speeds::new(RetryBudget::default()), Mono::from_millis(1));
        (2..=3).for_each(|owner| speeds.answered(now, node(owner), Duration::from_millis(5)));
        speeds.outwaited(now, node(2), Duration::from_millis(6));
        assert_eq!(order(&mut speeds, now), [0, 2, 1]);
    }

    // Promise: P15
    #[test]
    fn hedges_are_the_budgets_share_of_the_reads_once_the_savings_are_spent() {
        for (percent, saved) in [(0, 0), (10, 200), (100, 2_000)] {
            let mut speeds = Speeds::new(RetryBudget { percent });
            assert_eq!((0..).take_while(|_| speeds.spend()).count(), saved);
            let hedged = (0..1_000).filter(|_| {
                speeds.earn();
                speeds.spend()
            });
            assert_eq!(hedged.count(), usize::from(percent) * 10);
        }
    }
}
