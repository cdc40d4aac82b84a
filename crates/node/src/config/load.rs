//! Loads the configuration from its layers: flags override the environment, which overrides the file, which overrides
//! the defaults.
//!
//! The file is parsed alone first, so that its errors point at a line. Then the other layers are added, and an error
//! there names the flag or the variable. An unknown key is an error with a suggestion.

use super::{Config, ConfigError, environment, keys, quoting};
use std::{collections::BTreeMap, ffi::OsString};

/// The source of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Origin {
    Default,
    File,
    Environment,
    Flag,
}

/// The user's settings, by layer.
#[derive(Default)]
pub struct Layers {
    /// Name and content of the configuration file.
    pub file: Option<(String, String)>,
    /// Environment variables that begin with `KULA_`. Some may belong to other programs and contain any bytes.
    pub environment: Vec<(String, OsString)>,
    /// Flags as (key, value).
    pub flags: Vec<(String, String)>,
}

impl Layers {
    /// The settings that some layer gives under a former name.
    pub fn former_names(&self) -> impl Iterator<Item = &'static keys::Renamed> {
        let file: toml::Table = self.file.as_ref().and_then(|(_, text)| toml::from_str(text).ok()).unwrap_or_default();
        keys::RENAMED.iter().filter(move |renamed| {
            get(&file, renamed.former).is_some()
                || self.has_variable(renamed.former)
                || self.flags.iter().any(|(name, _)| name == renamed.former)
        })
    }

    fn has_variable(&self, key: &str) -> bool {
        self.environment.iter().any(|(variable, _)| *variable == keys::variable(key))
    }
}

/// A configuration, with the origin of each value.
#[derive(Debug)]
pub struct Loaded {
    pub config: Config,
    /// The origin of each key in `keys::KEYS` that is not a default.
    pub origins: BTreeMap<String, Origin>,
}

/// Loads and checks all layers.
pub fn load(layers: &Layers) -> Result<Loaded, ConfigError> {
    let mut origins = BTreeMap::new();
    let mut table = toml::Table::new();
    let mut overrides = Vec::new();
    if let Some((name, text)) = &layers.file {
        table = from_file(name, text)?;
        for key in keys::KEYS.iter().filter(|key| get(&table, key.name).is_some()) {
            origins.insert(key.name.to_string(), Origin::File);
        }
    }
    for (variable, value) in &layers.environment {
        if let Some(key) = environment::key_of(variable, value)? {
            // Variables have no order, so the current name wins over a former one.
            if *variable != key.variable() && layers.has_variable(key.name) {
                continue;
            }
            let value = value.to_str().ok_or_else(|| ConfigError::Value {
                at: variable.clone(),
                shown: String::new(),
                why: format!("{} is not UTF-8", quoting::value(key.name, value)),
            })?;
            // An unset variable of a script would otherwise create a directory that can never be encrypted.
            if key.name == "encryption.key" && value.is_empty() {
                let why = "it is empty; name a key, or remove the variable".into();
                return Err(ConfigError::Value { at: variable.clone(), shown: String::new(), why });
            }
            set(&mut table, key, value, variable)?;
            overrides.push(Override { key: key.name, at: variable, text: value });
            origins.insert(key.name.to_string(), Origin::Environment);
        }
    }
    for (name, value) in &layers.flags {
        let key = known(name)?;
        set(&mut table, key, value, name)?;
        overrides.push(Override { key: key.name, at: name, text: value });
        origins.insert(key.name.to_string(), Origin::Flag);
    }
    let config: Config = table.try_into().map_err(|error| blame(&overrides, &error))?;
    config.check()?;
    let loaded = Loaded { config, origins };
    loaded.check_memory().map(|()| loaded)
}

/// One value from the environment or from a flag.
struct Override<'a> {
    key: &'static str,
    /// The name of the variable or the flag.
    at: &'a str,
    text: &'a str,
}

