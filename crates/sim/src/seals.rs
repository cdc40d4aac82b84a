//! The seal in a simulated cluster: which plans have rounds, and what the oracle concludes when a seal advances
//! (`docs/mechanism/simulation.md`, "The seal").

pub mod samples;

use crate::{
    oracle::{KeyId, normal},
    plan::{Command, Plan},
    process::Process,
    row_clients::TableCommand,
    tombstones::{tombstones_below, tombstones_due},
    world::World,
};
use kula_fault::Mutant;
use kula_lattice::{Join, Partition};
use kula_placement::{Phase, Ring};
use kula_schema::{Schema, Table, TableKind};
use kula_types::{Horizon, Name, NodeId, Seal, TableId, Token};
use std::{collections::BTreeMap, time::Duration};

/// The events that a run of many seeds with rounds must have met.
pub const MET: [&str; 5] = [
    "episodes with a short replica",
    "tables sealed",
    "runs sealed to their end",
    "keys read without their tombstones",
    "tombstones purged from disk",
];
/// The situations that a run of seeds of `Plan::with_absence` must have met.
pub const MET_WITH_ABSENCE: [&str; 11] = [
    "ranges sealed beside an absent member",
    "ranges purged beside an absent member",
    "ranges sealed during a transfer",
    "buckets and typed tables sealed in part",
    "runs sealed beside absent members",
    "ranges made whole",
    "guests renewed",
    "batches replayed",
    "rows of batches deleted",
    "counters folded",
    "conditions decided",
];

/// The oracle's knowledge of seals.
#[derive(Default)]
pub struct Seals {
    pub(crate) samples: BTreeMap<(TableId, Token), samples::Sample>,
    last_opened: BTreeMap<TableId, Option<Horizon>>,
    /// For each operation that its client dated: the fence that its coordinator knew. No mutation of the operation may
    /// reach below it.
    fences: BTreeMap<usize, Horizon>,
    /// A disk went back, and its node has not accepted the loss yet. Until then the node may show deleted values.
    pub has_older_disk: bool,
    /// Whether the episode of `run/short.rs` has begun.
    pub has_short_replica: bool,
    /// The tables in which a node has found an owner to lack sealed values.
    pub voided: std::collections::BTreeSet<TableId>,
}

impl Seals {
    /// The latest seal that any member has had at one of `samples::tokens`.
    pub fn at(&self, table: TableId, token: Token) -> Seal {
        self.samples.get(&(table, token)).map(|sample| sample.highest).unwrap_or_default()
    }

    /// The latest horizon that a member has opened anywhere in the table.
    pub fn last_opened(&self, table: TableId) -> Option<Horizon> {
        self.last_opened.get(&table).copied().flatten()
    }

    /// Whether the coordinator of an operation had to refuse this delta.
    pub fn must_refuse(&self, operation: usize, delta: &Partition) -> bool {
        self.fences.get(&operation).is_some_and(|fenced| delta.reaches_below(*fenced))
    }
}

impl Plan {
    /// Adds anti-entropy to this plan, and a round of the seal every 2 to 17 seconds.
    #[must_use]
    pub fn with_seals(mut self) -> Plan {
        self.set_repair(true);
        let interval = Duration::from_secs(2 + self.seed / 4 % 6 * 3);
        let configs = self.hosts.iter_mut().filter_map(|host| host.repair.as_mut());
        configs.for_each(|config| config.seal_every = Some(interval));
        // An unfinished batch holds rounds up until a node finds it in the log.
        for operation in &mut self.operations {
            if let Command::Table { command: command @ TableCommand::Scan, seed } = &mut operation.command
                && seed.is_multiple_of(3)
            {
                *command = TableCommand::Replay;
            }
        }
        self
    }

    pub fn has_seals(&self) -> bool {
        self.hosts.iter().filter_map(|host| host.repair).any(|config| config.seal_every.is_some())
    }
}

pub fn is_hunted_with_seals(mutant: Mutant) -> bool {
    matches!(mutant, Mutant::SealWithoutComparison | Mutant::SealedByAge | Mutant::PurgePastOlderData)
}

pub fn is_hunted_with_short_replicas(mutant: Mutant) -> bool {
    matches!(mutant, Mutant::OneSourceProvesDelete | Mutant::CopyNotCompared | Mutant::UnfinishedRestoreIsSource)
}

pub fn is_hunted_with_absence(mutant: Mutant) -> bool {
    matches!(mutant, Mutant::AbsentOwnerSealed | Mutant::BatchDiscarded | Mutant::BatchesNotListed)
}

/// The owners of a token; None while a transfer has yet to change them.
pub fn settled_owners(ring: &Ring, keyspace: &Name, token: Token) -> Option<Vec<NodeId>> {
    let settings = ring.settings(keyspace)?;
    let mut owners = ring.owners(settings, token).owners;
    owners.sort();
    if ring.transfer.is_some() && ring.phase(token) != Phase::New {
        let sets = ring.owner_sets(settings, token);
        if sets.before.len() != sets.after.len() || !sets.after.iter().all(|owner| sets.before.contains(owner)) {
            return None;
        }
    }
    Some(owners)
}

