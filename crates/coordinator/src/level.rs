//! Whether enough owners of a key served a request.
//!
//! Most levels ask for a number of all owners. `local_one` and `local_quorum` count those in the coordinator's data centre,
//! `each_quorum` those of each. While the key's partition is being moved there are two sets of owners, those of before and
//! those of after, and the level must be met in both (`docs/mechanism/streaming.md`).

use crate::error::CoordinatorError;
use kula_fault::{Mutant, planted};
use kula_placement::{KeyspaceSettings, PreferenceList, Ring};
use kula_types::{Consistency, NodeId};
use std::collections::BTreeMap;

/// The number of owners that must serve a request.
#[derive(Debug)]
pub(crate) struct Level {
    /// Number of owners that must serve. The larger one, if there are two sets of them.
    pub need: u32,
    /// The demands on each set of owners. Empty if any `need` of all owners are enough.
    sets: Vec<Vec<Demand>>,
}

/// The inputs from which the level of any token follows.
#[derive(Clone, Copy)]
pub(crate) struct LevelRule<'a> {
    pub ring: &'a Ring,
    /// The coordinator's node, whose data centre is the local one.
    pub me: NodeId,
    pub settings: &'a KeyspaceSettings,
    pub consistency: Consistency,
}

/// A set of owners, and the number of them that must serve.
#[derive(Clone, Debug)]
struct Demand {
    owners: Vec<NodeId>,
    need: u32,
}

impl Demand {
    fn lacks(&self, served: impl Iterator<Item = NodeId>) -> u32 {
        self.need.saturating_sub(count(served.filter(|node| self.owners.contains(node)).count()))
    }
}

impl Level {
    pub fn new(rule: LevelRule<'_>, list: &PreferenceList) -> Result<Level, CoordinatorError> {
        if list.sets.is_none()
            && let Some(need) = required(rule.settings, simplified(rule, &list.owners), list.owners.len())?
        {
            return Ok(Level { need, sets: Vec::new() });
        }
        let mut sets = match &list.sets {
            None => vec![&list.owners],
            Some(sets) => vec![&sets.before, &sets.after],
        };
        if planted(Mutant::NewOwnersNotCounted) {
            sets.truncate(1);
        }
        if planted(Mutant::OldOwnersNotCounted) {
            sets.drain(..sets.len() - 1);
        }
        let sets = sets.into_iter().map(|owners| demands(rule, owners));
        let sets = sets.collect::<Result<Vec<_>, _>>()?;
        let need = sets.iter().map(|demands| demands.iter().map(|demand| demand.need).sum()).max();
        Ok(Level { need: need.unwrap_or(1), sets })
    }

    /// Number of nodes that served, to be compared with `need`. It reaches `need` only if the level is met in each set.
    /// `served` are the owners that served, themselves or by a fallback.
    pub fn tally(&self, served: impl Iterator<Item = NodeId> + Clone) -> u32 {
        let all = count(served.clone().count());
        match self.sets.iter().map(|set| lacks(set, &served)).max() {
            None => all,
            Some(0) => all.max(self.need),
            Some(lacking) => self.need.saturating_sub(lacking),
        }
    }

    /// As `tally`, but it reaches `need` already if the level is met in one of the sets. So is what was acknowledged before
    /// the key began to move.
    pub fn tally_of_one_set(&self, served: impl Iterator<Item = NodeId> + Clone) -> u32 {
        match self.sets.iter().map(|set| lacks(set, &served)).min() {
            None => count(served.count()),
            Some(lacking) => self.need.saturating_sub(lacking),
        }
    }

