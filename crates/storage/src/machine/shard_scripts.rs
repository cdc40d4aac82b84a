//! Runs `testdata/shard/*.txt` on a shard of its own: events in, every effect out, blessed snapshots beside. Each key of a
//! table becomes a piece of a merge.
//!
//! A line is `write KEY ..`, `expiring KEY ..` (writes that expire after a second), `clock SECONDS` (sets all clocks of
//! the cluster), `read KEY ..`, `flush`, `compact`, `snapshot`, `scrub [--accept-loss]`, `damage data|filter|index
//! TABLE`, `restart` (what no table has is lost: a script has no log), `pause`, `resume`, `cancel`, or `run [COUNT|all]`, which runs that many of the jobs that were asked for, oldest
//! first.

use super::{Effect, MergeConfig, ShardMachine, Wake};
use crate::{
    Command, CommandEnd, FlushReport, Inspect, Progress, RepairRequest, RunCommand, ScrubReport, ShardWrite,
    SnapshotId, SnapshotPart, SnapshotTables, Steer, StorageConfig, StorageError,
    engine::{
        Job, layout,
        sstable::{Component, SstableMeta},
    },
};
use futures::FutureExt;
use kula_actor::{Pending, Reply};
use kula_clock::ManualClock;
use kula_disk::{
    Access, Disk, SimDisk,
    log::{Loss, Position},
};
use kula_lattice::{Cell, CellId, Context, Mutation, NewSibling, OpId, Partition, Row, Slice, idempotency};
use kula_types::{
    Actor, ClusteringKey, ColumnId, DecoratedKey, Dot, Key, Mono, PartitionKey, TableId, Timestamp, Token,
};
use std::{collections::VecDeque, fmt::Write, ops::ControlFlow, sync::Arc};

const TABLE: TableId = TableId([1; 16]);

struct Script {
    disk: SimDisk,
    machine: ShardMachine,
    jobs: VecDeque<Job>,
    writes: u32,
    flushes: Vec<Pending<Result<FlushReport, StorageError>>>,
    snapshots: Vec<Pending<Result<SnapshotPart, StorageError>>>,
    command: Option<Pending<Result<CommandEnd, StorageError>>>,
    lowest_clock: Option<Timestamp>,
    progress: Progress,
    out: String,
}

fn key(word: &str) -> DecoratedKey {
    DecoratedKey::new(Token(word.parse().unwrap()), PartitionKey::copy_from(word.as_bytes()))
}

impl Script {
    fn on(disk: SimDisk) -> Script {
        let clock = ManualClock::at(Timestamp::from_micros(1_000_000).unwrap());
        let config = StorageConfig { shards: Some(1), ..StorageConfig::default() };
        let (_, _, engine, _) =
            crate::open(Arc::new(disk.clone()), &config, &clock, Loss::Refuse).unwrap().into_parts();
        let shard = engine.shards.into_iter().next().unwrap();
        let merges = MergeConfig { level_bytes: 1 << 20, piece_bytes: 1, extra_bytes: 1 << 20 };
        let machine = ShardMachine::new(shard, "storage/shard/0".into(), 1 << 20, merges);
        Script {
            disk,
            machine,
            jobs: VecDeque::new(),
            writes: 0,
            flushes: Vec::new(),
            snapshots: Vec::new(),
            command: None,
            lowest_clock: None,
            progress: Progress::default(),
            out: String::new(),
        }
    }

