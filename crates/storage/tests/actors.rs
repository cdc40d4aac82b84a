//! The storage actors under a real supervisor, on one thread over a simulated disk: what is answered, what is refused,
//! what fences, and that an ordered stop answers what was taken.
#![allow(clippy::unwrap_used, reason = "a test may stop")]

mod siblings;
mod workload;

use kula_actor::{ActorThread, Backoff, Escalation, Intensity, Lost, Pending, Registry, Reply, Strategy, Supervisor};
use kula_clock::{Clock, ManualClock};
use kula_disk::{
    SimDisk, Survivors,
    log::Loss,
    sim::{Fault, Target},
};
use kula_lattice::{Cell, CellId, Mutation, OpId, Partition, Slice, SliceLimit};
use kula_storage::{
    BindCluster, ExtendLease, Flush, GetIdentity, ReadRange, ShardRead, ShardReads, ShardWrite, ShardWrites,
    Statistics, StorageConfig, StorageError, StorageHandles, StorageThreads, SyncMode, open, spawn,
};
use kula_types::{Actor, ClusterId, ClusteringKey, ColumnId, DecoratedKey, Dot, Key, Mono, Timestamp, Token};
use siblings::{put_over, sibling_of};
use std::{future::Future, sync::Arc, time::Duration};
use workload::{batches, clock, digest, open_on, partition_id, partition_ids, tiny};

#[path = "../../transport/tests/nodes/stepped.rs"]
mod stepped;

/// A running storage.
struct Running {
    handles: StorageHandles,
    clock: Arc<ManualClock>,
    hlc: Arc<kula_clock::Hlc>,
    registry: Registry,
}

/// Runs `body` beside a supervised storage and stops it in order; answers how the supervisor ended.
fn run<F: Future<Output = ()>>(
    disk: &SimDisk,
    config: &StorageConfig,
    body: impl FnOnce(Running) -> F,
) -> Result<(), Escalation> {
    actix_rt::System::new().block_on(stepped::run(async {
        let clock = Arc::new(clock());
        let opened = open(Arc::new(disk.clone()), config, &*clock, Loss::Refuse).unwrap();
        let (registry, log) = (Registry::new(), slog::Logger::root(slog::Discard, slog::o!()));
        let hlc = opened.hlc.clone();
        let threads = StorageThreads {
            shards: vec![ActorThread::Local; opened.engine.shards.len()],
            commit_log: ActorThread::Local,
            flush: ActorThread::Local,
            compaction: ActorThread::Local,
            readers: vec![ActorThread::Arbiter(actix_rt::Arbiter::new().handle()); 2],
            identity: ActorThread::Local,
        };
        let (handles, children) = spawn(opened, &registry, threads, clock.clone(), &log);
        let mut supervisor =
            Supervisor::new("storage", Strategy::OneForOne, Intensity::default(), Backoff::default(), log);
        children.into_iter().for_each(|child| supervisor.add(child));
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let running = Running { handles, clock, hlc, registry };
        let body = async {
            body(running).await;
            drop(stop);
        };
        tokio::select! {
            biased;
            ended = supervisor.run(stopped) => ended,
            () = async { body.await; std::future::pending().await } => unreachable!("it waits for ever"),
        }
    }))
}

type ShardAnswer<T> = Pending<Result<T, StorageError>>;

impl Running {
    fn apply(&self, batch: workload::Batch, sibling_cap: bool) -> Vec<ShardAnswer<()>> {
        let mut of_shard: Vec<Vec<ShardWrite>> = self.handles.shards.iter().map(|_| Vec::new()).collect();
        let mut answers = Vec::new();
        for (mutation, encoded) in batch {
            let (reply, answer) = Reply::pair();
            answers.push(answer);
            let mut write = ShardWrite::new(mutation, encoded, reply);
            write.sibling_cap = sibling_cap;
            of_shard[self.handles.shard_of(write.mutation.token)].push(write);
        }
        for (handle, ops) in self.handles.shards.iter().zip(of_shard).filter(|(_, ops)| !ops.is_empty()) {
            handle.tell(ShardWrites::new(ops)).unwrap();
        }
        answers
    }

