//! Keys with one value each, on top of partitions: the part that all front ends share.
//!
//! A request names a table, a value and the text of a context. On the front end's own thread it becomes a coordinator's
//! change or read of one partition. The coordinator's answer becomes the values of the key, and the context for the
//! next write. This crate has no actor and decides nothing about replicas.

pub mod cells;
mod conditional;
pub mod context;
pub mod envelope;
mod error;
mod handle;
mod history;
pub mod limits;
mod messages;
mod present;
pub mod row;
pub mod scales;
mod translate;
mod version;

pub use conditional::{ConditionalWrite, SerialAnswer, SerialRequest, Versions};
pub use error::KvError;
pub use handle::KeyValues;
pub use history::{Coordinators, History, Replaced, Version, history};
pub use kula_paxos::{Phase, Serial};
pub use messages::{
    AskHistory, Change, Found, HistoryAnswer, Read, ReadAnswer, Scan, ScanAnswer, ScanEntry, Sibling, Target, Value,
    Write, WriteAnswer,
};
pub use present::{PresentError, Presented, present, present_key};
pub use translate::Translator;
