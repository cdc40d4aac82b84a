//! The effect of crashes, faults and foreign files on `ring.state` and `ring.ballots`.

use crate::{
    Acceptor, Effect, Event, PeerReply, RequestId, RingError, ballots,
    scripts::{join, machine, node, options, ring_of},
    state::{self, FILE, OpenOptions},
};
use kula_disk::{
    Access, Disk, SimDisk,
    atomic::StateError,
    sim::{CrashImages, Fault, Survivors, Target},
};
use kula_placement::{Ring, RingFacts, RingNode, Secret};
use kula_types::{ClusterId, Mono};
use kula_wire::verbs::ring::{Accept, Accepted, Ballot, Prepare, Prepared};

fn bound_to(ring: &Ring, number: u128) -> OpenOptions {
    OpenOptions { bound: Some(ring.cluster), ..options(number) }
}

/// Flips one bit in the first (0) or second (1) copy that a state file holds.
fn flip_in_copy(disk: &SimDisk, file: &str, copy: u64, byte: u64) {
    let half = disk.open(file, Access::Read).unwrap().len().unwrap() / 2;
    disk.flip_bit(file, copy * half + byte, u8::try_from(byte % 8).unwrap()).unwrap();
}

/// A power loss that keeps none, all or some of the writes that were not synced.
fn losses() -> impl Iterator<Item = Survivors> {
    [Survivors::None, Survivors::All].into_iter().chain((0..16).map(Survivors::Seeded))
}

#[test]
fn ring_1_is_formed_alone_and_found_again() {
    let disk = SimDisk::new(1);
    let formed = state::open(&disk, options(1)).unwrap();
    assert_eq!((formed.version, formed.nodes.len(), formed.load(node(1).id)), (1, 1, 1.0));
    assert!(formed.settings(&"kv".parse().unwrap()).is_some());
    assert_eq!(state::open(&disk.crash(Survivors::None), bound_to(&formed, 1)).unwrap(), formed);
}

#[test]
fn a_crash_anywhere_leaves_the_old_ring_or_the_new_one() {
    let before = SimDisk::new(1);
    let old = state::open(&before, options(1)).unwrap();
    let mut facts = RingFacts { version: 2, ..old.facts().clone() };
    facts.keyspaces.clear();
    let new = Ring::new(facts).unwrap();
    let (mut news, mut olds, mut stopped) = (0, 0, true);
    for call in 0.. {
        if !stopped {
            break;
        }
        // Each case starts from the synced files that a clean stop leaves.
        let disk = before.crash(Survivors::None);
        disk.inject(Target::Any, call, Fault::Io);
        stopped = state::store(&disk, &new).is_err();
        for loss in losses() {
            let after = disk.crash(loss);
            let found = state::open(&after, bound_to(&old, 1)).unwrap();
            assert!(found == old || found == new, "call {call}, {loss:?}");
            assert!(stopped || found == new, "a ring reported durable is there, {loss:?}");
            (olds, news) = (olds + u32::from(found == old), news + u32::from(found == new));
            // A crash during the recovery does not change what is read.
            assert_eq!(state::open(&after.crash(Survivors::None), bound_to(&old, 1)).unwrap(), found);
        }
    }
    assert!(olds > 0 && news > 0, "both were seen: {olds} old, {news} new");
}

// Promise: P1
/// A ring is formed and changed three times. After any power loss, torn and reordered writes included, the stored ring
/// is intact, no older than the last one acknowledged, and no newer than the last one begun.
#[test]
fn in_every_crash_image_the_ring_is_one_that_was_written_and_no_older_than_acknowledged() {
    let disk = SimDisk::recording(1);
    let mut rings = vec![state::open(&disk, options(1)).unwrap()];
    disk.mark(1);
    for version in 2..=4 {
        let mut facts = RingFacts { version, ..rings[0].facts().clone() };
        facts.keyspaces.insert(format!("k{version}").parse().unwrap(), Default::default());
        let next = Ring::new(facts).unwrap();
        state::store(&disk, &next).unwrap();
        disk.mark(version);
        rings.push(next);
    }
    let (mut images, mut seen) = (0, std::collections::BTreeSet::new());
    for image in CrashImages::of(&disk.journal(), 7) {
        let acknowledged = image.mark();
        let mut again = options(1);
        again.drawn.cluster = ClusterId(uuid::Uuid::from_u128(0xd));
        let found = state::open(&image.disk(), again).unwrap();
        images += 1;
        seen.insert(found.version);
        assert!(found.version >= acknowledged && found.version <= acknowledged + 1, "{image}");
        let is_written = rings.contains(&found);
        // Before the first acknowledgement the next start may form a ring of its own.
        assert!(is_written || (acknowledged == 0 && found.cluster != rings[0].cluster), "{image}");
    }
    assert_eq!(seen.into_iter().collect::<Vec<_>>(), [1, 2, 3, 4]);
    assert!(images > 100, "{images} images");
}

