//! The level of checking (`docs/internals/testing.md`). Tests that depend on it include this file.

#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub enum Level {
    /// `deploy/test` and a plain `cargo test`.
    Test,
    /// `.ci/run`
    Ci,
    /// `deploy/test --all`
    All,
}

impl Level {
    pub fn of_this_run() -> Result<Level, String> {
        match std::env::var("KULA_TEST_LEVEL").as_deref() {
            Err(_) | Ok("test") => Ok(Level::Test),
            Ok("ci") => Ok(Level::Ci),
            Ok("all") => Ok(Level::All),
            Ok(other) => Err(format!("KULA_TEST_LEVEL is test, ci or all, not {other:?}")),
        }
    }
}
