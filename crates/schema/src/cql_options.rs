//! The options that CQL's tables have, as Cassandra 5 knows them: their types and defaults. A value is kept as its CQL
//! literal, and shown as it was given. The crates that read an option decide whether it has an effect.

use crate::OptionError;
use kula_values::{Native, Type, from_literal, to_literal};
use std::sync::Arc;

/// An option with its type, and its default as a literal; none if it is null until somebody sets it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CqlOption {
    pub name: &'static str,
    ty: OptionType,
    pub default: Option<&'static str>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum OptionType {
    Boolean,
    Double,
    Int,
    Text,
    /// A map from text to text.
    Map,
}

/// `comment` and `default_time_to_live` are not here: they have fields of their own in `TableOptions`.
const fn option(name: &'static str, ty: OptionType, default: Option<&'static str>) -> CqlOption {
    CqlOption { name, ty, default }
}

/// Tables that never got this option purge as soon as the seal allows. `CREATE TABLE` sets Cassandra's default.
pub const GRACE: CqlOption = option("gc_grace_seconds", OptionType::Int, Some("0"));
/// With `'NONE'` no read repairs a replica, so none gets a part of a write to a partition.
pub(crate) const READ_REPAIR: CqlOption = option("read_repair", OptionType::Text, Some("'BLOCKING'"));
/// Kula's own option: `'server'` makes a table ignore the timestamps that drivers send with their requests.
pub const TIMESTAMPS: CqlOption = option("timestamps", OptionType::Text, Some("'client'"));
/// Kula's own option: the requests to the table that are recorded, as an `Audit`.
pub const AUDIT: CqlOption = option("audit", OptionType::Text, Some("'none'"));

/// In the order of their names.
pub const CQL_OPTIONS: [CqlOption; 19] = {
    use OptionType::{Boolean, Double, Int, Map, Text};
    [
        option("additional_write_policy", Text, Some("'99p'")),
        option("allow_auto_snapshot", Boolean, None),
        option("bloom_filter_fp_chance", Double, Some("0.01")),
        option("caching", Map, Some("{'keys': 'ALL', 'rows_per_partition': 'NONE'}")),
        option("cdc", Boolean, None),
        option(
            "compaction",
            Map,
            Some(
                "{'class': 'org.apache.cassandra.db.compaction.SizeTieredCompactionStrategy', 'max_threshold': '32', 'min_threshold': '4'}",
            ),
        ),
        option(
            "compression",
            Map,
            Some("{'chunk_length_in_kb': '16', 'class': 'org.apache.cassandra.io.compress.LZ4Compressor'}"),
        ),
        option("crc_check_chance", Double, Some("1.0")),
        option("dclocal_read_repair_chance", Double, Some("0.0")),
        option("extensions", Map, Some("{}")),
        GRACE,
        option("incremental_backups", Boolean, None),
        option("max_index_interval", Int, Some("2048")),
        option("memtable", Text, None),
        option("memtable_flush_period_in_ms", Int, Some("0")),
        option("min_index_interval", Int, Some("128")),
        READ_REPAIR,
        option("read_repair_chance", Double, Some("0.0")),
        option("speculative_retry", Text, Some("'99p'")),
    ]
};

/// Bytes of an option's literal: a schema is stored and sent as a whole.
const LITERAL_BYTES_MAX: usize = 4 << 10;

impl CqlOption {
    pub fn named(name: &str) -> Option<&'static CqlOption> {
        CQL_OPTIONS.iter().chain([&TIMESTAMPS, &AUDIT]).find(|option| option.name == name)
    }

    /// The type of the option's values.
    pub fn ty(&self) -> Type {
        match self.ty {
            OptionType::Boolean => Native::Boolean.into(),
            OptionType::Double => Native::Double.into(),
            OptionType::Int => Native::Int.into(),
            OptionType::Text => Type::TEXT,
            OptionType::Map => Type::Map(Arc::new(Type::TEXT), Arc::new(Type::TEXT)).freeze(),
        }
    }

    /// The literal in its canonical form. Fails if it is no value of the option's type.
    pub(crate) fn checked(&self, literal: &str) -> Result<String, OptionError> {
        if literal.len() > LITERAL_BYTES_MAX {
            return Err(OptionError::Value {
                accepts: format!("the option {} has at most {LITERAL_BYTES_MAX} bytes", self.name),
            });
        }
        if *self == AUDIT {
            return crate::Audit::of_literal(literal).map(|level| format!("'{level}'"));
        }
        let ty = self.ty();
        let value = from_literal(&ty, literal).and_then(|value| to_literal(&ty, &value));
        value.map_err(|error| OptionError::Value { accepts: format!("the option {}: {error}", self.name) })
    }
}
