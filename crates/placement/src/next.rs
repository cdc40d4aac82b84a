//! The features that wait for cluster format 8, which the last release cannot read. Each test is named for what it permits.
//!
//! No other file asks for the format of a running cluster. The next release assumes all of these, and so empties this file.

use crate::{Ring, form::FORMAT_OLDEST};

impl Ring {
    /// Whether a node of this release can run with this ring. An older one needs `kula upgrade convert`.
    pub fn is_runnable(&self) -> bool {
        is_runnable(self.format.into())
    }

    /// Whether nodes of the last release may be members, and may open the data directories.
    pub fn admits_last_release(&self) -> bool {
        self.format < 8 && !self.is_converted
    }

    /// Whether a node that knows the formats up to this one can read the ring.
    pub fn is_readable_by(&self, format_newest: u8) -> bool {
        format_newest >= if self.admits_last_release() { FORMAT_OLDEST } else { 8 }
    }

    /// Whether every member can read the data of a backup that has this ring.
    pub fn takes_data_of(&self, backup: &Ring) -> bool {
        backup.format <= self.format && (backup.admits_last_release() || !self.admits_last_release())
    }

    /// Whether a majority of the members orders schema statements by Paxos.
    pub fn orders_schema_changes(&self) -> bool {
        self.format >= 8
    }

    /// Whether backups and the archive hold the batch log, so that a restore can finish the batches that were open.
    pub fn archives_batches(&self) -> bool {
        self.format >= 8
    }

    /// Whether members know the order to check restored rows against their table before any is stored.
    pub fn checks_restored_rows(&self) -> bool {
        self.format >= 8
    }

    /// Whether members hash data that another node has copied outside of their `repair.budget`.
    pub fn hashes_copies(&self) -> bool {
        self.format >= 8
    }

    /// Whether replicas keep the snapshot of a partition for a page, and tell the age of its last write.
    pub fn isolates_pages(&self) -> bool {
        self.format >= 8
    }

    /// Whether replicas know the keys by which the values decide between writes with one client timestamp.
    pub fn decides_ties_by_value(&self) -> bool {
        self.format >= 8
    }

    /// Whether members read cursors that tell if a dropped column can end a row of their consumer.
    pub fn has_cursors_of_version_3(&self) -> bool {
        self.format >= 8
    }

    /// Whether the built-in keyspace is sloppy only if an operator has chosen that.
    pub fn has_strict_default(&self) -> bool {
        self.format >= 8
    }

    /// Whether all members apply the later masks and revocations of a store when they restore its backup.
    pub fn restores_later_access(&self) -> bool {
        restores_later_access(self.format.into())
    }

    /// Whether members read the hashes of SHA-crypt among the roles.
    pub fn reads_sha_crypt(&self) -> bool {
        self.format >= 8
    }

    /// Whether the identity file has the generations of the shards, so that a start notices one that went back.
    pub fn records_shards(&self) -> bool {
        self.format >= 8
    }
}

/// As `Ring::is_runnable`, for the command line, which has the format from a node's status.
pub fn is_runnable(format: u64) -> bool {
    format >= FORMAT_OLDEST.into()
}

/// As `Ring::restores_later_access`, for the command line.
pub fn restores_later_access(format: u64) -> bool {
    format >= 8
}