    fn line(&mut self, line: &str) {
        writeln!(self.out, "{line}").unwrap();
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            [] | ["#", ..] => {}
            ["write", ref keys @ ..] => keys.iter().for_each(|word| self.write(word, None)),
            ["expiring", ref keys @ ..] => {
                let expiry = Timestamp::from_micros(2_000_000).unwrap();
                keys.iter().for_each(|word| self.write(word, Some(expiry)));
            }
            ["clock", seconds] => {
                let micros = seconds.parse::<i64>().unwrap() * 1_000_000;
                self.lowest_clock = Some(Timestamp::from_micros(micros).unwrap());
                self.event(|machine, lowest, effects| machine.woken(Wake::Expiry, lowest, effects));
            }
            ["flush"] => {
                let (reply, answer) = Reply::pair();
                self.flushes.push(answer);
                self.event(|machine, _, effects| machine.flush(reply, effects));
            }
            ["compact"] => self.command(Command::Compact),
            ["scrub"] => self.command(Command::Scrub { accept_loss: false }),
            ["scrub", "--accept-loss"] => self.command(Command::Scrub { accept_loss: true }),
            ["restart"] => {
                let (disk, out) = (self.disk.clone(), std::mem::take(&mut self.out));
                let writes = self.writes;
                *self = Script { out, writes, ..Script::on(disk) };
            }
            ["damage", component, number] => {
                let component = match component {
                    "data" => Component::Data,
                    "index" => Component::Index,
                    _ => Component::Filter,
                };
                let file = self.machine.shard().live()[number.parse::<usize>().unwrap()].file;
                let name = component.file_name(&layout::shard_dir(0), file);
                let middle = self.disk.open(&name, Access::Read).unwrap().len().unwrap() / 2;
                self.disk.flip_bit(&name, middle, 0).unwrap();
            }
            ["read", ref keys @ ..] => {
                for word in keys {
                    let found = match self.machine.shard().read(TABLE, &key(word), &Slice::all()) {
                        Ok(found) if found.is_empty() => "nothing",
                        Ok(_) => "its value",
                        Err(_) => "unknown",
                    };
                    writeln!(self.out, "    {word}: {found}").unwrap();
                }
            }
            ["snapshot"] => {
                let (reply, answer) = Reply::pair();
                self.snapshots.push(answer);
                let id = SnapshotId(self.writes + u32::try_from(self.snapshots.len()).unwrap());
                self.event(|machine, lowest, effects| {
                    machine.take_snapshot(SnapshotTables { id, tables: None, reply }, lowest, effects);
                });
            }
            ["pause"] => self.steer(Steer::Pause),
            ["resume"] => self.steer(Steer::Resume),
            ["cancel"] => self.steer(Steer::Cancel),
            ["run"] => self.run_job(),
            ["run", "all"] => {
                while !self.jobs.is_empty() {
                    self.run_job();
                }
            }
            ["run", count] => (0..count.parse().unwrap()).for_each(|_| self.run_job()),
            _ => panic!("no such line: {words:?}"),
        }
        self.answers();
    }

    fn command(&mut self, command: Command) {
        let (reply, answer) = Reply::pair();
        self.progress = Progress::default();
        let run = RunCommand { command, table: Some(TABLE), progress: self.progress.clone(), reply };
        // A second command is refused, and the first one goes on.
        let refused = self.command.is_some();
        self.event(|machine, lowest, effects| machine.run_command(run, lowest, effects));
        if refused {
            writeln!(self.out, "    {}", answer.now_or_never().unwrap().unwrap().unwrap_err()).unwrap();
        } else {
            self.command = Some(answer);
        }
    }

    fn steer(&mut self, steer: Steer) {
        self.event(|machine, lowest, effects| machine.steer_command(steer, lowest, effects));
    }

    fn write(&mut self, word: &str, expiry: Option<Timestamp>) {
        self.writes += 1;
        let DecoratedKey { token, key } = key(word);
        let mid = Dot::new(Actor(9), 0, u64::from(self.writes)).unwrap();
        let date = Timestamp::from_micros(1_000_000 + i64::from(self.writes)).unwrap();
        let cell = Cell::put(Key::of(date, mid), expiry, bytes::Bytes::from_static(b"value"));
        let delta = Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), cell);
        self.apply(Mutation { table: TABLE, token, key, mid, previous: u64::from(self.writes) - 1, delta }, false);
    }

    fn apply(&mut self, mutation: Mutation, is_hint: bool) {
        let encoded = mutation.encode();
        let op = ShardWrite { is_hint, ..ShardWrite::new(mutation, encoded, Reply::ignored()) };
        let mut effects = Vec::new();
        self.machine.apply(vec![op], Mono::default(), &mut effects);
        let until = Position { segment: 1, offset: self.writes };
        self.event(|machine, _, effects| {
            machine.logged(1, &Ok(until), Mono::default(), effects);
        });
    }

    fn run_job(&mut self) {
        let mut job = self.jobs.pop_front().unwrap();
        let outcome = job.run(&self.disk, &mut |_| ControlFlow::Continue(()));
        self.event(|machine, lowest, effects| machine.ended(job, outcome, lowest, effects));
    }

    fn event(&mut self, event: impl FnOnce(&mut ShardMachine, Option<Timestamp>, &mut Vec<Effect>)) {
        let mut effects = Vec::new();
        event(&mut self.machine, self.lowest_clock, &mut effects);
        for effect in effects {
            let told = match effect {
                Effect::Run { job, .. } => {
                    let name = match &job {
                        Job::Flush(_) => "flush",
                        Job::Merge(_) => "merge",
                        Job::Scrub(_) => "scrub",
                        Job::Edit(_) => "edit",
                        Job::Link(_) => "link",
                        Job::Survey(_) => "survey",
                        Job::Index(_) => "index",
                    };
                    self.jobs.push_back(job);
                    format!("run {name}")
                }
                Effect::Flushed { report, .. } => format!("flushed {} table", report.tables),
                Effect::Free { .. } | Effect::Checked { .. } | Effect::SearchLoss { .. } => continue,
                Effect::Merged { tables, .. } => format!("merged, {tables} tables used up"),
                Effect::Adopted { .. } => "adopted".into(),
                Effect::CleanUpBegan => "clean-up begun".into(),
                Effect::CleanUpEnded { .. } => "clean-up ended".into(),
                Effect::Scrubbed { found } => without_ids(&found),
                Effect::Append { .. } => "append".into(),
                Effect::IndexFailed { error } => format!("index failed: {error}"),
                Effect::Wake { wake, .. } => format!("wake later: {wake:?}"),
                Effect::Waits { cause, .. } => format!("waits: {cause}"),
                Effect::Fence { why } => format!("fence: {why}"),
            };
            writeln!(self.out, "    {told}").unwrap();
        }
    }

    /// Prints the answers since the last line.
    fn answers(&mut self) {
        self.flushes.retain_mut(|answer| match answer.now_or_never() {
            Some(answer) => {
                writeln!(self.out, "    answered: flushed {} table", answer.unwrap().unwrap().tables).unwrap();
                false
            }
            None => true,
        });
        self.snapshots.retain_mut(|answer| match answer.now_or_never() {
            Some(answer) => {
                writeln!(self.out, "    answered: a snapshot of {} tables", answer.unwrap().unwrap().tables).unwrap();
                false
            }
            None => true,
        });
        if let Some(answer) = self.command.as_mut().and_then(FutureExt::now_or_never) {
            let progress = self.progress.report();
            let is_whole = progress.bytes_total > 0 && progress.bytes_done == progress.bytes_total;
            let shown = if is_whole { "all bytes" } else { "a part of the bytes" };
            let end = match answer.unwrap() {
                Ok(CommandEnd::Scrubbed(ScrubReport { written_anew, given_up, damaged })) => {
                    format!("{written_anew} tables written anew, {given_up} blocks given up, {} damaged", damaged.len())
                }
                Ok(end) => format!("{end:?}"),
                Err(error) => without_ids(&error.to_string()),
            };
            writeln!(self.out, "    answered: {end} after {shown}").unwrap();
            self.command = None;
        }
    }

    /// Every write is still read.
    fn check(&self, keys: &[&str]) {
        for word in keys {
            let found = self.machine.shard().read(TABLE, &key(word), &Slice::all()).unwrap();
            assert!(!found.is_empty(), "{word} is lost");
        }
    }
}

