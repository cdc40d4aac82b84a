//! Files that share a bounded number of descriptors, like PostgreSQL's virtual file descriptors.
//!
//! Past the bound a descriptor is closed, chosen by CLOCK, and its file is opened again by name at the next read. A file
//! that is about to lose its name is *pinned*: it keeps a descriptor, which counts towards the bound. Once half of the
//! descriptors are pinned, such a file gets a second name in `DELETED` instead, until its last reader is gone.

use crate::{DiskError, File, Operation};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

/// The directory of the second names. No file in it is needed after the process has ended.
pub(crate) const DELETED: &str = "deleted";

/// The calls of a disk below its pool.
pub(crate) trait Unpooled: Send + Sync {
    fn open(&self, name: &str) -> Result<Arc<dyn File>, DiskError>;
    /// Gives a file a second name in `DELETED`, and makes that directory if it is missing.
    fn link(&self, from: &str, to: &str) -> Result<(), DiskError>;
    fn unlink(&self, name: &str);
}

pub(crate) struct FilePool {
    disk: Arc<dyn Unpooled>,
    descriptors_max: usize,
    slots: Mutex<Slots>,
}

#[derive(Default)]
struct Slots {
    /// The files that still have their first name, by name and number.
    named: BTreeMap<(Arc<str>, u64), Arc<Slot>>,
    /// The files whose descriptor may be closed, by number.
    open: BTreeMap<u64, Arc<Slot>>,
    /// Numbers of the files without a name, whose descriptors stay open.
    pinned: BTreeSet<u64>,
    hand: u64,
    next_number: u64,
}

struct Slot {
    name: Arc<str>,
    number: u64,
    second_name: OnceLock<Arc<SecondName>>,
    /// The descriptor. Its lock is taken after that of the pool.
    file: Mutex<Option<Arc<dyn File>>>,
    is_used: AtomicBool,
}

/// A name in `DELETED`, which is removed with the last file that uses it.
struct SecondName {
    name: String,
    disk: Arc<dyn Unpooled>,
}

struct PooledFile {
    pool: Arc<FilePool>,
    slot: Arc<Slot>,
}

/// A poisoned lock is harmless, because no code under it can panic halfway through a change.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl FilePool {
    pub fn new(descriptors_max: usize, disk: Arc<dyn Unpooled>) -> Arc<FilePool> {
        Arc::new(FilePool { disk, descriptors_max: descriptors_max.max(1), slots: Mutex::default() })
    }

    pub fn descriptors_max(&self) -> usize {
        self.descriptors_max
    }

    pub fn open(self: &Arc<Self>, name: &str) -> Result<Box<dyn File>, DiskError> {
        let mut slots = lock(&self.slots);
        let number = slots.next_number;
        slots.next_number += 1;
        let (second_name, file) = (OnceLock::new(), Mutex::new(None));
        let slot = Arc::new(Slot { name: name.into(), number, second_name, file, is_used: false.into() });
        slots.named.insert(slot.key(), slot.clone());
        drop(slots);
        let file = PooledFile { pool: self.clone(), slot };
        self.descriptor(&file.slot)?;
        Ok(Box::new(file))
    }

    /// Keeps the files of this name readable, before the name goes.
    pub fn release(&self, name: &str) {
        let (name, mut slots) = (Arc::<str>::from(name), lock(&self.slots));
        let of_name = (name.clone(), 0)..=(name, u64::MAX);
        let released: Vec<Arc<Slot>> = slots.named.extract_if(of_name, |_, _| true).map(|(_, slot)| slot).collect();
        // The lock is held during the link, so that no file ends between the check of the bound and its pin.
        if slots.pinned.len() + released.len() > self.descriptors_max / 2 && self.name_again(&released) {
            return;
        }
        for slot in &released {
            slots.open.remove(&slot.number);
            slots.pinned.insert(slot.number);
        }
        slots.close_above(self.descriptors_max);
        drop(slots);
        // Without a descriptor the file's reads fail.
        released.iter().for_each(|slot| drop(self.descriptor(slot)));
    }

    /// Returns false if the disk refuses the second name, as a full one may.
    fn name_again(&self, released: &[Arc<Slot>]) -> bool {
        let Some(first) = released.first() else { return true };
        let name = format!("{DELETED}/{}", first.number);
        if self.disk.link(&first.name, &name).is_err() {
            return false;
        }
        let second_name = Arc::new(SecondName { name, disk: self.disk.clone() });
        released.iter().for_each(|slot| drop(slot.second_name.set(second_name.clone())));
        true
    }

    fn descriptor(&self, slot: &Arc<Slot>) -> Result<Arc<dyn File>, DiskError> {
        if let Some(file) = slot.descriptor() {
            return Ok(file);
        }
        let by_second_name = || slot.second_name.get().map(|second| self.disk.open(&second.name));
        let opened = match by_second_name().unwrap_or_else(|| self.disk.open(&slot.name)) {
            Ok(opened) => opened,
            // Another thread may have released and deleted the file meanwhile.
            Err(error) => slot.descriptor().map(Ok).or_else(by_second_name).unwrap_or(Err(error))?,
        };
        let mut slots = lock(&self.slots);
        let file = lock(&slot.file).get_or_insert(opened).clone();
        let has_name = slot.second_name.get().is_some() || slots.named.contains_key(&slot.key());
        if has_name && !slots.open.contains_key(&slot.number) {
            slots.close_above(self.descriptors_max - 1);
            slots.open.insert(slot.number, slot.clone());
        }
        Ok(file)
    }
}

