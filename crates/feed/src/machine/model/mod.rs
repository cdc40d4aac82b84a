//! A model of a cluster under one consumer. Every mark is checked against the writes that were acknowledged, and every gap
//! and every old mark against the ranges that had their quorums.
//!
//! The model is harsher than a cluster: a write reaches only the replicas that acknowledge it, over as much as a minute, and
//! no hint or repair follows. A node that is away from the consumer still takes writes. The rings are real ones.

mod cluster;
mod stories;

use super::{Ask, LogReader, Members, Pace, Places, Progress, Trouble, mutant};
use cluster::{Cluster, at, id, keyspace, member, place};
use kula_clock::Random;
use kula_placement::{KeyspaceSettings, Level, Mode, Replication};
use kula_types::{Mono, Name, NodeId, Token};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

/// Seconds by which a mark may lag while all ranges have their quorums.
const AGE_MAX: i64 = 10;

#[derive(Debug, Default)]
struct Counts {
    marks_of_all: u32,
    marks_of_quorum: u32,
    /// Recent marks while several of the followed nodes were away.
    marks_without_several: u32,
    gaps: u32,
    departures: u32,
    forgiven: u32,
}

#[derive(Debug, PartialEq)]
enum End {
    Gap,
    Wrong(String),
}

struct World {
    cluster: Cluster,
    /// The index of the ring that the consumer's node knows.
    known: usize,
    keyspaces: Vec<Name>,
    dc: Option<&'static str>,
    tokens: RangeInclusive<Token>,
    reader: LogReader,
    /// The requests that wait at their nodes, each with its second.
    waiting: Vec<(Ask, i64)>,
    asks: BTreeMap<NodeId, u32>,
    sent: BTreeSet<usize>,
    /// The last mark's cursor, and the latest time of any mark.
    saved: Places,
    marked: i64,
    away_until: i64,
    has_lost_log: bool,
    counts: Counts,
}

impl World {
    fn new(cluster: Cluster, dc: Option<&'static str>, tokens: RangeInclusive<Token>) -> World {
        let keyspaces = Vec::from_iter(cluster.ring().keyspaces.keys().cloned());
        let members = Members { ring: cluster.ring(), keyspaces: &keyspaces, dc, tokens: tokens.clone() };
        let mut progress = Progress::new(&members, Some(at(0)), at(0));
        for node in Vec::from_iter(progress.unplaced().filter(|node| !cluster.logs[node].is_away)) {
            progress.begin_at(node, place(0));
        }
        let (saved, reader) = (progress.places(), LogReader::new(progress, Pace::of_table(true)));
        let (waiting, asks, sent, counts) = Default::default();
        let (known, marked, away_until, has_lost_log) = (0, 0, 0, false);
        World {
            cluster,
            known,
            keyspaces,
            dc,
            tokens,
            reader,
            waiting,
            asks,
            sent,
            saved,
            marked,
            away_until,
            has_lost_log,
            counts,
        }
    }

    /// A random cluster of up to nine nodes, in uneven racks and in one or two data centres.
    fn drawn(seed: u64) -> World {
        let mut random = Random::new(seed);
        let (count, racks, dcs) = (3 + random.below(7), *random.pick(&[1, 2, 3, 3, 4]), *random.pick(&[1, 1, 2]));
        let nodes = (0..count).map(|index| member(index + 1, 1 + index % dcs, index / dcs % racks)).collect();
        let replication = Replication::parse(random.pick::<&str>(&["1", "2", "3", "3", "3", "5", "dc1=3"])).unwrap();
        let mode = if seed % 6 == 5 { Mode::Sloppy } else { Mode::Strict };
        let settings = KeyspaceSettings { mode, ..KeyspaceSettings::default().with_replication(replication) };
        let dc = Some("dc1").filter(|_| mode == Mode::Strict && random.percent(20));
        let last = if random.percent(20) { Token(i64::MIN / 4 * 3 - 1) } else { Token::MAX };
        let mut cluster = Cluster::new(random, nodes, [(keyspace(), settings)].into());
        cluster.set_away(id(3), seed % 7 == 6);
        World::new(cluster, dc, Token::MIN..=last)
    }

