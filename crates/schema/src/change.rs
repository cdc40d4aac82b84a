//! Changes of a schema. Each returns a delta, and joining the delta into the schema makes the change. Times are
//! arguments.

use crate::{
    ColumnError, ShownName, TableDefinition,
    facts::name_key,
    limits,
    options::TableOptions,
    schema::{Keyspace, KeyspaceFact, KeyspaceId, Schema, TableFact},
    table::{Table, TableKind, built_in},
};
use kula_types::{Name, Timestamp};
use kula_values::{Identifier, TypeError, UserType};
use std::{collections::BTreeMap, sync::Arc};

/// Errors of a schema change. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    #[error("there is no keyspace {keyspace}")]
    UnknownKeyspace { keyspace: Name },
    #[error("keyspace {keyspace} has no table {table}")]
    UnknownTable { keyspace: Name, table: ShownName },
    #[error("keyspace {keyspace} exists already")]
    KeyspaceExists { keyspace: Name },
    #[error("table {}.{} exists already, defined alike", existing.keyspace, existing.name)]
    TableExists { existing: Arc<Table> },
    #[error("table {}.{} exists already as {} table with {}", existing.keyspace, existing.name, existing.kind, existing.settings())]
    TableDiffers { existing: Arc<Table> },
    #[error("a cluster has at most {max} {what}")]
    Limit { what: &'static str, max: usize },
    #[error(transparent)]
    Column(#[from] ColumnError),
    #[error("keyspace {} has a type {} already", existing.keyspace, existing.name)]
    TypeExists { existing: Arc<UserType> },
    #[error("keyspace {keyspace} has no type {name}")]
    UnknownType { keyspace: Name, name: Identifier },
    #[error("type {name} is used by {user}")]
    TypeInUse { name: Identifier, user: String },
    #[error("{name} is a type of CQL; give yours another name")]
    NativeType { name: Identifier },
    #[error(transparent)]
    Type(#[from] TypeError),
    #[error("{feature} need a newer cluster format; run `kula upgrade finalize` first")]
    FeatureNotFinalized { feature: &'static str },
    /// An index, or a change of a user type, breaks a rule.
    #[error("{problem}")]
    Impossible { problem: String },
}

pub(crate) fn impossible<T>(problem: impl Into<String>) -> Result<T, ChangeError> {
    Err(ChangeError::Impossible { problem: problem.into() })
}

impl Schema {
    /// The schema of a new cluster: keyspace `kv` with the causal bucket `default`. Its time of creation is 0, so that
    /// every node makes the same schema.
    pub fn first() -> Schema {
        let created = Timestamp::from_micros(0).unwrap_or(Timestamp::MIN);
        let keyspace =
            Keyspace { id: KeyspaceId::of(&built_in("kv"), 0), name: built_in("kv"), generation: 0, created };
        let (name, options) = (built_in("default"), TableOptions::default());
        let bucket = Table::simple((&keyspace.name, 0), name, 0, TableKind::Causal, &options, created);
        Schema::from_facts(
            BTreeMap::from([(keyspace.id, KeyspaceFact { keyspace, dropped: false })]),
            BTreeMap::from([(bucket.id, TableFact::Alive(Arc::new(bucket)))]),
        )
    }

    /// The delta that creates a keyspace, and the keyspace.
    pub fn create_keyspace(&self, name: &Name, created: Timestamp) -> Result<(Schema, Keyspace), ChangeError> {
        if self.keyspace(name.as_str()).is_some() {
            return Err(ChangeError::KeyspaceExists { keyspace: name.clone() });
        }
        self.check_count("keyspaces", self.keyspaces().count(), limits::KEYSPACES_MAX)?;
        let generation = self.generation_for(name_key("keyspace", None, name.as_str()));
        let keyspace = Keyspace { id: KeyspaceId::of(name, generation), name: name.clone(), generation, created };
        Ok((Schema::of_keyspace(KeyspaceFact { keyspace: keyspace.clone(), dropped: false }), keyspace))
    }

    /// The delta that drops a keyspace with its tables.
    pub fn drop_keyspace(&self, name: &Name) -> Result<Schema, ChangeError> {
        let keyspace = self.existing(name)?.clone();
        Ok(Schema::of_keyspace(KeyspaceFact { keyspace, dropped: true }))
    }

    /// The delta that creates a table, and the table.
    pub fn create_table(
        &self,
        keyspace: &Name,
        definition: &TableDefinition,
        created: Timestamp,
    ) -> Result<(Schema, Arc<Table>), ChangeError> {
        let home = self.existing(keyspace)?;
        if let Ok(existing) = self.resolve(keyspace.as_str(), definition.name.as_str()) {
            let same = definition.table(self, home, existing.generation, created);
            let alike =
                same.is_ok_and(|same| same.id == existing.identity()) && definition.options.hold_in(&existing.options);
            return Err(match alike {
                true => ChangeError::TableExists { existing },
                false => ChangeError::TableDiffers { existing },
            });
        }
        self.check_no_view_named(keyspace, &definition.name)?;
        self.check_count("tables", self.derived.alive.len(), limits::TABLES_MAX)?;
        let generation = self.next_generation(home, &definition.name);
        let table = Arc::new(definition.table(self, home, generation, created)?);
        let fact = BTreeMap::from([(table.id, TableFact::Alive(table.clone()))]);
        Ok((Schema::from_facts(BTreeMap::new(), fact), table))
    }

    pub(crate) fn next_generation(&self, home: &Keyspace, name: &Name) -> u64 {
        self.generation_for(name_key("table", Some(home.id), name.as_str()))
    }

    /// The delta that drops a table.
    pub fn drop_table(&self, keyspace: &Name, name: &ShownName) -> Result<Schema, ChangeError> {
        let table = self.existing_table(keyspace, name)?;
        self.check_no_views(&table)?;
        let fact = BTreeMap::from([(table.identity(), table.tombstone())]);
        Ok(Schema::from_facts(BTreeMap::new(), fact))
    }

    fn of_keyspace(fact: KeyspaceFact) -> Schema {
        Schema::from_facts(BTreeMap::from([(fact.keyspace.id, fact)]), BTreeMap::new())
    }

    pub(crate) fn existing(&self, name: &Name) -> Result<&Keyspace, ChangeError> {
        self.keyspace(name.as_str()).ok_or_else(|| ChangeError::UnknownKeyspace { keyspace: name.clone() })
    }

    pub(crate) fn existing_table(&self, keyspace: &Name, name: &ShownName) -> Result<Arc<Table>, ChangeError> {
        self.existing(keyspace)?;
        let unknown = |_| ChangeError::UnknownTable { keyspace: keyspace.clone(), table: name.clone() };
        self.resolve(keyspace.as_str(), name.as_str()).map_err(unknown)
    }

    pub(crate) fn check_count(&self, what: &'static str, alive: usize, max: usize) -> Result<(), ChangeError> {
        if alive >= max {
            return Err(ChangeError::Limit { what, max });
        }
        match self.facts.count() >= limits::FACTS_MAX {
            true => {
                Err(ChangeError::Limit { what: "keyspaces and tables, dropped ones included", max: limits::FACTS_MAX })
            }
            false => Ok(()),
        }
    }
}
