//! The `[autoscale]` section of the configuration: the policy, and the provisioner.

use crate::limits;
use kula_types::span;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::time::Duration;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AutoscaleConfig {
    /// The way to start and stop machines. Without a provisioner the autoscaler is off.
    pub provisioner: ProvisionerKind,
    pub min_nodes: u32,
    pub max_nodes: u32,
    /// A file whose `Size` takes the place of `min_nodes` and `max_nodes`; empty for none.
    pub size_file: String,
    pub targets: Targets,
    /// Minutes that a decision is made from.
    #[serde(with = "span")]
    pub window: Duration,
    /// Time between two changes of size.
    #[serde(with = "span")]
    pub rest: Duration,
    /// Time for which a node is down before another one takes its place.
    #[serde(with = "span")]
    pub replace_after: Duration,
    /// systemd: the template of the nodes' units, `kula` for `kula@n4.service`.
    pub unit: String,
    /// kubernetes: the StatefulSet, as `NAME` or `NAMESPACE/NAME`.
    pub statefulset: String,
    /// exec: the program.
    pub program: String,
}

/// The load that a node shall have at most. Zero is no target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Targets {
    /// Requests that a node answers in a second.
    pub operations: u32,
    /// Share of a node's cores that Kula keeps busy.
    pub cpu: Share,
    /// The 99th percentile of the time that requests take.
    #[serde(with = "span")]
    pub p99: Duration,
    /// Share of the disk that Kula fills: its data divided by the sum of its data and the free space.
    pub disk: Share,
}

/// A share, written `"60%"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Share {
    pub percent: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProvisionerKind {
    #[default]
    None,
    Process,
    Systemd,
    Kubernetes,
    Exec,
}

/// A value is outside its range. Nothing was started.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("autoscale.min_nodes is 1 to 256, not {nodes}")]
    MinNodes { nodes: u32 },
    #[error("autoscale.max_nodes is {min} (autoscale.min_nodes) to 256, not {nodes}")]
    MaxNodes { min: u32, nodes: u32 },
    #[error("autoscale.targets.{key} is at most 100%, not {percent}%")]
    Share { key: &'static str, percent: u8 },
    #[error("autoscale.window is 1m to 1h in whole minutes, not {window:?}")]
    Window { window: Duration },
    #[error("autoscale.{key} is at least 1m, not {span:?}")]
    Short { key: &'static str, span: Duration },
    #[error("autoscale.provisioner = \"exec\" needs autoscale.program: the program to run")]
    NoProgram,
    #[error("autoscale.{key} is a name of letters, digits, _, - and .{}, not {value:?}", if *key == "statefulset" { ", or NAMESPACE/NAME" } else { "" })]
    Name { key: &'static str, value: String },
}

impl Default for AutoscaleConfig {
    fn default() -> Self {
        AutoscaleConfig {
            provisioner: ProvisionerKind::None,
            min_nodes: 3,
            max_nodes: 9,
            size_file: String::new(),
            targets: Targets::default(),
            window: Duration::from_secs(600),
            rest: Duration::from_secs(1_800),
            replace_after: Duration::from_secs(1_800),
            unit: "kula".into(),
            statefulset: "kula".into(),
            program: String::new(),
        }
    }
}

impl Default for Targets {
    fn default() -> Self {
        let (cpu, disk) = (Share { percent: 60 }, Share { percent: 70 });
        Targets { operations: 0, cpu, p99: Duration::ZERO, disk }
    }
}

impl Share {
    pub fn part(self) -> f64 {
        f64::from(self.percent) / 100.0
    }
}

impl From<Share> for String {
    fn from(share: Share) -> Self {
        format!("{}%", share.percent)
    }
}

impl TryFrom<String> for Share {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let percent = text.strip_suffix('%').and_then(|percent| percent.trim().parse().ok());
        percent.map(|percent| Share { percent }).ok_or("a target is a share such as \"60%\"")
    }
}

impl ProvisionerKind {
    pub const fn word(self) -> &'static str {
        match self {
            ProvisionerKind::None => "none",
            ProvisionerKind::Process => "process",
            ProvisionerKind::Systemd => "systemd",
            ProvisionerKind::Kubernetes => "kubernetes",
            ProvisionerKind::Exec => "exec",
        }
    }
}

