//! Tests of transfers: under any plan the old owners serve until the end, and the new owners afterwards.

use crate::{
    Arrival, Datacentre, KeyspaceSettings, OwnerSets, Partitioner, Phase, PhaseStep, Replication, Ring, RingContextKey,
    RingNode, Secret, StagedChange, TransferError, form::RingForm,
};
use kula_types::{ClusterId, NodeId, Token};
use proptest::prelude::*;
use std::collections::BTreeSet;

fn id(number: u128) -> NodeId {
    NodeId(uuid::Uuid::from_u128(number))
}

fn node(number: u128, rack: u128) -> RingNode {
    let (name, address) = (format!("n{number}"), format!("127.0.0.{number}:7000"));
    RingNode { id: id(number), name, address, dc: "dc1".into(), rack: format!("r{rack}"), weight: 1 }
}

fn ring(nodes: u128, partitions: u32, rf: u32) -> Ring {
    let key = RingContextKey { id: 1, secret: Secret::new([0xab; 32]), retired: None };
    let nodes = (1..=nodes).map(|number| node(number, number % 3)).collect();
    let ring = Ring::first(ClusterId(id(99).0), "test".into(), Partitioner::Murmur3, partitions, nodes, key).unwrap();
    let mut facts = ring.facts().clone();
    facts.keyspaces.insert("kv".parse().unwrap(), KeyspaceSettings { rf, ..KeyspaceSettings::default() });
    Ring::new(facts).unwrap()
}

fn staged(ring: &Ring, changes: impl IntoIterator<Item = StagedChange>) -> Ring {
    changes.into_iter().fold(ring.clone(), |ring, change| ring.with_staged(change).unwrap())
}

fn join(number: u128) -> StagedChange {
    StagedChange::Join { node: node(number, number % 3) }
}

/// The ring in which every moving partition is in `Phase::Both`.
fn begun(ring: &Ring, changes: impl IntoIterator<Item = StagedChange>) -> Ring {
    let begun = staged(ring, changes).begin_transfer(false).unwrap();
    if begun.transfer.is_some() { stepped(&begun, false) } else { begun }
}

/// The ring after every moving partition has made one step forward, or back.
fn stepped(ring: &Ring, is_back: bool) -> Ring {
    let phases = ring.transfer.as_ref().unwrap().phases.clone();
    let steps: Vec<PhaseStep> =
        (0u32..).zip(phases).map(|(partition, from)| PhaseStep { partition, from, is_back }).collect();
    // Without any partition that moves there is no step to make.
    ring.with_steps(&steps).unwrap().unwrap_or_else(|| ring.clone())
}

fn owners(ring: &Ring, token: i64) -> BTreeSet<NodeId> {
    ring.preference_list(ring.keyspaces.values().next().unwrap(), Token(token)).owners.into_iter().collect()
}

/// The ring after all phases.
fn moved(ring: &Ring) -> Ring {
    match &ring.transfer {
        None => ring.clone(),
        Some(transfer) if transfer.is_moved() => moved(&ring.with_end_of(transfer.begun).unwrap().unwrap()),
        Some(_) => moved(&stepped(ring, false)),
    }
}

fn changes() -> impl Strategy<Value = Vec<StagedChange>> {
    let change = prop_oneof![
        (6u128..9).prop_map(join),
        (1u128..=5).prop_map(|number| StagedChange::Leave { node: id(number) }),
        (1u128..=5).prop_map(|number| StagedChange::Remove { node: id(number) }),
        (1u128..=5, 1u32..4).prop_map(|(number, weight)| StagedChange::Weight { node: id(number), weight }),
        (1u128..=5, 0u128..4).prop_map(|(number, rack)| StagedChange::Move {
            node: id(number),
            dc: "dc1".into(),
            rack: format!("r{rack}")
        }),
        (1u32..6).prop_map(|rf| StagedChange::Replicate {
            keyspace: "kv".parse().unwrap(),
            replication: Replication::parse(&rf.to_string()).unwrap()
        }),
        (1u128..=5, 9u128..12).prop_map(|(old, new)| StagedChange::Replace { old: id(old), new: node(new, new % 3) }),
    ];
    prop::collection::vec(change, 1..4)
}

