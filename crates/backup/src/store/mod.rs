//! Stores of named objects: a folder, or a path in an S3 bucket. This is the adapter to the world outside of a node.
//!
//! Every call blocks, and ends within the store's timeout. A call into a network file system may never return, so each
//! one runs on a thread of its own, which the caller can abandon.

mod folder;
mod http;
mod s3;

pub(crate) use folder::Folder;
pub use s3::S3Settings;

use crate::{BackupError, limits};
use bytes::Bytes;
use kula_clock::{Entropy, SystemEntropy, stopwatch::now};
use kula_operator::TaskControl;
use serde::{Deserialize, Serialize};
use std::{
    fmt,
    ops::Range,
    path::PathBuf,
    sync::{
        Arc,
        mpsc::{RecvTimeoutError, sync_channel},
    },
    thread,
    time::Duration,
};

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

/// The effect of a put on an object of the same name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existing {
    Kept,
    Replaced,
}

/// One attempt of each request. An object appears whole or not at all, and is durable when `put` returns.
pub(crate) trait Objects: Send + Sync {
    /// Fewer bytes than asked for if the object ends earlier; None if it does not exist.
    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Vec<u8>>, BackupError>;
    fn size(&self, name: &str) -> Result<Option<u64>, BackupError>;
    fn put(&self, name: &str, bytes: &[u8], existing: Existing) -> Result<(), BackupError>;
    /// The page of a directory that begins at `from`, which is `next` of the page before.
    fn list(&self, directory: &str, from: Option<String>) -> Result<Page, BackupError>;
    /// Succeeds also if the object does not exist.
    fn delete(&self, name: &str) -> Result<(), BackupError>;
}

#[derive(Default)]
pub(crate) struct Page {
    pub objects: Vec<Listed>,
    pub next: Option<String>,
}

pub(crate) struct Listed {
    /// The name without the directory.
    pub name: String,
    pub bytes: u64,
}

/// `Objects` with repetitions, a timeout and cancellation.
#[derive(Clone)]
pub(crate) struct Store {
    pub objects: Arc<dyn Objects>,
    pub patience: Patience,
}

/// The conditions under which a request is given up.
#[derive(Clone)]
pub(crate) struct Patience {
    pub timeout: Duration,
    pub control: TaskControl,
}

impl Store {
    /// With `creates`, a missing folder is made.
    pub fn open(location: &Location, creates: bool, control: TaskControl) -> Result<Store, BackupError> {
        let timeout = Duration::from_millis(location.timeout_ms).min(limits::STORE_TIMEOUT_MAX);
        let patience = Patience { timeout, control };
        let objects: Arc<dyn Objects> = match (location.url.clone(), &location.s3) {
            (StoreUrl::Folder(path), _) => Arc::new(patience.call(move || Folder::open(&path, creates))?),
            // Half the time for one attempt leaves room for a second one on a new connection.
            (StoreUrl::S3 { bucket, prefix }, Some(s3)) => Arc::new(s3::S3::new(bucket, prefix, s3, timeout / 2)?),
            (StoreUrl::S3 { .. }, None) => return Err(BackupError::Denied { why: "no credentials are given".into() }),
        };
        Ok(Store { objects, patience })
    }

    pub fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Vec<u8>>, BackupError> {
        self.call(name, move |objects, name| objects.get(name, range.clone()))
    }

    pub fn size(&self, name: &str) -> Result<Option<u64>, BackupError> {
        self.call(name, |objects, name| objects.size(name))
    }

    pub fn put(&self, name: &str, bytes: Bytes, existing: Existing) -> Result<(), BackupError> {
        self.call(name, move |objects, name| objects.put(name, &bytes, existing))
    }

    pub fn delete(&self, name: &str) -> Result<(), BackupError> {
        self.call(name, |objects, name| objects.delete(name))
    }

    /// The objects of a directory of any size, page by page.
    pub fn pages(&self, directory: &str) -> impl Iterator<Item = Result<Vec<Listed>, BackupError>> {
        let mut next = Some(None);
        std::iter::from_fn(move || {
            let from: Option<String> = next.take()?;
            let page = self.call(directory, move |objects, directory| objects.list(directory, from.clone()));
            Some(page.map(|page| {
                next = page.next.map(Some);
                page.objects
            }))
        })
    }

    pub fn listed(&self, directory: &str) -> Result<Vec<Listed>, BackupError> {
        let mut all = Vec::new();
        for page in self.pages(directory) {
            all.extend(page?);
            if all.len() > limits::LISTED_MAX {
                return Err(BackupError::Full {
                    why: format!("{directory} has more than {} objects", limits::LISTED_MAX),
                });
            }
        }
        Ok(all)
    }

    /// The names in a directory, without the directory.
    pub fn list(&self, directory: &str) -> Result<Vec<String>, BackupError> {
        Ok(self.listed(directory)?.into_iter().map(|object| object.name).collect())
    }

    /// The same store for requests that do not end with the task.
    pub fn detached(&self, timeout: Duration) -> Store {
        Store { objects: self.objects.clone(), patience: Patience { timeout, control: TaskControl::default() } }
    }

    fn call<T: Send + 'static>(
        &self,
        name: &str,
        request: impl Fn(&dyn Objects, &str) -> Result<T, BackupError> + Send + 'static,
    ) -> Result<T, BackupError> {
        let (objects, name) = (self.objects.clone(), name.to_owned());
        self.patience.call(move || request(&*objects, &name))
    }
}

impl Patience {
    fn call<T: Send + 'static>(
        &self,
        request: impl Fn() -> Result<T, BackupError> + Send + 'static,
    ) -> Result<T, BackupError> {
        let (sender, answers) = sync_channel(1);
        let waiting = Arc::new(());
        let caller = Arc::downgrade(&waiting);
        let attempts = move || {
            let mut pause = limits::RETRY_PAUSE_MIN;
            while caller.strong_count() > 0 {
                let answer = request();
                let is_last = !matches!(answer, Err(BackupError::Silent { .. }));
                if sender.send(answer).is_err() || is_last {
                    return;
                }
                // The jitter keeps the requests that a throttled store has refused together from returning together.
                thread::sleep(pause.mul_f64(0.5 + SystemEntropy.roll() / 2.0));
                pause = (pause * 2).min(limits::RETRY_PAUSE_MAX);
            }
        };
        thread::Builder::new().name("backup-store".into()).spawn(attempts).map_err(BackupError::failed)?;
        let (began, mut last) = (now(), None);
        while began.elapsed() < self.timeout {
            if self.control.is_cancelled() {
                return Err(BackupError::Cancelled);
            }
            match answers.recv_timeout(limits::POLL) {
                Ok(Err(error @ BackupError::Silent { .. })) => {
                    self.control.progress.wait_for(Some(&error.to_string()));
                    last = Some(error);
                }
                Ok(answer) => return answer,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        let why = format!("a request took more than {}", kula_types::span::text(self.timeout));
        Err(last.unwrap_or(BackupError::Silent { why }))
    }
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
