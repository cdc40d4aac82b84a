//! A disk in memory that behaves as badly as a real one may, from one seed.
//!
//! Each file is a durable image and an ordered list of unsynced changes; each directory likewise. A sync commits that
//! file or directory only. On top come faults (errors, lost writes, rot, a full disk), and power losses: `crash` makes
//! the disk one loss leaves, `journal` with `CrashImages` enumerates those of a whole recorded run (ALICE, OSDI 2014).
//! Nothing here reads a clock or a die: the same calls on the same seed give the same disk.

mod crash;
mod fault;
mod image;
mod journal;
mod key_stream;
mod state;
mod tree;

pub use crash::{CrashImage, CrashImages};
pub use fault::{Fault, SyncFault, Target};
pub use journal::Journal;

use crate::{
    Access, Disk, DiskError, DiskLock, File, Operation, Space,
    name::{check_dir, check_name, last_part, parent_of},
};
use image::mix;
use kula_fault::{Site, buggify};
use state::{Call, SPACE_UNBOUNDED, State};
use std::{
    fmt,
    ops::Range,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
};
use tree::{Change, Entry, Inode, Naming, Tree};

/// A disk in memory. Clones are the same disk.
#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
    device: Arc<Device>,
}

/// Whether the device answers reads.
#[derive(Default)]
struct Device {
    hangs: Mutex<bool>,
    answers: Condvar,
    answers_later: tokio::sync::Notify,
    needs_threads: std::sync::atomic::AtomicBool,
}

/// The unsynced changes that a power loss leaves behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survivors {
    /// Only what was synced.
    None,
    /// All of it.
    All,
    /// Each change by the toss of a seeded coin.
    Seeded(u64),
    /// As `Seeded`, and of the writes that survive some are torn at an edge of a sector or of a page, or at any byte.
    Torn(u64),
}

impl SimDisk {
    /// Empty; keeps no history. The seed decides its salts.
    pub fn new(seed: u64) -> SimDisk {
        SimDisk::with(State::new(Tree::default(), seed, 0, false))
    }

    /// Empty; keeps its whole history for `journal`.
    pub fn recording(seed: u64) -> SimDisk {
        SimDisk::with(State::new(Tree::default(), seed, 0, true))
    }

    /// Lets bytes of a file be written twice, which otherwise panics. Only tests of the disk itself have a reason to.
    #[must_use]
    pub fn allowing_rewrites(self) -> SimDisk {
        self.state().allows_rewrites = true;
        self
    }

    /// Turns `Disk::joins_small_files` off, also after a crash.
    #[must_use]
    pub fn keeping_files_apart(self) -> SimDisk {
        self.state().keeps_files_apart = true;
        self
    }

    fn with(state: State) -> SimDisk {
        SimDisk { state: Arc::new(Mutex::new(state)), device: Arc::default() }
    }

    /// From now on the device answers no read, or answers again. Nothing is in the page cache meanwhile, and each
    /// `read_at` waits.
    pub fn hang_reads(&self, hangs: bool) {
        *self.hangs() = hangs;
        self.device.answers.notify_all();
        self.device.answers_later.notify_waiters();
    }

    /// Turns `Disk::reads_later` off, as a sandbox without io_uring does.
    #[must_use]
    pub fn reading_on_threads(self) -> SimDisk {
        self.device.needs_threads.store(true, std::sync::atomic::Ordering::Relaxed);
        self
    }

    fn hangs(&self) -> MutexGuard<'_, bool> {
        self.device.hangs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The disk as a power loss now would leave it; this one stays as it is. Locks are gone, faults and space bound
    /// too. It records if this one does.
    pub fn crash(&self, survivors: Survivors) -> SimDisk {
        SimDisk::with(self.state().after_power_loss(|tree, index, change| match survivors {
            Survivors::None => {}
            Survivors::All => tree.apply(change),
            Survivors::Seeded(seed) | Survivors::Torn(seed) => {
                let die = mix(seed ^ mix(index as u64));
                match (survivors, die & 1 == 1) {
                    (_, false) => {}
                    (Survivors::Torn(_), true) if die & 2 == 2 => crash::apply_torn_somewhere(tree, change, die >> 2),
                    (_, true) => tree.apply(change),
                }
            }
        }))
    }

    /// Draws further salts from another seed. An older image that runs again must not repeat the salts of its first
    /// run.
    pub fn reseed(&self, seed: u64) {
        self.state().seed = seed;
    }

    /// Every file that readers see, with its length, in the order of names. Counts as no call.
    pub fn files(&self) -> Vec<(String, u64)> {
        self.state().cached.files_below("")
    }

