//! The parts of a key-value client's write.

use crate::plan::Operation;
use kula_kv::Change;
use kula_types::{PartitionKey, TableId};
use std::time::Duration;

/// A client's write. A retry changes only the machine of its operation.
#[derive(Clone)]
pub struct ClientWrite<'a> {
    pub operation: Operation,
    pub table: &'a str,
    pub key: PartitionKey,
    pub id: TableId,
    pub change: Change,
    pub context: Option<String>,
    pub ttl: Option<Duration>,
}

/// A write that can be kept and repeated.
pub type RetryableWrite = ClientWrite<'static>;

impl<'a> ClientWrite<'a> {
    /// A write without a context and without a lifetime.
    pub fn plain(operation: &Operation, table: &'a str, id: TableId, key: PartitionKey, change: Change) -> Self {
        ClientWrite { operation: operation.clone(), table, key, id, change, context: None, ttl: None }
    }
}
