//! The change log beside a real commit log: a reader gets every acknowledged change, or learns of a hole.

mod bulk;
mod past;

use super::*;
use crate::engine::Records;
use crate::{
    StorageConfig, SyncMode,
    engine::Engine,
    machine::commit_log::{CommitLogEffect, CommitLogEvent, CommitLogMachine},
};
use kula_clock::{ManualClock, Random};
use kula_disk::{
    SimDisk,
    log::Loss,
    sim::{Fault, Survivors, Target},
};
use kula_lattice::{Cell, CellId, Mutation, Partition};
use kula_types::{Actor, ClusteringKey, ColumnId, Dot, Key, Mono, PartitionKey, TableId, Token};
use std::collections::BTreeSet;

const TABLE: TableId = TableId([7; 16]);

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_micros((1 + seconds) * 1_000_000).unwrap()
}

fn mutation(number: u64) -> Bytes {
    let mid = Dot::new(Actor(1), 0, number).unwrap();
    let cell = Cell::put(Key::of(at(0), mid), None, vec![0; 300].into());
    let delta = Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), cell);
    let (token, key) = (Token(number.cast_signed()), PartitionKey::copy_from(b"k"));
    Mutation { table: TABLE, token, key, mid, previous: number - 1, delta }.encode()
}

/// The two logs of a node, with the queue between their threads.
struct Node {
    commits: CommitLogMachine,
    changes: ChangeLog,
    queue: Vec<(Vec<Change>, Position)>,
    now: i64,
}

impl Node {
    fn start(disk: &SimDisk, sync: SyncMode, loss: Loss) -> Node {
        let (commitlog_total, commitlog_segment) = (1 << 20, 12 << 10);
        let config = StorageConfig { shards: Some(1), commitlog_total, commitlog_segment, ..StorageConfig::default() };
        let opened = crate::open(Arc::new(disk.clone()), &config, &ManualClock::at(at(0)), loss).unwrap();
        let Engine { commit_log, change_log, .. } = opened.engine;
        let commits = CommitLogMachine::new(commit_log, sync, Mono::default());
        let mut node = Node { commits, changes: change_log, queue: Vec::new(), now: 0 };
        node.step(CommitLogEvent::Attached { shard: 0 });
        node
    }

    fn step(&mut self, event: CommitLogEvent) {
        let mut effects = Vec::new();
        self.commits.step(Mono::default(), event, &mut effects);
        for effect in effects {
            match effect {
                CommitLogEffect::Write => self.step(CommitLogEvent::Write),
                CommitLogEffect::Sync => self.step(CommitLogEvent::Sync),
                CommitLogEffect::Copy { changes, until } => self.queue.push((changes, until)),
                CommitLogEffect::Logged { outcome, .. } => assert!(outcome.is_ok(), "{outcome:?}"),
                CommitLogEffect::Fence { cause } => panic!("{cause}"),
                _ => {}
            }
        }
    }

    fn write(&mut self, number: u64) {
        self.step(CommitLogEvent::Append { records: Records::new(0, &[mutation(number)], &[(0, ChangeKind::Write)]) });
    }

    /// The turn of the change log's thread.
    fn copy(&mut self) {
        for (changes, until) in std::mem::take(&mut self.queue) {
            self.changes.append(changes, until, Some(at(self.now)));
            self.changes.sync();
            self.step(CommitLogEvent::Copied { until });
        }
    }

    /// Reads to the end. Returns the numbers of the writes, and whether there was a hole.
    fn read(&mut self, from: &mut ChangesFrom) -> (Vec<u64>, bool) {
        self.step(CommitLogEvent::PassOnChanges);
        self.copy();
        let (mut numbers, mut has_hole) = (Vec::new(), false);
        loop {
            let query = ChangeQuery::new(*from, TABLE, Token::MIN..=Token::MAX, 1_000);
            let page = self.changes.read(&query).unwrap().unwrap();
            numbers.extend(page.changes.iter().map(|change| Mutation::decode(change).unwrap().mid.seq()));
            (has_hole, *from) = (has_hole || page.has_hole, ChangesFrom::After(page.last));
            if page.last == page.head {
                return (numbers, has_hole);
            }
        }
    }
}

fn segments(disk: &SimDisk) -> Vec<String> {
    let names = disk.files().into_iter().map(|(name, _)| name);
    names.filter(|name| name.starts_with("changes/") && name.ends_with(".log")).collect()
}

