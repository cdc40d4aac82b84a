//! Answers the requests of CQL clients (`docs/mechanism/cql.md`): finds or makes the plan of a statement, has the
//! coordinators or the operator carry it out, and tells the outcome in Cassandra's terms. No decision about data.
//!
//! Each request is a task on the thread of its connection (`request`). `actor` does what belongs to no request: events
//! for drivers, and logged batches that another coordinator did not finish.

mod actor;
mod admission;
mod arbiter;
mod caller;
mod client_clock;
mod clients;
mod cluster;
mod conditional;
mod connecting;
mod connection;
mod data_use;
mod failure;
mod guard;
pub mod limits;
mod log_slots;
mod lookups;
mod metrics;
mod missed;
mod names;
mod paging;
mod prepared;
mod queries;
mod request;
mod running;
mod shared;
mod statement;
mod stored;
mod timing;
mod topology;
mod trace;
mod unfinished;
mod virtual_tables;
mod write;

pub use actor::{ClusterActor, Handles, Spawn, spawn};
pub use caller::BEFORE_ADVICE;
pub use shared::Parts;
