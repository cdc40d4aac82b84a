//! `kula status`: one verdict sentence, then the table, then what nodes see differently and what to read next.

use super::{OutputStyle, list, share, text};
use crate::{exit::Verdict, print};
use kula_types::span::{in_words, micros_text};
use serde_json::Value;

pub fn verdict(status: &Value) -> Verdict {
    match status["verdict"].as_str() {
        Some("ok") => Verdict::Ok,
        Some("degraded") => Verdict::Degraded,
        _ => Verdict::Unavailable,
    }
}

pub(super) fn page(status: &Value, output_style: OutputStyle) -> String {
    let word = text(&status["verdict"]).to_ascii_uppercase();
    let paint = match verdict(status) {
        Verdict::Ok => "32",
        Verdict::Degraded => "33",
        Verdict::Error | Verdict::Usage | Verdict::Unavailable => "31",
    };
    let mut page = format!("{}  {}", print::painted(&word, paint, output_style.colour), sentence(status));
    let rows = list(&status["nodes"]).iter().map(row).collect();
    let headers = ["NODE", "STATE", "DC", "RACK", "VERSION", "LOAD", "OWNS", "HINTS→", "MAILBOX p99", "TASKS"];
    page.push_str(&format!("\n{}", print::table(&headers, rows)));
    if let Some(build) = build(status) {
        page.push_str(&format!("\n{build}"));
    }
    for disagreement in list(&status["disagreements"]) {
        page.push_str(&format!("\ndisagree: {}", text(disagreement)));
    }
    if let Some(kept) = status["auto_snapshot_bytes"].as_object() {
        let each = kept.iter().map(|(node, bytes)| format!("{node} {}", print::bytes(bytes.as_u64().unwrap_or(0))));
        let each = Vec::from_iter(each).join(", ");
        page.push_str(&format!("\nsnapshots of dropped and truncated tables: {each} (kula snapshot list)"));
    }
    page.extend(list(&status["moves"]).iter().map(|task| format!("\n{}", moving(task))));
    page.extend(encryption(status).iter().map(|line| format!("\n{line}")));
    if let Some(seal) = seal(&status["seal"]) {
        page.push_str(&format!("\n{seal}"));
    }
    page.extend(super::followers::lines(status).iter().map(|line| format!("\n{line}")));
    for warning in list(&status["warnings"]) {
        page.push_str(&format!("\nwarning: {}", text(warning)));
    }
    if let Some(code) = status["code"].as_str() {
        page.push_str(&format!("\nnext: kula explain {code}"));
    }
    page
}

/// `transfer, n4 joins: 1.2 GiB of 2.0 GiB, 120 MiB/s, 7 s left`
fn moving(task: &Value) -> String {
    let bytes = |key: &str| print::bytes(task[key].as_u64().unwrap_or(0));
    let node = task["node"].as_str().filter(|node| *node != "all").map(|node| format!(" at {node}"));
    let mut parts = vec![format!("{} of {}", bytes("bytes_done"), bytes("bytes_total"))];
    if task["state"] == "paused" {
        parts.push("paused".into());
    } else {
        parts.push(format!("{}/s", bytes("bytes_s")));
        parts.extend(task["left_s"].as_u64().map(|seconds| format!("{} left", in_words(seconds.max(1) * 1_000, " "))));
    }
    let cause = task["cause"].as_str().map(|cause| format!(" ({cause})")).unwrap_or_default();
    format!(
        "{}{}, {}: {}{cause}",
        text(&task["kind"]),
        node.unwrap_or_default(),
        text(&task["target"]),
        parts.join(", ")
    )
}

/// The nodes by their master keys. A cluster without an encrypted node gets no line.
fn encryption(status: &Value) -> Vec<String> {
    let Some(keys) = status["master_keys"].as_object() else { return Vec::new() };
    let mut by_state = std::collections::BTreeMap::<String, Vec<String>>::new();
    for node in list(&status["nodes"]) {
        let state = match node["name"].as_str().and_then(|name| keys.get(name)) {
            Some(key) => format!("encrypted with master key {}", text(key)),
            // Gossip may never have heard a node that does not answer. The warnings name it if it is known to be plain.
            None if node["stage"].is_null() => "no master key known".into(),
            None => "not encrypted".into(),
        };
        by_state.entry(state).or_default().push(text(&node["name"]));
    }
    let line = |(state, names): (&String, &Vec<String>)| {
        format!("{state}: {}", if by_state.len() == 1 { "all nodes".into() } else { names.join(", ") })
    };
    by_state.iter().map(line).collect()
}

/// The age of the oldest seal, and the held share of some keyspaces. None while rounds are off.
pub fn seal(seal: &Value) -> Option<String> {
    const NAMED_MAX: usize = 6;
    let (age, held) = (in_words(seal["age_ms"].as_u64()?, " "), seal["held"].as_object()?);
    let named = held.iter().take(NAMED_MAX).map(|(keyspace, held)| format!("{} of {keyspace}", share(held)));
    let more = (held.len() > NAMED_MAX).then(|| format!("{} more keyspaces", held.len() - NAMED_MAX));
    let held = if held.is_empty() {
        String::new()
    } else {
        format!("; held: {}", Vec::from_iter(named.chain(more)).join(", "))
    };
    Some(format!("seals: the oldest range is {age} behind{held}"))
}

/// The build of the node that answered, and the format that its cluster writes.
fn build(status: &Value) -> Option<String> {
    let build = status.get("build")?;
    let format = status["format"].as_u64().map(|format| format!("; cluster format {format}")).unwrap_or_default();
    Some(format!("this node: kula {}, commit {}{format}", text(&build["version"]), text(&build["commit"])))
}

