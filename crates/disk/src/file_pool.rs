//! Files that share a bounded number of descriptors, like PostgreSQL's virtual file descriptors.
//!
//! Past the bound a descriptor is closed, chosen by CLOCK, and its file is opened again by name at the next read. A file
//! that is about to lose its name leaves the pool with an open descriptor, so it lives on like any other open file.

use crate::{DiskError, File, Operation};
use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

type Open = Box<dyn Fn(&str) -> Result<Arc<dyn File>, DiskError> + Send + Sync>;

pub(crate) struct FilePool {
    open: Open,
    descriptors_max: usize,
    slots: Mutex<Slots>,
}

#[derive(Default)]
struct Slots {
    /// The files of the pool, by name and number.
    named: BTreeMap<(Arc<str>, u64), Arc<Slot>>,
    /// The files that have a descriptor, by number.
    open: BTreeMap<u64, Arc<Slot>>,
    hand: u64,
    next_number: u64,
}

#[derive(Debug)]
struct Slot {
    name: Arc<str>,
    number: u64,
    /// The descriptor. Its lock is taken after that of the pool.
    file: Mutex<Option<Arc<dyn File>>>,
    is_used: AtomicBool,
}

#[derive(Debug)]
struct PooledFile {
    pool: Arc<FilePool>,
    slot: Arc<Slot>,
}

/// A poisoned lock is harmless, because no code under it can panic halfway through a change.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl FilePool {
    pub fn new(descriptors_max: usize, open: Open) -> Arc<FilePool> {
        Arc::new(FilePool { open, descriptors_max: descriptors_max.max(1), slots: Mutex::default() })
    }

    pub fn descriptors_max(&self) -> usize {
        self.descriptors_max
    }

    pub fn open(self: &Arc<Self>, name: &str) -> Result<Box<dyn File>, DiskError> {
        let mut slots = lock(&self.slots);
        let number = slots.next_number;
        slots.next_number += 1;
        let slot = Arc::new(Slot { name: name.into(), number, file: Mutex::new(None), is_used: false.into() });
        slots.named.insert(slot.key(), slot.clone());
        drop(slots);
        let file = PooledFile { pool: self.clone(), slot };
        self.descriptor(&file.slot)?;
        Ok(Box::new(file))
    }

    /// Takes the files of this name out of the pool, before the name goes. If no descriptor is left for one, its reads fail.
    pub fn release(&self, name: &str) {
        let (name, mut slots) = (Arc::<str>::from(name), lock(&self.slots));
        let of_name = (name.clone(), 0)..=(name, u64::MAX);
        let released: Vec<Arc<Slot>> = slots.named.range(of_name).map(|(_, slot)| slot.clone()).collect();
        released.iter().for_each(|slot| slots.remove(slot));
        drop(slots);
        released.iter().for_each(|slot| drop(self.descriptor(slot)));
    }

    fn descriptor(&self, slot: &Arc<Slot>) -> Result<Arc<dyn File>, DiskError> {
        if let Some(file) = slot.descriptor() {
            return Ok(file);
        }
        let opened = match (self.open)(&slot.name) {
            Ok(opened) => opened,
            // Another thread may have released and deleted the file meanwhile.
            Err(error) => return slot.descriptor().ok_or(error),
        };
        let mut slots = lock(&self.slots);
        let file = lock(&slot.file).get_or_insert(opened).clone();
        if slots.named.contains_key(&slot.key()) && !slots.open.contains_key(&slot.number) {
            if slots.open.len() >= self.descriptors_max {
                slots.close_one();
            }
            slots.open.insert(slot.number, slot.clone());
        }
        Ok(file)
    }
}

impl Slots {
    fn remove(&mut self, slot: &Slot) {
        self.named.remove(&slot.key());
        self.open.remove(&slot.number);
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

    fn pool_of(count: u8, descriptors_max: usize) -> (SimDisk, Arc<FilePool>, Vec<Box<dyn File>>) {
        let disk = SimDisk::new(1);
        (0..count).for_each(|number| disk.create(&format!("f{number}")).unwrap().write_at(&[number], 0).unwrap());
        let own = disk.clone();
        let pool = FilePool::new(descriptors_max, Box::new(move |name| Ok(own.open(name, Access::Read)?.into())));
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
        disk.unlink("f1").unwrap();
        for (number, file) in (0..50).zip(&files).cycle().take(100) {
            assert_eq!(byte_of(&**file), number);
        }
        assert_eq!(disk.open_files(), 5);
    }
}
