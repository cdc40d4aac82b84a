//! The URL of a store, and what a process needs to reach it.

use super::{AzureSettings, GoogleSettings, S3Settings};
use crate::limits;
use serde::{Deserialize, Serialize};
use std::{fmt, path::PathBuf};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum StoreUrl {
    /// An absolute path.
    Folder(PathBuf),
    /// `prefix` is empty or ends with a slash.
    Bucket { cloud: Cloud, bucket: String, prefix: String },
}

/// The interface of a bucket, which Azure calls a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cloud {
    Amazon,
    Azure,
    Google,
}

/// The place of a store, and the way to it.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Location {
    pub url: StoreUrl,
    /// Needed for an `s3://` URL.
    pub s3: Option<S3Settings>,
    /// Needed for an `az://` URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub azure: Option<Box<AzureSettings>>,
    /// Needed for a `gs://` URL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub google: Option<Box<GoogleSettings>>,
    /// Longest time of one request, with its repetitions.
    pub timeout_ms: u64,
}

impl Location {
    /// A location without credentials, which is enough for a folder.
    pub fn new(url: StoreUrl, timeout_ms: u64) -> Location {
        Location { url, s3: None, azure: None, google: None, timeout_ms }
    }
}

impl Cloud {
    fn scheme(self) -> &'static str {
        match self {
            Cloud::Amazon => "s3",
            Cloud::Azure => "az",
            Cloud::Google => "gs",
        }
    }
}

impl TryFrom<String> for StoreUrl {
    type Error = &'static str;

    fn try_from(text: String) -> Result<StoreUrl, &'static str> {
        const FORMS: &str =
            "a store is file:///absolute/path, s3://bucket/path, az://container/path or gs://bucket/path";
        if text.len() > limits::URL_BYTES_MAX || text.contains(char::is_control) {
            return Err(FORMS);
        }
        if let Some(path) = text.strip_prefix("file://").filter(|path| path.starts_with('/')) {
            return Ok(StoreUrl::Folder(path.into()));
        }
        let (scheme, path) = text.split_once("://").ok_or(FORMS)?;
        let cloud =
            [Cloud::Amazon, Cloud::Azure, Cloud::Google].into_iter().find(|it| it.scheme() == scheme).ok_or(FORMS)?;
        let mut names = path.trim_end_matches('/').split('/');
        let is_plain = |name: &str| {
            !matches!(name, "" | "." | "..")
                && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-=".contains(&it))
        };
        if !names.clone().all(is_plain) {
            return Err("a bucket and its path consist of letters, digits and . _ - =");
        }
        let bucket = names.next().ok_or(FORMS)?.into();
        Ok(StoreUrl::Bucket { cloud, bucket, prefix: names.flat_map(|name| [name, "/"]).collect() })
    }
}

impl From<StoreUrl> for String {
    fn from(url: StoreUrl) -> String {
        url.to_string()
    }
}

impl fmt::Display for StoreUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StoreUrl::Folder(path) => write!(f, "file://{}", path.display()),
            StoreUrl::Bucket { cloud, bucket, prefix } => {
                write!(f, "{}://{bucket}/{}", cloud.scheme(), prefix.trim_end_matches('/'))
            }
        }
    }
}
