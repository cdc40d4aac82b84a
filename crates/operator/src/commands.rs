//! Operators' commands as JSON, checked and turned into the settings of other crates. Pure.

use crate::OperatorError;
use kula_placement::{KeyspaceSettings, Mode, ReadRepair, Replication, SettingsError};
use kula_schema::{OptionError, TableDefinition, TableKind, TableOptions};
use kula_types::Name;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// The body of `POST /v1/keyspaces`. A missing field means the default.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with the keyspace's name and settings")]
pub struct CreateKeyspace {
    pub name: String,
    /// A number for all data centres, or an object or text with one for each.
    #[serde(default)]
    pub rf: Option<Value>,
    #[serde(default)]
    pub mode: Option<String>,
    #[serde(default)]
    pub read_repair: Option<String>,
    #[serde(default)]
    pub hinted_handoff: Option<bool>,
    #[serde(default)]
    pub anti_entropy: Option<bool>,
}

/// The body of `PATCH /v1/keyspaces/{keyspace}`. A missing field leaves the setting unchanged.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "an object with settings of a keyspace")]
pub struct AlterKeyspace {
    pub rf: Option<Value>,
    pub mode: Option<String>,
    pub read_repair: Option<String>,
    pub hinted_handoff: Option<bool>,
    pub anti_entropy: Option<bool>,
}

/// The body of `POST /v1/keyspaces/{keyspace}/tables`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with the table's name and kind")]
pub struct CreateTable {
    pub name: String,
    /// `causal` or `lww`, which is the default.
    #[serde(default)]
    pub kind: Option<String>,
    #[serde(default)]
    pub options: Option<BTreeMap<String, Value>>,
}

/// The body of `PATCH /v1/keyspaces/{keyspace}/tables/{table}`: options with their values. A missing option stays
/// unchanged.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(transparent)]
pub struct AlterTable {
    pub options: BTreeMap<String, Value>,
}

impl CreateKeyspace {
    pub fn checked(self) -> Result<(Name, KeyspaceSettings), OperatorError> {
        let CreateKeyspace { name, rf, mode, read_repair, hinted_handoff, anti_entropy } = self;
        let name = checked_name(&name)?.of_keyspace().map_err(OperatorError::Name)?;
        check_not_reserved(&name)?;
        let command = AlterKeyspace { rf, mode, read_repair, hinted_handoff, anti_entropy };
        Ok((name, command.applied_to(KeyspaceSettings::default())?))
    }
}

impl AlterKeyspace {
    /// `settings` with the given fields replaced.
    pub fn applied_to(self, mut settings: KeyspaceSettings) -> Result<KeyspaceSettings, OperatorError> {
        match self.rf {
            None | Some(Value::Null) => {}
            Some(rf) => {
                let mut replication = replication(&rf)?;
                // Only CQL chooses a strategy, and SimpleStrategy has one number for all data centres.
                if replication.rf_by_dc.is_empty() {
                    replication.strategy = settings.strategy;
                }
                settings = settings.with_replication(replication);
            }
        }
        if let Some(word) = self.mode {
            settings.mode = word.parse::<Mode>().map_err(|_| setting("mode", "mode is strict or sloppy"))?;
        }
        if let Some(word) = self.read_repair {
            let parsed = word.parse::<ReadRepair>();
            settings.read_repair =
                parsed.map_err(|_| setting("read_repair", "read_repair is blocking, background, all or off"))?;
        }
        settings.hinted_handoff = self.hinted_handoff.unwrap_or(settings.hinted_handoff);
        settings.anti_entropy = self.anti_entropy.unwrap_or(settings.anti_entropy);
        let about = |error: &SettingsError| if *error == SettingsError::SloppyWithoutHints { "mode" } else { "rf" };
        settings.check().map_err(|error| setting(about(&error), error.to_string()))?;
        Ok(settings)
    }
}

/// A number, `"dc1=3,dc2=2"` or `{"dc1":3,"dc2":2}`.
fn replication(rf: &Value) -> Result<Replication, OperatorError> {
    let text = match rf {
        Value::String(text) => text.clone(),
        Value::Object(by_dc) => by_dc.iter().map(|(dc, rf)| format!("{dc}={rf}")).collect::<Vec<_>>().join(","),
        rf => rf.to_string(),
    };
    Replication::parse(&text).map_err(|error| setting("rf", error.to_string()))
}

impl CreateTable {
    pub fn checked(self) -> Result<TableDefinition, OperatorError> {
        let name = checked_name(&self.name)?;
        let kind = self.kind.as_deref().map_or(Ok(TableKind::Lww), str::parse);
        let kind = kind.map_err(|_| setting("kind", "kind is causal, lww, counter, set, flag, map or cart"))?;
        let options = checked_options(&self.options.unwrap_or_default())?;
        Ok(TableDefinition::simple(
            name,
            kind,
            if kind == TableKind::Lww { options.with_default_grace() } else { options },
        ))
    }
}

impl AlterTable {
    pub fn checked(&self) -> Result<TableOptions, OperatorError> {
        checked_options(&self.options)
    }
}

