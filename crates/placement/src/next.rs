//! What waits for cluster format 8, which the last release cannot read. Each test is named for what it permits.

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

    /// Whether members know the requests and schema entries with which whole owners are compared below a seal.
    pub fn checks_sealed_data(&self) -> bool {
        self.format >= 8
    }
}