proptest! {
    #[test]
    fn owners_change_by_the_phases_alone(
        nodes in 2u128..=5, rf in 1u32..=4, wanted in changes(), tokens in prop::collection::vec(any::<i64>(), 24),
    ) {
        let old = ring(nodes, 32, rf);
        let mut planned = old.clone();
        for change in wanted {
            if let Ok(next) = planned.with_staged(change) {
                planned = next;
            }
        }
        let Ok(begun) = planned.begin_transfer(true) else { return Ok(()) };
        if begun.transfer.is_none() {
            for token in tokens {
                prop_assert_eq!(owners(&begun, token), owners(&old, token));
            }
            return Ok(());
        }
        for token in &tokens {
            prop_assert_eq!(owners(&begun, *token), owners(&old, *token), "nothing has moved yet");
        }
        let begun = stepped(&begun, false);
        let end = moved(&begun);
        prop_assert!(end.transfer.is_none() && end.staged.is_empty());
        let back = begun.with_abort().map(|aborted| moved(&aborted));
        for token in tokens {
            let (before, after) = (owners(&old, token), owners(&end, token));
            let both = owners(&begun, token);
            match begun.phase(Token(token)) {
                Phase::New => prop_assert_eq!(&both, &after),
                Phase::Both { .. } => prop_assert_eq!(&both, &before.union(&after).copied().collect()),
                Phase::Old => prop_assert!(false, "everything moves at once"),
            }
            if let Ok(back) = &back {
                prop_assert_eq!(owners(back, token), before);
            }
        }
        let stored = serde_json::to_string(&RingForm::from(&begun)).unwrap();
        prop_assert_eq!(Ring::try_from(serde_json::from_str::<RingForm>(&stored).unwrap()).unwrap(), begun);
    }

    /// A replica takes a request that was planned under another ring if the key has the same owners in both.
    #[test]
    fn owners_are_the_same_since_the_version_that_a_ring_names(
        nodes in 2u128..=5, rf in 1u32..=4, wanted in changes(),
        turns in prop::collection::vec((any::<u32>(), 0u8..12), 0..12), tokens in prop::collection::vec(any::<i64>(), 12),
    ) {
        let mut history = vec![ring(nodes, 32, rf)];
        let last = |history: &[Ring]| history.last().unwrap().clone();
        for change in wanted {
            history.extend(last(&history).with_staged(change));
        }
        history.extend(last(&history).begin_transfer(true));
        for (some, turn) in turns {
            let ring = last(&history);
            let phases = ring.transfer.as_ref().map_or_else(Vec::new, |transfer| transfer.phases.clone());
            let chosen = (0u32..).zip(phases).filter(|(partition, _)| some >> partition & 1 == 1);
            let steps = chosen.map(|(partition, from)| PhaseStep { partition, from, is_back: turn < 3 });
            history.extend(match turn {
                11 => ring.with_abort().ok(),
                10 => ring.with_pause(true).ok().flatten(),
                _ => ring.with_steps(&steps.collect::<Vec<_>>()).unwrap(),
            });
        }
        history.push(moved(&last(&history)));
        let sets = |ring: &Ring, token: i64| {
            let list = ring.preference_list(ring.keyspaces.values().next().unwrap(), Token(token));
            let OwnerSets { before, after } =
                list.sets.unwrap_or(OwnerSets { before: list.owners.clone(), after: list.owners });
            [before, after].map(|set| set.into_iter().collect::<BTreeSet<NodeId>>())
        };
        for (at, new) in history.iter().enumerate() {
            for token in &tokens {
                let since = new.owned_since(Token(*token));
                let same = history[..at].iter().filter(|old| old.version >= since);
                for old in same {
                    prop_assert_eq!(sets(old, *token), sets(new, *token), "{} {}", old.version, new.version);
                }
            }
        }
    }

    /// Each new owner reads the one whose place it takes. So a write that k owners have is afterwards with k owners.
    #[test]
    fn every_write_keeps_its_number_of_copies(
        nodes in 3u128..=5, rf in 1u32..=3, joins in 1u128..3, token in any::<i64>(), holders in any::<u8>(),
    ) {
        let ring = begun(&ring(nodes, 32, rf), (6..6 + joins).map(join));
        let OwnerSets { before, after } = ring.owner_sets(ring.keyspaces.values().next().unwrap(), Token(token));
        prop_assume!(matches!(ring.phase(Token(token)), Phase::Both { .. }));
        let mut have: BTreeSet<NodeId> =
            before.iter().enumerate().filter(|(at, _)| holders >> at & 1 == 1).map(|(_, node)| *node).collect();
        let copies = have.len();
        for new in after.iter().filter(|node| !before.contains(node)) {
            let of_token = |arrival: &Arrival| arrival.node == *new && arrival.range.contains(Token(token));
            let arrivals: Vec<Arrival> = ring.arrivals().into_iter().filter(of_token).collect();
            prop_assert_eq!(arrivals.len(), 1);
            prop_assert_eq!((arrivals[0].sources().len(), arrivals[0].need()), (1, 1));
            if have.contains(&arrivals[0].sources()[0]) {
                have.insert(*new);
            }
        }
        prop_assert_eq!(after.iter().filter(|node| have.contains(node)).count(), copies);
    }
}

