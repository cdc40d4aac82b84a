//! Table options that Cassandra refuses. Release 0.1.0 accepted them, so they get warnings, and `DESCRIBE` leaves them out.

use super::{
    excerpt,
    options::{Entries, Given},
};
use crate::syntax::{OptionValue, TableOption};
use std::collections::BTreeSet;

const OF_ANY_STRATEGY: &[&str] = &[
    "class",
    "enabled",
    "tombstone_threshold",
    "tombstone_compaction_interval",
    "unchecked_tombstone_compaction",
    "only_purge_repaired_tombstones",
    "provide_overlapping_tombstones",
    "log_all",
];
const OF_TIERS: &[&str] = &["min_threshold", "max_threshold", "min_sstable_size", "bucket_low", "bucket_high"];
const OF_LEVELS: &[&str] = &["sstable_size_in_mb", "fanout_size", "single_sstable_uplevel"];
const OF_WINDOWS: &[&str] = &["compaction_window_size", "compaction_window_unit", "timestamp_resolution"];
const OF_EXPIRY: &[&str] = &["expired_sstable_check_frequency_seconds", "unsafe_aggressive_sstable_expiration"];
const OF_UNIFIED: &[&str] = &[
    "scaling_parameters",
    "min_sstable_size",
    "flush_size_override",
    "base_shard_count",
    "target_sstable_size",
    "sstable_growth",
    "max_sstables_to_compact",
    "overlap_inclusion_method",
];
const OF_COMPRESSION: &[&str] = &["class", "enabled", "chunk_length_in_kb", "min_compress_ratio"];
/// Warnings for one option. A map can have any number of unknown entries.
const WARNINGS_MAX: usize = 8;

pub fn warnings(options: &[TableOption]) -> Vec<String> {
    let of_option = |option: &TableOption| {
        let warning = |problem| format!("option {}: {problem} has no effect; Cassandra refuses it", option.name.text);
        Vec::from_iter(problems(option, options).into_iter().take(WARNINGS_MAX).map(warning))
    };
    options.iter().flat_map(of_option).chain(options.iter().filter_map(repeated_key)).collect()
}

/// The warning of a map that has a key twice.
fn repeated_key(TableOption { name, value }: &TableOption) -> Option<String> {
    let OptionValue::Map(entries, _) = value else { return None };
    let mut seen = BTreeSet::new();
    let key = excerpt(&entries.iter().find(|entry| !seen.insert(&entry.key.text))?.key.text);
    Some(format!("option {}: {key:?} stands twice, and its first value has no effect; Cassandra refuses it", name.text))
}

/// The things that Cassandra refuses in one of `options`, and that have no effect in Kula.
pub fn problems(TableOption { name, value }: &TableOption, options: &[TableOption]) -> Vec<String> {
    let number = |name: &str, default: i32| {
        let given = options.iter().find(|option| option.name.text == name);
        given.and_then(|option| Given { name: "", value: &option.value }.parsed("").ok()).unwrap_or(default)
    };
    let given = Given { name: "", value };
    let text: String = given.parsed("").unwrap_or_default();
    match &*name.text {
        "compaction" | "compression" => {
            let mut refused = refused_entries(&name.text, &given.entries().unwrap_or_default());
            // A window size takes effect with every strategy.
            if name.text == "compaction" && given.entries().is_ok_and(|entries| entries.contains_key(OF_WINDOWS[0])) {
                refused.retain(|key, _| !OF_WINDOWS[..2].contains(&key.as_str()));
            }
            refused.into_values().collect()
        }
        "bloom_filter_fp_chance" if given.parsed::<f64>("").is_ok_and(|chance| chance <= 0.0) => {
            vec!["a chance of 0".into()]
        }
        "speculative_retry" | "additional_write_policy" if !is_retry_policy(&text) => {
            vec![format!("{:?}", excerpt(&text))]
        }
        "memtable" if !["default", "skiplist", "trie"].contains(&&*text) => vec![format!("{:?}", excerpt(&text))],
        "min_index_interval" | "max_index_interval"
            if number("min_index_interval", 128) > number("max_index_interval", 2_048) =>
        {
            vec!["a minimum above the maximum".into()]
        }
        _ => Vec::new(),
    }
}

/// Whether the text, in lower case, is a word, a latency, a percentile, or `min` or `max` of the last two.
fn is_retry_policy(text: &str) -> bool {
    let is_limit = |text: &str| {
        ["ms", "p", "percentile"]
            .iter()
            .filter_map(|unit| text.trim().strip_suffix(unit))
            .any(|number| number.parse::<f64>().is_ok())
    };
    let limits = ["min(", "max("].iter().find_map(|call| text.strip_prefix(call)?.strip_suffix(')'));
    ["always", "never", "none"].contains(&text)
        || limits.map_or_else(|| is_limit(text), |limits| limits.split(',').all(is_limit))
}

/// The keys of `compaction` or `compression` that Cassandra refuses, each with the problem in words.
pub fn refused_entries(option: &str, entries: &Entries) -> Entries {
    let is_off = entries.get("enabled").is_some_and(|word| word.eq_ignore_ascii_case("false"));
    let known: &[&[&str]] = match (option, entries.get("class").and_then(|class| class.rsplit('.').next())) {
        ("compression", _) if is_off => &[&["enabled"]],
        ("compression", Some("ZstdCompressor")) => &[OF_COMPRESSION, &["compression_level"]],
        ("compression", Some("LZ4Compressor")) => {
            &[OF_COMPRESSION, &["lz4_compressor_type", "lz4_high_compressor_level"]]
        }
        ("compression", _) => &[OF_COMPRESSION],
        (_, Some("TimeWindowCompactionStrategy")) => &[OF_ANY_STRATEGY, OF_TIERS, OF_WINDOWS, OF_EXPIRY],
        (_, Some("LeveledCompactionStrategy")) => &[OF_ANY_STRATEGY, OF_TIERS, OF_LEVELS],
        (_, Some("UnifiedCompactionStrategy")) => &[OF_ANY_STRATEGY, OF_UNIFIED, OF_EXPIRY],
        _ => &[OF_ANY_STRATEGY, OF_TIERS],
    };
    let problem = |(key, value): (&String, &String)| {
        if !known.iter().any(|keys| keys.contains(&key.as_str())) {
            return Some((key.clone(), format!("the entry {:?}", excerpt(key))));
        }
        let number = value.parse::<u32>().unwrap_or(0);
        let is_valid = match key.as_str() {
            "sstable_size_in_mb" | "base_shard_count" => number > 0,
            "max_threshold" => number >= entries.get("min_threshold").and_then(|min| min.parse().ok()).unwrap_or(4),
            "compaction_window_unit" => value != "SECONDS",
            "chunk_length_in_kb" => number.is_power_of_two(),
            "tombstone_threshold" | "tombstone_compaction_interval" | "bucket_low" | "bucket_high" => {
                value.parse::<f64>().is_ok_and(|number| number >= 0.0)
            }
            "enabled" | "log_all" | "unchecked_tombstone_compaction" => {
                value.to_ascii_lowercase().parse::<bool>().is_ok()
            }
            _ => true,
        };
        (!is_valid).then(|| (key.clone(), format!("the value {:?} of {key}", excerpt(value))))
    };
    entries.iter().filter_map(problem).collect()
}
