//! The nodes of a search that asks each node once, for the whole range.
//!
//! A ring with more nodes than replicas has hundreds of runs, and a search of a view or of codes costs about as much for one
//! run as for all. A node's best candidates include its best of each run, so R owners of each run have still told all that
//! counts. Data that a node has left of other runs only adds stale candidates.

use super::run::{OwnerRange, Run, State, owner_range};
use crate::level::LevelRule;
use kula_types::{NodeId, Token};
use std::ops::RangeInclusive;

/// A set of the cover's nodes, with one bit for each.
type Nodes = u64;

pub(super) struct Cover {
    /// The coordinator, and all owners within the range.
    nodes: Vec<NodeId>,
    /// The owners of each run, and the number of them that must answer.
    runs: Vec<(Nodes, u32)>,
}

impl Cover {
    /// The cover of a range; None above 64 nodes, the coordinator included, because all their answers are held at once.
    pub fn plan(rule: LevelRule<'_>, tokens: RangeInclusive<Token>) -> Option<Cover> {
        // The coordinator comes first, so that it is chosen wherever it is an owner.
        let (mut cover, mut from) = (Cover { nodes: vec![rule.me], runs: Vec::new() }, *tokens.start());
        loop {
            let OwnerRange { through, owners, need } = owner_range(rule, from, usize::MAX).ok()?;
            let mut own = 0;
            for owner in owners {
                let known = cover.nodes.iter().position(|node| *node == owner);
                own |= Nodes::checked_shl(1, u32::try_from(known.unwrap_or(cover.nodes.len())).ok()?)?;
                cover.nodes.extend(known.is_none().then_some(owner));
            }
            cover.runs.push((own, need));
            if through >= *tokens.end() {
                return Some(cover);
            }
            from = Token(through.0 + 1);
        }
    }

    fn set(&self, has: impl Fn(NodeId) -> bool) -> Nodes {
        self.nodes.iter().enumerate().filter(|(_, node)| has(**node)).map(|(bit, _)| 1 << bit).sum()
    }

    fn members(&self, set: Nodes) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().enumerate().filter(move |(bit, _)| set >> bit & 1 == 1).map(|(_, node)| *node)
    }

    /// The owners within reach, and the number of the first ones that are enough. None if all of them are not.
    pub fn choose(&self, reaches: impl Fn(NodeId) -> bool) -> Option<(Vec<NodeId>, u32)> {
        let (reached, mut chosen, mut all): (_, Nodes, Nodes) = (self.set(reaches), 0, 0);
        for (owners, need) in &self.runs {
            all |= owners & reached;
            while (chosen & owners).count_ones() < *need {
                let left = Some(owners & reached & !chosen).filter(|left| *left != 0)?;
                chosen |= 1 << left.trailing_zeros();
            }
        }
        Some((self.members(chosen).chain(self.members(all & !chosen)).collect(), chosen.count_ones()))
    }

    /// For each run, its owners that are in such a state, and the number that it needs.
    fn counts(&self, run: &Run, counts: impl Fn(&State) -> bool) -> impl Iterator<Item = (u32, u32)> {
        let set = self.set(|node| run.parts.iter().any(|part| part.node == node && counts(&part.state)));
        self.runs.iter().map(move |(owners, need)| ((owners & set).count_ones(), *need))
    }

    pub fn is_answered(&self, run: &Run) -> bool {
        self.counts(run, |state| matches!(state, State::Page(_))).all(|(count, need)| count >= need)
    }

    /// Whether the answers that are here or under way are enough.
    pub fn is_asked(&self, run: &Run) -> bool {
        self.counts(run, |state| matches!(state, State::Page(_) | State::Waiting)).all(|(count, need)| count >= need)
    }

    /// The answers of the run that has the fewest.
    pub fn acked(&self, run: &Run) -> u32 {
        self.counts(run, |state| matches!(state, State::Page(_))).map(|(count, _)| count).min().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests;
