//! Table options of Cassandra 3 and 4 that Cassandra 5 refuses, as the options that have taken their place. Pure.

use crate::syntax::{OptionEntry, OptionValue, TableOption};

/// Options that Cassandra 3 accepts and ignores.
const DROPPED: [&str; 3] = ["index_interval", "populate_io_cache_on_flush", "replicate_on_write"];
/// Entries of `compression`, each with its present name.
const RENAMED: [(&str, &str); 2] = [("sstable_compression", "class"), ("chunk_length_kb", "chunk_length_in_kb")];
const DATE_TIERED: &str = "DateTieredCompactionStrategy";
const LARGEST_WINDOW: &str = "max_window_size_seconds";
const OF_DATE_TIERS: [&str; 3] = ["base_time_seconds", "max_sstable_age_days", LARGEST_WINDOW];

/// The options as Cassandra 5 spells them, and a warning for each change.
pub(super) fn respelt<'a>(given: &[TableOption<'a>]) -> (Vec<TableOption<'a>>, Vec<String>) {
    let (mut options, mut warnings) = (Vec::new(), Vec::new());
    for mut option in given.iter().cloned() {
        match (&*option.name.text, &mut option.value) {
            (name, _) if DROPPED.contains(&name) => {
                warnings.push(format!("option {name} has no effect; Cassandra refuses it since version 4"));
                continue;
            }
            ("compression", OptionValue::Map(entries, _)) => warnings.extend(compression(entries)),
            ("compaction", OptionValue::Map(entries, _)) => warnings.extend(compaction(entries)),
            _ => {}
        }
        options.push(option);
    }
    (options, warnings)
}

/// An old entry beside its successor stays, and is an unknown entry.
fn compression(entries: &mut Vec<OptionEntry>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (old, new) in RENAMED {
        let has_new = entries.iter().any(|entry| entry.key.text == new);
        let Some(entry) = entries.iter_mut().find(|entry| entry.key.text == old).filter(|_| !has_new) else { continue };
        if new == "class" && entry.value.text.is_empty() {
            entries.clear();
            return vec![old_spelling("compression", "an empty 'sstable_compression'", "'enabled': false")];
        }
        entry.key.text = new.into();
        warnings.push(old_spelling("compression", &format!("'{old}'"), &format!("'{new}'")));
    }
    warnings
}

/// Date tiers grow up to a largest window, of a day by default. That one becomes the size of all windows.
fn compaction(entries: &mut Vec<OptionEntry>) -> Option<String> {
    let is_date_tiered = |entry: &&mut OptionEntry| {
        entry.key.text == "class" && entry.value.text.rsplit('.').next() == Some(DATE_TIERED)
    };
    let class = entries.iter_mut().find(is_date_tiered)?;
    class.value.text = "TimeWindowCompactionStrategy".into();
    let class = class.clone();
    let largest = entries.iter().find(|entry| entry.key.text == LARGEST_WINDOW);
    let seconds = largest.and_then(|entry| entry.value.text.parse::<u32>().ok()).filter(|seconds| *seconds > 0);
    entries.retain(|entry| !OF_DATE_TIERS.contains(&&*entry.key.text));
    if let Some(seconds) = seconds {
        let minutes = seconds.div_ceil(60).min(3_650 * 24 * 60).to_string();
        for (key, value) in [("compaction_window_size", minutes), ("compaction_window_unit", "MINUTES".into())] {
            let mut entry = class.clone();
            (entry.key.text, entry.value.text) = (key.into(), value.into());
            entries.push(entry);
        }
    }
    Some(old_spelling("compaction", DATE_TIERED, "TimeWindowCompactionStrategy"))
}

fn old_spelling(option: &str, old: &str, new: &str) -> String {
    format!("option {option}: {old} is taken as {new}; Cassandra refuses it since version 5")
}
