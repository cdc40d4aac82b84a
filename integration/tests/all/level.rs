//! The level of checking (`docs/internals/testing.md`), which decides how large a test is and whether it runs.

#[path = "../../../xtask/src/test/level.rs"]
mod of_run;

pub use of_run::Level;
use std::io::Write;

impl Level {
    /// Whether this run is of this level or a higher one.
    pub fn is_on(self) -> bool {
        self <= Level::of_this_run().unwrap()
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
