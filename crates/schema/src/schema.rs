//! The schema value: facts about keyspaces and tables, their join, and the names derived from them.
//!
//! Each fact has an id. Its state only moves forward, from unknown to alive to dropped, and its time of creation only
//! rises, so facts can be joined in any order. If several live tables have the same name, the one created last keeps it
//! (of two created at the same time, the one with the higher id). The others are shown as `name@id`.

use crate::{
    canonical::Canonical,
    derived::Derived,
    facts::Facts,
    seal_state::SealPool,
    table::Table,
    truncation::{Truncation, entry_of, in_generation},
    type_changes::with_types,
    user_types::TypeDefinition,
};
use kula_lattice::Join;
use kula_types::{Name, TableId, TableSettings, Timestamp};
use kula_values::UserType;
use std::{collections::BTreeMap, fmt, sync::Arc};

pub const BATCH_LOG_KEYSPACE: &str = "system_distributed";
pub const BATCH_LOG_TABLE: &str = "batches";

/// Id of a keyspace: a 128-bit hash of its name and generation. Never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyspaceId(pub [u8; 16]);

/// The definition of a keyspace. Its replication settings are in the ring.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Keyspace {
    pub id: KeyspaceId,
    pub name: Name,
    /// A number that is higher than in every earlier keyspace of this name.
    pub generation: u64,
    /// Time of creation. If several nodes created the same id, the latest time.
    pub created: Timestamp,
}

/// There is no keyspace or table of this name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResolveError {
    #[error("there is no keyspace {keyspace:?}")]
    UnknownKeyspace { keyspace: String },
    #[error("keyspace {keyspace:?} has no table {table:?}")]
    UnknownTable { keyspace: String, table: String },
}

/// A hash of all facts: equal exactly when two nodes know the same schema.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct SchemaDigest(pub u128);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct KeyspaceFact {
    pub(crate) keyspace: Keyspace,
    pub(crate) dropped: bool,
}

/// The remains of a dropped table. They prevent that the id is used again, and give the next table of this name a
/// higher generation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DroppedTable {
    pub(crate) keyspace: KeyspaceId,
    pub(crate) name: Name,
    pub(crate) generation: u64,
    pub(crate) truncation: Option<Box<Truncation>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum TableFact {
    Alive(Arc<Table>),
    Dropped(DroppedTable),
}

/// The definitions that a node knows. `Default` is the empty schema, the bottom of the lattice.
#[derive(Clone, Default)]
pub struct Schema {
    pub(crate) facts: Facts,
    pub(crate) derived: Arc<Derived>,
    /// The result of `bytes` before cluster format 6, which every status asks for.
    pub(crate) encoded_bytes: std::sync::OnceLock<usize>,
}

impl KeyspaceId {
    pub fn of(name: &Name, generation: u64) -> KeyspaceId {
        let hash = Canonical::of("kula.keyspace").text(name.as_str()).number(generation).hash_128();
        KeyspaceId(hash.to_be_bytes())
    }
}

impl TableFact {
    pub(crate) fn keyspace_id(&self) -> KeyspaceId {
        match self {
            TableFact::Alive(table) => table.keyspace_id(),
            TableFact::Dropped(dropped) => dropped.keyspace,
        }
    }

    pub(crate) fn name(&self) -> (&Name, u64) {
        match self {
            TableFact::Alive(table) => (&table.name, table.generation),
            TableFact::Dropped(dropped) => (&dropped.name, dropped.generation),
        }
    }

    pub(crate) fn join(&mut self, other: TableFact, seals: &mut SealPool) {
        let truncation = Truncation::joined(self.truncation(), other.truncation());
        match (&mut *self, other) {
            (TableFact::Dropped(mine), _) => mine.truncation = truncation,
            (_, TableFact::Dropped(theirs)) => *self = TableFact::Dropped(DroppedTable { truncation, ..theirs }),
            (TableFact::Alive(mine), TableFact::Alive(theirs)) => {
                if *mine != theirs {
                    Arc::make_mut(mine).join(Arc::unwrap_or_clone(theirs), seals);
                }
            }
        }
    }
}

