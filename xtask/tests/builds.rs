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
fn tests_of_one_crate_select_the_features_of_the_workspace() {
    let workspace = libraries("--workspace");
    for package in ["kula-features", "kula-expiry", "kula-storage", "kula-coordinator", "kula-cql", "kula", "xtask"] {
        let own = libraries(&format!("--package {package}"));
        let rebuilt: Vec<&String> = own.difference(&workspace).collect();
        assert!(rebuilt.is_empty(), "for {package}, crates/features must select the missing features of {rebuilt:#?}");
    }
}

#[test]
fn tests_of_a_crate_do_not_build_the_crates_above_it() {
    for (package, above) in [
        ("kula-cql-protocol", "kula-storage "),
        ("kula-storage", "kula-replica "),
        ("kula-coordinator", "kula-operator "),
        ("kula-cql", "kula-node "),
    ] {
        let is_built = libraries(&format!("--package {package}")).iter().any(|library| library.starts_with(above));
        assert!(!is_built, "the tests of {package} depend on {above}");
    }
}