    async fn apply_one(
        &self,
        write: (kula_lattice::Mutation, bytes::Bytes),
        sibling_cap: bool,
    ) -> Result<(), StorageError> {
        self.apply(vec![write], sibling_cap).remove(0).await.unwrap()
    }

    /// As `apply_one`, of a write that began at this time of the node's clock.
    async fn apply_begun(
        &self,
        (mutation, encoded): (Mutation, bytes::Bytes),
        began: Option<Mono>,
    ) -> Result<(), StorageError> {
        let (reply, answer) = Reply::pair();
        let shard = &self.handles.shards[self.handles.shard_of(mutation.token)];
        let mut write = ShardWrite::new(mutation, encoded, reply);
        write.began = began;
        shard.tell(ShardWrites::new(vec![write])).unwrap();
        answer.await.unwrap()
    }

    async fn read(&self, (table, key): workload::PartitionId) -> Result<Partition, StorageError> {
        let (reply, answer) = Reply::pair();
        let shard = &self.handles.shards[self.handles.shard_of(key.token)];
        shard.tell(ShardReads::new(vec![ShardRead::new(table, key, Slice::all(), SliceLimit::NONE, reply)])).unwrap();
        Ok(answer.await.unwrap()?.partition)
    }

    async fn flush(&self) -> Vec<Result<kula_storage::FlushReport, StorageError>> {
        let mut answers = Vec::new();
        for handle in &self.handles.shards {
            let (reply, answer) = Reply::pair();
            handle.tell(Flush { reply }).unwrap();
            answers.push(answer.await.unwrap());
        }
        answers
    }
}

// Promise: P1
#[test]
fn what_is_acknowledged_is_read_flushed_and_there_after_a_stop() {
    let disk = SimDisk::new(1);
    let mut expected = std::collections::BTreeMap::<workload::PartitionId, Partition>::new();
    let batches = batches(11, 30);
    for (mutation, _) in batches.iter().flatten() {
        let partition_id = (mutation.table, DecoratedKey::new(mutation.token, mutation.key.clone()));
        kula_lattice::Join::join(expected.entry(partition_id).or_default(), mutation.delta.clone());
    }
    let mut unanswered = Vec::new();
    let ended = run(&disk, &tiny(), |running| {
        let unanswered = &mut unanswered;
        async move {
            let (last, first) = batches.split_last().unwrap();
            for batch in first {
                for answer in running.apply(batch.clone(), false) {
                    answer.await.unwrap().unwrap();
                }
            }
            let reports = running.flush().await;
            assert!(reports.iter().all(|report| report.is_ok()));
            let (reply, answer) = Reply::pair();
            running.handles.shards[0].tell(Statistics { reply }).unwrap();
            let statistics = answer.await.unwrap();
            assert!(statistics.sstables > 0 && statistics.sstable_bytes > 0);
            // The stop comes while these are on their way: they are answered, and kept.
            *unanswered = running.apply(last.clone(), false);
            for partition_id in partition_ids() {
                running.read(partition_id).await.unwrap();
            }
            let metrics = running.registry.render_metrics();
            for name in ["kula_commitlog_syncs_total", "kula_storage_flushes_total", "kula_storage_memtable_bytes"] {
                assert!(metrics.contains(name), "{metrics}");
            }
        }
    });
    assert_eq!(ended, Ok(()));
    for answer in unanswered {
        let answer = actix_rt::System::new().block_on(answer);
        answer.unwrap().unwrap();
    }
    let storage = open_on(&disk).unwrap();
    for (table, key) in partition_ids() {
        let found = storage.engine.read(table, &key, &Slice::all()).unwrap();
        let wanted = expected.get(&(table, key)).cloned().unwrap_or_default();
        assert_eq!(digest(found), digest(wanted));
    }
}