#[test]
fn more_partitions_move_nothing_and_end_at_once() {
    let ring = ring(3, 32, 3);
    let doubled = begun(&ring, [StagedChange::Partitions { partitions: 128 }]);
    assert_eq!((doubled.partitions, doubled.transfer.is_none(), doubled.version), (128, true, 3));
    let wanted = StagedChange::Partitions { partitions: 16 };
    assert_eq!(ring.with_staged(wanted), Err(TransferError::FewerPartitions { have: 32, wanted: 16 }));
}

#[test]
fn a_new_owner_in_the_place_of_a_lost_one_reads_so_many_others_that_no_quorum_write_is_missed() {
    let ring = ring(3, 32, 3);
    let replaced =
        begun(&ring, [StagedChange::Replace { old: id(2), new: RingNode { name: "n2".into(), ..node(7, 2) } }]);
    let arrivals = replaced.arrivals();
    assert_eq!(arrivals.len(), 32);
    assert!(arrivals.iter().all(|arrival| (arrival.sources().len(), arrival.need()) == (2, 2)));
    assert_eq!(replaced.voters(), [id(1), id(3)]);
    assert_eq!((replaced.node(id(2)).unwrap().name.as_str(), replaced.is_lost(id(2))), ("n2-replaced", true));
    let end = moved(&replaced);
    assert_eq!(end.nodes.iter().map(|node| node.id).collect::<Vec<_>>(), [id(1), id(3), id(7)]);

    // Two of three are lost: nobody can tell what the third one lacks.
    let two = [(1, 8), (2, 7)].map(|(old, new)| StagedChange::Replace { old: id(old), new: node(new, new % 3) });
    let planned = staged(&ring, two);
    assert_eq!(planned.begin_transfer(false), Err(TransferError::TooFewSources { partitions: 32 }));
    assert!(planned.begin_transfer(true).is_ok());
}

#[test]
fn a_partition_goes_back_for_a_new_owner_that_is_down_and_begins_anew() {
    let ring = begun(&ring(3, 32, 3), [join(4)]);
    let moving = |ring: &Ring| ring.arrivals().len();
    assert!(moving(&ring) > 0);
    let back = stepped(&ring, true);
    assert_eq!((moving(&back), owners(&back, 5).contains(&id(4))), (0, false));
    let again = stepped(&back, false);
    assert_eq!(moving(&again), moving(&ring));
    assert!(again.arrivals().iter().all(|arrival| arrival.since == again.version));
    // A step from a phase that is over does nothing.
    let late = PhaseStep { partition: ring.arrivals()[0].partition, from: Phase::Both { since: 1 }, is_back: false };
    assert_eq!(again.with_steps(&[late]), Ok(None));
}

