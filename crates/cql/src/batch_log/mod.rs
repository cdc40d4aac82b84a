//! Logged batches over several partitions, which happen whole or not at all (`docs/mechanism/batch.md`).
//!
//! The log is a simple last-writer-wins table: a key for each slot, and the record of the batch that uses it as the value.
//! This module decides the order of the writes; how a write reaches its owners is up to a `Cluster`.

mod run;
mod slots;
#[cfg(test)]
mod tests;

pub use kula_coordinator::batch_record::{Record, RecordError, RecordedWrite};
pub use run::{BatchError, Cluster, Durability, Fixed, carry_out, carry_out_again, clear_leftover, is_old, record_in};
pub use slots::{Leftover, Slot, Slots};
