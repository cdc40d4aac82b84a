//! A directory with what `Disk` does not tell of its files: kind, owner, mode, time and hard links.

use super::{IDENTITY, mark};
use crate::{config::Config, encryption::KeySource};
use kula_disk::{Disk, DiskError, Operation, OsDisk};
use rustix::{
    fs::{self, CWD, Gid, Mode, OFlags, Timespec, Timestamps, UTIME_OMIT, Uid},
    io::Errno,
};
use std::{
    os::unix::fs::MetadataExt,
    path::{Component, Path, PathBuf},
    sync::Arc,
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Kind {
    #[default]
    File,
    Folder,
    /// A symbolic link, a socket, a pipe or a device.
    Other,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Attributes {
    pub kind: Kind,
    pub bytes: u64,
    pub device: u64,
    /// The inode of a file that has several names.
    pub shared_inode: Option<u64>,
    pub owner: u32,
    pub group: u32,
    pub mode: u32,
    /// The time of a file's last change, in seconds.
    pub modified: Option<i64>,
}

impl Attributes {
    /// The attributes of a new file in this folder. A group that may use the folder gets the file too, as under `fsGroup`.
    pub fn private_file(self) -> Attributes {
        let mode = if self.mode & 0o020 == 0 { 0o600 } else { 0o660 };
        Attributes { owner: self.owner, group: self.group, mode, ..Attributes::default() }
    }
}

pub(super) trait Volume {
    /// The files as they are stored.
    fn disk(&self) -> &Arc<dyn Disk>;
    /// A symbolic link is not followed.
    fn describe(&self, name: &str) -> Result<Attributes, DiskError>;
    /// Gives a file or folder the owner, mode and time of another, as far as this user may.
    fn liken(&self, name: &str, model: &Attributes) -> Result<(), DiskError>;
}

pub(super) struct OsVolume {
    root: PathBuf,
    disk: Arc<dyn Disk>,
}

impl OsVolume {
    /// None, with nothing created, if the directory is missing or has no trace of a node.
    pub fn open_used(root: &Path) -> Result<Option<OsVolume>, DiskError> {
        let disk = match OsDisk::open(root) {
            Err(error) if error.is_not_found() => return Ok(None),
            opened => opened?,
        };
        let is_used =
            disk.exists(IDENTITY)? || mark::exists(&disk)? || kula_storage::read_identity(&disk, None).is_err();
        Ok(is_used.then(|| OsVolume { root: resolved(root), disk: Arc::new(disk) }))
    }

    pub fn open_or_create(root: &Path) -> Result<OsVolume, DiskError> {
        let disk = Arc::new(OsDisk::open_or_create(root)?);
        Ok(OsVolume { root: resolved(root), disk })
    }
}

impl Volume for OsVolume {
    fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    fn describe(&self, name: &str) -> Result<Attributes, DiskError> {
        let found = self.root.join(name).symlink_metadata().map_err(|error| DiskError::Io {
            operation: Operation::Exists,
            name: name.into(),
            errno: error.raw_os_error().unwrap_or_default(),
        })?;
        let kind = match found.file_type() {
            kind if kind.is_file() => Kind::File,
            kind if kind.is_dir() => Kind::Folder,
            _ => Kind::Other,
        };
        Ok(Attributes {
            kind,
            bytes: found.len(),
            device: found.dev(),
            shared_inode: (kind == Kind::File && found.nlink() > 1).then(|| found.ino()),
            owner: found.uid(),
            group: found.gid(),
            mode: found.mode() & 0o7777,
            modified: (kind == Kind::File).then(|| found.mtime()),
        })
    }

    fn liken(&self, name: &str, model: &Attributes) -> Result<(), DiskError> {
        // The root of a mounted volume is often another user's, and only root gives files away.
        let if_permitted = |result| if result == Err(Errno::PERM) { Ok(()) } else { result };
        let change = || {
            let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let file = fs::openat(CWD, self.root.join(name), flags, Mode::empty())?;
            if_permitted(fs::fchown(&file, None, Some(Gid::from_raw(model.group))))?;
            if_permitted(fs::fchown(&file, Some(Uid::from_raw(model.owner)), None))?;
            if_permitted(fs::fchmod(&file, Mode::from_raw_mode(model.mode)))?;
            let Some(tv_sec) = model.modified else { return Ok(()) };
            let (last_access, last_modification) =
                (Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT }, Timespec { tv_sec, tv_nsec: 0 });
            if_permitted(fs::futimens(&file, &Timestamps { last_access, last_modification }))
        };
        change().map_err(|errno| DiskError::Io {
            operation: Operation::Write,
            name: name.into(),
            errno: errno.raw_os_error(),
        })
    }
}

/// The absolute path without links, also of a file that does not exist yet.
fn resolved(path: &Path) -> PathBuf {
    let mut whole = PathBuf::new();
    for part in std::path::absolute(path).unwrap_or_else(|_| path.into()).components() {
        if part == Component::ParentDir {
            whole.pop();
        } else {
            whole.push(part);
            whole = whole.canonicalize().unwrap_or(whole);
        }
    }
    whole
}

pub(super) fn shown(path: &Path) -> String {
    resolved(path).display().to_string()
}

pub(super) fn are_nested(one: &Path, other: &Path) -> bool {
    let (one, other) = (resolved(one), resolved(other));
    one.starts_with(&other) || other.starts_with(&one)
}

/// The names in the data directory of the files and folders that the node reads or writes past its disk.
pub(super) fn configured_in(config: &Config, config_file: Option<&Path>) -> Vec<String> {
    let keys = [&config.encryption.key, &config.encryption.previous_key]
        .into_iter()
        .filter_map(|it| KeySource::parse(it.expose()));
    let keys = keys.flat_map(|source| match source {
        KeySource::File(path) => vec![path],
        KeySource::Command(line) => line.split_whitespace().filter(|word| word.contains('/')).collect(),
    });
    let named = [Path::new(&config.tls.certs), &config.audit.directory].into_iter().chain(config_file);
    let data = resolved(&config.node.data);
    let paths = named.chain(keys.map(Path::new)).filter(|path| !path.as_os_str().is_empty());
    let names = paths.filter_map(|path| Some(resolved(path).strip_prefix(&data).ok()?.to_str()?.to_owned()));
    names.filter(|name| !name.is_empty()).collect()
}
