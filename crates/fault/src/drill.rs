//! Faults of backups and restores that the drill must find (`integration/drill`).
//!
//! The drill runs real processes, so the variable `KULA_DRILL_MUTANT` plants one in a whole process.

use crate::list::list;

list! {
    /// A fault of the safety net.
    DrillMutant {
        /// A restore matches key columns by their position and type alone.
        KeysByPosition,
        /// One damaged object stops a restore, although the other copies are whole.
        DamageStopsRestore,
        /// A store takes backups of any cluster, and a prune goes by their time alone.
        PruneIgnoresClusters,
        /// An addition that the old generation of a table may hold is sent to the new one too.
        AdditionFollowsTruncate,
        /// A table is restored only while all members are up.
        RestoreNeedsAllMembers,
        /// A healing deletes a sealed value on the word of one source, although another one has it.
        OneSourceProvesDelete,
        /// Drivers get pages that end before they are full, and may be empty.
        DriversGetShortPages,
        /// A node that reaches less than half of the members truncates and drops.
        MinorityRemovesData,
        /// A node that reaches half of the members truncates and drops, although the others can acknowledge quorum writes.
        RemovalIgnoresQuorums,
        /// A node that finds no majority creates and alters all the same.
        MinorityChangesSchema,
        /// A replica takes a conditional write that a purged tombstone from the future hides.
        FutureTombstoneHides,
        /// A finder writes the parts of a batch only at its own `LOCAL_QUORUM`.
        ReplayStaysLocal,
    }
}

impl DrillMutant {
    /// Whether this process has the fault. In a release it never has.
    pub fn is_planted(self) -> bool {
        crate::IS_BUILT_IN && std::env::var("KULA_DRILL_MUTANT").is_ok_and(|name| name == format!("{self:?}"))
    }
}