/// Ids of SSTables are random.
fn without_ids(text: &str) -> String {
    let words = text.split(' ').map(|word| if word.len() == 32 { "ID" } else { word });
    words.collect::<Vec<_>>().join(" ")
}

fn run(script: &str) -> String {
    let mut shard = Script::on(SimDisk::new(1).keeping_files_apart());
    let mut keys = Vec::new();
    for line in script.lines() {
        if let Some(written) = line.strip_prefix("write ") {
            keys.extend(written.split_whitespace());
        }
        shard.line(line);
        if !script.contains("damage") {
            shard.check(&keys);
        }
    }
    let tables = shard.machine.shard().live().len();
    writeln!(shard.out, "{tables} tables, {} jobs wait", shard.jobs.len()).unwrap();
    shard.out
}

macro_rules! scripts {
    ($($name:ident),*) => {$(
        #[test]
        fn $name() {
            let script = include_str!(concat!("../../testdata/shard/", stringify!($name), ".txt"));
            insta::assert_snapshot!(stringify!($name), run(script));
        }
    )*};
}

scripts!(
    compact_amid_flushes,
    compact_paused_and_cancelled,
    compact_beside_ordinary_merges,
    snapshots_amid_merges,
    scrub_of_damaged_tables,
    scrub_of_what_only_the_manifest_knows,
    expired_values
);

