//! `kula keyspace` and `kula table`.

mod table_page;

use crate::{
    cli::{Global, Keyspace, Output, Table, TableOption},
    client::{Client, Failure, JSON},
    exit::Verdict,
    print,
};
use kula_schema::ShownName;
use kula_types::{Name, NameError};
use serde_json::{Value, json};
use std::{io::IsTerminal, str::FromStr};

pub fn keyspace(command: &Keyspace, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    match command {
        Keyspace::Create { name, settings } => {
            let mut wanted = json!(settings);
            wanted["name"] = name.as_str().into();
            client.expect("POST", "/v1/keyspaces", JSON, wanted.to_string().as_bytes())?;
            outln!("created keyspace {name}");
        }
        Keyspace::Alter { name, settings } => {
            let wanted = json!(settings);
            if wanted.as_object().is_none_or(serde_json::Map::is_empty) {
                return Err(Failure::Usage("name the settings to change, as in --read-repair background".into()));
            }
            let (wanted, wanted_copies) = (wanted.to_string(), settings.rf.is_some());
            let altered = client.expect("PATCH", &keyspace_path(name)?, JSON, wanted.as_bytes())?.json(&client.at)?;
            shown(global, &altered, || keyspace_table(std::slice::from_ref(&altered)));
            if wanted_copies && altered["rf_planned"] != Value::Null {
                errln!("data must move for other copies, so this is planned: kula plan show, then kula plan commit");
            }
        }
        Keyspace::Drop { name } => {
            let path = keyspace_path(name)?;
            confirm(global, &format!("drop keyspace {name}, its tables and their data"))?;
            remove(&client, &path)?;
            outln!("dropped keyspace {name}");
        }
        Keyspace::List => {
            let all = keyspaces(&client)?;
            shown(global, &all, || keyspace_table(list(&all)));
        }
        Keyspace::Show { name } => {
            let keyspace = client.expect("GET", &keyspace_path(name)?, &[], b"")?.json(&client.at)?;
            shown(global, &keyspace, || {
                let tables = print::table(&["TABLE", "KIND", "OPTIONS", "ID"], tables_of(&keyspace));
                let settings = keyspace_table(std::slice::from_ref(&keyspace));
                format!("{settings}\n\nstrategy: {}\n\n{tables}", strategy(&keyspace))
            });
        }
    }
    Ok(Verdict::Ok)
}

/// Drops a keyspace or a table, and passes the node's warning on.
fn remove(client: &Client, path: &str) -> Result<(), Failure> {
    let answer = client.expect("DELETE", path, &[], b"")?;
    answer.header("Kula-Warning").into_iter().for_each(|warning| errln!("warning: {warning}"));
    Ok(())
}

pub fn table(command: &Table, global: &Global) -> Result<Verdict, Failure> {
    let client = Client::new(global)?;
    match command {
        Table::Create { name, causal, lww: _, ty, options } => {
            let (keyspace, table) = split(name)?;
            let kind = ty.as_deref().unwrap_or(if *causal { "causal" } else { "lww" });
            let wanted = json!({ "name": table, "kind": kind, "options": object(options) });
            client.expect("POST", &format!("/v1/keyspaces/{keyspace}/tables"), JSON, wanted.to_string().as_bytes())?;
            outln!("created table {name}");
        }
        Table::Alter { name, options } => {
            let path = table_path(name)?;
            let altered = client.expect("PATCH", &path, JSON, object(options).to_string().as_bytes())?;
            let altered = altered.json(&client.at)?;
            // The answer has the grace among the options of CQL, which are too many to show.
            let grace = object(options)["gc_grace_seconds"].as_str().map(|it| format!(" gc_grace_seconds={it}"));
            let grace = grace.unwrap_or_default();
            shown(global, &altered, || format!("altered table {name}: {}{grace}", words(&altered["options"])));
        }
        Table::Restore(command) => return super::backup::table::from_snapshot(command, global),
        Table::Drop { name } => {
            let path = table_path(name)?;
            confirm(global, &format!("drop table {name} and its data"))?;
            remove(&client, &path)?;
            outln!("dropped table {name}");
        }
        Table::Stats { name } => {
            let query = name.as_deref().map(|name| table_path(name).map(|_| format!("?table={name}"))).transpose()?;
            let usage =
                client.expect("GET", &format!("/v1/usage{}", query.unwrap_or_default()), &[], b"")?.json(&client.at)?;
            let strange = |error: serde_json::Error| Failure::Strange { at: client.at.clone(), why: error.to_string() };
            let view = serde_json::from_value(usage.clone()).map_err(strange)?;
            shown(global, &usage, || super::table_stats::page(&view, name.is_some()));
        }
        Table::List => {
            let all = keyspaces(&client)?;
            let rows = list(&all).iter().flat_map(tables_of).collect();
            shown(global, &all, || print::table(&["TABLE", "KIND", "OPTIONS", "ID"], rows));
        }
        Table::Show { name } => {
            let mut found = client.expect("GET", &table_path(name)?, &[], b"")?.json(&client.at)?;
            if let Some(staleness) = staleness(&client, name)? {
                found["staleness"] = staleness;
            }
            if global.output == Output::Human && std::io::stdout().is_terminal() {
                outln!("{}", table_page::page(&found));
            } else {
                outln!("{}", serde_json::to_string_pretty(&found).unwrap_or_default());
            }
        }
    }
    Ok(Verdict::Ok)
}

