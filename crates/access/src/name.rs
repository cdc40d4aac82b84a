//! The name of a role.

use crate::{AccessError, limits::NAME_BYTES_MAX};
use serde::Serialize;
use std::{borrow::Borrow, fmt, str::FromStr, sync::Arc};

/// Letters, digits and `_ - . @`, beginning with a letter, a digit or `_`. Such a name needs no escape in a log line,
/// a path or a shell.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct RoleName(Arc<str>);

impl RoleName {
    /// The built-in superuser, which is the name in the certificate of `kula cert init`.
    pub const OPERATOR: &str = "operator";

    pub fn operator() -> RoleName {
        RoleName(RoleName::OPERATOR.into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn shared(&self) -> Arc<str> {
        self.0.clone()
    }
}

impl FromStr for RoleName {
    type Err = AccessError;

    fn from_str(text: &str) -> Result<RoleName, AccessError> {
        let is_valid = text.len() <= NAME_BYTES_MAX
            && text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_')
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.@".contains(&byte));
        if is_valid {
            return Ok(RoleName(text.into()));
        }
        Err(AccessError::invalid(format!(
            "a role's name has 1 to {NAME_BYTES_MAX} letters, digits and _ - . @, and begins with none of - . @; not \"{}\"",
            shown(text)
        )))
    }
}

impl Borrow<str> for RoleName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for RoleName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The beginning of a name that a client sent, with control characters escaped.
pub(crate) fn shown(text: &str) -> String {
    text.chars().take(2 * NAME_BYTES_MAX).flat_map(char::escape_debug).collect()
}
