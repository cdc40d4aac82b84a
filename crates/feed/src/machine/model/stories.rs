//! Single outages in the model, whose checks run in each second of them.

use super::*;
use crate::{machine::ArchiveMarks, verbs::PageFacts};
use kula_placement::{Ring, RingFacts, RingNode, StagedChange};
use kula_types::Timestamp;

const ALL: RangeInclusive<Token> = Token::MIN..=Token::MAX;
const RACK: [usize; 4] = [3, 6, 9, 12];

fn cluster_of(nodes: impl Iterator<Item = RingNode>, keyspaces: &[(&str, &str, Mode)]) -> Cluster {
    let keyspaces = keyspaces.iter().map(|(name, rf, mode)| {
        let settings = KeyspaceSettings { mode: *mode, ..KeyspaceSettings::default() };
        (name.parse().unwrap(), settings.with_replication(Replication::parse(rf).unwrap()))
    });
    Cluster::new(Random::new(1), nodes.collect(), keyspaces.collect())
}

fn racked(number: usize) -> RingNode {
    member(number, 1, number % 3)
}

fn twelve() -> World {
    World::new(cluster_of((1..=12).map(racked), &[("shop", "3", Mode::Strict)]), None, ALL)
}

impl World {
    fn finish_transfer(&mut self) -> Result<(), End> {
        assert!(self.cluster.ring().transfer.is_some());
        while self.cluster.ring().transfer.is_some() {
            self.cluster.step_transfer();
            self.run(8)?;
        }
        Ok(())
    }

    fn replace(&mut self, number: usize) -> Result<(), End> {
        self.cluster.commit(vec![StagedChange::Replace { old: id(number), new: racked(number + 30) }]);
        self.finish_transfer()
    }

    fn set_away(&mut self, numbers: &[usize], is_away: bool) {
        numbers.iter().for_each(|number| self.cluster.set_away(id(*number), is_away));
    }

    fn is_recent(&self) -> bool {
        self.cluster.now - self.marked <= 3
    }
}

#[test]
fn a_dead_rack_is_replaced_node_by_node_and_then_a_node_dies_during_a_join_without_a_gap() {
    for is_reading in [true, false] {
        let mut world = twelve();
        world.run(5).unwrap();
        world.set_away(&RACK, true);
        world.stop_for(if is_reading { 0 } else { 10_000 });
        RACK.into_iter().try_for_each(|number| world.replace(number)).unwrap();
        world.stop_for(0);
        world.run(8).unwrap();
        assert!(world.is_recent() && world.reader.progress.holes().is_empty());
        world.cluster.commit(vec![StagedChange::Join { node: racked(13) }]);
        (0..2).for_each(|_| world.cluster.step_transfer());
        world.set_away(&[1], true);
        world.replace(1).unwrap();
        assert!(world.is_recent() && world.cluster.ring().node(id(1)).is_none());
    }
}

#[test]
fn a_feed_begins_without_a_rack_and_goes_on_without_another_as_soon_as_the_first_is_back() {
    let mut cluster = twelve().cluster;
    RACK.into_iter().for_each(|number| cluster.set_away(id(number), true));
    let mut world = World::new(cluster, None, ALL);
    assert!(world.reader.progress.can_begin(&keyspace()));
    world.run(20).unwrap();
    world.set_away(&RACK, false);
    world.set_away(&[1, 4, 7, 10], true);
    world.run(8).unwrap();
    assert!(world.is_recent());
}

#[test]
fn a_hole_is_forgotten_although_the_rest_of_its_rack_stays_down() {
    let mut world = twelve();
    world.set_away(&RACK, true);
    world.run(40).unwrap();
    world.cluster.lose_log(id(3));
    world.set_away(&[3], false);
    let mut holes_after = |seconds| world.run(seconds).map(|()| world.reader.progress.holes().len());
    assert_eq!([holes_after(60), holes_after(10)], [Ok(1), Ok(0)]);
}