    /// Faults that calls have met since this was asked last; a call that found no room counts as `Fault::Full`.
    pub fn take_met(&self) -> Vec<Fault> {
        std::mem::take(&mut self.state().faults.met)
    }

    /// The process died: its locks are released, the page cache stays. Handles still open keep working, so drop them.
    pub fn kill(&self) {
        self.state().locks.clear();
    }

    /// The recorded history; empty and without effect on a disk that does not record.
    pub fn journal(&self) -> Journal {
        let empty = || Journal { base: Tree::default(), steps: Vec::new(), marks: Vec::new(), seed: 0, salts_drawn: 0 };
        self.state().journal().unwrap_or_else(empty)
    }

    /// Number of operations recorded so far. Data that is acknowledged now must be in every crash image of this many
    /// operations or more. Call `mark` too, or images that lack the data may be skipped as duplicates of earlier ones.
    pub fn operations(&self) -> usize {
        self.state().operations()
    }

    /// Notes a number, say of acknowledged writes, at this point of the history: crash images from here on carry it,
    /// and all those of this moment are made again with it.
    pub fn mark(&self, mark: u64) {
        self.state().mark(mark);
    }

    /// Plans a fault for a call that `target` counts: the next one after `calls_before` more of them.
    pub fn inject(&self, target: Target, calls_before: u64, fault: Fault) {
        self.state().faults.plan(target, calls_before, fault);
    }

    /// Forgets faults that were planned and not met.
    pub fn clear_faults(&self) {
        self.state().faults.clear();
    }

    /// Calls made so far that `target` counts.
    pub fn calls(&self, target: Target) -> u64 {
        self.state().faults.count(target)
    }

    /// Files held open now, each as often as it was opened.
    pub fn open_files(&self) -> usize {
        self.state().open_files()
    }

    /// Bounds the files held open at once; `None` lifts the bound. Beyond it calls that open one answer `TooManyFiles`.
    pub fn set_open_files(&self, files_max: Option<usize>) {
        self.state().open_files_max = files_max;
    }

    /// Bounds the bytes all files may take, in whole pages; `None` lifts the bound. Beyond it calls answer `Full`.
    pub fn set_space(&self, bytes_max: Option<u64>) {
        self.state().space_max = bytes_max;
    }

    /// Reads that touch these bytes fail until they are written over whole.
    pub fn fail_reads(&self, name: &str, bytes: Range<u64>) -> Result<(), DiskError> {
        let mut state = self.state();
        let inode = state.file_of(name, &Call { operation: Operation::Open, name })?;
        state.latent_error(inode, bytes);
        Ok(())
    }

    /// Flips one bit of what the device holds.
    pub fn flip_bit(&self, name: &str, byte: u64, bit: u8) -> Result<(), DiskError> {
        let mut state = self.state();
        let inode = state.file_of(name, &Call { operation: Operation::Open, name })?;
        let mut value = [0];
        if let Some(image) = state.cached.file(inode) {
            image.read(&mut value, byte);
        }
        state.rot(Change::Write { inode, offset: byte, bytes: [value[0] ^ 1 << (bit % 8)].into() });
        Ok(())
    }

    /// Bytes that readers see, up to the end of the file. Counts as no call.
    pub fn peek(&self, name: &str, offset: u64, bytes: usize) -> Result<Vec<u8>, DiskError> {
        let state = self.state();
        let inode = state.file_of(name, &Call { operation: Operation::Read, name })?;
        let mut found = vec![0; bytes];
        let length = state.cached.file(inode).map_or(0, |image| image.read(&mut found, offset));
        found.truncate(length);
        Ok(found)
    }

    /// A copy of a directory on a new disk, as `cp -r` makes it.
    pub fn copy_of(&self, directory: &str) -> Result<SimDisk, DiskError> {
        let copy = SimDisk::new(self.state().seed);
        let files = self.state().cached.files_below(directory);
        for (path, bytes) in files {
            let name = path.strip_prefix(directory).map_or(path.as_str(), |name| name.trim_start_matches('/'));
            for (end, _) in name.match_indices('/') {
                if !copy.exists(&name[..end])? {
                    copy.create_dir(&name[..end])?;
                }
            }
            let found = self.peek(&path, 0, usize::try_from(bytes).unwrap_or(usize::MAX))?;
            copy.create(name)?.write_at(&found, 0)?;
        }
        Ok(copy)
    }

    /// Replaces bytes of what the device holds: a zeroed block, a stale one, a misdirected write.
    pub fn overwrite(&self, name: &str, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let mut state = self.state();
        let inode = state.file_of(name, &Call { operation: Operation::Open, name })?;
        state.rot(Change::Write { inode, offset, bytes: bytes.into() });
        Ok(())
    }

