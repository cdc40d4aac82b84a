//! Recent requests by table, key and statement, so that an operator finds the one that hurts (`docs/operate/hot-partitions.md`).

mod hot_keys;
pub mod limits;
mod statements;
mod tables;
#[cfg(test)]
mod tests;
mod timings;
mod window;

pub use hot_keys::{HotKey, HotKeys};
pub use statements::{MostTombstones, StatementMeter};
pub use tables::{Access, ReadCosts, Requests, TableMeter, TableMeters, Tables};
pub use timings::Timings;
pub use window::Recent;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The meters of one node.
#[derive(Default)]
pub struct Usage {
    pub tables: Tables,
    pub statements: StatementMeter,
}

/// A panic leaves figures a little wrong at worst.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
