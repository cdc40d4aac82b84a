//! Resolves the names in a statement.

use crate::{
    definitions::{Definitions, Keyspace, Table},
    refusal::{Reason, Refusal},
    syntax::{self, Name, Offset, QualifiedName, TypeName},
};
use kula_values::{Type, UserType};
use std::sync::Arc;

/// The names that a statement can use.
#[derive(Clone, Copy, Debug)]
pub struct Scope<'a> {
    pub definitions: &'a Definitions,
    /// The keyspace in use, in which names without one are looked for.
    pub keyspace: Option<&'a str>,
}

impl<'a> Scope<'a> {
    pub fn table(&self, name: &QualifiedName) -> Result<&'a Arc<Table>, Refusal> {
        let found = self.keyspace_of(name).and_then(|keyspace| {
            let known = keyspace.tables.keys().map(String::as_str);
            let unknown = || Refusal::at(name.name.at, Reason::unknown("table", &name.name.text, known));
            keyspace.tables.get(&*name.name.text).ok_or_else(unknown)
        });
        found.map_err(|unknown| self.elsewhere(name).unwrap_or(unknown))
    }

    /// The refusal of a system table that only Cassandra has.
    fn elsewhere(&self, QualifiedName { keyspace, name }: &QualifiedName) -> Option<Refusal> {
        let keyspace = keyspace.as_ref().map(|keyspace| &*keyspace.text).or(self.keyspace)?;
        let command = crate::system::elsewhere(keyspace, &name.text)?;
        let problem = format!("Kula has no table {keyspace}.{name}; use `{command}`");
        Some(Refusal::at(name.at, Reason::Typed { problem, code: &kula_operator::codes::STATEMENT_FEATURE }))
    }

    /// The keyspace that a name states, or the one in use.
    fn keyspace_of(&self, name: &QualifiedName) -> Result<&'a Keyspace, Refusal> {
        let (keyspace, at) = match (&name.keyspace, self.keyspace) {
            (Some(Name { text, at }), _) => (&**text, *at),
            (None, Some(in_use)) => (in_use, name.name.at),
            (None, None) => {
                let reason = Reason::NoKeyspace { name: name.name.text.to_string() };
                return Err(Refusal::at(name.name.at, reason));
            }
        };
        let unknown = || Reason::unknown("keyspace", keyspace, self.definitions.keyspace_names());
        self.definitions.keyspace(keyspace).ok_or_else(|| Refusal::at(at, unknown()))
    }

    /// The type that a statement writes. `at` is where it stands.
    pub fn ty(&self, ty: &syntax::Type, at: Offset) -> Result<Type, Refusal> {
        Type::parse(&without_frozen_vectors(ty).to_string(), &|keyspace, name| self.user_type(keyspace, name))
            .map_err(|error| Refusal::at(at, error))
    }

    fn user_type(&self, keyspace: Option<&str>, name: &str) -> Option<Arc<UserType>> {
        self.definitions.keyspace(keyspace.or(self.keyspace)?)?.types.get(name).cloned()
    }
}

impl Table {
    /// The position of the column that a statement names.
    pub fn find(&self, name: &Name) -> Result<usize, Refusal> {
        let known = self.columns.iter().map(|column| &*column.name);
        self.position(&name.text).ok_or_else(|| Refusal::at(name.at, Reason::unknown("column", &name.text, known)))
    }
}

/// A vector is always frozen, and Cassandra lets a statement say so.
pub(crate) fn without_frozen_vectors<'a>(ty: &syntax::Type<'a>) -> syntax::Type<'a> {
    let is_frozen = matches!(&ty.name, TypeName::Name(QualifiedName { keyspace: None, name }) if name.text == "frozen");
    match &ty.parameters[..] {
        [vector] if is_frozen && vector.dimension.is_some() && ty.dimension.is_none() => without_frozen_vectors(vector),
        parts => syntax::Type {
            name: ty.name.clone(),
            parameters: parts.iter().map(without_frozen_vectors).collect(),
            dimension: ty.dimension,
        },
    }
}
