//! The machines of a plan, with limits so small that a short run meets them.

use super::Shape;
use crate::process::Host;
use kula_clock::Random;
use kula_handoff::{HandoffConfig, Sizes, machine::Window};
use kula_storage::{Compression, Reserve, StorageConfig, SyncMode};

pub(super) fn hosts(nodes: usize, shape: Shape, random: &mut Random) -> Vec<Host> {
    let address = |index: usize| format!("n{}:7000", index + 1);
    // A key's join must fit a record, or its owners can never be brought together: a segment holds some of the largest.
    let segment = match shape {
        Shape::Tiny => 20 << 10,
        // Hundreds of siblings in one bucket.
        Shape::Blind => 1 << 20,
        _ => 48 << 10 << random.below(3),
    };
    let sync = match random.below(6) {
        0 => SyncMode::Periodic { ms: 10 + random.next() % 190 },
        _ => SyncMode::Group {},
    };
    let shards = u16::try_from(1 + random.below(3)).unwrap_or(1);
    let coordinators = 1 + random.below(2);
    let storage = StorageConfig {
        flush_threads: None,
        compaction_threads: None,
        read_threads: None,
        auto_snapshot: None,
        shards: Some(shards),
        memtable_heap: (if shape == Shape::Blind { 1 << 20 } else { 64 << 10 }) * u64::from(shards),
        // Tests take a memtable of a few KiB: many small tables.
        memtable_cleanup_threshold: [0.02, 0.08, 0.125, 0.4][random.below(4)],
        commitlog_total: segment * (6 + random.next() % 20),
        commitlog_segment: segment,
        sync,
        compression: if random.percent(70) { Compression::Lz4 } else { Compression::None },
        cache: 4 << 20,
        filters: None,
        compaction_rate: 0,
        // Without a reserve the disk fills to the last byte.
        reserve: if random.percent(50) { Reserve::Percent(5) } else { Reserve::Bytes(0) },
    };
    // Logs of hints that take many segments and rounds.
    let small = Sizes {
        owed_max: [1 << 20, 1 << 20, 6 << 10][random.below(3)],
        segment: 16 << 10,
        segment_record: 4 << 10,
        large_segment: 64 << 10,
        large_record: 24 << 10,
    };
    let sizes = match random.below(20) {
        // A start reads such a log whole: a few seeds of it are enough.
        0 => Sizes::of(&HandoffConfig::default()),
        1..6 => Sizes {
            segment: 4 * small.segment,
            segment_record: 4 * small.segment_record,
            large_segment: 4 * small.large_segment,
            large_record: 4 * small.large_record,
            ..small
        },
        _ => small,
    };
    let window = match random.below(4) {
        0 => Window { read_records: 7, read_bytes: 2_000, in_flight: 3, in_flight_bytes: 3_000 },
        1 => Window { read_records: 1, read_bytes: 200, in_flight: 1, in_flight_bytes: 200 },
        _ => Window::default(),
    };
    let (expect, seeds) = (u32::try_from(nodes).unwrap_or(1), nodes.min(3));
    (0..nodes)
        .map(|index| Host {
            first_format: kula_placement::form::FORMAT_NEWEST,
            name: format!("n{}", index + 1),
            address: address(index),
            dc: "dc1".into(),
            rack: format!("r{}", index % 3),
            // Each list begins with another node, its own where it is a seed.
            seeds: if nodes == 1 {
                Vec::new()
            } else {
                (0..seeds).map(|turn| address((index + turn) % seeds)).collect()
            },
            expect,
            storage: storage.clone(),
            coordinators,
            sizes,
            window,
            repair: None,
            has_paxos: false,
            sstables_from: None,
            partitions: kula_placement::limits::PARTITIONS_DEFAULT,
        })
        .collect()
}
