//! Seeded histories of followers, backups, gaps, damage and prunes, against a list of all writes.

mod alternatives;
mod breaks;
mod late_records;

use super::*;
use crate::{
    Anchor, ArchivePart, Batch, Chunker, Ending, Removal, Stored, Unstored, Uploader,
    archive::{BatchHead, Catalog, ChunkName, put_field},
    limits::{CHUNK_EVERY, PAUSE_MAX},
    lock::{Holder, Lock},
    store::Existing,
};
use kula_clock::Random;
use kula_feed::Shortfall;
use kula_lattice::Join;
use std::collections::{BTreeMap, BTreeSet};

const OVERLAP: Duration = Duration::from_secs(5);
const START: i64 = 1_800_000_000_000_000;
const SECOND: i64 = 1_000_000;

struct World {
    repository: Repository,
    ring: Ring,
    schema: Schema,
    now: i64,
    /// Microseconds by which the followers' marks are behind.
    lag: i64,
    /// The time of each write, whose number is its content.
    writes: Vec<i64>,
    /// The writes that have another content.
    contents: BTreeMap<usize, Vec<u8>>,
    /// The first write that the nodes' logs still have.
    trimmed: usize,
    followers: [Option<(Chunker, Uploader)>; 2],
    /// The part of each follower, and the keyspaces that the marks leave out.
    parts: [ArchivePart; 2],
    short: BTreeMap<kula_types::Name, Shortfall>,
    lost_tables: BTreeMap<String, kula_types::Timestamp>,
    /// Each backup with the number of the writes that it has.
    backups: BTreeMap<BackupName, usize>,
}

impl World {
    fn new() -> World {
        let repository = repository(&SimDisk::new(1));
        drop(Lock::take(&repository, Holder::Backup).unwrap());
        let (ring, followers) = (ring(1, 1, Mode::Strict), [None, None]);
        let (schema, writes, backups) = (Schema::first(), Vec::new(), BTreeMap::new());
        let (parts, short, lost_tables) = Default::default();
        World {
            repository,
            ring,
            schema,
            now: START,
            lag: 0,
            writes,
            contents: BTreeMap::new(),
            trimmed: 0,
            followers,
            parts,
            short,
            lost_tables,
            backups,
        }
    }

    /// A second passes, with one write and a mark for each follower that runs.
    fn tick(&mut self) {
        self.writes.push(self.now + SECOND / 2);
        self.now += SECOND;
        self.mark(None);
    }

    /// Gives each follower a mark of the present, or of a past time.
    fn mark(&mut self, past: Option<i64>) {
        let until = past.unwrap_or(self.now);
        let end = self.writes.partition_point(|time| past.is_none_or(|past| *time < past));
        let Part { ring, roles, .. } = snapshots(&self.ring).remove(0).part;
        let catalog = Catalog {
            ring,
            schema: Base64(kula_schema::form::encode(&self.schema).unwrap()),
            roles,
            short: self.short.clone(),
            lost_tables: self.lost_tables.clone(),
        };
        for (follower, part) in self.followers.iter_mut().zip(self.parts) {
            let Some((chunker, uploader)) = follower else { continue };
            let is_own =
                |number: &usize| part.tokens().contains(&kula_types::Token(-i64::from(number.is_multiple_of(2))));
            let mut store = |chunk: Option<Unstored>| chunk.into_iter().for_each(|it| _ = uploader.store(&it).unwrap());
            if chunker.cursor().is_some_and(|cursor| cursor.parse::<usize>().unwrap() < self.trimmed) {
                store(chunker.end_chain());
            }
            let mut writes = Vec::new();
            let from = chunker.cursor().map_or(self.writes.len(), |cursor| cursor.parse().unwrap());
            for number in (from..end).filter(is_own) {
                put_field(self.contents.get(&number).map_or(&number.to_le_bytes()[..], Vec::as_slice), &mut writes);
            }
            let head = BatchHead {
                cluster: self.ring.cluster,
                cursor: end.to_string(),
                complete_until: Some(at(until - 2_500 - self.lag)),
                nothing_after: at(self.now - 500),
                catalog: Some(catalog.clone()),
                logged_until: past.map(at),
                trouble: None,
            };
            store(chunker.take(Batch { head, writes }).unwrap());
        }
    }

