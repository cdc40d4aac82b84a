#![doc = include_str!("../../../docs/format/state-file.md")]
//!
//! `write_atomic` replaces the file completely or leaves the old one. `read_atomic` returns only complete and durable
//! payloads. `write_in_turn` needs no new space. `mend` restores a damaged copy. Each file must have one writer,
//! because the temporary name is shared.

use crate::{Access, Disk, DiskError, File, journal, limits, name::parent_of};
use kula_fault::{Mutant, planted};
use std::ops::Range;

pub(crate) const HEADER_BYTES: usize = 24;
/// Each copy has its own blocks, so that one unreadable block does not damage both.
pub(crate) const BLOCK_BYTES: usize = 4096;
const VERSION_AT: usize = 8;
/// Offset of the checksum, which covers all other bytes.
const CHECKSUM_AT: usize = 12;

/// The kind of a state file, and the version of its layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Format {
    pub magic: [u8; 8],
    pub version: u32,
}

/// Errors of reading a state file. Nothing on disk changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Neither copy in the file is what was written: its checksum, its length or its magic is wrong.
    #[error("`{name}` is damaged: its {part} is wrong")]
    Damaged { name: String, part: &'static str },
    /// Written by a later release; this one must not touch it.
    #[error("`{name}` has layout version {found}, this release knows {known}")]
    Newer { name: String, found: u32, known: u32 },
    /// Written by an earlier release: read it with that version's `Format`, then write it again.
    #[error("`{name}` has layout version {found}, older than {known}")]
    Older { name: String, found: u32, known: u32 },
}

/// Replaces the file's payload. After an error the old file or the new one is there. Panics if the payload is larger
/// than `limits::STATE_BYTES_MAX`, which its owner must prevent.
///
/// Both copies go into one new file, with one sync and one rename, so no crash leaves an old copy beside a new one.
pub fn write_atomic(disk: &dyn Disk, name: &str, format: Format, payload: &[u8]) -> Result<(), DiskError> {
    assert!(payload.len() <= limits::STATE_BYTES_MAX, "a state file of {} bytes", payload.len());
    replace(disk, name, Contents::of(&twice(&encode(format, payload))))
}

/// The bytes of a whole file, with the ranges that are a journal's unused room.
#[derive(Clone, Copy)]
pub(crate) struct Contents<'a> {
    pub bytes: &'a [u8],
    pub blanks: &'a [Range<usize>],
}

impl Contents<'_> {
    pub fn of(bytes: &[u8]) -> Contents<'_> {
        Contents { bytes, blanks: &[] }
    }

    fn write_to(self, file: &dyn File) -> Result<(), DiskError> {
        file.write_with_blanks_at(self.bytes, 0, self.blanks)
    }
}

pub(crate) fn replace(disk: &dyn Disk, name: &str, contents: Contents<'_>) -> Result<(), DiskError> {
    let temporary = format!("{name}.tmp");
    if disk.exists(&temporary)? {
        disk.unlink(&temporary)?;
    }
    let written = write_temporary(disk, &temporary, contents);
    if let Err(error) = written {
        // Frees the space on a full disk. The first error is the one to report.
        drop(disk.unlink(&temporary));
        return Err(error);
    }
    disk.rename(&temporary, name)?;
    sync_name(disk, name)
}

pub(crate) fn sync_name(disk: &dyn Disk, name: &str) -> Result<(), DiskError> {
    if planted(Mutant::NameNotSynced) {
        return Ok(());
    }
    disk.sync_dir(parent_of(name))
}

pub(crate) fn sync_contents(file: &dyn File) -> Result<(), DiskError> {
    if planted(Mutant::StateNotSynced) {
        return Ok(());
    }
    file.sync_all()
}

fn write_temporary(disk: &dyn Disk, temporary: &str, contents: Contents<'_>) -> Result<(), DiskError> {
    let file = disk.create(temporary)?;
    contents.write_to(&*file)?;
    sync_contents(&*file)
}

