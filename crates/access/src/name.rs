//! The name of a role.

use crate::{AccessError, limits::NAME_BYTES_MAX};
use serde::Serialize;
use std::{
    borrow::{Borrow, Cow},
    fmt,
    str::FromStr,
    sync::Arc,
};

/// Any text without control characters, and without white space at its ends. So a name cannot end or reorder a line of a log.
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

    /// The name as one word of a shell's command, for advice and for the command log.
    pub fn quoted(&self) -> Cow<'_, str> {
        quoted(&self.0)
    }

    pub(crate) fn shared(&self) -> Arc<str> {
        self.0.clone()
    }
}

impl FromStr for RoleName {
    type Err = AccessError;

    fn from_str(text: &str) -> Result<RoleName, AccessError> {
        // The two ranges change the direction of a text.
        let is_control = |it: char| it.is_control() || matches!(it, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        if (1..=NAME_BYTES_MAX).contains(&text.len()) && text.trim() == text && !text.contains(is_control) {
            return Ok(RoleName(text.into()));
        }
        Err(AccessError::invalid(format!(
            "a role's name has 1 to {NAME_BYTES_MAX} bytes, no control character, and no space at its ends; not \"{}\"",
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

fn is_word(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.@".contains(&byte))
}

pub(crate) fn quoted(text: &str) -> Cow<'_, str> {
    if is_word(text) { text.into() } else { format!("'{}'", text.replace('\'', r"'\''")).into() }
}

/// The beginning of a name that a client sent, with control characters escaped.
pub(crate) fn shown(text: &str) -> String {
    text.chars().take(NAME_BYTES_MAX).collect::<String>().escape_debug().to_string()
}