    /// The consumer stops, and resumes from its last mark after some seconds.
    fn stop_for(&mut self, seconds: i64) {
        self.reader = LogReader::new(Progress::resume(self.saved.clone()), Pace::of_table(true));
        (self.waiting, self.away_until) = (Vec::new(), self.cluster.now + seconds);
    }

    fn mono(&self) -> Mono {
        Mono::from_millis(self.cluster.now.cast_unsigned() * 1_000)
    }

    /// Asks, and takes the answers of the nodes that have news or have waited for a second.
    fn fetch_pages(&mut self) {
        let (mono, now) = (self.mono(), self.cluster.now);
        for ask in self.reader.asks(mono, at(now), mono, |node| self.cluster.answers(node), |_| true) {
            *self.asks.entry(ask.node).or_default() += 1;
            self.waiting.push((ask, now));
        }
        for (ask, asked) in std::mem::take(&mut self.waiting) {
            let answer = self.cluster.page(ask, now - asked).ok_or(Trouble::Unreachable);
            if asked == now && !ask.wait.is_zero() && answer.as_ref().is_ok_and(|it| it.page.changes.is_empty()) {
                self.waiting.push((ask, asked));
            } else {
                self.reader.answered(ask, answer, mono, at(now));
            }
        }
    }

    /// Runs the consumer for one second. In some seconds it is slow.
    fn consume(&mut self) -> Result<(), End> {
        let (mono, now) = (self.mono(), self.cluster.now);
        if now % 4 == 0 || self.cluster.random.percent(30) {
            self.known = self.cluster.rings.len() - 1;
        }
        let (ring, tokens) = (&self.cluster.rings[self.known].1, self.tokens.clone());
        let members = Members { ring, keyspaces: &self.keyspaces, dc: self.dc, tokens };
        self.reader.follow(&members, at(now)).map_err(|_| End::Gap)?;
        self.fetch_pages();
        let holes = self.reader.progress.holes().len();
        self.has_lost_log |= holes > 0;
        if let Some(gap) = self.reader.progress.gap(&keyspace()) {
            return Err(if self.had_quorums(false) { End::Wrong(format!("{gap:?} is needless")) } else { End::Gap });
        }
        for node in Vec::from_iter(self.reader.ready(mono).iter().map(|held| held.ask.node)) {
            if now % 2 == 1 || self.cluster.random.percent(70) {
                let changes = std::mem::take(&mut self.reader.page(node).unwrap().changes);
                self.sent.extend(changes.iter().map(|it| usize::from_le_bytes(it.0[..].try_into().unwrap())));
                self.reader.sent(node, mono);
            }
        }
        self.reader.prove(at(now));
        self.counts.forgiven += u32::from(self.reader.progress.holes().len() < holes);
        self.saved = self.reader.progress.places();
        self.check_mark().map_err(End::Wrong)
    }

    fn check_mark(&mut self) -> Result<(), String> {
        let now = self.cluster.now;
        if let Some(proven) = self.reader.progress.proven(&keyspace()) {
            *if proven.is_of_all { &mut self.counts.marks_of_all } else { &mut self.counts.marks_of_quorum } += 1;
            self.marked = self.marked.max(proven.until.micros() / 1_000_000);
            self.cluster.acknowledged.retain(|(write, _)| !self.sent.contains(&write.number));
            for (write, time) in &self.cluster.acknowledged {
                let is_covered = write.is_quorum || (proven.is_of_all && !self.has_lost_log);
                if is_covered && at(*time) < proven.until {
                    return Err(format!("{write:?} of second {time} is missing at {proven:?}"));
                }
            }
        }
        let away = self.reader.progress.logs().filter(|(node, _)| !self.cluster.answers(*node)).count();
        self.counts.marks_without_several += u32::from(away > 1 && self.marked >= now - 1);
        if now - self.marked.max(self.away_until) > AGE_MAX && self.had_quorums(true) {
            return Err(format!("the mark stands at second {}", self.marked));
        }
        Ok(())
    }