/// As `write_atomic`, for a value that must be stored even if the disk is full. The previous value keeps its space
/// under the temporary name. The next value is written over it, and the two files exchange names, which takes no new
/// space for a value of the same length. If the disk silently loses such a write, the file has the previous value, and
/// `read_beside` finds the other one.
pub fn write_in_turn(disk: &dyn Disk, name: &str, format: Format, payload: &[u8]) -> Result<(), DiskError> {
    assert!(payload.len() <= limits::STATE_BYTES_MAX, "a state file of {} bytes", payload.len());
    replace_in_turn(disk, name, &format!("{name}.tmp"), Contents::of(&twice(&encode(format, payload))))
}

pub(crate) fn replace_in_turn(
    disk: &dyn Disk,
    name: &str,
    beside: &str,
    contents: Contents<'_>,
) -> Result<(), DiskError> {
    if let Err(error) = write_over(disk, beside, contents) {
        if !error.is_temporary() {
            // After a failed sync the contents of this file are uncertain.
            drop(disk.unlink(beside));
        }
        return Err(error);
    }
    match disk.exchange(beside, name) {
        Err(DiskError::NotFound { .. } | DiskError::Unsupported { .. }) => disk.rename(beside, name)?,
        exchanged => exchanged?,
    }
    let synced = sync_name(disk, name);
    if synced.is_err() {
        // A power loss may restore this file's old name, so it must not be overwritten later.
        drop(disk.unlink(beside));
    }
    synced
}

pub(crate) fn open_or_create(disk: &dyn Disk, name: &str) -> Result<Box<dyn File>, DiskError> {
    open(disk, name, Access::ReadWrite)?.map_or_else(|| disk.create(name), Ok)
}

pub(crate) fn write_over(disk: &dyn Disk, name: &str, contents: Contents<'_>) -> Result<(), DiskError> {
    let mut file = open_or_create(disk, name)?;
    let (before, after) = (file.len()?, contents.bytes.len() as u64);
    file.begin_anew();
    if let Err(error) = contents.write_to(&*file) {
        // Frees only the space that this write took: the rest is reserved for the next value.
        drop(file.set_len(before));
        return Err(error);
    }
    if before > after {
        file.set_len(after)?;
    }
    sync_contents(&*file)
}

/// The value that `write_in_turn` left under the temporary name: the previous one, or a later one whose renaming was
/// lost. None if there is no complete one.
pub fn read_beside(disk: &dyn Disk, name: &str, format: Format) -> Result<Option<Vec<u8>>, DiskError> {
    match read_atomic(disk, &format!("{name}.tmp"), format) {
        Ok(payload) => Ok(payload),
        Err(StateError::Disk(error)) => Err(error),
        Err(StateError::Damaged { .. } | StateError::Newer { .. } | StateError::Older { .. }) => Ok(None),
    }
}

/// Reads the payload, or None if there is no such file. One undamaged copy is enough. A temporary file that a crash
/// left is ignored.
pub fn read_atomic(disk: &dyn Disk, name: &str, format: Format) -> Result<Option<Vec<u8>>, StateError> {
    Ok(read_since(disk, name, format, format.version)?.map(|read| read.payload))
}

/// The payload of a state file, and the version in which it was written.
pub struct Versioned {
    pub version: u32,
    pub payload: Vec<u8>,
}

/// As `read_atomic`, for a file of any version from `oldest` to that of `format`.
pub fn read_since(disk: &dyn Disk, name: &str, format: Format, oldest: u32) -> Result<Option<Versioned>, StateError> {
    let Some(copies) = read_durable(disk, name, Access::Read)? else { return Ok(None) };
    let version = copies.check_version(copies.version(), name, format, oldest)?;
    Ok(Some(Versioned { version, payload: copies.into_payload() }))
}

