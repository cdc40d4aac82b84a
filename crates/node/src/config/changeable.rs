//! The settings that `kula config set` can change, the check of their values, and the way of each into the running node.

use super::{Config, ConfigError, Layers, effective, keys, load};
use kula_actor::{ActorRef, LiveLog, Observer, Registry, RescheduleLog, Snapshot};
use kula_cql::guardrails::Guardrails;
use kula_settings::{SettingsError, Tuner};
use std::sync::Arc;

/// The parts of a running node that hold changeable settings.
pub(crate) struct NodeTuner {
    /// The configuration of the start, to which `unset` returns.
    pub started_with: Config,
    pub registry: Registry,
    pub observer: ActorRef<Observer>,
    pub guardrails: Snapshot<Guardrails>,
    /// The log; None for a node within another program.
    pub log: Option<Arc<LiveLog>>,
}

/// Copies one setting of a configuration into the node.
type Apply = fn(&NodeTuner, &Config);

/// The entry of one guardrail. Only the actor `settings` applies values, so no change is lost between the load and the store.
macro_rules! guardrail {
    ($field:ident) => {
        (concat!("guardrails.", stringify!($field)), |node, it| {
            let mut next = Guardrails::clone(&node.guardrails.load());
            next.$field.clone_from(&it.guardrails.$field);
            node.store_guardrails(next);
        })
    };
}

const CHANGEABLE: &[(&str, Apply)] = &[
    ("coordinator.read_timeout", |node, it| node.registry.tunables().read_timeout.set(it.coordinator.read_timeout)),
    ("coordinator.write_timeout", |node, it| node.registry.tunables().write_timeout.set(it.coordinator.write_timeout)),
    ("coordinator.retry_budget", |node, it| {
        node.registry.tunables().retry_percent.set(it.coordinator.retry_budget.percent.into());
    }),
    ("cql.short_pages", |node, it| node.registry.tunables().short_pages.set(it.cql.short_pages)),
    ("cql.statement_timeout", |node, it| node.registry.tunables().statement_timeout.set(it.cql.statement_timeout)),
    guardrail!(allow_filtering_enabled),
    guardrail!(allow_filtering_warned),
    guardrail!(drop_truncate_table_enabled),
    guardrail!(drop_truncate_table_warned),
    guardrail!(drop_keyspace_enabled),
    guardrail!(drop_keyspace_warned),
    guardrail!(partition_keys_in_select_warn_threshold),
    guardrail!(partition_keys_in_select_fail_threshold),
    guardrail!(in_select_cartesian_product_warn_threshold),
    guardrail!(in_select_cartesian_product_fail_threshold),
    guardrail!(page_size_warn_threshold),
    guardrail!(page_size_fail_threshold),
    guardrail!(items_per_collection_warn_threshold),
    guardrail!(items_per_collection_fail_threshold),
    guardrail!(collection_size_warn_threshold),
    guardrail!(collection_size_fail_threshold),
    guardrail!(tombstone_warn_threshold),
    guardrail!(tombstone_failure_threshold),
    guardrail!(read_consistency_levels_warned),
    guardrail!(read_consistency_levels_disallowed),
    guardrail!(write_consistency_levels_warned),
    guardrail!(write_consistency_levels_disallowed),
    guardrail!(maximum_timestamp_warn_threshold),
    guardrail!(maximum_timestamp_fail_threshold),
    guardrail!(minimum_timestamp_warn_threshold),
    guardrail!(minimum_timestamp_fail_threshold),
    guardrail!(partition_denylist),
    guardrail!(partition_rate_limits),
    ("turns.per_thread", NodeTuner::set_turns),
    ("schema.force_changes", |node, it| node.registry.tunables().force_changes.set(it.schema.force_changes)),
    ("schema.force_removals", |node, it| node.registry.tunables().force_removals.set(it.schema.force_removals)),
    ("storage.compaction_rate", |node, it| node.registry.rates().compaction.set(it.storage.compaction_rate)),
    ("streaming.rate", |node, it| node.registry.rates().streaming.set(it.streaming.rate)),
    ("repair.budget", |node, it| node.registry.rates().repair.set(it.repair.budget)),
    ("repair.interval", |node, it| node.registry.tunables().repair_interval.set(it.repair.interval)),
    ("hints.max_bytes", |node, it| node.registry.tunables().hints_max_bytes.set(it.hints.max_bytes)),
    ("hints.rate", |node, it| node.registry.tunables().hints_rate.set(it.hints.rate)),
    ("changes.keep", |node, it| node.registry.tunables().changes_keep.set(it.changes.keep)),
    ("changes.total", |node, it| node.registry.tunables().changes_total.set(it.changes.total)),
    ("storage.auto_snapshot", |node, it| node.registry.tunables().auto_snapshot.set(it.storage.auto_snapshot)),
    ("log.level", |node, it| node.log.iter().for_each(|log| log.set_base(crate::logging::level_of(it.log.level)))),
    ("log.slow_statement", |node, it| node.registry.usage().statements.set_slow_from(it.log.slow_statement)),
    ("log.mailbox_every", |node, it| {
        node.registry.tunables().mailbox_every.set(it.log.mailbox_every);
        // The send fails only while the node stops.
        drop(node.observer.tell_forced(RescheduleLog));
    }),
];

/// Settings that describe one node, so that a difference between nodes is no finding.
const INDIVIDUAL: &[&str] = &[
    "node.name",
    "node.dc",
    "node.rack",
    "node.weight",
    "node.data",
    "listen.address",
    "listen.advertise",
    "listen.cql_advertise",
    "listen.peer",
    "listen.http",
    "listen.http_hosts",
    "join.seeds",
    "join.expect",
    "tls.certs",
    "encryption.key",
    "encryption.previous_key",
    "audit.directory",
];

