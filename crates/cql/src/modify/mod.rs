//! `INSERT`, `UPDATE`, `DELETE` and `BATCH`.
//!
//! `prepare` checks a statement against its table and makes a plan, which borrows nothing. For each request
//! `Plan::writes` makes the changes of each partition from it, which the coordinator carries out: all changes of one
//! partition are one mutation. Everything here is pure.
//!
//! A few operations of lists name elements by position or value, and so need the list as it is. `Plan::lists` says which
//! lists are to be read before.

mod assignment;
mod changed_list;
mod comparison;
mod indexed;
mod keys;
mod list_ends;
mod merging;
mod plan;
mod prepare;
mod scales;
#[cfg(test)]
mod tests;
mod transaction;

pub use merging::MergingWrite;
pub use plan::{ListOf, Lists, PartitionWrite, Plan, Writes};
pub use prepare::{prepare, prepare_batch};
pub use transaction::Transaction;
