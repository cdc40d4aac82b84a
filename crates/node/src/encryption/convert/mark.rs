//! The file that keeps nodes out of a directory while it is converted, and for ever out of one that was moved.
//!
//! It is an unencrypted state file. Its payload has the phase (1 byte), the node's id (16), the run (8) and a path in UTF-8.

use super::{
    ConvertError, STAGING, remove_tree,
    volume::{OsVolume, Volume},
};
use crate::encryption::EncryptionError;
use kula_disk::{
    Disk, DiskError,
    atomic::{self, Format, StateError},
};
use std::path::Path;

pub(super) const FILE: &str = "encrypting.state";
const FORMAT: Format = Format { magic: *b"KULACONV", version: 1 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The directory takes the copy of another, which may still be the node's.
    Receiving,
    /// The copy is verified, and its files take their places.
    Installing,
    /// The verified copy in another directory is the node's.
    Moved,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Mark {
    pub phase: Phase,
    pub node: [u8; 16],
    /// A random number that the marks of a source and of its copy share.
    pub run: u64,
    /// The target, for messages only: in another container it has another path.
    pub to: String,
}

impl Mark {
    pub fn read(plain: &dyn Disk) -> Result<Option<Mark>, EncryptionError> {
        let decode =
            |payload: Vec<u8>| Mark::decode(&payload).ok_or(StateError::Damaged { name: FILE.into(), part: "content" });
        atomic::read_atomic(plain, FILE, FORMAT)
            .and_then(|read| read.map(decode).transpose())
            .map_err(EncryptionError::Mark)
    }

    pub fn store(&self, volume: &dyn Volume) -> Result<(), DiskError> {
        atomic::write_atomic(&**volume.disk(), FILE, FORMAT, &self.encode())?;
        volume.liken(FILE, &volume.describe("")?.private_file())
    }

    pub fn refusal(&self) -> ConvertError {
        match self.phase {
            Phase::Receiving | Phase::Installing => ConvertError::Unfinished,
            Phase::Moved => ConvertError::Moved { to: self.to.clone() },
        }
    }

    fn encode(&self) -> Vec<u8> {
        let phase = match self.phase {
            Phase::Receiving => 1,
            Phase::Installing => 2,
            Phase::Moved => 3,
        };
        [&[phase][..], &self.node, &self.run.to_le_bytes(), self.to.as_bytes()].concat()
    }

    fn decode(payload: &[u8]) -> Option<Mark> {
        let (phase, rest) = payload.split_first()?;
        let (node, rest) = rest.split_first_chunk()?;
        let (run, to) = rest.split_first_chunk()?;
        let phase = *[Phase::Receiving, Phase::Installing, Phase::Moved].get(usize::from(phase.checked_sub(1)?))?;
        Some(Mark { phase, node: *node, run: u64::from_le_bytes(*run), to: str::from_utf8(to).ok()?.into() })
    }
}

pub(super) fn exists(plain: &dyn Disk) -> Result<bool, DiskError> {
    plain.exists(FILE)
}

pub(super) fn remove(plain: &dyn Disk) -> Result<(), DiskError> {
    plain.unlink(FILE).and_then(|()| plain.sync_dir(""))
}

/// Refuses a directory that `kula encrypt` has not finished, or whose node it has moved.
pub fn check_finished(plain: &dyn Disk) -> Result<(), EncryptionError> {
    Mark::read(plain)?.map_or(Ok(()), |mark| Err(mark.refusal().into()))
}

/// Frees the room of a copy that was interrupted before it was verified. After a failure the next start tries again.
pub(crate) fn forget_unfinished_copy(directory: &Path) {
    let Ok(Some(volume)) = OsVolume::open_used(directory) else { return };
    let disk = &**volume.disk();
    if disk.exists(STAGING) == Ok(true)
        && let Ok(_lock) = kula_storage::lock_directory(disk)
        && exists(disk) == Ok(false)
    {
        drop(remove_tree(&volume, STAGING));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_version_1_stay_what_they_are() {
        for (phase, byte) in [(Phase::Receiving, 1), (Phase::Installing, 2), (Phase::Moved, 3)] {
            let mark = Mark { phase, node: [7; 16], run: 258, to: "/a".into() };
            let bytes = [&[byte][..], &[7; 16], &[2, 1, 0, 0, 0, 0, 0, 0], b"/a"].concat();
            assert_eq!((mark.encode(), Mark::decode(&bytes)), (bytes, Some(mark)));
        }
        assert_eq!([&[][..], &[0; 25], &[4; 25], &[1; 24]].map(Mark::decode), [None, None, None, None]);
    }
}
