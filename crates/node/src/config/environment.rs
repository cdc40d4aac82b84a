//! Decides which environment variables belong to the configuration.
//!
//! `KULA_NODE_NAME` sets `node.name`. A variable belongs to the configuration if it begins with `KULA_` and the name of
//! a section, or if it is nearly the name of a key. If it then matches no key, it is refused as a typing error. Other
//! variables are ignored, also those that Kubernetes sets in every container for a service called `kula` or
//! `kula-node`.

use super::{ConfigError, keys};
use std::ffi::OsStr;

/// Most letters by which a mistyped name may differ from a key.
const SLIP_MAX: usize = 2;

/// The key that a variable sets; None if the variable does not belong to the configuration.
pub fn key_of(variable: &str, value: &OsStr) -> Result<Option<&'static keys::Key>, ConfigError> {
    if let Some(key) = keys::KEYS.iter().find(|key| key.names().any(|name| keys::variable(name) == variable)) {
        return Ok(Some(key));
    }
    if is_of_a_service(variable, value) {
        return Ok(None);
    }
    if let Some(later) = keys::LATER.iter().find(|later| is_below(variable, &keys::variable(later))) {
        return Err(ConfigError::NotThereYet { key: later.to_string() });
    }
    let variables = || keys::KEYS.iter().map(keys::Key::variable);
    let slip = variables().find(|known| strsim::damerau_levenshtein(known, variable) <= SLIP_MAX);
    let mut sections = keys::KEYS.iter().filter_map(|key| key.name.split_once('.'));
    if slip.is_none() && !sections.any(|(section, _)| variable.starts_with(&(keys::variable(section) + "_"))) {
        return Ok(None);
    }
    let dotted = variable.trim_start_matches("KULA_").to_ascii_lowercase().replacen('_', ".", 1);
    let nearest = || keys::KEYS.iter().find(|key| Some(key.name) == keys::nearest(&dotted)).map(keys::Key::variable);
    Err(ConfigError::UnknownKey {
        key: variable.to_string(),
        at: "the environment".into(),
        shown: String::new(),
        nearest: slip.or_else(nearest),
    })
}

fn is_below(variable: &str, above: &str) -> bool {
    variable.strip_prefix(above).is_some_and(|rest| rest.is_empty() || rest.starts_with('_'))
}

/// Whether Kubernetes set the variable for a service. Its forms are `_SERVICE_HOST`, `_SERVICE_PORT`,
/// `_SERVICE_PORT_HTTP`, `_PORT=tcp://10.0.0.7:7080`, `_PORT_7080_TCP` and `_PORT_7080_TCP_ADDR`.
fn is_of_a_service(variable: &str, value: &OsStr) -> bool {
    let is_port_of = |rest: &str| {
        let (number, protocol) = rest.split_once('_').unwrap_or((rest, ""));
        number.parse::<u16>().is_ok() && ["TCP", "UDP", "SCTP"].iter().any(|known| is_below(protocol, known))
    };
    variable.ends_with("_SERVICE_HOST")
        || variable.ends_with("_SERVICE_PORT")
        || variable.contains("_SERVICE_PORT_")
        || (variable.ends_with("_PORT") && value.to_string_lossy().contains("://"))
        || variable.match_indices("_PORT_").any(|(at, found)| is_port_of(&variable[at + found.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome_of(variable: &str, value: &str) -> String {
        match key_of(variable, OsStr::new(value)) {
            Ok(Some(key)) => key.name.to_string(),
            Ok(None) => "not ours".into(),
            Err(error) => error.to_string().replace('\n', "; "),
        }
    }

    #[test]
    fn what_kubernetes_sets_for_a_service_called_kula_is_passed_over() {
        for service in ["KULA", "KULA_NODE", "KULA_LISTEN", "KULA_STORAGE", "KULA_CLUSTER"] {
            for (ending, value) in [
                ("SERVICE_HOST", "10.96.0.7"),
                ("SERVICE_PORT", "7080"),
                ("SERVICE_PORT_HTTP", "7080"),
                ("PORT", "tcp://10.96.0.7:7080"),
                ("PORT_7080_TCP", "tcp://10.96.0.7:7080"),
                ("PORT_7080_TCP_PROTO", "tcp"),
                ("PORT_7080_TCP_PORT", "7080"),
                ("PORT_7080_TCP_ADDR", "10.96.0.7"),
                ("PORT_53_UDP_ADDR", "10.96.0.7"),
            ] {
                let variable = format!("{service}_{ending}");
                assert_eq!(outcome_of(&variable, value), "not ours", "{variable}");
            }
        }
        // No key may have a name that Kubernetes uses.
        for key in keys::KEYS {
            assert!(!is_of_a_service(&key.variable(), OsStr::new("1")), "{}", key.name);
        }
    }

    #[test]
    fn a_variable_that_is_meant_for_the_configuration_is_read_or_refused() {
        let told = [
            ("KULA_NODE_NAME", "n1"),
            ("KULA_CLUSTER", "prod"),
            ("KULA_LISTEN_PORT", "7081"),
            ("KULA_NODE_NMAE", "n1"),
            ("KULA_NODENAME", "n1"),
            ("KULA_STORGE_SHARDS", "2"),
            ("KULA_CLUTSER", "prod"),
            ("KULA_NODE", "n1"),
            ("KULA_NODES", "3"),
            ("KULA_SECURITY_MODE", "on"),
            ("KULA_JOIN_AUTO_COMMIT", "true"),
            ("KULA_AT", "http://127.0.0.1:7080"),
            ("KULA_BINARY", "/bin/kula"),
            ("KULA_HOME", "/home/kula"),
        ]
        .map(|(variable, value)| format!("{variable}={value}\n    {}", outcome_of(variable, value)));
        insta::assert_snapshot!(told.join("\n"));
    }
}