/// The node's sentence; and who is not up since when, unless it says so itself.
fn sentence(status: &Value) -> String {
    let summary = text(&status["sentence"]);
    let away: Vec<String> = list(&status["nodes"])
        .iter()
        .filter(|node| {
            node["state"] != "up" && !summary.contains(&format!("{} {}", text(&node["name"]), text(&node["state"])))
        })
        .map(|node| {
            let since =
                node["since_ms"].as_u64().map(|millis| format!(" {}", in_words(millis, " "))).unwrap_or_default();
            let seen_by: Vec<String> = list(&node["seen_by"]).iter().map(text).collect();
            let seen_by = if seen_by.is_empty() { String::new() } else { format!(" (seen by {})", seen_by.join(", ")) };
            format!("{} {}{since}{seen_by}", text(&node["name"]), text(&node["state"]))
        })
        .collect();
    if away.is_empty() { summary } else { format!("{}.  {}", summary.trim_end_matches('.'), away.join("; ")) }
}

fn row(node: &Value) -> Vec<String> {
    let state = match node["state"].as_str() {
        Some("up") => "up".to_string(),
        _ => {
            let since = node["since_ms"].as_u64().map(|millis| in_words(millis, "")).unwrap_or_default();
            format!("{} {since}", text(&node["state"])).trim_end().to_string()
        }
    };
    vec![
        text(&node["name"]),
        state,
        text(&node["dc"]),
        text(&node["rack"]),
        text(&node["version"]),
        node["load_bytes"].as_u64().map_or("-".into(), print::bytes),
        share(&node["owns"]),
        hints(node),
        node["mailbox_p99_us"].as_u64().map_or("-".into(), micros_text),
        tasks(node),
    ]
}

/// `1.2k→n2`, for each node it keeps hints for.
fn hints(node: &Value) -> String {
    let to: Vec<String> = list(&node["hints_to"])
        .iter()
        .filter_map(|hints| Some(format!("{}→{}", print::count(hints["count"].as_u64()?), hints["target"].as_str()?)))
        .collect();
    match (to.is_empty(), node["hints"].as_u64()) {
        (false, _) => to.join(" "),
        (true, Some(count)) if count > 0 => print::count(count),
        (true, _) => "-".into(),
    }
}

/// The node's unfinished tasks.
fn tasks(node: &Value) -> String {
    let tasks: Vec<String> = list(&node["tasks"]).iter().map(text).collect();
    if tasks.is_empty() { "-".into() } else { tasks.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const PLAIN: OutputStyle = OutputStyle { colour: false, width: 80 };

    fn node(name: &str, state: &str, since_ms: u64, more: &Value) -> Value {
        let mut node = json!({
            "name": name, "state": state, "since_ms": since_ms, "seen_by": [], "dc": "dc1", "rack": "a",
            "version": "1.2.0",
            "load_bytes": 190_840_832u64, "owns": 0.334, "hints": 0, "hints_to": [], "mailbox_p99_us": 812,
        });
        for (key, value) in more.as_object().unwrap() {
            node[key] = value.clone();
        }
        node
    }

    #[test]
    fn the_verdict_comes_first_and_the_next_command_last() {
        let down = json!({ "seen_by": ["n1", "n3"], "load_bytes": null, "mailbox_p99_us": null, "hints": null, "hints_to": null });
        let status = json!({
            "verdict": "degraded", "code": "K0207",
            "sentence": "every key readable and writable at QUORUM; can lose 0 more nodes",
            "nodes": [
                node("n1", "up", 100_000, &json!({ "hints": 1234, "hints_to": [{ "target": "n2", "count": 1234 }] })),
                node("n2", "down", 14_200, &down),
                node("n3", "slow", 400, &json!({ "hints": 7, "version": null, "hints_to": null })),
            ],
            "disagreements": ["n3 knows ring 4, the others ring 5"],
        });
        insta::assert_snapshot!(page(&status, PLAIN));
        assert_eq!(verdict(&status), Verdict::Degraded);
    }

    #[test]
    fn a_move_has_its_bytes_its_rate_and_the_time_left() {
        let mut task = json!({
            "kind": "transfer", "target": "n4 joins", "node": "all", "state": "running", "cause": null,
            "bytes_done": 300 << 20, "bytes_total": 900 << 20, "bytes_s": 100 << 20, "left_s": 6,
        });
        assert_eq!(moving(&task), "transfer, n4 joins: 300 MiB of 900 MiB, 100 MiB/s, 6 s left");
        [task["kind"], task["target"], task["node"], task["state"]] =
            ["restore", "a.b", "n2", "paused"].map(Value::from);
        assert_eq!(moving(&task), "restore at n2, a.b: 300 MiB of 900 MiB, paused");
    }

    #[test]
    fn a_sentence_that_names_the_nodes_is_not_said_twice() {
        let summary = "every key readable.  n2 down 14 s (seen by n1)";
        let nodes = json!([node("n1", "up", 1, &json!({})), node("n2", "down", 14_000, &json!({ "seen_by": ["n1"] }))]);
        let status = json!({ "verdict": "degraded", "sentence": summary, "nodes": nodes });
        assert_eq!(sentence(&status), summary);
    }

    #[test]
    fn a_node_that_says_nothing_of_itself_still_has_a_page() {
        let bare = json!({ "verdict": "unavailable", "sentence": "this node is starting", "nodes": [{ "name": "n1", "state": "up" }] });
        insta::assert_snapshot!(page(&bare, PLAIN));
        assert_eq!(verdict(&json!({})), Verdict::Unavailable);
    }
}