#[test]
fn an_idle_feed_asks_only_the_replicas_and_each_once_for_a_mark() {
    let nodes = (1..=6).map(|number| member(number, 1 + number / 4, 1));
    let mut world = World::new(cluster_of(nodes, &[("shop", "dc1=3", Mode::Strict)]), None, ALL);
    let (mut open, mut asked) = (Vec::new(), BTreeMap::<NodeId, u32>::new());
    for millis in (0..20_000).step_by(10) {
        let (now, mark_at) = (Mono::from_millis(millis), Mono::from_millis(millis / 1_000 * 1_000 + 1_000));
        for ask in world.reader.asks(now, at(0), mark_at, |_| true, |_| true) {
            *asked.entry(ask.node).or_default() += 1;
            open.push((ask, now.after(ask.wait)));
        }
        for (ask, _) in open.extract_if(.., |(_, due)| *due <= now) {
            assert!(ask.wait.is_zero() || millis % 1_000 == 900, "an answer at {millis} ms");
            world.reader.answered(ask, Ok(world.cluster.page(ask, 0).unwrap()), now, at(0));
            world.reader.sent(ask.node, now);
        }
    }
    assert_eq!(asked, [1, 2, 3].map(|number| (id(number), 22)).into());
}

#[test]
fn a_feed_follows_its_keyspace_into_another_data_centre_and_lets_go_of_the_first() {
    let nodes = (1..=6).map(|number| member(number, 1 + number / 4, 1));
    let mut world = World::new(cluster_of(nodes, &[("shop", "dc1=3", Mode::Strict)]), None, ALL);
    for (rf, numbers) in [("dc1=3,dc2=3", 1..=6), ("dc2=3", 4..=6)] {
        let replication = Replication::parse(rf).unwrap();
        world.cluster.commit(vec![StagedChange::Replicate { keyspace: keyspace(), replication }]);
        world.finish_transfer().unwrap();
        world.asks.clear();
        world.run(5).unwrap();
        assert!(world.is_recent() && world.asks.keys().copied().eq(numbers.map(id)));
    }
}

#[test]
fn two_nodes_leave_at_once_without_a_gap_only_if_their_logs_were_finished() {
    for is_reading in [true, false] {
        let nodes = (1..=5).map(|number| member(number, 1, 1));
        let mut world = World::new(cluster_of(nodes, &[("shop", "3", Mode::Strict)]), None, ALL);
        world.stop_for(if is_reading { 0 } else { 10_000 });
        world.cluster.commit([4, 5].map(|number| StagedChange::Leave { node: id(number) }).into());
        world.finish_transfer().unwrap();
        world.stop_for(0);
        assert_eq!(world.run(5), if is_reading { Ok(()) } else { Err(End::Gap) });
    }
}

#[test]
fn the_archive_goes_on_without_a_sloppy_keyspace_and_one_with_a_single_copy_and_names_them() {
    let keyspaces = [("shop", "3", Mode::Strict), ("kv", "3", Mode::Sloppy), ("one", "1", Mode::Strict)];
    let (mut world, mut marks) =
        (World::new(cluster_of((1..=12).map(racked), &keyspaces), None, ALL), ArchiveMarks::default());
    marks.follow(world.cluster.ring(), world.keyspaces.iter().cloned().collect(), at(0));
    let mut shortfalls = |world: &mut World| {
        let mut marked = None;
        for _ in 0..12 {
            // The archive polls, so that its marks are as recent as its last pages.
            world.reader.interrupt();
            world.run(1).unwrap();
            let now = at(world.cluster.now);
            marks.pass_gaps(&mut world.reader.progress, &world.keyspaces, now).unwrap();
            marked = marks.mark(&world.reader.progress, now);
            let short = marks.shortfalls(&world.reader.progress);
            for name in &world.keyspaces {
                let promised = short.get(name).and_then(|short| short.complete_until).or(marked);
                assert!(world.reader.progress.proven(name).map_or(at(0), |it| it.until) >= promised.unwrap_or(at(0)));
            }
        }
        assert!(marked >= Some(at(world.cluster.now - 4)), "{marked:?} at {}", world.cluster.now);
        let short = marks.shortfalls(&world.reader.progress).into_iter();
        Vec::from_iter(short.map(|(name, it)| (name.to_string(), it.lost_until.is_some(), it.unused_since.is_some())))
    };
    world.set_away(&RACK, true);
    assert_eq!(shortfalls(&mut world), [("kv".into(), false, true), ("one".into(), false, false)]);
    RACK.into_iter().try_for_each(|number| world.replace(number)).unwrap();
    assert_eq!(shortfalls(&mut world), [("kv".into(), true, true), ("one".into(), true, false)]);
    assert!(world.keyspaces.iter().all(|name| world.reader.progress.proven(name).is_some()));
}

