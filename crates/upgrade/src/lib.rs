//! Converts the data directory of a stopped node whose cluster is older than the last release (`docs/mechanism/upgrade.md`).
//!
//! The result is that of finalizing the cluster and then killing all its nodes. Finalizing only raises the ring's format, and
//! every other file is read as it is, so nothing here grows with the data.

mod ring;
#[cfg(test)]
mod tests;

use kula_catalog::CatalogError;
use kula_disk::{Disk, atomic::StateError};
use kula_lattice::Join;
use kula_ring::RingError;
use kula_schema::Schema;
use kula_storage::StorageError;

/// Errors of a conversion. It can be repeated after each.
#[derive(Debug, thiserror::Error)]
pub enum UpgradeError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Ring(#[from] RingError),
    #[error(transparent)]
    Catalog(#[from] CatalogError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// No node has run in the directory.
    NoNode,
    /// A node of this release starts in the directory as it is.
    Unchanged,
    /// The directory had this cluster format.
    Converted { from: u8 },
}

/// Refuses a directory that needs `convert` or a later release. A start calls this before it writes, so that its own release can still
/// open the directory. A damaged ring is left to the start, which may be told to give it up.
pub fn refuse_other_releases(disk: &dyn Disk) -> Result<(), RingError> {
    match kula_ring::load(disk) {
        Err(error @ (RingError::TooOld { .. } | RingError::Unreadable(StateError::Newer { .. }))) => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The ring is written first and last. In between no release starts in the directory, so a power loss leaves work that can only
/// be done again.
pub fn convert(disk: &dyn Disk) -> Result<Outcome, UpgradeError> {
    if !kula_storage::has_identity(disk)? {
        return Ok(Outcome::NoNode);
    }
    let _lock = kula_storage::lock_directory(disk)?;
    let from = match kula_ring::load(disk) {
        Err(RingError::TooOld { format }) => format,
        loaded => return Ok(loaded.map(|_| Outcome::Unchanged)?),
    };

    // All files are read before any is written, so that a damaged directory stays as the old release knows it.
    let old = kula_ring::load_bytes(disk)?.unwrap_or_default();
    let (ring, lifted) = ring::lift(&old)?;
    let mut ballots = kula_ring::load_ballots(disk, ring.decree())?;
    if let Some(vote) = &mut ballots.vote {
        vote.ring.0 = ring::lift(&vote.ring.0)?.1;
    }
    let schema = kula_catalog::load(disk)?.ok_or(CatalogError::Missing { cluster: ring.cluster })?;

    kula_ring::store_bytes(disk, &old)?;
    forget_progress(disk)?;
    kula_catalog::store(disk, &awaiting_guests(schema))?;
    if ballots.vote.is_some() {
        kula_ring::store_ballots(disk, &ballots)?;
    }
    kula_ring::store_bytes(disk, &lifted)?;
    Ok(Outcome::Converted { from })
}

/// The progress of seal rounds and transfers belongs to the old protocols. Without it, that work begins again.
fn forget_progress(disk: &dyn Disk) -> Result<(), StorageError> {
    for file in [kula_repair::progress::FILE, kula_streaming::STATE_FILE] {
        if disk.exists(file)? {
            disk.unlink(file)?;
        }
    }
    Ok(disk.sync_dir("")?)
}

/// Older formats do not note which tables have taken a write at `ANY`, whose only copy may be a guest at any member. So the next
/// seal round of every table waits for all members.
fn awaiting_guests(mut schema: Schema) -> Schema {
    schema.join(Schema::with_eras());
    schema.join(schema.await_guests(|_| true));
    schema
}
