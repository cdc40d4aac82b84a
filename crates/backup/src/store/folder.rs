//! A store in a folder. An object gets its name only after its bytes are synced, so a crash leaves no partial one.

use super::{Existing, Listed, Objects, Page};
use crate::{BackupError, archive::CHUNKS, limits::STEP_BYTES};
use bytes::Bytes;
use kula_disk::{Access, Disk, DiskError, OsDisk};
use kula_resources::courtesy::in_steps;
use std::{
    collections::VecDeque,
    io::ErrorKind,
    ops::Range,
    path::Path,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// Directory of the objects that are being written.
const TEMPORARY: &str = "tmp";

/// Objects in a page of a listing. Each costs a round trip on a shared folder, and `--store-timeout` bounds a page.
const PAGE_OBJECTS: usize = 256;
/// Listings whose names are kept between their pages.
const LISTINGS_MAX: usize = 8;

/// The sorted names that a listing has still to show, under the token of its next page.
type Listing = (String, VecDeque<String>);

pub struct Folder(pub Box<dyn Disk>, Mutex<VecDeque<Listing>>);

impl Folder {
    pub fn new(disk: Box<dyn Disk>) -> Folder {
        Folder(disk, Mutex::default())
    }

    fn listings(&self) -> MutexGuard<'_, VecDeque<Listing>> {
        self.1.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The names behind a token, which is a listing's own number and its last name. They are read again if they were not kept.
    fn names(&self, directory: &str, token: Option<&str>) -> Result<VecDeque<String>, BackupError> {
        let mut listings = self.listings();
        if let Some((_, names)) =
            listings.iter().position(|(it, _)| Some(&it[..]) == token).and_then(|at| listings.remove(at))
        {
            return Ok(names);
        }
        drop(listings);
        let last = token.and_then(|token| token.split_once('/')).map(|(_, last)| last);
        let mut names = found(self.0.list(directory))?.unwrap_or_default();
        names.retain(|name| Some(&name[..]) > last);
        names.sort_unstable();
        Ok(names.into())
    }

    pub fn open(path: &Path, creates: bool) -> Result<Folder, BackupError> {
        let disk = if creates { OsDisk::open_or_create(path) } else { OsDisk::open(path) };
        Ok(Folder::new(Box::new(disk.map_err(of_disk)?)))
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

    fn list(&self, directory: &str, from: Option<String>) -> Result<Page, BackupError> {
        let (mut page, mut names) = (Page::default(), self.names(directory, from.as_deref())?);
        if names.len() > PAGE_OBJECTS {
            page.next = Some(format!("{:x}/{}", self.0.salt().map_err(of_disk)?, names[PAGE_OBJECTS - 1]));
        }
        for name in names.drain(..PAGE_OBJECTS.min(names.len())) {
            // The entries of `CHUNKS` are directories, which have no size.
            let size = if directory == CHUNKS { Some(0) } else { self.size(&format!("{directory}/{name}"))? };
            page.objects.extend(size.map(|bytes| Listed { name, bytes }));
        }
        if let Some(token) = &page.next {
            let mut listings = self.listings();
            listings.truncate(LISTINGS_MAX - 1);
            listings.push_front((token.clone(), names));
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
