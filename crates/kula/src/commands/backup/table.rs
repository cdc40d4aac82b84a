//! `kula table restore` and `kula backup restore --table`.

use super::{client, follow};
use crate::{
    cli::{Global, Output, RestoreTable},
    client::{Client, Failure},
    exit::Verdict,
};
use kula_backup::{TableRequest, TableRestore};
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
    })
}

pub(super) fn restore(
    client: &Client,
    request: &TableRequest,
    wait: Duration,
    global: &Global,
) -> Result<Verdict, Failure> {
    let begun: TableRestore = follow::post(client, "restore-table", &json!(request))?;
    let (order, TableRestore { from, other_snapshots, has_gaps, .. }) = (begun.order(request), begun);
    let table = format!("{}.{}", request.keyspace, request.new_name.as_ref().unwrap_or(&request.table));
    follow::announce(order.task());
    follow::until_over(client, &order, wait).inspect_err(|_| {
        errln!("note: {table} has only a part of the data; the same command continues, and `kula explain K0762` says how to give up")
    })?;
    match global.output {
        Output::Json => outln!(
            "{}",
            json!({ "table": table, "from": from, "other_snapshots": other_snapshots, "is_complete": !has_gaps })
        ),
        Output::Human => outln!("restored {table} from {from}"),
    }
    if let Some(latest) = other_snapshots.first() {
        errln!(
            "note: other snapshots of the table: {}; --snapshot {latest} restores the latest of them",
            other_snapshots.len()
        );
    }
    if has_gaps {
        errln!("note: {from} may lack acknowledged writes");
    }
    Ok(if has_gaps { Verdict::Degraded } else { Verdict::Ok })
}
