//! The options `compaction` and `compression`: Cassandra's classes as settings of Kula's storage, and back.

use super::{
    compact::EXTENSION_COMPACT,
    excerpt,
    option_warnings::refused_entries,
    options::{Entries, map_literal},
};
use kula_schema::{CqlOption, Table};
use kula_types::{Compression, Scaling, TableCompression, TableSettings, Window};
use kula_values::{from_literal, parts};

const STRATEGIES: &str = "org.apache.cassandra.db.compaction.";
const COMPRESSORS: &str = "org.apache.cassandra.io.compress.";
const UNIFIED: &str = "UnifiedCompactionStrategy";
const THRESHOLDS: [(&str, &str); 2] = [("min_threshold", "4"), ("max_threshold", "32")];
const WINDOW_SIZE: &str = "compaction_window_size";
const WINDOW_UNIT: &str = "compaction_window_unit";
/// Cassandra's units of a time window, with the letters that `Window` has for them. Seconds are Kula's addition.
const WINDOW_UNITS: [(&str, char); 4] = [("DAYS", 'd'), ("HOURS", 'h'), ("MINUTES", 'm'), ("SECONDS", 's')];

/// The option `compaction` with Cassandra's defaults filled in, and its effect.
pub struct Compaction {
    pub entries: Entries,
    pub scaling: Scaling,
    pub window: Window,
}

/// The option `compression` with Cassandra's defaults filled in, and its effect.
pub struct Compressor {
    pub entries: Entries,
    pub effect: TableCompression,
}

/// Writes the entry `class` with its package, and returns it without.
fn full_class(entries: &mut Entries, package: &str) -> Result<String, String> {
    let class = entries.get_mut("class").ok_or("'class' is missing")?;
    let short = class.strip_prefix(package).unwrap_or(class).to_owned();
    *class = format!("{package}{short}");
    Ok(short)
}

pub fn compaction(mut entries: Entries) -> Result<Compaction, String> {
    let class = full_class(&mut entries, STRATEGIES)?;
    for (key, default) in THRESHOLDS {
        if class == UNIFIED {
            // Cassandra refuses them for this class, and tables of 0.2.0 have them.
            entries.remove(key);
        } else {
            entries.entry(key.into()).or_insert(default.into());
        }
    }
    let scaling = match class.as_str() {
        "SizeTieredCompactionStrategy" | "TimeWindowCompactionStrategy" => {
            Scaling::Tiered(fanout(&entries["min_threshold"], "min_threshold")?)
        }
        "LeveledCompactionStrategy" => {
            Scaling::Levelled(entries.get("fanout_size").map_or(Ok(10), |size| fanout(size, "fanout_size"))?)
        }
        UNIFIED => entries.get("scaling_parameters").map_or(Ok(Scaling::default()), |list| {
            scaling_parameter(list.split(',').next().unwrap_or_default().trim())
        })?,
        other => {
            return Err(format!(
                "'class' is SizeTiered-, Leveled-, TimeWindow- or UnifiedCompactionStrategy, not {:?}",
                excerpt(other)
            ));
        }
    };
    let has_window = class == "TimeWindowCompactionStrategy" || entries.contains_key(WINDOW_SIZE);
    let window = if has_window { window(&entries)? } else { Window::NONE };
    Ok(Compaction { entries, scaling, window })
}

/// A number of at least 2. Storage merges at most 32 tables at once, which a higher one stands for.
fn fanout(text: &str, key: &str) -> Result<u32, String> {
    let number = text.parse::<u32>().ok().filter(|number| *number >= 2);
    number.map(|number| number.min(32)).ok_or_else(|| format!("'{key}' is a number from 2, not {:?}", excerpt(text)))
}

/// `T4`, `L10`, `N`, or the number w that stands for `T(2+w)` or `L(2-w)`.
fn scaling_parameter(text: &str) -> Result<Scaling, String> {
    const KEY: &str = "scaling_parameters";
    match (text.split_at_checked(1), text.parse::<i16>()) {
        (Some(("T", number)), _) => fanout(number, KEY).map(Scaling::Tiered),
        (Some(("L", number)), _) => fanout(number, KEY).map(Scaling::Levelled),
        (Some(("N", "")), _) => Ok(Scaling::Tiered(2)),
        (_, Ok(w)) => {
            let fanout = (2 + u32::from(w.unsigned_abs())).min(32);
            Ok(if w < 0 { Scaling::Levelled(fanout) } else { Scaling::Tiered(fanout) })
        }
        _ => Err(format!("'{KEY}' is a list of such as T4, L10 and N, not {:?}", excerpt(text))),
    }
}

fn window(entries: &Entries) -> Result<Window, String> {
    let size = entries.get(WINDOW_SIZE).map_or(Some(1), |size| size.parse::<u32>().ok());
    let unit = entries.get(WINDOW_UNIT).map_or("DAYS", String::as_str);
    let letter = WINDOW_UNITS.iter().find(|(known, _)| *known == unit).map(|(_, letter)| letter);
    let window = size.zip(letter).and_then(|(size, letter)| format!("{size}{letter}").parse().ok());
    window
        .ok_or_else(|| format!("'{WINDOW_SIZE}' and '{WINDOW_UNIT}' (MINUTES, HOURS, DAYS) give 1 minute to 3650 days"))
}

