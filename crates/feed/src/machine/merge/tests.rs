//! Seeded histories of writes, read by a consumer whose stream breaks and whose nodes fail.

use super::*;
use crate::machine::{Part, Span, Target};
use kula_clock::Random;
use kula_disk::log::Position;
use kula_types::{ClusteringKey, PartitionKey};
use std::{collections::BTreeSet, ops::Range};

/// A write sets some rows of a partition, and names them one by one or as a range.
struct Written {
    key: u32,
    rows: Range<u32>,
    is_range: bool,
}

/// A cluster in which a read shows only the writes of its witness and those of earlier reads: the least that is promised.
struct World {
    random: Random,
    writes: Vec<Written>,
    logs: Vec<Vec<usize>>,
    /// The part of each log that is written so far, and the part that is sent.
    heads: Vec<usize>,
    places: Vec<usize>,
    /// The writes that each node has applied to each row.
    stored: Vec<BTreeMap<(u32, u32), Vec<usize>>>,
    dead: Option<usize>,
    merge: Merge,
    page_ends: Vec<usize>,
    pages: u64,
    /// Each write with each row whose event has shown it.
    shown: Set<(usize, u32)>,
    events: usize,
}

fn node(index: usize) -> NodeId {
    NodeId(format!("{index:032x}").parse().unwrap())
}

fn index_of(node: NodeId) -> usize {
    node.0.as_u128() as usize
}

fn place(index: usize) -> LogPlace {
    LogPlace::new(Position { segment: 0, offset: u32::try_from(index).unwrap() }, 1)
}

fn encoded(write: usize) -> Blob {
    Blob(write.to_be_bytes().to_vec().into())
}

fn position(row: u32) -> ClusteringKey {
    ClusteringKey::copy_from(&row.to_be_bytes())
}

/// The first row at or after a position.
fn row_at(position: &ClusteringKey) -> u32 {
    u32::from_be_bytes(position.as_bytes()[..4].try_into().unwrap()) + u32::from(position.as_bytes().len() > 4)
}

fn facts(last: usize, head: usize) -> PageFacts {
    let (last, head) = (place(last), place(head));
    PageFacts { last, head, time: None, has_hole: false, ring_version: 1, has_guests: false, handed_over: None }
}

impl World {
    /// Each write reaches each of three neighbours, a little out of order, unless it is among the `lost_percent`.
    fn new(mut random: Random, nodes: usize, writes: Vec<Written>, lost_percent: usize) -> World {
        let mut logs = vec![Vec::new(); nodes];
        for (index, write) in writes.iter().enumerate() {
            for copy in (0..3).filter(|_| random.below(100) >= lost_percent) {
                logs[(write.key as usize + copy) % nodes].push(index);
            }
        }
        logs.iter_mut().for_each(|log| log.sort_by_cached_key(|index| *index + random.below(16)));
        let [heads, places, page_ends] = [(); 3].map(|()| vec![0; nodes]);
        let (stored, (dead, merge, pages, shown, events)) = (vec![BTreeMap::new(); nodes], Default::default());
        World { random, writes, logs, heads, places, stored, dead, merge, page_ends, pages, shown, events }
    }

    fn grow(&mut self, count: usize) {
        for (index, log) in self.logs.iter().enumerate() {
            for write in log.iter().skip(self.heads[index]).take(count) {
                let Written { key, rows, .. } = &self.writes[*write];
                rows.clone().for_each(|row| self.stored[index].entry((*key, row)).or_default().push(*write));
                self.heads[index] += 1;
            }
        }
    }

    /// Resumes from a cursor of this moment.
    fn resume(&mut self) {
        let trail = self.merge.trail();
        self.merge = Merge::resume(trail.clone());
        for (of, stretch) in trail.stretches().into_iter().filter(|(of, _)| self.dead.map(node) != Some(*of)) {
            let log = self.logs[index_of(of)].iter().enumerate();
            let writes = log.skip_while(|(at, _)| place(*at) < stretch.after).take(stretch.writes.count);
            writes.for_each(|(_, write)| self.merge.seen.insert(Seen::hash(&encoded(*write).0)));
        }
    }

