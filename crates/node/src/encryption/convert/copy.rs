//! Writes the encrypted copy of a directory into the target's folder `STAGING`, and reads it back.

use super::{
    ConvertError, OnDisk, Progress, STAGING,
    survey::{Entry, Survey, inside},
    volume::{Kind, Volume},
};
use crate::{
    StartError,
    encryption::{EncryptionError, MasterKeys, key_file_in},
};
use kula_disk::{
    Access, Disk, DiskError, File,
    atomic::{Format, StateError},
    encrypted::{self, DirectoryKey, EncryptedDisk, KEY_FILE, MasterKey},
    journal::{self, Journal, Journaled},
};
use kula_storage::SnapshotId;
use std::{collections::BTreeMap, sync::Arc};

/// Bytes of one read or write. A state file keeps its magic only if the first write has a whole copy.
const PIECE_BYTES: usize = 4 << 20;
const BLOCK_BYTES: u64 = 4_096;
/// The header of an encrypted file, and a block for its inode and its name.
const FILE_OVERHEAD_BYTES: u64 = 3 * BLOCK_BYTES;
/// Room for the key files' temporary twins, the marks and the file system's own records.
const SPARE_BYTES: u64 = 16 << 20;
/// The bit in a state file's version that announces a journal (`docs/format/state-journal.md`).
const HAS_JOURNAL: u32 = 1 << 16;

/// The way in which an entry gets into the copy.
enum Way<'a> {
    Folder,
    /// The contents are read from this disk, and encrypted.
    Encrypted(Arc<dyn Disk>),
    /// The stored bytes are kept.
    Verbatim,
    /// A further name of a file that the copy has.
    Link(&'a str),
}

pub(super) struct Copy<'a> {
    source: &'a dyn Volume,
    target: &'a dyn Volume,
    steps: Vec<(&'a Entry, Way<'a>)>,
    /// The root and the snapshots, each of which gets a key file.
    keyed_folders: Vec<String>,
}

