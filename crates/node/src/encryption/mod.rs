//! Decides at the start whether a data directory is encrypted, and puts the wrapper around its disk (`docs/operate/encryption.md`).
//!
//! Nothing is written before a master key has opened the directory. A change of that key replaces the key files of the
//! snapshots first and the directory's own last, so a start that needs no previous key has left no file with it.

pub mod convert;
mod source;
#[cfg(test)]
mod tests;

pub use source::KeySource;
pub(crate) use source::kill_key_command;

use crate::{StartError, config::EncryptionSection};
use kula_disk::{
    Access, Disk,
    atomic::{self, StateError},
    encrypted::{DirectoryKey, EncryptedDisk, KEY_FILE, KeyFile, KeyId, MasterKey},
};
use kula_operator::codes::{self, Code};
use rustix::process::{DumpableBehavior, Resource, Rlimit, getrlimit, set_dumpable_behavior, setrlimit};
use std::{sync::Arc, time::Duration};

/// The reasons why a directory is not opened. No data has changed.
#[derive(Debug, thiserror::Error)]
pub enum EncryptionError {
    #[error("the master key of {place} cannot be read: {why}")]
    Unreadable { place: String, why: String },
    #[error("the data directory is encrypted with the master key {stored}, and no key is given")]
    NoKey { stored: KeyId },
    #[error("the data directory is encrypted with the master key {stored}, and the given key is {given}")]
    WrongKey { stored: KeyId, given: KeyId },
    #[error("the data directory is encrypted, and its file {KEY_FILE} is missing")]
    NoKeyFile,
    #[error("the file {KEY_FILE} is that of another data directory")]
    OtherKeyFile,
    #[error("the data directory has unencrypted data, and the file {KEY_FILE} of an encrypted one")]
    KeyFileBesidePlainData,
    #[error("the data directory is encrypted, and its key file cannot be used: {0}")]
    KeyFile(#[from] StateError),
    #[error("encryption.key is set, and the data directory has unencrypted data")]
    HasPlainData,
    #[error("core dumps, which would have the keys, cannot be turned off: {0}")]
    CoreDumps(std::io::Error),
    #[error(transparent)]
    Convert(#[from] convert::ConvertError),
    #[error("the state of kula encrypt in the data directory cannot be read: {0}")]
    Mark(StateError),
}

impl EncryptionError {
    pub(crate) fn page(&self) -> Code {
        match self {
            EncryptionError::Unreadable { .. } => codes::MASTER_KEY_UNREADABLE,
            EncryptionError::KeyFile(StateError::Newer { .. }) => codes::DIRECTORY_TOO_NEW,
            EncryptionError::KeyFile(StateError::Disk(_)) | EncryptionError::Mark(StateError::Disk(_)) => {
                codes::DIRECTORY_UNUSABLE
            }
            EncryptionError::Convert(error) => error.page(),
            EncryptionError::NoKey { .. }
            | EncryptionError::WrongKey { .. }
            | EncryptionError::NoKeyFile
            | EncryptionError::OtherKeyFile
            | EncryptionError::KeyFileBesidePlainData
            | EncryptionError::KeyFile(_) => codes::MASTER_KEY_WRONG,
            EncryptionError::HasPlainData | EncryptionError::CoreDumps(_) | EncryptionError::Mark(_) => {
                codes::ENCRYPTION_REFUSED
            }
        }
    }

    pub(crate) fn next(&self) -> &'static str {
        match self {
            EncryptionError::Unreadable { .. } => {
                "check the file or the command; only a new directory can take a new key (openssl rand -hex 32)"
            }
            EncryptionError::NoKey { .. } => {
                "name the key with KULA_ENCRYPTION_KEY=file:PATH, the setting encryption.key, or a command's --encryption-key"
            }
            EncryptionError::WrongKey { .. } => {
                "name the right key; a node that is to change its key needs the old one as encryption.previous_key"
            }
            EncryptionError::KeyFile(StateError::Newer { .. }) => "start the newer version again",
            EncryptionError::Convert(error) => error.next(),
            EncryptionError::CoreDumps(_) => {
                "allow the process prctl and setrlimit, or set encryption.allow_core_dumps"
            }
            EncryptionError::Mark(StateError::Damaged { .. } | StateError::Newer { .. } | StateError::Older { .. }) => {
                "finish with the release that began; if the file is damaged, replace the node"
            }
            EncryptionError::KeyFile(StateError::Disk(_)) | EncryptionError::Mark(StateError::Disk(_)) => {
                "check that the directory is readable and writable, and has room"
            }
            EncryptionError::NoKeyFile | EncryptionError::OtherKeyFile | EncryptionError::KeyFile(_) => {
                "copy encryption.state from a snapshot of this node, or replace the node"
            }
            EncryptionError::KeyFileBesidePlainData => {
                "two directories are mixed; copy the unencrypted one into an empty directory, and start without a key"
            }
            EncryptionError::HasPlainData => {
                "encrypt the stopped node's directory with kula encrypt; until then it runs unencrypted with --set encryption.allow_plain=true"
            }
        }
    }
}

/// The keys that the settings name.
#[derive(Default)]
pub struct MasterKeys {
    current: Option<MasterKey>,
    previous: Option<MasterKey>,
}

impl MasterKeys {
    /// Reads the files, and runs each command once.
    pub fn load(section: &EncryptionSection) -> Result<MasterKeys, EncryptionError> {
        MasterKeys::load_by(section, |source| source.load())
    }

