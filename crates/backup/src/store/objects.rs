//! The contract of every kind of store. `tests/contract.rs` checks it for each.
//!
//! - A call is one attempt. It blocks, and may never return: `limit` bounds it, and `retry` repeats it.
//! - An object appears whole or not at all, and is durable when `put` returns.
//! - A read or a list that begins after a `put` or a `delete` has returned sees its effect.
//! - Every call may be repeated, also after an attempt whose outcome is unknown.
//! - A missing object is an answer. An error says what the caller can do: `Silent` may pass, `Denied`, `Full` and
//!   `NotFound` (the store itself) need an operator, and `Archived` concerns one object. So does `Damaged`, which a
//!   store gives only for bytes that it cannot read at all. Checksums show all other damage.

use crate::BackupError;
use bytes::Bytes;
use std::ops::Range;

pub(crate) trait Objects: Send + Sync {
    /// Fewer bytes than asked for if the object ends earlier; None if it does not exist.
    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Vec<u8>>, BackupError>;
    /// The object's length; None if it does not exist.
    fn size(&self, name: &str) -> Result<Option<u64>, BackupError>;
    fn put(&self, name: &str, bytes: &Bytes, existing: Existing) -> Result<(), BackupError>;
    /// The page of a directory that begins at `from`, which is `next` of the page before. A missing directory is empty.
    fn list(&self, directory: &str, from: Option<String>) -> Result<Page, BackupError>;
    /// Succeeds also if the object does not exist.
    fn delete(&self, name: &str) -> Result<(), BackupError>;
}

/// The effect of a put on an object of the same name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Existing {
    /// Some servers ignore this wish, so a caller that depends on it reads the object back.
    Kept,
    Replaced,
}

#[derive(Default)]
pub(crate) struct Page {
    pub objects: Vec<Listed>,
    pub next: Option<String>,
}

pub(crate) struct Listed {
    /// The name without the directory.
    pub name: String,
    pub bytes: u64,
}
