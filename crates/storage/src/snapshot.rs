//! Snapshots: folders that hold what the node held at one time, as a data directory of their own.
//!
#![doc = include_str!("../../../docs/format/snapshot.md")]
//!
//! Each shard links its live tables (`engine/link.rs`). Then `seal` adds what a start needs besides, and the file
//! `snapshot` at last, so that a snapshot with this file is whole.

use crate::{
    IdentityFile, StorageError,
    engine::{CommitLog, layout},
    limits,
};
use kula_disk::{
    Disk, DiskError,
    atomic::{self, Format, StateError},
};
use kula_fault::{Mutant, planted};
use kula_types::{Cursor, Timestamp};
use std::{fmt, str::FromStr};

/// Says that a folder is a whole snapshot.
pub const FILE: &str = "snapshot";
/// The record in the snapshot of dropped tables. Without `FILE` beside it, their links are still to be made.
pub const DROPPED: &str = "dropped";
/// The name of that record during the snapshot's removal.
const REMOVED: &str = "removed";
const FORMAT: Format = Format { magic: *b"KULASNAP", version: 1 };

/// The number of a snapshot, which is in the name of its folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotId(pub u32);

/// Description of a snapshot for lists of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotAbout {
    pub made: Timestamp,
    /// Bytes of its tables. They take no further space while the node has the same tables.
    pub bytes: u64,
    /// Name of the only table of the schema that it holds. None: it holds all, and a node can start from it.
    pub table: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    pub id: SnapshotId,
    /// The snapshot's description; None if the snapshot was not finished or its file is damaged.
    pub about: Option<SnapshotAbout>,
}

/// All snapshots of a data directory.
pub fn list(disk: &dyn Disk) -> Result<Vec<Snapshot>, DiskError> {
    ids(disk)?.into_iter().map(|id| Ok(Snapshot { id, about: read_about(disk, &id.folder())? })).collect()
}

/// The ids of `list`, by one call to the disk.
pub fn ids(disk: &dyn Disk) -> Result<Vec<SnapshotId>, DiskError> {
    match disk.list(layout::SNAPSHOTS) {
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        names => Ok(names?.iter().filter_map(|name| name.parse().ok()).collect()),
    }
}

/// Reads the description of the snapshot in a folder. None if it was not finished.
pub fn read_about(disk: &dyn Disk, folder: &str) -> Result<Option<SnapshotAbout>, DiskError> {
    match atomic::read_atomic(disk, &inside(folder, FILE), FORMAT) {
        Ok(payload) => Ok(payload.and_then(|payload| decode(&payload))),
        Err(StateError::Disk(error)) => Err(error),
        Err(StateError::Damaged { .. } | StateError::Newer { .. } | StateError::Older { .. }) => Ok(None),
    }
}

/// Removes a snapshot, also an unfinished one. Returns false if there is none. Fails if a node runs in its folder.
pub fn remove(disk: &dyn Disk, id: SnapshotId) -> Result<bool, DiskError> {
    let folder = id.folder();
    if !disk.exists(&folder)? {
        return Ok(false);
    }
    // A link to a folder elsewhere goes alone. A folder cannot be unlinked.
    if disk.unlink(&folder).is_ok() {
        disk.sync_dir(layout::SNAPSHOTS)?;
        return Ok(true);
    }
    let lock = disk.lock(&inside(&folder, crate::identity::LOCK))?;
    match disk.rename(&inside(&folder, DROPPED), &inside(&folder, REMOVED)) {
        Err(error) if error.is_not_found() => {}
        renamed => renamed.and_then(|()| disk.sync_dir(&folder))?,
    }
    // The description goes first, so a crash leaves an unfinished snapshot and not a damaged one.
    match disk.unlink(&inside(&folder, FILE)) {
        Err(error) if error.is_not_found() => {}
        unlinked => unlinked?,
    }
    disk.sync_dir(&folder)?;
    remove_below(disk, &folder)?;
    drop(lock);
    disk.sync_dir(layout::SNAPSHOTS)?;
    Ok(true)
}

/// Removes the snapshots of dropped tables whose removal was interrupted.
pub fn finish_removals(disk: &dyn Disk) -> Result<(), DiskError> {
    for Snapshot { id, .. } in list(disk)? {
        if disk.exists(&inside(&id.folder(), REMOVED))? {
            remove(disk, id)?;
        }
    }
    Ok(())
}

/// Makes the empty folder of a snapshot, durably.
pub fn make_folder(disk: &dyn Disk, id: SnapshotId) -> Result<(), DiskError> {
    make_dir(disk, layout::SNAPSHOTS)?;
    make_dir(disk, &id.folder())?;
    ["", layout::SNAPSHOTS].into_iter().try_for_each(|directory| disk.sync_dir(directory))
}

/// Removes the links of a snapshot that was not finished, so that the shards can make them again.
pub fn remove_links(disk: &dyn Disk, id: SnapshotId) -> Result<(), DiskError> {
    let folder = id.folder();
    let mut made = disk.list(&folder)?.into_iter().filter(|name| layout::is_shard(name) || name == layout::COMMIT_LOG);
    made.try_for_each(|name| remove_below(disk, &inside(&folder, &name)))
}

