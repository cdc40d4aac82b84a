//! The version, the commit and the newest cluster format of this binary.

use kula_operator::Build;
use std::sync::LazyLock;

/// The abbreviated commit that `build.rs` found, or `unknown`.
pub const COMMIT: &str = env!("BUILT_FROM_COMMIT");

/// The text of `--version`. Scripts take its first word as the version.
pub static TEXT: LazyLock<String> = LazyLock::new(|| Build::of_commit(COMMIT).to_string());