/// A put of one register, dated so many milliseconds after the clock's start, by a mutation of this number.
fn register(number: u64, date_ms: i64) -> (Mutation, bytes::Bytes) {
    let (table, DecoratedKey { token, key }) = partition_id(0, 0);
    let mid = Dot::new(Actor(9), 0, number).unwrap();
    let date = Timestamp::from_micros(clock().wall().micros() + date_ms * 1_000).unwrap();
    let cell = Cell::put(Key::of(date, mid), None, bytes::Bytes::from_static(b"v"));
    let delta = Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), cell);
    let mutation = Mutation { table, token, key, mid, previous: number - 1, delta };
    let encoded = mutation.encode();
    (mutation, encoded)
}

// Promise: P14
#[test]
fn a_fresh_write_below_what_was_there_before_it_is_refused_in_memory_and_in_tables() {
    let disk = SimDisk::new(12);
    let date = |ms: i64| Timestamp::from_micros(clock().wall().micros() + ms * 1_000).unwrap();
    let ended = run(&disk, &tiny(), |running| async move {
        let fresh = |number, date_ms, began| running.apply_begun(register(number, date_ms), Some(began));
        let outranked = |answer: Result<(), StorageError>| match answer {
            Err(StorageError::Outranked { date }) => date,
            other => panic!("{other:?}"),
        };
        running.clock.advance(Duration::from_secs(1));
        let before = running.clock.mono();
        running.clock.advance(Duration::from_millis(1));
        fresh(1, 500, running.clock.mono()).await.unwrap();
        // A write that was concurrent with the first one may have a lower date.
        fresh(2, 400, before).await.unwrap();
        running.clock.advance(Duration::from_millis(1));
        assert_eq!(outranked(fresh(3, 450, running.clock.mono()).await), date(500));
        fresh(4, 501, running.clock.mono()).await.unwrap();
        // A write that was acknowledged elsewhere, or dated by its client, is never refused.
        running.apply_one(register(5, 1), false).await.unwrap();
        assert!(running.flush().await.iter().all(Result::is_ok));
        assert_eq!(outranked(fresh(6, 450, running.clock.mono()).await), date(501));
        fresh(7, 502, running.clock.mono()).await.unwrap();
    });
    assert_eq!(ended, Ok(()));
    // Replayed writes count as earlier than every new write.
    let ended = run(&disk, &tiny(), |running| async move {
        let answer = running.apply_begun(register(8, 450), Some(running.clock.mono())).await;
        assert!(matches!(answer, Err(StorageError::Outranked { date: found }) if found == date(502)), "{answer:?}");
    });
    assert_eq!(ended, Ok(()));
}

#[test]
fn a_shard_answers_its_part_of_a_range_page_by_page() {
    let batches = batches(12, 20);
    let written: std::collections::BTreeSet<_> = (batches.iter().flatten())
        .filter(|(mutation, _)| mutation.table == partition_id(0, 0).0)
        .map(|(mutation, _)| DecoratedKey::new(mutation.token, mutation.key.clone()))
        .collect();
    let ended = run(&SimDisk::new(11), &tiny(), |running| async move {
        for batch in batches {
            for answer in running.apply(batch, false) {
                answer.await.unwrap().unwrap();
            }
        }
        let mut found = std::collections::BTreeSet::new();
        for handle in &running.handles.shards {
            let mut after = DecoratedKey::before(Token::MIN);
            loop {
                let (reply, answer) = Reply::pair();
                let (table, through) = (partition_id(0, 0).0, Token::MAX);
                handle
                    .tell(ReadRange {
                        table,
                        after,
                        within: None,
                        through,
                        partitions_max: 2,
                        bytes_max: 1 << 20,
                        reply,
                    })
                    .unwrap();
                let page = answer.await.unwrap().unwrap();
                assert!(page.rows.len() <= 2);
                found.extend(page.rows.into_iter().map(|(key, _)| key));
                let Some(resume) = page.resume else { break };
                after = resume;
            }
        }
        assert_eq!(found, written);
        assert!(running.registry.render_metrics().contains("kula_storage_range_pages_total"));
    });
    assert_eq!(ended, Ok(()));
}

