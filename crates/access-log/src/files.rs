//! The audit files of one node: appends, syncs and rotation.
//!
//! A file is written by one process and never renamed, so a collector can follow it by its name.

use crate::limits;
use kula_disk::{Access, Disk, DiskError, File};
use std::{path::PathBuf, sync::Arc};

/// The folder of the files.
#[derive(Clone)]
pub struct Place {
    /// Opens the disk for each new file, because somebody may have removed or replaced the directory.
    pub open: Arc<dyn Fn() -> Result<Arc<dyn Disk>, DiskError> + Send + Sync>,
    /// Whether the disk is that of the data directory. The files then lie in its folder `audit`, and otherwise in the root.
    pub is_with_data: bool,
    /// The path of the disk's root for the node's log, since the errors of a disk name files from its root only.
    pub root: PathBuf,
}

impl Place {
    /// The folder `audit` on the disk of a data directory.
    pub fn with_data(disk: Arc<dyn Disk>) -> Place {
        Place { open: Arc::new(move || Ok(disk.clone())), is_with_data: true, root: PathBuf::new() }
    }

    /// The name of the folder on its disk.
    fn folder(&self) -> &'static str {
        if self.is_with_data { "audit" } else { "" }
    }

    pub(crate) fn name(&self, node: &str, number: u64) -> String {
        format!("{}/{node}-{number:010}.jsonl", self.folder()).trim_start_matches('/').into()
    }

    /// The numbers of a node's files, newest first. Other nodes may share the folder.
    pub(crate) fn numbers(&self, disk: &dyn Disk, node: &str) -> Result<Vec<u64>, DiskError> {
        let number = |name: &String| {
            let digits = name.strip_prefix(node)?.strip_prefix('-')?.strip_suffix(".jsonl")?;
            digits.parse().ok().filter(|number| format!("{number:010}") == digits)
        };
        match disk.list(self.folder()) {
            Err(DiskError::NotFound { operation, name }) if disk.exists(&name)? => {
                Err(DiskError::NotADirectory { operation, name })
            }
            names => Ok(names?.iter().rev().filter_map(number).collect()),
        }
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.root.join(self.folder()).components().collect()
    }
}

impl std::fmt::Debug for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Place").field("path", &self.path()).finish_non_exhaustive()
    }
}

pub(crate) struct Files {
    pub place: Place,
    node: Arc<str>,
    total_bytes: u64,
    /// The lowest number for the next file. A collector may have taken all earlier files away.
    next_number: u64,
    current: Option<Current>,
    /// Whole lines. They stay until a sync has succeeded, because a failed one may have dropped them from the page cache.
    unsynced: Vec<u8>,
    /// The files that rotation has deleted, until the owner takes their names.
    pub deleted: Vec<String>,
}

struct Current {
    disk: Arc<dyn Disk>,
    name: String,
    file: Box<dyn File>,
    synced_bytes: u64,
    /// The bytes of `Files::unsynced` that follow them in the file.
    written: usize,
    bytes_max: u64,
}

impl Files {
    pub fn new(place: Place, node: Arc<str>, total_bytes: u64, first_number: u64) -> Files {
        let (unsynced, deleted) = (Vec::new(), Vec::new());
        Files { place, node, total_bytes, next_number: first_number, current: None, unsynced, deleted }
    }

    /// Takes whole lines for the next `write`.
    pub fn add(&mut self, lines: &[u8]) {
        self.unsynced.extend_from_slice(lines);
    }

    /// Writes the lines that no file has. A file that is full, or that somebody has moved or deleted, is closed first.
    pub fn write(&mut self) -> Result<(), DiskError> {
        if self.is_written() {
            return Ok(());
        }
        let is_over =
            |it: &Current| it.synced_bytes + it.written as u64 >= it.bytes_max || it.disk.exists(&it.name) != Ok(true);
        if self.current.as_ref().is_some_and(is_over) {
            self.sync()?;
            self.current = None;
        }
        let mut current = self.current.take().map_or_else(|| self.begin(), Ok)?;
        let at = current.synced_bytes + current.written as u64;
        let outcome = current.file.write_at(&self.unsynced[current.written..], at);
        current.written = self.unsynced.len();
        self.keep_unless_failed(current, outcome)
    }

    pub fn sync(&mut self) -> Result<(), DiskError> {
        let Some(mut current) = self.current.take_if(|current| current.written > 0) else { return Ok(()) };
        let outcome = current.file.sync_data();
        if outcome.is_ok() {
            self.unsynced.drain(..current.written);
            current.synced_bytes += std::mem::take(&mut current.written) as u64;
        }
        self.keep_unless_failed(current, outcome)
    }

    /// After a failure the file ends at its last sync, and the next write gives the lines since then to another one.
    fn keep_unless_failed(&mut self, current: Current, outcome: Result<(), DiskError>) -> Result<(), DiskError> {
        match (&outcome, current.synced_bytes) {
            (Ok(()), _) => self.current = Some(current),
            // Each attempt on a full disk would leave an empty file.
            (Err(_), 0) => drop(current.disk.unlink(&current.name)),
            (Err(_), bytes) => drop(current.file.set_len(bytes).and_then(|()| current.file.sync_data())),
        }
        outcome
    }

    fn is_written(&self) -> bool {
        self.current.as_ref().map_or(0, |current| current.written) == self.unsynced.len()
    }

    pub fn unsynced_bytes(&self) -> usize {
        self.unsynced.len()
    }

    fn begin(&mut self) -> Result<Current, DiskError> {
        let (disk, mut total_bytes) = ((self.place.open)()?, self.total_bytes);
        if self.place.is_with_data {
            total_bytes = total_bytes.min(disk.space()?.total_bytes / limits::DATA_DISK_SHARE);
            if !disk.exists(self.place.folder())? {
                disk.create_dir(self.place.folder())?;
            }
            // An earlier attempt may have failed between the two.
            disk.sync_dir("")?;
        }
        let (numbers, bytes_max) = (self.place.numbers(&*disk, &self.node)?, total_bytes / limits::FILES);
        let mut bytes = bytes_max;
        for (newer, name) in
            Vec::from_iter(numbers.iter().map(|number| self.place.name(&self.node, *number))).into_iter().enumerate()
        {
            let Some(file) = unless_collected(disk.open(&name, Access::Read))? else { continue };
            bytes += file.len()?;
            // The newest file stays even if one write has made it larger than the total.
            if bytes > total_bytes && newer > 0 && unless_collected(disk.unlink(&name))?.is_some() {
                self.deleted.push(name);
            }
        }
        let number = numbers.first().map_or(0, |newest| newest.saturating_add(1)).max(self.next_number);
        let name = self.place.name(&self.node, number);
        let file = disk.create(&name)?;
        self.next_number = number.saturating_add(1);
        disk.sync_dir(self.place.folder())?;
        Ok(Current { disk, name, file, synced_bytes: 0, written: 0, bytes_max })
    }
}

/// A collector may take a file away after the folder was listed, and that must not refuse any request.
fn unless_collected<T>(outcome: Result<T, DiskError>) -> Result<Option<T>, DiskError> {
    match outcome {
        Err(error) if error.is_not_found() => Ok(None),
        outcome => outcome.map(Some),
    }
}
