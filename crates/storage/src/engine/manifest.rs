//! The manifest of a shard: its live tables, and the position up to which they hold the log.
//!
#![doc = include_str!("../../../../docs/format/manifest.md")]
//!
//! The set of tables changes by one rename or record, so a crash leaves the old set or the new one; the next start checks files
//! that neither names (`tables`). Each table has the generation of its manifest, by which a stale block with a valid
//! checksum is recognized.

use super::{damaged_range::DamagedRange, layout, manifest_log, sstable::SstableMeta};
use crate::{StorageError, limits};
use kula_disk::{
    Disk, DiskError, Operation,
    atomic::{self, Format, StateError},
    journal::{self, Journaled},
    log::Position,
};
use kula_types::{Cursor, Truncated};

/// The format of a shard that has purged. Others write the lowest version that holds their manifest, which earlier releases read.
const FORMAT: Format = Format { magic: *b"KULAMANI", version: 3 };
/// The format with damaged ranges.
const FORMAT_2: Format = Format { version: 2, ..FORMAT };
const FORMAT_1: Format = Format { version: 1, ..FORMAT };

// The other fields take little more than 1 MiB.
const _: () =
    assert!(limits::MANIFEST_TABLES_MAX * SstableMeta::ENCODED_BYTES + (2 << 20) <= kula_disk::limits::STATE_BYTES_MAX);

/// A shard's live tables.
#[derive(Clone, Debug, PartialEq)]
pub struct Manifest {
    pub shard: u16,
    /// Rises with every change. A table keeps the generation in which it was added.
    pub generation: u64,
    /// All records of this shard before this position are in tables.
    pub flushed: Position,
    /// Reserved, and always empty: seals are kept in the schema.
    pub fences: Vec<PartitionFence>,
    pub tables: Vec<SstableMeta>,
    /// Tokens of blocks that were lost with their tables. Reads of them fail until an operator gives them up.
    pub damaged: Vec<DamagedRange>,
    /// Generation of the last change that dropped sealed tombstones. An SSTable up to this generation that is not listed may
    /// hold values that they hid, so it never becomes live again.
    pub purged_through: Option<u64>,
}

/// Progress of sealing a ring partition. Reserved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionFence {
    pub partition: u32,
    /// The epoch whose fence is durable here.
    pub fence: u32,
    /// The epoch whose round is done here.
    pub done: u32,
}

/// Errors of decoding a manifest.
#[derive(Debug, thiserror::Error)]
pub(super) enum Invalid {
    #[error("it ends too early")]
    Truncated,
    #[error("{0} bytes are left over")]
    LeftOver(usize),
    #[error("it is of shard {0}")]
    Shard(u16),
    #[error("it lists {0} entries")]
    TooMany(usize),
    #[error("an sstable's facts contradict one another")]
    Meta,
    #[error("a damaged range ends before it begins")]
    Range,
    #[error("it has room for damaged ranges and none")]
    NoRange,
    #[error("the edit of generation {0} does not fit it")]
    Edit(u64),
}

impl Manifest {
    pub fn new(shard: u16) -> Self {
        Manifest {
            shard,
            generation: 0,
            flushed: Position::START,
            fences: Vec::new(),
            tables: Vec::new(),
            damaged: Vec::new(),
            purged_through: None,
        }
    }

    /// Returns None if there is no manifest.
    pub fn read(disk: &dyn Disk, shard: u16) -> Result<Option<Self>, StorageError> {
        Manifest::read_in(disk, "", shard)
    }

    /// As `read`, in another data directory.
    pub fn read_in(disk: &dyn Disk, directory: &str, shard: u16) -> Result<Option<Self>, StorageError> {
        let damaged = |what: String| StorageError::ManifestDamaged { shard, what: what.into() };
        let name = layout::manifest_in(directory, shard);
        let read = match journal::read(disk, &name, FORMAT, FORMAT_1.version) {
            Ok(read) => read,
            Err(StateError::Disk(error)) => return Err(error.into()),
            Err(error @ StateError::Newer { .. }) => {
                return Err(StorageError::Newer { what: error.to_string().into() });
            }
            Err(error @ (StateError::Damaged { .. } | StateError::Older { .. })) => {
                return Err(damaged(error.to_string()));
            }
        };
        let Some(Journaled { version, checkpoint, records, .. }) = read else { return Ok(None) };
        let format = Format { version, ..FORMAT };
        let manifest = Manifest::decode(&checkpoint, shard, format).and_then(|it| manifest_log::replay(it, &records));
        manifest.map(Some).map_err(|invalid| damaged(invalid.to_string()))
    }

