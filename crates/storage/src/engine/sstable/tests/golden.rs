//! Tables of each format version, as a release wrote them, must stay readable for ever.

use super::*;
use crate::engine::{
    compaction::Merge,
    layout,
    sstable::{Component, Rebuild, Rebuilt, ScanLimits},
};
use kula_disk::Disk;
use kula_lattice::{Body, Context, Live, Lww, NewSibling, OpId, RangeFloors, Row};
use std::ops::{Bound, ControlFlow};

/// A file of a fixture.
macro_rules! fixture {
    ($version:literal, $suffix:literal) => {
        include_bytes!(concat!(
            "../../../../testdata/sstable-v",
            $version,
            "/a1a1a1a1a1a1a1a1a1a1a1a1a1a1a1a1-",
            $suffix
        ))
    };
}

const META_1: &[u8] = include_bytes!("../../../../testdata/sstable-v1/meta");
const META_2: &[u8] = include_bytes!("../../../../testdata/sstable-v2/meta");
const META_3: &[u8] = include_bytes!("../../../../testdata/sstable-v3/meta");
const FILES_1: [(Component, &[u8]); 4] = [
    (Component::Data, fixture!(1, "Data.db")),
    (Component::Index, fixture!(1, "Index.db")),
    (Component::Filter, fixture!(1, "Filter.db")),
    (Component::Statistics, fixture!(1, "Statistics.db")),
];
const FILES_2: [(Component, &[u8]); 8] = [
    (Component::Data, fixture!(2, "Data.db")),
    (Component::Index, fixture!(2, "Index.db")),
    (Component::Summary, fixture!(2, "Summary.db")),
    (Component::Filter, fixture!(2, "Filter.db")),
    (Component::CompressionInfo, fixture!(2, "CompressionInfo.db")),
    (Component::Statistics, fixture!(2, "Statistics.db")),
    (Component::Digest, fixture!(2, "Digest.crc32")),
    (Component::Toc, fixture!(2, "TOC.txt")),
];
const FILES_3: [(Component, &[u8]); 8] = [
    (Component::Data, fixture!(3, "Data.db")),
    (Component::Index, fixture!(3, "Index.db")),
    (Component::Summary, fixture!(3, "Summary.db")),
    (Component::Filter, fixture!(3, "Filter.db")),
    (Component::CompressionInfo, fixture!(3, "CompressionInfo.db")),
    (Component::Statistics, fixture!(3, "Statistics.db")),
    (Component::Digest, fixture!(3, "Digest.crc32")),
    (Component::Toc, fixture!(3, "TOC.txt")),
];

/// The small model, and a partition with one of everything a cell can hold.
fn golden_model(version: u8) -> Model {
    let time = |micros| Timestamp::from_micros(micros).unwrap();
    let dot = |seq| Dot::new(Actor(0x0123_4567_89ab_cdef), 3, seq).unwrap();
    let id = |column, path: &'static [u8]| CellId { column: ColumnId(column), path: bytes::Bytes::from_static(path) };
    let sibling =
        NewSibling { hlc: time(1_000), op_id: Some(OpId([8; 16])), exp: Some(time(9_000)), body: "sibling".into() };
    let context = Context { dots: vec![(dot(4), 2)], lww: Some(Key::of(time(500), dot(3))) };
    let causal = Cell::causal_put(&context, dot(20), 11, sibling);
    let mut stub = causal.clone();
    if let Some(live) = stub.dots.as_mut().and_then(|dots| dots.live.get_mut(&dot(20))) {
        *live = Live { body: Body::STUB, op_id: None, ..live.clone() };
    }
    let register =
        Lww { key: Key::of(time(i64::MAX), dot(Dot::SEQ_MAX)), exp: None, body: Body::Full("register".into()) };
    let full = Row {
        floor: Some(Key::before(time(1), dot(1))),
        marker: Some(register.clone()),
        collections: [(ColumnId(4), Key::delete_at(time(3)))].into_iter().collect(),
        cells: [
            (id(1, b""), causal),
            (id(2, b""), stub),
            (id(3, b""), Cell { lww: Some(register), floor: Some(Key::delete_at(time(-7))), dots: None }),
            (id(4, b"element"), Cell::causal_delete(&context, dot(30), 29)),
            (id(5, b""), Cell::delete(Timestamp::MIN)),
        ]
        .into_iter()
        .collect(),
    };
    let from_a = Bound::Included(ClusteringKey::copy_from(b"a"));
    let partition = Partition {
        floor: Some(Key::delete_at(Timestamp::MIN)),
        statics: Some(Box::new(full.clone())),
        ranges: RangeFloors::one(from_a, Bound::Unbounded, Key::delete_at(time(12))),
        rows: [(ClusteringKey::default(), full)].into_iter().collect(),
    };
    let mut model = small_model();
    if version == 1 {
        // The small model had no range deletes when format 1 was written.
        model.values_mut().for_each(|partition| partition.ranges = RangeFloors::new());
    }
    model.insert(DecoratedKey::new(Token::MAX, PartitionKey::copy_from(b"everything")), partition);
    model
}

