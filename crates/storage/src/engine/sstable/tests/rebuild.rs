//! `Data.db` and the manifest's entry are enough to make the other files again, and what is damaged in `Data.db` hides
//! no more than its own tokens.

use super::*;
use crate::engine::sstable::{
    Component, Rebuild, Rebuilt, ScanLimits, TokenSpan,
    limits::{FRAME_PLAIN_BYTES_MAX, READ_BYTES},
};
use kula_disk::Disk;
use kula_lattice::codec;
use std::ops::Bound;

const NEW: FileId = FileId([0xb2; 16]);

/// Rebuilds the table, whose files are all that the disk has.
fn rebuilt(disk: &SimDisk, meta: &SstableMeta) -> (Model, Vec<TokenSpan>) {
    let rebuild =
        Rebuild { disk, prefix: "", file: NEW, generation: GENERATION + 1, options: options(200, Compression::Lz4) };
    let Rebuilt { table, damage, .. } = rebuild.run(meta).unwrap();
    let spans = damage.into_iter().map(|error| match error {
        SstableError::Damaged { file: FILE, component: Component::Data, tokens, .. } => tokens,
        error => panic!("{error}"),
    });
    let Some(table) = table else { return (Model::new(), spans.collect()) };
    let sstable = Sstable::open(disk, "", &table).unwrap();
    assert_eq!(sstable.verify(disk, ""), Ok(()));
    let found = sstable.scan(Bound::Unbounded, ScanLimits::all()).map(Result::unwrap).collect();
    crate::engine::sstable::remove(disk, "", NEW).unwrap();
    (found, spans.collect())
}

/// The places of the frames in `Data.db`.
fn frames(disk: &SimDisk, meta: &SstableMeta) -> Vec<std::ops::Range<u64>> {
    let file = disk.open(&Component::Data.file_name("", FILE), kula_disk::Access::Read).unwrap();
    let (mut at, mut frames) = (48, Vec::new());
    while at < meta.data_bytes {
        let mut length = [0; 4];
        file.read_exact_at(&mut length, at + 4).unwrap();
        let end = at + 16 + u64::from(u32::from_le_bytes(length));
        frames.push(at..end);
        at = end;
    }
    frames
}

// Promise: P10
#[test]
fn data_alone_makes_all_other_files_again_also_with_a_damaged_header() {
    let mut model = small_model();
    // Longer than what is read at once.
    for number in 0..40u64 {
        let key = DecoratedKey::new(Token(i64::MAX - 100 + number.cast_signed()), PartitionKey::copy_from(b"large"));
        model.insert(key, one_row(b"", number, noise(number, READ_BYTES / 16)));
    }
    let (disk, meta, _) = table_of(options(200, Compression::Zstd), &model);
    for component in Component::ALL.into_iter().filter(|component| *component != Component::Data) {
        disk.unlink(&component.file_name("", FILE)).unwrap();
    }
    assert!(rebuilt(&disk, &meta) == (model.clone(), vec![]));
    disk.overwrite(&Component::Data.file_name("", FILE), 0, &[0xff; 48]).unwrap();
    assert!(rebuilt(&disk, &meta) == (model, vec![]));
}

// Promise: P10
#[test]
fn a_damaged_block_hides_its_own_tokens_and_no_others() {
    let model = small_model();
    let (disk, meta, _) = table_of(options(200, Compression::None), &model);
    let name = Component::Data.file_name("", FILE);
    let frames = frames(&disk, &meta);
    assert!(frames.len() > 8);
    for (first, last) in
        (0..frames.len()).flat_map(|first| [(first, first), (first, (first + 2).min(frames.len() - 1))])
    {
        // In the length, in the body, and both frames of a pair.
        for (frame, byte) in [(first, 5), (first, 20), (last, 20)] {
            disk.flip_bit(&name, frames[frame].start + byte, 1).unwrap();
        }
        let (found, damage) = rebuilt(&disk, &meta);
        assert!((1..=2).contains(&damage.len()), "{damage:?}");
        let is_unknown = |token| damage.iter().any(|span| span.contains(token));
        for (key, partition) in &model {
            assert!(found.get(key) == Some(partition) || is_unknown(key.token), "{key:?} after {first} and {last}");
        }
        let unknown = model.keys().filter(|key| is_unknown(key.token)).count();
        assert!(unknown <= 9, "{unknown} of {} after {first} and {last}", model.len());
        for (frame, byte) in [(first, 5), (first, 20), (last, 20)] {
            disk.flip_bit(&name, frames[frame].start + byte, 1).unwrap();
        }
    }
    disk.truncate(&name, frames[5].end + 3).unwrap();
    let (found, damage) = rebuilt(&disk, &meta);
    let [span] = damage[..] else { panic!("{damage:?}") };
    assert_eq!(span.last, meta.last);
    assert!(model.iter().all(|(key, partition)| span.contains(key.token) || found.get(key) == Some(partition)));
    disk.unlink(&name).unwrap();
    assert_eq!(rebuilt(&disk, &meta), (Model::new(), vec![TokenSpan { first: meta.first, last: meta.last }]));
}

