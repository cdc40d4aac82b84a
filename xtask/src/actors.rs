//! Added actors: a crate made from `xtask/templates/actor`, and three lines that connect it.

use crate::{cargo, tidy};
use anyhow::{Context, ensure};
use clap::Args;
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

#[derive(Args)]
pub struct NewActor {
    /// One lower-case word: the crate, the actor's path and its route
    name: String,
    /// Add a message between nodes
    #[arg(long)]
    peers: bool,
    /// Add a route: GET and POST /v1/NAME
    #[arg(long)]
    http: bool,
}

/// The files that name every added actor, with the line behind which a new one is named.
const CONNECTED_IN: [(&str, &str, &str); 3] = [
    ("Cargo.toml", "kula-extension = {", "kula-__name__ = { path = \"crates/__name__\" }"),
    ("crates/node/Cargo.toml", "kula-extension.workspace", "kula-__name__.workspace = true"),
    ("crates/node/src/extensions.rs", "    // One line an actor.", "    kula___name__::EXTENSION,"),
];
const TEMPLATE: &str = "xtask/templates/actor";
/// Paths of other actors, and routes below `/v1` that exist or are promised.
const TAKEN: &[&str] = &[
    "actors",
    "added",
    "autoscale",
    "backup",
    "certificates",
    "changelog",
    "changes",
    "commitlog",
    "config",
    "crdt",
    "events",
    "flush",
    "hints",
    "identity",
    "keyspaces",
    "membership",
    "observer",
    "plan",
    "roles",
    "samples",
    "shard",
    "snapshots",
    "status",
    "tasks",
    "time",
    "upgrade",
];

/// Makes the crate and connects it.
pub fn add(root: &Path, new: &NewActor) -> anyhow::Result<()> {
    let name = new.name.as_str();
    let is_word = name.len() <= 24 && name.starts_with(|first: char| first.is_ascii_lowercase());
    ensure!(
        is_word && name.chars().all(|letter| letter.is_ascii_lowercase() || letter.is_ascii_digit()),
        "{name:?} is no name for an actor: take one lower-case word, such as greeter"
    );
    let folder = root.join("crates").join(name);
    let is_known = TAKEN.contains(&name) || tidy::CRATES.contains(&name) || folder.exists();
    ensure!(!is_known, "{name} is taken: take another name");

    let flags = Flags { peers: new.peers, http: new.http };
    fill_template(root, &folder, name, free_number(root, name)?, flags)?;
    for (file, behind, line) in CONNECTED_IN {
        let line = line.replace("__name__", name);
        let text = tidy::read(&root.join(file))?;
        let at = text.find(behind).and_then(|at| Some(at + text[at..].find('\n')? + 1));
        let at = at.with_context(|| format!("{file} has no line {behind:?}"))?;
        write(&root.join(file), &format!("{}{line}\n{}", &text[..at], &text[at..]))?;
    }
    let package = format!("kula-{name}");
    let is_sound = update_lock(root).and_then(|()| cargo(root, &["fmt", "--package", &package], &[]));
    if let Err(error) = is_sound {
        // Nothing of this workspace would build, this chore included.
        disconnect(root, name)?;
        return Err(error);
    }
    println!("crates/{name} is there and part of every node: cargo test -p kula-{name}");
    println!("next: docs/develop/new-actor.md; cargo xtask remove-actor {name} takes it away");
    Ok(())
}

/// Writes the crate of the actor `name` into `folder`, from the template of the sources at `root`.
pub fn fill_template(root: &Path, folder: &Path, name: &str, number: u8, flags: Flags) -> anyhow::Result<()> {
    let capitalised = name[..1].to_uppercase() + &name[1..];
    let fill = |text: &str| {
        let text = text.replace("__number__", &format!("{number:#04x}"));
        text.replace("__Name__", &capitalised).replace("__name__", name)
    };
    let template = root.join(TEMPLATE);
    for file in files_below(&template)? {
        let text = fill(&flags.choose(&tidy::read(&file)?)?);
        write(&folder.join(fill(&file.strip_prefix(&template)?.to_string_lossy())), &text)?;
    }
    Ok(())
}

/// Deletes the crate of an added actor and the lines that connect it.
pub fn remove(root: &Path, name: &str) -> anyhow::Result<()> {
    let manifest = root.join("crates").join(name).join("Cargo.toml");
    let is_added = manifest.is_file() && tidy::read(&manifest)?.contains("\nkula-extension.workspace");
    ensure!(
        is_added && !tidy::CRATES.contains(&name),
        "{name:?} is no added actor: crates/node/src/extensions.rs lists them"
    );
    disconnect(root, name)?;
    update_lock(root)?;
    println!("crates/{name} is gone");
    Ok(())
}

