//! The join of one node where the search moves too much (`docs/mechanism/placement.md`).
//!
//! A token that changes its rack also shifts replicas between old nodes, which is called waste here. The search accepts waste
//! to bring loads within 2 to 4 % of their targets. This plan accepts only as much as the promised 5 % need.

use super::{
    OldPlacement, carry_over, members_of, place_sorted,
    search::scattered,
    state::State,
    target::{ONE, targets},
};
use crate::{RingNode, limits, walk::Circle};
use std::{cmp::Reverse, collections::BTreeSet};

/// Tokens that change hands together. Seven reach the least possible waste with four racks and RF 3.
const RUN: usize = 7;
/// Places at which every pattern is tried. A first ring repeats itself, so their best patterns fit elsewhere too.
const SAMPLES: usize = 12;

/// The new owner of each token of a run: the joiner (None), or the old owner of the token 0, 1 or 2 places after the previous one.
type Pattern = [Option<usize>; RUN];
const KEEP: Option<usize> = Some(1);

/// Places tokens like `place`, for nodes that are sorted by id. The result is None unless the only change is that one node joins an existing rack.
pub(super) fn join(all: &[RingNode], old: OldPlacement<'_>) -> Option<Vec<u16>> {
    let (indexes, nodes): (Vec<u16>, Vec<&RingNode>) = (0u16..).zip(all).filter(|(_, node)| node.weight > 0).unzip();
    let (members, racks) = members_of(&nodes);
    let (count, rf) = (old.owners.len(), old.rf as usize);
    // The search wastes nothing with one rack, or with one for each copy.
    if [1, rf].contains(&racks) || nodes.len() <= rf || count < nodes.len().max(RUN + 2) {
        return None;
    }
    let joiner = only_joiner(&nodes, old)?;
    let targets = targets(&members, racks, rf, count);
    let (owners, held) = carry_over(&nodes, old);
    let rack_of: Vec<u16> = members.iter().map(|member| member.rack).collect();
    let moved = |owners: &[u16]| -> i64 {
        let circle = Circle::new(owners.to_vec(), &rack_of);
        let gained = |at: usize| circle.walk(at, rf).iter().filter(|node| !held[at].contains(node)).count() as i64;
        (0..count).map(gained).sum()
    };
    let (mut best, _) = place_sorted(&nodes, count, rf, Some(old));
    if moved(&best) * ONE * 10 > targets[usize::from(joiner)] * 11 {
        let start = |margin: i64| {
            let state = State::new(owners.clone(), &members, racks, rf, &targets, held.clone());
            Join { state, targets: &targets, joiner, margin }
        };
        let plan = start(0).take(&[]).if_even().or_else(|| {
            let patterns = start(i64::from(old.rf)).patterns();
            let plan = (1..=i64::from(old.rf)).find_map(|margin| start(margin).take(&patterns).if_even());
            plan.or_else(|| start(i64::from(old.rf) - 1).take(&patterns).top_up(i64::from(old.rf)).if_even())
        });
        best = plan.filter(|plan| moved(plan) < moved(&best)).unwrap_or(best);
    }
    Some(best.into_iter().map(|owner| indexes[usize::from(owner)]).collect())
}

fn only_joiner(nodes: &[&RingNode], old: OldPlacement<'_>) -> Option<u16> {
    let owners = old.owners.iter().map(|owner| &old.nodes[usize::from(*owner)]);
    let before: BTreeSet<_> = owners.map(|node| (node.id, &node.rack, node.weight)).collect();
    let mut new = (0u16..).zip(nodes).filter(|(_, node)| !before.contains(&(node.id, &node.rack, node.weight)));
    let (joiner, node) = new.next()?;
    let is_alone = new.next().is_none() && nodes.len() == before.len() + 1;
    (is_alone && before.iter().any(|(_, rack, _)| **rack == node.rack)).then_some(joiner)
}

struct Join<'a> {
    state: State<'a>,
    targets: &'a [i64],
    joiner: u16,
    /// Spare partitions for each node of the joiner's rack, because whole tokens cannot share its load exactly.
    margin: i64,
}

