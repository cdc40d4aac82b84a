//! `trait Disk` and `trait File`: the file-system calls that Kula uses, and their guarantees.
//!
//! The guarantees are those of a journalling file system after a power loss. `sync_data` makes the bytes and the length
//! of a file durable, but not its name. A name that was created, renamed, linked or deleted is durable after `sync_dir`
//! of its directory. Any subset of the changes that were not synced may survive.
//!
//! A disk may encrypt its files with a key stream (`encrypted`). So each byte of a file is written once, unless
//! `File::begin_anew` comes in between, and a byte that was never written may read as noise.

use crate::{DiskError, encrypted::KeyId};
use std::{fmt, ops::Range, pin::Pin};

/// The mode in which a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    ReadWrite,
    /// Reads from the device and not from the page cache, where the file system supports it. After a failed sync the
    /// cache may show bytes that are not on the disk.
    ReadUncached,
}

/// Space of a file system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Bytes that this process may still write.
    pub free_bytes: u64,
    pub total_bytes: u64,
}

/// A directory tree. Names are relative to its root, with parts separated by `/`, in ASCII, without `.` and `..`, and
/// never chosen by users. Any other name is refused with `DiskError::InvalidName`. The root itself is `""`.
pub trait Disk: Send + Sync + 'static {
    /// A new empty file, open for reading and writing. It must not exist.
    fn create(&self, name: &str) -> Result<Box<dyn File>, DiskError>;
    fn open(&self, name: &str, access: Access) -> Result<Box<dyn File>, DiskError>;
    /// As `open` with `Access::Read`, for a file that stays open for long. The disk may close its descriptor between reads.
    fn open_pooled(&self, name: &str) -> Result<Box<dyn File>, DiskError> {
        self.open(name, Access::Read)
    }
    /// Descriptors that the files of `open_pooled` share; None if each of them has its own.
    fn pooled_descriptors(&self) -> Option<usize> {
        None
    }
    /// Replaces `to` if there is one. Files stay open under either name. Durable after `sync_dir` of both directories.
    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError>;
    /// Gives each of two files the other's name, which takes no space. Durable after `sync_dir` of both directories.
    /// `DiskError::Unsupported` where the file system cannot.
    fn exchange(&self, one: &str, other: &str) -> Result<(), DiskError>;
    /// Makes the bytes and lengths of several files durable, as `File::sync_data` does for one. After an error the
    /// state of all of them is uncertain. Syncing them at once is faster, because a journalling file system combines
    /// the commits.
    fn sync_files(&self, files: &[&dyn File]) -> Result<(), DiskError> {
        files.iter().try_for_each(|file| file.sync_data())
    }
    /// A second name for the same file; `to` must not exist.
    fn link(&self, from: &str, to: &str) -> Result<(), DiskError>;
    /// Removes a file's name. An open file lives on until it is closed.
    fn unlink(&self, name: &str) -> Result<(), DiskError>;
    /// A new directory; its parent must exist and it must not.
    fn create_dir(&self, name: &str) -> Result<(), DiskError>;
    /// Removes a directory, which must be empty. Durable after `sync_dir` of its parent.
    fn remove_dir(&self, name: &str) -> Result<(), DiskError>;
    /// Makes the names in this directory (`""` = the root) durable. It says nothing of the files' bytes.
    fn sync_dir(&self, name: &str) -> Result<(), DiskError>;
    /// The names in a directory, sorted, without their directory.
    fn list(&self, dir: &str) -> Result<Vec<String>, DiskError>;
    fn exists(&self, name: &str) -> Result<bool, DiskError>;
    /// The size of the file system, and what this process may still write to it.
    fn space(&self) -> Result<Space, DiskError>;
    fn free_bytes(&self) -> Result<u64, DiskError> {
        Ok(self.space()?.free_bytes)
    }
    /// Number of further files that this process may open; None if unknown.
    fn files_left(&self) -> Option<usize> {
        None
    }
    /// An exclusive lock on a file of this name (made if absent), held until the value drops or the process dies.
    /// `DiskError::Locked` if somebody, this process included, holds it.
    fn lock(&self, name: &str) -> Result<Box<dyn DiskLock>, DiskError>;
    /// A random number that is unpredictable and never repeats, for the salt of a file. Not suitable as a secret key.
    fn salt(&self) -> Result<u64, DiskError>;

    /// Runs all tasks, and returns when they have ended. A real disk gives each its own thread, so that their waits overlap.
    fn run_all(&self, tasks: &mut [&mut (dyn FnMut() + Send)]) {
        tasks.iter_mut().for_each(|task| task());
    }
    /// Whether the components of a small SSTable share one file. Tests turn it off, to give small tables the files of large ones.
    fn joins_small_files(&self) -> bool {
        true
    }
    /// The master key that opens this disk; None if it does not encrypt.
    fn master_key_id(&self) -> Option<KeyId> {
        None
    }
    /// Whether `File::read_later` usually succeeds.
    fn reads_later(&self) -> bool {
        false
    }
    /// Restores a damaged copy of an encrypted file's header from the other. Returns whether one was damaged.
    fn mend_header(&self, _name: &str) -> Result<bool, DiskError> {
        Ok(false)
    }
}

