//! The features that wait for cluster format 8, which the last release cannot read. Each test is named for what it permits.

use crate::Ring;

impl Ring {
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
        self.format >= 8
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