impl<'a> Copy<'a> {
    /// Unless the node `moves`, files that stay as they are need no copy.
    pub fn new(
        source: &'a dyn Volume,
        target: &'a dyn Volume,
        survey: &'a Survey,
        keys: &MasterKeys,
        moves: bool,
    ) -> Result<Copy<'a>, StartError> {
        let (plain, readers) = (source.disk(), readers(source.disk(), survey, keys)?);
        let (mut steps, mut first_names) = (Vec::new(), BTreeMap::new());
        for entry in &survey.entries {
            let Entry { name, attributes, is_plain } = entry;
            if name.rsplit('/').next().is_some_and(|last| last.starts_with(KEY_FILE)) {
                continue;
            }
            let folder = name.match_indices('/').nth(1).map_or("", |(at, _)| &name[..at]);
            let reader = readers.get(folder).unwrap_or(&readers[""]);
            let way = if attributes.kind == Kind::Folder {
                Way::Folder
            } else if *is_plain || attributes.bytes == 0 || is_unwritten(&**plain, &**reader, name).on_disk()? {
                if !moves {
                    continue;
                }
                Way::Verbatim
            } else {
                match attributes.shared_inode.map(|inode| *first_names.entry(inode).or_insert(name.as_str())) {
                    Some(first) if first != name => Way::Link(first),
                    Some(_) | None => Way::Encrypted(reader.clone()),
                }
            };
            steps.push((entry, way));
        }
        Ok(Copy { source, target, steps, keyed_folders: readers.into_keys().collect() })
    }

    fn total_bytes(&self) -> u64 {
        let files = self.steps.iter().filter(|(_, way)| matches!(way, Way::Encrypted(_) | Way::Verbatim));
        files.map(|(entry, _)| entry.attributes.bytes).sum()
    }

    pub fn check_room(&self) -> Result<(), StartError> {
        let own = self.steps.iter().filter(|(_, way)| !matches!(way, Way::Link(_))).count() + self.keyed_folders.len();
        let needed_bytes = self.total_bytes() + own as u64 * FILE_OVERHEAD_BYTES + SPARE_BYTES;
        let free_bytes = self.target.disk().free_bytes().on_disk()?;
        if free_bytes < needed_bytes { Err(ConvertError::NoRoom { needed_bytes, free_bytes }.into()) } else { Ok(()) }
    }

    /// Makes the copy durable, under a new directory key.
    pub fn write(&self, master: &MasterKey, tell: &mut dyn FnMut(Progress)) -> Result<(), StartError> {
        self.write_under(&DirectoryKey::draw().on_disk()?, master, tell).on_disk()
    }

    fn write_under(
        &self,
        key: &DirectoryKey,
        master: &MasterKey,
        tell: &mut dyn FnMut(Progress),
    ) -> Result<(), DiskError> {
        let (plain, total_bytes, mut bytes) = (self.target.disk(), self.total_bytes(), 0);
        let encrypted = EncryptedDisk::new(plain.clone(), key.clone(), master.id());
        let mut count = |more| {
            bytes += more;
            tell(Progress::Copying { bytes, total_bytes });
        };
        plain.create_dir(STAGING)?;
        self.target.liken(STAGING, &self.source.describe("")?)?;
        for (Entry { name, attributes, .. }, way) in &self.steps {
            let staged = inside(STAGING, name);
            match way {
                Way::Folder => plain.create_dir(&staged)?,
                Way::Link(first) => plain.link(&inside(STAGING, first), &staged)?,
                Way::Verbatim => copy_bytes(&**self.source.disk(), name, &**plain, &staged, &mut count)?,
                Way::Encrypted(reader) => match read_journal(&**reader, name)? {
                    Some((format, contents)) => write_journal(&encrypted, &staged, format, &contents)?,
                    None => copy_bytes(&**reader, name, &encrypted, &staged, &mut count)?,
                },
            }
            self.target.liken(&staged, attributes)?;
            if matches!(way, Way::Verbatim | Way::Encrypted(_)) {
                plain.open(&staged, Access::Read)?.sync_all()?;
            }
        }
        for folder in &self.keyed_folders {
            key.store(&**plain, &staged_folder(folder), master)?;
            let model = self.source.describe(folder)?.private_file();
            self.target.liken(&inside(&staged_folder(folder), KEY_FILE), &model)?;
        }
        let folders = self.steps.iter().filter(|(_, way)| matches!(way, Way::Folder));
        folders.rev().try_for_each(|(entry, _)| plain.sync_dir(&inside(STAGING, &entry.name)))?;
        [STAGING, ""].into_iter().try_for_each(|folder| plain.sync_dir(folder))
    }

    /// Compares each file of the copy with its original. The copy and its key come from the device, past the page cache.
    pub fn verify(&self, master: &MasterKey, tell: &mut dyn FnMut(Progress)) -> Result<(), StartError> {
        let (plain, total_bytes, mut bytes) = (self.target.disk(), self.total_bytes(), 0);
        let differs = |name: &str| StartError::from(ConvertError::Differs { name: name.into() });
        let key =
            key_file_in(&**plain, STAGING)?.and_then(|file| file.open(master)).ok_or_else(|| differs(KEY_FILE))?;
        let encrypted = EncryptedDisk::new(plain.clone(), key, master.id());
        let mut count = |more| {
            bytes += more;
            tell(Progress::Verifying { bytes, total_bytes });
        };
        for (Entry { name, .. }, way) in &self.steps {
            let staged = inside(STAGING, name);
            let is_same = match way {
                Way::Folder | Way::Link(_) => plain.exists(&staged),
                Way::Verbatim => has_same_bytes(&**self.source.disk(), name, &**plain, &staged, &mut count),
                Way::Encrypted(reader) => match read_journal(&**reader, name).on_disk()? {
                    Some(original) => read_journal(&encrypted, &staged).map(|copy| copy == Some(original)),
                    None => has_same_bytes(&**reader, name, &encrypted, &staged, &mut count),
                },
            };
            if !is_same.on_disk()? {
                return Err(differs(name));
            }
        }
        Ok(())
    }
}

fn staged_folder(folder: &str) -> String {
    if folder.is_empty() { STAGING.into() } else { inside(STAGING, folder) }
}

