//! The seal in a simulated cluster: which plans have rounds, and what the oracle concludes when a seal advances
//! (`docs/mechanism/simulation.md`, "The seal").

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
use kula_placement::Ring;
use kula_schema::{Schema, Table, TableKind};
use kula_types::{Horizon, Seal, TableId};
use std::{collections::BTreeMap, time::Duration};

/// The events that a run of many seeds with rounds must have met.
pub const MET: [&str; 4] =
    ["tables sealed", "runs sealed to their end", "keys read without their tombstones", "tombstones purged from disk"];
pub const OWN_DATE_REFUSED: &str = "coordinator: BelowSeal";

/// The oracle's knowledge of seals.
#[derive(Default)]
pub struct Seals {
    /// By table: the join of the seals that members have had.
    highest: BTreeMap<TableId, Seal>,
    /// For each operation that its client dated: the fence that its coordinator knew. No mutation of the operation may
    /// reach below it.
    fences: BTreeMap<usize, Horizon>,
    /// A disk went back, and its node has not accepted the loss yet. Until then the node may show deleted values.
    pub has_older_disk: bool,
}

impl Seals {
    pub fn of(&self, table: TableId) -> Seal {
        self.highest.get(&table).copied().unwrap_or_default()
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

/// A write with a date of its client's is handed to a machine.
pub fn dated_by_client(world: &mut World, operation: usize, machine: usize, table: TableId) {
    let known = world.machines[machine].process.as_ref().and_then(|process| process.schema.table(table));
    // A retry through another coordinator answers to that one's fence.
    world.oracle.seals.fences.remove(&operation);
    world.oracle.seals.fences.extend(known.and_then(|table| table.seal.fenced).map(|fenced| (operation, fenced)));
}

/// A machine's process has this schema now, from its disk or from its catalogue.
pub fn schema_changed(world: &mut World, machine: usize, ring: &Ring, schema: &Schema) {
    if world.machines[machine].is_outcast {
        return;
    }
    for table in schema.tables().filter(|table| table.seal.opened.is_some()) {
        let highest = world.oracle.seals.highest.entry(table.id).or_default();
        let before = highest.sealed;
        highest.join(table.seal);
        if let Some(sealed) = table.seal.sealed.filter(|sealed| Some(*sealed) > before) {
            world.trace.count("tables sealed");
            world.trace.line(world.now, || format!("n{} seals {} at {sealed:?}", machine + 1, table.name));
            seal_advanced(world, ring, table, sealed);
        }
    }
}

/// The first node has a new seal. The seal proves that all owners have the tombstones below it that any owner has.
fn seal_advanced(world: &mut World, ring: &Ring, table: &Table, sealed: Horizon) {
    let Some(settings) = ring.settings(&table.keyspace) else { return };
    let (round, sealed) = (sealed.epoch, table.purged().unwrap_or(sealed));
    let keys: Vec<KeyId> = world.oracle.keys.keys().filter(|(of, _)| *of == table.id).cloned().collect();
    for key in keys {
        let owners = ring.preference_list(settings, ring.token(&key.1)).owners;
        let owners: Vec<usize> = owners.iter().filter_map(|owner| world.by_machine.get(owner).copied()).collect();
        let Some(state) = world.oracle.keys.get_mut(&key) else { continue };
        state.sealed = Some(sealed);
        for ledger in owners.iter().filter_map(|owner| state.ledgers.get(owner)) {
            state.sealed_tombstones.join(tombstones_below(ledger, sealed));
        }
        if table.kind == TableKind::Causal && !table.has_entries() {
            state.note_never_stored(&owners, round);
        }
        state.late.purged(round, &state.sealed_tombstones, &state.mutations);
        if !state.sealed_tombstones.is_empty() && !world.oracle.seals.has_older_disk {
            owners.into_iter().for_each(|owner| check_owner(world, owner, &key));
        }
    }
}

/// An owner that can read a key has no value that a sealed tombstone hides, and no tombstone below its own seal.
pub fn check_owner(world: &mut World, machine: usize, key: &KeyId) {
    let of = &world.machines[machine];
    let Some(process) = of.process.as_deref().filter(|_| !of.is_outcast) else { return };
    let Some(state) = world.oracle.keys.get(key).filter(|state| !state.sealed_tombstones.is_empty()) else { return };
    let Ok(held) = crate::world::found(process, key) else { return };
    let has_tombstones = |partition: &Partition| {
        sealed_at(process, key.0).is_some_and(|sealed| !tombstones_due(partition, sealed).is_empty())
    };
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

/// The seal that all shards of a process obey.
pub fn sealed_at(process: &Process, table: TableId) -> Option<Horizon> {
    process.storage.shards.iter().map(|machine| machine.shard().purged_at(table, kula_types::Token::MIN)).min()?
}
