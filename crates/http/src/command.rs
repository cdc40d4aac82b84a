//! Commands whose bodies may hold secrets: those about roles, backups and the archive.

use crate::{body::SizeLimit, front::Front, problem::Problem, refusal::Refusal, request::Request};
use kula_backup::BackupError;
use serde::de::DeserializeOwned;

/// The action that a refusal names.
pub const BACKUP_ACTION: &str = "back up or restore";

/// Unlike other refusals of JSON, this one quotes nothing of the body, which may hold a password or a key.
pub async fn read_secret<T: DeserializeOwned>(
    front: &Front,
    request: &mut Request<'_>,
    fields: &str,
    bytes_max: usize,
) -> Result<T, Problem> {
    request.head.check_json()?;
    let past = |max| Refusal::Json { what: format!("a command has at most {max} bytes") };
    let (body, _) = request.body(SizeLimit { bytes_max, past }, front.clock()).await?;
    serde_json::from_slice(&body).map_err(|error| {
        let what = format!("at line {} column {}: expected an object with {fields}", error.line(), error.column());
        Refusal::Json { what }.into()
    })
}

/// The body of a command about backups or the archive.
pub async fn read_order<T: DeserializeOwned>(
    front: &Front,
    request: &mut Request<'_>,
    fields: &str,
) -> Result<T, Problem> {
    front.open()?;
    read_secret(front, request, fields, kula_backup::limits::ORDER_BYTES_MAX).await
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
