//! Lists a data directory, and tells the node's files from those that others have put there.

use super::{
    ConvertError, LOCK, LOST_AND_FOUND, OnDisk, STAGING, mark,
    volume::{Attributes, Kind, Volume},
};
use crate::StartError;
use kula_disk::{Access, Disk, DiskError};
use kula_storage::SnapshotId;
use std::path::Path;

/// The folder of the audit files, unless a setting names another.
const AUDIT: &str = "audit";
const SNAPSHOTS: &str = "snapshots";
/// The folders that a node makes in the root, beside those of its shards.
const FOLDERS: [&str; 8] = [AUDIT, "changes", "changes-bulk", "commitlog", "deleted", "hints", "replay", SNAPSHOTS];

pub(super) struct Entry {
    pub name: String,
    pub attributes: Attributes,
    /// Whether the file is meant to be read without a key.
    pub is_plain: bool,
}

#[derive(Default)]
pub(super) struct Survey {
    /// The node's files and folders, each after its parent.
    pub entries: Vec<Entry>,
    /// The names that are not the node's.
    pub left: Vec<String>,
}

pub(super) fn inside(folder: &str, name: &str) -> String {
    if folder.is_empty() { name.into() } else { format!("{folder}/{name}") }
}

impl Survey {
    pub fn of(volume: &dyn Volume, foreign: &[String]) -> Result<Survey, StartError> {
        let (disk, mut survey) = (&**volume.disk(), Survey::default());
        let device = volume.describe("").on_disk()?.device;
        let mut folders = vec![(String::new(), false)];
        while let Some((folder, is_in_audit)) = folders.pop() {
            for part in disk.list(&folder).on_disk()? {
                let name = inside(&folder, &part);
                if [LOCK, STAGING, LOST_AND_FOUND].contains(&&*name) || name.starts_with(mark::FILE) {
                    continue;
                }
                let attributes = volume.describe(&name).on_disk()?;
                // Files of an overlay can have another device than their folder.
                let is_elsewhere =
                    attributes.kind == Kind::Other || (attributes.kind == Kind::Folder && attributes.device != device);
                let is_plain = is_in_audit || part == AUDIT;
                let is_unknown = is_unknown(&folder, &part, attributes.kind);
                if foreign.iter().any(|path| *path == name || (is_unknown && Path::new(path).starts_with(&name)))
                    || (is_elsewhere && is_plain)
                    || is_foreign(disk, &name, &attributes).on_disk()?
                {
                    survey.left.push(name);
                } else if is_elsewhere {
                    return Err(ConvertError::Elsewhere { name }.into());
                } else if is_unknown {
                    return Err(ConvertError::Unknown { name }.into());
                } else {
                    folders.extend((attributes.kind == Kind::Folder).then(|| (name.clone(), is_plain)));
                    survey.entries.push(Entry { name, attributes, is_plain });
                }
            }
        }
        Ok(survey)
    }

    /// The lock files of snapshots.
    pub fn locks(&self) -> impl Iterator<Item = &str> {
        let names = self.entries.iter().map(|entry| entry.name.as_str());
        names.filter(|name| name.rsplit_once('/').is_some_and(|(_, last)| last == LOCK))
    }

    /// Removes the node's files, and the folders that have no others.
    pub fn remove_all(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        for Entry { name, attributes, .. } in self.entries.iter().rev() {
            if attributes.kind != Kind::Folder {
                disk.unlink(name)?;
            } else if disk.list(name)?.is_empty() {
                disk.remove_dir(name)?;
            } else {
                disk.sync_dir(name)?;
            }
        }
        disk.sync_dir("")
    }
}

/// Whether this is a folder of the root, or a name among the snapshots, that no node is known to make. Such a name is
/// refused and not left out, because a node's folder that `FOLDERS` lacks would otherwise be lost.
fn is_unknown(folder: &str, part: &str, kind: Kind) -> bool {
    match folder {
        "" => {
            let is_shard = part.strip_prefix("shard-").is_some_and(|number| number.parse::<u16>().is_ok());
            kind == Kind::Folder && !is_shard && !FOLDERS.contains(&part)
        }
        SNAPSHOTS => part.parse::<SnapshotId>().is_err(),
        _ => false,
    }
}

/// Whether no node can have made this: a name that a disk refuses, a hidden name or a folder of certificates in the root, or
/// a file there that is no state file. A damaged state file and a spare lack the magic, so their names count too.
fn is_foreign(disk: &dyn Disk, name: &str, attributes: &Attributes) -> Result<bool, DiskError> {
    if name.starts_with('.') || matches!(disk.exists(name), Err(DiskError::InvalidName { .. })) {
        return Ok(true);
    }
    let is_state = name.starts_with("identity") || name.starts_with("ring.") || name.contains(".state");
    if name.contains('/') || is_state {
        return Ok(false);
    }
    match attributes.kind {
        Kind::Folder => disk.exists(&inside(name, "ca.crt")),
        Kind::File if attributes.bytes > 0 => {
            let mut magic = [0; 5];
            disk.open(name, Access::Read)?.read_at(&mut magic, 0)?;
            // A file of variables begins with KULA_.
            Ok(!magic.starts_with(b"KULA") || magic.ends_with(b"_"))
        }
        Kind::File | Kind::Other => Ok(false),
    }
}