    /// Returns the nodes that have a page with unsent writes, the oldest first.
    fn fetch(&mut self) -> Vec<NodeId> {
        loop {
            for ended in self.merge.end_pages(limits::SEEN_MAX) {
                self.places[index_of(ended)] = self.page_ends[index_of(ended)];
            }
            let is_open = |at: &usize| self.dead != Some(*at) && self.places[*at] < self.heads[*at];
            let mut open = Vec::from_iter((0..self.logs.len()).filter(is_open));
            open.sort_by_key(|at| self.logs[*at][self.places[*at]]);
            let Some(&at) = open.iter().find(|at| self.merge.page_number(node(**at)).is_none()) else {
                return open.into_iter().map(node).collect();
            };
            let count = (1 + self.random.below(3_000)).max(self.merge.resumed_bytes() / 8);
            let (first, last) = (self.places[at], self.heads[at].min(self.places[at] + count));
            (self.pages, self.page_ends[at]) = (self.pages + 1, last);
            let changes = self.logs[at][first..last].iter().copied().map(encoded).collect();
            let (from, about) = (ChangesFrom::After(place(first)), facts(last, self.heads[at]));
            self.merge.take_page(node(at), self.pages, from, &about, changes);
        }
    }

    /// Sends at most `jobs_max` jobs of one turn. Returns whether there was a turn.
    fn turn(&mut self, jobs_max: usize) -> bool {
        let ready = self.fetch();
        let Some(lane) = self.merge.next_lane(&ready) else { return false };
        self.merge.begin_turn(lane);
        let plan = self.merge.plan(lane, limits::WINDOW_MAX, |encoded, _| {
            let Written { key, rows, is_range } = &self.writes[usize::from_be_bytes(encoded[..].try_into().unwrap())];
            let parts = match is_range {
                true => vec![Part::Range(Span { from: position(rows.start), to: Some(position(rows.end)) })],
                false => rows.clone().map(position).map(Part::Row).collect(),
            };
            let target = |part| Target { key: PartitionKey::copy_from(&key.to_be_bytes()), part };
            Ok(Named::new(parts.into_iter().map(target).collect(), BTreeSet::new()))
        });
        let plan = plan.unwrap();
        for job in plan.jobs.iter().take(jobs_max) {
            let (key, part) = (u32::from_be_bytes(job.target.key.as_bytes().try_into().unwrap()), &job.target.part);
            let (first, end) = (row_at(part.start().unwrap()), row_at(&part.end().unwrap()));
            let rows = first..end.min(first + u32::try_from(limits::ROWS_OF_A_READ).unwrap());
            for ((_, row), writes) in self.stored[index_of(lane)].range((key, rows.start)..(key, rows.end)) {
                self.shown.extend(writes.iter().map(|write| (*write, *row)));
            }
            if matches!(part, Part::Row(_)) {
                self.merge.rows.note(job.partition, part, b"", self.merge.page_number(lane));
            }
            self.events += rows.len();
            let rest = (rows.end < end).then(|| position(rows.end));
            self.merge.sent(lane, job, &Outcome { rest, witnesses: vec![lane], events: rows.len() });
            if rows.end < end {
                return true;
            }
        }
        if plan.jobs.len() <= jobs_max {
            self.merge.pass_to(lane, plan.end);
        }
        true
    }

    /// Reads to the end, checks that no write was missed, and returns the number of events.
    fn finish(mut self, seed: u64) -> usize {
        self.grow(usize::MAX);
        while self.turn(usize::MAX) {}
        for write in self.logs.iter().flatten() {
            let missed = self.writes[*write].rows.clone().find(|row| !self.shown.contains(&(*write, *row)));
            assert_eq!(missed, None, "seed {seed}, write {write}");
        }
        self.events
    }
}

/// Writes to different partitions, and the number of their rows.
fn distinct(random: &mut Random, seed: u64) -> (Vec<Written>, usize) {
    let (count, width) = [(5_000, 1), (80, 70), (3, 2_000)][usize::try_from(seed).unwrap() % 3];
    let write = |key| Written { key, rows: 0..width, is_range: width > 100 && random.percent(50) };
    ((0..count).map(write).collect(), (count * width) as usize)
}

