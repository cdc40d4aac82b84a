//! Values of settings that are valid, but probably not what the operator means. They get a warning, and are taken.

use super::{Config, changeable::with_value};
use std::{collections::BTreeSet, time::Duration};

/// Sizes below this are likely a number without its unit.
const BYTES_MIN: u64 = 64 << 10;
/// Timeouts below this end most requests, whatever the cluster's health.
const TIMEOUT_MIN: Duration = Duration::from_millis(10);

impl Config {
    /// Each doubtful setting with its warning.
    pub(crate) fn doubts(&self) -> Vec<(&'static str, String)> {
        let sizes = [
            ("changes.total", self.changes.total),
            ("hints.max_bytes", self.hints.max_bytes),
            ("hints.rate", self.hints.rate),
            ("repair.budget", self.repair.budget),
        ];
        let timeouts = [
            ("coordinator.read_timeout", Some(self.coordinator.read_timeout)),
            ("coordinator.write_timeout", Some(self.coordinator.write_timeout)),
            ("cql.statement_timeout", self.cql.statement_timeout),
        ];
        let sizes = sizes.into_iter().filter(|(_, bytes)| (1..BYTES_MIN).contains(bytes));
        let sizes = sizes.map(|(key, bytes)| {
            (key, format!("{key} is only {bytes} bytes; a larger size needs its unit, as in {bytes}MiB"))
        });
        let timeouts =
            timeouts.into_iter().filter_map(|(key, span)| Some((key, span.filter(|span| *span < TIMEOUT_MIN)?)));
        let timeouts = timeouts.map(|(key, span)| {
            (key, format!("{key} is only {}, so many requests will time out", kula_types::span::text(span)))
        });
        sizes.chain(timeouts).collect()
    }
}

/// The warning for one value of a setting, if it is valid and doubtful.
pub fn doubt_about(key: &str, value: &str) -> Option<String> {
    let doubts = with_value(key, value).ok()?.config.doubts();
    doubts.into_iter().find(|(about, _)| *about == key).map(|(_, warning)| warning)
}

/// The keyspace and table of each partition that one value of a setting blocks or holds to a rate, without repeats.
pub fn tables_named_by(key: &str, value: &str) -> BTreeSet<(String, String)> {
    let limits = with_value(key, value).into_iter().flat_map(|it| it.config.guardrails.partition_limits());
    limits.map(|limit| (limit.keyspace, limit.table)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_without_its_unit_and_a_tiny_timeout_are_doubted_and_no_default_is() {
        assert_eq!(Config::default().doubts(), []);
        assert!(doubt_about("changes.total", "16").unwrap().contains("16MiB"));
        assert!(doubt_about("cql.statement_timeout", "2ms").unwrap().contains("only 2 ms"));
        for (key, value) in [("changes.total", "16MiB"), ("hints.max_bytes", "0"), ("cql.statement_timeout", "off")] {
            assert_eq!(doubt_about(key, value), None);
        }
    }
}