/// The error of the value that caused it. The file was checked before, so the cause is in one of these values.
fn blame(overrides: &[Override], error: &toml::de::Error) -> ConfigError {
    // serde names the key only in the last line of its message: "in `listen.http`".
    let full = error.to_string();
    let path = full.lines().rev().find_map(|line| line.strip_prefix("in `")?.strip_suffix('`')).unwrap_or("");
    let is_below =
        |one: &&Override| one.key.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    let suspects = || overrides.iter().rev().filter(is_below);
    let culprit = suspects().find(|one| error.message().contains(one.text)).or_else(|| suspects().next());
    let why = plain(error.message(), path);
    match culprit {
        Some(Override { at, text, .. }) => {
            ConfigError::Value { at: at.to_string(), shown: String::new(), why: format!("{text:?} is refused: {why}") }
        }
        None => ConfigError::Value { at: "the environment or a flag".into(), shown: String::new(), why },
    }
}

/// serde's message without Rust's terms. Most settings take fewer numbers than their type, so `key` describes its own.
fn plain(message: &str, key: &str) -> String {
    let line = message.lines().next().unwrap_or("").replace("unknown variant", "unknown value");
    let Some((found, wanted)) = line.split_once("expected ") else { return line };
    if let ("u32" | "u64" | "usize", Ok(key)) = (wanted, known(key)) {
        return format!("{found}expected a whole number in this setting's range. {}", key.about);
    }
    let wanted = match wanted {
        "u16" => "a whole number from 0 to 65535",
        "u32" => "a whole number in this setting's range",
        "u64" | "usize" => "a whole number, 0 or more",
        "f32" | "f64" => "a number",
        enumeration if enumeration.starts_with("internally tagged enum ") => "a section such as { mode = \"group\" }",
        section if section.starts_with("struct ") => "a section",
        other => other,
    };
    format!("{found}expected {wanted}")
}

/// All known keys with their effective values, for the operator.
pub fn effective(loaded: &Loaded) -> Vec<(&'static keys::Key, String, Origin)> {
    let table = toml::Table::try_from(&loaded.config).unwrap_or_default();
    let value = |key: &keys::Key| get(&table, key.name).map_or(key.default.to_string(), shown);
    let origin = |key: &keys::Key| loaded.origins.get(key.name).copied().unwrap_or(Origin::Default);
    let without_arguments = |key: &keys::Key| {
        let value = value(key);
        let source = crate::encryption::KeySource::parse(&value).filter(|_| quoting::holds_secret(key.name));
        source.map(|source| source.to_string()).unwrap_or(value)
    };
    keys::KEYS.iter().map(|key| (key, without_arguments(key), origin(key))).collect()
}

