//! The results of test binaries, read from their output, and the summary of all of them. Pure.

use super::deferred::FILES;
use std::{cmp::Reverse, collections::BTreeSet, fmt, time::Duration};

/// Number of suites that the summary names as the slowest.
const SLOWEST: usize = 5;

/// Characters of a panic that the summary repeats. The end of a log is often all that a CI server shows.
const CAUSE_CHARACTERS: usize = 1_500;

/// The result of one suite.
pub struct Outcome {
    suite: String,
    took: Duration,
    passed: usize,
    /// Number of tests that the suite was told to leave out.
    deferred: usize,
    /// Names of the failed tests.
    failed: Vec<String>,
    /// The messages of their panics.
    causes: Vec<String>,
    /// Names of the tests that were skipped, wholly or in part, each with the reason.
    skipped: BTreeSet<(String, String)>,
}

impl Outcome {
    /// The exit status decides (`is_success`), so a binary that crashes fails whatever it has printed.
    pub fn read(suite: String, printed: &str, is_success: bool, took: Duration) -> Outcome {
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
        let deferred_in = |line: &str| -> Option<usize> {
            line.strip_prefix("test result: ")?.split_once(" filtered out")?.0.rsplit(' ').next()?.parse().ok()
        };
        let deferred = printed.lines().filter_map(deferred_in).sum();
        let cause = |output: &str| {
            let panic = output.split_once(" panicked at ").map_or(output, |(_, panic)| panic);
            let message = panic.split_once("\nstack backtrace:").map_or(panic, |(message, _)| message);
            message.trim().chars().take(CAUSE_CHARACTERS).collect()
        };
        let causes = printed.split("\n---- ").skip(1).map(cause).collect();
        Outcome { suite, took, passed, deferred, failed, causes, skipped: skips.chain(ignored).map(owned).collect() }
    }

    /// Fails the suite unless it has left out `listed` tests, so that a renamed test does not stay on the list.
    pub fn deferring(mut self, listed: usize) -> Outcome {
        if self.failed.is_empty() && self.deferred != listed {
            self.failed.push(format!(
                "{} list {listed} of its tests, and only {} of them exist",
                FILES.join(" and "),
                self.deferred
            ));
        }
        self
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.failed.is_empty() { "ok" } else { "FAILED" };
        write!(f, "{verdict:<6} {:<28} {:>4} passed {:>6.1} s", self.suite, self.passed, self.took.as_secs_f64())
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
        let mut slowest = Vec::from_iter(&self.0);
        slowest.sort_by_key(|outcome| Reverse(outcome.took));
        for Outcome { suite, took, .. } in slowest.into_iter().take(SLOWEST) {
            writeln!(f, "slowest {suite:<28} {:>4} s", took.as_secs())?;
        }
        for Outcome { suite, failed, causes, .. } in &self.0 {
            causes.iter().try_for_each(|cause| writeln!(f, "panicked at {cause}"))?;
            failed.iter().try_for_each(|test| writeln!(f, "FAILED  {suite} {test}"))?;
        }
        let sum = |count: fn(&Outcome) -> usize| self.0.iter().map(count).sum::<usize>();
        let (failed, skipped) = (sum(|outcome| outcome.failed.len()), sum(|outcome| outcome.skipped.len()));
        write!(f, "{} passed, {failed} failed, {skipped} skipped", sum(|outcome| outcome.passed))?;
        match sum(|outcome| outcome.deferred) {
            0 => Ok(()),
            deferred => {
                write!(f, "; {deferred} slow tests are left to a higher level ({})", FILES.join(", "))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_names_what_failed_and_what_was_skipped() {
        let printed = "test a ... ok\nSKIPPED: m::b: needs root\ntest m::b ... ok\ntest c ... ignored, slow\n\
                       test d ... FAILED\ntest result: FAILED. 2 passed; 1 failed; 1 ignored\n";
        let summary = Summary(vec![Outcome::read("x".into(), printed, false, Duration::from_secs(3))]);
        let text = "skipped x c\n        slow\nskipped x m::b\n        needs root\n\
                    slowest x                               3 s\nFAILED  x d\n1 passed, 1 failed, 2 skipped";
        assert_eq!((summary.to_string().as_str(), summary.has_passed()), (text, false));
    }

    #[test]
    fn a_summary_repeats_the_message_of_each_panic() {
        let printed = "test d ... FAILED\n\nfailures:\n\n---- d stdout ----\nnoise\nthread 'd' panicked at d.rs:1:\nno row\n\
                       stack backtrace:\n 0: main\n";
        let summary = Summary(vec![Outcome::read("x".into(), printed, false, Duration::ZERO)]).to_string();
        assert!(summary.contains("\npanicked at d.rs:1:\nno row\nFAILED  x d\n"), "{summary}");
    }

    #[test]
    fn a_suite_that_crashes_fails() {
        let outcome = |is_success| Outcome::read("x".into(), "test a ... ok\n", is_success, Duration::ZERO);
        assert!(Summary(vec![outcome(true)]).has_passed() && !Summary(vec![outcome(false)]).has_passed());
    }

    #[test]
    fn a_summary_names_the_five_slowest_suites_in_order() {
        let outcome = |seconds| Outcome::read(format!("s{seconds}"), "", true, Duration::from_secs(seconds));
        let text = Summary([3, 7, 1, 5, 6, 2, 4].map(outcome).into()).to_string();
        let named = text.lines().filter_map(|line| line.strip_prefix("slowest ")?.split(' ').next());
        assert_eq!(Vec::from_iter(named), ["s7", "s6", "s5", "s4", "s3"]);
    }

    #[test]
    fn deferred_tests_are_counted_and_one_that_does_not_exist_fails_its_suite() {
        let printed = "test result: ok. 4 passed; 0 failed; 0 ignored; 0 measured; 12 filtered out; finished in 1s\n";
        let summary =
            |listed| Summary(vec![Outcome::read("x".into(), printed, true, Duration::ZERO).deferring(listed)]);
        assert!(
            summary(12).has_passed()
                && summary(12).to_string().contains("0 skipped; 12 slow tests are left to a higher level")
        );
        assert!(!summary(13).has_passed() && summary(13).to_string().contains("list 13 of its tests, and only 12"));
    }
}
