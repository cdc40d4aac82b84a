//! Tidy: the few rules of the house that fail a build.
//!
//! Each rule is a function from a file (or a manifest) to faults; it reads text, not meaning, so it can be wrong in
//! odd cases: then the rule is mended here, in the open, never by a marker in the code.

mod citations;
mod formats;
mod headline;
mod index;
mod layers;
mod links;
mod metrics;
mod named;
mod node_code;
mod pages;
mod seals;
mod sources;
mod tokens;
mod words;

pub use layers::CRATES;

use crate::promises;
use anyhow::Context;
use std::{fmt, path::Path};

/// One thing that is not in order.
#[derive(Debug, PartialEq, Eq)]
pub struct Fault {
    pub file: String,
    /// Counted from one; zero where the whole file is meant.
    pub line: usize,
    pub what: String,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(f, "{}: {}", self.file, self.what),
            line => write!(f, "{}:{line}: {}", self.file, self.what),
        }
    }
}

/// A text file of the checkout, its name relative to the root.
pub struct Source {
    pub name: String,
    pub text: String,
}

/// Everything in this checkout that is not in order.
pub fn faults(root: &Path) -> anyhow::Result<Vec<Fault>> {
    let sources = sources_below(root)?;
    let mut faults = Vec::new();
    layers::check(root, &mut faults)?;
    for source in &sources {
        sources::check(source, &mut faults);
        check_conflicts(source, &mut faults);
    }
    check_skipped_tests(&sources, &mut faults);
    pages::check(&sources, &mut faults);
    formats::check(&sources, &mut faults);
    seals::check(&sources, &mut faults);
    headline::check(&sources, &mut faults);
    metrics::check(&sources, &mut faults);
    citations::check(&sources, &mut faults);
    links::check(&sources, |path| root.join(path).exists(), &mut faults);
    words::check(&sources, &mut faults);
    index::check(&sources, &mut faults);
    named::check(&sources, &scripts_below(root)?, &mut faults);
    promises::check(root, &sources, &mut faults)?;
    Ok(faults)
}

/// A merge that was committed with its conflicts.
fn check_conflicts(source: &Source, faults: &mut Vec<Fault>) {
    for (line, text) in (1..).zip(source.text.lines()) {
        if ["<<<<<<< ", ">>>>>>> "].iter().any(|marker| text.starts_with(marker)) {
            faults.push(Fault { file: source.name.clone(), line, what: "an unresolved merge conflict".into() });
        }
    }
}

/// `test = false` spares a library its second compilation, and would silently skip a unit test that is added later.
fn check_skipped_tests(sources: &[Source], faults: &mut Vec<Fault>) {
    let untested = sources.iter().filter(|source| source.text.contains("[lib]\ntest = false"));
    for folder in untested.filter_map(|manifest| manifest.name.strip_suffix("Cargo.toml")) {
        let own = sources.iter().filter(|source| source.name.starts_with(&format!("{folder}src/")));
        for source in own.filter(|source| source.text.contains("#[test]") || source.text.contains("#[cfg(test)]")) {
            let what = "these tests never run: remove `test = false` from the crate's manifest".into();
            faults.push(Fault { file: source.name.clone(), line: 0, what });
        }
    }
}

/// Rust sources, Markdown pages and manifests of our own, in the order of their names.
pub fn sources_below(root: &Path) -> anyhow::Result<Vec<Source>> {
    let mut sources = Vec::new();
    for name in files_below(root)?.into_iter().filter(|name| is_source(name)) {
        sources.push(Source { text: read(&root.join(&name))?, name });
    }
    Ok(sources)
}

/// The other texts that reach users: scripts, units, alerts, the chart, the clients and the description of the API.
fn scripts_below(root: &Path) -> anyhow::Result<Vec<Source>> {
    const PLACES: [&str; 4] = ["clients/", "crates/", "deploy/", "docs/"];
    let is_script = |name: &String| !is_source(name) && PLACES.iter().any(|place| name.starts_with(place));
    // A picture or a compiled file is no text, and cannot be read as one.
    let as_text = |name: String| Some(Source { text: read(&root.join(&name)).ok()?, name });
    Ok(files_below(root)?.into_iter().filter(is_script).filter_map(as_text).collect())
}

fn is_source(name: &str) -> bool {
    [".rs", ".md", ".toml"].iter().any(|end| name.ends_with(end))
}

/// The names of our own files, relative to the root and in order.
fn files_below(root: &Path) -> anyhow::Result<Vec<String>> {
    const FOLDERS: [&str; 8] = ["clients", "crates", "deploy", "xtask", "integration", "docs", "fuzz", "bench"];
    let mut names = Vec::new();
    let mut folders = vec![root.to_path_buf()];
    while let Some(folder) = folders.pop() {
        let Ok(entries) = folder.read_dir() else { continue };
        for entry in entries {
            let path = entry.with_context(|| format!("cannot list {}", folder.display()))?.path();
            if path.is_dir() {
                let name = path.file_name().unwrap_or_default();
                let is_ours = folder != root || FOLDERS.iter().any(|ours| name == *ours);
                if is_ours && name != "target" && name != "snapshots" {
                    folders.push(path);
                }
                continue;
            }
            names.push(path.strip_prefix(root).unwrap_or(&path).to_string_lossy().replace('\\', "/"));
        }
    }
    names.sort();
    Ok(names)
}

#[allow(clippy::disallowed_methods, reason = "a chore reads the checkout, not a database")]
pub fn read(path: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unresolved_conflict_is_a_fault() {
        let text = format!("{} HEAD\none\n=======\nother\n{} branch\n", "<".repeat(7), ">".repeat(7));
        let mut faults = Vec::new();
        check_conflicts(&Source { name: "docs/x.md".into(), text }, &mut faults);
        assert_eq!(faults.iter().map(|fault| fault.line).collect::<Vec<_>>(), [1, 5]);
    }

    #[test]
    fn a_unit_test_that_is_never_built_is_a_fault() {
        let files = [
            ("a/Cargo.toml", "[lib]\ntest = false"),
            ("a/src/x.rs", "#[test]"),
            ("a/tests/x.rs", "#[test]"),
            ("ab/src/x.rs", "#[test]"),
        ];
        let mut faults = Vec::new();
        check_skipped_tests(&files.map(|(name, text)| Source { name: name.into(), text: text.into() }), &mut faults);
        assert_eq!(Vec::from_iter(faults.iter().map(|fault| &fault.file)), ["a/src/x.rs"]);
    }

    #[test]
    fn this_checkout_is_in_order() {
        let faults = faults(&crate::root()).unwrap();
        let report: Vec<String> = faults.iter().map(Fault::to_string).collect();
        assert!(faults.is_empty(), "{}", report.join("\n"));
    }
}
