//! Splits compound values into their elements, keys and fields, and puts them together again.
//!
//! A collection is a count (4 bytes) and its elements, each with its length (4 bytes) in front; a map has a key and a
//! value for each. Tuples and user types have no count. A vector has neither count nor lengths, save for elements whose
//! length varies. Nothing is reserved for a count or length that the bytes only claim.

use crate::{Type, ValueError, vint};

/// An element of a list, set or vector, a key or value of a map, or a field of a tuple or user type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part<'a> {
    pub ty: &'a Type,
    /// The bytes; None stands for null, which only fields can be.
    pub value: Option<&'a [u8]>,
}

/// The parts of a value, in the order of its bytes; of a map each key, and after it its value. After an error nothing
/// follows.
pub struct Parts<'a> {
    ty: &'a Type,
    rest: &'a [u8],
    next: usize,
    count: usize,
}

/// Takes a value apart that is not native. Each field of a tuple or a user type appears: those that the bytes do not
/// have are null.
pub fn parts<'a>(ty: &'a Type, value: &'a [u8]) -> Result<Parts<'a>, ValueError> {
    let ty = ty.thawed();
    let (count, rest) = match ty {
        Type::Native(_) | Type::Frozen(_) => return Err(ValueError::bytes(ty, "it has no parts", value)),
        Type::Tuple(fields) => (fields.len(), value),
        Type::User(user) => (user.fields.len(), value),
        Type::Vector(_, dimension) => (usize::from(if value.is_empty() { 0 } else { *dimension }), value),
        Type::List(_) | Type::Set(_) | Type::Map(..) if value.is_empty() => (0, value),
        Type::List(_) | Type::Set(_) | Type::Map(..) => {
            let too_short = || ValueError::length(ty, "a count of 4 bytes in front", value);
            let (count, rest) = value.split_first_chunk::<4>().ok_or_else(too_short)?;
            let negative = |_| ValueError::bytes(ty, "its count is negative", value);
            let count = usize::try_from(i32::from_be_bytes(*count)).map_err(negative)?;
            (if matches!(ty, Type::Map(..)) { count.saturating_mul(2) } else { count }, rest)
        }
    };
    Ok(Parts { ty, rest, next: 0, count })
}

impl<'a> Parts<'a> {
    fn part_type(&self) -> Option<&'a Type> {
        match self.ty {
            Type::Native(_) | Type::Frozen(_) => None,
            Type::List(element) | Type::Set(element) | Type::Vector(element, _) => Some(element),
            Type::Map(key, value) => Some(if self.next.is_multiple_of(2) { key } else { value }),
            Type::Tuple(fields) => fields.get(self.next),
            Type::User(user) => user.fields.get(self.next).map(|field| &field.ty),
        }
    }

    fn take(&mut self, ty: &'a Type) -> Result<Option<&'a [u8]>, ValueError> {
        let error = |expected| ValueError::bytes(self.ty, expected, self.rest);
        let has_fields = matches!(self.ty, Type::Tuple(_) | Type::User(_));
        if has_fields && self.rest.is_empty() {
            return Ok(None);
        }
        let (len, rest) = match self.ty {
            Type::Vector(..) => match len_in_vector(ty) {
                Some(len) => (len, self.rest),
                None => {
                    let mut rest = self.rest;
                    let len = vint::take(&mut rest).ok_or_else(|| error("an element has no length"))?;
                    (usize::try_from(len).unwrap_or(usize::MAX), rest)
                }
            },
            _ => {
                let len = self.rest.split_first_chunk::<4>().ok_or_else(|| error("a part has no length"))?;
                match (i32::from_be_bytes(*len.0), usize::try_from(i32::from_be_bytes(*len.0))) {
                    (_, Ok(length)) => (length, len.1),
                    (-1, _) if has_fields => {
                        self.rest = len.1;
                        return Ok(None);
                    }
                    (-1, _) => return Err(error("a collection has no null within")),
                    _ => return Err(error("the length of a part is negative")),
                }
            }
        };
        let (value, rest) = rest.split_at_checked(len).ok_or_else(|| error("a part is longer than the value"))?;
        self.rest = rest;
        Ok(Some(value))
    }
}

impl<'a> Iterator for Parts<'a> {
    type Item = Result<Part<'a>, ValueError>;

