//! Snapshots of dropped and truncated tables (`docs/mechanism/backup.md`, "Dropped and truncated tables").
//!
//! A node records a drop before it stores the schema (`folder`), and its shards spare the files until they are linked
//! (`keeper`). For a restore the snapshots of all members count as one backup (`members`).

mod actor;
mod batches;
mod folder;
mod keeper;
pub(crate) mod members;
pub(crate) mod retention;

pub(crate) use actor::{Kept, Serve, spawn};
pub(crate) use members::Members;
