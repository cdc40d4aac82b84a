//! The settings in force: those of the start, with the changes of `kula rate` and `kula log level node=..`.

use crate::Operator;
use kula_actor::Rate;
use serde_json::Value;

impl Operator {
    /// As `config`, where a value that was changed since the start has the origin `runtime`.
    #[doc(hidden)]
    pub fn settings_in_force(&self) -> Value {
        let mut settings = self.config().clone();
        for setting in settings.as_array_mut().into_iter().flatten() {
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
