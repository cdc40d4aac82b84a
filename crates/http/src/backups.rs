//! Routes that start backups and restores.
//!
//! These routes need a superuser. A backup sends all data and password hashes to a place that the caller chooses, under the
//! caller's key, and a restore can create superusers.

use crate::{front::Front, problem::Problem, request::Request, roles::read_secret_within};
use actix_web::HttpResponse;
use kula_access::need_superuser;
use kula_backup::{AnyOrder, Assignment, BackupError, BackupName, SourceSet, Started, StoreAccess, TableRequest};
use serde::{Deserialize, de::DeserializeOwned};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Create {
    store: StoreAccess,
    /// Without effect: release 0.3.0 needed it for the store of another cluster.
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

pub async fn create(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let Create { store, .. } = read(front, &mut request, "store").await?;
    describe(&request, format!("BACKUP TO {}", store.location.url));
    Ok(HttpResponse::Accepted().json(front.backups.create(store).await?))
}

pub async fn restore(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let Restore { store, backup, sources } = read(front, &mut request, "store and backup").await?;
    describe(&request, format!("RESTORE {backup}{} FROM {}", until(sources.as_ref()), store.location.url));
    Ok(HttpResponse::Accepted().json(front.backups.restore_from(store, backup, sources).await?))
}

pub async fn resume(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let order: AnyOrder = read(front, &mut request, "store and job").await?;
    describe(&request, format!("RESUME {} WITH {}", order.task(), order.source()));
    front.backups.send(&order).await?;
    Ok(match order {
        AnyOrder::Whole(order) => HttpResponse::Accepted().json(order.job),
        AnyOrder::Assignment(Assignment { task, members, .. }) => {
            HttpResponse::Accepted().json(Started { task, members })
        }
    })
}

pub async fn verify(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let Restore { store, backup, sources } = read(front, &mut request, "store and backup").await?;
    describe(&request, format!("VERIFY {backup} FROM {}", store.location.url));
    let started = match sources {
        Some(sources) => front.backups.survey(store, backup, sources).await,
        None => front.backups.verify(store, backup).await,
    };
    Ok(HttpResponse::Accepted().json(started?))
}

pub async fn report(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let started: Started = read(front, &mut request, "task and members").await?;
    describe(&request, format!("REPORT {}", started.task));
    Ok(HttpResponse::Ok().json(front.backups.report(&started).await?))
}

pub async fn restore_table(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let asked: TableRequest = read(front, &mut request, "keyspace and table").await?;
    let from = asked
        .backup
        .as_ref()
        .map(|(store, backup)| format!(" FROM {backup}{} IN {}", until(asked.sources.as_ref()), store.location.url));
    let TableRequest { keyspace, table, new_name, .. } = &asked;
    let name = new_name.as_ref().unwrap_or(table);
    let verb = if asked.surveys { "VERIFY" } else { "RESTORE" };
    describe(&request, format!("{verb} TABLE {keyspace}.{table} AS {name}{}", from.unwrap_or_default()));
    Ok(HttpResponse::Accepted().json(front.backups.restore_table(asked).await?))
}

pub async fn read<T: DeserializeOwned>(front: &Front, request: &mut Request<'_>, fields: &str) -> Result<T, Problem> {
    if let Some(caller) = request.caller {
        need_superuser(&caller.principal, "back up or restore")?;
    }
    front.open()?;
    read_secret_within(front, request, fields, kula_backup::limits::ORDER_BYTES_MAX).await
}

/// The time of a restore, for the audit.
fn until(sources: Option<&SourceSet>) -> String {
    let cut = sources.and_then(|sources| sources.cut);
    cut.map(|cut| format!(" UNTIL {}", kula_backup::shown_time(cut.nothing_after))).unwrap_or_default()
}

/// Sets the text for the audit.
pub fn describe(request: &Request<'_>, command: String) {
    if let Some(caller) = request.caller {
        caller.command.get_or_init(|| command);
    }
}

impl From<BackupError> for Problem {
    fn from(error: BackupError) -> Problem {
        Problem::new(error.code(), error.to_string(), kula_backup::next_step(error.code()))
    }
}
