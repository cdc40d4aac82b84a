//! The identity of a binary. Its commit arrives at run time, so that a new commit does not rebuild this crate.

use kula_placement::form::FORMAT_NEWEST;
use serde::Serialize;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Build {
    pub version: &'static str,
    pub commit: &'static str,
    /// The newest cluster format that the binary knows. A cluster writes an older one until its upgrade is finalized.
    pub format_newest: u8,
}

impl Build {
    pub const fn of_commit(commit: &'static str) -> Self {
        Build { version: env!("CARGO_PKG_VERSION"), commit, format_newest: FORMAT_NEWEST }
    }
}

impl Default for Build {
    fn default() -> Self {
        Build::of_commit("unknown")
    }
}

impl fmt::Display for Build {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(to, "{} (commit {}, cluster format {})", self.version, self.commit, self.format_newest)
    }
}
