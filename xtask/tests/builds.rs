//! Commands share their builds. Each needless rebuild of the workspace costs a newcomer, and CI, five to ten minutes.

use std::{
    collections::BTreeSet,
    path::Path,
    process::{Command, Output},
};

fn succeeding(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(status.success(), "{command:?}: {}", String::from_utf8_lossy(&stderr));
    String::from_utf8_lossy(&stdout).into_owned()
}

/// A cargo that inherited these variables rebuilt `ring` and everything above it.
#[test]
fn commands_of_a_chore_do_not_inherit_the_variables_of_its_package() {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/environment.md");
    let mut xtask = Command::new(env!("CARGO_BIN_EXE_xtask"));
    succeeding(xtask.env("CARGO_PKG_NAME", "xtask").arg("walkthrough").arg(page));
}

/// Every library that the tests of `selection` link, each with its features.
fn libraries(selection: &str) -> BTreeSet<String> {
    let tree = "tree --locked --offline --edges normal,dev,no-proc-macro --prefix none --format {p}:{f}";
    let printed = succeeding(Command::new(env!("CARGO")).args(tree.split(' ')).args(selection.split(' ')));
    printed.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).filter(|line| !line.is_empty()).collect()
}

#[test]
fn tests_of_an_added_actor_select_the_features_of_the_workspace() {
    let (actor, workspace) = (libraries("--package kula-expiry"), libraries("--workspace"));
    let rebuilt: Vec<&String> = actor.difference(&workspace).collect();
    assert!(rebuilt.is_empty(), "crates/sim-actors/Cargo.toml must select the missing features of {rebuilt:#?}");
}
