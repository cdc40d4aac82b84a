//! The slow tests that a level of checking leaves to a higher one.

use std::path::Path;

/// The tests that CI adds to `deploy/test`, and those that `deploy/test --all` adds to CI.
pub const FILES: [&str; 2] = ["xtask/ci-only.txt", "xtask/all-only.txt"];

/// The text of these lists, one after the other.
pub fn read(root: &Path, files: &[&str]) -> anyhow::Result<String> {
    files.iter().map(|file| Ok(crate::tidy::read(&root.join(file))? + "\n")).collect()
}

/// Pairs of a suite and the full name of one of its tests.
pub struct Deferred<'a>(Vec<(&'a str, &'a str)>);

impl<'a> Deferred<'a> {
    /// Reads lines `[SUITE]`, each followed by that suite's tests.
    pub fn parse(text: &'a str) -> Self {
        let (mut suite, mut tests) = ("", Vec::new());
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            match line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
                Some(name) => suite = name,
                None => tests.push((suite, line)),
            }
        }
        Deferred(tests)
    }

    pub fn of_suite(&self, suite: &str) -> Vec<&'a str> {
        self.0.iter().filter(|(of, _)| *of == suite).map(|(_, test)| *test).collect()
    }

    pub fn suites(&self) -> impl Iterator<Item = &'a str> {
        self.0.iter().map(|(suite, _)| *suite)
    }

    /// Whether a test of this name, without its modules, is listed.
    pub fn has_function(&self, name: &str) -> bool {
        self.0.iter().any(|(_, test)| test.rsplit("::").next() == Some(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_belong_to_the_suite_above_them() {
        let deferred = Deferred::parse("# note\n[a-lib]\nm::one\r\n\n[b-lib]\n two\n[a-lib]\nthree\n");
        assert_eq!((deferred.of_suite("a-lib"), deferred.of_suite("b-lib")), (vec!["m::one", "three"], vec!["two"]));
        assert!(deferred.has_function("one") && !deferred.has_function("ne") && !deferred.has_function("m"));
    }
}
