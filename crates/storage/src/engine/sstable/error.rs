//! Errors of SSTables. Tables are immutable, so no error changes state. Damaged data is never returned.

use super::name::{Component, FileId};
use kula_disk::{DiskError, Operation};
pub use kula_types::TokenSpan;
use kula_types::Truncated;

/// Errors of reading or writing an SSTable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SstableError {
    /// The bytes differ from those that were written. The table's data for `tokens` is *unknown*, not absent; other
    /// tokens can still be read. `block` is the offset in the component's file.
    #[error("{component} of sstable {file} is damaged at byte {block} ({why}); its tokens {tokens} are unknown")]
    Damaged { file: FileId, component: Component, block: u64, tokens: TokenSpan, why: DamageKind },
    /// A later version of Kula wrote this table. Nothing is damaged.
    #[error("sstable {file} has format version {version}, this program reads up to {}", super::FORMAT_VERSION)]
    TooNew { file: FileId, version: u16 },
    /// A row or a partition's header exceeds `ENTRY_BYTES_MAX`. The table was not written.
    #[error("one entry of {bytes} bytes is more than an sstable holds")]
    EntryTooLarge { bytes: usize },
    /// The device has to be read, and the caller does not wait for it. Read again where it may take time.
    #[error("a block has to be read from the device")]
    WouldWait,
    /// The node has no memory for a large block now. Nothing is damaged.
    #[error(transparent)]
    NoMemory(kula_types::Overload),
    /// The disk failed. After a failed write or sync the table does not exist, and its files must be deleted.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// The kind of damage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DamageKind {
    #[error("the checksum does not match")]
    Checksum,
    #[error("the disk cannot read it")]
    Unreadable,
    #[error("the file has {actual} bytes instead of {expected}")]
    FileLength { expected: u64, actual: u64 },
    #[error("the file is missing")]
    Missing,
    #[error("not a file of an sstable")]
    Magic,
    #[error("the file belongs to another sstable, generation or component")]
    Misplaced,
    #[error("a length runs past the end")]
    Truncated,
    #[error("bytes are left over")]
    LeftOver,
    #[error("a varint has another form than the shortest")]
    Varint,
    #[error("{plain} bytes claimed from {stored}")]
    Bomb { stored: u64, plain: u64 },
    #[error("unknown codec or flags")]
    Unsupported,
    #[error("decompression failed")]
    Decompression,
    #[error("positions are not in ascending order")]
    Order,
    #[error("fields contradict one another")]
    Contradiction,
    #[error("a row or partition header does not decode")]
    Entry,
}

impl From<Truncated> for DamageKind {
    fn from(Truncated: Truncated) -> Self {
        DamageKind::Truncated
    }
}

impl SstableError {
    /// Whether a file is not what was written, or the disk cannot read it any more.
    pub fn is_damage(&self) -> bool {
        match self {
            SstableError::Damaged { .. } => true,
            SstableError::Disk(error) => error.is_unreadable(),
            SstableError::TooNew { .. }
            | SstableError::EntryTooLarge { .. }
            | SstableError::WouldWait
            | SstableError::NoMemory(_) => false,
        }
    }

    /// The damage of a file that was written again, so that no token is unknown.
    pub fn mended(&self) -> String {
        match self {
            SstableError::Damaged { file, component, block, tokens: _, why } => {
                format!("{component} of sstable {file} was damaged at byte {block} ({why})")
            }
            error => error.to_string(),
        }
    }

    /// The table whose bytes are damaged.
    pub fn damaged_file(&self) -> Option<FileId> {
        match self {
            SstableError::Damaged { file, .. } => Some(*file),
            SstableError::Disk(DiskError::Io { operation: Operation::Read, name, .. }) => {
                let (_, name) = name.rsplit_once('/').unwrap_or(("", name));
                Component::parse_file_name(name).map(|(file, _)| file)
            }
            SstableError::Disk(_)
            | SstableError::TooNew { .. }
            | SstableError::EntryTooLarge { .. }
            | SstableError::WouldWait
            | SstableError::NoMemory(_) => None,
        }
    }
}
