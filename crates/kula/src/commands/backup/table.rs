//! `kula table restore` and `kula backup restore --table`.

use super::{
    archive, client, follow, outcome,
    search::{Chosen, Search},
};
use crate::{
    cli::{Global, Output, RestoreTable},
    client::{Client, Failure},
    exit::Verdict,
};
use kula_backup::{Backup, Goal, Report, TableRequest, TableRestore};
use kula_types::Name;
use serde_json::json;
use std::time::Duration;

/// The source of a restore from a store.
struct InStore<'a> {
    source: &'a Backup,
    goal: Goal,
}

pub fn from_snapshot(command: &RestoreTable, global: &Global) -> Result<Verdict, Failure> {
    let RestoreTable { name, target, snapshot, accept_loss, wait } = command;
    let mut request = TableRequest { snapshot: snapshot.clone(), ..request(name, target.as_deref(), *accept_loss)? };
    let client = client(global)?;
    let report = survey(&client, &mut request, *wait)?;
    restore(&client, &request, report, None, *wait, global)
}

pub(super) fn from_store(
    search: &Search<'_>,
    chosen: Chosen,
    request: &TableRequest,
    wait: Duration,
    global: &Global,
) -> Result<Verdict, Failure> {
    let request_for = |source: &Backup| TableRequest {
        backup: Some((search.repository.access.clone(), source.name.clone())),
        sources: Some(source.source_set()),
        ..request.clone()
    };
    let goal = chosen.goal.clone();
    let (source, report) = search.best(chosen, &|source| {
        // The nodes will refuse this source, and give the reason, unless a better one is found.
        if !request.accept_loss && !search.is_whole(source) {
            return Ok(Report::default());
        }
        let mut request = request_for(source);
        let report = survey(search.client, &mut request, wait)?;
        request.sources.iter().for_each(|sources| source.leave_out(&sources.left_out));
        Ok(report)
    })?;
    if !follow::applies_later_access(search.client)? {
        let mut masked = search.repository.later(&source)?.masked_columns(&source);
        masked.retain(|column| column.starts_with(&format!("{}.{}.", request.keyspace, request.table)));
        follow::check_later_access(false, &masked, "")?;
    }
    let least = archive::check_time(&source, &goal, request.accept_loss)?;
    let in_store = Some(InStore { source: &source, goal });
    restore(search.client, &request_for(&source), report, in_store, wait, global).map(|it| least.unwrap_or(it))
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

/// Restores a source after its verification, of which this is the `report`.
fn restore(
    client: &Client,
    request: &TableRequest,
    mut report: Report,
    in_store: Option<InStore<'_>>,
    wait: Duration,
    global: &Global,
) -> Result<Verdict, Failure> {
    outcome::of_findings(&report.findings);
    let begun: TableRestore = follow::post(client, "restore-table", &json!(request))?;
    let order = begun.order(request);
    let table = format!("{}.{}", request.keyspace, request.new_name.as_ref().unwrap_or(&request.table));
    note_definitions(&table, request, &begun);
    let same = match in_store {
        Some(InStore { goal: Goal::Backup(name), source }) if source.cut().is_some() => {
            format!(" with --backup {name} and without --accept-loss")
        }
        Some(InStore { source, .. }) => format!(" with --backup {}", source.name),
        None => String::new(),
    };
    follow::announce(order.task());
    follow::until_over(client, &order, wait).inspect_err(|_| {
        errln!("note: {table} may have only a part of the data; the same command{same} continues, and `kula explain K0762` says how to give up")
    })?;
    report.add(follow::report(client, &order));
    let TableRestore { from, other_snapshots, has_gaps, gaps, absent, unread, added_masks, views, .. } = begun;
    let cut = request.sources.as_ref().and_then(|sources| sources.cut);
    if global.output == Output::Json {
        let mut facts = outcome::facts(&report);
        let further = json!({ "table": table, "from": from, "other_snapshots": other_snapshots, "is_complete": !has_gaps, "gaps": gaps, "absent": absent });
        further.as_object().into_iter().flatten().for_each(|(key, value)| facts[key] = value.clone());
        (facts["added_masks"], facts["views"]) = (json!(added_masks), json!(views));
        facts["outran_archive"] = json!(report.outran_archive);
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
    if report.outran_archive {
        errln!(
            "WARNING: the archive may have a GAP in {table}, because its rows filled the change logs while no follower read them"
        );
        errln!("  next: start `kula backup follow` if it is down, and then run `kula backup create`");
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

/// Names what the restore has added to the schema besides the table.
fn note_definitions(table: &str, request: &TableRequest, begun: &TableRestore) {
    let TableRequest { keyspace, table: name, .. } = request;
    if !begun.added_masks.is_empty() {
        let columns = begun.added_masks.join(", ");
        errln!("note: {table} gets the masks that the source or {keyspace}.{name} has on: {}", columns.escape_debug());
    }
    if !begun.views.is_empty() {
        errln!("note: {table} is created with its materialized views. Before you can drop it, you need:");
        begun.views.iter().for_each(|view| errln!("  DROP MATERIALIZED VIEW {}.{};", in_cql(keyspace), in_cql(view)));
    }
}

fn in_cql(name: &Name) -> String {
    name.as_str().parse::<kula_values::Identifier>().map_or_else(|_| name.to_string(), |name| name.to_string())
}

/// Has the members look for damage in the source, and restricts `request` to the copies that have passed.
fn survey(client: &Client, request: &mut TableRequest, wait: Duration) -> Result<Report, Failure> {
    let asked = TableRequest { surveys: true, ..request.clone() };
    let begun: TableRestore = follow::post(client, "restore-table", &json!(asked))?;
    let mut report = follow::survey(client, &begun.order(&asked), wait)?;
    (request.snapshot, request.sources) = (begun.snapshot, begun.sources);
    request.sources.iter_mut().for_each(|sources| sources.left_out.append(&mut report.left_out));
    report.findings.extend(begun.findings);
    Ok(report)
}
