//! The name under which a table is shown.

use kula_types::{Name, NameError, TableId};
use std::{fmt, str::FromStr};

/// A table's name, or `name@id` for a table whose name another one has taken.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ShownName(String);

impl ShownName {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<Name> for ShownName {
    fn from(name: Name) -> ShownName {
        ShownName(name.into())
    }
}

impl FromStr for ShownName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<ShownName, NameError> {
        let is_id =
            |id: &str| id.len() == 2 * size_of::<TableId>() && id.bytes().all(|digit| digit.is_ascii_hexdigit());
        let name = text.split_once('@').filter(|(_, id)| is_id(id)).map_or(text, |(name, _)| name);
        name.parse::<Name>().map(|_| ShownName(text.into()))
    }
}

impl fmt::Display for ShownName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}
