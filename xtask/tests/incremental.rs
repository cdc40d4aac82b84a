//! The cache of `.cargo/incremental` saves compilations, stays within its bound, and never changes what is built.

#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "a test builds real programs")]

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
};

/// A folder with checkouts of a tiny package, and a cache.
struct Home(PathBuf);

impl Home {
    fn new(test: &str) -> Home {
        let home = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("incremental_{test}"));
        fs::remove_dir_all(&home).ok();
        Home(home)
    }

    /// Builds a program that prints `text` in a new checkout, and asserts that it does.
    fn build(&self, checkout: &str, text: &str, mib_max: &str) {
        let checkout = self.0.join(checkout);
        fs::remove_dir_all(&checkout).ok();
        fs::create_dir_all(checkout.join("src")).unwrap();
        fs::write(checkout.join("Cargo.toml"), "[workspace]\n[package]\nname = 'tiny'\nedition = '2024'").unwrap();
        fs::write(checkout.join("src/main.rs"), format!("fn main() {{ print!({text:?}) }}")).unwrap();
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["run", "--quiet", "--offline", "--target-dir", "target"]).current_dir(checkout);
        cargo.env("RUSTC_WORKSPACE_WRAPPER", concat!(env!("CARGO_MANIFEST_DIR"), "/../.cargo/rustc-wrapper"));
        cargo.env("CARGO_INCREMENTAL", "1").env("KULA_TEST_CACHE_MIB", mib_max);
        let output = cargo.env("XDG_CACHE_HOME", self.0.join("cache")).output().unwrap();
        assert!(output.status.success() && output.stdout == text.as_bytes(), "{output:?}");
    }

    fn cached(&self, ending: &str) -> Vec<PathBuf> {
        files(&self.0.join("cache")).into_iter().filter(|file| file.to_string_lossy().ends_with(ending)).collect()
    }
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

#[test]
fn a_new_checkout_reuses_the_objects_of_the_last_one_but_no_stale_one() {
    let home = Home::new("reuse");
    home.build("checkout", "first", "100");
    // An open file keeps its inode from being given to a new one.
    let held = Vec::from_iter(home.cached(".o").iter().map(|file| fs::File::open(file).unwrap()));
    let is_held =
        |file: &&PathBuf| held.iter().any(|it| it.metadata().unwrap().ino() == file.metadata().unwrap().ino());
    home.build("checkout", "first", "100");
    assert!(!held.is_empty() && home.cached(".o").iter().filter(is_held).count() == held.len());
    home.build("checkout", "other", "100");
}

#[test]
fn damage_to_any_file_of_the_cache_changes_no_program() {
    let home = Home::new("damage");
    home.build("checkout", "intact", "100");
    let mut changed = 0;
    for object in home.cached(".o") {
        let mut bytes = fs::read(&object).unwrap();
        if let Some(at) = bytes.windows(6).position(|window| window == b"intact") {
            bytes[at..at + 6].copy_from_slice(b"broken");
            fs::write(object, bytes).unwrap();
            changed += 1;
        }
    }
    assert!(changed > 0);
    home.build("checkout", "intact", "100");
    for ending in ["dep-graph.bin", "query-cache.bin", "work-products.bin", "mark"] {
        let [file] = &home.cached(ending)[..] else { panic!("not one {ending}") };
        let bytes = fs::read(file).unwrap();
        fs::write(file, &bytes[..bytes.len() / 2]).unwrap();
        home.build("checkout", "intact", "100");
    }
}

#[test]
fn the_state_that_was_used_longest_ago_is_removed_first() {
    let home = Home::new("bound");
    home.build("old", "text", "1");
    let [old] = &home.cached("mark")[..] else { panic!("not one mark") };
    // The bound counts the sizes in the marks.
    fs::write(old, "1048000").unwrap();
    home.build("new", "text", "2");
    assert_eq!(home.cached("mark").len(), 2);
    home.build("new", "text", "1");
    assert!(home.cached("mark").len() == 1 && !old.parent().unwrap().exists());
}

#[test]
fn a_build_needs_no_cache() {
    let home = Home::new("none");
    home.build("checkout", "switched off", "0");
    assert!(!home.0.join("cache").exists());
    fs::write(home.0.join("cache"), "a file in the place of the folder").unwrap();
    home.build("checkout", "unusable", "100");
}
