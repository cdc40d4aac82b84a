//! An SSTable in a store or on another node, as a read-only `Disk`. Storage's own reader works on it, and a restore needs
//! no local copy. Segments are requested ahead of the reads, so a scan does not wait for each round trip.

use crate::{
    BackupError, Repository,
    background::{Call, Pool},
    format::{FILES, StoredSstable},
    limits::{OBJECT_BYTES, SEGMENT_BYTES},
    repository::data_object,
};
use bytes::Bytes;
use kula_disk::{Access, Disk, DiskError, DiskLock, File, Operation, Space};
use kula_resources::{Buffer, Memory};
use kula_storage::engine::sstable::{Component, FileCheck, Sstable, SstableError, TokenSpan};
use kula_types::NodeId;
use std::{
    collections::BTreeMap,
    fmt,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

const SEGMENT: u64 = SEGMENT_BYTES as u64;
const INDEX: usize = FILES.len() - 2;
const DATA: usize = FILES.len() - 1;

/// The place where the SSTables of a backup are.
pub(crate) trait Segments: Send + Sync {
    /// A whole segment of an SSTable's content. Blocks.
    fn segment(&self, node: NodeId, sstable: &StoredSstable, number: u64) -> Result<Bytes, BackupError>;

    /// The accounts of the reader.
    fn memory(&self) -> &Memory;

    /// Memory for data on its way from or to this place.
    fn buffer(&self) -> Buffer {
        Buffer::new(&self.memory().open("backup/buffers"))
    }

    /// Reads an object and compares it with its digest. Returns its plain bytes.
    fn verify_object(&self, digest: &str) -> Result<u64, BackupError> {
        Err(BackupError::Missing { object: data_object(digest) })
    }

    /// The name of an SSTable in a message about its damage.
    fn name_of(&self, node: NodeId, sstable: &StoredSstable) -> String;
}

#[derive(Clone)]
pub(crate) struct StoredFiles(Arc<Shared>);

struct Shared {
    segments: Arc<dyn Segments>,
    pool: Pool,
    node: NodeId,
    sstable: Arc<StoredSstable>,
    /// Whether a damaged segment reads as zeros. The checksums of the SSTable's blocks then tell which tokens it had.
    skips_damage: bool,
    cache: Mutex<Cache>,
    /// The first error of the store, which a `DiskError` cannot carry.
    failure: OnceLock<BackupError>,
}

#[derive(Default)]
struct Cache {
    /// By their number, counted from the start of the content.
    segments: BTreeMap<u64, Segment>,
    /// For each file, the segments around its last read.
    windows: [Range<u64>; FILES.len()],
    ahead: u64,
}

enum Segment {
    Requested(Call<Bytes>),
    Here(Bytes),
}

struct StoredFile {
    files: StoredFiles,
    name: String,
    /// Position in `FILES`.
    index: usize,
    /// Offset of the file within the content.
    start: u64,
    bytes: u64,
}

impl Segments for Repository {
    fn memory(&self) -> &Memory {
        &self.memory
    }

    fn segment(&self, _: NodeId, sstable: &StoredSstable, number: u64) -> Result<Bytes, BackupError> {
        let per_object = (OBJECT_BYTES / SEGMENT_BYTES) as u64;
        let digest = usize::try_from(number / per_object).ok().and_then(|object| sstable.content.digests.get(object));
        let digest = digest.ok_or_else(|| BackupError::failed("an SSTable of the backup has too few objects"))?;
        let plain = self.segments(digest, number % per_object..number % per_object + 1)?.pop().unwrap_or_default();
        let is_whole = plain.len() == segment_bytes(sstable, number);
        if is_whole { Ok(plain) } else { Err(BackupError::damaged(&data_object(digest))) }
    }

    fn verify_object(&self, digest: &str) -> Result<u64, BackupError> {
        self.verify_data(digest)
    }

    fn name_of(&self, _: NodeId, sstable: &StoredSstable) -> String {
        format!("with the SSTable {}", sstable.meta.file)
    }
}

pub(crate) fn segment_bytes(sstable: &StoredSstable, number: u64) -> usize {
    let left = sstable.content.bytes().saturating_sub(number.saturating_mul(SEGMENT));
    usize::try_from(left).unwrap_or(usize::MAX).min(SEGMENT_BYTES)
}

impl StoredFiles {
    /// Requests the first segment of each file, which the opening and the first read need.
    pub fn new(
        segments: Arc<dyn Segments>,
        pool: Pool,
        node: NodeId,
        sstable: Arc<StoredSstable>,
        skips_damage: bool,
    ) -> StoredFiles {
        let (cache, failure) = (Mutex::default(), OnceLock::new());
        let files = StoredFiles(Arc::new(Shared { segments, pool, node, sstable, skips_damage, cache, failure }));
        (0..FILES.len())
            .for_each(|index| files.move_window(&mut files.cache(), index, files.bytes_of(index).start / SEGMENT));
        files
    }

    pub fn open_sstable(&self) -> Result<Sstable, BackupError> {
        let sstable = Sstable::open(self, "", &self.0.sstable.meta).map_err(|error| self.cause_of(&error))?;
        // The other files are read only once.
        self.cache().windows[..INDEX].fill(0..0);
        Ok(sstable)
    }

    pub fn tokens(&self) -> TokenSpan {
        self.0.sstable.meta.tokens()
    }

    /// Opens the SSTable, and compares its index and its data with their checksums. Returns its bytes.
    pub fn check_files(&self) -> Result<u64, BackupError> {
        let sstable = self.open_sstable()?;
        for index in [INDEX, DATA] {
            let (Range { mut start, end }, mut check) = (self.bytes_of(index), sstable.file_check(FILES[index]));
            while start < end {
                let mut plain = self.read_from(index, start)?;
                plain.truncate(usize::try_from(end - start).unwrap_or(usize::MAX));
                check.iter_mut().for_each(|check| check.update(&plain));
                start += plain.len() as u64;
            }
            if !check.is_none_or(FileCheck::is_passed) {
                return Err(self.damaged());
            }
        }
        Ok(self.0.sstable.content.bytes())
    }

    /// Sets the number of segments that are requested beyond the one that is read.
    pub fn read_ahead(&self, segments: usize) {
        let mut cache = self.cache();
        cache.ahead = segments as u64;
        let current = cache.windows[DATA].start;
        self.move_window(&mut cache, DATA, current);
    }

    /// The store's error behind an error of the SSTable's reader.
    pub fn cause_of(&self, error: &SstableError) -> BackupError {
        match (self.0.failure.get(), error) {
            (Some(failure), _) => failure.clone(),
            (None, SstableError::TooNew { .. }) => BackupError::Newer { object: self.name() },
            (None, _) => self.damaged(),
        }
    }

    fn damaged(&self) -> BackupError {
        BackupError::Damaged { object: self.name() }
    }

    fn name(&self) -> String {
        self.0.segments.name_of(self.0.node, &self.0.sstable)
    }

    /// The content from `offset`, which lies in the file `index`, to the end of its segment; never empty.
    fn read_from(&self, index: usize, offset: u64) -> Result<Bytes, BackupError> {
        let (number, mut cache) = (offset / SEGMENT, self.cache());
        self.move_window(&mut cache, index, number);
        let plain = match cache.segments.remove(&number).unwrap_or_else(|| self.request(number)) {
            Segment::Requested(request) => match request.wait() {
                Err(error) if error.is_damage() && self.0.skips_damage => {
                    vec![0; segment_bytes(&self.0.sstable, number)].into()
                }
                plain => plain?,
            },
            Segment::Here(plain) => plain,
        };
        cache.segments.insert(number, Segment::Here(plain.clone()));
        let within = usize::try_from(offset % SEGMENT).ok().filter(|within| *within < plain.len());
        Ok(plain.slice(within.ok_or_else(|| self.damaged())?..))
    }

    /// Requests the segments of a file from `current` on, and forgets those that no file needs.
    fn move_window(&self, cache: &mut Cache, index: usize, current: u64) {
        let ahead = if index == INDEX { cache.ahead.min(1) } else { cache.ahead };
        let window = current..(current + 1 + ahead).min(self.bytes_of(index).end.div_ceil(SEGMENT));
        if cache.windows[index] == window {
            return;
        }
        for number in window.clone() {
            cache.segments.entry(number).or_insert_with(|| self.request(number));
        }
        cache.windows[index] = window;
        // A block may begin in the segment before, and the next range may begin with the last block.
        let Cache { segments, windows, .. } = cache;
        segments.retain(|number, _| {
            windows.iter().any(|window| (window.start.saturating_sub(1)..window.end).contains(number))
        });
    }

    fn request(&self, number: u64) -> Segment {
        let (segments, node, sstable) = (self.0.segments.clone(), self.0.node, self.0.sstable.clone());
        Segment::Requested(self.0.pool.start(move || segments.segment(node, &sstable, number)))
    }

    /// The place of a file within the content.
    fn bytes_of(&self, index: usize) -> Range<u64> {
        let sum =
            |count| self.0.sstable.content.file_bytes[..count].iter().fold(0, |sum: u64, it| sum.saturating_add(*it));
        sum(index)..sum(index + 1)
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.0.cache.lock().unwrap_or_else(PoisonError::into_inner)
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
        let Range { start, end } = self.bytes_of(index);
        Ok(Box::new(StoredFile { files: self.clone(), name: name.into(), index, start, bytes: end - start }))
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
            let plain = self.files.read_from(self.index, self.start + offset + filled as u64).map_err(|error| {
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
