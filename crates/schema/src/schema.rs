//! The schema value: facts about keyspaces and tables, their join, and the names derived from them.
//!
//! Each fact has an id. Its state only moves forward, from unknown to alive to dropped, and its time of creation only
//! rises, so facts can be joined in any order. If several live tables have the same name, the one created last keeps it
//! (of two created at the same time, the one with the higher id). The others are shown as `name@id`.

use crate::{
    canonical::Canonical,
    ids::TypeId,
    table::Table,
    truncation::{Truncation, in_generation},
    type_changes::{AlteredTypes, with_types},
    user_types::{TypeDefinition, TypeFact},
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
    /// Number of keyspaces of this name that were dropped before this one was created.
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
    pub(crate) keyspaces: BTreeMap<KeyspaceId, KeyspaceFact>,
    pub(crate) tables: BTreeMap<TableId, TableFact>,
    pub(crate) types: BTreeMap<TypeId, TypeFact>,
    pub(crate) archive: Option<crate::archive::ArchiveSetting>,
    /// Derived from the facts by `index`, after every change.
    names: BTreeMap<String, Tables>,
    /// The tables that are not dropped, alone or with their keyspace. Derived as `names` is, because every request asks.
    alive: BTreeMap<TableId, Arc<Table>>,
}

/// A keyspace, with its tables and user types by the names under which they are shown.
#[derive(Clone)]
struct Tables {
    keyspace: Keyspace,
    tables: BTreeMap<String, Arc<Table>>,
    /// Each definition with the present form of its type.
    types: BTreeMap<String, (TypeDefinition, Arc<UserType>)>,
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

    fn join(&mut self, other: TableFact) {
        let truncation = Truncation::joined(self.truncation(), other.truncation());
        match (&mut *self, other) {
            (TableFact::Dropped(mine), _) => mine.truncation = truncation,
            (_, TableFact::Dropped(theirs)) => *self = TableFact::Dropped(DroppedTable { truncation, ..theirs }),
            (TableFact::Alive(mine), TableFact::Alive(theirs)) => {
                if *mine != theirs {
                    Arc::make_mut(mine).join(&theirs);
                }
            }
        }
    }
}

impl Join for Schema {
    fn join(&mut self, other: Schema) {
        for (id, theirs) in other.keyspaces {
            let mine = self.keyspaces.entry(id).or_insert_with(|| theirs.clone());
            mine.keyspace.created = mine.keyspace.created.max(theirs.keyspace.created);
            mine.dropped |= theirs.dropped;
        }
        for (id, theirs) in other.tables {
            match self.tables.get_mut(&id) {
                Some(mine) => mine.join(theirs),
                None => drop(self.tables.insert(id, theirs)),
            }
        }
        for (id, theirs) in other.types {
            match self.types.get_mut(&id) {
                Some(mine) => mine.join(theirs),
                None => drop(self.types.insert(id, theirs)),
            }
        }
        self.archive = self.archive.take().max(other.archive);
        self.index();
    }
}

impl Schema {
    pub(crate) fn from_facts(
        keyspaces: BTreeMap<KeyspaceId, KeyspaceFact>,
        mut tables: BTreeMap<TableId, TableFact>,
    ) -> Schema {
        for fact in tables.values_mut() {
            if let TableFact::Alive(table) = fact {
                *table = with_types(table.clone(), &|ty, _| ty.as_declared());
            }
        }
        let mut schema = Schema { keyspaces, tables, ..Schema::default() };
        schema.index();
        schema
    }

    pub(crate) fn with_types(mut self, types: BTreeMap<TypeId, TypeFact>) -> Schema {
        // The index allocates for every table, and most schemas have no types.
        if self.types != types {
            self.types = types;
            self.index();
        }
        self
    }

