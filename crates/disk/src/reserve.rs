//! Two spare files, in which a journal takes checkpoints on a full disk (`docs/format/state-journal.md`).
//!
//! Their space is never freed in between, because whatever has filled the disk would take it. The first checkpoint makes one
//! of them the state file, which from then on takes turns with the other.

use crate::{
    Access, Disk, DiskError,
    atomic::{self, Contents},
    journal,
};

pub(crate) struct Spare {
    name: String,
    pub bytes: usize,
    is_last: bool,
}

fn spares_of(name: &str) -> [String; 2] {
    [0, 1].map(|number| format!("{name}.spare{number}"))
}

/// Gives both spares of a state file this length. Their contents never matter, so nothing is synced.
pub(crate) fn resize(disk: &dyn Disk, name: &str, bytes: u64) -> Result<(), DiskError> {
    spares_of(name).iter().try_for_each(|spare| {
        let file = atomic::open_or_create(disk, spare)?;
        let before = file.len()?;
        if before >= bytes {
            file.set_len(bytes)
        } else {
            file.allocate(bytes).inspect_err(|_| drop(file.set_len(before)))
        }
    })
}

impl Spare {
    pub fn find(disk: &dyn Disk, name: &str, bytes_min: usize) -> Result<Option<Spare>, DiskError> {
        let mut found = None;
        for name in spares_of(name) {
            let bytes = atomic::open(disk, &name, Access::Read)?.map_or(Ok(0), |file| file.len())?;
            if let Some(bytes) = usize::try_from(bytes).ok().filter(|bytes| *bytes >= bytes_min) {
                found = Some(Spare { name, bytes, is_last: found.is_none() });
            }
        }
        Ok(found)
    }

    /// As `atomic::replace`, in the space of this spare.
    pub fn replace(self, disk: &dyn Disk, name: &str, contents: Contents<'_>) -> Result<(), DiskError> {
        // A snapshot may have a link to a file without a journal, which therefore must not become a spare.
        let takes_turns = self.is_last
            && match atomic::read_durable(disk, name, Access::Read) {
                Err(atomic::StateError::Disk(error)) => return Err(error),
                read => read.ok().flatten().is_some_and(|copies| journal::is_in(&copies)),
            };
        if takes_turns {
            return atomic::replace_in_turn(disk, name, &self.name, contents);
        }
        atomic::write_over(disk, &self.name, contents)?;
        disk.rename(&self.name, name)?;
        atomic::sync_name(disk, name)
    }
}