fn remove_below(disk: &dyn Disk, directory: &str) -> Result<(), DiskError> {
    let mut names = disk.list(directory)?;
    names.sort_by_key(|name| name == REMOVED);
    for name in names {
        let path = inside(directory, &name);
        // A link is removed, and its target stays. Only a directory can be listed and not unlinked.
        match disk.unlink(&path) {
            Err(_) if disk.list(&path).is_ok() => remove_below(disk, &path)?,
            unlinked => unlinked?,
        }
    }
    disk.remove_dir(directory)
}

/// Completes a snapshot that has the tables of all shards: everything in it, names too, is durable when this returns.
pub fn seal(
    identity: &IdentityFile,
    id: SnapshotId,
    about: &SnapshotAbout,
    state_files: &[&str],
) -> Result<(), StorageError> {
    let (disk, folder) = (identity.disk(), id.folder());
    if disk.master_key_id().is_some() {
        kula_disk::encrypted::KeyFile::copy_to(&**disk, &folder).map_err(crate::identity::unreadable)?;
    }
    for name in state_files {
        match kula_disk::journal::link_or_copy(&**disk, name, &inside(&folder, name)) {
            // A node that waits for its first ring has none.
            Err(error) if error.is_not_found() => {}
            linked => linked?,
        }
    }
    let log_newest = CommitLog::create_empty(disk.clone(), &inside(&folder, layout::COMMIT_LOG))?;
    if about.table.is_none() {
        // Without an identity no node starts here: it would lack the other tables.
        identity.write_copy(&folder, log_newest)?;
    }
    sync_names(&**disk, &folder)?;
    Ok(atomic::write_atomic(&**disk, &inside(&folder, FILE), FORMAT, &encode(about))?)
}

/// Makes the names in a snapshot's folder durable, and those that lead to it.
fn sync_names(disk: &dyn Disk, folder: &str) -> Result<(), DiskError> {
    if planted(Mutant::SnapshotNotSynced) {
        return Ok(());
    }
    ["", layout::SNAPSHOTS, folder].into_iter().try_for_each(|directory| disk.sync_dir(directory))
}

/// Makes a directory unless it is there.
pub(crate) fn make_dir(disk: &dyn Disk, name: &str) -> Result<(), DiskError> {
    match disk.create_dir(name) {
        Err(DiskError::Exists { .. }) => Ok(()),
        made => made,
    }
}

fn inside(directory: &str, name: &str) -> String {
    if directory.is_empty() { name.to_owned() } else { format!("{directory}/{name}") }
}

fn encode(about: &SnapshotAbout) -> Vec<u8> {
    let SnapshotAbout { made, bytes, table } = about;
    let table = table.as_deref().unwrap_or_default();
    [&made.micros().to_le_bytes()[..], &bytes.to_le_bytes(), table.as_bytes()].concat()
}

/// Returns None if this version cannot read the payload.
fn decode(payload: &[u8]) -> Option<SnapshotAbout> {
    let mut fields = Cursor::new(payload);
    let made = Timestamp::from_micros(fields.i64().ok()?).ok()?;
    let bytes = fields.u64().ok()?;
    let table = str::from_utf8(fields.rest()).ok().filter(|table| table.len() <= limits::SNAPSHOT_TABLE_BYTES_MAX)?;
    Some(SnapshotAbout { made, bytes, table: (!table.is_empty()).then(|| table.to_owned()) })
}

impl SnapshotId {
    /// The folder with the SSTables of one shard, below the data directory.
    pub fn shard_folder(self, shard: u16) -> String {
        layout::shard_dir_in(&self.folder(), shard)
    }

    /// Below the data directory.
    pub fn folder(self) -> String {
        format!("{}/{self}", layout::SNAPSHOTS)
    }
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// The text is no snapshot's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a snapshot's id has eight hexadecimal digits")]
pub struct SnapshotIdError;

impl FromStr for SnapshotId {
    type Err = SnapshotIdError;

    fn from_str(text: &str) -> Result<Self, SnapshotIdError> {
        let id = u32::from_str_radix(text, 16).map(SnapshotId).map_err(|_| SnapshotIdError)?;
        if id.to_string() == text { Ok(id) } else { Err(SnapshotIdError) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn about(table: Option<&str>) -> SnapshotAbout {
        let made = Timestamp::from_micros(1_700_000_000_000_000).unwrap();
        SnapshotAbout { made, bytes: 5_000, table: table.map(str::to_owned) }
    }

    #[test]
    fn what_a_snapshot_says_about_itself_reads_back() {
        for table in [None, Some("shop.orders")] {
            assert_eq!(decode(&encode(&about(table))), Some(about(table)));
        }
        let hex: String = encode(&about(Some("a.b"))).iter().map(|byte| format!("{byte:02x}")).collect();
        insta::assert_snapshot!(hex, @"00401e18240a06008813000000000000612e62");
        for text in ["", "9F31C2D4", "+f31c2d4", "9f31c2d", "shard-001"] {
            assert!(text.parse::<SnapshotId>().is_err(), "{text}");
        }
        assert_eq!("0f31c2d4".parse(), Ok(SnapshotId(0x0f31_c2d4)));
    }

    proptest! {
        #[test]
        fn any_bytes_do_not_panic(payload in prop::collection::vec(any::<u8>(), 0..300)) {
            prop_assert!(decode(&payload).is_none_or(|about| encode(&about) == payload));
        }
    }
}
