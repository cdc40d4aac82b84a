//! Values that merge by themselves: counter, set, flag, map and cart (`docs/mechanism/types.md`; Shapiro et al., "A
//! comprehensive study of Convergent and Commutative Replicated Data Types", 2011).
//!
//! Each element is a row with one cell, and each operation a delta of dots, so the types need nothing of their own in
//! storage, repair or streaming. [`apply`] and [`fold`] are pure `async` functions over [`Cluster`]; [`Crdts`] connects them
//! with a node's coordinators.

mod actor;
mod apply;
mod cluster;
mod context;
mod error;
mod fold;
mod handle;
pub mod limits;
mod mint;
mod operation;
mod path;
mod subtotal;
mod together;
mod value;
mod watermark;

pub use actor::{Spawn, spawn};
pub use apply::{Request, Written, apply};
pub use cluster::{CellAt, Cluster, Target};
pub use context::Context;
pub use error::CrdtError;
pub use fold::{FoldOutcome, fold};
pub use handle::{Crdts, Listed, Listing, Options, PageQuery, ValueAnswer};
pub use mint::Minter;
pub use operation::Operation;
pub use value::{Page, entries, page, selection, value};
