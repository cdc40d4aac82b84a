//! The header of an encrypted file: two copies of its salt, each in a block of its own.

use crate::{
    Access, Disk, DiskError, File,
    atomic::{self, BLOCK_BYTES, Format},
    limits::DIRECT_ALIGNMENT,
};

pub(super) const BYTES: usize = 2 * BLOCK_BYTES;
/// Far above the version of any state file, so that a release without encryption takes the file for a later release's.
const VERSION: u32 = 1_001;
const MAGIC: [u8; 8] = *b"KULACRYP";
const COPY_BYTES: usize = atomic::HEADER_BYTES + size_of::<Salt>();

// Direct writes of the contents must begin at the edge of a block.
const _: () = assert!(BYTES.is_multiple_of(DIRECT_ALIGNMENT));

pub(super) type Salt = [u8; 32];
type HeaderCopy = [u8; COPY_BYTES];

/// A salt is no secret, and only must not repeat.
pub(super) fn draw_salt(disk: &dyn Disk) -> Result<Salt, DiskError> {
    let mut salt = Salt::default();
    for part in salt.chunks_exact_mut(size_of::<u64>()) {
        part.copy_from_slice(&disk.salt()?.to_le_bytes());
    }
    Ok(salt)
}

/// The header of a file that begins with `contents`. A state file keeps its magic, because a release that finds another one
/// calls the file damaged, and replaces it under `--accept-loss`.
pub(super) fn encode(salt: &Salt, contents: &[u8]) -> Vec<u8> {
    let is_state = contents.starts_with(b"KULA") && atomic::whole_copy(contents).is_ok();
    let magic = contents.first_chunk().filter(|_| is_state).unwrap_or(&MAGIC);
    atomic::twice(&atomic::encode(Format { magic: *magic, version: VERSION }, salt))
}

/// The salt from whichever copy is intact; None if neither is, or if nothing was written yet.
pub(super) fn read(file: &dyn File) -> Result<Option<Salt>, DiskError> {
    let copy = match read_copy(file, 0) {
        Ok(Some(first)) => Some(first),
        first => read_copy(file, BLOCK_BYTES)?.map_or(first, |second| Ok(Some(second)))?,
    };
    Ok(copy.and_then(|copy| copy.last_chunk().copied()))
}

fn read_copy(file: &dyn File, at: usize) -> Result<Option<HeaderCopy>, DiskError> {
    let mut copy = [0; COPY_BYTES];
    file.read_at(&mut copy, at as u64)?;
    let is_whole = atomic::whole_copy(&copy).is_ok_and(|whole| whole.len() == COPY_BYTES);
    Ok((is_whole && copy[MAGIC.len()..].starts_with(&VERSION.to_le_bytes())).then_some(copy))
}

/// As `Disk::mend_header`, on the disk below the wrapper.
pub(super) fn mend(disk: &dyn Disk, name: &str) -> Result<bool, DiskError> {
    let Some(file) = atomic::open(disk, name, Access::Read)? else { return Ok(false) };
    let (whole, damaged_at) = match [0, BLOCK_BYTES].map(|at| read_copy(&*file, at).ok().flatten()) {
        [Some(whole), None] => (whole, BLOCK_BYTES),
        [None, Some(whole)] => (whole, 0),
        [Some(_), Some(_)] | [None, None] => return Ok(false),
    };
    let file = disk.open(name, Access::ReadWrite)?;
    file.write_again_at(&atomic::twice(&whole)[..BLOCK_BYTES], damaged_at as u64)?;
    file.sync_data().map(|()| true)
}