    /// Makes the manifest durable. After an error the file holds either the old one or this one.
    pub fn write(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.write_in(disk, "")
    }

    /// As `write`, in another data directory.
    pub fn write_in(&self, disk: &dyn Disk, directory: &str) -> Result<(), DiskError> {
        atomic::write_atomic(disk, &layout::manifest_in(directory, self.shard), self.format(), &self.payload()?)
    }

    /// The encoded manifest, unless it has no room in a state file.
    pub(super) fn payload(&self) -> Result<Vec<u8>, DiskError> {
        assert!(self.damaged.len() <= limits::MANIFEST_DAMAGED_MAX, "a start bounds the number of damaged ranges");
        if self.tables.len() > limits::MANIFEST_TABLES_MAX {
            return Err(DiskError::too_many_files(Operation::Write, &layout::manifest(self.shard)));
        }
        Ok(self.encode())
    }

    pub(super) fn format(&self) -> Format {
        match self.purged_through {
            Some(_) => FORMAT,
            None if self.damaged.is_empty() => FORMAT_1,
            None => FORMAT_2,
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.extend_from_slice(&self.shard.to_le_bytes());
        out.extend_from_slice(&self.generation.to_le_bytes());
        out.extend_from_slice(&self.flushed.segment.to_le_bytes());
        out.extend_from_slice(&self.flushed.offset.to_le_bytes());
        put_length(&mut out, self.fences.len());
        for fence in &self.fences {
            for number in [fence.partition, fence.fence, fence.done] {
                out.extend_from_slice(&number.to_le_bytes());
            }
        }
        put_sstables(&mut out, &self.tables);
        if self.format() != FORMAT_1 {
            put_damaged(&mut out, &self.damaged);
        }
        out.extend(self.purged_through.into_iter().flat_map(u64::to_le_bytes));
        out
    }

    fn decode(payload: &[u8], shard: u16, format: Format) -> Result<Self, Invalid> {
        let mut fields = Cursor::new(payload);
        let found = fields.u16()?;
        if found != shard {
            return Err(Invalid::Shard(found));
        }
        let generation = fields.u64()?;
        let flushed = Position { segment: fields.u64()?, offset: fields.u32()? };
        let mut fences = Vec::new();
        for _ in 0..count(&mut fields, limits::MANIFEST_FENCES_MAX)? {
            fences.push(PartitionFence { partition: fields.u32()?, fence: fields.u32()?, done: fields.u32()? });
        }
        let tables = read_sstables(&mut fields)?;
        let damaged = if format == FORMAT_1 { Vec::new() } else { read_damaged(&mut fields)? };
        if damaged.is_empty() && format == FORMAT_2 {
            return Err(Invalid::NoRange);
        }
        let purged_through = if format == FORMAT { Some(fields.u64()?) } else { None };
        match fields.rest().len() {
            0 => Ok(Manifest { shard, generation, flushed, fences, tables, damaged, purged_through }),
            left => Err(Invalid::LeftOver(left)),
        }
    }
}

pub(super) fn put_sstables(out: &mut Vec<u8>, sstables: &[SstableMeta]) {
    put_length(out, sstables.len());
    sstables.iter().for_each(|meta| out.extend_from_slice(&meta.to_bytes()));
}

pub(super) fn read_sstables(fields: &mut Cursor<'_>) -> Result<Vec<SstableMeta>, Invalid> {
    let all = 0..count(fields, limits::MANIFEST_TABLES_MAX)?;
    all.map(|_| SstableMeta::from_bytes(&fields.array()?).ok_or(Invalid::Meta)).collect()
}

pub(super) fn put_damaged(out: &mut Vec<u8>, damaged: &[DamagedRange]) {
    put_length(out, damaged.len());
    damaged.iter().for_each(|range| out.extend_from_slice(&range.to_bytes()));
}

pub(super) fn read_damaged(fields: &mut Cursor<'_>) -> Result<Vec<DamagedRange>, Invalid> {
    let all = 0..count(fields, limits::MANIFEST_DAMAGED_MAX)?;
    all.map(|_| DamagedRange::read(fields)?.ok_or(Invalid::Range)).collect()
}

pub(super) fn put_length(out: &mut Vec<u8>, length: usize) {
    let length = u32::try_from(length).unwrap_or_else(|_| unreachable!("bounded far below 4 Gi"));
    out.extend_from_slice(&length.to_le_bytes());
}

pub(super) fn count(fields: &mut Cursor<'_>, most: usize) -> Result<usize, Invalid> {
    let count = usize::try_from(fields.u32()?).unwrap_or(usize::MAX);
    if count > most { Err(Invalid::TooMany(count)) } else { Ok(count) }
}

impl From<Truncated> for Invalid {
    fn from(Truncated: Truncated) -> Self {
        Invalid::Truncated
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::{
        BlockId,
        manifest_log::{LiveManifest, ManifestEdit, ManifestWriter},
        sstable::{FileId, TokenSpan},
    };
    use kula_types::{TableId, Timestamp, Token};
    use proptest::prelude::*;

    fn meta(number: u8) -> SstableMeta {
        SstableMeta {
            file: FileId([number; 16]),
            generation: u64::from(number),
            table: TableId([number ^ 0xff; 16]),
            data_bytes: 1_000 + u64::from(number),
            index_bytes: 100,
            filter_bytes: 50,
            statistics_bytes: 40,
            statistics_crc: 0xdead_beef,
            first: Token(-5),
            last: Token(7),
        }
    }

    fn manifest(tables: u8, fences: u32) -> Manifest {
        let fence = |partition| PartitionFence { partition, fence: partition + 1, done: partition };
        Manifest {
            generation: 9,
            flushed: Position { segment: 3, offset: 4_096 },
            fences: (0..fences).map(fence).collect(),
            tables: (0..tables).map(meta).collect(),
            ..Manifest::new(2)
        }
    }

    fn with_damage(ranges: u8) -> Manifest {
        let range = |number| DamagedRange {
            block: BlockId { file: FileId([number; 16]), offset: 48 },
            table: TableId([7; 16]),
            tokens: TokenSpan { first: Token(-9), last: Token(number.into()) },
            highest: Timestamp::from_micros(i64::from(number) + 5).ok().filter(|_| number != 1),
        };
        Manifest { damaged: (0..ranges).map(range).collect(), ..manifest(1, 0) }
    }

    fn purged(ranges: u8) -> Manifest {
        Manifest { purged_through: Some(8), ..with_damage(ranges) }
    }

    proptest! {
        #![proptest_config(kula_testkit::property())]

        #[test]
        fn a_manifest_reads_back_and_is_another_shards_to_none(tables in 0u8..5, fences in 0u32..4, ranges in 0u8..3) {
            for manifest in [manifest(tables, fences), with_damage(ranges), purged(ranges)] {
                let (payload, format) = (manifest.encode(), manifest.format());
                prop_assert_eq!(Manifest::decode(&payload, 2, format).unwrap(), manifest);
                prop_assert!(matches!(Manifest::decode(&payload, 3, format), Err(Invalid::Shard(2))));
            }
        }

        #[test]
        fn any_bytes_do_not_panic(mut payload in prop::collection::vec(any::<u8>(), 0..300), from in 0usize..40) {
            drop(Manifest::decode(&payload, 2, FORMAT));
            // Past the checks of the first fields.
            let good = manifest(1, 1).encode();
            payload.splice(0..0, good[..from].iter().copied());
            drop(Manifest::decode(&payload, 2, FORMAT));
        }
    }

    #[test]
    fn a_cut_or_longer_payload_is_refused() {
        for manifest in [manifest(2, 1), with_damage(2), purged(0)] {
            let (payload, format) = (manifest.encode(), manifest.format());
            for end in 0..payload.len() {
                assert!(Manifest::decode(&payload[..end], 2, format).is_err(), "{end} bytes");
            }
            let longer = [&payload[..], &[0]].concat();
            assert!(matches!(Manifest::decode(&longer, 2, format), Err(Invalid::LeftOver(1))));
        }
        // One manifest has one form.
        let without = [&manifest(1, 1).encode()[..], &[0; 4]].concat();
        assert!(matches!(Manifest::decode(&without, 2, FORMAT_2), Err(Invalid::NoRange)));
    }

    #[test]
    fn golden_bytes_of_version_1_stay_readable() {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        insta::assert_snapshot!(hex(&manifest(1, 1).encode()), @"020009000000000000000300000000000000001000000100000000000000010000000000000001000000000000000000000000000000000000000000000000000000ffffffffffffffffffffffffffffffffe803000000000000640000000000000032000000000000002800000000000000efbeadde7ffffffffffffffb8000000000000007");
    }

    #[test]
    fn golden_bytes_of_version_2_stay_readable() {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let manifest = Manifest { tables: Vec::new(), ..with_damage(1) };
        insta::assert_snapshot!(hex(&manifest.encode()), @"02000900000000000000030000000000000000100000000000000000000001000000000000000000000000000000000000003000000000000000070707070707070707070707070707077ffffffffffffff780000000000000000500000000000000");
    }

    #[test]
    fn golden_bytes_of_version_3_stay_readable() {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let manifest = Manifest { tables: Vec::new(), ..purged(0) };
        insta::assert_snapshot!(hex(&manifest.encode()), @"020009000000000000000300000000000000001000000000000000000000000000000800000000000000");
    }

    /// A release that knows no damaged ranges reads every manifest without one.
    #[test]
    fn the_version_rises_only_with_damage_or_a_purge() {
        let disk = kula_disk::SimDisk::new(1);
        disk.create_dir("shard-002").unwrap();
        for (manifest, version) in [(manifest(1, 0), 1), (with_damage(1), 2), (manifest(2, 0), 1), (purged(0), 3)] {
            manifest.write(&disk).unwrap();
            assert_eq!(Manifest::read(&disk, 2).unwrap(), Some(manifest));
            let format = Format { version, ..FORMAT };
            assert!(atomic::read_atomic(&disk, "shard-002/manifest", format).is_ok());
        }
    }

    fn numbered(number: u128) -> SstableMeta {
        SstableMeta { file: FileId(number.to_le_bytes()), ..meta(0) }
    }

    #[test]
    fn golden_bytes_of_an_edit_stay_readable_and_fit_one_generation() {
        let (removed, put, damaged) = (vec![meta(1).file], vec![meta(0)], Some(Vec::new()));
        let before = Manifest { tables: vec![meta(1)], ..with_damage(1) };
        let record = ManifestEdit { has_purged: true, removed, put, damaged, ..ManifestEdit::after(&before) }.encode();
        insta::assert_snapshot!(record.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), @"0a0000000000000003000000000000000010000003010000000101010101010101010101010101010101000000000000000000000000000000000000000000000000000000ffffffffffffffffffffffffffffffffe803000000000000640000000000000032000000000000002800000000000000efbeadde7ffffffffffffffb800000000000000700000000");
        let records = [record];
        let after = manifest_log::replay(before, &records).unwrap();
        assert_eq!(after, Manifest { generation: 10, purged_through: Some(10), ..manifest(1, 0) });
        assert!(matches!(manifest_log::replay(after, &records), Err(Invalid::Edit(10))));
    }