fn shown(value: &toml::Value) -> String {
    match value {
        toml::Value::String(text) => text.clone(),
        toml::Value::Array(items) => items.iter().map(shown).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

fn from_file(name: &str, text: &str) -> Result<toml::Table, ConfigError> {
    let mut table: toml::Table = toml::from_str(text).map_err(|error| at_line(name, text, &error))?;
    if let Some(later) = keys::LATER.iter().find(|later| get(&table, later).is_some()) {
        return Err(ConfigError::NotThereYet { key: later.to_string() });
    }
    // The second parse of the whole text gives errors a position in the file.
    toml::from_str::<Config>(text).map_err(|error| at_line(name, text, &error))?;
    for keys::Renamed { former, name } in keys::RENAMED {
        let remove = |(section, key): (&str, &str)| table.get_mut(section)?.as_table_mut()?.remove(key);
        if let Some(value) = former.split_once('.').and_then(remove)
            && get(&table, name).is_none()
        {
            put(&mut table, name, value);
        }
    }
    Ok(table)
}

/// The error with its line, a caret, and for an unknown key the most similar known one.
fn at_line(name: &str, text: &str, error: &toml::de::Error) -> ConfigError {
    let span = error.span().unwrap_or(0..0);
    let start = span.start.min(text.len());
    let line_start = text[..start].rfind('\n').map_or(0, |newline| newline + 1);
    let line_number = text[..start].matches('\n').count() + 1;
    let line = text[line_start..].lines().next().unwrap_or("");
    let column = text[line_start..start].chars().count();
    let width =
        text.get(start..span.end.min(line_start + line.len())).map_or(1, |marked| marked.chars().count().max(1));
    let gutter = " ".repeat(line_number.to_string().len());
    let caret = format!("{}{}", " ".repeat(column), "^".repeat(width));
    let (line, caret) = (excerpt(line), excerpt(&caret));
    let section = section_at(text, start);
    let key_of = |field: &str| if section.is_empty() { field.to_string() } else { format!("{section}.{field}") };
    let key = key_of(line.split('=').next().unwrap_or("").trim());
    let (at, message) = (format!("{name}, line {line_number}"), plain(error.message(), &key));
    let is_header = line.trim_start().starts_with('[') && !line.contains('=');
    let (at, shown, message) = if is_header || quoting::shows_value(&key) {
        (at, format!("{gutter} |\n{line_number} | {line}\n{gutter} | {caret}"), excerpt(&message))
    } else {
        (format!("{at}, column {}", column + 1), String::new(), excerpt(without_value(&message)))
    };
    match message.strip_prefix("unknown field `").and_then(|rest| rest.split('`').next()) {
        Some(field) => {
            let key = key_of(field);
            let nearest = keys::nearest(&key).map(str::to_string);
            ConfigError::UnknownKey { key, at, shown, nearest }
        }
        None => ConfigError::Value { at, shown, why: message },
    }
}

/// serde's message without the value that it has found.
fn without_value(message: &str) -> &str {
    let has_value = ["invalid type", "invalid value", "unknown value"].iter().any(|start| message.starts_with(start));
    message.rfind("expected ").filter(|_| has_value).map_or(message, |at| &message[at..])
}

/// The beginning of a text from the file, whose lines may have any length.
fn excerpt(text: &str) -> String {
    text.chars().take(240).collect()
}

/// The `[section]` that contains a position in the file.
fn section_at(text: &str, offset: usize) -> String {
    let header = |line: &str| Some(line.trim().strip_prefix('[')?.split(']').next()?.trim().to_string());
    // An error inside a header line concerns that section.
    let before = &text[..offset];
    let whole_lines = before.rfind('\n').map_or("", |newline| &before[..newline]);
    whole_lines.lines().filter_map(header).next_back().unwrap_or_default()
}

fn known(name: &str) -> Result<&'static keys::Key, ConfigError> {
    if let Some(key) = keys::KEYS.iter().find(|key| key.names().any(|known| known == name)) {
        return Ok(key);
    }
    let later = |later: &&&str| name == **later || name.starts_with(&format!("{later}."));
    if let Some(later) = keys::LATER.iter().find(later) {
        return Err(ConfigError::NotThereYet { key: later.to_string() });
    }
    Err(ConfigError::UnknownKey {
        key: quoting::name(name).to_string(),
        at: "a flag".into(),
        shown: String::new(),
        nearest: keys::nearest(name).map(str::to_string),
    })
}

fn get<'a>(table: &'a toml::Table, name: &str) -> Option<&'a toml::Value> {
    match name.split_once('.') {
        None => table.get(name),
        Some((section, rest)) => get(table.get(section)?.as_table()?, rest),
    }
}

fn set(table: &mut toml::Table, key: &keys::Key, text: &str, at: &str) -> Result<(), ConfigError> {
    let refuse = |what: &str| ConfigError::Value {
        at: at.to_string(),
        shown: String::new(),
        why: format!("{} is not {what}", quoting::value(key.name, text)),
    };
    let value = match key.kind {
        keys::Kind::Text => toml::Value::String(text.to_string()),
        keys::Kind::Boolean => toml::Value::Boolean(text.parse().map_err(|_| refuse("true or false"))?),
        keys::Kind::List => {
            let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
            toml::Value::Array(items.map(|item| toml::Value::String(item.to_string())).collect())
        }
        keys::Kind::Number => match text.parse::<i64>() {
            Ok(whole) => toml::Value::Integer(whole),
            Err(_) if text.ends_with(char::is_alphabetic) && kula_types::size::parse(text).is_some() => {
                toml::Value::String(text.into())
            }
            Err(_) => toml::Value::Float(text.parse().map_err(|_| refuse("a number"))?),
        },
    };
    put(table, key.name, value);
    Ok(())
}

fn put(table: &mut toml::Table, name: &str, value: toml::Value) {
    match name.split_once('.') {
        None => {
            table.insert(name.to_string(), value);
        }
        Some((section, rest)) => {
            let inner = table.entry(section).or_insert_with(|| toml::Value::Table(toml::Table::new()));
            if !inner.is_table() {
                *inner = toml::Value::Table(toml::Table::new());
            }
            if let Some(inner) = inner.as_table_mut() {
                put(inner, rest, value);
            }
        }
    }
}
