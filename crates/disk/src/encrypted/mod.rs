#![doc = include_str!("../../../../docs/format/encryption.md")]
//!
//! `EncryptedDisk` wraps the disk of a data directory, so the code above it needs to know nothing of keys.

mod file;
mod header;
mod keys;

pub use keys::{DirectoryKey, KEY_FILE, KeyFile, KeyId, MasterKey};

use crate::{Access, Disk, DiskError, DiskLock, File, Space, name::last_part};
use file::EncryptedFile;
use std::sync::Arc;

/// A disk whose files are encrypted, except for key files.
pub struct EncryptedDisk {
    below: Arc<dyn Disk>,
    key: DirectoryKey,
    master: KeyId,
}

impl EncryptedDisk {
    /// `master` names the key that has unwrapped `key`.
    pub fn new(below: Arc<dyn Disk>, key: DirectoryKey, master: KeyId) -> EncryptedDisk {
        EncryptedDisk { below, key, master }
    }

    fn wrapped(&self, name: &str, file: Box<dyn File>, is_new: bool) -> Box<dyn File> {
        if is_key_file(name) {
            file
        } else {
            Box::new(EncryptedFile::new(file, self.below.clone(), self.key.clone(), is_new))
        }
    }
}

fn is_key_file(name: &str) -> bool {
    last_part(name).starts_with(KEY_FILE)
}

/// Whether a file of a disk without the wrapper begins with the header of an encrypted one.
pub fn is_encrypted(plain: &dyn Disk, name: &str) -> Result<bool, DiskError> {
    let Some(file) = crate::atomic::open(plain, name, Access::Read)? else { return Ok(false) };
    Ok(header::read(&*file)?.is_some())
}

// Every method stands here, since a default would lose the pool of descriptors or the shared sync.
#[deny(clippy::missing_trait_methods)]
impl Disk for EncryptedDisk {
    fn create(&self, name: &str) -> Result<Box<dyn File>, DiskError> {
        Ok(self.wrapped(name, self.below.create(name)?, true))
    }

    fn open(&self, name: &str, access: Access) -> Result<Box<dyn File>, DiskError> {
        Ok(self.wrapped(name, self.below.open(name, access)?, false))
    }

    fn open_pooled(&self, name: &str) -> Result<Box<dyn File>, DiskError> {
        Ok(self.wrapped(name, self.below.open_pooled(name)?, false))
    }

    fn pooled_descriptors(&self) -> Option<usize> {
        self.below.pooled_descriptors()
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.below.rename(from, to)
    }

    fn exchange(&self, one: &str, other: &str) -> Result<(), DiskError> {
        self.below.exchange(one, other)
    }

    fn sync_files(&self, files: &[&dyn File]) -> Result<(), DiskError> {
        self.below.sync_files(files)
    }

    fn link(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.below.link(from, to)
    }

    fn unlink(&self, name: &str) -> Result<(), DiskError> {
        self.below.unlink(name)
    }

    fn create_dir(&self, name: &str) -> Result<(), DiskError> {
        self.below.create_dir(name)
    }

    fn remove_dir(&self, name: &str) -> Result<(), DiskError> {
        self.below.remove_dir(name)
    }

    fn sync_dir(&self, name: &str) -> Result<(), DiskError> {
        self.below.sync_dir(name)
    }

    fn list(&self, dir: &str) -> Result<Vec<String>, DiskError> {
        self.below.list(dir)
    }

    fn exists(&self, name: &str) -> Result<bool, DiskError> {
        self.below.exists(name)
    }

    fn space(&self) -> Result<Space, DiskError> {
        self.below.space()
    }

    fn free_bytes(&self) -> Result<u64, DiskError> {
        self.below.free_bytes()
    }

    fn files_left(&self) -> Option<usize> {
        self.below.files_left()
    }

    fn lock(&self, name: &str) -> Result<Box<dyn DiskLock>, DiskError> {
        self.below.lock(name)
    }

    fn salt(&self) -> Result<u64, DiskError> {
        self.below.salt()
    }

    fn run_all(&self, tasks: &mut [&mut (dyn FnMut() + Send)]) {
        self.below.run_all(tasks);
    }

    fn reads_later(&self) -> bool {
        self.below.reads_later()
    }

    fn joins_small_files(&self) -> bool {
        self.below.joins_small_files()
    }

    fn master_key_id(&self) -> Option<KeyId> {
        Some(self.master)
    }

    fn mend_header(&self, name: &str) -> Result<bool, DiskError> {
        if is_key_file(name) { Ok(false) } else { header::mend(&*self.below, name) }
    }
}