    /// Cuts what the device holds of a file.
    pub fn truncate(&self, name: &str, bytes: u64) -> Result<(), DiskError> {
        let mut state = self.state();
        let inode = state.file_of(name, &Call { operation: Operation::Open, name })?;
        state.rot(Change::SetLength { inode, bytes });
        Ok(())
    }

    /// A hash of all names and bytes that readers see.
    pub fn hash(&self) -> u64 {
        self.state().cached.hash()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A panic elsewhere is that test's failure; the state is whole between calls.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a call on a name and lets its planned fault happen.
    fn enter<'a>(&self, operation: Operation, name: &'a str) -> Result<(MutexGuard<'_, State>, Call<'a>), DiskError> {
        let call = Call { operation, name };
        let mut state = self.state();
        state.enter(&call)?;
        Ok((state, call))
    }

    fn handle(&self, state: &mut State, inode: Inode, name: &str, access: Access) -> Box<dyn File> {
        state.opened(inode);
        Box::new(SimFile { is_direct: false, disk: self.clone(), inode, name: name.to_owned(), access })
    }
}

impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SimDisk")
    }
}

/// The directory a name is in, and the name's last part.
fn directory_entry(state: &State, name: &str, call: &Call<'_>) -> Result<(Inode, Arc<str>), DiskError> {
    Ok((state.directory_of(parent_of(name), call)?, last_part(name).into()))
}

impl Disk for SimDisk {
    fn reads_later(&self) -> bool {
        !self.device.needs_threads.load(std::sync::atomic::Ordering::Relaxed)
    }

    fn joins_small_files(&self) -> bool {
        !self.state().keeps_files_apart
    }

    fn create(&self, name: &str) -> Result<Box<dyn File>, DiskError> {
        check_name(name)?;
        let (mut state, call) = self.enter(Operation::Create, name)?;
        let (directory, last) = directory_entry(&state, name, &call)?;
        if state.cached.lookup(name).is_some() {
            return Err(call.exists());
        }
        let inode = state.new_inode();
        state.assign(vec![Naming { directory, name: last, entry: Some(Entry::File(inode)) }]);
        Ok(self.handle(&mut state, inode, name, Access::ReadWrite))
    }

    fn open(&self, name: &str, access: Access) -> Result<Box<dyn File>, DiskError> {
        check_name(name)?;
        let (mut state, call) = self.enter(Operation::Open, name)?;
        let inode = state.file_of(name, &call)?;
        Ok(self.handle(&mut state, inode, name, access))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        check_name(from)?;
        check_name(to)?;
        let (mut state, call) = self.enter(Operation::Rename, from)?;
        let entry = state.cached.lookup(from).ok_or_else(|| call.not_found())?;
        let (from_directory, from_last) = directory_entry(&state, from, &call)?;
        let to_call = Call { operation: Operation::Rename, name: to };
        let (to_directory, to_last) = directory_entry(&state, to, &to_call)?;
        match (entry, state.cached.lookup(to)) {
            (_, None) | (Entry::File(_), Some(Entry::File(_))) => {}
            (_, Some(_)) => return Err(to_call.exists()),
        }
        if state.cached.lookup(to) == Some(entry) {
            return Ok(());
        }
        state.assign(vec![
            Naming { directory: from_directory, name: from_last, entry: None },
            Naming { directory: to_directory, name: to_last, entry: Some(entry) },
        ]);
        Ok(())
    }

    fn exchange(&self, one: &str, other: &str) -> Result<(), DiskError> {
        check_name(one)?;
        check_name(other)?;
        let (mut state, call) = self.enter(Operation::Exchange, one)?;
        let other_call = Call { operation: Operation::Exchange, name: other };
        let (first, second) = (state.file_of(one, &call)?, state.file_of(other, &other_call)?);
        let (one_directory, one) = directory_entry(&state, one, &call)?;
        let (other_directory, other) = directory_entry(&state, other, &other_call)?;
        state.assign(vec![
            Naming { directory: one_directory, name: one, entry: Some(Entry::File(second)) },
            Naming { directory: other_directory, name: other, entry: Some(Entry::File(first)) },
        ]);
        Ok(())
    }

    fn link(&self, from: &str, to: &str) -> Result<(), DiskError> {
        check_name(from)?;
        check_name(to)?;
        let (mut state, call) = self.enter(Operation::Link, from)?;
        let inode = state.file_of(from, &call)?;
        let to_call = Call { operation: Operation::Link, name: to };
        let (directory, name) = directory_entry(&state, to, &to_call)?;
        if state.cached.lookup(to).is_some() {
            return Err(to_call.exists());
        }
        state.assign(vec![Naming { directory, name, entry: Some(Entry::File(inode)) }]);
        Ok(())
    }