/// A read that the device has been asked for. It gives all its bytes, or None if `File::read_at` must read them after all.
pub type LaterRead = Pin<Box<dyn Future<Output = Result<Option<Vec<u8>>, DiskError>>>>;

/// An open file. Calls from several threads may overlap, and are not atomic.
pub trait File: Send + Sync + fmt::Debug {
    /// The name it was opened under; for messages.
    fn name(&self) -> &str;
    /// Fills `buffer` from `offset`; fewer bytes come only at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize, DiskError>;
    /// As `read_at`, but returns None if it would have to wait for the device. So does a file system that cannot tell.
    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> Result<Option<usize>, DiskError>;
    /// Asks the device for bytes without waiting, on a thread that runs actors. None if that cannot be done now.
    fn read_later(&self, _offset: u64, _bytes: usize) -> Option<LaterRead> {
        None
    }
    /// As `read_at`; a file that ends too early is `DiskError::UnexpectedEnd`.
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> Result<(), DiskError> {
        let read_bytes = self.read_at(buffer, offset)?;
        if read_bytes == buffer.len() {
            return Ok(());
        }
        Err(DiskError::UnexpectedEnd { name: self.name().to_owned(), offset, wanted_bytes: buffer.len(), read_bytes })
    }
    /// Writes all of `bytes`, growing the file as needed. After an error any part of them may have been written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError>;
    /// As `write_at`, where the `blanks`, ranges of `bytes`, only mark free room. They are stored unencrypted, so that a later
    /// write may take their place.
    fn write_with_blanks_at(&self, bytes: &[u8], offset: u64, _blanks: &[Range<usize>]) -> Result<(), DiskError> {
        self.write_at(bytes, offset)
    }
    /// As `read_exact_at`, without decryption, so that blanks show. None, with nothing read, if the file is not encrypted.
    fn read_blanks_at(&self, _buffer: &mut [u8], _offset: u64) -> Option<Result<(), DiskError>> {
        None
    }
    /// As `write_at`, for damaged bytes that get the very contents again that were once written there.
    fn write_again_at(&self, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
        self.write_at(bytes, offset)
    }
    /// Gives the file's contents up and keeps its space, so that every byte may be written once more.
    fn begin_anew(&mut self) {}
    /// Lets later writes bypass the page cache, where the file system can. That halves the CPU of a write that is synced
    /// at once, but each write waits for the device. The writes must be appends within the file's length, because they may
    /// turn up to 4 KiB after their end into zeros.
    fn append_directly(&mut self) {}
    /// Cuts the file, or grows it with zeros that take no space yet.
    fn set_len(&self, bytes: u64) -> Result<(), DiskError>;
    /// Reserves space for the first `bytes` bytes and makes the file at least that long; what is new reads as zero.
    fn allocate(&self, bytes: u64) -> Result<(), DiskError>;
    fn len(&self) -> Result<u64, DiskError>;
    fn is_empty(&self) -> Result<bool, DiskError> {
        Ok(self.len()? == 0)
    }
    /// Makes bytes and length durable. After an error a later success on this file proves nothing, because the system
    /// may have dropped the bytes that it failed to write.
    fn sync_data(&self) -> Result<(), DiskError>;
    /// As `sync_data`, with the file's other attributes.
    fn sync_all(&self) -> Result<(), DiskError>;
}

/// A held lock; dropping it lets go.
pub trait DiskLock: Send + Sync + fmt::Debug {}
