//! Judges transfers: when a key goes to its new owners, each of them holds what the owner before it held when the new one began
//! to get all writes.

use crate::{oracle::KeyId, world::World};
use kula_lattice::{Join, Partition};
use kula_placement::{Phase, Ring};
use kula_storage::SyncMode;
use kula_types::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The data that new owners must have, by key and node. A machine whose disk was lost has had two nodes.
#[derive(Default)]
pub struct Moves {
    /// The rings that nodes have had, by ascending version.
    rings: Vec<Arc<Ring>>,
    owed: BTreeMap<(KeyId, NodeId), Owed>,
    /// The latest ring under which a step was proposed without each node.
    excused: BTreeMap<NodeId, u64>,
}

struct Owed {
    /// As in `Phase::Both`.
    since: u64,
    content: Partition,
    /// Machines that held it.
    sources: Vec<usize>,
}

impl Moves {
    /// The latest ring that any node has.
    pub fn ring(&self) -> Option<&Arc<Ring>> {
        self.rings.last()
    }

    /// The rings from this version on, the latest first.
    pub fn rings_since(&self, version: u64) -> impl Iterator<Item = &Ring> {
        self.rings.iter().rev().map(Arc::as_ref).take_while(move |ring| ring.version >= version)
    }

    pub fn excuse(&mut self, node: NodeId, ring_version: u64) {
        let latest = self.excused.entry(node).or_default();
        *latest = ring_version.max(*latest);
    }

    /// Expects nothing more of these keys: a disk has lost some of their data.
    pub fn forget(&mut self, keys: &[KeyId]) {
        self.owed.retain(|(key, _), _| !keys.contains(key));
    }
}

/// A node has this ring, which may be new.
pub fn ring_changed(world: &mut World, ring: &Arc<Ring>) {
    if world.moves.ring().is_some_and(|known| known.version >= ring.version) {
        return;
    }
    let before = world.moves.ring().cloned();
    world.moves.rings.push(Arc::clone(ring));
    if let Some(before) = before {
        crate::members::events_between(&before, ring).for_each(|event| world.trace.count(event));
        if before.transfer.is_some() && ring.transfer.is_none() && world.machines.iter().any(|it| it.is_kept_off) {
            world.trace.count("transfers ended beside absent members");
        }
    }
    let is_over =
        |(key, _): &(KeyId, NodeId), owed: &Owed| ring.phase(ring.token(&key.1)) != Phase::Both { since: owed.since };
    let over: BTreeMap<(KeyId, NodeId), Owed> = world.moves.owed.extract_if(.., |at, owed| is_over(at, owed)).collect();
    let wrong: Vec<String> =
        over.iter().filter_map(|((key, node), owed)| lacking(world, ring, key, *node, owed)).collect();
    wrong.into_iter().for_each(|what| world.oracle.violated(what));
    forget_forfeited(world, ring);
    begin(world, ring);
}

/// The plan names the only copies that it takes to a lost member, and the operator has accepted their loss.
fn forget_forfeited(world: &mut World, ring: &Ring) {
    if world.plan.rf > 1 {
        return;
    }
    let ranges = ring.ranges_of(&ring.forfeited_partitions());
    let is_forfeited = |key: &&KeyId| ranges.iter().any(|range| range.contains(ring.token(&key.1)));
    for key in Vec::from_iter(world.oracle.keys.keys().filter(is_forfeited).cloned()) {
        world.trace.count("forgiven: only copies that a plan forfeits");
        world.oracle.forfeit(&key);
    }
}

/// A node that does not own a key, while no data moves, may drop what it has of it.
pub fn gave_up(world: &mut World, machine: usize, ring: &Ring) {
    if ring.transfer.is_some() {
        return;
    }
    let (by_machine, tables) = (&world.by_machine, &world.oracle.tables);
    let is_owned = |key: &KeyId| {
        let settings = tables.get(&key.0).and_then(|table| ring.settings(&table.keyspace));
        let owners = settings.map(|settings| ring.preference_list(settings, ring.token(&key.1)).owners);
        owners.is_none_or(|owners| owners.iter().any(|owner| by_machine.get(owner) == Some(&machine)))
    };
    let given_up: BTreeSet<KeyId> = world.oracle.keys.keys().filter(|key| !is_owned(key)).cloned().collect();
    if !given_up.is_empty() {
        world.oracle.gave_up(machine, &given_up);
    }
}

