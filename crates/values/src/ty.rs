//! A type of CQL, and which types may stand within which.

use crate::{Identifier, Native, limits};
use kula_types::Name;
use std::{fmt, sync::Arc};

/// The type of a column, or of a part of one.
///
/// `Type::parse` and the constructors (`list`, `set`, ..) give types that CQL allows, in one form: a tuple and a vector
/// are always frozen, and bear no `Frozen`; every type within a frozen type is frozen itself. The bytes of a frozen
/// type are those of the type within.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Type {
    Native(Native),
    List(Arc<Type>),
    Set(Arc<Type>),
    /// Keys and values.
    Map(Arc<Type>, Arc<Type>),
    Tuple(Arc<[Type]>),
    User(Arc<UserType>),
    /// A fixed number of elements.
    Vector(Arc<Type>, u16),
    /// A list, set, map or user type that is written and read as a whole: one cell. Without this, each element or field
    /// of a column is a cell of its own.
    Frozen(Arc<Type>),
}

/// A type with named fields that users define in a keyspace.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct UserType {
    pub keyspace: Name,
    pub name: Identifier,
    /// In the order of the value's bytes.
    pub fields: Vec<Field>,
}

/// A field of a user type.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Field {
    pub name: Identifier,
    pub ty: Type,
    pub(crate) history: crate::history::History,
}