#[test]
fn a_crash_while_ring_1_is_formed_leaves_none_or_all_of_it() {
    for call in 0..16 {
        let disk = SimDisk::new(1);
        disk.inject(Target::Any, call, Fault::Io);
        let first = state::open(&disk, options(1));
        for loss in losses() {
            // The next start draws another cluster id: it forms its own ring or keeps the first, whole.
            let mut again = options(1);
            again.drawn.cluster = ClusterId(uuid::Uuid::from_u128(0xd));
            let found = state::open(&disk.crash(loss), again).unwrap();
            match &first {
                Ok(formed) => assert_eq!(&found, formed, "call {call}"),
                Err(_) => assert_eq!(found.version, 1),
            }
        }
    }
}

// Promise: P11
#[test]
fn a_full_disk_changes_nothing_and_says_so() {
    let disk = SimDisk::new(1);
    let old = state::open(&disk, options(1)).unwrap();
    let new = Ring::new(RingFacts { version: 2, ..old.facts().clone() }).unwrap();
    for call in 0..2 {
        disk.inject(Target::Space, call, Fault::Full);
        assert!(matches!(state::store(&disk, &new), Err(RingError::DiskFull)));
        disk.clear_faults();
        assert_eq!(state::open(&disk.crash(Survivors::All), bound_to(&old, 1)).unwrap(), old);
    }
    state::store(&disk, &new).unwrap();
}

// Promise: P10
#[test]
fn a_flipped_bit_leaves_the_ring_and_damage_to_both_copies_is_an_error_and_never_a_ring() {
    let disk = SimDisk::new(1);
    let ring = state::open(&disk, options(1)).unwrap();
    for byte in 0..400 {
        let damaged = disk.crash(Survivors::None);
        flip_in_copy(&damaged, FILE, 0, byte);
        assert_eq!(state::open(&damaged, bound_to(&ring, 1)).unwrap(), ring, "byte {byte}");
        flip_in_copy(&damaged, FILE, 1, byte);
        let found = state::open(&damaged, bound_to(&ring, 1));
        assert!(matches!(found, Err(RingError::Unreadable(StateError::Damaged { .. }))), "byte {byte}: {found:?}");
    }
}

#[test]
fn a_directory_of_another_cluster_or_node_is_refused_with_what_and_what_next() {
    let disk = SimDisk::new(1);
    let ring = state::open(&disk, options(1)).unwrap();
    let refusal = |options: OpenOptions| state::open(&disk, options).unwrap_err().to_string();

    let other_name = OpenOptions { cluster_name: "prod".into(), ..bound_to(&ring, 1) };
    assert_eq!(
        refusal(other_name),
        "this data directory belongs to cluster \"test\", the configuration says \"prod\"; point it at another data directory, or set cluster = \"test\""
    );
    let other_cluster = OpenOptions { bound: Some(ClusterId(uuid::Uuid::from_u128(0xbad))), ..options(1) };
    assert!(matches!(state::open(&disk, other_cluster), Err(RingError::OtherCluster { .. })));
    assert!(matches!(state::open(&disk, bound_to(&ring, 2)), Err(RingError::NotAMember { .. })));
    // The directory once had a ring: it must not form another one over its data.
    let empty = SimDisk::new(2);
    assert!(matches!(state::open(&empty, bound_to(&ring, 1)), Err(RingError::Missing { .. })));
    assert_eq!(empty.list("").unwrap(), Vec::<String>::new());
}