impl Join for Schema {
    fn join(&mut self, other: Schema) {
        self.change(|facts| facts.join(&other.facts));
    }
}

impl Table {
    pub(crate) fn tombstone(&self) -> TableFact {
        let (name, truncation) = (self.name.clone(), self.truncation.clone());
        TableFact::Dropped(DroppedTable { keyspace: self.keyspace_id(), name, generation: self.generation, truncation })
    }
}

impl Schema {
    pub(crate) fn of(facts: Facts) -> Schema {
        let mut schema = Schema::default();
        schema.change(|own| *own = facts);
        schema
    }

    pub(crate) fn from_facts(
        keyspaces: BTreeMap<KeyspaceId, KeyspaceFact>,
        mut tables: BTreeMap<TableId, TableFact>,
    ) -> Schema {
        for fact in tables.values_mut() {
            if let TableFact::Alive(table) = fact {
                *table = with_types(table.clone(), &|ty, _| ty.as_declared());
            }
        }
        Schema::of(Facts {
            keyspaces: keyspaces.into_iter().collect(),
            tables: tables.into_iter().collect(),
            ..Facts::default()
        })
    }

    /// Changes the facts, and brings all that follows from them up to date.
    pub(crate) fn change(&mut self, change: impl FnOnce(&mut Facts)) {
        let mut before = self.facts.clone();
        change(&mut self.facts);
        self.encoded_bytes.take();
        if self.facts.eras.is_some() {
            // Earlier formats keep no totals, and keep the definitions of a dropped keyspace.
            if before.eras.is_none() {
                (before, self.derived) = Default::default();
            }
            let mut candidates = self.facts.differences(&before);
            if self.facts.keyspaces != before.keyspaces {
                candidates.extend(self.derived.defined.keys());
            }
            candidates.into_iter().for_each(|id| self.facts.drop_with_keyspace(id));
        }
        let changed = self.facts.differences(&before);
        if !changed.is_empty() {
            Arc::make_mut(&mut self.derived).update(&before, &self.facts, &changed);
        }
    }

    /// The table that a user refers to, by its name, or by `name@id` if another table has taken the name.
    pub fn resolve(&self, keyspace: &str, table: &str) -> Result<Arc<Table>, ResolveError> {
        let Some(found) = self.derived.names.get(keyspace) else {
            return Err(ResolveError::UnknownKeyspace { keyspace: keyspace.into() });
        };
        match found.tables.get(table) {
            Some(table) => Ok(table.clone()),
            None => Err(ResolveError::UnknownTable { keyspace: keyspace.into(), table: table.into() }),
        }
    }

    /// The table of logged batches (`docs/mechanism/batch.md`), which the first such batch creates.
    pub fn batch_log(&self) -> Option<Arc<Table>> {
        self.resolve(BATCH_LOG_KEYSPACE, BATCH_LOG_TABLE).ok()
    }

    /// The table with this id, if it is known and not dropped.
    pub fn table(&self, id: TableId) -> Option<&Arc<Table>> {
        self.derived.alive.get(&id)
    }

    /// Every table that was dropped, alone or with its keyspace, and every generation that a truncate has ended, until
    /// the schema forgets them.
    pub fn dropped_tables(&self) -> impl Iterator<Item = TableId> {
        let ids = self.facts.tables.iter().flat_map(|(id, fact)| {
            [0].into_iter()
                .chain(fact.truncation().into_iter().flat_map(Truncation::generations))
                .map(|it| in_generation(*id, it))
        });
        ids.filter(|id| self.is_dropped(*id))
    }

