//! The stored part of a schema, and its join.
//!
//! The state of an id only moves forward: unknown, alive, dropped, forgotten. So facts can be joined in any order.

use crate::{
    Eras,
    archive::ArchiveSetting,
    canonical::Canonical,
    eras::era_of,
    fact_map::{FactId, FactMap},
    ids::TypeId,
    schema::{KeyspaceFact, KeyspaceId, TableFact},
    seal_state::SealPool,
    user_types::TypeFact,
};
use kula_types::TableId;
use std::collections::BTreeSet;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Facts {
    pub keyspaces: FactMap<KeyspaceId, KeyspaceFact>,
    pub tables: FactMap<TableId, TableFact>,
    pub types: FactMap<TypeId, TypeFact>,
    /// The forgotten ids of era 0, which have no era in their bytes. Invariant: the other maps have none of them.
    pub retired: FactMap<FactId, ()>,
    pub archive: Option<ArchiveSetting>,
    /// The eras; `None` before cluster format 6.
    pub eras: Option<Eras>,
}

/// A fact of any kind.
#[derive(Clone, Copy)]
pub(crate) enum Fact<'a> {
    Keyspace(&'a KeyspaceFact),
    Table(&'a TableFact),
    Type(&'a TypeFact),
    Retired,
}

/// The key under which the generations of a name are counted. `kind` is `keyspace`, `table` or `type`.
pub(crate) fn name_key(kind: &str, keyspace: Option<KeyspaceId>, name: &str) -> FactId {
    Canonical::of(kind).bytes(&keyspace.map_or([0; 16], |it| it.0)).text(name).hash_128().to_be_bytes()
}

impl Fact<'_> {
    pub fn is_alive(self) -> bool {
        matches!(
            self,
            Fact::Keyspace(KeyspaceFact { dropped: false, .. })
                | Fact::Table(TableFact::Alive(_))
                | Fact::Type(TypeFact::Alive(_))
        )
    }

    pub fn generation(self) -> u64 {
        match self {
            Fact::Keyspace(fact) => fact.keyspace.generation,
            Fact::Table(fact) => fact.name().1,
            Fact::Type(fact) => fact.remains().generation,
            Fact::Retired => 0,
        }
    }

    pub fn name_key(self) -> Option<FactId> {
        match self {
            Fact::Keyspace(fact) => Some(name_key("keyspace", None, fact.keyspace.name.as_str())),
            Fact::Table(fact) => Some(name_key("table", Some(fact.keyspace_id()), fact.name().0.as_str())),
            Fact::Type(fact) => Some(name_key("type", Some(fact.remains().keyspace), fact.remains().name.as_str())),
            Fact::Retired => None,
        }
    }

    /// Adds the fact to a digest. Earlier releases compute the same bytes.
    pub fn hashed(self, id: FactId, hash: Canonical) -> Canonical {
        let hash = if matches!(self, Fact::Type(_)) { hash.text("type") } else { hash }.bytes(&id);
        match self {
            Fact::Keyspace(fact) => {
                hash.number(fact.keyspace.created.micros().cast_unsigned()).number(fact.dropped.into())
            }
            Fact::Table(TableFact::Alive(table)) => table.hashed(hash.text("alive")),
            Fact::Table(TableFact::Dropped(dropped)) => {
                dropped.truncation.iter().fold(hash.text("dropped"), |hash, it| it.hashed(hash))
            }
            Fact::Type(TypeFact::Alive(it)) => it.alterations.hashed(hash.number(it.created.micros().cast_unsigned())),
            Fact::Type(TypeFact::Dropped(_)) => hash.text("dropped"),
            Fact::Retired => hash.text("retired"),
        }
    }
}

impl Facts {
    pub fn get(&self, id: FactId) -> Option<Fact<'_>> {
        (self.tables.get(&TableId(id)).map(Fact::Table))
            .or_else(|| self.keyspaces.get(&KeyspaceId(id)).map(Fact::Keyspace))
            .or_else(|| self.types.get(&TypeId(id)).map(Fact::Type))
            .or_else(|| self.retired.get(&id).map(|()| Fact::Retired))
    }

    /// The keyspaces, the tables and the types, alive or dropped.
    pub fn definitions(&self) -> impl Iterator<Item = (FactId, Fact<'_>)> {
        (self.keyspaces.iter().map(|(id, fact)| (id.0, Fact::Keyspace(fact))))
            .chain(self.tables.iter().map(|(id, fact)| (id.0, Fact::Table(fact))))
            .chain(self.types.iter().map(|(id, fact)| (id.0, Fact::Type(fact))))
    }

    /// Number of `definitions`.
    pub fn count(&self) -> usize {
        self.keyspaces.len() + self.tables.len() + self.types.len()
    }

    pub fn differences(&self, other: &Facts) -> BTreeSet<FactId> {
        let mut ids = BTreeSet::new();
        ids.extend(self.keyspaces.differences(&other.keyspaces));
        ids.extend(self.tables.differences(&other.tables));
        ids.extend(self.types.differences(&other.types));
        ids.extend(self.retired.differences(&other.retired));
        ids
    }

    /// Whether another schema's fact is past its end here. A closed era is known whole, so absence from it is a drop.
    pub fn has_forgotten(&self, id: FactId, fact: Fact) -> bool {
        match self.get(id) {
            Some(own) => matches!(own, Fact::Retired),
            None => self.eras.is_some_and(|eras| eras.forgets(era_of(fact.generation()))),
        }
    }

    pub fn join(&mut self, other: &Facts) {
        // A delta has no closed era, and must not cost a pass over the schema.
        if other.eras.is_some_and(|eras| eras.forgets(1)) {
            let forgotten = self.definitions().filter(|(id, fact)| other.has_forgotten(*id, *fact));
            Vec::from_iter(forgotten.map(|(id, _)| id)).into_iter().for_each(|id| self.remove(id));
        }
        self.add_all(other);
    }

    /// Joins the facts that `other` has, and concludes nothing from those that it lacks.
    pub fn add_all(&mut self, other: &Facts) {
        let mut seals = SealPool::default();
        other.definitions().for_each(|(id, fact)| self.add_sharing(id, fact, &mut seals));
        other.retired.keys().for_each(|id| self.add(*id, Fact::Retired));
        self.archive = self.archive.take().max(other.archive.clone());
        self.eras = self.eras.max(other.eras);
    }

    pub fn add(&mut self, id: FactId, fact: Fact) {
        self.add_sharing(id, fact, &mut SealPool::default());
    }

    fn add_sharing(&mut self, id: FactId, fact: Fact, seals: &mut SealPool) {
        match fact {
            _ if self.has_forgotten(id, fact) => {}
            Fact::Keyspace(theirs) => self.keyspaces.join(KeyspaceId(id), theirs, |mine, theirs| {
                mine.keyspace.created = mine.keyspace.created.max(theirs.keyspace.created);
                mine.dropped |= theirs.dropped;
            }),
            Fact::Table(theirs) => self.tables.join(TableId(id), theirs, |mine, theirs| mine.join(theirs, seals)),
            Fact::Type(theirs) => self.types.join(TypeId(id), theirs, TypeFact::join),
            Fact::Retired => {
                self.remove(id);
                self.retired.insert(id, ());
            }
        }
    }

    pub fn remove(&mut self, id: FactId) {
        self.keyspaces.remove(&KeyspaceId(id));
        self.tables.remove(&TableId(id));
        self.types.remove(&TypeId(id));
    }

    /// Replaces a table or a type by its tombstone if its keyspace is dropped.
    pub fn drop_with_keyspace(&mut self, id: FactId) {
        let is_dropped = |keyspace: KeyspaceId| self.get(keyspace.0).is_some_and(|fact| !fact.is_alive());
        match self.get(id) {
            Some(Fact::Table(TableFact::Alive(table))) if is_dropped(table.keyspace_id()) => {
                self.tables.insert(TableId(id), table.tombstone());
            }
            Some(Fact::Type(fact)) if is_dropped(fact.remains().keyspace) => {
                self.types.insert(TypeId(id), TypeFact::Dropped(fact.remains()));
            }
            _ => {}
        }
    }
}