const KEYS: [&str; 8] = ["1", "2", "3", "4", "5", "6", "7", "8"];

/// A shard with four SSTables of the same keys, restarted after a merge has finished the pieces of the first two keys.
fn partly_merged() -> (Script, Vec<SstableMeta>) {
    let mut script = Script::on(SimDisk::new(1).keeping_files_apart());
    for _ in 0..4 {
        script.line(&format!("write {}", KEYS.join(" ")));
        script.line("flush");
        // The fourth flush makes a merge due, which waits.
        script.run_job();
    }
    let inputs: Vec<SstableMeta> = script.machine.shard().live().to_vec();
    // Two pieces, and their edits of the manifest.
    script.line("run 4");
    script.line("restart");
    script.check(&KEYS);
    let live = script.machine.shard().live();
    let rest = live.iter().filter(|meta| inputs.iter().any(|input| input.file == meta.file));
    assert_eq!(rest.map(|meta| meta.first > inputs[0].first).collect::<Vec<_>>(), [true; 4]);
    (script, inputs)
}

#[test]
fn after_a_restart_a_merge_goes_on_behind_its_finished_pieces() {
    let (mut script, inputs) = partly_merged();
    script.line("write 1");
    script.line("flush");
    script.line("run all");
    script.check(&KEYS);
    let live = script.machine.shard().live();
    assert!(inputs.iter().all(|input| live.iter().all(|meta| meta.file != input.file)), "all of them are merged");
    assert_eq!(live.len(), KEYS.len() + 1, "no key was merged twice:\n{}", script.out);
}

#[test]
fn a_scrub_finds_no_damage_in_what_a_merge_has_used_up_in_part() {
    let (mut script, _) = partly_merged();
    script.line("scrub");
    script.line("run all");
    assert!(script.out.contains("0 tables written anew, 0 blocks given up, 0 damaged"), "{}", script.out);
}

/// The first block is damaged, and so is another file, so that a start writes the SSTable anew. All that the block had is in
/// the merge's pieces.
#[test]
fn damage_in_what_a_merge_has_used_up_makes_nothing_unknown() {
    let (mut script, inputs) = partly_merged();
    let (data, index) = (Component::Data, Component::Statistics);
    let name = |component: Component| component.file_name(&layout::shard_dir(0), inputs[0].file);
    script.disk.flip_bit(&name(data), 60, 0).unwrap();
    let middle = script.disk.open(&name(index), Access::Read).unwrap().len().unwrap() / 2;
    script.disk.flip_bit(&name(index), middle, 0).unwrap();
    for _ in 0..2 {
        script.line("restart");
        script.check(&KEYS[..2]);
    }
}

