//! The data model: cells, rows and partitions with their join (`docs/mechanism/cell.md` is normative).
//!
//! All stored state is a join-semilattice: a cell is `L × F × C` (last-writer-wins register, floor, dots). Counters and sets
//! are dots too (`entry`). A put, a hint, a repair, a memtable insert, a replay, a compaction and a read over several
//! tables all are the same operation, `Join::join`, so duplicates, retries and reordering are harmless. The crate is
//! pure; only `view` decides what a reader sees.

mod cell;
mod chains;
pub mod codec;
mod column_set;
mod columns;
mod compact;
pub mod context;
mod digest;
mod dots;
mod encoded;
pub mod entry;
mod extent;
mod future;
mod heap;
pub mod idempotency;
mod join;
mod lacking;
pub mod limits;
mod loss;
mod mutation;
mod named_cells;
mod outrank;
mod page;
mod part;
mod partition;
mod ranges;
mod register;
mod restored;
mod row;
mod rows;
mod seal;
mod seen;
mod slice;
mod slices;
mod sorted_map;
mod tally;
mod view;
mod weight;

pub use cell::{Cell, CellId, NewSibling};
pub use chains::Chains;
pub use codec::DecodeError;
pub use column_set::ColumnSet;
pub use context::{Context, ContextError, ContextKey};
pub use digest::{Digest, RowDigest, RowDigests};
pub use dots::{Dots, Live, OpId};
pub use encoded::{EncodedRow, EncodedRows, PackedRows, PartValue, PlainRow, RowPart, RowsBuilder, Slot};
pub use extent::Extent;
pub use join::Join;
pub use loss::{Basis, Finding, LossKind, LostWrite};
pub use mutation::Mutation;
pub use named_cells::{CellRange, Columns, NamedCells};
pub use page::{SliceLimit, SlicePage};
pub use partition::Partition;
pub use ranges::RangeFloors;
pub use register::{Absent, Body, Lww};
pub use restored::{RestoredGroup, RestoredId};
pub use row::Row;
pub use seen::{Run, Seen};
pub use slice::Slice;
pub use slices::Slices;
pub use sorted_map::SortedMap;
pub use tally::{Tally, UnreadableEntry};
pub use view::{CellView, PartitionView, RowView, SiblingView};
pub use weight::Weight;
