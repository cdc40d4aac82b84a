//! The definition of a table, and the statements that create it.

use super::{
    joined,
    value::{Type, UserType},
};

/// The drill's only keyspace.
pub const KEYSPACE: &str = "ks";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// The partition key's columns, then the clustering columns.
    pub key: Vec<KeyColumn>,
    pub partition_columns: usize,
    pub columns: Vec<Column>,
    /// Seconds; 0 for none.
    pub default_ttl: u32,
    /// `gc_grace_seconds`, if it is so short that seal rounds purge tombstones within a story.
    pub short_grace: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyColumn {
    pub name: String,
    pub ty: Type,
    pub is_descending: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    pub ty: Type,
    /// Whether each element or field is a cell of its own.
    pub is_unfrozen: bool,
    pub is_static: bool,
    pub is_indexed: bool,
}

impl Column {
    pub fn cql(&self) -> String {
        format!("{} {}{}", self.name, self.ty.cql(!self.is_unfrozen), if self.is_static { " STATIC" } else { "" })
    }

    /// Whether the column has one cell, and so one TTL.
    pub fn is_single(&self) -> bool {
        !self.is_unfrozen && self.ty != Type::Counter
    }
}

impl Definition {
    pub fn partition_key(&self) -> &[KeyColumn] {
        &self.key[..self.partition_columns]
    }

    pub fn clustering(&self) -> &[KeyColumn] {
        &self.key[self.partition_columns..]
    }

    pub fn has_counters(&self) -> bool {
        self.columns.iter().any(|column| column.ty == Type::Counter)
    }

    pub fn uses(&self, user_type: &str) -> bool {
        self.key.iter().map(|it| &it.ty).chain(self.columns.iter().map(|it| &it.ty)).any(|ty| ty.uses(user_type))
    }

    pub fn each_user_type(&mut self, visit: &mut impl FnMut(&mut UserType)) {
        let types = self.key.iter_mut().map(|it| &mut it.ty).chain(self.columns.iter_mut().map(|it| &mut it.ty));
        types.for_each(|ty| ty.each_user_type(visit));
    }

    pub fn create_table(&self, name: &str) -> String {
        let key = self.key.iter().map(|column| format!("{} {}", column.name, column.ty.cql(true)));
        let columns = joined(key.chain(self.columns.iter().map(Column::cql)), ", ");
        let partition = joined(self.partition_key().iter().map(|column| column.name.clone()), ", ");
        let clustering = joined(self.clustering().iter().map(|column| format!(", {}", column.name)), "");
        let order = |it: &KeyColumn| format!("{} {}", it.name, if it.is_descending { "DESC" } else { "ASC" });
        let orders = joined(self.clustering().iter().map(order), ", ");
        let options = [
            self.key.iter().any(|it| it.is_descending).then(|| format!("CLUSTERING ORDER BY ({orders})")),
            (self.default_ttl > 0).then(|| format!("default_time_to_live = {}", self.default_ttl)),
            self.short_grace.map(|seconds| format!("gc_grace_seconds = {seconds}")),
        ];
        let options = joined(options.into_iter().flatten(), " AND ");
        let with = if options.is_empty() { "" } else { " WITH " };
        format!("CREATE TABLE {KEYSPACE}.{name} ({columns}, PRIMARY KEY (({partition}){clustering})){with}{options}")
    }
}

impl UserType {
    pub fn create_type(&self) -> String {
        let fields = self.fields.iter().map(|field| format!("{} {}", field.name, field.ty.cql(true)));
        format!("CREATE TYPE {KEYSPACE}.{} ({})", self.name, joined(fields, ", "))
    }
}