/// Otherwise a retry would find the record at enough owners, and take the date that they never checked for settled.
#[test]
fn a_hint_that_newer_data_hides_leaves_no_record_of_its_operation() {
    let mut script = Script::on(SimDisk::new(1).keeping_files_apart());
    script.line("write 1");
    let hint = |key: &DecoratedKey, seconds: i64| {
        let mid = Dot::new(Actor(8), 0, 1).unwrap();
        let date = Timestamp::from_micros(seconds * 1_000_000).unwrap();
        let written = Key::of(date, mid);
        let marker = Some(idempotency::marker(written, None, Some(OpId([7; 16]))));
        let value = (CellId::simple(ColumnId(1)), Cell::put(written, None, b"value"[..].into()));
        let row = Row { marker, cells: [value].into_iter().collect(), ..Row::default() };
        let delta = Partition::of_row(ClusteringKey::default(), row);
        Mutation { table: TABLE, token: key.token, key: key.key.clone(), mid, previous: 0, delta }
    };
    for (word, seconds, is_recorded) in [("1", 0, false), ("1", 9, true), ("2", 0, true)] {
        let key = key(word);
        let mutation = hint(&key, seconds);
        script.apply(mutation, true);
        let records = script.machine.shard().read(idempotency::TABLE, &key, &Slice::all()).unwrap();
        assert_eq!(idempotency::find(&records, OpId([7; 16])).is_some(), is_recorded, "{word} at {seconds} s");
    }
}

#[test]
fn a_commit_log_that_is_nearly_full_refuses_only_the_table_that_writes_much() {
    let mut machine = Script::on(SimDisk::new(1).keeping_files_apart()).machine;
    let (key, much) = (key("1"), machine.shard().flush_bytes() / crate::limits::LIGHT_TABLE_SHARE);
    let mut sequence = 0;
    let mut refusals = |machine: &mut ShardMachine| {
        let mut send = |table, bytes| {
            sequence += 1;
            let mid = Dot::new(Actor(9), 0, sequence).unwrap();
            let cell = Cell::put(Key::of(Timestamp::from_micros(1).unwrap(), mid), None, vec![0; bytes].into());
            let delta = Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), cell);
            let write = Mutation { table, token: key.token, key: key.key.clone(), mid, previous: 0, delta };
            let encoded = write.encode();
            machine.apply(vec![ShardWrite::new(write, encoded, Reply::ignored())], Mono::default(), &mut Vec::new())
        };
        [(0..8).map(|_| send(TABLE, much / 8)).sum(), send(TableId([9; 16]), 1)]
    };
    machine.log_is(Some(kula_types::Overload::bytes(&"storage/commitlog".into(), 15, 15)));
    assert_eq!(refusals(&mut machine), [8, 0]);
    machine.log_is(None);
    assert_eq!(refusals(&mut machine), [0, 0]);
}

/// A node that stood still sends it after a retry through another node was acknowledged, and perhaps replaced.
#[test]
fn a_second_try_of_a_request_makes_no_second_sibling() {
    let mut script = Script::on(SimDisk::new(1).keeping_files_apart());
    let key = key("1");
    let sibling = |sequence: u64, operation: u8| {
        let mid = Dot::new(Actor(8), 0, sequence).unwrap();
        let hlc = Timestamp::from_micros(1_000_000).unwrap();
        let value = NewSibling { hlc, op_id: Some(OpId([operation; 16])), exp: None, body: b"value"[..].into() };
        let cell = Cell::causal_put(&Context::default(), mid, 0, value);
        let delta = Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), cell);
        Mutation { table: TABLE, token: key.token, key: key.key.clone(), mid, previous: 0, delta }
    };
    script.apply(sibling(1, 7), false);
    for (write, refused) in [(sibling(2, 7), 1), (sibling(1, 7), 0), (sibling(3, 8), 0)] {
        let encoded = write.encode();
        let op = ShardWrite { began: Some(Mono::default()), ..ShardWrite::new(write, encoded, Reply::ignored()) };
        assert_eq!(script.machine.apply(vec![op], Mono::default(), &mut Vec::new()), refused);
    }
}