// Promise: P12
#[test]
fn a_failed_sync_acknowledges_nothing_and_fences_the_node() {
    let disk = SimDisk::new(2);
    let ended = run(&disk, &tiny(), |running| {
        let disk = disk.clone();
        async move {
            running.apply_one(sibling_of(0, 1, 10), false).await.unwrap();
            disk.inject(Target::Sync, 0, Fault::Io);
            let answers = running.apply(vec![sibling_of(0, 2, 10)], false);
            for answer in answers {
                assert_eq!(answer.await.unwrap_err(), Lost);
            }
            std::future::pending::<()>().await;
        }
    });
    assert!(matches!(&ended, Err(Escalation::Fenced { path, .. }) if &**path == "storage/commitlog"), "{ended:?}");
}

// Promise: P12
#[test]
fn a_flush_that_the_disk_fails_fences_the_node() {
    let disk = SimDisk::new(9);
    let ended = run(&disk, &tiny(), |running| {
        let disk = disk.clone();
        async move {
            running.apply_one(sibling_of(0, 1, 10), false).await.unwrap();
            disk.inject(Target::Sync, 0, Fault::Io);
            let (token, (reply, answer)) = (partition_id(0, 0).1.token, Reply::pair());
            running.handles.shards[running.handles.shard_of(token)].tell(Flush { reply }).unwrap();
            assert_eq!(answer.await.unwrap_err(), Lost);
            std::future::pending::<()>().await;
        }
    });
    assert!(matches!(&ended, Err(Escalation::Fenced { path, .. }) if path.starts_with("storage/shard/")), "{ended:?}");
    // A restart finds the write in the log.
    let (table, key) = partition_id(0, 0);
    assert!(!open_on(&disk).unwrap().engine.read(table, &key, &Slice::all()).unwrap().is_empty());
}

#[test]
fn a_log_past_half_of_its_bound_flushes_by_itself_also_what_a_replay_left() {
    let disk = SimDisk::new(10);
    // So much memory that only the log asks for flushes.
    let config = StorageConfig { memtable_heap: 64 << 20, ..tiny() };
    for round in 0..3 {
        let ended = run(&disk, &config, |running| async move {
            for sequence in 1..60 {
                running.apply_one(sibling_of(0, round * 100 + sequence, 500), false).await.unwrap();
            }
        });
        assert_eq!(ended, Ok(()));
    }
    let storage = open_on(&disk).unwrap();
    assert!(storage.engine.commit_log.bytes() < 48 << 10);
}

/// Whether the siblings are in memory, in SSTables, or both.
#[test]
fn a_put_that_adds_a_sibling_is_refused_past_the_cap_and_others_pass() {
    for flush_after in [0, 40, 64] {
        let ended = run(&SimDisk::new(3), &two_shards(), |running| async move {
            // Each of the first ten was replaced, so a context that names one of them replaces nothing any more.
            for sequence in 1..=10 {
                running.apply_one(sibling_of(0, sequence, 10), true).await.unwrap();
            }
            running.apply_one(put_over(0, 11, &Vec::from_iter(1..=10), None, 10), true).await.unwrap();
            running.apply_one(put_over(0, 12, &[], Some(OpId([9; 16])), 10), true).await.unwrap();
            for sequence in 13..=74 {
                running.apply_one(put_over(0, sequence, &[3], None, 10), true).await.unwrap();
                if sequence == 10 + flush_after {
                    running.flush().await;
                }
            }
            for old in [&[][..], &[1], &[2, 7]] {
                let refused = running.apply_one(put_over(0, 75, old, None, 10), true).await;
                assert!(matches!(refused, Err(StorageError::SiblingCap { siblings: 64, bytes: 640 })), "{refused:?}");
            }
            // The same write again, the same operation through another node, and one that replaces a sibling.
            running.apply_one(put_over(0, 30, &[3], None, 10), true).await.unwrap();
            running.apply_one(put_over(0, 76, &[], Some(OpId([9; 16])), 10), true).await.unwrap();
            running.apply_one(put_over(0, 77, &[50], None, 10), true).await.unwrap();
            running.apply_one(sibling_of(0, 78, 10), true).await.unwrap_err();
            // A repair brings siblings of other owners.
            running.apply_one(sibling_of(0, 78, 10), false).await.unwrap();
            let merged = put_over(0, 79, &Vec::from_iter(1..=78), None, 10);
            running.apply_one(merged, true).await.unwrap();
            running.apply_one(sibling_of(0, 80, 10), true).await.unwrap();
        });
        assert_eq!(ended, Ok(()));
    }
}

