//! A store in an S3 bucket, through `object_store`, which signs requests and renews credentials.

use super::{
    Existing, Listed, Objects, Page,
    http::{Http, Refusal},
    keys::Keys,
};
use crate::{BackupError, background::Waiting};
use bytes::Bytes;
use object_store::{
    GetOptions, ObjectStore, ObjectStoreExt, PutMode, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, Checksum},
    list::{PaginatedListOptions, PaginatedListStore},
    path::Path,
};
use serde::{Deserialize, Serialize};
use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use ureq::http::Uri;

/// The variables by which AWS tells a process where its role's keys are. Without any, the instance's metadata has them.
const ROLE_VARIABLES: [(&str, Key); 8] = [
    ("AWS_WEB_IDENTITY_TOKEN_FILE", Key::WebIdentityTokenFile),
    ("AWS_ROLE_ARN", Key::RoleArn),
    ("AWS_ROLE_SESSION_NAME", Key::RoleSessionName),
    ("AWS_ENDPOINT_URL_STS", Key::StsEndpoint),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", Key::ContainerCredentialsRelativeUri),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", Key::ContainerCredentialsFullUri),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", Key::ContainerAuthorizationTokenFile),
    ("AWS_EC2_METADATA_SERVICE_ENDPOINT", Key::MetadataEndpoint),
];

/// The server and the credentials. There is no `Debug`, so that no log can show them.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct S3Settings {
    /// URL of the server; None for Amazon's.
    pub endpoint: Option<String>,
    pub region: String,
    /// The key's id; empty if each process gets and renews the keys of its own role.
    pub access_key: String,
    pub secret_key: String,
    pub session_token: Option<String>,
}

pub struct S3 {
    store: AmazonS3,
    /// The same bucket for a server that refuses the header with a checksum, and whether this one has done so.
    without_checksums: AmazonS3,
    refuses_checksums: AtomicBool,
    prefix: String,
    keys: Arc<Keys>,
    has_role: bool,
}

impl S3 {
    pub fn new(bucket: String, prefix: String, settings: &S3Settings, timeout: Duration) -> Result<S3, BackupError> {
        settings.check()?;
        let S3Settings { endpoint, region, access_key, secret_key, session_token } = settings;
        let needs_roots = access_key.is_empty() || !endpoint.as_ref().is_some_and(|url| url.starts_with("http://"));
        // Amazon's certificate does not cover the host of a bucket with a dot in its name.
        let is_virtual_hosted = endpoint.is_none() && !bucket.contains('.');
        let builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_region(region)
            .with_virtual_hosted_style_request(is_virtual_hosted)
            // Google Cloud Storage has no bulk deletes.
            .with_disable_bulk_delete(true)
            // `Patience` repeats the requests of all stores alike.
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(Http::new(timeout, needs_roots)?);
        let mut options = vec![(Key::Endpoint, endpoint.clone())];
        if access_key.is_empty() {
            let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
            options.extend(ROLE_VARIABLES.map(|(name, key)| (key, variable(name))));
        } else {
            let (id, secret) = (Some(access_key.clone()), Some(secret_key.clone()));
            options.extend([
                (Key::AccessKeyId, id),
                (Key::SecretAccessKey, secret),
                (Key::Token, session_token.clone()),
            ]);
        }
        let given = options.into_iter().filter_map(|(key, value)| Some((key, value?)));
        let builder = given.fold(builder, |builder, (key, value)| builder.with_config(key, value));
        let invalid = |_| BackupError::Denied { why: "the settings of S3 are invalid".into() };
        let keys = Arc::new(Keys::new(builder.clone().build().map_err(invalid)?.credentials().clone()));
        let (builder, has_role) = (builder.with_credentials(keys.clone()), access_key.is_empty());
        // A bucket with Object Lock takes no object without a checksum.
        let store = builder.clone().with_checksum_algorithm(Checksum::SHA256).build().map_err(invalid)?;
        let without_checksums = builder.build().map_err(invalid)?;
        Ok(S3 { store, without_checksums, refuses_checksums: AtomicBool::new(false), prefix, keys, has_role })
    }

    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}{name}", self.prefix))
    }

    /// Carries out a request on this thread.
    fn run<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> Result<T, Refusal> {
        let waiting = Waiting::new().map_err(|error| Refusal { status: None, error })?;
        waiting.until(self.keys.renew()).map_err(|error| Refusal { status: None, error })?;
        waiting.until(request).map_err(|error| match Refusal::from(error) {
            // The next attempt may have new keys.
            Refusal { error: BackupError::Denied { why }, .. } if self.has_role && why.ends_with("ExpiredToken") => {
                Refusal { status: None, error: BackupError::Silent { why } }
            }
            refusal => refusal,
        })
    }

    fn put_as(&self, name: &str, bytes: &Bytes, mode: PutMode) -> Result<(), Refusal> {
        let path = self.path(name);
        let put =
            |store: &AmazonS3| self.run(store.put_opts(&path, bytes.clone().into(), mode.clone().into())).map(drop);
        if self.refuses_checksums.load(Ordering::Relaxed) {
            return put(&self.without_checksums);
        }
        match put(&self.store) {
            Err(first @ Refusal { status: Some(400), error: BackupError::Denied { .. } }) => {
                match put(&self.without_checksums) {
                    Err(Refusal { status: Some(400), .. }) => Err(first),
                    second => second.inspect(|()| self.refuses_checksums.store(true, Ordering::Relaxed)),
                }
            }
            answer => answer,
        }
    }
}