    /// Sets of the key's `owners`, each with the number of them that must serve. The level is met if all of these are.
    pub fn demands<'a>(&'a self, owners: &'a [NodeId]) -> impl Iterator<Item = (&'a [NodeId], u32)> {
        let of_all = self.sets.iter().all(Vec::is_empty).then_some((owners, self.need));
        self.sets.iter().flatten().map(|demand| (&demand.owners[..], demand.need)).chain(of_all)
    }

    /// Whether the answer of an owner helps to meet the level. At local levels that of another data centre does not.
    pub fn counts(&self, node: NodeId) -> bool {
        self.sets.is_empty() || self.sets.iter().flatten().any(|demand| demand.owners.contains(&node))
    }

    /// Whether any two requests at this level share an owner.
    pub fn meets_itself(&self, owners: u32) -> bool {
        let is_majority = |demand: &Demand| 2 * demand.need > count(demand.owners.len());
        let is_met = |set: &Vec<Demand>| set.iter().any(is_majority);
        if self.sets.is_empty() { 2 * self.need > owners } else { self.sets.iter().all(is_met) }
    }

    /// Whether an owner counts in each set.
    pub fn is_in_all_sets(&self, node: NodeId) -> bool {
        self.sets.iter().all(|set| set.iter().any(|demand| demand.owners.contains(&node)))
    }
}

/// The level without regard to data centres, if all owners are in the coordinator's.
fn simplified(LevelRule { ring, me, consistency, .. }: LevelRule<'_>, owners: &[NodeId]) -> Consistency {
    let dc_of = |node: NodeId| ring.node(node).map(|node| &node.dc);
    let are_local = |own| !owners.is_empty() && owners.iter().all(|owner| dc_of(*owner) == own);
    match consistency {
        Consistency::LocalOne if are_local(dc_of(me)) => Consistency::One,
        Consistency::LocalQuorum | Consistency::EachQuorum if are_local(dc_of(me)) => Consistency::Quorum,
        other => other,
    }
}

fn lacks(set: &[Demand], served: &(impl Iterator<Item = NodeId> + Clone)) -> u32 {
    set.iter().map(|demand| demand.lacks(served.clone())).sum()
}

fn count(nodes: usize) -> u32 {
    u32::try_from(nodes).unwrap_or(u32::MAX)
}

/// Number of owners that the level asks for, out of those that count; None if it asks for owners of certain data
/// centres.
fn required(
    settings: &KeyspaceSettings,
    consistency: Consistency,
    owners: usize,
) -> Result<Option<u32>, CoordinatorError> {
    match consistency {
        Consistency::Exactly(n) if u32::from(n) > settings.rf => {
            Err(CoordinatorError::LevelNotAllowed { n: u32::from(n), rf: settings.rf })
        }
        Consistency::Any => Ok(Some(1)),
        level => Ok(level.required(count(owners))),
    }
}

