//! Options of a table: what users may set, and how nodes agree on it.
//!
//! Each option is a register that holds its latest change. Joining takes the later one, so all nodes end with the same
//! value, and changes of different options never undo each other.

use crate::{AUDIT, Audit, CqlOption, GRACE, TIMESTAMPS, canonical::Canonical};
use kula_types::{LwwCollapse, Scaling, TableCompression, TableSettings, Timestamp, Window};
use kula_values::{Native, Type, from_literal, to_text};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt::Display, str::FromStr, time::Duration};

/// Options as a user gives them. None keeps the value of an existing table, and means the default for a new one.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TableOptions {
    pub scaling: Option<Scaling>,
    pub window: Option<Window>,
    pub compression: Option<TableCompression>,
    pub lww_collapse: Option<LwwCollapse>,
    pub comment: Option<String>,
    /// Seconds after which a value expires that is written without a time to live of its own. 0: never.
    pub default_time_to_live: Option<u32>,
    /// Other options of CQL by name, with their values as CQL literals. `set_cql` checks them.
    cql: BTreeMap<&'static str, String>,
}

/// The longest time to live, 20 years, as Cassandra has it.
pub const TIME_TO_LIVE_SECONDS_MAX: u32 = 20 * 365 * 24 * 60 * 60;
/// The option that turns the change feed on.
const CDC: &str = "cdc";
/// Bytes of a comment: a schema is stored and sent as a whole.
const COMMENT_BYTES_MAX: usize = 4 << 10;

/// Errors in a table option. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OptionError {
    #[error("the table option {option} is not there yet")]
    NotThereYet { option: String },
    #[error(
        "there is no table option {option:?}; options are scaling, window, compression, lww_collapse, gc_grace_seconds, cdc and audit"
    )]
    Unknown { option: String },
    #[error("{accepts}")]
    Value { accepts: String },
}

/// The latest change of each option; None if there was no change yet.
#[derive(Clone, PartialEq, Eq, Debug, Default, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OptionRegisters {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    scaling: Option<Latest<Scaling>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    window: Option<Latest<Window>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    compression: Option<Latest<TableCompression>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lww_collapse: Option<Latest<LwwCollapse>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    comment: Option<Latest<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    default_time_to_live: Option<Latest<u32>>,
    /// Other options of CQL by name, as literals.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    cql: BTreeMap<String, Latest<String>>,
}

/// A change of an option. The greater one wins: the later, and of two at the same time the one with the greater value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[serde(bound(serialize = "T: Display", deserialize = "T: FromStr<Err: Display>"))]
struct Latest<T> {
    changed: Timestamp,
    #[serde(with = "text")]
    value: T,
}

impl TableOptions {
    /// From `K=V` pairs as users give them. An option that is not known is refused rather than ignored.
    pub fn parse<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Result<TableOptions, OptionError> {
        let mut options = TableOptions::default();
        for (option, value) in pairs {
            match option {
                "scaling" => options.scaling = Some(parsed(value)?),
                "window" => options.window = Some(parsed(value)?),
                "compression" => options.compression = Some(parsed(value)?),
                "lww_collapse" => options.lww_collapse = Some(parsed(value)?),
                "gc_grace_seconds" if !value.parse::<i32>().is_ok_and(|seconds| seconds >= 0) => {
                    return Err(OptionError::Value { accepts: format!("gc_grace_seconds is 0 to {}", i32::MAX) });
                }
                CDC | "gc_grace_seconds" => options.set_cql(option, value)?,
                "audit" => options.set_cql(AUDIT.name, &format!("'{}'", value.parse::<Audit>()?))?,
                "default_ttl" => return Err(OptionError::NotThereYet { option: option.into() }),
                _ => return Err(OptionError::Unknown { option: option.chars().take(48).collect() }),
            }
        }
        Ok(options)
    }

    /// Sets an option of `CREATE TABLE .. WITH name = literal`.
    pub fn set_cql(&mut self, name: &str, literal: &str) -> Result<(), OptionError> {
        let ty = if name == "comment" { Type::TEXT } else { Native::Int.into() };
        let typed = || {
            let value = from_literal(&ty, literal).and_then(|value| to_text(&ty, &value));
            value.map_err(|error| OptionError::Value { accepts: format!("the option {name}: {error}") })
        };
        match (name, CqlOption::named(name)) {
            ("comment", _) => self.comment = Some(typed()?),
            ("default_time_to_live", _) => {
                let accepts = || format!("default_time_to_live is 0 to {TIME_TO_LIVE_SECONDS_MAX} seconds");
                self.default_time_to_live =
                    Some(typed()?.parse().map_err(|_| OptionError::Value { accepts: accepts() })?);
            }
            (_, Some(option)) => drop(self.cql.insert(option.name, option.checked(literal)?)),
            (_, None) => return Err(OptionError::Unknown { option: name.chars().take(48).collect() }),
        }
        self.check()
    }