#[test]
fn a_sole_member_that_is_configured_anew_makes_the_next_version() {
    let disk = SimDisk::new(1);
    let ring = state::open(&disk, options(1)).unwrap();
    let moved = RingNode { address: "10.0.0.1:7000".into(), dc: "dc2".into(), ..node(1) };
    let next = state::open(&disk, OpenOptions { me: moved.clone(), ..bound_to(&ring, 1) }).unwrap();
    assert_eq!((next.version, next.node(moved.id)), (2, Some(&moved)));
    // The first data centre keeps its ordinal, so the tokens of the second stay shifted.
    let datacentres: Vec<_> = next.datacentres.iter().map(|dc| (dc.name.as_str(), dc.owners.len())).collect();
    assert_eq!(datacentres, [("dc1", 0), ("dc2", 256)]);
    assert_eq!(state::open(&disk, OpenOptions { me: moved, ..bound_to(&ring, 1) }).unwrap(), next);
}

#[test]
fn the_secret_is_in_the_file_and_in_no_other_text() {
    let disk = SimDisk::new(1);
    let mut with_canary = options(1);
    with_canary.drawn.context_secret = Secret::new([0xab; 32]);
    let ring = state::open(&disk, with_canary.clone()).unwrap();
    for text in [format!("{ring:?}"), format!("{:?}", ring.context_key()), format!("{with_canary:?}")] {
        assert!(!text.contains("abab") && !text.contains("171, 171"), "{text}");
        assert!(text.contains("Secret(..)"));
    }
    assert_eq!(state::open(&disk, options(1)).unwrap().context_key().secret.expose(), &[0xab; 32]);
}

#[test]
fn with_seeds_a_new_directory_has_ring_0_and_keeps_nothing() {
    let disk = SimDisk::new(1);
    let none = state::open(&disk, OpenOptions { seeds: true, ..options(1) }).unwrap();
    assert!(none.is_none() && none.name == "test");
    assert_eq!(disk.list("").unwrap(), Vec::<String>::new());
    let bound = OpenOptions { seeds: true, bound: Some(ClusterId(uuid::Uuid::from_u128(0xc))), ..options(1) };
    assert!(matches!(state::open(&disk, bound), Err(RingError::Missing { .. })));
}

#[test]
fn a_member_of_several_keeps_its_ring_though_it_is_configured_anew() {
    let disk = SimDisk::new(1);
    let ring = ring_of(3);
    state::store(&disk, &ring).unwrap();
    let me = RingNode { address: "10.0.0.1:7000".into(), rack: "z".into(), ..node(1) };
    assert_eq!(state::open(&disk, OpenOptions { me, seeds: true, ..bound_to(&ring, 1) }).unwrap(), ring);
}

#[test]
fn without_descriptors_nothing_changes_and_the_node_goes_on() {
    let before = SimDisk::new(1);
    let old = state::open(&before, options(1)).unwrap();
    let new = Ring::new(RingFacts { version: 2, ..old.facts().clone() }).unwrap();
    let mut refusals = 0;
    for call in 0..8 {
        let disk = before.crash(Survivors::None);
        disk.inject(Target::Any, call, Fault::TooManyFiles);
        let outcome = state::store(&disk, &new);
        disk.clear_faults();
        let found = state::open(&disk.crash(Survivors::All), bound_to(&old, 1)).unwrap();
        match outcome {
            Err(RingError::TooManyFiles) => assert!(found == old, "call {call}"),
            Err(error) => assert!(error.may_have_changed() && !error.fences(), "call {call}: {error}"),
            Ok(()) => assert!(found == new, "call {call}"),
        }
        refusals += u32::from(found == old);
    }
    assert!(refusals > 0);
}

fn ballot(round: u64, member: u128) -> Ballot {
    Ballot { round, node: node(member).id }
}

/// Position of an acceptor's promise or vote in the order of the script below.
fn weight(acceptor: &Acceptor) -> u64 {
    match (acceptor.promised, &acceptor.vote) {
        (None, _) => 0,
        (Some(_), None) => 1,
        (Some(promised), Some(vote)) if promised == vote.ballot => 2,
        (Some(_), Some(_)) => 3,
    }
}