    fn ticks(&mut self, count: usize) {
        (0..count).for_each(|_| self.tick());
    }

    fn start(&mut self, follower: usize) {
        let resume = self.repository.resume(self.ring.cluster, self.parts[follower]).unwrap();
        let uploader = Uploader::new(self.repository.clone(), self.parts[follower], resume.as_ref(), OVERLAP);
        self.followers[follower] = Some((Chunker::new(resume.as_ref(), CHUNK_EVERY), uploader));
    }

    /// Starts a follower for each half of the tokens.
    fn divide(&mut self) {
        self.parts = ["1/2", "2/2"].map(|part| part.parse().unwrap());
        (0..2).for_each(|follower| self.start(follower));
    }

    /// A backup that takes a second.
    fn back_up(&mut self) {
        let name = BackupName::new(at(self.now), TaskId(1));
        let chains = self.repository.archive().unwrap().chains(self.ring.cluster);
        self.backups.insert(name.clone(), self.writes.len());
        self.tick();
        let NodeSnapshot { node, part, .. } = snapshots(&self.ring).remove(0);
        self.repository
            .put_document(&name.part(node), &Part { anchor: Anchor::new(chains, at(self.now)), ..part })
            .unwrap();
        Backup::finish(&self.repository, &name, &[node]).unwrap();
    }

    fn prune(&mut self, last: usize) -> u64 {
        let pruned = self.repository.prune(&Removal::Keeping { last, since: None, cluster: None }, || ()).unwrap();
        self.backups.retain(|name, _| pruned.kept.contains(name));
        pruned.chunks
    }

    fn intervals(&self) -> Vec<(i64, i64, Ending)> {
        let (intervals, _) = self.repository.restorable(&self.repository.archive().unwrap()).unwrap();
        intervals.iter().map(|it| (it.first.micros(), it.last.micros(), it.ending)).collect()
    }

    /// Restores a time, and checks the promise of its two times.
    fn restore(&self, time: i64) -> Result<(), BackupError> {
        self.replay(&self.repository.at_time(at(time), None)?, time)
    }

    fn replay(&self, chosen: &Backup, time: i64) -> Result<(), BackupError> {
        let backup =
            Backup::of_order(&self.repository, &chosen.name, Some(&chosen.source_set()), &mut |_| true).unwrap();
        let (replay, mut found) = (backup.replay.unwrap(), BTreeSet::from_iter(0..self.backups[&backup.name]));
        replay.read(&self.repository, &replay.chunks, |_, writes| {
            found.extend(writes.map(|write| usize::from_le_bytes(write.try_into().unwrap())));
            Ok(())
        })?;
        let (until, after) = (replay.cut.complete_until, replay.cut.nothing_after);
        assert!(after <= at(time) && at(time) <= until.saturating_add(PAUSE_MAX), "{:?} for {time}", replay.cut);
        for (number, written) in self.writes.iter().enumerate() {
            assert!(
                if found.contains(&number) { at(*written) <= after } else { at(*written) >= until },
                "write {number}"
            );
        }
        Ok(())
    }

    fn chunks(&self) -> Vec<String> {
        self.repository.archive().unwrap().chunks().map(|chunk| chunk.object()).collect()
    }

    fn verify(&self) -> Vec<BackupError> {
        self.repository.verify_archive(&self.repository.archive().unwrap(), None, |_| ()).unwrap().findings
    }
}