impl Slots {
    fn remove(&mut self, slot: &Slot) {
        self.named.remove(&slot.key());
        self.open.remove(&slot.number);
        self.pinned.remove(&slot.number);
    }

    fn close_above(&mut self, descriptors: usize) {
        while !self.open.is_empty() && self.open.len() + self.pinned.len() > descriptors {
            self.close_one();
        }
    }

    /// Closes the next file that was not read since the hand last passed it. Goes round at most once.
    fn close_one(&mut self) {
        let round = self.open.range(self.hand..).chain(self.open.range(..self.hand)).map(|(_, slot)| slot);
        let unused = round.clone().find(|slot| !slot.is_used.swap(false, Ordering::Relaxed));
        if let Some(slot) = unused.or(round.clone().next()).cloned() {
            self.hand = slot.number + 1;
            self.open.remove(&slot.number);
            *lock(&slot.file) = None;
        }
    }
}

impl Slot {
    fn key(&self) -> (Arc<str>, u64) {
        (self.name.clone(), self.number)
    }

    fn descriptor(&self) -> Option<Arc<dyn File>> {
        self.is_used.store(true, Ordering::Relaxed);
        lock(&self.file).clone()
    }
}

impl Drop for SecondName {
    fn drop(&mut self) {
        self.disk.unlink(&self.name);
    }
}

impl fmt::Debug for PooledFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PooledFile").field("name", &self.slot.name).finish_non_exhaustive()
    }
}

impl fmt::Debug for FilePool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FilePool").field("descriptors_max", &self.descriptors_max).finish_non_exhaustive()
    }
}

impl Drop for PooledFile {
    fn drop(&mut self) {
        lock(&self.pool.slots).remove(&self.slot);
    }
}