// Promise: P1
/// A member promises n2, accepts its ring and promises n3. After a power loss at any point, its disk holds every
/// promise and vote that it had sent.
#[test]
fn a_promise_that_was_told_survives_every_crash() {
    let disk = SimDisk::recording(1);
    let ring = ring_of(3);
    state::store(&disk, &ring).unwrap();
    let mut member = machine(1, ring.clone(), join(2, 3, 2));
    let mut next = RingFacts { version: 2, ..ring.facts().clone() };
    next.keyspaces.clear();
    let next = state::to_bytes(&Ring::new(next).unwrap()).unwrap();
    let (cluster, version) = (ring.cluster, 2);
    let prepare = |id, member| {
        let from = node(member).id;
        Event::Prepare { id: RequestId(id), from, prepare: Prepare { cluster, version, ballot: ballot(id, member) } }
    };
    let accept = Accept { cluster, version, ballot: ballot(1, 2), ring: next.into() };
    let events = [prepare(1, 2), Event::Accept { id: RequestId(2), from: node(2).id, accept }, prepare(3, 3)];
    for (event, mark) in events.into_iter().zip(1u64..) {
        let mut answer = Vec::new();
        member.step(Mono::default(), 0.5, event, &mut answer);
        assert!(answer.is_empty(), "nothing is told before it is durable");
        while let Some(stored) = member.make_durable(&disk) {
            member.step(Mono::default(), 0.5, stored, &mut answer);
        }
        let yes = |effect: &Effect| match effect {
            Effect::Reply { reply: PeerReply::Prepared(Prepared::Promised { .. }), .. } => true,
            Effect::Reply { reply, .. } => *reply == PeerReply::Accepted(Accepted::Yes),
            _ => false,
        };
        assert!(answer.iter().all(yes) && answer.len() == 1, "{answer:?}");
        disk.mark(mark);
    }
    let mut seen = std::collections::BTreeSet::new();
    for image in CrashImages::of(&disk.journal(), 7) {
        let disk = image.disk();
        let answer = image.mark();
        // Before the first answer to a peer, the ring file itself may not exist yet.
        if answer == 0
            && !matches!(state::open(&disk, OpenOptions { seeds: true, ..options(1) }), Ok(found) if found == ring)
        {
            continue;
        }
        let found = ballots::load(&disk, 1).unwrap();
        assert!((answer..=answer + 1).contains(&weight(&found)), "{image}: {found:?}");
        seen.insert(weight(&found));
        // For a later version the acceptor starts empty, whatever the file holds of the earlier one.
        assert_eq!(ballots::load(&disk, 2).unwrap(), Acceptor::of(3));
    }
    assert_eq!(seen.into_iter().collect::<Vec<_>>(), [0, 1, 2, 3]);
}

#[test]
fn promises_that_cannot_be_read_or_are_ahead_stop_the_start() {
    let disk = SimDisk::new(1);
    let ring = ring_of(3);
    state::store(&disk, &ring).unwrap();
    ballots::store(&disk, &Acceptor { promised: Some(ballot(1, 2)), ..Acceptor::of(2) }).unwrap();
    assert_eq!(state::open(&disk, bound_to(&ring, 1)).unwrap(), ring);
    for byte in 0..60 {
        let damaged = disk.crash(Survivors::None);
        flip_in_copy(&damaged, ballots::FILE, 1, byte);
        assert_eq!(state::open(&damaged, bound_to(&ring, 1)).unwrap(), ring, "byte {byte}");
        flip_in_copy(&damaged, ballots::FILE, 0, byte);
        let opened = state::open(&damaged, bound_to(&ring, 1));
        assert!(matches!(opened, Err(RingError::Unreadable(StateError::Damaged { .. }))), "byte {byte}");
    }
    ballots::store(&disk, &Acceptor::of(7)).unwrap();
    assert!(matches!(state::open(&disk, bound_to(&ring, 1)), Err(RingError::BallotsAhead { version: 7, ring: 1 })));
}

#[test]
fn the_mark_of_lost_votes_outlives_damage_other_rings_and_a_power_loss() {
    let disk = SimDisk::new(1);
    state::store(&disk, &ring_of(3)).unwrap();
    ballots::store(&disk, &Acceptor { promised: Some(ballot(1, 2)), ..Acceptor::of(2) }).unwrap();
    let damaged = disk.crash(Survivors::None);
    (0..2).for_each(|copy| flip_in_copy(&damaged, ballots::FILE, copy, 30));
    for (disk, promised) in [(disk, Some(ballot(1, 2))), (damaged, None)] {
        ballots::mark_votes_lost(&disk).unwrap();
        let disk = disk.crash(Survivors::None);
        assert_eq!(ballots::load(&disk, 1).unwrap().promised, promised);
        for ring_version in [0, 1, 9] {
            assert_eq!(ballots::load(&disk, ring_version).unwrap().lost_votes, Some(crate::LostVotes::OfAnyVersion));
        }
    }
}
