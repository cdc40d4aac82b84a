//! Tests of crates whose actors are wired as in a node, in one process.
//!
//! The tests live here and not in those crates, because an edit there would otherwise rebuild the whole node before the
//! crate's own tests could run.

mod catalog;
mod catalog_alone;
mod coordinator;
mod coordinator_alone;
mod handoff;
mod http;
#[path = "../../../transport/tests/nodes/stepped.rs"]
mod stepped;
