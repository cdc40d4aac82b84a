//! The settings in force, on this node and beside those of the other members: the values of the start, with the changes of
//! `kula config set`, `kula rate` and `kula log level node=..`.

use crate::{
    Operator,
    gather::{Answers, Missing},
};
use kula_actor::Rate;
use kula_clock::Clock;
use kula_settings::{SettingsError, Spread};
use kula_wire::{Blob, Lane, Verb};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::Arc;

/// Asks for the receiver's `settings_in_force`, as JSON.
#[derive(Serialize, Deserialize)]
pub(crate) struct AskSettings;

impl Verb for AskSettings {
    const CODE: u16 = 0x0732;
    const NAME: &'static str = "ask_settings";
    const LANE: Lane = Lane::Urgent;
    type Answer = Blob;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Setting {
    pub key: String,
    pub value: String,
    pub origin: String,
}

/// The answer of `GET /v1/cluster/config`.
#[derive(Debug, Serialize)]
pub struct ClusterSettings {
    /// The node whose values `settings` has.
    node: String,
    pub settings: Vec<ComparedSetting>,
    missing: Vec<Missing>,
}

#[derive(Debug, Serialize)]
pub struct ComparedSetting {
    #[serde(flatten)]
    pub here: Setting,
    /// Whether `kula config set` takes the key.
    changeable: bool,
    /// Other values in force. Empty for a setting in which nodes are meant to differ.
    pub elsewhere: Vec<OtherValue>,
}

#[derive(Debug, Serialize)]
pub struct OtherValue {
    pub value: String,
    origin: String,
    pub nodes: Vec<String>,
}

impl ClusterSettings {
    /// The names of the members whose settings are unknown.
    pub fn missing(&self) -> impl Iterator<Item = &str> {
        self.missing.iter().map(|member| member.name.as_str())
    }
}

/// The members that have another value than `here`, grouped by value and origin. A release may lack the key.
fn other_values(here: &Setting, members: &[(String, Vec<Setting>)]) -> Vec<OtherValue> {
    let mut groups = Vec::<OtherValue>::new();
    for (name, settings) in members {
        let Some(there) = settings.iter().find(|it| it.key == here.key && it.value != here.value) else { continue };
        match groups.iter_mut().find(|group| group.value == there.value && group.origin == there.origin) {
            Some(group) => group.nodes.push(name.clone()),
            None => {
                let Setting { value, origin, .. } = there.clone();
                groups.push(OtherValue { value, origin, nodes: vec![name.clone()] });
            }
        }
    }
    groups
}

impl Operator {
    /// As `kula_settings::Settings::change`.
    pub async fn change_settings(
        &self,
        edits: &[(String, Option<String>)],
        nodes: &[String],
    ) -> Result<Spread, SettingsError> {
        self.sources.settings.get().ok_or(SettingsError::Silent)?.change(edits, nodes).await
    }

    /// Whether `key` names a setting, changeable or not.
    pub fn has_setting(&self, key: &str) -> bool {
        let is_listed = self.config().as_array().into_iter().flatten().any(|setting| setting["key"] == key);
        // The list lacks the former names, which the tuner knows.
        is_listed || self.sources.settings.get().is_some_and(|settings| settings.takes(key, None))
    }

    /// Whether the setting is changeable and the value valid for it. No such value is a secret.
    pub fn takes_setting(&self, key: &str, value: &str) -> bool {
        self.sources.settings.get().is_some_and(|settings| settings.takes(key, Some(value)))
    }

    /// This node's settings in force, each with the other values that members have.
    pub async fn cluster_settings(&self) -> Arc<ClusterSettings> {
        // Callers that wait together share one comparison, so that clients which poll cannot fill the members' mailboxes.
        let asked = self.parts().clock.mono();
        let mut last = self.sources.compared_settings.lock().await;
        if let Some((_, compared)) = last.as_ref().filter(|(began, _)| *began > asked) {
            return compared.clone();
        }
        let began = self.parts().clock.mono();
        last.insert((began, Arc::new(self.compare_settings().await))).1.clone()
    }

    async fn compare_settings(&self) -> ClusterSettings {
        let own: Vec<Setting> = serde_json::from_value(self.settings_in_force()).unwrap_or_default();
        let Answers { given, missing } = self.gather_apart(own.clone(), &AskSettings).await;
        let tuner = self.sources.settings.get().map(kula_settings::Settings::tuner);
        let compare = |here: Setting| ComparedSetting {
            changeable: tuner.is_some_and(|tuner| tuner.check(&here.key, None).is_ok()),
            elsewhere: match tuner.is_some_and(|tuner| tuner.is_individual(&here.key)) {
                true => Vec::new(),
                false => other_values(&here, &given),
            },
            here,
        };
        ClusterSettings { node: self.node_name().into(), settings: own.into_iter().map(compare).collect(), missing }
    }

    /// As `config`. A value of `kula config set` has the origin `cluster` or `node`, and one that ends with the process `runtime`.
    pub fn settings_in_force(&self) -> Value {
        let mut settings = self.config().clone();
        let changes = self.sources.settings.get().map(kula_settings::Settings::in_force).unwrap_or_default();
        for setting in settings.as_array_mut().into_iter().flatten() {
            if let Some((value, scope)) = setting["key"].as_str().and_then(|key| changes.get(key)?.value.as_ref()) {
                (setting["value"], setting["origin"]) = (json!(value), json!(scope));
            }
            let now = setting["key"].as_str().and_then(|key| self.changeable_setting(key));
            if let Some(now) = now.filter(|now| setting["value"] != *now) {
                setting["value"] = now.into();
                setting["origin"] = "runtime".into();
            }
        }
        settings
    }

    fn changeable_setting(&self, key: &str) -> Option<String> {
        let (rates, shown) = (self.parts().registry.rates(), |rate: &Rate| rate.get().unwrap_or(0).to_string());
        match key {
            "storage.compaction_rate" => Some(shown(&rates.compaction)),
            "repair.budget" => Some(shown(&rates.repair)),
            "streaming.rate" => Some(shown(&rates.streaming)),
            "log.level" => Some(self.sources.log()?.overrides().get("node")?.level.as_str().to_lowercase()),
            _ => None,
        }
    }
}
