//! Placement where each rack holds one copy: tokens change hands only within their rack.
//!
//! The order of the racks around the ring stays, so no replica of another rack moves, in keyspaces that place by rack and have up to one
//! copy for each. A node can therefore join or leave while another rack is down.

use super::{OldPlacement, carry_over, search::scattered, target::ONE};
use crate::{RingNode, walk::VACANT};
use std::{cmp::Reverse, collections::BTreeSet};

/// A node of the rack that is being placed. Loads and targets are in `ONE`.
struct Holder {
    node: u16,
    target: i64,
    /// Change of the target against the old ring.
    growth: i64,
    load: i64,
    /// Its partitions, each with the load that it brings.
    tokens: Vec<(usize, i64)>,
}

impl Holder {
    fn excess(&self) -> i64 {
        self.load - self.target
    }

    fn take(&mut self, token: (usize, i64)) {
        self.load += token.1;
        self.tokens.push(token);
    }
}

/// Places tokens like `place`, but only within racks. The nodes must be sorted by id. The result is None if there is
/// not one rack for each copy, if a node changes its rack, or if a rack's tokens are too coarse for even loads.
pub(super) fn within_racks(all: &[RingNode], old: OldPlacement<'_>) -> Option<Vec<u16>> {
    let (indexes, nodes): (Vec<u16>, Vec<&RingNode>) = (0u16..).zip(all).filter(|(_, node)| node.weight > 0).unzip();
    let old_owner = |partition: usize| &old.nodes[usize::from(old.owners[partition])];
    let count = old.owners.len();
    let racks: BTreeSet<&String> = nodes.iter().map(|node| &node.rack).collect();
    if racks.len() != old.rf as usize || racks != (0..count).map(|at| &old_owner(at).rack).collect() {
        return None;
    }
    let (mut owners, _) = carry_over(&nodes, old);
    for rack in racks {
        let share = |weight: u32, among: &[RingNode]| {
            let total: i64 = among.iter().filter(|node| node.rack == *rack).map(|node| i64::from(node.weight)).sum();
            count as i64 * ONE * i64::from(weight) / total
        };
        let holder = |(node, of): (u16, &&RingNode)| {
            let target = share(of.weight, all);
            let before =
                owners.iter().position(|owner| *owner == node).map_or(0, |at| share(old_owner(at).weight, old.nodes));
            Holder { node, target, growth: target - before, load: 0, tokens: Vec::new() }
        };
        let mut holders: Vec<Holder> = (0..).zip(&nodes).filter(|(_, node)| node.rack == *rack).map(holder).collect();
        let mut vacant = Vec::new();
        for partition in scattered(count, 0).filter(|at| old_owner(*at).rack == *rack) {
            // A token holds all partitions back to the previous token of its rack.
            let span = (1..=count).find(|back| old_owner((partition + count - back) % count).rack == *rack)?;
            let token = (partition, span as i64 * ONE);
            match owners[partition] {
                VACANT => vacant.push(token),
                owner => holders.iter_mut().find(|holder| holder.node == owner)?.take(token),
            }
        }
        share_out(&mut holders, vacant);
        // The tolerance is 5 %, or two tokens of the usual size.
        let is_even = |it: &Holder| it.excess().abs() <= (it.target / 20).max(2 * i64::from(old.rf) * ONE);
        for holder in holders {
            if holder.tokens.is_empty() || (holder.growth != 0 && !is_even(&holder)) {
                return None;
            }
            holder.tokens.iter().for_each(|(partition, _)| owners[*partition] = holder.node);
        }
    }
    Some(owners.into_iter().map(|owner| indexes[usize::from(owner)]).collect())
}

/// Gives the vacant tokens to the least loaded nodes, and then tokens of nodes whose share falls to those whose share grows.
fn share_out(holders: &mut [Holder], mut vacant: Vec<(usize, i64)>) {
    vacant.sort_by_key(|(_, load)| Reverse(*load));
    for token in vacant {
        holders.iter_mut().min_by_key(|holder| holder.excess()).into_iter().for_each(|holder| holder.take(token));
    }
    let (mut takers, mut givers): (Vec<_>, Vec<_>) =
        holders.iter_mut().filter(|holder| holder.growth != 0).partition(|holder| holder.growth > 0);
    while let Some(taker) = takers.iter_mut().min_by_key(|it| it.excess())
        && let Some(giver) = givers.iter_mut().filter(|it| it.tokens.len() > 1).max_by_key(|it| it.excess())
        && let Some(at) = giver.tokens.iter().rposition(|(_, load)| *load < giver.excess() - taker.excess())
    {
        let token = giver.tokens.remove(at);
        giver.load -= token.1;
        taker.take(token);
    }
}
