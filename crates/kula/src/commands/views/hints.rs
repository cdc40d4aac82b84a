//! `kula hints`: the writes that a node keeps for others that missed them.

use super::{OutputStyle, list, text};
use crate::{
    cli::Global,
    client::{Client, Failure},
    exit::Verdict,
    print,
};
use kula_types::span::in_words;
use serde_json::Value;

pub fn page(hints: &Value, _look: OutputStyle) -> String {
    let all = list(&hints["hints"]);
    if all.is_empty() {
        return "no hints: this node owes no other node a write".into();
    }
    let row = |hint: &Value| {
        let mark = if hint["has_guests"] == true { "*" } else { "" };
        vec![
            text(&hint["target"]),
            format!("{}{mark}", text(&hint["count"])),
            hint["bytes"].as_u64().map_or("-".into(), print::bytes),
            hint["oldest_ms"].as_u64().map_or("-".into(), |millis| in_words(millis, " ")),
            hint["not_kept"].as_u64().filter(|&count| count > 0).map_or("-".into(), |count| count.to_string()),
        ]
    };
    let table = print::table(&["TARGET", "HINTS", "BYTES", "OLDEST", "NOT KEPT"], all.iter().map(row).collect());
    let wait = if hints["total"] == 1 { "hint waits" } else { "hints wait" };
    let mut page = format!("{} {wait} on this node for nodes that missed a write\n{table}", hints["total"]);
    if all.iter().any(|hint| hint["has_guests"] == true) {
        page.push_str("\n*: this node may have the last copy of some; keep its disk until they are delivered");
    }
    if all.iter().any(|hint| hint["not_kept"].as_u64().unwrap_or(0) > 0) {
        page.push_str("\nnot kept: the node lacks those writes until it is healed; how: kula explain K0210");
    }
    page
}

/// Tells the cluster that `node` has received by another way the writes for which no hint could be kept.
pub fn healed(node: &str, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    let node = percent_encoding::utf8_percent_encode(node, percent_encoding::NON_ALPHANUMERIC);
    client.expect("DELETE", &format!("/v1/hints/{node}/not_kept"), &[], b"")?;
    Ok(Verdict::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn hints_are_listed_by_the_node_they_are_for() {
        let output_style = OutputStyle { colour: false, width: 80 };
        assert_eq!(
            page(&json!({ "hints": [], "total": 0 }), output_style),
            "no hints: this node owes no other node a write"
        );
        let hints = json!({ "total": 1207, "hints": [
            { "target": "n2", "count": 1200, "bytes": 1_300_000, "oldest_ms": 15_000, "not_kept": 0 },
            { "target": "n3", "count": 7, "bytes": 900, "oldest_ms": 7_260_000, "not_kept": 12, "has_guests": true },
        ]});
        insta::assert_snapshot!(page(&hints, output_style));
    }
}
