//! Opens a store. Secrets come from the environment or the terminal, because other users can read a command line.

use crate::{cli::StoreOptions, client::Failure};
use kula_backup::{
    AzureLogin, AzureSettings, BackupError, Cloud, GoogleLogin, GoogleSettings, Location, Repository, S3Settings,
    StoreUrl,
};
use kula_clock::SystemEntropy;
use kula_types::{Secret, span::millis};
use std::{
    io::{IsTerminal, Read},
    sync::Arc,
};

const PASSPHRASE: &str = "KULA_BACKUP_PASSPHRASE";
/// The key file of a service account has about 2,400 bytes.
const KEY_FILE_BYTES_MAX: u64 = 64 << 10;

pub fn open(url: &str, options: &StoreOptions) -> Result<Repository, Failure> {
    Ok(Repository::open(
        location(url, options)?,
        passphrase("passphrase: ")?.expose().as_bytes(),
        Arc::new(SystemEntropy),
    )?)
}

pub fn open_or_create(url: &str, options: &StoreOptions) -> Result<Repository, Failure> {
    let (location, given) = (location(url, options)?, passphrase("passphrase: ")?);
    match Repository::open(location.clone(), given.expose().as_bytes(), Arc::new(SystemEntropy)) {
        Err(BackupError::NotFound { .. }) => {}
        opened => return Ok(opened?),
    }
    if passphrase("the store is new; the passphrase again: ")? != given {
        return Err(Failure::Usage("the two passphrases differ".into()));
    }
    let repository = Repository::create(location, given.expose().as_bytes(), Arc::new(SystemEntropy))?;
    errln!("note: the store is new; keep its passphrase safe, because nothing can be restored without it");
    Ok(repository)
}

fn parsed(url: &str) -> Result<StoreUrl, Failure> {
    StoreUrl::try_from(url.to_owned()).map_err(usage)
}

fn location(url: &str, options: &StoreOptions) -> Result<Location, Failure> {
    let mut location = Location::new(parsed(url)?, millis(options.store_timeout));
    let is_in = |wanted: Cloud| matches!(location.url, StoreUrl::Bucket { cloud, .. } if cloud == wanted);
    if (options.azure_identity && !is_in(Cloud::Azure)) || (options.google_identity && !is_in(Cloud::Google)) {
        return Err(usage("--azure-identity is only for az://, and --google-identity only for gs://"));
    }
    if let StoreUrl::Bucket { cloud, .. } = location.url {
        match cloud {
            Cloud::Amazon => location.s3 = Some(s3_settings(options.aws_role)?),
            Cloud::Azure => location.azure = Some(azure_settings(options.azure_identity)?.into()),
            Cloud::Google => location.google = Some(google_settings(options.google_identity)?.into()),
        }
    }
    Ok(location)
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
        secret_key: needed("AWS_SECRET_ACCESS_KEY")?.into(),
        session_token: variable("AWS_SESSION_TOKEN").filter(|_| !has_role).map(Secret::from),
    })
}

fn azure_settings(has_identity: bool) -> Result<AzureSettings, Failure> {
    let account =
        variable("AZURE_STORAGE_ACCOUNT").ok_or_else(|| usage("an az:// store needs AZURE_STORAGE_ACCOUNT"))?;
    let login = match ["AZURE_STORAGE_KEY", "AZURE_STORAGE_SAS_TOKEN"].map(variable) {
        _ if has_identity => AzureLogin::Identity,
        [Some(key), None] => AzureLogin::Key(key.into()),
        [None, Some(signature)] => AzureLogin::Signature(signature.into()),
        [Some(_), Some(_)] => return Err(usage("set only one of AZURE_STORAGE_KEY and AZURE_STORAGE_SAS_TOKEN")),
        [None, None] => {
            return Err(usage("an az:// store needs AZURE_STORAGE_KEY, AZURE_STORAGE_SAS_TOKEN or --azure-identity"));
        }
    };
    Ok(AzureSettings { account, endpoint: variable(AzureSettings::ENDPOINT_VARIABLE), login })
}

fn google_settings(has_identity: bool) -> Result<GoogleSettings, Failure> {
    const FILE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
    const TEXT: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";
    // The parser's own message may quote the key.
    let key = |name: &str, json: &str| {
        let key = serde_json::from_str(json).map(GoogleLogin::Key);
        key.map_err(|_| usage(format!("{name} does not give the JSON key of a service account")))
    };
    let login = match [FILE, TEXT].map(variable) {
        _ if has_identity => GoogleLogin::Identity,
        [Some(path), None] => {
            key(FILE, &key_file(&path).map_err(|error| usage(format!("the file of {FILE} cannot be read: {error}")))?)?
        }
        [None, Some(json)] => key(TEXT, &json)?,
        [Some(_), Some(_)] => return Err(usage(format!("set only one of {FILE} and {TEXT}"))),
        [None, None] => return Err(usage(format!("a gs:// store needs {FILE}, {TEXT} or --google-identity"))),
    };
    Ok(GoogleSettings { endpoint: variable(GoogleSettings::ENDPOINT_VARIABLE), login })
}

#[allow(clippy::disallowed_methods, reason = "the command reads a file that its user names")]
fn key_file(path: &str) -> std::io::Result<String> {
    std::io::read_to_string(std::fs::File::open(path)?.take(KEY_FILE_BYTES_MAX))
}

fn usage(text: impl Into<String>) -> Failure {
    Failure::Usage(text.into())
}

fn passphrase(prompt: &str) -> Result<Secret, Failure> {
    let typed = || std::io::stdin().is_terminal().then(|| rpassword::prompt_password(prompt).ok())?;
    let given = variable(PASSPHRASE).or_else(typed).filter(|given| !given.is_empty());
    given.map(Secret::from).ok_or_else(|| {
        Failure::Usage(format!("backups are encrypted: set {PASSPHRASE} to the passphrase of the store"))
    })
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
