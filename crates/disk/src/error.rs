//! Errors of disk calls, one variant for each thing that a caller can do about it.

use rustix::io::Errno;
use std::fmt;

/// The call that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    Create,
    Open,
    Read,
    Write,
    SetLength,
    Allocate,
    Length,
    SyncData,
    SyncAll,
    SyncDir,
    Rename,
    Exchange,
    Link,
    Unlink,
    CreateDir,
    RemoveDir,
    List,
    Exists,
    Space,
    Lock,
    Salt,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Operation::Create => "create",
            Operation::Open => "open",
            Operation::Read => "read",
            Operation::Write => "write",
            Operation::SetLength => "set the length of",
            Operation::Allocate => "allocate",
            Operation::Length => "measure",
            Operation::SyncData | Operation::SyncAll => "sync",
            Operation::SyncDir => "sync the directory",
            Operation::Rename => "rename",
            Operation::Exchange => "exchange the name of",
            Operation::Link => "link",
            Operation::Unlink => "unlink",
            Operation::CreateDir => "create the directory",
            Operation::RemoveDir => "remove the directory",
            Operation::List => "list",
            Operation::Exists => "look for",
            Operation::Space => "count the free bytes of",
            Operation::Lock => "lock",
            Operation::Salt => "draw a salt for",
        })
    }
}

/// A failed disk call. After `Full` and `Io` any part of the call may have happened; after the other errors nothing has
/// changed. Can be cloned, so that one failure answers many requests.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    #[error("cannot {operation} `{name}`: it does not exist")]
    NotFound { operation: Operation, name: String },
    /// A file stands in the place of a directory, such as the root of a tree, or above it.
    #[error("cannot {operation} `{name}`: it is a file or below one, not a directory")]
    NotADirectory { operation: Operation, name: String },
    #[error("cannot {operation} `{name}`: it exists already")]
    Exists { operation: Operation, name: String },
    /// ENOSPC or EDQUOT. Space may come back; the call may then be tried again.
    #[error("cannot {operation} `{name}`: no space left (errno {errno})")]
    Full { operation: Operation, name: String, errno: i32 },
    /// EMFILE or ENFILE: the process or the machine has as many files open as it may. Nothing was done; the call may be
    /// tried again.
    #[error("cannot {operation} `{name}`: too many open files (errno {errno})")]
    TooManyFiles { operation: Operation, name: String, errno: i32 },
    /// The file system does not have the call. Nothing was done.
    #[error("this file system cannot {operation} a file")]
    Unsupported { operation: Operation },
    #[error("`{name}` is locked by another process")]
    Locked { name: String },
    #[error("`{name}` is not a name below this root")]
    InvalidName { name: String },
    #[error("`{name}` ends too early: wanted {wanted_bytes} bytes at {offset}, there were {read_bytes}")]
    UnexpectedEnd { name: String, offset: u64, wanted_bytes: usize, read_bytes: usize },
    /// Anything else the system said. A failed write or sync is never tried again on the same file.
    #[error("cannot {operation} `{name}`: {} (errno {errno})", cause(*errno))]
    Io { operation: Operation, name: String, errno: i32 },
}

/// A fault that a person can mend is not called an I/O error.
fn cause(errno: i32) -> &'static str {
    match Errno::from_raw_os_error(errno) {
        Errno::ACCESS | Errno::PERM => "permission denied",
        Errno::ROFS => "the file system is read-only",
        _ => "I/O error",
    }
}

impl DiskError {
    /// No file may be opened, as the caller found out by itself.
    pub fn too_many_files(operation: Operation, name: &str) -> DiskError {
        DiskError::TooManyFiles { operation, name: name.to_owned(), errno: rustix::io::Errno::MFILE.raw_os_error() }
    }

    /// Whether the disk has no space: writes must be refused, and reads can go on.
    pub fn is_full(&self) -> bool {
        matches!(self, DiskError::Full { .. })
    }

    /// Whether the call may succeed later and the disk is healthy.
    pub fn is_temporary(&self) -> bool {
        matches!(self, DiskError::Full { .. } | DiskError::TooManyFiles { .. })
    }

    /// Whether the device cannot give the bytes back: they are as good as damaged, and others can still be read.
    pub fn is_unreadable(&self) -> bool {
        matches!(self, DiskError::Io { operation: Operation::Read, .. })
    }

    pub fn is_not_found(&self) -> bool {
        matches!(self, DiskError::NotFound { .. })
    }
}
