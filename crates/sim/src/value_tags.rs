//! Each value that a client writes begins with the number of its operation, so a read shows which writes it has found.

use bytes::Bytes;
use kula_kv::Found;

/// The operation that wrote a value.
pub fn operation_of(value: &Bytes) -> Option<usize> {
    let text = std::str::from_utf8(value).ok()?;
    text.strip_prefix("op")?.split(':').next()?.parse().ok()
}

/// The operations whose values are shown.
pub fn operations_of(found: &Found) -> Vec<usize> {
    let values: Vec<&Bytes> = match found {
        Found::Nothing => Vec::new(),
        Found::One(value) => vec![&value.value],
        Found::Siblings { siblings, .. } => siblings.iter().map(|sibling| &sibling.value.value).collect(),
    };
    values.into_iter().filter_map(operation_of).collect()
}

pub(crate) fn shown(found: &Found) -> String {
    let one = |value: &Bytes| operation_of(value).map_or_else(|| "?".into(), |operation| format!("op {operation}"));
    match found {
        Found::Nothing => "nothing".into(),
        Found::One(value) => one(&value.value),
        Found::Siblings { siblings, more } => {
            let all: Vec<String> = siblings.iter().map(|sibling| one(&sibling.value.value)).collect();
            format!("{} and {more} more", all.join(", "))
        }
    }
}