fn with_one_keyspace(is_written: bool) -> (World, ArchiveMarks) {
    let world = World::new(cluster_of((1..=3).map(racked), &[("shop", "3", Mode::Sloppy)]), None, ALL);
    let mut marks = ArchiveMarks::default();
    marks.follow(world.cluster.ring(), [keyspace()].into(), at(0));
    if is_written {
        marks.note_write(&keyspace());
    }
    (world, marks)
}

fn empty_page(has_hole: bool) -> PageFacts {
    let (last, head) = (place(0), place(0));
    PageFacts { last, head, time: None, has_hole, ring_version: 1, has_guests: false, handed_over: None }
}

#[test]
fn a_gap_of_the_only_keyspace_ends_the_archive_unless_that_keyspace_is_known_to_be_unused() {
    for (is_written, lost, goes_on) in [(false, 2, true), (true, 2, false), (false, 3, false)] {
        let (world, mut marks) = with_one_keyspace(is_written);
        let (mut progress, page) = (world.reader.progress, empty_page(true));
        (1..=lost).for_each(|number| progress.received(id(number), &page, at(1)));
        assert_eq!(marks.pass_gaps(&mut progress, &world.keyspaces, at(1)).is_ok(), goes_on);
        assert_eq!(marks.shortfalls(&progress)[&keyspace()].lost_until, Some(at(1)));
    }
}

#[test]
fn the_only_keyspace_holds_marks_back_unless_it_is_known_to_be_unused() {
    for (is_written, up, advances) in [(false, 1, true), (true, 1, false), (false, 0, false)] {
        let (world, mut marks) = with_one_keyspace(is_written);
        let (mut progress, page) = (world.reader.progress, empty_page(false));
        let mut marked = None;
        for now in (1..=30).map(at) {
            (1..=up).for_each(|number| progress.sent(id(number), &page, now, 1));
            progress.prove(now);
            marked = marks.mark(&progress, now);
        }
        assert_eq!(marked >= Some(at(25)), advances);
        assert_eq!(marks.shortfalls(&progress).contains_key(&keyspace()), advances);
    }
}

/// Whether a keyspace is behind, and the end of its gap, at seconds 30 and 90. Two of its three logs have a hole at second 10,
/// so the third may get the only copy of a write in flight. `third` says whether its page has a hole, if it gives one.
fn after_a_gap(mode: Mode, third: fn(i64) -> Option<bool>) -> [(bool, Timestamp); 2] {
    let nodes = (1..=4).map(|number| member(number, 1 + number / 4, 1));
    let world = World::new(cluster_of(nodes, &[("shop", "dc1=3", mode), ("other", "dc2=1", Mode::Strict)]), None, ALL);
    let (mut progress, mut marks) = (world.reader.progress, ArchiveMarks::default());
    marks.follow(world.cluster.ring(), world.keyspaces.iter().cloned().collect(), at(0));
    [1..=30, 31..=90].map(|seconds| {
        for now in seconds {
            for (number, has_hole) in (1..).zip([Some(now == 10), Some(now == 10), third(now), Some(false)]) {
                let Some(page) = has_hole.map(empty_page) else { continue };
                progress.received(id(number), &page, at(now));
                progress.sent(id(number), &page, at(now), 1);
            }
            marks.pass_gaps(&mut progress, &world.keyspaces, at(now)).unwrap();
            progress.prove(at(now));
            assert!(marks.mark(&progress, at(now)).unwrap_or(at(0)) >= at((now - 5).max(0)), "second {now}");
        }
        let short = marks.shortfalls(&progress)[&keyspace()];
        (short.complete_until.is_some(), short.lost_until.unwrap())
    })
}

