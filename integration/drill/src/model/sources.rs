//! Snapshots and backups, and whether enough of their copies remain.

use super::{
    Known,
    keyspace::{Keyspace, Table},
};
use std::collections::BTreeSet;

/// The replication factor of the keyspaces that every cluster has.
const BUILT_IN_FACTOR: usize = 3;

/// The copies that the members of a cluster made at one time.
#[derive(Clone, Debug)]
pub struct Copies {
    pub members: BTreeSet<String>,
    /// Members whose whole copy is missing.
    pub lost: BTreeSet<String>,
    /// Members whose copy may be missing, wholly or in part.
    pub doubtful: BTreeSet<String>,
    /// Damaged objects, each of one unknown member.
    pub damaged_objects: usize,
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
    pub replication_factor: usize,
    pub copies: Copies,
    /// The node that was down, and takes its snapshot when it returns.
    pub late: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Backup {
    pub name: String,
    /// The number of the cluster that made it.
    pub cluster: usize,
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
    pub fn whole(members: BTreeSet<String>, is_even: bool) -> Copies {
        Copies { members, lost: BTreeSet::new(), doubtful: BTreeSet::new(), damaged_objects: 0, is_even }
    }

    pub fn coverage(&self, replication_factor: usize) -> Coverage {
        let (members, replicas) = (self.members.len(), replication_factor.min(self.members.len()));
        let quorum = replicas / 2 + 1;
        let least = self.members.intersection(&self.lost).count();
        let missing = self.lost.union(&self.doubtful).filter(|node| self.members.contains(*node)).count();
        let most = missing + self.damaged_objects;
        // Two nodes of a larger ring need not share a range.
        let share_a_range = replicas == 1 || members <= replicas + 1;
        Coverage {
            is_short: Known::of(most >= quorum, least >= quorum && share_a_range),
            has_all_rows: most < quorum || (self.is_even && most < replicas),
            may_be_gone: missing == members,
        }
    }

    /// The coverage of a whole backup, which includes the built-in keyspaces.
    pub fn coverage_of_all(&self, keyspace: Option<&Keyspace>) -> Coverage {
        let own = self.coverage(keyspace.map_or(BUILT_IN_FACTOR, |it| it.replication_factor));
        let built_in = self.coverage(BUILT_IN_FACTOR).is_short;
        let has_tables = Known::from(keyspace.is_some_and(|it| !it.tables.is_empty()));
        Coverage { is_short: own.is_short.min(has_tables.max(Known::Perhaps)).max(built_in), ..own }
    }
}