    #[test]
    fn more_sstables_than_earlier_releases_took_are_stored_and_no_number_panics() {
        let disk = kula_disk::SimDisk::new(1);
        disk.create_dir("shard-002").unwrap();
        let many = Manifest { tables: (0..65_600).map(numbered).collect(), ..manifest(0, 0) };
        many.write(&disk).unwrap();
        let too_many = Manifest { tables: vec![meta(0); limits::MANIFEST_TABLES_MAX + 1], ..manifest(0, 0) };
        assert!(too_many.write(&disk).unwrap_err().is_temporary());
        assert!(Manifest::read(&disk, 2).unwrap() == Some(many));
    }

    #[test]
    fn edits_are_appended_and_a_shrunken_manifest_frees_its_room() {
        let disk = kula_disk::SimDisk::new(1);
        disk.create_dir("shard-002").unwrap();
        let mut live = LiveManifest::new(Manifest { tables: (0..500).map(numbered).collect(), ..manifest(0, 0) });
        let writer = ManifestWriter::new(&live);
        for number in 0..40_u8 {
            let (old, new) = (numbered(number.into()), numbered(500 + u128::from(number)));
            let edit = ManifestEdit { removed: vec![old.file], put: vec![new], ..ManifestEdit::after(&live) };
            writer.write(&disk, &edit).unwrap();
            live.apply(&edit);
            assert_eq!((live.get(old.file), live.get(new.file), live.tables.len()), (None, Some(&new), 500));
            assert_eq!(Manifest::read(&disk, 2).unwrap().unwrap(), *live);
            let file = journal::read(&disk, "shard-002/manifest", FORMAT_1, 1).unwrap().unwrap();
            assert_eq!((file.has_journal, file.records.len()), (true, number.into()));
        }
        let removed = live.tables.iter().map(|meta| meta.file).collect();
        writer.write(&disk, &ManifestEdit { removed, ..ManifestEdit::after(&live) }).unwrap();
        assert_eq!(disk.files(), [("shard-002/manifest".to_owned(), 8_192)]);
    }
}
