//! `cargo xtask released`: compiles the last release's actor template, example actors and client examples against this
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

/// The commit of 0.5.0.
const RELEASE: &str = "61beeb26";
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

pub fn run(root: &Path) -> anyhow::Result<()> {
    // Cargo finds the checkout's configuration only from a folder below it.
    let (workspace, target) = (root.join("target/released"), long::target(root));
    link_workspace(root, &workspace)?;
    let (old, programs) = (workspace.join("old"), workspace.join("programs"));
    export(root, RELEASE, &old)?;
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
        .with_context(|| format!("an actor of {RELEASE} no longer compiles"))?;
    cargo(&workspace, &["test", "--offline", "--package", "released-client", "--doc"], &environment)
        .with_context(|| format!("a client example of {RELEASE} no longer compiles"))?;
    println!("{RELEASE}: the template in four forms, {}, and the client's examples compile", EXAMPLE_ACTORS.join(", "));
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
    let page = old.join("docs/develop/clients.md");
    Ok(format!("{header}\n#![doc = include_str!({page:?})]\n"))
}
