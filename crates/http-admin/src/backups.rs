//! Routes that start backups and restores.
//!
//! These routes need a superuser. A backup sends all data and password hashes to a place that the caller chooses, under the
//! caller's key, and a restore can create superusers.

use actix_web::HttpResponse;
use kula_access::Resource;
use kula_access_log::Use;
use kula_backup::{AnyOrder, Assignment, BackupName, SourceSet, Started, StoreAccess, TableRequest};
use kula_http::{
    command::{describe, read_order},
    front::Front,
    problem::Problem,
    request::Request,
};
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Create {
    store: StoreAccess,
    /// Without effect. The command of the last release sends it.
    #[serde(default, rename = "new_cluster")]
    _new_cluster: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Restore {
    store: StoreAccess,
    backup: BackupName,
    #[serde(default)]
    sources: Option<SourceSet>,
}

pub(crate) async fn create(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let Create { store, .. } = read_order(front, &mut request, "store").await?;
    describe(&request, format!("BACKUP TO {}", store.location.url));
    request.record(front, Use::Read, &[Resource::AllKeyspaces])?;
    Ok(HttpResponse::Accepted().json(front.backups.create(store).await?))
}

pub(crate) async fn restore(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let Restore { store, backup, sources } = read_order(front, &mut request, "store and backup").await?;
    describe(&request, format!("RESTORE {backup}{} FROM {}", until(sources.as_ref()), store.location.url));
    request.record(front, Use::Write, &[Resource::AllKeyspaces])?;
    Ok(HttpResponse::Accepted().json(front.backups.restore_from(store, backup, sources).await?))
}

pub(crate) async fn resume(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let order: AnyOrder = read_order(front, &mut request, "store and job").await?;
    describe(&request, format!("RESUME {} WITH {}", order.task(), order.source()));
    request.record(front, Use::ReadWrite, &[Resource::AllKeyspaces])?;
    front.backups.send(&order).await?;
    Ok(match order {
        AnyOrder::Whole(order) => HttpResponse::Accepted().json(order.job),
        AnyOrder::Assignment(Assignment { task, members, .. }) => {
            HttpResponse::Accepted().json(Started { task, members })
        }
    })
}

pub(crate) async fn verify(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let Restore { store, backup, sources } = read_order(front, &mut request, "store and backup").await?;
    describe(&request, format!("VERIFY {backup} FROM {}", store.location.url));
    let started = match sources {
        Some(sources) => front.backups.survey(store, backup, sources).await,
        None => front.backups.verify(store, backup).await,
    };
    Ok(HttpResponse::Accepted().json(started?))
}

pub(crate) async fn report(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let started: Started = read_order(front, &mut request, "task and members").await?;
    describe(&request, format!("REPORT {}", started.task));
    Ok(HttpResponse::Ok().json(front.backups.report(&started).await?))
}

pub(crate) async fn restore_table(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let asked: TableRequest = read_order(front, &mut request, "keyspace and table").await?;
    let from = asked
        .backup
        .as_ref()
        .map(|(store, backup)| format!(" FROM {backup}{} IN {}", until(asked.sources.as_ref()), store.location.url));
    let TableRequest { keyspace, table, new_name, .. } = &asked;
    let name = new_name.as_ref().unwrap_or(table);
    let verb = if asked.surveys { "VERIFY" } else { "RESTORE" };
    describe(&request, format!("{verb} TABLE {keyspace}.{table} AS {name}{}", from.unwrap_or_default()));
    // The copy shows the source's rows, and may be from a time without an audit.
    let tables = [table, name].map(|table| Resource::Table { keyspace: keyspace.as_str(), table: table.as_str() });
    let record = || request.record(front, Use::ReadWrite, &tables[..if table == name { 1 } else { 2 }]);
    // The audit of a dropped table shows only once the restore has created its target.
    let is_recorded = record()?;
    let record_if_due = || if is_recorded { Ok(()) } else { record().map(drop) };
    Ok(HttpResponse::Accepted().json(front.backups.restore_table(&asked, record_if_due).await?))
}

/// The time of a restore, for the audit.
fn until(sources: Option<&SourceSet>) -> String {
    let cut = sources.and_then(|sources| sources.cut);
    cut.map(|cut| format!(" UNTIL {}", kula_backup::shown_time(cut.nothing_after))).unwrap_or_default()
}
