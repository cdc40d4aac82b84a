//! User types as facts of a keyspace.
//!
//! A type's id is a hash of its first definition; `type_changes` has the later changes. Tables contain the definitions of the types that they
//! use, so a table can be read whatever becomes of the type.

use crate::{
    ChangeError, ColumnError, Keyspace, Schema,
    definition::{NewColumn, check_count},
    facts::{Facts, name_key},
    ids::{TypeId, type_id},
    limits,
    schema::KeyspaceId,
    type_changes::Alterations,
};
use kula_types::{Name, Timestamp};
use kula_values::{Field, Identifier, Native, Type, UserType};
use std::sync::Arc;

/// The definition of a user type. Its keyspace's name is in `ty`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TypeDefinition {
    pub(crate) id: TypeId,
    pub(crate) keyspace_generation: u64,
    /// Number of types of this name that were dropped in the keyspace before this one was created.
    pub(crate) generation: u64,
    /// Time of creation. If several nodes created the same id, the latest time. The latest of several types with one
    /// name keeps the name.
    pub(crate) created: Timestamp,
    /// The type as it was declared.
    pub(crate) ty: Arc<UserType>,
    pub(crate) alterations: Alterations,
}

/// The remains of a dropped type, which keep its id from being used again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DroppedType {
    pub(crate) keyspace: KeyspaceId,
    pub(crate) name: Identifier,
    pub(crate) generation: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum TypeFact {
    Alive(TypeDefinition),
    Dropped(DroppedType),
}

impl TypeDefinition {
    pub(crate) fn new(ty: UserType, keyspace_generation: u64, generation: u64, created: Timestamp) -> TypeDefinition {
        let id = type_id((&ty.keyspace, keyspace_generation), &ty, generation);
        TypeDefinition {
            id,
            keyspace_generation,
            generation,
            created,
            ty: Arc::new(ty),
            alterations: Alterations::default(),
        }
    }

    pub(crate) fn keyspace_id(&self) -> KeyspaceId {
        KeyspaceId::of(&self.ty.keyspace, self.keyspace_generation)
    }
}

impl TypeFact {
    /// The part of the fact that outlasts a drop.
    pub(crate) fn remains(&self) -> DroppedType {
        match self {
            TypeFact::Alive(it) => {
                DroppedType { keyspace: it.keyspace_id(), name: it.ty.name.clone(), generation: it.generation }
            }
            TypeFact::Dropped(dropped) => dropped.clone(),
        }
    }

    pub(crate) fn join(&mut self, other: TypeFact) {
        match (&mut *self, other) {
            (TypeFact::Dropped(_), _) => (),
            (_, other @ TypeFact::Dropped(_)) => *self = other,
            (TypeFact::Alive(mine), TypeFact::Alive(theirs)) => {
                mine.created = mine.created.max(theirs.created);
                mine.alterations.join(theirs.alterations);
            }
        }
    }
}

impl Schema {
    /// The delta that creates a user type, and the type.
    pub fn create_type(
        &self,
        keyspace: &Name,
        name: &Identifier,
        fields: Vec<Field>,
        created: Timestamp,
    ) -> Result<(Schema, Arc<UserType>), ChangeError> {
        let home = self.existing(keyspace)?;
        if let Some(existing) = self.user_type(keyspace.as_str(), name.as_str()) {
            return Err(ChangeError::TypeExists { existing: existing.clone() });
        }
        self.check_fields(home, name, &fields)?;
        self.check_count("types", self.type_count(), limits::TYPES_MAX)?;
        let generation = self.next_type_generation(home, name);
        let fields = fields.into_iter().map(|field| field.with_type(field.ty.redeclared())).collect();
        let ty = UserType { keyspace: keyspace.clone(), name: name.clone(), fields };
        let definition = TypeDefinition::new(ty, home.generation, generation, created);
        let ty = definition.ty.clone();
        Ok((Schema::of_type(definition.id, TypeFact::Alive(definition)), ty))
    }

    /// The delta that drops a user type. A type that a table or another type uses is refused.
    pub fn drop_type(&self, keyspace: &Name, name: &Identifier) -> Result<Schema, ChangeError> {
        let home = self.existing(keyspace)?;
        let definition = self.type_definition(keyspace.as_str(), name.as_str());
        let unknown = || ChangeError::UnknownType { keyspace: keyspace.clone(), name: name.clone() };
        let definition = definition.ok_or_else(unknown)?;
        if let Some(user) = self.user_type(keyspace.as_str(), name.as_str()).and_then(|ty| self.user_of(home, ty)) {
            return Err(ChangeError::TypeInUse { name: name.clone(), user });
        }
        let (name, generation) = (name.clone(), definition.generation);
        let dropped = DroppedType { keyspace: definition.keyspace_id(), name, generation };
        Ok(Schema::of_type(definition.id, TypeFact::Dropped(dropped)))
    }

    pub(crate) fn type_count(&self) -> usize {
        self.derived.names.values().map(|home| home.types.len()).sum()
    }

    pub(crate) fn next_type_generation(&self, home: &Keyspace, name: &Identifier) -> u64 {
        self.generation_for(name_key("type", Some(home.id), name.as_str()))
    }

    pub(crate) fn of_type(id: TypeId, fact: TypeFact) -> Schema {
        Schema::of(Facts { types: [(id, fact)].into_iter().collect(), ..Facts::default() })
    }

    pub(crate) fn check_fields(
        &self,
        keyspace: &Keyspace,
        name: &Identifier,
        fields: &[Field],
    ) -> Result<(), ChangeError> {
        if name.as_str().parse::<Native>().is_ok() {
            return Err(ChangeError::NativeType { name: name.clone() });
        }
        check_count("fields in a type", fields.len(), limits::COLUMNS_MAX)?;
        for (index, field) in fields.iter().enumerate() {
            if fields[..index].iter().any(|other| other.name == field.name) {
                return Err(ColumnError::Duplicate { name: field.name.clone() }.into());
            }
            NewColumn { name: field.name.clone(), ty: field.ty.clone() }.check_user_types(self, keyspace)?;
        }
        let user = UserType { keyspace: keyspace.name.clone(), name: name.clone(), fields: fields.to_vec() };
        Type::user(user).map_err(ChangeError::Type)?;
        Ok(())
    }

    /// The name of a table or type that uses this type.
    fn user_of(&self, keyspace: &Keyspace, ty: &Arc<UserType>) -> Option<String> {
        let uses = |used: &Type| used.user_types().contains(&ty);
        let tables = self.tables_of(keyspace.name.as_str()).find(|(_, table)| table.types().any(uses));
        let mut types = self.types_of(keyspace.name.as_str());
        let ty = types.find(|other| other.fields.iter().any(|field| uses(&field.ty)));
        tables.map(|(name, _)| format!("table {name}")).or_else(|| ty.map(|ty| format!("type {}", ty.name)))
    }
}