/// The valid options. One whose value is `null` counts as missing, as in the settings of a keyspace.
fn checked_options(options: &BTreeMap<String, Value>) -> Result<TableOptions, OperatorError> {
    let given = options.iter().filter(|(_, value)| !value.is_null());
    let pairs = given.map(|(option, value)| (option, value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
    let pairs: Vec<(&String, String)> = pairs.collect();
    let parsed = TableOptions::parse(pairs.iter().map(|(option, value)| (option.as_str(), value.as_str())));
    parsed.map_err(|error| match error {
        OptionError::NotThereYet { .. } => OperatorError::OptionNotThereYet { what: error.to_string() },
        OptionError::Unknown { .. } | OptionError::Value { .. } => setting("options", error.to_string()),
    })
}

/// The keyspaces that Cassandra keeps for itself, whether or not Kula has tables in them.
pub const SYSTEM_KEYSPACES: [&str; 7] = [
    "system",
    "system_auth",
    "system_distributed",
    "system_schema",
    "system_traces",
    "system_views",
    "system_virtual_schema",
];

/// Refuses the keyspaces of the system: nodes define their tables, which hold the logged batches and traces of all roles.
pub(crate) fn check_not_reserved(keyspace: &Name) -> Result<(), OperatorError> {
    if SYSTEM_KEYSPACES.contains(&keyspace.as_str()) {
        return Err(setting("keyspace", format!("{keyspace} is reserved for the system; take another keyspace")));
    }
    Ok(())
}

/// Traces may be dropped, and nodes create their tables anew. The batch log may hold the last copy of a write.
pub(crate) fn check_may_be_dropped(keyspace: &Name) -> Result<(), OperatorError> {
    if keyspace.as_str() == "system_traces" { Ok(()) } else { check_not_reserved(keyspace) }
}

fn checked_name(name: &str) -> Result<Name, OperatorError> {
    Name::unquoted(name).map_err(OperatorError::Name)
}

fn setting(name: &'static str, accepts: impl Into<String>) -> OperatorError {
    OperatorError::Setting { name, accepts: accepts.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keyspace(json: &str) -> String {
        match serde_json::from_str::<CreateKeyspace>(json).map(CreateKeyspace::checked) {
            Ok(Ok((name, settings))) => format!("{name} {settings:?}"),
            Ok(Err(error)) => format!("refused: {error}"),
            Err(error) => format!("not a command: {error}"),
        }
    }

    fn table(json: &str) -> String {
        match serde_json::from_str::<CreateTable>(json).map(CreateTable::checked) {
            Ok(Ok(TableDefinition { name, kind, options, .. })) => format!("{name} {kind:?} {options:?}"),
            Ok(Err(error)) => format!("refused: {error}"),
            Err(error) => format!("not a command: {error}"),
        }
    }

    #[test]
    fn a_keyspace_is_checked_before_anybody_is_asked() {
        let commands = [
            r#"{"name":"shop"}"#,
            r#"{"name":"shop","rf":null,"mode":null}"#,
            r#"{"name":"shop","rf":1,"mode":"strict","read_repair":"off","hinted_handoff":false,"anti_entropy":false}"#,
            r#"{"name":"Shop"}"#,
            r#"{"name":""}"#,
            r#"{"name":"shop","rf":0}"#,
            r#"{"name":"shop","rf":-1}"#,
            r#"{"name":"shop","rf":1.5}"#,
            r#"{"name":"shop","rf":99999999999}"#,
            r#"{"name":"shop","rf":{"dc1":3}}"#,
            r#"{"name":"shop","mode":"sloppy"}"#,
            r#"{"name":"shop","mode":"sloppy","hinted_handoff":false}"#,
            r#"{"name":"shop","mode":"loose"}"#,
            r#"{"name":"shop","read_repair":"maybe"}"#,
            r#"{"name":"shop","replication":3}"#,
            r#"[]"#,
        ];
        insta::assert_snapshot!(commands.map(|json| format!("{json}\n    {}", keyspace(json))).join("\n"));
    }

    #[test]
    fn what_a_change_leaves_out_stays() {
        let before = KeyspaceSettings { rf: 2, read_repair: ReadRepair::Off, ..KeyspaceSettings::default() };
        let changed = |json: &str| serde_json::from_str::<AlterKeyspace>(json).unwrap().applied_to(before.clone());
        assert_eq!(changed("{}").unwrap(), before);
        let without_hints = KeyspaceSettings { hinted_handoff: false, ..before.clone() };
        assert_eq!(changed(r#"{"hinted_handoff":false}"#).unwrap(), without_hints);
        assert!(matches!(changed(r#"{"rf":0}"#), Err(OperatorError::Setting { name: "rf", .. })));
        assert!(serde_json::from_str::<AlterKeyspace>(r#"{"name":"shop"}"#).is_err());
    }

    #[test]
    fn a_table_is_lww_unless_told_otherwise() {
        let commands = [
            r#"{"name":"carts"}"#,
            r#"{"name":"carts","kind":"causal","options":{}}"#,
            r#"{"name":"carts","kind":"bucket"}"#,
            r#"{"name":"carts","options":{"lww_collapse":"on"}}"#,
            r#"{"name":"carts","options":{"lww_collapse":true}}"#,
            r#"{"name":"carts","options":{"default_ttl":"1h"}}"#,
            r#"{"name":"carts","options":{"speed":"high"}}"#,
            r#"{"name":"carts","options":{"scaling":"L10","window":"24h","compression":null}}"#,
            r#"{"name":"carts","options":{"scaling":10}}"#,
            r#"{"name":"carts","options":{"window":"soon"}}"#,
            r#"{"name":"carts","options":{"compression":"zip"}}"#,
            r#"{"name":"../etc"}"#,
        ];
        insta::assert_snapshot!(commands.map(|json| format!("{json}\n    {}", table(json))).join("\n"));
    }
}
