//! The demo's temporary directory. A demo that was killed cannot remove its own, so the next one does.

#![allow(clippy::disallowed_methods, reason = "the demo's own directory, not the database's files")]

use rustix::fs::{FlockOperation, flock};
use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::PathBuf,
};
use tempfile::TempDir;

const PREFIX: &str = "kula-demo-";
/// The file that marks a directory for removal once no process locks the directory.
const MARKER: &str = "temporary";

/// Unless it is kept, the directory is removed on drop.
pub struct Directory {
    path: TempDir,
    pub is_kept: bool,
    _lock: File,
}

impl Directory {
    pub fn create(is_kept: bool) -> io::Result<Directory> {
        remove_abandoned();
        let path = tempfile::Builder::new().prefix(PREFIX).permissions(Permissions::from_mode(0o700)).tempdir()?;
        let lock = File::open(&path)?;
        flock(&lock, FlockOperation::LockExclusive)?;
        let directory = Directory { path, is_kept, _lock: lock };
        if !is_kept {
            File::create(directory.path.path().join(MARKER))?;
        }
        Ok(directory)
    }

    pub fn cluster(&self) -> PathBuf {
        self.path.path().join("cluster")
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        self.path.disable_cleanup(self.is_kept);
    }
}

fn remove_abandoned() {
    for entry in fs::read_dir(std::env::temp_dir()).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.metadata().is_ok_and(|found| found.is_dir() && found.uid() == rustix::process::geteuid().as_raw())
            && entry.path().join(MARKER).exists()
            && let Ok(lock) = File::open(entry.path())
            && flock(&lock, FlockOperation::NonBlockingLockExclusive).is_ok()
        {
            // A later demo tries again.
            fs::remove_dir_all(entry.path()).ok();
        }
    }
}