impl Join<'_> {
    /// Applies the patterns while there is strain, and then fills the joiner.
    fn take(mut self, patterns: &[(i64, Pattern)]) -> Self {
        for (worth, pattern) in patterns {
            for at in scattered(self.state.owners().len(), 0) {
                if self.strain() == 0 || self.state.evaluations >= limits::PLACEMENT_EVALUATIONS_MAX {
                    break;
                }
                self.rewrite(at, pattern, *worth * 3 / 4);
            }
        }
        self.fill();
        self
    }

    /// Gives the joiner wasteful tokens until it is within the tolerance, for when its own rack has nothing left to give.
    fn top_up(mut self, rf: i64) -> Self {
        for at in scattered(self.state.owners().len(), 0) {
            if self.is_even(self.joiner) {
                break;
            }
            let (giver, before) = (self.state.owner(at), self.state.deviation(self.joiner));
            let moved = self.state.set(at, self.joiner).moved;
            let gained = (self.state.deviation(self.joiner) - before) / ONE;
            let are_others_even = (0..self.state.nodes()).all(|node| node == self.joiner || self.is_even(node));
            if gained <= 0 || moved > rf * gained || !are_others_even {
                self.state.set(at, giver);
            }
        }
        self
    }

    /// The owners, unless a load is outside the tolerance.
    fn if_even(&self) -> Option<Vec<u16>> {
        (0..self.state.nodes()).all(|node| self.is_even(node)).then(|| self.state.owners().to_vec())
    }

    fn is_even(&self, node: u16) -> bool {
        self.state.tokens(node) > 0 && self.state.deviation(node).abs() <= self.tolerance(node)
    }

    /// Gives the joiner tokens that cause no waste, always from the most overloaded node that has one.
    fn fill(&mut self) {
        let mut untried = vec![Vec::new(); self.targets.len()];
        for at in scattered(self.state.owners().len(), 0).filter(|at| self.state.owner(*at) != self.joiner) {
            untried[usize::from(self.state.owner(at))].push(at);
        }
        while self.state.deviation(self.joiner) < 0
            && let Some((giver, tokens)) = (0u16..)
                .zip(&mut untried)
                .filter(|(_, tokens)| !tokens.is_empty())
                .max_by_key(|(node, _)| self.state.relative_deviation(*node))
            && let Some(at) = tokens.pop()
        {
            let (before, drained) = (self.state.deviation(self.joiner), self.drained());
            let change = self.state.set(at, self.joiner);
            let is_wasteful = change.moved * ONE > self.state.deviation(self.joiner) - before;
            if is_wasteful || change.unevenness >= 0 || self.drained() > drained {
                self.state.set(at, giver);
            }
        }
    }

    /// The best pattern of each sampled place with its worth, the best first. Every run ends with the joiner.
    fn patterns(mut self) -> Vec<(i64, Pattern)> {
        let pattern = |code: usize| -> Pattern {
            let choice = |step: usize| [KEEP, None, Some(0), Some(2)][(code >> (2 * (RUN - 2 - step))) & 3];
            std::array::from_fn(|step| if step == RUN - 1 { None } else { choice(step) })
        };
        let mut found = Vec::new();
        for at in scattered(self.state.owners().len(), 0).take(SAMPLES) {
            let tried = (0..1 << (2 * (RUN - 1))).map(pattern).map(|it| (self.rewrite(at, &it, i64::MAX), it));
            found.extend(tried.filter(|(worth, _)| *worth > 0).min_by_key(|(worth, _)| Reverse(*worth)));
        }
        found.sort_by_key(|it| Reverse(*it));
        found.dedup();
        found
    }

    /// Applies a pattern to the tokens after `at`, and undoes it unless its worth exceeds `least`. Returns the worth: the strain
    /// removed for each wasted replica.
    fn rewrite(&mut self, at: usize, pattern: &Pattern, least: i64) -> i64 {
        let count = self.state.owners().len();
        let was: [u16; RUN + 2] = std::array::from_fn(|step| self.state.owner((at + step) % count));
        let (strain, drained, before) = (self.strain(), self.drained(), self.state.deviation(self.joiner));
        let run: [u16; RUN] = std::array::from_fn(|step| pattern[step].map_or(self.joiner, |by| was[step + by]));
        let waste = self.set_run(at + 1, &run) - (self.state.deviation(self.joiner) - before) / ONE;
        // A run without waste counts as a quarter of a replica.
        let worth = if self.drained() > drained { 0 } else { (strain - self.strain()) * 4 / (4 * waste).max(1) };
        if worth <= least {
            self.set_run(at + 1, &was[1..=RUN]);
        }
        worth
    }

    /// Returns the change in the number of moved replicas.
    fn set_run(&mut self, from: usize, owners: &[u16]) -> i64 {
        let count = self.state.owners().len();
        let set = |(at, &owner): (usize, &u16)| {
            if self.state.owner(at % count) == owner { 0 } else { self.state.set(at % count, owner).moved }
        };
        (from..).zip(owners).map(set).sum()
    }

    fn tolerance(&self, node: u16) -> i64 {
        self.targets[usize::from(node)] / 20
    }

    /// The load that old nodes lack to be within the tolerance.
    fn drained(&self) -> i64 {
        let old = (0..self.state.nodes()).filter(|node| *node != self.joiner);
        old.map(|node| (-self.state.deviation(node) - self.tolerance(node)).max(0)).sum()
    }

    /// The load that must cross racks: what the joiner's rack lacks, and what nodes of other racks are beyond the tolerance.
    fn strain(&self) -> i64 {
        let (mut lack, mut beyond) = (0, 0);
        for node in 0..self.state.nodes() {
            if self.state.rack(node) == self.state.rack(self.joiner) {
                lack += self.margin * ONE - self.state.deviation(node) - self.tolerance(node);
            } else {
                beyond += (self.state.deviation(node).abs() - self.tolerance(node)).max(0);
            }
        }
        lack.max(0) + beyond
    }
}