#[test]
fn a_write_in_flight_at_a_gap_is_read_from_all_logs_or_counts_as_lost() {
    let (whole, behind, lost) = ((false, at(10)), (true, at(10)), (false, at(75)));
    for mode in [Mode::Strict, Mode::Sloppy] {
        assert_eq!(after_a_gap(mode, |_| Some(false)), [whole, whole]);
        assert_eq!(after_a_gap(mode, |now| (now < 13).then_some(false)), [behind, lost]);
        assert_eq!(after_a_gap(mode, |now| (!(13..40).contains(&now)).then_some(false)), [behind, whole]);
        assert_eq!(after_a_gap(mode, |now| Some(now == 13)), [lost, lost]);
        assert_eq!(after_a_gap(mode, |now| (now < 80).then_some(false)), [whole, whole]);
        assert_eq!(after_a_gap(mode, |now| Some(now == 80)), [whole, whole]);
    }
}

#[test]
fn a_page_from_a_ring_that_the_feed_does_not_know_proves_nothing() {
    let cluster = cluster_of((1..=1).map(racked), &[("shop", "1", Mode::Strict)]);
    let mut progress = World::new(cluster, None, ALL).reader.progress;
    for (ring_version, until) in [(2, None), (1, Some(at(1)))] {
        let page = PageFacts { ring_version, ..empty_page(false) };
        progress.sent(id(1), &page, at(1), 0);
        progress.prove(at(1));
        assert_eq!(progress.proven(&keyspace()).map(|proven| proven.until), until);
    }
}

#[test]
fn a_time_counts_only_after_the_fallbacks_have_delivered_and_the_logs_were_read_again() {
    let world = World::new(cluster_of((1..=4).map(racked), &[("shop", "3", Mode::Sloppy)]), None, ALL);
    let (sloppy, mut progress) = (world.cluster.ring(), world.reader.progress);
    let keyspaces = [(keyspace(), KeyspaceSettings::default())].into();
    let strict = Ring::new(RingFacts { keyspaces, ..sloppy.facts().next() }).unwrap();
    let mut second = |ring: &Ring, now: i64, has_guests: bool| {
        progress.follow(&Members { ring, keyspaces: &[keyspace()], dc: None, tokens: ALL }, at(now)).unwrap();
        for node in &ring.nodes {
            let page = PageFacts { has_guests: has_guests && node.id == id(1), ..empty_page(false) };
            progress.sent(node.id, &page, at(now), 1);
        }
        progress.prove(at(now));
        progress.proven(&keyspace()).map(|proven| proven.until.micros() / 1_000_000)
    };
    assert_eq!([second(sloppy, 1, false), second(sloppy, 2, false), second(sloppy, 3, true)], [None, Some(1), Some(1)]);
    // The fallbacks still keep writes when the keyspace becomes strict.
    assert_eq!(
        [second(&strict, 4, true), second(&strict, 5, false), second(&strict, 6, false)],
        [Some(1), Some(2), Some(5)]
    );
    // Once all sloppy writes are read, the fallbacks of other keyspaces hold nothing up.
    assert_eq!([100, 101, 102].map(|now| second(&strict, now, now == 102)), [Some(6), Some(100), Some(102)]);
}

#[test]
fn marks_advance_although_the_nodes_are_always_a_ring_ahead_of_the_feed() {
    let world = World::new(cluster_of((1..=1).map(racked), &[("shop", "1", Mode::Strict)]), None, ALL);
    let (mut ring, mut progress) = (world.cluster.ring().clone(), world.reader.progress);
    for now in 1..5 {
        let ring_version = ring.version + 1;
        let page = PageFacts { ring_version, ..empty_page(false) };
        progress.sent(id(1), &page, at(now), ring_version);
        progress.prove(at(now));
        assert_eq!(progress.proven(&keyspace()).map(|proven| proven.until), Some(at(now - 1)).filter(|_| now > 1));
        ring = Ring::new(ring.facts().next()).unwrap();
        progress.follow(&Members { ring: &ring, keyspaces: &[keyspace()], dc: None, tokens: ALL }, at(now)).unwrap();
    }
}
