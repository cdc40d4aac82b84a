//! Runs `testdata/commit_log/*.txt` on a commit log of two shards: events in, every effect out, blessed snapshots beside.
//!
//! A line is `periodic MS` (a log of this mode instead of `group`), `disk BYTES RESERVE` (a log on a disk of this size), `at MS`, `attach SHARD`, `append SHARD BYTES ..`, `write`, `sync`,
//! `settle`, `flushed SHARD` or `stop`.

use super::commit_log::{CommitLogEffect, CommitLogEvent, CommitLogMachine};
use crate::{
    Reserve, StorageError, SyncMode,
    engine::{CommitLog, CommitLogConfig, LogExtent},
};
use bytes::Bytes;
use kula_actor::Reply;
use kula_disk::{
    SimDisk,
    log::{LogError, Loss, Position},
};
use kula_types::Mono;
use std::{fmt::Write, sync::Arc};

fn machine(sync: SyncMode, space: Option<(u64, u64)>) -> CommitLogMachine {
    let disk = SimDisk::new(1);
    disk.set_space(space.map(|(bytes, _)| bytes));
    let reserve = Reserve::Bytes(space.map_or(0, |(_, reserve)| reserve));
    let config = CommitLogConfig { total: 48 << 10, segment: 12 << 10, extent: LogExtent::NONE, reserve };
    let (log, replay) = CommitLog::open(Arc::new(disk), config, &[Position::START; 2]).unwrap();
    replay.run(Position::START, Loss::Refuse, |_, _| Ok::<_, LogError>(())).unwrap();
    CommitLogMachine::new(log, sync, Mono::default())
}

fn event(machine: &CommitLogMachine, words: &[&str]) -> CommitLogEvent {
    let shard = |word: &str| word.parse().unwrap();
    match words {
        ["attach", number] => CommitLogEvent::Attached { shard: shard(number) },
        ["append", number, sizes @ ..] => {
            let encoded: Vec<_> = sizes.iter().map(|bytes| Bytes::from(vec![0; bytes.parse().unwrap()])).collect();
            CommitLogEvent::Append { records: crate::engine::Records::new(shard(number), &encoded, &[]) }
        }
        ["write"] => CommitLogEvent::Write,
        ["sync"] => CommitLogEvent::Sync,
        ["settle"] => CommitLogEvent::Settle,
        ["flushed", number] => CommitLogEvent::Flushed { shard: shard(number), until: machine.log().end() },
        ["stop"] => CommitLogEvent::Drain { reply: Reply::pair().0 },
        _ => panic!("no such line: {words:?}"),
    }
}

fn shown(effect: &CommitLogEffect) -> String {
    match effect {
        CommitLogEffect::Write => "write once the mailbox is drained".into(),
        CommitLogEffect::Sync => "sync".into(),
        CommitLogEffect::Logged { shard, appends, outcome } => {
            format!("to shard {shard}: {appends} logged, {}", answer(outcome))
        }
        CommitLogEffect::SpaceMeasured { space } => format!("to all shards: disk space is scarce: {}", space.is_scarce),
        CommitLogEffect::AskToFlush { shard } => format!("to shard {shard}: flush"),
        CommitLogEffect::Appended { records, bytes } => format!("appended {records} ({bytes} bytes)"),
        CommitLogEffect::Copy { changes, .. } => format!("copy {}", changes.len()),
        CommitLogEffect::Synced => "synced".into(),
        CommitLogEffect::NoSpare { cause } => format!("no spare segment: {cause}"),
        CommitLogEffect::Drained { .. } => "stopped".into(),
        CommitLogEffect::Fence { cause } => format!("fence: {cause}"),
    }
}

fn answer(outcome: &Result<Position, StorageError>) -> String {
    outcome.as_ref().map_or_else(ToString::to_string, |_| "ok".into())
}

fn run(script: &str) -> String {
    let (mut now, mut machine, mut out) = (Mono::default(), machine(SyncMode::Group {}, None), String::new());
    for line in script.lines() {
        writeln!(out, "{line}").unwrap();
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            [] | ["#", ..] => continue,
            ["periodic", millis] => {
                machine = self::machine(SyncMode::Periodic { ms: millis.parse().unwrap() }, None);
                continue;
            }
            ["disk", bytes, reserve] => {
                let space = (bytes.parse().unwrap(), reserve.parse().unwrap());
                machine = self::machine(SyncMode::Group {}, Some(space));
                continue;
            }
            ["at", millis] => {
                now = Mono::from_millis(millis.parse().unwrap());
                continue;
            }
            _ => {}
        }
        let mut effects = Vec::new();
        machine.step(now, event(&machine, &words), &mut effects);
        effects.iter().for_each(|effect| writeln!(out, "    {}", shown(effect)).unwrap());
    }
    out
}

macro_rules! scripts {
    ($($name:ident),*) => {$(
        #[test]
        fn $name() {
            let script = include_str!(concat!("../../testdata/commit_log/", stringify!($name), ".txt"));
            insta::assert_snapshot!(stringify!($name), run(script));
        }
    )*};
}

scripts!(group_commit, periodic_sync, a_log_past_its_bound, a_disk_that_fills_up);

#[test]
fn all_appends_of_a_message_are_answered_after_the_sync_or_refused_together() {
    let mut machine = machine(SyncMode::Group {}, None);
    let mut answers = |event| {
        let mut effects = Vec::new();
        machine.step(Mono::default(), event, &mut effects);
        effects.iter().map(shown).filter(|line| line.contains("logged")).collect::<String>()
    };
    answers(CommitLogEvent::Attached { shard: 1 });
    let batches = Vec::from_iter((0..8).map(|_| {
        let encoded = [Bytes::from(vec![0; 1_000])];
        let mut records = crate::engine::Records::new(1, &encoded, &[]);
        (0..2).for_each(|_| records.add(&encoded, &[]));
        [CommitLogEvent::Append { records }, CommitLogEvent::Write, CommitLogEvent::Sync].map(&mut answers)
    }));
    assert_eq!(batches[0], ["", "", "to shard 1: 3 logged, ok"]);
    assert!(batches[7].concat().starts_with("to shard 1: 3 logged, storage/commitlog has as much"), "{batches:?}");
}
