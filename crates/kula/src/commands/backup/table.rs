//! `kula table restore` and `kula backup restore --table`.

use super::{client, follow, outcome};
use crate::{
    cli::{Global, Output, RestoreTable},
    client::{Client, Failure},
    exit::Verdict,
};
use kula_backup::{Report, TableRequest, TableRestore};
use kula_types::Name;
use serde_json::json;
use std::time::Duration;

pub fn from_snapshot(command: &RestoreTable, global: &Global) -> Result<Verdict, Failure> {
    let RestoreTable { name, target, snapshot, accept_loss, wait } = command;
    let request = TableRequest { snapshot: snapshot.clone(), ..request(name, target.as_deref(), *accept_loss)? };
    restore(&client(global)?, &request, *wait, global)
}

pub(super) fn request(name: &str, target: Option<&str>, accept_loss: bool) -> Result<TableRequest, Failure> {
    let parsed = |name: &str| name.parse::<Name>().map_err(|error| Failure::Usage(error.to_string()));
    let (keyspace, table) =
        name.split_once('.').ok_or_else(|| Failure::Usage(format!("{name:?} is not of the form KEYSPACE.TABLE")))?;
    let new_name = match target.map(|target| target.split_once('.').unwrap_or((keyspace, target))) {
        Some((other, _)) if other != keyspace => {
            return Err(Failure::Usage(format!("--as takes a name in the table's keyspace, {keyspace}")));
        }
        named => named.map(|(_, name)| parsed(name)).transpose()?,
    };
    Ok(TableRequest {
        keyspace: parsed(keyspace)?,
        table: parsed(table)?,
        new_name,
        backup: None,
        snapshot: None,
        accept_loss,
        surveys: false,
        sources: None,
    })
}

pub(super) fn restore(
    client: &Client,
    request: &TableRequest,
    wait: Duration,
    global: &Global,
) -> Result<Verdict, Failure> {
    let (mut request, mut report) = (request.clone(), Report::default());
    if follow::cluster_format(client)? >= follow::SOURCES_FROM_FORMAT {
        report = survey(client, &mut request, wait)?;
    }
    let begun: TableRestore = follow::post(client, "restore-table", &json!(request))?;
    let order = begun.order(&request);
    let table = format!("{}.{}", request.keyspace, request.new_name.as_ref().unwrap_or(&request.table));
    follow::announce(order.task());
    follow::until_over(client, &order, wait).inspect_err(|_| {
        let same = request.backup.as_ref().map(|(_, name)| format!(" with --backup {name}")).unwrap_or_default();
        errln!("note: {table} may have only a part of the data; the same command{same} continues, and `kula explain K0762` says how to give up")
    })?;
    report.add(follow::report(client, &order));
    let TableRestore { from, other_snapshots, has_gaps, gaps, absent, unread, .. } = begun;
    let cut = request.sources.as_ref().and_then(|sources| sources.cut);
    if global.output == Output::Json {
        let mut facts = outcome::facts(&report);
        let further = json!({ "table": table, "from": from, "other_snapshots": other_snapshots, "is_complete": !has_gaps, "gaps": gaps, "absent": absent });
        further.as_object().into_iter().flatten().for_each(|(key, value)| facts[key] = value.clone());
        outcome::add_times(cut, &mut facts);
        outln!("{facts}");
    } else {
        outln!("restored {table} from {from} ({})", outcome::amount(&report));
        outcome::of_cut(cut, &gaps);
        outcome::of_gaps(&gaps, "all that could be read is restored");
    }
    if has_gaps {
        errln!("note: {from} may lack acknowledged writes");
    } else {
        outcome::of_unread(&unread);
    }
    if !absent.is_empty() {
        errln!(
            "note: {} took no part, and will copy any ranges of the table from the other replicas",
            absent.join(" and ").escape_debug()
        );
    }
    let is_nothing = outcome::warn_if_nothing(&report, &from);
    if let Some(latest) = other_snapshots.first().filter(|_| is_nothing || request.backup.is_none()) {
        errln!(
            "note: {}snapshots with data of the table: {}; `kula table restore {}.{} --snapshot {latest}` restores the latest of them",
            if request.backup.is_none() { "other " } else { "" },
            other_snapshots.len(),
            request.keyspace,
            request.table
        );
    }
    Ok(if has_gaps { Verdict::Degraded } else { Verdict::Ok })
}

/// Has the members look for damage in the source, and restricts `request` to the copies that have passed.
fn survey(client: &Client, request: &mut TableRequest, wait: Duration) -> Result<Report, Failure> {
    let asked = TableRequest { surveys: true, ..request.clone() };
    let begun: TableRestore = follow::post(client, "restore-table", &json!(asked))?;
    let mut report = follow::survey(client, &begun.order(&asked), wait)?;
    (request.snapshot, request.sources) = (begun.snapshot, begun.sources);
    request.sources.iter_mut().for_each(|sources| sources.left_out.append(&mut report.left_out));
    report.findings.extend(begun.findings);
    outcome::of_findings(&report.findings);
    Ok(report)
}
