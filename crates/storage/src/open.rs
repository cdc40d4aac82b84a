//! Opens a data directory: locks it, reads its identity, opens the shards, replays the log and leases the clock.
//! Synchronous, because the node cannot start before this is done.

use crate::{
    Identity, IdentityFile, Progress, StorageConfig, StorageError, SyncMode,
    engine::{Engine, ReplayReport, Sharding, Used, layout},
};
use kula_clock::{Clock, DirectoryAges, Hlc};
use kula_disk::{Disk, atomic, log::Loss};
use kula_types::ClusterId;
use std::sync::Arc;

/// An open data directory after the replay. Pass it to `spawn`, or use its engine directly.
pub struct OpenedStorage {
    pub(crate) identity: IdentityFile,
    pub(crate) sync: SyncMode,
    pub engine: Engine,
    /// The node's clock. Its lease is durable. If the disk is full, it gives no timestamps until there is space.
    pub hlc: Arc<Hlc>,
    /// The ages of this directory and of the peers' directories.
    pub ages: Arc<DirectoryAges>,
    pub replay: ReplayReport,
    /// State files with a damaged copy, which was repaired.
    pub mended: Vec<String>,
}

/// `loss` says whether damage to acknowledged data is an error. Only an operator may decide on `Loss::Accept`.
pub fn open(
    disk: Arc<dyn Disk>,
    config: &StorageConfig,
    clock: &dyn Clock,
    loss: Loss,
) -> Result<OpenedStorage, StorageError> {
    open_with_progress(disk, config, clock, loss, &Progress::default())
}

/// As `open`. Another thread can read in `progress` how many bytes of the commit log are replayed. The total is 0 until
/// the SSTables are open.
pub fn open_with_progress(
    disk: Arc<dyn Disk>,
    config: &StorageConfig,
    clock: &dyn Clock,
    loss: Loss,
    progress: &Progress,
) -> Result<OpenedStorage, StorageError> {
    config.check()?;
    let mut identity = IdentityFile::open_or_create(disk.clone(), config.shards)?;
    let Identity { shards, shard_bits, lease, log, .. } = identity.identity();
    let sharding =
        Sharding::new(shards, shard_bits).ok_or_else(|| StorageError::IdentityDamaged { what: "its shards".into() })?;
    // No write is stamped before the first lease is durable.
    let used = Used { has_stamped: lease.is_some(), log, generations: identity.generations() };
    let (engine, replay) = Engine::open(disk.clone(), config, sharding, loss, used, progress)?;
    identity.watch_log(engine.commit_log.extent());
    identity.watch_shards(engine.shards.iter().map(|shard| shard.shared_generation()).collect());
    if loss == Loss::Accept {
        // Segments that the log lost, and generations that a shard lost, are not missed again.
        match identity.note_log() {
            Ok(()) | Err(StorageError::DiskFull { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    let mended = atomic::mend_all(&*disk, (0..shards).map(layout::manifest).chain([crate::identity::FILE.to_owned()]));
    let hlc = Hlc::starting_above(lease);
    let ages = DirectoryAges::new(identity.ages().clone(), loss == Loss::Accept);
    let renewed = match lease {
        // Either this lease or the machine's clock is wrong. The lease is shortened later if the cluster's clocks show
        // that it is too long.
        Some(lease) if lease > clock.wall().saturating_add(kula_clock::limits::LEASE) => {
            hlc.renewed(lease);
            let next = ages.next();
            identity.renew(None, next.clone()).map(|()| ages.stored(&next, clock.mono()))
        }
        Some(_) | None => renew_identity(&mut identity, &hlc, &ages, clock).map(|_| ()),
    };
    match renewed {
        // Reads need no timestamps, so the node starts although the disk is full.
        Ok(()) | Err(StorageError::DiskFull { .. }) => {}
        Err(error) => return Err(error),
    }
    let (hlc, ages) = (Arc::new(hlc), Arc::new(ages));
    Ok(OpenedStorage { identity, sync: config.sync, engine, hlc, ages, replay, mended })
}

/// Stores a longer lease and the next ages in one write if they are due. Only then may the clock use the lease and may
/// peers get the age. Returns whether they were due.
pub fn renew_identity(
    identity: &mut IdentityFile,
    hlc: &Hlc,
    ages: &DirectoryAges,
    clock: &dyn Clock,
) -> Result<bool, StorageError> {
    let (lease, now) = (hlc.lease_due(clock.wall()), clock.mono());
    if lease.is_none() && !ages.is_due(now) {
        return Ok(false);
    }
    let next = ages.next();
    identity.renew(lease, next.clone())?;
    ages.stored(&next, now);
    if let Some(lease) = lease {
        hlc.renewed(lease);
    }
    Ok(true)
}

impl OpenedStorage {
    pub fn identity(&self) -> Identity {
        self.identity.identity()
    }

    /// As `renew_identity`, for callers that drive the engine directly.
    pub fn renew(&mut self, clock: &dyn Clock) -> Result<bool, StorageError> {
        renew_identity(&mut self.identity, &self.hlc, &self.ages, clock)
    }

    /// The parts of storage, for callers that drive them without actors.
    pub fn into_parts(self) -> (IdentityFile, SyncMode, Engine, Arc<Hlc>) {
        (self.identity, self.sync, self.engine, self.hlc)
    }

    /// Binds the directory to a cluster, durably. Fails if it is bound to another one.
    pub fn bind_cluster(&mut self, cluster: ClusterId) -> Result<(), StorageError> {
        self.identity.bind_cluster(cluster)
    }
}
