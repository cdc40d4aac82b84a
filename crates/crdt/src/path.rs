//! The rows of a map (`docs/format/entry.md`, "Rows").
//!
//! A row's key has the name and type of each field on the way to it, and then the element of a set or cart. The rows of one
//! field are thus a range, and the key stays text, so that a client can hand it back as the start of the next page.

use kula_lattice::Slice;
use kula_types::ClusteringKey;
use std::ops::Bound;

/// Ends a name. It sorts below every character, so fields come in the order of their names.
const NAME_END: &str = "\0\u{1}";
/// Stands for the character 0 in a name.
const ZERO: &str = "\0\u{3}";

/// The type of a value or of a field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Type {
    Counter,
    Set,
    Flag,
    Map,
    Cart,
    /// A text, of which the latest counts. Only as a field.
    Register,
}

/// Each type with its name in JSON and its letter in a row's key.
const TYPES: [(Type, &str, char); 6] = [
    (Type::Counter, "counter", 'n'),
    (Type::Set, "set", 's'),
    (Type::Flag, "flag", 'f'),
    (Type::Map, "map", 'm'),
    (Type::Cart, "cart", 'c'),
    (Type::Register, "register", 'r'),
];

impl Type {
    pub fn named(name: &str) -> Option<Type> {
        TYPES.iter().find(|(_, known, _)| *known == name).map(|(ty, ..)| *ty)
    }

    pub const fn name(self) -> &'static str {
        TYPES[self as usize].1
    }
}

/// The beginning of the keys of all rows of the fields with this name, whatever their types.
pub(crate) fn of_name(map: &str, name: &str) -> String {
    format!("{map}{}{NAME_END}", name.replace('\0', ZERO))
}

/// The beginning of the keys of one field's rows.
pub(crate) fn of_field(map: &str, name: &str, ty: Type) -> String {
    let mut path = of_name(map, name);
    path.push(TYPES[ty as usize].2);
    path
}

/// The first field of a row's key: its name, its type, and the rest of the key.
pub(crate) fn split_field(path: &str) -> Option<(String, Type, &str)> {
    let (name, rest) = path.split_once(NAME_END)?;
    let (ty, _, letter) = TYPES.iter().find(|(.., letter)| rest.starts_with(*letter))?;
    Some((name.replace(ZERO, "\0"), *ty, rest.strip_prefix(*letter)?))
}

/// The rows whose keys begin with `prefix`.
pub(crate) fn rows_below(prefix: &str) -> Slice {
    if prefix.is_empty() {
        return Slice::all();
    }
    // No text has the byte 0xff.
    let end = [prefix.as_bytes(), &[0xff]].concat();
    Slice { from: Bound::Included(row(prefix)), to: Bound::Excluded(ClusteringKey::copy_from(&end)) }
}

pub(crate) fn row(path: &str) -> ClusteringKey {
    ClusteringKey::copy_from(path.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_field_reads_back_and_no_other_name_has_its_rows(
            name in "[\\x00-\\x03a]{0,4}", other in "[\\x00-\\x03a]{0,4}", rest in "[\\x00-\\x03a]{0,3}", ty in 0..TYPES.len(),
        ) {
            let ty = TYPES[ty].0;
            let path = of_field("", &name, ty) + &rest;
            prop_assert_eq!(split_field(&path), Some((name.clone(), ty, &rest[..])));
            prop_assert_eq!(rows_below(&of_name("", &other)).contains(&row(&path)), other == name);
        }
    }
}
