//! The level of checking (`docs/testing.md`), which decides how large a test is and whether it runs.

use std::io::Write;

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
    /// Whether this run is of this level or a higher one.
    pub fn is_on(self) -> bool {
        self <= match std::env::var("KULA_TEST_LEVEL").as_deref() {
            Err(_) | Ok("test") => Level::Test,
            Ok("ci") => Level::Ci,
            Ok("all") => Level::All,
            Ok(other) => panic!("KULA_TEST_LEVEL is test, ci or all, not {other:?}"),
        }
    }

    /// Whether a test of this level must return at once. The summary then lists it with the reason `why`.
    pub fn skips(self, why: &str) -> bool {
        if !self.is_on() {
            report_skipped(&format!(
                "{why}; {} runs it",
                if self == Level::All { "deploy/test --all" } else { ".ci/run" }
            ));
        }
        !self.is_on()
    }
}

/// Names the running test as skipped. `eprintln!` would not do, because the output of a passing test is discarded.
pub fn report_skipped(why: &str) {
    let line = format!("SKIPPED: {}: {why}\n", std::thread::current().name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}

/// The size of a test: `full` under `Level::All`, and `small` below it.
pub fn sized<T>(small: T, full: T) -> T {
    if Level::All.is_on() { full } else { small }
}
