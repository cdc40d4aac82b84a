//! SSTables: immutable sorted tables on disk (Bigtable §5.3; Dynamo leaves the local store open, §4.9).
//!
#![doc = include_str!("../../../../../docs/format/sstable.md")]
//!
//! # In this module
//! `writer` writes a table, `reader` finds a partition or a slice of one, `scan` reads in order, `verify` checks every
//! byte, `rebuild` restores a damaged table, `unlisted` inspects a table that no manifest lists.
//! `stored` reads bytes for another node; there `arriving` reads them, or `copy` writes them as they are.
//! `frame` checks the checksums and `codec` unpacks; `block`, `index`, `filter`, `compression_info` and `statistics` are
//! the contents of frames; `text` has the two files of plain text; `position` defines the order, and `ranges` puts range
//! deletes among the rows. Ids and generations are arguments: nothing in here uses a clock or random numbers.

mod arriving;
mod block;
mod cache;
mod codec;
mod component;
mod compression_info;
mod copy;
mod dense;
mod entries;
mod error;
mod fetch;
mod filter;
mod frame;
mod index;
mod large;
pub mod limits;
mod meter;
mod name;
mod narrow;
mod one_file;
mod outline;
mod paged_filter;
mod partitions;
mod position;
mod ranges;
mod reader;
mod rebuild;
mod sample;
mod scan;
mod seeking;
mod sequence;
mod slots;
mod statistics;
mod stored;
mod text;
mod unlisted;
mod varint;
mod verify;
mod walk;
mod writer;

pub(super) use arriving::{ArrivingSegments, NextSegment};
pub use cache::{BlockCache, CacheStatistics, Caching};
pub use copy::SstableCopy;
pub(super) use entries::EntryBlock;
pub use error::{DamageKind, SstableError, TokenSpan};
pub use fetch::Fetched;
pub use frame::FORMAT_VERSION;
pub use kula_types::Compression;
pub use large::BlockTerms;
pub(crate) use meter::Meter;
pub use name::{Component, FileId};
pub use one_file::ComponentFiles;
pub(super) use ranges::Taken;
pub use reader::Sstable;
pub use rebuild::{Rebuild, Rebuilt};
pub use sample::Sample;
pub(super) use scan::Glance;
pub use scan::{Scan, ScanLimits};
pub use statistics::{
    ClusteringSpan, ComponentDigest, Contents, Format, LogSpan, PartitionSizes, SstableMeta, Statistics, TimestampSpan,
};
pub(super) use stored::ClosedComponents;
pub(super) use unlisted::{SET_ASIDE, ceiling_of_set_aside};
pub use unlisted::{Unlisted, unlisted};
pub use verify::{FileCheck, probe};
pub use writer::{SstableWriter, WriteOptions, remove};

#[cfg(test)]
mod tests;