pub(crate) fn read_durable(disk: &dyn Disk, name: &str, access: Access) -> Result<Option<Copies>, StateError> {
    let Some(file) = open(disk, name, access)? else { return Ok(None) };
    // A killed process may have renamed the file without syncing the directory. A value that is used must survive a
    // later power loss.
    file.sync_all()?;
    disk.sync_dir(parent_of(name))?;
    read_copies(&*file, name).map(Some)
}

/// Rewrites a state file if one of its copies is damaged, and returns whether one was. A file of an earlier release,
/// which wrote a single copy, gets a second one.
pub fn mend(disk: &dyn Disk, name: &str) -> Result<bool, StateError> {
    let had_damaged_header = disk.mend_header(name)?;
    Ok(mend_copies(disk, name)? || had_damaged_header)
}

fn mend_copies(disk: &dyn Disk, name: &str) -> Result<bool, StateError> {
    let Some(file) = open(disk, name, Access::ReadUncached)? else { return Ok(false) };
    let copies = read_copies(&*file, name)?;
    if journal::is_in(&copies) {
        return journal::mend(disk, name, &copies);
    }
    if is_twice(&copies.bytes, copies.whole()) {
        return Ok(false);
    }
    replace(disk, name, Contents::of(&twice(copies.whole())))?;
    Ok(copies.bytes != copies.whole())
}

/// Mends state files that were read before, and returns the names of the damaged ones. If one cannot be written, the
/// next start tries again.
pub fn mend_all(disk: &dyn Disk, names: impl IntoIterator<Item = String>) -> Vec<String> {
    names.into_iter().filter(|name| mend(disk, name) == Ok(true)).collect()
}

