//! An SSTable in a store, as a read-only `Disk`. Storage's own reader works on it, and a restore needs no local copy.

use crate::{
    BackupError, Repository,
    format::{Content, FILES, StoredSstable},
    limits::{OBJECT_BYTES, SEGMENT_BYTES, SEGMENTS_CACHED},
    repository::data_object,
};
use bytes::Bytes;
use kula_disk::{Access, Disk, DiskError, DiskLock, File, Operation, Space};
use kula_storage::engine::sstable::{Component, Sstable};
use std::{
    collections::VecDeque,
    fmt,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

pub struct OpenSstable {
    pub sstable: Sstable,
    pub files: StoredFiles,
}

#[derive(Clone)]
pub struct StoredFiles(Arc<Shared>);

struct Shared {
    repository: Repository,
    content: Content,
    /// The most recently used segment is the last.
    cache: Mutex<VecDeque<Segment>>,
    /// The first error of the store, which a `DiskError` cannot carry.
    failure: OnceLock<BackupError>,
}

struct Segment {
    /// Counted from the start of the content.
    number: usize,
    plain: Bytes,
}

struct StoredFile {
    files: StoredFiles,
    name: String,
    /// Offset of the file within the content.
    start: u64,
    bytes: u64,
}

impl OpenSstable {
    pub fn new(repository: &Repository, stored: &StoredSstable) -> Result<OpenSstable, BackupError> {
        let (repository, content) = (repository.clone(), stored.content.clone());
        let files =
            StoredFiles(Arc::new(Shared { repository, content, cache: Mutex::default(), failure: OnceLock::new() }));
        let sstable = Sstable::open(&files, "", &stored.meta).map_err(|error| files.cause_of(&error))?;
        Ok(OpenSstable { sstable, files })
    }
}

impl StoredFiles {
    /// The store's error behind an error of the SSTable's reader.
    pub fn cause_of(&self, error: &dyn fmt::Display) -> BackupError {
        self.0.failure.get().cloned().unwrap_or_else(|| BackupError::failed(format!("in the backup, {error}")))
    }

    /// The content from `offset` to the end of its segment; never empty.
    fn read_from(&self, offset: u64) -> Result<Bytes, BackupError> {
        let offset = usize::try_from(offset).map_err(BackupError::failed)?;
        let (number, within) = (offset / SEGMENT_BYTES, offset % SEGMENT_BYTES);
        let digest = self.0.content.digests.get(offset / OBJECT_BYTES);
        let digest = digest.ok_or_else(|| BackupError::failed("an SSTable of the backup has too few objects"))?;
        let mut cache = self.0.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let cached = cache.iter().position(|segment| segment.number == number);
        let plain = match cached.and_then(|index| cache.remove(index)) {
            Some(segment) => segment.plain,
            None => {
                let in_object = (offset % OBJECT_BYTES / SEGMENT_BYTES) as u64;
                self.0.repository.segments(digest, in_object..in_object + 1)?.into()
            }
        };
        if cache.len() == SEGMENTS_CACHED {
            cache.pop_front();
        }
        cache.push_back(Segment { number, plain: plain.clone() });
        if within < plain.len() { Ok(plain.slice(within..)) } else { Err(BackupError::damaged(&data_object(digest))) }
    }
}

/// Defines methods that refuse their call.
macro_rules! unsupported {
    ($($name:ident($($argument:ty),*) -> $result:ty: $operation:ident;)*) => {
        $(fn $name(&self $(, _: $argument)*) -> Result<$result, DiskError> {
            Err(DiskError::Unsupported { operation: Operation::$operation })
        })*
    };
}

impl Disk for StoredFiles {
    fn open(&self, name: &str, _: Access) -> Result<Box<dyn File>, DiskError> {
        let index = Component::parse_file_name(name).and_then(|(_, wanted)| FILES.iter().position(|it| *it == wanted));
        let index = index.ok_or_else(|| DiskError::NotFound { operation: Operation::Open, name: name.into() })?;
        let lengths = &self.0.content.file_bytes;
        let (start, bytes) = (lengths[..index].iter().sum(), lengths[index]);
        Ok(Box::new(StoredFile { files: self.clone(), name: name.into(), start, bytes }))
    }

    unsupported! {
        create(&str) -> Box<dyn File>: Create;
        rename(&str, &str) -> (): Rename;
        exchange(&str, &str) -> (): Exchange;
        link(&str, &str) -> (): Link;
        unlink(&str) -> (): Unlink;
        create_dir(&str) -> (): CreateDir;
        remove_dir(&str) -> (): RemoveDir;
        sync_dir(&str) -> (): SyncDir;
        list(&str) -> Vec<String>: List;
        exists(&str) -> bool: Exists;
        space() -> Space: Space;
        lock(&str) -> Box<dyn DiskLock>: Lock;
        salt() -> u64: Salt;
    }
}

impl File for StoredFile {
    fn name(&self) -> &str {
        &self.name
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize, DiskError> {
        let wanted = buffer.len().min(usize::try_from(self.bytes.saturating_sub(offset)).unwrap_or(usize::MAX));
        let mut filled = 0;
        while filled < wanted {
            let plain = self.files.read_from(self.start + offset + filled as u64).map_err(|error| {
                self.files.0.failure.get_or_init(|| error);
                DiskError::NotFound { operation: Operation::Read, name: self.name.clone() }
            })?;
            let count = plain.len().min(wanted - filled);
            buffer[filled..filled + count].copy_from_slice(&plain[..count]);
            filled += count;
        }
        Ok(filled)
    }

    fn read_cached_at(&self, _: &mut [u8], _: u64) -> Result<Option<usize>, DiskError> {
        Ok(None)
    }

    fn len(&self) -> Result<u64, DiskError> {
        Ok(self.bytes)
    }

    unsupported! {
        write_at(&[u8], u64) -> (): Write;
        set_len(u64) -> (): SetLength;
        allocate(u64) -> (): Allocate;
        sync_data() -> (): SyncData;
        sync_all() -> (): SyncAll;
    }
}

impl fmt::Debug for StoredFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}
