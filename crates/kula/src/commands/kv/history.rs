//! `kula history`: the versions of a key as a table.

use super::{absent, path_below, shown, summary::explained};
use crate::{
    cli::{Global, History, Output},
    client::{Client, Failure},
    exit::Verdict,
    print, streams,
};
use serde_json::Value;

/// Characters that are shown of a value.
const VALUE_WIDTH: usize = 40;
/// Stands for a node that nobody can name.
const NOBODY: &str = "?";

pub fn history(history: &History, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    let path = path_below("/v1/history", &history.keyed)?;
    let answer = client.ask("GET", &path, &[("Kula-Consistency", &history.keyed.consistency)], b"")?;
    if answer.status != 200 {
        return absent(&client, &answer, &history.keyed, global);
    }
    match global.output {
        Output::Json => {
            streams::bytes(&answer.body);
            outln!();
        }
        Output::Human => outln!("{}", page(&answer.json(&client.at)?)),
    }
    explained(&answer, &history.keyed, global);
    Ok(Verdict::Ok)
}

fn page(history: &Value) -> String {
    if history["entries"].is_array() {
        return super::typed::history(history);
    }
    let mut lines = Vec::new();
    let versions = shown::by_age(&history["versions"]);
    if versions.is_empty() {
        lines.push("no version is kept".to_string());
    } else {
        let rows = versions.iter().enumerate().map(|(index, version)| row(index + 1, version)).collect();
        lines.push(print::table(&["VERSION", "NODE", "COUNTER", "WRITTEN", "SIZE", "VALUE"], rows));
    }
    if let Some(more) = history["more"].as_u64().filter(|&more| more > 0) {
        lines.push(format!("and {more} more, which are shown once these are merged"));
    }
    let replaced = history["replaced"].as_array().map(|runs| {
        let mut runs: Vec<&Value> = runs.iter().collect();
        runs.sort_by_key(|run| (node(run), run["to"].as_u64()));
        runs.into_iter().map(run).collect::<Vec<String>>()
    });
    lines.extend(match &replaced {
        None => Some("the last writer wins: values of before are forgotten".to_string()),
        Some(runs) if runs.is_empty() => None,
        Some(runs) => Some(format!("replaced: {}", runs.join(", "))),
    });
    let is_nameless = |of: &Value| of["node"].is_null();
    if versions.iter().copied().chain(history["replaced"].as_array().into_iter().flatten()).any(is_nameless) {
        lines.push(format!("{NOBODY}: a node that has left, or a write from before nodes were named"));
    }
    lines.extend(history["deleted"].as_str().map(|time| format!("last deleted: {}", shown::moment(time))));
    lines.join("\n")
}

fn row(number: usize, version: &Value) -> Vec<String> {
    let value = shown::value(version);
    let text = shown::readable(&value, version["content_type"].as_str().unwrap_or_default());
    vec![
        number.to_string(),
        node(version),
        version["counter"].to_string(),
        shown::moment(version["written"].as_str().unwrap_or_default()),
        print::bytes(u64::try_from(value.len()).unwrap_or(u64::MAX)),
        beginning(&text),
    ]
}

/// `n1 up to 7`.
fn run(run: &Value) -> String {
    format!("{} up to {}", node(run), run["to"])
}

fn node(of: &Value) -> String {
    of["node"].as_str().unwrap_or(NOBODY).to_string()
}

/// The first line of a text, or what fits of it.
fn beginning(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default();
    let shown: String = line.chars().take(VALUE_WIDTH).collect();
    if shown.len() < text.trim_end().len() { format!("{shown} …") } else { shown }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::{Engine, engine::general_purpose::STANDARD};
    use serde_json::json;

    #[test]
    fn versions_are_told_with_their_nodes_and_what_was_replaced() {
        let version = |node: Option<&str>, counter: u64, text: &str, second: u64| {
            json!({ "node": node, "counter": counter, "value": STANDARD.encode(text), "content_type": "text/plain",
                "dot": "ab:1", "written": format!("2026-11-03T07:40:{second}.345678Z") })
        };
        let run = |node: Option<&str>, to: u64| json!({ "node": node, "actor": "ab", "after": 0, "to": to });
        let siblings = json!({ "more": 1, "replaced": [run(Some("n1"), 7), run(None, 2)], "versions": [
            version(None, 9, "milk\neggs", 14), version(Some("n2"), 1205, "D3", 12), version(Some("n3"), 4, &"x".repeat(50), 13),
        ]});
        let lww = json!({ "more": 0, "replaced": null, "deleted": "2026-11-03T07:40:11Z", "versions": [version(Some("n1"), 3, "", 12)] });
        let gone = json!({ "more": 0, "replaced": [run(Some("n1"), 8)], "versions": [] });
        insta::assert_snapshot!([siblings, lww, gone].map(|history| page(&history)).join("\n\n"));
    }
}
