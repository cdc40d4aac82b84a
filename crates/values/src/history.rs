//! The effect of `ALTER TYPE` on the fields of a user type, since the column or type that contains it was declared.
//!
//! Ids hash a type as it was declared, and keys store its added fields in a form of their own. So both survive a change.

use crate::{Field, Identifier, Type, UserType};
use std::{
    cmp::Ordering,
    hash::{Hash, Hasher},
    sync::Arc,
};

/// The past of a field. Comparisons and hashes ignore it.
#[derive(Clone, Debug, Default)]
pub(crate) struct History(Option<Arc<Change>>);

#[derive(Debug)]
enum Change {
    Added,
    Renamed { declared: Identifier },
}

impl PartialEq for History {
    fn eq(&self, _: &History) -> bool {
        true
    }
}

impl Eq for History {}

impl PartialOrd for History {
    fn partial_cmp(&self, other: &History) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for History {
    fn cmp(&self, _: &History) -> Ordering {
        Ordering::Equal
    }
}

impl Hash for History {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Field {
    /// A field that its type was declared with.
    pub fn new(name: Identifier, ty: Type) -> Field {
        Field { name, ty, history: History(None) }
    }

    /// A field that the type lacked when it was declared.
    pub fn added(name: Identifier, ty: Type) -> Field {
        Field { name, ty, history: History(Some(Arc::new(Change::Added))) }
    }

    /// The same field, with its past, under another version of its type.
    #[must_use]
    pub fn with_type(&self, ty: Type) -> Field {
        Field { ty, ..self.clone() }
    }

    /// The field under another name.
    #[must_use]
    pub fn renamed(self, name: Identifier) -> Field {
        let change =
            self.declared_name().map_or(Change::Added, |declared| Change::Renamed { declared: declared.clone() });
        Field { name, ty: self.ty, history: History(Some(Arc::new(change))) }
    }

    pub fn is_added(&self) -> bool {
        self.declared_name().is_none()
    }

    /// The name that ids hash; None for an added field.
    fn declared_name(&self) -> Option<&Identifier> {
        match self.history.0.as_deref() {
            None => Some(&self.name),
            Some(Change::Renamed { declared }) => Some(declared),
            Some(Change::Added) => None,
        }
    }
}

impl UserType {
    /// As `Type::as_declared`.
    #[must_use]
    pub fn as_declared(&self) -> UserType {
        let declared = |field: &Field| Some(Field::new(field.declared_name()?.clone(), field.ty.as_declared()));
        self.with_fields(self.fields.iter().filter_map(declared).collect())
    }

    #[must_use]
    pub fn with_fields(&self, fields: Vec<Field>) -> UserType {
        UserType { keyspace: self.keyspace.clone(), name: self.name.clone(), fields }
    }
}

impl Type {
    /// The type before any `ALTER TYPE`: without added fields, and with the first names of the others.
    #[must_use]
    pub fn as_declared(&self) -> Type {
        self.map_user_types(&mut UserType::as_declared)
    }

    /// The type for a new declaration, which takes all present fields and names as its first ones.
    #[must_use]
    pub fn redeclared(&self) -> Type {
        let field = |field: &Field| Field::new(field.name.clone(), field.ty.redeclared());
        self.map_user_types(&mut |user| user.with_fields(user.fields.iter().map(field).collect()))
    }

