//! The mapping of a column's value to cells.
//!
//! A column is one cell, unless its type is a list, set, map or user type that is not frozen. Then each element or field is
//! a cell with a path:
//!
//! | type | path | value |
//! |---|---|---|
//! | set | the element as `kula_values::key::element_path` has it | empty |
//! | map | the entry's key, in the same way | the entry's value |
//! | list | a UUID of version 1, in the same way: the time of the element | the element |
//! | user type | the field's position, 2 bytes, big-endian | the field |
//!
//! Cells are sorted by path, so sets and maps come in the order of their elements, and lists in that of time.

use bytes::Bytes;
use kula_lattice::{Row, Tally, UnreadableEntry, entry::EntryCell};
use kula_types::ColumnId;
use kula_values::{
    Native, Type, ValueError, assemble,
    key::{append_element_path, element_path},
    parts,
};

/// Elements for which room is reserved, which saves a small collection its reallocations.
const FEW_ELEMENTS: usize = 8;

/// An element or a field in a cell of its own.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Element {
    pub path: Bytes,
    pub value: Bytes,
}

/// Errors of reading a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CounterError {
    #[error(transparent)]
    Unreadable(#[from] UnreadableEntry),
    /// Owners refuse an addition that overflows, but each knows only its own copy.
    #[error("additions that were made at the same time sum to {sum}, which is past 64 bits")]
    Overflow { sum: i128 },
}

/// The value of a counter column in a row in normal form; None if the column is null.
pub fn counter(row: &Row, column: ColumnId) -> Result<Option<i64>, CounterError> {
    let Some(dots) = row.cells.get(&EntryCell::Counter.id(column)).and_then(|cell| cell.dots.as_deref()) else {
        return Ok(None);
    };
    narrow_sum(&Tally::of(dots)?)
}

/// The sum of a counter or a quantity, as clients get it.
pub fn narrow_sum(tally: &Tally) -> Result<Option<i64>, CounterError> {
    tally.sum().map(|sum| i64::try_from(sum).map_err(|_| CounterError::Overflow { sum })).transpose()
}

/// The path of a list's element.
pub fn list_path(id: uuid::Uuid) -> Result<Bytes, ValueError> {
    element_path(&Native::Timeuuid.into(), id.as_bytes()).map(Bytes::from)
}

/// The path of a field, which also is the only one of its position.
pub fn field_path(position: usize) -> Bytes {
    Bytes::copy_from_slice(&field_bytes(position))
}

fn field_bytes(position: usize) -> [u8; 2] {
    // A type has at most 4,096 parts.
    u16::try_from(position).unwrap_or(u16::MAX).to_be_bytes()
}

/// The path of a set's element, or of the entry with this key of a map.
pub fn key_path(key: &Type, value: &[u8]) -> Result<Bytes, ValueError> {
    element_path(key, value).map(Bytes::from)
}

/// The elements or fields of a value, each with its path. `new_id` gives the time of each element of a list. Fields that
/// are null have no cell.
pub fn elements(ty: &Type, value: &Bytes, mut new_id: impl FnMut() -> uuid::Uuid) -> Result<Vec<Element>, ValueError> {
    // All paths share one buffer. `found` has the end of each path, and the value.
    let (mut paths, mut found) = (Vec::with_capacity(16 * FEW_ELEMENTS), Vec::with_capacity(FEW_ELEMENTS));
    for (position, part) in parts(ty, value)?.enumerate() {
        let Some(mut part) = part?.value else { continue };
        match ty {
            Type::Set(key) => append_element_path(key, std::mem::take(&mut part), &mut paths)?,
            Type::Map(key, _) if position.is_multiple_of(2) => {
                append_element_path(key, part, &mut paths)?;
                continue;
            }
            Type::Map(..) => {}
            Type::List(_) => append_element_path(&Native::Timeuuid.into(), new_id().as_bytes(), &mut paths)?,
            _ => paths.extend_from_slice(&field_bytes(position)),
        }
        found.push((paths.len(), part));
    }
    let (paths, mut start) = (Bytes::from(paths), 0);
    let element = |(end, part)| Element {
        path: paths.slice(std::mem::replace(&mut start, end)..end),
        value: value.slice_ref(part),
    };
    Ok(found.into_iter().map(element).collect())
}

/// The value that a column has with these cells, which are sorted by path. None if there are none: a collection without
/// elements is null.
pub fn value<'a>(
    ty: &Type,
    cells: impl IntoIterator<Item = (&'a Bytes, &'a Bytes)>,
) -> Result<Option<Vec<u8>>, ValueError> {
    value_of_slices(ty, cells.into_iter().map(|(path, value)| (&path[..], &value[..])))
}

/// Appends the `value_of_slices`, and returns whether there is one. A set or a map needs no buffer of its own.
pub fn append_value<'a>(
    ty: &Type,
    cells: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    out: &mut Vec<u8>,
) -> Result<bool, ValueError> {
    match ty {
        Type::Set(key) | Type::Map(key, _) => kula_values::append_by_paths(ty, key, cells, out),
        _ => Ok(value_of_slices(ty, cells)?.inspect(|value| out.extend_from_slice(value)).is_some()),
    }
}

/// As `value`, from cells that are parts of an encoded row.
pub fn value_of_slices<'a>(
    ty: &Type,
    cells: impl Iterator<Item = (&'a [u8], &'a [u8])>,
) -> Result<Option<Vec<u8>>, ValueError> {
    let mut cells = cells.peekable();
    match ty {
        _ if cells.peek().is_none() => Ok(None),
        Type::Set(key) | Type::Map(key, _) => {
            let mut value = Vec::with_capacity(256);
            kula_values::append_by_paths(ty, key, cells, &mut value).map(|_| Some(value))
        }
        Type::User(user) => {
            // Some drivers leave a field out, and do not make it null, if the value ends before it.
            let mut fields = vec![None; user.fields.len()];
            for (path, value) in cells {
                let position = path.try_into().map_or(usize::MAX, |path| usize::from(u16::from_be_bytes(path)));
                if let Some(field) = fields.get_mut(position) {
                    *field = Some(value);
                }
            }
            if fields.iter().all(Option::is_none) { Ok(None) } else { assemble(ty, fields).map(Some) }
        }
        _ => assemble(ty, cells.map(|(_, value)| Some(value))).map(Some),
    }
}
