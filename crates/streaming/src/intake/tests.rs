//! The intake against scripted sources.

use super::*;
use crate::fixture::{joining, node};
use kula_disk::SimDisk;
use kula_placement::{Phase, PhaseStep, RingNode, StagedChange};
use kula_wire::Blob;

fn step(intake: &mut Intake, now: u64, event: Event) -> Vec<Effect> {
    let mut effects = Vec::new();
    intake.step(Mono::from_millis(now), event, &|_| true, &mut effects);
    effects
}

/// Answers every fetch with an empty page, until the intake asks to store an arrival.
fn until_stored(intake: &mut Intake) -> Vec<Effect> {
    let mut effects = step(intake, 1_000, Event::Tick);
    loop {
        let asked = effects.iter().find_map(|effect| match effect {
            Effect::Fetch { ticket, .. } => Some(*ticket),
            _ => None,
        });
        if effects.iter().any(|effect| matches!(effect, Effect::Store(_))) {
            return effects;
        }
        let answer = Some(Fetched::Page { rows: Vec::new(), next: None });
        let ticket = asked.unwrap_or_else(|| panic!("{effects:?}"));
        effects = step(intake, 1_000, Event::Fetched { ticket, answer });
    }
}

#[test]
fn a_disk_without_room_is_asked_again_later_and_not_at_once() {
    let ring = Arc::new(joining(3, 4));
    let mut intake = Intake::new(node(4).id, ring, Arrived::default());
    until_stored(&mut intake);
    let stores = |effects: &[Effect]| effects.iter().any(|effect| matches!(effect, Effect::Store(_)));
    assert!(!stores(&step(&mut intake, 1_000, Event::Stored { is_durable: false })));
    assert_eq!(intake.arrived(), &Arrived::default());
    assert!(stores(&step(&mut intake, 1_200, Event::Tick)));
    step(&mut intake, 1_200, Event::Stored { is_durable: true });
    assert_eq!(intake.arrived().runs().len(), 1);
}

#[test]
fn a_page_that_is_not_the_last_is_followed_by_the_next() {
    let mut intake = Intake::new(node(4).id, Arc::new(joining(3, 4)), Arrived::default());
    let asked = |effects: &[Effect]| {
        let fetch = effects.iter().find_map(|effect| match effect {
            Effect::Fetch { ticket, fetch, .. } => Some((*ticket, fetch.clone())),
            _ => None,
        });
        fetch.unwrap()
    };
    let (ticket, first) = asked(&step(&mut intake, 1_000, Event::Tick));
    assert_eq!(first.after, None);
    let after =
        Cursor { table: kula_types::TableId([7; 16]), shard: 0, token: first.first, key: Blob(b"k"[..].into()) };
    let answer = Some(Fetched::Page { rows: Vec::new(), next: Some(after.clone()) });
    let (_, second) = asked(&step(&mut intake, 1_000, Event::Fetched { ticket, answer }));
    assert_eq!(second, Fetch { after: Some(after), ..first });
}

#[test]
fn a_node_fetches_more_partitions_at_once_from_another_data_centre() {
    let fetches = |dc: &str| {
        let joins = StagedChange::Join { node: RingNode { dc: dc.into(), ..node(4) } };
        let ring = crate::fixture::ring(2, 64, 3).with_staged(joins).unwrap().begin_transfer(false).unwrap();
        let steps: Vec<_> =
            (0..64).map(|partition| PhaseStep { partition, from: Phase::Old, is_back: false }).collect();
        let mut intake =
            Intake::new(node(4).id, Arc::new(ring.with_steps(&steps).unwrap().unwrap()), Arrived::default());
        step(&mut intake, 1_000, Event::Tick).iter().filter(|effect| matches!(effect, Effect::Fetch { .. })).count()
    };
    assert_eq!([fetches("dc1"), fetches("dc2")], [8, 32]);
}

#[test]
fn a_throttled_node_fetches_one_partition_and_passes_it_if_it_is_stuck() {
    let mut intake = Intake::new(node(4).id, Arc::new(joining(3, 4)), Arrived::default());
    intake.pacer.spend(Work::Streaming, Mono::default(), 1);
    intake.pacer.tick(Mono::default(), kula_wire::verbs::streaming::Foreground { requests: 100, slow: 50 });
    let effects = step(&mut intake, 1_000, Event::Tick);
    let [Effect::Fetch { ticket, fetch: stuck, .. }] = &effects[..] else { panic!("{effects:?}") };
    let effects = step(&mut intake, 1_000, Event::Fetched { ticket: *ticket, answer: Some(Fetched::NotYet) });
    assert!(matches!(&effects[..], [Effect::Fetch { fetch, .. }] if fetch != stuck), "{effects:?}");
}

#[test]
fn beside_clients_partitions_begin_one_by_one_and_a_page_is_stored_in_quarters() {
    for (requests, fetches, stored_rows) in [(0, limits::FETCHES_MAX, 128), (100, 1, 32)] {
        let mut intake = Intake::new(node(4).id, Arc::new(joining(3, 4)), Arrived::default());
        intake.pacer.tick(Mono::default(), kula_wire::verbs::streaming::Foreground { requests, slow: 0 });
        let effects = step(&mut intake, 1_000, Event::Tick);
        assert_eq!(effects.len(), fetches);
        assert_eq!(intake.next_page(), (requests > 0).then(|| Mono::from_millis(1_010)));
        assert_eq!(step(&mut intake, 1_010, Event::Tick).len(), usize::from(requests > 0));
        let Effect::Fetch { ticket, fetch, .. } = &effects[0] else { panic!("{effects:?}") };
        let (table, partition) = (kula_types::TableId([7; 16]), Blob(vec![0; 1 << 10].into()));
        let rows = vec![FetchedRow { table, token: fetch.first, key: Blob::default(), partition }; 128];
        let answer = Some(Fetched::Page { rows, next: None });
        let effects = step(&mut intake, 1_010, Event::Fetched { ticket: *ticket, answer });
        assert!(matches!(&effects[..], [Effect::Apply { rows, .. }] if rows.len() == stored_rows));
    }
}

