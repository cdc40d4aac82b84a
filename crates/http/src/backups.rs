//! Routes that start backups and restores.
//!
//! These routes need a superuser. A backup sends all data and password hashes to a place that the caller chooses, under the
//! caller's key, and a restore can create superusers.

use crate::{front::Front, problem::Problem, request::Request, roles::read_secret};
use actix_web::HttpResponse;
use kula_access::need_superuser;
use kula_backup::{BackupError, BackupName, Order, StoreAccess};
use serde::{Deserialize, de::DeserializeOwned};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Create {
    store: StoreAccess,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Restore {
    store: StoreAccess,
    backup: BackupName,
}

pub async fn create(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let Create { store } = read(front, &mut request, "store").await?;
    describe(&request, format!("BACKUP TO {}", store.location.url));
    Ok(HttpResponse::Accepted().json(front.backups.create(store).await?))
}

pub async fn restore(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let Restore { store, backup } = read(front, &mut request, "store and backup").await?;
    describe(&request, format!("RESTORE {backup} FROM {}", store.location.url));
    Ok(HttpResponse::Accepted().json(front.backups.restore(store, backup).await?))
}

pub async fn resume(front: &Front, mut request: Request<'_>) -> Result<HttpResponse, Problem> {
    let order: Order = read(front, &mut request, "store and job").await?;
    describe(&request, format!("RESUME {} WITH {}", order.job.task, order.store.location.url));
    Ok(HttpResponse::Accepted().json(front.backups.start(order).await?))
}

async fn read<T: DeserializeOwned>(front: &Front, request: &mut Request<'_>, fields: &str) -> Result<T, Problem> {
    if let Some(caller) = request.caller {
        need_superuser(&caller.principal, "back up or restore")?;
    }
    front.open()?;
    read_secret(front, request, fields).await
}

/// Sets the text for the audit.
fn describe(request: &Request<'_>, command: String) {
    if let Some(caller) = request.caller {
        caller.command.get_or_init(|| command);
    }
}

impl From<BackupError> for Problem {
    fn from(error: BackupError) -> Problem {
        Problem::new(error.code(), error.to_string(), kula_backup::next_step(error.code()))
    }
}