pub fn compression(mut entries: Entries) -> Result<Compressor, String> {
    if entries.is_empty() || entries.get("enabled").is_some_and(|word| word.eq_ignore_ascii_case("false")) {
        let entries = Entries::from([("enabled".into(), "false".into())]);
        return Ok(Compressor { entries, effect: TableCompression::Fixed(Compression::None) });
    }
    entries.remove("enabled");
    entries.entry("chunk_length_in_kb".into()).or_insert("16".into());
    let effect = match full_class(&mut entries, COMPRESSORS)?.as_str() {
        // Cassandra's default compression means Kula's default, so that a table which `DESCRIBE` printed is made as it
        // was.
        "LZ4Compressor" => TableCompression::Configured,
        "SnappyCompressor" => TableCompression::Fixed(Compression::Lz4),
        "ZstdCompressor" | "DeflateCompressor" => TableCompression::Fixed(Compression::Zstd),
        "NoopCompressor" => TableCompression::Fixed(Compression::None),
        other => {
            return Err(format!(
                "'class' is LZ4-, Zstd-, Snappy-, Deflate- or NoopCompressor, not {:?}",
                excerpt(other)
            ));
        }
    };
    Ok(Compressor { entries, effect })
}

/// The value of a table's option as a literal; None is null. That is the value which a statement gave, unless
/// `kula table alter` has changed its effect since: then it is one with the present effect.
pub fn shown_option(table: &Table, option: &CqlOption) -> Option<String> {
    let (given, settings) = (table.options.cql(option)?, table.settings());
    let has_scaling = |given: &Compaction| (given.scaling, given.window) == (settings.scaling, settings.window);
    let has_compression = |given: Compressor| given.effect == settings.compression;
    let entries = match option.name {
        "compaction" => {
            let given = compaction(map_entries(option, given)).ok().filter(has_scaling);
            given.or_else(|| compaction(compaction_of(settings)).ok())?.entries
        }
        "compression" if !compression(map_entries(option, given)).is_ok_and(has_compression) => {
            compression(compression_of(settings.compression)).ok()?.entries
        }
        "extensions" if given.contains(EXTENSION_COMPACT) => {
            map_entries(option, given).into_iter().filter(|(key, _)| key != EXTENSION_COMPACT).collect()
        }
        _ => return Some(given.to_owned()),
    };
    Some(map_literal(&entries))
}

/// The entries of a valid literal of an option that is a map.
pub fn map_entries(option: &CqlOption, literal: &str) -> Entries {
    let ty = option.ty();
    let value = from_literal(&ty, literal).unwrap_or_default();
    let parts = parts(&ty, &value).into_iter().flatten().filter_map(|part| part.ok()?.value);
    let mut texts = parts.map(|text| String::from_utf8_lossy(text).into_owned());
    std::iter::from_fn(|| texts.next().zip(texts.next())).collect()
}

/// Entries of `compaction` that Cassandra takes, and the window that they leave out, if any.
pub fn portable_compaction(mut entries: Entries, settings: TableSettings) -> (Entries, Option<Window>) {
    let refused = refused_entries("compaction", &entries);
    if refused.contains_key(WINDOW_SIZE) || (refused.contains_key(WINDOW_UNIT) && settings.window != Window::NONE) {
        let plain = compaction(compaction_of(TableSettings { window: Window::NONE, ..settings }));
        return (plain.map_or(entries, |plain| plain.entries), Some(settings.window));
    }
    entries.retain(|key, _| !refused.contains_key(key));
    if refused.contains_key("max_threshold") {
        entries.extend(entries.get("min_threshold").cloned().map(|least| ("max_threshold".into(), least)));
    }
    (compaction(entries.clone()).map_or(entries, |filled| filled.entries), None)
}

fn compaction_of(TableSettings { scaling, window, .. }: TableSettings) -> Entries {
    let (class, key, value) = match scaling {
        Scaling::Tiered(fanout) if window != Window::NONE => {
            ("TimeWindowCompactionStrategy", "min_threshold", fanout.to_string())
        }
        _ => (UNIFIED, "scaling_parameters", scaling.to_string()),
    };
    let mut entries = Entries::from([("class".into(), class.into()), (key.into(), value)]);
    let span = window.to_string();
    for (unit, letter) in WINDOW_UNITS {
        if let Some(size) = span.strip_suffix(letter) {
            entries.extend([(WINDOW_SIZE.into(), size.into()), (WINDOW_UNIT.into(), unit.into())]);
        }
    }
    entries
}

fn compression_of(compression: TableCompression) -> Entries {
    let class = match compression {
        TableCompression::Configured | TableCompression::Fixed(Compression::Lz4) => "LZ4Compressor",
        TableCompression::Fixed(Compression::Zstd) => "ZstdCompressor",
        TableCompression::Fixed(Compression::None) => return Entries::new(),
    };
    Entries::from([("class".into(), class.into())])
}