#[test]
fn a_reader_gets_each_acknowledged_change_in_order_and_twice_only_after_a_power_loss() {
    for seed in 0..60 {
        let (mut random, mut disk) = (Random::new(seed), SimDisk::new(seed));
        let mut node = Node::start(&disk, SyncMode::Group {}, Loss::Refuse);
        let (mut from, mut written, mut read) = (ChangesFrom::Beginning, Vec::new(), Vec::new());
        let mut has_crashed = false;
        for number in 1..=150 {
            match if number == 150 { 2 } else { random.below(12) } {
                0 => node.step(CommitLogEvent::Settle),
                1 => node.copy(),
                2 => {
                    let (numbers, has_hole) = node.read(&mut from);
                    // A start copies a batch again whose last record was torn.
                    for number in numbers {
                        if !(has_crashed && read.contains(&number)) {
                            read.push(number);
                        }
                    }
                    has_crashed = false;
                    assert!(!has_hole && read == written, "seed {seed}: {read:?} of {written:?}");
                }
                3 => {
                    // The copies are written and not synced.
                    node.queue.iter().for_each(|(changes, until)| node.changes.append(changes.clone(), *until, None));
                    (disk, has_crashed) = (disk.crash(Survivors::Torn(random.next())), true);
                    node = Node::start(&disk, SyncMode::Group {}, Loss::Refuse);
                }
                4 | 5 => {
                    node.step(CommitLogEvent::Append { records: Records::new(0, &vec![mutation(number); 3], &[]) })
                }
                _ => {
                    node.write(number);
                    written.push(number);
                }
            }
        }
    }
}

#[test]
fn the_commit_log_keeps_flushed_changes_until_they_are_copied() {
    let disk = SimDisk::new(1);
    let mut node = Node::start(&disk, SyncMode::Group {}, Loss::Refuse);
    (1..=40).for_each(|number| node.write(number));
    let (until, full) = (node.commits.log().end(), node.commits.log().bytes());
    node.step(CommitLogEvent::Flushed { shard: 0, until });
    assert_eq!(node.commits.log().bytes(), full);
    let mut restarted = Node::start(&disk.crash(Survivors::None), SyncMode::Group {}, Loss::Refuse);
    assert_eq!(restarted.read(&mut ChangesFrom::Beginning), (Vec::from_iter(1..=40), false));

    let mut node = Node::start(&SimDisk::new(2), SyncMode::Group {}, Loss::Refuse);
    (1..=40).for_each(|number| node.write(number));
    node.step(CommitLogEvent::Flushed { shard: 0, until: node.commits.log().end() });
    node.copy();
    assert_eq!(node.commits.log().bytes(), 12 << 10);
}

#[test]
fn a_change_log_that_stands_still_refuses_no_write_and_a_crash_meanwhile_is_a_hole() {
    let disk = SimDisk::new(1);
    let (mut node, mut from) = (Node::start(&disk, SyncMode::Group {}, Loss::Refuse), ChangesFrom::Beginning);
    node.read(&mut from);
    for number in 1..=1_500 {
        node.write(number);
        node.step(CommitLogEvent::Flushed { shard: 0, until: node.commits.log().end() });
    }
    let mut restarted = Node::start(&disk.crash(Survivors::All), SyncMode::Group {}, Loss::Refuse);
    assert!(restarted.read(&mut from).1);
}

#[test]
fn a_reader_syncs_a_periodic_commit_log_and_never_sees_a_write_that_a_power_loss_takes() {
    let (disk, periodic) = (SimDisk::new(1), SyncMode::Periodic { ms: 10_000 });
    let (mut node, mut from) = (Node::start(&disk, periodic, Loss::Refuse), ChangesFrom::Beginning);
    node.write(1);
    assert_eq!(node.read(&mut from), (vec![1], false));
    node.write(2);
    node.step(CommitLogEvent::Settle);
    node.copy();
    let mut node = Node::start(&disk.crash(Survivors::None), periodic, Loss::Refuse);
    node.write(3);
    assert_eq!(node.read(&mut from), (vec![3], false));
}

