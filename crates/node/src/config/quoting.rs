//! Decides what a refusal of the configuration may quote. A node's refusals go to its log, and text that is not
//! recognised may be a secret in the wrong place.

use super::keys::{KEYS, Key};

/// Stands for a text that is not quoted.
pub const WITHHELD: &str = "(withheld)";

/// Most letters by which a name may differ from a key, and still be taken for it.
const SLIP_MAX: usize = 2;

/// Whether the value of this setting or section may be a key, or a command with a token.
pub fn holds_secret(name: &str) -> bool {
    name.split('.').next() == Some("encryption")
}

/// Whether a name is that of a setting or section without secrets, or nearly that of such a setting.
pub(super) fn shows_value(name: &str) -> bool {
    let is_meant = |known: &str| {
        known.strip_prefix(name).is_some_and(|rest| rest.starts_with('.'))
            || (name.len() <= known.len() + SLIP_MAX && strsim::damerau_levenshtein(known, name) <= SLIP_MAX)
    };
    KEYS.iter().flat_map(Key::names).filter(|known| !holds_secret(known)).any(is_meant)
}

/// The value of a setting, in quotes.
pub(super) fn value(name: &str, text: impl std::fmt::Debug) -> String {
    if holds_secret(name) { "its value".into() } else { format!("{text:?}") }
}

/// The text that stands in the place of a setting's name, if it has the form of one.
pub fn name(text: &str) -> &str {
    let is_name = text.bytes().all(|it| it.is_ascii_lowercase() || b"._-".contains(&it));
    if is_name || shows_value(text) { text } else { WITHHELD }
}