#[test]
fn each_keyspace_goes_on_from_the_latest_backup_that_covers_it() {
    let mut world = World::new();
    let mut fleet = keyspaces::Fleet::new(world.repository.clone());
    (world.ring, world.schema) = (fleet.ring.clone(), fleet.schema.clone());
    world.start(0);
    world.ticks(6);
    let (repository, mut names) = (world.repository.clone(), Vec::new());
    let rack = keyspaces::RACK;
    // The backups that shop, kv and the whole cluster begin from, and whether they then have no gap.
    for (down, expected) in [
        (rack, [(0, true), (0, false), (0, false)]),
        (&[], [(1, true); 3]),
        (rack, [(2, true), (1, true), (1, true)]),
        (&[1, 2, 4], [(2, true), (1, true), (1, true)]),
    ] {
        fleet.anchor = Anchor::new(repository.archive().unwrap().chains(world.ring.cluster), at(world.now));
        names.push(fleet.back_up(&BackupName::new(at(world.now), TaskId(1)), down, &["kv", "shop"]).name);
        world.ticks(6);
        let time = at(world.intervals().last().unwrap().1);
        let found = [Some("shop"), Some("kv"), None].map(|keyspace| {
            let keyspace = keyspace.map(|name| name.parse().unwrap());
            let backup = repository.at_time_in(repository.archive().unwrap(), time, None, keyspace.as_ref()).unwrap();
            let is_whole = keyspace.map_or(backup.gaps().is_empty(), |it| !backup.not_covered().contains(&it));
            (names.iter().position(|name| *name == backup.name).unwrap(), is_whole)
        });
        assert_eq!(found, expected, "{down:?}");
        let apart = repository.restorable_by_keyspace(&repository.archive().unwrap()).unwrap();
        assert_eq!(Vec::from_iter(apart.keys().map(|name| name.as_str())), ["kv"]);
    }

    let lost = Shortfall {
        lost_until: Some(names[1].began().unwrap().saturating_add(Duration::from_secs(1))),
        ..Shortfall::default()
    };
    world.short.insert("shop".parse().unwrap(), lost);
    world.ticks(14);
    let backup = repository.at_time(at(world.now - 5 * SECOND), None).unwrap();
    assert!(backup.name == names[2] && backup.fills_cluster(), "kv keeps shop from no base after its lost logs");
}

#[test]
fn exactly_the_listed_times_are_restored_and_a_prune_keeps_those_after_its_oldest_backup() {
    let (mut restored, mut refused, mut pruned) = (0, 0, 0);
    for seed in 0..20 {
        let (mut world, mut random) = (World::new(), Random::new(seed));
        let mut below = |bound: usize| random.below(bound);
        let is_divided = seed >= 12;
        if is_divided {
            world.divide();
        }
        world.start(0);
        for _ in 0..40 {
            match below(14) {
                0..3 => world.start(below(3) / 2),
                3 => world.followers[below(2)] = None,
                4 => world.trimmed = world.writes.len().saturating_sub(below(30)),
                5..8 => world.back_up(),
                8 if !world.chunks().is_empty() => {
                    let mut object = world.chunks().swap_remove(below(world.chunks().len()));
                    if below(3) == 0 {
                        object = format!("{}/catalog.{}", object.rsplit_once('/').unwrap().0, below(6));
                    }
                    match below(2) {
                        0 => world.repository.store.delete(&object).unwrap(),
                        _ => world.repository.store.put(&object, "x".into(), Existing::Replaced).unwrap(),
                    }
                    world.verify();
                }
                9 | 10 if !world.backups.is_empty() => {
                    let before = world.intervals();
                    pruned += world.prune(1 + below(2));
                    let oldest = world.backups.keys().next().unwrap().began().unwrap().micros() + SECOND;
                    let after = world.intervals();
                    for (first, last, _) in before.into_iter().filter(|(_, last, _)| *last >= oldest) {
                        let is_kept = after.iter().any(|it| it.0 <= first.max(oldest) && last <= it.1);
                        assert!(is_kept, "seed {seed}: {first} to {last} is not in {after:?}");
                    }
                }
                _ => world.ticks(below(20)),
            }
            let intervals = world.intervals();
            // The follower's walk through the volumes agrees with the index of all.
            let archive = world.repository.archive().unwrap();
            let has_base = |chunk: ChunkName| {
                world.repository.has_base(Stored { volume: *archive.volume(chunk.volume).unwrap(), chunk }).unwrap()
            };
            let needs_backup = !archive.is_empty() && !archive.current_tips().into_iter().any(has_base);
            assert!(is_divided || world.repository.restorable(&archive).unwrap().1 == needs_backup, "seed {seed}");
            let any = START + i64::try_from(below(world.writes.len() * 1_000 + 1)).unwrap() * 1_000;
            let edges =
                intervals.get(below(intervals.len() + 1)).map(|(first, last, _)| [first - 1, *first, *last, last + 1]);
            for time in edges.into_iter().flatten().chain([any]) {
                let is_listed = intervals.iter().any(|(first, last, _)| (*first..=*last).contains(&time));
                match world.restore(time) {
                    Ok(()) if is_listed => restored += 1,
                    Err(BackupError::NotRestorable { .. }) if !is_listed => refused += 1,
                    outcome => panic!("seed {seed}: {time} in {intervals:?} gives {outcome:?}"),
                }
            }
        }
    }
    assert!(restored > 200 && refused > 200 && pruned > 50, "{restored} {refused} {pruned}");
}

