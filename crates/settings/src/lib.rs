//! The settings that operators change while nodes run (`docs/operate/incidents.md`).
//!
//! The changes are a value that merges, as the schema and the roles do. So a command needs no majority, and a member that
//! was away learns it from any other.

mod actor;
mod changes;
mod command;
mod error;
pub mod form;
pub mod limits;
#[cfg(test)]
mod tests;

pub use actor::{Spawn, spawn};
pub use changes::{Changes, InForce, Scope};
pub use command::{Edits, Settings, Spread};
pub use error::SettingsError;

/// The node's knowledge of its settings.
pub trait Tuner: Send + Sync {
    /// The current name of a key that can be changed, and the value as `kula config show` prints it.
    fn check(&self, key: &str, value: Option<&str>) -> Result<(String, Option<String>), SettingsError>;

    /// Puts a value in force; None for that of the node's start. The value has passed `check`.
    fn apply(&self, key: &str, value: Option<&str>);

    /// Whether nodes are meant to differ in this setting, as they do in their names.
    fn is_individual(&self, key: &str) -> bool;
}
