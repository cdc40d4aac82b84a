//! Tests of every refusal, on both sides of a connection: an introduction, and the answer to it.

use super::*;
use crate::admission::Member;
use kula_clock::{DirectoryAges, StoredAges};
use kula_types::{ClusterId, Life, Map, Mono};

fn id(number: u8) -> NodeId {
    NodeId(uuid::Uuid::from_bytes([number; 16]))
}

fn cluster(number: u8) -> ClusterId {
    ClusterId(uuid::Uuid::from_bytes([number; 16]))
}

fn myself() -> LocalNode {
    LocalNode {
        cluster_name: "c".into(),
        node: id(1),
        life: Life(1),
        boot: 11,
        name: "n1".into(),
        address: "h1:7".into(),
        directory_age: None,
    }
}

/// n1 and n2 are members.
fn admission() -> Admission {
    let member = |number: u8| {
        let (name, address) = (format!("n{number}"), format!("h{number}:7"));
        (id(number), Member { name, address, life: Some(Life(1)) })
    };
    Admission {
        cluster: Some(cluster(1)),
        ring_version: 3,
        members: Map::from_iter([member(1), member(2)]),
        ..Admission::default()
    }
}

/// The correct introduction of n2.
fn introduction() -> Introduction {
    Introduction {
        cluster: Some(cluster(1)),
        cluster_name: "c".into(),
        node: id(2),
        life: Life(1),
        boot: 22,
        name: "n2".into(),
        address: "h2:7".into(),
        ring_version: 3,
        directory_age: None,
    }
}

/// The answers of both sides to an introduction. `process` is the boot id of an already connected process of n2, if
/// there is one.
fn both_sides(introduction: &Introduction, process: Option<u64>) -> Result<(), Refusal> {
    let (me, admission, ages) = (myself(), admission(), DirectoryAges::default());
    let judged = |judge: &dyn Fn(&mut HandshakeContext) -> Result<(), Refusal>| {
        let mut processes = Processes::default();
        process.into_iter().for_each(|boot| processes.add(id(2), boot, "h2:7", PROTOCOL_MAX));
        judge(&mut HandshakeContext { me: &me, admission: &admission, processes: &mut processes, ages: &ages })
    };
    let hello = Hello { protocol_min: PROTOCOL_MIN, protocol_max: PROTOCOL_MAX, introduction: introduction.clone() };
    let welcome = Welcome { protocol: PROTOCOL_MAX, introduction: introduction.clone() };
    let by_hello = judged(&|context| check_hello(context, &hello).map(drop));
    let by_welcome = judged(&|context| check_welcome(context, "h2:7", None, &welcome));
    assert_eq!(by_hello, by_welcome, "both sides judge by the same rules");
    by_hello
}

#[test]
fn a_member_and_a_newcomer_are_welcome() {
    assert_eq!(both_sides(&introduction(), None), Ok(()));
    assert_eq!(both_sides(&introduction(), Some(22)), Ok(()), "a second connection of the same process");
    let (name, address) = ("n3".to_owned(), "h3:7".to_owned());
    let newcomer = Introduction { cluster: None, node: id(3), life: Life(9), name, address, ..introduction() };
    assert_eq!(both_sides(&newcomer, Some(22)), Ok(()));
    let moved = Introduction { address: "h9:7".into(), ..introduction() };
    assert_eq!(both_sides(&moved, None), Ok(()), "a member may come back at another address");
}

