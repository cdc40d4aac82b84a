//! Opens the data directory at the start: storage, ring, schema, incomplete ranges and roles. With `accept_loss`, gives up
//! what is damaged.

use crate::{
    StartError, StartOptions, World,
    config::Config,
    layers::{Base, ControlParts},
};
use kula_access::Roles;
use kula_disk::{Disk, atomic::StateError, log::Loss};
use kula_placement::{Ring, RingNode};
use kula_ring::{FoundingRandoms, Join, OpenOptions, RingError};
use kula_schema::Schema;
use kula_storage::{OpenedStorage, StorageError, engine::Incomplete};
use slog::Logger;
use std::{collections::BTreeSet, sync::Arc};

/// The contents of the state files beside storage.
pub(crate) struct StateFiles {
    pub control: ControlParts,
    pub repair: RepairState,
    pub roles: Roles,
    pub settings: kula_settings::Changes,
}

/// The fields are those of `layers::RepairParts`.
pub(crate) struct RepairState {
    pub incomplete: Arc<Incomplete>,
    pub accepts_alone: bool,
    pub has_lost_only_records: bool,
}

/// Loads the state files, and binds `storage` to the cluster of the ring.
pub(crate) fn open_state_files(
    base: &Base,
    config: &Config,
    me: RingNode,
    storage: &mut OpenedStorage,
    options: &StartOptions,
) -> Result<StateFiles, StartError> {
    let (disk, accept_loss) = (&*base.disk, options.accept_loss);
    // The first ring binds the directory, so this is read before it.
    let is_bound = storage.identity().cluster.is_some();
    let drawn = kula_ring::draw(&*base.entropy)?;
    let (ring, schema) = found_cluster(config, me.clone(), drawn.clone(), disk, storage, accept_loss)?;
    let accepts_alone = accept_loss && (ring.nodes.len() == 1 || storage.identity().cluster.is_none());
    let incomplete = open_incomplete(disk, accepts_alone, storage)?;
    base.clock.set_members(ring.nodes.iter().map(|node| node.id).filter(|node| *node != me.id));
    let roles = open_roles(disk, accept_loss).map_err(StartError::Roles)?;
    let settings = open_settings(disk, accept_loss).map_err(StartError::Settings)?;
    mend_state_files(disk, storage, &base.log);
    // After a loss the schema may lack tables that have guests.
    if !accept_loss {
        forget_dropped_guests(&base.disk, storage, &schema);
    }
    let join = Join {
        seeds: config.join.seeds.clone(),
        expect: config.join.expect,
        partitions: config.join.first_partitions(),
        is_bound,
        format_max: options.first_format.unwrap_or(kula_placement::form::FORMAT_NEWEST),
    };
    let control = ControlParts { ring, schema, me, join, drawn, hlc: storage.hlc.clone() };
    let repair = RepairState { incomplete, accepts_alone, has_lost_only_records: storage.replay.has_lost_only_records };
    Ok(StateFiles { control, repair, roles, settings })
}

/// Locks the directory and replays the commit log.
pub(crate) fn open_storage(
    config: &Config,
    options: &StartOptions,
    world: &World,
) -> Result<OpenedStorage, StartError> {
    let World { disk, clock, .. } = world;
    kula_upgrade::refuse_other_releases(&**disk)?;
    let loss = if options.accept_loss { Loss::Accept } else { Loss::Refuse };
    let was_whole = options.accept_loss && kula_repair::incomplete::load(&**disk).is_ok_and(|it| it.is_empty());
    if options.accept_loss {
        // Other members would refuse a node that begins a new life. A sole member has nobody who could refuse it.
        let sole = kula_ring::sole_member(&**disk);
        kula_storage::remake_identity(&**disk, sole, clock.wall().saturating_add(kula_clock::limits::LEASE))?;
        if kula_storage::has_identity(&**disk)? {
            kula_storage::check_unlocked(&**disk)?;
            kula_ring::mark_votes_lost(&**disk)?;
            kula_paxos::lost_votes::mark(&**disk).map_err(StorageError::from)?;
            kula_repair::incomplete::before_accepting_loss(&**disk).map_err(StorageError::from)?;
        }
    }
    let mut storage = config.storage.clone();
    if storage.shards.is_none() && !kula_storage::has_identity(&**disk)? {
        storage.shards = u16::try_from(config.node.threads).ok();
    }
    let mut opened = kula_storage::open_with_progress(disk.clone(), &storage, &**clock, loss, &options.replay)?;
    opened.replay.has_lost_only_records &= was_whole;
    Ok(opened)
}

/// Loads the ranges that count for no read, and tells the shards.
fn open_incomplete(
    disk: &dyn Disk,
    accepts_alone: bool,
    storage: &mut OpenedStorage,
) -> Result<Arc<Incomplete>, StartError> {
    let incomplete = Arc::new(kula_repair::incomplete::at_start(disk, accepts_alone).map_err(RingError::Unreadable)?);
    storage.engine.set_incomplete(&incomplete);
    Ok(incomplete)
}