    /// The type with each outermost user type replaced.
    #[must_use]
    pub fn map_user_types(&self, replace: &mut dyn FnMut(&UserType) -> UserType) -> Type {
        let mut part = |part: &Type| Arc::new(part.map_user_types(replace));
        match self {
            Type::Native(_) => self.clone(),
            Type::List(element) => Type::List(part(element)),
            Type::Set(element) => Type::Set(part(element)),
            Type::Map(key, value) => Type::Map(part(key), part(value)),
            Type::Vector(element, dimension) => Type::Vector(part(element), *dimension),
            Type::Frozen(inner) => Type::Frozen(part(inner)),
            Type::Tuple(fields) => Type::Tuple(fields.iter().map(|field| field.map_user_types(replace)).collect()),
            Type::User(user) => Type::User(Arc::new(replace(user))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        KeyColumn, Native, Order, assemble, compare,
        key::{clustering_key, clustering_slice, clustering_values, element_path, translate_position},
    };
    use proptest::prelude::*;
    use std::ops::Bound::Unbounded;

    fn user(name: &str, fields: Vec<Field>) -> Type {
        Type::user(UserType { keyspace: "shop".parse().unwrap(), name: name.parse().unwrap(), fields })
            .unwrap()
            .freeze()
    }

    /// `outer {a: inner {x, +y, +z}, +b}`, whose inner type ends where the outer one does.
    fn altered() -> (Type, Type) {
        let int = || Type::from(Native::Int);
        let added = |name: &str| Field::added(name.parse().unwrap(), int());
        let x = Field::new("x".parse().unwrap(), int()).renamed("w".parse().unwrap());
        let inner = user("inner", vec![x, added("y"), added("z")]);
        (user("outer", vec![Field::new("a".parse().unwrap(), inner.clone()), added("b")]), inner)
    }

    fn value([x, y, z, b]: [Option<i32>; 4]) -> Vec<u8> {
        let ((outer, inner), bytes) = (altered(), |number: Option<i32>| number.map(|it| it.to_be_bytes().to_vec()));
        assemble(&outer, [Some(assemble(&inner, [x, y, z].map(bytes)).unwrap()), bytes(b)]).unwrap()
    }

    #[test]
    fn a_value_without_added_fields_keeps_its_path() {
        let (outer, _) = altered();
        let declared = outer.as_declared();
        assert_eq!(declared.user_types()[0].fields.iter().map(|it| it.name.as_str()).collect::<Vec<_>>(), ["x"]);
        let old = [0, 0, 0, 8, 0, 0, 0, 4, 0, 0, 0, 7];
        let path = element_path(&declared, &old).unwrap();
        assert_eq!(element_path(&outer, &old).unwrap(), path);
        assert_eq!(element_path(&outer, &value([Some(7), None, None, None])).unwrap(), path);
        assert_eq!(outer.redeclared().as_declared(), outer);
    }

    proptest! {
        #[test]
        fn keys_with_added_fields_sort_as_their_values(
            [a, b] in proptest::array::uniform2(proptest::array::uniform4(proptest::option::of(0..2))),
            next in [-1..1_i32, -1..1_i32],
        ) {
            let (ty, _) = altered();
            let columns = [
                KeyColumn { ty: ty.clone(), order: Order::Ascending },
                KeyColumn { ty: Native::Int.into(), order: Order::Descending },
            ];
            let values = [[value(a), next[0].to_be_bytes().into()], [value(b), next[1].to_be_bytes().into()]];
            let keys = [0, 1].map(|at| clustering_key(&columns, &values[at]).unwrap());
            let order = compare(&ty, &values[0][0], &values[1][0]);
            prop_assert_eq!(keys[0].cmp(&keys[1]), order.then(next[1].cmp(&next[0])));
            prop_assert_eq!(&clustering_values(&columns, &keys[0]).unwrap()[..], &values[0][..]);
            let slice = clustering_slice(&columns, &values[0][..1], Unbounded, Unbounded).unwrap();
            prop_assert_eq!(slice.contains(&keys[1]), order.is_eq());

            let fresh = columns.clone().map(|column| KeyColumn { ty: column.ty.redeclared(), ..column });
            let key = clustering_key(&fresh, &values[0]).unwrap();
            prop_assert_eq!(&translate_position(&columns, &fresh, &keys[0].0).unwrap()[..], &key.0[..]);
            prop_assert_eq!(&translate_position(&fresh, &columns, &key.0).unwrap()[..], &keys[0].0[..]);
            let end = |columns| match clustering_slice(columns, &values[0][..1], Unbounded, Unbounded).unwrap().to {
                std::ops::Bound::Excluded(end) => end.0.to_vec(),
                other => panic!("{other:?}"),
            };
            prop_assert_eq!(translate_position(&columns, &fresh, &end(&columns)).unwrap(), end(&fresh));
        }
    }
}
