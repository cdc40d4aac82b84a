//! Models of the seal (`docs/mechanism/seal.md`), and a breadth-first search of all their states.
//!
//! Each model has a `World`, and an `Action` for all that can happen to it. An action returns `None` where it cannot happen.
//! Each step and each rule of the protocol is a `Rule`, which a search can take away to show what the rule prevents.
//!
//! [`ranges`] checks the round of one range, and [`horizons`] how ranges share epochs. [`epochs`] builds on these results and
//! checks tables whose timestamps come from clients. [`restore`] checks the restore of a table that already has a seal.
//! [`batches`] and [`guests`] check the writes that an absent node keeps out of a round's sight, and [`sstables`] data that
//! moves as files. [`short`] has a replica that is wrong without knowing it.
//!
//! The models share no code with the store. They check the design; the simulation checks the code.

pub mod batches;
mod cell;
pub mod epochs;
pub mod guests;
pub mod horizons;
mod invariants;
mod node;
pub mod ranges;
pub mod restore;
mod search;
mod setup;
pub mod short;
pub mod sstables;

pub use invariants::Violation;
pub use node::NodeId;
pub use search::{Counterexample, Outcome};
