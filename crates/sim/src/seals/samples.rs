//! The rules of a seal by token, judged at sample tokens. The oracle asks a table only for its values at one token, and keeps
//! their history itself, so it shares no arithmetic of ranges with the nodes.

use crate::{
    time::{Micros, micros},
    world::World,
};
use kula_placement::Ring;
use kula_schema::Table;
use kula_types::{Horizon, NodeId, Seal, Token};
use std::collections::BTreeMap;

/// The last and the first tokens of 64ths of the ring, in turn: a border that is off by one shows there.
pub fn tokens() -> impl Iterator<Item = Token> {
    (0..64u64).map(|part| Token::from_unsigned((part << 58) - part % 2))
}

/// The history of one token of a table.
#[derive(Default)]
pub struct Sample {
    /// The latest seal that any member has had.
    pub highest: Seal,
    /// The latest epoch that any member has purged.
    pub purged: u32,
    /// The highest fence that each node has had.
    fences: BTreeMap<NodeId, Option<Horizon>>,
    /// By epoch: the horizon, and the ring version of the node that had it first.
    opened: BTreeMap<u32, (Horizon, u64)>,
    /// By epoch: the time of the first fence. Tombstones of earlier epochs may have been made until then.
    fenced_at: BTreeMap<u32, Micros>,
}

/// The phases that a node's schema has taken further than any before.
#[derive(Debug, Default, PartialEq, Eq)]
struct Advance {
    /// The horizon, and the ring version under which it was opened.
    sealed: Option<(Horizon, u64)>,
    /// The age of the youngest tombstone that may now be purged.
    purged_after: Option<Micros>,
}

/// A node's state of one token.
struct Seen {
    node: NodeId,
    ring_version: u64,
    seal: Seal,
    purged: u32,
}

impl Sample {
    fn see(&mut self, now: Micros, Seen { node, ring_version, seal, purged }: Seen) -> Result<Advance, String> {
        if seal.sealed > seal.fenced || seal.fenced > seal.opened || purged > seal.sealed.map_or(0, |it| it.epoch) {
            return Err(format!("has phases out of order: {seal:?}, purged below epoch {purged}"));
        }
        for horizon in [seal.opened, seal.fenced, seal.sealed].into_iter().flatten() {
            let (first, _) = self.opened.entry(horizon.epoch).or_insert((horizon, ring_version));
            if *first != horizon {
                return Err(format!("has {horizon:?}, and another node had {first:?}"));
            }
        }
        if let Some(fenced) = seal.fenced {
            self.fenced_at.entry(fenced.epoch).or_insert(now);
        }
        let fence = self.fences.entry(node).or_default();
        *fence = seal.fenced.max(*fence);
        let advance = Advance {
            sealed: seal.sealed.filter(|_| seal.sealed > self.highest.sealed).map(|it| self.opened[&it.epoch]),
            purged_after: self
                .fenced_at
                .range(purged..)
                .next()
                .filter(|_| purged > self.purged)
                .map(|(_, at)| now - at),
        };
        self.highest.join(seal);
        self.purged = self.purged.max(purged);
        Ok(advance)
    }
}

/// A node has this table now.
pub(super) fn judge(world: &mut World, node: NodeId, ring: &Ring, table: &Table) -> Result<(), String> {
    let (mut is_sealed, mut is_purged) = (false, false);
    for token in tokens() {
        let purged = table.purged_at(token).map_or(0, |purged| purged.epoch);
        let seen = Seen { node, ring_version: ring.version, seal: table.seal_at(token), purged };
        let at = |why: String| format!("{why}, in {} at {token:?}", table.name);
        let advance =
            world.oracle.seals.samples.entry((table.id, token)).or_default().see(world.now, seen).map_err(at)?;
        if let Some((sealed, since)) = advance.sealed.filter(|it| !had_all_owners(world, ring, table, token, *it)) {
            return Err(at(format!("seals {sealed:?} of ring {since} without one of the owners")));
        }
        if let Some(age) = advance.purged_after.filter(|age| is_within_grace(world, table, *age)) {
            return Err(at(format!("purges below epoch {purged} within the grace, {age} us after its fence")));
        }
        is_sealed |= advance.sealed.is_some();
        is_purged |= advance.purged_after.is_some();
    }
    if is_sealed {
        count(world, ring, table, is_purged);
    }
    Ok(())
}

/// Whether all owners have had the fence, under one of the rings since the round opened. A slow leader may publish a seal
/// after the range has moved on.
fn had_all_owners(world: &World, ring: &Ring, table: &Table, token: Token, (sealed, since): (Horizon, u64)) -> bool {
    let fences = &world.oracle.seals.samples[&(table.id, token)].fences;
    let had_fence = |owner: &NodeId| fences.get(owner).is_some_and(|fence| *fence >= Some(sealed));
    let owners = |ring: &Ring| super::settled_owners(ring, &table.keyspace, token);
    // A single node makes its first ring at its start, and does not publish it.
    world.moves.rings_since(since).chain([ring]).filter_map(owners).any(|owners| owners.iter().all(had_fence))
}

fn is_within_grace(world: &World, table: &Table, age: Micros) -> bool {
    table.takes_timestamps() && age < micros(table.options.grace()) && world.plan.are_most_clocks_right()
}

fn count(world: &mut World, ring: &Ring, table: &Table, is_purged: bool) {
    let epochs = Vec::from_iter(tokens().map(|token| table.seal_at(token).sealed.map_or(0, |sealed| sealed.epoch)));
    let is_partial = epochs.iter().min() != epochs.iter().max();
    let has_absent = is_partial && ring.nodes.iter().any(|member| world.is_absent(member.id));
    let events = [
        ("tables sealed", true),
        ("ranges sealed beside an absent member", has_absent),
        ("ranges purged beside an absent member", has_absent && is_purged),
        ("ranges sealed during a transfer", ring.transfer.is_some()),
        ("buckets and typed tables sealed in part", is_partial && !table.takes_timestamps()),
    ];
    events.into_iter().filter(|(_, has_happened)| *has_happened).for_each(|(event, _)| world.trace.count(event));
    world.trace.line(world.now, || {
        let share = |epoch| (epoch, epochs.iter().filter(|other| *other == epoch).count());
        format!("{} is sealed; 64ths by epoch: {:?}", table.name, BTreeMap::from_iter(epochs.iter().map(share)))
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::stamp;

    fn sealed(epoch: u32, date: i64, purged: u32) -> Seen {
        let horizon = Some(Horizon { epoch, date: stamp(date) });
        let seal = Seal { opened: horizon, fenced: horizon, sealed: horizon, given_up: None };
        Seen { node: NodeId(uuid::Uuid::nil()), ring_version: 1, seal, purged }
    }

    #[test]
    fn the_grace_of_a_held_token_runs_from_its_own_fence() {
        let mut sample = Sample::default();
        sample.see(10, sealed(1, 1, 0)).unwrap();
        assert_eq!(sample.see(90, sealed(9, 9, 1)).unwrap().purged_after, Some(80));
        assert_eq!(sample.see(91, sealed(9, 9, 5)).unwrap().purged_after, Some(1));
        assert_eq!(sample.see(92, sealed(1, 1, 0)), Ok(Advance::default()));
    }

    #[test]
    fn a_second_date_for_an_epoch_and_a_purge_above_the_seal_are_violations() {
        let mut sample = Sample::default();
        let seen = [sealed(1, 1, 1), sealed(1, 2, 1), sealed(2, 2, 3)];
        assert_eq!(seen.map(|seen| sample.see(0, seen).is_ok()), [true, false, false]);
    }
}