    /// As `load`, for a node: a command that fails is repeated for ever, since its key service may return later than the node.
    /// `tell` hears of each command before it first runs, and then of each failure with the pause after it.
    #[allow(clippy::disallowed_methods, reason = "the command runs before any actor does")]
    pub(crate) fn wait_for(
        section: &EncryptionSection,
        tell: impl Fn(KeySource<'_>, Option<(&str, Duration)>),
    ) -> Result<MasterKeys, EncryptionError> {
        MasterKeys::load_by(section, |source| {
            if matches!(source, KeySource::Command(_)) {
                tell(source, None);
            }
            source.load_patiently(|why, pause| {
                tell(source, Some((why, pause)));
                std::thread::sleep(pause);
            })
        })
    }

    fn load_by(
        section: &EncryptionSection,
        load: impl Fn(KeySource<'_>) -> Result<MasterKey, EncryptionError>,
    ) -> Result<MasterKeys, EncryptionError> {
        if !section.key.expose().is_empty() {
            forbid_core_dumps(section)?;
        }
        let load = |setting| KeySource::parse(setting).map(&load).transpose();
        Ok(MasterKeys { current: load(section.key.expose())?, previous: load(section.previous_key.expose())? })
    }

    /// A random key that exists only in memory.
    pub(crate) fn draw(section: &EncryptionSection) -> Result<MasterKeys, StartError> {
        forbid_core_dumps(section)?;
        Ok(MasterKeys { current: Some(MasterKey::draw().map_err(StartError::Directory)?), previous: None })
    }

    fn unwrap(&self, file: &KeyFile) -> Result<DirectoryKey, EncryptionError> {
        let (stored, mut keys) = (file.master, self.current.iter().chain(&self.previous));
        keys.find_map(|key| file.open(key)).ok_or_else(|| match &self.current {
            Some(key) => EncryptionError::WrongKey { stored, given: key.id() },
            None => EncryptionError::NoKey { stored },
        })
    }
}

/// Keeps the keys and rows in this process's memory from any core dump, unless the settings allow one. The kernel ignores the
/// limit if it pipes dumps to a program, and a key's command inherits only the limit, so both are set.
fn forbid_core_dumps(section: &EncryptionSection) -> Result<(), EncryptionError> {
    if section.allow_core_dumps {
        return Ok(());
    }
    let none = Rlimit { current: Some(0), ..getrlimit(Resource::Core) };
    let set = setrlimit(Resource::Core, none).and_then(|()| set_dumpable_behavior(DumpableBehavior::NotDumpable));
    set.map_err(|errno| EncryptionError::CoreDumps(errno.into()))
}

fn key_file_in(plain: &dyn Disk, folder: &str) -> Result<Option<KeyFile>, EncryptionError> {
    Ok(KeyFile::read(plain, folder)?)
}

/// The key file of a data directory or a snapshot; None if that is new or not encrypted.
fn key_file(plain: &dyn Disk) -> Result<Option<KeyFile>, EncryptionError> {
    match key_file_in(plain, "")? {
        // An identity that cannot be read is reported by the code that needs it.
        None if kula_storage::has_encrypted_identity(plain) == Ok(true) => Err(EncryptionError::NoKeyFile),
        found => Ok(found),
    }
}

/// The disk of files that belong to this key file, for a tool that writes nothing.
pub fn decrypted(plain: Arc<dyn Disk>, file: &KeyFile, keys: &MasterKeys) -> Result<Arc<dyn Disk>, EncryptionError> {
    let disk = EncryptedDisk::new(plain.clone(), keys.unwrap(file)?, file.master);
    if matches!(kula_storage::read_identity(&*plain, None), Ok(Some(_))) {
        return Err(EncryptionError::KeyFileBesidePlainData);
    }
    if kula_storage::has_encrypted_identity(&*plain) == Ok(true) && !decrypts_a_state_file(&disk) {
        return Err(EncryptionError::OtherKeyFile);
    }
    Ok(Arc::new(disk))
}

/// Under another directory's key every file would count as damaged, and `--accept-loss` would replace some.
fn decrypts_a_state_file(disk: &dyn Disk) -> bool {
    let has_magic = |name: &String| {
        let mut magic = [0; 4];
        disk.open(name, Access::Read).and_then(|file| file.read_at(&mut magic, 0)).is_ok() && magic == *b"KULA"
    };
    disk.list("").is_ok_and(|names| names.iter().filter(|name| !name.starts_with(KEY_FILE)).any(has_magic))
}

/// The disk of a data directory as it is, or the error with which a start would refuse it. Writes nothing.
pub(crate) fn examine(
    plain: Arc<dyn Disk>,
    keys: &MasterKeys,
    allows_plain: bool,
) -> Result<Arc<dyn Disk>, EncryptionError> {
    convert::check_finished(&*plain)?;
    examine_files(plain, keys, allows_plain)
}

/// As `examine`, without regard to `kula encrypt`.
fn examine_files(
    plain: Arc<dyn Disk>,
    keys: &MasterKeys,
    allows_plain: bool,
) -> Result<Arc<dyn Disk>, EncryptionError> {
    match key_file(&*plain)? {
        Some(file) => decrypted(plain, &file, keys),
        None if keys.current.is_some() && !allows_plain && !is_new(&*plain) => Err(EncryptionError::HasPlainData),
        None => Ok(plain),
    }
}

/// As `examine`, for a start: a new directory gets its key, and one with the previous master key gets the current one.
pub(crate) fn open(plain: Arc<dyn Disk>, keys: &MasterKeys, allows_plain: bool) -> Result<Arc<dyn Disk>, StartError> {
    let examined = examine(plain.clone(), keys, allows_plain)?;
    let Some(master) = &keys.current else { return Ok(examined) };
    let _lock = kula_storage::lock_directory(&*plain)?;
    // Another process may have made or changed the files before the lock was taken.
    convert::check_finished(&*plain)?;
    let (key, is_stored) = match key_file(&*plain)? {
        Some(file) => (keys.unwrap(&file)?, file.open(master).is_some()),
        None if is_new(&*plain) => (DirectoryKey::draw().map_err(StartError::Directory)?, false),
        None => return Ok(examine(plain, keys, allows_plain)?),
    };
    if let Some(previous) = &keys.previous {
        rewrap_snapshots(&*plain, previous, master).map_err(StartError::Directory)?;
    }
    if is_stored {
        // After a failure the next start tries again.
        drop(atomic::mend(&*plain, KEY_FILE));
    } else {
        key.store(&*plain, "", master).map_err(StartError::Directory)?;
    }
    Ok(Arc::new(EncryptedDisk::new(plain, key, master.id())))
}

fn is_new(plain: &dyn Disk) -> bool {
    matches!(kula_storage::read_identity(plain, None), Ok(None))
}

/// A snapshot has the directory's key, so the previous master key must not open it any more.
fn rewrap_snapshots(plain: &dyn Disk, previous: &MasterKey, master: &MasterKey) -> Result<(), kula_disk::DiskError> {
    for folder in kula_storage::snapshot::ids(plain)?.into_iter().map(kula_storage::SnapshotId::folder) {
        let file = match KeyFile::read(plain, &folder) {
            Err(StateError::Disk(error)) => return Err(error),
            read => read.ok().flatten(),
        };
        if let Some(key) = file.filter(|file| file.open(master).is_none()).and_then(|file| file.open(previous)) {
            key.store(plain, &folder, master)?;
        }
    }
    Ok(())
}
