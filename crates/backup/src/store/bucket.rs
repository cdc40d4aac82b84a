//! A store in a bucket of any cloud, through `object_store`, which signs the requests and reads the answers.

use super::{Existing, Listed, Objects, Page, keys::Keys, refusal::Refusal};
use crate::BackupError;
use bytes::Bytes;
use object_store::{
    GetOptions, ObjectStore, ObjectStoreExt, PutMode, RetryConfig,
    list::{PaginatedListOptions, PaginatedListStore},
    path::Path,
};
use std::ops::Range;

/// The part of a bucket in which the clouds differ.
pub(super) trait Service: Send + Sync {
    type Client: ObjectStore + PaginatedListStore;
    type Credential: Send + Sync + 'static;
    /// Names in a page of a list; None leaves the number to the server.
    const PAGE: Option<usize> = None;

    fn client(&self) -> &Self::Client;
    fn keys(&self) -> &Keys<Self::Credential>;
    fn put(&self, path: &Path, bytes: &Bytes, mode: PutMode) -> Result<(), Refusal>;

    fn delete(&self, path: &Path) -> Result<(), Refusal> {
        self.keys().run(self.client().delete(path))
    }
}

pub(super) struct Bucket<S> {
    pub service: S,
    pub prefix: String,
}

impl<S> Bucket<S> {
    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}{name}", self.prefix))
    }
}

/// The library repeats nothing, because `Patience` repeats the requests of all stores alike.
pub(super) fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

fn found<T>(name: &str, answer: Result<T, Refusal>) -> Result<Option<T>, BackupError> {
    match answer {
        Err(Refusal { error: BackupError::Archived { .. }, .. }) => Err(BackupError::Archived { object: name.into() }),
        Err(Refusal { status: Some(404), .. }) => Ok(None),
        answer => answer.map(Some).map_err(|refusal| refusal.error),
    }
}

impl<S: Service> Objects for Bucket<S> {
    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Vec<u8>>, BackupError> {
        let options = GetOptions { range: Some(range.into()), ..GetOptions::default() };
        match self
            .service
            .keys()
            .run(async { self.service.client().get_opts(&self.path(name), options).await?.bytes().await })
        {
            // The object ends before the range.
            Err(Refusal { status: Some(416), .. }) => Ok(Some(Vec::new())),
            answer => found(name, answer.map(Vec::from)),
        }
    }

    fn size(&self, name: &str) -> Result<Option<u64>, BackupError> {
        found(name, self.service.keys().run(self.service.client().head(&self.path(name))).map(|object| object.size))
    }

    fn put(&self, name: &str, bytes: &Bytes, existing: Existing) -> Result<(), BackupError> {
        if existing == Existing::Kept {
            match self.service.put(&self.path(name), bytes, PutMode::Create) {
                Ok(()) | Err(Refusal { status: Some(304 | 412), .. }) => return Ok(()),
                // Backblaze B2 has no conditional writes.
                Err(Refusal { status: Some(501), .. }) if self.size(name)?.is_some() => return Ok(()),
                Err(Refusal { status: Some(501), .. }) => {}
                // Azure does not say that the name is taken if its object is in the archive tier.
                Err(Refusal { error: BackupError::Archived { .. }, .. }) => return Ok(()),
                Err(refusal) => return Err(refusal.error),
            }
        }
        self.service.put(&self.path(name), bytes, PutMode::Overwrite).map_err(|refusal| refusal.error)
    }

    fn list(&self, directory: &str, from: Option<String>) -> Result<Page, BackupError> {
        let prefix = format!("{}{directory}/", self.prefix);
        let options = PaginatedListOptions { page_token: from, max_keys: S::PAGE, ..PaginatedListOptions::default() };
        let page = self
            .service
            .keys()
            .run(self.service.client().list_paginated(Some(&prefix), options))
            .map_err(|refusal| refusal.error)?;
        let objects = page.result.objects.iter().filter_map(|object| {
            Some(Listed { name: object.location.as_ref().strip_prefix(&prefix)?.to_owned(), bytes: object.size })
        });
        Ok(Page { objects: objects.collect(), next: page.page_token })
    }

    fn delete(&self, name: &str) -> Result<(), BackupError> {
        found(name, self.service.delete(&self.path(name))).map(drop)
    }
}
