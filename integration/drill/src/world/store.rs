//! The folder of backups, seen by the names of its objects (`docs/format/backup.md`), and the harm done to them.

use super::sandbox::files;
use crate::dice::Dice;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

pub struct Store {
    folder: PathBuf,
    /// The content that harm has left of each object; `None` for a removed one.
    harmed: BTreeMap<String, Option<Vec<u8>>>,
}

#[derive(Clone, Copy, Debug)]
pub enum Harm {
    Flip,
    Cut,
    Remove,
}

impl Harm {
    pub fn any(dice: &mut Dice) -> Harm {
        dice.pick(&[Harm::Flip, Harm::Flip, Harm::Cut, Harm::Remove])
    }

    /// Returns what is left of the file. It is replaced, not overwritten, because it may be a hard link.
    pub fn strike(self, dice: &mut Dice, file: &Path) -> Option<Vec<u8>> {
        let mut bytes = fs::read(file).unwrap();
        let position = dice.below(bytes.len());
        fs::remove_file(file).unwrap();
        match self {
            Harm::Flip => bytes[position] ^= 1 << dice.below(8),
            Harm::Cut => bytes.truncate(position),
            Harm::Remove => return None,
        }
        fs::write(file, &bytes).unwrap();
        Some(bytes)
    }
}

impl Store {
    pub fn new(folder: PathBuf) -> Store {
        Store { folder, harmed: BTreeMap::new() }
    }

    /// The names that begin so, such as `data/`.
    pub fn objects(&self, prefix: &str) -> BTreeSet<String> {
        let name = |file: PathBuf| file.strip_prefix(&self.folder).unwrap().display().to_string();
        files(&self.folder).into_iter().map(name).filter(|name| name.starts_with(prefix)).collect()
    }

    /// The objects that backups consist of.
    pub fn contents(&self) -> BTreeSet<String> {
        ["backups/", "parts/", "data/"].into_iter().flat_map(|prefix| self.objects(prefix)).collect()
    }

    /// The backups of which a manifest or a part exists.
    pub fn backups(&self) -> BTreeSet<String> {
        let objects = self.objects("backups/").into_iter().chain(self.objects("parts/"));
        objects.map(|object| object.split(['/', '.']).nth(1).unwrap().to_owned()).collect()
    }

    pub fn is_prune_running(&self) -> bool {
        let is_held = |lock: &String| fs::metadata(self.folder.join(lock)).is_ok_and(|it| it.len() > 0);
        self.objects("locks/prune.").iter().any(is_held)
    }

    pub fn harm(&mut self, dice: &mut Dice, harm: Harm, object: &str) {
        self.harmed.insert(object.into(), harm.strike(dice, &self.folder.join(object)));
    }

    /// Whether an object was harmed, and has not been written again since.
    pub fn is_harmed(&self, object: &str) -> bool {
        let present = fs::read(self.folder.join(object)).ok();
        self.harmed.get(object).is_some_and(|left| present.is_none() || present == *left)
    }

    pub fn harmed(&self, prefix: &str) -> Vec<&str> {
        self.harmed.keys().map(String::as_str).filter(|it| it.starts_with(prefix) && self.is_harmed(it)).collect()
    }
}
