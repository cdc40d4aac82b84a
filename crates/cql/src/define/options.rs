//! The options behind `WITH`: their forms, and the values that those of a table take.

use super::{compact::EXTENSION_COMPACT, excerpt, idle_options::OF_SCYLLA, old_options::respelt, storage_options};
use crate::{
    refusal::{Reason, Refusal},
    syntax::{OptionValue, TableOption},
};
use kula_schema::{CQL_OPTIONS, CqlOption, TIME_TO_LIVE_SECONDS_MAX, TableOptions};
use kula_types::Window;
use kula_values::{Native, Type};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    str::FromStr,
};
use uuid::Uuid;

/// The entries of an option that is a map. Numbers and booleans are text here, as in Cassandra.
pub type Entries = BTreeMap<String, String>;

/// Entries of `extensions`, which Cassandra accepts and ignores. In them `DESCRIBE` prints the settings that only Kula has.
pub const EXTENSION_TIMESTAMPS: &str = "kula.timestamps";
pub const EXTENSION_WINDOW: &str = "kula.window";
pub const EXTENSION_AUDIT: &str = "kula.audit";

/// Passes each option to `take` under its name from `known`. Refuses those that are unknown or stand twice.
pub fn each_option(
    options: &[TableOption],
    known: &[&'static str],
    mut take: impl FnMut(Given) -> Result<(), Reason>,
) -> Result<(), Refusal> {
    let mut seen = BTreeSet::new();
    for TableOption { name, value } in options {
        let taken = match known.iter().find(|known| **known == name.text) {
            None => Err(malformed(Reason::unknown("option", &name.text, known.iter().copied()))),
            Some(name) if !seen.insert(name) => Err(malformed(format!("option {name} stands twice"))),
            Some(name) => take(Given { name, value }),
        };
        taken.map_err(|reason| Refusal::at(name.at, reason))?;
    }
    Ok(())
}

fn malformed(problem: impl ToString) -> Reason {
    Reason::OptionForm { problem: problem.to_string() }
}

/// An option as it was written.
#[derive(Clone, Copy)]
pub struct Given<'a> {
    pub name: &'static str,
    pub value: &'a OptionValue<'a>,
}

impl<'a> Given<'a> {
    /// The characters of a constant, with or without quotes around them.
    fn text(self) -> Result<&'a str, Reason> {
        match self.value {
            OptionValue::Constant(constant, _) => Ok(&constant.text),
            OptionValue::Map(..) => Err(malformed(format!("option {} takes no map", self.name))),
        }
    }

    pub fn parsed<T: FromStr>(self, expected: &str) -> Result<T, Reason> {
        let text = self.text()?;
        let wrong = |_| malformed(format!("option {} takes {expected}, not {:?}", self.name, excerpt(text)));
        text.to_ascii_lowercase().parse().map_err(wrong)
    }

    pub fn boolean(self) -> Result<bool, Reason> {
        match self.text()?.to_ascii_lowercase().as_str() {
            "1" | "yes" => Ok(true),
            "0" | "no" => Ok(false),
            _ => self.parsed("true or false"),
        }
    }

    fn integer(self, range: RangeInclusive<i64>) -> Result<String, Reason> {
        let number = i64::from(self.parsed::<i32>("an int")?);
        if !range.contains(&number) {
            return Err(self.wrong(format!("it is {} to {}, not {number}", range.start(), range.end())));
        }
        Ok(number.to_string())
    }

    fn probability(self) -> Result<String, Reason> {
        let number: f64 = self.parsed("a number")?;
        if !(0.0..=1.0).contains(&number) {
            return Err(self.wrong(format!("it is 0.0 to 1.0, not {number:?}")));
        }
        Ok(format!("{number:?}"))
    }

    pub fn entries(self) -> Result<Entries, Reason> {
        match self.value {
            OptionValue::Map(entries, _) => {
                Ok(entries.iter().map(|entry| (entry.key.text.to_string(), entry.value.text.to_string())).collect())
            }
            OptionValue::Constant(..) => Err(malformed(format!("option {} takes a map", self.name))),
        }
    }

    pub fn wrong(self, problem: impl ToString) -> Reason {
        Reason::OptionValue { option: self.name, problem: problem.to_string() }
    }
}

/// The options of a table, and the id if one is asked for.
pub fn table_options(given: &[TableOption]) -> Result<(TableOptions, Option<Uuid>), Refusal> {
    let names = CQL_OPTIONS.iter().map(|option| option.name);
    let known: Vec<_> =
        names.chain(["comment", "default_time_to_live", "id", "timestamps", "audit"]).chain(OF_SCYLLA).collect();
    let (mut options, mut id, mut window) = (TableOptions::default(), None, None);
    each_option(&respelt(given).0, &known, |option| {
        if option.name == "id" {
            id = Some(option.text()?.parse().map_err(|_| option.wrong("it is a uuid"))?);
            return Ok(());
        }
        let literal = match option.name {
            "paxos_grace_seconds" => return option.integer(0..=i32::MAX.into()).map(drop),
            "tombstone_gc" if option.entries()?.get("mode").is_some_and(|it| it.eq_ignore_ascii_case("disabled")) => {
                return Err(option.wrong("tombstones cannot be kept for ever; set gc_grace_seconds = 2147483647"));
            }
            "tablets" | "tombstone_gc" => return option.entries().map(drop),
            "extensions" => extensions(option, &mut options, &mut window)?,
            _ => literal(option, &mut options)?,
        };
        options.set_cql(option.name, &literal).map_err(|error| option.wrong(error))
    })?;
    options.window = window.or(options.window);
    Ok((options, id))
}