#[test]
fn a_pause_and_a_gap_end_intervals_and_only_the_gap_needs_a_new_backup() {
    let (mut world, second) = (World::new(), |count: i64| START + count * SECOND);
    world.start(0);
    world.tick();
    world.back_up();
    world.ticks(7);
    for is_trimmed in [false, true] {
        world.followers[0] = None;
        world.ticks(30);
        world.trimmed = if is_trimmed { world.writes.len() } else { 0 };
        world.start(0);
        world.ticks(9);
    }
    assert_eq!(world.intervals(), [(second(2), second(9), Ending::Pause), (second(40), second(48), Ending::Gap)]);
    assert!(world.repository.restorable(&world.repository.archive().unwrap()).unwrap().1);
    let refusal = world.restore(second(20)).unwrap_err().to_string();
    assert!(refusal.ends_with("are 2027-01-15T08:00:09.000Z and 2027-01-15T08:00:40.000Z"), "{refusal}");
    world.back_up();
    world.ticks(3);
    assert_eq!(world.intervals()[1].2, Ending::Gap, "a later backup makes no pause of a gap");
    assert_eq!(world.intervals()[2..], [(second(88), second(91), Ending::Newest)]);
    // The first chain goes with its backup, and leaves no object behind.
    world.prune(1);
    assert_eq!(world.repository.store.list("volumes").unwrap().len(), 1);
    assert_eq!((world.intervals().len(), world.verify()), (1, Vec::new()));
}

#[test]
fn the_follower_whose_branch_is_whole_decides_about_gaps_and_about_the_place_to_resume() {
    let mut world = World::new();
    world.start(0);
    world.tick();
    world.back_up();
    world.start(1);
    world.ticks(20);
    // One follower ends for good during the other's pause.
    world.followers[1] = None;
    world.ticks(9);
    world.followers[0] = None;
    world.ticks(30);
    let chunks = world.repository.archive().unwrap().tips(|_| true);
    world.start(0);
    world.ticks(2);
    world.start(1);
    world.ticks(20);
    assert_eq!(Vec::from_iter(world.intervals().iter().map(|it| it.2)), [Ending::Pause, Ending::Newest]);
    // The branch with the newest chunk is broken, and the follower of the other one restarts.
    world.followers[1] = None;
    world.ticks(9);
    let newest = world.repository.archive().unwrap().tips(|_| true)[0];
    assert!(!chunks.contains(&newest));
    let harmed = world.repository.archive().unwrap().before(newest).unwrap().unwrap();
    world.repository.store.delete(&harmed.object()).unwrap();
    assert!(!world.repository.restorable(&world.repository.archive().unwrap()).unwrap().1);
    world.followers[0] = None;
    world.start(1);
    world.ticks(9);
    assert_eq!(world.restore(world.now), Ok(()));
}

#[test]
fn a_restore_into_a_table_counts_as_finished_only_once_the_marks_have_its_writes() {
    let mut world = World::new();
    world.schema.join(world.schema.change_archive(crate::ArchiveScope::All, at(1)));
    world.start(0);
    world.tick();
    world.back_up();
    let table = world.schema.tables().find(|table| !table.is_internal()).unwrap().id;
    let source = kula_schema::RestoreSource::new(table, 1);
    world.lag = 6 * SECOND;
    world.ticks(9);
    world.schema.join(world.schema.begin_restore(table, source, None, &BTreeSet::new(), at(world.now)));
    world.schema.join(world.schema.finish_restore(table, source));
    let finished = world.now;
    world.ticks(20);
    let lacks = |seconds: i64| {
        let backup = world.repository.at_time(at(finished + seconds * SECOND), None).unwrap();
        backup.archive_lacks(backup.schema.table(table).unwrap())
    };
    assert_eq!([0, 1, 7, 8, 15].map(lacks), [false, true, true, false, false]);
}

