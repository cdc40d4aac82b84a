//! The tables of which this replica may lack restored rows, and what it may serve of them (`docs/mechanism/backup.md`).

use kula_fault::{Mutant, planted};
use kula_schema::Table;
use kula_types::{NodeId, TableId};
use std::collections::{BTreeMap, BTreeSet};

/// The state of a restore that this node has not finished. A later variant allows less.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unfinished {
    /// The restore has stopped on all members and none has finished, so this replica is as good as any other.
    FailedEverywhere,
    /// The restore runs, or may run on another member. The replica serves partial data to reads, and is no source.
    Running,
    /// The restore has stopped here, and another member has finished. The replica counts for no read, and is no source.
    Behind,
}

/// The restores that this node has not finished.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Restoring {
    /// The restore of the cluster, which concerns every table.
    pub of_cluster: Option<Unfinished>,
    pub of_tables: BTreeMap<TableId, Unfinished>,
    /// The other members on which all these restores have stopped too.
    pub stopped: BTreeSet<NodeId>,
    /// The tables that were `Behind`, and of which this replica has since got all rows of a whole owner.
    pub repaired: BTreeSet<TableId>,
}

impl Restoring {
    pub fn is_empty(&self) -> bool {
        self.of_cluster.is_none() && self.of_tables.is_empty()
    }

    fn of(&self, table: TableId) -> Option<Unfinished> {
        self.of_cluster.max(self.of_tables.get(&table).copied())
    }

    pub fn is_behind(&self, table: TableId) -> bool {
        self.of(table) == Some(Unfinished::Behind) && !self.repaired.contains(&table)
    }

    /// A missed restore is known with the schema, a moment before storage has the table among its incomplete ones.
    pub fn counts_for_reads(&self, table: &Table, me: NodeId) -> bool {
        !table.has_restore_missed_by(me) && !self.is_behind(table.id)
    }

    /// Whether a healing, a comparison or a transfer may take this replica for a whole one.
    pub fn is_source(&self, table: &Table, me: NodeId) -> bool {
        if planted(Mutant::UnfinishedRestoreIsSource) {
            return true;
        }
        self.counts_for_reads(table, me)
            && match self.of(table.id) {
                Some(Unfinished::Running) => false,
                Some(Unfinished::FailedEverywhere | Unfinished::Behind) => true,
                // The schema tells of a restore without this node before `of_tables` has it.
                None => table.restores().all(|(_, restore)| restore.is_finished || !restore.absent.contains(&me)),
            }
    }

    /// The `next` state, with the repairs that still count in it. Another attempt may bring other rows.
    #[must_use]
    pub fn followed_by(&self, mut next: Restoring) -> Restoring {
        next.repaired = self.repaired.iter().copied().filter(|table| next.is_behind(*table)).collect();
        next
    }
}
