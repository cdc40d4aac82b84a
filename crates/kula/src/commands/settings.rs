//! `kula config set`, `unset` and `show --running`: the settings in force in a cluster.

pub(super) mod sizes;

use super::{
    admin::{confirm, shown},
    queries::{report_missing, text},
    tasks::list,
};
use crate::{
    cli::{ConfigSet, ConfigUnset, Global, OnNodes, Output},
    client::{Client, Failure},
    exit::Verdict,
    print,
};
use kula_operator::codes;
use serde_json::{Map, Value, json};
use std::time::Duration;

const ROUTE: &str = "/v1/cluster/config";
/// Time beyond `--timeout` for a change, whose node may wait for a frozen member and for its own disk.
const CHANGE_TIME: Duration = Duration::from_secs(6);
/// The settings of which a lower value deletes data, each with that data.
const RETENTIONS: [(&str, &str); 3] = [
    ("changes.keep", "older change logs"),
    ("changes.total", "older change logs (0 does not lift the bound)"),
    ("storage.auto_snapshot", "older snapshots of dropped and truncated tables"),
];
/// Names of nodes in one line. A cluster may have hundreds.
const NAMES_MAX: usize = 8;

pub fn set(ConfigSet { settings, on }: &ConfigSet, global: &Global) -> Result<Verdict, Failure> {
    let mut values = Map::new();
    for (key, value) in settings {
        if values.insert(key.clone(), json!(value)).is_some() {
            return Err(Failure::Usage(format!("{key:?} is named twice")));
        }
    }
    check_tables(settings, global)?;
    let verdict = change(json!({ "set": values }), on, global)?;
    for doubt in settings.iter().filter_map(|(key, value)| kula_node::config::doubt_about(key, value)) {
        errln!("warning: {doubt}");
    }
    Ok(verdict)
}

/// Refuses a setting that names a table which does not exist: a misspelt entry would block nothing.
fn check_tables(settings: &[(String, String)], global: &Global) -> Result<(), Failure> {
    let (client, missing) = (Client::new(global)?, [codes::NO_SUCH_KEYSPACE.code, codes::NO_SUCH_TABLE.code]);
    for (key, value) in settings {
        for (keyspace, table) in kula_node::config::tables_named_by(key, value) {
            match client.get_json(&format!("/v1/keyspaces/{keyspace}/tables/{table}")) {
                Err(failure) if failure.code().is_some_and(|code| missing.contains(&code)) => {
                    return Err(Failure::Usage(format!("{key} names {keyspace}.{table}, which does not exist")));
                }
                found => drop(found?),
            }
        }
    }
    Ok(())
}

pub fn unset(ConfigUnset { keys, on }: &ConfigUnset, global: &Global) -> Result<Verdict, Failure> {
    change(json!({ "unset": keys }), on, global)
}

fn change(mut command: Value, OnNodes { nodes }: &OnNodes, global: &Global) -> Result<Verdict, Failure> {
    if !nodes.is_empty() {
        command["nodes"] = json!(nodes);
    }
    let is_named = |key: &str| command["set"].get(key).is_some() || list(&command["unset"]).iter().any(|it| it == key);
    for (key, data) in RETENTIONS.into_iter().filter(|(key, _)| is_named(key)) {
        confirm(global, &format!("a lower {key} deletes {data} at once; change it"))?;
    }
    let Client { at, credentials, .. } = Client::new(global)?;
    let client = Client::with_deadline(&at, global.timeout, CHANGE_TIME, credentials);
    let spread = client.post_json(ROUTE, &command)?;
    shown(global, &spread, || page_of_change(&spread));
    // The value to which a node returns is its own, or that for all nodes.
    if global.output == Output::Human
        && command["unset"].is_array()
        && let Ok(mut all) = client.get_json(ROUTE)
    {
        let is_named = |setting: &&Value| spread["settings"].get(text(&setting["key"])).is_some();
        all["settings"] = list(&all["settings"]).iter().filter(is_named).cloned().collect();
        outln!("\n{}", page_of_settings(&all));
    }
    let is_done = ["unconfirmed", "not_stored"].iter().all(|kind| list(&spread[kind]).is_empty());
    Ok(if is_done { Verdict::Ok } else { Verdict::Degraded })
}

fn page_of_change(spread: &Value) -> String {
    let edit = |(key, value): (&String, &Value)| match value.as_str() {
        Some(value) => format!("{key}={value}"),
        None => format!("{key} is unset"),
    };
    let mut lines = Vec::from_iter(spread["settings"].as_object().into_iter().flatten().map(edit));
    let all: usize = ["confirmed", "away", "unconfirmed"].iter().map(|kind| list(&spread[kind]).len()).sum();
    lines.push(format!("in force on {} of {all} nodes", list(&spread["confirmed"]).len()));
    let remarks = [
        ("away", "down or out of reach, and will learn it on return"),
        ("unconfirmed", "no answer in time, so the outcome is unknown; the change keeps spreading"),
        ("not_stored", "in force, but not on disk yet; the node keeps trying to store it"),
    ];
    for (kind, remark) in remarks.into_iter().filter(|(kind, _)| !list(&spread[kind]).is_empty()) {
        lines.push(format!("  {}: {remark}", names(&spread[kind])));
    }
    lines.join("\n")
}

pub fn show(global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    let all = client.get_json(ROUTE)?;
    let keys = |title: &str, is_listed: fn(&&Value) -> bool| {
        let keys = Vec::from_iter(list(&all["settings"]).iter().filter(is_listed).map(|it| text(&it["key"])));
        if keys.is_empty() { String::new() } else { format!("\n{title}: {}", keys.join(", ")) }
    };
    let changed =
        keys("changed at run time", |it| ["cluster", "node", "runtime"].iter().any(|origin| it["origin"] == *origin));
    let differing = keys("nodes differ in", |it| !list(&it["elsewhere"]).is_empty());
    shown(global, &all["settings"], || page_of_settings(&all) + &changed + &differing);
    Ok(report_missing(&all, "the comparison lacks"))
}

fn page_of_settings(all: &Value) -> String {
    let row = |setting: &Value| {
        let value = |it: &Value| sizes::shown_value(&text(&setting["key"]), &text(&it["value"]));
        let other = |it: &Value| format!("{} on {} ({})", value(it), names(&it["nodes"]), text(&it["origin"]));
        let elsewhere = Vec::from_iter(list(&setting["elsewhere"]).iter().map(other)).join("\n");
        vec![text(&setting["key"]), value(setting), text(&setting["origin"]), elsewhere]
    };
    let value = all["node"].as_str().map_or("VALUE".into(), |node| format!("VALUE ON {node}"));
    print::table(&["KEY", &value, "FROM", "DIFFERS"], list(&all["settings"]).iter().map(row).collect())
}

fn names(nodes: &Value) -> String {
    let first = Vec::from_iter(list(nodes).iter().take(NAMES_MAX).map(text)).join(", ");
    match list(nodes).len().saturating_sub(NAMES_MAX) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