pub(crate) fn open(disk: &dyn Disk, name: &str, access: Access) -> Result<Option<Box<dyn File>>, DiskError> {
    match disk.open(name, access) {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The copies in a state file.
pub(crate) struct Copies {
    /// The whole file.
    pub bytes: Vec<u8>,
    /// The file without decryption, if it is encrypted and has a journal.
    stored: Option<Vec<u8>>,
    /// Place of the header and payload of a whole copy.
    whole: Range<usize>,
}

impl Copies {
    /// The whole file in the form in which a journal's unused room shows.
    pub(crate) fn with_blanks(&self) -> &[u8] {
        self.stored.as_ref().unwrap_or(&self.bytes)
    }

    pub(crate) fn whole(&self) -> &[u8] {
        &self.bytes[self.whole.clone()]
    }

    pub(crate) fn version(&self) -> u32 {
        u32::from_le_bytes(std::array::from_fn(|byte| self.whole()[VERSION_AT + byte]))
    }

    /// Returns `found` if the file is of this kind, and `found` a version from `oldest` to that of `format`.
    pub(crate) fn check_version(&self, found: u32, name: &str, format: Format, oldest: u32) -> Result<u32, StateError> {
        let (name, known) = (name.to_owned(), format.version);
        if !self.whole().starts_with(&format.magic) {
            Err(StateError::Damaged { name, part: "magic" })
        } else if found > known {
            Err(StateError::Newer { name, found, known })
        } else if found < oldest {
            Err(StateError::Older { name, found, known })
        } else {
            Ok(found)
        }
    }

    pub(crate) fn into_payload(mut self) -> Vec<u8> {
        self.bytes.truncate(self.whole.end);
        self.bytes.drain(..self.whole.start + HEADER_BYTES);
        self.bytes
    }
}

fn read_copies(file: &dyn File, name: &str) -> Result<Copies, StateError> {
    let damaged = |part| StateError::Damaged { name: name.to_owned(), part };
    let file_bytes = usize::try_from(file.len()?).map_err(|_| damaged("length"))?;
    let most_bytes = 2 * journal::half_bytes(HEADER_BYTES + limits::STATE_BYTES_MAX);
    if !(HEADER_BYTES..=most_bytes).contains(&file_bytes) {
        return Err(damaged("length"));
    }
    let mut bytes = vec![0; file_bytes];
    let half = file_bytes / 2;
    let (first_half, second_half) = bytes.split_at_mut(half);
    // A half that the disk cannot read counts as damaged: the other may be whole.
    let read = file.read_exact_at(first_half, 0).and(file.read_exact_at(second_half, half as u64));
    let (at, copy) = match (whole_copy(&bytes), whole_copy(&bytes[half..])) {
        (Ok(copy), _) => (0, copy),
        (Err(_), Ok(copy)) => (half, copy),
        (Err(part), Err(_)) => {
            read?;
            return Err(damaged(part));
        }
    };
    let whole = at..at + copy.len();
    let copies = Copies { bytes, stored: None, whole };
    Ok(Copies { stored: journal::is_in(&copies).then(|| read_blanks(file, file_bytes)).flatten(), ..copies })
}

/// An encrypted file as it is stored. A half that the disk cannot read stays zero, and so counts as damaged.
fn read_blanks(file: &dyn File, file_bytes: usize) -> Option<Vec<u8>> {
    let mut stored = vec![0; file_bytes];
    let (first_half, second_half) = stored.split_at_mut(file_bytes / 2);
    drop(file.read_blanks_at(first_half, 0)?);
    drop(file.read_blanks_at(second_half, (file_bytes / 2) as u64)?);
    Some(stored)
}

/// Two copies, each filled up with zeros to whole blocks.
pub(crate) fn twice(copy: &[u8]) -> Vec<u8> {
    let half = copy.len().next_multiple_of(BLOCK_BYTES);
    let mut bytes = Vec::with_capacity(2 * half);
    for end in [half, 2 * half] {
        bytes.extend_from_slice(copy);
        bytes.resize(end, 0);
    }
    bytes
}

/// Whether `bytes` are what `twice` makes of the copy.
fn is_twice(bytes: &[u8], copy: &[u8]) -> bool {
    let is_one = |half: &[u8]| half.strip_prefix(copy).is_some_and(|rest| rest.iter().all(|byte| *byte == 0));
    let half = copy.len().next_multiple_of(BLOCK_BYTES);
    bytes.len() == 2 * half && bytes.chunks_exact(half).all(is_one)
}

pub(crate) fn encode(format: Format, payload: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(HEADER_BYTES + payload.len());
    bytes.extend_from_slice(&format.magic);
    bytes.extend_from_slice(&format.version.to_le_bytes());
    bytes.extend_from_slice(&[0; 4]);
    bytes.extend_from_slice(&(payload.len() as u64).to_le_bytes());
    bytes.extend_from_slice(payload);
    let checksum = checksum_of(&bytes);
    bytes[CHECKSUM_AT..CHECKSUM_AT + 4].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

/// The copy at the beginning of `bytes`, or which part of it is wrong.
pub(crate) fn whole_copy(bytes: &[u8]) -> Result<&[u8], &'static str> {
    let (Some(checksum), Some(payload_bytes)) = (
        bytes.get(CHECKSUM_AT..).and_then(|rest| rest.first_chunk::<4>()),
        bytes.get(16..).and_then(|rest| rest.first_chunk::<8>()),
    ) else {
        return Err("length");
    };
    let payload_bytes = usize::try_from(u64::from_le_bytes(*payload_bytes)).map_err(|_| "length")?;
    let copy = HEADER_BYTES.checked_add(payload_bytes).and_then(|end| bytes.get(..end)).ok_or("length")?;
    if u32::from_le_bytes(*checksum) == checksum_of(copy) { Ok(copy) } else { Err("checksum") }
}

pub(crate) fn checksum_of(bytes: &[u8]) -> u32 {
    let before = crc32c::crc32c(&bytes[..CHECKSUM_AT]);
    crc32c::crc32c_append(before, &bytes[CHECKSUM_AT + 4..])
}
