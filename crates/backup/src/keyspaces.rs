//! The verdict on a backup, keyspace by keyspace (`docs/mechanism/backup.md`). Pure.
//!
//! A keyspace is *covered* if its tables have no gap. Any two absent nodes can hide a write of a sloppy keyspace, so in a large
//! cluster such a keyspace is often not covered.

use crate::{Backup, Gap, Manifest};
use kula_placement::Mode;
use kula_schema::Table;
use kula_types::{Name, Set};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The verdict as a manifest stores it, from cluster format 6 on. It leaves out the keyspaces of the nodes' own tables.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Coverage {
    /// The keyspaces with gaps.
    pub not_covered: BTreeSet<Name>,
    /// The keyspaces for which this backup or an earlier one of its cluster has had data.
    pub used: BTreeSet<Name>,
    /// The keyspaces whose writes the nodes logged for the archive.
    pub archived: BTreeSet<Name>,
    /// Whether the backup is complete, or covers some archived keyspace and all strict ones among them.
    pub is_base: bool,
}

impl Manifest {
    /// A keyspace that the backup does not have is covered. Before cluster format 6, all keyspaces share one verdict.
    pub(crate) fn covers(&self, keyspace: &Name) -> bool {
        self.coverage.as_ref().map_or(self.is_complete, |coverage| !coverage.not_covered.contains(keyspace))
    }

    pub(crate) fn not_covered(&self) -> impl Iterator<Item = &Name> {
        self.coverage.iter().flat_map(|coverage| &coverage.not_covered)
    }

    pub(crate) fn is_base(&self) -> bool {
        self.coverage.as_ref().map_or(self.is_complete, |coverage| coverage.is_base)
    }
}

impl Backup {
    /// The gaps that make the backup incomplete. The list is empty if each keyspace is covered, or gives only a note.
    pub fn gaps(&self) -> Vec<Gap> {
        self.keyspaces().values().flat_map(|tables| self.counted_gaps(tables)).collect()
    }

    /// The keyspaces with gaps, also those that give only a note.
    pub fn not_covered(&self) -> Vec<Name> {
        self.keyspaces_where(|tables| !self.covers(tables)).collect()
    }

    /// The keyspaces that are not covered, and yet leave the backup complete.
    pub fn noted(&self) -> Vec<Name> {
        let is_noted = |tables: &[&Table]| {
            let gaps = self.gaps_of(tables.iter().copied());
            !gaps.is_empty() && self.counted_among(gaps, tables).is_empty()
        };
        self.keyspaces_where(is_noted).collect()
    }

    /// Whether a cluster can be restored without `--accept-loss`. A sloppy keyspace that lacks only absent nodes does
    /// not prevent the restore of strict ones.
    pub fn fills_cluster(&self) -> bool {
        let has_strict = self.schema.tables().any(|table| !table.is_internal() && !self.is_sloppy(table));
        self.keyspaces().values().all(|tables| {
            let may_be_short = has_strict && self.is_sloppy(tables[0]) && !self.has_damage_in(tables);
            self.counted_gaps(tables).iter().all(|gap| may_be_short && !gap.is_of_archive())
        })
    }

    /// Whether objects with data of these tables may be unreadable. The operator can perhaps put them back, and so must decide.
    fn has_damage_in(&self, tables: &[&Table]) -> bool {
        let of_others = self.sstables().filter(|sstable| tables.iter().all(|table| table.id != sstable.table));
        let of_others = BTreeSet::from_iter(of_others.map(|sstable| sstable.meta.file));
        !self.findings.is_empty() || self.left_out.keys().any(|file| !of_others.contains(file))
    }

    /// The keyspaces for which a part has data, or had it before a truncate.
    pub(crate) fn keyspaces_with_data(&self) -> BTreeSet<Name> {
        let stored = Set::from_iter(self.sstables().map(|sstable| sstable.table));
        let has_data = |table: &&Table| stored.contains(&table.id) || table.emptied_at().is_some();
        self.keyspaces_where(|tables| !tables[0].is_internal() && tables.iter().any(has_data)).collect()
    }

    pub(crate) fn coverage(&self, is_complete: bool) -> Option<Coverage> {
        let used = self.used.clone()?;
        let not_covered =
            BTreeSet::from_iter(self.keyspaces_where(|tables| !tables[0].is_internal() && !self.covers(tables)));
        let archived = self.schema.tables().filter(|table| self.schema.archives(table));
        let (short, covered): (Vec<_>, Vec<_>) = archived.partition(|table| not_covered.contains(&table.keyspace));
        let is_base = is_complete || (!covered.is_empty() && short.iter().all(|table| self.is_sloppy(table)));
        let archived = short.iter().chain(&covered).map(|table| table.keyspace.clone()).collect();
        Some(Coverage { not_covered, used, archived, is_base })
    }

    /// The tables of each keyspace that has any.
    fn keyspaces(&self) -> BTreeMap<&Name, Vec<&Table>> {
        let mut keyspaces = BTreeMap::<_, Vec<&Table>>::new();
        self.schema.tables().for_each(|table| keyspaces.entry(&table.keyspace).or_default().push(table));
        keyspaces
    }

    fn keyspaces_where(&self, holds: impl Fn(&[&Table]) -> bool) -> impl Iterator<Item = Name> {
        self.keyspaces().into_iter().filter(move |(_, tables)| holds(tables)).map(|(name, _)| name.clone())
    }

    fn covers(&self, tables: &[&Table]) -> bool {
        self.gaps_of(tables.iter().copied()).is_empty()
    }

    /// The gaps of one keyspace that make the backup incomplete.
    fn counted_gaps(&self, tables: &[&Table]) -> Vec<Gap> {
        self.counted_among(self.gaps_of(tables.iter().copied()), tables)
    }

    fn counted_among(&self, mut gaps: Vec<Gap>, tables: &[&Table]) -> Vec<Gap> {
        // An acknowledged batch is in its own tables, and an acknowledged field of a type is in the schema.
        if !gaps.is_empty() && tables[0].is_internal() {
            gaps.retain(Gap::is_of_archive);
        }
        gaps
    }

    fn is_sloppy(&self, table: &Table) -> bool {
        self.latest_ring().settings(&table.keyspace).is_some_and(|settings| settings.mode == Mode::Sloppy)
    }
}