#[test]
fn a_read_that_failed_once_does_not_leave_the_only_copy_damaged() {
    let mut script = Script::on(SimDisk::new(1).keeping_files_apart());
    ["write 1", "flush", "run all", "damage data 0"].into_iter().for_each(|line| script.line(line));
    let error = script.machine.shard().read(TABLE, &key("1"), &Slice::all()).unwrap_err();
    script.machine.met(&error);
    assert_eq!(script.machine.statistics().damaged_sstables, 1);
    // The same bit flips back.
    script.line("damage data 0");
    let inspect = Inspect { replicated: Arc::default(), now: Timestamp::from_micros(1_000_000).unwrap() };
    let (reply, _answer) = Reply::pair();
    script.event(|machine, lowest, effects| {
        machine.repair(RepairRequest::Inspect { inspect, reply }, lowest, effects);
    });
    script.line("run all");
    assert_eq!(script.machine.statistics().damaged_sstables, 0);
}

#[test]
fn merges_of_small_sstables_end_although_a_tiny_reserve_keeps_their_pieces_small() {
    let mut script = Script::on(SimDisk::new(1).keeping_files_apart());
    script.machine.merges.piece_bytes = 1 << 30;
    let space = crate::engine::SpaceStatus { reserve_bytes: 1, ..Default::default() };
    script.event(|machine, lowest, effects| machine.disk_has(space, Mono::default(), lowest, effects));
    for turn in 0..60 {
        (0..100).for_each(|key| script.write(&(turn * 100 + key).to_string(), None));
        script.line("flush");
        for jobs in 0.. {
            assert!(jobs < 200, "the merges after flush {turn} do not end");
            if script.jobs.is_empty() {
                break;
            }
            script.run_job();
        }
    }
    script.check(&["0", "5999"]);
}

#[test]
fn the_sstables_that_a_merge_has_replaced_are_closed_on_another_thread() {
    let mut script = Script::on(SimDisk::new(1).keeping_files_apart());
    ["write 1", "flush", "run all", "write 1", "flush", "run all", "compact", "run"]
        .into_iter()
        .for_each(|line| script.line(line));
    let (mut job, mut effects) = (script.jobs.pop_front().unwrap(), Vec::new());
    let outcome = job.run(&script.disk, &mut |_| ControlFlow::Continue(()));
    script.machine.ended(job, outcome, None, &mut effects);
    let last_owners = effects.iter().flat_map(|effect| match effect {
        Effect::Free { flushed: Job::Edit(edit) } => edit.replaced.iter().map(Arc::strong_count).collect(),
        _ => Vec::new(),
    });
    assert_eq!(Vec::from_iter(last_owners), [1, 1]);
}

#[test]
fn a_flushed_memtable_is_freed_in_steps() {
    let mut script = Script::on(SimDisk::new(1).keeping_files_apart());
    ["write 1 2 3 4 5", "flush"].into_iter().for_each(|line| script.line(line));
    let (mut job, mut effects, mut pauses) = (script.jobs.pop_front().unwrap(), Vec::new(), 0);
    let outcome = job.run(&script.disk, &mut |_| ControlFlow::Continue(()));
    script.machine.ended(job, outcome, None, &mut effects);
    for effect in effects {
        if let Effect::Free { flushed: Job::Flush(flush) } = effect {
            flush.free(|| pauses += 1);
        }
    }
    assert_eq!(pauses, 5);
}

#[test]
fn a_flush_is_urgent_once_writes_catch_up_with_it_or_the_log_waits_for_it() {
    let mut script = Script::on(SimDisk::new(1).keeping_files_apart());
    for is_for_log in [true, false] {
        (100..180).for_each(|key| script.write(&key.to_string(), None));
        ["flush", "write 1 2"].into_iter().for_each(|line| script.line(line));
        assert!(!script.machine.is_flush_urgent());
        if is_for_log {
            script.event(|machine, _, effects| machine.flush_for_log(effects));
        } else {
            (200..220).for_each(|key| script.write(&key.to_string(), None));
        }
        assert!(script.machine.is_flush_urgent());
        script.line("run all");
        assert!(!script.machine.is_flush_urgent());
    }
}
