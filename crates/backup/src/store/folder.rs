//! A store in a folder. An object gets its name only after its bytes are synced, so a crash leaves no partial one.

use super::{Existing, Listed, Objects, Page};
use crate::{BackupError, archive::CHUNKS, limits::STEP_BYTES};
use bytes::Bytes;
use kula_disk::{Access, Disk, DiskError, OsDisk};
use kula_resources::courtesy::in_steps;
use std::{io::ErrorKind, ops::Range, path::Path};

/// Directory of the objects that are being written.
const TEMPORARY: &str = "tmp";

pub struct Folder(pub Box<dyn Disk>);

impl Folder {
    pub fn open(path: &Path, creates: bool) -> Result<Folder, BackupError> {
        let disk = if creates { OsDisk::open_or_create(path) } else { OsDisk::open(path) };
        Ok(Folder(Box::new(disk.map_err(of_disk)?)))
    }

    fn read(&self, name: &str, range: &Range<u64>) -> Result<Vec<u8>, DiskError> {
        let file = self.0.open(name, Access::Read)?;
        let length = file.len()?.min(range.end).saturating_sub(range.start);
        let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
        file.read_exact_at(&mut bytes, range.start).map(|()| bytes)
    }

    fn write(&self, temporary: &str, name: &str, bytes: &[u8], existing: Existing) -> Result<(), DiskError> {
        let (disk, directory) = (&self.0, parent(name));
        for directory in [TEMPORARY, parent(directory), directory].into_iter().filter(|directory| !directory.is_empty())
        {
            unless_it_exists(disk.create_dir(directory).and_then(|()| disk.sync_dir(parent(directory))))?;
        }
        let file = disk.create(temporary)?;
        for (offset, step) in (0..).step_by(STEP_BYTES).zip(in_steps(bytes.chunks(STEP_BYTES))) {
            file.write_at(step, offset)?;
        }
        file.sync_data()?;
        match existing {
            Existing::Kept => unless_it_exists(disk.link(temporary, name))?,
            Existing::Replaced => disk.rename(temporary, name)?,
        }
        disk.sync_dir(directory)
    }
}

impl Objects for Folder {
    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Vec<u8>>, BackupError> {
        match self.read(name, &range) {
            // A network file system gives the same error for a timeout as a disk does for a bad sector. Only the sector
            // fails again while the folder answers.
            Err(error) if error.is_unreadable() && self.0.list("").is_ok() => match self.read(name, &range) {
                Err(error) if error.is_unreadable() => Err(BackupError::damaged(name)),
                read => found(read),
            },
            read => found(read),
        }
    }

    fn size(&self, name: &str) -> Result<Option<u64>, BackupError> {
        found(self.0.open(name, Access::Read).and_then(|file| file.len()))
    }

    fn put(&self, name: &str, bytes: &Bytes, existing: Existing) -> Result<(), BackupError> {
        let temporary = format!("{TEMPORARY}/{:016x}", self.0.salt().map_err(of_disk)?);
        let written = self.write(&temporary, name, bytes, existing);
        // The temporary name is gone already after a rename.
        drop(self.0.unlink(&temporary));
        written.map_err(of_disk)
    }

    fn list(&self, directory: &str, _: Option<String>) -> Result<Page, BackupError> {
        let mut page = Page::default();
        for name in found(self.0.list(directory))?.unwrap_or_default() {
            // The entries of `CHUNKS` are directories, which have no size.
            let size = if directory == CHUNKS { Some(0) } else { self.size(&format!("{directory}/{name}"))? };
            page.objects.extend(size.map(|bytes| Listed { name, bytes }));
        }
        Ok(page)
    }

    fn delete(&self, name: &str) -> Result<(), BackupError> {
        let directory = parent(name);
        found(self.0.unlink(name).and_then(|()| self.0.sync_dir(directory)))?;
        if !parent(directory).is_empty() {
            // A directory within another goes with its last object, as in a bucket. Until then this fails.
            drop(self.0.remove_dir(directory));
        }
        Ok(())
    }
}

/// The directory of an object or of a directory. Names have at most two directories.
fn parent(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(directory, _)| directory)
}

fn unless_it_exists(made: Result<(), DiskError>) -> Result<(), DiskError> {
    if matches!(made, Err(DiskError::Exists { .. })) { Ok(()) } else { made }
}

fn found<T>(read: Result<T, DiskError>) -> Result<Option<T>, BackupError> {
    match read {
        Err(error) if error.is_not_found() => Ok(None),
        read => read.map(Some).map_err(of_disk),
    }
}

fn of_disk(error: DiskError) -> BackupError {
    let why = error.to_string();
    let is_denial = |errno| {
        matches!(
            std::io::Error::from_raw_os_error(errno).kind(),
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
        )
    };
    match error {
        DiskError::Full { .. } => BackupError::Full { why },
        DiskError::NotFound { .. } | DiskError::NotADirectory { .. } | DiskError::InvalidName { .. } => {
            BackupError::NotFound { what: why }
        }
        DiskError::Io { errno, .. } if is_denial(errno) => BackupError::Denied { why },
        _ => BackupError::Silent { why },
    }
}
