//! The keyspaces whose writes the nodes log for the archive of `kula backup follow`, from cluster format 5 on.
//!
//! The setting names keyspaces and not tables, so that a new table is logged from its first write.

use crate::{BATCH_LOG_KEYSPACE, Schema, Table, canonical::Canonical};
use kula_types::{Name, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
#[non_exhaustive]
pub enum ArchiveScope {
    #[default]
    Off,
    Keyspaces(BTreeSet<Name>),
    All,
}

/// The latest change of the setting. Of two the greater counts, so the order of the fields matters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ArchiveSetting {
    changed: Timestamp,
    scope: ArchiveScope,
}

impl ArchiveSetting {
    pub fn hashed(&self, hash: Canonical) -> Canonical {
        let hash = hash.text("archive").number(self.changed.micros().cast_unsigned());
        match &self.scope {
            ArchiveScope::Off => hash.text("off"),
            ArchiveScope::Keyspaces(names) => names.iter().fold(hash.text("of"), |hash, name| hash.text(name.as_str())),
            ArchiveScope::All => hash.text("all"),
        }
    }
}

impl Table {
    /// Whether the nodes write this table for their own work, as they do the batch log.
    pub fn is_internal(&self) -> bool {
        self.keyspace.as_str() == BATCH_LOG_KEYSPACE || self.keyspace.as_str() == "system_traces"
    }
}

impl Schema {
    pub fn archive_scope(&self) -> &ArchiveScope {
        self.facts.archive.as_ref().map_or(&ArchiveScope::Off, |setting| &setting.scope)
    }

    /// The time of the change that set the present scope; None while it is `Off`.
    pub fn archive_since(&self) -> Option<Timestamp> {
        self.facts.archive.as_ref().filter(|setting| setting.scope != ArchiveScope::Off).map(|setting| setting.changed)
    }

    /// The time of the latest change of the setting, also of one to `Off`.
    pub fn archive_changed(&self) -> Option<Timestamp> {
        self.facts.archive.as_ref().map(|setting| setting.changed)
    }

    pub fn archives(&self, table: &Table) -> bool {
        match self.archive_scope() {
            ArchiveScope::Off => false,
            ArchiveScope::Keyspaces(names) => names.contains(&table.keyspace),
            ArchiveScope::All => !table.is_internal(),
        }
    }

    /// The delta that sets the scope. It wins over every change that is known here, and ends the archive's chain even if
    /// the scope stays the same.
    pub fn change_archive(&self, scope: ArchiveScope, now: Timestamp) -> Schema {
        let changed = self.facts.archive.as_ref().map_or(now, |known| now.max(known.changed.next()));
        Schema::default().with_archive(Some(ArchiveSetting { changed, scope }))
    }

    /// The schema that has this one's setting and no definitions.
    pub fn archive_alone(&self) -> Schema {
        Schema::default().with_archive(self.facts.archive.clone())
    }

    pub(crate) fn with_archive(mut self, archive: Option<ArchiveSetting>) -> Schema {
        self.change(|facts| facts.archive = archive);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::form;
    use kula_lattice::Join;

    #[test]
    fn the_later_change_wins_in_any_order_whatever_its_clock_and_survives_the_stored_form() {
        let at = |micros| Timestamp::from_micros(micros).unwrap();
        let named = |name: &str| ArchiveScope::Keyspaces([name.parse().unwrap()].into());
        let (mut schema, mut digests) = (Schema::first(), BTreeSet::from([Schema::first().digest().0]));
        assert!(!String::from_utf8(form::encode(&schema).unwrap()).unwrap().contains("archive"));
        let changes =
            [(ArchiveScope::All, true), (named("shop"), false), (named("kv"), true), (ArchiveScope::Off, false)];
        for (clock, (scope, has_kv)) in (1..=4).rev().zip(changes) {
            let mut reversed = schema.change_archive(scope.clone(), at(clock));
            reversed.join(schema.clone());
            schema.join(schema.change_archive(scope.clone(), at(clock)));
            assert_eq!((&schema, schema.archive_scope()), (&reversed, &scope));
            assert_eq!(form::decode(&form::encode(&schema).unwrap()).unwrap(), schema);
            assert_eq!(schema.archives(&schema.resolve("kv", "default").unwrap()), has_kv);
            assert!(digests.insert(schema.digest().0));
        }
        assert_eq!(schema.archive_since(), None);
    }
}