/// A write with a date of its client's is handed to a machine.
pub fn dated_by_client(world: &mut World, operation: usize, machine: usize, (table, key): &KeyId) {
    let fenced = |process: &Process| process.schema.table(*table)?.seal_at(process.ring.token(key)).fenced;
    let fenced = world.machines[machine].process.as_deref().and_then(fenced);
    // A retry through another coordinator answers to that one's fence.
    world.oracle.seals.fences.remove(&operation);
    world.oracle.seals.fences.extend(fenced.map(|fenced| (operation, fenced)));
}

/// A machine's node has this schema now, from its disk or from its catalogue.
pub fn schema_changed(world: &mut World, machine: usize, ring: &Ring, schema: &Schema) {
    let Some(node) = world.machines[machine].node.filter(|_| world.plan.has_seals()) else { return };
    if world.machines[machine].is_outcast || ring.is_none() {
        return;
    }
    for table in schema.tables() {
        let opened = world.oracle.seals.last_opened.entry(table.id).or_default();
        *opened = table.highest_seal().opened.max(*opened);
        if let Err(why) = samples::judge(world, node, ring, table) {
            world.oracle.violated(format!("n{} {why}", machine + 1));
        }
    }
    let mut advanced = Vec::new();
    for (key, state) in &mut world.oracle.keys {
        let (Some(table), token) = (schema.table(key.0), ring.token(&key.1)) else { continue };
        let before = (state.seal.sealed, state.sealed);
        state.seal.join(table.seal_at(token));
        state.sealed = state.sealed.max(table.purged_at(token));
        advanced.extend((before != (state.seal.sealed, state.sealed)).then(|| (table, key.clone())));
    }
    advanced.into_iter().for_each(|(table, key)| seal_advanced(world, ring, table, &key));
}

/// The first node has a new seal of a key. The seal proves that all owners have what any of them has below it.
fn seal_advanced(world: &mut World, ring: &Ring, table: &Table, key: &KeyId) {
    // A leader that was paused may publish its seal after the key has begun to move, or has moved.
    let (token, rings) = (ring.token(&key.1), world.moves.rings_since(0));
    let owners = rings.chain([ring]).find_map(|ring| settled_owners(ring, &table.keyspace, token)).unwrap_or_default();
    let owners: Vec<usize> = owners.iter().filter_map(|owner| world.by_machine.get(owner).copied()).collect();
    let Some(state) = world.oracle.keys.get_mut(key) else { return };
    let (Some(Horizon { epoch: round, .. }), Some(purged)) = (state.seal.sealed, state.sealed) else { return };
    for ledger in owners.iter().filter_map(|owner| state.ledgers.get(owner)) {
        state.sealed_tombstones.join(tombstones_below(ledger, purged));
    }
    if table.kind == TableKind::Causal && !table.has_entries() {
        state.note_never_stored(&owners, round);
    }
    state.late.purged(round, &state.sealed_tombstones, &state.mutations);
    if state.late.has_late_replay {
        return world.oracle.violated(format!("a logged batch is replayed over a purged delete in {:?}", key.1));
    }
    let writes = state.take_sealed_writes(round);
    // A ledger lacks what its node stored just before a crash, so the disks decide.
    let held = |owner: usize| crate::world::found(world.machines[owner].process.as_ref()?, key).ok();
    let lacks = |owner: &&usize| held(**owner).is_some_and(|held| !state.includes_unexpired(&held, &writes));
    if let Some(owner) = owners.iter().filter(|_| !writes.is_empty() && world.plan.keeps_all_data()).find(lacks) {
        world.oracle.violated(format!("n{} lacks an acknowledged write of {:?} below seal {round}", owner + 1, key.1));
    }
    if !world.oracle.seals.has_older_disk {
        owners.into_iter().for_each(|owner| check_owner(world, owner, key));
    }
}

/// An owner that can read a key has no value that a sealed tombstone hides, and no tombstone below its own seal.
pub fn check_owner(world: &mut World, machine: usize, key: &KeyId) {
    let of = &world.machines[machine];
    let Some(process) = of.process.as_deref().filter(|_| !of.is_outcast) else { return };
    let Some(state) = world.oracle.keys.get(key).filter(|state| !state.sealed_tombstones.is_empty()) else { return };
    let Ok(held) = crate::world::found(process, key) else { return };
    let purged = purged_at(process, key.0, process.ring.token(&key.1));
    let has_tombstones = |partition: &Partition| purged.is_some_and(|it| !tombstones_due(partition, it).is_empty());
    let wrong = if state.is_resurrected_in(&held) {
        format!("has a value that sealed tombstones hide\n  sealed {:?}", normal(&state.sealed_tombstones))
    } else if has_tombstones(&held) {
        "reads tombstones below its seal".into()
    } else {
        if state.ledgers.get(&machine).is_some_and(has_tombstones) {
            world.trace.count("keys read without their tombstones");
        }
        return;
    };
    world.oracle.violated(format!("n{} {wrong}\n  it has of {:?}: {:?}", machine + 1, key.1, normal(&held)));
}

/// The purge horizon that a process's storage obeys.
pub fn purged_at(process: &Process, table: TableId, token: Token) -> Option<Horizon> {
    process.storage.shards[usize::from(process.sharding.shard_of(token))].shard().purged_at(table, token)
}
