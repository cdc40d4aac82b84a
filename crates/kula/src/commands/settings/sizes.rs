//! The values of settings for people: a size gets its unit.

use crate::print;
use kula_node::config::keys::{KEYS, Key};
use std::io::IsTerminal;

/// The value as standard output takes it. Scripts get the number of bytes.
pub fn shown_value(key: &str, value: &str) -> String {
    if std::io::stdout().is_terminal() { for_people(key, value) } else { value.to_owned() }
}

/// Whether a number in this setting counts bytes, as its description says.
fn is_size(key: &Key) -> bool {
    key.about.starts_with("Bytes") || key.about.starts_with("Size ") || key.about.contains("a share or bytes")
}

/// A size that its unit would round keeps its number too, so that different values never look alike.
fn for_people(key: &str, value: &str) -> String {
    let is_size = KEYS.iter().any(|known| known.name == key && is_size(known));
    let Some(bytes) = value.parse::<u64>().ok().filter(|bytes| is_size && *bytes >= 1024) else {
        return value.to_owned();
    };
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.into_iter().find(|(shift, _)| bytes.trailing_zeros() >= *shift && bytes >> shift < 10_000) {
        Some((shift, unit)) => format!("{} {unit}", bytes >> shift),
        None => format!("{} ({bytes})", print::bytes(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn only_sizes_get_a_unit_and_none_loses_a_digit() {
        for (key, value, shown) in [
            ("storage.cache", "268435456", "256 MiB"),
            ("changes.total", "1610612736", "1536 MiB"),
            ("node.memory", "25273532416", "23 GiB (25273532416)"),
            ("storage.reserve", "1073741824", "1 GiB"),
            ("storage.reserve", "5%", "5%"),
            ("streaming.sstables_from", "262144", "256 KiB"),
            ("streaming.rate", "0", "0"),
            ("actors.coordinator.mailbox", "1024", "1024"),
            ("of.a.later.release", "4096", "4096"),
        ] {
            assert_eq!(for_people(key, value), shown);
        }
    }

    #[test]
    fn the_operations_page_knows_the_same_sizes() {
        let script = include_str!("../../../../http/page/incidents.js");
        let (list, _) = script.split_once("const SIZES = new Set([").unwrap().1.split_once(']').unwrap();
        let sizes = BTreeSet::from_iter(KEYS.iter().filter(|key| is_size(key)).map(|key| key.name));
        assert_eq!(BTreeSet::from_iter(list.split('"').skip(1).step_by(2)), sizes);
    }
}
