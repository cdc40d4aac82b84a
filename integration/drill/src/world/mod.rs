//! The real side: processes, ports and files. Nothing here knows the model's rows.

pub mod cluster;
pub mod command;
pub mod definitions;
pub mod node;
pub mod requests;
pub mod sandbox;
pub mod store;

use crate::failure::{Outcome, stuck};
use std::time::{Duration, Instant};

/// The bound of every wait. It only ends a seed that hangs, and says nothing about speed.
pub const HANG: Duration = Duration::from_secs(120);

/// Repeats an attempt until it gives a value. Its last complaint explains a wait that runs out.
pub fn wait_for<T>(what: &str, attempt: impl FnMut() -> Result<T, String>) -> Outcome<T> {
    wait_within(HANG, what, attempt)
}

pub fn wait_within<T>(bound: Duration, what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> Outcome<T> {
    let began = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return Ok(value),
            Err(why) if began.elapsed() > bound => return stuck(format!("waited in vain for {what}: {why}")),
            Err(_) => pause(began),
        }
    }
}

/// The pause between two polls. It grows with the wait, so that long waits leave the processors to other seeds.
pub fn pause(began: Instant) {
    std::thread::sleep((began.elapsed() / 4).clamp(Duration::from_millis(20), Duration::from_millis(500)));
}

/// The answer of an attempt that waits for a condition.
pub fn require(condition: bool, otherwise: impl ToString) -> Result<(), String> {
    if condition { Ok(()) } else { Err(otherwise.to_string()) }
}

/// The elements of a JSON array; none for any other value.
pub fn items(array: &serde_json::Value) -> impl Iterator<Item = &serde_json::Value> {
    array.as_array().into_iter().flatten()
}

pub fn text(string: &serde_json::Value) -> String {
    string.as_str().unwrap_or_default().to_owned()
}