#[test]
fn large_siblings_are_refused_from_two_on() {
    let ended = run(&SimDisk::new(3), &two_shards(), |running| async move {
        running.apply_one(sibling_of(0, 1, 700 << 10), true).await.unwrap();
        running.flush().await;
        running.apply_one(sibling_of(0, 2, 700 << 10), true).await.unwrap();
        let refused = running.apply_one(sibling_of(0, 3, 1), true).await;
        assert!(matches!(refused, Err(StorageError::SiblingCap { siblings: 2, .. })), "{refused:?}");
        running.apply_one(sibling_of(1, 3, 1), true).await.unwrap();
    });
    assert_eq!(ended, Ok(()));
}

/// All 500 puts are accepted or refused before the first of them is in the memtable.
#[test]
fn puts_that_come_at_once_do_not_pass_the_cap_together() {
    let ended = run(&SimDisk::new(3), &two_shards(), |running| async move {
        let flood = (1..=500).map(|sequence| put_over(0, sequence, &[1], None, 10)).collect();
        let mut taken = 0;
        for answer in running.apply(flood, true) {
            taken += usize::from(answer.await.unwrap().is_ok());
        }
        let Partition { rows, .. } = running.read(partition_id(0, 0)).await.unwrap();
        let cells = rows.values().flat_map(|row| row.cells.values());
        let siblings: usize = cells.filter_map(|cell| cell.dots.as_ref()).map(|dots| dots.live.len()).sum();
        assert_eq!((taken, siblings), (65, 64), "the second put replaced the first");
    });
    assert_eq!(ended, Ok(()));
}

fn two_shards() -> StorageConfig {
    StorageConfig { shards: Some(2), ..StorageConfig::default() }
}

// Promise: P11
#[test]
fn a_full_disk_is_said_before_an_ack_reads_go_on_and_writes_resume() {
    let disk = SimDisk::new(4);
    let ended = run(&disk, &tiny(), |running| {
        let disk = disk.clone();
        async move {
            running.apply_one(sibling_of(0, 1, 10), false).await.unwrap();
            disk.set_space(Some(0));
            let mut sequence = 1;
            // The segment in use has its space; then there is no more.
            let error = loop {
                sequence += 1;
                if let Err(error) = running.apply_one(sibling_of(0, sequence, 500), false).await {
                    break error;
                }
            };
            assert!(matches!(error, StorageError::DiskFull { wrote: false }), "{error}");
            assert!(!running.read(partition_id(0, 0)).await.unwrap().is_empty());
            assert!(running.flush().await.iter().any(|report| matches!(report, Err(StorageError::DiskFull { .. }))));
            disk.set_space(None);
            running.apply_one(sibling_of(0, sequence, 500), false).await.unwrap();
            // The flush that waits for room is tried again by itself.
            tokio::time::sleep(Duration::from_millis(600)).await;
            assert!(running.flush().await.iter().all(|report| report.is_ok()));
        }
    });
    assert_eq!(ended, Ok(()));
    assert!(!open_on(&disk).unwrap().engine.shards.is_empty());
}

