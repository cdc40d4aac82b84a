//! Reads SSTables without a node: those of a snapshot, of a data directory that no node uses, or files copied out of one.

use crate::{
    StorageError,
    engine::{
        DamagedRange, Manifest, Scan, Scanned, layout,
        sstable::{
            Component, ComponentFiles, DamageKind, FileId, Sstable, SstableError, SstableMeta, TokenSpan, unlisted,
        },
        unlisted_error,
    },
};
use kula_disk::Disk;
use kula_types::TableId;
use std::collections::BTreeSet;

/// The files of one SSTable.
#[derive(Clone, Debug)]
pub struct SstableFiles {
    /// Directory of the files, below the disk's root.
    pub directory: String,
    pub shard: u16,
    pub file: FileId,
    /// The SSTable's metadata; None if the statistics cannot be read and no manifest names the table.
    pub meta: Option<SstableMeta>,
}

/// The SSTables of a data directory, or those whose files lie in the root itself.
pub fn find(disk: &dyn Disk) -> Result<Vec<SstableFiles>, StorageError> {
    let names = disk.list("")?;
    let shards: Vec<u16> = names.iter().filter_map(|name| layout::shard_of(name)).collect();
    if shards.is_empty() {
        return unlisted_in(disk, "", 0, &names);
    }
    if disk.exists(crate::identity::LOCK)? {
        // A running node deletes files while they are read.
        crate::check_unlocked(disk)?;
    }
    find_in_shards(disk, shards)
}