impl S3Settings {
    /// Refuses text that cannot stand in a URL or a header, on which the library would panic.
    fn check(&self) -> Result<(), BackupError> {
        let is_url = |url: &String| {
            !url.contains(['?', '#', '@'])
                && url.parse().is_ok_and(|url: Uri| matches!(url.scheme_str(), Some("http" | "https")))
        };
        if !self.endpoint.as_ref().is_none_or(is_url) {
            return Err(BackupError::NotFound { what: "the S3 endpoint is not a URL like https://host:port".into() });
        }
        let mut texts = [&self.access_key].into_iter().chain(&self.session_token);
        if !texts.all(|text| text.bytes().all(|byte| byte.is_ascii_graphic()))
            || !self.region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        {
            return Err(BackupError::Denied {
                why: "the region, key or token has a character that none can have".into(),
            });
        }
        Ok(())
    }
}

fn found<T>(name: &str, answer: Result<T, Refusal>) -> Result<Option<T>, BackupError> {
    match answer {
        Err(Refusal { error: BackupError::Archived { .. }, .. }) => Err(BackupError::Archived { object: name.into() }),
        Err(Refusal { status: Some(404), .. }) => Ok(None),
        answer => answer.map(Some).map_err(|refusal| refusal.error),
    }
}

impl Objects for S3 {
    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Vec<u8>>, BackupError> {
        let options = GetOptions { range: Some(range.into()), ..GetOptions::default() };
        match self.run(async { self.store.get_opts(&self.path(name), options).await?.bytes().await }) {
            // The object ends before the range.
            Err(Refusal { status: Some(416), .. }) => Ok(Some(Vec::new())),
            answer => found(name, answer.map(Vec::from)),
        }
    }

    fn size(&self, name: &str) -> Result<Option<u64>, BackupError> {
        found(name, self.run(self.store.head(&self.path(name))).map(|object| object.size))
    }

    fn put(&self, name: &str, bytes: &Bytes, existing: Existing) -> Result<(), BackupError> {
        if existing == Existing::Kept {
            match self.put_as(name, bytes, PutMode::Create) {
                Ok(()) | Err(Refusal { status: Some(304 | 412), .. }) => return Ok(()),
                // Backblaze B2 has no conditional writes.
                Err(Refusal { status: Some(501), .. }) if self.size(name)?.is_some() => return Ok(()),
                Err(Refusal { status: Some(501), .. }) => {}
                Err(refusal) => return Err(refusal.error),
            }
        }
        self.put_as(name, bytes, PutMode::Overwrite).map_err(|refusal| refusal.error)
    }

    fn list(&self, directory: &str, from: Option<String>) -> Result<Page, BackupError> {
        let prefix = format!("{}{directory}/", self.prefix);
        let options = PaginatedListOptions { page_token: from, ..PaginatedListOptions::default() };
        let page = self.run(self.store.list_paginated(Some(&prefix), options)).map_err(|refusal| refusal.error)?;
        let objects = page.result.objects.iter().filter_map(|object| {
            Some(Listed { name: object.location.as_ref().strip_prefix(&prefix)?.to_owned(), bytes: object.size })
        });
        Ok(Page { objects: objects.collect(), next: page.page_token })
    }

    fn delete(&self, name: &str) -> Result<(), BackupError> {
        found(name, self.run(self.store.delete(&self.path(name)))).map(drop)
    }
}