// Promise: P11, P26
/// Whichever call the disk refuses for now, of log or flush: the write is refused or taken, and nothing is fenced.
#[test]
fn one_call_refused_for_now_fences_nothing() {
    // Enough space to go on while a refused flush waits.
    let config = StorageConfig { memtable_heap: 256 << 10, commitlog_total: 1 << 20, ..tiny() };
    for fault in [Fault::Full, Fault::TooManyFiles] {
        let mut refusals = 0;
        for call in 0..70 {
            let disk = SimDisk::new(4);
            let mut acked = 0;
            let ended = run(&disk, &config, |running| {
                let (disk, acked, refusals) = (disk.clone(), &mut acked, &mut refusals);
                async move {
                    disk.inject(Target::Any, call, fault);
                    for sequence in 1..40 {
                        match running.apply_one(sibling_of(0, sequence, 500), false).await {
                            Ok(()) => *acked += 1,
                            Err(error) => {
                                let is_refusal =
                                    matches!(&error, StorageError::DiskFull { .. } | StorageError::Overloaded { .. });
                                assert!(is_refusal, "{fault:?} at {call}: {error}");
                                *refusals += 1;
                            }
                        }
                    }
                    disk.clear_faults();
                    running.apply_one(sibling_of(0, 40, 500), false).await.unwrap();
                    *acked += 1;
                }
            });
            assert_eq!(ended, Ok(()), "{fault:?} at {call}");
            assert!(acked >= 39, "{fault:?} at {call}: {acked}");
            let (table, key) = partition_id(0, 0);
            let engine = open_on(&disk.crash(Survivors::None)).unwrap().engine;
            let found = engine.read(table, &key, &Slice::all()).unwrap();
            let dots =
                found.rows.iter().flat_map(|(_, row)| row.cells.iter().filter_map(|(_, cell)| cell.dots.as_ref()));
            assert!(dots.map(|dots| dots.live.len()).sum::<usize>() >= acked, "{fault:?} at {call}");
        }
        assert!(refusals > 3, "{fault:?} refused {refusals}");
    }
}

// Promise: P9
#[test]
fn memory_is_bounded_when_flushes_cannot_keep_up() {
    let disk = SimDisk::new(5);
    let config = StorageConfig { commitlog_segment: 1 << 20, commitlog_total: 8 << 20, ..tiny() };
    let ended = run(&disk, &config, |running| {
        let disk = disk.clone();
        async move {
            running.apply_one(sibling_of(0, 1, 400), false).await.unwrap();
            // Tables find no room; the log's segment has its own.
            disk.set_space(Some(0));
            let mut sequence = 1;
            let error = loop {
                sequence += 1;
                if let Err(error) = running.apply_one(sibling_of(0, sequence, 400), false).await {
                    break error;
                }
            };
            // The writer gets the error that holds up the flush.
            assert!(matches!(error, StorageError::DiskFull { wrote: false }), "{error}");
            // The idle shard leaves it almost all of 64 KiB.
            assert!((60..160).contains(&sequence), "{sequence} writes");
            disk.set_space(None);
            tokio::time::sleep(Duration::from_millis(600)).await;
            running.apply_one(sibling_of(0, sequence, 400), false).await.unwrap();
        }
    });
    assert_eq!(ended, Ok(()));
}

// Promise: P1
#[test]
fn periodic_acknowledges_before_the_sync_and_syncs_in_time() {
    let disk = SimDisk::new(6);
    let config = StorageConfig { sync: SyncMode::Periodic { ms: 100 }, ..tiny() };
    let ended = run(&disk, &config, |running| {
        let disk = disk.clone();
        async move {
            running.apply_one(sibling_of(0, 1, 10), false).await.unwrap();
            let syncs = disk.calls(Target::Sync);
            running.apply_one(sibling_of(0, 2, 10), false).await.unwrap();
            assert_eq!(disk.calls(Target::Sync), syncs, "acknowledged without a sync");
            // The timer is late: the writer waits for a sync of its own.
            running.clock.advance(Duration::from_millis(150));
            running.apply_one(sibling_of(0, 3, 10), false).await.unwrap();
            assert_eq!(disk.calls(Target::Sync), syncs + 1);
            running.apply_one(sibling_of(0, 4, 10), false).await.unwrap();
            tokio::time::sleep(Duration::from_millis(250)).await;
            assert_eq!(disk.calls(Target::Sync), syncs + 2);
        }
    });
    assert_eq!(ended, Ok(()));
}