pub(crate) fn find_in_shards(
    disk: &dyn Disk,
    shards: impl IntoIterator<Item = u16>,
) -> Result<Vec<SstableFiles>, StorageError> {
    let mut found = Vec::new();
    for shard in shards {
        let directory = layout::shard_dir(shard);
        match Manifest::read(disk, shard) {
            Ok(Some(manifest)) => found.extend(manifest.tables.into_iter().map(|meta| SstableFiles {
                directory: directory.clone(),
                shard,
                file: meta.file,
                meta: Some(meta),
            })),
            // The tables are there all the same.
            Ok(None) | Err(StorageError::ManifestDamaged { .. }) => {
                found.extend(unlisted_in(disk, &directory, shard, &disk.list(&directory)?)?);
            }
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

/// Lost ranges that reads of the data directory would meet, of which a damaged block held something, by shard. No SSTable has
/// them. Fails if a manifest cannot be read, since then nobody knows.
pub fn damaged_ranges(disk: &dyn Disk) -> Result<Vec<(u16, DamagedRange)>, StorageError> {
    let mut found = Vec::new();
    for shard in disk.list("")?.iter().filter_map(|name| layout::shard_of(name)) {
        let damaged = Manifest::read(disk, shard)?.map_or(Vec::new(), |manifest| manifest.damaged);
        found.extend(damaged.into_iter().map(|range| (shard, range)));
    }
    Ok(found)
}

fn unlisted_in(
    disk: &dyn Disk,
    directory: &str,
    shard: u16,
    names: &[String],
) -> Result<Vec<SstableFiles>, StorageError> {
    let mut files: BTreeSet<FileId> =
        names.iter().filter_map(|name| Component::parse_file_name(name)).map(|(file, _)| file).collect();
    // A staged SSTable may lack the tombstones of its values.
    names.iter().filter_map(|name| crate::engine::marked_by(name)).for_each(|file| _ = files.remove(&file));
    let table = |file| -> Result<SstableFiles, StorageError> {
        let meta = unlisted(disk, directory, file).map_err(unlisted_error)?.meta;
        Ok(SstableFiles { directory: directory.to_owned(), shard, file, meta })
    };
    files.into_iter().map(table).collect()
}

impl SstableFiles {
    pub fn open(&self, disk: &dyn Disk) -> Result<Sstable, SstableError> {
        let Some(meta) = &self.meta else {
            let files = ComponentFiles::find(disk, &self.directory, self.file)?;
            let (component, why) = match [Component::Statistics, Component::Index].map(|it| files.open(it).is_ok()) {
                [true, _] => (Component::Statistics, DamageKind::Checksum),
                [false, true] => (Component::Statistics, DamageKind::Missing),
                // The SSTable is one file, whose trailer is damaged or cut off.
                [false, false] => (Component::Data, DamageKind::Checksum),
            };
            return Err(SstableError::Damaged { file: self.file, component, block: 0, tokens: TokenSpan::ALL, why });
        };
        Sstable::open(disk, &self.directory, meta)
    }

    /// Reads every byte. Returns the first damage.
    pub fn verify(&self, disk: &dyn Disk) -> Result<(), SstableError> {
        self.open(disk)?.verify(disk, &self.directory)
    }
}

/// The partitions of a table of the schema in these SSTables of one shard, joined, in token order.
pub fn scan(
    shard: u16,
    table: TableId,
    sstables: &[Sstable],
) -> impl Iterator<Item = Result<Scanned, StorageError>> + '_ {
    Scan::of_sstables(shard, table, sstables).map(|scanned| scanned.map_err(|failed| failed.error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{OpenedStorage, StorageConfig, open};
    use kula_clock::ManualClock;
    use kula_disk::{SimDisk, log::Loss};
    use kula_lattice::{Cell, CellId, Mutation, Partition};
    use kula_types::{Actor, ClusteringKey, ColumnId, Dot, Key, PartitionKey, Timestamp, Token};
    use std::sync::Arc;

    const TABLE: TableId = TableId([1; 16]);

    /// Writes one SSTable in each of two shards, with four keys together.
    fn written(disk: &SimDisk) -> OpenedStorage {
        let config = StorageConfig { shards: Some(2), ..StorageConfig::default() };
        let date = Timestamp::from_micros(1_000_000).unwrap();
        let mut opened = open(Arc::new(disk.clone()), &config, &ManualClock::at(date), Loss::Refuse).unwrap();
        for (number, token) in (1..).zip([i64::MIN, i64::MIN + (1 << 55), 5, i64::MAX]) {
            let mid = Dot::new(Actor(9), 0, number).unwrap();
            let cell = Cell::put(Key::of(date, mid), None, bytes::Bytes::from_static(b"value"));
            let delta = Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), cell);
            let (token, key) = (Token(token), PartitionKey::copy_from(b"key"));
            let mutation = Mutation { table: TABLE, token, key, mid, previous: number - 1, delta };
            let encoded = mutation.encode();
            opened.engine.apply(vec![(mutation, encoded)]).unwrap();
        }
        let flushed: usize = (0..2).map(|shard| opened.engine.flush(shard).unwrap().tables).sum();
        assert_eq!(flushed, 2);
        opened
    }

    fn keys(disk: &SimDisk) -> usize {
        let found = find(disk).unwrap();
        let opened = found.iter().map(|files| (files.shard, [files.open(disk).unwrap()]));
        opened.map(|(shard, tables)| scan(shard, TABLE, &tables).map(Result::unwrap).count()).sum()
    }

    #[test]
    fn an_sstable_of_one_file_that_is_cut_off_is_not_said_to_lack_its_statistics() {
        let disk = SimDisk::new(1);
        drop(written(&disk));
        disk.unlink("shard-001/manifest").unwrap();
        let shard = disk.copy_of("shard-001").unwrap();
        let [name] = &shard.list("").unwrap()[..] else { panic!("one file") };
        let file = shard.open(name, kula_disk::Access::ReadWrite).unwrap();
        file.set_len(file.len().unwrap() / 2).unwrap();
        let damage = find(&shard).unwrap()[0].verify(&shard).unwrap_err();
        let is_of_the_file =
            matches!(damage, SstableError::Damaged { component: Component::Data, why: DamageKind::Checksum, .. });
        assert!(is_of_the_file, "{damage}");
    }

    #[test]
    fn tables_are_found_with_and_without_a_manifest_and_not_below_a_running_node() {
        let disk = SimDisk::new(1).keeping_files_apart();
        let opened = written(&disk);
        assert!(matches!(find(&disk), Err(StorageError::Locked)));
        drop(opened);
        assert_eq!(keys(&disk), 4);
        disk.unlink("shard-000/manifest").unwrap();
        assert_eq!(keys(&disk), 4);
        // The files of a shard alone, and not all of them.
        let [other, shard] = ["shard-000", "shard-001"].map(|shard| disk.copy_of(shard).unwrap());
        assert_eq!(keys(&other) + keys(&shard), 4);
        let [files] = &find(&shard).unwrap()[..] else { panic!("one table") };
        files.verify(&shard).unwrap();
        shard.unlink(&Component::Statistics.file_name("", files.file)).unwrap();
        let [files] = &find(&shard).unwrap()[..] else { panic!("one table") };
        let damage = files.verify(&shard).unwrap_err();
        assert!(matches!(damage, SstableError::Damaged { why: DamageKind::Missing, .. }), "{damage}");
    }
}
