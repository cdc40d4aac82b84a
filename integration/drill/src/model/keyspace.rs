//! The keyspace: its user types and its tables with their rows.

use super::{
    Known,
    ring::{Names, Replication},
    rows::Log,
    schema::Definition,
    value::{Type, UserType},
};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug)]
pub struct Keyspace {
    pub replication: Replication,
    /// Invariant: tables and other types hold equal copies of the types that they use.
    pub types: BTreeMap<String, UserType>,
    pub tables: BTreeMap<String, Table>,
}

#[derive(Clone, Debug)]
pub struct Table {
    pub definition: Definition,
    /// The number of its `CREATE TABLE`, which a `TRUNCATE` keeps.
    pub identity: u64,
    /// A number that changes with each `TRUNCATE`.
    pub generation: u64,
    pub log: Log,
    /// The sources that were restored into this generation, and whether each forbids another restore.
    pub taken: BTreeMap<SourceId, Known>,
    /// Nodes that have been down since this generation began, or since a restore into it.
    pub missed_by: BTreeSet<String>,
    /// Whether a restore filled it during the present outage.
    pub was_restored_in_outage: bool,
    /// Whether it was written during the present outage.
    pub has_hints: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceId {
    pub generation: u64,
    /// `None` for a snapshot.
    pub backup: Option<String>,
}

impl Table {
    pub fn new(definition: Definition, identity: u64, down: BTreeSet<String>) -> Table {
        Table {
            definition,
            identity,
            generation: identity,
            log: Log::default(),
            taken: BTreeMap::new(),
            missed_by: down,
            was_restored_in_outage: false,
            has_hints: false,
        }
    }

    /// Notes that all nodes but these have caught up.
    pub fn narrow_outage(&mut self, down: &Names) {
        self.missed_by.retain(|node| down.contains(node));
        if down.is_empty() {
            (self.was_restored_in_outage, self.has_hints) = (false, false);
        }
    }
}

impl Keyspace {
    pub fn new(replication: Replication) -> Keyspace {
        Keyspace { replication, types: BTreeMap::new(), tables: BTreeMap::new() }
    }

    pub fn has_data(&self) -> Known {
        self.tables.values().map(|table| table.log.has_data()).max().unwrap_or(Known::No)
    }

    pub fn is_used(&self, name: &str) -> bool {
        self.tables.values().any(|table| table.definition.uses(name))
            || self.types.values().flat_map(|user| &user.fields).any(|field| field.ty.uses(name))
    }

    /// Kula refuses a new field for a type in a partition key or in a descending clustering column.
    pub fn can_grow(&self, name: &str) -> bool {
        !self.tables.values().map(|table| &table.definition).any(|definition| {
            let descending = definition.key.iter().filter(|column| column.is_descending);
            definition.partition_key().iter().chain(descending).any(|column| column.ty.uses(name))
        })
    }

    /// Changes a type wherever it is used.
    pub fn alter_type(&mut self, name: &str, change: impl Fn(&mut UserType)) {
        let mut visit = |user: &mut UserType| {
            if user.name == name {
                change(user);
            }
        };
        self.tables.values_mut().for_each(|table| table.definition.each_user_type(&mut visit));
        for user in self.types.values_mut() {
            user.fields.iter_mut().for_each(|field| field.ty.each_user_type(&mut visit));
            visit(user);
        }
    }

    /// The definition that results if an earlier one is created now: with the present types, where there are any.
    pub fn with_present_types(&self, earlier: &Definition) -> Definition {
        let mut definition = earlier.clone();
        definition.each_user_type(&mut |user| {
            if let Some(present) = self.types.get(&user.name) {
                *user = present.clone();
            }
        });
        definition
    }

    pub fn user_types(&self) -> Vec<Type> {
        self.types.values().cloned().map(Type::User).collect()
    }
}
