//! Keeps of a node's document only what `allowed.txt` lists, so that a field which is added later cannot leak. Pure.

use kula_operator::codes;
use serde_json::{Value, json};
use std::{collections::BTreeSet, sync::LazyLock};

/// The highest error number of Linux.
const ERRNO_MAX: u8 = 133;

/// Pairs of a place and a name that is kept there.
static ALLOWED: LazyLock<BTreeSet<(&str, &str)>> = LazyLock::new(|| {
    let lines = include_str!("allowed.txt").lines().filter(|line| !line.starts_with('#'));
    let mut allowed = BTreeSet::new();
    for (places, names) in lines.filter_map(|line| line.split_once(": ")) {
        allowed.extend(places.split(' ').flat_map(|place| names.split(' ').map(move |name| (place, name))));
    }
    allowed
});

fn allows(place: &str, name: &str) -> bool {
    ALLOWED.contains(&(place, name)) || ALLOWED.contains(&(place, "*"))
}

/// A node's part of the bundle.
pub fn of_node(document: &Value) -> Value {
    let list = |name: &str| document[name].as_array().into_iter().flatten();
    let metrics = document["metrics"].as_str().unwrap_or_default().lines().filter(|line| !line.starts_with('#'));
    let mut status = document["status"].clone();
    if let Some(feeds) = status.get_mut("feeds").and_then(Value::as_array_mut) {
        // Every status lists all feeds of the cluster, and the bundle needs each once.
        feeds.retain(|feed| feed["node"] == document["mailboxes"]["node"]);
    }
    json!({
        "name": document["mailboxes"]["node"].as_str(),
        "status": fields("status", &status),
        "settings": Vec::from_iter(list("settings").map(setting)),
        "metrics": Vec::from_iter(metrics.map(metric)),
        "mailboxes": fields("mailboxes", &document["mailboxes"]["actors"]),
        "log": Vec::from_iter(list("log").map(log_line)),
    })
}

/// The value at a place. An object at a place without a list is withheld whole, because its keys may be data.
pub fn fields(place: &str, value: &Value) -> Value {
    match value {
        Value::Array(items) => items.iter().map(|item| fields(place, item)).collect(),
        Value::Object(object) if ALLOWED.iter().any(|(listed, _)| *listed == place) => {
            object.iter().map(|(name, value)| (name.clone(), field(place, name, value))).collect()
        }
        Value::Object(_) => withheld(value),
        plain => plain.clone(),
    }
}

fn field(place: &str, name: &str, value: &Value) -> Value {
    if allows(place, name) { fields(&format!("{place}.{name}"), value) } else { withheld(value) }
}

/// The stand-in for a value. It names the error codes in the value, which come from two fixed lists.
fn withheld(value: &Value) -> Value {
    if value.is_null() || value == "" {
        return value.clone();
    }
    let text = value.to_string();
    let words = text.split(|it: char| !it.is_ascii_alphanumeric()).filter(|word| word.starts_with('K'));
    let of_kula = words.filter_map(codes::find).map(|code| format!(", {}", code.code));
    let numbers = text.split("(os error ").skip(1).filter_map(|rest| rest.split_once(')')?.0.parse::<u8>().ok());
    let of_system = numbers.filter(|number| *number <= ERRNO_MAX).map(|number| format!(", os error {number}"));
    let panic = if text.starts_with("\"panicked") { ", panicked" } else { "" };
    format!("[withheld{panic}{}]", String::from_iter(BTreeSet::from_iter(of_kula.chain(of_system)))).into()
}

fn setting(setting: &Value) -> Value {
    let key = setting["key"].as_str().unwrap_or_default();
    json!({ "key": key, "value": field("settings", key, &setting["value"]), "origin": setting["origin"].as_str() })
}

/// A series with a label that is not listed keeps only its name.
fn metric(line: &str) -> String {
    let Some((name, rest)) = line.split_once('{') else { return line.into() };
    let labels = rest.rsplit_once('}').map_or(rest, |(labels, _)| labels);
    let is_listed = |pair: &str| {
        let is_plain = |value: &str| !value.trim_end_matches('"').contains(['"', '\\']);
        pair.split_once("=\"").is_some_and(|(label, value)| allows("labels", label) && is_plain(value))
    };
    if labels.split_terminator("\",").all(is_listed) { line.into() } else { format!("# {name} [withheld]") }
}

fn log_line(text: &Value) -> Value {
    let Some(Value::Object(line)) = text.as_str().and_then(|text| serde_json::from_str(text).ok()) else {
        return withheld(text);
    };
    let of_event = format!("@{}", line.get("event").and_then(Value::as_str).unwrap_or_default());
    let place = |name: &str| if allows("log", name) { "log" } else { of_event.as_str() };
    let shown = |name: &str, value| match line.get("setting").and_then(Value::as_str) {
        Some(key) if name == "value" && !allows("settings", key) => withheld(value),
        _ => field(place(name), name, value),
    };
    line.iter().map(|(name, value)| (name.clone(), shown(name, value))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_that_a_later_release_adds_gets_through() {
        for new in [json!("canary"), json!(4_242), json!(["canary"]), json!({ "canary": 4_242 })] {
            let lines = [
                json!({ "event": "flushed", "bytes": 7, "msg": new, "new": new, "peer": new }),
                json!({ "event": "new", "table": new, "bytes": new }),
                json!({ "event": "flushed", "tables": { "canary": new } }),
                json!({ "event": "setting_changed", "setting": "guardrails.partition_denylist", "value": new }),
                json!([new]),
            ];
            let kept = of_node(&json!({
                "new": new,
                "status": { "new": new, "warnings": [new], "nodes": [{ "name": "n1", "new": new }] },
                "settings": [{ "key": "new", "value": new }, { "key": "cluster", "value": "c", "new": new }],
                "metrics": "# canary\na{table=\"t\"} 1\nb{table=\"t\",new=\"canary\"} 1\nc{le=\"1\"} 1 # {id=\"canary\"} 1",
                "mailboxes": { "actors": [{ "depth": 3, "new": new }] },
                "log": lines.map(|line| line.to_string()),
            }));
            assert!(!kept.to_string().contains("canary") && !kept.to_string().contains("4242"), "{kept}");
            let places =
                ["/log/0/bytes", "/status/nodes/0/name", "/settings/1/value", "/metrics/0", "/mailboxes/0/depth"];
            assert_eq!(json!(places.map(|place| kept.pointer(place))), json!([7, "n1", "c", "a{table=\"t\"} 1", 3]));
        }
    }

    #[test]
    fn a_withheld_text_keeps_only_its_error_codes() {
        let text = json!("K0301: the key K9876 (os error 4242) found no room (os error 28)");
        assert_eq!(withheld(&text), "[withheld, K0301, os error 28]");
        assert_eq!(withheld(&json!("panicked: canary")), "[withheld, panicked]");
    }

    #[test]
    fn each_setting_is_listed_or_known_to_hold_secrets() {
        let keys = kula_node::config::keys::KEYS.iter().map(|key| key.name);
        let withheld = [
            "guardrails.partition_denylist",
            "guardrails.partition_rate_limits",
            "autoscale.program",
            "encryption.key",
            "encryption.previous_key",
        ];
        assert_eq!(Vec::from_iter(keys.filter(|key| !allows("settings", key))), withheld);
    }
}
