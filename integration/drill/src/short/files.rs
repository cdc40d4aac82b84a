//! The nodes' own files: snapshots, `kula sstable` on them, and copies of folders.

use crate::{
    drill::Drill,
    failure::{Outcome, stuck},
    model::schema::KEYSPACE,
    world::{items, node::Node, require, sandbox::files, text, wait_for},
};
use serde_json::Value;
use std::{
    fs,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

/// The bytes before the contents of an encrypted file (`docs/format/encryption.md`).
const ENCRYPTION_HEADER_BYTES: u64 = 8_192;

/// A snapshot on every running node, by its id. It has all that the nodes held, because it begins with a flush.
pub struct Snapshot(String);

pub struct Sstable {
    /// The name of its table.
    pub table: String,
    /// The name of its shard's folder.
    pub shard: PathBuf,
    /// The beginning of the names of its files.
    pub id: String,
    /// The offset in `Data.db` at which the blocks end.
    data_end: u64,
}

impl Snapshot {
    pub fn take(drill: &mut Drill) -> Outcome<Snapshot> {
        let ended = drill.succeed("snapshot --output json")?;
        let snapshot = Snapshot(text(&ended.json()["id"]));
        wait_for("the snapshot", || {
            // This file is written last.
            drill.cluster.up().try_for_each(|node| require(snapshot.folder(node).join("snapshot").exists(), &node.name))
        })?;
        Ok(snapshot)
    }

    pub fn folder(&self, node: &Node) -> PathBuf {
        node.data().join("snapshots").join(&self.0)
    }
}

/// The SSTables of the story's keyspace in a snapshot, or in the directory of a stopped node.
pub fn sstables(drill: &Drill, folder: &Path) -> Outcome<Vec<Sstable>> {
    let stats = read(drill, &["stats", "--output=json"], folder)?.pop().unwrap_or_default();
    let paths = Vec::from_iter(shards(folder).iter().flat_map(|shard| files(&folder.join(shard))));
    let header_bytes = if drill.sandbox.master_key.is_some() { ENCRYPTION_HEADER_BYTES } else { 0 };
    let sstable = |stats: &Value| {
        let (table, id) =
            (stats["table"].as_str()?.strip_prefix(KEYSPACE)?.strip_prefix('.')?, text(&stats["sstable"]));
        let shard = paths.iter().find(|path| path.ends_with(format!("{id}-Data.db")))?.parent()?.file_name()?.into();
        Some(Sstable { table: table.into(), shard, id, data_end: header_bytes + stats["data_bytes"].as_u64()? })
    };
    Ok(items(&stats["sstables"]).filter_map(sstable).collect())
}

pub fn dump(drill: &Drill, folder: &Path, table: &str) -> Outcome<Vec<Value>> {
    read(drill, &["dump", &format!("--table={KEYSPACE}.{table}")], folder)
}

/// The lines of `kula sstable`; none if the folder has no data for it.
fn read(drill: &Drill, words: &[&str], folder: &Path) -> Outcome<Vec<Value>> {
    let output = drill.sandbox.kula_with_key().arg("sstable").args(words).arg(folder).output().unwrap();
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if !output.status.success() && !err.contains("there is no data of") && !err.contains("there is no SSTable") {
        return stuck(format!("kula sstable {} {}: {err}", words.join(" "), folder.display()));
    }
    Ok(out.lines().map(|line| serde_json::from_str(line).unwrap()).collect())
}

/// The names of the shards' folders.
pub fn shards(data: &Path) -> Vec<PathBuf> {
    let mut names = Vec::from_iter(fs::read_dir(data).unwrap().map(|entry| PathBuf::from(entry.unwrap().file_name())));
    names.retain(|name| name.to_string_lossy().starts_with("shard-"));
    names.sort();
    names
}

impl Sstable {
    pub fn remove(&self, data: &Path) {
        let is_own = |path: &&PathBuf| path.file_name().unwrap().to_string_lossy().starts_with(&self.id);
        files(&data.join(&self.shard)).iter().filter(is_own).for_each(|path| fs::remove_file(path).unwrap());
    }

    /// Flips a bit near the end of the data. A snapshot's file is a hard link, so that harms the live SSTable too.
    pub fn damage(&self, folder: &Path) {
        let path = folder.join(&self.shard).join(format!("{}-Data.db", self.id));
        let (file, mut byte) = (fs::File::options().read(true).write(true).open(path).unwrap(), [0]);
        let offset = self.data_end - 8;
        file.read_exact_at(&mut byte, offset).unwrap();
        file.write_all_at(&[byte[0] ^ 1], offset).unwrap();
    }
}

/// Gives each node a copy of its present state, to which it or one of its shards can go back.
pub fn keep_earlier(drill: &mut Drill) -> Outcome {
    let snapshot = Snapshot::take(drill)?;
    drill.cluster.nodes.iter().for_each(|node| replace(&earlier(node), &snapshot.folder(node)));
    Ok(())
}

pub fn earlier(node: &Node) -> PathBuf {
    node.directory.join("earlier")
}

/// Makes a folder a copy of another one.
pub fn replace(folder: &Path, original: &Path) {
    fs::remove_dir_all(folder).ok();
    fs::create_dir_all(folder).unwrap();
    for entry in fs::read_dir(original).unwrap().map(Result::unwrap).filter(|entry| entry.file_name() != "snapshots") {
        if entry.path().is_dir() {
            replace(&folder.join(entry.file_name()), &entry.path());
        } else {
            fs::copy(entry.path(), folder.join(entry.file_name())).unwrap();
        }
    }
}