#[test]
fn what_cannot_be_done_is_refused_when_it_is_planned() {
    let ring = ring(3, 32, 3);
    assert_eq!(ring.with_staged(join(1)), Err(TransferError::IsMember { name: "n1".into() }));
    assert_eq!(ring.with_staged(StagedChange::Leave { node: id(9) }), Err(TransferError::NotAMember { node: id(9) }));
    let alone = self::ring(1, 32, 3);
    assert_eq!(alone.with_staged(StagedChange::Leave { node: id(1) }), Err(TransferError::NobodyLeft));
    assert_eq!(ring.begin_transfer(false), Err(TransferError::NothingStaged));
    let under_way = begun(&ring, [join(4)]);
    let next = under_way.with_staged(join(5)).unwrap();
    assert_eq!(next.begin_transfer(false), Err(TransferError::UnderWay { begun: under_way.version - 1 }));
}

#[test]
fn data_centres_cut_the_circle_a_little_apart() {
    let mut facts = ring(3, 4, 3).facts().clone();
    facts.datacentres.extend(["dc2", "dc3"].map(|name| Datacentre { name: name.into(), owners: Vec::new() }));
    let ring = Ring::new(facts).unwrap();
    for partition in 0..4 {
        let segments = ring.segments(partition);
        assert_eq!(segments.len(), 3);
        assert_eq!(segments[0].after, ring.range_in(0, partition).after);
        assert_eq!(segments[2].through, ring.range_in(0, partition).through);
        assert!(segments.windows(2).all(|pair| pair[0].through == pair[1].after));
    }
}

#[test]
fn keys_that_do_not_move_have_their_owners_since_before_the_transfer() {
    let ring = ring(5, 64, 1);
    let joined = begun(&ring, [join(6)]);
    let stays = |token: &i64| owners(&joined, *token) == owners(&ring, *token);
    let tokens = (0..64).map(|at: i64| (at - 32) << 58);
    let (stay, move_on): (Vec<i64>, Vec<i64>) = tokens.partition(stays);
    assert!(stay.len() > 40 && !move_on.is_empty(), "{} stay", stay.len());
    let end = moved(&joined);
    assert!(stay.iter().all(|token| end.owned_since(Token(*token)) == ring.version));
    assert!(move_on.iter().all(|token| end.owned_since(Token(*token)) > joined.version));
}

#[test]
fn those_that_are_left_make_a_ring_without_the_lost_majority() {
    let ring = ring(3, 32, 3);
    let alone = ring.without_majority(&[id(1), id(3)].into(), id(2)).unwrap();
    assert!(alone.version > ring.version + 1_000, "the lost ones may have decided some more");
    assert_eq!(alone.voters(), [id(2)]);
    let end = moved(&alone);
    assert_eq!(end.nodes.iter().map(|node| node.id).collect::<Vec<_>>(), [id(2)]);
    assert_eq!(owners(&end, 7), [id(2)].into());
    let under_way = begun(&ring, [join(4)]);
    let end = moved(&under_way.without_majority(&[id(1), id(3)].into(), id(2)).unwrap());
    assert_eq!(end.voters(), [id(2), id(4)]);
    let end = moved(&under_way.without_majority(&[id(1), id(2), id(3)].into(), id(4)).unwrap());
    assert_eq!(end.voters(), [id(4)]);
    let only_joined = under_way.without_majority(&[id(1), id(2), id(3)].into(), id(4)).unwrap();
    assert_eq!(only_joined.with_abort(), Err(TransferError::NobodyLeft));
}