impl AutoscaleConfig {
    /// Whether every value lies in its range.
    pub fn check(&self) -> Result<(), ConfigError> {
        let AutoscaleConfig { min_nodes, max_nodes, targets, window, .. } = *self;
        // Releases accept up to 1000, more than a cluster can have. `decide` counts such a value as 256.
        if !(1..=1000).contains(&min_nodes) {
            return Err(ConfigError::MinNodes { nodes: min_nodes });
        }
        if !(min_nodes..=1000).contains(&max_nodes) {
            return Err(ConfigError::MaxNodes { min: min_nodes, nodes: max_nodes });
        }
        for (key, Share { percent }) in [("cpu", targets.cpu), ("disk", targets.disk)] {
            if percent > 100 {
                return Err(ConfigError::Share { key, percent });
            }
        }
        let is_whole = window.as_secs() % limits::MINUTE.as_secs() == 0 && window.subsec_nanos() == 0;
        if !is_whole || !(1..=limits::MINUTES_MAX).contains(&self.window_minutes()) {
            return Err(ConfigError::Window { window });
        }
        for (key, span) in [("rest", self.rest), ("replace_after", self.replace_after)] {
            if span < limits::MINUTE {
                return Err(ConfigError::Short { key, span });
            }
        }
        if self.provisioner == ProvisionerKind::Exec && self.program.is_empty() {
            return Err(ConfigError::NoProgram);
        }
        let names = [("unit", self.unit.as_str()), ("statefulset", &self.statefulset)];
        for (key, value) in names {
            let mut parts = value.splitn(if key == "statefulset" { 2 } else { 1 }, '/');
            if !parts.all(is_name) {
                return Err(ConfigError::Name { key, value: value.into() });
            }
        }
        Ok(())
    }

    pub fn window_minutes(&self) -> usize {
        usize::try_from(self.window.as_secs() / limits::MINUTE.as_secs()).unwrap_or(usize::MAX)
    }

    /// The section as `/v1/config` shows it: a list of keys with their values as texts.
    pub fn of_shown(shown: &Value) -> Result<Self, serde_json::Error> {
        const NUMBERS: [&str; 3] = ["min_nodes", "max_nodes", "operations"];
        let (mut section, mut targets) = (Map::new(), Map::new());
        for entry in shown.as_array().into_iter().flatten() {
            let (Some(key), Some(text)) = (entry["key"].as_str(), entry["value"].as_str()) else { continue };
            let Some(key) = key.strip_prefix("autoscale.") else { continue };
            let (into, key) = match key.strip_prefix("targets.") {
                Some(key) => (&mut targets, key),
                None => (&mut section, key),
            };
            let value = if NUMBERS.contains(&key) { serde_json::from_str(text)? } else { Value::from(text) };
            into.insert(key.into(), value);
        }
        section.insert("targets".into(), Value::Object(targets));
        serde_json::from_value(Value::Object(section))
    }
}

/// Whether a text is safe as an argument of a command: no option, no path and no pattern.
pub(crate) fn is_name(text: &str) -> bool {
    let is_of_a_name = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-' | '.');
    (1..=63).contains(&text.len())
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.chars().all(is_of_a_name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_the_node_shows_is_read_back() {
        let config = AutoscaleConfig {
            provisioner: ProvisionerKind::Exec,
            program: "/usr/local/bin/machines".into(),
            max_nodes: 12,
            targets: Targets { operations: 5_000, p99: Duration::from_millis(20), ..Targets::default() },
            ..AutoscaleConfig::default()
        };
        let Value::Object(section) = serde_json::to_value(&config).unwrap() else { panic!("a section") };
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let mut shown = vec![json!({ "key": "cluster", "value": "kula", "origin": "default" })];
        for (key, value) in &section {
            let Value::Object(targets) = value else {
                shown.push(json!({ "key": format!("autoscale.{key}"), "value": text(value) }));
                continue;
            };
            let target = |(key, value): (&String, &Value)| json!({ "key": format!("autoscale.targets.{key}"), "value": text(value) });
            shown.extend(targets.iter().map(target));
        }
        assert_eq!(AutoscaleConfig::of_shown(&json!(shown)).unwrap(), config);
    }

    #[test]
    fn what_cannot_be_meant_is_refused_with_the_key() {
        let of = |change: fn(&mut AutoscaleConfig)| {
            let mut config = AutoscaleConfig::default();
            change(&mut config);
            config.check().map_err(|error| error.to_string())
        };
        assert_eq!(of(|_| {}), Ok(()));
        assert_eq!(of(|config| config.statefulset = "prod/kula".into()), Ok(()));
        let refusals = [
            of(|config| config.min_nodes = 0),
            of(|config| config.max_nodes = 2),
            of(|config| config.targets.cpu.percent = 101),
            of(|config| config.window = Duration::from_secs(90)),
            of(|config| config.window = Duration::from_secs(7_200)),
            of(|config| config.rest = Duration::ZERO),
            of(|config| config.provisioner = ProvisionerKind::Exec),
            of(|config| config.unit = "--force".into()),
            of(|config| config.statefulset = "a/b/c".into()),
        ];
        insta::assert_snapshot!(refusals.map(Result::unwrap_err).join("\n"));
    }
}
