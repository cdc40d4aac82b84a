//! The file that marks a node whose promises or votes may be lost (`docs/format/votes.md`). Only its existence counts.

use kula_disk::{
    Disk, DiskError,
    atomic::{self, Format},
};

const FILE: &str = "lost-votes.state";
const FORMAT: Format = Format { magic: *b"KulaVote", version: 1 };

/// The mark must be durable before anything is given up, or a crash would leave a directory that looks whole.
pub fn mark(disk: &dyn Disk) -> Result<(), DiskError> {
    atomic::write_atomic(disk, FILE, FORMAT, b"")
}

/// A disk that cannot tell counts as marked, which costs only a needless catch-up.
pub(crate) fn is_marked(disk: &dyn Disk) -> bool {
    disk.exists(FILE).unwrap_or(true)
}

pub(crate) fn clear(disk: &dyn Disk) -> Result<(), DiskError> {
    disk.unlink(FILE)?;
    disk.sync_dir("")
}