#[test]
fn each_wrong_node_is_refused_by_name() {
    let they = introduction;
    let other_name = Introduction { cluster_name: "d".into(), cluster: Some(cluster(2)), ..they() };
    assert_eq!(
        both_sides(&other_name, None),
        Err(Refusal::OtherCluster { ours: "c".into(), theirs: "d".into() }),
        "the name before the id"
    );
    let other_id = Introduction { cluster: Some(cluster(2)), ..they() };
    let (ours, theirs) = (cluster(1), cluster(2));
    assert_eq!(both_sides(&other_id, None), Err(Refusal::OtherClusterId { name: "c".into(), ours, theirs }));
    let copy = Refusal::SameNodeIdOtherBoot { node: id(2), address: "h2:7".into() };
    let clone = Introduction { boot: 23, address: "h5:7".into(), ..they() };
    assert_eq!(both_sides(&clone, Some(22)), Err(copy), "while the first one is connected");
    let copy_of_us = Refusal::SameNodeIdOtherBoot { node: id(1), address: "h1:7".into() };
    assert_eq!(both_sides(&Introduction { node: id(1), ..they() }, None), Err(copy_of_us));
    assert_eq!(both_sides(&Introduction { node: id(1), boot: 11, ..they() }, None), Err(Refusal::Yourself));
    let damaged = Introduction { life: Life(2), ..they() };
    assert_eq!(both_sides(&damaged, None), Err(Refusal::LifeChanged { node: id(2) }));
    let wiped = Introduction { node: id(8), ..they() };
    let stranger = Refusal::StrangerAtMembersAddress { address: "h2:7".into(), member: "n2".into() };
    assert_eq!(both_sides(&wiped, None), Err(stranger));
    let wiped_and_moved = Introduction { address: "h9:7".into(), ..wiped };
    let namesake = Refusal::StrangerWithMembersName { member: "n2".into() };
    assert_eq!(both_sides(&wiped_and_moved, None), Err(namesake));
    for empty in [
        Introduction { cluster_name: String::new(), ..they() },
        Introduction { name: String::new(), ..they() },
        Introduction { address: "a".repeat(257), ..they() },
    ] {
        assert_eq!(both_sides(&empty, None), Err(Refusal::Malformed));
    }
}

#[test]
fn protocols_settle_on_the_highest_both_know_or_are_told_who_is_older() {
    let ours = (3, 5);
    let malformed = Err(Refusal::Malformed);
    let judgements = [
        ((1, 9), Ok(5)),
        ((1, 4), Ok(4)),
        ((1, 3), Ok(3)),
        ((5, 5), Ok(5)),
        ((1, 2), Err(Refusal::ProtocolTooOld { ours: 3, theirs: 2 })),
        ((6, 9), Err(Refusal::ProtocolTooNew { ours: 5, theirs: 6 })),
        ((0, 4), malformed.clone()),
        ((4, 3), malformed),
    ];
    for (theirs, judgement) in judgements {
        assert_eq!(negotiate(ours, theirs), judgement, "{theirs:?}");
    }
}

#[test]
fn a_welcome_in_a_version_nobody_offered_is_malformed() {
    let (me, admission, ages) = (myself(), admission(), DirectoryAges::default());
    for protocol in [PROTOCOL_MIN - 1, PROTOCOL_MAX + 1] {
        let mut processes = Processes::default();
        let mut context = HandshakeContext { me: &me, admission: &admission, processes: &mut processes, ages: &ages };
        let welcome = Welcome { protocol, introduction: introduction() };
        assert_eq!(check_welcome(&mut context, "h2:7", None, &welcome), Err(Refusal::Malformed), "{protocol}");
    }
}

#[test]
fn a_link_that_finds_another_node_says_whom_it_expected() {
    let (me, admission, ages, mut processes) = (myself(), admission(), DirectoryAges::default(), Processes::default());
    let mut context = HandshakeContext { me: &me, admission: &admission, processes: &mut processes, ages: &ages };
    let welcome = Welcome { protocol: PROTOCOL_MAX, introduction: introduction() };
    let (expected, found) = (id(4), id(2));
    let refused = check_welcome(&mut context, "h4:7", Some(expected), &welcome);
    assert_eq!(refused, Err(Refusal::AnotherNode { address: "h4:7".into(), expected, found }));
}

#[test]
fn who_was_refused_holds_no_seat() {
    let (me, admission, ages, mut processes) = (myself(), admission(), DirectoryAges::default(), Processes::default());
    let mut context = HandshakeContext { me: &me, admission: &admission, processes: &mut processes, ages: &ages };
    let hello = |boot: u64, life: u64| Hello {
        protocol_min: PROTOCOL_MIN,
        protocol_max: PROTOCOL_MAX,
        introduction: Introduction { boot, life: Life(life), ..introduction() },
    };
    assert!(check_hello(&mut context, &hello(1, 2)).is_err());
    assert!(check_hello(&mut context, &hello(crate::dry_run::BOOT, 1)).is_ok(), "a dry run is not registered either");
    assert!(check_hello(&mut context, &hello(2, 1)).is_ok());
    assert!(check_hello(&mut context, &hello(3, 1)).is_err());
    context.processes.remove(id(2));
    assert!(check_hello(&mut context, &hello(3, 1)).is_ok(), "the first one is gone");
}