    /// Whether the id is or was one of `dropped_tables`. Once true, the answer never changes.
    pub fn is_dropped(&self, id: TableId) -> bool {
        match self.fact_of(id) {
            Some((TableFact::Dropped(_), _)) => true,
            Some((TableFact::Alive(table), generation)) => {
                generation < table.storage_generation()
                    || self.facts.keyspaces.get(&table.keyspace_id()).is_some_and(|fact| fact.dropped)
            }
            None => self.has_closed_era_of(id) || entry_of(&self.facts.retired, id, |it| it.0).is_some(),
        }
    }

    pub fn keyspace(&self, name: &str) -> Option<&Keyspace> {
        Some(&self.derived.names.get(name)?.keyspace)
    }

    /// Every keyspace under the name it is shown by, in the order of names.
    pub fn keyspaces(&self) -> impl Iterator<Item = (&str, &Keyspace)> {
        self.derived.names.iter().map(|(shown, tables)| (&**shown, &tables.keyspace))
    }

    /// The tables of a keyspace under the names they are shown by, in their order; none if there is no such keyspace.
    pub fn tables_of(&self, keyspace: &str) -> impl Iterator<Item = (&str, &Arc<Table>)> {
        let tables = self.derived.names.get(keyspace).into_iter().flat_map(|tables| tables.tables.iter());
        tables.map(|(shown, table)| (&**shown, table))
    }

    /// The user type with this name.
    pub fn user_type(&self, keyspace: &str, name: &str) -> Option<&Arc<UserType>> {
        self.derived.names.get(keyspace)?.types.get(name).map(|(_, present)| present)
    }

    pub(crate) fn type_definition(&self, keyspace: &str, name: &str) -> Option<&TypeDefinition> {
        self.derived.names.get(keyspace)?.types.get(name).map(|(definition, _)| definition)
    }

    /// The user types of a keyspace in the order of their names. If two nodes created types of one name at the same time,
    /// the latest has it, and the other is found by `name@id` alone.
    pub fn types_of(&self, keyspace: &str) -> impl Iterator<Item = &Arc<UserType>> {
        let types = self.derived.names.get(keyspace).into_iter().flat_map(|tables| tables.types.iter());
        types.filter(|(shown, (_, ty))| ***shown == *ty.name.as_str()).map(|(_, (_, ty))| ty)
    }

    /// Every table.
    pub fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.derived.names.values().flat_map(|tables| tables.tables.values())
    }

    /// The settings of every table in which one is not the default.
    pub fn table_settings(&self) -> BTreeMap<TableId, TableSettings> {
        let settings = self.tables().map(|table| (table.id, table.settings()));
        settings.filter(|(_, settings)| *settings != TableSettings::default()).collect()
    }

    /// The tables whose name another table has taken, as (keyspace, `name@id`).
    pub fn twins(&self) -> impl Iterator<Item = (&str, &str)> {
        self.derived.names.iter().flat_map(|(keyspace, tables)| {
            let lost = tables.tables.keys().filter(|shown| shown.contains('@'));
            lost.map(move |shown| (&**keyspace, &**shown))
        })
    }

    pub fn digest(&self) -> SchemaDigest {
        let hash = Canonical::of("kula.schema");
        let hash = match self.facts.eras {
            None => self.facts.definitions().fold(hash, |hash, (id, fact)| fact.hashed(id, hash)),
            Some(eras) => {
                hash.number(eras.opened.into()).number(eras.closed.into()).bytes(&self.derived.hash.to_le_bytes())
            }
        };
        SchemaDigest(self.facts.archive.iter().fold(hash, |hash, it| it.hashed(hash)).hash_128())
    }
}

impl PartialEq for Schema {
    fn eq(&self, other: &Self) -> bool {
        self.facts == other.facts
    }
}

impl Eq for Schema {}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.facts.fmt(f)
    }
}

impl fmt::Debug for KeyspaceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for KeyspaceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        data_encoding::HEXLOWER.encode_write(&self.0, f)
    }
}

impl fmt::Display for SchemaDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}
