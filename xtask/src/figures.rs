//! The circumstances of a measurement (date, cores, commit), and the writing of its file.

use anyhow::Context;
use std::{
    path::Path,
    process::{Command, Stdio},
};

#[allow(clippy::disallowed_methods, reason = "a chore writes the checkout, not a database")]
pub fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    let said = || format!("cannot write {}", path.display());
    path.parent().map_or(Ok(()), std::fs::create_dir_all).with_context(said)?;
    std::fs::write(path, text).with_context(said)
}

/// Today in UTC, as `2026-12-31`.
pub fn date(root: &Path) -> String {
    said(root, "date", &["-u", "+%F"]).unwrap_or_else(|| "?".into())
}

/// The cores that this process may use.
pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The checkout's commit, with a word if the tree has changes.
pub fn commit(root: &Path) -> String {
    let Some(commit) = said(root, "git", &["rev-parse", "--short=12", "HEAD"]) else { return "no commit".into() };
    match said(root, "git", &["status", "--porcelain"]) {
        Some(changes) if changes.is_empty() => commit,
        _ => format!("{commit} with changes"),
    }
}

/// The output of another program, if it succeeds.
pub fn said(root: &Path, program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).current_dir(root).args(arguments).stderr(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_string())
}
