//! Restarts the outdated pods of a StatefulSet whose update strategy is `OnDelete` (`docs/operate/restarts.md`).
//!
//! `kula rollout` runs this in a pod of its own, because it must work while no node can start.

mod machine;
mod statefulset;
#[cfg(test)]
mod tests;

pub use machine::{Answer, Machine, Pod, Pods, State, Step};
pub use statefulset::StatefulSet;
