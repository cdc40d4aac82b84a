//! The results of test binaries, read from their output, and the summary of all of them. Pure.

use std::{collections::BTreeSet, fmt};

/// The result of one suite.
pub struct Outcome {
    suite: String,
    passed: usize,
    /// Names of the failed tests.
    failed: Vec<String>,
    /// Names of the tests that were skipped, wholly or in part, each with the reason.
    skipped: BTreeSet<(String, String)>,
}

impl Outcome {
    /// The exit status decides (`is_success`), so a binary that crashes fails whatever it has printed.
    pub fn read(suite: String, printed: &str, is_success: bool) -> Outcome {
        let passed_in =
            |line: &str| -> Option<usize> { line.strip_prefix("test result: ")?.split(' ').nth(1)?.parse().ok() };
        let owned = |(test, why): (&str, &str)| (test.to_owned(), why.to_owned());
        // A test that skips itself writes this line (`integration/tests/all/level.rs`), and then counts as passed.
        let skips = printed.lines().filter_map(|line| line.split_once("SKIPPED: ")?.1.split_once(": "));
        let skipping: BTreeSet<&str> = skips.clone().map(|(test, _)| test).collect();
        let tests = printed.lines().filter_map(|line| line.strip_prefix("test "));
        let ignored = tests.clone().filter_map(|line| line.split_once(" ... ignored, "));
        let mut failed: Vec<String> =
            tests.filter_map(|line| line.strip_suffix(" ... FAILED")).map(str::to_owned).collect();
        if !is_success && failed.is_empty() {
            failed.push("the suite ended with an error".into());
        }
        let passed = printed.lines().filter_map(passed_in).sum::<usize>().saturating_sub(skipping.len());
        Outcome { suite, passed, failed, skipped: skips.chain(ignored).map(owned).collect() }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.failed.is_empty() { "ok" } else { "FAILED" };
        write!(f, "{verdict:<6} {:<28} {:>4} passed", self.suite, self.passed)
    }
}

pub struct Summary(pub Vec<Outcome>);

impl Summary {
    pub fn has_passed(&self) -> bool {
        self.0.iter().all(|outcome| outcome.failed.is_empty())
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Outcome { suite, skipped, .. } in &self.0 {
            skipped.iter().try_for_each(|(test, why)| writeln!(f, "skipped {suite} {test}\n        {why}"))?;
        }
        for Outcome { suite, failed, .. } in &self.0 {
            failed.iter().try_for_each(|test| writeln!(f, "FAILED  {suite} {test}"))?;
        }
        let sum = |count: fn(&Outcome) -> usize| self.0.iter().map(count).sum::<usize>();
        let (failed, skipped) = (sum(|outcome| outcome.failed.len()), sum(|outcome| outcome.skipped.len()));
        write!(f, "{} passed, {failed} failed, {skipped} skipped", sum(|outcome| outcome.passed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_names_what_failed_and_what_was_skipped() {
        let printed = "test a ... ok\nSKIPPED: m::b: needs root\ntest m::b ... ok\ntest c ... ignored, slow\n\
                       test d ... FAILED\ntest result: FAILED. 2 passed; 1 failed; 1 ignored\n";
        let summary = Summary(vec![Outcome::read("x".into(), printed, false)]);
        let text =
            "skipped x c\n        slow\nskipped x m::b\n        needs root\nFAILED  x d\n1 passed, 1 failed, 2 skipped";
        assert_eq!((summary.to_string().as_str(), summary.has_passed()), (text, false));
    }

    #[test]
    fn a_suite_that_crashes_fails() {
        let passes = |is_success| Summary(vec![Outcome::read("x".into(), "test a ... ok\n", is_success)]).has_passed();
        assert!(passes(true) && !passes(false));
    }
}