// Promise: P14
#[test]
fn the_lease_is_durable_before_a_stamp_passes_the_old_one() {
    let disk = SimDisk::new(7);
    let mut last = None;
    let ended = run(&disk, &tiny(), |running| {
        let (disk, last) = (disk.clone(), &mut last);
        async move {
            let stamp = |running: &Running| running.hlc.stamp(running.clock.wall());
            stamp(&running).unwrap();
            running.clock.advance(Duration::from_secs(60));
            assert!(stamp(&running).is_err(), "the lease ended long ago");
            // Every other request for space is refused too.
            (0..8).for_each(|call| disk.inject(Target::Space, call, Fault::Full));
            let (reply, extended) = Reply::pair();
            running.handles.identity.tell(ExtendLease { reply }).unwrap();
            assert!(matches!(extended.await.unwrap(), Err(StorageError::DiskFull { .. })));
            assert!(stamp(&running).is_err(), "nothing is stamped that is not leased");
            disk.clear_faults();
            // The identity file has its space beforehand.
            disk.set_space(Some(0));
            let (reply, extended) = Reply::pair();
            running.handles.identity.tell(ExtendLease { reply }).unwrap();
            extended.await.unwrap().unwrap();
            *last = Some(stamp(&running).unwrap());
        }
    });
    assert_eq!(ended, Ok(()));
    // A start whose wall clock jumped back to before all this knows how far it had got.
    let storage = open_on(&disk.crash(kula_disk::sim::Survivors::None)).unwrap();
    assert!(storage.hlc.last() >= last.unwrap());
}

#[test]
fn a_directory_belongs_to_one_cluster() {
    let cluster = |number| ClusterId(uuid::Uuid::from_u128(number));
    let disk = SimDisk::new(8);
    let ended = run(&disk, &tiny(), |running| async move {
        for (number, expected) in [(1, true), (1, true), (2, false)] {
            let (reply, bound) = Reply::pair();
            running.handles.identity.tell(BindCluster { cluster: cluster(number), reply }).unwrap();
            assert_eq!(bound.await.unwrap().is_ok(), expected);
        }
        let (reply, identity) = Reply::pair();
        running.handles.identity.tell(GetIdentity { reply }).unwrap();
        assert_eq!(identity.await.unwrap().cluster, Some(cluster(1)));
    });
    assert_eq!(ended, Ok(()));
    assert_eq!(open_on(&disk).unwrap().identity().cluster, Some(cluster(1)));
}

#[test]
fn while_a_read_waits_for_the_device_the_shard_serves_what_is_in_memory() {
    [SimDisk::new(31), SimDisk::new(31).reading_on_threads()].into_iter().for_each(assert_serves_beside_a_hung_read);
}

fn assert_serves_beside_a_hung_read(disk: SimDisk) {
    let ended = run(&disk, &StorageConfig { shards: Some(1), ..tiny() }, |running| {
        let disk = disk.clone();
        async move {
            running.apply_one(sibling_of(1, 1, 10), false).await.unwrap();
            running.flush().await;
            disk.hang_reads(true);
            let mut waits = std::pin::pin!(running.read(partition_id(0, 1)));
            assert!(futures::poll!(&mut waits).is_pending());
            running.apply_one(sibling_of(2, 2, 10), false).await.unwrap();
            assert!(!running.read(partition_id(0, 2)).await.unwrap().is_empty());
            assert!(futures::poll!(&mut waits).is_pending());
            disk.hang_reads(false);
            assert!(!waits.await.unwrap().is_empty());
        }
    });
    assert_eq!(ended, Ok(()));
}