    /// The options of `CREATE TABLE`, with Cassandra's grace of ten days unless another is given.
    #[must_use]
    pub fn with_default_grace(mut self) -> TableOptions {
        self.cql.entry(GRACE.name).or_insert_with(|| "864000".into());
        self
    }

    pub fn has(&self, option: &CqlOption) -> bool {
        self.cql.contains_key(option.name)
    }

    /// The level of the audit, if one is given.
    pub fn audit(&self) -> Option<Audit> {
        Audit::of_literal(self.cql.get(AUDIT.name)?).ok()
    }

    /// Refuses a comment or a time to live that is out of bounds.
    pub(crate) fn check(&self) -> Result<(), OptionError> {
        if self.default_time_to_live.is_some_and(|seconds| seconds > TIME_TO_LIVE_SECONDS_MAX) {
            let accepts = format!("default_time_to_live is 0 to {TIME_TO_LIVE_SECONDS_MAX} seconds");
            return Err(OptionError::Value { accepts });
        }
        match self.comment.as_ref().is_some_and(|comment| comment.len() > COMMENT_BYTES_MAX) {
            true => Err(OptionError::Value { accepts: format!("a comment has at most {COMMENT_BYTES_MAX} bytes") }),
            false => Ok(()),
        }
    }

    /// Whether a table has all options that are given here.
    pub fn hold_in(&self, table: &OptionRegisters) -> bool {
        let settings = table.settings();
        let mut cql = self.cql.iter();
        self.comment.as_ref().is_none_or(|comment| comment == table.comment())
            && self.default_time_to_live.is_none_or(|seconds| seconds == table.default_time_to_live())
            && cql.all(|(name, literal)| CqlOption::named(name).and_then(|option| table.cql(option)) == Some(literal))
            && self.scaling.is_none_or(|scaling| scaling == settings.scaling)
            && self.window.is_none_or(|window| window == settings.window)
            && self.compression.is_none_or(|compression| compression == settings.compression)
            && self.lww_collapse.is_none_or(|collapse| collapse == settings.lww_collapse)
    }
}

fn parsed<T: FromStr<Err: Display>>(value: &str) -> Result<T, OptionError> {
    value.parse().map_err(|error: T::Err| OptionError::Value { accepts: error.to_string() })
}

impl OptionRegisters {
    pub fn comment(&self) -> &str {
        self.comment.as_ref().map_or("", |latest| &latest.value)
    }

    /// In seconds; 0 if values do not expire by themselves.
    pub fn default_time_to_live(&self) -> u32 {
        self.default_time_to_live.as_ref().map_or(0, |latest| latest.value)
    }

    /// The value of an option of CQL as a literal: the latest that was given, or the default. None is null.
    pub fn cql(&self, option: &CqlOption) -> Option<&str> {
        self.cql.get(option.name).map(|latest| latest.value.as_str()).or(option.default)
    }

    /// The least time for which a tombstone is kept.
    pub fn grace(&self) -> Duration {
        Duration::from_secs(self.cql(&GRACE).and_then(|seconds| seconds.parse().ok()).unwrap_or(0))
    }

    /// Whether a grace was ever given. Earlier releases have created tables without one.
    pub fn has_grace(&self) -> bool {
        self.cql.contains_key(GRACE.name)
    }

    /// The time of the change that set `cdc = true`; None if the table's changes are not logged.
    pub fn cdc_since(&self) -> Option<Timestamp> {
        self.cql.get(CDC).filter(|latest| latest.value == "true").map(|latest| latest.changed)
    }

    /// The time of the latest change of `cdc`, to either value.
    pub fn cdc_changed(&self) -> Option<Timestamp> {
        self.cql.get(CDC).map(|latest| latest.changed)
    }

    pub fn ignores_request_timestamps(&self) -> bool {
        self.cql(&TIMESTAMPS) == Some("'server'")
    }

    pub fn has_read_repair(&self) -> bool {
        self.cql(&crate::cql_options::READ_REPAIR) != Some("'NONE'")
    }

