//! A folder that is opened again after a failure. The handle of a network file system stays stale after it was mounted anew.

use super::{Existing, Folder, Objects, Page};
use crate::{BackupError, format};
use bytes::Bytes;
use std::{
    ops::Range,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

pub(super) struct Mount {
    path: PathBuf,
    folder: Mutex<Arc<Folder>>,
}

impl Mount {
    pub fn open(path: &Path, creates: bool) -> Result<Mount, BackupError> {
        Ok(Mount { path: path.into(), folder: Mutex::new(Arc::new(Folder::open(path, creates)?)) })
    }

    fn call<T>(&self, request: impl FnOnce(&Folder) -> Result<T, BackupError>) -> Result<T, BackupError> {
        let current = || self.folder.lock().unwrap_or_else(PoisonError::into_inner);
        let folder = current().clone();
        request(&folder).inspect_err(|_| {
            // In a bare mount point every object would seem to be missing.
            let is_store = |it: &Folder| {
                [format::HEADER, format::HEADER_COPY].iter().any(|name| matches!(it.size(name), Ok(Some(_))))
            };
            if let Some(opened) = Folder::open(&self.path, false).ok().filter(is_store) {
                *current() = Arc::new(opened);
            }
        })
    }
}

impl Objects for Mount {
    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Vec<u8>>, BackupError> {
        self.call(|folder| folder.get(name, range))
    }

    fn size(&self, name: &str) -> Result<Option<u64>, BackupError> {
        self.call(|folder| folder.size(name))
    }

    fn put(&self, name: &str, bytes: &Bytes, existing: Existing) -> Result<(), BackupError> {
        self.call(|folder| folder.put(name, bytes, existing))
    }

    fn list(&self, directory: &str, from: Option<String>) -> Result<Page, BackupError> {
        self.call(|folder| folder.list(directory, from))
    }

    fn delete(&self, name: &str) -> Result<(), BackupError> {
        self.call(|folder| folder.delete(name))
    }
}
