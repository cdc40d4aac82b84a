//! Opens a store. Secrets come from the environment or the terminal, because other users can read a command line.

use crate::{cli::StoreOptions, client::Failure};
use kula_backup::{BackupError, Location, Repository, S3Settings, StoreUrl};
use kula_clock::SystemEntropy;
use kula_types::span::millis;
use std::{io::IsTerminal, sync::Arc};

const PASSPHRASE: &str = "KULA_BACKUP_PASSPHRASE";

pub fn open(url: &str, options: &StoreOptions) -> Result<Repository, Failure> {
    Ok(Repository::open(location(url, options)?, passphrase("passphrase: ")?.as_bytes(), Arc::new(SystemEntropy))?)
}

pub fn open_or_create(url: &str, options: &StoreOptions) -> Result<Repository, Failure> {
    let (location, given) = (location(url, options)?, passphrase("passphrase: ")?);
    match Repository::open(location.clone(), given.as_bytes(), Arc::new(SystemEntropy)) {
        Err(BackupError::NotFound { .. }) => {}
        opened => return Ok(opened?),
    }
    if passphrase("the store is new; the passphrase again: ")? != given {
        return Err(Failure::Usage("the two passphrases differ".into()));
    }
    let repository = Repository::create(location, given.as_bytes(), Arc::new(SystemEntropy))?;
    errln!("note: the store is new; keep its passphrase safe, because nothing can be restored without it");
    Ok(repository)
}

fn location(url: &str, options: &StoreOptions) -> Result<Location, Failure> {
    let url = StoreUrl::try_from(url.to_owned()).map_err(|accepts| Failure::Usage(accepts.into()))?;
    let s3 = matches!(url, StoreUrl::S3 { .. }).then(|| s3_settings(options.aws_role)).transpose()?;
    Ok(Location { url, s3, timeout_ms: millis(options.store_timeout) })
}

fn s3_settings(has_role: bool) -> Result<S3Settings, Failure> {
    let needed = |name| {
        let value = if has_role { Some(String::new()) } else { variable(name) };
        value.ok_or_else(|| Failure::Usage(format!("an s3:// store needs {name}, or --aws-role")))
    };
    Ok(S3Settings {
        endpoint: variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL")),
        region: variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION")).unwrap_or_else(|| "us-east-1".into()),
        access_key: needed("AWS_ACCESS_KEY_ID")?,
        secret_key: needed("AWS_SECRET_ACCESS_KEY")?,
        session_token: variable("AWS_SESSION_TOKEN").filter(|_| !has_role),
    })
}

fn passphrase(prompt: &str) -> Result<String, Failure> {
    let typed = || std::io::stdin().is_terminal().then(|| rpassword::prompt_password(prompt).ok())?;
    let given = variable(PASSPHRASE).or_else(typed).filter(|given| !given.is_empty());
    given.ok_or_else(|| {
        Failure::Usage(format!("backups are encrypted: set {PASSPHRASE} to the passphrase of the store"))
    })
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