#[test]
fn a_consumer_whose_stream_breaks_all_the_time_gets_each_row_once() {
    for seed in 0..6 {
        let mut random = Random::new(seed);
        let (writes, rows) = distinct(&mut random, seed);
        let mut world = World::new(random, 3 + 4 * (usize::try_from(seed).unwrap() % 2), writes, 0);
        world.grow(usize::MAX);
        while (0..3).all(|_| world.turn(usize::MAX)) && world.turn(37) {
            world.resume();
        }
        assert_eq!(world.finish(seed), rows, "seed {seed}");
    }
}

#[test]
fn the_death_of_the_node_that_leads_repeats_few_events() {
    for seed in 0..12 {
        let mut random = Random::new(seed);
        let ((writes, rows), stop) = (distinct(&mut random, seed), 1_500 + random.below(3_000));
        let mut world = World::new(random, 3 + 4 * (usize::try_from(seed).unwrap() % 2), writes, 0);
        world.grow(usize::MAX);
        while world.events < stop && world.turn(usize::MAX) {}
        world.dead = world.merge.last_turn.map(index_of);
        world.resume();
        let repeated = world.finish(seed) - rows;
        assert!(repeated + limits::EVENTS_BETWEEN_MARKS <= 1_000, "seed {seed}: {repeated}");
    }
}

#[test]
fn no_write_is_missed_while_overlapping_writes_reach_some_replicas_and_streams_break() {
    for seed in 0..20 {
        let mut random = Random::new(seed);
        let write = |_| {
            let (first, width) =
                (u32::try_from(random.below(12)).unwrap(), *random.pick(&[1, 1, 1, 1, 1, 1, 2, 5, 9, 450]));
            Written {
                key: u32::try_from(random.below(3)).unwrap(),
                rows: first..first + width,
                is_range: random.percent(40),
            }
        };
        let writes = (0..80).map(write).collect();
        let mut world = World::new(random, 3 + usize::try_from(seed).unwrap() % 2, writes, 40);
        for _ in 0..100 {
            match world.random.below(8) {
                0 => world.resume(),
                1 => world.grow(6),
                jobs => _ = world.turn((jobs - 1).pow(3)),
            }
        }
        world.finish(seed);
    }
}

#[test]
fn a_backlog_of_writes_to_the_same_rows_takes_few_reads() {
    for is_range in [false, true] {
        let writes = (0..8_000).map(|index| Written { key: index % 2, rows: 0..3, is_range }).collect();
        let reads = World::new(Random::new(1), 3, writes, 0).finish(1);
        assert!(reads <= 60, "{reads}");
    }
}

#[test]
fn a_log_that_has_other_writes_than_the_cursor_counts_is_sent_whole() {
    let take = |merge: &mut Merge, writes: [usize; 2]| {
        merge.take_page(node(0), 1, ChangesFrom::After(place(0)), &facts(2, 2), writes.map(encoded).into());
        merge.next_write(node(0))
    };
    let mut merge = Merge::default();
    take(&mut merge, [1, 2]);
    merge.sent_write(node(0));
    assert_eq!(take(&mut Merge::resume(merge.trail()), [1, 2]), Some(encoded(2)));
    assert_eq!(take(&mut Merge::resume(merge.trail()), [3, 2]), Some(encoded(3)));
}

#[test]
fn an_equal_event_is_news_only_after_a_replacement_that_has_removed_its_row() {
    let (mut rows, row) = (SentRows::default(), Part::Row(position(1)));
    assert_eq!([b"a", b"a", b"b"].map(|event| rows.note(7, &row, event, None)), [true, false, true]);
    rows.note_replacement(7, &Span::default(), &[(row.clone(), b"b".to_vec())]);
    assert!(!rows.note(7, &row, b"b", None));
    rows.note_replacement(7, &Span::default(), &[]);
    assert!(rows.note(7, &row, b"b", None));
}
