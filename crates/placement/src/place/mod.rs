//! Placement: computes the owners of a data centre's partitions from its nodes, weights, racks and the old ring
//! (`docs/mechanism/placement.md`).
//!
//! Placement is a pure function in integers, so equal inputs give equal owners on every machine, in whatever order the
//! nodes are listed. It keeps loads near their targets, puts two replicas into one rack only if there are too few
//! racks, moves little more than necessary, and gives every node with weight a token. The page has measurements.
//!
//! At the limit of evaluations it stops with a valid ring that is less even.

mod join;
mod racks;
mod search;
mod seed;
mod state;
mod target;
#[cfg(test)]
mod tests;

use crate::{
    Partitions, RingNode,
    walk::{Circle, VACANT},
};
use kula_types::NodeId;
use search::Search;
use state::State;
use std::collections::{BTreeMap, BTreeSet};
use target::Member;

/// The current placement, against which movement is measured.
#[derive(Clone, Copy, Debug)]
pub struct OldPlacement<'a> {
    /// The nodes of that ring, with their weights and racks at that time.
    pub nodes: &'a [RingNode],
    /// The owner of each partition, an index into `nodes`.
    pub owners: &'a [u16],
    /// The replication factor for which it was balanced.
    pub rf: u32,
}

/// The reason why no valid placement exists.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    #[error("{nodes} nodes with weight cannot each own one of {partitions} partitions; double the partitions first")]
    TooFewPartitions { nodes: usize, partitions: u32 },
}

/// Returns the owner of each partition, an index into `nodes`, or nothing if no node has weight. Balances the loads for
/// the replication factor `rf`. An old placement with another number of partitions is ignored.
pub fn place(
    nodes: &[RingNode],
    partitions: Partitions,
    rf: u32,
    old: Option<OldPlacement<'_>>,
) -> Result<Vec<u16>, PlacementError> {
    let mut weighted: Vec<usize> = (0..nodes.len()).filter(|&index| nodes[index].weight > 0).collect();
    weighted.sort_by_key(|&index| nodes[index].id);
    let count = partitions.count() as usize;
    if weighted.is_empty() {
        return Ok(Vec::new());
    }
    if weighted.len() > count || weighted.len() >= usize::from(VACANT) {
        return Err(PlacementError::TooFewPartitions { nodes: weighted.len(), partitions: partitions.count() });
    }
    let sorted: Vec<&RingNode> = weighted.iter().map(|&index| &nodes[index]).collect();
    let (owners, _) = place_sorted(&sorted, count, rf as usize, old.filter(|old| old.owners.len() == count));
    let index_of = |owner: u16| u16::try_from(weighted[usize::from(owner)]).unwrap_or(VACANT);
    Ok(owners.into_iter().map(index_of).collect())
}

/// The plans that keep a change within its rack as far as balance allows. As `place`, for nodes that are
/// sorted by id. None if `place` decides.
pub(crate) fn within_racks(nodes: &[RingNode], old: OldPlacement<'_>) -> Option<Vec<u16>> {
    racks::within_racks(nodes, old).or_else(|| join::join(nodes, old))
}

/// Returns the owners, as indexes into `nodes`, and the number of evaluated changes. `nodes` are sorted by id and all
/// have weight.
fn place_sorted(nodes: &[&RingNode], partitions: usize, rf: usize, old: Option<OldPlacement<'_>>) -> (Vec<u16>, u64) {
    let (members, racks) = members_of(nodes);
    let targets = target::targets(&members, racks, rf, partitions);
    // If there are no more nodes than copies, each node has all keys, and a change of owners moves nothing.
    let old = old.filter(|_| nodes.len() > rf);
    // In a ring of fewer nodes than copies each node holds all keys, so a fresh placement moves nothing to them. The search
    // cannot start from that ring: no single change takes a replica away from such a node.
    let old = old.filter(|old| old.nodes.iter().filter(|node| node.weight > 0).count() >= rf);
    let (mut owners, held) = match old {
        None => (vec![VACANT; partitions], Vec::new()),
        Some(old) => carry_over(nodes, old),
    };
    seed::seed(&mut owners, &members, racks, &targets, old.is_none());
    let state = State::new(owners, &members, racks, rf.min(nodes.len()), &targets, held);
    Search::new(state, old.is_none()).run()
}

/// Returns the weight and rack number of each node, and the number of racks.
fn members_of(nodes: &[&RingNode]) -> (Vec<Member>, usize) {
    let names: BTreeSet<&str> = nodes.iter().map(|node| node.rack.as_str()).collect();
    let numbers: BTreeMap<&str, u16> = names.into_iter().zip(0..).collect();
    let members: Vec<Member> =
        nodes.iter().map(|node| Member { weight: node.weight, rack: numbers[node.rack.as_str()] }).collect();
    (members, numbers.len())
}

/// Returns the old owners that are still members, and the old replicas of each partition, as new indexes. A new node
/// takes the tokens of a removed one of the same rack and weight.
fn carry_over(nodes: &[&RingNode], old: OldPlacement<'_>) -> (Vec<u16>, Vec<Vec<u16>>) {
    let index_of =
        |id: NodeId| nodes.binary_search_by_key(&id, |node| node.id).ok().and_then(|index| u16::try_from(index).ok());
    let mut heirs: Vec<u16> = old.nodes.iter().map(|node| index_of(node.id).unwrap_or(VACANT)).collect();
    let known: BTreeSet<NodeId> = old.nodes.iter().map(|node| node.id).collect();
    let mut new: Vec<&&RingNode> = nodes.iter().filter(|node| !known.contains(&node.id)).collect();
    let mut gone: Vec<usize> = (0..heirs.len()).filter(|&index| heirs[index] == VACANT).collect();
    gone.sort_by_key(|&index| old.nodes[index].id);
    for index in gone {
        let left = &old.nodes[index];
        if let Some(at) = new.iter().position(|node| node.rack == left.rack && node.weight == left.weight) {
            heirs[index] = index_of(new.remove(at).id).unwrap_or(VACANT);
        }
    }
    let owners = old.owners.iter().map(|&owner| heirs[usize::from(owner)]).collect();
    let racks: Vec<&str> = old.nodes.iter().map(|node| node.rack.as_str()).collect();
    let circle = Circle::new(old.owners.to_vec(), &racks);
    let still_here = |node: u16| index_of(old.nodes[usize::from(node)].id);
    let held = |partition| circle.walk(partition, old.rf as usize).into_iter().filter_map(still_here).collect();
    (owners, (0..old.owners.len()).map(held).collect())
}
