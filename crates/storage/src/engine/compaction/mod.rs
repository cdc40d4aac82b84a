//! Compaction: merges a shard's SSTables, so that a read has few of them to ask and the space of overwritten data is
//! freed.
//!
//! `plan` chooses the SSTables, `relief` does so on a nearly full disk, and `run` for an operator's command. `merge`
//! writes the output in pieces. Any mix of old and new SSTables joins to the same data, so each piece can take effect
//! alone and a crash loses only the unfinished piece. A merge drops only what `docs/mechanism/cell.md` allows at any
//! time, and what `purge` allows under a seal.

mod extra;
#[cfg(test)]
mod large_model;
mod merge;
#[cfg(test)]
mod model;
mod neighbours;
mod piece_end;
mod plan;
mod purge;
mod relief;
mod run;
#[cfg(test)]
mod years;

pub use extra::{MergeSpace, MergeSpaceShare};
pub use merge::{Merge, MergeError, MergeInput, PartlyMerged, Piece};
pub use neighbours::Lifetime;
pub(in crate::engine) use piece_end::ends_between;
pub(in crate::engine) use plan::overlap_max;
pub use plan::{Candidate, MergeBounds, Plan, SmallRule, plan, plans};
pub use purge::{Purge, PurgePlan, has_new_garbage, plan_purge};
pub use relief::plan_relief;
pub use run::{RunStep, plan_run};
