//! Stores of named objects: a folder, or a path in a cloud's bucket. This is the adapter to the world outside of a node.
//!
//! A request passes `retry`, then `limit`, and reaches one implementation of the contract in `objects`. So every call
//! blocks, and ends within the store's timeout.

mod azure;
mod bucket;
mod environment;
mod folder;
mod google;
mod http;
mod keys;
mod limit;
mod location;
mod mount;
mod objects;
mod refusal;
mod retry;
mod s3;

pub use azure::{AzureLogin, AzureSettings};
pub(crate) use folder::Folder;
pub use google::{GoogleKey, GoogleLogin, GoogleSettings};
pub use location::{Cloud, Location, StoreUrl};
pub(crate) use objects::{Existing, Listed, Objects, Page};
pub(crate) use retry::Patience;
pub use s3::S3Settings;

use crate::{BackupError, limits};
use bucket::Bucket;
use bytes::Bytes;
use kula_operator::TaskControl;
use limit::Limit;
use std::{ops::Range, sync::Arc, time::Duration};

/// `Objects` below the layers.
#[derive(Clone)]
pub(crate) struct Store {
    objects: Arc<dyn Objects>,
    limit: Limit,
    pub patience: Patience,
}

impl Store {
    pub fn new(objects: Arc<dyn Objects>, patience: Patience) -> Store {
        Store { objects, limit: Limit::new(), patience }
    }

    /// With `creates`, a missing folder is made.
    pub fn open(location: &Location, creates: bool, control: TaskControl) -> Result<Store, BackupError> {
        let timeout = Duration::from_millis(location.timeout_ms).min(limits::STORE_TIMEOUT_MAX);
        let (limit, patience) = (Limit::new(), Patience { timeout, control });
        let objects: Arc<dyn Objects> = match location.url.clone() {
            StoreUrl::Folder(path) => Arc::new(layered(&patience, &limit, move || mount::Mount::open(&path, creates))?),
            // Half the time for one attempt leaves room for a second one on a new connection.
            StoreUrl::Bucket { cloud, bucket, prefix } => open_bucket(cloud, &bucket, prefix, location, timeout / 2)?,
        };
        Ok(Store { objects, limit, patience })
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

    /// The same store for requests that neither end with the task nor wait behind its requests.
    pub fn detached(&self, timeout: Duration) -> Store {
        Store::new(self.objects.clone(), Patience { timeout, control: TaskControl::default() })
    }

    fn call<T: Send + 'static>(
        &self,
        name: &str,
        request: impl Fn(&dyn Objects, &str) -> Result<T, BackupError> + Clone + Send + 'static,
    ) -> Result<T, BackupError> {
        let (objects, name) = (self.objects.clone(), name.to_owned());
        layered(&self.patience, &self.limit, move || request(&*objects, &name))
    }
}

fn open_bucket(
    cloud: Cloud,
    name: &str,
    prefix: String,
    location: &Location,
    timeout: Duration,
) -> Result<Arc<dyn Objects>, BackupError> {
    Ok(match (cloud, location) {
        (Cloud::Amazon, Location { s3: Some(settings), .. }) => {
            Arc::new(Bucket { service: s3::S3::new(name, settings, timeout)?, prefix })
        }
        (Cloud::Azure, Location { azure: Some(settings), .. }) => {
            Arc::new(Bucket { service: azure::Azure::new(name, settings, timeout)?, prefix })
        }
        (Cloud::Google, Location { google: Some(settings), .. }) => {
            Arc::new(Bucket { service: google::Google::new(name, settings, timeout)?, prefix })
        }
        _ => return Err(environment::denied("no credentials are given")),
    })
}

fn layered<T: Send + 'static>(
    patience: &Patience,
    limit: &Limit,
    request: impl FnOnce() -> Result<T, BackupError> + Clone + Send + 'static,
) -> Result<T, BackupError> {
    patience.retry(|until| limit.attempt(patience, until, request.clone()))
}
