//! Compares the settings of a running node with those of `cluster.toml`, which may have changed since the node started.

use kula_node::config::quoting;
use std::collections::BTreeMap;

/// The values of `--set`, by key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings(BTreeMap<String, String>);

impl Settings {
    /// The settings on a command line. The last value of a key is in force.
    pub fn of<T: AsRef<str>>(words: &[T]) -> Self {
        let values = words.windows(2).filter(|pair| pair[0].as_ref() == "--set").map(|pair| pair[1].as_ref());
        let pairs = values.filter_map(|value| value.split_once('='));
        Settings(pairs.map(|(key, value)| (key.trim().into(), value.trim().into())).collect())
    }

    pub fn port(&self, key: &str) -> Option<u16> {
        self.0.get(key)?.parse().ok()
    }

    /// The settings that differ from `new`, each with both values.
    pub fn unlike(&self, new: &Settings) -> Vec<String> {
        let keys = self.0.keys().chain(new.0.keys().filter(|key| !self.0.contains_key(*key)));
        let value = |settings: &Settings, key| settings.0.get(key).map_or("its default", String::as_str).to_string();
        let both = keys.map(|key| (key, value(self, key), value(new, key)));
        let told = |(key, old, new): (&String, String, String)| match quoting::holds_secret(key) {
            true => format!("{key} has another value"),
            false => format!("{key} is {old}, not {new}"),
        };
        both.filter(|(_, old, new)| old != new).map(told).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(line: &str) -> Settings {
        Settings::of(&line.split(' ').collect::<Vec<_>>())
    }

    #[test]
    fn what_changed_since_a_start_is_named_with_both_values() {
        let old = of("node --name n1 --set listen.http=7080 --set log.level=info --set log.level=debug --expect 3");
        assert_eq!(old.port("listen.http"), Some(7080));
        assert_eq!(old.unlike(&of("node --set log.level=debug --set listen.http=7080")), [""; 0]);
        let new = of("node --set listen.http=7080 --set listen.http=8080 --set gossip.interval=2s");
        let told = [
            "listen.http is 7080, not 8080",
            "log.level is debug, not its default",
            "gossip.interval is its default, not 2s",
        ];
        assert_eq!(old.unlike(&new), told);
    }

    #[test]
    fn the_command_of_a_key_is_not_repeated() {
        let [old, new] = ["one", "two"].map(|token| of(&format!("node --set encryption.key=command:{token}")));
        assert_eq!(old.unlike(&new), ["encryption.key has another value"]);
    }
}