/// Errors of parsing or validating a type. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TypeError {
    #[error("{text:?} is no type of CQL: expected {expected} at character {at}")]
    Syntax { text: String, expected: &'static str, at: usize },
    #[error("there is no type {name}")]
    Unknown { name: String },
    #[error("{inner} within {outer} must be frozen: write frozen<{inner}>")]
    NotFrozen { inner: String, outer: &'static str },
    #[error("{inner} cannot stand within {outer}")]
    Misplaced { inner: String, outer: &'static str },
    #[error("only a collection, a tuple or a user type can be frozen, and {inner} is none")]
    Frozen { inner: String },
    #[error("a vector has 1 to {max} elements, not {found}", max = u16::MAX)]
    Dimension { found: u64 },
    #[error("{outer} has at least one field")]
    NoFields { outer: &'static str },
    #[error("a type has at most {max} {what}")]
    Limit { what: &'static str, max: usize },
}

impl From<Native> for Type {
    fn from(native: Native) -> Type {
        Type::Native(native)
    }
}

impl Type {
    pub const BLOB: Type = Type::Native(Native::Blob);
    pub const TEXT: Type = Type::Native(Native::Text);

    pub fn list(element: Type) -> Result<Type, TypeError> {
        Type::List(Arc::new(element)).checked()
    }

    pub fn set(element: Type) -> Result<Type, TypeError> {
        Type::Set(Arc::new(element)).checked()
    }

    pub fn map(key: Type, value: Type) -> Result<Type, TypeError> {
        Type::Map(Arc::new(key), Arc::new(value)).checked()
    }

    pub fn tuple(fields: impl IntoIterator<Item = Type>) -> Result<Type, TypeError> {
        Type::Tuple(fields.into_iter().map(Type::freeze).collect()).checked()
    }

    pub fn vector(element: Type, dimension: u16) -> Result<Type, TypeError> {
        Type::Vector(Arc::new(element.freeze()), dimension).checked()
    }

    pub fn user(user: UserType) -> Result<Type, TypeError> {
        Type::User(Arc::new(user)).checked()
    }

    /// The type as `frozen<..>` makes it, with all that stands within it. A native type stays as it is.
    #[must_use]
    pub fn freeze(self) -> Type {
        let inner = |ty: Arc<Type>| Arc::new(Arc::unwrap_or_clone(ty).freeze());
        match self {
            Type::List(element) => Type::Frozen(Arc::new(Type::List(inner(element)))),
            Type::Set(element) => Type::Frozen(Arc::new(Type::Set(inner(element)))),
            Type::Map(key, value) => Type::Frozen(Arc::new(Type::Map(inner(key), inner(value)))),
            Type::User(_) => Type::Frozen(Arc::new(self)),
            Type::Native(_) | Type::Tuple(_) | Type::Vector(..) | Type::Frozen(_) => self,
        }
    }

    /// The type without `frozen` around it: the type that defines the bytes.
    pub fn thawed(&self) -> &Type {
        match self {
            Type::Frozen(inner) => inner.thawed(),
            other => other,
        }
    }

    /// Whether each element or field of a column of this type is a cell of its own.
    pub fn is_multi_cell(&self) -> bool {
        matches!(self, Type::List(_) | Type::Set(_) | Type::Map(..) | Type::User(_))
    }

    pub fn is_counter(&self) -> bool {
        *self == Type::Native(Native::Counter)
    }

    /// Whether values have an order, so that the type can be a key, an element of a set or a key of a map.
    pub fn is_ordered(&self) -> bool {
        match self {
            Type::Native(native) => !matches!(native, Native::Duration | Native::Counter),
            _ => self.parts().all(Type::is_ordered),
        }
    }

    /// The types that stand directly within this one.
    pub(crate) fn parts(&self) -> Box<dyn Iterator<Item = &Type> + '_> {
        match self {
            Type::Native(_) => Box::new(std::iter::empty()),
            Type::List(part) | Type::Set(part) | Type::Vector(part, _) | Type::Frozen(part) => {
                Box::new(std::iter::once(&**part))
            }
            Type::Map(key, value) => Box::new([&**key, &**value].into_iter()),
            Type::Tuple(fields) => Box::new(fields.iter()),
            Type::User(user) => Box::new(user.fields.iter().map(|field| &field.ty)),
        }
    }

    /// The user types within this one, itself included, each after those that it is made of. One that is used twice
    /// comes twice.
    pub fn user_types(&self) -> Vec<&Arc<UserType>> {
        let mut found: Vec<_> = self.parts().flat_map(Type::user_types).collect();
        if let Type::User(user) = self {
            found.push(user);
        }
        found
    }

    /// Refuses a type that CQL does not allow.
    pub fn checked(self) -> Result<Type, TypeError> {
        let mut parts_left = limits::TYPE_PARTS_MAX;
        self.check_size(limits::TYPE_DEPTH_MAX, &mut parts_left)?;
        self.check_parts()?;
        Ok(self)
    }

    fn check_size(&self, levels_left: usize, parts_left: &mut usize) -> Result<(), TypeError> {
        let deep = TypeError::Limit { what: "levels, of which each frozen<> is one", max: limits::TYPE_DEPTH_MAX };
        let levels_left = levels_left.checked_sub(1).ok_or(deep)?;
        let wide = TypeError::Limit { what: "parts", max: limits::TYPE_PARTS_MAX };
        *parts_left = parts_left.checked_sub(1).ok_or(wide)?;
        self.parts().try_for_each(|part| part.check_size(levels_left, parts_left))
    }

    fn check_parts(&self) -> Result<(), TypeError> {
        let outer = self.kind();
        let misplaced = |part: &Type| TypeError::Misplaced { inner: part.to_string(), outer };
        for part in self.parts() {
            if part.is_counter() {
                return Err(misplaced(part));
            }
            let may_have_cells = match self {
                Type::Frozen(_) => true,
                Type::User(_) => !matches!(part, Type::User(_)),
                _ => false,
            };
            if part.is_multi_cell() && !may_have_cells {
                return Err(TypeError::NotFrozen { inner: part.to_string(), outer });
            }
            part.check_parts()?;
        }
        match self {
            Type::Set(key) | Type::Map(key, _) if !key.is_ordered() => Err(misplaced(key)),
            Type::Tuple(_) | Type::User(_) if self.parts().next().is_none() => Err(TypeError::NoFields { outer }),
            Type::Vector(_, 0) => Err(TypeError::Dimension { found: 0 }),
            Type::Frozen(inner) if !inner.is_multi_cell() => Err(TypeError::Frozen { inner: inner.to_string() }),
            _ => Ok(()),
        }
    }

    fn kind(&self) -> &'static str {
        match self {
            Type::Native(native) => native.name(),
            Type::List(_) => "a list",
            Type::Set(_) => "a set",
            Type::Map(..) => "a map",
            Type::Tuple(_) => "a tuple",
            Type::User(_) => "a user type",
            Type::Vector(..) => "a vector",
            Type::Frozen(inner) => inner.kind(),
        }
    }
}

impl UserType {
    /// The position of a field in the value's bytes.
    pub fn position(&self, field: &str) -> Option<usize> {
        self.fields.iter().position(|known| known.name.as_str() == field)
    }
}

/// The type as CQL has it, and as `system_schema.columns` shows it. User types appear by name.
impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Type::Native(native) => write!(f, "{native}"),
            Type::List(element) => write!(f, "list<{element}>"),
            Type::Set(element) => write!(f, "set<{element}>"),
            Type::Map(key, value) => write!(f, "map<{key}, {value}>"),
            Type::Tuple(fields) => {
                f.write_str("frozen<tuple<")?;
                for (index, field) in fields.iter().enumerate() {
                    write!(f, "{}{field}", if index == 0 { "" } else { ", " })?;
                }
                f.write_str(">>")
            }
            Type::User(user) => write!(f, "{}", user.name),
            Type::Vector(element, dimension) => write!(f, "vector<{element}, {dimension}>"),
            Type::Frozen(inner) => write!(f, "frozen<{inner}>"),
        }
    }
}