    fn unlink(&self, name: &str) -> Result<(), DiskError> {
        check_name(name)?;
        let (mut state, call) = self.enter(Operation::Unlink, name)?;
        state.file_of(name, &call)?;
        let (directory, name) = directory_entry(&state, name, &call)?;
        state.assign(vec![Naming { directory, name, entry: None }]);
        Ok(())
    }

    fn create_dir(&self, name: &str) -> Result<(), DiskError> {
        check_name(name)?;
        let (mut state, call) = self.enter(Operation::CreateDir, name)?;
        let (directory, last) = directory_entry(&state, name, &call)?;
        if state.cached.lookup(name).is_some() {
            return Err(call.exists());
        }
        let inode = state.new_inode();
        state.assign(vec![Naming { directory, name: last, entry: Some(Entry::Directory(inode)) }]);
        Ok(())
    }

    fn remove_dir(&self, name: &str) -> Result<(), DiskError> {
        check_name(name)?;
        let (mut state, call) = self.enter(Operation::RemoveDir, name)?;
        let inode = state.directory_of(name, &call)?;
        if state.cached.directory(inode).is_some_and(|entries| !entries.is_empty()) {
            return Err(call.exists());
        }
        let (directory, name) = directory_entry(&state, name, &call)?;
        state.assign(vec![Naming { directory, name, entry: None }]);
        Ok(())
    }

    fn sync_dir(&self, name: &str) -> Result<(), DiskError> {
        check_dir(name)?;
        let (mut state, call) = self.enter(Operation::SyncDir, name)?;
        let directory = state.directory_of(name, &call)?;
        state.sync_dir(directory);
        Ok(())
    }

    fn list(&self, dir: &str) -> Result<Vec<String>, DiskError> {
        check_dir(dir)?;
        let (state, call) = self.enter(Operation::List, dir)?;
        let directory = state.directory_of(dir, &call)?;
        let names = state.cached.directory(directory).map(|directory| directory.keys());
        Ok(names.into_iter().flatten().map(|name| name.to_string()).collect())
    }

    fn exists(&self, name: &str) -> Result<bool, DiskError> {
        check_dir(name)?;
        let (state, _) = self.enter(Operation::Exists, name)?;
        Ok(state.cached.lookup(name).is_some())
    }

    fn space(&self) -> Result<Space, DiskError> {
        let (state, _) = self.enter(Operation::Space, "")?;
        Ok(Space { free_bytes: state.free_bytes(), total_bytes: state.space_max.unwrap_or(SPACE_UNBOUNDED) })
    }

    fn files_left(&self) -> Option<usize> {
        let state = self.state();
        state.open_files_max.map(|most| most.saturating_sub(state.open_files()))
    }

    fn lock(&self, name: &str) -> Result<Box<dyn DiskLock>, DiskError> {
        check_name(name)?;
        let (mut state, call) = self.enter(Operation::Lock, name)?;
        let (directory, last) = directory_entry(&state, name, &call)?;
        if state.locks.contains_key(name) {
            return Err(DiskError::Locked { name: name.to_owned() });
        }
        if state.cached.lookup(name).is_none() {
            let inode = state.new_inode();
            state.assign(vec![Naming { directory, name: last, entry: Some(Entry::File(inode)) }]);
        }
        let holder = state.faults.count(Target::Any);
        state.locks.insert(name.to_owned(), holder);
        Ok(Box::new(SimLock { disk: self.clone(), name: name.to_owned(), holder }))
    }

    fn salt(&self) -> Result<u64, DiskError> {
        let (mut state, _) = self.enter(Operation::Salt, "")?;
        Ok(state.salt())
    }
}

struct SimFile {
    is_direct: bool,
    disk: SimDisk,
    inode: Inode,
    name: String,
    access: Access,
}

impl SimFile {
    fn call(&self, operation: Operation) -> Call<'_> {
        Call { operation, name: &self.name }
    }

    /// EBADF, as a real file opened for reading only would say.
    fn check_writable(&self, operation: Operation) -> Result<(), DiskError> {
        match self.access {
            Access::ReadWrite => Ok(()),
            Access::Read | Access::ReadUncached => Err(self.call(operation).io(9)),
        }
    }

    fn sync(&self, operation: Operation) -> Result<(), DiskError> {
        let call = self.call(operation);
        let mut state = self.disk.state();
        let fault = state.enter(&call)?;
        state.sync(self.inode, fault, &call)
    }
}

