//! Options that ask for a behaviour which Kula does not have. Each gets a warning, unless its value is Cassandra's default.
//!
//! Only an option that tunes belongs here. One that changes what readers see is obeyed or refused.

use super::{
    option_warnings::{problems, refused_entries},
    options::Given,
};
use crate::syntax::TableOption;

/// Table options of ScyllaDB. They are accepted, and not stored.
pub const OF_SCYLLA: [&str; 3] = ["paxos_grace_seconds", "tablets", "tombstone_gc"];

const BY_ITSELF: &str = "Kula tunes this by itself";
const SPECULATION: &str = "a read asks a spare replica when one is late";

/// An option, the values that ask for nothing, and what Kula does.
const OPTIONS: [(&str, &[&str], &str); 15] = [
    ("additional_write_policy", &["99p", "99percentile"], "a write goes to all replicas at once"),
    ("bloom_filter_fp_chance", &["0.01"], BY_ITSELF),
    ("crc_check_chance", &["1"], "every block that is read is checked"),
    ("dclocal_read_repair_chance", &["0"], "anti-entropy repairs in the background"),
    ("incremental_backups", &["true", "yes", "1"], "`kula backup` chooses its tables"),
    ("max_index_interval", &["2048"], BY_ITSELF),
    ("memtable", &["default"], BY_ITSELF),
    ("memtable_flush_period_in_ms", &["0"], BY_ITSELF),
    ("min_index_interval", &["128"], BY_ITSELF),
    ("paxos_grace_seconds", &[], "the state of conditional writes goes with the seal rounds"),
    ("read_repair_chance", &["0"], "anti-entropy repairs in the background"),
    ("speculative_retry", &["99p", "99percentile", "99.0percentile"], SPECULATION),
    ("tablets", &[], "data is placed by the ring"),
    ("tombstone_gc", &[], "a tombstone goes once every replica has it and gc_grace_seconds have passed"),
    ("gc_grace_seconds", &["864000"], "deleted counters need no grace"),
];

/// Entries of maps that take effect.
const EFFECTIVE: [(&str, &[&str]); 4] = [
    ("caching", &[]),
    (
        "compaction",
        &[
            "class",
            "min_threshold",
            "fanout_size",
            "scaling_parameters",
            "compaction_window_size",
            "compaction_window_unit",
        ],
    ),
    ("compression", &["class", "enabled"]),
    ("options", &["ascii", "case_sensitive", "normalize", "search_mode", "similarity_function"]),
];

/// The values that other entries have by default.
const DEFAULT_ENTRIES: [(&str, &str); 11] = [
    ("keys", "all"),
    ("rows_per_partition", "none"),
    ("enabled", "true"),
    ("max_threshold", "32"),
    ("sstable_size_in_mb", "160"),
    ("tombstone_threshold", "0.2"),
    ("tombstone_compaction_interval", "86400"),
    ("unchecked_tombstone_compaction", "false"),
    ("timestamp_resolution", "microseconds"),
    ("chunk_length_in_kb", "16"),
    ("optimize_for", "latency"),
];

/// The warnings for the options of a table, a keyspace or an index. Those that Cassandra refuses have another one.
pub fn warnings(options: &[TableOption], has_counters: bool) -> Vec<String> {
    let of_option = |option: &TableOption| {
        let (name, given) = (&*option.name.text, Given { name: "", value: &option.value });
        if let Some((_, effective)) = EFFECTIVE.iter().find(|(of, _)| *of == name) {
            return of_entries(name, given, effective);
        }
        let (_, defaults, instead) = OPTIONS.iter().find(|(of, ..)| *of == name)?;
        let text: String = given.parsed("").unwrap_or_default();
        let is_idle = (has_counters || name != "gc_grace_seconds") && !defaults.iter().any(|it| is_same(it, &text));
        (is_idle && problems(option, options).is_empty()).then(|| format!("option {name} has no effect: {instead}"))
    };
    options.iter().filter_map(of_option).collect()
}

fn of_entries(option: &str, given: Given, effective: &[&str]) -> Option<String> {
    let mut entries = given.entries().ok()?;
    if option.starts_with("comp") {
        let refused = refused_entries(option, &entries);
        entries.retain(|key, _| !refused.contains_key(key));
    }
    let has_tiers = entries.get("class").is_some_and(|class| !class.contains("Leveled") && !class.contains("Unified"));
    entries.retain(|key, value| match key.as_str() {
        "min_threshold" => !has_tiers && value != "4",
        key => {
            !effective.contains(&key)
                && !DEFAULT_ENTRIES.iter().any(|(of, default)| *of == key && is_same(default, value))
        }
    });
    let keys = Vec::from_iter(entries.into_keys()).join(", ");
    (!keys.is_empty()).then(|| format!("option {option} has no effect in its entries {keys}"))
}

fn is_same(default: &str, given: &str) -> bool {
    default.eq_ignore_ascii_case(given) || default.parse::<f64>().is_ok_and(|number| given.parse() == Ok(number))
}
