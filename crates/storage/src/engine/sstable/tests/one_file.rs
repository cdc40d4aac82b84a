//! Small tables, whose components share one file.

use super::{FILE, GENERATION, Model, noise, one_row, options, small_model, table_on};
use crate::engine::sstable::{Component, Compression, FileId, Rebuild, Sstable, WriteOptions, unlisted};
use kula_disk::{Disk, SimDisk};
use kula_lattice::{Cell, CellId, Partition, Slice};
use kula_types::{Actor, ClusteringKey, ColumnId, DecoratedKey, Dot, Horizon, Key, PartitionKey, Timestamp, Token};

fn newest() -> WriteOptions {
    options(400, Compression::None)
}

fn model_of(count: u64, bytes: usize) -> Model {
    let key = |number: u64| DecoratedKey::new(Token(number as i64), PartitionKey::copy_from(&number.to_be_bytes()));
    (1..=count).map(|number| (key(number), one_row(b"", number, noise(number, bytes)))).collect()
}

fn assert_holds(sstable: &Sstable, model: &Model) {
    for (key, partition) in model {
        assert_eq!(sstable.get(key, &Slice::all()).unwrap().as_ref(), Some(partition));
    }
}

#[test]
fn a_small_table_is_one_file_and_a_large_one_eight() {
    for (model, files) in [(small_model(), 1), (model_of(200, 1_000), 1), (model_of(300, 1_000), 8)] {
        let (disk, meta, sstable) = table_on(SimDisk::new(1), newest(), &model);
        assert_eq!(disk.files().len(), files);
        assert_holds(&sstable, &model);
        sstable.verify(&disk, "").unwrap();
        let found = unlisted(&disk, "", FILE).unwrap();
        assert_eq!((found.meta, found.is_finished), (Some(meta), true));
    }
}

#[test]
fn the_bytes_of_one_file_stay_as_they_are() {
    let (disk, ..) = table_on(SimDisk::new(1), newest(), &model_of(1, 4));
    let file = disk.open(&Component::Data.file_name("", FILE), kula_disk::Access::Read).unwrap();
    let mut bytes = vec![0; usize::try_from(file.len().unwrap()).unwrap()];
    file.read_exact_at(&mut bytes, 0).unwrap();
    let line = |line: &[u8]| line.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    insta::assert_snapshot!(bytes.chunks(48).map(line).collect::<Vec<_>>().join("\n"));
}

#[test]
fn one_file_of_version_3_stays_readable() {
    let (disk, bytes) = (SimDisk::new(1), include_bytes!("../../../../testdata/sstable-v3/one-file"));
    disk.create(&Component::Data.file_name("", FILE)).unwrap().write_at(bytes, 0).unwrap();
    let sstable = Sstable::open(&disk, "", &unlisted(&disk, "", FILE).unwrap().meta.unwrap()).unwrap();
    assert_holds(&sstable, &model_of(1, 4));
    sstable.verify(&disk, "").unwrap();
}

#[test]
fn every_flipped_bit_is_found_and_only_one_in_a_data_block_loses_rows() {
    let model = model_of(12, 50);
    let (disk, meta, _) = table_on(SimDisk::new(1), newest(), &model);
    let (name, length) = disk.files().pop().unwrap();
    for offset in 0..length {
        disk.flip_bit(&name, offset, 3).unwrap();
        let verified = Sstable::open(&disk, "", &meta).and_then(|sstable| sstable.verify(&disk, ""));
        assert!(verified.unwrap_err().is_damage(), "at {offset}");
        let file = FileId([1; 16]);
        let rebuilt = Rebuild { disk: &disk, prefix: "", file, generation: GENERATION, options: newest() }.run(&meta);
        let rebuilt = rebuilt.unwrap();
        assert_eq!(rebuilt.damage.is_empty(), !(48..meta.data_bytes).contains(&offset), "at {offset}");
        if rebuilt.damage.is_empty() {
            assert_holds(&Sstable::open(&disk, "", &rebuilt.table.unwrap()).unwrap(), &model);
        }
        crate::engine::sstable::remove(&disk, "", file).unwrap();
        disk.flip_bit(&name, offset, 3).unwrap();
    }
}

#[test]
fn a_file_that_is_cut_short_is_unfinished() {
    let (disk, ..) = table_on(SimDisk::new(1), newest(), &small_model());
    let (name, length) = disk.files().pop().unwrap();
    for length in [length - 1, length / 2, 10, 0] {
        disk.open(&name, kula_disk::Access::ReadWrite).unwrap().set_len(length).unwrap();
        assert!(!unlisted(&disk, "", FILE).unwrap().is_finished);
    }
}

#[test]
fn a_table_is_below_a_horizon_exactly_if_all_its_keys_are() {
    let at = |micros| Timestamp::from_micros(micros).unwrap();
    let put = |micros, epoch| {
        let key = Key::of(at(micros), Dot::new(Actor(1), epoch, 1).unwrap());
        (
            key,
            Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), Cell::put(key, None, "v".into())),
        )
    };
    let delete = |key| (key, Partition { floor: Some(key), ..Partition::default() });
    let all = [put(5, 0), put(50, 2), put(1, 4), delete(Key::delete_at(at(9))), delete(Key::delete_in(at(1), 3))];
    for pair in all.iter().flat_map(|one| all.iter().map(move |other| [one, other])) {
        let model: Model = model_of(2, 1).into_keys().zip(pair.map(|(_, partition)| partition.clone())).collect();
        let new = table_on(SimDisk::new(1), newest(), &model).2;
        for horizon in (1..6).flat_map(|epoch| [4, 5, 9].map(|date| Horizon { epoch, date: at(date) })) {
            assert_eq!(new.is_below(horizon), pair.iter().all(|(key, _)| key.is_below(horizon)), "{horizon:?}");
        }
    }
}
