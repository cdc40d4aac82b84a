//! The nodes of a search that asks each node once, for the whole range.
//!
//! A ring with more nodes than replicas has hundreds of runs, and a search of a view or of codes costs about as much for one
//! run as for all. A node's best candidates include its best of each run, so R owners of each run have still told all that
//! counts. What it has left of other runs only adds stale candidates.

use super::run::{OwnerRange, owner_range};
use crate::{level::LevelRule, limits};
use kula_types::{NodeId, Token};
use std::ops::RangeInclusive;

/// Usable nodes among which each token has the owners that its level needs. None if there are not enough, or too many.
pub(super) fn cover(
    rule: LevelRule<'_>,
    tokens: RangeInclusive<Token>,
    is_usable: impl Fn(NodeId) -> bool,
) -> Option<Vec<NodeId>> {
    let (mut nodes, mut from) = (Vec::new(), *tokens.start());
    loop {
        let OwnerRange { through, mut owners, need } = owner_range(rule, from, usize::MAX).ok()?;
        let is_last = through >= *tokens.end();
        owners.retain(|node| is_usable(*node));
        owners.sort_by_key(|node| (!nodes.contains(node), *node != rule.me));
        for node in owners.get(..need as usize)? {
            if !nodes.contains(node) {
                nodes.push(*node);
            }
        }
        if is_last || nodes.len() > limits::COVER_NODES_MAX {
            return (nodes.len() <= limits::COVER_NODES_MAX).then_some(nodes);
        }
        from = Token(through.0 + 1);
    }
}

#[cfg(test)]
mod tests;