/// The entries of `extensions` that are stored as they are given; None if the option is not given.
pub fn stored_extensions(given: &[TableOption]) -> Option<Entries> {
    let value = &given.iter().find(|option| option.name.text == "extensions")?.value;
    let mut entries = Given { name: "", value }.entries().ok()?;
    entries.retain(|key, _| ![EXTENSION_AUDIT, EXTENSION_TIMESTAMPS, EXTENSION_WINDOW].contains(&key.as_str()));
    Some(entries)
}

/// The literal of `extensions` without Kula's own entries, which take effect.
fn extensions(option: Given, options: &mut TableOptions, window: &mut Option<Window>) -> Result<String, Reason> {
    let mut entries = option.entries()?;
    if entries.contains_key(EXTENSION_COMPACT) {
        return Err(option.wrong(format!("'{EXTENSION_COMPACT}' is reserved; write WITH COMPACT STORAGE")));
    }
    *window = entries.remove(EXTENSION_WINDOW).map(|span| span.parse()).transpose().map_err(|why| option.wrong(why))?;
    if let Some(word) = entries.remove(EXTENSION_TIMESTAMPS) {
        options.set_cql("timestamps", &timestamps(option, &word)?).map_err(|error| option.wrong(error))?;
    }
    if let Some(level) = entries.remove(EXTENSION_AUDIT) {
        options.set_cql("audit", &text_literal(&level)).map_err(|error| option.wrong(error))?;
    }
    Ok(map_literal(&entries))
}

fn timestamps(option: Given, word: &str) -> Result<String, Reason> {
    match word.to_ascii_lowercase().as_str() {
        word @ ("client" | "server") => Ok(text_literal(word)),
        _ => Err(option.wrong("it is 'client' or 'server'")),
    }
}

/// The value in the form in which Cassandra shows it. An option with an effect on storage sets that in `options`.
fn literal(option: Given, options: &mut TableOptions) -> Result<String, Reason> {
    const INT_MAX: i64 = i32::MAX as i64;
    let wrong = |problem: String| option.wrong(problem);
    match option.name {
        "compaction" => {
            let compaction = storage_options::compaction(option.entries()?).map_err(wrong)?;
            (options.scaling, options.window) = (Some(compaction.scaling), Some(compaction.window));
            Ok(map_literal(&compaction.entries))
        }
        "compression" => {
            let compression = storage_options::compression(option.entries()?).map_err(wrong)?;
            options.compression = Some(compression.effect);
            Ok(map_literal(&compression.entries))
        }
        "caching" => caching(option.entries()?).map(|entries| map_literal(&entries)).map_err(wrong),
        "default_time_to_live" => option.integer(0..=TIME_TO_LIVE_SECONDS_MAX.into()),
        "min_index_interval" | "max_index_interval" => option.integer(1..=INT_MAX),
        "timestamps" => timestamps(option, option.text()?),
        "read_repair" => match option.text()?.to_ascii_uppercase().as_str() {
            word @ ("BLOCKING" | "NONE") => Ok(text_literal(word)),
            _ => Err(option.wrong("it is 'BLOCKING' or 'NONE'")),
        },
        name => match CqlOption::named(name).map_or(Type::TEXT, CqlOption::ty) {
            Type::Native(Native::Boolean) => Ok(option.boolean()?.to_string()),
            Type::Native(Native::Int) => option.integer(0..=INT_MAX),
            Type::Native(Native::Double) => option.probability(),
            Type::Native(_) => option.text().map(text_literal),
            _ => option.entries().map(|entries| map_literal(&entries)),
        },
    }
}

fn caching(given: Entries) -> Result<Entries, String> {
    let mut entries = Entries::from([("keys".into(), "ALL".into()), ("rows_per_partition".into(), "NONE".into())]);
    for (key, value) in given {
        let value = value.to_ascii_uppercase();
        let is_valid = value == "ALL" || value == "NONE" || (key != "keys" && value.parse::<u32>().is_ok());
        match entries.get_mut(&key) {
            Some(entry) if is_valid => *entry = value,
            _ => return Err("'keys' is 'ALL' or 'NONE', and 'rows_per_partition' one of these or a number".into()),
        }
    }
    Ok(entries)
}

fn text_literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

pub fn map_literal(entries: &Entries) -> String {
    let entry = |(key, value): (&String, &String)| format!("{}: {}", text_literal(key), text_literal(value));
    format!("{{{}}}", entries.iter().map(entry).collect::<Vec<_>>().join(", "))
}
