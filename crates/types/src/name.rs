//! Names of keyspaces, tables and columns.

use crate::limits::{NAME_BYTES_MAX, TABLE_NAME_BYTES_MAX};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr, sync::Arc};

/// The name of a keyspace or table: `[A-Za-z0-9_]{1,222}`. Upper case is for names that CQL has in quotes. Checked once,
/// here; it never becomes a file path.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Name(Arc<str>);

/// Errors of validating a name. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("a name has 1 to 222 characters, and that of a keyspace at most 48; this one has {len}")]
    Length { len: usize },
    #[error("a name is made of a-z, 0-9 and _, this one has {found:?}")]
    Character { found: char },
    #[error("a name in quotes is made of letters from a to z, digits and _, this one has {found:?}")]
    QuotedCharacter { found: char },
}

impl Name {
    /// A name that CQL has without quotes: without upper case.
    pub fn unquoted(text: &str) -> Result<Self, NameError> {
        match text.chars().find(|c| !matches!(c, 'a'..='z' | '0'..='9' | '_')) {
            Some(found) if (1..=TABLE_NAME_BYTES_MAX).contains(&text.len()) => Err(NameError::Character { found }),
            _ => text.parse(),
        }
    }

    /// The name, if it is short enough for a keyspace.
    pub fn of_keyspace(self) -> Result<Self, NameError> {
        if self.is_long() { Err(NameError::Length { len: self.0.len() }) } else { Ok(self) }
    }

    /// Whether only a table or view can have the name, from cluster format 6 on.
    pub fn is_long(&self) -> bool {
        self.0.len() > NAME_BYTES_MAX
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Name {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        if text.is_empty() || text.len() > TABLE_NAME_BYTES_MAX {
            return Err(NameError::Length { len: text.chars().count() });
        }
        match text.chars().find(|c| !matches!(c, 'A'..='Z' | 'a'..='z' | '0'..='9' | '_')) {
            Some(found) => Err(NameError::QuotedCharacter { found }),
            None => Ok(Name(text.into())),
        }
    }
}

impl TryFrom<String> for Name {
    type Error = NameError;

    fn try_from(text: String) -> Result<Self, NameError> {
        text.parse()
    }
}

impl From<Name> for String {
    fn from(name: Name) -> String {
        name.0.to_string()
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Promise: P22
    #[test]
    fn a_name_is_short_lower_case_and_plain() {
        for good in ["kv", "default", "a", "0", "_", &"x".repeat(222)] {
            assert_eq!(Name::unquoted(good).map(String::from), Ok(good.to_string()));
        }
        for bad in ["", "../etc", "CON", "naïve", "a b", "a\0", "a.b", &"x".repeat(223)] {
            assert!(Name::unquoted(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn the_name_of_a_keyspace_is_shorter_than_that_of_a_table() {
        let of_keyspace = |len| Name::unquoted(&"x".repeat(len)).unwrap().of_keyspace().map(drop);
        assert_eq!([of_keyspace(48), of_keyspace(49)], [Ok(()), Err(NameError::Length { len: 49 })]);
    }

    // Promise: P22
    #[test]
    fn a_name_in_quotes_may_have_upper_case_and_is_plain_as_well() {
        assert_eq!("Orders".parse::<Name>().map(String::from), Ok("Orders".into()));
        for bad in ["", "../etc", "naïve", "a b", "a\0", "a.b", &"x".repeat(223)] {
            assert!(bad.parse::<Name>().is_err(), "{bad:?}");
        }
    }
}
