//! The protocol, as `async` functions that await nothing but their `Host`.
//!
//! | file | decides |
//! |---|---|
//! | `rules`, `electorate` | what an acceptor takes, and which answers are a quorum |
//! | `acceptor`, `form` | the order of a partition's messages, and what is stored before each answer |
//! | `proposer`, `batch`, `evaluate` | which requests share a round, the phases that it takes, and its mutation |
//! | `round`, `rows` | one phase: its answers, and their rows |
//! | `sweep` | which registers are decided anew for a seal, a move or a member that has lost votes |

pub mod acceptor;
mod batch;
mod budget;
mod contested;
pub mod electorate;
mod evaluate;
pub mod form;
pub mod host;
pub mod proposer;
mod round;
pub mod rows;
pub mod rules;
pub mod sweep;
