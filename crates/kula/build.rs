//! Compiles the commit into this crate alone, so that a new commit rebuilds no other crate.
//!
//! `KULA_COMMIT` names the commit of a source archive. Without that variable and without git, the commit is `unknown`.

use std::{path::Path, process::Command};

/// The workspace's root, relative to the package's directory, in which cargo runs this script.
const ROOT: &str = "../..";

fn main() {
    println!("cargo::rerun-if-env-changed=KULA_COMMIT");
    let named = std::env::var("KULA_COMMIT").ok().filter(|commit| !commit.is_empty());
    match named.or_else(checked_out) {
        None => println!("cargo::rustc-env=BUILT_FROM_COMMIT=unknown"),
        Some(commit) if commit.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
            println!("cargo::rustc-env=BUILT_FROM_COMMIT={commit:.8}");
        }
        Some(other) => println!("cargo::error=KULA_COMMIT must be a commit hash, not {other:?}"),
    }
}

fn checked_out() -> Option<String> {
    // An archive that is unpacked inside another repository must not report that repository's commit.
    if !Path::new(ROOT).join(".git").exists() {
        return None;
    }
    watch("HEAD");
    watch("reftable");
    if let Some(branch) = git(&["symbolic-ref", "--quiet", "HEAD"]) {
        // A packed branch has no file until its next commit.
        if !watch(&branch) {
            watch("refs/heads");
        }
    }
    git(&["rev-parse", "HEAD"])
}

/// Has cargo watch one of git's files. False if the file is missing, because cargo would then rebuild every time.
fn watch(name: &str) -> bool {
    let path = git(&["rev-parse", "--git-path", name]).map(|path| Path::new(ROOT).join(path));
    let Some(path) = path.filter(|path| path.exists()) else { return false };
    println!("cargo::rerun-if-changed={}", path.display());
    true
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").current_dir(ROOT).env_remove("GIT_DIR").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