    /// The table that a user refers to, by its name, or by `name@id` if another table has taken the name.
    pub fn resolve(&self, keyspace: &str, table: &str) -> Result<Arc<Table>, ResolveError> {
        let Some(found) = self.names.get(keyspace) else {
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
        self.alive.get(&id)
    }

    /// Every table that was dropped, alone or with its keyspace, and every generation that a truncate has ended.
    pub fn dropped_tables(&self) -> impl Iterator<Item = TableId> {
        let ids = self.tables.iter().flat_map(|(id, fact)| {
            [0].into_iter()
                .chain(fact.truncation().into_iter().flat_map(Truncation::generations))
                .map(|it| in_generation(*id, it))
        });
        ids.filter(|id| self.is_dropped(*id))
    }

    /// Whether the id is one of `dropped_tables`. Once true, the answer never changes.
    pub fn is_dropped(&self, id: TableId) -> bool {
        match self.fact_of(id) {
            Some((TableFact::Dropped(_), _)) => true,
            Some((TableFact::Alive(table), generation)) => {
                generation < table.storage_generation()
                    || self.keyspaces.get(&table.keyspace_id()).is_some_and(|fact| fact.dropped)
            }
            None => false,
        }
    }

    pub fn keyspace(&self, name: &str) -> Option<&Keyspace> {
        Some(&self.names.get(name)?.keyspace)
    }

    /// Every keyspace under the name it is shown by, in the order of names.
    pub fn keyspaces(&self) -> impl Iterator<Item = (&str, &Keyspace)> {
        self.names.iter().map(|(shown, tables)| (shown.as_str(), &tables.keyspace))
    }

    /// The tables of a keyspace under the names they are shown by, in their order; none if there is no such keyspace.
    pub fn tables_of(&self, keyspace: &str) -> impl Iterator<Item = (&str, &Arc<Table>)> {
        let tables = self.names.get(keyspace).into_iter().flat_map(|tables| tables.tables.iter());
        tables.map(|(shown, table)| (shown.as_str(), table))
    }

    /// The user type with this name.
    pub fn user_type(&self, keyspace: &str, name: &str) -> Option<&Arc<UserType>> {
        self.names.get(keyspace)?.types.get(name).map(|(_, present)| present)
    }

    pub(crate) fn type_definition(&self, keyspace: &str, name: &str) -> Option<&TypeDefinition> {
        self.names.get(keyspace)?.types.get(name).map(|(definition, _)| definition)
    }

    /// The user types of a keyspace in the order of their names. If two nodes created types of one name at the same time,
    /// the latest has it, and the other is found by `name@id` alone.
    pub fn types_of(&self, keyspace: &str) -> impl Iterator<Item = &Arc<UserType>> {
        let types = self.names.get(keyspace).into_iter().flat_map(|tables| tables.types.iter());
        types.filter(|(shown, (_, ty))| *shown == ty.name.as_str()).map(|(_, (_, ty))| ty)
    }

    /// Every table.
    pub fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.names.values().flat_map(|tables| tables.tables.values())
    }

    /// The settings of every table in which one is not the default.
    pub fn table_settings(&self) -> BTreeMap<TableId, TableSettings> {
        let settings = self.tables().map(|table| (table.id, table.settings()));
        settings.filter(|(_, settings)| *settings != TableSettings::default()).collect()
    }

    /// The tables whose name another table has taken, as (keyspace, `name@id`).
    pub fn twins(&self) -> impl Iterator<Item = (&str, &str)> {
        self.names.iter().flat_map(|(keyspace, tables)| {
            let lost = tables.tables.keys().filter(|shown| shown.contains('@'));
            lost.map(move |shown| (keyspace.as_str(), shown.as_str()))
        })
    }