    pub fn audit(&self) -> Audit {
        self.cql.get(AUDIT.name).and_then(|latest| Audit::of_literal(&latest.value).ok()).unwrap_or_default()
    }

    /// Whether stored options are such as `TableOptions` accepts.
    pub(crate) fn are_valid(&self) -> bool {
        self.cql.iter().all(|(name, latest)| {
            let checked = CqlOption::named(name).map(|option| option.checked(&latest.value));
            checked.is_some_and(|checked| checked.as_ref() == Ok(&latest.value))
        })
    }

    /// The values in force.
    pub(crate) fn settings(&self) -> TableSettings {
        TableSettings {
            scaling: self.scaling.as_ref().map_or_else(Scaling::default, |latest| latest.value),
            window: self.window.as_ref().map_or_else(Window::default, |latest| latest.value),
            compression: self.compression.as_ref().map_or_else(TableCompression::default, |latest| latest.value),
            lww_collapse: self.lww_collapse.as_ref().map_or_else(LwwCollapse::default, |latest| latest.value),
            truncated: None,
            sealed: None,
        }
    }

    /// The registers after a change at `now`. The change wins over every change that is known here, even over one that
    /// was made with a clock that was ahead.
    pub(crate) fn changed(mut self, options: &TableOptions, now: Timestamp) -> OptionRegisters {
        change(&mut self.scaling, options.scaling, now);
        change(&mut self.window, options.window, now);
        change(&mut self.compression, options.compression, now);
        change(&mut self.lww_collapse, options.lww_collapse, now);
        change(&mut self.comment, options.comment.clone(), now);
        change(&mut self.default_time_to_live, options.default_time_to_live, now);
        // The time of `cdc = true` identifies the feed, so repeating the option must not end its cursors.
        let is_logged = self.cdc_since().is_some();
        for (name, literal) in
            options.cql.iter().filter(|(name, literal)| !(is_logged && **name == CDC && *literal == "true"))
        {
            let mut register = self.cql.remove(*name);
            change(&mut register, Some(literal.clone()), now);
            self.cql.extend(register.map(|register| (name.to_string(), register)));
        }
        self
    }

    pub(crate) fn join(&mut self, other: &OptionRegisters) {
        join(&mut self.scaling, &other.scaling);
        join(&mut self.window, &other.window);
        join(&mut self.compression, &other.compression);
        join(&mut self.lww_collapse, &other.lww_collapse);
        join(&mut self.comment, &other.comment);
        join(&mut self.default_time_to_live, &other.default_time_to_live);
        for (name, theirs) in &other.cql {
            let mine = self.cql.entry(name.clone()).or_insert_with(|| theirs.clone());
            if theirs > mine {
                mine.clone_from(theirs);
            }
        }
    }

    /// Adds nothing if no option was ever changed.
    pub(crate) fn hashed(&self, hash: Canonical) -> Canonical {
        let hash = hashed(hash, "scaling", &self.scaling);
        let hash = hashed(hash, "window", &self.window);
        let hash = hashed(hash, "compression", &self.compression);
        let hash = hashed(hash, "lww_collapse", &self.lww_collapse);
        let hash = hashed(hash, "comment", &self.comment);
        let hash = hashed(hash, "default_time_to_live", &self.default_time_to_live);
        self.cql.iter().fold(hash, |hash, (name, latest)| hash_change(hash.text("cql"), name, latest))
    }
}

fn join<T: Ord + Clone>(mine: &mut Option<Latest<T>>, theirs: &Option<Latest<T>>) {
    if theirs > mine {
        mine.clone_from(theirs);
    }
}

fn change<T>(register: &mut Option<Latest<T>>, value: Option<T>, now: Timestamp) {
    if let Some(value) = value {
        let changed = register.as_ref().map_or(now, |known| now.max(known.changed.next()));
        *register = Some(Latest { changed, value });
    }
}

fn hashed<T: Display>(hash: Canonical, option: &str, register: &Option<Latest<T>>) -> Canonical {
    match register {
        None => hash,
        Some(latest) => hash_change(hash, option, latest),
    }
}

fn hash_change<T: Display>(hash: Canonical, option: &str, Latest { changed, value }: &Latest<T>) -> Canonical {
    hash.text(option).number(changed.micros().cast_unsigned()).text(&value.to_string())
}

/// Serializes values as text.
mod text {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};
    use std::{fmt::Display, str::FromStr};

    pub fn serialize<T: Display, S: Serializer>(value: &T, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(value)
    }

    pub fn deserialize<'de, T: FromStr<Err: Display>, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}
