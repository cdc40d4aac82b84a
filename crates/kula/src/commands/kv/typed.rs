//! `kula get`, `update` and `history` for the keys of typed tables.

use super::{
    path_below, shown,
    summary::{explained, summary},
};
use crate::{
    cli::{Global, Keyed, Update},
    client::{Client, Failure, Response, with_query},
    exit::Verdict,
    print,
};
use kula_client::append_page;
use kula_clock::stopwatch::now;
use serde_json::Value;

/// Whether a request for `/kv` was refused because the table is typed.
pub fn is_typed(answer: &Response) -> bool {
    answer.status == 400 && answer.json("").is_ok_and(|problem| problem["code"] == "K0128")
}

/// Prints the whole value as JSON. The context in the summary is that of its last page.
pub fn get(client: &Client, keyed: &Keyed, global: &Global) -> Result<Verdict, Failure> {
    let (started, path) = (now(), path_below("/crdt", keyed)?);
    let (mut value, mut after) = (Value::Null, None::<String>);
    loop {
        let headers = [("Kula-Consistency", keyed.consistency.as_str())];
        let query = [("limit", "10000")].into_iter().chain(after.as_deref().map(|after| ("after", after)));
        let answer = client.expect("GET", &with_query(&path, query), &headers, b"")?;
        let mut page = answer.json(&client.at)?;
        append_page(&mut value, page["value"].take());
        let Some(next) = page["next"].as_str() else {
            outln!("{value}");
            errln!("{}", summary(&answer, started, global));
            explained(&answer, keyed, global);
            return Ok(Verdict::Ok);
        };
        after = Some(next.into());
    }
}

pub fn update(update: &Update, global: &Global) -> Result<Verdict, Failure> {
    let (client, started) = (Client::new(global)?, now());
    let mut headers =
        vec![("Kula-Consistency", update.keyed.consistency.as_str()), ("Content-Type", "application/json")];
    headers.extend(update.context.as_deref().map(|context| ("Kula-Context", context)));
    headers.extend(update.idempotency_key.as_deref().map(|key| ("Idempotency-Key", key)));
    let answer = client.expect("POST", &path_below("/crdt", &update.keyed)?, &headers, update.operation.as_bytes())?;
    outln!("{}", summary(&answer, started, global));
    explained(&answer, &update.keyed, global);
    Ok(Verdict::Ok)
}

/// The entries of a value as a table.
pub fn history(history: &Value) -> String {
    let text = |value: &Value| shown::readable(value.as_str().unwrap_or("?").as_bytes(), "text/plain");
    let row = |entry: &Value| {
        let written = shown::moment(entry["written"].as_str().unwrap_or_default());
        vec![text(&entry["element"]), text(&entry["node"]), written, text(&entry["entry"])]
    };
    let rows: Vec<_> = history["entries"].as_array().into_iter().flatten().map(row).collect();
    if rows.is_empty() {
        return "no entry is kept".into();
    }
    let more = if history["more"] == true { "\nand those of more elements" } else { "" };
    format!("{}{more}", print::table(&["ELEMENT", "NODE", "WRITTEN", "ENTRY"], rows))
}
