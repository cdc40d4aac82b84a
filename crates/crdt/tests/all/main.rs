//! The types on three replicas in memory, whose messages a seed delays, repeats and loses.

#![allow(clippy::unwrap_used, reason = "a test")]

mod age;
mod exactness;
mod late_retries;
mod laws;
mod replicas;
mod stories;