fn age(renewals: u64) -> DirectoryAge {
    DirectoryAge { losses_accepted: 0, renewals }
}

// Promise: P2
#[test]
fn a_directory_from_before_is_refused_by_name_until_its_loss_is_accepted() {
    let (me, admission, ages, mut processes) = (myself(), admission(), DirectoryAges::default(), Processes::default());
    let mut context = HandshakeContext { me: &me, admission: &admission, processes: &mut processes, ages: &ages };
    // A process of n2 connects, reports the age of its directory, and ends.
    let mut runs = |boot: u64, claimed: Option<u64>, says: &[u64]| {
        let introduction = Introduction { boot, directory_age: claimed.map(age), ..introduction() };
        let welcome = Welcome { protocol: PROTOCOL_MAX, introduction };
        check_welcome(&mut context, "h2:7", None, &welcome)?;
        says.iter().for_each(|renewals| context.record_age(id(2), age(*renewals)));
        let again = check_welcome(&mut context, "h2:7", None, &welcome);
        assert_eq!(again, Ok(()), "a second connection, after it said more than it found");
        (0..2).for_each(|_| context.processes.remove(id(2)));
        Ok(())
    };
    let went_back = |claimed, known| Err(Refusal::WentBack { node: id(2), claimed: age(claimed), known: age(known) });
    assert_eq!(runs(1, Some(0), &[10, 12, 11]), Ok(()), "nobody knows better");
    assert_eq!(runs(2, Some(11), &[]), went_back(11, 12), "what was heard last counts least");
    assert_eq!(runs(2, Some(0), &[]), went_back(0, 12));
    assert_eq!(runs(3, Some(12), &[12, 60]), Ok(()), "a restart finds what was said at least");
    assert_eq!(runs(4, Some(11), &[]), went_back(11, 60));
    assert_eq!(runs(5, None, &[11, 20]), Ok(()), "its operator accepts the loss");
    assert_eq!(runs(6, Some(20), &[20]), Ok(()), "which is not held against it again");
    assert_eq!(runs(7, Some(19), &[]), went_back(19, 20), "but the next one is");
}

#[test]
fn a_refusal_says_how_much_is_missing() {
    let accepted = DirectoryAge { losses_accepted: 1, renewals: 500 };
    let told = [(age(0), age(7)), (age(3), age(7)), (age(6), age(7)), (age(7), accepted)].map(|(claimed, known)| {
        let told = Refusal::WentBack { node: id(2), claimed, known }.to_string();
        told.split_once("from before: ").unwrap().1.split_once(" (").unwrap().0.to_owned()
    });
    let expected = [
        "it had met nobody yet",
        "about its last 4 s are missing",
        "about its last second is missing",
        "a loss was accepted since",
    ];
    assert_eq!(told, expected);
}

#[test]
fn the_welcome_of_a_process_that_is_gone_is_a_second_process_and_no_older_directory() {
    let (me, admission, ages, mut processes) = (myself(), admission(), DirectoryAges::default(), Processes::default());
    let mut context = HandshakeContext { me: &me, admission: &admission, processes: &mut processes, ages: &ages };
    let welcome = |boot: u64, found: u64| Welcome {
        protocol: PROTOCOL_MAX,
        introduction: Introduction { boot, directory_age: Some(age(found)), ..introduction() },
    };
    assert_eq!(check_welcome(&mut context, "h2:7", None, &welcome(2, 10)), Ok(()));
    context.record_age(id(2), age(13));
    // A welcome of the last process arrives late.
    let second = Err(Refusal::SameNodeIdOtherBoot { node: id(2), address: "h2:7".into() });
    assert_eq!(check_welcome(&mut context, "h2:7", None, &welcome(1, 7)), second);
}

#[test]
fn the_ages_of_members_that_are_connected_are_remembered() {
    let (me, admission, ages, mut processes) = (myself(), admission(), DirectoryAges::default(), Processes::default());
    (2..9).for_each(|number| processes.add(id(number), 1, "h:7", PROTOCOL_MAX));
    let context = HandshakeContext { me: &me, admission: &admission, processes: &mut processes, ages: &ages };
    (1..=9).for_each(|number| context.record_age(id(number), age(5)));
    assert_eq!(ages.next().peers.into_keys().collect::<Vec<_>>(), [id(2)]);
}

