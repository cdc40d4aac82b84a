//! A user's definition of a new table, and the rules for its columns.

use crate::{
    Column, ColumnKind, KeyColumn, Schema, Table, TableKind, TableOptions, ids::Shape, limits,
    options::OptionRegisters, schema::Keyspace,
};
use kula_types::{Name, TableId, Timestamp};
use kula_values::{Identifier, Native, Order, Type};
use std::collections::{BTreeMap, BTreeSet};

/// A user's definition of a new table.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TableDefinition {
    pub name: Name,
    pub kind: TableKind,
    /// The columns; None for a simple table: (key, value) for a bucket, else (key, value, content type). A bucket is
    /// always simple.
    pub columns: Option<NewColumns>,
    pub options: TableOptions,
}

/// The columns of a new table.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NewColumns {
    pub partition_key: Vec<NewColumn>,
    pub clustering: Vec<(NewColumn, Order)>,
    pub statics: Vec<NewColumn>,
    pub regular: Vec<NewColumn>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewColumn {
    pub name: Identifier,
    pub ty: Type,
}

/// Errors in a table's columns or a user type's fields. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ColumnError {
    #[error("there are two columns {name}")]
    Duplicate { name: Identifier },
    #[error("the table has no column {name}")]
    Unknown { name: Identifier },
    #[error("the keyspace has no type {name} such as column {column} needs")]
    UnknownType { column: Identifier, name: Identifier },
    #[error("column {name} is in the key, so its type must be frozen: write {}", ty.clone().freeze())]
    CollectionInKey { name: Identifier, ty: Type },
    #[error("column {name} cannot be in the key: values of type {ty} have no order")]
    Unordered { name: Identifier, ty: Type },
    #[error("column {name}: a user type that is not frozen has no collections that are not: write {}", ty.clone().freeze())]
    NestedCells { name: Identifier, ty: Type },
    #[error("column {name} is a counter, and the others are not; a table has only counters beside its key, or none")]
    CounterBesideOthers { name: Identifier },
    #[error("a table has a partition key")]
    NoPartitionKey,
    #[error("column {name} cannot be static: the table has no clustering column, so each partition has one row")]
    StaticWithoutClustering { name: Identifier },
    #[error("column {name} is a part of the key, which cannot be dropped")]
    KeyColumn { name: Identifier },
    #[error("column {name} is no part of the key; only the columns of the key can be renamed")]
    NotInKey { name: Identifier },
    #[error("column {name} holds what is read and written by key, and cannot be dropped")]
    Needed { name: Identifier },
    #[error("a bucket has a key and a value, and no other columns")]
    Bucket,
    #[error("a table of type {kind} has a key and a value, and no other columns")]
    Typed { kind: TableKind },
    #[error("there are at most {max} {what}")]
    Limit { what: &'static str, max: usize },
}

impl NewColumns {
    /// The columns of a simple table: (key, value, content type).
    fn is_simple(&self) -> bool {
        let is = |column: &NewColumn, name: &str, ty: Type| column.name.as_str() == name && column.ty == ty;
        let mut regular: Vec<_> = self.regular.iter().collect();
        regular.sort_by_key(|column| &column.name);
        let [key] = &self.partition_key[..] else { return false };
        let [content_type, value] = regular[..] else { return false };
        self.clustering.is_empty()
            && self.statics.is_empty()
            && is(key, "key", Type::BLOB)
            && is(content_type, "content_type", Type::TEXT)
            && is(value, "value", Type::BLOB)
    }

    fn all(&self) -> impl Iterator<Item = &NewColumn> {
        let clustering = self.clustering.iter().map(|(column, _)| column);
        self.partition_key.iter().chain(clustering).chain(&self.statics).chain(&self.regular)
    }

    fn others(&self) -> impl Iterator<Item = (&NewColumn, ColumnKind)> {
        let statics = self.statics.iter().map(|column| (column, ColumnKind::Static));
        statics.chain(self.regular.iter().map(|column| (column, ColumnKind::Regular)))
    }

    fn check(&self, schema: &Schema, keyspace: &Keyspace) -> Result<(), ColumnError> {
        if self.partition_key.is_empty() {
            return Err(ColumnError::NoPartitionKey);
        }
        let key_columns = self.partition_key.len().max(self.clustering.len());
        check_count("columns in each part of a key", key_columns, limits::CLUSTERING_MAX)?;
        check_count("columns in a table", self.all().count(), limits::COLUMNS_MAX)?;
        let mut names = BTreeSet::new();
        for column in self.all() {
            if !names.insert(&column.name) {
                return Err(ColumnError::Duplicate { name: column.name.clone() });
            }
            column.check_user_types(schema, keyspace)?;
        }
        self.partition_key.iter().chain(self.clustering.iter().map(|(column, _)| column)).try_for_each(check_in_key)?;
        if let (Some(column), true) = (self.statics.first(), self.clustering.is_empty()) {
            return Err(ColumnError::StaticWithoutClustering { name: column.name.clone() });
        }
        self.others().try_for_each(|(column, _)| column.check_cells())?;
        check_counters(self.others().map(|(column, _)| (&column.name, &column.ty)))
    }
}