/// A wake-up that was due stayed due during the pause, so the actor woke itself without end.
#[test]
fn a_paused_transfer_waits_for_no_page() {
    let ring = joining(3, 4);
    let mut intake = Intake::new(node(4).id, Arc::new(ring.clone()), Arrived::default());
    intake.next_page = Some(Mono::from_millis(900));
    step(&mut intake, 1_000, Event::Ring(Arc::new(ring.with_pause(true).unwrap().unwrap())));
    assert_eq!(intake.next_page(), None);
}

#[test]
fn what_arrived_counts_for_one_attempt_only() {
    let ring = joining(3, 4);
    let mut intake = Intake::new(node(4).id, Arc::new(ring.clone()), Arrived::default());
    until_stored(&mut intake);
    step(&mut intake, 1_000, Event::Stored { is_durable: true });
    let partition = intake.arrived().runs()[0].first;
    let stepped = |ring: &Ring, is_back| {
        let from = ring.transfer.as_ref().unwrap().phases[partition as usize];
        ring.with_steps(&[PhaseStep { partition, from, is_back }]).unwrap().unwrap()
    };
    let back = stepped(&ring, true);
    step(&mut intake, 1_000, Event::Ring(Arc::new(back.clone())));
    assert!(intake.arrived().runs().is_empty());
    step(&mut intake, 1_000, Event::Ring(Arc::new(stepped(&back, false))));
    assert!(intake.arrived().runs().is_empty());
}

/// Fetches the pages of a mebibyte that the intake asks for, `pages` of them in each partition, until `is_killed` for the
/// number of pages that were sent. Returns that number.
fn fetch_pages(intake: &mut Intake, disk: &SimDisk, pages: u64, is_killed: impl Fn(u64) -> bool) -> u64 {
    let (table, content) = (kula_types::TableId([7; 16]), Blob(vec![0; 1 << 20].into()));
    let (mut events, mut sent) = (VecDeque::from([Event::Tick]), 0);
    let mut now = 0;
    while let Some(event) = events.pop_front().filter(|_| !is_killed(sent)) {
        now += 1;
        events.extend(step(intake, now, event).into_iter().map(|effect| match effect {
            Effect::AskSizes { .. } | Effect::Copy { .. } | Effect::Compare { .. } => {
                panic!("this intake moves only rows")
            }
            Effect::Fetch { ticket, fetch, .. } => {
                sent += 1;
                let number = 1 + fetch.after.map_or(0, |after| after.token.0.abs_diff(fetch.first.0));
                let (token, key) = (kula_types::Token(fetch.first.0 + number.cast_signed()), Blob::default());
                let rows = vec![FetchedRow { table, token, key: key.clone(), partition: content.clone() }];
                let next = (number < pages).then_some(Cursor { table, shard: 0, token, key });
                Event::Fetched { ticket, answer: Some(Fetched::Page { rows, next }) }
            }
            Effect::Apply { ticket, .. } => Event::Applied { ticket, is_durable: true },
            Effect::Store(arrived) => Event::Stored { is_durable: arrived.store(disk).is_ok() },
        }));
    }
    sent
}

#[test]
fn each_of_ten_crashes_costs_less_than_64_mib_though_partitions_are_larger() {
    const PAGES: u64 = 200;
    let (ring, disk) = (Arc::new(joining(3, 4)), SimDisk::new(1));
    let start = || Intake::new(node(4).id, Arc::clone(&ring), Arrived::load(&disk).unwrap());
    let all = PAGES * start().wanted.len() as u64;
    let mut random = kula_clock::Random::new(1);
    for _ in 0..10 {
        let left = |intake: &mut Intake| fetch_pages(intake, &SimDisk::new(2), PAGES, |_| false);
        let (before, killed_at) = (left(&mut start()), 1 + random.next() % (all / 11));
        let sent = fetch_pages(&mut start(), &disk, PAGES, |sent| sent >= killed_at);
        let resent = sent + left(&mut start()) - before;
        assert!(resent < 64, "{resent} MiB after {sent}");
    }
    let mut last = start();
    fetch_pages(&mut last, &disk, PAGES, |_| false);
    assert_eq!(last.bytes_left(), Some(0));
}

#[test]
fn a_checkpoint_counts_for_one_attempt_only() {
    let (ring, disk) = (joining(3, 4), SimDisk::new(1));
    let start = |ring: &Ring| Intake::new(node(4).id, Arc::new(ring.clone()), Arrived::load(&disk).unwrap());
    fetch_pages(&mut start(&ring), &disk, 100, |sent| sent > 50);
    assert!(!start(&ring).copies.is_empty());
    let stepped = |ring: &Ring, is_back| {
        let phases = (0..).zip(&ring.transfer.as_ref().unwrap().phases);
        let steps: Vec<_> = phases.map(|(partition, &from)| PhaseStep { partition, from, is_back }).collect();
        ring.with_steps(&steps).unwrap().unwrap()
    };
    assert!(start(&stepped(&stepped(&ring, true), false)).copies.is_empty());
}
