//! Snapshots and backups, and whether enough of their copies remain.

use super::{
    Known,
    keyspace::{Keyspace, Table},
    ring::{BUILT_IN, Names, Replication, Ring},
};
use std::collections::BTreeSet;

/// The copies that the members of a cluster made at one time.
#[derive(Clone, Debug)]
pub struct Copies {
    pub ring: Ring,
    /// Members whose whole copy is missing.
    pub lost: BTreeSet<String>,
    /// Members whose copy may be missing, wholly or in part.
    pub doubtful: BTreeSet<String>,
    /// Damaged objects, each of one unknown member.
    pub damaged_objects: usize,
    /// Whether a backup's manifest may be unreadable.
    pub lacks_manifest: bool,
    /// Whether every replica had every write, so that any one copy has all rows.
    pub is_even: bool,
}

/// The result that a restore from a source must give.
#[derive(Clone, Copy)]
pub struct Coverage {
    /// Whether the missing copies form a quorum of some range.
    pub is_short: Known,
    /// Whether the remaining copies have every row all the same.
    pub has_all_rows: bool,
    /// Whether no member may be left who knows the definitions.
    pub may_be_gone: bool,
}

/// The snapshots of one generation of a table.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub id: String,
    pub name: String,
    pub table: Table,
    pub replication: Replication,
    pub copies: Copies,
    /// The nodes that were down, and take their snapshots when they return.
    pub late: Names,
}

#[derive(Clone, Debug)]
pub struct Backup {
    pub name: String,
    /// The number of the cluster that made it.
    pub cluster: usize,
    /// The run of its command, in microseconds.
    pub made: std::ops::Range<i64>,
    pub keyspace: Option<Keyspace>,
    /// The copies as they were made. Damage is taken from the store when it matters, because later backups mend it.
    pub copies: Copies,
    /// The backups that lie in its past, with itself.
    pub history: BTreeSet<String>,
    /// The objects that it brought into the store, and so certainly uses.
    pub own_objects: BTreeSet<String>,
    /// Damaged objects of data that it may use.
    pub suspects: BTreeSet<String>,
    /// Whether a prune has relied on it as its cluster's last restorable backup since the last damage.
    pub is_vouched_for: bool,
}

impl Copies {
    pub fn whole(ring: &Ring, is_even: bool) -> Copies {
        Copies {
            ring: ring.clone(),
            lost: Names::new(),
            doubtful: Names::new(),
            damaged_objects: 0,
            lacks_manifest: false,
            is_even,
        }
    }

    pub fn coverage(&self, replication: Replication) -> Coverage {
        let (replicas, missing) = (self.ring.replicas(replication), &self.lost | &self.doubtful);
        let may_be_short = replicas.can_hide_write(&missing, self.damaged_objects);
        Coverage {
            is_short: Known::of(may_be_short, replicas.can_hide_write(&self.lost, 0)),
            has_all_rows: !may_be_short || (self.is_even && replicas.keep_copies(&missing, self.damaged_objects)),
            may_be_gone: self.ring.names().is_subset(&missing),
        }
    }

    /// The coverage of a whole backup, which includes the built-in keyspaces.
    pub fn coverage_of_all(&self, keyspace: Option<&Keyspace>) -> Coverage {
        let own = self.coverage(keyspace.map_or(BUILT_IN, |it| it.replication));
        let has_tables = Known::of(keyspace.is_some(), keyspace.is_some_and(|it| !it.tables.is_empty()));
        Coverage { is_short: own.is_short.min(has_tables).max(self.is_short_of_kv()), ..own }
    }

    /// The keyspace `kv` has no data here, so only absent nodes make it short.
    fn is_short_of_kv(&self) -> Known {
        let replicas = self.ring.replicas(BUILT_IN);
        Known::of(replicas.can_hide_write(&(&self.lost | &self.doubtful), 0), replicas.can_hide_write(&self.lost, 0))
    }
}
