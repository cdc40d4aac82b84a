//! The URL of a store, and what a process needs to reach it.

use super::S3Settings;
use crate::limits;
use serde::{Deserialize, Serialize};
use std::{fmt, path::PathBuf};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum StoreUrl {
    /// An absolute path.
    Folder(PathBuf),
    /// `prefix` is empty or ends with a slash.
    S3 { bucket: String, prefix: String },
}

/// The place of a store, and the way to it.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Location {
    pub url: StoreUrl,
    /// Needed for an `s3://` URL.
    pub s3: Option<S3Settings>,
    /// Longest time of one request, with its repetitions.
    pub timeout_ms: u64,
}

impl TryFrom<String> for StoreUrl {
    type Error = &'static str;

    fn try_from(text: String) -> Result<StoreUrl, &'static str> {
        const FORMS: &str = "a store is file:///absolute/path or s3://bucket/path";
        if text.len() > limits::URL_BYTES_MAX || text.contains(char::is_control) {
            return Err(FORMS);
        }
        if let Some(path) = text.strip_prefix("file://").filter(|path| path.starts_with('/')) {
            return Ok(StoreUrl::Folder(path.into()));
        }
        let mut names = text.strip_prefix("s3://").ok_or(FORMS)?.trim_end_matches('/').split('/');
        let is_plain = |name: &str| {
            !matches!(name, "" | "." | "..")
                && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-=".contains(&it))
        };
        if !names.clone().all(is_plain) {
            return Err("a bucket and its path consist of letters, digits and . _ - =");
        }
        let bucket = names.next().ok_or(FORMS)?.into();
        Ok(StoreUrl::S3 { bucket, prefix: names.flat_map(|name| [name, "/"]).collect() })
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
            StoreUrl::S3 { bucket, prefix } => write!(f, "s3://{bucket}/{}", prefix.trim_end_matches('/')),
        }
    }
}