#[test]
fn a_member_that_is_lost_during_a_transfer_is_lost_until_it_is_removed() {
    let remove = |number| [StagedChange::Remove { node: id(number) }];
    let under_way = staged(&begun(&ring(4, 32, 3), [join(5)]), remove(2)).begin_transfer(false).unwrap();
    assert_eq!(under_way.voters(), [id(1), id(3), id(4)]);
    assert!(under_way.arrivals().iter().all(|arrival| arrival.since == under_way.version));

    let all_moved = staged(&stepped(&under_way, false), [join(6)]);
    let removal = all_moved.with_end_of(all_moved.transfer.as_ref().unwrap().begun).unwrap().unwrap();
    assert_eq!((removal.version, removal.is_lost(id(2))), (all_moved.version + 1, true));
    assert_eq!(removal.staged, [join(6)]);
    assert_eq!(removal.with_abort(), Err(TransferError::LostNode), "n2 may be an owner of data that it never got");
    assert_eq!(moved(&removal).voters(), [id(1), id(3), id(4), id(5)]);
    let stored = serde_json::to_string(&RingForm::from(&removal)).unwrap();
    assert_eq!(Ring::try_from(serde_json::from_str::<RingForm>(&stored).unwrap()).unwrap(), removal);

    let second = staged(&under_way, remove(3)).begin_transfer(false);
    assert!(matches!(second, Err(TransferError::TooFewSources { .. })), "{second:?}");
}

/// The partitions that never move had counted as moved.
#[test]
fn a_replacement_can_be_aborted_until_a_partition_of_the_lost_node_has_moved() {
    let old = ring(5, 32, 3);
    let replacing = begun(&old, [StagedChange::Replace { old: id(2), new: RingNode { id: id(7), ..node(2, 2) } }]);
    assert_eq!(moved(&replacing.with_abort().unwrap()).nodes, old.nodes);
    assert_eq!(stepped(&replacing, false).with_abort(), Err(TransferError::LostNode));
}

#[test]
fn a_weight_and_a_move_of_one_node_are_both_planned_until_it_is_to_leave() {
    let moves = StagedChange::Move { node: id(3), dc: "dc1".into(), rack: "r9".into() };
    let weight = |weight| StagedChange::Weight { node: id(3), weight };
    let planned = staged(&ring(4, 32, 3), [weight(3), moves.clone(), weight(2)]);
    assert_eq!(planned.staged, [moves, weight(2)]);
    let leave = StagedChange::Leave { node: id(3) };
    assert_eq!(staged(&planned, [leave.clone()]).staged, [leave]);
}

#[test]
fn an_abort_moves_back_what_has_moved() {
    let both = begun(&ring(3, 32, 3), [join(4)]);
    let at_new = stepped(&both, false).with_abort().unwrap();
    let phases = |ring: &Ring| ring.transfer.as_ref().unwrap().phases.clone();
    let moved = phases(&both).iter().filter(|phase| matches!(phase, Phase::Both { .. })).count();
    assert_eq!(
        phases(&at_new).iter().filter(|phase| **phase == Phase::Old).count(),
        moved,
        "the new owners still serve"
    );
    assert!(
        phases(&both.with_abort().unwrap()).iter().all(|phase| *phase == Phase::New),
        "the old ones have all writes"
    );
}

#[test]
fn a_plan_with_more_nodes_than_gossip_knows_is_refused() {
    // Nodes without weight keep the placement cheap.
    let idle = |number: u128| RingNode { weight: 0, address: format!("127.0.1.1:{number}"), ..node(number, 0) };
    let mut facts = ring(3, 16, 3).facts().clone();
    facts.nodes.extend((4..=255).map(idle));
    let full = staged(&Ring::new(facts).unwrap(), [StagedChange::Join { node: idle(256) }]);
    let one_more = StagedChange::Join { node: idle(257) };
    let refusal = Some(TransferError::TooManyNodes { nodes: 257, max: 256 });
    assert_eq!(full.with_staged(one_more.clone()).err(), refusal);
    assert_eq!(staged(&full, [StagedChange::Leave { node: id(4) }]).with_staged(one_more).err(), refusal);
    assert!(full.with_staged(StagedChange::Replace { old: id(4), new: idle(257) }).is_ok());
}