/// The disks that give the contents of the root and of each snapshot. A snapshot that was brought in has its own key or none,
/// and under another key its files would be copied as noise.
fn readers(
    plain: &Arc<dyn Disk>,
    survey: &Survey,
    keys: &MasterKeys,
) -> Result<BTreeMap<String, Arc<dyn Disk>>, StartError> {
    let own = |folder: &str| -> Result<Option<Arc<dyn Disk>>, EncryptionError> {
        let Some(file) = key_file_in(&**plain, folder)? else { return Ok(None) };
        Ok(Some(Arc::new(EncryptedDisk::new(plain.clone(), keys.unwrap(&file)?, file.master))))
    };
    let root = own("")?.unwrap_or_else(|| plain.clone());
    let mut readers = BTreeMap::from([(String::new(), root.clone())]);
    let snapshots = kula_storage::snapshot::ids(&**plain).on_disk()?.into_iter().map(SnapshotId::folder);
    for folder in snapshots.filter(|folder| survey.entries.iter().any(|entry| entry.name == *folder)) {
        let identity = inside(&folder, super::IDENTITY);
        let is_plain = plain.exists(&identity).on_disk()? && !encrypted::is_encrypted(&**plain, &identity).on_disk()?;
        let reader = own(&folder)?.unwrap_or_else(|| if is_plain { plain.clone() } else { root.clone() });
        readers.insert(folder, reader);
    }
    Ok(readers)
}

/// Whether a file of an encrypted directory lacks a header. It reads as zeros under any key, and its bytes may be of use.
fn is_unwritten(plain: &dyn Disk, reader: &dyn Disk, name: &str) -> Result<bool, DiskError> {
    Ok(reader.master_key_id().is_some() && !encrypted::is_encrypted(plain, name)?)
}

fn for_each_piece(file: &dyn File, mut each: impl FnMut(&[u8], u64) -> Result<(), DiskError>) -> Result<(), DiskError> {
    let (length, mut offset) = (file.len()?, 0);
    let mut piece = Vec::new();
    while offset < length {
        piece.resize(usize::try_from(length - offset).map_or(PIECE_BYTES, |rest| rest.min(PIECE_BYTES)), 0);
        file.read_exact_at(&mut piece, offset)?;
        each(&piece, offset)?;
        offset += piece.len() as u64;
    }
    Ok(())
}

fn copy_bytes(
    from: &dyn Disk,
    name: &str,
    to: &dyn Disk,
    staged: &str,
    count: &mut dyn FnMut(u64),
) -> Result<(), DiskError> {
    let (original, copy) = (from.open(name, Access::Read)?, to.create(staged)?);
    for_each_piece(&*original, |piece, offset| copy.write_at(piece, offset).map(|()| count(piece.len() as u64)))
}

fn has_same_bytes(
    from: &dyn Disk,
    name: &str,
    to: &dyn Disk,
    staged: &str,
    count: &mut dyn FnMut(u64),
) -> Result<bool, DiskError> {
    let (original, copy) = (from.open(name, Access::Read)?, to.open(staged, Access::ReadUncached)?);
    let (mut is_same, mut copied) = (original.len()? == copy.len()?, Vec::new());
    for_each_piece(&*original, |piece, offset| {
        copied.resize(piece.len(), 0);
        is_same &= copy.read_at(&mut copied, offset)? == piece.len() && copied == piece;
        count(piece.len() as u64);
        Ok(())
    })?;
    Ok(is_same)
}

/// The contents of a state file with a journal; None for any other file, and for a damaged one. Its unused room must stay
/// unencrypted, so a copy of its bytes would not do.
fn read_journal(disk: &dyn Disk, name: &str) -> Result<Option<(Format, Journaled)>, DiskError> {
    let file = disk.open(name, Access::Read)?;
    let length = file.len()?;
    if !length.is_multiple_of(2 * BLOCK_BYTES) {
        return Ok(None);
    }
    for half in [0, length / 2] {
        let (mut magic, mut version) = ([0; 8], [0; 4]);
        file.read_at(&mut magic, half)?;
        file.read_at(&mut version, half + magic.len() as u64)?;
        let version = u32::from_le_bytes(version).checked_sub(HAS_JOURNAL).filter(|version| *version < HAS_JOURNAL);
        let Some(version) = version.filter(|_| magic.starts_with(b"KULA")) else { continue };
        let format = Format { magic, version };
        match journal::read(disk, name, format, version) {
            Ok(Some(contents)) if contents.has_journal => return Ok(Some((format, contents))),
            Err(StateError::Disk(error)) => return Err(error),
            Ok(_) | Err(StateError::Damaged { .. } | StateError::Newer { .. } | StateError::Older { .. }) => {}
        }
    }
    Ok(None)
}

/// A record that finds no room, as it did in the original, shows in the verification.
fn write_journal(disk: &dyn Disk, name: &str, format: Format, contents: &Journaled) -> Result<(), DiskError> {
    let mut journal = Journal::new(name, format);
    journal.checkpoint(disk, &contents.checkpoint)?;
    contents.records.iter().try_for_each(|record| journal.append(disk, record).map(drop))
}