/// Opens a fixture and reads it in every way.
fn open_golden(model: &Model, meta: &[u8], files: &[(Component, &[u8])]) -> (SimDisk, Sstable) {
    let disk = SimDisk::new(6).keeping_files_apart();
    for (component, bytes) in files {
        disk.create(&component.file_name("", FILE)).unwrap().write_at(bytes, 0).unwrap();
    }
    let meta = SstableMeta::from_bytes(meta.try_into().unwrap()).unwrap();
    let sstable = Sstable::open(&disk, "", &meta).unwrap();
    assert_eq!(sstable.verify(&disk, ""), Ok(()));
    assert_eq!(sstable.damage_beside_data(&disk, ""), None);
    let found: Model = sstable.scan(Bound::Unbounded, ScanLimits::all()).map(Result::unwrap).collect();
    assert_eq!(found, *model);
    for (key, partition) in model {
        assert_eq!(sstable.get(key, &kula_lattice::Slice::all()).unwrap().as_ref(), Some(partition));
    }
    (disk, sstable)
}

#[test]
fn golden_bytes_of_version_1_stay_readable_and_become_the_newest_when_written_anew() {
    let model = golden_model(1);
    let (disk, sstable) = open_golden(&model, META_1, &FILES_1);
    assert_eq!(sstable.statistics().contents(), None);
    let file = FileId([3; 16]);
    let rebuild = Rebuild { disk: &disk, prefix: "", file, generation: 8, options: options(200, Compression::Lz4) };
    let Rebuilt { table, damage, .. } = rebuild.run(sstable.meta()).unwrap();
    assert_eq!(damage, []);
    let rebuilt = Sstable::open(&disk, "", &table.unwrap()).unwrap();
    assert_eq!(rebuilt.verify(&disk, ""), Ok(()));
    assert!(rebuilt.statistics().contents().is_some());
    let found: Model = rebuilt.scan(Bound::Unbounded, ScanLimits::all()).map(Result::unwrap).collect();
    assert_eq!(found, model);
}

#[test]
fn a_merge_makes_the_newest_version_of_version_1() {
    let (disk, directory) = (SimDisk::new(7).keeping_files_apart(), layout::shard_dir(0));
    disk.create_dir(&directory).unwrap();
    for (component, bytes) in FILES_1 {
        disk.create(&component.file_name(&directory, FILE)).unwrap().write_at(bytes, 0).unwrap();
    }
    let old = SstableMeta::from_bytes(META_1.try_into().unwrap()).unwrap();
    let input = (&Sstable::open(&disk, &directory, &old).unwrap()).into();
    let mut merge = Merge::new(0, old.table, vec![input], Compression::Zstd);
    merge.begin_piece(GENERATION + 1, None);
    let piece = merge.next_piece(&disk, &mut |_| ControlFlow::Continue(())).unwrap();
    assert!(piece.is_last && piece.used_up == [FILE]);
    let merged = Sstable::open(&disk, &directory, &piece.added.unwrap()).unwrap();
    assert_eq!(merged.verify(&disk, &directory), Ok(()));
    assert!(merged.statistics().contents().is_some());
    let mut model = golden_model(1);
    model.values_mut().for_each(|partition| partition.compact(None, None));
    let found: Model = merged.scan(Bound::Unbounded, ScanLimits::all()).map(Result::unwrap).collect();
    assert_eq!(found, model);
}

#[test]
fn golden_bytes_of_version_2_stay_readable() {
    let (_, sstable) = open_golden(&golden_model(2), META_2, &FILES_2);
    let contents = sstable.statistics().contents().unwrap();
    assert_eq!((contents.stubs, contents.dead_dots), (2, 6), "as the model has them");
    let text = |at: usize| std::str::from_utf8(FILES_2[at].1).unwrap();
    assert_eq!(text(6), format!("{}\n", crc32fast::hash(FILES_2[0].1)));
    insta::assert_snapshot!(text(7), @r"
    Data.db
    Index.db
    Summary.db
    Filter.db
    CompressionInfo.db
    Statistics.db
    Digest.crc32
    TOC.txt
    ");
}

#[test]
fn golden_bytes_of_version_3_stay_readable() {
    let (_, sstable) = open_golden(&golden_model(3), META_3, &FILES_3);
    assert_eq!(sstable.statistics().contents().unwrap().slots, Some(vec![kula_lattice::Slot::Head]));
}

#[test]
fn every_flipped_bit_of_an_older_version_is_found() {
    for (version, meta, files) in [(1, META_1, &FILES_1[..]), (2, META_2, &FILES_2), (3, META_3, &FILES_3)] {
        let (disk, sstable) = open_golden(&golden_model(version), meta, files);
        for (name, length) in disk.files() {
            for offset in 0..length {
                disk.flip_bit(&name, offset, 3).unwrap();
                let verified = Sstable::open(&disk, "", sstable.meta()).and_then(|it| it.verify(&disk, ""));
                assert!(verified.is_err(), "version {version}: {name} at {offset}");
                disk.flip_bit(&name, offset, 3).unwrap();
            }
        }
    }
}