#[test]
fn a_mark_whose_first_time_follows_the_end_of_a_restore_has_that_table_whole() {
    let mut whole = 0;
    for seed in 0..40 {
        let (mut world, mut random) = (World::new(), Random::new(seed));
        world.schema.join(world.schema.change_archive(crate::ArchiveScope::All, at(1)));
        world.start(0);
        world.tick();
        world.back_up();
        let table = world.schema.tables().find(|table| !table.is_internal()).unwrap().id;
        let mut restores = Vec::new();
        for step in 0..12 {
            match random.below(6) {
                0 => world.start(0),
                1 => {
                    let source = kula_schema::RestoreSource::new(table, step);
                    world.schema.join(world.schema.begin_restore(table, source, None, &BTreeSet::new(), at(world.now)));
                    world.schema.join(world.schema.finish_restore(table, source));
                    restores.push(at(world.now));
                }
                _ => world.lag = random.below(8) as i64 * SECOND / 3,
            }
            world.tick();
        }
        for time in (START..world.now).step_by(1_000_000) {
            let Ok(backup) = world.repository.at_time(at(time), None) else { continue };
            let cut = backup.cut().unwrap();
            let is_between = restores.iter().any(|end| (cut.complete_until..cut.nothing_after).contains(end));
            assert_eq!(backup.archive_lacks(backup.schema.table(table).unwrap()), is_between, "seed {seed}, {cut:?}");
            whole += usize::from(!is_between && restores.iter().any(|end| *end < cut.complete_until));
        }
    }
    assert!(whole > 20, "{whole}");
}

#[test]
fn a_clock_that_is_ahead_when_a_mark_shows_the_end_of_a_restore_stops_no_later_mark() {
    let mut world = World::new();
    world.start(0);
    world.tick();
    world.back_up();
    let table = world.schema.tables().find(|table| !table.is_internal()).unwrap().id;
    let source = kula_schema::RestoreSource::new(table, 1);
    world.schema.join(world.schema.begin_restore(table, source, None, &BTreeSet::new(), at(world.now)));
    world.schema.join(world.schema.finish_restore(table, source));
    (world.now, world.lag) = (world.now + 3_600 * SECOND, 3_600 * SECOND);
    world.tick();
    (world.now, world.lag) = (world.now - 3_600 * SECOND, 0);
    world.ticks(30);
    let last = *world.repository.archive().unwrap().chunks().collect::<Vec<_>>().last().unwrap();
    assert!(last.complete_until > at(world.now - 10 * SECOND), "{last:?}");
}

#[test]
fn a_clock_that_falls_back_after_a_backup_hides_no_chunk_from_the_replay() {
    let mut world = World::new();
    world.start(0);
    world.ticks(9);
    world.back_up();
    world.ticks(9);
    world.now -= 100 * SECOND;
    world.ticks(120);
    let backup = world.repository.at_time(at(world.intervals().last().unwrap().1), None).unwrap();
    let read = Vec::from_iter(backup.replay.unwrap().chunks.iter().map(|chunk| chunk.number));
    assert_eq!(read, Vec::from_iter(1..world.chunks().len() as u64));
}

#[test]
fn a_chunk_that_is_flipped_cut_missing_or_moved_refuses_later_times_and_spares_earlier_ones() {
    for harm in 0..4 {
        let mut world = World::new();
        world.start(0);
        world.tick();
        world.back_up();
        world.ticks(15);
        let (chunks, store) = (world.chunks(), &world.repository.store);
        let bytes = |object| store.get(object, 0..1 << 20).unwrap().unwrap();
        let mut changed = bytes(&chunks[2]);
        match harm {
            0 => changed[40] ^= 1,
            1 => changed.truncate(40),
            _ => changed = bytes(&chunks[3]),
        }
        store.put(&chunks[2], changed.into(), Existing::Replaced).unwrap();
        (harm == 3).then(|| store.delete(&chunks[2]).unwrap());
        for time in [6, 9, 17] {
            let refusal = world.restore(START + time * SECOND).unwrap_err();
            assert!(
                matches!(&refusal, BackupError::NotRestorable { why } if why.contains("08:00:05.000Z")),
                "{refusal}"
            );
        }
        assert_eq!((world.restore(START + 5 * SECOND), world.verify().len()), (Ok(()), 1));
        assert_eq!(world.intervals(), [(START + 2 * SECOND, START + 5 * SECOND, Ending::Gap)]);
    }
}