#[test]
fn a_transfer_that_would_bring_data_to_a_lost_member_is_reversed() {
    let leaving = begun(&ring(4, 32, 3), [StagedChange::Leave { node: id(4) }]);
    let [receiver, source] = [1, 4].map(|number| staged(&leaving, [StagedChange::Remove { node: id(number) }]));
    assert!(receiver.plan_reverses_transfer() && !source.plan_reverses_transfer());
    assert_eq!(moved(&receiver.begin_transfer(false).unwrap()).voters(), [id(2), id(3), id(4)]);
}

/// The transfer had always gone on, and the plan had not said that it takes data from healthy members.
#[test]
fn single_copies_that_go_to_a_lost_member_are_as_few_as_possible_and_named() {
    let members = (1..=4).map(|number| node(number, 0)).collect();
    let leaving = begun(&ring(1, 64, 1).with_nodes(members).unwrap(), [StagedChange::Leave { node: id(4) }]);
    let phases = leaving.transfer.as_ref().unwrap().phases.clone();
    for (moved, is_reversed) in [(16, true), (48, false)] {
        let steps =
            (0..moved).zip(&phases).map(|(partition, from)| PhaseStep { partition, from: *from, is_back: false });
        let midway = leaving.with_steps(&steps.collect::<Vec<_>>()).unwrap().unwrap();
        let planned = staged(&midway, [StagedChange::Remove { node: id(1) }]);
        assert_eq!(planned.plan_reverses_transfer(), is_reversed);

        let given_up = planned.begin_transfer(true).unwrap();
        let at_end = stepped(&stepped(&given_up, false), false);
        // In `Phase::Both` the old owner, which has the data, comes first.
        let is_at_lost = |ring: &Ring, partition| {
            ring.owners(ring.keyspaces.values().next().unwrap(), ring.range_in(0, partition).through).owners[0] == id(1)
        };
        let forfeited: BTreeSet<u32> =
            (0..64).filter(|partition| is_at_lost(&at_end, *partition) && !is_at_lost(&midway, *partition)).collect();
        assert_eq!(given_up.forfeited_partitions(), forfeited);
        assert!(!forfeited.is_empty() && forfeited.is_subset(&given_up.unsure_partitions().unwrap()));
    }
}

#[test]
fn a_new_data_centre_takes_the_place_of_a_closed_one() {
    let mut ring = ring(1, 4, 1);
    for number in 2..2 * crate::limits::DATACENTRES_MAX as u128 {
        let node = RingNode { dc: format!("dc{number}"), ..node(number, 0) };
        let moving = begun(&ring, [StagedChange::Join { node }, StagedChange::Leave { node: id(number - 1) }]);
        assert_eq!((moving.datacentres_in_use(), owners(&moving, 0).contains(&id(number - 1))), (2, true));
        ring = moved(&moving);
        assert_eq!((ring.datacentres.len(), ring.datacentres_in_use(), owners(&ring, 0)), (2, 1, [id(number)].into()));
    }
}

#[test]
fn a_closed_data_centre_keeps_its_place_while_a_keyspace_names_it() {
    let member = |number| RingNode { dc: format!("dc{number}"), ..node(number, 0) };
    let closed = ring(1, 4, 1).with_nodes(vec![member(2)]).unwrap();
    for (named, expected) in [("dc1 dc2", "dc1 dc2 dc3"), ("dc2", "dc3 dc2")] {
        let mut facts = closed.facts().clone();
        facts.keyspaces.values_mut().for_each(|it| it.rf_by_dc = named.split(' ').map(|dc| (dc.into(), 1)).collect());
        let next = Ring::new(facts).unwrap().with_nodes(vec![member(2), member(3)]).unwrap();
        assert_eq!(Vec::from_iter(next.datacentres.iter().map(|dc| dc.name.as_str())).join(" "), expected);
        assert_eq!(owners(&next, 0), [id(2)].into());
    }
}