/// The roles of this directory. A node that gives up a damaged file gets them again from the other members.
fn open_roles(disk: &dyn Disk, accept_loss: bool) -> Result<Roles, StateError> {
    match kula_access::form::load(disk) {
        Err(StateError::Damaged { .. }) if accept_loss => {
            kula_access::form::store(disk, &kula_access::form::encode(&Roles::default()))?;
            Ok(Roles::default())
        }
        loaded => loaded,
    }
}

/// The changes of `kula config set`. A damaged file is not passed over, because a shorter retention would delete data.
fn open_settings(disk: &dyn Disk, accept_loss: bool) -> Result<kula_settings::Changes, StateError> {
    match kula_settings::form::load(disk) {
        Err(StateError::Damaged { .. }) if accept_loss => {
            disk.unlink(kula_settings::form::FILE)?;
            Ok(kula_settings::Changes::default())
        }
        loaded => loaded,
    }
}

/// The ring and the schema of this directory, or the first ones. A directory with a ring belongs to that cluster for
/// ever; one without is bound to the cluster of its first ring.
fn found_cluster(
    config: &Config,
    me: RingNode,
    drawn: FoundingRandoms,
    disk: &dyn Disk,
    storage: &mut OpenedStorage,
    accept_loss: bool,
) -> Result<(Ring, Schema), StartError> {
    let bound = storage.identity().cluster;
    let has_others = config.join.seeds.iter().any(|seed| *seed != me.address);
    let opening = OpenOptions {
        me,
        cluster_name: config.cluster.clone(),
        partitioner: config.partitioner,
        seeds: !config.join.seeds.is_empty(),
        bound,
        drawn,
        partitions: config.join.first_partitions(),
    };
    let mut is_anew = false;
    let mut ring = match kula_ring::open(disk, opening.clone()) {
        // A member of a cluster gets the ring again from the others. A single node creates a new one for the cluster
        // that its directory names.
        Err(error) if accept_loss && kula_ring::give_up(disk, &error)? => {
            let cluster = bound.unwrap_or(opening.drawn.cluster);
            let drawn = FoundingRandoms { cluster, ..opening.drawn.clone() };
            is_anew = !has_others;
            kula_ring::open(disk, OpenOptions { seeds: has_others, bound: None, drawn, ..opening })?
        }
        opened => opened?,
    };
    let schema = match kula_catalog::open(disk, bound) {
        // A member of a cluster gets the lost tables from the others. On a single node, a table that is created again
        // in the same way has its data again, if it was of era 0 (ADR 0045).
        Err(error) if accept_loss && error.is_lost_schema() => {
            let schema = Schema::first();
            kula_catalog::store(disk, &schema)?;
            schema
        }
        opened => opened?,
    };
    if is_anew {
        ring = with_keyspaces(&ring, &schema)?;
        kula_ring::store(disk, &ring)?;
    }
    if ring.version > 0 {
        storage.bind_cluster(ring.cluster).map_err(StartError::Storage)?;
    }
    Ok((ring, schema))
}

/// The ring with all keyspaces of the schema. Keyspaces that the ring lacks get default settings.
fn with_keyspaces(ring: &Ring, schema: &Schema) -> Result<Ring, RingError> {
    let mut facts = ring.facts().clone();
    for name in schema.keyspaces().filter_map(|(name, _)| name.parse().ok()) {
        facts.keyspaces.entry(name).or_default();
    }
    Ok(Ring::new(facts)?)
}

/// Repairs the second copies of state files. Every file was read, so one of its copies is valid; the other may be
/// damaged.
fn mend_state_files(disk: &dyn Disk, storage: &OpenedStorage, log: &Logger) {
    let names = kula_ring::STATE_FILES
        .into_iter()
        .chain([kula_catalog::STATE_FILE, kula_access::form::FILE, kula_settings::form::FILE])
        .map(str::to_owned);
    for name in storage.mended.iter().cloned().chain(kula_disk::atomic::mend_all(disk, names)) {
        slog::warn!(log, "a copy of {name} was damaged and is written anew from the other: check the disk";
            "actor" => "node", "event" => "state_mended", "file" => &name);
    }
}

fn forget_dropped_guests(disk: &Arc<dyn Disk>, storage: &OpenedStorage, schema: &Schema) {
    let held = BTreeSet::from_iter(storage.engine.shards.iter().flat_map(|shard| shard.table_sizes().into_keys()));
    let tables = || schema.tables().map(|table| table.id).chain(schema.dropped_tables());
    let is_held = |owner, epoch: kula_handoff::Epoch| {
        held.iter().copied().any(kula_handoff::tables_of_epochs(&[(owner, epoch)]))
            || tables().any(|table| held.contains(&epoch.table(table, owner)))
    };
    // After a failure the next start tries again.
    drop(kula_handoff::forget_dropped_guests(disk, is_held));
}
