//! The archive: a cluster's writes in a store of backups, from which a restore goes on to a chosen time
//! (`docs/mechanism/archive.md`).
//!
//! A node serves the writes (`source`), and the follower cuts them into chunks (`writer`). The chunks' names alone say which
//! times can be restored (`index`, `division`). A restore reads the chunks after its backup (`replay`), and sorts their writes into
//! SSTables (`sort`), which it joins with those of the backup.
//!
#![doc = include_str!("../../../../docs/format/archive.md")]

mod alternatives;
mod bases;
mod batches;
mod chunk;
mod division;
mod history;
mod index;
mod late_records;
mod name;
mod objects;
mod replay;
mod restore_ends;
mod route;
mod salvage;
mod sort;
mod source;
mod untouched;
mod writer;

pub use alternatives::{Alternatives, Goal};
pub use division::ArchivePart;
pub use history::{KeyChange, KeyHistory, KeyQuery};
pub use index::{Archive, Ending, Interval};
pub(crate) use index::{Base, Unneeded};
pub(crate) use name::CHUNKS;
pub use name::{Anchor, Cut, shown_time};
pub use objects::Verified;
pub(crate) use replay::Replay;
pub use route::Bridge;
pub(crate) use sort::{Sorted, Sorter, remove_scratch};
pub(crate) use source::Gauges;
pub use source::{ArchiveSource, Batch, Frame};
pub use writer::{Chunker, Resume, Stored, Unstored, Uploader};
#[cfg(test)]
pub(crate) use {
    chunk::{Catalog, put_field},
    name::ChunkName,
    source::BatchHead,
};
