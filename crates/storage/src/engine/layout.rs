//! The names of files and directories. They consist of numbers, so that no user's text becomes a path.

/// Directory of the commit log.
pub const COMMIT_LOG: &str = "commitlog";
/// Directory of the change log.
pub const CHANGE_LOG: &str = "changes";
/// Directory of the changes of restores and repairs, to which the change log points.
pub const CHANGE_BULK: &str = "changes-bulk";
/// An empty file that says that there was a change log. It lies elsewhere, so that the loss of that directory is noticed.
pub const CHANGE_LOG_BEGUN: &str = "commitlog/copied";
/// Directory of all snapshots.
pub const SNAPSHOTS: &str = "snapshots";
const SHARD: &str = "shard-";
const MANIFEST: &str = "manifest";

/// Directory of a shard, such as `shard-007`.
pub fn shard_dir(shard: u16) -> String {
    format!("{SHARD}{shard:03}")
}

pub fn is_shard(name: &str) -> bool {
    shard_of(name).is_some()
}

/// The shard to which a directory of this name belongs.
pub fn shard_of(name: &str) -> Option<u16> {
    let number = name.strip_prefix(SHARD)?;
    number.bytes().all(|byte| byte.is_ascii_digit()).then(|| number.parse().ok())?
}

pub fn manifest(shard: u16) -> String {
    manifest_in("", shard)
}

/// A shard's manifest in another data directory, such as a snapshot.
pub fn manifest_in(directory: &str, shard: u16) -> String {
    format!("{}/{MANIFEST}", shard_dir_in(directory, shard))
}

/// The file in which a shard keeps its hash trees from an ordered stop to the next start.
pub fn hash_trees(shard: u16) -> String {
    format!("{}/hash-trees", shard_dir(shard))
}

pub fn shard_dir_in(directory: &str, shard: u16) -> String {
    match directory {
        "" => shard_dir(shard),
        directory => format!("{directory}/{}", shard_dir(shard)),
    }
}
