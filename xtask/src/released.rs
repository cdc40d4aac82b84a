//! `cargo xtask released`: compiles each release's actor template, example actors and client examples against this
//! checkout (`docs/develop/rust-api.md`).
//!
//! The old programs join a copy of the workspace whose other members are links to the checkout. Cargo then reuses the build of the
//! tests, and the checkout stays untouched.

use crate::{
    actors::{Flags, fill_template},
    cargo,
    figures::write,
    long,
    tidy::read,
};
use anyhow::{Context, ensure};
use std::{fs, os::unix::fs::symlink, path::Path, process::Command};

/// The commits of the releases, newest first: 0.5.0, 0.4.0, 0.3.0 and 0.2.0.
const RELEASES: [&str; 4] = ["61beeb26", "8346dd5a", "31a6729f", "0ef3b95b"];
const EXAMPLE_ACTORS: [&str; 2] = ["audit", "expiry"];
/// Names for the template, one for each choice of its flags.
const TEMPLATE_ACTORS: [(&str, Flags); 4] = [
    ("plain", Flags { peers: false, http: false }),
    ("talking", Flags { peers: true, http: false }),
    ("routed", Flags { peers: false, http: true }),
    ("greeter", Flags { peers: true, http: true }),
];
/// Top folders that hold members of the workspace.
const LINKED: [&str; 4] = ["crates", "fuzz", "integration", "xtask"];
/// The places of the page on clients in the releases, newest first.
const CLIENT_PAGES: [&str; 2] = ["docs/develop/clients.md", "docs/clients.md"];
const CLIENT_MANIFEST: &str = r#"
[package]
name = "released-client"
edition.workspace = true

[dependencies]
kula-client.workspace = true
kula-features.workspace = true
serde_json.workspace = true
tokio.workspace = true
"#;

pub fn run(root: &Path, is_last_only: bool) -> anyhow::Result<()> {
    let releases = if is_last_only { &RELEASES[..1] } else { &RELEASES[..] };
    releases.iter().try_for_each(|release| compile(root, release))
}

fn compile(root: &Path, release: &str) -> anyhow::Result<()> {
    // Cargo finds the checkout's configuration only from a folder below it.
    let (workspace, target) = (root.join("target/released"), long::target(root));
    link_workspace(root, &workspace)?;
    let (old, programs) = (workspace.join("old"), workspace.join("programs"));
    export(root, release, &old)?;
    for name in EXAMPLE_ACTORS {
        move_folder(&old.join("crates").join(name), &programs.join(name))?;
        rename_package(&programs.join(name), name)?;
    }
    for (name, flags) in TEMPLATE_ACTORS {
        fill_template(&old, &programs.join(name), name, u8::MAX, flags)?;
        rename_package(&programs.join(name), name)?;
    }
    write(&programs.join("client/Cargo.toml"), CLIENT_MANIFEST)?;
    write(&programs.join("client/src/lib.rs"), &client_examples(&old)?)?;

    let environment = [("CARGO_TARGET_DIR", target.display().to_string())];
    cargo(&workspace, &["build", "--offline", "--package", "released-*", "--lib", "--tests"], &environment)
        .with_context(|| format!("an actor of {release} no longer compiles"))?;
    cargo(&workspace, &["test", "--offline", "--package", "released-client", "--doc"], &environment)
        .with_context(|| format!("a client example of {release} no longer compiles"))?;
    println!("{release}: the template in four forms, {}, and the client's examples compile", EXAMPLE_ACTORS.join(", "));
    Ok(())
}

#[allow(clippy::disallowed_methods, reason = "a chore writes the build directory, not a database")]
fn link_workspace(root: &Path, workspace: &Path) -> anyhow::Result<()> {
    if workspace.exists() {
        fs::remove_dir_all(workspace)?;
    }
    let manifest = read(&root.join("Cargo.toml"))?.replacen("members = [", r#"members = ["programs/*", "#, 1);
    write(&workspace.join("Cargo.toml"), &manifest)?;
    fs::copy(root.join("Cargo.lock"), workspace.join("Cargo.lock"))?;
    LINKED.iter().try_for_each(|folder| symlink(root.join(folder), workspace.join(folder)))?;
    ["old", "programs"].iter().try_for_each(|folder| fs::create_dir(workspace.join(folder)))?;
    Ok(())
}

/// Writes the release's sources into `folder`.
fn export(root: &Path, release: &str, folder: &Path) -> anyhow::Result<()> {
    let archive = folder.with_extension("tar");
    let archived =
        Command::new("git").current_dir(root).args(["archive", release, "--output"]).arg(&archive).status()?;
    ensure!(
        archived.success(),
        "this clone lacks the commit {release}; in a shallow clone, git fetch --unshallow brings it"
    );
    // The files get the present time, or cargo would take an earlier run's build for theirs.
    let unpacked = Command::new("tar").arg("-xmf").arg(&archive).arg("-C").arg(folder).status()?;
    ensure!(unpacked.success(), "tar cannot unpack {}", archive.display());
    Ok(())
}

#[allow(clippy::disallowed_methods, reason = "a chore writes the build directory, not a database")]
fn move_folder(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::rename(from, to).with_context(|| format!("cannot move {}", from.display()))
}

/// Gives the package a name that the workspace does not have. Its library keeps the name that its tests use.
fn rename_package(folder: &Path, name: &str) -> anyhow::Result<()> {
    let path = folder.join("Cargo.toml");
    let manifest = read(&path)?.replacen(&format!("\"kula-{name}\""), &format!("\"released-{name}\""), 1);
    write(&path, &format!("{manifest}\n[lib]\nname = \"kula_{name}\"\n"))
}

/// A library whose documentation has the examples of the client's own, and those of its page.
fn client_examples(old: &Path) -> anyhow::Result<String> {
    let library = read(&old.join("crates/client/src/lib.rs"))?;
    let header = Vec::from_iter(library.lines().take_while(|line| line.starts_with("//!"))).join("\n");
    let mut pages = CLIENT_PAGES.iter().map(|page| old.join(page));
    let page = pages.find(|page| page.exists()).context("the release has no page on clients")?;
    Ok(format!("{header}\n#![doc = include_str!({page:?})]\n"))
}