/// The level's demands on these owners.
fn demands(rule: LevelRule<'_>, owners: &[NodeId]) -> Result<Vec<Demand>, CoordinatorError> {
    let LevelRule { ring, me, settings, consistency } = rule;
    if let Some(need) = required(settings, consistency, owners.len())? {
        return Ok(vec![Demand { owners: owners.to_vec(), need }]);
    }
    let dc_of = |node: NodeId| ring.node(node).map(|node| node.dc.as_str()).unwrap_or_default();
    let mut by_dc: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    owners.iter().for_each(|owner| by_dc.entry(dc_of(*owner)).or_default().push(*owner));
    let majority = |owners: Vec<NodeId>| Demand { need: count(owners.len()) / 2 + 1, owners };
    if planted(Mutant::EachQuorumIsQuorum) && consistency == Consistency::EachQuorum {
        return Ok(vec![majority(owners.to_vec())]);
    }
    if planted(Mutant::LocalLevelOfAnyDatacentre) && consistency == Consistency::LocalQuorum {
        return Ok(vec![Demand { owners: owners.to_vec(), need: 2 }]);
    }
    Ok(match consistency {
        Consistency::EachQuorum => by_dc.into_values().map(majority).collect(),
        level => {
            // A data centre without a copy cannot serve the request by itself.
            let local = by_dc.remove(dc_of(me)).unwrap_or_default();
            vec![if level == Consistency::LocalOne { Demand { owners: local, need: 1 } } else { majority(local) }]
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use kula_placement::{OwnerSets, ReadRepair};

    fn nodes(numbers: &[usize]) -> Vec<NodeId> {
        numbers.iter().map(|number| fixture::node(*number)).collect()
    }

    fn level(consistency: Consistency, before: &[usize], after: &[usize]) -> Level {
        let sets = OwnerSets { before: nodes(before), after: nodes(after) };
        let list = PreferenceList { owners: nodes(before), fallbacks: Vec::new(), sets: Some(sets) };
        level_of(&fixture::ring(1, 5, 3, ReadRepair::Blocking), consistency, &list)
    }

    fn level_of(ring: &Ring, consistency: Consistency, list: &PreferenceList) -> Level {
        let settings = &KeyspaceSettings::default();
        Level::new(LevelRule { ring, me: fixture::node(1), settings, consistency }, list).unwrap()
    }

    #[test]
    fn local_levels_count_the_coordinators_data_centre_and_each_quorum_all() {
        let ring = fixture::two_datacentres();
        let list = PreferenceList { owners: nodes(&[1, 2, 3, 4, 5, 6]), fallbacks: Vec::new(), sets: None };
        let is_met = |level: Consistency, served: &[usize]| {
            let level = level_of(&ring, level, &list);
            level.tally(nodes(served).into_iter()) >= level.need
        };
        assert!(is_met(Consistency::LocalOne, &[3]) && !is_met(Consistency::LocalOne, &[4, 5, 6]));
        assert!(is_met(Consistency::LocalQuorum, &[1, 3]) && !is_met(Consistency::LocalQuorum, &[1, 4, 5, 6]));
        assert!(is_met(Consistency::EachQuorum, &[1, 2, 4, 5]) && !is_met(Consistency::EachQuorum, &[1, 2, 3, 4]));
        assert!(is_met(Consistency::Quorum, &[1, 2, 3, 4]) && !is_met(Consistency::Quorum, &[1, 2, 3]));
    }

    #[test]
    fn a_level_is_met_in_each_set_of_owners() {
        let is_met = |level: &Level, served: &[usize]| level.tally(nodes(served).into_iter()) >= level.need;
        let one_moves = level(Consistency::Quorum, &[1, 2, 3], &[1, 2, 4]);
        assert!(is_met(&one_moves, &[1, 2]) && is_met(&one_moves, &[1, 3, 4]) && is_met(&one_moves, &[2, 3, 4]));
        assert!(!is_met(&one_moves, &[1, 3]) && !is_met(&one_moves, &[3, 4]) && !is_met(&one_moves, &[1, 4]));
        let grows = level(Consistency::Quorum, &[1], &[1, 2, 3]);
        assert!(is_met(&grows, &[1, 3]) && !is_met(&grows, &[1]) && !is_met(&grows, &[2, 3]));
        let shrinks = level(Consistency::All, &[1, 2, 3], &[2]);
        assert!(is_met(&shrinks, &[1, 2, 3]) && !is_met(&shrinks, &[2, 3]));
        assert!(grows.demands(&[]).eq([(&nodes(&[1])[..], 1), (&nodes(&[1, 2, 3])[..], 2)]));
        assert!(one_moves.meets_itself(4) && !level(Consistency::One, &[1, 2, 3], &[1, 2, 4]).meets_itself(4));
    }

    #[test]
    fn a_simplified_level_counts_as_its_demands_do() {
        let (ring, settings) = (&fixture::two_datacentres(), &KeyspaceSettings::default());
        let subset = |bits: usize| (1..=6).filter(move |node| (bits >> (node - 1)) & 1 == 1).map(fixture::node);
        for consistency in [Consistency::LocalOne, Consistency::LocalQuorum, Consistency::EachQuorum] {
            for owners in 0..64 {
                let list = PreferenceList { owners: subset(owners).collect(), fallbacks: Vec::new(), sets: None };
                let (level, rf) = (level_of(ring, consistency, &list), count(list.owners.len()));
                let set =
                    demands(LevelRule { ring, me: fixture::node(1), settings, consistency }, &list.owners).unwrap();
                let full = Level { need: set.iter().map(|demand| demand.need).sum(), sets: vec![set] };
                assert_eq!(level.sets.is_empty(), (1..8).contains(&owners));
                assert_eq!((level.need, level.meets_itself(rf)), (full.need, full.meets_itself(rf)));
                for served in (0..64).map(|served| subset(served & owners)) {
                    assert_eq!(level.tally(served.clone()), full.tally(served.clone()));
                    assert_eq!(level.tally_of_one_set(served.clone()).min(level.need), full.tally_of_one_set(served));
                }
            }
        }
    }
}