// Promise: P2
#[test]
fn a_directory_ages_from_the_first_ring_on_though_no_link_is_made_anew() {
    let (me, ages, mut processes) = (myself(), DirectoryAges::default(), Processes::default());
    let young = Admission::default();
    let mut context = HandshakeContext { me: &me, admission: &young, processes: &mut processes, ages: &ages };
    let welcome = Welcome { protocol: PROTOCOL_MAX, introduction: introduction() };
    assert_eq!(check_welcome(&mut context, "h2:7", None, &welcome), Ok(()));
    context.record_age(id(2), age(0));
    assert_eq!(ages.next(), StoredAges::default(), "nobody is a member yet");
    let formed = admission();
    HandshakeContext { me: &me, admission: &formed, processes: &mut processes, ages: &ages }.record_age(id(2), age(0));
    assert_eq!(ages.next().own, age(1));
}

// Promise: P2
#[test]
fn a_member_that_welcomes_us_proves_our_directory_and_one_that_knows_better_ends_that() {
    let (me, admission, mut processes) = (myself(), admission(), Processes::default());
    let ages = DirectoryAges::new(StoredAges { own: age(5), ..StoredAges::default() }, false);
    let mut context = HandshakeContext { me: &me, admission: &admission, processes: &mut processes, ages: &ages };
    let grows = || ages.next().own > age(5);
    let mut welcome = |introduction| {
        check_welcome(&mut context, "h2:7", None, &Welcome { protocol: PROTOCOL_MAX, introduction }).unwrap();
    };
    welcome(Introduction { node: id(3), name: "n3".into(), address: "h3:7".into(), ..introduction() });
    assert!(!grows(), "a newcomer knows nothing of us");
    welcome(introduction());
    assert!(grows());
    let went_back = |node| Refusal::WentBack { node, claimed: age(5), known: age(6) };
    context.record_refusal(Mono::default(), "h2:7", &went_back(id(2)));
    assert!(grows(), "it means another");
    context.record_refusal(Mono::default(), "h2:7", &went_back(id(1)));
    assert!(!grows());
    assert_eq!(context.processes.acceptance.refused_by().map(|by| by.peer.as_str()), Some("n2"));
}

#[test]
fn a_peer_that_came_to_another_cluster_since_its_hello_is_refused() {
    let (me, mut admission, ages, mut processes) =
        (myself(), admission(), DirectoryAges::default(), Processes::default());
    let (ours, theirs) = (cluster(1), cluster(2));
    admission.strangers = Map::from_iter([(id(2), ours), (id(3), theirs)]);
    let context = HandshakeContext { me: &me, admission: &admission, processes: &mut processes, ages: &ages };
    let refused = Err(Refusal::OtherClusterId { name: "c".into(), ours, theirs });
    assert_eq!([2, 3, 4].map(|number| context.recheck(id(number))), [Ok(()), refused, Ok(())]);
}

#[test]
fn the_last_release_is_refused_on_both_sides_and_on_a_standing_link_once_the_ring_excludes_it() {
    let (me, ages, mut processes) = (myself(), DirectoryAges::default(), Processes::default());
    let old_hello = Hello { protocol_min: 1, protocol_max: PROTOCOL_MIN, introduction: introduction() };
    let old_welcome = Welcome { protocol: PROTOCOL_MIN, introduction: introduction() };
    let too_old = Err(Refusal::ProtocolTooOld { ours: PROTOCOL_MAX, theirs: PROTOCOL_MIN });
    for (refuses_last_release, expected) in [(false, Ok(())), (true, too_old)] {
        let admission = Admission { refuses_last_release, ..admission() };
        let mut context = HandshakeContext { me: &me, admission: &admission, processes: &mut processes, ages: &ages };
        assert_eq!(check_hello(&mut context, &old_hello).map(drop), expected);
        assert_eq!(check_welcome(&mut context, "h2:7", None, &old_welcome), expected);
        assert_eq!(context.recheck(id(2)), expected);
    }
}