impl File for PooledFile {
    fn name(&self) -> &str {
        &self.slot.name
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize, DiskError> {
        self.pool.descriptor(&self.slot)?.read_at(buffer, offset)
    }

    /// A closed file is not opened here, because that may wait for the device.
    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> Result<Option<usize>, DiskError> {
        self.slot.descriptor().map_or(Ok(None), |file| file.read_cached_at(buffer, offset))
    }

    fn read_later(&self, offset: u64, bytes: usize) -> Option<crate::LaterRead> {
        self.slot.descriptor()?.read_later(offset, bytes)
    }

    fn len(&self) -> Result<u64, DiskError> {
        self.pool.descriptor(&self.slot)?.len()
    }

    fn write_at(&self, _: &[u8], _: u64) -> Result<(), DiskError> {
        Err(DiskError::Unsupported { operation: Operation::Write })
    }

    fn set_len(&self, _: u64) -> Result<(), DiskError> {
        Err(DiskError::Unsupported { operation: Operation::SetLength })
    }

    fn allocate(&self, _: u64) -> Result<(), DiskError> {
        Err(DiskError::Unsupported { operation: Operation::Allocate })
    }

    fn sync_data(&self) -> Result<(), DiskError> {
        Err(DiskError::Unsupported { operation: Operation::SyncData })
    }

    fn sync_all(&self) -> Result<(), DiskError> {
        Err(DiskError::Unsupported { operation: Operation::SyncAll })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Access, Disk, SimDisk};

    impl Unpooled for SimDisk {
        fn open(&self, name: &str) -> Result<Arc<dyn File>, DiskError> {
            Ok(Disk::open(self, name, Access::Read)?.into())
        }

        fn link(&self, from: &str, to: &str) -> Result<(), DiskError> {
            drop(self.create_dir(DELETED));
            Disk::link(self, from, to)
        }

        fn unlink(&self, name: &str) {
            Disk::unlink(self, name).unwrap();
        }
    }

    fn pool_of(count: u8, descriptors_max: usize) -> (SimDisk, Arc<FilePool>, Vec<Box<dyn File>>) {
        let disk = SimDisk::new(1);
        (0..count).for_each(|number| disk.create(&format!("f{number}")).unwrap().write_at(&[number], 0).unwrap());
        let pool = FilePool::new(descriptors_max, Arc::new(disk.clone()));
        let files = (0..count).map(|number| pool.open(&format!("f{number}")).unwrap()).collect();
        (disk, pool, files)
    }

    fn byte_of(file: &dyn File) -> u8 {
        let mut byte = [0];
        file.read_exact_at(&mut byte, 0).unwrap();
        byte[0]
    }

    #[test]
    fn many_files_are_read_through_few_descriptors() {
        let (disk, pool, files) = pool_of(50, 4);
        for number in (0..50).chain((0..50).rev()) {
            assert_eq!(byte_of(&*files[usize::from(number)]), number);
            assert_eq!(disk.open_files(), 4);
        }
        assert_eq!(files[49].read_cached_at(&mut [0], 0).unwrap(), None);
        assert!(pool.open("missing").unwrap_err().is_not_found());
        drop(files);
        assert_eq!((disk.open_files(), lock(&pool.slots).named.len()), (0, 0));
    }

    #[test]
    fn a_closed_file_outlives_its_name() {
        let (disk, pool, files) = pool_of(50, 4);
        pool.release("f1");
        Disk::unlink(&disk, "f1").unwrap();
        for (number, file) in (0..50).zip(&files).cycle().take(100) {
            assert_eq!(byte_of(&**file), number);
        }
        assert_eq!(disk.open_files(), 4);
    }

    #[test]
    fn any_number_of_deleted_files_stay_readable_within_the_bound_and_leave_nothing_behind() {
        let (disk, pool, files) = pool_of(50, 4);
        let twin = pool.open("f40").unwrap();
        for number in 0..50 {
            pool.release(&format!("f{number}"));
            Disk::unlink(&disk, &format!("f{number}")).unwrap();
            assert!(disk.open_files() <= 4);
        }
        for (number, file) in (0..50).zip(&files).cycle().take(100) {
            assert_eq!(byte_of(&**file), number);
            assert!(disk.open_files() <= 4);
        }
        drop(files);
        assert_eq!((byte_of(&*twin), disk.files().len()), (40, 1));
        drop(twin);
        assert_eq!((disk.open_files(), disk.files(), lock(&pool.slots).pinned.len()), (0, Vec::new(), 0));
    }
}