    fn next(&mut self) -> Option<Self::Item> {
        let ty = if self.next < self.count { self.part_type() } else { None };
        let Some(ty) = ty else {
            let extra = std::mem::take(&mut self.rest);
            return (!extra.is_empty()).then(|| Err(ValueError::bytes(self.ty, "it goes on after its end", extra)));
        };
        let taken = self.take(ty);
        self.next = if taken.is_ok() { self.next + 1 } else { self.count };
        if taken.is_err() {
            self.rest = &[];
        }
        Some(taken.map(|value| Part { ty, value }))
    }
}

/// Puts a value together from its parts, which must be in the order of `parts`: the elements of a set and the keys of a
/// map in their order and each once ([`crate::normal`] sees to that). Null within a collection or vector is refused.
pub fn assemble<V: AsRef<[u8]>>(ty: &Type, parts: impl IntoIterator<Item = Option<V>>) -> Result<Vec<u8>, ValueError> {
    let ty = ty.thawed();
    // Room for a small collection saves its first four reallocations.
    let (mut value, mut count) = (Vec::with_capacity(64), 0_usize);
    let is_collection = matches!(ty, Type::List(_) | Type::Set(_) | Type::Map(..));
    if is_collection {
        value.extend_from_slice(&[0; 4]);
    }
    for part in parts {
        count += 1;
        let Some(part) = part else {
            if !matches!(ty, Type::Tuple(_) | Type::User(_)) {
                return Err(ValueError::bytes(ty, "a collection has no null within", &value));
            }
            value.extend_from_slice(&(-1_i32).to_be_bytes());
            continue;
        };
        let part = part.as_ref();
        match ty {
            Type::Vector(element, _) if len_in_vector(element) == Some(part.len()) => {}
            Type::Vector(element, _) if len_in_vector(element).is_some() => {
                return Err(ValueError::length(element, "another length", part));
            }
            Type::Vector(..) => vint::put(part.len() as u64, &mut value),
            _ => value.extend_from_slice(&length(ty, part.len())?.to_be_bytes()),
        }
        value.extend_from_slice(part);
    }
    check_count(ty, count, &value)?;
    if let Some(head) = value.first_chunk_mut::<4>().filter(|_| is_collection) {
        *head = length(ty, if matches!(ty, Type::Map(..)) { count / 2 } else { count })?.to_be_bytes();
    }
    Ok(value)
}

/// Appends a set or a map, from the paths and values of its elements. Each key is decoded in its place. Returns false, and
/// appends nothing, if there is no element.
pub fn append_by_paths<'a>(
    ty: &Type,
    key: &Type,
    elements: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    bytes: &mut Vec<u8>,
) -> Result<bool, ValueError> {
    let (head, mut count, is_map) = (bytes.len(), 0, matches!(ty, Type::Map(..)));
    bytes.extend_from_slice(&[0; 4]);
    for (path, value) in elements {
        bytes.extend_from_slice(&[0; 4]);
        let start = bytes.len();
        crate::key::append_element_value(key, path, bytes)?;
        let of_key = length(ty, bytes.len() - start)?;
        bytes[start - 4..start].copy_from_slice(&of_key.to_be_bytes());
        if is_map {
            bytes.extend_from_slice(&length(ty, value.len())?.to_be_bytes());
            bytes.extend_from_slice(value);
        }
        count += 1;
    }
    bytes[head..head + 4].copy_from_slice(&length(ty, count)?.to_be_bytes());
    if count == 0 {
        bytes.truncate(head);
    }
    Ok(count > 0)
}

fn check_count(ty: &Type, count: usize, value: &[u8]) -> Result<(), ValueError> {
    let fits = match ty {
        Type::Native(_) | Type::Frozen(_) => false,
        Type::List(_) | Type::Set(_) => true,
        Type::Map(..) => count.is_multiple_of(2),
        Type::Tuple(fields) => count <= fields.len(),
        Type::User(user) => count <= user.fields.len(),
        Type::Vector(_, dimension) => count == usize::from(*dimension),
    };
    if fits { Ok(()) } else { Err(ValueError::bytes(ty, "it has another number of parts", value)) }
}

#[inline]
fn length(ty: &Type, len: usize) -> Result<i32, ValueError> {
    i32::try_from(len).map_err(|_| ValueError::Length { ty: ty.to_string(), expected: "at most 2 GiB", found: len })
}

/// Length of an element of this type within a vector; none if it has its own length in front.
fn len_in_vector(ty: &Type) -> Option<usize> {
    match ty.thawed() {
        Type::Native(native) => native.len_in_vector(),
        Type::Vector(element, dimension) => Some(len_in_vector(element)? * usize::from(*dimension)),
        _ => None,
    }
}
