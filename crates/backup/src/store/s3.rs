//! Amazon's S3, and the servers that imitate it.

use super::{
    Cloud,
    bucket::{Service, no_retries},
    environment::{is_url, variable},
    http::Http,
    keys::Keys,
    refusal::Refusal,
};
use crate::BackupError;
use bytes::Bytes;
use kula_types::Secret;
use object_store::{
    ObjectStore, PutMode,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, Checksum},
    path::Path,
};
use serde::{Deserialize, Serialize};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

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
    pub secret_key: Secret,
    pub session_token: Option<Secret>,
}

pub(super) struct S3 {
    store: AmazonS3,
    /// The same bucket for a server that refuses the header with a checksum, and whether this one has done so.
    without_checksums: AmazonS3,
    refuses_checksums: AtomicBool,
    keys: Arc<Keys<AwsCredential>>,
}

impl S3 {
    pub fn new(bucket: &str, settings: &S3Settings, timeout: Duration) -> Result<S3, BackupError> {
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
            .with_retry(no_retries())
            .with_http_connector(Http::new(Cloud::Amazon, timeout, needs_roots)?);
        let mut options = vec![(Key::Endpoint, endpoint.clone())];
        if access_key.is_empty() {
            options.extend(ROLE_VARIABLES.map(|(name, key)| (key, variable(name))));
        } else {
            let (id, secret) = (Some(access_key.clone()), Some(secret_key.expose().clone()));
            options.extend([
                (Key::AccessKeyId, id),
                (Key::SecretAccessKey, secret),
                (Key::Token, session_token.as_ref().map(|token| token.expose().clone())),
            ]);
        }
        let given = options.into_iter().filter_map(|(key, value)| Some((key, value?)));
        let builder = given.fold(builder, |builder, (key, value)| builder.with_config(key, value));
        let invalid = |_| BackupError::Denied { why: "the settings of S3 are invalid".into() };
        let source = builder.clone().build().map_err(invalid)?.credentials().clone();
        let keys = Arc::new(Keys::new(source, access_key.is_empty().then_some("the AWS role")));
        let builder = builder.with_credentials(keys.clone());
        // A bucket with Object Lock takes no object without a checksum.
        let store = builder.clone().with_checksum_algorithm(Checksum::SHA256).build().map_err(invalid)?;
        let without_checksums = builder.build().map_err(invalid)?;
        Ok(S3 { store, without_checksums, refuses_checksums: AtomicBool::new(false), keys })
    }
}

impl Service for S3 {
    type Client = AmazonS3;
    type Credential = AwsCredential;

    fn client(&self) -> &AmazonS3 {
        &self.store
    }

    fn keys(&self) -> &Keys<AwsCredential> {
        &self.keys
    }

    fn put(&self, path: &Path, bytes: &Bytes, mode: PutMode) -> Result<(), Refusal> {
        let put =
            |store: &AmazonS3| self.keys.run(store.put_opts(path, bytes.clone().into(), mode.clone().into())).map(drop);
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
        if !self.endpoint.as_deref().is_none_or(is_url) {
            return Err(BackupError::NotFound { what: "the S3 endpoint is not a URL like https://host:port".into() });
        }
        let mut texts = [&self.access_key].into_iter().chain(self.session_token.as_ref().map(Secret::expose));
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