impl fmt::Debug for SimFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimFile({})", self.name)
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        self.disk.state().closed(self.inode);
    }
}

impl File for SimFile {
    fn name(&self) -> &str {
        &self.name
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize, DiskError> {
        let hangs = self.disk.hangs();
        drop(self.disk.device.answers.wait_while(hangs, |hangs| *hangs));
        let (mut state, call) = self.disk.enter(Operation::Read, &self.name)?;
        state.read(self.inode, buffer, offset, self.access == Access::ReadUncached, &call)
    }

    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> Result<Option<usize>, DiskError> {
        if *self.disk.hangs() || buggify(Site::ReadWaits) {
            return Ok(None);
        }
        self.read_at(buffer, offset).map(Some)
    }

    /// Reads end after a number of turns that follows from their offset, so they overtake each other and other messages.
    fn read_later(&self, offset: u64, bytes: usize) -> Option<crate::LaterRead> {
        (!buggify(Site::ReadWaits)).then_some(())?;
        let (disk, inode, name) = (self.disk.clone(), self.inode, self.name.clone());
        Some(Box::pin(async move {
            for _ in 0..mix(offset) % 8 {
                tokio::task::yield_now().await;
            }
            loop {
                let answers = disk.device.answers_later.notified();
                if !*disk.hangs() {
                    break;
                }
                answers.await;
            }
            let (mut buffer, (mut state, call)) = (vec![0; bytes], disk.enter(Operation::Read, &name)?);
            Ok((state.read(inode, &mut buffer, offset, false, &call)? == bytes).then_some(buffer))
        }))
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        self.write_with_blanks_at(bytes, offset, &[])
    }

    fn write_with_blanks_at(&self, bytes: &[u8], offset: u64, blanks: &[Range<usize>]) -> Result<(), DiskError> {
        self.check_writable(Operation::Write)?;
        let mut state = self.disk.state();
        if let Err(at) = state.used_stream(self.inode).take(offset, bytes.len(), blanks) {
            assert!(state.allows_rewrites, "byte {at} of {} is written twice under one key stream", self.name);
        }
        drop(state);
        self.write_again_at(bytes, offset)
    }

    fn begin_anew(&mut self) {
        *self.disk.state().used_stream(self.inode) = key_stream::UsedStream::default();
    }

    fn write_again_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        self.check_writable(Operation::Write)?;
        let call = self.call(Operation::Write);
        let mut state = self.disk.state();
        let fault = state.enter(&call)?;
        if !self.is_direct {
            return state.write(self.inode, bytes, offset, fault, &call);
        }
        let end = (offset + bytes.len() as u64).next_multiple_of(crate::limits::DIRECT_ALIGNMENT as u64);
        let end = end.min(state.cached.file(self.inode).map_or(0, |image| image.len()));
        let mut padded = bytes.to_vec();
        padded.resize(bytes.len().max(usize::try_from(end.saturating_sub(offset)).unwrap_or(0)), 0);
        state.write(self.inode, &padded, offset, fault, &call)
    }

    /// Writes bring the zeros of a direct write. They stay as uncertain as others until a sync, as in a device's cache.
    fn append_directly(&mut self) {
        self.is_direct = true;
    }

    fn set_len(&self, bytes: u64) -> Result<(), DiskError> {
        self.check_writable(Operation::SetLength)?;
        let (mut state, _) = self.disk.enter(Operation::SetLength, &self.name)?;
        state.set_len(self.inode, bytes);
        Ok(())
    }

    fn allocate(&self, bytes: u64) -> Result<(), DiskError> {
        self.check_writable(Operation::Allocate)?;
        let (mut state, call) = self.disk.enter(Operation::Allocate, &self.name)?;
        state.allocate(self.inode, bytes, &call)
    }

    fn len(&self) -> Result<u64, DiskError> {
        let (state, _) = self.disk.enter(Operation::Length, &self.name)?;
        Ok(state.cached.file(self.inode).map_or(0, |image| image.len()))
    }

    fn sync_data(&self) -> Result<(), DiskError> {
        self.sync(Operation::SyncData)
    }

    fn sync_all(&self) -> Result<(), DiskError> {
        self.sync(Operation::SyncAll)
    }
}

struct SimLock {
    disk: SimDisk,
    name: String,
    /// The count of the call that took it, so that a lock lost to `kill` does not release its successor.
    holder: u64,
}

impl fmt::Debug for SimLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimLock({})", self.name)
    }
}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if state.locks.get(&self.name) == Some(&self.holder) {
            state.locks.remove(&self.name);
        }
    }
}

impl DiskLock for SimLock {}