    /// Whether each range had enough logs under each ring since about the last mark. Only then must a strict feed go on.
    fn had_quorums(&self, needs_answers: bool) -> bool {
        let (Cluster { rings, logs, now, .. }, since) = (&self.cluster, self.marked - AGE_MAX);
        let is_present = |node: NodeId| {
            let log = &logs[&node];
            self.cluster.ring().node(node).is_some()
                && log.hole_found.is_none_or(|found| found + 65 < since)
                && (!needs_answers || log.silent.is_none_or(|silent| silent + AGE_MAX < *now))
        };
        let first = rings.iter().rposition(|(began, _)| *began <= since).unwrap_or(0);
        let groups = rings[first..].iter().flat_map(|(_, ring)| ring.range_groups(&ring.keyspaces[&keyspace()]));
        let mut groups = groups.filter(|group| group.ranges.iter().any(|range| self.tokens.contains(&range.through)));
        !self.cluster.is_sloppy() && groups.all(|group| group.holders.have(Level::MeetsQuorums, self.dc, &is_present))
    }

    /// Runs the model for some seconds, with one write in each and no new faults.
    fn run(&mut self, seconds: i64) -> Result<(), End> {
        for _ in 0..seconds {
            self.cluster.tick();
            if self.cluster.now >= self.away_until {
                self.consume()?;
            }
            self.cluster.begin_write(self.dc, &self.tokens);
            self.cluster.deliver_writes();
        }
        Ok(())
    }

    fn run_with_faults(&mut self) -> Result<(), End> {
        while self.cluster.now < 400 {
            match self.cluster.random.below(70) {
                0 => {
                    let seconds = self.cluster.random.below(60);
                    self.stop_for(seconds.try_into().unwrap());
                }
                _ => self.cluster.draw_fault(),
            }
            self.run(1)?;
        }
        self.counts.departures += u32::from(self.cluster.logs.len() > self.cluster.ring().nodes.len());
        Ok(())
    }
}

#[test]
fn no_mark_promises_a_write_that_was_not_sent_and_none_waits_while_all_ranges_have_their_quorums() {
    let seeds = std::env::var("KULA_FEED_SEEDS").map_or(300, |seeds| seeds.parse().unwrap());
    let mut counts = Counts::default();
    for seed in 0..seeds {
        let mut world = World { counts, ..World::drawn(seed) };
        match world.run_with_faults() {
            Err(End::Wrong(why)) => panic!("seed {seed}, second {}: {why}", world.cluster.now),
            end => world.counts.gaps += u32::from(end.is_err()),
        }
        counts = world.counts;
    }
    let Counts { marks_of_all, marks_of_quorum, marks_without_several, gaps, departures, forgiven } = counts;
    println!("{counts:?}");
    assert!(marks_of_all > 5_000 && marks_of_quorum > 5_000 && marks_without_several > 500, "{counts:?}");
    assert!(gaps > 20 && departures > 10 && forgiven > 20, "{counts:?}");
}

#[test]
fn former_replicas_of_a_part_do_not_count_again_when_other_tokens_leave_them() {
    let end = World::drawn(2836).run_with_faults();
    assert!(!matches!(end, Err(End::Wrong(_))), "{end:?}");
}

#[test]
fn the_model_finds_each_mutant() {
    for mutant in mutant::ALL {
        mutant::plant(&[*mutant]);
        let found = (0..600).find(|seed| matches!(World::drawn(*seed).run_with_faults(), Err(End::Wrong(_))));
        println!("{mutant:?}: {found:?}");
        assert!(found.is_some(), "{mutant:?} survives");
    }
}