#[test]
fn every_way_to_lose_an_unread_change_is_a_hole_and_later_changes_still_come() {
    type Harm = fn(SimDisk, &mut Node) -> Option<(SimDisk, Loss)>;
    let harms: [(&str, Harm); 8] = [
        ("accepted loss", |disk, _| Some((disk, Loss::Accept))),
        ("deleted directory", |disk, _| {
            disk.list("changes").unwrap().iter().for_each(|name| disk.unlink(&format!("changes/{name}")).unwrap());
            disk.remove_dir("changes").unwrap();
            Some((disk, Loss::Refuse))
        }),
        ("deleted segment", |disk, _| disk.unlink(&segments(&disk)[2]).ok().map(|()| (disk, Loss::Refuse))),
        ("flipped record", |disk, _| disk.flip_bit(&segments(&disk)[2], 8_300, 0).ok().and(None)),
        ("flipped headers", |disk, _| {
            [20, 4_116].into_iter().for_each(|byte| disk.flip_bit(&segments(&disk)[2], byte, 0).unwrap());
            Some((disk, Loss::Refuse))
        }),
        ("failed write", |disk, node| {
            node.write(61);
            node.step(CommitLogEvent::Settle);
            disk.inject(Target::Write, 0, Fault::Io);
            node.copy();
            None
        }),
        ("bound in bytes", |_, node| {
            node.changes.configure(ChangeLogConfig { total: 0, ..ChangeLogConfig::default() });
            node.changes.trim(at(0));
            assert!(node.changes.status().trimmed > 0 && node.changes.status().bytes == 24 << 10);
            None
        }),
        ("age", |_, node| {
            node.changes.trim(at(73 * 3_600));
            assert_eq!(node.changes.status().trimmed, 0);
            None
        }),
    ];
    for (name, harm) in harms {
        let disk = SimDisk::new(1);
        let (mut node, mut from) = (Node::start(&disk, SyncMode::Group {}, Loss::Refuse), ChangesFrom::Beginning);
        node.write(1);
        node.read(&mut from);
        (2..=60).for_each(|number| node.write(number));
        node.read(&mut ChangesFrom::End);
        if let Some((disk, loss)) = harm(disk, &mut node) {
            node = Node::start(&disk.crash(Survivors::All), SyncMode::Group {}, loss);
        }
        node.write(99);
        for mut from in [from, ChangesFrom::Beginning] {
            let (numbers, has_hole) = node.read(&mut from);
            assert!(has_hole && numbers.last() == Some(&99), "{name}: {has_hole}, {numbers:?}");
            assert_eq!(node.read(&mut from), (Vec::new(), false), "{name}");
        }
    }
}

#[test]
fn a_place_in_a_directory_that_was_rolled_back_is_not_taken_for_a_later_record() {
    let disk = SimDisk::new(1);
    let (mut node, mut from) = (Node::start(&disk, SyncMode::Group {}, Loss::Refuse), ChangesFrom::Beginning);
    node.write(1);
    node.read(&mut from);
    let earlier = disk.crash(Survivors::All);
    for (disk, seed) in [(earlier.copy_of("").unwrap(), 2), (earlier, 3)] {
        disk.reseed(seed);
        let mut node = Node::start(&disk, SyncMode::Group {}, Loss::Refuse);
        node.write(seed);
        assert_eq!(node.read(&mut from).1, seed == 3);
    }
}

#[test]
fn a_quiet_log_forgets_old_writes_and_a_reader_that_polls_keeps_its_place() {
    let disk = SimDisk::new(1);
    let (mut node, mut from) = (Node::start(&disk, SyncMode::Group {}, Loss::Refuse), ChangesFrom::Beginning);
    node.write(1);
    for hour in 0..90 {
        node.now = hour * 3_600;
        node.changes.trim(at(node.now));
        assert!(!node.read(&mut from).1, "hour {hour}");
        let kept = BTreeSet::from_iter(node.read(&mut ChangesFrom::Beginning).0);
        assert!(if hour <= 72 { kept.len() == 1 } else { hour <= 83 || kept.is_empty() }, "hour {hour}");
    }
}

#[test]
fn a_record_has_these_bytes_and_no_others_decode() {
    let header = Header { is_first: true, run: 2, time: Some(at(0)), copied: Position { segment: 3, offset: 4 } };
    let mut bytes = Vec::new();
    record::encode(header, &[Bytes::from_static(b"ab")], &mut bytes);
    let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(text, concat!("01", "0200000000000000", "40420f0000000000", "030000000000000004000000", "020000006162"));
    assert_eq!(record::decode(&bytes), Some((header, vec![&b"ab"[..]])));
    assert!(
        (0..bytes.len()).all(|length| length == record::HEADER_BYTES || record::decode(&bytes[..length]).is_none())
    );
}

#[test]
fn a_read_from_a_time_has_a_hole_only_if_that_time_is_trimmed_or_the_node_may_not_have_logged() {
    let mut node = Node::start(&SimDisk::new(1), SyncMode::Group {}, Loss::Refuse);
    for number in 1..=100 {
        node.now += 10;
        node.write(number);
        node.read(&mut ChangesFrom::End);
    }
    let since = |time, on: Option<i64>| ChangesFrom::Since { time: at(time), logged_from: on.map(at) };
    assert_eq!(node.read(&mut since(20, None)), (Vec::from_iter(1..=100), false));
    node.changes.configure(ChangeLogConfig { keep: Duration::from_secs(400), ..ChangeLogConfig::default() });
    node.changes.trim(at(1_000));
    assert!(node.read(&mut since(20, None)).1);
    assert_eq!(node.read(&mut since(900, Some(885))), (Vec::from_iter(84..=100), false));
    assert!(node.read(&mut since(900, Some(895))).1);
    assert_eq!(node.read(&mut since(5_000, None)), (Vec::new(), false));
}
