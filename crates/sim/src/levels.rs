//! The owners that a consistency level asks for, in two data centres and while a key moves. Written down a second time
//! for the oracle, without the coordinator's code.

use crate::{
    oracle::{Expectation, KeyId, Oracle},
    run::{KEYSPACE, name_of},
    world::World,
};
use kula_lattice::Partition;
use kula_placement::{Mode, Phase, Ring};
use kula_types::{Consistency, NodeId, PartitionKey, Token};
use std::collections::BTreeMap;

/// Whether a retry is sure to be recognised. The memory of operations ends by the cluster's time, and fallbacks may have no
/// node in common. Nor have the local quorums of two data centres.
pub(crate) fn finds_earlier_attempt(world: &World, level: Consistency) -> bool {
    let is_local = level.required(1).is_none() && level != Consistency::EachQuorum;
    let has_fallbacks = world.plan.mode != Mode::Strict || level == Consistency::Any;
    world.plan.are_most_clocks_right() && !(has_fallbacks || (is_local && world.plan.has_two_datacentres()))
}

/// The fewest owners that a level asks for at any key of the clients' keyspace, before or after the transfer under way.
pub fn fewest_needed(ring: &Ring, level: Consistency) -> usize {
    let Some(settings) = ring.settings(&name_of(KEYSPACE)) else { return 1 };
    let mut copies = ring.rf_effective(settings);
    if ring.transfer.is_some() {
        copies = copies.min(u32::try_from(ring.owner_sets(settings, Token::MIN).after.len()).unwrap_or(u32::MAX));
    }
    level.required(copies).map_or(1, |need| usize::try_from(need).unwrap_or(1))
}

/// The demands of a level on the owners of one key, where one number does not say all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Demands {
    /// The ring version since which the key has these owners.
    owned_since: u64,
    each: Vec<Demand>,
    /// Name under which a run counts these judgements.
    pub event: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Demand {
    machines: Vec<usize>,
    need: usize,
}

/// A request for a key of the clients' keyspace, as its coordinator's node sees it.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    pub ring: &'a Ring,
    /// The coordinator's data centre.
    pub dc: &'a str,
    pub key: &'a PartitionKey,
    pub level: Consistency,
}

impl Demands {
    /// The demands of a request; None if any `fewest_needed` owners are enough, or if fallbacks may count.
    pub fn of(request: Request<'_>, machine_of: impl Fn(&NodeId) -> Option<usize>) -> Option<Demands> {
        let Request { ring, dc, key, level } = request;
        let settings = ring.settings(&name_of(KEYSPACE)).filter(|settings| settings.mode == Mode::Strict)?;
        let token = ring.token(key);
        let (sets, event) = match ring.phase(token) {
            _ if level == Consistency::Any => return None,
            Phase::Both { .. } => {
                let sets = ring.owner_sets(settings, token);
                (vec![sets.before, sets.after], "levels judged in both sets of owners")
            }
            _ if level.required(1).is_some() => return None,
            _ => (vec![ring.owners(settings, token).owners], "levels judged by data centre"),
        };
        let mut each = Vec::new();
        for owners in sets {
            let mut by_dc: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
            for owner in &owners {
                by_dc.entry(&ring.node(*owner)?.dc).or_default().push(machine_of(owner)?);
            }
            let majority = |machines: Vec<usize>| Demand { need: machines.len() / 2 + 1, machines };
            match level {
                Consistency::LocalOne => each.push(Demand { machines: by_dc.remove(dc).unwrap_or_default(), need: 1 }),
                Consistency::LocalQuorum => each.push(majority(by_dc.remove(dc).unwrap_or_default())),
                Consistency::EachQuorum => each.extend(by_dc.into_values().map(majority)),
                _ => {
                    let need = level.required(u32::try_from(owners.len()).ok()?)? as usize;
                    each.push(Demand { machines: by_dc.into_values().flatten().collect(), need });
                }
            }
        }
        Some(Demands { owned_since: ring.owned_since(token), each, event })
    }

    fn are_met_by(&self, has: impl Fn(usize) -> bool) -> bool {
        self.each.iter().all(|demand| demand.machines.iter().filter(|machine| has(**machine)).count() >= demand.need)
    }

    /// Checks that owners which meet the demands have had an acknowledged write durably, in one of its tries.
    pub fn judge_write(&self, oracle: &mut Oracle, operation: usize, key: &KeyId) {
        let Some(state) = oracle.keys.get(key) else { return };
        let mut tries = state.mutations.iter().filter(|sent| sent.operation == operation).peekable();
        // A delete that found nothing writes nothing.
        if tries.peek().is_some() && !tries.any(|sent| self.are_met_by(|owner| oracle.said(owner, key, &sent.delta))) {
            oracle.violated(format!("operation {operation} was acknowledged short of {:?}", self.each));
        }
    }

    /// Checks that some owners which meet the demands explain the answer of a read. `judge` gets the ledgers of those
    /// owners, and all of them count.
    pub fn judge_read(
        &self,
        expectation: &Expectation,
        mut judge: impl FnMut(&Expectation) -> Result<(), String>,
    ) -> Result<(), String> {
        let ledgers = &expectation.ledgers;
        let chosen = |mask: u32| (0..ledgers.len()).filter(move |index| mask >> index & 1 == 1).map(|at| &ledgers[at]);
        let mut why = String::new();
        for mask in 0..1 << ledgers.len() {
            if !self.are_met_by(|machine| chosen(mask).any(|(owner, _)| *owner == machine)) {
                continue;
            }
            let (ledgers, promised) = (chosen(mask).cloned().collect(), Partition::default());
            match judge(&Expectation { ledgers, promised, ..expectation.clone() }) {
                Ok(()) => return Ok(()),
                Err(because) if why.is_empty() => why = because,
                Err(_) => {}
            }
        }
        Err(format!("no owners that meet {:?} may have answered so. For example: {why}", self.each))
    }
}

impl World {
    /// The demands of a request that this machine's node plans now.
    pub(crate) fn demands(&self, machine: usize, key: &PartitionKey, level: Consistency) -> Option<Demands> {
        let process = self.machines[machine].process.as_ref()?;
        let request = Request { ring: &process.ring, dc: &process.me.dc, key, level };
        Demands::of(request, |node| self.by_machine.get(node).copied())
    }

    /// `fewest_needed` by the ring of this machine's node.
    pub(crate) fn fewest_needed(&self, machine: usize, level: Consistency) -> usize {
        self.machines[machine].process.as_ref().map_or(1, |process| fewest_needed(&process.ring, level))
    }
}
