//! The values that are bound to a statement's markers, kept as they were received.
//!
//! The values are checked once, when a request is read. Reading them costs no allocation, and `Values::share` makes one
//! of them outlive the request without a copy.

use super::{
    reader::{BodyError, Reader},
    version::Version,
    writer::{put_count, put_length, put_string},
};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::str;

const NULL: i32 = -1;
const UNSET: i32 = -2;

/// One bound value, in the bytes of its column's type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BoundValue<'a> {
    Null,
    /// The column stays as it is.
    Unset,
    Bytes(&'a [u8]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NamedValue<'a> {
    /// The marker's name, if the client sent names. Otherwise the position counts.
    pub name: Option<&'a str>,
    pub value: BoundValue<'a>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Values {
    /// Invariant: `count` valid entries and nothing else.
    encoded: Bytes,
    count: u16,
    has_names: bool,
}

impl Values {
    /// Bytes of the values as they travel.
    pub fn bytes(&self) -> usize {
        self.encoded.len()
    }

    /// Values by position; at most 65,535.
    pub fn of<'a>(values: impl IntoIterator<Item = BoundValue<'a>>) -> Self {
        Self::collect(values.into_iter().map(|value| NamedValue { name: None, value }), false)
    }

    /// Values by the names of their markers; at most 65,535.
    pub fn named<'a>(values: impl IntoIterator<Item = (&'a str, BoundValue<'a>)>) -> Self {
        Self::collect(values.into_iter().map(|(name, value)| NamedValue { name: Some(name), value }), true)
    }

    fn collect<'a>(values: impl Iterator<Item = NamedValue<'a>>, has_names: bool) -> Self {
        let (mut encoded, mut count) = (BytesMut::new(), 0u16);
        for NamedValue { name, value } in values {
            assert!(count < u16::MAX, "a statement has at most 65,535 markers");
            count += 1;
            if let Some(name) = name {
                put_string(&mut encoded, name);
            }
            match value {
                BoundValue::Null => encoded.put_i32(NULL),
                BoundValue::Unset => encoded.put_i32(UNSET),
                BoundValue::Bytes(bytes) => {
                    put_length(&mut encoded, bytes.len());
                    encoded.put_slice(bytes);
                }
            }
        }
        Values { encoded: encoded.freeze(), count, has_names }
    }

    pub fn len(&self) -> usize {
        self.count.into()
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn has_names(&self) -> bool {
        self.has_names
    }

    pub fn iter(&self) -> impl Iterator<Item = NamedValue<'_>> {
        let mut rest = &self.encoded[..];
        std::iter::from_fn(move || next(&mut rest, self.has_names).ok()).take(self.len())
    }

    /// A value of `iter` that shares the request's memory and keeps all of it.
    pub fn share(&self, value: &[u8]) -> Bytes {
        self.encoded.slice_ref(value)
    }

    pub(super) fn read(reader: &mut Reader, has_names: bool) -> Result<Self, BodyError> {
        let count = reader.u16("values")?;
        let mut rest = reader.peek();
        for _ in 0..count {
            next(&mut rest, has_names)?;
        }
        let bytes = reader.peek().len() - rest.len();
        Ok(Values { encoded: reader.take(bytes, "values")?, count, has_names: has_names && count > 0 })
    }

    /// Version 3 has no unset values, and Cassandra takes their length for null.
    pub(super) fn meant_in(self, version: Version) -> Self {
        if version > Version::V3 || self.iter().all(|sent| sent.value != BoundValue::Unset) {
            return self;
        }
        let meant = |value| if value == BoundValue::Unset { BoundValue::Null } else { value };
        Self::collect(self.iter().map(|sent| NamedValue { value: meant(sent.value), ..sent }), self.has_names)
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        put_count(out, self.len());
        out.put_slice(&self.encoded);
    }
}

fn next<'a>(rest: &mut &'a [u8], has_name: bool) -> Result<NamedValue<'a>, BodyError> {
    let short = |_| BodyError::Short { what: "values" };
    let name = match has_name {
        true => {
            let length = rest.try_get_u16().map_err(short)?;
            let name = str::from_utf8(take(rest, length.into())?);
            Some(name.map_err(|_| BodyError::NotUtf8 { what: "name of a value" })?)
        }
        false => None,
    };
    let value = match rest.try_get_i32().map_err(short)? {
        NULL => BoundValue::Null,
        UNSET => BoundValue::Unset,
        length => {
            let wrong = |_| BodyError::Length { what: "value", length: length.into() };
            BoundValue::Bytes(take(rest, usize::try_from(length).map_err(wrong)?)?)
        }
    };
    Ok(NamedValue { name, value })
}

fn take<'a>(rest: &mut &'a [u8], length: usize) -> Result<&'a [u8], BodyError> {
    let (taken, after) = rest.split_at_checked(length).ok_or(BodyError::Short { what: "values" })?;
    *rest = after;
    Ok(taken)
}