/// Every role may read a definition, but the metrics need MONITOR. A role without it gets the table without this figure.
fn staleness(client: &Client, table: &str) -> Result<Option<Value>, Failure> {
    let metrics = client.ask("GET", "/metrics", &[], b"")?;
    match metrics.status {
        403 => Ok(None),
        400.. => Err(client.problem(&metrics)),
        _ => Ok(super::staleness::of(&String::from_utf8_lossy(&metrics.body), table)),
    }
}

/// Asks the person at a terminal, unless `--yes` was given. A script has thought about it.
pub(super) fn confirm(global: &Global, what: &str) -> Result<(), Failure> {
    if !asks(global) {
        return Ok(());
    }
    errln!("{what}? [y/N]");
    let mut answer = String::new();
    let is_read = std::io::stdin().read_line(&mut answer).is_ok();
    let is_yes = is_read && matches!(answer.trim(), "y" | "Y" | "yes");
    if is_yes { Ok(()) } else { Err(Failure::Usage("nothing was changed".into())) }
}

/// Whether `confirm` asks a person.
pub(super) fn asks(global: &Global) -> bool {
    !global.yes && std::io::stdin().is_terminal()
}

fn keyspace_path(name: &str) -> Result<String, Failure> {
    checked::<Name>(name)?;
    Ok(format!("/v1/keyspaces/{name}"))
}

/// The path of a table's change feed.
pub(super) fn changes_path(name: &str) -> Result<String, Failure> {
    split_as::<ShownName>(name).map(|(keyspace, table)| format!("/changes/{keyspace}/{table}"))
}

fn table_path(name: &str) -> Result<String, Failure> {
    let (keyspace, table) = split_as::<ShownName>(name)?;
    Ok(format!("/v1/keyspaces/{keyspace}/tables/{table}"))
}

/// Options as the node takes them. The last value of an option counts.
fn object(options: &[TableOption]) -> Value {
    options.iter().map(|option| (option.name.clone(), Value::from(option.value.as_str()))).collect()
}

/// An object of options as the command line takes them.
fn words(options: &Value) -> String {
    let options = options.as_object().into_iter().flatten();
    options.map(|(name, value)| format!("{name}={}", value.as_str().unwrap_or_default())).collect::<Vec<_>>().join(" ")
}

/// `keyspace.table` in its two names.
pub fn split(name: &str) -> Result<(&str, &str), Failure> {
    split_as::<Name>(name)
}

/// As `split`, for a table whose name must be a `T`.
fn split_as<T: FromStr<Err = NameError>>(name: &str) -> Result<(&str, &str), Failure> {
    let refuse = || Failure::Usage(format!("a table is named KEYSPACE.TABLE, as in kv.default, not {name:?}"));
    let (keyspace, table) = name.split_once('.').ok_or_else(refuse)?;
    checked::<Name>(keyspace)?;
    checked::<T>(table)?;
    Ok((keyspace, table))
}

fn checked<T: FromStr<Err = NameError>>(name: &str) -> Result<(), Failure> {
    name.parse::<T>().map(drop).map_err(|error| Failure::Usage(format!("{name:?}: {error}")))
}

fn keyspaces(client: &Client) -> Result<Value, Failure> {
    client.expect("GET", "/v1/keyspaces", &[], b"")?.json(&client.at)
}

fn list(all: &Value) -> &[Value] {
    all["keyspaces"].as_array().map_or(&[], Vec::as_slice)
}

fn keyspace_table(keyspaces: &[Value]) -> String {
    let head = ["KEYSPACE", "RF", "MODE", "READ REPAIR", "HINTED HAND-OFF", "ANTI-ENTROPY", "TABLES"];
    print::table(&head, keyspaces.iter().map(settings).collect())
}

fn settings(keyspace: &Value) -> Vec<String> {
    let tables = keyspace["tables"].as_array().map_or(0, Vec::len);
    let text = |key: &str| match &keyspace[key] {
        Value::String(text) => text.clone(),
        Value::Bool(is_on) => if *is_on { "on" } else { "off" }.into(),
        other => other.to_string(),
    };
    let copies = match &keyspace["rf_planned"] {
        Value::Null => copies(&keyspace["rf"]),
        planned => format!("{}, planned {}", copies(&keyspace["rf"]), copies(planned)),
    };
    let shown = ["mode", "read_repair", "hinted_handoff", "anti_entropy"].into_iter().map(text);
    [text("name"), copies].into_iter().chain(shown).chain([tables.to_string()]).collect()
}

/// The class of the replication, and the planned one if that is another.
fn strategy(keyspace: &Value) -> String {
    let present = keyspace["strategy"].as_str().unwrap_or("unknown");
    match keyspace["strategy_planned"].as_str() {
        Some(planned) if planned != present => format!("{present}, planned {planned}"),
        Some(_) | None => present.into(),
    }
}

/// Copies as `--rf` takes them: `3` or `dc1=3,dc2=2`.
fn copies(rf: &Value) -> String {
    let Some(by_dc) = rf.as_object() else { return rf.to_string() };
    by_dc.iter().map(|(dc, rf)| format!("{dc}={rf}")).collect::<Vec<_>>().join(",")
}

fn tables_of(keyspace: &Value) -> Vec<Vec<String>> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_string();
    let row = |table: &Value| {
        let name = format!("{}.{}", text(&keyspace["name"]), text(&table["name"]));
        vec![name, text(&table["kind"]), words(&table["options"]), text(&table["id"])]
    };
    keyspace["tables"].as_array().map_or(Vec::new(), |tables| tables.iter().map(row).collect())
}

pub(super) fn shown(global: &Global, value: &Value, human: impl FnOnce() -> String) {
    match global.output {
        Output::Json => outln!("{value}"),
        Output::Human => outln!("{}", human()),
    }
}