#[test]
fn reads_from_the_device_need_no_reader_and_one_that_fails_spares_the_others() {
    let disk = SimDisk::new(32);
    let ended = run(&disk, &StorageConfig { shards: Some(1), ..StorageConfig::default() }, |running| {
        let disk = disk.clone();
        async move {
            for key in 0..4 {
                running.apply_one(sibling_of(key, u64::from(key) + 1, 5_000), false).await.unwrap();
            }
            running.flush().await;
            // This read brings the index into the cache.
            running.read(partition_id(0, 0)).await.unwrap();
            disk.inject(Target::Read, 0, Fault::Io);
            let reads = futures::future::join_all((1..4).map(|key| running.read(partition_id(0, key)))).await;
            assert_eq!(reads.iter().flatten().filter(|read| !read.is_empty()).count(), 2, "{reads:?}");
            let taken = |path: &str| running.registry.actor(path).unwrap().taken();
            assert_eq!(taken("storage/reader/0") + taken("storage/reader/1"), 0);
        }
    });
    assert_eq!(ended, Ok(()));
}

#[test]
fn an_empty_page_needs_no_reader_and_waiting_appends_share_their_messages() {
    let config = StorageConfig { shards: Some(1), ..StorageConfig::default() };
    let ended = run(&SimDisk::new(1), &config, |running| async move {
        let taken = |path: &str| running.registry.actor(path).unwrap().taken();
        let (table, after) = (partition_id(0, 0).0, DecoratedKey::before(Token::MIN));
        let (reply, page) = Reply::pair();
        let read =
            ReadRange { table, after, within: None, through: Token::MAX, partitions_max: 2, bytes_max: 1 << 20, reply };
        running.handles.shards[0].tell(read).unwrap();
        assert!(page.await.unwrap().unwrap().rows.is_empty());
        assert_eq!(taken("storage/reader/0") + taken("storage/reader/1"), 0);

        let answers = Vec::from_iter((1..=32).flat_map(|number| running.apply(vec![register(number, 0)], false)));
        for answer in answers {
            answer.await.unwrap().unwrap();
        }
        assert!(taken("storage/commitlog") < 10, "{}", taken("storage/commitlog"));
    });
    assert_eq!(ended, Ok(()));
}

#[test]
fn writing_and_scanning_an_sstable_offer_the_core_between_blocks() {
    use kula_resources::courtesy::{Manner, rest_while, set_manner};
    use kula_storage::engine::sstable::{Compression, FileId, ScanLimits, Sstable, SstableWriter, WriteOptions};
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
    static OFFERS: AtomicU64 = AtomicU64::new(0);
    set_manner(Some(Manner::default()));
    // Each sleep outlasts a step, so every offer asks again.
    let resting = rest_while(|| {
        OFFERS.fetch_add(1, Relaxed);
        std::thread::sleep(Duration::from_millis(1));
        false
    });
    std::thread::sleep(Duration::from_millis(1));
    let (disk, (write, _)) = (SimDisk::new(1), register(1, 0));
    let options = WriteOptions { block_bytes: 64, ..WriteOptions::new(write.table, Compression::None) };
    let mut writer = SstableWriter::create(&disk, "", FileId([3; 16]), 1, options).unwrap();
    for token in 0..60 {
        writer.add(&DecoratedKey::new(Token(token), write.key.clone()), &write.delta).unwrap();
    }
    let sstable = Sstable::open(&disk, "", &writer.finish().unwrap()).unwrap();
    let (blocks, written) = (sstable.statistics().blocks, OFFERS.swap(0, Relaxed));
    assert_eq!(sstable.scan(std::ops::Bound::Unbounded, ScanLimits::all()).count(), 60);
    let scanned = OFFERS.load(Relaxed);
    assert!(blocks > 2 && (blocks - 1..).contains(&written.min(scanned)), "{blocks} {written} {scanned}");
    drop(resting);
    set_manner(None);
}