pub(crate) fn check_takes_columns(kind: TableKind) -> Result<(), ColumnError> {
    match kind {
        TableKind::Lww => Ok(()),
        TableKind::Causal => Err(ColumnError::Bucket),
        kind => Err(ColumnError::Typed { kind }),
    }
}

pub(crate) fn check_count(what: &'static str, found: usize, max: usize) -> Result<(), ColumnError> {
    if found <= max { Ok(()) } else { Err(ColumnError::Limit { what, max }) }
}

fn check_in_key(column: &NewColumn) -> Result<(), ColumnError> {
    let (name, ty) = (column.name.clone(), column.ty.clone());
    match ty {
        _ if ty.is_multi_cell() => Err(ColumnError::CollectionInKey { name, ty }),
        _ if !ty.is_ordered() => Err(ColumnError::Unordered { name, ty }),
        _ => Ok(()),
    }
}

/// Checks that the columns outside of the key are all counters, or that none is.
pub(crate) fn check_counters<'a>(columns: impl Iterator<Item = (&'a Identifier, &'a Type)>) -> Result<(), ColumnError> {
    let (counters, others): (Vec<_>, Vec<_>) = columns.partition(|(_, ty)| **ty == Type::Native(Native::Counter));
    match (counters.first(), others.is_empty()) {
        (Some((name, _)), false) => Err(ColumnError::CounterBesideOthers { name: (*name).clone() }),
        _ => Ok(()),
    }
}

impl NewColumn {
    /// Refuses a user type that the keyspace does not have, or has in another form by now.
    pub(crate) fn check_user_types(&self, schema: &Schema, keyspace: &Keyspace) -> Result<(), ColumnError> {
        let known = |name: &Identifier| schema.user_type(keyspace.name.as_str(), name.as_str());
        match self.ty.user_types().into_iter().find(|user| known(&user.name) != Some(*user)) {
            None => Ok(()),
            Some(user) => Err(ColumnError::UnknownType { column: self.name.clone(), name: user.name.clone() }),
        }
    }

    /// Refuses a user type that is not frozen and has a field of several cells.
    pub(crate) fn check_cells(&self) -> Result<(), ColumnError> {
        match &self.ty {
            Type::User(user) if user.fields.iter().any(|field| field.ty.is_multi_cell()) => {
                Err(ColumnError::NestedCells { name: self.name.clone(), ty: self.ty.clone() })
            }
            _ => Ok(()),
        }
    }
}

impl TableDefinition {
    /// A table with a key and a value.
    pub fn simple(name: Name, kind: TableKind, options: TableOptions) -> TableDefinition {
        TableDefinition { name, kind, columns: None, options }
    }

    /// Builds the table, or fails if the definition is invalid.
    pub(crate) fn table(
        &self,
        schema: &Schema,
        keyspace: &Keyspace,
        generation: u64,
        created: Timestamp,
    ) -> Result<Table, ColumnError> {
        let TableDefinition { name, kind, columns, options } = self;
        let home = (&keyspace.name, keyspace.generation);
        let Some(columns) = columns.as_ref().filter(|columns| !columns.is_simple()) else {
            return Ok(Table::simple(home, name.clone(), generation, *kind, options, created));
        };
        check_takes_columns(*kind)?;
        columns.check(schema, keyspace)?;
        let key =
            |(column, order): (&NewColumn, Order)| KeyColumn::first(column.name.clone(), column.ty.clone(), order);
        let mut table = Table {
            id: TableId([0; 16]),
            keyspace: keyspace.name.clone(),
            keyspace_generation: keyspace.generation,
            name: name.clone(),
            kind: *kind,
            generation,
            created,
            partition_key: columns.partition_key.iter().map(|column| key((column, Order::Ascending))).collect(),
            clustering: columns.clustering.iter().map(|(column, order)| key((column, *order))).collect(),
            columns: Vec::new(),
            dropped_columns: BTreeMap::new(),
            shape: Some(columns.shape()),
            options: OptionRegisters::default().changed(options, created),
            truncated: None,
            truncation: None,
            retention: None,
            prior_seal: None,
            divided_seal: None,
            guest_epochs: Default::default(),
            indexes: BTreeMap::new(),
            views: BTreeMap::new(),
            masks: BTreeMap::new(),
            restores: BTreeMap::new(),
            forgotten: Default::default(),
            seal: kula_types::Seal::default(),
        };
        table.id = table.expected_id();
        let column =
            |(column, kind): (&NewColumn, _)| Column::new(table.id, column.name.clone(), 0, kind, column.ty.clone());
        let mut others: Vec<Column> = columns.others().map(column).collect();
        others.sort_unstable_by_key(|column| column.id);
        table.columns = others;
        Ok(table)
    }
}

impl NewColumns {
    /// A hash of the columns that does not depend on the order of those outside of the key.
    fn shape(&self) -> Shape {
        let clustering = self.clustering.iter().map(|(column, _)| column);
        let key = self.partition_key.iter().chain(clustering).map(|column| (column.name.as_str(), &column.ty));
        Shape::of_table(key, self.others().map(|(column, kind)| (column.name.as_str(), &column.ty, kind)))
    }
}