// Promise: P10
#[test]
fn unreadable_sectors_hide_their_own_blocks_and_no_others() {
    let key = |number: u64| DecoratedKey::new(Token(number.cast_signed()), PartitionKey::copy_from(b"large"));
    let row = |number: u64| one_row(b"", number, noise(number, READ_BYTES / 64));
    let model: Model = (0..200).map(|number| (key(number), row(number))).collect();
    let (disk, meta, _) = table_of(options(200, Compression::None), &model);
    let name = Component::Data.file_name("", FILE);
    // One sector, three that are one behind the other, and one in another window of the file.
    for bad in [100_000..100_001, 1_000_000..1_012_000, 2_500_000..2_500_001] {
        disk.fail_reads(&name, bad).unwrap();
    }
    let (found, damage) = rebuilt(&disk, &meta);
    let is_unknown = |token| damage.iter().any(|span| span.contains(token));
    assert!(model.iter().all(|(key, row)| found.get(key) == Some(row) || is_unknown(key.token)));
    let unknown = model.keys().filter(|key| is_unknown(key.token)).count();
    assert!(damage.len() == 3 && unknown <= 15, "{unknown}: {damage:?}");
    // A file without any readable sector ends the rebuild too.
    disk.fail_reads(&name, 0..meta.data_bytes).unwrap();
    assert_eq!(rebuilt(&disk, &meta), (Model::new(), vec![TokenSpan { first: meta.first, last: meta.last }]));
}

/// A value longer than a frame, of which the second frame alone would be a block with a partition that nobody wrote.
#[test]
fn a_part_of_a_value_never_passes_for_a_block() {
    let key = |token| DecoratedKey::new(Token(token), PartitionKey::copy_from(b"k"));
    let model = |value: Vec<u8>| Model::from([(key(1), one_row(b"", 1, value)), (key(2), one_row(b"", 2, "after"))]);
    let mut forged = vec![1, 1, b'f', 0];
    let mut row = Vec::new();
    let (id, cell) = register(7, "forged");
    codec::encode_row(&kula_lattice::Row::of_cell(id, cell), &mut row);
    codec::put_bytes(&row, &mut forged);
    let table = |filler: usize| {
        let value = [vec![9; filler], forged.clone()].concat();
        table_of(options(200, Compression::None), &model(value))
    };
    // The value's offset in its block follows from the end of the block.
    let (disk, meta, _) = table(FRAME_PLAIN_BYTES_MAX);
    let plain_bytes = |frame: &std::ops::Range<u64>| usize::try_from(frame.end - frame.start).unwrap() - 16;
    let block_bytes: usize = frames(&disk, &meta)[..2].iter().map(plain_bytes).sum();
    let before_value = block_bytes - FRAME_PLAIN_BYTES_MAX - forged.len() - 16;
    let (disk, meta, _) = table(FRAME_PLAIN_BYTES_MAX - before_value);
    let second = frames(&disk, &meta)[1].clone();
    assert_eq!(second.end - second.start, 16 + forged.len() as u64 + 16, "the forged segment and the directory");
    disk.flip_bit(&Component::Data.file_name("", FILE), 1_000, 1).unwrap();
    let (found, damage) = rebuilt(&disk, &meta);
    assert_eq!(found.keys().collect::<Vec<_>>(), [&key(2)]);
    assert_eq!(damage, [TokenSpan { first: Token(1), last: Token(2) }]);
}