#[test]
fn the_names_and_the_plain_bytes_of_an_archive_stay_as_they_are() {
    let mut world = World::new();
    world.start(0);
    world.tick();
    world.back_up();
    world.start(0);
    world.ticks(3);
    let (repository, chunk) = (&world.repository, world.chunks().remove(1));
    let plain = repository.decrypted(&chunk, |plain| Ok(plain.escape_ascii().to_string())).unwrap().unwrap();
    let anchor = repository.manifest(world.backups.keys().next().unwrap()).unwrap().unwrap().anchor;
    let cut = repository.at_time(at(world.now), None).unwrap().cut();
    let lines =
        [repository.store.list("volumes").unwrap(), vec![chunk, plain, serde_json::to_string(&(anchor, cut)).unwrap()]];
    insta::assert_snapshot!(lines.concat().join("\n"));
}

#[test]
fn a_prune_leaves_exactly_the_catalogs_of_the_chunks_that_stay() {
    let mut world = World::new();
    world.start(0);
    for _ in 0..3 {
        world.ticks(60);
        world.back_up();
    }
    assert!(world.prune(1) > 0);
    let (archive, mut used, mut stored) = (world.repository.archive().unwrap(), BTreeSet::new(), BTreeSet::new());
    for name in archive.chunks() {
        used.extend(world.repository.chunk(name).unwrap().head.marks.iter().map(|it| name.volume.catalog(it.catalog)));
        stored.extend(archive.catalogs_before(name.volume, u32::MAX).map(|(object, _)| object));
    }
    assert_eq!(stored, used);
    assert!(!used.contains(&archive.chunks().next().unwrap().volume.catalog(0)), "an old catalog was there to delete");
}

#[test]
fn the_parts_of_each_division_have_every_token_once() {
    for count in 1..=crate::limits::ARCHIVE_PARTS_MAX {
        let first: ArchivePart = format!("1/{count}").parse().unwrap();
        let end = first.division().map(ArchivePart::tokens).fold(i128::from(i64::MIN), |next, tokens| {
            assert!(i128::from(tokens.start().0) == next && !tokens.is_empty());
            i128::from(tokens.end().0) + 1
        });
        assert_eq!(end, 1 << 63);
    }
    assert!(["0/2", "3/2", "1/65", "1/0", "1", "a/b"].iter().all(|text| text.parse::<ArchivePart>().is_err()));
}

#[test]
fn a_time_of_a_divided_archive_needs_all_parts_and_so_does_an_order() {
    let mut world = World::new();
    world.start(0);
    world.tick();
    world.back_up();
    world.ticks(7);
    world.divide();
    world.ticks(70);
    assert!(world.repository.restorable(&world.repository.archive().unwrap()).unwrap().1);
    world.back_up();
    world.ticks(10);
    assert_eq!(Vec::from_iter(world.intervals().iter().map(|it| it.2)), [Ending::Gap, Ending::Newest]);
    let time = world.now - 5 * SECOND;
    world.followers[1] = None;
    world.ticks(30);
    assert_eq!(world.repository.archive().unwrap().missing_parts(), [world.parts[1]].into());
    let refusal = world.restore(world.now - 5 * SECOND).unwrap_err().to_string();
    assert!(refusal.contains("part 2/2 of the archive lacks it"), "{refusal}");

    world.prune(1);
    assert_eq!((world.restore(time), world.repository.volumes().unwrap().len()), (Ok(()), 2));
    let chosen = world.repository.at_time(at(time), None).unwrap();
    for other_cuts in [Vec::new(), Vec::from_iter(chosen.cut())] {
        let sources = crate::SourceSet { other_cuts, ..chosen.source_set() };
        assert!(Backup::of_order(&world.repository, &chosen.name, Some(&sources), &mut |_| true).is_err());
    }
    // No key protects a volume's name, so the chunks must expose a part that poses as the whole.
    for mut name in world.repository.volumes().unwrap().into_values() {
        world.repository.store.delete(&name.object()).unwrap();
        name.part = ArchivePart::WHOLE;
        world.repository.store.put(&name.object(), "".into(), Existing::Replaced).unwrap();
    }
    assert!(world.restore(time).unwrap_err().to_string().contains("is damaged"));
}