/// The keys that `kula config set` can change.
pub fn changeable_keys() -> impl Iterator<Item = &'static str> {
    CHANGEABLE.iter().map(|(name, _)| *name)
}

pub fn is_changeable(key: &str) -> bool {
    changeable_keys().any(|name| name == key)
}

/// The defaults with one value. No bound of a changeable setting depends on another setting, so a value that passes here
/// is valid on every node.
pub(super) fn with_value(key: &str, value: &str) -> Result<super::Loaded, ConfigError> {
    load(&Layers { flags: vec![(key.into(), value.into())], ..Layers::default() })
}

fn unknown(key: &str) -> SettingsError {
    let near = keys::nearest(key).map(|near| format!("; did you mean `{near}`?")).unwrap_or_default();
    let next = "kula config set --help: the settings that it changes".into();
    SettingsError::Refused { why: format!("there is no setting `{}`{near}", key.escape_debug()), next }
}

fn unchangeable(key: &keys::Key) -> SettingsError {
    let name = key.name;
    let next = match name {
        "cluster" | "partitioner" | "join.partitions" => "restore a backup into a new cluster with that setting".into(),
        "storage.shards" => "replace each node by one with a new directory and that setting: kula plan replace".into(),
        "node.name" | "node.dc" | "node.rack" | "node.weight" => {
            "the ring has recorded it; kula plan --help: the changes of members".into()
        }
        _ => format!(
            "set it in each node's file or as {}, and restart one node at a time after `kula ok-to-stop`",
            key.variable()
        ),
    };
    SettingsError::Refused { why: format!("`{name}` cannot be changed while a node runs"), next }
}

impl NodeTuner {
    pub fn store_guardrails(&self, guardrails: Guardrails) {
        self.registry.partition_limits().set(guardrails.partition_limits());
        self.registry.tunables().has_guardrails.set(guardrails != Guardrails::default());
        self.guardrails.store(Arc::new(guardrails));
    }

    pub fn set_turns(&self, config: &Config) {
        self.registry.turns().set_budget(config.turns.per_thread * self.started_with.node.threads.max(1) as u64);
    }
}

impl Tuner for NodeTuner {
    fn check(&self, key: &str, value: Option<&str>) -> Result<(String, Option<String>), SettingsError> {
        check(key, value)
    }

    fn apply(&self, key: &str, value: Option<&str>) {
        let changed = value.and_then(|value| with_value(key, value).ok());
        let config = changed.as_ref().map_or(&self.started_with, |changed| &changed.config);
        CHANGEABLE.iter().filter(|(name, _)| *name == key).for_each(|(_, apply)| apply(self, config));
    }

    fn is_individual(&self, key: &str) -> bool {
        INDIVIDUAL.contains(&key)
    }
}

/// As `Tuner::check`.
fn check(key: &str, value: Option<&str>) -> Result<(String, Option<String>), SettingsError> {
    let key = keys::KEYS.iter().find(|known| known.names().any(|name| name == key)).ok_or_else(|| unknown(key))?;
    if !is_changeable(key.name) {
        return Err(unchangeable(key));
    }
    let Some(value) = value else { return Ok((key.name.into(), None)) };
    let refused = |why: String| SettingsError::Refused { why, next: format!("kula config explain {}", key.name) };
    let loaded = with_value(key.name, value).map_err(|error| refused(error.to_string()))?;
    let shown = effective(&loaded).into_iter().find(|(known, ..)| known.name == key.name).map(|(_, shown, _)| shown);
    // A size beyond TOML's integers has no text of its own, and would come back as the default.
    match toml::Table::try_from(&loaded.config) {
        Ok(_) => Ok((key.name.into(), shown)),
        Err(_) => Err(refused(format!("{}: {value:?} is too large", key.name))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checked_value_has_one_spelling_that_means_the_same() {
        let texts = [
            "0",
            "1",
            "-1",
            "1.5",
            "1e9",
            "128",
            "65536",
            "2MiB",
            "1.5GiB",
            "15EiB",
            "9223372036854775807",
            "0s",
            "1us",
            "1ms",
            "1500ms",
            "90s",
            "1h 1s",
            "100years",
            "off",
            "OFF",
            "true",
            "7%",
            " 7 %",
            "warn",
            "debug",
            "",
            "\n",
            "é",
            "a.t:-7",
            "a.t:7:9, a.u:+7:1",
        ];
        for (key, _) in CHANGEABLE {
            let accepted =
                Vec::from_iter(texts.iter().filter_map(|text| Some((text, check(key, Some(text)).ok()?.1?))));
            assert!(!accepted.is_empty(), "{key}");
            for (text, shown) in accepted {
                let config = |value| format!("{:?}", with_value(key, value).unwrap().config);
                assert_eq!(config(text), config(&shown), "{key}={text}");
                assert_eq!(check(key, Some(&shown)).unwrap().1.as_ref(), Some(&shown), "{key}={text}");
            }
        }
    }

    #[test]
    fn every_other_key_is_refused_with_the_way_to_change_it() {
        for key in keys::KEYS.iter().filter(|key| !is_changeable(key.name)) {
            let next = check(key.name, None).unwrap_err().next().to_owned();
            assert!(["restart", "kula plan", "new cluster"].iter().any(|way| next.contains(way)), "{next}");
        }
        let known = |name: &&str| keys::KEYS.iter().any(|key| key.name == *name);
        assert!(CHANGEABLE.iter().map(|(name, _)| name).chain(INDIVIDUAL).all(known));
        assert!(check("log.levle", Some("info")).unwrap_err().to_string().contains("did you mean `log.level`?"));
    }
}