/// During a transfer a node may drop only the keys that it will get, and whose writes it does not take yet (ADR 0024).
pub fn drops_leftovers(world: &mut World, machine: usize, node: NodeId, ring: &Ring) {
    if ring.transfer.is_none() {
        return;
    }
    // A replacement shares its machine with the node that it replaces, so only the node id tells them apart.
    let is_among = |owners: &[NodeId]| owners.contains(&node);
    let is_incoming = |(table, key): &&KeyId| {
        let settings = world.oracle.tables.get(table).and_then(|table| ring.settings(&table.keyspace));
        let sets = settings.map(|settings| ring.owner_sets(settings, ring.token(key))).unwrap_or_default();
        ring.phase(ring.token(key)) == Phase::Old && is_among(&sets.after) && !is_among(&sets.before)
    };
    let incoming: BTreeSet<KeyId> = world.oracle.keys.keys().filter(is_incoming).cloned().collect();
    world.trace.count("clean-ups of leftovers");
    world.oracle.gave_up(machine, &incoming);
}

/// Remembers what the new owners of partitions must have at the end.
fn begin(world: &mut World, ring: &Ring) {
    // Later writes go to both sets of owners, and count in each.
    for arrival in ring.arrivals().into_iter().filter(|arrival| arrival.since == ring.version) {
        let machine_of = |node| world.by_machine.get(node).copied();
        // Only some of several sources are read, unless all are needed.
        let all = arrival.need() == arrival.sources().len();
        let sources: Vec<usize> = arrival.sources().iter().filter_map(machine_of).filter(|_| all).collect();
        let is_moved = |key: &KeyId| {
            let keyspace = world.oracle.tables.get(&key.0).map(|table| &table.keyspace);
            keyspace == Some(&arrival.keyspace) && arrival.range.contains(ring.token(&key.1))
        };
        let keys: Vec<KeyId> = world.oracle.keys.keys().filter(|key| is_moved(key)).cloned().collect();
        for key in keys {
            let content = held(world, &key, &sources);
            let owed = Owed { since: arrival.since, content, sources: sources.clone() };
            world.moves.owed.entry((key, arrival.node)).or_insert(owed);
        }
    }
}

/// The content that these machines said is durable there, together.
fn held(world: &World, key: &KeyId, machines: &[usize]) -> Partition {
    let mut content = Partition::default();
    let ledgers = world.oracle.keys.get(key).map(|state| &state.ledgers);
    for ledger in machines.iter().filter_map(|machine| ledgers?.get(machine)) {
        content.join(ledger.clone());
    }
    content
}

fn lacking(world: &World, ring: &Ring, key: &KeyId, node: NodeId, owed: &Owed) -> Option<String> {
    let settings = ring.settings(&world.oracle.tables.get(&key.0)?.keyspace)?;
    if world.running().any(|(_, process)| process.schema.table(key.0).is_none()) {
        return None;
    }
    // A partition may also go back, be reversed, or begin again when a member is given up.
    let is_same_transfer = ring.transfer.as_ref().is_some_and(|transfer| transfer.begun <= owed.since);
    let token = ring.token(&key.1);
    let has_moved = is_same_transfer && ring.phase(token) == Phase::New;
    let is_owner = has_moved && ring.owners(settings, token).owners.contains(&node);
    let machine = *world.by_machine.get(&node)?;
    // The node's disk may have lost the data since it reported it.
    if world.machines[machine].is_outcast || world.machines[machine].wear.is_log_rotten {
        return None;
    }
    // A log that is synced by periods may lose what its node has said it holds.
    let is_periodic = world.plan.hosts.iter().any(|host| matches!(host.storage.sync, SyncMode::Periodic { .. }));
    let state = world.oracle.keys.get(key)?;
    let has = |held: Partition| state.includes_unexpired(&held, &owed.content);
    // With fewer copies, an owner that stays may have been absent if a majority has the data.
    let sets = ring.owner_sets(settings, token);
    let has_fetched = |at: &&usize| {
        world.machines[**at].is_outcast || world.machines[**at].wear.is_log_rotten || has(held(world, key, &[**at]))
    };
    let holders = sets.after.iter().filter_map(|owner| world.by_machine.get(owner)).filter(has_fetched);
    let was_absent = world.moves.excused.get(&node).is_some_and(|version| *version >= owed.since);
    if was_absent && sets.before.contains(&node) && 2 * holders.count() > sets.after.len() {
        return None;
    }
    // Data that the sources lost to a fault of their own disks cannot be fetched.
    let is_wrong =
        is_owner && !is_periodic && has(held(world, key, &owed.sources)) && !has(held(world, key, &[machine]));
    is_wrong.then(|| {
        let name = String::from_utf8_lossy(key.1.as_bytes());
        format!("n{} owns {name} since ring {}, and lacks what the owner before it had", machine + 1, ring.version)
    })
}
