//! Names of columns, fields and user types, and when CQL needs quotes around a name.

use crate::limits::IDENTIFIER_BYTES_MAX;
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr, sync::Arc};

/// The name of a column, a field or a user type: any text of 1 to 255 bytes without control characters. Upper case and
/// blanks come from names that were quoted. `as_str` and serde give the name itself, `Display` gives it as CQL has it,
/// in quotes where they are needed.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Identifier(Arc<str>);

/// Errors of validating an identifier. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IdentifierError {
    #[error("a name has 1 to {IDENTIFIER_BYTES_MAX} bytes, this one has {len}")]
    Length { len: usize },
    #[error("a name has no control characters, this one has {found:?}")]
    Character { found: char },
}

/// The words that are no names unless they are quoted. CQL's other keywords are names too.
#[rustfmt::skip]
const RESERVED: [&str; 64] = [
    "add", "allow", "alter", "and", "apply", "asc", "authorize", "batch", "begin", "by", "columnfamily", "create",
    "default", "delete", "desc", "describe", "drop", "entries", "execute", "false", "from", "full", "grant", "if",
    "in", "index", "infinity", "insert", "into", "is", "keyspace", "limit", "materialized", "mbean", "mbeans",
    "modify", "nan", "norecursive", "not", "null", "of", "on", "or", "order", "primary", "rename", "replace",
    "revoke", "schema", "select", "set", "table", "to", "token", "true", "truncate", "unlogged", "unset", "update",
    "use", "using", "view", "where", "with",
];

/// Whether CQL takes this word, in any case, as a part of its grammar, so that it is a name only in quotes.
pub fn is_reserved(word: &str) -> bool {
    RESERVED.iter().any(|reserved| word.eq_ignore_ascii_case(reserved))
}

/// A name as CQL has it: in quotes if it is reserved, or is not made of `a-z`, `0-9` and `_` with a letter in front.
pub struct Quoted<'a>(pub &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let starts_well = self.0.starts_with(|c: char| c.is_ascii_lowercase());
        let is_plain = self.0.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'));
        match starts_well && is_plain && !is_reserved(self.0) {
            true => f.write_str(self.0),
            false => write!(f, "\"{}\"", self.0.replace('"', "\"\"")),
        }
    }
}

impl Identifier {
    /// The name itself, without quotes.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Identifier {
    type Err = IdentifierError;

    /// From the name itself, without quotes.
    fn from_str(text: &str) -> Result<Self, IdentifierError> {
        if text.is_empty() || text.len() > IDENTIFIER_BYTES_MAX {
            return Err(IdentifierError::Length { len: text.len() });
        }
        match text.chars().find(|c| c.is_control()) {
            Some(found) => Err(IdentifierError::Character { found }),
            None => Ok(Identifier(text.into())),
        }
    }
}

impl TryFrom<String> for Identifier {
    type Error = IdentifierError;

    fn try_from(text: String) -> Result<Self, IdentifierError> {
        text.parse()
    }
}

impl From<Identifier> for String {
    fn from(name: Identifier) -> String {
        name.0.to_string()
    }
}

impl fmt::Display for Identifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Quoted(&self.0).fmt(f)
    }
}

impl fmt::Debug for Identifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}
