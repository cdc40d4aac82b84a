//! The file that says how far a copy or a verification has come. It is replaced whole, and locked while a command runs.

#![allow(clippy::disallowed_methods, reason = "a file of the command's own, not the database's")]

use crate::{
    MigrateError,
    counts::Tally,
    scan::{Piece, Unread},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Checkpoint {
    /// The kind of work, with the options that change its result.
    pub job: String,
    /// The host ids of the source and of the target. A cluster that was made anew has the same table ids, but none of these.
    pub hosts: [BTreeSet<String>; 2],
    pub tables: BTreeMap<String, TableProgress>,
    /// The target's own `gc_grace_seconds` of the tables that have another one during the copy.
    pub graces: BTreeMap<String, u64>,
}

/// The progress of a table's rows, or of its static columns. That of another release is read, and then void.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TableProgress {
    /// The table's ids, its columns and its stated TTLs. The progress of another is void.
    pub identity: String,
    pub ranges: u32,
    pub done: BTreeSet<u32>,
    /// The ranges that a copy has begun, each with the pieces that are not stored.
    pub left: BTreeMap<u32, Vec<Piece>>,
    /// The share that is read of each range that is begun.
    pub shares: BTreeMap<u32, f64>,
    /// The key of a row that was copied. Its absence from the target shows a truncate, which keeps the table's id.
    pub witness: Option<Vec<Vec<u8>>>,
    pub tally: Tally,
    /// The places that could not be read, by their range.
    pub unread: BTreeMap<u32, Vec<Unread>>,
}

impl TableProgress {
    pub fn is_done(&self) -> bool {
        self.ranges > 0 && self.done.len() == self.ranges as usize
    }
}

pub(crate) struct CheckpointFile {
    path: PathBuf,
    /// Two copies at once could each add a counter's difference.
    _lock: File,
}

impl CheckpointFile {
    /// The file, and its content if it exists.
    pub fn open(path: &Path, ignores_damage: bool) -> Result<(CheckpointFile, Option<Checkpoint>), MigrateError> {
        let lock = File::options()
            .append(true)
            .create(true)
            .open(beside(path, ".lock"))
            .map_err(|error| failed(path, error))?;
        lock.try_lock().map_err(|_| failed(path, "another kula migrate is using it"))?;
        let content = match fs::read(path).map(|json| serde_json::from_slice(&json)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Ok(Err(_)) if ignores_damage => None,
            read => Some(
                read.map_err(|error| failed(path, error))?
                    .map_err(|_| failed(path, "it is no checkpoint; --restart replaces it"))?,
            ),
        };
        Ok((CheckpointFile { path: path.into(), _lock: lock }, content))
    }

    pub fn save(&self, checkpoint: &Checkpoint) -> Result<(), MigrateError> {
        let write = || {
            let temporary = beside(&self.path, ".new");
            let mut file = File::create(&temporary)?;
            file.write_all(&serde_json::to_vec(checkpoint)?)?;
            file.sync_data()?;
            fs::rename(temporary, &self.path)
        };
        write().map_err(|error| failed(&self.path, error))
    }

    pub fn remove(&self) -> Result<(), MigrateError> {
        fs::remove_file(&self.path)
            .and_then(|()| fs::remove_file(beside(&self.path, ".lock")))
            .map_err(|error| failed(&self.path, error))
    }
}

pub(crate) fn remove_if_there(path: &Path) -> Result<(), MigrateError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(path, error)),
        _ => Ok(()),
    }
}

pub(crate) fn beside(path: &Path, ending: &str) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(ending);
    path.into()
}

pub(crate) fn failed(path: &Path, why: impl ToString) -> MigrateError {
    MigrateError::Checkpoint { path: path.display().to_string(), why: why.to_string() }
}