#[test]
fn a_keyspace_that_the_marks_leave_out_has_a_gap_until_it_has_caught_up_or_has_a_later_backup() {
    let (mut world, kv) = (World::new(), "kv".parse::<kula_types::Name>().unwrap());
    world.schema.join(world.schema.change_archive(crate::ArchiveScope::All, at(1)));
    world.start(0);
    world.tick();
    world.back_up();
    // Whether a restore has the keyspace whole, and whether the list doubts that.
    let after = |world: &mut World, short: Option<Shortfall>| {
        world.short = short.map(|short| (kv.clone(), short)).into_iter().collect();
        world.ticks(14);
        let (time, repository) = (at(world.now - 5 * SECOND), &world.repository);
        let (backup, partial) =
            (repository.at_time(time, None).unwrap(), repository.partly_restorable(&repository.archive().unwrap()));
        let own = short.and_then(|short| short.complete_until).filter(|_| backup.gaps().is_empty());
        assert!(own.is_none_or(|own| backup.cut().unwrap().complete_until <= own));
        (backup.gaps().is_empty(), partial.unwrap().iter().any(|it| (it.first..=it.last).contains(&time)))
    };
    let behind = Some(Shortfall { complete_until: Some(at(world.now)), ..Shortfall::default() });
    assert_eq!(
        [behind, behind, None].map(|short| after(&mut world, short)),
        [(true, true), (false, true), (true, false)]
    );
    let lost = Some(Shortfall { lost_until: Some(at(world.now)), ..Shortfall::default() });
    assert_eq!(after(&mut world, lost), (false, true));
    world.back_up();
    assert_eq!(after(&mut world, lost), (true, false));
}

#[test]
fn a_restore_leaves_out_the_batch_records_that_the_purge_horizon_of_its_mark_has_passed() {
    use kula_schema::{BATCH_LOG_KEYSPACE, BATCH_LOG_TABLE, TableDefinition, TableKind};
    use kula_types::{Horizon, Seal, TableRanges, TokenSpan};
    let (mut world, keyspace) = (World::new(), BATCH_LOG_KEYSPACE.parse().unwrap());
    world.schema.join(Schema::with_eras());
    world.schema.join(world.schema.create_keyspace(&keyspace, at(1)).unwrap().0);
    let definition = TableDefinition::simple(BATCH_LOG_TABLE.parse().unwrap(), TableKind::Lww, Default::default());
    world.schema.join(world.schema.create_table(&keyspace, &definition, at(1)).unwrap().0);
    world.start(0);
    world.ticks(30);
    world.back_up();
    world.ticks(30);
    let (before, token) = (world.now, world.ring.token(&PartitionKey::copy_from(b"p")));
    let scope = [TableRanges { tables: vec![table().id], tokens: TokenSpan { first: token, last: token }.into() }];
    let seal = Seal { sealed: Some(Horizon { epoch: 1, date: at(100) }), ..Seal::default() };
    world.schema.join(world.schema.advance_ranges(&scope, seal, Some(1), at(before)));
    world.ticks(60);

    // Each letter is a key that the batch changes. Only the range of `p` is purged.
    let log = world.schema.batch_log().unwrap();
    let is_left_out = |time, of: &Table, date: i64, keys: &[u8; 2]| {
        let changes = keys.map(|key| [&table().id.0[..], &[0, 0, 0, 1, key, 0, 0, 0, 0]].concat()).concat();
        let record = [&[1][..], &date.to_be_bytes(), &[0, 0, 0, 2], &changes].concat();
        let cell = Cell::put(Key::of(at(date), Dot::new(Actor(1), 1, 1).unwrap()), None, record.into());
        let slot = Partition::of_cell(ClusteringKey::default(), CellId::simple(of.value_column()), cell);
        world.repository.at_time(at(time), None).unwrap().outlived_records(of)(&slot)
    };
    let after = before + 10 * SECOND;
    assert!(is_left_out(after, &log, 100, b"ap"));
    assert!(!is_left_out(after, &log, 101, b"ap") && !is_left_out(after, &log, 100, b"ab"));
    assert!(!is_left_out(before, &log, 100, b"ap") && !is_left_out(after, &table(), 100, b"ap"));
}