fn disconnect(root: &Path, name: &str) -> anyhow::Result<()> {
    for (file, _, line) in CONNECTED_IN {
        let text = tidy::read(&root.join(file))?;
        write(&root.join(file), &text.replace(&format!("{}\n", line.replace("__name__", name)), ""))?;
    }
    remove_folder(&root.join("crates").join(name))
}

/// The optional parts of the template that are wanted.
#[derive(Clone, Copy)]
pub struct Flags {
    pub peers: bool,
    pub http: bool,
}

impl Flags {
    /// Lines between `#+flag` and `#-` stay if the flag is set, those between `#!flag` and `#-` if it is not. They nest.
    fn choose(self, text: &str) -> anyhow::Result<String> {
        let (mut open, mut chosen) = (Vec::new(), String::new());
        for line in text.lines() {
            if let Some(flag) = line.strip_prefix("#+") {
                open.push(self.is_set(flag)?);
            } else if let Some(flag) = line.strip_prefix("#!").filter(|flag| !flag.starts_with('[')) {
                open.push(!self.is_set(flag)?);
            } else if line == "#-" {
                open.pop().context("a template ends a part that did not begin")?;
            } else if open.iter().all(|is_open| *is_open) {
                chosen += line;
                chosen.push('\n');
            }
        }
        ensure!(open.is_empty(), "a template does not end a part");
        Ok(chosen)
    }

    fn is_set(self, flag: &str) -> anyhow::Result<bool> {
        match flag {
            "peers" => Ok(self.peers),
            "http" => Ok(self.http),
            // The actor gets messages from peers or from HTTP.
            "asked" => Ok(self.peers || self.http),
            _ => anyhow::bail!("a template knows no flag {flag:?}"),
        }
    }
}

/// A number for the actor's messages between nodes that no other actor of this checkout has. One name gets one number, unless
/// it is taken: nodes of two versions may meet.
fn free_number(root: &Path, name: &str) -> anyhow::Result<u8> {
    let mut taken = BTreeSet::new();
    for source in tidy::sources_below(root)? {
        let numbers = source.text.lines().filter_map(|line| line.strip_prefix("const NUMBER: u8 = 0x"));
        taken.extend(numbers.filter_map(|number| u8::from_str_radix(number.trim_end_matches(';'), 16).ok()));
    }
    let first = name.bytes().fold(0u8, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte)) | 0x80;
    let all = (first..=0xff).chain(0x80..first);
    all.into_iter().find(|number| !taken.contains(number)).context("all 128 numbers of added actors are taken")
}

/// The lock file names the crates of the workspace.
fn update_lock(root: &Path) -> anyhow::Result<()> {
    cargo(root, &["update", "--workspace", "--offline", "--quiet"], &[])
}

fn files_below(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in folder.read_dir().with_context(|| format!("cannot list {}", folder.display()))? {
        let path = entry?.path();
        if path.is_dir() { files.extend(files_below(&path)?) } else { files.push(path) }
    }
    files.sort();
    Ok(files)
}

#[allow(clippy::disallowed_methods, reason = "a chore writes the checkout, not a database")]
fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

#[allow(clippy::disallowed_methods, reason = "a chore writes the checkout, not a database")]
fn remove_folder(folder: &Path) -> anyhow::Result<()> {
    fs::remove_dir_all(folder).with_context(|| format!("cannot remove {}", folder.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_a_template_are_chosen_by_flags_and_nest() {
        let text = "a\n#+peers\nb\n#!http\nc\n#-\n#-\n#+http\nd\n#-\n#![allow(x)]\n";
        let chosen = |peers, http| Flags { peers, http }.choose(text).unwrap();
        assert_eq!(chosen(false, false), "a\n#![allow(x)]\n");
        assert_eq!(chosen(true, false), "a\nb\nc\n#![allow(x)]\n");
        assert_eq!(chosen(true, true), "a\nb\nd\n#![allow(x)]\n");
        assert!(Flags { peers: true, http: true }.choose("#+peers\n").is_err());
        assert!(Flags { peers: true, http: true }.choose("#+other\n#-\n").is_err());
    }

    #[test]
    fn a_name_has_the_same_free_number_each_time() {
        let number = free_number(&crate::root(), "greeter").unwrap();
        assert!(number >= 0x80);
        assert_eq!(free_number(&crate::root(), "greeter").unwrap(), number);
    }
}
