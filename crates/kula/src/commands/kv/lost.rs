//! `kula lost`: the writes that last-writer-wins destroyed.

use super::shown::moment;
use crate::{
    cli::{Global, Lost, Output},
    client::{Client, Failure, with_query},
    exit::Verdict,
    print, streams,
};
use serde_json::Value;

/// Lost writes that a person sees one by one.
const SHOWN_MAX: usize = 10;

pub fn lost(lost: &Lost, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    let path = with_query("/v1/lost", lost.table.as_deref().map(|table| ("table", table)));
    let answer = client.expect("GET", &path, &[], b"")?;
    match global.output {
        Output::Json => {
            streams::bytes(&answer.body);
            outln!();
        }
        Output::Human => outln!("{}", page(&answer.json(&client.at)?)),
    }
    Ok(Verdict::Ok)
}

fn page(answer: &Value) -> String {
    let list = |name: &str| answer[name].as_array().cloned().unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or("?").to_string();
    let count = |table: &Value| ["overwritten", "outranked", "blind"].map(|kind| table[kind].as_u64().unwrap_or(0));
    let tables = list("tables");
    let total: u64 = tables.iter().flat_map(count).sum();
    let since = answer["since"].as_str().map(moment).unwrap_or_default();
    let mut lines = vec![match total {
        0 => format!("no write was lost since {since}"),
        1 => format!("1 write was lost since {since}"),
        _ => format!("{total} writes were lost since {since}"),
    }];
    if total > 0 {
        let row = |table: &Value| {
            let [overwritten, outranked, blind] = count(table);
            let counts = [overwritten + outranked + blind, overwritten, outranked, blind];
            std::iter::once(text(&table["table"])).chain(counts.map(|count| count.to_string())).collect()
        };
        let header = ["TABLE", "LOST", "OVERWRITTEN", "OUTRANKED", "BLIND"];
        lines.push(print::table(&header, tables.iter().map(row).collect()));
        let version = |version: &Value| {
            let by = if version["is_delete"] == true { "a delete".into() } else { text(&version["node"]) };
            vec![moment(&text(&version["written"])), by]
        };
        let row = |lost: &Value| {
            let key = lost["key"].as_str().or(lost["key_base64url"].as_str()).unwrap_or_default();
            let mut row = vec![text(&lost["table"]), key.escape_debug().to_string(), text(&lost["kind"])];
            row.extend(version(&lost["lost"]).into_iter().chain(version(&lost["winner"])));
            row
        };
        let last: Vec<Vec<String>> = list("last").iter().take(SHOWN_MAX).map(row).collect();
        if !last.is_empty() {
            lines.push("\nthe last ones:".into());
            lines.push(print::table(&["TABLE", "KEY", "WHY", "WRITTEN", "BY", "LOST TO", "BY"], last));
        }
    }
    let silent: Vec<String> = list("silent").iter().map(text).collect();
    if !silent.is_empty() {
        lines.push(format!("without what these nodes counted, which did not answer: {}", silent.join(", ")));
    }
    if let Some(unchecked) = answer["unchecked"].as_u64().filter(|&unchecked| unchecked > 0) {
        lines.push(format!("{unchecked} more writes came too fast to look at what they replaced"));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn lost_writes_are_told_by_table_and_the_last_one_by_one() {
        let version = |node: Option<&str>, second: u64| json!({ "node": node, "written": format!("2026-11-03T07:40:{second}.345678Z"), "is_delete": node.is_none() });
        let some = json!({
            "tables": [
                { "table": "shop.last", "overwritten": 1, "outranked": 0, "blind": 40 },
                { "table": "shop.orders", "overwritten": 0, "outranked": 2, "blind": 0 },
            ],
            "last": [
                { "table": "shop.last", "key": "7\n", "kind": "overwritten", "lost": version(Some("n1"), 12), "winner": version(Some("n2"), 13) },
                { "table": "shop.orders", "key_base64url": "_wA", "kind": "outranked", "lost": version(Some("n3"), 11), "winner": version(None, 14) },
            ],
            "unchecked": 12, "silent": ["n2"], "since": "2026-11-03T07:00:00Z",
        });
        let none = json!({ "tables": [], "last": [], "unchecked": 0, "silent": [], "since": "2026-11-03T07:00:00Z" });
        insta::assert_snapshot!([some, none].map(|answer| page(&answer)).join("\n\n"));
    }
}