    pub fn digest(&self) -> SchemaDigest {
        let mut hash = Canonical::of("kula.schema");
        for (id, fact) in &self.keyspaces {
            hash = hash
                .bytes(&id.0)
                .number(fact.keyspace.created.micros().cast_unsigned())
                .number(u64::from(fact.dropped));
        }
        for (id, fact) in &self.tables {
            hash = hash.bytes(&id.0);
            hash = match fact {
                TableFact::Dropped(dropped) => {
                    dropped.truncation.iter().fold(hash.text("dropped"), |hash, it| it.hashed(hash))
                }
                TableFact::Alive(table) => table.hashed(hash.text("alive")),
            };
        }
        for (id, fact) in &self.types {
            hash = hash.text("type").bytes(&id.0);
            hash = match fact {
                TypeFact::Dropped(_) => hash.text("dropped"),
                TypeFact::Alive(definition) => {
                    definition.alterations.hashed(hash.number(definition.created.micros().cast_unsigned()))
                }
            };
        }
        SchemaDigest(self.archive.iter().fold(hash, |hash, it| it.hashed(hash)).hash_128())
    }

    /// Number of stored definitions, dropped ones included.
    pub(crate) fn fact_count(&self) -> usize {
        self.keyspaces.len() + self.tables.len() + self.types.len()
    }

    /// Derives the names from the facts.
    fn index(&mut self) {
        let alive = |fact: &KeyspaceFact| (!fact.dropped).then(|| fact.keyspace.clone());
        let mut by_id: BTreeMap<KeyspaceId, Tables> = BTreeMap::new();
        for keyspace in self.keyspaces.values().filter_map(alive) {
            by_id.insert(keyspace.id, Tables { keyspace, tables: BTreeMap::new(), types: BTreeMap::new() });
        }
        let mut tables: BTreeMap<KeyspaceId, Vec<Arc<Table>>> = BTreeMap::new();
        for fact in self.tables.values() {
            if let TableFact::Alive(table) = fact {
                tables.entry(table.keyspace_id()).or_default().push(table.clone());
            }
        }
        let mut types: BTreeMap<KeyspaceId, Vec<TypeDefinition>> = BTreeMap::new();
        for fact in self.types.values() {
            if let TypeFact::Alive(definition) = fact {
                types.entry(definition.keyspace_id()).or_default().push(definition.clone());
            }
        }
        self.alive.clear();
        for (id, keyspace) in &mut by_id {
            let types = types.remove(id).unwrap_or_default();
            let altered = AlteredTypes::among(&types);
            let tables = Vec::from_iter(tables.remove(id).into_iter().flatten().map(|table| altered.table(table)));
            self.alive.extend(tables.iter().map(|table| (table.id, table.clone())));
            keyspace.tables = named(tables, |table| (table.name.as_str(), table.created, table.identity().0));
            let types = types.iter().map(|it| (it.clone(), Arc::new(altered.user_type(&it.ty)))).collect();
            keyspace.types = named(types, |(it, _)| (it.ty.name.as_str(), it.created, it.id.0));
        }
        self.names = named(by_id.into_values().collect(), |tables| {
            (tables.keyspace.name.as_str(), tables.keyspace.created, tables.keyspace.id.0)
        });
    }
}

/// Assigns the names under which definitions are shown. The plain name goes to the one created last (of two created at
/// the same time, to the one with the higher id), `name@id` to the others.
fn named<T>(mut definitions: Vec<T>, of: impl Fn(&T) -> (&str, Timestamp, [u8; 16])) -> BTreeMap<String, T> {
    definitions.sort_by(|a, b| of(b).cmp(&of(a)));
    let mut shown: BTreeMap<String, T> = BTreeMap::new();
    for definition in definitions {
        let (name, _, id) = of(&definition);
        let plain = name.to_string();
        let name = if shown.contains_key(&plain) { format!("{plain}@{}", TableId(id)) } else { plain };
        shown.insert(name, definition);
    }
    shown
}

impl PartialEq for Schema {
    fn eq(&self, other: &Self) -> bool {
        self.keyspaces == other.keyspaces
            && self.tables == other.tables
            && self.types == other.types
            && self.archive == other.archive
    }
}

impl Eq for Schema {}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Schema")
            .field("keyspaces", &self.keyspaces)
            .field("tables", &self.tables)
            .field("types", &self.types)
            .field("archive", &self.archive)
            .finish()
    }
}

impl fmt::Debug for KeyspaceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for KeyspaceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Display for SchemaDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}
