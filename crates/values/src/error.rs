//! Errors of reading bytes or text as a value of a type.

use crate::Type;

/// Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    #[error("a value of type {ty} has {expected}, not {found} bytes")]
    Length { ty: String, expected: &'static str, found: usize },
    #[error("these {found} bytes are no value of type {ty}: {expected}")]
    Bytes { ty: String, expected: &'static str, found: usize },
    #[error("{text:?} is no value of type {ty}: expected {expected}")]
    Text { ty: String, expected: &'static str, text: String },
    #[error("values of type {ty} have no order")]
    Unordered { ty: String },
    #[error("a key has {expected} columns, not {found}")]
    ColumnCount { expected: usize, found: usize },
    #[error(
        "a value of {sent} bytes takes {stored} in a key or as an element, where each zero byte counts twice; the limit is {max}"
    )]
    StoredLength { sent: usize, stored: usize, max: usize },
    #[error("a key has at most {max} bytes, this one has {found}")]
    KeyLength { max: usize, found: usize },
    #[error("a partition key is not empty")]
    EmptyKey,
    #[error("columns of different order cannot be compared as one")]
    MixedOrder,
}

/// Characters of a text that an error repeats.
const SHOWN: usize = 60;

impl ValueError {
    pub(crate) fn length(ty: &Type, expected: &'static str, value: &[u8]) -> Self {
        ValueError::Length { ty: ty.to_string(), expected, found: value.len() }
    }

    pub(crate) fn bytes(ty: &Type, expected: &'static str, value: &[u8]) -> Self {
        ValueError::Bytes { ty: ty.to_string(), expected, found: value.len() }
    }

    pub(crate) fn text(ty: &Type, expected: &'static str, text: &str) -> Self {
        ValueError::Text { ty: ty.to_string(), expected, text: text.chars().take(SHOWN).collect() }
    }
}
